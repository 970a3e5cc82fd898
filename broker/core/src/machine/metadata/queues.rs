//! Commands about queues. A queue is a topic of one partition with a subscription of the same name,
//! which a client of a queue protocol has created.

use super::check::check;
use super::command::{
    Answer, ApplySubscription, ApplyTopic, CommandKind, DeclareQueue, DeleteQueue, MetadataError,
    Placement, invalid,
};
use super::state::{BoundBy, MetadataState, Queue, Start, Subscription, SubscriptionSpec};
use crate::pattern::name::short_text;
use weir_limits::arguments::{
    DEAD_LETTER_EXCHANGE, DEAD_LETTER_KEY, DEFAULT_TYPE, DELIVERY_LIMIT, QUORUM_DELIVERIES, TYPE,
};

impl DeclareQueue {
    /// The commands for its two parts.
    pub fn parts(&self) -> (ApplyTopic, ApplySubscription) {
        let name = self.name.clone();
        let topic = ApplyTopic {
            name: name.clone(),
            spec: self.topic.clone(),
            placements: vec![Placement { brokers: self.brokers.clone() }],
            ..Default::default()
        };
        (topic, ApplySubscription { name, spec: self.subscription.clone(), ..Default::default() })
    }

    fn is_one_queue(&self) -> bool {
        let is_to_it = |to_exchange: bool, name: &String| !to_exchange && *name == self.name;
        self.topic.partitions == 1
            && self.topic.schedule_for.is_empty()
            && self.subscription.topic == self.name
            && self.subscription.start() == Start::Earliest
            && !self.subscription.outlives_topic
            && (self.queue.owner.is_none() || self.topic.memory)
            && self.binding.iter().all(|first| is_to_it(first.to_exchange, &first.destination))
    }
}

impl SubscriptionSpec {
    /// The queue that the spec declares, with the arguments that a client would give it.
    pub(super) fn to_queue(&self) -> Option<Queue> {
        let settings = self.queue.as_deref()?;
        let quota = self.backlog_quota.unwrap_or_default();
        let dead_letters = settings.dead_letters.as_ref();
        let has_limit = settings.quorum && self.deliveries_max != QUORUM_DELIVERIES;

        let number = |value: u64| (value > 0).then(|| value.to_string());
        let flag = |is_set: bool| is_set.then(|| "true".to_owned());
        let arguments = [
            ("durable", flag(true)),
            ("auto_delete", Some("false".to_owned())),
            (TYPE, Some(if settings.quorum { "quorum" } else { "classic" }.to_owned())),
            (DEFAULT_TYPE, flag(settings.quorum)),
            ("x-message-ttl", number(self.message_ttl_ms)),
            ("x-expires", number(self.expire_after_ms)),
            ("x-max-length", number(quota.messages)),
            ("x-max-length-bytes", number(quota.bytes)),
            ("x-overflow", quota.refuse_publish.then(|| "reject-publish".to_owned())),
            (DEAD_LETTER_EXCHANGE, dead_letters.map(|to| short_text(&to.exchange).into_owned())),
            (DEAD_LETTER_KEY, dead_letters.and_then(|to| to.key.clone())),
            ("x-max-priority", number(settings.priority_max.into())),
            ("x-single-active-consumer", flag(settings.single_active_consumer)),
            (DELIVERY_LIMIT, has_limit.then(|| (i64::from(self.deliveries_max) - 1).to_string())),
            ("x-consumer-timeout", number(settings.consumer_timeout_ms)),
        ];
        let given = arguments.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?)));
        Some(settings.clone().into_queue(given.collect()))
    }
}

impl MetadataState {
    pub(super) fn declare_queue(&mut self, change: &DeclareQueue) -> Result<Answer, MetadataError> {
        let name = &change.name;
        if !change.is_one_queue() {
            return Err(invalid(format!("the parts of queue {name} do not belong together")));
        }
        let (topic, subscription) = change.parts();
        check(&CommandKind::ApplyTopic(topic.clone()))?;
        check(&CommandKind::ApplySubscription(subscription.clone()))?;
        if self.subscriptions.contains_key(name) {
            return Ok(Answer::Done);
        }
        if self.topics.contains_key(name) {
            return Err(invalid(format!(
                "{name} is a topic without a subscription of that name; create one, or choose \
                 another name"
            )));
        }
        self.atomically(|state| {
            state.apply_topic(&topic)?;
            let queue = Some(Box::new(change.queue.clone()));
            state.apply_subscription(&ApplySubscription { queue, ..subscription })?;
            state.topics[name].is_temporary = change.queue.owner.is_some();
            change
                .binding
                .iter()
                .try_for_each(|binding| state.bind(binding, BoundBy::Client).map(drop))
        })
    }

    pub(super) fn delete_queue(&mut self, change: &DeleteQueue) -> Result<Answer, MetadataError> {
        let found = self.subscriptions.get(&change.name);
        if let Some(queue) = found.filter(|queue| queue.id == change.id) {
            self.check_only_a_queue(queue)?;
            self.remove_with_dependents(&change.name);
        }
        Ok(Answer::Done)
    }

    /// Returns true for the name of a queue that [is ending](Subscription::is_ending).
    pub fn is_ending(&self, name: &str) -> bool {
        self.subscriptions.get(name).is_some_and(|queue| queue.is_ending)
    }

    /// Refuses the name of a temporary queue. It has no snapshots and no further subscriptions, so
    /// its deletion need not look for any.
    pub(super) fn check_not_temporary(&self, name: &str) -> Result<(), MetadataError> {
        if self.topics.get(name).is_some_and(|topic| topic.is_temporary) {
            return Err(invalid(format!(
                "{name} is a temporary queue, which belongs to a connection; use another name, or \
                 delete its topic"
            )));
        }
        Ok(())
    }

    /// Refuses a subscription whose topic must not be deleted with it.
    pub(super) fn check_only_a_queue(&self, queue: &Subscription) -> Result<(), MetadataError> {
        let name = &queue.name;
        let topic = self.topics.get(name).filter(|topic| topic.id == queue.topic_id);
        let is_unowned = !queue.is_administered() && topic.is_some_and(|t| t.owner_uid.is_empty());
        if queue.queue.is_none() || !is_unowned {
            return Err(invalid(format!(
                "{name} belongs to a resource or an administrator; a client cannot delete it"
            )));
        }
        if queue.owner().is_some() {
            return Ok(());
        }
        let is_other = |s: &&Subscription| s.id != queue.id && s.snapshot_of + s.redrive_of == 0;
        self.subscriptions.dependents(queue.topic_id).find(is_other).map_or(Ok(()), |other| {
            Err(invalid(format!("subscription {} reads queue {name}; delete it first", other.name)))
        })
    }
}
