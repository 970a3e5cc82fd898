//! The keys, patterns and bounds of the policies of queues, and which policy the brokers choose.

use crate::names::{encode, namespace, short_text};
use crate::v1;
use std::cmp::Reverse;
use std::collections::HashMap;

pub use weir_limits::arguments::{
    DEFAULT_TYPE, DELIVERY_LIMIT, KNOWN as ARGUMENTS, QUORUM_DELIVERIES, TYPE, Values,
};
pub use weir_limits::policy::*;
pub use weir_pattern::regex::{PATTERN_BYTES_MAX, Pattern, Steps};

/// The keys by which a queue drops messages that no consumer has received.
pub const DROPPING_KEYS: [&str; 3] = ["message-ttl", "max-length", "max-length-bytes"];

/// Sorts the policy that wins first.
pub fn rank<'a>(name: &'a str, spec: &v1::QueuePolicySpec) -> (Reverse<i32>, &'a str) {
    (Reverse(spec.priority), name)
}

/// Returns the kind of a queue with this `x-queue-type`.
pub fn queue_target(queue_type: Option<&String>) -> Target {
    if queue_type.is_some_and(|kind| kind == "quorum") { Target::Quorum } else { Target::Classic }
}

/// A policy of a [`Ranking`].
#[derive(Clone, Copy, Debug)]
pub struct Ranked<'a> {
    /// Its full name.
    pub name: &'a str,
    /// Its spec.
    pub spec: &'a v1::QueuePolicySpec,
}

impl Ranked<'_> {
    /// Returns the full name of the exchange that a key names. That of the default exchange is empty.
    fn exchange(&self, key: &str) -> Option<String> {
        Some(match self.spec.definition.get(key)?.as_str() {
            "" => String::new(),
            name => format!("{}/{}", namespace(self.name), encode(name)),
        })
    }
}

/// The policies of each namespace, in the order of their precedence. All names are full names.
pub struct Ranking<'a>(HashMap<&'a str, Vec<(Ranked<'a>, Pattern)>>);

impl<'a> Ranking<'a> {
    /// Leaves out policies with invalid patterns, which brokers refuse.
    pub fn new(policies: impl IntoIterator<Item = (&'a String, &'a v1::QueuePolicySpec)>) -> Self {
        let mut all = Vec::from_iter(policies);
        all.sort_by_key(|&(name, spec)| rank(name, spec));

        let mut namespaces = HashMap::<_, Vec<_>>::new();
        for (name, spec) in all {
            let entry = Pattern::new(&spec.pattern).map(|pattern| (Ranked { name, spec }, pattern));
            namespaces.entry(namespace(name)).or_default().extend(entry);
        }
        Self(namespaces)
    }

    /// As [`Self::new`], for policies as the brokers list them.
    pub fn of(policies: impl IntoIterator<Item = &'a v1::QueuePolicy>) -> Self {
        Self::new(
            policies.into_iter().filter_map(|found| Some((&found.name, found.spec.as_ref()?))),
        )
    }

    /// Returns the policies that match an object. The first one applies.
    pub fn matching(&self, name: &str, target: Target) -> impl Iterator<Item = Ranked<'a>> {
        let text = short_text(name);
        let candidates = self.0.get(namespace(name)).into_iter().flatten();
        let matching = candidates.filter(move |(Ranked { spec, .. }, pattern)| {
            let keys = spec.definition.keys().map(String::as_str);
            applies(&spec.apply_to, keys, target) && pattern.is_match(&text)
        });
        matching.map(|(policy, _)| *policy)
    }

    /// Returns the policy of a queue.
    pub fn of_queue(&self, name: &str, queue: &v1::Queue) -> Option<Ranked<'a>> {
        self.matching(name, queue_target(queue.arguments.get(TYPE))).next()
    }

    /// Returns the policy of an exchange.
    pub fn of_exchange(&self, name: &str) -> Option<Ranked<'a>> {
        self.matching(name, Target::Exchange).next()
    }

    /// Returns the dead-letter exchange of a queue. Its own arguments take precedence.
    pub fn dead_letters(
        &self,
        name: &str,
        queue: Option<&v1::Queue>,
    ) -> Option<v1::DeadLetterExchange> {
        let own = queue?.dead_letters.clone();
        let Some(policy) = self.of_queue(name, queue?) else { return own };

        let (exchange, key) = own.map(|own| (own.exchange, own.key)).unzip();
        let policy_key = policy.spec.definition.get("dead-letter-routing-key");
        Some(v1::DeadLetterExchange {
            exchange: exchange.or_else(|| policy.exchange("dead-letter-exchange"))?,
            key: key.flatten().or_else(|| policy_key.cloned()),
        })
    }

    /// Returns the alternate exchange of an exchange. Its `own` one takes precedence.
    pub fn alternate(&self, name: &str, own: &str) -> Option<String> {
        match own {
            "" => self.of_exchange(name)?.exchange("alternate-exchange"),
            own => Some(own.to_owned()),
        }
    }
}
