//! Predicts by which settings a queue can lose messages.

use weir_proto::policy::{DELIVERY_LIMIT, QUORUM_DELIVERIES, Ranking, TYPE, Target, queue_target};
use weir_proto::v1;

const UNLIMITED: u64 = u64::MAX;

/// A subscription without the settings of its policy.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Declaration {
    pub(super) spec: v1::SubscriptionSpec,
    pub(super) queue: Option<v1::Queue>,
}

impl Declaration {
    /// A client's declaration of the queue remains until a spec replaces it.
    pub(super) fn with_spec(&self, spec: &v1::SubscriptionSpec) -> Self {
        let queue = match &spec.queue {
            Some(settings) => {
                let kind = if settings.quorum { "quorum" } else { "classic" };
                Some(v1::Queue {
                    arguments: [(TYPE.to_owned(), kind.to_owned())].into(),
                    dead_letters: settings.dead_letters.clone(),
                    ..Default::default()
                })
            }
            None => self.queue.clone().filter(|_| self.spec.queue.is_none()),
        };
        Self { spec: spec.clone(), queue }
    }

    fn refuses_publishes(&self, of_policy: Option<&String>) -> bool {
        let argument = |name: &str| self.queue.as_ref()?.arguments.get(name);
        let refuses = |overflow: &String| overflow == "reject-publish";

        let own = argument("x-overflow").map(refuses);
        let own = match self.spec.backlog_quota {
            Some(quota) if quota.refuse_publish || own.is_some() => Some(quota.refuse_publish),
            _ => own,
        };
        let of_policy = of_policy.map(refuses);
        let is_quorum = queue_target(argument(TYPE)) == Target::Quorum;
        let chosen = if is_quorum { of_policy.or(own) } else { own.or(of_policy) };
        chosen.unwrap_or(false)
    }
}

/// The limits of a queue under its policy, and the destination of what they remove.
pub(super) struct Exposure<'a> {
    pub(super) policy: Option<&'a str>,
    /// Lifetime, messages and bytes, which remove messages without a consumer.
    bounds: [u64; 3],
    expires_ms: u64,
    deliveries: u64,
    dead_letter_topic: &'a str,
    pub(super) dead_letters: Option<v1::DeadLetterExchange>,
}

impl<'a> Exposure<'a> {
    pub(super) fn new(name: &str, declared: &'a Declaration, ranking: &Ranking<'a>) -> Self {
        let Declaration { spec, queue } = declared;
        let policy = queue.as_ref().and_then(|queue| ranking.of_queue(name, queue));
        let text = |key: &str| policy?.spec.definition.get(key);
        let number = |key: &str| text(key).map(|text| text.parse().unwrap_or(UNLIMITED));
        let lower = |own: Option<u64>, key: &str| {
            own.into_iter().chain(number(key)).min().filter(|_| !spec.paused).unwrap_or(UNLIMITED)
        };

        let quota = spec.backlog_quota.unwrap_or_default();
        let refuses = declared.refuses_publishes(text("overflow"));
        let length = |own, key: &str| if refuses { UNLIMITED } else { lower(own, key) };

        // The delivery limit of a policy replaces the default of a quorum queue.
        let deliveries = number("delivery-limit").map(|limit| limit.saturating_add(1));
        let is_default = spec.deliveries_max == Some(QUORUM_DELIVERIES)
            && !queue.iter().any(|queue| queue.arguments.contains_key(DELIVERY_LIMIT));
        let own_deliveries = spec.deliveries_max.filter(|_| !is_default || deliveries.is_none());

        let dead_letters = ranking.dead_letters(name, queue.as_ref());
        Self {
            policy: policy.map(|policy| policy.name),
            bounds: [
                lower(spec.message_ttl_ms, "message-ttl"),
                length(quota.messages, "max-length"),
                length(quota.bytes, "max-length-bytes"),
            ],
            expires_ms: match spec.queue {
                Some(_) => spec.expire_after_ms.unwrap_or(UNLIMITED),
                None => lower(spec.expire_after_ms, "expires"),
            },
            deliveries: own_deliveries
                .map_or(UNLIMITED, u64::from)
                .min(deliveries.unwrap_or(UNLIMITED)),
            dead_letter_topic: &spec.dead_letter_topic,
            dead_letters: dead_letters.filter(|_| spec.dead_letter_topic.is_empty()),
        }
    }

    pub(super) fn is_bounded(&self) -> bool {
        self.bounds != [UNLIMITED; 3]
    }

    /// Returns true if the queue can lose a message that it would not lose with `other`.
    pub(super) fn exceeds(&self, other: &Self) -> bool {
        let is_stricter = self.bounds.iter().zip(&other.bounds).any(|(own, other)| own < other)
            || self.expires_ms < other.expires_ms
            || self.deliveries < other.deliveries;

        let has_target = other.dead_letters.is_some() || !other.dead_letter_topic.is_empty();
        let is_diverted = self.dead_letters != other.dead_letters
            || self.dead_letter_topic != other.dead_letter_topic;
        is_stricter || (has_target && is_diverted)
    }
}
