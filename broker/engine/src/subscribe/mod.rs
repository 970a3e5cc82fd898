//! Subscriptions: each has a dispatcher in every partition led here, which consumers reach by the
//! name of the subscription.

pub mod acquirer;
pub mod activity;
pub(crate) mod adoption;
pub(crate) mod closing;
mod consumer;
pub(crate) mod consumer_counts;
pub mod dead_history;
pub mod dead_letter;
pub mod dispatcher;
mod expiry;
pub mod filter;
pub mod holders;
mod intervention;
pub mod nearby;
pub mod outlet;
pub(crate) mod positions;
pub mod rate_limit;
pub mod response;
pub mod seek;
pub mod selection;
mod supervisor;
mod votes;

pub use weir_filter::selector;

pub use consumer::{Consumer, Receives};
pub use dispatcher::{PullLease, Question, Settle, SettleRange, Settlement, Standing};
pub(crate) use positions::cursor;

use crate::auth::access::{Caller, Needs};
use crate::auth::proof::is_proven;
use crate::engine::{Engine, Found, Recreated};
use crate::error::{Error, ErrorKind};
use crate::names::check_not_internal;
use activity::PushFailure;
use dispatcher::{ConsumerCommand, Dispatcher, Resolved, Running};
use filter::Filters;
use futures::future::BoxFuture;
use rate_limit::Throttles;
use tokio::sync::mpsc;
use weir_core::delivery::Policy;
use weir_core::ids::{RaftGroupId, SubscriptionId, TopicId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::{MetadataState, Subscription};
use weir_core::pattern;
use weir_security::{Action, Resource, Session};

/// Limit of the cause of a failed push request in the status.
const PUSH_FAILURE_CHARS_MAX: usize = 300;

/// Partition of a subscription. All names are full names.
#[derive(Clone, Debug, Default)]
pub struct SubscriptionPartition {
    /// The subscription.
    pub subscription: String,
    /// Topic, if the subscription reads several topics; otherwise empty.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Expected id of the topic, to which the offsets of a request belong; 0 for any.
    pub topic_id: u64,
    /// Expected id of the subscription, which delivered the messages; 0 for any.
    pub subscription_id: u64,
}

/// A partition of a subscription that a client may consume. Listeners get it only from
/// [`Subscriptions::permit`], so that no request is passed on without a decision.
#[derive(Clone, Debug)]
pub struct Permitted(SubscriptionPartition, Caller);

impl Permitted {
    /// The names in the request.
    pub fn names(&self) -> &SubscriptionPartition {
        &self.0
    }

    /// Another partition that the subscription reads.
    pub fn at(&self, topic: String, topic_id: u64, partition: u32) -> Self {
        Self(SubscriptionPartition { topic, topic_id, partition, ..self.0.clone() }, self.1.clone())
    }

    /// The session of the request.
    pub fn session(&self) -> &Session {
        &self.1.session
    }

    /// Identity of a consumer. Equal names of different principals are different consumers.
    fn consumer(&self, name: &str) -> String {
        let principal = &self.session().principal;
        match name {
            "" => format!("a consumer without a name ({principal})"),
            name => format!("{name:?} ({principal})"),
        }
    }
}

/// Returns the name within the identity from [`Permitted::consumer`], with its escapes.
fn consumer_name<'a>(identity: &'a str, session: &Session) -> &'a str {
    let suffix = format!("\" ({})", session.principal);
    identity.strip_prefix('"').and_then(|rest| rest.strip_suffix(&suffix)).unwrap_or_default()
}

/// Subscriptions in the partitions that this broker leads.
#[derive(Clone)]
pub struct Subscriptions {
    engine: Engine,
    running: Running,
    throttles: Throttles,
    /// Compiled filters.
    pub filters: Filters,
    /// See [`Policy::ready_max`]; simulations lower it.
    ready_max: u64,
}

/// Refuses a topic that a subscription does not read.
pub(crate) fn check_reads(
    meta: &MetadataState,
    found: &Subscription,
    topic: &str,
) -> Result<(), Error> {
    if meta.topics.get(topic).is_some_and(|t| found.spec.reads(t)) {
        return Ok(());
    }
    Err(wrong_topic(found, topic))
}

