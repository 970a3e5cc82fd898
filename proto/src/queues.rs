//! Queues and their policies in RabbitMQ's terms, and the specs that they stand for. Brokers, the
//! operator and the command line share these rules.

use crate::v1;
use std::collections::BTreeMap;
use weir_limits::arguments::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_KEY, DEFAULT_TYPE, DELIVERY_LIMIT, KNOWN, QUORUM_DELIVERIES,
    TYPE, Values, ineffective, is_quorum, lifetime_ms,
};
use weir_limits::{
    BACKLOG_BYTES, BACKLOG_MESSAGES, CONSUMER_TIMEOUT, DELIVERIES, EXPIRE_AFTER, Limit,
    MESSAGE_TTL, QUEUE_BATCH_BYTES,
};
use weir_pattern::regex::Pattern;
use weir_pattern::syntax::{check_object, encode, full_name_in, namespace};

/// Limit of the exchanges, queues and bindings in one `DeclareDefinitions`.
pub const DEFINITIONS_MAX: usize = 500;
/// That limit with `validate_only`. It exceeds the bindings that a cluster may have.
pub const CHECKED_DEFINITIONS_MAX: usize = 200_000;
/// Limit of the queues among those definitions. A queue takes far more memory than its request.
pub const CHECKED_QUEUES_MAX: usize = 50_000;
/// Duration of a lease for consumers of other protocols, ms.
const ACK_DEADLINE_MS: u64 = 30 * 60_000;

impl From<v1::QueuePolicy> for v1::ApplyQueuePolicyRequest {
    fn from(policy: v1::QueuePolicy) -> Self {
        Self { policy: Some(policy), ..Default::default() }
    }
}

/// The exchanges that exist in every namespace.
pub const PREDEFINED: [(&str, v1::ExchangeType); 5] = [
    ("amq.direct", v1::ExchangeType::Direct),
    ("amq.fanout", v1::ExchangeType::Fanout),
    ("amq.topic", v1::ExchangeType::Topic),
    ("amq.headers", v1::ExchangeType::Headers),
    ("amq.match", v1::ExchangeType::Headers),
];

