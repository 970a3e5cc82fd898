//! The price of an archive for publishers, and the lag of a standby, with folders as buckets.

use crate::costs::SERVERS_US;
use crate::load::Load;
use crate::table::{Figures, Table, in_turns, once};
use crate::weir::{Weir, brokers, cpu_seconds, number, sum, topic};
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;
use weir_harness::Cluster;
use weir_harness::stats::median;

const RECORD_BYTES: usize = 1_024;
const RECORDS_PER_SECOND: u64 = 10_000;
const SECONDS: u64 = 120;
const LAG: &str = r#"weir_archive_point_age_seconds{exact="true"}"#;

/// Returns a folder in memory, because a real bucket does not share the brokers' disk.
fn bucket() -> std::io::Result<TempDir> {
    tempfile::tempdir_in("/dev/shm")
}

fn publish(weir: &Weir, records: u64) -> anyhow::Result<Value> {
    weir.produce("t", RECORD_BYTES, records, &format!("--rate {RECORDS_PER_SECOND}"))
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, &["with an archive", "without"], |at| turn(load, at == 0))
}

fn turn(load: &Load, has_archive: bool) -> anyhow::Result<Figures> {
    let bucket = bucket()?;
    let mut builder = brokers(3);
    if has_archive {
        builder = builder.arg("--archive").arg(bucket.path());
    }
    let weir = Weir::start(builder, &topic("t", 3, 3, ""))?;

    let records = load.scaled(SECONDS * RECORDS_PER_SECOND);
    let idle_seconds = cpu_seconds(weir.processes());
    let done = publish(&weir, records)?;
    let seconds = cpu_seconds(weir.processes()) - idle_seconds;

    let mut figures = Figures::default();
    figures.put(SERVERS_US, seconds * 1e6 / records as f64);
    figures.put("publish latency p50, µs", number(&done, "/latency_us/p50")?);
    figures.put("publish latency p99, µs", number(&done, "/latency_us/p99")?);

    if has_archive {
        let uploaded = sum(&weir.cluster, "weir_archive_uploaded_bytes_total")?;
        let published = records as f64 * RECORD_BYTES as f64;
        figures.put("uploaded bytes for each byte of a value", uploaded / published);
    }
    Ok(figures)
}

/// Samples the age of the newest exact point that a standby has copied, while its source has load.
pub(crate) fn standby_lag(load: &Load) -> anyhow::Result<Table> {
    let (source, copy) = (bucket()?, bucket()?);
    let primary = brokers(3).arg("--archive").arg(source.path());
    let primary = Weir::start(primary, &topic("t", 3, 3, ""))?;
    let standby = start_standby(&source, &copy)?;

    let mut lags = Vec::new();
    std::thread::scope(|scope| {
        let publisher =
            scope.spawn(|| publish(&primary, load.scaled(SECONDS * RECORDS_PER_SECOND)));
        while !publisher.is_finished() {
            lags.push(sum(&standby, LAG)?);
            std::thread::sleep(Duration::from_millis(250));
        }
        publisher.join().expect("it does not panic")
    })?;

    let largest = lags.iter().copied().fold(0.0, f64::max);
    anyhow::ensure!(largest > 0.0, "the standby has reported no lag");
    Ok(once([("median lag, s", median(lags).unwrap_or_default()), ("largest lag, s", largest)]))
}

fn start_standby(source: &TempDir, copy: &TempDir) -> anyhow::Result<Cluster> {
    let url = |folder: &TempDir| format!("file://{}", folder.path().display());
    let archive = json!({"url": url(copy) + "/archive"});
    let settings = json!({"archive": archive, "standby": {"source": {"url": url(source)}}});

    let file = copy.path().join("settings.yaml");
    std::fs::write(&file, settings.to_string())?;
    Ok(brokers(3).arg("--settings").arg(file).start())
}
