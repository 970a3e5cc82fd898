//! What the metrics count of each protocol.

use super::{Fixture, Route, samples, ways_in, ways_out};
use crate::kafka::logs::producing;
use crate::node::{make_topic, metrics};
use crate::small_clients::Stubs;
use crate::web::subscription;
use crate::{kafka, rocketmq};
use serde_json::json;
use weir_harness::{eventually, metric, requests};
use weir_proto::v1::{self, admin_client::AdminClient};
use weir_rocketmq::v2;

impl Fixture {
    /// Waits until the series that begin with a text have a sum.
    async fn counts(&self, series: &str, wanted: f64) {
        eventually(series, async || {
            let found = self.broker.metric(series).await;
            if found == wanted { Ok(()) } else { Err((found, wanted)) }
        })
        .await;
    }

    async fn publish(&self, topic: &str, count: usize) {
        let request = requests::publish(topic, vec![v1::Message::default(); count]);
        Stubs(self.channel.clone()).publish(request).await.unwrap();
    }

    /// Calls a path of gRPC with an empty message, whatever the result.
    async fn call(&self, path: &str) {
        let mut client = tonic::client::Grpc::new(self.channel.clone());
        client.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<(), ()>::default();
        let _ = client.unary(tonic::Request::new(()), path.parse().unwrap(), codec).await;
    }
}

