//! From a record of any protocol to the frames of a message. No record makes this fail: a header
//! that does not fit its type has its usual one, and one that AMQP cannot express is left out.

use super::fit::{Oversized, shortened};
use super::values::value_of;
use super::{KEY, PROPERTY, REPLY_QUEUE, is_inbox, usual_type};
use crate::codec::{Array, Frame, Method, Payload, Properties, Short, Table, Value, write_content};
use std::str::FromStr;
use weir_engine::subscribe::dead_history::{self, Death, HISTORY, LAST_EXCHANGE};
use weir_gateway::message as names;
use weir_records::Record;

/// How a message was published.
#[derive(Clone, Copy)]
pub(crate) struct Address<'a> {
    pub(crate) exchange: Short<'a>,
    pub(crate) routing_key: Short<'a>,
}

impl<'a> Address<'a> {
    /// `queue` is the routing key of a record that has none.
    pub(crate) fn of(record: &'a Record, queue: &'a str) -> Self {
        let header = |name| Short::new(record.header(name)?);
        Self {
            exchange: header(names::EXCHANGE).unwrap_or_default(),
            routing_key: header(names::ROUTING_KEY).unwrap_or_else(|| Short::truncated(queue)),
        }
    }
}

fn number<T: FromStr>(bytes: &[u8]) -> Option<T> {
    str::from_utf8(bytes).ok()?.parse().ok()
}

fn put(table: &mut Vec<u8>, name: &str, value: Value<'_>) {
    if let Some(name) = Short::new(name.as_bytes()) {
        value.encode_as(name, table);
    }
}

/// Appends a method with its message. `failures` becomes `x-delivery-count` unless it is 0.
pub(crate) fn write_message(
    (channel, frame_max): (u16, u32),
    method: Method<'_>,
    record: &Record,
    failures: u32,
    oversized: Oversized,
    out: &mut Vec<u8>,
) {
    let mut table = Vec::new();
    let has_history = record.header(HISTORY).is_some();
    let is_replaced = |name: &str| match name {
        "x-delivery-count" => failures > 0,
        "x-death" => has_history,
        _ => {
            has_history && (name.starts_with("x-first-death-") || name.starts_with("x-last-death-"))
        }
    };

    let mut properties = reserved_properties(record);
    let mut count = 0;
    for (name, tag, value) in names::typed_headers(record) {
        count += 1;
        let usual = usual_type(name, value);

        if tag == PROPERTY && usual == PROPERTY {
            *match name {
                names::CONTENT_TYPE => &mut properties.content_type,
                names::CONTENT_ENCODING => &mut properties.content_encoding,
                _ => &mut properties.message_id,
            } = value.and_then(Short::new);
        } else if !is_replaced(name) {
            let typed = value_of(tag, value).or_else(|| value_of(usual, value));
            put(&mut table, name, typed.unwrap_or(Value::Text(value.unwrap_or_default())));
        }
    }
    if let Some(key) = &record.key {
        put(
            &mut table,
            KEY,
            value_of(usual_type(KEY, Some(key)), Some(key)).unwrap_or(Value::Void),
        );
    }
    if has_history {
        put_history(&mut table, record);
    }
    if failures > 0 {
        put(&mut table, "x-delivery-count", Value::I64(failures.into()));
    }
    let has_types = record.header(names::TYPES).is_some_and(|types| types.len() == count);
    properties.headers = (has_types || !table.is_empty()).then(|| Table::encoded(&table));

    let inbox = properties.reply_to.filter(|address| is_inbox(address.bytes()));
    let inbox = inbox.map(|address| [REPLY_QUEUE.as_bytes(), b".", address.bytes()].concat());
    properties.reply_to = inbox.as_deref().and_then(Short::new).or(properties.reply_to);
    let end = record.header(names::EXPIRES_MS).filter(|_| properties.expiration.is_none());
    let end_ms = end.and_then(|end| names::instant_ms(end));
    let left_ms = end_ms.map(|ms| ms.saturating_sub(weir_records::now_ms()).to_string());
    properties.expiration = properties.expiration.or(left_ms.as_deref().map(Short::truncated));

    let fitting =
        (oversized == Oversized::Shorten).then(|| shortened(properties, frame_max)).flatten();
    properties.headers = fitting.as_deref().map(Table::encoded).or(properties.headers);

    Frame { channel, payload: Payload::Method(method) }.encode(out);
    write_content(channel, properties, record.value.as_deref().unwrap_or_default(), frame_max, out);
}

/// The properties whose headers have the reserved prefix.
fn reserved_properties(record: &Record) -> Properties<'_> {
    let mut found = Properties::default();
    let mut high_priority = None;
    for (name, value) in &record.headers {
        let Some(value) = value.as_deref() else { continue };
        match name.as_str() {
            names::DELIVERY_MODE => found.delivery_mode = number(value),
            names::PRIORITY => found.priority = number(value),
            names::AMQP_PRIORITY => high_priority = number(value),
            names::TIMESTAMP => found.timestamp = number(value),
            names::CORRELATION_ID => found.correlation_id = Short::new(value),
            names::REPLY_TO => found.reply_to = Short::new(value),
            names::EXPIRATION => found.expiration = Short::new(value),
            names::TYPE => found.kind = Short::new(value),
            names::USER_ID => found.user_id = Short::new(value),
            names::APP_ID => found.app_id = Short::new(value),
            names::CLUSTER_ID => found.cluster_id = Short::new(value),
            _ => {}
        }
    }
    Properties { priority: high_priority.or(found.priority), ..found }
}

fn reason(death: &Death) -> Value<'_> {
    Value::Text(if death.reason == "exhausted" {
        b"delivery_limit"
    } else {
        death.reason.as_bytes()
    })
}

/// Adds RabbitMQ's headers of a dead letter.
fn put_history(table: &mut Vec<u8>, record: &Record) {
    let history = dead_history::of(record);
    let mut all = Vec::new();
    for death in &history {
        let mut keys = Vec::new();
        for key in [&death.key].into_iter().chain(&death.copies) {
            Value::Text(key.as_bytes()).encode(&mut keys);
        }
        let mut one = Vec::new();
        put(&mut one, "count", Value::I64(death.count.try_into().unwrap_or(i64::MAX)));
        put(&mut one, "reason", reason(death));
        put(&mut one, "queue", Value::Text(death.queue.as_bytes()));
        put(&mut one, "time", Value::Seconds(death.seconds));
        put(&mut one, "exchange", Value::Text(death.exchange.as_bytes()));
        put(&mut one, "routing-keys", Value::Array(Array::encoded(&keys)));
        if !death.expiration.is_empty() {
            put(&mut one, "original-expiration", Value::Text(death.expiration.as_bytes()));
        }
        Value::Table(Table::encoded(&one)).encode(&mut all);
    }
    put(table, "x-death", Value::Array(Array::encoded(&all)));
    let first = history.iter().find(|death| death.is_first);
    let last_exchange = record.header(LAST_EXCHANGE);
    for (which, death, exchange) in
        [("first", first, None), ("last", history.first(), last_exchange)]
    {
        let Some(death) = death else { continue };
        let exchange = exchange.map_or(death.exchange.as_bytes(), |name| &name[..]);
        put(table, &format!("x-{which}-death-exchange"), Value::Text(exchange));
        put(table, &format!("x-{which}-death-queue"), Value::Text(death.queue.as_bytes()));
        put(table, &format!("x-{which}-death-reason"), reason(death));
    }
}
