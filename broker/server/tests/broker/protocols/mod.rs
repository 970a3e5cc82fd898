//! A message keeps its value, key, attributes, encoding and trace from every way in to every way
//! out. A new protocol adds its rows to `ways_in::ALL` and `ways_out::ALL`.

mod amqp10;
mod isolation;
mod metrics;
mod socket;
mod stomp;
mod traces;
mod ways_in;
mod ways_out;
mod zmtp;

use crate::amqp::with_amqp;
use crate::kafka::with_kafka;
use crate::secured::{Secured, now_ms};
use crate::small_clients::Stubs;
use crate::web::{Web, subscription, topic, with_http};
use base64::prelude::*;
use bytes::Bytes;
use serde_json::json;
use std::collections::BTreeMap;
use tonic::transport::Channel;
use weir_harness::eventually;
use weir_proto::v1;
use weir_proto::v1::admin_client::AdminClient;
use weir_records::Record;
use weir_settings_file::{Api, Listener, Protocol, Settings};

const KEY: &str = "kü 1";
const TRACE: [(&str, &str); 2] = [
    ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ("tracestate", "a=1, b=2"),
];
/// Prefix of the attributes in which the official clients of Pub/Sub keep a trace.
const PUBSUB_TRACE: &str = "googclient_";

type Header = (String, Option<Bytes>);

fn header(name: impl Into<String>, value: impl AsRef<[u8]>) -> Header {
    (name.into(), Some(Bytes::copy_from_slice(value.as_ref())))
}

/// Returns the messages that each way in publishes, if it can. `id` is unique.
fn samples(id: &str) -> [(&'static str, Record); 6] {
    let with = |headers: Vec<Header>| Record {
        key: Some(KEY.into()),
        value: Some(Bytes::from_static(b"\0\xff\n")),
        headers: TRACE
            .map(|(name, value)| header(name, value))
            .into_iter()
            .chain(headers)
            .collect(),
        timestamp_ms: now_ms() as i64,
    };
    let event = |prefix: &str, number: u8| {
        let attributes = [
            ("specversion", "1.0"),
            ("type", "order.placed"),
            ("source", "/shop"),
            ("id", &format!("{id} {number}")),
            ("time", "2027-01-31T08:00:00+05:30"),
            ("subject", "\"tea\" 100% ü"),
            ("partitionkey", KEY),
            ("tenant", "x"),
        ];
        let mut headers = vec![header("content-type", "application/x-test; v=1")];
        headers.extend(attributes.map(|(name, value)| header(format!("{prefix}{name}"), value)));
        headers
    };
    let of_weir = [
        ("content-encoding", "gzip"),
        ("message-id", "own"),
        ("weir-correlation-id", "c"),
        ("weir-reply-to", "r"),
        ("weir-priority", "7"),
        ("weir-routing-key", "a.b"),
        ("weir-expires-ms", "4102444800000"),
        ("flag", "true"),
        ("empty", ""),
    ];
    let of_weir = of_weir.map(|(name, value)| header(name, value));
    let irregular = vec![
        header("twice", "1"),
        ("null".to_owned(), None),
        header("twice", "2"),
        header("raw", b"\xff"),
        header("Größe", "1.50"),
    ];
    [
        ("an event", with(event("ce-", 1))),
        ("an event of Kafka", with(event("ce_", 2))),
        (
            "a compressed event with Weir's headers",
            with([event("ce-", 3), of_weir.into()].concat()),
        ),
        ("irregular headers", with(irregular)),
        ("a binary key", Record { key: Some(Bytes::from_static(b"\xff")), ..with(Vec::new()) }),
        ("a tombstone", Record { value: None, ..with(Vec::new()) }),
    ]
}

/// Returns the headers as a protocol with a map of texts has them.
fn texts(record: &Record) -> BTreeMap<String, String> {
    let text = |(name, value): &Header| {
        let value = value.as_deref().unwrap_or_default();
        match str::from_utf8(value) {
            Ok(text) => (name.clone(), text.to_owned()),
            Err(_) => (format!("{name}-bin"), BASE64_STANDARD.encode(value)),
        }
    };
    record.headers.iter().map(text).collect()
}

/// What happens to a message between its way in and its way out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Direct,
    Scheduled,
    DeadLetter,
}

fn all_protocols() -> Settings {
    let mut settings = with_amqp(with_kafka(with_http(Settings::open())));
    for (name, protocol, topic) in [
        ("stomp", Protocol::Stomp, None),
        ("zmtp-t", Protocol::Zmtp, Some("t")),
        ("zmtp-failing", Protocol::Zmtp, Some("failing")),
    ] {
        settings.listeners.push(Listener {
            name: name.into(),
            protocol,
            topic: topic.map(str::to_owned),
            apis: Vec::new(),
            port: Some(0),
            ..settings.listeners[0].clone()
        });
    }
    settings.listeners[0].apis = Api::ALL.into();
    settings
}

