//! The flags and arguments of a queue, in RabbitMQ's terms, and what they mean. All protocols store
//! them alike, so that a client of one can declare the queue of another.

use std::collections::BTreeMap;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::model::{DeadLetterExchange, Queue};
use weir_engine::queues::{FoundQueue, QueueSpec};
use weir_engine::subscribe::Settlement;
use weir_gateway::message::lifetime_ms;
use weir_proto::limits::{
    BACKLOG_BYTES, BACKLOG_MESSAGES, DELIVERIES, EXPIRE_AFTER, Limit, MESSAGE_TTL,
};
use weir_proto::v1;
use weir_rpc::names::Names;

/// `classic` or `quorum`.
pub const TYPE: &str = "x-queue-type";
/// The exchange for dead letters.
pub const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
/// Their routing key.
pub const DEAD_LETTER_KEY: &str = "x-dead-letter-routing-key";
/// Failed deliveries that a quorum queue repeats.
pub const DELIVERY_LIMIT: &str = "x-delivery-limit";
/// Failed deliveries after which a quorum queue gives up, unless it has a limit.
const DELIVERY_LIMIT_DEFAULT: i64 = 20;
/// Duration of a lease for consumers of other protocols, ms.
const ACK_DEADLINE_MS: u64 = 30 * 60_000;
/// Time after which an auto-delete queue expires if the broker of its last consumer has failed, ms.
const ABANDONED_MS: u64 = 60_000;

/// The values that an argument can have.
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// A number within bounds.
    Integer {
        /// The smallest one.
        min: i64,
        /// The largest one.
        max: i64,
    },
    /// A name of at most 255 bytes.
    Text,
    /// One of some words.
    OneOf(&'static [&'static str]),
    /// `true` or `false`.
    Bool,
}

/// The value that a client has given an argument.
#[derive(Clone, Copy, Debug)]
pub enum ArgumentValue<'a> {
    /// An integer of any width.
    Integer(i64),
    /// A text, which need not be UTF-8.
    Text(&'a [u8]),
    /// `true` or `false`.
    Bool(bool),
    /// A value of any other type.
    Other,
}

/// The reason why an argument cannot have a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidValue {
    /// It has another type.
    Type,
    /// This number is below the bounds.
    TooSmall(i64),
    /// This number is above them.
    TooLarge(i64),
    /// It is not UTF-8, or is too long.
    NoName,
    /// It is none of these words.
    NoneOf(&'static [&'static str]),
}

impl Values {
    /// Checks a value, and returns the text as which it is stored.
    pub fn check(self, value: ArgumentValue<'_>) -> Result<String, InvalidValue> {
        match (self, value) {
            (Self::Integer { min, max }, ArgumentValue::Integer(number)) => match number {
                _ if number < min => Err(InvalidValue::TooSmall(number)),
                _ if number > max => Err(InvalidValue::TooLarge(number)),
                _ => Ok(number.to_string()),
            },
            (Self::Text, ArgumentValue::Text(text)) => match str::from_utf8(text) {
                Ok(text) if text.len() <= u8::MAX.into() => Ok(text.into()),
                _ => Err(InvalidValue::NoName),
            },
            (Self::OneOf(words), ArgumentValue::Text(text)) => {
                let found = words.iter().find(|word| word.as_bytes() == text);
                found.map(|word| (*word).into()).ok_or(InvalidValue::NoneOf(words))
            }
            (Self::Bool, ArgumentValue::Bool(value)) => Ok(value.to_string()),
            _ => Err(InvalidValue::Type),
        }
    }

    /// Gives a value its type, for a protocol that has only texts.
    fn parse(self, text: &str) -> ArgumentValue<'_> {
        match self {
            Self::Integer { .. } => {
                text.parse().map_or(ArgumentValue::Other, ArgumentValue::Integer)
            }
            Self::Bool => text.parse().map_or(ArgumentValue::Other, ArgumentValue::Bool),
            Self::Text | Self::OneOf(_) => ArgumentValue::Text(text.as_bytes()),
        }
    }
}

