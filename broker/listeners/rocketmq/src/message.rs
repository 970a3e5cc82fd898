//! Translates between RocketMQ's messages and records. The message group is the key, and user
//! properties are headers. The producer's system properties are stored in one binary header. Those
//! that other protocols and selectors understand are also headers of their own.

use crate::refusal::MqError;
use crate::time;
use crate::v2::{self, Code, Encoding, MessageType, SystemProperties};
use prost::Message as _;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use std::collections::BTreeMap;
use weir_gateway::LogRecord;
use weir_gateway::message::{
    CONTENT_ENCODING, DELIVER_AT, MESSAGE_ID, PRIORITY, ROCKETMQ, TRACEPARENT, from_text_headers,
    text_headers, text_key,
};
use weir_records::Record;

/// Header with the tag. RocketMQ's SQL filters know it by this name.
pub(crate) const TAG: &str = "TAGS";
/// Header with the keys, separated by spaces.
const KEYS: &str = "KEYS";
/// Limit of the encoded system properties, in bytes.
const SYSTEM_BYTES_MAX: usize = 16 << 10;
/// Limit of the user properties of a message, as in RocketMQ.
const PROPERTIES_MAX: usize = 128;
/// Longest message id, in bytes.
const ID_BYTES_MAX: usize = 128;

/// Returns the headers that repeat system properties.
fn derived(system: &SystemProperties) -> impl Iterator<Item = (&'static str, String)> {
    let headers = [
        (MESSAGE_ID, Some(system.message_id.clone())),
        (TAG, system.tag.clone()),
        (KEYS, Some(system.keys.join(" "))),
        (TRACEPARENT, system.trace_context.clone()),
        (PRIORITY, system.priority.map(|priority| priority.clamp(0, 9).to_string())),
        (DELIVER_AT, system.delivery_timestamp.map(|at| time::ms_of(at).to_string())),
        (CONTENT_ENCODING, (system.body_encoding() == Encoding::Gzip).then(|| "gzip".to_owned())),
    ];
    headers.into_iter().filter_map(|(name, value)| Some((name, value.filter(|v| !v.is_empty())?)))
}

fn check(system: &SystemProperties, user: &BTreeMap<String, String>) -> Result<(), MqError> {
    match MessageType::try_from(system.message_type) {
        Ok(MessageType::Lite) => return Err(MqError::of_lite_topics()),
        Ok(_) => {}
        Err(_) => {
            let text =
                "the message type is unknown; use NORMAL, FIFO, DELAY, PRIORITY or TRANSACTION";
            return Err(MqError::new(Code::Unsupported, text));
        }
    }
    if Encoding::try_from(system.body_encoding).is_err() {
        let text = "the encoding of the body is unknown; use IDENTITY or GZIP";
        return Err(MqError::new(Code::Unsupported, text));
    }
    if !(1..=ID_BYTES_MAX).contains(&system.message_id.len()) {
        let text = format!("a message needs an id of 1 to {ID_BYTES_MAX} bytes");
        return Err(MqError::new(Code::IllegalMessageId, text));
    }
    if system.encoded_len() > SYSTEM_BYTES_MAX || user.len() > PROPERTIES_MAX {
        let text = format!(
            "use at most {PROPERTIES_MAX} properties, and {SYSTEM_BYTES_MAX} bytes of tag and keys"
        );
        return Err(MqError::new(Code::MessagePropertiesTooLarge, text));
    }
    if let Some(name) = [TAG, KEYS, ROCKETMQ].into_iter().find(|name| user.contains_key(*name)) {
        let text = format!("the property {name} is reserved; use another name");
        return Err(MqError::new(Code::IllegalMessagePropertyKey, text));
    }
    Ok(())
}

/// Converts a message that is sent. Refuses unsupported types and properties above the limits.
pub fn to_record(message: v2::Message) -> Result<Record, MqError> {
    let v2::Message { topic: _, mut user_properties, system_properties, body } = message;
    let mut system = system_properties.unwrap_or_default();
    let key = system.message_group.take().filter(|group| !group.is_empty());
    system.body_digest = None;
    system.queue_id = 0;
    check(&system, &user_properties)?;
    // OpenTelemetry's Java agent reads the property, so it must not be taken for a copy of the field
    system.trace_context.take_if(|field| {
        field.len() <= ID_BYTES_MAX && user_properties.get(TRACEPARENT) == Some(field)
    });
    for (name, value) in derived(&system) {
        // a consumer that sends a message again copies the properties, but sets these fields anew
        if [DELIVER_AT, PRIORITY].contains(&name) || !user_properties.contains_key(name) {
            user_properties.insert(name.to_owned(), value);
        }
    }
    let mut headers = from_text_headers(user_properties);
    headers.push((ROCKETMQ.to_owned(), Some(system.encode_to_vec().into())));
    let born_ms = system.born_timestamp.map_or_else(weir_records::now_ms, time::ms_of);
    Ok(Record {
        key: key.map(Into::into),
        value: Some(body),
        headers,
        timestamp_ms: born_ms as i64,
    })
}

