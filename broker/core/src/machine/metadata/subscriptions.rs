//! Commands about subscriptions, their snapshots and their redrives.

use super::command::{
    Answer, ApplySubscription, Delete, MetadataError, OpenRedrive, TakeSnapshot,
    check_not_internal, check_owner, not_found,
};
use super::names;
use super::state::{MetadataState, Queue, Start, Subscription, SubscriptionSpec};
use crate::pattern;

/// Limit of the snapshots of a subscription.
const SNAPSHOTS_MAX: usize = 100;

impl MetadataState {
    pub(super) fn apply_subscription(
        &mut self,
        change: &ApplySubscription,
    ) -> Result<Answer, MetadataError> {
        for name in [&change.name, &change.spec.topic, &change.spec.dead_letter_topic] {
            check_not_internal(name)?;
            self.check_not_temporary(name)?;
        }
        self.check_not_expired(change)?;
        let topic = if pattern::is_pattern(&change.spec.topic) {
            0 // includes topics that are created later
        } else {
            self.topics
                .get(&change.spec.topic)
                .ok_or_else(|| not_found("topic", &change.spec.topic))?
                .id
        };
        let queue = self.queue_after(change)?;
        let policy = match &queue {
            Some(queue) => self.policy_for_queue(&change.name, queue)?,
            None => None,
        };

        if self.subscriptions.get(&change.name).is_some_and(|old| old.spec.topic.is_empty()) {
            self.remove_subscription(&change.name); // it has outlived its topic
        }
        let existing = self.subscriptions.get(&change.name).cloned();
        if let Some(old) = &existing {
            check_owner(&change.name, &old.owner_uid, &change.owner_uid)?;
            if old.topic_id != topic || (topic == 0 && old.spec.topic != change.spec.topic) {
                let text =
                    format!("{} reads {}; its topic cannot change", change.name, old.spec.topic);
                return Err(MetadataError::Invalid(text));
            }
            // The offsets of another group would replace the position, and with it the backlog.
            let adopted = |spec: &SubscriptionSpec| Some(spec.group.as_ref()?.name(&change.name));
            if adopted(&old.spec) != adopted(&change.spec) {
                return Err(MetadataError::Invalid(format!(
                    "{} cannot adopt or give up a consumer group; create a new subscription",
                    change.name
                )));
            }
            if old.spec.dead_letter_topic != change.spec.dead_letter_topic {
                // Dead letters in the former topic can still be redriven.
                self.add_redrive_position(old);
            }
        }
        self.expired.remove(&change.name);
        let id = existing.as_ref().map_or_else(|| self.take_id(), |old| old.id);
        let mut subscription = Subscription {
            id,
            name: change.name.clone(),
            spec: change.spec.clone(),
            topic_id: topic,
            owner_uid: change.owner_uid.clone(),
            generation: change.generation,
            queue: queue.map(Box::new),
            ..Default::default()
        };
        subscription.set_policy(policy.as_ref());
        if let Some(old) = &existing {
            subscription.keep_times_of(old, change.at_ms);
        }
        self.subscriptions.insert(change.name.clone(), subscription);
        Ok(Answer::Done)
    }

    /// What is declared about the queue after a change of its subscription. A client's declaration
    /// remains until a spec replaces it.
    fn queue_after(&self, change: &ApplySubscription) -> Result<Option<Queue>, MetadataError> {
        let name = &change.name;
        let old = self.subscriptions.get(name).filter(|old| !old.spec.topic.is_empty());
        let Some(queue) = change.spec.to_queue() else {
            // A client of version 0.2.0 loses the field when it reads a spec and applies it again.
            let had_target =
                old.is_some_and(|old| old.spec.queue.is_some() && old.has_dead_letters());
            if had_target && change.spec.dead_letter_topic.is_empty() {
                return Err(MetadataError::Invalid(format!(
                    "{name} would drop its dead letters; keep `queue` in its spec, which needs a \
                     client of version 0.3.0, or set a dead-letter topic"
                )));
            }

            return Ok(match old {
                Some(old) => old.declared_queue().filter(|_| old.spec.queue.is_none()).cloned(),
                None => change.queue.as_deref().cloned(),
            });
        };

        let is_new = change.queue.is_none() && old.is_none_or(|old| old.queue.is_none());
        if is_new && self.topics.get(name).is_some_and(|topic| topic.groups.len() > 1) {
            return Err(MetadataError::Invalid(format!(
                "queue {name} needs a topic of one partition"
            )));
        }

        let restored = change.queue.as_ref().map(|saved| saved.earlier_lifetimes.clone());
        Ok(Some(Queue { earlier_lifetimes: restored.unwrap_or_default(), ..queue }))
    }