const NATURAL: Values = Values::Integer { min: 0, max: i64::MAX };
const POSITIVE: Values = Values::Integer { min: 1, max: i64::MAX };
/// The arguments that have an effect.
pub const KNOWN: [(&str, Values); 13] = [
    (TYPE, Values::OneOf(&["classic", "quorum"])),
    ("x-message-ttl", NATURAL),
    ("x-expires", POSITIVE),
    ("x-max-length", NATURAL),
    ("x-max-length-bytes", NATURAL),
    ("x-overflow", Values::OneOf(&["drop-head", "reject-publish"])),
    (DEAD_LETTER_EXCHANGE, Values::Text),
    (DEAD_LETTER_KEY, Values::Text),
    ("x-max-priority", Values::Integer { min: 0, max: 255 }),
    ("x-single-active-consumer", Values::Bool),
    ("x-queue-mode", Values::OneOf(&["default", "lazy"])),
    (DELIVERY_LIMIT, Values::Integer { min: i64::MIN, max: i64::MAX }),
    ("x-consumer-timeout", POSITIVE),
];

/// Returns the full name of a queue or an exchange. That of the default exchange is empty.
pub(crate) fn full_name(namespace: &str, name: &str) -> Result<String, Error> {
    if name.is_empty() { Ok(String::new()) } else { Names(namespace).foreign(name) }
}

/// How a message returns to a queue if its consumer has failed with it. Classic queues do not
/// count that.
pub fn requeue(queue: &FoundQueue) -> Settlement {
    match queue.declared().map(|declared| declared.arguments.get(TYPE).map(String::as_str)) {
        None => Settlement::Nack { delay_ms: None },
        Some(Some("quorum")) => Settlement::Nack { delay_ms: Some(0) },
        Some(_) => Settlement::Release,
    }
}

/// The declaration of a queue.
#[derive(Clone, Debug)]
pub struct QueueArguments {
    is_exclusive: bool,
    /// The flags, and the [known](KNOWN) arguments with valid values.
    pub texts: BTreeMap<String, String>,
}

impl QueueArguments {
    /// Declares a classic queue without arguments.
    pub fn new(is_durable: bool, auto_delete: bool, is_exclusive: bool) -> Self {
        let texts = BTreeMap::from([
            ("durable".to_owned(), (is_durable && !is_exclusive).to_string()),
            ("auto_delete".to_owned(), auto_delete.to_string()),
            (TYPE.to_owned(), "classic".to_owned()),
        ]);
        Self { is_exclusive, texts }
    }

    /// Declares a queue that belongs to its connection.
    pub fn temporary() -> Self {
        Self::new(false, false, true)
    }

