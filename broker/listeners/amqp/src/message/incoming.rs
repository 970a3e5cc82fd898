//! From the method and the properties of a publish to a record.

use super::values::{integer, text_of, type_name};
use super::{KEY, PROPERTY, REPLY_QUEUE, RESERVED_PREFIX, inbox_of, usual_type};
use crate::client::text;
use crate::codec::{Properties, Short, Table, Value};
use crate::errors::{Result, refuse};
use bytes::Bytes;
use std::ops::Range;
use weir_engine::model::routed_headers;
use weir_engine::subscribe::dead_history::{BCC, CC, join_keys};
use weir_gateway::message as names;
use weir_records::Record;

/// Longest lifetime, ms: ten years.
const LIFETIME_MS_MAX: i64 = 315_360_000_000;

/// Limit of the keys in `CC` and `BCC`.
const COPIES_MAX: usize = 256;
const PRIORITY_MAX: u8 = 9;
const DIGITS: &[u8; 10] = b"0123456789";

/// A message that a client publishes.
#[derive(Default)]
pub(crate) struct Incoming {
    pub(crate) exchange: String,
    pub(crate) key: String,
    /// The further routing keys of `CC` and `BCC`.
    pub(crate) copies: Vec<String>,
    /// What `x-delay` asks for.
    pub(crate) delay_ms: u64,
    pub(crate) record: Record,
    /// The headers of the record that are entries of the table.
    entries: Range<usize>,
    lifetime_ms: Option<u64>,
}

/// Most numbers in properties have one digit, which needs no allocation.
fn decimal(number: u64) -> Bytes {
    match usize::try_from(number) {
        Ok(digit @ ..10) => Bytes::from_static(&DIGITS[digit..=digit]),
        _ => number.to_string().into(),
    }
}

fn expiration_ms(expiration: Short<'_>) -> Result<u64> {
    let text = String::from_utf8_lossy(expiration.bytes());
    let why = match text.parse() {
        Ok(ms @ 0..=LIFETIME_MS_MAX) => return Ok(ms.unsigned_abs()),
        Ok(ms @ ..0) => format!("{{value_negative,{ms}}}"),
        Ok(ms) => format!("{{value_too_large,{ms}}}"),
        Err(_) => "no_integer".into(),
    };
    refuse(format!("invalid expiration '{text}': {why}"))
}

impl Incoming {
    pub(crate) fn new(exchange: &str, key: &str) -> Self {
        Self { exchange: exchange.into(), key: key.into(), ..Self::default() }
    }

    fn add(&mut self, name: &str, value: Option<Bytes>) {
        self.record.headers.extend(value.map(|value| (name.to_owned(), Some(value))));
    }

    fn add_text(&mut self, name: &str, value: Option<Short<'_>>) {
        self.add(name, value.map(|value| Bytes::copy_from_slice(value.bytes())));
    }

    /// Takes the properties. `user` is the publisher, and `inbox` that of its channel.
    pub(crate) fn describe(
        &mut self,
        properties: &Properties<'_>,
        user: &str,
        inbox: Option<&str>,
    ) -> Result {
        if let Some(claimed) = properties.user_id.filter(|id| id.bytes() != user.as_bytes()) {
            let claimed = String::from_utf8_lossy(claimed.bytes());
            return refuse(format!(
                "user_id property set to '{claimed}' but authenticated user was '{user}'"
            ));
        }
        self.lifetime_ms = properties.expiration.map(expiration_ms).transpose()?;
        self.add_text(names::CONTENT_TYPE, properties.content_type);
        self.add_text(names::CONTENT_ENCODING, properties.content_encoding);
        self.add_text(names::MESSAGE_ID, properties.message_id);
        if let Some(table) = properties.headers {
            self.add_entries(table)?;
        }
        let reply_to = match properties.reply_to.map(|name| str::from_utf8(name.bytes())) {
            Some(Ok(REPLY_QUEUE)) if inbox.is_none() => {
                return refuse("fast reply consumer does not exist");
            }
            Some(Ok(REPLY_QUEUE)) => inbox,
            Some(Ok(name)) => inbox_of(name),
            _ => None,
        };
        self.add_text(names::REPLY_TO, reply_to.map(Short::truncated).or(properties.reply_to));
        self.add_text(names::CORRELATION_ID, properties.correlation_id);
        self.add_text(names::EXPIRATION, properties.expiration);
        self.add_text(names::TYPE, properties.kind);
        self.add_text(names::USER_ID, properties.user_id);
        self.add_text(names::APP_ID, properties.app_id);
        self.add_text(names::CLUSTER_ID, properties.cluster_id);
        self.add(names::TIMESTAMP, properties.timestamp.map(decimal));
        self.add(names::DELIVERY_MODE, properties.delivery_mode.map(|mode| decimal(mode.into())));
        let priority = properties.priority;
        self.add(names::PRIORITY, priority.map(|own| decimal(own.min(PRIORITY_MAX).into())));
        self.add(
            names::AMQP_PRIORITY,
            priority.filter(|own| *own > PRIORITY_MAX).map(|own| decimal(own.into())),
        );
        // otherwise the key is the name of the topic
        if !self.exchange.is_empty() || !self.copies.is_empty() {
            self.add(names::ROUTING_KEY, Some(self.key.clone().into()));
            self.add(
                names::EXCHANGE,
                (!self.exchange.is_empty()).then(|| self.exchange.clone().into()),
            );
        }
        Ok(())
    }

