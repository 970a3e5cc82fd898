//! Queues over AMQP 0-9-1: beside RabbitMQ with the same client, many idle ones, and many short-lived ones.

use crate::costs::{at_rest, percents_of_a_core};
use crate::load::{Load, block_on};
use crate::peers::output::number_after;
use crate::peers::rabbit::{Rabbit, latencies, perf_test};
use crate::table::{Figures, Table, in_turns, once, written};
use crate::weir::{Weir, brokers, cpu_seconds, largest};
use anyhow::{Context as _, anyhow};
use futures::TryFutureExt as _;
use futures::future::try_join_all;
use std::time::{Duration, Instant};
use weir_amqp_client::methods::QueueDelete;
use weir_amqp_client::{Client, Closed, short};
use weir_harness::Process;
use weir_harness::foreign::run;

/// Arguments of PerfTest for confirmed and acknowledged messages.
const QUORUM: &str = "--quorum-queue -u quorum -x 2 -y 2 -s 1024 -c 500 -q 500 -A 50";
/// Names and arguments of the loads on one broker. Without `-u`, each consumer has a queue.
const LOADS: [(&str, &str); 3] = [
    ("quorum queue, 1 KiB", QUORUM),
    ("exclusive queue, 100 B", "--exclusive -x 1 -y 1 -s 100 -c 1000 -a"),
    ("100 exclusive queues, 100 B", "--exclusive -t fanout -e all -x 1 -y 100 -s 100 -c 10 -a"),
];

fn failure(Closed(code, text): Closed) -> anyhow::Error {
    anyhow!("the server has refused with {code}: {text}")
}

/// Declares, binds and deletes an exclusive queue.
async fn use_temporary(client: &mut Client) -> Result<(), Closed> {
    let name = client.declare_temporary("").await?;
    client.bind(&name, "amq.direct", &name).await?;
    client.call(QueueDelete { queue: short(&name), ..Default::default() }).await.map(drop)
}

