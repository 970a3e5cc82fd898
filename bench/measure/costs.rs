//! The cost of records for varied loads, of many partitions, and of a restart.

use crate::load::{Load, flush_disk};
use crate::table::{Figures, Table, in_turns, once, written};
use crate::weir::{Weir, brokers, cpu_seconds, largest, number, rate, topic};
use serde_json::Value;
use std::time::{Duration, Instant};
use weir_harness::{Builder, Process};

/// Bytes of data with which the start of a broker is measured.
const KEPT_BYTES: u64 = 10 << 30;
/// Time after a load in which servers do the writes that they have deferred.
pub(crate) const SETTLING: Duration = Duration::from_secs(2);
/// A load has this many times the records of its warm-up.
pub(crate) const WARM_UP_DIVISOR: u64 = 10;
pub(crate) const SERVERS_US: &str = "broker CPU time per record, µs";

/// The rate of a load, and what all servers together spend on one of its records.
pub(crate) struct Cost {
    /// Records per second.
    pub(crate) rate: f64,
    pub(crate) cpu_us: f64,
    /// Bytes that are written to the disk.
    pub(crate) disk_bytes: f64,
}

impl Cost {
    /// Measures some work, which returns its rate.
    pub(crate) fn of(
        servers: &[Process],
        records: u64,
        work: impl FnOnce() -> anyhow::Result<f64>,
    ) -> anyhow::Result<Self> {
        let counters = || {
            let bytes: u64 = servers.iter().map(|server| server.io("write_bytes")).sum();
            anyhow::Ok([cpu_seconds(servers.to_vec()), bytes as f64])
        };
        let (rate, [cpu, bytes]) = growth(counters, work)?;
        Ok(Self { rate, cpu_us: cpu * 1e6 / records as f64, disk_bytes: bytes / records as f64 })
    }

    /// [`Self::of`], with the deferred writes of this work and without those of earlier work.
    pub(crate) fn of_writing(
        servers: &[Process],
        records: u64,
        work: impl FnOnce() -> anyhow::Result<f64>,
    ) -> anyhow::Result<Self> {
        std::thread::sleep(SETTLING);
        Self::of(servers, records, || work().inspect(|_| std::thread::sleep(SETTLING)))
    }
}

/// Returns the result of some work, and how much each counter has grown meanwhile.
fn growth<T, const N: usize>(
    counters: impl Fn() -> anyhow::Result<[f64; N]>,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, [f64; N])> {
    let before = counters()?;
    let done = work()?;
    let after = counters()?;
    Ok((done, std::array::from_fn(|at| after[at] - before[at])))
}

/// Records that are published at full speed to an empty topic.
#[derive(Clone, Copy)]
pub(crate) struct Publishing {
    pub(crate) partitions: u32,
    pub(crate) replicas: u32,
    /// Size of a value.
    pub(crate) bytes: usize,
    pub(crate) records: u64,
}

impl Publishing {
    pub(crate) const TOPIC: &str = "load";

    /// Starts brokers, warms them up with another topic, and publishes.
    pub(crate) fn on_new(self, brokers: Builder) -> anyhow::Result<(Weir, Cost)> {
        let Self { partitions, replicas, bytes, records } = self;
        flush_disk();
        let topics = ["warm-up", Self::TOPIC].map(|name| topic(name, partitions, replicas, ""));
        let weir = Weir::start(brokers, &topics.concat())?;
        weir.produce("warm-up", bytes, records.div_ceil(WARM_UP_DIVISOR), "")?;
        let publish = || rate(weir.produce(Self::TOPIC, bytes, records, "")?);
        let cost = Cost::of_writing(&weir.processes(), records, publish)?;
        Ok((weir, cost))
    }
}

