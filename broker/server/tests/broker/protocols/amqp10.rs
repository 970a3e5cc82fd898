//! The way in and the way out of AMQP 1.0.

use super::socket::Socket;
use super::ways_in::Sent;
use super::ways_out::Seen;
use super::{Fixture, header};
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_amqp10::codec::{
    Binary, Described, Encode, Frame, HEADER, Item, List, Scalar, Symbol, Timestamp, codes,
    write_frame, write_map,
};
use weir_broker::Running;
use weir_records::Record;

/// The headers that are properties, with their positions in that section.
const PROPERTIES: [(&str, usize); 6] = [
    ("message-id", 0),
    ("weir-reply-to", 4),
    ("weir-correlation-id", 5),
    ("content-type", 6),
    ("content-encoding", 7),
    ("weir-expires-ms", 8),
];
const GROUP_ID: usize = 10;
const PRIORITY: &str = "weir-priority";
/// The windows of a session, and the credit of a link.
const WINDOW: u32 = 10_000;

/// A connection with one session.
struct Client(Socket);

impl Client {
    async fn connect(to: &Running) -> Self {
        let mut client = Self(Socket::connect(to, "amqp").await);
        client.0.send(&HEADER).await;
        assert_eq!(client.0.take(HEADER.len()).await, HEADER);
        client.send(codes::OPEN, &[&"container"], &[]).await;
        client.send(codes::BEGIN, &[&(), &0_u32, &WINDOW, &WINDOW], &[]).await;
        client.expect(codes::BEGIN).await;
        client
    }

    async fn send(&mut self, code: u64, fields: &[&dyn Encode], payload: &[u8]) {
        let mut out = Vec::new();
        write_frame(0, code, fields, payload, &mut out);
        self.0.send(&out).await;
    }

    /// Returns the bytes of the next frame with a performative. Nothing may end before it.
    async fn expect(&mut self, code: u64) -> Vec<u8> {
        loop {
            let Some((frame, size)) = Frame::decode(&self.0.unread, u32::MAX).unwrap() else {
                self.0.fill().await;
                continue;
            };
            let found = frame.code;
            let bytes = self.0.take(size).await;
            let ends = matches!(found, Some(codes::DETACH | codes::END | codes::CLOSE));
            assert!(!ends, "{}", bytes.escape_ascii());
            if found == Some(code) {
                return bytes;
            }
        }
    }
}

fn frame_of(bytes: &[u8]) -> Frame<'_> {
    Frame::decode(bytes, u32::MAX).unwrap().unwrap().0
}

fn is_field(name: &str) -> bool {
    name == PRIORITY || PROPERTIES.iter().any(|(own, _)| *own == name)
}

/// Each name has one value, and there is always a body. Of Weir's headers, those remain that are
/// fields of a section.
pub(super) fn shows(record: Record) -> Record {
    let mut last: BTreeMap<_, _> = record.headers.into_iter().collect();
    last.retain(|name, _| !name.starts_with("weir-") || is_field(name));
    let value = Some(record.value.unwrap_or_default());
    Record { value, headers: last.into_iter().collect(), ..record }
}

/// A message that names no priority has 4.
pub(super) fn stores(record: Record) -> Option<Record> {
    record.value.as_ref()?;
    let mut stored = shows(record);
    if stored.header(PRIORITY).is_none() {
        stored.set_header(PRIORITY, "4");
    }
    Some(stored)
}

fn sections(record: &Record) -> Vec<u8> {
    let text = |name: &str| record.header(name).map(|value| str::from_utf8(value).unwrap());
    let priority: Option<u8> = text(PRIORITY).map(|digit| digit.parse().unwrap());
    let group = record.key.as_deref().and_then(|key| str::from_utf8(key).ok());
    let properties: [&dyn Encode; 11] = [
        &text("message-id"),
        &(),
        &(),
        &(),
        &text("weir-reply-to"),
        &text("weir-correlation-id"),
        &text("content-type").map(Symbol),
        &text("content-encoding").map(Symbol),
        &text("weir-expires-ms").map(|ms| Timestamp(ms.parse().unwrap())),
        &(),
        &group,
    ];
    let mut entries = Vec::new();
    for (name, value) in record.headers.iter().filter(|(name, _)| !is_field(name)) {
        let scalar = match value.as_deref() {
            None => Scalar::Null,
            Some(b"true") => Scalar::Bool(true),
            Some(bytes) => str::from_utf8(bytes).map_or(Scalar::Binary(bytes), Scalar::String),
        };
        entries.push((name.as_str(), scalar));
    }
    let binary_key = record.key.as_deref().filter(|_| group.is_none());
    entries.extend(binary_key.map(|key| ("weir-key", Scalar::Binary(key))));
    let (mut map, mut out) = (Vec::new(), Vec::new());
    write_map(entries.into_iter(), &mut map);
    Described(codes::MESSAGE_HEADER, List(&[&true, &priority])).encode(&mut out);
    Described(codes::PROPERTIES, List(&properties)).encode(&mut out);
    Described(codes::APPLICATION_PROPERTIES, map).encode(&mut out);
    Described(codes::DATA, Binary(record.value.as_deref().unwrap())).encode(&mut out);
    out
}

