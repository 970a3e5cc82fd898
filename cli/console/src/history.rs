//! Backlogs and rates over time. An object has at most 400 points, and an idle one a handful.

use std::collections::{HashMap, VecDeque};

/// A time that a chart shows, and its resolution.
pub(crate) struct Span {
    pub(crate) name: &'static str,
    pub(crate) length_ms: u64,
    step_ms: u64,
}

pub(crate) const SPANS: [Span; 3] = [
    Span { name: "5m", length_ms: 300_000, step_ms: 2_000 },
    Span { name: "1h", length_ms: 3_600_000, step_ms: 30_000 },
    Span { name: "12h", length_ms: 43_200_000, step_ms: 360_000 },
];

/// The object of a series.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Of {
    Cluster,
    Topic(String),
    Subscription(String),
    Group(String),
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    /// Messages of the backlog. For a topic, its bytes.
    pub(crate) level: f32,
    /// Messages each second.
    pub(crate) published: f32,
    pub(crate) acknowledged: f32,
}

/// The mean of the samples of one step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Point {
    /// Time of the last sample.
    pub(crate) at_ms: u64,
    /// `None` if the brokers did not report the object.
    pub(crate) mean: Option<Sample>,
    samples: u32,
}

impl Point {
    fn add(&mut self, at_ms: u64, sample: Option<Sample>) {
        self.at_ms = at_ms;
        let Some(sample) = sample else { return };
        self.samples += 1;
        let samples = self.samples as f32;
        let mean = self.mean.get_or_insert(sample);
        mean.level += (sample.level - mean.level) / samples;
        mean.published += (sample.published - mean.published) / samples;
        mean.acknowledged += (sample.acknowledged - mean.acknowledged) / samples;
    }
}

fn push(points: &mut VecDeque<Point>, span: &Span, at_ms: u64, sample: Option<Sample>) {
    // The clock may have been set back.
    while points.back().is_some_and(|last| last.at_ms > at_ms) {
        points.pop_back();
    }
    if points.back().is_none_or(|last| last.at_ms / span.step_ms != at_ms / span.step_ms) {
        // A level line needs only its ends.
        if let Some(first) = points.len().checked_sub(3)
            && points.range(first..).all(|point| point.mean == points[first].mean)
        {
            points.remove(first + 1);
        }
        points.push_back(Point { at_ms, mean: None, samples: 0 });
    }
    if let Some(last) = points.back_mut() {
        last.add(at_ms, sample);
    }
    // One point before the span remains, so that the line begins at the edge.
    while points.get(1).is_some_and(|second| second.at_ms + span.length_ms <= at_ms) {
        points.pop_front();
    }
}

type Series = [VecDeque<Point>; SPANS.len()];

#[derive(Default)]
pub(crate) struct History(HashMap<Of, Series>);

impl History {
    /// Adds the result of a survey. An object that it lacks is forgotten, unless it `may_exist`.
    pub(crate) fn record(
        &mut self,
        at_ms: u64,
        mut samples: HashMap<Of, Option<Sample>>,
        may_exist: impl Fn(&Of) -> bool,
    ) {
        let add = |series: &mut Series, sample: Option<Sample>| {
            for (points, span) in series.iter_mut().zip(&SPANS) {
                push(points, span, at_ms, sample);
            }
        };
        self.0.retain(|of, series| {
            let sample = samples.remove(of);
            add(series, sample.flatten());
            sample.is_some() || may_exist(of)
        });
        for (of, sample) in samples {
            add(self.0.entry(of).or_default(), sample);
        }
    }

    /// Returns the points of an object, oldest first. `span` is an index of [`SPANS`].
    pub(crate) fn points(&self, of: &Of, span: usize) -> Vec<Point> {
        self.0.get(of).map_or_else(Vec::new, |series| series[span].iter().copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn recorded(seconds: u64, level: impl Fn(u64) -> Option<f32>) -> History {
        let mut history = History::default();
        for second in 0..seconds {
            let sample = level(second).map(|level| Sample { level, ..Sample::default() });
            history.record(second * 1_000, [(Of::Cluster, sample)].into(), |_| false);
        }
        history
    }

    fn levels(history: &History, span: usize) -> Vec<Option<f32>> {
        let points = history.points(&Of::Cluster, span);
        points.iter().map(|point| Some(point.mean?.level)).collect()
    }

    #[test]
    fn a_day_takes_a_bounded_number_of_points_and_few_if_nothing_changes() {
        let points = |history: History| (0..3).map(|span| levels(&history, span).len()).sum();
        let busy: usize = points(recorded(86_400, |second| Some(second as f32)));
        assert!((380..=400).contains(&busy), "{busy}");
        assert_eq!(points(recorded(86_400, |_| Some(7.0))), 9);
    }

    #[test]
    fn a_step_has_the_mean_of_its_samples_and_is_a_gap_only_without_any() {
        let given = [Some(1.0), Some(3.0), None, None, None, Some(8.0)];
        let history = recorded(6, |second| given[second as usize]);
        assert_eq!(levels(&history, 0), [Some(2.0), None, Some(8.0)]);
        assert_eq!(levels(&history, 1), [Some(4.0)]);
    }

    #[test]
    fn a_deleted_object_is_forgotten_and_an_unreported_one_is_kept() {
        let mut history = recorded(1, |_| Some(1.0));
        history.record(2_000, HashMap::new(), |_| true);
        assert_eq!(levels(&history, 0), [Some(1.0), None]);
        history.record(4_000, HashMap::new(), |_| false);
        assert!(history.0.is_empty());
    }
}
