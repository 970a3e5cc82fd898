//! The message that all protocols share. The key of a record is the ordering key or message group,
//! and its value is the body. The headers named here mean the same in every protocol.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_engine::model;
use weir_records::Record;
use weir_rpc::bounds::is_instant;

pub use weir_engine::subscribe::dead_history::{EXCHANGE, EXPIRATION, ROUTING_KEY};
pub use weir_engine::subscribe::dispatcher::{AMQP_PRIORITY, PRIORITY};

/// Media type of the value.
pub const CONTENT_TYPE: &str = "content-type";
/// Compression that the publisher has applied to the value.
pub const CONTENT_ENCODING: &str = "content-encoding";
/// Id that the publisher gave the message.
pub const MESSAGE_ID: &str = "message-id";
/// Relates a reply to its request.
pub const CORRELATION_ID: &str = "weir-correlation-id";
/// Address of the inbox for a reply.
pub const REPLY_TO: &str = "weir-reply-to";
/// End of the message's lifetime, in decimal ms since the epoch.
pub const EXPIRES_MS: &str = "weir-expires-ms";
/// Time of publication, in decimal ms since the epoch, for protocols without a field for it.
pub const DELIVER_AT: &str = "weir-deliver-at";
/// `1` if the publisher has called the message transient, and `2` if persistent. It has no effect.
pub const DELIVERY_MODE: &str = "weir-delivery-mode";
/// Time that the publisher has given the message, in decimal seconds since the epoch.
pub const TIMESTAMP: &str = "weir-timestamp";
/// Kind of the message, in the publisher's terms.
pub const TYPE: &str = "weir-type";
/// User that has published the message. Only the listeners for AMQP and STOMP check it.
pub const USER_ID: &str = "weir-user-id";
/// Application that has published the message.
pub const APP_ID: &str = "weir-app-id";
/// A property of AMQP 0-9-1 that has no meaning.
pub const CLUSTER_ID: &str = "weir-cluster-id";
/// A byte with the type of each header whose name does not begin with `weir-`, in their order.
pub const TYPES: &str = "weir-types";
/// A frame of a message of ZeroMQ before its last one. The header is repeated for each.
pub const FRAME: &str = "weir-frame";
/// What only AMQP 1.0 has, in its encoding: the kind of the body, annotations, and some properties.
pub const AMQP10: &str = "weir-amqp10";
/// Container that has published the message to a topic of JMS, for subscribers with `noLocal`.
pub const SENDER: &str = "weir-sender";
/// Parent span of W3C Trace Context.
pub const TRACEPARENT: &str = "traceparent";
/// State of W3C Trace Context.
pub const TRACESTATE: &str = "tracestate";
/// Prefix of the attributes of a CloudEvent.
pub const CLOUD_EVENT_PREFIX: &str = "ce-";
/// The same prefix in the Kafka binding of CloudEvents.
pub const CLOUD_EVENT_KAFKA_PREFIX: &str = "ce_";
/// Properties that only RocketMQ has. They are binary, and returned to its clients unchanged.
pub const ROCKETMQ: &str = "weir-rocketmq";

/// Suffix of the name of a header whose text is base64.
const BINARY_SUFFIX: &str = "-bin";
/// Longest value of a trace header that is copied, in bytes. W3C Trace Context asks for 512.
const TRACE_BYTES_MAX: usize = 512;

/// The name by which a client consumes replies without a queue. With a dot and the address of an
/// inbox, it is the routing key of a reply.
pub const REPLY_QUEUE: &str = "amq.rabbitmq.reply-to";
/// The application property that is the key of the record.
pub const KEY: &str = "weir-key";
/// Beginning of the names of the record's headers that are no application properties.
pub const RESERVED_PREFIX: &str = "weir-";
/// The type of a header that is a property, although its name lacks that beginning.
pub const PROPERTY: u8 = b'p';

pub use weir_proto::limits::arguments::lifetime_ms;

/// The type that a header has unless the record says otherwise.
pub fn usual_type(name: &str, value: Option<&[u8]>) -> u8 {
    let is_property = [CONTENT_TYPE, CONTENT_ENCODING, MESSAGE_ID].contains(&name);
    match value {
        None => b'V',
        Some(value) if is_property && value.len() <= u8::MAX.into() => PROPERTY,
        Some(value) if str::from_utf8(value).is_ok() => b'S',
        Some(_) => b'x',
    }
}

/// Returns the address of the inbox that a routing key or a queue's name stands for.
pub fn inbox_of(name: &str) -> Option<&str> {
    let address = name.strip_prefix(REPLY_QUEUE)?.strip_prefix('.')?;
    is_inbox(address.as_bytes()).then_some(address)
}

/// Returns true for the address of an inbox.
pub fn is_inbox(address: &[u8]) -> bool {
    let Some((broker, [b'/', id @ ..])) = address.split_last_chunk::<33>() else { return false };
    (1..=20).contains(&broker.len())
        && broker.iter().all(u8::is_ascii_digit)
        && id.iter().all(u8::is_ascii_hexdigit)
}

/// The headers by which exchanges route a published record. Bindings see no reserved header.
pub fn routed_headers(record: &Record) -> Vec<(&str, &[u8])> {
    let open = record.headers.iter().filter(|(name, _)| !name.starts_with(RESERVED_PREFIX));
    model::routed_headers(&record.headers, open)
}

