//! Seals, which make a partition refuse publishes while the metadata decides whether to remove it.
//! The holder of a seal is a restore, or an attempt to delete a queue.

use crate::effects::Refusal;
use crate::features::LEVEL_RESTORE;
use crate::ids::{RaftGroupId, Ticket};
use crate::machine::metadata::index::Metadata;
use crate::node::Node;
use crate::replica::Replica;

/// Id of the open attempt to delete the queue whose messages, or delayed ones, a partition has.
fn closing_attempt(meta: &Metadata, group: RaftGroupId) -> Option<u64> {
    let topic = meta.topic_of(group)?;
    let is_schedule = !topic.spec.schedule_for.is_empty();
    let name = if is_schedule { &topic.spec.schedule_for } else { &topic.name };
    Some(meta.subscriptions.get(name)?.open_closing()?.attempt)
}

/// Returns true if a holder may rely on a seal. A seal names only the latest of its holders.
fn is_held(meta: &Metadata, group: RaftGroupId, seal: u64) -> bool {
    let is_being_restored = || {
        let name = meta.topic_of(group).map(|topic| &topic.name);
        let mut staged = meta.topics.values().filter_map(|topic| topic.staged.as_ref());
        staged.any(|staged| Some(&staged.name) == name)
    };
    seal > meta.last_id
        || seal == meta.restores.open
        || closing_attempt(meta, group).is_some_and(|attempt| attempt <= seal)
        || (1..seal).contains(&meta.restores.open) && is_being_restored()
}

impl Node {
    /// Makes a partition refuse publishes until `holder` has ended. For a restore, it must have no
    /// record from `copied_end` on.
    pub fn seal(&mut self, ticket: Ticket, id: RaftGroupId, holder: u64, copied_end: u64) {
        let log_ms = self.clocks.stamp_ms(self.now.log_ms);
        let level = self.meta.feature_level();
        let is_closing = closing_attempt(&self.meta, id) == Some(holder);
        self.with_group(ticket, id, |group| {
            if level < LEVEL_RESTORE {
                Err(Refusal::FeatureNotEnabled { level: level.number() })
            } else if is_closing {
                group.set_seal(ticket, holder, log_ms)
            } else {
                group.seal(ticket, holder.max(1), copied_end, log_ms)
            }
        });
    }

    /// Lets a partition led here accept publishes again once the holders of its seal have ended.
    /// Metadata in which one of them has succeeded no longer has the partition.
    pub fn lift_seal(&mut self, id: RaftGroupId) {
        let seal = self.groups.get(&id).map_or(0, Replica::sealed_by);
        if seal == 0 || self.meta.assignment(id).is_none() || is_held(&self.meta, id, seal) {
            return;
        }

        let log_ms = self.clocks.stamp_ms(self.now.log_ms);
        let lift = |group: &mut Replica| group.set_seal(Ticket::NO_REPLY, 0, log_ms).is_ok();
        if self.groups.get_mut(&id).is_some_and(lift) {
            self.dirty.insert(id);
        }
    }
}
