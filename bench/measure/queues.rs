//! Queues over AMQP 0-9-1: beside RabbitMQ with the same client, and many idle ones.

use crate::costs::at_rest;
use crate::load::{Load, block_on};
use crate::peers::output::number_after;
use crate::peers::rabbit::{Rabbit, latencies, perf_test};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, cpu_seconds, largest};
use anyhow::{Context as _, anyhow};
use std::time::Instant;
use weir_amqp_client::methods::QueueDelete;
use weir_amqp_client::{Client, Closed, short};
use weir_harness::Process;
use weir_harness::foreign::run;

/// Names, and the arguments of PerfTest. Without a name, each consumer has a queue of its own.
const LOADS: [(&str, &str); 3] = [
    ("quorum queue, 1 KiB", "--quorum-queue -u quorum -x 2 -y 2 -s 1024 -c 500 -q 500 -A 50"),
    ("exclusive queue, 100 B", "--exclusive -x 1 -y 1 -s 100 -c 1000 -a"),
    ("100 exclusive queues, 100 B", "--exclusive -t fanout -e all -x 1 -y 100 -s 100 -c 10 -a"),
];

fn failure(Closed(code, text): Closed) -> anyhow::Error {
    anyhow!("the server has refused with {code}: {text}")
}

/// Returns how many exclusive queues one client declares, binds and deletes in a second.
async fn temporary_queues(address: &str, count: u64) -> Result<f64, Closed> {
    let mut client = Client::connect(address).await?;
    let begun = Instant::now();
    for _ in 0..count {
        let name = client.declare_temporary("").await?;
        client.bind(&name, "amq.direct", &name).await?;
        client.call(QueueDelete { queue: short(&name), ..Default::default() }).await?;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

fn figures(
    load: &Load,
    address: &str,
    processes: impl Fn() -> Vec<Process>,
) -> anyhow::Result<Figures> {
    let mut out = Figures::default();
    let seconds = load.scaled(20);
    let measure = |arguments| run(&mut perf_test(address, &format!("{arguments} -z {seconds}")));
    for (name, arguments) in LOADS {
        let before = cpu_seconds(processes());
        let rate = number_after(&measure(arguments), "receiving rate avg:")?;
        let micros = (cpu_seconds(processes()) - before) * 1e6 / (rate * seconds as f64);
        out.put(format!("{name}: messages/s"), rate);
        out.put(format!("{name}: processor time of a message, µs"), micros);
    }
    let paced = measure("-u transient -x 1 -y 1 -s 100 -r 1000 -a");
    let [median, slowest] = latencies(&paced).with_context(|| format!("no latency in: {paced}"))?;
    out.put("transient queue, 1,000 messages/s: p50, µs", median);
    out.put("transient queue, 1,000 messages/s: p99, µs", slowest);
    let rate =
        block_on(async { temporary_queues(address, load.scaled(2_000)).await.map_err(failure) })?;
    out.put("exclusive queues that are declared, bound and deleted, 1/s", rate);
    out.put("peak memory, MiB", largest(processes(), Process::peak_mib));
    Ok(out)
}

/// One broker of each system.
pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    in_turns(load.rounds, &["Weir", "RabbitMQ"], |at| {
        if at == 0 {
            let weir = Weir::start(brokers(1).arg("--amqp=0"), "")?;
            figures(load, &weir.cluster.addresses("amqp")[0], || weir.processes())
        } else {
            let rabbit = Rabbit::start()?;
            figures(load, &rabbit.address, || rabbit.servers.processes())
        }
    })
}

/// 10,000 durable queues on three brokers, each with a consumer.
pub(crate) fn idle(load: &Load) -> anyhow::Result<Table> {
    const CONNECTIONS: u64 = 30;
    let weir = Weir::start(brokers(3).arg("--amqp=0"), "")?;
    let addresses = weir.cluster.addresses("amqp");
    let connection = async |first: u64| {
        let mut client = Client::connect(&addresses[first as usize % addresses.len()]).await?;
        for number in (first..load.scaled(10_000)).step_by(CONNECTIONS as usize) {
            let name = format!("idle-{number}");
            client.declare(&name, &[]).await?;
            client.consume(&name, 10).await?;
        }
        Ok(client)
    };
    block_on(async {
        let all = futures::future::try_join_all((0..CONNECTIONS).map(connection));
        let _open = all.await.map_err(failure)?;
        at_rest(&weir)
    })
}
