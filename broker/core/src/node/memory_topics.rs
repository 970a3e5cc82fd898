//! Keeps the replicas of memory topics within their memory.

use crate::effects::Refusal;
use crate::ids::{RaftGroupId, TopicId};
use crate::node::Node;
use crate::node::maintenance::needed_from;
use crate::replica::{PendingPersist, Replica};
use std::collections::BTreeSet;

/// Size of a partition whose topic declares none, bytes.
const MEMORY_TOPIC_BYTES: u64 = 64 << 20;

impl Node {
    /// Temporary queues here that must be deleted, because they or this broker's memory are full.
    pub fn overflowed_queues(&self) -> &BTreeSet<RaftGroupId> {
        &self.volatile.overflowed
    }

    /// Size of the memory topics here, bytes.
    pub fn memory_topics_bytes(&self) -> u64 {
        self.volatile.store.bytes()
    }

    /// Returns true if memory topics that are assigned to this broker from now on stay.
    pub fn holds_memory_topics(&self) -> bool {
        self.volatile.may_create
    }

    /// Completes what a replica has just requested: `self.ops[from..]`, and `parts`.
    pub(super) fn complete_volatile(
        &mut self,
        id: RaftGroupId,
        from: usize,
        parts: Vec<PendingPersist>,
    ) {
        let has_checkpoint = self.volatile.write(&mut self.ops, from);
        self.confirm(parts);
        if has_checkpoint {
            self.free_memory(id, self.size_max(id));
        }
    }

    /// Size up to which a replica may grow, bytes. It leaves memory for others.
    fn size_max(&self, id: RaftGroupId) -> u64 {
        let declared = self.groups.get(&id).map(|group| group.retention_bytes);
        let declared = declared.filter(|bytes| *bytes > 0).unwrap_or(MEMORY_TOPIC_BYTES);
        declared.min(self.limits.memory_topics_bytes_max / 2)
    }

    /// Returns true if a subscription would rather stop publishers than lose records.
    fn refuses_when_full(&self, id: RaftGroupId) -> bool {
        self.meta.assignment(id).is_some_and(|of| self.meta.may_refuse(TopicId(of.topic)))
    }

    /// Refuses a batch for a memory topic that has no place for it.
    pub(super) fn refuse_for_memory(&self, id: RaftGroupId, bytes: u64) -> Option<Refusal> {
        let kept = self.groups.get(&id)?.kept_bytes();
        if kept >= self.size_max(id) && self.refuses_when_full(id) {
            return Some(Refusal::BacklogFull);
        }
        let limit = self.limits.memory_topics_bytes_max;
        // Memory is freed within a second, but a larger batch would be repeated without end.
        (self.memory_topics_bytes() + bytes.min(limit / 8) > limit).then_some(Refusal::Overloaded)
    }

    /// Removes the records that retention allows. Beyond `bytes_max`, a temporary queue is given
    /// up, and another topic loses its oldest records. Returns true if a cut is under way.
    fn free_memory(&mut self, id: RaftGroupId, bytes_max: u64) -> bool {
        let meta = self.meta.clone();
        let Some((topic, group)) = meta.topic_of(id).zip(self.groups.get(&id)) else {
            return false;
        };
        let Some(state) = group.machine().partition() else { return false };
        let kept = group.kept_bytes();
        let refuses = self.refuses_when_full(id);
        let mut points = group.log().checkpoints().iter();
        let forced = if refuses {
            // Acknowledged records must not be the reason for which publishers wait.
            let is_scarce = kept > bytes_max / 2
                || self.memory_topics_bytes() > self.limits.memory_topics_bytes_max / 2;
            let needed = needed_from(&meta, TopicId(topic.id), state).filter(|_| is_scarce);
            needed.and_then(|from| points.rfind(|c| c.next_offset <= from))
        } else if topic.is_temporary {
            None
        } else {
            let open = state.transactions.first_open().unwrap_or(u64::MAX);
            points
                .rfind(|c| group.total_bytes() - c.log_bytes >= bytes_max && c.next_offset <= open)
        };
        let forced = forced.map(|point| point.index);
        let has_cut = self.decide_cut(id, topic, forced);
        if kept > bytes_max && topic.is_temporary && !refuses && !has_cut {
            self.volatile.overflowed.insert(id);
        }
        has_cut
    }

    /// Frees the acknowledged records of the replicas that have not written a checkpoint lately.
    pub(super) fn free_acknowledged(&mut self) {
        let has_records = |group: &&Replica| {
            let end = group.machine().next_offset();
            group.log().oldest().is_some_and(|oldest| oldest.next_offset < end)
        };
        let all = self.volatile.groups.iter().filter_map(|id| self.groups.get(id));
        for id in Vec::from_iter(all.filter(has_records).map(Replica::id)) {
            let from = self.ops.len();
            if let Some(group) = self.groups.get_mut(&id).filter(|g| g.has_new_records()) {
                group.checkpoint(&mut self.ops);
            }
            self.volatile.write(&mut self.ops, from);
            self.free_memory(id, self.size_max(id));
        }
    }

    /// Halves the largest topic that may lose records, if this broker's memory is nearly full. It
    /// is emptied if its last batch is more than that half.
    pub(super) fn relieve_memory(&mut self) {
        let limit = self.limits.memory_topics_bytes_max;
        if self.volatile.groups.is_empty() || self.memory_topics_bytes() < limit - limit / 8 {
            return;
        }
        self.free_acknowledged();
        let yielding = self.volatile.groups.iter().filter(|id| !self.refuses_when_full(**id));
        let size = |id: &RaftGroupId| Some((self.groups.get(id)?.kept_bytes(), *id));
        let sizes = Vec::from_iter(yielding.filter_map(size));
        // Otherwise topics that refuse publishes hold the memory, and their publishers must wait.
        let is_worth_it = sizes.iter().map(|(bytes, _)| bytes).sum::<u64>() >= limit / 4;
        if let Some((bytes, id)) = sizes.into_iter().max().filter(|_| is_worth_it)
            && !self.free_memory(id, bytes / 2)
        {
            self.free_memory(id, 0);
        }
    }
}
