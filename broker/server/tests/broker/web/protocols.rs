//! One message with every kind of header, written by each protocol and read by each.

use super::*;
use std::collections::BTreeMap;
use tonic::transport::Channel;
use weir_pubsub::wire;
use weir_records::Record;
use weir_rocketmq::v2;
use weir_security::settings::Api;

const KEY: &str = "kü";
const BODY: Bytes = Bytes::from_static(b"\0\xff\n");
/// Headers that every protocol can express.
const TEXTS: [(&str, &str); 14] = [
    ("content-type", "application/x-test"),
    ("content-encoding", "identity"),
    ("message-id", "own"),
    ("weir-correlation-id", "c"),
    ("weir-reply-to", "r"),
    ("weir-priority", "7"),
    ("weir-routing-key", "a.b"),
    ("weir-expires-ms", "4102444800000"),
    ("ce-type", "t"),
    ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
    ("tracestate", "a=1"),
    ("Größe", "1.50"),
    ("flag", "true"),
    ("empty", ""),
];

/// The message for protocols with a list of headers.
fn as_record() -> Record {
    let others: [(&str, Option<&[u8]>); 4] =
        [("twice", Some(b"1")), ("null", None), ("twice", Some(b"2")), ("raw", Some(b"\xff"))];
    let all = TEXTS.map(|(name, text)| (name, Some(text.as_bytes()))).into_iter().chain(others);
    let headers = all.map(|(name, value)| (name.to_owned(), value.map(Bytes::from))).collect();
    Record { key: Some(KEY.into()), value: Some(BODY), headers, timestamp_ms: 1 }
}

/// The headers for protocols with a map of texts.
fn as_map() -> BTreeMap<String, String> {
    let all = TEXTS.into_iter().chain([("twice", "2"), ("null", ""), ("raw-bin", "/w==")]);
    all.map(|(name, text)| (name.to_owned(), text.to_owned())).collect()
}

fn as_json(record: &Record) -> Value {
    use base64::prelude::*;
    let header = |(name, value): &(String, Option<Bytes>)| match (&**name, value.as_deref()) {
        ("raw" | "weir-rocketmq", Some(bytes)) => {
            json!({"name": name, "valueBase64": BASE64_STANDARD.encode(bytes)})
        }
        (_, text) => json!({"name": name, "value": text.map(String::from_utf8_lossy)}),
    };
    let headers = Value::from_iter(record.headers.iter().map(header));
    json!({"key": KEY, "valueBase64": "AP8K", "headers": headers})
}

/// Makes a gRPC call with one request, and returns all its responses.
async fn call<R: prost::Message + Default + 'static>(
    channel: &Channel,
    path: &str,
    request: impl prost::Message + 'static,
) -> Vec<R> {
    let (mut grpc, codec) =
        (tonic::client::Grpc::new(channel.clone()), tonic_prost::ProstCodec::default());
    let mut request = tonic::Request::new(request);
    request.metadata_mut().insert("x-mq-client-id", "test".parse().unwrap());
    grpc.ready().await.unwrap();
    let responses = grpc.server_streaming(request, path.parse().unwrap(), codec).await.unwrap();
    responses.into_inner().map(Result::unwrap).collect().await
}

fn resource(name: &str) -> Option<v2::Resource> {
    Some(v2::Resource { name: name.into(), ..Default::default() })
}

async fn write_with_each(channel: &Channel, web: Web) {
    let messages = vec![as_record().into()];
    let publish = v1::PublishRequest { topic: "t".into(), messages, ..Default::default() };
    call::<()>(channel, "/weir.v1.Publisher/Publish", publish).await;
    web.ok("topics/t/messages", json!([as_json(&as_record())])).await;

    let attributes = as_map().into_iter().map(|(key, value)| wire::Pair { key, value }).collect();
    let message =
        wire::Message { data: BODY, attributes, ordering_key: KEY.into(), ..Default::default() };
    let publish =
        wire::PublishRequest { topic: "projects/default/topics/t".into(), messages: vec![message] };
    call::<()>(channel, "/google.pubsub.v1.Publisher/Publish", publish).await;

    let system_properties = Some(v2::SystemProperties {
        message_id: "id".into(),
        message_group: Some(KEY.into()),
        born_host: "host".into(),
        ..Default::default()
    });
    let message = v2::Message {
        topic: resource("t"),
        user_properties: as_map(),
        system_properties,
        body: BODY,
    };
    let send = v2::SendMessageRequest { messages: vec![message] };
    call::<()>(channel, "/apache.rocketmq.v2.MessagingService/SendMessage", send).await;
}

