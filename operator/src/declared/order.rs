//! Holds back a change that could drop messages until the resources that it depends on are applied.
//! Resources arrive and are reconciled in any order. [`weir_crds::order`] has the rule.

mod goal;

use self::goal::{Goal, Intent, version};
use crate::brokers::ClusterSnapshot;
use crate::context::Context;
use crate::declared::{Declared, Lookup, blocked, full_name};
use crate::locate::{Blocked, Located};
use crate::reason::Reason;
use crate::turns::Turn;
use kube::ResourceExt as _;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use weir_crds::Exchange;
use weir_crds::order::{Risk, Setup};
use weir_proto::names::{encode, namespace};
use weir_proto::{levels, v1};

/// Annotation that applies or deletes a resource without regard to the others.
pub const SKIP_ORDER: &str = "weir.dev/skip-order";

/// A longer wait would keep the reconciliations of other namespaces from running.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// A change that can make a queue drop messages.
#[derive(Clone, Copy)]
pub enum Step<'a> {
    /// A policy gets this spec, or is deleted.
    Policy(Option<&'a v1::QueuePolicySpec>),
    /// A subscription gets this spec.
    Subscription(&'a v1::SubscriptionSpec),
    /// An exchange is deleted.
    ExchangeDeletion,
}

fn waiting(reason: Reason, queue: &str, until: &str) -> Blocked {
    let message = format!(
        "queue {queue} could lose messages, so this waits until {until}; the annotation \
         {SKIP_ORDER} accepts the loss"
    );
    Blocked { reason, message }
}

fn awaiting(queue: &str, until: &str) -> Blocked {
    waiting(Reason::AwaitingResources, queue, until)
}

/// Checks that an object may get a spec, or be deleted without one. The caller keeps the turn until
/// the change is made.
pub(crate) async fn admit<K: Declared>(
    object: &K,
    spec: Option<&K::Spec>,
    context: &Context,
    located: &Located,
) -> Result<Option<Turn>, Blocked> {
    let Some(step) = K::step(spec) else { return Ok(None) };
    let name = &full_name(object);
    let home = namespace(name);
    if let Step::Subscription(v1::SubscriptionSpec { queue: None, .. }) = step {
        let snapshot = context.brokers.snapshot(&located.address).await.map_err(blocked)?;
        let is_it = |found: &v1::Subscription| found.name == *name && found.queue.is_some();
        if !snapshot.metadata.subscriptions.iter().any(is_it) {
            return Ok(None);
        }
    }

    let is_of_queue = matches!(step, Step::Subscription(_));
    let turn = context.turns.take(&located.address, home, is_of_queue);
    let turn = tokio::time::timeout(TURN_TIMEOUT, turn).await.map_err(|_| Blocked {
        reason: Reason::Outdated,
        message: "another change in its namespace is under way".to_owned(),
    })?;

    let snapshot = context.brokers.snapshot(&located.address).await.map_err(blocked)?;
    let queues =
        Vec::from_iter(snapshot.metadata.subscriptions.iter().filter(|found| match step {
            Step::Subscription(_) => found.name == *name,
            _ => found.queue.is_some() && namespace(&found.name) == home,
        }));
    let topic = filled_topic(&snapshot, name).filter(|_| is_of_queue);
    if (queues.is_empty() && topic.is_none()) || object.annotations().contains_key(SKIP_ORDER) {
        return Ok(Some(turn));
    }

    let mut policies = Vec::new();
    if snapshot.metadata.feature_level >= levels::SAFEGUARDS {
        policies = context.brokers.queue_policies(&located.address).await.map_err(blocked)?;
        policies.retain(|policy| namespace(&policy.name) == home);
    }

    let now = Setup::new(&policies, queues).with_topics(topic);
    Check { context, located, snapshot: &snapshot, now }.step(object, name, step).await?;
    Ok(Some(turn))
}

/// Finds a topic, unless it is known to have no records.
fn filled_topic<'a>(snapshot: &'a ClusterSnapshot, name: &str) -> Option<&'a v1::Topic> {
    let topic = snapshot.metadata.topics.iter().find(|topic| topic.name == name)?;
    let status = snapshot.statuses.get(&topic.partitions.first()?.group);
    status
        .is_none_or(|status| snapshot.has_old_figures || status.high_watermark > 0)
        .then_some(topic)
}

struct Check<'a> {
    context: &'a Context,
    located: &'a Located,
    snapshot: &'a ClusterSnapshot,
    now: Setup,
}

