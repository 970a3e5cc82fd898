//! A message that no handler saw costs no delivery attempt, a dead letter that cannot return holds
//! back no other, and waiting messages that do are reported.

use crate::cluster::{
    delete_topic, make_topic, next, publish_all, read_all, refreshed, spec, start, subscribe, weir,
};
use std::process::Command;
use std::time::Duration;
use tokio::time::timeout;
use weir_client::subscriber::{Options, Subscriber};
use weir_client::{Client, Record};
use weir_harness::{Cluster, PATIENCE, eventually_is, program};
use weir_proto::v1;
use weir_proto::v1::subscriber_client::SubscriberClient;

/// Creates the topic `dead`, and the subscription `s` that allows one delivery.
async fn subscribe_once(client: &Client, topic: &str, ack_deadline_ms: Option<u64>) {
    make_topic(client, "dead", 1, 1).await;
    let wanted = v1::SubscriptionSpec {
        deliveries_max: Some(1),
        dead_letter_topic: "dead".into(),
        ack_deadline_ms,
        ..spec(topic, v1::SubscriptionMode::Shared)
    };
    subscribe(client, "s", wanted).await.unwrap();
}

async fn publish(client: &Client, topic: &str, count: usize, record: Record) {
    publish_all(client, topic, vec![record; count]).await.unwrap();
}

async fn until_dead(client: &Client, count: usize) {
    eventually_is("dead letters", count, async || read_all(client, "dead", 1).await.len()).await;
}

