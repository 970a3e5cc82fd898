//! From a record of any protocol to the sections of a message. No record makes this fail: what does
//! not fit its place is left out, or is sent as plain bytes.

use super::incoming::is_body;
use super::values::{Typed, untyped};
use super::{REPLY_KIND, body, extra};
use crate::codec::{
    Binary, Described, Encode, Item, List, Scalar, Symbol, Timestamp, codes, write, write_map,
};
use std::collections::HashSet;
use weir_gateway::message::{self as names, PROPERTY, typed_headers, usual_type};
use weir_queues::activemq::{self, FAILURE_CAUSE, failure_cause};
use weir_queues::address::{TOPICS, reply_queue};
use weir_records::Record;

/// A subscriber of JMS would take any address for replies as a topic. So that of a request through
/// an exchange is called a queue, unless it has a kind. The address of a topic says so itself.
fn write_annotations(own: Item<'_>, is_routed_request: bool, out: &mut Vec<u8>) {
    if is_routed_request && own.get(REPLY_KIND).is_null() {
        let (mut added, mut map) = (Vec::new(), Vec::new());
        List(&[&Symbol(REPLY_KIND), &Scalar::Byte(0)]).encode(&mut added);
        let added = Item::whole(&added).unwrap_or_default().entries();
        let others = own.entries().filter(|(name, _)| name.text() != Some(REPLY_KIND));
        write_map(others.chain(added), &mut map);
        Described(codes::MESSAGE_ANNOTATIONS, map).encode(out);
    } else if own.is_map() {
        Described(codes::MESSAGE_ANNOTATIONS, own).encode(out);
    }
}

/// Appends the sections of a record. `failures` is the number of its failed deliveries.
pub fn write_message(record: &Record, failures: u32, is_first: bool, out: &mut Vec<u8>) {
    let bytes = |name| record.header(name).map(|value| &value[..]);
    let text = |name| str::from_utf8(bytes(name)?).ok();
    let extras = bytes(names::AMQP10).and_then(Item::whole).unwrap_or_default().fields();
    let priority: Option<u8> =
        text(names::AMQP_PRIORITY).or(text(names::PRIORITY)).and_then(|it| it.parse().ok());
    let expiry =
        bytes(names::EXPIRES_MS).and_then(names::instant_ms).and_then(|ms| ms.try_into().ok());
    let ttl = extras[extra::TTL].integer::<u32>().filter(|_| expiry.is_some());
    let is_durable = text(names::DELIVERY_MODE) != Some("1");
    let header = write::Header {
        durable: Some(is_durable),
        priority,
        ttl,
        first_acquirer: Some(is_first),
        delivery_count: Some(failures),
    };
    header.encode(out);

    let reply_to = text(names::REPLY_TO);
    let is_routed_request = reply_to.is_some() && bytes(names::EXCHANGE).is_some();
    write_annotations(extras[extra::ANNOTATIONS], is_routed_request, out);

    let is_property = |(name, tag, value): &(&str, u8, Option<&[u8]>)| {
        *tag == PROPERTY && (usual_type(name, *value) == PROPERTY || *name == names::MESSAGE_ID)
    };
    let property =
        |wanted| typed_headers(record).filter(is_property).find(|(name, ..)| *name == wanted)?.2;
    let symbol =
        |name| str::from_utf8(property(name)?).ok().filter(|text| text.is_ascii()).map(Symbol);
    let id = |at: usize, stored| match extras[at].scalar() {
        Some(typed @ (Scalar::ULong(_) | Scalar::Uuid(_) | Scalar::Binary(_))) => Some(typed),
        _ => Option::map(stored, untyped),
    };
    let is_own = bytes(names::AMQP10).is_some();
    let topic =
        text(names::ROUTING_KEY).filter(|_| !is_own && text(names::EXCHANGE) == Some(TOPICS));
    let created = if is_own {
        extras[extra::CREATION_TIME].integer()
    } else {
        Some(record.timestamp_ms).filter(|ms| *ms > 0)
    };
    let reply_to = extras[extra::REPLY_TOPIC].text().or(reply_to).map(reply_queue);
    let properties = write::Properties {
        message_id: id(extra::MESSAGE_ID, property(names::MESSAGE_ID)),
        user_id: bytes(names::USER_ID).map(Binary),
        to: extras[extra::TO].text().or(topic),
        subject: text(names::TYPE),
        reply_to: reply_to.as_deref(),
        correlation_id: id(extra::CORRELATION_ID, bytes(names::CORRELATION_ID)),
        content_type: symbol(names::CONTENT_TYPE),
        content_encoding: symbol(names::CONTENT_ENCODING),
        absolute_expiry_time: expiry.map(Timestamp),
        creation_time: created.map(Timestamp),
        group_id: record.key.as_deref().and_then(|key| str::from_utf8(key).ok()),
        group_sequence: extras[extra::GROUP_SEQUENCE].integer(),
        reply_to_group_id: extras[extra::REPLY_TO_GROUP].text(),
    };
    properties.encode(out);

    // a key that is no text cannot be a group id
    let key = record
        .key
        .as_deref()
        .filter(|key| str::from_utf8(key).is_err())
        .map(|key| (names::KEY, b'x', Some(key)));
    let cause = failure_cause(record);
    let cause = cause.as_ref().map(|text| (FAILURE_CAUSE, b'S', Some(text.as_bytes())));
    let is_passed_on = |name| ![activemq::DELAY, activemq::USER_ID].contains(&name);
    let own = typed_headers(record).filter(|header| !is_property(header) && is_passed_on(header.0));
    let mut application = Vec::from_iter(own.chain(key).chain(cause));

    if !application.is_empty() {
        // a map has each key once, so the last of repeated headers counts
        let mut seen = HashSet::new();
        application.reverse();
        application.retain(|(name, ..)| seen.insert(*name));
        let mut map = Vec::new();
        write_map(
            application.into_iter().rev().map(|(name, tag, value)| (name, Typed(tag, value))),
            &mut map,
        );
        Described(codes::APPLICATION_PROPERTIES, map).encode(out);
    }

    let value = record.value.as_deref().unwrap_or_default();
    match extras[extra::BODY].integer().unwrap_or(body::DATA) {
        body::STRING => Described(codes::VALUE, untyped(value)).encode(out),
        body::BINARY => Described(codes::VALUE, Binary(value)).encode(out),
        body::SECTIONS if is_body(value) => out.extend_from_slice(value),
        _ => Described(codes::DATA, Binary(value)).encode(out),
    }
    if extras[extra::FOOTER].is_map() {
        Described(codes::FOOTER, extras[extra::FOOTER]).encode(out);
    }
}
