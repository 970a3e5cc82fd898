//! From the sections of a message to a record.

use super::values::text_of;
use super::{REPLY_KIND, body, extra};
use crate::codec::{Encode, Item, List, Malformed, Scalar, codes, read};
use crate::errors::{Fault, INVALID_FIELD, UNAUTHORIZED};
use bytes::Bytes;
use weir_gateway::message::{self as names, PROPERTY, RESERVED_PREFIX, inbox_of};
use weir_queues::{Address, activemq};
use weir_records::Record;

/// The priority of a message that names none.
const PRIORITY_DEFAULT: u8 = 4;
/// Limit of the application properties of a message.
const PROPERTIES_MAX: usize = 1_000;
/// ActiveMQ's annotations for messages that are repeated.
const REPETITIONS: [&str; 3] =
    ["x-opt-delivery-cron", "x-opt-delivery-period", "x-opt-delivery-repeat"];

/// A message that a client sends.
pub struct Message<'a> {
    /// Its record.
    pub record: Record,
    /// Its address, for a link without one.
    pub to: Option<&'a str>,
    /// Whether JMS calls that address a topic.
    pub is_to_topic: bool,
    /// The time of its delivery, in ms since the epoch, or 0.
    pub at_ms: u64,
    /// An annotation that asks for what is not offered.
    pub unoffered: Option<&'a str>,
}

#[derive(Default)]
struct Sections<'a> {
    header: read::Header<'a>,
    annotations: Item<'a>,
    properties: read::Properties<'a>,
    application: Item<'a>,
    /// The sections of the body, which follow each other.
    body: &'a [u8],
    footer: Item<'a>,
}

fn sections(bytes: &[u8]) -> Result<Sections<'_>, Malformed> {
    let mut found = Sections::default();
    let (mut left, mut body_start, mut last) = (bytes, None, 0);
    while !left.is_empty() {
        let start = bytes.len() - left.len();
        let section;
        (section, left) = Item::decode(left)?;
        let (code, value) =
            section.described().ok_or(Malformed("a section of a message has no descriptor"))?;
        let is_repeatable = matches!(code, codes::DATA | codes::SEQUENCE);
        let is_second_body = body_start.is_some() && code != last && code != codes::FOOTER;
        if code < std::mem::replace(&mut last, code) + u64::from(!is_repeatable) || is_second_body {
            return Err(Malformed("the sections of a message are out of order"));
        }
        let is_map = value.is_map() || value.is_null();
        match code {
            codes::MESSAGE_HEADER => found.header = read::Header::from(&value.fields()),
            codes::PROPERTIES => found.properties = read::Properties::from(&value.fields()),
            codes::DELIVERY_ANNOTATIONS => {}
            codes::MESSAGE_ANNOTATIONS if is_map => found.annotations = value,
            codes::APPLICATION_PROPERTIES if is_map => found.application = value,
            codes::FOOTER if is_map => found.footer = value,
            codes::DATA if value.binary().is_none() && !value.is_null() => {
                return Err(Malformed("a data section is no binary"));
            }
            codes::DATA | codes::SEQUENCE | codes::VALUE => {
                found.body = &bytes[*body_start.get_or_insert(start)..bytes.len() - left.len()];
            }
            _ => return Err(Malformed("a message has an unknown section")),
        }
    }
    Ok(found)
}

/// Returns true for bytes that are the sections of a body, and nothing else.
pub(super) fn is_body(bytes: &[u8]) -> bool {
    sections(bytes).is_ok_and(|found| found.body.len() == bytes.len())
}

/// Returns the kind of a body, and the value of its record.
fn value_of(sections: &[u8]) -> (u8, Bytes) {
    let mut left = sections;
    let mut all = std::iter::from_fn(|| {
        let section;
        (section, left) = Item::decode(left).ok()?;
        section.described()
    })
    .peekable();
    match all.peek().map(|(code, value)| (*code, value.scalar())) {
        Some((codes::DATA, _)) => {
            let data = all.fold(Vec::new(), |mut data, (_, part)| {
                data.extend_from_slice(part.binary().unwrap_or_default());
                data
            });
            (body::DATA, data.into())
        }
        Some((codes::VALUE, Some(Scalar::String(text)))) => (body::STRING, text.to_owned().into()),
        Some((codes::VALUE, Some(Scalar::Binary(bytes)))) => {
            (body::BINARY, Bytes::copy_from_slice(bytes))
        }
        _ => (body::SECTIONS, Bytes::copy_from_slice(sections)),
    }
}

