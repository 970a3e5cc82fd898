//! The order in which policies and queues may change. Brokers take one change at a time, and limits
//! act at once. A change is safe if each queue then risks no more than it does now, or no more than
//! it will after all changes.

mod exposure;
#[cfg(test)]
mod tests;

use self::exposure::{Declaration, Exposure};
use crate::ValidatedSubscription;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_proto::policy::Ranking;
use weir_proto::v1;

/// Policies and existing subscriptions, by their full names.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    policies: BTreeMap<String, Arc<v1::QueuePolicySpec>>,
    subscriptions: BTreeMap<String, Arc<Declaration>>,
}

/// A queue that gets a stricter limit, or loses the destination of its dead letters.
#[derive(Debug)]
pub struct Risk {
    /// Full name of the queue.
    pub queue: String,
    /// Kind and name of another object that must change first.
    pub awaited: Option<String>,
    /// Destination of the messages that the queue's lifetime or length limit removes.
    pub dead_letters: Option<v1::DeadLetterExchange>,
    /// A client has chosen that destination.
    pub is_client_route: bool,
}

/// Subscriptions that may change together, and the policies that follow them one by one.
#[derive(Debug, Default)]
pub struct Round {
    /// In any order.
    pub subscriptions: Vec<ValidatedSubscription>,
    /// In this order.
    pub policies: Vec<v1::QueuePolicy>,
}

impl Round {
    fn is_empty(&self) -> bool {
        self.subscriptions.is_empty() && self.policies.is_empty()
    }
}

/// The order of the subscriptions and policies of some manifests.
#[derive(Debug, Default)]
pub struct Schedule {
    /// Subscriptions that depend on no exchange and no policy.
    pub early: Vec<ValidatedSubscription>,
    /// What follows the exchanges. Nothing may follow a failed change.
    pub rounds: Vec<Round>,
    /// Changes that wait for each other, and must not be applied.
    pub stuck: Round,
}

/// The error for each change in [`Schedule::stuck`].
pub const NO_SAFE_ORDER: &str = "it depends on other changes that depend on it, and a queue could \
    lose messages in between; cover the queues with a policy of a higher priority meanwhile, or \
    accept the risk and apply this manifest alone";

