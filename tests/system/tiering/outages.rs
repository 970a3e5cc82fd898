//! What continues while cold records cannot be read.

use super::*;
use crate::cluster::kafka_calls::call;
use crate::http::{curl, post};
use serde_json::{Value as Json, json};
use weir_amqp_client::methods::{BasicGet, QueueDelete, QueuePurge, QueuePurgeOk};
use weir_amqp_client::{Value, short};
use weir_kafka::codec::{
    Code, OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};

/// Starts a broker whose queue `jobs` has only cold messages, which are in no cache.
async fn start_cold_queue(bucket: &Bucket, numbers: Range<u64>) -> Cluster {
    let (cluster, client) = launch(archiving(1, bucket.path()).arg("--amqp=0"));
    enqueue(&cluster, numbers).await;
    make_cold(&client, &["jobs"]).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cold_queue_is_declared_and_takes_messages_while_the_bucket_is_away() {
    let bucket = Bucket::create();
    let cluster = start_cold_queue(&bucket, 0..15).await;

    bucket.disconnect();
    assert_eq!(enqueue(&cluster, 15..QUEUED).await, 15);

    bucket.connect();
    check_queue(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_head_stops_only_the_consumers_of_a_queue_until_it_is_purged() {
    let bucket = Bucket::create();
    let cluster = start_cold_queue(&bucket, 1_000..1_015).await;
    damage(&bucket.path(), 1_000);
    let queue = short("jobs");

    assert_eq!(enqueue(&cluster, 1_015..1_016).await, 15);

    let mut getter = connect_amqp(&cluster).await;
    let got = getter.call(BasicGet { queue, ..Default::default() }).await;
    let mut consumer = connect_amqp(&cluster).await;
    let consumed = match consumer.consume("jobs", 5).await {
        Ok(()) => consumer.next().await,
        Err(closed) => Err(closed),
    };
    for closed in [got.unwrap_err(), consumed.unwrap_err()] {
        assert!(closed.1.contains("in the archive"), "{closed:?}");
    }

    let mut admin = connect_amqp(&cluster).await;
    let purged = admin.call(QueuePurge { queue, ..Default::default() }).await.unwrap();
    assert_eq!(purged.method(), QueuePurgeOk { message_count: 16 }.into());
    assert_eq!(enqueue(&cluster, 0..QUEUED).await, 0);
    check_queue(&cluster).await;
}

/// Returns the error of a pull that waits for messages.
async fn failed_pull(client: &Client, subscription: &str) -> tonic::Status {
    let request = v1::PullMessagesRequest {
        subscription: subscription.into(),
        wait_ms: 20_000,
        ..Default::default()
    };
    let mut subscriber = SubscriberClient::new(client.any_broker().await.unwrap());
    subscriber.pull(request).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_that_waits_is_told_of_damage() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(1, bucket.path()).arg("--amqp=0"));
    enqueue(&cluster, 1_000..1_015).await;
    make_topic(&client, "t", 1, 1).await;
    publish_numbers(&client, "t", 0, 1_000..1_015).await;
    subscribe(&client, "s", spec("t", SubscriptionMode::Shared)).await.unwrap();
    make_cold(&client, &["jobs", "t"]).await;
    damage(&bucket.path(), 1_000);

    for subscription in ["jobs", "s"] {
        let status = failed_pull(&client, subscription).await;
        assert_eq!(status.code(), tonic::Code::DataLoss, "{subscription}: {status}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_readers_wait_for_cold_records_while_the_bucket_is_away() {
    let bucket = Bucket::create();
    let (cluster, client, _) = start_cold(&bucket).await;
    let broker = cluster.addresses("http").remove(0);
    bucket.disconnect();
    publish_numbers(&client, "t", 0, 1_040..1_045).await;

    let stream = std::thread::spawn({
        let broker = broker.clone();
        move || read_events(&broker, &mut String::new(), 45)
    });
    failed_reads_are_repeated(&cluster).await;
    let pull = |wait| post(&broker, &format!("subscriptions/s/pull?wait={wait}"), &["-XPOST"]);
    assert_eq!(pull("2s"), json!({"messages": []}));

    bucket.connect();
    assert_eq!(stream.join().unwrap(), Vec::from_iter(1_000..1_045));
    assert_eq!(pull("50s")["messages"][0]["value"], padded(1_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn http_readers_are_told_the_offsets_of_a_damaged_segment() {
    let bucket = Bucket::create();
    let (cluster, _client, _) = start_cold(&bucket).await;
    let broker = &cluster.addresses("http")[0];
    damage(&bucket.path(), 1_000);

    let stream = curl(broker, "topics/t/stream?from=earliest").output().unwrap();
    let stream = String::from_utf8(stream.stdout).unwrap();
    let (before, problem) = stream.split_once("event: problem\ndata:").expect("a problem");
    assert!(!before.contains("data:"), "the damage was skipped");

    let pulled = post(broker, "subscriptions/s/pull?wait=50s", &["-XPOST", "--retry", "0"]);
    for problem in [problem.parse::<Json>().unwrap(), pulled] {
        let damaged = problem["detail"].as_str().and_then(named_offsets);
        assert!(damaged.is_some_and(|offsets| offsets.contains(&0)), "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_reported_while_earlier_messages_are_not_acknowledged() {
    let bucket = Bucket::create();
    let (_cluster, client) = launch(archiving(1, bucket.path()));
    make_topic(&client, "t", 1, 1).await;
    subscribe(&client, "s", spec("t", SubscriptionMode::Shared)).await.unwrap();
    publish_numbers(&client, "t", 0, 1_000..1_080).await;
    make_cold(&client, &["t"]).await;
    damage(&bucket.path(), 1_079);

    let mut consumer = Subscriber::open(&client, "s", Default::default()).await.unwrap();
    let held = next(&mut consumer).await;
    assert_eq!(held.message.offset, 0);
    is_stalled_by(&client, "damage").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_deletion_of_a_queue_names_dead_letters_that_cannot_be_read() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(1, bucket.path()).arg("--amqp=0"));
    let mut amqp = connect_amqp(&cluster).await;
    amqp.declare("jobs", &[("x-dead-letter-exchange", Value::Text(b"amq.fanout"))]).await.unwrap();
    publish_numbers(&client, "jobs", 0, 1_000..1_015).await;
    make_cold(&client, &["jobs"]).await;

    // Its dispatcher has the head in memory.
    let stopped = cluster.kill_all();
    damage(&bucket.path(), 1_000);
    let (cluster, _client) = launch(stopped);
    let queue = short("jobs");
    let delete = || QueueDelete { queue, ..Default::default() };

    let refusal = connect_amqp(&cluster).await.call(delete()).await.unwrap_err();
    assert!(refusal.1.contains("cannot be read"), "{refusal:?}");

    let mut admin = connect_amqp(&cluster).await;
    admin.call(QueuePurge { queue, ..Default::default() }).await.unwrap();
    admin.call(delete()).await.unwrap();
}

/// Asks what a Kafka consumer asks after a change of the leader.
async fn end_of_epoch(cluster: &Cluster, term: u64) -> (Code, i64) {
    let partitions =
        vec![OffsetForLeaderPartition { leader_epoch: term as i32, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };

    let response = call(&cluster.addresses("kafka")[0], 4, request).await;
    let found = &response.topics[0].partitions[0];
    (found.error_code, found.end_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn positions_among_warm_records_are_found_while_the_bucket_is_away() {
    let bucket = Bucket::create();
    let (cluster, client) = launch(archiving(1, bucket.path()).kafka());
    make_topic(&client, "t", 1, 1).await;
    publish_numbers(&client, "t", 0, 0..10).await;
    make_cold(&client, &["t"]).await;
    publish_numbers(&client, "t", 0, 10..20).await;
    let term = logs_show(&client, "t", "it has a leader", |_| true).await[0].term;

    let (cluster, client) = launch(cluster.kill_all());
    publish_numbers(&client, "t", 0, 20..30).await;
    logs_show(&client, "t", "the warm records are archived", |log| log.archived_offset == 30).await;
    bucket.disconnect();

    assert_eq!(end_of_epoch(&cluster, term).await, (Code::NONE, 20));

    let earliest = -2;
    assert_eq!(listed_offset(&cluster, 0, earliest), 0);

    let mut times = Vec::new();
    read_from(&client, "t", 10, |message| times.push(message.append_time_ms)).await.unwrap();
    for (time_ms, offset) in [(times[0], 10), (times[10], 20)] {
        assert_eq!(consumer::offsets(&client, "t", 0, Some(time_ms)).await.unwrap().offset, offset);
    }
}
