//! What the rebuild of a lost disk costs publishers. A slower rebuild would cost them less, so its
//! duration is measured too. Each second has its own p99, because one stall of a virtual disk would
//! decide that of a whole run.

use crate::load::{Load, flush_disk};
use crate::native::{PACED, PACED_RATE, paced_topic};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, number, topic};
use anyhow::{Context as _, anyhow, ensure};
use std::time::Instant;
use weir_harness::stats::median;
use weir_harness::{PATIENCE, try_eventually_blocking};

const BROKER: &str = "weir-2";
/// Seconds of publishing before the disk is lost.
const USUAL_SECONDS: usize = 3;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, load.builds(), |build| turn(load, build))
}

fn turn(load: &Load, build: usize) -> anyhow::Result<Figures> {
    flush_disk();
    let topics = topic("backlog", 18, 3, "") + &paced_topic();
    let weir = Weir::start(load.brokers_of(build, 3), &topics)?;
    weir.produce("backlog", 1_024, load.scaled(2_000_000), "")?;
    let usual: anyhow::Result<Vec<_>> = (0..USUAL_SECONDS).map(|_| p99_of_second(&weir)).collect();
    let usual_us = median(usual?).context("no second")?;

    replace_disk(&weir)?;
    let begun = Instant::now();
    let mut rebuilding = Vec::new();
    let duration = std::thread::scope(|scope| {
        let rebuild = scope.spawn(|| weir.until_whole().map(|_| begun.elapsed()));
        while !rebuild.is_finished() {
            rebuilding.push(p99_of_second(&weir)?);
        }
        rebuild.join().map_err(|_| anyhow!("the wait for the rebuild has panicked"))?
    })?;
    let worst_us = rebuilding.iter().copied().fold(0.0, f64::max);
    let rebuilding_us = median(rebuilding).context("SCALE is too small")?;

    let mut figures = Figures::default();
    figures.put("publish latency at 10,000 × 1 KiB/s, median second, p99 µs", usual_us);
    figures.put("during the rebuild, median second, p99 µs", rebuilding_us);
    figures.put("ratio of these latencies", rebuilding_us / usual_us);
    figures.put("during the rebuild, worst second, p99 µs", worst_us);
    figures.put("duration of the rebuild, s", duration.as_secs_f64());
    Ok(figures)
}

fn p99_of_second(weir: &Weir) -> anyhow::Result<f64> {
    let printed = weir.produce(PACED, 1_024, PACED_RATE, &format!("--rate {PACED_RATE}"))?;
    number(&printed, "/latency_us/p99")
}

/// Deletes the data of a broker, and waits until it has joined again with a new id.
fn replace_disk(weir: &Weir) -> anyhow::Result<()> {
    let lost = weir.id_of(BROKER)?;
    weir.lose_disk(BROKER)?;

    try_eventually_blocking(PATIENCE, || {
        let known = weir.known()?;
        let mut brokers = known.metadata.brokers.iter();
        ensure!(brokers.any(|b| b.name == BROKER && b.id != lost), "{BROKER} has not joined");
        Ok(())
    })
}
