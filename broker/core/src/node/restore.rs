//! Requests of a restore for the partitions led here; see `machine/metadata/restore.rs`.

use crate::effects::Refusal;
use crate::entry::ENTRY_BYTES_MORE;
use crate::features::LEVEL_RESTORE;
use crate::ids::{RaftGroupId, Ticket};
use crate::node::Node;
use crate::replica::Replica;
use crate::replica::restore::RestoredPart;

/// Retention cuts a log at checkpoints, and needs this many within the time that it keeps.
const CHECKPOINTS_IN_RETENTION: u64 = 16;

impl Node {
    /// Appends a part of a backup to a partition of a staged topic.
    pub fn restore(&mut self, ticket: Ticket, id: RaftGroupId, part: RestoredPart) {
        let staged = self.meta.topic_of(id).and_then(|topic| topic.staged.as_ref());
        let Some(retention_ms) = staged.map(|staged| staged.spec.retention_ms) else {
            return self.with_group(ticket, id, |_| Err(Refusal::UnknownGroup));
        };
        let bytes: u64 = part.batches.iter().map(|b| b.data.len() as u64 + ENTRY_BYTES_MORE).sum();
        self.disk.expect_batch(bytes);
        self.react_to_disk();
        if let Some(refusal) = self.refuse_for_space(id) {
            return self.with_group(ticket, id, |_| Err(refusal));
        }
        // The records that the leader writes after the commit have the present time.
        if let Some(group) = self.groups.get_mut(&id).filter(|_| retention_ms > 0) {
            let newest_ms = group.log().checkpoints().back().map_or(0, |c| c.append_time_ms);
            let due_ms = newest_ms.saturating_add(retention_ms / CHECKPOINTS_IN_RETENTION);
            if part.batches.first().is_none_or(|next| next.append_time_ms >= due_ms) {
                group.checkpoint(&mut self.ops);
            }
        }
        let log_ms = self.clocks.stamp_ms(self.now.log_ms);
        let last_index = |node: &Self| node.groups.get(&id).map(Replica::last_index);
        let before = last_index(self);
        self.with_group(ticket, id, |group| group.restore(ticket, part, log_ms));
        if last_index(self) > before {
            self.dirty.insert(id); // also if a later batch was refused
            self.disk.appended_batch(bytes);
            self.catch_up.published(bytes);
        }
    }

    /// Makes an empty partition refuse publishes until a restore has ended.
    pub fn seal(&mut self, ticket: Ticket, id: RaftGroupId, restore: u64) {
        let log_ms = self.clocks.stamp_ms(self.now.log_ms);
        let level = self.meta.feature_level();
        self.with_group(ticket, id, |group| {
            if level < LEVEL_RESTORE {
                return Err(Refusal::FeatureNotEnabled { level: level.number() });
            }
            group.seal(ticket, restore.max(1), log_ms)
        });
    }

    /// Lets a partition led here accept publishes again once its restore has ended. Metadata that
    /// has the commit of that restore has no replaced partition.
    pub(super) fn lift_seal(&mut self, id: RaftGroupId) {
        let log_ms = self.clocks.stamp_ms(self.now.log_ms);
        let Some(group) = self.groups.get_mut(&id) else { return };
        let restore = group.sealed_by();
        let has_ended = restore <= self.meta.last_id && restore != self.meta.restores.open;
        if restore != 0 && has_ended && group.seal(Ticket::NO_REPLY, 0, log_ms).is_ok() {
            self.dirty.insert(id);
        }
    }
}
