//! The latest value of a key, through any of three brokers.

use crate::node::available;
use crate::small_clients::{Stubs, reason};
use crate::trio::Trio;
use tonic::Status;
use weir_client::{Client, consumer};
use weir_harness::eventually;
use weir_proto::v1::{self, log_client::LogClient};
use weir_records::partition_of;

const TOMBSTONES: &str = "weir_compaction_removed_records_total{reason=\"tombstone\"}";

/// Makes `t` a compacted topic. With `is_eager`, records and tombstones are removed at once.
async fn compact(trio: &Trio, partitions: u32, is_eager: bool) {
    let cleanup = Some(v1::Cleanup {
        policy: v1::CleanupPolicy::Compact.into(),
        max_lag_ms: is_eager.then_some(1),
        delete_retention_ms: is_eager.then_some(0),
        ..Default::default()
    });
    let spec = v1::TopicSpec { partitions, replicas: 3, cleanup, ..Default::default() };
    trio.topic_of("t", spec).await;
    let knows_it = |broker: &weir_broker::Running| {
        broker.view.metadata().topics["default/t"].spec.compaction().is_some()
    };
    eventually("all know the policy", async || trio.brokers.iter().all(knows_it)).await;
}

/// Publishes a value, or a tombstone for an empty one.
async fn publish(trio: &Trio, partition: Option<u32>, key: &str, value: &str) {
    let value = (!value.is_empty()).then(|| value.to_owned().into());
    let messages =
        vec![v1::Message { key: Some(key.to_owned().into()), value, ..Default::default() }];
    let request =
        v1::PublishRequest { topic: "t".into(), partition, messages, ..Default::default() };
    Stubs(trio.channel(0).await).publish(request).await.unwrap();
}

async fn get(trio: &Trio, request: v1::GetLatestRequest) -> Result<v1::GetLatestResponse, Status> {
    let mut log = LogClient::new(trio.channel(0).await);
    available(async || log.get_latest(request.clone()).await).await
}

fn request(key: &str) -> v1::GetLatestRequest {
    v1::GetLatestRequest { topic: "t".into(), key: key.to_owned().into(), ..Default::default() }
}

/// Checks the value of a key at each broker; an empty one means that it has no value.
async fn check(trio: &Trio, key: &str, value: &str) {
    for broker in &trio.brokers {
        let (client, mut found) = (Client::new(&broker.client.to_string()).unwrap(), None);
        eventually("the lookup succeeds", async || {
            found = consumer::latest(&client, "t", None, key.to_owned()).await.ok();
            found.is_some()
        })
        .await;
        let found = found.flatten().map(|message| message.record.value.unwrap());
        assert_eq!(found.as_deref(), (!value.is_empty()).then_some(value.as_bytes()), "{key}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_value_is_found_after_compaction_and_after_a_failover() {
    let mut trio = Trio::open().await;
    trio.topic("t", 1).await;
    for (key, value) in [("a", "1"), ("b", "2"), ("", "3"), ("a", "4")] {
        publish(&trio, None, key, value).await;
    }
    assert_eq!(reason(get(&trio, request("a")).await), "NOT_COMPACTED");
    compact(&trio, 1, true).await;
    for (key, value) in [("a", "4"), ("b", "2"), ("", "3"), ("c", "")] {
        check(&trio, key, value).await;
    }
    // The index has the value of `b`, and never sees its tombstone.
    publish(&trio, None, "b", "").await;
    publish(&trio, None, "a", "5").await;
    for at in 0..3 {
        eventually("the tombstone is removed", async || trio.metric(at, TOMBSTONES).await >= 1.0)
            .await;
    }
    check(&trio, "b", "").await;
    publish(&trio, None, "c", "6").await;
    trio.stop_broker(trio.leader("t", 0).await).await;
    for (key, value) in [("a", "5"), ("b", ""), ("c", "6")] {
        check(&trio, key, value).await;
    }
    trio.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_is_found_in_the_partition_that_received_it_last() {
    let trio = Trio::open().await;
    compact(&trio, 1, false).await;
    let key = (0..).map(|n| format!("k{n}")).find(|k| partition_of(k.as_bytes(), 4) == 2).unwrap();
    publish(&trio, None, &key, "before the topic grew").await;
    compact(&trio, 4, false).await;
    check(&trio, &key, "before the topic grew").await;
    for (partition, value) in [(None, "usual"), (Some(1), "another partitioner"), (None, "")] {
        let before = get(&trio, request(&key)).await.unwrap().append_time_ms;
        let is_later = |broker: &weir_broker::Running| broker.view.now().log_ms > before + 50;
        eventually("the clocks advance", async || trio.brokers.iter().all(is_later)).await;
        publish(&trio, partition, &key, value).await;
        check(&trio, &key, value).await;
    }
    let tombstone = get(&trio, request(&key)).await.unwrap();
    assert_eq!((tombstone.partition, tombstone.message.unwrap().value), (2, None));
    let within = |partition| v1::GetLatestRequest { partition: Some(partition), ..request(&key) };
    let first = get(&trio, within(0)).await.unwrap().message.unwrap();
    assert_eq!(first.value.unwrap(), "before the topic grew");
    assert_eq!(get(&trio, within(3)).await.unwrap().message, None);

    let earlier = v1::GetLatestRequest { topic_id: tombstone.topic_id + 1, ..request(&key) };
    assert_eq!(reason(get(&trio, earlier).await), "TOPIC_RECREATED");
    assert_eq!(reason(get(&trio, within(u32::MAX)).await), "NO_PARTITION");
    assert_eq!(reason(get(&trio, request(&"k".repeat(20_000))).await), "TOO_LARGE");
    trio.stop().await;
}