    fn add_entries(&mut self, table: Table<'_>) -> Result {
        let first = self.record.headers.len();
        let mut types = vec![PROPERTY; first];
        let mut is_usual = true;
        let mut open_copies = Vec::new();
        let mut blind_copies = Vec::new();
        for (name, value) in table.entries() {
            let name = text(name)?;
            let (tag, bytes) = text_of(value);
            match name {
                "CC" => open_copies = self.add_copies(name, value)?,
                "BCC" => blind_copies = self.add_copies(name, value)?,
                "x-delay" => self.delay_ms = delay_ms(value),
                KEY => self.record.key.clone_from(&bytes),
                _ if name.starts_with(RESERVED_PREFIX) => {
                    return refuse(format!(
                        "the header {name} has the reserved prefix {RESERVED_PREFIX}"
                    ));
                }
                _ => {}
            }
            if name != "BCC" && name != KEY {
                is_usual &= tag == usual_type(name, bytes.as_deref());
                types.push(tag);
                self.record.headers.push((name.to_owned(), bytes));
            }
        }
        self.entries = first..self.record.headers.len();
        // it also tells an empty table from none
        self.add(names::TYPES, (!is_usual || self.entries.is_empty()).then(|| types.into()));
        // they also route its dead letter
        for (name, keys) in [(CC, open_copies), (BCC, blind_copies)] {
            self.add(name, (!keys.is_empty()).then(|| join_keys(&keys).into()));
        }
        Ok(())
    }

    /// Returns the keys of this header, in their order.
    fn add_copies(&mut self, name: &str, value: Value<'_>) -> Result<Vec<String>> {
        let Value::Array(keys) = value else {
            let found = type_name(value);
            return refuse(format!(
                "invalid message: {{unacceptable_type_in_header,\"{name}\",{found}}}"
            ));
        };
        let first = self.copies.len();
        for key in keys.values() {
            if let Value::Text(key) = key {
                self.copies.extend(Short::new(key).map(text).transpose()?.map(str::to_owned));
            }
            if self.copies.len() > COPIES_MAX {
                return refuse(format!("CC and BCC may have {COPIES_MAX} keys"));
            }
        }
        let added = self.copies[first..].to_vec();
        self.copies.sort();
        self.copies.dedup();
        Ok(added)
    }

    /// Adds the body. The lifetime begins after `delay_ms`.
    pub(crate) fn complete(&mut self, body: Bytes, now_ms: u64, delay_ms: u64) {
        self.record.value = Some(body);
        self.record.timestamp_ms = now_ms as i64;
        self.start_lifetime(now_ms + delay_ms);
    }

    /// Lets its lifetime, if it has one, begin at a time in ms since the epoch.
    pub(crate) fn start_lifetime(&mut self, at_ms: u64) {
        if let Some(ms) = self.lifetime_ms.map(super::lifetime_ms) {
            self.record.set_header(names::EXPIRES_MS, decimal(at_ms + ms));
        }
    }

    /// The headers by which exchanges route it.
    pub(crate) fn routed_headers(&self) -> Vec<(&str, &[u8])> {
        routed_headers(&self.record.headers, &self.record.headers[self.entries.clone()])
    }
}

/// As in RabbitMQ's plugin, what is no positive number means no delay.
fn delay_ms(value: Value<'_>) -> u64 {
    let number = match value {
        Value::Text(text) => str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        Value::F32(ms) => Some(ms as i64),
        Value::F64(ms) => Some(ms as i64),
        _ => integer(value),
    };
    number.unwrap_or(0).max(0).unsigned_abs()
}
