//! Commands that restore a backup. Its records are written to *staged* topics, which have internal
//! names and neither retention nor subscriptions. One command then gives all of them their names
//! and creates their subscriptions, so no client sees a part of a restore. A cluster has at most
//! one open restore.

use super::check::check;
use super::command::{
    Answer, ApplySubscription, ApplyTopic, CommandKind, MetadataError, Placement, Restore,
    RestoreCommit, RestoreStage, RestoreStep, check_not_internal, invalid,
};
use super::names;
use super::state::{MetadataState, Staged, Subscription, Topic, TopicSpec};
use crate::machine::MachineKind;
use std::collections::BTreeSet;

impl MetadataState {
    /// Refuses a restore that is not the open one.
    pub fn check_restore(&self, id: u64) -> Result<(), MetadataError> {
        if id != 0 && id == self.restores.open {
            return Ok(());
        }
        Err(invalid("the restore was aborted, or a later one has replaced it; begin again"))
    }

    pub(super) fn restore(&mut self, change: &Restore) -> Result<Answer, MetadataError> {
        match change.step.as_ref().ok_or_else(|| invalid("the restore has no step"))? {
            RestoreStep::Begin(()) => {
                self.close_restore();
                self.restores.open = self.take_id();
                return Ok(Answer::Restore(self.restores.open));
            }
            RestoreStep::Abort(()) if change.id == self.restores.open => self.close_restore(),
            RestoreStep::Abort(()) => {}
            RestoreStep::Stage(stage) => self.stage(change.id, stage)?,
            // its response was lost
            RestoreStep::Commit(_) if change.id != 0 && change.id == self.restores.committed => {}
            RestoreStep::Commit(commit) => return self.atomically(|s| s.commit(change.id, commit)),
        }
        Ok(Answer::Done)
    }

    pub(super) fn close_restore(&mut self) {
        let staged = self.topics.values().filter(|topic| topic.staged.is_some());
        for name in staged.map(|topic| topic.name.clone()).collect::<Vec<_>>() {
            self.remove_topic(&name);
        }
        self.restores.open = 0;
    }

    fn stage(&mut self, id: u64, stage: &RestoreStage) -> Result<(), MetadataError> {
        self.check_restore(id)?;
        let ApplyTopic { name: target, spec, placements, .. } = &stage.topic;
        check(&CommandKind::ApplyTopic(stage.topic.clone()))?;
        check_not_internal(target)?;
        let has_schedule = !stage.schedule.is_empty();
        if has_schedule {
            let placements = stage.schedule.clone();
            check(&CommandKind::ApplyTopic(ApplyTopic { placements, ..stage.topic.clone() }))?;
        }
        if placements.len() != spec.partitions as usize
            || stage.schedule.len() > placements.len()
            || !spec.schedule_for.is_empty()
            || spec.memory
        {
            return Err(invalid(format!("the partitions of {target} do not fit its spec")));
        }
        let name = names::staged(id, stage.number);
        if self.topics.contains_key(&name) {
            return Ok(());
        }
        if !self.are_active(placements) || !self.are_active(&stage.schedule) {
            return Err(MetadataError::Stale);
        }
        let staged = Staged { name: target.clone(), spec: spec.clone() };
        self.add_staged(name.clone(), &staged, placements);
        if has_schedule {
            self.add_staged(names::staged_schedule(&name), &staged, &stage.schedule);
        }
        Ok(())
    }

    fn add_staged(&mut self, name: String, staged: &Staged, placements: &[Placement]) {
        let partitions = placements.len() as u32;
        let spec = TopicSpec { partitions, replicas: staged.spec.replicas, ..Default::default() };
        let staged = Some(Box::new(staged.clone()));
        let mut topic = Topic { id: self.take_id(), name, spec, staged, ..Default::default() };
        for placement in placements {
            self.add_partition(&mut topic, placement, MachineKind::Partition);
        }
        self.topics.insert(topic.name.clone(), topic);
    }

    fn commit(&mut self, id: u64, commit: &RestoreCommit) -> Result<(), MetadataError> {
        self.check_restore(id)?;
        let sealed = commit.sealed.iter().copied().collect();
        for number in &commit.topics {
            self.publish_staged(id, *number, &sealed)?;
        }
        commit.subscriptions.iter().try_for_each(|change| self.restore_subscription(change))?;
        self.close_restore();
        self.restores.committed = id;
        Ok(())
    }