impl Setup {
    /// Takes the objects as the brokers list them.
    pub fn new<'a>(
        policies: &[v1::QueuePolicy],
        subscriptions: impl IntoIterator<Item = &'a v1::Subscription>,
    ) -> Self {
        let mut setup = Self::default();
        for policy in policies {
            setup.set_policy(&policy.name, policy.spec.as_ref());
        }
        for v1::Subscription { name, spec, queue, .. } in subscriptions {
            let spec = spec.clone().unwrap_or_default();
            let declared = Declaration { spec, queue: queue.clone() };
            setup.subscriptions.insert(name.clone(), declared.into());
        }
        setup
    }

    /// Adds topics whose records would be the backlog of a new queue of the same name.
    #[must_use]
    pub fn with_topics<'a>(mut self, topics: impl IntoIterator<Item = &'a v1::Topic>) -> Self {
        for topic in topics {
            self.subscriptions.entry(topic.name.clone()).or_default();
        }
        self
    }

    /// Sets or deletes a policy.
    pub fn set_policy(&mut self, name: &str, spec: Option<&v1::QueuePolicySpec>) {
        match spec {
            Some(spec) => self.policies.insert(name.to_owned(), spec.clone().into()),
            None => self.policies.remove(name),
        };
    }

    /// Changes a subscription. A new one is ignored unless [its topic](Self::with_topics) is known.
    pub fn set_subscription(&mut self, name: &str, spec: &v1::SubscriptionSpec) {
        if let Some(declared) = self.subscriptions.get_mut(name).filter(|old| old.spec != *spec) {
            *declared = declared.with_spec(spec).into();
        }
    }

    /// Ranks the policies.
    pub fn ranking(&self) -> Ranking<'_> {
        Ranking::new(self.policies.iter().map(|(name, spec)| (name, &**spec)))
    }

    /// Returns the queues with this dead-letter exchange.
    pub fn users_of(&self, exchange: &str) -> BTreeSet<&String> {
        let ranking = self.ranking();
        let users = self.subscriptions.iter().filter(|(name, declared)| {
            let dead_letters = Exposure::new(name, declared, &ranking).dead_letters;
            dead_letters.is_some_and(|to| to.exchange == exchange)
        });
        users.map(|(name, _)| name).collect()
    }

    /// Returns the subscriptions that differ in `next`, or that a differing policy matches.
    fn concerned(&self, next: &Self) -> Vec<&String> {
        let all = self.policies.iter().chain(&next.policies);
        let changed = all.filter(|(name, _)| self.policies.get(*name) != next.policies.get(*name));
        let changed = Ranking::new(changed.map(|(name, spec)| (name, &**spec)));

        let concerned = self.subscriptions.iter().filter(|(name, declared)| {
            next.subscriptions[*name] != **declared
                || declared.queue.iter().any(|queue| changed.of_queue(name, queue).is_some())
        });
        concerned.map(|(name, _)| name).collect()
    }

    /// Judges the change to `next` on the way to `goal`. Both are changed copies of this setup.
    pub fn risks(&self, next: &Self, goal: &Self) -> Vec<Risk> {
        let concerned = self.concerned(next);
        if concerned.is_empty() {
            return Vec::new();
        }

        let stages = [self, next, goal].map(|setup| (setup, setup.ranking()));
        let risk = |name: &String| {
            let [before, after, last] = stages
                .each_ref()
                .map(|(setup, ranking)| Exposure::new(name, &setup.subscriptions[name], ranking));
            if !after.exceeds(&before) {
                return None;
            }

            let is_pending = |name: &&str| next.policies.get(*name) != goal.policies.get(*name);
            let awaited = match last.policy.into_iter().chain(after.policy).find(is_pending) {
                Some(policy) => format!("QueuePolicy {policy}"),
                None => format!("Subscription {name}"),
            };
            let Declaration { spec, queue } = &*next.subscriptions[name];
            Some(Risk {
                queue: name.clone(),
                awaited: after.exceeds(&last).then_some(awaited),
                dead_letters: after.dead_letters.clone().filter(|_| after.is_bounded()),
                is_client_route: spec.queue.is_none()
                    && queue.iter().any(|queue| queue.dead_letters.is_some()),
            })
        };
        concerned.into_iter().filter_map(risk).collect()
    }

    fn with(&self, subscriptions: &[ValidatedSubscription], policies: &[v1::QueuePolicy]) -> Self {
        let mut next = self.clone();
        for ValidatedSubscription { name, spec } in subscriptions {
            next.set_subscription(name, spec);
        }
        for policy in policies {
            next.set_policy(&policy.name, policy.spec.as_ref());
        }
        next
    }

    /// Makes and returns the pending changes whose risks are all accepted.
    fn advance(&mut self, pending: &mut Round, goal: &Self, accepts: fn(&Risk) -> bool) -> Round {
        let risks = self.risks(&self.with(&pending.subscriptions, &[]), goal);
        let waiting = risks.into_iter().filter(|risk| !accepts(risk));
        let waiting = BTreeSet::from_iter(waiting.map(|risk| risk.queue));
        let safe = pending.subscriptions.extract_if(.., |new| !waiting.contains(&new.name));
        let subscriptions = Vec::from_iter(safe);
        *self = self.with(&subscriptions, &[]);

        let policies = pending.policies.extract_if(.., |policy| {
            let next = self.with(&[], std::slice::from_ref(policy));
            let is_safe = self.risks(&next, goal).iter().all(accepts);
            if is_safe {
                *self = next;
            }
            is_safe
        });
        Round { subscriptions, policies: policies.collect() }
    }

    /// Orders changes. Policies keep their given order where that is safe.
    pub fn schedule(
        mut self,
        subscriptions: Vec<ValidatedSubscription>,
        mut policies: Vec<v1::QueuePolicy>,
    ) -> Schedule {
        // Dead letters may need an alternate exchange.
        let routes =
            |spec: &v1::QueuePolicySpec| spec.definition.contains_key("alternate-exchange");
        policies.sort_by_key(|policy| !policy.spec.iter().any(routes));

        let goal = self.with(&subscriptions, &policies);
        let (subscriptions, early) = subscriptions.into_iter().partition(|new| {
            let queue = goal.subscriptions.get(&new.name).filter(|found| found.queue.is_some());
            queue.is_some_and(|queue| *queue != self.subscriptions[&new.name])
                || new.spec.queue.iter().any(|queue| queue.dead_letters.is_some())
        });

        let mut pending = Round { subscriptions, policies };
        let mut rounds = Vec::new();
        loop {
            // A dead-letter queue gets its higher limit before another queue overflows into it.
            let mut round = self.advance(&mut pending, &goal, |_| false);
            if round.is_empty() {
                round = self.advance(&mut pending, &goal, |risk| risk.awaited.is_none());
            }
            if round.is_empty() {
                return Schedule { early, rounds, stuck: pending };
            }
            rounds.push(round);
        }
    }
}
