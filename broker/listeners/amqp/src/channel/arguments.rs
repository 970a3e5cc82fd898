//! The flags and arguments of a queue: what they mean, and whether two declarations are equal.
//! Unknown arguments are ignored.

use crate::client::Client;
use crate::codec::Value;
use crate::codec::methods::QueueDeclare;
use crate::errors::{Result, refuse};
use crate::message::{integer, lifetime_ms, type_name};
use std::collections::BTreeMap;
use weir_engine::model::{DeadLetterExchange, Queue};
use weir_engine::queues::QueueSpec;
use weir_proto::limits::{
    BACKLOG_BYTES, BACKLOG_MESSAGES, DELIVERIES, EXPIRE_AFTER, Limit, MESSAGE_TTL,
};
use weir_proto::v1;

const TYPE: &str = "x-queue-type";
const DEAD_LETTER_EXCHANGE: &str = "x-dead-letter-exchange";
const DEAD_LETTER_KEY: &str = "x-dead-letter-routing-key";
const DELIVERY_LIMIT: &str = "x-delivery-limit";
/// Failed deliveries after which a quorum queue gives up, unless it has a limit.
const DELIVERY_LIMIT_DEFAULT: i64 = 20;
/// Duration of a lease for consumers of other protocols, ms.
const ACK_DEADLINE_MS: u64 = 30 * 60_000;
/// Time after which an auto-delete queue expires if the broker of its last consumer has failed, ms.
const ABANDONED_MS: u64 = 60_000;

#[derive(Clone, Copy)]
enum Kind {
    Integer { min: i64, max: i64 },
    Text,
    OneOf(&'static [&'static str]),
    Bool,
}

const NATURAL: Kind = Kind::Integer { min: 0, max: i64::MAX };
const POSITIVE: Kind = Kind::Integer { min: 1, max: i64::MAX };
const KNOWN: [(&str, Kind); 13] = [
    (TYPE, Kind::OneOf(&["classic", "quorum"])),
    ("x-message-ttl", NATURAL),
    ("x-expires", POSITIVE),
    ("x-max-length", NATURAL),
    ("x-max-length-bytes", NATURAL),
    ("x-overflow", Kind::OneOf(&["drop-head", "reject-publish"])),
    (DEAD_LETTER_EXCHANGE, Kind::Text),
    (DEAD_LETTER_KEY, Kind::Text),
    ("x-max-priority", Kind::Integer { min: 0, max: 255 }),
    ("x-single-active-consumer", Kind::Bool),
    ("x-queue-mode", Kind::OneOf(&["default", "lazy"])),
    (DELIVERY_LIMIT, Kind::Integer { min: i64::MIN, max: i64::MAX }),
    ("x-consumer-timeout", POSITIVE),
];

impl Kind {
    /// Returns a value as text, or what is wrong with it.
    fn read(self, value: Value<'_>) -> Result<String, String> {
        match (self, value) {
            (Self::Integer { min, max }, _) => match integer(value) {
                None => Err(format!("\"expected integer, got {}\"", type_name(value))),
                Some(0) if min > 0 => Err("{value_zero,0}".into()),
                Some(number) if number < min => Err(format!("{{value_negative,{number}}}")),
                Some(number) if number > max => Err(format!("{{max_value_exceeded,{number}}}")),
                Some(number) => Ok(number.to_string()),
            },
            (Self::Text, Value::Text(text)) => match str::from_utf8(text) {
                Ok(text) if text.len() <= u8::MAX.into() => Ok(text.into()),
                _ => Err("it must be UTF-8 of at most 255 bytes".into()),
            },
            (Self::OneOf(all), Value::Text(text)) => {
                let found = all.iter().find(|one| one.as_bytes() == text);
                found
                    .map(|one| (*one).into())
                    .ok_or_else(|| format!("it must be {}", all.join(" or ")))
            }
            (Self::Bool, Value::Bool(value)) => Ok(value.to_string()),
            _ => Err(format!("{{unacceptable_type,{}}}", type_name(value))),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Integer { .. } => "signedint",
            Self::Text | Self::OneOf(_) => "longstr",
            Self::Bool => "bool",
        }
    }
}

