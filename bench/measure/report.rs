//! Writes the page of results and its chart.

use crate::costs::{Costs, Row};
use crate::goals::{Bound, GOALS, WRITTEN_TWICE};
use crate::{Args, Figures, System};
use anyhow::Context as _;
use plotters::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

/// Explains the columns of the table.
const LEGEND: &str = "\
    \n\n*three*: records per second published to three brokers. *one*: to one broker. *read*: \
    records per second read from the beginning. *latency three*: time until a single record of \
    100 bytes is acknowledged. *to consumer*: time until a consumer has it, through one broker. \
    *at 10,000/s*: latency of records of 1 KiB with three brokers, from the time when each \
    record was due, while retention deletes data, memtables are flushed and a broker that lost \
    its disk is rebuilt. *leader killed*: the longest wait for an acknowledgement. *memory*: the \
    largest resident memory of any server process.\n\n## Settings\n";

/// Begin the last sections of the page, each of which another run writes.
pub(crate) const TLS_HEADING: &str = "\n## Cost of security\n";
pub(crate) const TOOLS_HEADING: &str = "\n## Kafka's tools\n";
pub(crate) const LISTENER_HEADING: &str = "\n## Kafka listener\n";

/// Median, smallest and largest of a figure's runs.
pub(crate) fn spread(mut values: Vec<f64>) -> Option<(f64, f64, f64)> {
    values.sort_by(f64::total_cmp);
    Some((*values.get(values.len() / 2)?, *values.first()?, *values.last()?))
}