    /// Adds the known arguments for which `given` has a text.
    pub fn with<'a>(mut self, given: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Error> {
        for (name, values) in KNOWN {
            let Some(text) = given(name) else { continue };
            let invalid =
                |_| Error::new(ErrorKind::InvalidSpec, format!("{name} cannot be '{text}'"));
            self.texts.insert(name.to_owned(), values.check(values.parse(text)).map_err(invalid)?);
        }
        Ok(self)
    }

    /// Returns an argument that has no effect, and what it would need.
    pub fn ineffective(&self) -> Option<(&'static str, &'static str)> {
        if self.text(DEAD_LETTER_KEY).is_some() && self.text(DEAD_LETTER_EXCHANGE).is_none() {
            Some((DEAD_LETTER_KEY, DEAD_LETTER_EXCHANGE))
        } else if self.text(DELIVERY_LIMIT).is_some() && !self.is_quorum() {
            Some((DELIVERY_LIMIT, "x-queue-type:quorum"))
        } else {
            None
        }
    }

    /// Returns true for a quorum queue.
    pub fn is_quorum(&self) -> bool {
        self.text(TYPE) == Some("quorum")
    }

    /// The value of a flag or an argument.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// Describes the queue with a full name. A number beyond the limits of subscriptions counts as
    /// the nearest one within them.
    pub fn spec(&self, name: &str) -> Result<QueueSpec, Error> {
        let namespace = weir_proto::names::namespace(name);
        let within = |name, limit: &Limit| self.number(name).map(|n| n.clamp(limit.min, limit.max));
        let is_set = |name| self.text(name) == Some("true");
        let quota = v1::BacklogQuota {
            messages: within("x-max-length", &BACKLOG_MESSAGES),
            bytes: within("x-max-length-bytes", &BACKLOG_BYTES),
            refuse_publish: self.text("x-overflow") == Some("reject-publish"),
        };
        let failures_max = self.text(DELIVERY_LIMIT).and_then(|text| text.parse().ok());
        let failures_max = u64::try_from(failures_max.unwrap_or(DELIVERY_LIMIT_DEFAULT)).ok();
        let failures_max = failures_max.filter(|_| self.is_quorum());
        let expire_after_ms = within("x-expires", &EXPIRE_AFTER);
        let waits_for_consumer =
            is_set("auto_delete") && !self.is_exclusive && expire_after_ms.is_none();
        let priority_max = self.number("x-max-priority").unwrap_or(0) as u32;
        let subscription = v1::SubscriptionSpec {
            topic: name.into(),
            mode: v1::SubscriptionMode::Shared.into(),
            from_earliest: true,
            ack_deadline_ms: Some(ACK_DEADLINE_MS),
            deliveries_max: failures_max.map(|most| (most + 1).min(DELIVERIES.max) as u32),
            priorities: priority_max > 0,
            message_ttl_ms: self
                .number("x-message-ttl")
                .map(|ms| lifetime_ms(ms).min(MESSAGE_TTL.max)),
            backlog_quota: quota.messages.or(quota.bytes).map(|_| quota),
            expire_after_ms: expire_after_ms.or(waits_for_consumer.then_some(ABANDONED_MS)),
            ..Default::default()
        };
        let exchange =
            self.text(DEAD_LETTER_EXCHANGE).map(|name| full_name(namespace, name)).transpose()?;
        let key = self.text(DEAD_LETTER_KEY).map(str::to_owned);
        Ok(QueueSpec {
            is_durable: is_set("durable"),
            is_temporary: self.is_exclusive,
            subscription: weir_rpc::declare::subscription(Some(subscription))?,
            queue: Queue {
                arguments: self.texts.clone(),
                owner: None,
                auto_delete: is_set("auto_delete"),
                waits_for_consumer,
                single_active_consumer: is_set("x-single-active-consumer"),
                priority_max,
                dead_letters: exchange.map(|exchange| DeadLetterExchange { exchange, key }),
                consumer_timeout_ms: self.number("x-consumer-timeout").unwrap_or(0),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn declare(given: &[(&str, &str)]) -> Result<QueueArguments, Error> {
        let given = BTreeMap::from_iter(given.iter().copied());
        QueueArguments::temporary().with(|name| given.get(name).copied())
    }

    #[test]
    fn a_text_is_stored_and_refused_like_the_typed_value() {
        assert_eq!(declare(&[("x-expires", "+07")]).unwrap().text("x-expires"), Some("7"));
        for invalid in
            [("x-expires", "0"), ("x-expires", "soon"), ("x-max-priority", "256"), (TYPE, "stream")]
        {
            assert!(declare(&[invalid]).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn an_argument_without_its_companion_is_named() {
        for (argument, companion) in
            [(DEAD_LETTER_KEY, (DEAD_LETTER_EXCHANGE, "")), (DELIVERY_LIMIT, (TYPE, "quorum"))]
        {
            assert_eq!(declare(&[(argument, "1")]).unwrap().ineffective().unwrap().0, argument);
            assert_eq!(declare(&[(argument, "1"), companion]).unwrap().ineffective(), None);
        }
    }
}