fn requests_of(protocol: &str, method: &str, code: &str) -> String {
    format!(r#"weir_requests_total{{code="{code}",method="{method}",protocol="{protocol}"}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_in_and_out_is_counted_once() {
    let fixture = Fixture::start().await;
    let mut count = 0;
    for way in &ways_in::ALL {
        for (_, record) in samples(way.name) {
            count += usize::from(fixture.carry(way, Route::Direct, record).await.is_some());
        }
        fixture.counts(r#"weir_publishes_total{outcome="ok"}"#, count as f64).await;
    }
    for way in &ways_out::ALL {
        let delivered = async || {
            let page = metrics(&fixture.broker.running).await;
            let timed = ["delivery", "fetch_age"].map(|of| format!("weir_{of}_seconds_count"));
            [metric(&page, "weir_records_out_total"), timed.iter().map(|s| metric(&page, s)).sum()]
        };
        let before = delivered().await;
        (way.read)(&fixture, count).await;
        let wanted = before.map(|before| before + count as f64);
        eventually(way.name, async || delivered().await.iter().zip(wanted).all(|(n, w)| *n >= w))
            .await;
    }
    let page = metrics(&fixture.broker.running).await;
    for (protocol, method, code) in [
        ("amqp", "BasicConsume", "OK"),
        ("amqp10", "attach", "OK"),
        ("grpc", "Publisher/Publish", "OK"),
        ("http", "messages", "200"),
        ("kafka", "Produce", "NONE"),
        ("pubsub", "Publisher/Publish", "OK"),
        ("rocketmq", "MessagingService/SendMessage", "OK"),
        ("stomp", "SUBSCRIBE", "OK"),
    ] {
        let labels = format!(r#"{{method="{method}",protocol="{protocol}"}}"#);
        let requests = metric(&page, &requests_of(protocol, method, code));
        assert!(requests > 0.0, "{labels}");
        fixture.counts(&format!("weir_request_seconds_count{labels}"), requests).await;
        fixture.counts(&format!("weir_requests_in_flight{labels}"), 0.0).await;
    }
    assert!(metric(&page, r#"weir_log_read_bytes_total{source="memory"}"#) > 0.0);
    let pools = |name| page.lines().filter(|line| line.starts_with(name)).count();
    assert_eq!(pools("weir_memory_pool_used_bytes"), pools("weir_memory_pool_limit_bytes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_have_the_code_of_their_protocol_and_invented_methods_share_a_label() {
    let fixture = Fixture::start().await;
    for number in 0..3 {
        for package in ["weir.v1", "google.pubsub.v1", "apache.rocketmq.v2"] {
            fixture.call(&format!("/{package}.MessagingService/Invented{number}")).await;
        }
        fixture.web.send(&format!("INVENTED /v1/topics/t/Invented{number}"), &[], "").await;
    }
    fixture.call("/weir.v1.Publisher/Publish").await;
    let mut request = producing([(
        0,
        weir_records::encode(&[Default::default()], Default::default(), None).unwrap(),
    )]);
    request.topic_data[0].name = "absent".into();
    kafka::Client::of(&fixture.broker.running).await.call(12, &request).await;
    let client = rocketmq::client::Client::new(fixture.channel.clone(), "a");
    client.call::<v2::EndTransactionResponse>("EndTransaction", ()).await.unwrap();
    for (protocol, method, code, count) in [
        ("grpc", "unknown", "PERMISSION_DENIED", 3.0),
        ("pubsub", "unknown", "UNIMPLEMENTED", 3.0),
        ("rocketmq", "unknown", "UNIMPLEMENTED", 3.0),
        ("http", "unknown", "404", 3.0),
        ("grpc", "Publisher/Publish", "INVALID_ARGUMENT", 1.0),
        ("kafka", "Produce", "UNKNOWN_TOPIC_OR_PARTITION", 1.0),
        ("rocketmq", "MessagingService/EndTransaction", "ILLEGAL_TOPIC", 1.0),
    ] {
        fixture.counts(&requests_of(protocol, method, code), count).await;
    }
    assert!(!metrics(&fixture.broker.running).await.contains("Invented"));
    fixture.counts(r#"weir_publishes_total{outcome="failed"}"#, 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deliveries_leases_and_scheduled_messages_are_counted() {
    let fixture = Fixture::start().await;
    let of = |name| format!(r#"weir_subscription_{name}{{subscription="default/s"}}"#);
    fixture.subscribe("s", None).await;
    fixture.publish("t", 3).await;
    let pulled = fixture.web.pull("s", 3).await;
    fixture.counts(&of("in_flight_messages"), 3.0).await;
    let settled = json!({"ackIds": [pulled[0]["ackId"], pulled[1]["ackId"]]});
    fixture.web.ok("subscriptions/s/ack", settled).await;
    fixture.web.ok("subscriptions/s/nack", json!({"ackIds": [pulled[2]["ackId"]]})).await;
    fixture.web.pull("s", 1).await;
    for (name, count) in [
        ("delivered_messages_total", 4.0),
        ("redelivered_messages_total", 1.0),
        ("acknowledged_messages_total", 2.0),
        ("in_flight_messages", 1.0),
    ] {
        fixture.counts(&of(name), count).await;
    }
    fixture.counts("weir_delivery_seconds_count", 3.0).await;
    let mut paused = subscription("s", "t");
    let spec = paused.spec.get_or_insert_default();
    spec.from_earliest = true;
    spec.paused = true;
    fixture.counts(&of("paused"), 0.0).await;
    AdminClient::new(fixture.broker.operator().await).apply_subscription(paused).await.unwrap();
    fixture.counts(&of("paused"), 1.0).await;

    let now_ms = weir_records::now_ms();
    for due_ms in [now_ms - 3_600_000, now_ms + 3_600_000] {
        let message = v1::Message { deliver_at_ms: Some(due_ms), ..Default::default() };
        Stubs(fixture.channel.clone())
            .publish(requests::publish("t", vec![message]))
            .await
            .unwrap();
    }
    fixture.counts(r#"weir_scheduled_lateness_seconds_bucket{le="1800"}"#, 1.0).await;
    fixture.counts(r#"weir_scheduled_messages{topic="default/t"}"#, 1.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folded_topics_keep_their_backlogs_and_are_not_confused_with_a_topic_named_other() {
    let fixture = Fixture::start().await;
    let admin = fixture.broker.operator().await;
    make_topic(admin.clone(), "other", 1).await;
    make_topic(admin.clone(), "quiet", 2).await;
    AdminClient::new(admin).apply_subscription(subscription("s", "quiet")).await.unwrap();
    for (topic, count) in [("other", 50), ("quiet", 2), ("t", 3)] {
        fixture.publish(topic, count).await;
    }
    fixture.counts("weir_topics_folded", 0.0).await;
    fixture.broker.change(|settings| settings.metrics_topics_max = Some(1)).await;
    fixture.counts("weir_topics_folded", 3.0).await;
    fixture.publish("quiet", 100).await;
    for (series, value) in [
        (r#"weir_records_in_total{topic="other"}"#, 100.0),
        (r#"weir_records_in_total{topic="default/other"}"#, 50.0),
        (r#"weir_partition_replicas{partition="",topic="other"}"#, 4.0),
        (
            r#"weir_subscription_backlog_messages{partition="",subscription="default/s",topic="other"}"#,
            102.0,
        ),
    ] {
        fixture.counts(series, value).await;
    }
    assert!(!metrics(&fixture.broker.running).await.contains("default/quiet"));
}

#[tokio::test(flavor = "multi_thread")]
async fn elections_and_the_deletions_of_retention_are_counted() {
    let fixture = Fixture::start().await;
    fixture.publish("t", 1).await;
    fixture.publish("failing", 1).await;
    fixture.counts("weir_leader_changes_total", 3.0).await; // with the metadata
    let spec = v1::TopicSpec {
        partitions: 1,
        replicas: 1,
        retention_bytes: Some(1 << 20),
        ..Default::default()
    };
    crate::node::apply_topic(fixture.broker.operator().await, "short", spec).await;
    let message = v1::Message { value: Some(vec![0; 900 << 10].into()), ..Default::default() };
    eventually("retention has deleted a message", async || {
        let request = requests::publish("short", vec![message.clone()]);
        Stubs(fixture.channel.clone()).publish(request).await.unwrap();
        let series = r#"weir_retention_deleted_bytes_total{topic="default/short"}"#;
        fixture.broker.metric(series).await >= f64::from(900 << 10)
    })
    .await;
}
