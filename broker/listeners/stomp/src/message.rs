//! Messages as records. The headers that are properties in other protocols have their names there,
//! and all others keep their own.

use crate::codec::{Encoder, Head};
use crate::ids;
use crate::wire::{Refusal, Result};
use bytes::Bytes;

use weir_gateway::message::{self as names, RESERVED_PREFIX};
use weir_queues::activemq::{self, FAILURE_CAUSE, failure_cause};
use weir_queues::address::{Address, TOPICS};
use weir_queues::arguments::KNOWN;
use weir_records::Record;

/// Header with the publisher, which the broker checks.
const USER_ID: &str = "user-id";
/// Names in STOMP and in a record of the headers that pass unchanged.
const PROPERTIES: [(&str, &str); 7] = [
    ("amqp-message-id", names::MESSAGE_ID),
    ("correlation-id", names::CORRELATION_ID),
    ("expiration", names::EXPIRATION),
    ("timestamp", names::TIMESTAMP),
    ("type", names::TYPE),
    ("app-id", names::APP_ID),
    (USER_ID, names::USER_ID),
];
/// The headers that belong to a frame, and not to its message.
const OF_FRAME: [&str; 8] = [
    "destination",
    "content-length",
    "receipt",
    "transaction",
    "subscription",
    "ack",
    "redelivered",
    "message-id",
];
/// The headers that the listener reads, or that describe a queue.
const CONSUMED: [&str; 5] =
    ["reply-to", "durable", "auto-delete", activemq::DELAY, activemq::USER_ID];

/// Reads a header that must be a natural number.
pub(crate) fn number(head: &Head, name: &str) -> Result<Option<u64>> {
    let read = |text: &str| {
        let number = text.trim().parse().ok().filter(|number| *number < 1 << 53);
        number.ok_or_else(|| {
            Refusal::new("Invalid header", format!("{name} must be a number of 0 or more"))
        })
    };
    head.get(name).map(read).transpose()
}

/// Refuses ActiveMQ's conversions between text and the maps or objects of JMS.
pub(crate) fn check_transformation(head: &Head) -> Result {
    match head.get("transformation") {
        Some(kind) if kind.starts_with("jms-") && kind != "jms-byte" => Err(Refusal::new(
            "Invalid header",
            "transformation is not offered; send the JSON or XML as text",
        )),
        _ => Ok(()),
    }
}

/// Returns the record of a SEND, and the time of its publication in ms since the epoch, or 0.
/// `user` is its publisher.
pub(crate) fn record(
    head: &Head,
    body: Vec<u8>,
    reply_to: Option<&str>,
    user: &str,
) -> Result<(Record, u64)> {
    check_transformation(head)?;

    let now_ms = weir_records::now_ms();
    let delay_ms = number(head, "x-delay")?.or(number(head, activemq::DELAY)?).unwrap_or(0);
    let mut record =
        Record { value: Some(body.into()), timestamp_ms: now_ms as i64, ..Default::default() };
    let mut add = |name: &str, value: &str| {
        record.headers.push((name.to_owned(), Some(Bytes::copy_from_slice(value.as_bytes()))));
    };
    for (name, value) in &head.headers {
        let refuse = |why| Err(Refusal::new("Invalid header", format!("{name} {why}")));
        match name.as_str() {
            USER_ID if value != user => {
                let text = format!("{USER_ID} must be {user}, as in the login");
                return Err(Refusal::new("precondition_failed", text));
            }
            "amq-msg-type" => {
                if value == "text" && head.get(names::CONTENT_TYPE).is_none() {
                    add(names::CONTENT_TYPE, "text/plain");
                }
            }
            "persistent" => add(names::DELIVERY_MODE, if value == "true" { "2" } else { "1" }),
            "priority" => {
                add(names::PRIORITY, &number(head, name)?.unwrap_or(0).min(9).to_string())
            }
            names::KEY | "JMSXGroupID" => record.key = Some(value.clone().into()),
            name if name.starts_with(RESERVED_PREFIX) => return refuse("has a reserved prefix"),
            "expires" => {}
            name if OF_FRAME.contains(&name) || CONSUMED.contains(&name) => {}
            name if KNOWN.iter().any(|(argument, _)| *argument == name) => {}
            name => add(
                PROPERTIES.iter().find(|(own, _)| *own == name).map_or(name, |(_, stored)| stored),
                value,
            ),
        }
    }
    if head.get("amqp-message-id").is_none() {
        add(names::MESSAGE_ID, &ids::generated());
    }
    reply_to.into_iter().for_each(|address| add(names::REPLY_TO, address));
    let ends = [
        number(head, "expiration")?.map(|ms| now_ms + delay_ms + names::lifetime_ms(ms)),
        number(head, "expires")?.filter(|ms| *ms > 0),
    ];
    ends.into_iter()
        .flatten()
        .min()
        .into_iter()
        .for_each(|ms| add(names::EXPIRES_MS, &ms.to_string()));
    activemq::check_properties(&record).map_err(|why| Refusal::new("Invalid header", why))?;
    Ok((record, if delay_ms > 0 { now_ms + delay_ms } else { 0 }))
}

