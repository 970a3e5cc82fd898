//! The ways to publish. Each writes a message as the clients of its protocol do.

use super::{Fixture, Header, PUBSUB_TRACE, amqp10, header, stomp, texts, zmtp};
use crate::kafka::logs::producing;
use crate::small_clients::Stubs;
use crate::{amqp, kafka, pubsub, rocketmq};
use base64::prelude::*;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};
use weir_harness::requests;
use weir_kafka::codec::Code;
use weir_proto::v1;
use weir_pubsub::wire;
use weir_records::{Compression, Record};
use weir_rocketmq::v2;

pub(super) struct WayIn {
    pub(super) name: &'static str,
    /// whether it can delay a message
    pub(super) schedules: bool,
    /// the message as it is stored; `None` if the protocol cannot express it
    pub(super) stores: fn(Record) -> Option<Record>,
    /// beginnings of the names of further headers that it may store
    pub(super) adds: &'static [&'static str],
    pub(super) publish: fn(&Fixture, Sent) -> LocalBoxFuture<'_, ()>,
}

pub(super) struct Sent {
    pub(super) topic: &'static str,
    pub(super) record: Record,
    pub(super) due_ms: Option<u64>,
}

pub(super) static ALL: [WayIn; 14] = [
    WayIn {
        name: "gRPC messages",
        schedules: true,
        stores: Some,
        adds: &[],
        publish: |to, sent| Box::pin(grpc_message(to, sent)),
    },
    WayIn {
        name: "gRPC batches",
        schedules: false,
        stores: Some,
        adds: &[],
        publish: |to, sent| Box::pin(grpc_batch(to, sent)),
    },
    WayIn {
        name: "Kafka",
        schedules: false,
        stores: Some,
        adds: &[],
        publish: |to, sent| Box::pin(kafka_batch(to, sent)),
    },
    WayIn {
        name: "an HTTP list",
        schedules: true,
        stores: Some,
        adds: &[],
        publish: |to, sent| Box::pin(http_list(to, sent)),
    },
    WayIn {
        name: "an HTTP body",
        schedules: true,
        stores: in_http_headers,
        adds: &[],
        publish: |to, sent| Box::pin(http_body(to, "messages", sent)),
    },
    WayIn {
        name: "a binary CloudEvent",
        schedules: true,
        stores: as_event,
        adds: &[],
        publish: |to, sent| Box::pin(http_body(to, "events", sent)),
    },
    WayIn {
        name: "a structured CloudEvent",
        schedules: true,
        stores: as_json_event,
        adds: &[],
        publish: |to, sent| Box::pin(structured_event(to, sent)),
    },
    WayIn {
        name: "a batch of CloudEvents",
        schedules: false,
        stores: as_json_event,
        adds: &[],
        publish: |to, sent| Box::pin(batch_of_events(to, sent)),
    },
    WayIn {
        name: "Pub/Sub",
        schedules: true,
        stores: in_map,
        adds: &[PUBSUB_TRACE],
        publish: |to, sent| Box::pin(pubsub_message(to, sent)),
    },
    WayIn {
        name: "RocketMQ",
        schedules: true,
        stores: in_map,
        adds: &["weir-rocketmq", "message-id"],
        publish: |to, sent| Box::pin(rocketmq_message(to, sent)),
    },
    WayIn {
        name: "AMQP",
        schedules: false,
        stores: in_properties,
        adds: &["weir-types"],
        publish: |to, sent| Box::pin(amqp_message(to, sent)),
    },
    WayIn {
        name: "AMQP 1.0",
        schedules: false,
        stores: amqp10::stores,
        adds: &["weir-amqp10", "weir-delivery-mode", "weir-types"],
        publish: |to, sent| Box::pin(amqp10::publish(to, sent)),
    },
    WayIn {
        name: "STOMP",
        schedules: false,
        stores: stomp::stores,
        adds: &["message-id"],
        publish: |to, sent| Box::pin(stomp::publish(to, sent)),
    },
    WayIn {
        name: "ZMTP",
        schedules: false,
        stores: zmtp::stores,
        adds: &[],
        publish: |to, sent| Box::pin(zmtp::publish(to, sent)),
    },
];

fn text_key(record: &Record) -> Option<String> {
    String::from_utf8(record.key.as_deref()?.to_vec()).ok()
}

/// A request has a body, and its headers have values and names of ASCII in lower case.
fn in_http_headers(record: Record) -> Option<Record> {
    let fits = |(name, value): &Header| {
        value.is_some() && name.bytes().all(|b| b.is_ascii_graphic() && !b.is_ascii_uppercase())
    };
    text_key(&record)?;
    (record.value.is_some() && record.headers.iter().all(fits)).then_some(record)
}

