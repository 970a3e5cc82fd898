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

    /// Prepares a pass if the limits allow more than the last one has done. All entries that the
    /// pass reads are applied and in the store. Those that it may rewrite are no longer in memory,
    /// and a restart does not apply them again.
    pub(crate) fn plan_pass(&mut self, ops: &mut Vec<WriteOp>) -> Option<PassPlan> {
        let CompactionLimits { records, tombstones } = self.compaction_limits();
        let first_tombstone = self.applied.cleaned.as_ref().and_then(|c| c.first_tombstone);
        let is_due = records.offset > self.cleaned_offset()
            || first_tombstone.is_some_and(|offset| offset < tombstones.offset);
        if !is_due {
            return None;
        }
        if self.log().checkpoints().back()?.next_offset < records.offset {
            self.checkpoint(ops);
        }
        let points = self.log().checkpoints();
        let last = points.iter().position(|c| c.next_offset >= records.offset)?;
        if points[last].index > self.raft.raft.raft_log.persisted {
            return None;
        }
        let tail = self.log().tail();
        if let Some(index) = tail.index_of(records.offset.saturating_sub(1)) {
            tail.evict(index, 0);
        }
        Some(PassPlan {
            group: self.id,
            replica: self.replica,
            checkpoints: points.iter().take(last + 1).map(|c| (c.index, c.log_bytes)).collect(),
            cleaned: self.applied.cleaned.clone().unwrap_or_default(),
            records_end: records.offset,
            tombstones_end: tombstones.offset,
            aborted: self.machine().partition()?.transactions.aborted().clone(),
            keys_max: self.limits.compaction_keys_max,
            step_bytes: self.limits.compaction_step_bytes,
        })
    }

    /// Records the result of a pass whose writes are synced, also in the newest checkpoint.
    pub(crate) fn set_cleaned(&mut self, cleaned: Cleaned, ops: &mut Vec<WriteOp>) {
        self.applied.cleaned = Some(cleaned);
        let index = self.applied.index;
        if self.log().checkpoints().back().is_some_and(|newest| newest.index < index) {
            self.checkpoint(ops);
        } else if let Ok(term) = raft::Storage::term(self.log(), index) {
            let checkpoint = self.applied.to_checkpoint(term);
            ops.push(WriteOp::PutCheckpoint { group: self.id, checkpoint });
        }
    }
}
