//! RocketMQ, driven by its own clients.

use super::output::{compile, number_after};
use crate::load::Load;
use crate::native::PEAK_MEMORY;
use crate::table::{Figures, Table, summary};
use crate::weir::{Weir, brokers, largest, topic};
use weir_harness::foreign::{RocketMq, jars, run};
use weir_harness::{Process, free_address};

/// RocketMQ's gRPC client sends single messages to three brokers of Weir and to one, which sync
/// them, and to one of RocketMQ, which does not. One JVM takes all turns, so that it stays warm.
pub(crate) fn compare_singles(load: &Load) -> anyhow::Result<Table> {
    let client = jars("org.apache.rocketmq", &["rocketmq-client-java"], "5.2.0");
    compile("RocketSingles", &client);
    let start =
        |count| Weir::start(brokers(count).arg("--apis=rocketmq"), &topic("singles", 6, count, ""));
    let (three, one) = (start(3)?, start(1)?);
    let target =
        |weir: &Weir| format!("{} {}", weir.cluster.addresses("client")[0], weir.cluster.serve().0);
    let proxy = free_address();
    let rocket = RocketMq::start(Some(proxy));
    let arguments = format!(
        "RocketSingles {} {} Three {} 15 One {} 5 RocketMQ {proxy} {} 45",
        load.rounds,
        load.scale,
        target(&three),
        target(&one),
        rocket.servers.process("broker").0
    );
    let text = run(rocket.java(&client, "-Xmx512m").args(arguments.split(' ')));
    let turn = |line: &str| {
        let mut out = Figures::default();
        out.put("messages/s", number_after(line, "rate")?);
        out.put("broker CPU time per message, µs", number_after(line, "servers")?);
        out.put("client CPU time per message, µs", number_after(line, "client")?);
        anyhow::Ok(out)
    };
    let turns = |name| -> anyhow::Result<Vec<Figures>> {
        text.lines().filter(|line| line.starts_with(name)).map(turn).collect()
    };
    let names = ["Weir, three brokers", "Weir, one broker", "RocketMQ"];
    Ok(summary(&names, &[turns("Three:")?, turns("One:")?, turns("RocketMQ:")?]))
}

/// The client without gRPC sends batches of 500 from 4 threads, and single messages from 32.
pub(crate) fn figures(load: &Load) -> anyhow::Result<Figures> {
    let jars = RocketMq::jars();
    compile("RocketLoad", &jars);
    let rocket = RocketMq::start(None);
    let client = |topic: &str, bytes: usize, records: u64, mode: &str| {
        let arguments = format!("RocketLoad {} {topic} {bytes} {records} {mode}", rocket.names);
        number_after(&run(rocket.java(&jars, "-Xmx512m").args(arguments.split(' '))), "result ")
    };
    let mut out = Figures::default();
    for (size, bytes, records) in load.sizes() {
        for (verb, mode) in [("publish", "batches"), ("consume", "reads")] {
            let rate = client(&format!("load-{bytes}"), bytes, records / 2, mode)?;
            out.put(format!("one broker, {verb} {size}, records/s"), rate);
        }
        let rate = client("singles", bytes, 20 * load.singles(), "singles")?;
        out.put(format!("publish {size} singly to one broker, records/s"), rate);
    }
    let latency = client("latency", 100, load.singles(), "latency")?;
    out.put("publish latency, one broker, no sync, p50 µs", latency);
    out.put(PEAK_MEMORY, largest(rocket.servers.processes(), Process::peak_mib));
    Ok(out)
}
