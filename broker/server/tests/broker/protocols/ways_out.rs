//! The ways to read topic `t`. Each looks for the parts of a message where the clients of its
//! protocol do.

use super::{Fixture, Header, PUBSUB_TRACE, amqp10, header, stomp, texts, zmtp};
use crate::kafka::logs::{batches_of, fetching};
use crate::node::available;
use crate::web::soon;
use crate::{amqp, kafka, pubsub, rocketmq};
use base64::prelude::*;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use http::HeaderMap;
use percent_encoding::percent_decode;
use serde_json::Value;
use std::collections::BTreeMap;
use weir_harness::eventually;
use weir_proto::v1;
use weir_proto::v1::log_client::LogClient;
use weir_proto::v1::subscriber_client::SubscriberClient;
use weir_pubsub::wire;
use weir_records::Record;
use weir_rocketmq::v2;

/// Messages by their offsets.
pub(super) type Seen = BTreeMap<u64, Record>;

pub(super) struct WayOut {
    pub(super) name: &'static str,
    /// what the protocol can represent of a stored message
    pub(super) shows: fn(Record) -> Record,
    /// beginnings of the names of further headers that it may show
    pub(super) adds: &'static [&'static str],
    /// reads this number of messages
    pub(super) read: fn(&Fixture, usize) -> LocalBoxFuture<'_, Seen>,
}

pub(super) static ALL: [WayOut; 14] = [
    WayOut {
        name: "gRPC messages",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(grpc_messages(from, count)),
    },
    WayOut {
        name: "gRPC batches",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(grpc_batches(from, count)),
    },
    WayOut {
        name: "Kafka",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(kafka_batches(from, count)),
    },
    WayOut {
        name: "an HTTP pull",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(http_pull(from, count)),
    },
    WayOut {
        name: "server-sent events",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(server_sent_events(from, count)),
    },
    WayOut {
        name: "a WebSocket",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(text_frames(from, count)),
    },
    WayOut {
        name: "a binary WebSocket",
        shows: |record| record,
        adds: &[],
        read: |from, count| Box::pin(binary_frames(from, count)),
    },
    WayOut {
        name: "Pub/Sub",
        shows: as_texts,
        adds: &[],
        read: |from, count| Box::pin(pubsub_pull(from, count)),
    },
    WayOut {
        name: "RocketMQ",
        shows: as_texts,
        adds: &["message-id"],
        read: |from, count| Box::pin(rocketmq_receive(from, count)),
    },
    WayOut {
        name: "AMQP",
        shows: as_properties,
        adds: &[],
        read: |from, count| Box::pin(amqp_consumer(from, count)),
    },
    WayOut {
        name: "AMQP 1.0",
        shows: amqp10::shows,
        adds: &[],
        read: |from, count| Box::pin(amqp10::read(from, count)),
    },
    WayOut {
        name: "STOMP",
        shows: stomp::shows,
        adds: &[],
        read: |from, count| Box::pin(stomp::read(from, count)),
    },
    WayOut {
        name: "ZMTP",
        shows: zmtp::shows,
        adds: &[],
        read: |from, count| Box::pin(zmtp::read(from, count)),
    },
    WayOut {
        name: "push",
        shows: as_request,
        adds: &["ce-", "content-type", "topic", "partition", "offset", "delivery"],
        read: |from, count| Box::pin(push(from, count)),
    },
];

fn of_texts(key: String, value: Bytes, headers: BTreeMap<String, String>) -> Record {
    let headers = headers.into_iter().map(|(name, text)| header(name, text)).collect();
    Record { key: Some(key.into()), value: Some(value), headers, ..Default::default() }
}

/// The key and the headers are texts or base64, each name has one value, and nothing is absent.
fn as_texts(record: Record) -> Record {
    let key = record.key.as_deref().unwrap_or_default();
    let key = str::from_utf8(key).map_or_else(|_| BASE64_STANDARD.encode(key), str::to_owned);
    of_texts(key, record.value.clone().unwrap_or_default(), texts(&record))
}

