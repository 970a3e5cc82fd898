//! `weir backup` and `weir restore`, beside the benchmarks that read and publish the same records.

use crate::load::Load;
use crate::table::Figures;
use crate::weir::{Weir, brokers, rate, topic};
use anyhow::ensure;
use std::process::Stdio;
use std::time::{Duration, Instant};
use weir_harness::Spawned;

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let mut out = Figures::default();
    for (size, bytes, records) in load.sizes() {
        let folder = tempfile::tempdir()?;
        let file = folder.path().join("backup").display().to_string();
        let source = Weir::start(brokers(3), &topic("load", 6, 3, ""))?;
        let published = rate(source.produce("load", bytes, records, "")?)?;
        let read = rate(source.consume("load", records)?)?;
        let mut measure = |weir: &Weir, command: &str, other: &str, its_rate: f64| {
            let (took, peak_mib) = run(weir, command, &file)?;
            let rate = records as f64 / took.as_secs_f64();
            out.put(format!("{command} of {size}, records/s"), rate);
            out.put(format!("{command} of {size}, % of bench {other}"), rate / its_rate * 100.0);
            out.put(format!("{command} of {size}, peak memory, MiB"), peak_mib);
            anyhow::Ok(())
        };
        measure(&source, "backup", "consume", read)?;
        drop(source);
        let copy = Weir::start(brokers(3), &topic("other", 1, 3, ""))?;
        measure(&copy, "restore", "produce", published)?;
        copy.consume("load", records)?;
    }
    Ok(out)
}

/// Returns the time of a command from its start to its end, and its peak memory in MiB.
fn run(weir: &Weir, command: &str, file: &str) -> anyhow::Result<(Duration, f64)> {
    let begun = Instant::now();
    let mut running = Spawned::new(weir.cluster.weir().args([command, file]).stdout(Stdio::null()));
    let mut peak_mib = 0f64;
    while running.runs() {
        peak_mib = peak_mib.max(running.process().peak_mib());
        std::thread::sleep(Duration::from_millis(5));
    }
    let took = begun.elapsed();
    ensure!(running.output().status.success(), "weir {command} has failed");
    Ok((took, peak_mib))
}
