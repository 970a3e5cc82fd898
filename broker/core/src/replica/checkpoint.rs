//! Checkpoints of the applied state. A replica writes one after every `checkpoint_bytes` of log,
//! and of a log without readers also after `checkpoint_entries`. It restarts from the newest. If it
//! lacks entries that the leader has removed, it receives the leader's oldest checkpoint, or the
//! newest one whose earlier records are left to the archive.

use crate::effects::{Effects, ReplicaEvent};
use crate::replica::Replica;
use crate::replica::applied::AppliedState;
use crate::storage::{Checkpoint, StoreError, WriteOp};
use bytes::Bytes;
use prost::Message as _;
use raft::{ProgressState, SnapshotStatus, Storage as _};

/// A long log keeps one of this many checkpoints, which is one for 2 GiB with the default limits.
const LONG_LOG_SPACING: u64 = 128;
/// Limit of the checkpoints of a long log. The check of a backlog quota visits them all.
const LONG_LOG_CHECKPOINTS_MAX: u64 = 512;

impl Replica {
    /// Replaces the log and the applied state by a checkpoint from the leader.
    pub(super) fn install(
        &mut self,
        data: &Bytes,
        ops: &mut Vec<WriteOp>,
        out: &mut Effects,
    ) -> Result<(), StoreError> {
        let damaged = |e: prost::DecodeError| StoreError::Damaged {
            group: self.id,
            index: 0,
            what: e.to_string(),
        };
        let mut checkpoint = Checkpoint::decode(data.clone()).map_err(damaged)?;
        checkpoint.cleaned = None; // the entries that follow may come from another leader
        self.applied =
            AppliedState::restore(self.id, Some(&checkpoint), self.limits.feature_level_max)?;
        ops.push(WriteOp::Install { group: self.id, checkpoint: checkpoint.clone() });
        self.choose_commit_broadcast();
        self.reads.close();
        self.installed = Some(checkpoint.index);
        out.advanced.push((self.id, checkpoint.next_offset));
        let event = ReplicaEvent::CheckpointInstalled { offset: checkpoint.next_offset };
        out.events.push((self.id, event));
        if let Some(state) = self.machine().metadata() {
            out.metadata = Some(state.clone());
        }
        self.publish_transactions();
        self.raft.mut_store().install(checkpoint);
        self.publish_start();
        Ok(())
    }

    /// Writes a checkpoint if the log has grown enough since the newest one.
    pub(super) fn checkpoint_if_due(&mut self, ops: &mut Vec<WriteOp>) {
        let newest = self.log().checkpoints().back();
        let is_due = newest.is_some_and(|c| {
            self.applied.log_totals.bytes - c.log_bytes >= self.limits.checkpoint_bytes
                || !self.profile().has_readers
                    && self.applied.index - c.index >= self.limits.checkpoint_entries
        });
        if is_due {
            self.checkpoint(ops);
        }
    }

    /// Returns true if records were applied after the newest checkpoint.
    pub(crate) fn has_new_records(&self) -> bool {
        let end = self.machine().next_offset();
        self.log().checkpoints().back().is_some_and(|newest| newest.next_offset < end)
    }

    /// Writes a checkpoint of the applied state, unless the newest one already records it.
    pub(crate) fn checkpoint(&mut self, ops: &mut Vec<WriteOp>) {
        let applied = self.applied.index;
        let Some(newest) = self.log().checkpoints().back().filter(|c| c.index < applied) else {
            return;
        };
        assert!(newest.log_bytes <= self.applied.log_totals.bytes);
        let Ok(term) = self.log().term(applied) else { return };
        let (info, write) = self.applied.to_write(self.id, term);
        self.raft.mut_store().add_checkpoint(info);
        ops.push(write);

        while self.log().checkpoints().len() > self.checkpoints_max()
            && let Some(index) = self.raft.mut_store().thin_checkpoints()
        {
            ops.push(WriteOp::DropCheckpoint { group: self.id, index });
        }
    }

    /// Number of checkpoints to keep. A long log has more, so that retention cuts it in smaller
    /// steps. That excludes compacted logs, whose sizes cost the square of this number.
    fn checkpoints_max(&self) -> usize {
        if !self.profile().has_readers || self.applied.cleaned.is_some() {
            return self.limits.checkpoints_max;
        }

        let by_size = self.kept_bytes() / LONG_LOG_SPACING / self.limits.checkpoint_bytes.max(1);
        self.limits.checkpoints_max.max(by_size.min(LONG_LOG_CHECKPOINTS_MAX) as usize)
    }

    /// Lets Raft send a checkpoint again that was not answered in time.
    pub(super) fn repeat_lost_checkpoints(&mut self) {
        let progress = self.raft.raft.prs().iter();
        let waiting = progress.filter(|(_, p)| p.state == ProgressState::Snapshot);
        let waiting = waiting.map(|(id, _)| *id).collect();
        let bytes = self.log().oldest().map_or(0, |c| c.state.len());
        for id in self.unanswered_checkpoints.tick(waiting, bytes) {
            self.raft.report_snapshot(id, SnapshotStatus::Failure);
        }
    }
}
