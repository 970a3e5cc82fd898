//! Requests of a restore for the partitions led here; see `machine/metadata/restore.rs`.

use crate::effects::Refusal;
use crate::entry::ENTRY_BYTES_MORE;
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
}
