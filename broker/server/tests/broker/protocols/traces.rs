//! Traces in the places and on the routes that the samples of the matrix do not have.

use super::ways_in::{self, Sent};
use super::{Fixture, TRACE, header, samples, texts, ways_out};
use crate::rocketmq;
use crate::small_clients::Stubs;
use crate::web::soon;
use bytes::Bytes;
use serde_json::json;
use weir_client::Client;
use weir_client::subscriber::Subscriber;
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_records::Record;
use weir_rocketmq::v2;

const PARENT: &str = TRACE[0].1;
/// The way whose messages have no place for a trace.
const WITHOUT_HEADERS: &str = "ZMTP";
/// The state of [`TRACE`], split between two headers of a request.
const SPLIT: [(&str, &str); 3] = [TRACE[0], ("tracestate", "a=1"), ("tracestate", "b=2")];

fn trace_of(record: &Record) -> [Option<String>; 2] {
    TRACE.map(|(name, _)| texts(record).remove(name))
}

fn trace(parent: &str, state: Option<&str>) -> [Option<String>; 2] {
    [Some(parent.to_owned()), state.map(str::to_owned)]
}

async fn publish(to: &Fixture, headers: &[(&str, &str)], metadata: &[(&'static str, &str)]) {
    let headers = headers.iter().map(|(name, value)| header(*name, value)).collect();
    let messages = vec![Record { headers, ..Default::default() }.into()];
    let request = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    let mut request = tonic::Request::new(request);
    for (name, value) in metadata {
        request.metadata_mut().append(*name, value.parse().unwrap());
    }
    Stubs(to.channel.clone()).publisher().publish(request).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trace_of_a_call_or_a_property_reaches_every_way_out() {
    let fixture = Fixture::start().await;
    publish(&fixture, &[], &SPLIT).await;
    let posted = fixture.web.send("POST /v1/topics/t/messages", &SPLIT, Bytes::from("x")).await;
    assert!(posted.status().is_success(), "{posted:?}");
    // as OpenTelemetry's Java agent sends it
    let message = v2::Message {
        topic: rocketmq::client::named("t"),
        user_properties: [TRACE[0], ("tracestate", "a=1,b=2")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        system_properties: Some(v2::SystemProperties {
            message_id: "id".into(),
            ..Default::default()
        }),
        body: "x".into(),
    };
    rocketmq::client::Client::new(fixture.channel.clone(), "producer").publish(message).await;
    publish(&fixture, &[("traceparent", "own")], &SPLIT).await;

    let mut expected = vec![trace(PARENT, Some("a=1,b=2")); 3];
    expected.push(trace("own", None));
    for way in ways_out::ALL.iter().filter(|way| way.name != WITHOUT_HEADERS) {
        let seen = (way.read)(&fixture, expected.len()).await;
        assert_eq!(Vec::from_iter(seen.values().map(trace_of)), expected, "{}", way.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_has_the_trace_of_its_event_unless_the_message_has_its_own() {
    let fixture = Fixture::start().await;
    let event = [("ce_traceparent", PARENT), ("ce_tracestate", "a=1, b=2")];
    publish(&fixture, &event, &[]).await;
    publish(&fixture, &[event[0], event[1], ("traceparent", "own")], &[]).await;
    let push = ways_out::ALL.iter().find(|way| way.name == "push").unwrap();
    let seen = (push.read)(&fixture, 2).await;
    let expected = [trace(PARENT, Some("a=1, b=2")), trace("own", None)];
    assert_eq!(Vec::from_iter(seen.values().map(trace_of)), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redriven_message_has_the_trace_of_every_way_in() {
    let fixture = Fixture::start().await;
    let request = v1::OpenRedriveRequest { subscription: "default/rejecting".into() };
    let opened = AdminClient::new(fixture.broker.operator().await).open_redrive(request).await;
    let position = opened.unwrap().into_inner().positions.remove(0);
    let client = Client::new(&fixture.broker.running.client.to_string()).unwrap();
    let mut dead = Subscriber::open(&client, &position, Default::default()).await.unwrap();
    for way in ways_in::ALL.iter().filter(|way| way.name != WITHOUT_HEADERS) {
        let [(_, record), ..] = samples(way.name);
        (way.publish)(&fixture, Sent { topic: "failing", record, due_ms: None }).await;
        let id = fixture.web.pull("rejecting", 1).await[0]["ackId"].take();
        let rejection = json!({"ackIds": [id], "reject": "no"});
        fixture.web.ok("subscriptions/rejecting/nack", rejection).await;
        soon(dead.next()).await.unwrap().unwrap().give_back().await.unwrap();

        let back = fixture.web.pull("rejecting", 1).await.remove(0);
        for (name, value) in TRACE {
            let header = json!({"name": name, "value": value});
            assert!(back["headers"].as_array().unwrap().contains(&header), "{}: {back}", way.name);
        }
        fixture.web.ok("subscriptions/rejecting/ack", json!({"ackIds": [back["ackId"]]})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_property_of_rocketmq_stays_if_the_field_has_the_same_trace() {
    use rocketmq::client::{Client, LONG_MS, named, receive};
    let fixture = Fixture::start().await;
    let message = v2::Message {
        topic: named("t"),
        user_properties: [("traceparent".to_owned(), PARENT.to_owned())].into(),
        system_properties: Some(v2::SystemProperties {
            message_id: "id".into(),
            trace_context: Some(PARENT.into()),
            ..Default::default()
        }),
        body: "x".into(),
    };
    let client = Client::new(fixture.channel.clone(), "both");
    client.publish(message.clone()).await;
    let group = named(fixture.subscribe("rocketmq", None).await);
    let request = v2::ReceiveMessageRequest { group, ..receive(LONG_MS) };
    let got = soon(async {
        loop {
            let parts: Vec<v2::ReceiveMessageResponse> =
                client.call("ReceiveMessage", request.clone()).await.unwrap();
            if let Some(got) = parts.into_iter().find_map(|part| part.message) {
                break got;
            }
        }
    })
    .await;
    assert_eq!(got.user_properties, message.user_properties);
    assert_eq!(got.system_properties.unwrap().trace_context.unwrap(), PARENT);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_would_be_too_large_with_its_trace_is_stored_without_it() {
    let fixture = Fixture::start().await;
    let message = v1::Message { value: Some(vec![0; 100].into()), ..Default::default() };
    let messages = vec![message; 8_000];
    let request = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    let mut request = tonic::Request::new(request);
    request.metadata_mut().append("traceparent", PARENT.parse().unwrap());
    Stubs(fixture.channel.clone()).publisher().publish(request).await.unwrap();

    let list = json!([{"value": "x".repeat((1 << 20) - 300)}]).to_string();
    let state = format!("a={}", "x".repeat(500));
    let headers = [TRACE[0], ("tracestate", &*state), ("content-type", "application/json")];
    let posted = fixture.web.send("POST /v1/topics/t/messages", &headers, Bytes::from(list)).await;
    assert_eq!(posted.status(), 200, "{posted:?}");
}
