//! Publishers of a topic with 500 subscriptions against those of a topic with one. No consumer is
//! attached, because consumers would compete for the processors.

use crate::load::{Load, in_parallel};
use crate::table::{Figures, Table, in_turns};
use crate::weir::{Weir, brokers, subscription, topic};
use std::time::{Duration, Instant};
use weir_client::Record;
use weir_client::producer::{Options, Producer};

const PHASE: Duration = Duration::from_millis(700);

/// Publishes single records, and then at full load.
async fn turn(weir: &Weir, topic: &str) -> anyhow::Result<Figures> {
    let options = Options { linger: Duration::ZERO, memory_bytes: 4 << 20, ..Default::default() };
    let producer = Producer::open(&weir.client()?, topic, options).await?;
    let record = Record { value: Some(vec![b'x'; 100].into()), ..Default::default() };
    let publish = async || anyhow::Ok(producer.send(record.clone()).await?.await?.offset);
    publish().await?;
    let mut latencies = Vec::new();
    let begun = Instant::now();
    while begun.elapsed() < PHASE {
        let sent = Instant::now();
        publish().await?;
        latencies.push(sent.elapsed());
    }
    latencies.sort_unstable();
    let first = publish().await?;
    let begun = Instant::now();
    while begun.elapsed() < PHASE {
        drop(producer.send(record.clone()).await?);
    }
    let mut out = Figures::default();
    out.put("records/s", (publish().await? - first) as f64 / begun.elapsed().as_secs_f64());
    out.put("one record, p99 µs", latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e6);
    Ok(out)
}

pub(crate) fn compare(load: &Load) -> anyhow::Result<Table> {
    let many = load.scaled(500);
    let quota = ", backlogQuota: {messages: 1000, whenFull: dropOldest}";
    let cases = [("one", 1, ""), ("many", many, ""), ("dropping", many, quota)];
    let mut manifests = String::new();
    for (name, count, more) in cases {
        manifests += &topic(name, 1, 3, "");
        manifests.extend((0..count).map(|at| subscription(&format!("{name}-{at}"), name, more)));
    }
    let weir = Weir::start(brokers(3), &manifests)?;
    let names = cases.map(|(name, ..)| name);
    in_turns(load.rounds, &names, |at| in_parallel(turn(&weir, names[at])))
}