/// Fails if a flag or an argument of a declaration differs from that of the `object`, which exists.
pub(super) fn check_equal(
    object: &str,
    (name, kind): (&str, &str),
    new: Option<&str>,
    old: Option<&str>,
) -> Result {
    let alone = |value| format!("the value '{value}' of type '{kind}'");
    let (new, old) = match (new, old) {
        (Some(new), Some(old)) if new != old => (format!("'{new}'"), format!("'{old}'")),
        (Some(new), None) => (alone(new), "none".into()),
        (None, Some(old)) => ("none".into(), alone(old)),
        _ => return Ok(()),
    };
    refuse(format!("inequivalent arg '{name}' for {object}: received {new} but current is {old}"))
}

pub(super) fn is_quorum(queue: &Queue) -> bool {
    queue.arguments.get(TYPE).is_some_and(|kind| kind == "quorum")
}

/// A checked declaration of a queue.
pub(super) struct Arguments {
    /// The queue, for errors.
    object: String,
    is_exclusive: bool,
    texts: BTreeMap<String, String>,
}

impl Arguments {
    pub(super) fn read(declare: &QueueDeclare<'_>, object: String) -> Result<Self> {
        let mut texts = BTreeMap::from([
            ("durable".to_owned(), (declare.durable && !declare.exclusive).to_string()),
            ("auto_delete".to_owned(), declare.auto_delete.to_string()),
            (TYPE.to_owned(), "classic".to_owned()),
        ]);
        let invalid = |name: &str, why: &str| format!("invalid arg '{name}' for {object}: {why}");
        for (name, kind) in KNOWN {
            let Some(value) = declare.arguments.get(name).filter(|value| *value != Value::Void)
            else {
                continue;
            };
            if matches!(kind, Kind::Text) && !matches!(value, Value::Text(_)) {
                let found = type_name(value);
                return refuse(format!("invalid type '{found}' for arg '{name}' in {object}"));
            }
            texts.insert(name.into(), kind.read(value).or_else(|why| refuse(invalid(name, &why)))?);
        }
        if texts.contains_key(DEAD_LETTER_KEY) && !texts.contains_key(DEAD_LETTER_EXCHANGE) {
            return refuse(invalid(DEAD_LETTER_KEY, "routing_key_but_no_dlx_defined"));
        }
        let is_quorum = texts[TYPE] == "quorum";
        if !is_quorum && texts.contains_key(DELIVERY_LIMIT) {
            return refuse(format!(
                "invalid arg '{DELIVERY_LIMIT}' for {object} of queue type rabbit_classic_queue"
            ));
        }
        let flags = [
            ("exclusive-owner", declare.exclusive),
            ("auto-delete", declare.auto_delete),
            ("non-durable", !declare.durable),
        ];
        if let Some((flag, _)) = flags.into_iter().find(|(_, is_set)| is_quorum && *is_set) {
            return refuse(format!("invalid property '{flag}' for {object}"));
        }
        Ok(Self { object, is_exclusive: declare.exclusive, texts })
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.texts.get(name).map(String::as_str)
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.text(name)?.parse().ok()
    }

    /// Fails unless a queue was declared in the same way.
    pub(super) fn check_equal(&self, stored: &Queue) -> Result {
        let arguments = KNOWN.iter().map(|(name, kind)| (*name, kind.name()));
        [("durable", "bool"), ("auto_delete", "bool")].into_iter().chain(arguments).try_for_each(
            |argument| {
                let old = stored.arguments.get(argument.0).map(String::as_str);
                check_equal(&self.object, argument, self.text(argument.0), old)
            },
        )
    }

    /// Describes the queue with a full name. A number beyond the limits of subscriptions counts as
    /// the nearest one within them.
    pub(super) fn spec(&self, client: &Client, name: &str) -> Result<QueueSpec> {
        let within = |name, limit: &Limit| self.number(name).map(|n| n.clamp(limit.min, limit.max));
        let is_set = |name| self.text(name) == Some("true");
        let quota = v1::BacklogQuota {
            messages: within("x-max-length", &BACKLOG_MESSAGES),
            bytes: within("x-max-length-bytes", &BACKLOG_BYTES),
            refuse_publish: self.text("x-overflow") == Some("reject-publish"),
        };
        let failures_max = self.text(DELIVERY_LIMIT).and_then(|text| text.parse().ok());
        let failures_max = u64::try_from(failures_max.unwrap_or(DELIVERY_LIMIT_DEFAULT)).ok();
        let failures_max = failures_max.filter(|_| self.text(TYPE) == Some("quorum"));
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
            self.text(DEAD_LETTER_EXCHANGE).map(|name| client.full_name(name)).transpose()?;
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