fn wrong_topic(found: &Subscription, topic: &str) -> Error {
    let text = format!("{} reads {}, not {topic}", found.name, found.spec.topic);
    Error::new(ErrorKind::WrongTopic, text)
}

impl Subscriptions {
    /// Creates the state of the subscriptions of a broker.
    pub(crate) fn new(engine: Engine) -> Self {
        Self {
            engine,
            running: Running::default(),
            throttles: Throttles::default(),
            filters: Filters::default(),
            ready_max: Policy::default().ready_max,
        }
    }

    /// Returns the queue of a dispatcher; starts the dispatcher if necessary.
    async fn find_or_start(&self, of: Resolved) -> Result<mpsc::Sender<ConsumerCommand>, Error> {
        match self.running.find((of.group, of.subscription)) {
            Some(running) => Ok(running),
            None => self.start(of).await,
        }
    }

    fn start(&self, of: Resolved) -> BoxFuture<'_, Result<mpsc::Sender<ConsumerCommand>, Error>> {
        let Self { engine, running, filters, ready_max, .. } = self;
        let throttle = self.throttles.of(of.subscription);
        let meta = engine.view.metadata();
        let is_queue = meta.subscription_by_id(of.subscription).is_some_and(|s| s.queue.is_some());
        Box::pin(async move {
            if is_queue {
                closing::check_seal_is_known(engine, of.group).await?;
            }
            Dispatcher::start(engine, running, filters, throttle, of, *ready_max).await
        })
    }

    /// Records the outcome of a push request for the status: why it has failed, or `None`.
    pub fn report_push(&self, group: RaftGroupId, of: SubscriptionId, failure: Option<&str>) {
        let at_ms = self.engine.view.stamp_ms();
        self.engine.activities.update((group, of), |activity| match failure {
            Some(why) => {
                let why = why.chars().take(PUSH_FAILURE_CHARS_MAX).collect();
                activity.push_failure = Some(PushFailure { why, at_ms, persists: true });
            }
            None => activity.push_failure.iter_mut().for_each(|last| last.persists = false),
        });
    }

    /// Decides whether the session may consume a subscription.
    pub fn permit(
        &self,
        session: &Session,
        place: SubscriptionPartition,
    ) -> Result<Permitted, Error> {
        let mut caller = Caller { session: session.clone(), generation: 0 };
        self.engine.access.confirm(&mut caller, &place.subscription)?;
        Ok(Permitted(place, caller))
    }

    /// Refuses a topic for which a subscription lacks a grant. This precedes the lookup of the
    /// topic, whose error would reveal whether it exists.
    fn check_topic(
        &self,
        session: &Session,
        meta: &Metadata,
        found: &Subscription,
        topic: &str,
    ) -> Result<(), Error> {
        let access = &self.engine.access;
        if topic == found.spec.topic || pattern::matches_topic(&found.spec.topic, topic) {
            return access.authorize_subscription(Needs::of(meta, found, topic));
        }
        let is_visible = access.shows(session, Action::Describe, Resource::Topic(topic));
        if is_visible { Ok(()) } else { Err(wrong_topic(found, topic)) }
    }

    /// Finds the subscription and the partition, which must be led here.
    fn resolve(&self, place: &Permitted) -> Result<Resolved, Error> {
        let found = self.locate(place)?;
        if !self.engine.view.leads(found.group) {
            return Err(self.engine.view.not_leader(found.group));
        }
        Ok(found)
    }

    /// Returns the name of the topic with the id in `place`, if the subscription reads it.
    pub(crate) fn topic_with_id(&self, place: &SubscriptionPartition) -> Option<String> {
        let meta = self.engine.view.metadata();
        let reader = meta.subscriptions.get(&place.subscription)?;
        let topic = meta.topic(TopicId(place.topic_id))?;
        reader.spec.reads(topic).then(|| topic.name.clone())
    }

    /// Finds the subscription and the partition, wherever that is led.
    pub(crate) fn locate(&self, Permitted(place, caller): &Permitted) -> Result<Resolved, Error> {
        let SubscriptionPartition { subscription, topic, partition, topic_id, subscription_id } =
            place;
        let meta = self.engine.view.recent_metadata()?;
        let found = self.find(&meta, subscription)?;
        let name = found.name.clone();
        if found.owner().is_some()
            && !is_proven(&caller.session, Action::Consume, Resource::Subscription(&name))
        {
            let text = format!("{name} is a temporary queue, which only its connection can use");
            return Err(Error::new(ErrorKind::Locked, text));
        }
        if pattern::share::group_of(&name).is_some() && caller.generation != 0 {
            // The consumer may have been permitted before the subscription existed.
            let topic = Resource::Topic(&found.spec.topic);
            self.engine.access.check(&caller.session, Action::Read, topic)?;
        }
        let rule = "the new one has its own position and redelivers messages of the earlier one";
        Recreated { kind: ErrorKind::SubscriptionRecreated, noun: "subscription", rule }.check(
            &name,
            found.id,
            *subscription_id,
        )?;
        let topic = match topic.as_str() {
            "" if pattern::is_pattern(&found.spec.topic) => {
                let text = format!("{name} reads all topics of {}; set topic", found.spec.topic);
                return Err(Error::new(ErrorKind::WrongTopic, text));
            }
            "" => found.spec.topic.clone(),
            topic => {
                check_not_internal(topic)?;
                topic.to_owned()
            }
        };
        self.check_topic(&caller.session, &meta, found, &topic)?;
        let Found { group, topic, .. } =
            self.engine.find_partition(&topic, *partition)?.of_topic(*topic_id)?;
        check_reads(&meta, found, &topic)?;
        Ok(Resolved {
            name,
            topic,
            group,
            subscription: SubscriptionId(found.id),
            spec: found.spec.clone(),
        })
    }

    /// Finds a subscription that clients may read; of internal ones only positions of redrives.
    fn find<'a>(&self, meta: &'a MetadataState, name: &str) -> Result<&'a Subscription, Error> {
        let missing = || {
            let has_expired = meta.expired.contains_key(name);
            let why = if has_expired { "; it has expired because it was not used" } else { "" };
            self.engine.not_found(
                ErrorKind::UnknownSubscription,
                format!("subscription {name} does not exist{why}"),
            )
        };
        let found = meta.subscriptions.get(name);
        if found.is_none_or(|s| s.redrive_of == 0) {
            check_not_internal(name)?;
        }
        found.ok_or_else(missing)
    }

    /// Returns the partitions that a subscription reads, wherever they are led, if the session may
    /// take an action on it. `topic` and `partition` select some of them.
    pub fn partitions(
        &self,
        session: &Session,
        action: Action,
        subscription: &str,
        topic: Option<&str>,
        partition: Option<u32>,
    ) -> Result<Vec<SubscriptionPartition>, Error> {
        self.engine.authorize_ahead(session, action, Resource::Subscription(subscription))?;
        let meta = self.engine.view.metadata();
        let found = self.find(&meta, subscription)?;
        let only = Some(found.spec.topic.as_str()).filter(|topic| !pattern::is_pattern(topic));
        if let Some(topic) = topic.or(only) {
            check_not_internal(topic)?;
            self.check_topic(session, &meta, found, topic)?;
            self.engine.find_partition(topic, partition.unwrap_or(0))?;
            check_reads(&meta, found, topic)?;
        }
        let access = &self.engine.access;
        let allowed = || meta.topics_of(&found.spec).filter(|t| access.may_read(&meta, found, t));
        if allowed().next().is_none() {
            access.authorize_subscription(Needs::of(&meta, found, &found.spec.topic))?;
        }
        let mut places = Vec::new();
        for read in allowed().filter(|read| topic.is_none_or(|named| read.name == named)) {
            let numbers =
                (0..read.groups.len() as u32).filter(|n| partition.is_none_or(|p| p == *n));
            places.extend(numbers.map(|partition| SubscriptionPartition {
                subscription: found.name.clone(),
                topic: read.name.clone(),
                partition,
                topic_id: read.id,
                subscription_id: found.id,
            }));
        }
        Ok(places)
    }
}

#[cfg(test)]
mod tests;