/// Converts the payload of a delivery. `user` is its publisher.
pub fn read_message<'a>(bytes: &'a [u8], user: &str) -> Result<Message<'a>, Fault> {
    let Sections { header, annotations, properties, application, body, footer } = sections(bytes)?;
    let read::Properties {
        message_id,
        user_id,
        to,
        subject,
        reply_to,
        correlation_id,
        content_type,
        content_encoding,
        absolute_expiry_time: expiry,
        creation_time,
        group_id,
        group_sequence,
        reply_to_group_id,
    } = properties;
    let claimed = text_of(user_id).1.filter(|id| !id.is_empty());
    if claimed.as_ref().is_some_and(|claimed| claimed != user.as_bytes()) {
        return Err(Fault::new(UNAUTHORIZED, format!("user-id must be {user}, as in the login")));
    }
    let now_ms = weir_records::now_ms();
    let (mut at_ms, mut delay_ms) = (None, delay_of(application)?);
    let (mut is_to_topic, mut replies_to_topic, mut unoffered) = (false, false, None);
    let is_topic = |kind: Item<'_>| matches!(kind.integer::<u8>(), Some(1 | 3));
    for (name, value) in annotations.entries() {
        match name.text().unwrap_or_default() {
            "x-opt-delivery-time" => at_ms = value.integer(),
            "x-opt-delivery-delay" => delay_ms = value.integer().or(delay_ms),
            "x-opt-jms-dest" => is_to_topic = is_topic(value),
            REPLY_KIND => replies_to_topic = is_topic(value),
            name if REPETITIONS.contains(&name) => unoffered = Some(name),
            _ => {}
        }
    }
    let at_ms = at_ms.or(delay_ms.map(|ms| now_ms.saturating_add(ms))).unwrap_or(0);

    let (kind, value) = value_of(body);
    let mut record = Record {
        key: group_id.text().map(|id| id.to_owned().into()),
        value: Some(value),
        headers: Vec::new(),
        timestamp_ms: creation_time.integer().filter(|ms| *ms > 0).unwrap_or(now_ms as i64),
    };
    let mut add = |name: &str, value: Option<Bytes>| {
        record.headers.extend(value.map(|value| (name.to_owned(), Some(value))))
    };
    add(names::CONTENT_TYPE, text_of(content_type).1);
    add(names::CONTENT_ENCODING, text_of(content_encoding).1);
    add(names::MESSAGE_ID, text_of(message_id).1);
    add(names::CORRELATION_ID, text_of(correlation_id).1);
    add(names::TYPE, text_of(subject).1);
    add(names::USER_ID, claimed);
    add("weir-group-sequence", text_of(group_sequence).1.filter(|_| group_id.text().is_some()));
    // other protocols do not read the annotation, so the address gets its kind
    let reply_topic =
        reply_to.text().filter(|name| replies_to_topic && Address::parse(name).is_none());
    let plain = || reply_to.text().map(|address| inbox_of(address).unwrap_or(address).to_owned());
    add(
        names::REPLY_TO,
        reply_topic.map(|name| format!("topic://{name}")).or_else(plain).map(Bytes::from),
    );
    add(names::DELIVERY_MODE, Some(if header.durable { "2" } else { "1" }.into()));
    let priority = header.priority.unwrap_or(PRIORITY_DEFAULT);
    add(names::PRIORITY, Some(priority.min(9).to_string().into()));
    add(names::AMQP_PRIORITY, (priority > 9).then(|| priority.to_string().into()));
    let lifetime = header
        .ttl
        .integer::<u32>()
        .filter(|ms| *ms > 0)
        .map(|ms| now_ms.max(at_ms).saturating_add(ms.into()));
    add(
        names::EXPIRES_MS,
        expiry.integer().filter(|ms| *ms > 0).or(lifetime).map(|ms: u64| ms.to_string().into()),
    );

    let unless_string = |id: Item<'a>| {
        if matches!(id.scalar(), Some(Scalar::String(_))) { Item::default() } else { id }
    };
    let (message_id, correlation_id) = (unless_string(message_id), unless_string(correlation_id));
    let mut extras: [&dyn Encode; 11] = [&(); 11];
    extras[extra::BODY] = &kind;
    extras[extra::ANNOTATIONS] = &annotations;
    extras[extra::TTL] = &header.ttl;
    extras[extra::TO] = &to;
    extras[extra::CREATION_TIME] = &creation_time;
    extras[extra::MESSAGE_ID] = &message_id;
    extras[extra::CORRELATION_ID] = &correlation_id;
    extras[extra::GROUP_SEQUENCE] = &group_sequence;
    extras[extra::REPLY_TO_GROUP] = &reply_to_group_id;
    extras[extra::FOOTER] = &footer;
    extras[extra::REPLY_TOPIC] = &reply_topic;
    let mut encoded = Vec::new();
    List(&extras).encode(&mut encoded);
    add(names::AMQP10, Some(encoded.into()));
    add_application_properties(application, &mut record)?;
    Ok(Message { record, to: to.text(), is_to_topic, at_ms, unoffered })
}

/// Reads ActiveMQ's property for a delay, which is a number or its text.
fn delay_of(application: Item<'_>) -> Result<Option<u64>, Fault> {
    let read = |text: Bytes| {
        let ms = str::from_utf8(&text).ok().and_then(|text| text.parse().ok());
        ms.ok_or_else(|| {
            Fault::new(INVALID_FIELD, format!("{} must be a number of 0 or more", activemq::DELAY))
        })
    };
    text_of(application.get(activemq::DELAY)).1.map(read).transpose()
}

fn add_application_properties(map: Item<'_>, record: &mut Record) -> Result<(), Fault> {
    let before =
        record.headers.iter().filter(|(name, _)| !name.starts_with(RESERVED_PREFIX)).count();
    let mut types = vec![PROPERTY; before];
    for (count, (name, value)) in map.entries().enumerate() {
        let (tag, value) = text_of(value);
        match name.text() {
            _ if count == PROPERTIES_MAX => {
                return Err(Fault::new(
                    INVALID_FIELD,
                    format!("a message may have {PROPERTIES_MAX} application properties"),
                ));
            }
            Some(names::KEY) => record.key = value,
            Some(activemq::DELAY | activemq::USER_ID) => {}

            Some(name) if !name.starts_with(RESERVED_PREFIX) => {
                types.push(tag);
                record.headers.push((name.to_owned(), value));
            }
            _ => {
                let text = format!(
                    "the name of an application property must be a string without the prefix {RESERVED_PREFIX}"
                );
                return Err(Fault::new(INVALID_FIELD, text));
            }
        }
    }
    if types.len() > before {
        record.headers.push((names::TYPES.to_owned(), Some(types.into())));
    }
    Ok(())
}
