//! Checkpoints of the applied state. A replica writes one after every `checkpoint_bytes` of log,
//! and of a log without readers also after `checkpoint_entries`. It restarts from the newest. If it
//! lacks entries that the leader has removed, it receives the leader's oldest checkpoint.

use crate::effects::Effects;
use crate::features::FeatureLevel;
use crate::ids::RaftGroupId;
use crate::machine::Machine;
use crate::machine::partition::LogTotals;
use crate::replica::Replica;
use crate::storage::{Checkpoint, Cleaned, StoreError, WriteOp};
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::ConfState;
use raft::{ProgressState, SnapshotStatus, Storage as _};
use std::collections::BTreeMap;

/// Ticks after which an unanswered checkpoint is sent again: either it or its answer was lost with
/// a connection. Raft alone would wait without a limit.
const CHECKPOINT_ANSWER_TICKS: usize = 40;

/// A large checkpoint has one more tick for this many bytes, so that its copies do not pile up.
const CHECKPOINT_BYTES_PER_TICK: usize = 64 << 10;

/// The result of all applied entries, as a checkpoint records it.
pub(super) struct AppliedState {
    /// Index of the last applied entry.
    pub(super) index: u64,
    pub(super) machine: Machine,
    pub(super) log_totals: LogTotals,
    /// Membership of the Raft group.
    pub(super) conf: ConfState,
    /// Index of the entry or checkpoint that set the membership.
    pub(super) conf_index: u64,
    /// Progress of compaction. It is not a result of the entries, but is stored with it.
    pub(super) cleaned: Option<Cleaned>,
}

impl AppliedState {
    /// Restores the state from a checkpoint. Without one, nothing is applied yet.
    pub(super) fn restore(
        group: RaftGroupId,
        checkpoint: Option<&Checkpoint>,
        supported: FeatureLevel,
    ) -> Result<Self, StoreError> {
        let index = checkpoint.map_or(0, |c| c.index);
        Ok(Self {
            index,
            machine: Machine::decode(group, checkpoint, supported)?,
            log_totals: checkpoint.map_or(LogTotals::default(), |c| LogTotals {
                bytes: c.log_bytes,
                append_time_ms: c.append_time_ms,
            }),
            conf: checkpoint.map(Checkpoint::conf_state).unwrap_or_default(),
            conf_index: index,
            cleaned: checkpoint.and_then(|c| c.cleaned.clone()),
        })
    }

    /// The checkpoint of this state. `term` is the term of the last applied entry.
    pub(super) fn to_checkpoint(&self, term: u64) -> Checkpoint {
        let mut checkpoint = Checkpoint {
            index: self.index,
            term,
            next_offset: self.machine.next_offset(),
            log_bytes: self.log_totals.bytes,
            append_time_ms: self.log_totals.append_time_ms,
            state: self.machine.encode(),
            kind: self.machine.kind().stored(),
            cleaned: self.cleaned.clone(),
            ..Default::default()
        };
        checkpoint.set_conf_state(&self.conf);
        checkpoint
    }
}

/// Checkpoints that a leader has sent and that followers have not answered: ticks since then, by
/// replica.
#[derive(Default)]
pub(super) struct UnansweredCheckpoints(BTreeMap<u64, usize>);

impl UnansweredCheckpoints {
    /// Counts one tick. `waiting` are the replicas whose answer Raft waits for; returns those whose
    /// checkpoint of `bytes` must be sent again.
    fn tick(&mut self, mut waiting: Vec<u64>, bytes: usize) -> Vec<u64> {
        let ticks_max = CHECKPOINT_ANSWER_TICKS + bytes / CHECKPOINT_BYTES_PER_TICK;
        self.0.retain(|id, _| waiting.contains(id));
        waiting.retain(|id| {
            let ticks = self.0.entry(*id).or_default();
            *ticks = (*ticks + 1) % ticks_max;
            *ticks == 0
        });
        waiting
    }
}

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
        self.raft.skip_bcast_commit(!self.profile().broadcasts_commits);
        self.installed = Some(checkpoint.index);
        out.advanced.push((self.id, checkpoint.next_offset));
        if let Some(state) = self.machine().metadata() {
            out.metadata = Some(state.clone());
        }
        self.raft.mut_store().install(checkpoint);
        self.log().tail().raise_start_offset(self.machine().start_offset());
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

    /// Writes a checkpoint of the applied state, unless the newest one already records it.
    pub(crate) fn checkpoint(&mut self, ops: &mut Vec<WriteOp>) {
        let applied = self.applied.index;
        let Some(newest) = self.log().checkpoints().back().filter(|c| c.index < applied) else {
            return;
        };
        assert!(newest.log_bytes <= self.applied.log_totals.bytes);
        let Ok(term) = self.log().term(applied) else { return };
        let checkpoint = self.applied.to_checkpoint(term);
        self.raft.mut_store().add_checkpoint(&checkpoint);
        ops.push(WriteOp::PutCheckpoint { group: self.id, checkpoint });
        while self.log().checkpoints().len() > self.limits.checkpoints_max
            && let Some(index) = self.raft.mut_store().thin_checkpoints()
        {
            ops.push(WriteOp::DropCheckpoint { group: self.id, index });
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_checkpoint_is_repeated_later_than_a_small_one() {
        let repeated_at = |bytes| {
            let mut unanswered = UnansweredCheckpoints::default();
            (1..1_000).find(|_| unanswered.tick(vec![7], bytes) == [7])
        };
        assert_eq!((repeated_at(100), repeated_at(32 << 20)), (Some(40), Some(552)));
    }
}