/// Names are in lower case, an attribute has one prefix and one value, and nothing is absent.
fn as_request(record: Record) -> Record {
    let mut shown = Record {
        key: record.key,
        value: Some(record.value.unwrap_or_default()),
        ..Default::default()
    };
    for (name, value) in record.headers {
        let name = name.to_ascii_lowercase();
        match name.strip_prefix("ce_") {
            Some(attribute) => shown.set_header(&format!("ce-{attribute}"), value.unwrap()),
            None => shown.headers.push(header(name, value.unwrap_or_default())),
        }
    }
    shown
}

/// Calls `next` with the number of messages so far, until there are `count`.
async fn gather(count: usize, mut next: impl AsyncFnMut(u64) -> Seen) -> Seen {
    let mut all = Seen::new();
    eventually("all messages arrive", async || {
        let more = next(all.len() as u64).await;
        all.extend(more);
        all.len() >= count
    })
    .await;
    all
}

async fn grpc_messages(from: &Fixture, count: usize) -> Seen {
    let subscription = from.subscribe("grpc", None).await.into();
    let request = v1::PullMessagesRequest { subscription, wait_ms: 1_000, ..Default::default() };
    let mut client = SubscriberClient::new(from.channel.clone());
    gather(count, async |_| {
        let pulled = available(async || client.pull(request.clone()).await).await.unwrap();
        pulled.messages.into_iter().map(|m| (m.offset, m.message.unwrap().into())).collect()
    })
    .await
}

fn of_batch(base_offset: u64, batch: &Bytes) -> Seen {
    (base_offset..).zip(weir_records::decode(batch).unwrap()).collect()
}

async fn grpc_batches(from: &Fixture, count: usize) -> Seen {
    let mut client = LogClient::new(from.channel.clone());
    gather(count, async |offset| {
        let request = v1::FetchRequest {
            topic: "t".into(),
            partition: Some(0),
            offset,
            ..Default::default()
        };
        let fetched = client.fetch(request).await.unwrap().into_inner();
        fetched.batches.iter().flat_map(|b| of_batch(b.base_offset, &b.batch)).collect()
    })
    .await
}

async fn kafka_batches(from: &Fixture, count: usize) -> Seen {
    let mut client = kafka::Client::of(&from.broker.running).await;
    gather(count, async |offset| {
        let response = client.call(12, &fetching(&[(0, offset as i64)])).await;
        let batches = batches_of(&response.responses[0].partitions[0]);
        batches.iter().flat_map(|(offset, _, batch)| of_batch(*offset as u64, batch)).collect()
    })
    .await
}

fn of_json(message: &Value) -> (u64, Record) {
    let bytes = |of: &Value, name: &str| {
        let decode = |text: &str| BASE64_STANDARD.decode(text).unwrap();
        let decoded = of[format!("{name}Base64")].as_str().map(decode);
        decoded.or_else(|| Some(of[name].as_str()?.into())).map(Bytes::from)
    };
    let headers = message["headers"].as_array().unwrap().iter();
    let record = Record {
        key: bytes(message, "key"),
        value: bytes(message, "value"),
        headers: headers.map(|h| (h["name"].as_str().unwrap().into(), bytes(h, "value"))).collect(),
        ..Default::default()
    };
    (message["offset"].as_str().unwrap().parse().unwrap(), record)
}

async fn http_pull(from: &Fixture, count: usize) -> Seen {
    from.web.pull(from.subscribe("http", None).await, count).await.iter().map(of_json).collect()
}

async fn server_sent_events(from: &Fixture, count: usize) -> Seen {
    let mut events = from.web.events("from=earliest", &[]).await;
    let mut all = Seen::new();
    while all.len() < count {
        all.extend([of_json(&events.data().await)]);
    }
    all
}

