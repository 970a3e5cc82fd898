//! The published figures in `bench/figures.yaml`, and the tables that `make generate` writes from
//! them. The file decides what is published: a run replaces only measurements and rows that it has.

use crate::load::Load;
use crate::table::Table;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::Command;
use std::time::Instant;
use weir_harness::foreign::run;
use weir_harness::stats::median;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/figures.yaml");

/// The last run of a measurement.
#[derive(Deserialize, Serialize)]
struct Recorded {
    commit: String,
    machine: String,
    command: String,
    table: Table,
}

fn read() -> anyhow::Result<BTreeMap<String, Recorded>> {
    Ok(serde_yaml_ng::from_str(&std::fs::read_to_string(FILE)?)?)
}

/// Returns the row of a table that has the name of another row.
fn same_row<'a>(table: &'a [String], other: &str) -> anyhow::Result<&'a String> {
    let name = other.split(" | ").next();
    let found = table.iter().find(|row| row.split(" | ").next() == name);
    found.with_context(|| format!("no row is measured for '{other}'; rename it in {FILE}"))
}

/// Records a run, if its measurement is published.
pub(crate) fn update(name: &str, load: &Load, table: &Table) -> anyhow::Result<()> {
    let mut all = read()?;
    let Some(recorded) = all.get_mut(name) else { return Ok(()) };
    for row in &mut recorded.table {
        *row = same_row(table, row)?.clone();
    }
    recorded.commit = commit();
    recorded.machine = machine()?;
    recorded.command = format!("make bench WHAT={name}");
    for (variable, value) in [("ROUNDS", load.rounds as f64), ("SCALE", load.scale)] {
        if std::env::var_os(variable).is_some() {
            recorded.command += &format!(" {variable}={value}");
        }
    }
    std::fs::write(FILE, serde_yaml_ng::to_string(&all)?)?;
    println!("bench/figures.yaml has changed; `make generate` writes the pages");
    Ok(())
}

fn commit() -> String {
    let git = |arguments: &str| run(Command::new("git").args(arguments.split(' ')));
    let changes = git("status --porcelain -- :!bench/figures.yaml :!*.md");
    let suffix = if changes.is_empty() { "" } else { " with changes" };
    git("rev-parse --short=8 HEAD").trim().to_owned() + suffix
}

/// Describes the processors and the memory, and measures the disk.
fn machine() -> anyhow::Result<String> {
    let cores = std::thread::available_parallelism()?;
    let getconf = |name| run(Command::new("getconf").arg(name)).trim().parse::<f64>();
    let gib = getconf("_PHYS_PAGES")? * getconf("PAGESIZE")? / f64::from(1 << 30);
    let mut file = tempfile::tempfile()?;
    let mut seconds_of_synced_writes = |bytes: usize| {
        let block = vec![b'x'; bytes];
        let write = |_| {
            let begun = Instant::now();
            file.write_all(&block)?;
            file.sync_data().map(|()| begun.elapsed().as_secs_f64())
        };
        (0..500).map(write).collect::<std::io::Result<Vec<f64>>>()
    };
    let us = median(seconds_of_synced_writes(4 << 10)?).context("a sync")? * 1e6;
    let large = seconds_of_synced_writes(384 << 10)?;
    let mb = (large.len() * (384 << 10)) as f64 / 1e6 / large.iter().sum::<f64>();
    Ok(format!("{cores} cores, {gib:.0} GiB, a disk with {us:.0} µs and {mb:.0} MB/s"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::markdown;

    /// The rows that the README repeats, with their measurements.
    const HEADLINES: [(&str, &str); 6] = [
        ("weir", "publish 100 B to three brokers, records/s"),
        ("weir", "publish 1 KiB to three brokers, records/s"),
        ("weir", "three brokers acknowledge one record, p50 µs"),
        ("weir", "read 100 B from one broker, records/s"),
        ("kills", "longest pause after a kill, median"),
        ("kills", "longest pause after a kill, worst"),
    ];

    #[test]
    fn the_performance_reference_is_current() {
        let all = read().unwrap();
        for (name, Recorded { commit, machine, command, table }) in &all {
            let text = format!("{}\n`{command}` at commit {commit}; {machine}.", markdown(table));
            weir_reference::check("../performance.md", name, &text);
        }
        let row = |(name, row): (&str, &str)| same_row(&all[name].table, row).unwrap().clone();
        let table = [&["measurement | result".to_owned()][..], &HEADLINES.map(row)].concat();
        weir_reference::check("../../README.md", "figures", &markdown(&table));
    }
}
