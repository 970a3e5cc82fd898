//! Messages as JSON. Bytes are a text if they are one, and base64 in a member of its own otherwise.
//! Offsets are texts, because JavaScript has no integers of 64 bits.

use super::json;
use super::problem::invalid;
use axum::body::Bytes;
use base64::prelude::*;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::BTreeMap;
use weir_engine::error::Error;
use weir_gateway::message::MESSAGE_ID;
use weir_gateway::{LogRecord, Outgoing, ReceivedMessage};
use weir_records::Record;

/// A message in a request.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Submitted {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    headers: Option<SubmittedHeaders>,
    deliver_at: Option<SubmittedTime>,
    message_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "deliverAt must be a time of RFC 3339, or ms since the epoch")]
enum SubmittedTime {
    Text(String),
    Number(u64),
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "headers must be an object of texts, or a list of {name, value}")]
enum SubmittedHeaders {
    Object(BTreeMap<String, Option<String>>),
    List(Vec<SubmittedHeader>),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SubmittedHeader {
    name: String,
    value: Option<String>,
    value_base64: Option<String>,
}

/// Derives a message id of a fixed length from a name that is unique within a scope.
pub(super) fn id_of(scope: &[u8], name: &[u8]) -> String {
    let both = [&(scope.len() as u64).to_be_bytes(), scope, name].concat();
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, &both))
}

/// Gives a message the id that its publisher has chosen, which consumers see as a header.
pub(super) fn with_id(mut outgoing: Outgoing, id: Option<String>) -> Outgoing {
    if let (Some(id), None) = (&id, outgoing.record.header(MESSAGE_ID)) {
        outgoing.record.set_header(MESSAGE_ID, id.clone());
    }
    Outgoing { id, ..outgoing }
}

pub(super) fn from_base64(text: &str) -> Result<Bytes, Error> {
    let refusal = |_| invalid("invalid base64; use the standard alphabet with padding");
    // the program base64 and MIME encoders break their lines
    let unbroken = || BASE64_STANDARD.decode(text.replace(['\r', '\n'], ""));
    BASE64_STANDARD.decode(text).or_else(|_| unbroken()).map(Bytes::from).map_err(refusal)
}

fn either(text: Option<String>, base64: Option<String>) -> Result<Option<Bytes>, Error> {
    match (text, base64) {
        (text, None) => Ok(text.map(Bytes::from)),
        (None, Some(base64)) => from_base64(&base64).map(Some),
        _ => Err(invalid("a key or value is given both as text and as base64; remove one")),
    }
}

impl Submitted {
    /// The names of its members.
    pub(super) const MEMBERS: [&str; 7] =
        ["key", "keyBase64", "value", "valueBase64", "headers", "deliverAt", "messageId"];

    pub(super) fn into_outgoing(self) -> Result<Outgoing, Error> {
        let header = |h: SubmittedHeader| Ok((h.name, either(h.value, h.value_base64)?));
        let headers = match self.headers {
            None => Vec::new(),
            Some(SubmittedHeaders::Object(all)) => {
                all.into_iter().map(|(name, value)| (name, value.map(Bytes::from))).collect()
            }
            Some(SubmittedHeaders::List(all)) => {
                all.into_iter().map(header).collect::<Result<_, Error>>()?
            }
        };
        let mut outgoing = Outgoing::from_headers(Record {
            key: either(self.key, self.key_base64)?,
            value: either(self.value, self.value_base64)?,
            headers,
            timestamp_ms: weir_records::now_ms() as i64,
        })?;
        if let Some(time) = self.deliver_at {
            let text = match time {
                SubmittedTime::Text(text) => text,
                SubmittedTime::Number(ms) => ms.to_string(),
            };
            let refusal = || invalid(format!("invalid deliverAt; use {}", json::TIME_FORMS));
            outgoing.deliver_at_ms = Some(json::time_ms(&text).ok_or_else(refusal)?);
        }
        Ok(with_id(outgoing, self.message_id))
    }
}

/// Writes bytes under the first name as a text, or under the second as base64. Rare control
/// characters are not written as text, because each would take six bytes.
fn write_bytes<M: SerializeMap>(
    map: &mut M,
    [as_text, as_base64]: [&str; 2],
    bytes: Option<&Bytes>,
) -> Result<(), M::Error> {
    let Some(bytes) = bytes else { return map.serialize_entry(as_text, &()) };
    let is_plain = |text: &&str| text.bytes().all(|b| b >= b' ' || b"\t\n\r".contains(&b));
    match str::from_utf8(bytes).ok().filter(is_plain) {
        Some(text) => map.serialize_entry(as_text, text),
        None => map.serialize_entry(as_base64, &BASE64_STANDARD.encode(bytes)),
    }
}

struct Header<'a>(&'a (String, Option<Bytes>));

impl Serialize for Header<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (name, value) = self.0;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", name)?;
        write_bytes(&mut map, ["value", "valueBase64"], value.as_ref())?;
        map.end()
    }
}

/// Key, value and headers, in a form that can be published again.
pub(super) struct Content<'a> {
    record: &'a Record,
    has_value: bool,
}

impl<'a> Content<'a> {
    pub(super) fn of(record: &'a Record) -> Self {
        Self { record, has_value: true }
    }
}

impl Serialize for Content<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Record { key, value, headers, .. } = self.record;
        let mut map = serializer.serialize_map(None)?;
        write_bytes(&mut map, ["key", "keyBase64"], key.as_ref())?;
        if self.has_value || value.is_none() {
            write_bytes(&mut map, ["value", "valueBase64"], value.as_ref())?;
        }
        map.serialize_entry("headers", &headers.iter().map(Header).collect::<Vec<_>>())?;
        map.end()
    }
}

/// A message in a response.
#[derive(Serialize)]
pub(super) struct Shown<'a> {
    #[serde(flatten)]
    delivery: Option<Delivery<'a>>,
    partition: u32,
    offset: String,
    time: String,
    #[serde(flatten)]
    content: Content<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Delivery<'a> {
    ack_id: String,
    attempt: u32,
    topic: &'a str,
}

impl<'a> Shown<'a> {
    fn at(partition: u32, offset: u64, time_ms: u64, record: &'a Record) -> Self {
        let offset = offset.to_string();
        let time = json::time_text(time_ms);
        Self { delivery: None, partition, offset, time, content: Content::of(record) }
    }

    pub(super) fn stored(partition: u32, stored: &'a LogRecord) -> Self {
        Self::at(partition, stored.offset, stored.append_time_ms, &stored.record)
    }

    fn delivered(message: &'a ReceivedMessage) -> Self {
        let &ReceivedMessage { partition, offset, append_time_ms, .. } = message;
        let ack_id = message.ack_id.to_string();
        let delivery =
            Delivery { ack_id, attempt: message.delivery_attempt, topic: &message.topic };
        Self {
            delivery: Some(delivery),
            ..Self::at(partition, offset, append_time_ms, &message.record)
        }
    }
}

/// Writes `{"messages": […]}`.
pub(super) fn deliveries(messages: &[ReceivedMessage]) -> Vec<u8> {
    let shown: Vec<_> = messages.iter().map(Shown::delivered).collect();
    json::encode(&BTreeMap::from([("messages", shown)]))
}

/// Writes a line of JSON without the value, and then the bytes of the value.
pub(super) fn binary_delivery(message: &ReceivedMessage) -> Vec<u8> {
    let mut shown = Shown::delivered(message);
    shown.content.has_value = false;
    [&json::encode(&shown), message.record.value.as_deref().unwrap_or_default()].concat()
}