/// Returns the source or the target for a queue that exists.
fn terminus(code: u64, queue: &str) -> Vec<u8> {
    let (address, mut out) = (format!("/amq/queue/{queue}"), Vec::new());
    Described(code, List(&[&address.as_str()])).encode(&mut out);
    out
}

pub(super) async fn publish(to: &Fixture, Sent { topic, record, .. }: Sent) {
    let mut client = Client::connect(&to.broker.running).await;
    let target = terminus(codes::TARGET, topic);
    let attach: [&dyn Encode; 10] =
        [&"link", &0_u32, &false, &(), &(), &(), &target, &(), &(), &0_u32];
    client.send(codes::ATTACH, &attach, &[]).await;
    client.expect(codes::FLOW).await;
    let message = sections(&shows(record));
    client.send(codes::TRANSFER, &[&0_u32, &0_u32, &Binary(b"tag"), &0_u32], &message).await;
    let answer = client.expect(codes::DISPOSITION).await;
    let outcome = frame_of(&answer).fields[4].composite().map(|(code, _)| code);
    assert_eq!(outcome, Some(codes::ACCEPTED), "{}", answer.escape_ascii());
}

fn bytes_of(item: Item<'_>) -> Option<Bytes> {
    Some(match item.scalar().unwrap() {
        Scalar::Null => return None,
        Scalar::Bool(flag) => flag.to_string().into(),
        Scalar::UByte(number) => number.to_string().into(),
        Scalar::Timestamp(ms) => ms.to_string().into(),
        Scalar::Binary(bytes) => Bytes::copy_from_slice(bytes),
        Scalar::String(text) | Scalar::Symbol(text) => text.to_owned().into(),
        other => panic!("no sample has {other:?}"),
    })
}

fn of_sections(mut bytes: &[u8]) -> Record {
    let mut record = Record::default();
    while !bytes.is_empty() {
        let section;
        (section, bytes) = Item::decode(bytes).unwrap();
        let (code, value) = section.described().unwrap();
        let field = |name: &str, at: usize| Some(header(name, bytes_of(value.fields()[at])?));
        match code {
            codes::MESSAGE_HEADER => record.headers.extend(field(PRIORITY, 1)),
            codes::PROPERTIES => {
                record.key = bytes_of(value.fields()[GROUP_ID]);
                record.headers.extend(PROPERTIES.iter().filter_map(|(name, at)| field(name, *at)));
            }
            codes::APPLICATION_PROPERTIES => {
                let entries = value.entries();
                let mut map: BTreeMap<_, _> = entries
                    .map(|(name, item)| (name.text().unwrap().to_owned(), bytes_of(item)))
                    .collect();
                if let Some(key) = map.remove("weir-key") {
                    record.key = key;
                }
                record.headers.extend(map);
            }
            codes::DATA => record.value = bytes_of(value),
            other => panic!("no sample has the section {other:#x}"),
        }
    }
    record
}

/// Returns the connection of a consumer that is attached to a queue.
pub(super) async fn attach(to: &Running, queue: &str) -> Socket {
    let source = terminus(codes::SOURCE, queue);
    let mut client = Client::connect(to).await;
    client.send(codes::ATTACH, &[&"link", &0_u32, &true, &1_u8, &(), &source], &[]).await;
    client.expect(codes::ATTACH).await;
    let flow: [&dyn Encode; 7] = [&0_u32, &WINDOW, &0_u32, &WINDOW, &0_u32, &0_u32, &WINDOW];
    client.send(codes::FLOW, &flow, &[]).await;
    client.0
}

/// A delivery has no offset, so this counts them. They are settled as they are sent.
pub(super) async fn read(from: &Fixture, count: usize) -> Seen {
    let queue = from.subscribe("amqp10", None).await;
    let mut client = Client(attach(&from.broker.running, queue).await);
    let mut all = Seen::new();
    for at in 0..count as u64 {
        let transfer = client.expect(codes::TRANSFER).await;
        all.insert(at, of_sections(frame_of(&transfer).payload));
    }
    all
}