async fn text_frames(from: &Fixture, count: usize) -> Seen {
    let subscription = from.subscribe("text", None).await;
    let mut socket = from.web.socket_of(subscription, "credit=1000", "x").await.unwrap();
    let mut all = Seen::new();
    while all.len() < count {
        all.extend(socket.next().await["messages"].as_array().unwrap().iter().map(of_json));
    }
    all
}

async fn binary_frames(from: &Fixture, count: usize) -> Seen {
    let subscription = from.subscribe("binary", None).await;
    let mut socket =
        from.web.socket_of(subscription, "credit=1000&binary=true", "x").await.unwrap();
    let mut all = Seen::new();
    while all.len() < count {
        let mut frame = socket.frame().await.into_data();
        let line = frame.split_to(frame.iter().position(|byte| *byte == b'\n').unwrap() + 1);
        let head: Value = serde_json::from_slice(&line).unwrap();
        let (offset, record) = of_json(&head);
        all.insert(
            offset,
            Record { value: head.get("value").is_none().then_some(frame), ..record },
        );
    }
    all
}

fn of_pubsub(delivery: wire::Delivery) -> (u64, Record) {
    let message = delivery.message.unwrap();
    let all: BTreeMap<_, _> = message.attributes.into_iter().map(|p| (p.key, p.value)).collect();
    let of_client = all.into_iter().filter(|(name, _)| !name.starts_with("trace"));
    let headers = of_client.map(|(name, text)| (name.replace(PUBSUB_TRACE, ""), text)).collect();
    let offset = message.message_id.strip_prefix("0-").unwrap().parse().unwrap();
    (offset, of_texts(message.ordering_key, message.data, headers))
}

async fn pubsub_pull(from: &Fixture, count: usize) -> Seen {
    let name = from.subscribe("pubsub", None).await;
    let subscription = format!("projects/default/subscriptions/{name}");
    let request =
        wire::PullRequest { subscription, max_messages: 1_000, return_immediately: false };
    let caller = pubsub::Caller(from.channel.clone());
    gather(count, async |_| {
        let pulled: wire::PullResponse = caller.call("Pull", request.clone()).await.unwrap();
        pulled.received_messages.into_iter().map(of_pubsub).collect()
    })
    .await
}

fn of_rocketmq(message: v2::Message) -> (u64, Record) {
    let system = message.system_properties.unwrap();
    let mut headers = message.user_properties;
    if system.body_encoding() == v2::Encoding::Gzip {
        headers.insert("content-encoding".into(), "gzip".into());
    }
    let ms = |at: prost_types::Timestamp| at.seconds * 1_000 + i64::from(at.nanos) / 1_000_000;
    for (name, field) in [
        ("message-id", Some(system.message_id)),
        ("traceparent", system.trace_context),
        ("weir-priority", system.priority.map(|priority| priority.to_string())),
        ("weir-deliver-at", system.delivery_timestamp.map(|at| ms(at).to_string())),
    ] {
        headers.remove(name);
        headers.extend(field.map(|text| (name.to_owned(), text)));
    }
    let record = of_texts(system.message_group.unwrap_or_default(), message.body, headers);
    (system.queue_offset.unwrap() as u64, record)
}

async fn rocketmq_receive(from: &Fixture, count: usize) -> Seen {
    use rocketmq::client::{Client, LONG_MS, named, receive};
    let group = named(from.subscribe("rocketmq", None).await);
    let request = v2::ReceiveMessageRequest { group, batch_size: 32, ..receive(LONG_MS) };
    let client = Client::new(from.channel.clone(), "consumer");
    gather(count, async |_| {
        let parts: Vec<v2::ReceiveMessageResponse> =
            client.call("ReceiveMessage", request.clone()).await.unwrap();
        parts.into_iter().filter_map(|part| part.message).map(of_rocketmq).collect()
    })
    .await
}