pub(crate) fn text<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    str::from_utf8(record.header(name)?).ok()
}

/// The destination to which a record was published; `None` for its queue.
pub(crate) fn origin(record: &Record) -> Option<String> {
    let key = text(record, names::ROUTING_KEY).unwrap_or_default();
    match text(record, names::EXCHANGE).filter(|name| !name.is_empty())? {
        TOPICS => Some(format!("/topic/{key}")),
        exchange if key.is_empty() => Some(format!("/exchange/{exchange}")),
        exchange => Some(format!("/exchange/{exchange}/{key}")),
    }
}

/// The destination for the replies to a record. A requester of AMQP 1.0 may open its queue only
/// after its request, so a reply creates that.
fn reply_destination(record: &Record, reply_to: &str) -> String {
    if reply_to.starts_with('/') {
        return reply_to.to_owned();
    }
    let unless_altered = |text: String, meant: Address| {
        let is_read_so = Address::parse(&text).as_ref() == Some(&meant);
        (is_read_so && activemq::check_address(&text, &meant).is_ok()).then_some(text)
    };
    match Address::of_reply_to(reply_to) {
        Address::Exchange { key, .. } => {
            unless_altered(format!("/topic/{key}"), Address::topic(&key))
                .unwrap_or_else(|| format!("/exchange/{TOPICS}/{}", key.replace('%', "%25")))
        }
        Address::Queue { name, .. } => {
            let creating = Address::Queue { name: name.clone(), creates: true };
            record
                .header(names::AMQP10)
                .and_then(|_| unless_altered(format!("/queue/{name}"), creating))
                .unwrap_or_else(|| format!("/reply-queue/{name}"))
        }
    }
}

/// Adds the headers of a record of any protocol. Those that are no text are left out.
pub(crate) fn write_headers(record: &Record, frame: &mut Encoder<'_>) {
    if let Some(key) = record.key.as_deref().and_then(|key| str::from_utf8(key).ok()) {
        frame.header(names::KEY, key);
    }
    if let Some(cause) = failure_cause(record) {
        frame.header(FAILURE_CAUSE, &cause);
    }
    for (name, value) in &record.headers {
        let Ok(value) = str::from_utf8(value.as_deref().unwrap_or_default()) else { continue };
        match name.as_str() {
            names::DELIVERY_MODE => {
                frame.header("persistent", if value == "2" { "true" } else { "false" })
            }
            // plain headers of other protocols, which no broker has checked or applied
            USER_ID | activemq::USER_ID | activemq::DELAY => {}
            // a client that copies the headers would give its own message this id
            names::MESSAGE_ID if value.starts_with(ids::GENERATED_PREFIX) => {}
            names::PRIORITY => frame.header("priority", value),

            names::EXPIRES_MS => frame.header("expires", value),
            names::REPLY_TO => frame.header("reply-to", &reply_destination(record, value)),
            name => match PROPERTIES.iter().find(|(_, stored)| *stored == name) {
                Some((own, _)) => frame.header(own, value),
                None if name.starts_with(RESERVED_PREFIX) || OF_FRAME.contains(&name) => {}
                None => frame.header(name, value),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_destination_for_replies_names_what_its_requester_has_meant() {
        let mut record = Record::default();
        assert_eq!(reply_destination(&record, "a"), "/reply-queue/a");
        record.set_header(names::AMQP10, "");
        for (reply_to, destination) in [
            ("a", "/queue/a"),
            ("queue://a", "/queue/a"),
            ("amq.gen-a", "/reply-queue/amq.gen-a"),
            ("a%2Fb", "/reply-queue/a%2Fb"),
            ("a,b", "/reply-queue/a,b"),
            ("topic://a", "/topic/a"),
            ("topic://a%2Fb", "/exchange/amq.topic/a%252Fb"),
        ] {
            assert_eq!(reply_destination(&record, reply_to), destination);
        }
    }
}
