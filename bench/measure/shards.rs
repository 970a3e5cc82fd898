//! The serial share of a broker: the time of its busiest lock or disk thread, divided by its
//! processor time. The inverse bounds the cores that the broker can use.

use crate::costs::{Publishing, SERVERS_US};
use crate::load::Load;
use crate::table::{Figures, Table, in_turns};
use crate::weir::cpu_seconds;
use weir_harness::{http_get_blocking, metric};

const COUNTS: [u32; 3] = [1, 4, 8];

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    if load.before.is_some() {
        let [.., most] = COUNTS;
        return in_turns(load.rounds, load.builds(), |build| turn(load, build, most));
    }

    let names = COUNTS.map(|count| format!("`WEIR_SHARDS={count}`"));
    in_turns(load.rounds, &names.each_ref().map(String::as_str), |at| turn(load, 0, COUNTS[at]))
}

fn turn(load: &Load, build: usize, shards: u32) -> anyhow::Result<Figures> {
    let records = load.scaled(500_000);
    let publishing = Publishing { partitions: 96, replicas: 3, bytes: 1_024, records };
    let brokers = load.brokers_of(build, 3).env("WEIR_SHARDS", shards.to_string());
    let (weir, cost) = publishing.on_new(brokers)?;

    let mut lock_seconds = 0.0;
    for address in weir.cluster.addresses("metrics") {
        let page = http_get_blocking(address, "/metrics")?;
        let of = |at| metric(&page, &format!("weir_core_busy_seconds_total{{shard=\"{at}\"}}"));
        lock_seconds += (0..shards).map(of).fold(0.0, f64::max);
    }

    let disks = weir.processes().into_iter().map(|broker| broker.thread_cpu_times("weir-disk"));
    let busiest = disks.filter_map(|times| times.into_iter().max());
    let disk_seconds: f64 = busiest.map(|time| time.as_secs_f64()).sum();

    let all_seconds = cpu_seconds(weir.processes());
    let mut figures = Figures::default();
    figures.put("publish 1 KiB, records/s", cost.rate);
    figures.put(SERVERS_US, cost.cpu_us);
    figures.put("busiest disk thread, % of CPU time", 100.0 * disk_seconds / all_seconds);
    figures.put("busiest lock is held, % of CPU time", 100.0 * lock_seconds / all_seconds);
    Ok(figures)
}