/// A broker with all protocols. Every route ends in topic `t`.
struct Fixture {
    broker: Secured,
    channel: Channel,
    web: Web,
}

impl Fixture {
    async fn start() -> Self {
        let broker = Secured::start(all_protocols()).await;
        let mut admin = AdminClient::new(broker.operator().await);
        for name in ["t", "failing"] {
            admin.apply_topic(topic(name, 1)).await.unwrap();
        }
        let mut rejecting = subscription("rejecting", "failing");
        rejecting.spec.get_or_insert_default().dead_letter_topic = "t".into();
        admin.apply_subscription(rejecting).await.unwrap();
        Self { channel: broker.channel().await, web: Web::of(&broker.running), broker }
    }

    /// Creates a subscription of all of `t`, and returns its name.
    async fn subscribe(&self, name: &'static str, push: Option<v1::Push>) -> &'static str {
        let mut request = subscription(name, "t");
        let spec = request.spec.get_or_insert_default();
        spec.from_earliest = true;
        spec.push = push;
        AdminClient::new(self.broker.operator().await).apply_subscription(request).await.unwrap();
        name
    }

    /// Sends a message along a route until it is in `t`. Returns the message that should be there,
    /// or `None` if the way in cannot express it.
    async fn carry(&self, way: &ways_in::WayIn, route: Route, record: Record) -> Option<Record> {
        let mut expected = (way.stores)(record.clone())?;
        let stubs = Stubs(self.channel.clone());
        let end = stubs.end("t", 0).await;
        let topic = if route == Route::DeadLetter { "failing" } else { "t" };
        let due_ms = (route == Route::Scheduled).then(now_ms);
        (way.publish)(self, ways_in::Sent { topic, record, due_ms }).await;
        expected.headers.extend(due_ms.map(|ms| header("weir-deliver-at", ms.to_string())));
        if route == Route::DeadLetter {
            let id = self.web.pull("rejecting", 1).await[0]["ackId"].take();
            let rejection = json!({"ackIds": [id], "reject": "no"});
            self.web.ok("subscriptions/rejecting/nack", rejection).await;
            expected.headers.retain(|(name, _)| name != "weir-expires-ms");
            expected.headers.push(header("weir-dead-reason", "rejected"));
        }
        eventually("the message is in the topic", async || stubs.end("t", 0).await > end).await;
        Some(expected)
    }
}

/// Returns the parts of a message by their names. Repeated headers keep their order.
fn parts(record: Record) -> BTreeMap<String, Vec<Option<Bytes>>> {
    let mut all = BTreeMap::from([
        ("the key".to_owned(), vec![record.key]),
        ("the value".to_owned(), vec![record.value]),
    ]);
    for (name, value) in record.headers {
        all.entry(name).or_default().push(value);
    }
    all
}

/// Describes what is lost or changed, and the further headers that begin with none of `added`.
fn differences(expected: Record, seen: Record, added: &[&str]) -> Vec<String> {
    let mut seen = parts(seen);
    let mut all = Vec::new();
    for (name, values) in parts(expected) {
        let found = seen.remove(&name).unwrap_or_default();
        if found != values {
            all.push(format!("{name} is {found:?} instead of {values:?}"));
        }
    }
    let surplus = seen.into_keys().filter(|name| !added.iter().any(|a| name.starts_with(a)));
    all.extend(surplus.map(|name| format!("{name} is added")));
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_the_same_from_every_way_in_to_every_way_out() {
    let fixture = Fixture::start().await;
    let mut stored = Vec::new();
    for way in &ways_in::ALL {
        let before = stored.len();
        let routes = [Route::Direct, Route::DeadLetter].into_iter();
        for route in routes.chain(way.schedules.then_some(Route::Scheduled)) {
            let id = format!("{}, {route:?}", way.name);
            for (sample, record) in samples(&id) {
                let expected = fixture.carry(way, route, record).await;
                stored.extend(expected.map(|record| (format!("{sample} by {id}"), way, record)));
            }
        }
        assert!(stored.len() > before, "{} publishes no sample", way.name);
    }
    let mut faults = Vec::new();
    for way_out in &ways_out::ALL {
        let seen = (way_out.read)(&fixture, stored.len()).await;
        assert_eq!(seen.len(), stored.len(), "{}", way_out.name);
        for ((case, way_in, record), seen) in stored.iter().zip(seen.into_values()) {
            let added =
                [way_in.adds, way_out.adds, &["weir-dead-", "dlqDeliveryFailureCause"]].concat();
            let found = differences((way_out.shows)(record.clone()), seen, &added);
            faults
                .extend(found.iter().map(|fault| format!("{case}, to {}: {fault}", way_out.name)));
        }
    }
    assert!(faults.is_empty(), "{} differences:\n{}", faults.len(), faults.join("\n"));
}
