//! Transactions: the time of a commit and of a reader, memory under a steady load, and Kafka's tool.

use crate::kafka_tools::clean_up;
use crate::load::{Load, block_on, flush_disk};
use crate::peers::kafka::Tools;
use crate::table::{Figures, Table, in_turns, written};
use crate::weir::{Weir, brokers, largest, subscription, topic};
use crate::wire;
use anyhow::{Context as _, ensure};
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{Instant, interval_at, sleep_until};
use weir_client::producer::{Options, Producer};
use weir_client::subscriber::{Delivered, Subscriber};
use weir_client::transaction::{HalfMessage, TransactionalProducer};
use weir_client::{Client, Record};
use weir_harness::foreign::Kafka;
use weir_harness::stats::median;
use weir_harness::{PATIENCE, Process};

const OUTPUTS: [&str; 3] = ["orders", "payments", "stock"];
/// Name of a topic, and of its subscription.
const INPUT: &str = "carts";
const MINUTE: Duration = Duration::from_secs(60);
/// Transactions a minute of the steady load.
const STEADY_RATE: u32 = 200_000;
/// Producers of the steady load. Each has 77 ms for a commit before it falls behind.
const STEADY_PRODUCERS: u32 = 256;

type Part = fn(&Load) -> anyhow::Result<Table>;

const PARTS: [(&str, Part); 4] =
    [("commit", commit), ("reader", reader), ("kafka", kafka), ("memory", memory)];

pub(crate) fn measure(load: &Load) -> anyhow::Result<Table> {
    let mut table = vec!["measurement | result | compared with | median of ratios".to_owned()];
    for (name, part) in PARTS {
        if load.only.is_empty() || load.only.iter().any(|only| only == name) {
            flush_disk();
            table.extend(part(load)?);
        }
    }
    ensure!(table.len() > 1, "ONLY names none of {:?}", PARTS.map(|(name, _)| name));
    Ok(table)
}

fn start() -> anyhow::Result<Weir> {
    let topics = OUTPUTS.map(|name| topic(name, 1, 3, ", retention: {bytes: 32Mi}")).concat();
    Weir::start(brokers(3), &(topics + &topic(INPUT, 1, 3, "") + &subscription(INPUT, INPUT, "")))
}

fn record() -> Record {
    Record { value: Some(vec![b'x'; 100].into()), ..Default::default() }
}

async fn producer(client: &Client, topic: &str) -> anyhow::Result<Producer> {
    let options = Options { linger: Duration::ZERO, ..Default::default() };
    Ok(Producer::open(client, topic, options).await?)
}

async fn next(input: &mut Subscriber) -> anyhow::Result<Delivered> {
    Ok(tokio::time::timeout(PATIENCE, input.next())
        .await?
        .context("the subscription has ended")??)
}

