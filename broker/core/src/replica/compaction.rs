//! Compaction of one replica: when it needs a pass, how far it has come, and the size of its log.

use crate::compaction::PassPlan;
use crate::entry::CompactionLimits;
use crate::replica::Replica;
use crate::replica::log::CheckpointInfo;
use crate::storage::{Cleaned, WriteOp};

impl Replica {
    /// Bytes of log that are kept.
    pub fn kept_bytes(&self) -> u64 {
        let Some(oldest) = self.log().oldest() else { return self.total_bytes() };
        (self.total_bytes() - oldest.log_bytes).saturating_sub(self.removed_after(oldest.index))
    }

    /// The checkpoints, with sizes whose distance from the total is the size of the log after them.
    pub(crate) fn sized_checkpoints(&self) -> impl DoubleEndedIterator<Item = CheckpointInfo> {
        self.log().checkpoints().iter().map(|c| {
            let log_bytes = c.log_bytes + self.removed_after(c.index);
            CheckpointInfo { log_bytes, ..*c }
        })
    }

    fn removed_after(&self, index: u64) -> u64 {
        let parts = self.applied.cleaned.iter().flat_map(|c| c.removed_bytes.range(index + 1..));
        parts.map(|(_, bytes)| bytes).sum()
    }

    /// All records that are superseded by one before this offset are durably removed here.
    pub fn cleaned_offset(&self) -> u64 {
        self.applied.cleaned.as_ref().map_or(0, |cleaned| cleaned.offset)
    }

    /// The limits of compaction, as far as they are applied here.
    pub fn compaction_limits(&self) -> CompactionLimits {
        self.machine().partition().map(|state| state.compaction).unwrap_or_default()
    }

    /// Index of the first entry of the log.
    pub(crate) fn first_index(&self) -> u64 {
        self.log().oldest().map_or(0, |c| c.index) + 1
    }

    /// Aborted batches before this offset are durably emptied here.
    pub(crate) fn emptied_offset(&self) -> u64 {
        self.applied.emptied_offset
    }

    /// Returns the first aborted offset if the partition remembers too many aborted batches.
    pub(crate) fn first_excess_abort(&self) -> Option<u64> {
        let aborted = self.machine().partition()?.transactions.aborted();
        aborted.first_if_more_than(self.limits.aborted_ranges_kept)
    }

    /// Prepares a pass that empties aborted batches, once those of the last pass are forgotten.
    pub(crate) fn plan_emptying(&mut self, ops: &mut Vec<WriteOp>) -> Option<PassPlan> {
        let end = self.machine().partition()?.stable_offset();
        let first =
            self.first_excess_abort().filter(|at| (self.emptied_offset()..end).contains(at))?;
        let mut plan = self.plan_until(end, ops)?;

        let start = self.log().checkpoints().iter().rposition(|c| c.next_offset <= first);
        plan.checkpoints.drain(..start.unwrap_or(0));
        plan.cleaned.removed_bytes.retain(|index, _| *index >= self.first_index());
        Some(PassPlan { only_aborted: true, keys_max: 1, ..plan })
    }

    /// Prepares a pass if the limits allow more than the last one has done. The offset up to which
    /// another replica has cleaned proves a limit that this one may not have received yet.
    /// `recovery_term` is set for a group that began with its log in the archive.
    pub(crate) fn plan_pass(
        &mut self,
        cleaned_elsewhere: u64,
        recovery_term: Option<u64>,
        ops: &mut Vec<WriteOp>,
    ) -> Option<PassPlan> {
        let CompactionLimits { records, tombstones } = self.compaction_limits();
        let proved = cleaned_elsewhere.min(self.machine().partition()?.stable_offset());
        let end = records.offset.max(proved).max(self.cleaned_offset());

        let is_own = recovery_term.is_none_or(|term| self.has_tombstone_limit_since(term));
        let tombstones_end = if is_own { tombstones.offset } else { 0 };

        let first_tombstone = self.applied.cleaned.as_ref().and_then(|c| c.first_tombstone);
        let is_due = end > self.cleaned_offset()
            || first_tombstone.is_some_and(|offset| offset < tombstones_end);
        if !is_due {
            return None;
        }
        Some(PassPlan { tombstones_end, ..self.plan_until(end, ops)? })
    }

    /// Returns true if the limit of tombstones was announced in this term or later: it has passed a
    /// checkpoint of such a term. A recovered limit proves nothing about the present replicas,
    /// because the archive gives them records that the lost ones had removed.
    fn has_tombstone_limit_since(&self, term: u64) -> bool {
        let announced = self.compaction_limits().tombstones.next_offset;
        let passed = self.log().checkpoints().iter().rfind(|c| c.next_offset <= announced);
        passed.is_some_and(|c| c.term >= term)
    }

    /// Prepares a pass over the records before `end`. All entries that it reads are applied and in
    /// the store. Those that it may rewrite are no longer in memory, and a restart does not apply
    /// them again.
    fn plan_until(&mut self, end: u64, ops: &mut Vec<WriteOp>) -> Option<PassPlan> {
        if self.archive.is_held {
            return None;
        }

        if self.log().checkpoints().back()?.next_offset < end {
            self.checkpoint(ops);
        }
        let points = self.log().checkpoints();
        let last = points.iter().position(|c| c.next_offset >= end)?;
        if points[last].index > self.raft.raft.raft_log.persisted {
            return None;
        }
        let tail = self.log().tail();
        if let Some(index) = tail.index_of(end.saturating_sub(1)) {
            tail.evict(index, 0);
        }
        Some(PassPlan {
            group: self.id,
            replica: self.replica,
            checkpoints: points.iter().take(last + 1).map(|c| (c.index, c.log_bytes)).collect(),
            cleaned: self.applied.cleaned.clone().unwrap_or_default(),
            records_end: end,
            tombstones_end: 0,
            only_aborted: false,
            aborted: self.machine().partition()?.transactions.aborted().clone(),
            keys_max: self.limits.compaction_keys_max,
            step_bytes: self.limits.compaction_step_bytes,
        })
    }

    /// Records the result of a pass whose writes are synced, also in the newest checkpoint.
    pub(crate) fn set_cleaned(
        &mut self,
        cleaned: Cleaned,
        emptied_offset: Option<u64>,
        ops: &mut Vec<WriteOp>,
    ) {
        self.applied.emptied_offset = emptied_offset.unwrap_or(self.applied.emptied_offset);
        self.applied.cleaned = Some(cleaned);
        let index = self.applied.index;
        if self.log().checkpoints().back().is_some_and(|newest| newest.index < index) {
            self.checkpoint(ops);
        } else if let Ok(term) = raft::Storage::term(self.log(), index) {
            let (_, write) = self.applied.to_write(self.id, term);
            ops.push(write);
        }
    }
}