/// Reads attributes, type, encoding and trace only from their standard headers.
fn of_request(headers: &HeaderMap, body: Bytes) -> (u64, Record) {
    let decoded = |bytes: &[u8]| percent_decode(bytes).collect::<Vec<u8>>();
    let is_plain = |name: &str| {
        ["content-type", "content-encoding", "traceparent", "tracestate"].contains(&name)
    };
    let convert = |(name, value): (&http::HeaderName, &http::HeaderValue)| -> Option<Header> {
        let name = String::from_utf8(decoded(name.as_ref())).unwrap();
        match name.strip_prefix("x-weir-") {
            Some(name) if name == "key" || name.starts_with("ce-") || is_plain(name) => None,
            Some(name) => Some(header(name, decoded(value.as_bytes()))),
            None if name.starts_with("ce-") => Some(header(&name, decoded(value.as_bytes()))),
            None => is_plain(&name).then(|| header(&name, value)),
        }
    };
    let key = headers.get("x-weir-key").or(headers.get("ce-partitionkey"));
    let record = Record {
        key: key.map(|key| decoded(key.as_bytes()).into()),
        value: Some(body),
        headers: headers.iter().filter_map(convert).collect(),
        ..Default::default()
    };
    (headers["x-weir-offset"].to_str().unwrap().parse().unwrap(), record)
}

async fn push(from: &Fixture, count: usize) -> Seen {
    let (sender, mut pushed) = tokio::sync::mpsc::unbounded_channel();
    let accept = move |headers: HeaderMap, body: Bytes| {
        let _ = sender.send(of_request(&headers, body));
        std::future::ready(())
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(accept)).into_future());
    from.subscribe("push", Some(v1::Push { endpoint, ..Default::default() })).await;
    let mut all = Seen::new();
    while all.len() < count {
        all.extend(soon(pushed.recv()).await);
    }
    all
}

/// There is always a body. Of Weir's headers, those remain that are properties.
fn as_properties(mut record: Record) -> Record {
    let hidden = ["weir-deliver-at", "weir-dead-reason", "weir-frame"];
    record.headers.retain(|(name, _)| !hidden.contains(&name.as_str()));
    if record.header("weir-expires-ms").is_some() {
        record.set_header("weir-expires-ms", "later");
    }
    Record { value: Some(record.value.clone().unwrap_or_default()), ..record }
}

fn of_amqp(message: &weir_amqp_client::Received) -> Record {
    use weir_amqp_client::{Method, Value, short};
    let Method::BasicDeliver(delivery) = message.method() else { panic!("{:?}", message.method()) };
    let properties = message.properties();
    let priority = properties.priority.map(|number| number.to_string());
    let named = [
        ("content-type", properties.content_type),
        ("content-encoding", properties.content_encoding),
        ("message-id", properties.message_id),
        ("weir-correlation-id", properties.correlation_id),
        ("weir-reply-to", properties.reply_to),
        ("weir-priority", priority.as_deref().map(short)),
        ("weir-expires-ms", properties.expiration.map(|_| short("later"))),
        ("weir-routing-key", Some(delivery.routing_key).filter(|key| key.bytes() != b"t")),
    ];
    let headers =
        named.into_iter().filter_map(|(name, value)| Some(header(name, value?.bytes()))).collect();
    let mut record =
        Record { value: Some(message.body.clone().into()), headers, ..Default::default() };
    for (name, value) in properties.headers.unwrap_or_default().entries() {
        let value = match value {
            Value::Text(bytes) | Value::Bytes(bytes) => Some(Bytes::copy_from_slice(bytes)),
            Value::Bool(flag) => Some(flag.to_string().into()),
            _ => None,
        };
        match str::from_utf8(name.bytes()).unwrap() {
            "weir-key" => record.key = value,
            name => record.headers.push((name.into(), value)),
        }
    }
    record
}

/// A delivery has no offset, so this counts them.
async fn amqp_consumer(from: &Fixture, count: usize) -> Seen {
    let mut client = amqp::connect(&from.broker.running).await;
    client.consume(from.subscribe("amqp", None).await, 0).await.unwrap();
    gather(count, async |so_far| [(so_far, of_amqp(&client.next().await.unwrap()))].into()).await
}