    pub(super) fn take_snapshot(&mut self, change: &TakeSnapshot) -> Result<Answer, MetadataError> {
        check_not_internal(&change.subscription)?;
        self.check_not_temporary(&change.subscription)?;
        let of = self.subscriptions.get(&change.subscription).cloned();
        let of = of.ok_or_else(|| not_found("subscription", &change.subscription))?;
        let name = names::snapshot(of.id, &change.name);
        if self.subscriptions.contains_key(&name) {
            return Err(MetadataError::Invalid(format!(
                "{} has a snapshot {}; delete it first",
                of.name, change.name
            )));
        }
        let snapshots = self.subscriptions.dependents(of.id).filter(|s| s.snapshot_of == of.id);
        if snapshots.count() >= SNAPSHOTS_MAX {
            let text = format!("{} has {SNAPSHOTS_MAX} snapshots; delete one first", of.name);
            return Err(MetadataError::Invalid(text));
        }
        let id = self.take_id();
        let snapshot = Subscription {
            id,
            name: name.clone(),
            snapshot_of: of.id,
            snapshot_name: change.name.clone(),
            owner_uid: String::new(),
            generation: 0,
            used_ms: 0,
            queue: None,
            closing: None,
            governed: None,
            // Limits, a pause and the adopted group apply to the subscription only.
            spec: SubscriptionSpec {
                message_ttl_ms: 0,
                backlog_quota: None,
                expire_after_ms: 0,
                group: None,
                paused: false,
                queue: None,
                ..of.spec
            },
            ..of
        };
        self.subscriptions.insert(name, snapshot);
        Ok(Answer::Done)
    }

    pub(super) fn open_redrive(&mut self, change: &OpenRedrive) -> Result<Answer, MetadataError> {
        check_not_internal(&change.subscription)?;
        let of = self.subscriptions.get(&change.subscription).cloned();
        let of = of.ok_or_else(|| not_found("subscription", &change.subscription))?;
        self.add_redrive_position(&of);
        if self.subscriptions.dependents(of.id).any(|s| s.redrive_of == of.id) {
            return Ok(Answer::Done);
        }
        Err(match of.spec.dead_letter_topic.as_str() {
            "" => {
                MetadataError::Invalid(format!("subscription {} has no dead-letter topic", of.name))
            }
            missing => not_found("topic", missing),
        })
    }

    /// Adds the position of redrives from the dead-letter topic of a subscription, if that topic
    /// exists. The position remains when the subscription gets another dead-letter topic.
    fn add_redrive_position(&mut self, of: &Subscription) {
        let Some(topic) = self.topics.get(&of.spec.dead_letter_topic).cloned() else { return };
        let name = names::redrive(of.id, topic.id);
        if self.subscriptions.contains_key(&name) || topic.is_temporary {
            return;
        }
        let spec = SubscriptionSpec {
            topic: topic.name,
            start: Start::Earliest.into(),
            ..Default::default()
        };
        let position = Subscription {
            id: self.take_id(),
            name: name.clone(),
            spec,
            topic_id: topic.id,
            redrive_of: of.id,
            ..Default::default()
        };
        self.subscriptions.insert(name, position);
    }

    pub(super) fn delete_subscription(&mut self, change: &Delete) -> Result<Answer, MetadataError> {
        if self
            .expired
            .get(&change.name)
            .is_some_and(|e| !e.owner_uid.is_empty() && e.owner_uid == change.owner_uid)
        {
            self.expired.remove(&change.name);
            return Ok(Answer::Done);
        }
        let old = self
            .subscriptions
            .get(&change.name)
            .ok_or_else(|| not_found("subscription", &change.name))?;
        if old.snapshot_of == 0 {
            check_not_internal(&change.name)?;
        }
        check_owner(&change.name, &old.owner_uid, &change.owner_uid)?;
        self.check_not_temporary(&change.name)?;
        if change.release {
            let mut released = Subscription { owner_uid: String::new(), ..old.clone() };
            if let Some(policy) = old.policy() {
                released.set_policy(self.queue_policies.get(policy));
                released.keep_times_of(old, 0);
            }
            self.subscriptions.insert(change.name.clone(), released);
        } else {
            self.remove_subscription(&change.name);
        }
        Ok(Answer::Done)
    }

    /// Removes a subscription with its snapshots and the positions of its redrives.
    pub(super) fn remove_subscription(&mut self, name: &str) {
        if let Some(Subscription { id, .. }) = self.subscriptions.remove(name) {
            let belonging = self.subscriptions.dependents(id);
            for name in belonging.map(|s| s.name.clone()).collect::<Vec<_>>() {
                self.subscriptions.remove(&name);
            }
        }
    }
}