/// Varies one quantity at a time on one broker, from 6 partitions, one producer and 100 bytes.
///
/// Records per second times processor time is the number of processors in use. If some are idle,
/// the limit is the disk (large records), the one task of a partition, or the start of a short run.
/// If all are busy and a record takes longer, batches are smaller, as writes and syncs show.
pub(crate) fn of_records(load: &Load) -> anyhow::Result<Table> {
    let head = "load | records/s | processor time of client and broker for a record, µs | bytes \
                written for a byte of values | writes for 1,000 records | syncs for 1,000 records";
    let mut table = vec![head.to_owned()];
    let usual = load.scaled(5_000_000);
    let topics = [1, 6, 10, 100, 1_000].map(|n| topic(&format!("of-{n}"), n, 1, "")).concat();
    let weir =
        Weir::start(brokers(1), &(topics + &topic("large", 6, 1, ", maxMessageBytes: 8Mi")))?;
    for n in [1, 10, 100, 1_000] {
        let work = || weir.produce(&format!("of-{n}"), 100, usual, "");
        table.push(row(&weir, &format!("{n} partitions"), usual, work)?);
    }
    for n in [1, 10, 100] {
        let work = || weir.produce("of-6", 100, usual, &format!("--producers {n}"));
        table.push(row(&weir, &format!("{n} producers"), usual, work)?);
    }
    for bytes in [100, 1 << 10, 10 << 10, 100 << 10, 1 << 20] {
        let records = load.scaled(2_000_000_000 / bytes).min(usual).max(100);
        let work = || weir.produce("large", bytes as usize, records, "");
        table.push(row(&weir, &format!("records of {bytes} bytes"), records, work)?);
    }
    drop(weir);
    let backlogs = [1_000_000, 3_000_000, 10_000_000].map(|records| load.scaled(records));
    let topics = backlogs.map(|records| topic(&format!("of-{records}"), 6, 1, ""));
    let weir = Weir::start(brokers(1), &topics.concat())?;
    for records in backlogs {
        let topic = format!("of-{records}");
        weir.produce(&topic, 100, records, "")?;
        let work = || weir.consume(&topic, records);
        table.push(row(&weir, &format!("reading {records} records"), records, work)?);
    }
    Ok(table)
}

/// Measures some work on one broker. Its writes are those to files and sockets.
fn row(
    weir: &Weir,
    name: &str,
    records: u64,
    work: impl FnOnce() -> anyhow::Result<Value>,
) -> anyhow::Result<String> {
    let counters = || {
        let io = |counter| weir.cluster.serve().io(counter) as f64;
        let syncs = weir.metric("weir_sync_seconds_count")?;
        anyhow::Ok([cpu_seconds(weir.processes()), io("wchar"), io("syscw"), syncs])
    };
    let (done, [cpu, bytes, writes, syncs]) = growth(counters, work)?;
    let cells = [
        number(&done, "/records_per_second")?,
        (cpu + number(&done, "/cpu_seconds")?) * 1e6 / records as f64,
        bytes / number(&done, "/bytes")?,
        writes * 1e3 / records as f64,
        syncs * 1e3 / records as f64,
    ];
    Ok(format!("{name} | {}", cells.map(written).join(" | ")))
}

/// Each run includes opening a stream for each partition, so short runs favour few partitions.
pub(crate) fn of_busy_partitions(load: &Load) -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(3), &(topic("many", 1_000, 3, "") + &topic("few", 6, 3, "")))?;
    in_turns(load.rounds, &["1,000 partitions", "6 partitions"], |at| {
        let mut out = Figures::default();
        let done = weir.produce(["many", "few"][at], 100, load.scaled(5_000_000), "")?;
        out.put("publish 100 B to three brokers, records/s", rate(done)?);
        Ok(out)
    })
}

pub(crate) fn of_idle_partitions() -> anyhow::Result<Table> {
    let topics = String::from_iter((0..20).map(|n| topic(&format!("idle-{n}"), 500, 3, "")));
    at_rest(&Weir::start(brokers(3), &topics)?)
}

/// The memory and the processor time of the busiest broker, once all are idle.
pub(crate) fn at_rest(weir: &Weir) -> anyhow::Result<Table> {
    let busiest = || {
        let percents = percents_of_a_core(weir, || {
            std::thread::sleep(Duration::from_secs(10));
            Ok(())
        });
        anyhow::Ok(percents?.into_iter().fold(0.0, f64::max))
    };
    // Placement, leader balancing and quiescence take half a minute. Then wait until the usage no
    // longer falls, for two minutes at most.
    let begun = Instant::now();
    let mut percent = busiest()?;
    loop {
        let before = std::mem::replace(&mut percent, busiest()?);
        let seconds = begun.elapsed().as_secs();
        if seconds > 120 || (seconds > 30 && percent >= before * 0.9) {
            break;
        }
    }
    Ok(once([
        ("memory of a broker, MiB", largest(weir.processes(), Process::resident_mib)),
        ("CPU use of a broker, % of a core", percent),
    ]))
}

/// Returns the percent of a core that each broker uses during some work.
pub(crate) fn percents_of_a_core(
    weir: &Weir,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Vec<f64>> {
    let before = Vec::from_iter(weir.processes().into_iter().map(|p| (p, p.cpu_time())));
    let begun = Instant::now();
    work()?;
    let took = begun.elapsed();
    let share = |(broker, before): (Process, Duration)| broker.cpu_time().saturating_sub(before);
    Ok(before.into_iter().map(|one| share(one).div_duration_f64(took) * 100.0).collect())
}

pub(crate) fn of_restart() -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(1), &topic("kept", 6, 1, ""))?;
    weir.produce("kept", 1_024, KEPT_BYTES / 1_090, "")?;
    Ok(once([("start after a kill, ms", weir.restart().as_secs_f64() * 1e3)]))
}
