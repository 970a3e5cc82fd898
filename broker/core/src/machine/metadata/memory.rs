//! The loss of a broker's memory. Its temporary queues are deleted. A declared memory topic is
//! replaced by an empty one with a new id, so that no offset is used twice.

use super::command::{Answer, LoseMemory, MetadataError, Placement};
use super::names;
use super::state::{MetadataState, Phase, Subscription, Topic};
use crate::ids::BrokerId;
use crate::machine::MachineKind;

impl MetadataState {
    /// The broker of a memory topic's partition.
    fn holder(&self, group: u64) -> Option<u64> {
        Some(self.groups.get(&group)?.replicas.first()?.broker)
    }

    /// The memory topics that have a partition or their owner at a broker.
    pub(crate) fn memory_topics_of(&self, broker: BrokerId) -> impl Iterator<Item = &Topic> {
        self.topics.values().filter(move |topic| self.is_memory_of(topic, broker))
    }

    pub(super) fn is_memory_of(&self, topic: &Topic, broker: BrokerId) -> bool {
        if !topic.spec.memory {
            return false;
        }

        let owner = self.subscriptions.get(&topic.name).and_then(Subscription::owner);
        owner.is_some_and(|owner| owner.broker == broker.0)
            || topic.groups.iter().any(|group| self.holder(*group) == Some(broker.0))
    }

    pub(super) fn lose_memory(&mut self, change: &LoseMemory) -> Result<Answer, MetadataError> {
        let is_active = |b| self.brokers.get(b).is_some_and(|b| b.phase() == Phase::Active);
        if change.successors.is_empty() || !change.successors.iter().all(is_active) {
            return Err(MetadataError::Stale);
        }
        self.replace_memory(change.broker, &change.successors);
        Ok(Answer::Done)
    }

    /// `successors` take the partitions of `broker` in turn.
    pub(super) fn replace_memory(&mut self, broker: u64, successors: &[u64]) {
        let lost = Vec::from_iter(self.memory_topics_of(BrokerId(broker)).cloned());
        let mut successors = successors.iter().copied().cycle();
        for old in lost {
            if old.is_temporary {
                self.remove_with_dependents(&old.name);
                continue;
            }
            self.remove_topic(&names::scheduled(old.id));
            let mut topic = Topic { id: self.take_id(), groups: Vec::new(), ..old.clone() };
            for group in old.groups {
                let remaining = self.holder(group).filter(|holder| *holder != broker);
                let brokers = Vec::from_iter(remaining.or_else(|| successors.next()));
                self.remove_group(group);
                self.add_partition(&mut topic, &Placement { brokers }, MachineKind::Partition);
            }
            for reader in Vec::from_iter(self.subscriptions.dependents(old.id).cloned()) {
                let moved = Subscription { topic_id: topic.id, ..reader };
                self.subscriptions.insert(moved.name.clone(), moved);
            }
            self.topics.insert(old.name, topic);
        }
    }
}