/// Returns how often one client does that in a second.
async fn temporary_rate(address: &str, count: u64) -> Result<f64, Closed> {
    let mut client = Client::connect(address).await?;
    let begun = Instant::now();
    for _ in 0..count {
        use_temporary(&mut client).await?;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// A cluster of either system, to whose first broker all clients connect.
enum System {
    Weir(Box<Weir>),
    Rabbit(Rabbit),
}

impl System {
    fn start(is_weir: bool, count: u32) -> anyhow::Result<Self> {
        Ok(match is_weir {
            true => Self::Weir(Box::new(with_amqp(count)?)),
            false => Self::Rabbit(Rabbit::start(count)?),
        })
    }

    fn address(&self) -> String {
        match self {
            Self::Weir(weir) => weir.cluster.addresses("amqp").remove(0),
            Self::Rabbit(rabbit) => rabbit.address.clone(),
        }
    }

    fn processes(&self) -> Vec<Process> {
        match self {
            Self::Weir(weir) => weir.processes(),
            Self::Rabbit(rabbit) => rabbit.servers.processes(),
        }
    }

    fn perf_test(&self, arguments: &str, seconds: u64) -> String {
        run(&mut perf_test(&self.address(), &format!("{arguments} -z {seconds}")))
    }

    fn put_rate(
        &self,
        (name, arguments): (&str, &str),
        seconds: u64,
        out: &mut Figures,
    ) -> anyhow::Result<()> {
        let before = cpu_seconds(self.processes());
        let rate = number_after(&self.perf_test(arguments, seconds), "receiving rate avg:")?;
        let micros = (cpu_seconds(self.processes()) - before) * 1e6 / (rate * seconds as f64);
        out.put(format!("{name}: messages/s"), rate);
        out.put(format!("{name}: CPU time per message, µs"), micros);
        Ok(())
    }
}

fn with_amqp(count: u32) -> anyhow::Result<Weir> {
    Weir::start(brokers(count).arg("--amqp=0"), "")
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let seconds = load.scaled(20);
    in_turns(load.rounds, &["Weir", "RabbitMQ"], |at| {
        let mut out = Figures::default();
        let replicated = ("quorum queue with three replicas, 1 KiB", QUORUM);
        System::start(at == 0, 3)?.put_rate(replicated, seconds, &mut out)?;
        let system = System::start(at == 0, 1)?;
        LOADS.into_iter().try_for_each(|one| system.put_rate(one, seconds, &mut out))?;
        let paced = system.perf_test("-u transient -x 1 -y 1 -s 100 -r 1000 -a", seconds);
        let [median, slowest] =
            latencies(&paced).with_context(|| format!("no latency in: {paced}"))?;
        out.put("transient queue, 1,000 messages/s: p50, µs", median);
        out.put("transient queue, 1,000 messages/s: p99, µs", slowest);
        let address = system.address();
        let rate = block_on(temporary_rate(&address, load.scaled(500)).map_err(failure))?;
        out.put("declare, bind and delete exclusive queues, queues/s", rate);
        out.put(
            "peak memory of a single broker, MiB",
            largest(system.processes(), Process::peak_mib),
        );
        Ok(out)
    })
}

/// 10,000 durable queues on three brokers, each with a consumer. Then one broker is killed.
pub(crate) fn idle(load: &Load) -> anyhow::Result<Table> {
    const CONNECTIONS: u64 = 30;
    let count = load.scaled(10_000);
    let weir = with_amqp(3)?;
    let addresses = weir.cluster.addresses("amqp");
    let connection = async |first: u64| {
        let mut client = Client::connect(&addresses[first as usize % addresses.len()]).await?;
        for number in (first..count).step_by(CONNECTIONS as usize) {
            let name = format!("idle-{number}");
            client.declare(&name, &[]).await?;
            client.consume(&name, 10).await?;
        }
        Ok(client)
    };
    let begun = Instant::now();
    let _open = block_on(try_join_all((0..CONNECTIONS).map(connection)).map_err(failure))?;
    let rate = count as f64 / begun.elapsed().as_secs_f64();
    let mut table = at_rest(&weir)?;
    let killed = weir.id_of("weir-2")?;
    let failover = weir.cluster.kill_and("weir-2", || {
        let begun = Instant::now();
        weir.until_led_without(killed).map(|()| begun.elapsed())
    })?;
    let restarted = Instant::now();
    weir.until_whole()?;
    let rows = [
        ("declare queues and start their consumers, queues/s", rate),
        ("failover of all queues after a broker is killed, s", failover.as_secs_f64()),
        (
            "catch-up of all replicas after the broker restarts, s",
            restarted.elapsed().as_secs_f64(),
        ),
    ];
    table.extend(once(rows).into_iter().skip(1));
    Ok(table)
}

/// Ten clients at three brokers together use 100 temporary queues a second, for five minutes.
pub(crate) fn churn(load: &Load) -> anyhow::Result<Table> {
    const CLIENTS: usize = 10;
    const PERIODS: usize = 5;
    let each = load.scaled(600);
    let weir = with_amqp(3)?;
    let addresses = weir.cluster.addresses("amqp");
    let client = async |at: usize| {
        let mut client = Client::connect(&addresses[at % addresses.len()]).await?;
        let period = Duration::from_millis(100);
        let first = tokio::time::Instant::now() + period / CLIENTS as u32 * at as u32;
        let mut turns = tokio::time::interval_at(first, period);
        for _ in 0..each {
            turns.tick().await;
            use_temporary(&mut client).await?;
        }
        Ok(())
    };
    let names = [
        "temporary queues per second",
        "CPU use of the busiest broker, % of a core",
        "memory of the largest broker, MiB",
    ];
    let mut values = names.map(|_| Vec::new());
    for _ in 0..PERIODS {
        let begun = Instant::now();
        let work = try_join_all((0..CLIENTS).map(client)).map_ok(drop).map_err(failure);
        let percents = percents_of_a_core(&weir, || block_on(work))?;
        values[0].push((each * CLIENTS as u64) as f64 / begun.elapsed().as_secs_f64());
        values[1].push(percents.into_iter().fold(0.0, f64::max));
        values[2].push(largest(weir.processes(), Process::resident_mib));
    }
    let row = |(name, values): (&str, Vec<f64>)| {
        format!("{name} | {}", Vec::from_iter(values.into_iter().map(written)).join("; "))
    };
    let head = format!("measurement | in each period of {} s", each / 10);
    Ok([head].into_iter().chain(names.into_iter().zip(values).map(row)).collect())
}