impl Check<'_> {
    fn lookup<'a>(&'a self, name: &'a str) -> Lookup<'a> {
        Lookup::new(&self.context.brokers, &self.located.address, self.snapshot, name)
    }

    async fn step<K: Declared>(
        &self,
        object: &K,
        name: &str,
        step: Step<'_>,
    ) -> Result<(), Blocked> {
        let mut next = self.now.clone();
        let mut users = BTreeSet::new();
        match step {
            Step::Policy(spec) => next.set_policy(name, spec),
            Step::Subscription(spec) => next.set_subscription(name, spec),
            Step::ExchangeDeletion => users = self.now.users_of(name),
        }

        let exposed = self.now.risks(&next, &next).pop().map(|risk| risk.queue);
        let Some(exposed) = exposed.as_ref().or(users.first().copied()) else { return Ok(()) };

        // The brokers do not delete the object of another resource.
        if object.meta().deletion_timestamp.is_some() {
            let found = K::find(self.lookup(name)).await.map_err(blocked)?;
            let uid = object.uid().unwrap_or_default();
            if found.is_none_or(|found| !found.owner_uid.is_empty() && found.owner_uid != uid) {
                return Ok(());
            }
        }

        let goal = Goal::read(self.context, self.located, namespace(name), &next, step).await?;
        let versions = (version(object), &goal.versions);
        let is_quiet = self.context.turns.is_quiet(&versions, Instant::now());

        if let Some(policy) = &goal.invalid_policy {
            return Err(awaiting(exposed, &format!("QueuePolicy {policy} is valid")));
        }
        if !users.is_empty()
            && let Some(queue) = users.difference(&goal.setup.users_of(name)).next()
        {
            return Err(awaiting(queue, "its QueuePolicy or Subscription has left this exchange"));
        }

        let mut routes = BTreeSet::new();
        for risk in self.now.risks(&next, &goal.setup) {
            if let Some(other) = &risk.awaited {
                return Err(awaiting(&risk.queue, &format!("the change of {other} is applied")));
            }
            if goal.invalid_subscriptions.contains(&risk.queue) {
                return Err(awaiting(&risk.queue, "its Subscription is valid"));
            }

            let Some(to) = &risk.dead_letters else { continue };
            if to.exchange.is_empty() {
                self.default_route(&risk, to)?;
            } else if routes.insert((to.exchange.clone(), risk.is_client_route)) {
                self.route(&risk, &to.exchange, &next, &goal).await?;
            }
        }

        if !is_quiet {
            return Err(awaiting(exposed, "the resources of its namespace have stopped changing"));
        }
        Ok(())
    }

    /// The default exchange passes dead letters to the queue that their key names.
    fn default_route(&self, risk: &Risk, to: &v1::DeadLetterExchange) -> Result<(), Blocked> {
        let Some(key) = to.key.as_ref().filter(|_| !risk.is_client_route) else { return Ok(()) };
        let target = format!("{}/{}", namespace(&risk.queue), encode(key));
        if self.snapshot.metadata.topics.iter().any(|topic| topic.name == target) {
            return Ok(());
        }

        let until = format!("the dead-letter queue {target} exists");
        Err(waiting(Reason::TopicNotFound, &risk.queue, &until))
    }

    /// Checks a dead-letter exchange, and the exchanges to which resources pass its messages.
    async fn route(
        &self,
        risk: &Risk,
        first: &str,
        next: &Setup,
        goal: &Goal,
    ) -> Result<(), Blocked> {
        let queue = &risk.queue;
        let rankings = [next, &goal.setup].map(Setup::ranking);
        let mut seen = BTreeSet::new();
        let mut names = vec![first.to_owned()];
        while let Some(name) = names.pop() {
            if !seen.insert(name.clone()) {
                continue;
            }

            let stored = Exchange::find(self.lookup(&name)).await.map_err(blocked)?;
            let stored = stored.and_then(|found| found.spec);
            let is_pending = match goal.exchanges.get(&name) {
                Some(Intent::Apply(wanted)) => stored.as_ref() != Some(wanted),
                Some(Intent::Invalid) => true,
                Some(Intent::Delete) | None => false,
            };
            if is_pending {
                return Err(awaiting(queue, &format!("Exchange {name} has its declared bindings")));
            }

            let Some(stored) = stored else {
                // A client that names an undeclared exchange must not hold back a whole policy.
                if name != first || risk.is_client_route {
                    continue;
                }
                let until = format!("the dead-letter exchange {name} exists");
                return Err(waiting(Reason::TopicNotFound, queue, &until));
            };

            let own = stored.spec.unwrap_or_default().alternate;
            let [alternate, wanted] = rankings.each_ref().map(|all| all.alternate(&name, &own));
            if wanted.is_some() && alternate != wanted {
                return Err(awaiting(queue, &format!("exchange {name} has its QueuePolicy")));
            }

            let onward = stored.bindings.into_iter().filter(|binding| binding.to_exchange);
            names.extend(onward.map(|binding| binding.destination).chain(alternate));
        }
        Ok(())
    }
}
