//! Prefetched messages that no consumer has processed do not count as failed deliveries when the
//! consumer leaves, so they never become dead letters.

use crate::cluster;
use crate::cluster::{make_topic, next, read_all, spec, subscribe, weir};
use std::process::Stdio;
use std::time::{Duration, Instant};
use weir_client::producer::{Options, Producer};
use weir_client::subscriber::{self, Delivered, Subscriber};
use weir_client::{Client, Record};
use weir_harness::{Cluster, PATIENCE, Spawned, eventually_is};
use weir_proto::v1;

const COUNT: u64 = 40;

/// Declares the subscription, and publishes messages with this number of different keys.
async fn begin(cluster: &Cluster, partitions: u32, keys: u64) -> Client {
    let client = Client::new(&cluster.servers).unwrap();
    make_topic(&client, "t", partitions, 1).await;
    make_topic(&client, "dead", 1, 1).await;
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(3),
        dead_letter_topic: "dead".into(),
        ..spec("t", v1::SubscriptionMode::Shared)
    };
    subscribe(&client, "s", wanted).await.unwrap();
    let producer = Producer::open(&client, "t", Options::default()).await.unwrap();
    for at in 0..COUNT {
        let key = Some((at % keys).to_string().into());
        let record = Record { key, value: Some(at.to_string().into()), ..Default::default() };
        producer.send(record).await.unwrap().await.unwrap();
    }
    client
}

/// Consumes the remaining messages. Each must be its first delivery, and there must be no dead
/// letter.
async fn take_rest(client: &Client, left: u64) {
    let mut rest = Subscriber::open(client, "s", Default::default()).await.unwrap();
    for _ in 0..left {
        let delivered = next(&mut rest).await;
        assert_eq!(delivered.message.delivery_attempt, 1, "offset {}", delivered.message.offset);
        delivered.ack();
    }
    rest.close().await;
    assert_eq!(read_all(client, "dead", 1).await.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_that_leave_after_one_message_cause_no_dead_letters() {
    let cluster = Cluster::start(1);
    let client = begin(&cluster, 2, COUNT).await;
    for _ in 0..5 {
        let printed = weir(&cluster, &["consume", "--subscription", "s", "--max", "1"]);
        assert_eq!(printed.lines().count(), 1, "{printed:?}");
    }
    for _ in 0..3 {
        run_terminated_consumer(&cluster).await;
    }
    assert_eq!(read_all(&client, "dead", 1).await.len(), 0);
}

/// Runs a consumer, and sends it the signal with which Kubernetes stops a container as soon as the
/// broker delivers to it. It must have acknowledged the messages that it has printed.
async fn run_terminated_consumer(cluster: &Cluster) {
    let streams = async || {
        let metrics = cluster.metrics(0).await;
        let line =
            metrics.lines().find_map(|l| l.strip_prefix("weir_open_streams ")).map(str::to_owned);
        line.expect("the metric is there").parse::<u64>().unwrap()
    };
    eventually_is("earlier consumers have left", 0, &streams).await;
    let mut consume =
        Spawned::new(cluster.weir().args(["consume", "--subscription", "s"]).stdout(Stdio::null()));
    let end = Instant::now() + PATIENCE;
    while streams().await == 0 {
        assert!(Instant::now() < end, "the consumer opens no stream");
    }
    let status = consume.terminate().status;
    assert!(status.success(), "{status}");
}

/// To open many partitions takes a while, during which messages of the first ones are already
/// delivered.
#[tokio::test(flavor = "multi_thread")]
async fn consumers_that_are_terminated_at_their_start_cause_no_failed_deliveries() {
    let cluster = Cluster::start(1);
    let client = begin(&cluster, 100, COUNT).await;
    for _ in 0..3 {
        run_terminated_consumer(&cluster).await;
    }
    let metrics = cluster.metrics(0).await;
    let dead =
        metrics.lines().filter(|l| l.starts_with("weir_dead_letters_total")).map(str::to_owned);
    assert_eq!(dead.collect::<Vec<_>>(), [""; 0]);
    let mut rest = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let end = Instant::now() + PATIENCE;
    while cluster::backlog(&client, "s", &["t"]).await > 0 {
        assert!(Instant::now() < end, "the backlog is never empty");
        let Ok(next) = tokio::time::timeout(Duration::from_secs(1), rest.next()).await else {
            continue;
        };
        let delivered = next.unwrap().unwrap();
        assert_eq!(delivered.message.delivery_attempt, 1, "offset {}", delivered.message.offset);
        delivered.ack();
    }
    rest.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_requests_only_wanted_messages_and_releases_the_rest_when_it_is_dropped() {
    let cluster = Cluster::start(1);
    let client = begin(&cluster, 1, COUNT).await;
    for close in [true, false, true, false] {
        let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
        let seen = next(&mut subscriber).await;
        assert_eq!(seen.message.delivery_attempt, 1, "offset {}", seen.message.offset);
        seen.ack();
        if close {
            subscriber.close().await;
        }
    }
    // messages that it did not request are available to others while it runs
    let options = subscriber::Options { max: Some(3), ..Default::default() };
    let mut few = Subscriber::open(&client, "s", options).await.unwrap();
    take(&mut few, 3).await.into_iter().for_each(Delivered::ack);
    take_rest(&client, COUNT - 4 - 3).await;
    few.close().await;
}

/// Receives messages without answering them.
async fn take(subscriber: &mut Subscriber, count: u64) -> Vec<Delivered> {
    let mut held = Vec::new();
    for _ in 0..count {
        held.push(next(subscriber).await);
    }
    held
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maximum_applies_to_all_partitions_together_and_other_consumers_get_the_rest() {
    const MAX: u64 = 3;
    const PARTITIONS: u64 = 12;
    let cluster = Cluster::start(1);
    let client = begin(&cluster, PARTITIONS as u32, COUNT).await;
    let options = subscriber::Options { max: Some(MAX), ..Default::default() };
    let mut few = Subscriber::open(&client, "s", options).await.unwrap();
    let held = take(&mut few, MAX).await;
    let metrics = cluster.metrics(0).await;
    let sent = metrics
        .lines()
        .find_map(|l| l.strip_prefix("weir_records_out_total{topic=\"default/t\"} "))
        .expect("the metric exists");
    println!("{sent} messages were delivered to a consumer that takes {MAX}");
    // one more for each partition, if this machine is too slow for the shares of the others
    assert!(sent.parse::<u64>().unwrap() <= MAX + PARTITIONS, "{sent}");
    held.into_iter().for_each(Delivered::ack);
    take_rest(&client, COUNT - MAX).await;
    few.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_maximum_is_reached_if_only_one_partition_has_messages() {
    let cluster = Cluster::start(1);
    let client = begin(&cluster, 12, 1).await;
    assert_eq!(
        weir(&cluster, &["consume", "--subscription", "s", "--max", "1", "-o", "raw"]),
        "0\n"
    );
    let options = subscriber::Options { max: Some(COUNT - 1), ..Default::default() };
    let mut all = Subscriber::open(&client, "s", options).await.unwrap();
    take(&mut all, COUNT - 1).await.into_iter().for_each(Delivered::ack);
    all.close().await;
    assert_eq!(cluster::backlog(&client, "s", &["t"]).await, 0);
}
