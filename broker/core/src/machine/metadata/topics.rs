//! Commands about topics and the replicas of their partitions.

use super::command::{
    Answer, ApplyTopic, Delete, MetadataError, Placement, Reassign, Settled, check_not_internal,
    check_owner, not_found,
};
use super::names;
use super::state::{
    Assignment, MetadataState, MoveReason, Phase, ReplicaRecord, Start, Subscription,
    SubscriptionSpec, Topic, TopicSpec,
};
use crate::features::{LEVEL_ADMINISTRATION, LEVEL_ASSIGNMENTS, LEVEL_QUEUES};
use crate::machine::MachineKind;
use std::collections::BTreeMap;
use std::ops::Range;

/// Limit of the first term of a partition. The rest of Kafka's 31 bits remains for its elections.
const FIRST_TERM_MAX: u64 = 1 << 30;

impl MetadataState {
    pub(super) fn raise_first_term(&mut self, term: u64) -> Answer {
        self.first_term = self.first_term.max(term.min(FIRST_TERM_MAX));
        Answer::Done
    }

    pub(super) fn apply_topic(&mut self, change: &ApplyTopic) -> Result<Answer, MetadataError> {
        if change.spec.schedule_for.is_empty() {
            check_not_internal(&change.name)?;
        } else if self
            .topics
            .get(&change.spec.schedule_for)
            .is_none_or(|topic| !is_schedule_of(topic, change))
        {
            // The topic was deleted, re-created or changed since the decision.
            return Err(MetadataError::Stale);
        }
        let existing = self.topics.get(&change.name).cloned();
        if let Some(topic) = &existing {
            check_owner(&change.name, &topic.owner_uid, &change.owner_uid)?;
            self.check_not_temporary(&change.name)?;
            if topic.spec.memory != change.spec.memory {
                return Err(MetadataError::Invalid(format!(
                    "{} cannot change to or from the durability memory; create another topic",
                    change.name
                )));
            }
            let had = topic.spec.partitions;
            let wanted = change.spec.partitions;
            if wanted < had {
                let text =
                    format!("{} has {had} partitions; they cannot shrink to {wanted}", change.name);
                return Err(MetadataError::Invalid(text));
            }
        }
        let had = existing.as_ref().map_or(0, |t| t.groups.len());
        if had + change.placements.len() != change.spec.partitions as usize {
            return Err(MetadataError::Stale);
        }
        if !self.are_active(&change.placements) {
            return Err(MetadataError::Stale);
        }
        // A broker was drained since the decision: if the topic needs it, the drain would not end.
        if self.brokers.values().filter(|b| b.phase() == Phase::Active).count()
            < change.spec.replicas as usize
        {
            return Err(MetadataError::Stale);
        }
        let mut topic =
            existing.unwrap_or_else(|| Topic { name: change.name.clone(), ..Default::default() });
        if topic.id == 0 {
            topic.id = self.take_id();
        }
        topic.spec = change.spec.clone();
        for placement in &change.placements {
            self.add_partition(&mut topic, placement, MachineKind::Partition);
        }
        topic.generation = change.generation;
        if !change.owner_uid.is_empty() {
            topic.owner_uid = change.owner_uid.clone();
        }
        if topic.spec.schedule_for.is_empty() {
            self.follow_topic(&topic);
        } else {
            self.add_schedule_position(&topic);
        }
        self.topics.insert(change.name.clone(), topic);
        Ok(Answer::Done)
    }

    /// Returns true if all brokers of new partitions are active. A drained or lost broker may never
    /// learn of its replica, and the partition could remain without a leader.
    pub(super) fn are_active(&self, placements: &[Placement]) -> bool {
        let is_active = |b: &u64| self.brokers.get(b).is_some_and(|b| b.phase() == Phase::Active);
        placements.iter().flat_map(|p| &p.brokers).all(is_active)
    }

    pub(super) fn add_partition(
        &mut self,
        topic: &mut Topic,
        placement: &Placement,
        kind: MachineKind,
    ) {
        let group = self.take_id();
        let replica = |&broker| ReplicaRecord { id: self.take_id(), broker, learner: false };
        let replicas = placement.brokers.iter().map(replica).collect();
        let partition = topic.groups.len() as u32;
        let mut assignment =
            Assignment { topic: topic.id, partition, replicas, ..Default::default() };
        if self.feature_level() >= LEVEL_ASSIGNMENTS {
            assignment.kind = kind.stored();
        }
        assignment.first_term = self.first_term;
        assignment.is_volatile = topic.spec.memory;
        self.groups.insert(group, assignment);
        topic.groups.push(group);
    }

    /// Gives the topic for scheduled messages the replicas and the durability of its topic.
    /// Partitions are added by the next message that needs them.
    fn follow_topic(&mut self, topic: &Topic) {
        if let Some(schedule) = self.topics.get_mut(&names::scheduled(topic.id)) {
            let TopicSpec { replicas, quorum_memory, .. } = topic.spec;
            schedule.spec = TopicSpec { replicas, quorum_memory, ..schedule.spec.clone() };
        }
    }

    /// Adds the subscription that records which scheduled messages were published.
    pub(super) fn add_schedule_position(&mut self, schedule: &Topic) {
        if self.subscriptions.contains_key(&schedule.name) {
            return;
        }
        let spec = SubscriptionSpec {
            topic: schedule.name.clone(),
            start: Start::Earliest.into(),
            ..Default::default()
        };
        let id = self.take_id();
        let name = schedule.name.clone();
        let position = Subscription { id, name, spec, topic_id: schedule.id, ..Default::default() };
        self.subscriptions.insert(schedule.name.clone(), position);
    }

