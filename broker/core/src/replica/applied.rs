//! The applied state of a replica, and its conversion to and from a checkpoint.

use crate::features::FeatureLevel;
use crate::ids::RaftGroupId;
use crate::machine::Machine;
use crate::machine::partition::LogTotals;
use crate::storage::{Checkpoint, Cleaned, StoreError};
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
            cleaned: checkpoint.and_then(|c| c.cleaned.clone()),
            emptied_offset: 0,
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
