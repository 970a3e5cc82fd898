//! Fields that are valid, but have no effect together with the other fields of their resource.

use crate::access::{AccessPolicy, StreamUser};
use crate::cleanup::CleanupPolicy;
use crate::{
    Exchange, ExchangeType, Mode, QueuePolicy, StartPosition, Subscription, Topic, duration,
};

/// The path of a field, and the words that follow "has no effect".
type Field = (&'static str, &'static str);

/// A resource whose fields may depend on each other.
pub(crate) trait Ineffective {
    /// Returns the fields that are set and have no effect.
    fn ineffective(&self) -> Vec<Field> {
        Vec::new()
    }
}

impl Ineffective for AccessPolicy {}

impl Ineffective for StreamUser {}

impl Ineffective for QueuePolicy {}

impl Ineffective for Topic {
    fn ineffective(&self) -> Vec<Field> {
        if self.spec.until_acknowledged && !self.spec.has_retention() {
            let why = "with the policy compact; set `policy: compactAndDelete`";
            return vec![("spec.untilAcknowledged", why)];
        }
        let Some(cleanup) = &self.spec.cleanup else { return Vec::new() };
        if cleanup.policy != CleanupPolicy::Delete {
            let retention = self.spec.retention.clone().unwrap_or_default();
            let why = "with compaction, which keeps all records on disk; omit it";
            return those_that_hold([
                (retention.local_time.is_some(), ("spec.retention.localTime", why)),
                (retention.local_bytes.is_some(), ("spec.retention.localBytes", why)),
            ]);
        }

        let why = "with the policy delete; set `policy: compact` or `compactAndDelete`";
        those_that_hold([
            (cleanup.min_lag.is_some(), ("spec.cleanup.minLag", why)),
            (cleanup.max_lag.is_some(), ("spec.cleanup.maxLag", why)),
            (cleanup.delete_retention.is_some(), ("spec.cleanup.deleteRetention", why)),
            (cleanup.dirty_percent.is_some(), ("spec.cleanup.dirtyPercent", why)),
        ])
    }
}

impl Ineffective for Subscription {
    fn ineffective(&self) -> Vec<Field> {
        let spec = &self.spec;
        let redelivery = spec.redelivery.clone().unwrap_or_default();
        let has_backoff = redelivery.min_backoff.is_some_and(|min| duration::millis(&min) != Ok(0));
        let rate = spec.rate.clone().unwrap_or_default();
        let concurrency = spec.push.as_ref().and_then(|push| push.concurrency);
        those_that_hold([
            (
                spec.start == StartPosition::Earliest && spec.start_time.is_some(),
                ("spec.start", "beside startTime; remove one of them"),
            ),
            (
                redelivery.max_backoff.is_some() && !has_backoff,
                ("spec.redelivery.maxBackoff", "without a minBackoff above 0s, which is doubled"),
            ),
            (
                rate.burst.is_some() && rate.messages_per_second.is_none(),
                ("spec.rate.burst", "without messagesPerSecond"),
            ),
            (
                concurrency > Some(1) && matches!(spec.mode, Mode::Exclusive | Mode::Failover),
                ("spec.push.concurrency", "in an ordered mode; set `mode: shared` or `keyShared`"),
            ),
            (
                spec.selector.as_deref().is_some_and(compares_with_word_in_double_quotes),
                ("spec.selector", "on text in double quotes, which name a header; use 'text'"),
            ),
        ])
    }
}

impl Ineffective for Exchange {
    fn ineffective(&self) -> Vec<Field> {
        let kind = self.spec.kind;
        let mut bindings = self.spec.bindings.iter();
        let has_key = bindings.clone().any(|binding| !binding.key.is_empty());
        let has_arguments = bindings.any(|binding| !binding.arguments.is_empty());
        those_that_hold([
            (
                has_key && matches!(kind, ExchangeType::Fanout | ExchangeType::Headers),
                ("spec.bindings.key", "with this type; set `type: direct` or `topic`"),
            ),
            (
                has_arguments && kind != ExchangeType::Headers,
                ("spec.bindings.arguments", "with this type; set `type: headers`"),
            ),
        ])
    }
}

/// Returns true for a selector such as `region = "eu"`. Only a name that is not a plain word needs
/// double quotes, so its author meant text.
fn compares_with_word_in_double_quotes(selector: &str) -> bool {
    let is_word = |text: &str| text.chars().all(|c| c.is_alphanumeric() || c == '_');
    let outside_texts = selector.split('\'').step_by(2);
    let mut operands = outside_texts.flat_map(|code| code.split(['=', '<', '>']).skip(1));
    operands.any(|operand| {
        let quoted = operand.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
        quoted.is_some_and(|(name, _)| is_word(name))
    })
}

fn those_that_hold(fields: impl IntoIterator<Item = (bool, Field)>) -> Vec<Field> {
    fields.into_iter().filter_map(|(holds, field)| holds.then_some(field)).collect()
}