/// Returns the system properties of a message that was published with another protocol.
fn of_headers(headers: &BTreeMap<String, String>, has_key: bool) -> SystemProperties {
    let header = |name| headers.get(name).filter(|value| value.len() <= ID_BYTES_MAX).cloned();
    SystemProperties {
        message_id: header(MESSAGE_ID).unwrap_or_default(),
        tag: header(TAG),
        keys: header(KEYS).unwrap_or_default().split_whitespace().map(Into::into).collect(),
        priority: header(PRIORITY).and_then(|text| text.parse().ok()),
        delivery_timestamp: header(DELIVER_AT)
            .and_then(|text| text.parse::<u64>().ok().map(time::timestamp)),
        message_type: if has_key { MessageType::Fifo } else { MessageType::Normal }.into(),
        ..Default::default()
    }
}

/// Converts a stored record. `topic` is the name that the consumer has used.
pub fn of_record(topic: Option<v2::Resource>, partition: u32, stored: LogRecord) -> v2::Message {
    let LogRecord { offset, append_time_ms, record } = stored;
    let mut headers = text_headers(&record);
    let own = record.header(ROCKETMQ).filter(|bytes| bytes.len() <= SYSTEM_BYTES_MAX);
    let own = own.and_then(|bytes| SystemProperties::decode(&bytes[..]).ok());
    for (name, value) in own.iter().flat_map(derived) {
        if headers.get(name) == Some(&value) {
            headers.remove(name);
        }
    }
    let mut system = own.unwrap_or_else(|| of_headers(&headers, record.key.is_some()));
    if system.trace_context.is_none() {
        system.trace_context =
            headers.get(TRACEPARENT).filter(|t| t.len() <= ID_BYTES_MAX).cloned();
    }
    if system.message_id.is_empty() {
        system.message_id = format!("{partition}-{offset}");
    }
    // Any publisher can write that header, and no value of it may stop a consumer.
    if system.body_encoding() != Encoding::Gzip {
        system.set_body_encoding(Encoding::Identity);
    }
    let origin = headers.get("weir-dead-topic").and_then(|name| name.split_once('/'));
    let body = record.value.clone().unwrap_or_default();
    let system = SystemProperties {
        body_digest: Some(digest_of(&body)),
        born_timestamp: Some(time::timestamp(record.timestamp_ms)),
        store_timestamp: Some(time::timestamp(append_time_ms)),
        delivery_timestamp: system.delivery_timestamp.map(time::ms_of).map(time::timestamp),
        message_group: record.key.is_some().then(|| text_key(&record)),
        queue_id: partition as i32,
        queue_offset: Some(offset as i64),
        receipt_handle: None,
        delivery_attempt: None,
        dead_letter_queue: origin.map(|(_, name)| v2::DeadLetterQueue {
            topic: weir_proto::names::decode(name).into_owned(),
            message_id: system.message_id.clone(),
        }),
        ..system
    };
    v2::Message { topic, user_properties: headers, system_properties: Some(system), body }
}

/// Clients write a CRC32 in three different ways, but agree on SHA-1. It is only a checksum.
fn digest_of(body: &[u8]) -> v2::Digest {
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, body);
    let halves = sum.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let checksum = halves.map(|half| char::from(b"0123456789ABCDEF"[usize::from(half)])).collect();
    v2::Digest { r#type: v2::DigestType::Sha1.into(), checksum }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(system: SystemProperties, properties: &[(&str, &str)]) -> Result<Record, MqError> {
        let properties = properties.iter().map(|&(name, value)| (name.into(), value.into()));
        to_record(v2::Message {
            system_properties: Some(SystemProperties { message_id: "m".into(), ..system }),
            user_properties: properties.collect(),
            ..Default::default()
        })
    }

    #[test]
    fn an_unknown_type_or_encoding_is_refused() {
        for system in [
            SystemProperties { message_type: 99, ..Default::default() },
            SystemProperties { body_encoding: 99, ..Default::default() },
        ] {
            assert_eq!(sent(system, &[]).unwrap_err().code, Code::Unsupported);
        }
    }

    #[test]
    fn a_new_delay_and_priority_replace_those_in_copied_properties() {
        let system = SystemProperties {
            delivery_timestamp: Some(time::timestamp(1_900_000_000_000u64)),
            priority: Some(3),
            ..Default::default()
        };
        let record = sent(system, &[(DELIVER_AT, "1700000000000"), (PRIORITY, "9")]).unwrap();
        assert_eq!(record.header(DELIVER_AT).unwrap(), "1900000000000");
        assert_eq!(record.header(PRIORITY).unwrap(), "3");
    }
}
