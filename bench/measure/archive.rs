//! The price of an archive for publishers, with a folder as the bucket.

use crate::costs::SERVERS_US;
use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, cpu_seconds, number, topic};
use weir_harness::{http_get_blocking, metric};

const RECORD_BYTES: usize = 1_024;
const RECORDS_PER_SECOND: u64 = 20_000;

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, &["with an archive", "without"], |at| turn(load, at == 0))
}

fn turn(load: &Load, has_archive: bool) -> anyhow::Result<Figures> {
    let bucket = tempfile::tempdir()?;
    let mut builder = brokers(3);
    if has_archive {
        builder = builder.arg("--archive").arg(bucket.path());
    }
    let weir = Weir::start(builder, &topic("t", 3, 3, ""))?;

    let records = load.scaled(60 * RECORDS_PER_SECOND);
    let idle_seconds = cpu_seconds(weir.processes());
    let done = weir.produce("t", RECORD_BYTES, records, &format!("--rate {RECORDS_PER_SECOND}"))?;
    let seconds = cpu_seconds(weir.processes()) - idle_seconds;

    let mut figures = Figures::default();
    figures.put(SERVERS_US, seconds * 1e6 / records as f64);
    figures.put("publish latency p50, µs", number(&done, "/latency_us/p50")?);
    figures.put("publish latency p99, µs", number(&done, "/latency_us/p99")?);

    if has_archive {
        let mut uploaded = 0.0;
        for address in weir.cluster.addresses("metrics") {
            let page = http_get_blocking(address, "/metrics")?;
            uploaded += metric(&page, "weir_archive_uploaded_bytes_total");
        }
        let published = records as f64 * RECORD_BYTES as f64;
        figures.put("uploaded bytes for each byte of a value", uploaded / published);
    }
    Ok(figures)
}
