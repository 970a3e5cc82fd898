//! The sets of topics, subscriptions and groups that timers and scrapes visit.

use super::Metadata;
use crate::ids::{BrokerId, RaftGroupId, SubscriptionId, TopicId};
use crate::machine::metadata::state::{Assignment, Subscription, Topic};
use imbl::OrdSet;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Set {
    /// Topics that hold scheduled messages.
    Schedules,
    /// Topics that are compacted.
    Compacted,
    /// Subscriptions that name a dead-letter topic.
    DeadLettering,
    /// Temporary queues of the connections to a broker.
    OwnedBy(u64),
    /// Groups with a replica on a broker's disk.
    StoredAt(u64),
    /// Groups with a replica in its memory.
    InMemoryAt(u64),
    /// Topics with this number of replicas, if it exceeds three. It sorts after all other sets.
    WithReplicas(u32),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sets {
    /// Each id after its set.
    members: OrdSet<(Set, u64)>,
    /// Number of the topics that [are listed](Topic::is_listed).
    listed_topics: usize,
}

impl Sets {
    pub(super) fn set_topic(&mut self, topic: &Topic, is_present: bool) {
        if !topic.spec.schedule_for.is_empty() {
            self.set(Set::Schedules, topic.id, is_present);
        }
        if topic.spec.compaction().is_some() {
            self.set(Set::Compacted, topic.id, is_present);
        }
        if topic.spec.replicas > 3 {
            self.set(Set::WithReplicas(topic.spec.replicas), topic.id, is_present);
        }

        let count = usize::from(topic.is_listed());
        if is_present {
            self.listed_topics += count;
        } else {
            self.listed_topics -= count;
        }
    }

    pub(super) fn set_subscription(&mut self, subscription: &Subscription, is_present: bool) {
        if !subscription.spec.dead_letter_topic.is_empty() {
            self.set(Set::DeadLettering, subscription.id, is_present);
        }
        if let Some(owner) = subscription.owner() {
            self.set(Set::OwnedBy(owner.broker), subscription.id, is_present);
        }
    }

    pub(super) fn set_group(&mut self, id: u64, group: &Assignment, is_present: bool) {
        let set_of = if group.is_volatile { Set::InMemoryAt } else { Set::StoredAt };
        for replica in &group.replicas {
            self.set(set_of(replica.broker), id, is_present);
        }
    }

    fn set(&mut self, set: Set, id: u64, is_present: bool) {
        if is_present {
            self.members.insert((set, id));
        } else {
            self.members.remove(&(set, id));
        }
    }
}

impl Metadata {
    fn ids_in(&self, set: Set) -> impl Iterator<Item = u64> {
        let later = self.index.sets.members.range((set, 0)..);
        later.take_while(move |(found, _)| *found == set).map(|(_, id)| *id)
    }

    fn subscriptions_in(&self, set: Set) -> impl Iterator<Item = &Subscription> {
        self.ids_in(set).filter_map(|id| self.subscription_by_id(SubscriptionId(id)))
    }

    /// The topics that hold scheduled messages.
    pub fn schedules(&self) -> impl Iterator<Item = &Topic> {
        self.ids_in(Set::Schedules).filter_map(|id| self.topic(TopicId(id)))
    }

    /// Returns true if any topic is compacted.
    pub fn has_compacted_topics(&self) -> bool {
        self.ids_in(Set::Compacted).next().is_some()
    }

    /// The highest number of replicas that a topic has, but at least three.
    pub(crate) fn most_replicas(&self) -> u32 {
        match self.index.sets.members.get_max() {
            Some((Set::WithReplicas(replicas), _)) => *replicas,
            _ => 3,
        }
    }

    /// Number of the topics that [are listed](Topic::is_listed).
    pub fn listed_topic_count(&self) -> usize {
        self.index.sets.listed_topics
    }

    /// The subscriptions that name a dead-letter topic.
    pub fn with_dead_letter_topics(&self) -> impl Iterator<Item = &Subscription> {
        self.subscriptions_in(Set::DeadLettering)
    }

    /// The temporary queues that connections to a broker have declared.
    pub fn queues_owned_by(&self, broker: BrokerId) -> impl Iterator<Item = &Subscription> {
        self.subscriptions_in(Set::OwnedBy(broker.0))
    }

    /// The groups that assign a replica to a broker, including the metadata group.
    pub fn groups_at(&self, BrokerId(broker): BrokerId) -> impl Iterator<Item = RaftGroupId> {
        let stored = self.ids_in(Set::StoredAt(broker));
        stored.chain(self.ids_in(Set::InMemoryAt(broker))).map(RaftGroupId)
    }

    /// Returns true if a memory topic has a partition or its owner at a broker.
    pub fn has_memory_at(&self, broker: BrokerId) -> bool {
        let groups = self.ids_in(Set::InMemoryAt(broker.0));
        let held = groups.filter_map(|group| self.topic_of(RaftGroupId(group)));
        let owned = self.queues_owned_by(broker).filter_map(|queue| self.topics.get(&queue.name));
        held.chain(owned).any(|topic| self.is_memory_of(topic, broker))
    }
}