async fn read_with_weir(channel: &Channel) -> Record {
    let (subscription, messages_max) = ("weir".into(), Some(1));
    let pull = v1::PullMessagesRequest {
        subscription,
        messages_max,
        wait_ms: 30_000,
        ..Default::default()
    };
    let mut pulled =
        call::<v1::PullMessagesResponse>(channel, "/weir.v1.Subscriber/Pull", pull).await;
    pulled[0].messages.remove(0).message.unwrap().into()
}

async fn read_with_pubsub(channel: &Channel) -> wire::Message {
    let subscription = "projects/default/subscriptions/pubsub".into();
    let pull = wire::PullRequest { subscription, max_messages: 1, return_immediately: false };
    let mut pulled =
        call::<wire::PullResponse>(channel, "/google.pubsub.v1.Subscriber/Pull", pull).await;
    pulled[0].received_messages.remove(0).message.unwrap()
}

async fn read_with_rocketmq(channel: &Channel, offset: i64) -> v2::Message {
    let message_queue = Some(v2::MessageQueue { topic: resource("t"), ..Default::default() });
    let pull =
        v2::PullMessageRequest { message_queue, offset, batch_size: 1, ..Default::default() };
    let path = "/apache.rocketmq.v2.MessagingService/PullMessage";
    let parts = call::<v2::PullMessageResponse>(channel, path, pull).await;
    parts.into_iter().find_map(|part| part.message).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_protocol_reads_the_message_that_each_has_written() {
    let mut settings = with_http(Settings::open());
    settings.listeners[0].apis = Api::ALL.into();
    let (broker, web) = prepare(Secured::start(settings).await).await;
    let channel = broker.channel().await;
    for name in ["weir", "pubsub"] {
        call::<()>(&channel, "/weir.v1.Admin/ApplySubscription", subscription(name, "t")).await;
    }
    write_with_each(&channel, web).await;
    for (offset, writer) in (0..).zip(["weir", "http", "pubsub", "rocketmq"]) {
        let (stored, mut expected) = (read_with_weir(&channel).await, as_record());
        if ["pubsub", "rocketmq"].contains(&writer) {
            let last: BTreeMap<_, _> = expected.headers.into_iter().collect();
            expected.headers =
                last.into_iter().map(|(name, v)| (name, Some(v.unwrap_or_default()))).collect();
        }
        if writer == "rocketmq" {
            expected.set_header("weir-rocketmq", stored.header("weir-rocketmq").unwrap().clone());
        }
        assert_eq!(Record { timestamp_ms: 1, ..stored }, expected, "{writer}");

        let shown = web.pull("s", 1).await.remove(0);
        for (member, value) in as_json(&expected).as_object().unwrap() {
            assert_eq!(shown[member], *value, "{writer}");
        }

        let wire::Message { ordering_key, data, attributes, .. } = read_with_pubsub(&channel).await;
        let attributes = attributes.into_iter().map(|pair| (pair.key, pair.value)).collect();
        assert_eq!((&*ordering_key, data, attributes), (KEY, BODY, as_map()), "{writer}");

        let read = read_with_rocketmq(&channel, offset).await;
        let system = read.system_properties.unwrap();
        assert_eq!(
            (system.message_group(), read.body, read.user_properties),
            (KEY, BODY, as_map()),
            "{writer}"
        );
        let own = if writer == "rocketmq" { ("id", "host", None) } else { ("own", "", Some(7)) };
        assert_eq!((&*system.message_id, &*system.born_host, system.priority), own);
    }
}