/// The headers whose names lack the [`RESERVED_PREFIX`], each with the type that [`TYPES`] gives it,
/// or else with its usual one. A type may not fit its value, because any publisher can forge it.
pub fn typed_headers(record: &Record) -> impl Iterator<Item = (&str, u8, Option<&[u8]>)> {
    let open = || record.headers.iter().filter(|(name, _)| !name.starts_with(RESERVED_PREFIX));
    let types = record.header(TYPES).filter(|types| types.len() == open().count());
    open().enumerate().map(move |(at, (name, value))| {
        let value = value.as_deref();
        (name.as_str(), types.map_or_else(|| usual_type(name, value), |types| types[at]), value)
    })
}

/// Reads decimal ms since the epoch. Returns `None` for a number so small that its author has meant
/// seconds, or a duration.
pub fn instant_ms(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok().filter(|ms| is_instant(*ms))
}

/// Returns the W3C trace in the headers of `record` that have `prefix` before their usual names.
/// It is empty without a parent.
pub fn trace(record: &Record, prefix: &str) -> Vec<(&'static str, Bytes)> {
    let header = |name| {
        let value = record.header(&format!("{prefix}{name}"))?;
        (value.len() <= TRACE_BYTES_MAX).then(|| (name, value.clone()))
    };
    [TRACEPARENT, TRACESTATE].into_iter().map_while(header).collect()
}

/// Adds a header of a request to a record. HTTP and gRPC may split a trace's state among several
/// headers, of which most protocols would keep the last, so its parts are joined.
pub fn add_request_header(record: &mut Record, name: &str, value: &[u8]) {
    match (name == TRACESTATE).then(|| record.header(name)).flatten() {
        Some(before) => {
            let joined = [&before[..], b",", value].concat();
            record.set_header(name, joined);
        }
        None => record.headers.push((name.to_owned(), Some(Bytes::copy_from_slice(value)))),
    }
}

/// Adds a [`trace`] to a record under names with `prefix`, unless the record has a parent there.
pub fn add_trace(record: &mut Record, prefix: &str, trace: &[(&str, Bytes)]) {
    if !trace.is_empty() && record.header(&format!("{prefix}{TRACEPARENT}")).is_none() {
        for (name, value) in trace {
            record.set_header(&format!("{prefix}{name}"), value.clone());
        }
    }
}

/// Converts headers for a protocol that has a map of texts. The last header of a name is used, and
/// one without a value is empty. A value that is not UTF-8 is base64 under its name with `-bin`.
/// [`ROCKETMQ`] is left out.
pub fn text_headers(record: &Record) -> BTreeMap<String, String> {
    let shared = record.headers.iter().filter(|(name, _)| name != ROCKETMQ);
    let last: BTreeMap<_, _> = shared.map(|(name, value)| (name, value)).collect();
    let text = |(name, value): (&String, &Option<Bytes>)| {
        let value = value.as_deref().unwrap_or_default();
        match str::from_utf8(value) {
            Ok(text) => (name.clone(), text.to_owned()),
            Err(_) => (format!("{name}{BINARY_SUFFIX}"), STANDARD.encode(value)),
        }
    };
    last.into_iter().map(text).collect()
}

/// Reverses [`text_headers`], and sorts the headers by name. A text is decoded only if
/// [`text_headers`] restores it.
pub fn from_text_headers(
    map: impl IntoIterator<Item = (String, String)>,
) -> Vec<(String, Option<Bytes>)> {
    let map: BTreeMap<String, String> = map.into_iter().collect();
    let binary = |name: &str, text: &str| {
        let name = name.strip_suffix(BINARY_SUFFIX)?;
        let bytes = STANDARD.decode(text).ok().filter(|bytes| str::from_utf8(bytes).is_err())?;
        (name != ROCKETMQ && !map.contains_key(name)).then(|| (name.to_owned(), bytes))
    };
    let header = |(name, text): (&String, &String)| {
        let (name, value) =
            binary(name, text).unwrap_or_else(|| (name.clone(), text.clone().into()));
        (name, Some(Bytes::from(value)))
    };
    let mut headers: Vec<_> = map.iter().map(header).collect();
    headers.sort();
    headers
}

/// Returns the key as text: empty without a key, and base64 if it is not UTF-8.
pub fn text_key(record: &Record) -> String {
    let key = record.key.as_deref().unwrap_or_default();
    str::from_utf8(key).map_or_else(|_| STANDARD.encode(key), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn header(name: &str, value: &'static [u8]) -> (String, Option<Bytes>) {
        (name.to_owned(), Some(value.into()))
    }

    #[test]
    fn repeated_empty_and_binary_headers_become_texts_and_return() {
        let headers = vec![
            header("a", b"\xfe"),
            header("a", b"last"),
            ("b".to_owned(), None),
            header("c", b"\xff"),
            header(PRIORITY, b"7"),
            header(ROCKETMQ, b"private"),
        ];
        let record = Record { key: Some(b"\xff"[..].into()), headers, ..Default::default() };
        let texts = [("a", "last"), ("b", ""), ("c-bin", "/w=="), (PRIORITY, "7")];
        let texts = texts.map(|(name, text)| (name.to_owned(), text.to_owned()));
        assert_eq!(text_headers(&record), texts.clone().into());
        let returned =
            [header("a", b"last"), header("b", b""), header("c", b"\xff"), header(PRIORITY, b"7")];
        assert_eq!(from_text_headers(texts), returned);
        assert_eq!(text_key(&record), "/w==");
    }

    proptest! {
        #[test]
        fn a_protocol_of_texts_receives_exactly_the_headers_that_it_published(
            map in prop::collection::btree_map("[ab](-bin){0,2}", "(/w==|/x==|YQ==|é|)", 0..6),
        ) {
            let record = Record { headers: from_text_headers(map.clone()), ..Default::default() };
            prop_assert_eq!(text_headers(&record), map);
        }
    }
}
