//! The cost of a record with ten times the data, ten times the partitions, small records, and three
//! replicas. The sizing page estimates larger clusters from it.

use crate::costs::{Cost, Publishing};
use crate::load::Load;
use crate::table::{Figures, Table, middle, take_turns};
use crate::weir::{brokers, rate};
use weir_harness::Process;

// The row and the columns from which the estimate is calculated.
pub(crate) const REPLICATED: &str = "three brokers, three replicas";
pub(crate) const PUBLISH_US: &str = "CPU µs per published record";
pub(crate) const DISK_BYTES: &str = "disk bytes per record";

/// Processor time, disk bytes and memory are sums over the brokers.
const COLUMNS: [&str; 6] = [
    "publish, records/s",
    "read, records/s",
    PUBLISH_US,
    "CPU µs per read record",
    DISK_BYTES,
    "peak memory, MiB",
];

pub(crate) fn measure(load: &Load) -> anyhow::Result<Table> {
    let records = load.scaled(300_000);
    let base = Publishing { partitions: 6, replicas: 1, bytes: 1_024, records };
    let variants = [
        ("one broker, 1 KiB, 6 partitions", base),
        ("ten times the data", Publishing { records: 10 * records, ..base }),
        ("ten times the partitions", Publishing { partitions: 60, ..base }),
        ("records of 100 B", Publishing { bytes: 100, ..base }),
        (REPLICATED, Publishing { replicas: 3, ..base }),
    ];
    let names = variants.map(|(name, _)| name);
    let turns = take_turns(load.rounds, &names, |at| turn(variants[at].1))?;
    let mut table = vec![format!("load | {}", COLUMNS.join(" | "))];
    for (name, own) in names.iter().zip(&turns) {
        table.push(format!("{name} | {}", COLUMNS.map(|column| middle(own, column)).join(" | ")));
    }
    Ok(table)
}

fn turn(publishing: Publishing) -> anyhow::Result<Figures> {
    let (weir, published) = publishing.on_new(brokers(publishing.replicas))?;
    let consume = || rate(weir.consume(Publishing::TOPIC, publishing.records)?);
    let read = Cost::of(&weir.processes(), publishing.records, consume)?;
    let peak_mib: f64 = weir.processes().into_iter().map(Process::peak_mib).sum();
    let values =
        [published.rate, read.rate, published.cpu_us, read.cpu_us, published.disk_bytes, peak_mib];
    let mut out = Figures::default();
    for (column, value) in COLUMNS.into_iter().zip(values) {
        out.put(column, value);
    }
    Ok(out)
}