/// Returns the median time of some work in µs. Each time follows a pause of `pause_ms`.
async fn p50(
    times: u64,
    pause_ms: u64,
    mut work: impl AsyncFnMut() -> anyhow::Result<()>,
) -> anyhow::Result<f64> {
    let mut took = Vec::new();
    for _ in 0..times {
        if pause_ms > 0 {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        let begun = Instant::now();
        work().await?;
        took.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    median(took).context("SCALE is too small")
}

/// Returns the row that compares the values of two contenders.
fn compared(
    load: &Load,
    row: &str,
    contenders: [&str; 2],
    mut turn: impl FnMut(usize) -> anyhow::Result<f64>,
) -> anyhow::Result<Table> {
    let mut table = in_turns(load.rounds, &contenders, |at| {
        let mut out = Figures::default();
        out.put(row, turn(at)?);
        Ok(out)
    })?;
    Ok(table.split_off(1))
}

fn commit(load: &Load) -> anyhow::Result<Table> {
    let weir = start()?;
    let times = load.singles();
    let commits = async |pause_ms| {
        let client = weir.client()?;
        let mut input = Subscriber::open(&client, INPUT, Default::default()).await?;
        let mut till = client.transactional("till").await?;
        let took = p50(times, pause_ms, async || {
            let mut transaction = till.begin();
            OUTPUTS.iter().for_each(|topic| transaction.publish(topic, record()));
            transaction.ack(next(&mut input).await?);
            Ok(transaction.commit().await?)
        });
        let took = took.await?;
        input.close().await;
        Ok(took)
    };
    let publishes = async |pause_ms| {
        let producer = producer(&weir.client()?, OUTPUTS[0]).await?;
        p50(times, pause_ms, async || Ok(producer.send(record()).await?.await.map(drop)?)).await
    };
    let mut table = Table::new();
    // Without a pause, a commit competes with the four writes that complete the one before it.
    for (pause_ms, pace) in [(0, "without a pause"), (3, "3 ms apart")] {
        let what = "commit (three topics, one acknowledgement) vs. plain publish";
        let row = format!("{what}, {pace}, p50 µs");
        table.extend(compared(load, &row, ["commit", "publish"], |at| match at {
            0 => weir.produce(INPUT, 100, times, "").and_then(|_| block_on(commits(pause_ms))),
            _ => block_on(publishes(pause_ms)),
        })?);
    }
    Ok(table)
}

fn reader(load: &Load) -> anyhow::Result<Table> {
    let weir = start()?;
    let turn = async |open_half: Option<String>| {
        let client = weir.client()?;
        let group = client.producer_group("shop");
        if let Some(id) = &open_half {
            let mut half = HalfMessage::new(id);
            half.publish(INPUT, record());
            group.prepare(half).await?;
        }
        let producer = producer(&client, INPUT).await?;
        let mut input = Subscriber::open(&client, INPUT, Default::default()).await?;
        let took = p50(load.singles(), 0, async || {
            drop(producer.send(record()).await?);
            next(&mut input).await?.ack();
            Ok(())
        });
        let took = took.await?;
        input.close().await;
        if let Some(id) = &open_half {
            group.rollback(id).await?;
        }
        Ok(took)
    };
    let mut ids = (0..).map(|number: u32| number.to_string());
    let row = "end-to-end latency with vs. without an open half message, p50 µs";
    compared(load, row, ["half message", "none"], |at| {
        block_on(turn(ids.next().filter(|_| at == 0)))
    })
}

fn kafka(load: &Load) -> anyhow::Result<Table> {
    let weir = Weir::start(brokers(3).kafka(), "")?;
    let kafka = Kafka::for_measurements();
    let tools = [weir.kafka_servers(), kafka.bootstrap.clone()].map(|servers| Tools { servers });
    let theirs = format!("Kafka {}", Kafka::VERSION);
    let mut table = Table::new();
    for (size, bytes, records) in load.sizes() {
        let mut number = 0;
        let mut turn = |at: usize| {
            number += 1;
            let topic = format!("load-{bytes}-{number}");
            tools[at].topic(&topic, 6, 3)?;
            let more = ["--transaction-duration-ms", "100"];
            let rate = tools[at].produce_with(&topic, bytes, records / 2, &more)?;
            block_on(wire::delete_topic(&tools[at].servers, &topic))?;
            clean_up();
            anyhow::Ok(rate)
        };
        turn(0)?;
        turn(1)?; // warms up Kafka's JVMs
        let row = format!("produce {size} in 100 ms transactions vs. {theirs}, records/s");
        table.extend(compared(load, &row, ["Weir", &theirs], turn)?);
    }
    Ok(table)
}

/// Commits a producer's share of the steady load, until a commit fails.
async fn commit_steadily(
    mut producer: TransactionalProducer,
    first: Instant,
    committed: &Cell<u32>,
) -> anyhow::Result<()> {
    let mut due = interval_at(first, MINUTE * STEADY_PRODUCERS / STEADY_RATE);
    loop {
        due.tick().await;
        let mut transaction = producer.begin();
        OUTPUTS[..2].iter().for_each(|topic| transaction.publish(topic, record()));
        transaction.commit().await?;
        committed.set(committed.get() + 1);
    }
}

/// Returns rows with a value for each minute of the steady load, which lasts ten times SCALE.
async fn watch(weir: &Weir, load: &Load, committed: &Cell<u32>) -> anyhow::Result<Table> {
    let mut rows = [
        ("two-record transactions in each minute, thousands", Vec::new()),
        ("memory of the largest broker after each minute, MiB", Vec::new()),
        ("transaction data in all coordinators after each minute, KiB", Vec::new()),
    ];
    let mut from = Instant::now();
    let end = from + MINUTE.mul_f64(10.0 * load.scale);
    while from < end {
        let until = end.min(from + MINUTE);
        sleep_until(until).await;
        let values = [
            f64::from(committed.take()) / (until - from).div_duration_f64(MINUTE) / 1e3,
            largest(weir.processes(), Process::resident_mib),
            weir.metric("weir_transaction_staged_bytes")? / 1_024.0,
        ];
        for ((name, cells), value) in rows.iter_mut().zip(values) {
            eprintln!("    {name}: {}", written(value));
            cells.push(written(value));
        }
        from = until;
    }
    Ok(rows.map(|(name, cells)| format!("{name} | {} | |", cells.join("; "))).into())
}

fn memory(load: &Load) -> anyhow::Result<Table> {
    let weir = start()?;
    block_on(async {
        let client = weir.client()?;
        let open = async |at: u32| client.transactional(&format!("till-{at}")).await;
        let producers = try_join_all((0..STEADY_PRODUCERS).map(open)).await?;
        let committed = Cell::new(0);
        let begun = Instant::now();
        let commits = producers.into_iter().zip(0..).map(|(producer, at)| {
            commit_steadily(producer, begun + MINUTE * at / STEADY_RATE, &committed)
        });
        tokio::select! {
            Err(error) = FuturesUnordered::from_iter(commits).try_collect::<()>() => Err(error),
            table = watch(&weir, load, &committed) => table,
        }
    })
}