pub(crate) fn written(value: f64) -> String {
    let digits = format!("{value:.0}");
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

type Runs = BTreeMap<&'static str, Vec<Figures>>;

fn all_of(runs: &Runs, system: &str, figure: &str) -> Vec<f64> {
    runs.get(system).into_iter().flatten().filter_map(|f| f.get(figure)).collect()
}

/// Writes `benchmarks.md` and `benchmarks.svg` into a folder.
pub(crate) fn write(
    folder: &Path,
    systems: &[&System],
    runs: &Runs,
    costs: Option<&Costs>,
    machine: &str,
) -> anyhow::Result<()> {
    let rounds = runs.values().map(Vec::len).max().unwrap_or(0);
    let names: BTreeSet<&str> = runs.values().flatten().flat_map(Figures::names).collect();
    let mut page = format!(
        "# Benchmarks\nWritten by `make bench-peers` on {machine}: {rounds} rounds, each with all \
         systems in turn; load and servers share the machine. Cells are the median (smallest to \
         largest). Higher is better, except for µs, ms and \
         MiB.\n\n![throughput](benchmarks.svg)\n\n| |"
    );
    systems.iter().for_each(|s| _ = write!(page, " {} |", s.name));
    page += "\n|---|";
    systems.iter().for_each(|_| page += "---|");
    for name in &names {
        _ = write!(page, "\n| {name} |");
        for system in systems {
            let cell = spread(all_of(runs, system.name, name)).map_or(
                String::new(),
                |(median, least, most)| {
                    format!("{} ({} to {})", written(median), written(least), written(most))
                },
            );
            _ = write!(page, " {cell} |");
        }
    }
    page += LEGEND;
    systems.iter().for_each(|s| _ = writeln!(page, "- {}: {}.", s.name, s.settings));
    page += "\n## Figures in which other systems are better\n";
    let mut behind = String::new();
    for name in &names {
        let lower = ["µs", "ms", "MiB"].iter().any(|unit| name.ends_with(unit));
        let median = |system: &str| spread(all_of(runs, system, name)).map(|s| s.0);
        let Some(ours) = median("Weir") else { continue };
        for system in systems.iter().filter(|s| s.name != "Weir") {
            let Some(theirs) = median(system.name) else { continue };
            if if lower { theirs < ours } else { theirs > ours } {
                _ = writeln!(
                    behind,
                    "- {name}: {} {} to {}.",
                    system.name,
                    written(theirs),
                    written(ours)
                );
            }
        }
    }
    page += if behind.is_empty() { "In none of these.\n" } else { &behind };
    page += &goals(runs, costs);
    if let Some(costs) = costs {
        page += "\n## Cost per record\nOne broker, one measurement each. Except for the varied \
            value, there are 6 partitions, one producer and records of 100 bytes. Processor time \
            is that of client and broker. Written bytes are those that the broker writes to files \
            (the write-ahead log, later the blob files) and to sockets.\n\n| | records/s | \
            processor time per record, µs | written bytes per byte of values | writes per 1,000 \
            records | syncs per 1,000 records |\n|---|---|---|---|---|---|\n";
        for Row { what, rate, cpu_us, handed, calls, syncs } in &costs.rows {
            let rate = written(*rate);
            _ = writeln!(
                page,
                "| {what} | {rate} | {cpu_us:.2} | {handed:.2} | {calls:.1} | {syncs:.2} |"
            );
        }
        page += BENDS;
        _ = writeln!(page, "\nPayloads are written twice: {}.", WRITTEN_TWICE);
        page += "\nFlame graphs: [profile.md](profile.md).\n";
    }
    replace_own_sections(&folder.join("benchmarks.md"), page)?;
    let drawn =
        names.iter().copied().filter(|n| ["three", "one", "read"].iter().any(|p| n.starts_with(p)));
    draw(&folder.join("benchmarks.svg"), systems, runs, &drawn.collect::<Vec<_>>())
}

fn replace_own_sections(path: &Path, page: String) -> std::io::Result<()> {
    let old = std::fs::read_to_string(path).unwrap_or_default();
    let others = [TLS_HEADING, TOOLS_HEADING, LISTENER_HEADING].map(|heading| old.find(heading));
    std::fs::write(path, page + others.into_iter().flatten().min().map_or("", |at| &old[at..]))
}

/// Prints a section. Replaces it in the page of `--out`, unless `--only` has selected parts.
pub(crate) fn publish_section(args: &Args, heading: &str, text: &str) -> anyhow::Result<()> {
    println!("{heading}{text}");
    let Some(folder) = args.out.as_ref().filter(|_| args.only.is_empty()) else { return Ok(()) };
    let path = folder.join("benchmarks.md");
    let page = std::fs::read_to_string(&path).unwrap_or_default();
    Ok(std::fs::write(path, with_section(&page, heading, text))?)
}

fn with_section(page: &str, heading: &str, text: &str) -> String {
    let (before, rest) = page.split_once(heading).unwrap_or((page, ""));
    [before, heading, text, rest.find("\n## ").map_or("", |at| &rest[at..])].concat()
}

/// Explanation of the table of costs.
const BENDS: &str = "\nRecords per second times processor time per record is the number of \
    processors in use. If it is much less than two, something else is the limit. For records of 1 \
    KiB and more this is the disk, which stores each byte twice, so the bytes per second stay the \
    same. With one partition, all batches pass through one task of the client and one of the \
    broker. With a short backlog or few records, it is the start of the run. If it is near two \
    and a record takes longer (1,000 partitions, 100 producers), batches are smaller, as the \
    writes and syncs show, and each batch is a Raft entry of its own. The streams of a thousand \
    partitions are also opened during the run.\n";

/// Returns the table of goals, with the measured value and the reason if a goal is not reached.
fn goals(runs: &Runs, costs: Option<&Costs>) -> String {
    let mut out = "\n## Goals\n| | goal | measured | result |\n|---|---|---|---|\n".to_owned();
    let median = |system: &str, figure: &str| {
        let once = costs.filter(|_| system == "Weir").and_then(|c| c.figures.get(figure));
        spread(all_of(runs, system, figure)).map(|s| s.0).or(once)
    };
    for goal in GOALS {
        let Some(measured) = median("Weir", goal.figure) else { continue };
        let (wanted, reached) = match goal.bound {
            Bound::AtLeast(least) => (format!("≥ {}", written(least)), measured >= least),
            Bound::AtMost(most) => (format!("≤ {}", written(most)), measured <= most),
            Bound::Times(times, other) => {
                let Some(theirs) = median(other, goal.figure) else { continue };
                let text = format!("≥ {times} times {other}'s {}", written(theirs));
                (text, measured >= times * theirs)
            }
        };
        let (figure, verdict) = (goal.figure, if reached { "reached" } else { goal.note });
        _ = writeln!(out, "| {figure} | {wanted} | {} | {verdict} |", written(measured));
    }
    out
}

/// Draws one group of bars for each figure, relative to the largest value of the group.
fn draw(file: &Path, systems: &[&System], runs: &Runs, names: &[&str]) -> anyhow::Result<()> {
    let height = 40 + names.len() as i32 * (systems.len() as i32 * 18 + 24);
    let area = SVGBackend::new(file, (900, height.max(100) as u32)).into_drawing_area();
    area.fill(&WHITE)?;
    let text = |size| ("sans-serif", size).into_font();
    let mut y = 20;
    for name in names {
        let medians: Vec<Option<f64>> =
            systems.iter().map(|s| spread(all_of(runs, s.name, name)).map(|s| s.0)).collect();
        let most = medians.iter().flatten().copied().fold(0.0, f64::max);
        area.draw(&Text::new(format!("{name}, records/s"), (20, y), text(15)))?;
        y += 20;
        for (at, (system, median)) in systems.iter().zip(&medians).enumerate() {
            let Some(median) = median else { continue };
            let end = 130 + (median / most * 620.0) as i32;
            area.draw(&Rectangle::new([(130, y), (end, y + 14)], Palette99::pick(at).filled()))?;
            area.draw(&Text::new(system.name, (20, y + 1), text(13)))?;
            area.draw(&Text::new(written(*median), (end + 6, y + 1), text(13)))?;
            y += 18;
        }
        y += 4;
    }
    area.present().context("the picture cannot be written")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_replaced_or_added_and_the_others_remain() {
        let page = "top\n\n## A\nold\n\n## B\nb\n";
        assert_eq!(with_section(page, "\n## A\n", "new\n"), page.replace("old", "new"));
        assert_eq!(with_section(page, "\n## C\n", "c\n"), format!("{page}\n## C\nc\n"));
    }

    #[test]
    fn figures_have_no_decimals_and_commas_between_thousands() {
        assert_eq!(
            [written(7.4), written(1_000.0), written(1_234_567.0)],
            ["7", "1,000", "1,234,567"]
        );
        assert_eq!(spread(vec![3.0, 1.0, 2.0]), Some((2.0, 1.0, 3.0)));
    }
}