/// Returns the spec of the predefined exchange with a full name.
pub fn predefined(name: &str) -> Option<v1::ExchangeSpec> {
    let (_, short) = name.split_once('/')?;
    let (_, kind) = PREDEFINED.into_iter().find(|(known, _)| *known == short)?;
    Some(v1::ExchangeSpec { r#type: kind.into(), ..Default::default() })
}

/// Checks the pattern, the keys and the values of a policy.
pub fn check_policy(spec: &v1::QueuePolicySpec) -> Result<(), String> {
    Pattern::new(&spec.pattern)?;
    let sorted = BTreeMap::from_iter(&spec.definition).into_iter();
    weir_limits::policy::check_definition(&spec.apply_to, sorted, |text| {
        check_object(&encode(text))
    })
}

/// Checks the flags and arguments of a queue, and returns them as they are stored.
pub fn arguments(
    given: impl IntoIterator<Item = (String, String)>,
) -> Result<BTreeMap<String, String>, String> {
    let defaults = [("durable", "true"), ("auto_delete", "false"), (TYPE, "classic")];
    let mut texts = BTreeMap::from(defaults.map(|(name, text)| (name.to_owned(), text.to_owned())));

    let flags = ["durable", "auto_delete", DEFAULT_TYPE].map(|name| (name, Values::Bool));
    for (name, text) in given {
        let known = flags.into_iter().chain(KNOWN).find(|(known, _)| *known == name);
        let (_, values) =
            known.ok_or_else(|| format!("the argument '{name:.60}' is not supported"))?;
        let text = values.check_text(&name, &text)?;
        texts.insert(name, text);
    }

    if let Some((name, needed)) = ineffective(&texts) {
        return Err(format!("{name} has no effect without {needed}"));
    }
    if is_quorum(&texts) && (texts["durable"] != "true" || texts["auto_delete"] == "true") {
        return Err("a quorum queue must be durable, and cannot be auto-delete".to_owned());
    }
    Ok(texts)
}

/// The topic of a queue.
pub fn topic_spec(is_durable: bool, replicas: u32) -> v1::TopicSpec {
    v1::TopicSpec {
        partitions: 1,
        replicas,
        message_bytes_max: Some(QUEUE_BATCH_BYTES),
        quorum_memory: !is_durable,
        until_acknowledged: true,
        ..Default::default()
    }
}

/// As [`spec_of_arguments`], for a manifest.
pub fn subscription_spec(
    name: &str,
    texts: &BTreeMap<String, String>,
) -> Result<v1::SubscriptionSpec, String> {
    let mut spec = spec_of_arguments(name, texts)?;

    // A policy may add a bound, at which the queue must refuse messages rather than drop them.
    if refuses_publishes(texts) {
        let messages = Some(BACKLOG_MESSAGES.max);
        spec.backlog_quota.get_or_insert(v1::BacklogQuota {
            messages,
            bytes: None,
            refuse_publish: true,
        });
    }
    Ok(spec)
}

fn refuses_publishes(texts: &BTreeMap<String, String>) -> bool {
    texts.get("x-overflow").is_some_and(|overflow| overflow == "reject-publish")
}

/// The subscription of the queue with a full name and valid arguments. A number beyond the limits of
/// subscriptions counts as the nearest one within them. Fails for an invalid name of an exchange.
pub fn spec_of_arguments(
    name: &str,
    texts: &BTreeMap<String, String>,
) -> Result<v1::SubscriptionSpec, String> {
    let text = |name: &str| texts.get(name).map(String::as_str);
    let number = |name: &str| text(name)?.parse::<u64>().ok();
    let within = |name: &str, limit: Limit| number(name).map(|n| n.clamp(limit.min, limit.max));

    let exchange = match text(DEAD_LETTER_EXCHANGE) {
        None => None,
        Some("") => Some(String::new()),
        Some(exchange) => Some(full_name_in(namespace(name), &encode(exchange))?),
    };
    let key = text(DEAD_LETTER_KEY).map(str::to_owned);
    let settings = v1::QueueSettings {
        quorum: is_quorum(texts),
        single_active_consumer: text("x-single-active-consumer") == Some("true"),
        priority_max: number("x-max-priority").filter(|max| *max > 0).map(|max| max as u32),
        dead_letters: exchange.map(|exchange| v1::DeadLetterExchange { exchange, key }),
        consumer_timeout_ms: within("x-consumer-timeout", CONSUMER_TIMEOUT),
    };

    let quota = v1::BacklogQuota {
        messages: within("x-max-length", BACKLOG_MESSAGES),
        bytes: within("x-max-length-bytes", BACKLOG_BYTES),
        refuse_publish: refuses_publishes(texts),
    };
    let deliveries_max = match text(DELIVERY_LIMIT) {
        None => Some(QUORUM_DELIVERIES),
        Some(_) => number(DELIVERY_LIMIT).map(|most| (most + 1).min(DELIVERIES.max) as u32),
    };
    Ok(v1::SubscriptionSpec {
        topic: name.into(),
        mode: v1::SubscriptionMode::Shared.into(),
        from_earliest: true,
        ack_deadline_ms: Some(ACK_DEADLINE_MS),
        deliveries_max: deliveries_max.filter(|_| settings.quorum),
        priorities: settings.priority_max.is_some(),
        message_ttl_ms: number("x-message-ttl").map(|ms| lifetime_ms(ms).min(MESSAGE_TTL.max)),
        backlog_quota: quota.messages.or(quota.bytes).map(|_| quota),
        expire_after_ms: within("x-expires", EXPIRE_AFTER),
        queue: Some(settings),
        ..Default::default()
    })
}

/// Checks that the subscription with a full name can be a queue, if its spec says so.
pub fn check_settings(name: &str, spec: &v1::SubscriptionSpec) -> Result<(), String> {
    let Some(settings) = &spec.queue else { return Ok(()) };
    let home = namespace(name);
    if spec.mode() != v1::SubscriptionMode::Shared {
        return Err("a queue needs the mode shared".to_owned());
    }
    if full_name_in(home, &spec.topic).as_deref() != Ok(name) {
        return Err("a queue must have the name of its topic".to_owned());
    }
    if settings.priority_max.is_some() && !spec.priorities {
        return Err("the highest priority of a queue has no effect without priorities".to_owned());
    }

    let Some(v1::DeadLetterExchange { exchange, key }) = &settings.dead_letters else {
        return Ok(());
    };
    if !spec.dead_letter_topic.is_empty() {
        return Err(
            "a queue has a dead-letter topic or a dead-letter exchange, not both".to_owned()
        );
    }
    if !exchange.is_empty() && namespace(&full_name_in(home, exchange)?) != home {
        return Err(format!("the dead-letter exchange must be in the namespace {home}"));
    }
    Values::Text.check_text("the dead-letter routing key", key.as_deref().unwrap_or("")).map(drop)
}

impl v1::Subscription {
    /// The spec that is in effect, with the settings of a policy.
    pub fn effective_spec(&self) -> Option<&v1::SubscriptionSpec> {
        self.policy.as_ref().map_or(&self.spec, |effect| &effect.spec).as_ref()
    }

    /// As [`Self::effective_spec`], for the properties of a queue.
    pub fn effective_queue(&self) -> Option<&v1::Queue> {
        self.policy.as_ref().map_or(&self.queue, |effect| &effect.queue).as_ref()
    }

    /// Replaces what was declared by what is in effect.
    #[must_use]
    pub fn into_effective(self) -> Self {
        Self {
            spec: self.effective_spec().cloned(),
            queue: self.effective_queue().cloned(),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_key_of_a_policy() {
        for (key, value) in [
            ("ha-mode", "all"),
            ("message-ttl", "-1"),
            ("overflow", "reject-publish-dlx"),
            ("alternate-exchange", ""),
            ("dead-letter-exchange", &"/".repeat(99)),
        ] {
            let definition = [(key.to_owned(), value.to_owned())].into();
            let spec =
                v1::QueuePolicySpec { apply_to: "all".into(), definition, ..Default::default() };
            assert!(check_policy(&spec).unwrap_err().contains(key));
        }
    }

    #[test]
    fn a_manifest_keeps_an_overflow_that_has_no_bound_yet() {
        let texts = arguments([("x-overflow".into(), "reject-publish".into())]).unwrap();
        let spec = subscription_spec("a/q", &texts).unwrap();

        assert!(spec.backlog_quota.unwrap().refuse_publish);
        assert_eq!(check_settings("a/q", &spec), Ok(()));
        assert!(check_settings("a/other", &spec).is_err());
    }
}