/// The CloudEvents SDKs for Kafka look for `ce_NAME`.
fn as_event(record: Record) -> Option<Record> {
    record.header("ce-specversion")?;
    let mut record = in_http_headers(record)?;
    for (name, value) in record.headers.clone() {
        record.headers.extend(name.strip_prefix("ce-").map(|name| (format!("ce_{name}"), value)));
    }
    Some(record)
}

/// An event in JSON has no attribute for the compression of its data.
fn as_json_event(record: Record) -> Option<Record> {
    as_event(record).filter(|record| record.header("content-encoding").is_none())
}

/// The key is a text, each name has one value, and nothing is absent.
fn in_map(record: Record) -> Option<Record> {
    text_key(&record)?;
    let last: BTreeMap<_, _> = record.headers.into_iter().collect();
    let headers = last.into_iter().map(|(name, value)| header(name, value.unwrap_or_default()));
    let value = Some(record.value.unwrap_or_default());
    Some(Record { value, headers: headers.collect(), ..record })
}

async fn grpc_message(to: &Fixture, Sent { topic, record, due_ms }: Sent) {
    let messages = vec![v1::Message { deliver_at_ms: due_ms, ..record.into() }];
    let request = v1::PublishRequest { topic: topic.into(), messages, ..Default::default() };
    Stubs(to.channel.clone()).publish(request).await.unwrap();
}

async fn grpc_batch(to: &Fixture, Sent { topic, record, .. }: Sent) {
    let batch = requests::batch(
        0,
        topic,
        weir_records::encode(&[record], Compression::Zstd, None).unwrap(),
    );
    let mut publisher = Stubs(to.channel.clone()).publisher();
    let acks = publisher.publish_stream(tokio_stream::iter([batch])).await;
    let ack = acks.unwrap().into_inner().message().await.unwrap().unwrap();
    assert!(matches!(ack.outcome, Some(v1::publish_ack::Outcome::BaseOffset(_))), "{ack:?}");
}

async fn kafka_batch(to: &Fixture, Sent { topic, record, .. }: Sent) {
    let batch = weir_records::encode(&[record], Compression::Lz4, None).unwrap();
    let mut request = producing([(0, batch)]);
    request.topic_data[0].name = topic.into();
    let response = kafka::Client::of(&to.broker.running).await.call(12, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, Code::NONE);
}

async fn post(to: &Fixture, path: String, headers: BTreeMap<String, String>, body: Bytes) {
    let headers: Vec<_> = headers.iter().map(|(name, text)| (&**name, &**text)).collect();
    let response = to.web.send(&format!("POST /v1/topics/{path}"), &headers, body).await;
    assert!(response.status().is_success(), "{path} {headers:?}: {response:?}");
}

/// Posts JSON with the trace of a record in the headers, where instrumented HTTP clients put it.
async fn post_json(to: &Fixture, path: String, kind: &str, sent: &Sent, body: Value) {
    let mut headers = texts(&sent.record);
    headers.retain(|name, _| name.starts_with("trace"));
    headers.insert("content-type".into(), kind.into());
    headers.extend(sent.due_ms.map(|ms| ("weir-deliver-at".into(), ms.to_string())));
    post(to, path, headers, body.to_string().into()).await;
}

fn base64(bytes: &Option<Bytes>) -> Option<String> {
    bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes))
}

async fn http_list(to: &Fixture, sent: Sent) {
    let Record { key, value, headers, .. } = &sent.record;
    let headers = headers.iter().filter(|(name, _)| !name.starts_with("trace"));
    let headers = headers.map(|(name, value)| json!({"name": name, "valueBase64": base64(value)}));
    let list = json!([{
        "keyBase64": base64(key),
        "valueBase64": base64(value),
        "headers": Value::from_iter(headers),
        "deliverAt": sent.due_ms,
    }]);
    let path = format!("{}/messages", sent.topic);
    post_json(to, path, "application/json", &Sent { due_ms: None, ..sent }, list).await;
}

async fn http_body(to: &Fixture, verb: &str, Sent { topic, record, due_ms }: Sent) {
    let own_names = ["content-", "trace", "weir-", "message-id"];
    let convert = |(name, text): (String, String)| {
        if name.starts_with("ce-") {
            (name, percent_encode(text.as_bytes(), NON_ALPHANUMERIC).to_string())
        } else if own_names.iter().any(|own| name.starts_with(own)) {
            (name, text)
        } else {
            (format!("weir-header-{name}"), text)
        }
    };
    let mut headers: BTreeMap<_, _> = texts(&record).into_iter().map(convert).collect();
    headers.extend(text_key(&record).map(|key| ("weir-key".into(), key)));
    headers.extend(due_ms.map(|ms| ("weir-deliver-at".into(), ms.to_string())));
    post(to, format!("{topic}/{verb}"), headers, record.value.unwrap()).await;
}