    /// Gives a staged topic its name. If it replaces an empty topic, it takes over the spec, the
    /// owner and the subscriptions of that one.
    fn publish_staged(
        &mut self,
        id: u64,
        number: u32,
        sealed: &BTreeSet<u64>,
    ) -> Result<(), MetadataError> {
        let staged_name = names::staged(id, number);
        let missing = || invalid(format!("the restore has no topic {number}"));
        let mut topic = self.topics.remove(&staged_name).ok_or_else(missing)?;
        let Staged { name, spec } = *topic.staged.take().ok_or_else(missing)?;
        topic.name = name;
        topic.spec = spec;
        if let Some(empty) = self.topics.get(&topic.name).cloned() {
            if empty.spec.memory {
                return Err(invalid(format!("{} is a memory topic; delete it first", empty.name)));
            }
            self.replace_empty(&empty, &topic, sealed)?;
            topic = Topic { id: topic.id, groups: topic.groups, ..empty };
        }
        if let Some(staged) = self.topics.remove(&names::staged_schedule(&staged_name)) {
            let TopicSpec { replicas, quorum_memory, .. } = topic.spec;
            let schedule_for = topic.name.clone();
            let spec = TopicSpec { replicas, quorum_memory, schedule_for, ..staged.spec };
            let schedule = Topic { name: names::scheduled(topic.id), spec, staged: None, ..staged };
            self.add_schedule_position(&schedule);
            self.topics.insert(schedule.name.clone(), schedule);
        }
        self.topics.insert(topic.name.clone(), topic);
        Ok(())
    }

    fn replace_empty(
        &mut self,
        empty: &Topic,
        by: &Topic,
        sealed: &BTreeSet<u64>,
    ) -> Result<(), MetadataError> {
        let name = &empty.name;
        if empty.groups.len() != by.groups.len() {
            return Err(invalid(format!(
                "topic {name} has {} partitions, and its restored records have {}; begin again",
                empty.groups.len(),
                by.groups.len()
            )));
        }
        let schedules = [self.schedule_of(empty), self.legacy_schedule_of(empty)];
        let removed: Vec<Topic> = schedules.into_iter().flatten().chain([empty]).cloned().collect();
        // Only a seal proves that a partition has no acknowledged record.
        if !removed.iter().flat_map(|topic| &topic.groups).all(|group| sealed.contains(group)) {
            return Err(MetadataError::Stale);
        }
        // The position of a redrive has the id of the topic in its name, and is created on demand.
        let readers = self.subscriptions.dependents(empty.id).filter(|s| s.redrive_of == 0);
        for reader in readers.cloned().collect::<Vec<_>>() {
            let moved = Subscription { topic_id: by.id, ..reader };
            self.subscriptions.insert(moved.name.clone(), moved);
        }
        removed.iter().for_each(|topic| self.remove_topic(&topic.name));
        Ok(())
    }

    /// Earlier lifetimes belong to the messages of a queue, which are now those of the backup.
    fn restore_lifetimes(&mut self, change: &ApplySubscription) {
        let saved = change.queue.as_ref().map_or(&[][..], |queue| &queue.earlier_lifetimes);
        let Subscription { queue, governed, .. } = &mut self.subscriptions[&change.name];

        let declared = governed.as_mut().map(|declared| &mut declared.queue);
        for queue in queue.as_deref_mut().into_iter().chain(declared) {
            queue.earlier_lifetimes = saved.to_vec();
        }
    }

    /// Creates a subscription. One that exists keeps its spec.
    fn restore_subscription(&mut self, change: &ApplySubscription) -> Result<(), MetadataError> {
        let existing = self.subscriptions.get(&change.name).map(|s| s.spec.topic.as_str());
        match existing.filter(|topic| !topic.is_empty()) {
            Some(topic) if topic == change.spec.topic => {
                self.restore_lifetimes(change);
                Ok(())
            }
            Some(topic) => Err(invalid(format!(
                "subscription {} reads {topic}, and in the backup {}; delete it first",
                change.name, change.spec.topic
            ))),
            None => {
                check(&CommandKind::ApplySubscription(change.clone()))?;
                self.apply_subscription(change).map(drop)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::{EarlierLifetime, Queue, QueuePolicy, SubscriptionSpec};
    use super::*;

    #[test]
    fn an_existing_queue_gets_the_lifetimes_of_its_restored_messages() {
        let spared_until = |until_ms| {
            let earlier_lifetimes = vec![EarlierLifetime { until_ms, ttl_ms: 0 }];
            Some(Box::new(Queue { earlier_lifetimes, ..Default::default() }))
        };
        let spec = SubscriptionSpec { topic: "n/q".into(), ..Default::default() };
        let mut existing =
            Subscription { spec: spec.clone(), queue: spared_until(1), ..Default::default() };
        existing.set_policy(Some(&QueuePolicy::default()));
        let mut state = MetadataState::default();
        state.subscriptions.insert("n/q".into(), existing);

        let queue = spared_until(9);
        let saved = ApplySubscription { name: "n/q".into(), spec, queue, ..Default::default() };
        state.restore_subscription(&saved).unwrap();

        let restored = &state.subscriptions["n/q"];
        assert_eq!(restored.queue, saved.queue);
        assert_eq!(restored.declared_queue(), saved.queue.as_deref());
    }
}
