//! Keeps the replicas of memory topics within their memory.

use crate::effects::Refusal;
use crate::entry::OffsetRange;
use crate::ids::{RaftGroupId, TopicId};
use crate::node::Node;
use crate::node::maintenance::needed_from;
use crate::pattern::name::namespace;
use crate::replica::{PendingPersist, Replica};
use std::collections::{BTreeMap, BTreeSet};

/// Size of a partition whose topic declares none, bytes.
const MEMORY_TOPIC_BYTES: u64 = 64 << 20;
/// The topics of a namespace that refuse publishes may hold this many times the memory that such
/// topics leave free. One namespace thus gets three quarters, and the next most of the rest.
const SHARE_FACTOR: u64 = 3;
/// Time in which a subscriber may take a message that fills much of its temporary queue, ms.
const LARGE_MESSAGE_MS: u64 = 5_000;
/// Least size of such a message, bytes.
const LARGE_MESSAGE_BYTES: u64 = 1 << 20;

impl Node {
    /// Temporary queues here that must be deleted, because they or this broker's memory are full.
    pub fn overflowed_queues(&self) -> &BTreeSet<RaftGroupId> {
        &self.volatile.overflowed
    }

    /// Size of the memory topics here, with the batches that any shard has accepted in its current
    /// turn, bytes.
    pub fn memory_topics_bytes(&self) -> u64 {
        self.volatile.store.used_bytes()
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

    /// Size of a replica's log without the batches that were discarded, bytes.
    fn held_bytes(&self, id: RaftGroupId) -> u64 {
        self.groups.get(&id).map_or(0, Replica::kept_bytes).min(self.volatile.store.bytes_of(id))
    }

    fn namespace_of(&self, id: RaftGroupId) -> &str {
        self.meta.topic_of(id).map_or("", |topic| namespace(&topic.name))
    }

    /// Memory of the selected replicas of all shards by their namespace, bytes.
    fn usage(&self, selects: impl Fn(RaftGroupId) -> bool) -> BTreeMap<&str, u64> {
        let mut usage = BTreeMap::new();
        for id in self.volatile.store.groups().into_iter().filter(|id| selects(*id)) {
            *usage.entry(self.namespace_of(id)).or_default() +=
                self.volatile.store.used_bytes_of(id);
        }
        usage
    }

    /// Refuses a batch for a memory topic that has no place for it.
    pub(super) fn refuse_for_memory(&self, id: RaftGroupId, bytes: u64) -> Option<Refusal> {
        let group = self.groups.get(&id)?;
        let size_max = self.size_max(id).saturating_sub(group.uncommitted_bytes() as u64);
        if group.kept_bytes() >= size_max
            && self.refuses_when_full(id)
            && self.held_bytes(id) >= size_max
        {
            return Some(Refusal::BacklogFull);
        }

        let limit = self.limits.memory_topics_bytes_max;
        let share_max = limit / (SHARE_FACTOR + 1) * SHARE_FACTOR;
        let used = self.memory_topics_bytes();
        if used >= share_max && self.refuses_when_full(id) {
            // Nothing takes this memory back, so it is divided before it is given.
            let pinned = self.usage(|id| self.refuses_when_full(id));
            let free =
                limit.saturating_sub(pinned.values().map(|bytes| share_max.min(*bytes)).sum());
            if pinned[self.namespace_of(id)] >= SHARE_FACTOR * free {
                return Some(Refusal::BacklogFull);
            }
        }

        // Memory is freed within a second, but a larger batch would be repeated without end.
        let needed = used + bytes.min(limit / 8);
        (needed > limit && needed > limit + self.excess_of_neighbour(id))
            .then_some(Refusal::Overloaded)
    }

    /// Bytes by which another namespace exceeds the level at which memory is relieved, as one large
    /// batch can. They do not count against a replica.
    fn excess_of_neighbour(&self, id: RaftGroupId) -> u64 {
        let limit = self.limits.memory_topics_bytes_max;
        let own = self.namespace_of(id);
        // Another shard may hold a topic that the metadata here lacks, whose namespace is unknown.
        let largest =
            self.usage(|other| ![own, ""].contains(&self.namespace_of(other))).into_values().max();
        largest.unwrap_or(0).saturating_sub(limit - limit / 8)
    }

    /// Frees the acknowledged batches behind a message that a temporary queue still needs. The
    /// queue has one replica and one reader, which cannot seek.
    fn discard_acknowledged(&self, id: RaftGroupId) {
        let Some(group) = self.groups.get(&id) else { return };
        let cursors =
            group.machine().partition().into_iter().flat_map(|state| state.cursors.iter());
        let ranges = cursors.flat_map(|(_, cursor)| cursor.acked_ranges());
        if let Some(index) = ranges.filter_map(|range| self.volatile.store.discard(id, range)).max()
        {
            group.log().tail().evict(index, 0); // it shares the memory of the batches
        }
    }

    /// Returns true if the oldest large message that a queue needs has only just arrived. The size
    /// of the queue then says nothing about the speed of its subscriber.
    fn awaits_large_message(&self, id: RaftGroupId) -> bool {
        let Some(group) = self.groups.get(&id) else { return false };
        let cursor = group.machine().partition().and_then(|state| state.cursors.iter().next());
        let large = (self.size_max(id) / 4).max(LARGE_MESSAGE_BYTES);

        // A checkpoint follows each large batch.
        let points = group.log().checkpoints();
        let oldest = points.iter().zip(points.iter().skip(1)).find(|(before, after)| {
            let range = OffsetRange { start: before.next_offset, end: after.next_offset };
            after.log_bytes - before.log_bytes >= large
                && cursor.is_none_or(|(_, cursor)| !cursor.are_acked(range))
        });
        let now_ms = self.clocks.stamp_ms(self.now.log_ms);
        oldest.is_some_and(|(_, after)| now_ms < after.append_time_ms + LARGE_MESSAGE_MS)
    }

    /// Removes the records that retention allows. Beyond `bytes_max`, a temporary queue is given
    /// up, and another topic loses its oldest records. Returns true if a cut is under way.
    fn free_memory(&mut self, id: RaftGroupId, bytes_max: u64) -> bool {
        let meta = self.meta.clone();
        let Some((topic, group)) = meta.topic_of(id).zip(self.groups.get(&id)) else {
            return false;
        };
        let Some(state) = group.machine().partition() else { return false };
        if topic.is_temporary {
            self.discard_acknowledged(id);
        }
        let kept = self.held_bytes(id);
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
        if kept > bytes_max
            && topic.is_temporary
            && !refuses
            && !has_cut
            && !self.awaits_large_message(id)
        {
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

    /// If this broker's memory is nearly full, halves the largest topic that may lose records, in the
    /// namespace that has most of them. It is emptied if its last batch is more than that half.
    pub(super) fn relieve_memory(&mut self) {
        let limit = self.limits.memory_topics_bytes_max;
        let was_scarce = std::mem::take(&mut self.volatile.was_scarce);
        // Reservations do not count: their topics may free as much once the batches are stored.
        if self.volatile.groups.is_empty() || self.volatile.store.bytes() < limit - limit / 8 {
            return;
        }
        self.free_acknowledged();
        if self.volatile.store.bytes() < limit - limit / 8 {
            return;
        }

        // The other shards free their acknowledged records before any topic loses others.
        self.volatile.was_scarce = true;
        if self.is_sharded() && !was_scarce {
            return;
        }

        let groups = self.volatile.store.groups();
        let yielding = groups.iter().filter(|id| !self.refuses_when_full(**id));
        let usage = self.usage(|id| !self.refuses_when_full(id));
        // All shards must choose the same topic, which only its owner cuts.
        let bytes = |id| {
            if self.is_sharded() { self.volatile.store.bytes_of(id) } else { self.held_bytes(id) }
        };
        let size = |id: &RaftGroupId| (usage.get(self.namespace_of(*id)).copied(), bytes(*id), *id);
        let sizes = Vec::from_iter(yielding.map(size));
        // Otherwise topics that refuse publishes hold the memory, and their publishers must wait.
        let is_worth_it = sizes.iter().map(|(_, bytes, _)| bytes).sum::<u64>() >= limit / 4;
        if let Some((_, _, id)) = sizes.into_iter().max().filter(|_| is_worth_it)
            && !self.free_memory(id, self.held_bytes(id) / 2)
        {
            self.free_memory(id, 0);
        }
    }
}