/// Receives messages, which must be first deliveries, and returns their offsets.
async fn take(client: &Client, count: usize) -> Vec<u64> {
    let mut subscriber = Subscriber::open(client, "s", Default::default()).await.unwrap();
    let mut offsets = Vec::new();
    for _ in 0..count {
        let delivered = next(&mut subscriber).await;
        assert_eq!(delivered.message.delivery_attempt, 1);
        offsets.push(delivered.message.offset);
        delivered.ack();
    }
    subscriber.close().await;
    offsets.sort_unstable();
    offsets
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_are_prefetched_behind_a_slow_handler_do_not_fail() {
    let (_cluster, client) = start(1).await;
    subscribe_once(&client, "t", Some(2_000)).await;
    publish(&client, "t", 3, Record::default()).await;
    let options = Options { credit: 3, ..Default::default() };
    let mut slow = Subscriber::open(&client, "s", options).await.unwrap();
    let _unanswered = slow.next().await.unwrap().unwrap();
    until_dead(&client, 1).await;
    assert_eq!(take(&client, 2).await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_confirms_starts_fails_only_started_messages_at_any_broker() {
    let (cluster, client) = start(3).await;
    subscribe_once(&client, "t", Some(600_000)).await;
    for (round, address) in (0u64..).zip(cluster.servers.split(',')) {
        publish(&client, "t", 3, Record::default()).await;
        let mut stub = SubscriberClient::connect(format!("http://{address}")).await.unwrap();
        let subscription = "s".to_owned();
        let request = v1::ReceiveRequest {
            subscription: subscription.clone(),
            confirms_starts: true,
            ..Default::default()
        };
        let mut stream = stub.receive(request).await.unwrap().into_inner();
        let mut ack_ids = Vec::new();
        while ack_ids.len() < 3 {
            let response = timeout(PATIENCE, stream.message()).await.unwrap().unwrap().unwrap();
            assert!(response.messages.is_empty() || response.ack_deadline_ms == 600_000);
            ack_ids.extend(response.messages.into_iter().map(|message| message.ack_id));
        }
        ack_ids.truncate(1);
        let start =
            v1::ExtendIdsRequest { subscription, ack_ids, deadline_ms: 600_000, unstarted: false };
        assert!(stub.extend_ids(start).await.unwrap().into_inner().failures.is_empty());
        drop(stream);
        until_dead(&client, round as usize + 1).await;
        assert_eq!(take(&client, 2).await, [3 * round + 1, 3 * round + 2]);
    }
}

/// Runs a consumer that acknowledges messages until it gets the one at `poison`. It then ends as a
/// process that is killed: nothing that it has queued is sent. Returns the offsets that it saw.
async fn run_until_poisoned(cluster: &Cluster, poison: u64) -> Vec<u64> {
    let servers = cluster.servers.clone();
    let consume = async move {
        let client = Client::new(&servers).unwrap();
        let mut subscriber = Subscriber::open(&client, "s", Default::default()).await.unwrap();
        let mut seen = Vec::new();
        loop {
            let delivered = next(&mut subscriber).await;
            seen.push(delivered.message.offset);
            if delivered.message.offset == poison {
                return (seen, subscriber, delivered);
            }
            assert_eq!(delivered.message.delivery_attempt, 1, "{seen:?}");
            delivered.ack();
        }
    };
    let run = move || {
        // no other task of this runtime runs once the consumer has returned
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(consume).0
    };
    let seen = tokio::task::spawn_blocking(run).await.unwrap();
    let streams = async || metric(cluster, "weir_open_streams").await;
    eventually_is("open streams", Some(0), streams).await;
    seen
}

/// Returns the value of a series of the first broker.
async fn metric(cluster: &Cluster, series: &str) -> Option<u64> {
    let metrics = cluster.metrics(0).await;
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_kills_its_consumers_becomes_a_dead_letter_and_unseen_ones_do_not_fail() {
    use v1::SubscriptionMode::{Exclusive, Failover, KeyShared, Shared};
    const DELIVERIES_MAX: u32 = 2;
    for mode in [Shared, KeyShared, Exclusive, Failover] {
        let (cluster, client) = start(1).await;
        make_topic(&client, "dead", 1, 1).await;
        let wanted = v1::SubscriptionSpec {
            deliveries_max: Some(DELIVERIES_MAX),
            dead_letter_topic: "dead".into(),
            ack_deadline_ms: Some(600_000),
            ..spec("t", mode)
        };
        subscribe(&client, "s", wanted).await.unwrap();
        publish(&client, "t", 5, Record { key: Some("k".into()), ..Default::default() }).await;
        assert_eq!(run_until_poisoned(&cluster, 2).await, [0, 1, 2], "{mode:?}");
        // the report of that start was lost with the consumer
        for _ in 0..DELIVERIES_MAX {
            run_until_poisoned(&cluster, 2).await;
        }
        until_dead(&client, 1).await;
        assert_eq!(take(&client, 2).await, [3, 4], "{mode:?}");
        assert_eq!(read_all(&client, "dead", 1).await.len(), 1, "{mode:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_is_reported_as_stalled_while_waiting_messages_stop_later_ones() {
    /// The bound that the guide to subscriptions states.
    const WAITING_MAX: u64 = 200_000;
    let (cluster, client) = start(1).await;
    subscribe(&client, "s", spec("t", v1::SubscriptionMode::Shared)).await.unwrap();
    publish(&client, "t", WAITING_MAX as usize + 1, Record::default()).await;
    let series =
        r#"weir_subscription_stalled{partition="0",subscription="default/s",topic="default/t"}"#;
    let stalled = async || metric(&cluster, series).await;
    eventually_is("a backlog is no stall", Some(0), &stalled).await;

    let options = Options { credit: 10_000, ..Default::default() };
    let mut subscriber = Subscriber::open(&client, "s", options).await.unwrap();
    tokio::spawn(async move {
        while let Some(next) = subscriber.next().await {
            next.unwrap().nack(Some(Duration::from_secs(3_600)));
        }
    });
    eventually_is("the bound is reached", Some(1), &stalled).await;
    let described = weir(&cluster, &["subscription", "describe", "s", "-o", "json"]);
    assert!(described.contains(r#""stalledBy":"waiting""#), "{described}");

    weir(&cluster, &["subscription", "seek", "s", "--to", "latest"]);
    eventually_is("no message is held back", Some(0), &stalled).await;
}

/// Makes dead letters of the next messages of `s`.
async fn refuse(client: &Client, count: usize) {
    refreshed(client).await;
    let mut subscriber = Subscriber::open(client, "s", Default::default()).await.unwrap();
    for _ in 0..count {
        next(&mut subscriber).await.nack(None);
    }
    subscriber.close().await;
}

fn redrive(cluster: &Cluster) -> serde_json::Value {
    let mut command = Command::new("timeout");
    command.args([&PATIENCE.as_secs().to_string(), program()]);
    command.args(["subscription", "redrive", "s", "-o", "json"]);
    let output = command.env("WEIR_SERVER", &cluster.servers).output().unwrap();
    serde_json::from_slice(&output.stdout).expect("the redrive ends with its result")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_passes_letters_that_cannot_return_and_names_each_once() {
    const GONE: usize = 1_100; // more than the credit of a subscriber
    let (cluster, client) = start(1).await;
    make_topic(&client, "in.gone", 1, 1).await;
    make_topic(&client, "in.kept", 1, 1).await;
    subscribe_once(&client, "in.*", None).await;
    publish(&client, "in.gone", GONE, Record::default()).await;
    refuse(&client, GONE).await;
    until_dead(&client, GONE).await;
    let large = Record { value: Some(vec![7; 900_000].into()), ..Default::default() };
    publish(&client, "in.kept", 3, large).await;
    refuse(&client, 3).await;
    until_dead(&client, GONE + 3).await;
    delete_topic(&client, "in.gone").await;
    let done = redrive(&cluster);
    assert_eq!((done["putBack"].as_u64(), done["left"].as_array().unwrap().len()), (Some(3), GONE));
}
