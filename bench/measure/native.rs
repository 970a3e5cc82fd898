//! Weir with its own client and default settings: three brokers, one, and one in this process.

use crate::load::Load;
use crate::table::Figures;
use crate::weir::{Weir, brokers, largest, number, rate, topic};
use anyhow::Context as _;
use serde_json::Value;
use std::time::Duration;
use weir_harness::Process;
use weir_harness::stats::median;

const IN_MEMORY: &str = ", durability: quorumMemory";
pub(crate) const PACED: &str = "paced";
/// Records per second of [`paced`].
pub(crate) const PACED_RATE: u64 = 10_000;
// Figures that other systems have, too.
pub(crate) const ACKNOWLEDGED: &str = "publish latency, three brokers, p50 µs";
pub(crate) const DELIVERED: &str = "end-to-end latency, one broker, no sync, p50 µs";
pub(crate) const PEAK_MEMORY: &str = "peak memory of a broker, MiB";
pub(crate) const FAILOVER: &str = "longest pause after the leader's kill, ms";

pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let mut out = Figures::default();
    three_brokers(load, &mut out)?;
    one_broker(load, &mut out)?;
    let took =
        weir_bench::Embedded::start("bench", 1)?.one_by_one("memory", load.singles(), true)?;
    let us = median(took.iter().map(|took| took.as_secs_f64() * 1e6));
    out.put("end-to-end latency within a process, p50 µs", us.context("SCALE is too small")?);
    Ok(out)
}

fn three_brokers(load: &Load, out: &mut Figures) -> anyhow::Result<()> {
    let topics =
        load.sizes().map(|(_, bytes, _)| topic(&format!("load-{bytes}"), 6, 3, "")).concat()
            + &topic("latency", 1, 3, "")
            + &topic("memory", 1, 3, IN_MEMORY)
            + &paced_topic();
    let weir = Weir::start(brokers(3), &topics)?;
    for (size, bytes, records) in load.sizes() {
        let topic = format!("load-{bytes}");
        let taken = rate(weir.produce(&topic, bytes, records, "")?)?;
        out.put(format!("publish {size} to three brokers, records/s"), taken);
        weir.consume(&topic, records)?;
    }
    out.put(ACKNOWLEDGED, weir.latency("latency", load.singles(), "acked")?);
    out.put(
        "publish latency, three brokers, no sync, p50 µs",
        weir.latency("memory", load.singles(), "acked")?,
    );
    out.put(PEAK_MEMORY, largest(weir.processes(), Process::peak_mib));
    // while retention deletes and memtables are flushed
    let mut measure = |name: &str| {
        let done = paced(&weir, load)?;
        out.put(format!("{name}, p99 µs"), number(&done, "/latency_us/p99")?);
        out.put(format!("{name}, p99.9 µs"), number(&done, "/latency_us/p999")?);
        anyhow::Ok(())
    };
    measure("publish latency at 10,000 × 1 KiB/s")?;
    weir.lose_disk("weir-2")?;
    measure("publish latency at that rate during a disk rebuild")?;
    out.put(FAILOVER, weir.failover("latency", weir.until_whole()?, 3)?);
    Ok(())
}

/// Manifest of the topic of [`paced`].
pub(crate) fn paced_topic() -> String {
    topic(PACED, 6, 3, ", retention: {bytes: 32Mi}")
}

/// Publishes 10,000 records of 1 KiB a second, and returns what `weir bench` prints.
pub(crate) fn paced(weir: &Weir, load: &Load) -> anyhow::Result<Value> {
    weir.produce(PACED, 1_024, paced_records(load), &format!("--rate {PACED_RATE}"))
}

pub(crate) fn paced_records(load: &Load) -> u64 {
    PACED_RATE * (30.0 * load.scale).ceil() as u64
}

fn one_broker(load: &Load, out: &mut Figures) -> anyhow::Result<()> {
    let topics =
        load.sizes().map(|(_, bytes, _)| topic(&format!("load-{bytes}"), 6, 1, "")).concat()
            + &topic("memory", 1, 1, IN_MEMORY)
            + &topic("beside", 6, 1, "");
    let folder = tempfile::tempdir()?;
    let socket = folder.path().join("weir.sock");
    let mut weir = Weir::start(brokers(1).arg("--socket").arg(&socket), &topics)?;
    std::thread::sleep(Duration::from_secs(3)); // the broker's one-time work is done by then
    out.put("memory of an idle broker, MiB", weir.cluster.serve().resident_mib());
    for (size, bytes, records) in load.sizes() {
        let topic = format!("load-{bytes}");
        let taken = rate(weir.produce(&topic, bytes, records, "")?)?;
        out.put(format!("publish {size} to one broker, records/s"), taken);
        let served = rate(weir.consume(&topic, records)?)?;
        out.put(format!("read {size} from one broker, records/s"), served);
    }
    let (_, bytes, records) = load.sizes()[1];
    let publish = || rate(weir.produce("beside", bytes, records, "")?);
    let alone = publish()?;
    let beside = std::thread::scope(|scope| {
        let reader = scope.spawn(|| weir.consume("load-1024", records));
        let beside = publish();
        reader.join().map_err(|_| anyhow::anyhow!("the reader has panicked"))?.and(beside)
    })?;
    out.put("publish rate while a backlog is read, % of normal", beside / alone * 100.0);
    out.put(DELIVERED, weir.latency("memory", load.singles(), "read")?);
    weir.cluster.servers = format!("unix:{}", socket.display());
    out.put(
        "end-to-end latency over a Unix socket, p50 µs",
        weir.latency("memory", load.singles(), "read")?,
    );
    Ok(())
}
