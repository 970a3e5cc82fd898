//! The applied state of a replica, and its conversion to and from a checkpoint.

use crate::features::FeatureLevel;
use crate::ids::RaftGroupId;
use crate::machine::Machine;
use crate::machine::partition::LogTotals;
use crate::replica::log::CheckpointInfo;
use crate::storage::{
    Checkpoint, Cleaned, StoreError, UnencodedCheckpoint, UnencodedState, WriteOp,
};
use bytes::Bytes;
use raft::eraftpb::ConfState;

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
    /// See [`Checkpoint::membership_fence`].
    pub(super) membership_fence: u64,
    /// Progress of compaction. It is not a result of the entries, but is stored with it.
    pub(super) cleaned: Option<Cleaned>,
    /// Aborted batches before this offset are durably emptied. After a restart, a pass finds it again.
    pub(super) emptied_offset: u64,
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
            membership_fence: checkpoint.map_or(0, |c| c.membership_fence),
            cleaned: checkpoint.and_then(|c| c.cleaned.clone()),
            emptied_offset: 0,
        })
    }

    /// The write that stores this state. `term` is the term of the last applied entry.
    pub(super) fn to_write(&self, group: RaftGroupId, term: u64) -> (CheckpointInfo, WriteOp) {
        let state = match &self.machine {
            Machine::Metadata(state) => UnencodedState::Metadata(state.clone()),
            Machine::Coordinator(state) => UnencodedState::Coordinator(state.snapshot()),
            Machine::Partition(_) => {
                let checkpoint = self.to_checkpoint(term, self.machine.encode());
                return ((&checkpoint).into(), WriteOp::PutCheckpoint { group, checkpoint });
            }
        };

        let header = self.to_checkpoint(term, Bytes::new());
        let checkpoint = Box::new(UnencodedCheckpoint { header, state });
        ((&checkpoint.header).into(), WriteOp::PutUnencoded { group, checkpoint })
    }

    fn to_checkpoint(&self, term: u64, state: Bytes) -> Checkpoint {
        let mut checkpoint = Checkpoint {
            index: self.index,
            term,
            next_offset: self.machine.next_offset(),
            log_bytes: self.log_totals.bytes,
            append_time_ms: self.log_totals.append_time_ms,
            state,
            kind: self.machine.kind().stored(),
            cleaned: self.cleaned.clone(),
            membership_fence: self.membership_fence,
            ..Default::default()
        };
        checkpoint.set_conf_state(&self.conf);
        checkpoint
    }
}
