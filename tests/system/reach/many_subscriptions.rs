//! Publishers of a topic with 500 subscriptions against those of a topic with one. No consumer is
//! attached, because consumers would compete for the processors. `SUBSCRIPTIONS` sets the number.

use crate::cluster::{make_topic, spec, start, subscribe};
use futures::StreamExt as _;
use std::time::{Duration, Instant};
use weir_client::producer::{Options, Producer};
use weir_client::{Client, Record};
use weir_proto::v1;

const ROUNDS: usize = 5;
const PHASE: Duration = Duration::from_millis(700);

/// Returns messages per second at full load, and the p99 of single publishes in µs.
async fn measure(client: &Client, topic: &str) -> [f64; 2] {
    let options = Options { linger: Duration::ZERO, memory_bytes: 4 << 20, ..Default::default() };
    let producer = Producer::open(client, topic, options).await.unwrap();
    let record = Record { value: Some(vec![b'x'; 100].into()), ..Default::default() };
    let send = async || producer.send(record.clone()).await.unwrap();
    send().await.await.unwrap();
    let (begun, mut latencies) = (Instant::now(), Vec::new());
    while begun.elapsed() < PHASE {
        let sent = Instant::now();
        send().await.await.unwrap();
        latencies.push(sent.elapsed());
    }
    latencies.sort_unstable();
    let (first, begun) = (send().await.await.unwrap().offset, Instant::now());
    while begun.elapsed() < PHASE {
        drop(send().await);
    }
    let count = send().await.await.unwrap().offset - first;
    [
        count as f64 / begun.elapsed().as_secs_f64(),
        latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e6,
    ]
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement: make bench-reach"]
async fn publishers_with_many_subscriptions_and_with_one() {
    let many = std::env::var("SUBSCRIPTIONS").map_or(500, |text| text.parse().unwrap());
    let (_cluster, client) = start(3).await;
    let quota = v1::BacklogQuota { messages: Some(1_000), ..Default::default() };
    let cases = [("one", 1, None), ("plain", many, None), ("dropping", many, Some(quota))];
    for (topic, count, backlog_quota) in cases {
        make_topic(&client, topic, 1, 3).await;
        let wanted = v1::SubscriptionSpec { backlog_quota, ..spec(topic, Default::default()) };
        let create =
            async |at| subscribe(&client, &format!("{topic}-{at}"), wanted.clone()).await.unwrap();
        futures::stream::iter(0..count).for_each_concurrent(50, &create).await;
    }
    let mut results = cases.map(|_| Vec::new());
    for _ in 0..ROUNDS {
        for ((topic, ..), results) in cases.iter().zip(&mut results) {
            results.push(measure(&client, topic).await);
        }
    }
    for ((topic, count, _), mut results) in cases.into_iter().zip(results) {
        let [rate, p99] = [0, 1].map(|at| {
            results.sort_by(|a, b| a[at].total_cmp(&b[at]));
            results[ROUNDS / 2][at]
        });
        println!("figure: {count} subscriptions ({topic}): {rate:.0} messages/s, p99 {p99:.0} µs");
    }
}
