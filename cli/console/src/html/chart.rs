//! Charts of the history, as SVG that stretches to its container.

use super::format;
use super::parts::{card, choices};
use crate::history::{Of, Point, SPANS, Sample};
use crate::visit::Visit;
use maud::{Markup, html};
use serde_json::json;

/// Shortest time that a chart shows. It grows with the history, up to its span.
const WINDOW_MS_MIN: u64 = 30_000;

#[derive(Clone, Copy)]
pub(crate) struct Line {
    pub(crate) label: &'static str,
    /// Class that selects its colour.
    colour: &'static str,
    value: fn(&Sample) -> f32,
    is_bytes: bool,
}

pub(crate) const BACKLOG: Line =
    Line { label: "Backlog", colour: "level", value: |sample| sample.level, is_bytes: false };
pub(crate) const SIZE: Line = Line { label: "Size", is_bytes: true, ..BACKLOG };
pub(crate) const PUBLISHED: Line =
    Line { label: "Published", colour: "in", value: |sample| sample.published, ..BACKLOG };
pub(crate) const ACKNOWLEDGED: Line =
    Line { label: "Acknowledged", colour: "out", value: |sample| sample.acknowledged, ..BACKLOG };
pub(crate) const COMMITTED: Line = Line { label: "Committed", ..ACKNOWLEDGED };

impl Line {
    fn at(&self, point: &Point) -> Option<f64> {
        point.mean.as_ref().map(|mean| (self.value)(mean).into())
    }

    fn text(&self, point: Option<&Point>) -> String {
        let value = point.and_then(|point| self.at(point)).unwrap_or(f64::NAN);
        match self.colour {
            _ if self.is_bytes => format::bytes(value),
            "level" => format::count(value),
            _ => format::rate(value),
        }
    }
}

/// Maps points into a box of 100 by 100.
struct Frame {
    end_ms: u64,
    window_ms: u64,
    top: f64,
}

impl Frame {
    fn new(points: &[Point], lines: &[Line], span: usize) -> Self {
        let end_ms = points.last().map_or(0, |last| last.at_ms);
        let known_ms = end_ms - points.first().map_or(0, |first| first.at_ms);
        let values = lines.iter().flat_map(|line| points.iter().filter_map(|point| line.at(point)));
        let most = values.fold(1.0, f64::max);
        let unit = match lines[0].is_bytes {
            true => 1_024_f64.powf(most.log(1_024.0).floor()),
            false => 1.0,
        };
        let window_ms = known_ms.clamp(WINDOW_MS_MIN, SPANS[span].length_ms);
        Self { end_ms, window_ms, top: round_up(most / unit) * unit }
    }

    fn x(&self, point: &Point) -> f64 {
        100.0 - (self.end_ms - point.at_ms) as f64 * 100.0 / self.window_ms as f64
    }

    /// Draws a line with the area below it. It is interrupted where values are unknown.
    fn draw(&self, points: &[Point], line: &Line) -> Markup {
        let mut stroke = String::new();
        let mut area = String::new();
        for run in points.split(|point| point.mean.is_none()).filter(|run| !run.is_empty()) {
            let corner = |point: &Point| {
                let y = 100.0 - line.at(point).unwrap_or(0.0) * 100.0 / self.top;
                format!("{:.2},{y:.1}", self.x(point))
            };
            let path = Vec::from_iter(run.iter().map(corner)).join(" ");
            stroke += &format!("M{path}h0");
            area += &format!("M{path}V100H{:.2}Z", self.x(&run[0]));
        }
        html! { g class=(line.colour) { path.area d=(area) {} path.line d=(stroke) {} } }
    }
}

/// Returns a round number above `value`, whose half is also round.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.log10().floor());
    let round = [1.2, 1.6, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().map(|factor| factor * power);
    round.filter(|top| *top >= 2.0).find(|top| *top > value).unwrap_or(10.0 * power)
}

/// Shows the history of an object, for the span in the parameter `span`.
pub(crate) fn chart(visit: &Visit, title: &str, of: &Of, lines: &[Line]) -> Markup {
    let span = SPANS.iter().position(|span| span.name == visit.address.get("span")).unwrap_or(0);
    let points = visit.console.monitor.points(of, span);
    let frame = Frame::new(&points, lines, span);
    let label = if lines[0].is_bytes { format::bytes } else { format::short };
    let readings = points.iter().map(|point| {
        let values = Vec::from_iter(lines.iter().map(|line| line.text(Some(point))));
        json!([frame.x(point).max(0.0) as f32, &format::time(point.at_ms)[11..19], values])
    });
    let readings = serde_json::Value::from_iter(readings).to_string();
    let spans = SPANS.map(|span| (span.name, visit.address.with("span", span.name)));
    let content = html! {
        figure.chart data-readings=(readings) {
            figcaption {
                @for line in lines {
                    span class={ "legend " (line.colour) } {
                        (line.label) " " strong { (line.text(points.last())) }
                    }
                }
                span.hint.when {}
            }
            div.y aria-hidden="true" {
                @for share in [1.0, 0.5, 0.0] { span { (label(frame.top * share)) } }
            }
            svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img"
                aria-label={ (title) " over time" } {
                path.grid d="M0,0H100M0,50H100M0,100H100" {}
                @for line in lines { (frame.draw(&points, line)) }
                path.cursor {}
            }
            div.x aria-hidden="true" {
                span { (format::age(frame.window_ms as f64)) " ago" } span { "now" }
            }
        }
    };
    card(
        title,
        choices("segments", &format!("Time of: {title}"), &spans, SPANS[span].name),
        content,
    )
}

/// Shows the last minutes of one line in a row of a table.
pub(crate) fn sparkline(visit: &Visit, of: &Of, line: Line) -> Markup {
    let points = visit.console.monitor.points(of, 0);
    let frame = Frame::new(&points, &[line], 0);
    html! {
        svg.spark viewBox="0 0 100 104" preserveAspectRatio="none" aria-hidden="true" {
            (frame.draw(&points, &line))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::History;

    #[test]
    fn the_axis_ends_at_a_round_number_above_all_values() {
        assert_eq!([1.0, 7.0, 9.0, 100.0, 2_500.0].map(round_up), [2.0, 8.0, 10.0, 120.0, 3_000.0]);
    }

    #[test]
    fn a_line_is_interrupted_where_nothing_was_reported() {
        let mut history = History::default();
        for (at_ms, level) in [(0, Some(1.0)), (15_000, None), (30_000, Some(0.0))] {
            let sample = level.map(|level| Sample { level, ..Sample::default() });
            history.record(at_ms, [(Of::Cluster, sample)].into(), |_| false);
        }
        let points = history.points(&Of::Cluster, 0);
        let drawn = Frame::new(&points, &[BACKLOG], 0).draw(&points, &BACKLOG).into_string();
        assert!(drawn.contains(r#"d="M0.00,50.0h0M100.00,100.0h0""#), "{drawn}");
    }
}