fn event(record: &Record) -> Value {
    let mut event = json!({"data_base64": base64(&record.value)});
    for (name, text) in texts(record) {
        let name = name.replace("content-type", "ce-datacontenttype");
        if let Some(attribute) = name.strip_prefix("ce-") {
            event[attribute] = text.into();
        }
    }
    event
}

async fn structured_event(to: &Fixture, sent: Sent) {
    let path = format!("{}/events", sent.topic);
    post_json(to, path, "application/cloudevents+json", &sent, event(&sent.record)).await;
}

async fn batch_of_events(to: &Fixture, sent: Sent) {
    let path = format!("{}/events", sent.topic);
    let batch = json!([event(&sent.record)]);
    post_json(to, path, "application/cloudevents-batch+json", &sent, batch).await;
}

async fn pubsub_message(to: &Fixture, Sent { topic, record, due_ms }: Sent) {
    let mut attributes = texts(&record);
    attributes.extend(due_ms.map(|ms| ("weir-deliver-at".into(), ms.to_string())));
    let pair = |(name, value): (String, String)| {
        let prefix = if name.starts_with("trace") { PUBSUB_TRACE } else { "" };
        wire::Pair { key: format!("{prefix}{name}"), value }
    };
    let message = wire::Message {
        attributes: attributes.into_iter().map(pair).collect(),
        ordering_key: text_key(&record).unwrap(),
        data: record.value.unwrap_or_default(),
        ..Default::default()
    };
    let topic = format!("projects/default/topics/{topic}");
    let request = wire::PublishRequest { topic, messages: vec![message] };
    pubsub::Caller(to.channel.clone()).call::<()>("Publish", request).await.unwrap();
}

async fn rocketmq_message(to: &Fixture, Sent { topic, record, due_ms }: Sent) {
    let mut user_properties = texts(&record);
    let is_gzip = user_properties.remove("content-encoding").is_some();
    let system = v2::SystemProperties {
        message_id: user_properties.remove("message-id").unwrap_or_else(|| "id".into()),
        message_group: text_key(&record),
        trace_context: user_properties.remove("traceparent"),
        priority: user_properties.remove("weir-priority").map(|text| text.parse().unwrap()),
        body_encoding: if is_gzip { v2::Encoding::Gzip } else { v2::Encoding::Identity }.into(),
        delivery_timestamp: due_ms.map(|ms| (UNIX_EPOCH + Duration::from_millis(ms)).into()),
        ..Default::default()
    };
    let message = v2::Message {
        topic: rocketmq::client::named(topic),
        user_properties,
        system_properties: Some(system),
        body: record.value.unwrap_or_default(),
    };
    rocketmq::client::Client::new(to.channel.clone(), "producer").publish(message).await;
}

/// There is always a body. The routing key names the topic, and a lifetime is no instant.
fn in_properties(mut record: Record) -> Option<Record> {
    record.headers.retain(|(name, _)| name != "weir-routing-key" && name != "weir-expires-ms");
    record.value.is_some().then_some(record)
}

async fn amqp_message(to: &Fixture, Sent { topic, record, .. }: Sent) {
    use weir_amqp_client::{Properties, Short, Table, Value, table};
    let record = in_properties(record).unwrap();
    let mut properties = Properties::default();
    let mut entries =
        Vec::from_iter(record.key.as_deref().map(|key| ("weir-key", Value::Bytes(key))));
    for (name, value) in &record.headers {
        let short = value.as_deref().and_then(Short::new);
        match (name.as_str(), value.as_deref()) {
            ("content-type", _) => properties.content_type = short,
            ("content-encoding", _) => properties.content_encoding = short,
            ("message-id", _) => properties.message_id = short,
            ("weir-correlation-id", _) => properties.correlation_id = short,
            ("weir-reply-to", _) => properties.reply_to = short,
            ("weir-priority", Some([digit])) => properties.priority = Some(digit - b'0'),
            (name, Some(b"true")) => entries.push((name, Value::Bool(true))),
            (name, value) => entries.push((name, value.map_or(Value::Void, Value::Text))),
        }
    }
    let entries = table(&entries);
    properties.headers = Some(Table::decode(&entries).unwrap());
    let mut client = amqp::connect(&to.broker.running).await;
    assert!(client.store(("", topic), properties, &record.value.clone().unwrap()).await.unwrap());
}