    pub(super) fn delete_topic(&mut self, change: &Delete) -> Result<Answer, MetadataError> {
        check_not_internal(&change.name)?;
        let topic =
            self.topics.get(&change.name).ok_or_else(|| not_found("topic", &change.name))?;
        check_owner(&change.name, &topic.owner_uid, &change.owner_uid)?;
        if change.release {
            let released = Topic { owner_uid: String::new(), ..topic.clone() };
            self.topics.insert(change.name.clone(), released);
            return Ok(Answer::Done);
        }
        self.remove_with_dependents(&change.name);
        Ok(Answer::Done)
    }

    /// Removes a topic with its scheduled messages and the bindings to it.
    pub(super) fn remove_with_dependents(&mut self, name: &str) {
        let Some(topic) = self.topics.get(name) else { return };
        let schedule = names::scheduled(topic.id);
        self.remove_topic(name);
        self.remove_topic(&schedule);
        self.routes.unbind_topic(name);
    }

    pub(super) fn remove_topic(&mut self, name: &str) {
        let Some(topic) = self.topics.remove(name) else { return };
        topic.groups.iter().for_each(|group| self.remove_group(*group));
        if topic.is_temporary {
            self.subscriptions.remove(name);
            return;
        }
        let readers = self.subscriptions.dependents(topic.id);
        for reader in readers.cloned().collect::<Vec<_>>() {
            self.remove_subscription(&reader.name);
            if reader.spec.outlives_topic && reader.snapshot_of == 0 {
                // The new id ends its streams, and no later topic has its `topic_id`.
                let spec = SubscriptionSpec { topic: String::new(), push: None, ..reader.spec };
                let left = Subscription { id: self.take_id(), spec, closing: None, ..reader };
                self.subscriptions.insert(left.name.clone(), left);
            }
        }
    }

    /// Removes a group, and records its deletion.
    pub(super) fn remove_group(&mut self, group: u64) {
        self.groups.remove(&group);
        if self.feature_level() < LEVEL_QUEUES {
            self.deleted_groups.insert(group, true);
            return;
        }
        let is_free = |ids: Range<u64>| self.groups.range(ids).next().is_none();
        let before = self.deleted_ranges.get_prev(&group).filter(|(_, end)| is_free(**end..group));
        let after = self.deleted_ranges.get_next(&group).filter(|(at, _)| is_free(group..**at));
        let first = before.map_or(group, |(first, _)| *first);
        let after = after.map(|(first, _)| *first);
        let last = after.and_then(|first| self.deleted_ranges.remove(&first)).unwrap_or(group);
        self.deleted_ranges.insert(first, last);
    }

    pub(super) fn reassign(&mut self, change: &Reassign) -> Result<Answer, MetadataError> {
        let Some(mut assignment) = self.groups.get(&change.group).cloned() else {
            return Err(not_found("group", &change.group.to_string()));
        };
        if assignment.epoch != change.expected_epoch {
            return Err(MetadataError::Stale);
        }
        if assignment.is_volatile || change.brokers.iter().any(|b| !self.brokers.contains_key(b)) {
            return Err(MetadataError::Stale);
        }

        if change.note.is_some_and(|note| note.reason() == MoveReason::Cancelled) {
            // A move settles within its epoch, and its sources are deleted then.
            if assignment.is_settled() {
                return Err(MetadataError::Stale);
            }

            let sources = Vec::from_iter(assignment.sources().copied());
            assignment.leaving.retain(|replica| !sources.contains(replica));
            assignment.replicas.extend(sources);
            // The targets may vote already, so they count as former members from now on.
            assignment.joining_from = self.take_id();
        }

        let old: BTreeMap<u64, ReplicaRecord> = assignment
            .replicas
            .iter()
            .filter(|r| r.id != change.replaced)
            .map(|r| (r.broker, *r))
            .collect();
        if assignment.joining_from == 0 && self.feature_level() >= LEVEL_ADMINISTRATION {
            assignment.joining_from = self.last_id + 1;
        }
        let mut replicas = Vec::new();
        for (at, broker) in change.brokers.iter().enumerate() {
            let id = old.get(broker).map(|r| r.id).unwrap_or_else(|| self.take_id());
            let learner = change.voters_max > 0 && at >= change.voters_max as usize;
            replicas.push(ReplicaRecord { id, broker: *broker, learner });
        }
        let gone = assignment.replicas.iter().filter(|r| replicas.iter().all(|n| n.id != r.id));
        assignment.leaving.extend(gone.copied());
        if assignment.epoch == 0 && self.feature_level() >= LEVEL_ASSIGNMENTS {
            assignment.founders.clone_from(&assignment.replicas);
        }
        assignment.replicas = replicas;
        assignment.last_move = change.note.map(Box::new);
        assignment.epoch += 1;
        self.groups.insert(change.group, assignment);
        Ok(Answer::Done)
    }

    pub(super) fn settle(&mut self, change: &Settled) -> Result<Answer, MetadataError> {
        let assignment = self.groups.get_mut(&change.group).ok_or(MetadataError::Stale)?;
        if assignment.epoch != change.epoch {
            return Err(MetadataError::Stale);
        }
        assignment.settled_epoch = change.epoch;
        assignment.leaving.clear();
        assignment.founders.clear();
        assignment.joining_from = 0;
        Ok(Answer::Done)
    }
}

/// Returns true if a change concerns the scheduled messages of a topic, and has the replicas and
/// the durability of the topic. A drain considers only the topic.
fn is_schedule_of(topic: &Topic, change: &ApplyTopic) -> bool {
    let of = &topic.spec;
    let spec = &change.spec;
    change.name == names::scheduled(topic.id)
        && (of.replicas, of.quorum_memory) == (spec.replicas, spec.quorum_memory)
}
