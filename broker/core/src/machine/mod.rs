//! Registry of the replicated state machines. The same entries result in the same state on every
//! replica. Only this file and `kind.rs` list all machines.

pub mod channel;
pub mod coordinator;
mod interface;
mod kind;
pub(crate) mod loss;
pub mod metadata;
pub mod partition;

use crate::features::{FeatureLevel, UnknownRecord, Unsupported};
use crate::ids::RaftGroupId;
use crate::machine::coordinator::CoordinatorState;
use crate::machine::metadata::command::{Answer, MetadataError};
use crate::machine::metadata::state::MetadataState;
use crate::machine::partition::PartitionState;
use crate::storage::{Checkpoint, StoreError};
use bytes::Bytes;
pub use interface::StateMachine;
pub use kind::{MachineKind, MachineProfile};
use raft::eraftpb::Entry;
use std::sync::Arc;

/// Replicated state of a Raft group.
pub enum Machine {
    /// State of the metadata group.
    Metadata(Arc<MetadataState>),
    /// State of a partition.
    Partition(PartitionState),
    /// State of a coordinator of consumer groups.
    Coordinator(CoordinatorState),
}

impl Machine {
    /// Restores the machine that a checkpoint names. Without a checkpoint, the machine is empty.
    pub fn decode(
        group: RaftGroupId,
        checkpoint: Option<&Checkpoint>,
        supported: FeatureLevel,
    ) -> Result<Self, StoreError> {
        let empty = Checkpoint::default();
        let &Checkpoint { index, kind, next_offset, append_time_ms, ref state, .. } =
            checkpoint.unwrap_or(&empty);
        let unsupported = |reason| Unsupported { group, index, reason };
        let decoded = match MachineKind::read(kind, group).map_err(unsupported)? {
            MachineKind::Metadata => StateMachine::decode(state, next_offset).map(Self::Metadata),
            MachineKind::Partition => StateMachine::decode(state, next_offset).map(Self::Partition),
            MachineKind::Coordinator => {
                StateMachine::decode(state, next_offset).map(Self::Coordinator)
            }
        };
        let damaged = |e| StoreError::Damaged { group, index, what: format!("checkpoint: {e}") };
        let mut machine = decoded.map_err(damaged)?;
        if let Self::Partition(state) = &mut machine {
            state.transactions.set_restored(append_time_ms);
        }

        machine.level().check(supported).map_err(unsupported)?;
        Ok(machine)
    }

    /// Kind of the machine.
    pub fn kind(&self) -> MachineKind {
        match self {
            Self::Metadata(_) => MachineKind::Metadata,
            Self::Partition(_) => MachineKind::Partition,
            Self::Coordinator(_) => MachineKind::Coordinator,
        }
    }

    /// See [`StateMachine::level`].
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Metadata(state) => state.level(),
            Self::Partition(state) => state.level(),
            Self::Coordinator(state) => state.level(),
        }
    }

    /// See [`StateMachine::apply`]. Returns the answer to a metadata command.
    pub fn apply(
        &mut self,
        entry: &Entry,
        supported: FeatureLevel,
    ) -> Result<Option<Result<Answer, MetadataError>>, UnknownRecord> {
        match self {
            Self::Metadata(state) => state.apply(entry, supported),
            Self::Partition(state) => state.apply(entry, supported).map(|()| None),
            Self::Coordinator(state) => state.apply(entry, supported).map(|()| None),
        }
    }

    /// See [`StateMachine::encode`].
    pub fn encode(&self) -> Bytes {
        match self {
            Self::Metadata(state) => state.encode(),
            Self::Partition(state) => state.encode(),
            Self::Coordinator(state) => state.encode(),
        }
    }

    /// State of the metadata group; `None` for other machines.
    pub fn metadata(&self) -> Option<&Arc<MetadataState>> {
        if let Self::Metadata(state) = self { Some(state) } else { None }
    }

    /// State of a partition; `None` for other machines.
    pub fn partition(&self) -> Option<&PartitionState> {
        if let Self::Partition(state) = self { Some(state) } else { None }
    }

    /// State of a coordinator; `None` for other machines.
    pub fn coordinator(&self) -> Option<&CoordinatorState> {
        if let Self::Coordinator(state) = self { Some(state) } else { None }
    }

    pub(crate) fn next_offset(&self) -> u64 {
        self.partition().map_or(0, |state| state.next_offset)
    }

    pub(crate) fn start_offset(&self) -> u64 {
        self.partition().map_or(0, |state| state.cut.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::LEVEL_MAX;
    use crate::ids::METADATA_GROUP;

    #[test]
    fn a_checkpoint_names_its_machine_and_an_unknown_machine_stops_the_broker() {
        let restore = |group, kind| {
            let checkpoint = Checkpoint { index: 3, kind, ..Default::default() };
            Machine::decode(group, Some(&checkpoint), LEVEL_MAX).map(|machine| machine.kind())
        };
        let kinds =
            [(METADATA_GROUP, MachineKind::Metadata), (RaftGroupId(7), MachineKind::Partition)];
        let coordinator = MachineKind::Coordinator;
        assert_eq!(restore(RaftGroupId(7), coordinator.stored()), Ok(coordinator));
        for (group, kind) in kinds {
            assert_eq!(restore(group, kind.stored()), Ok(kind));
            assert_eq!(restore(group, 0), Ok(kind));
            let unknown = Unsupported { group, index: 3, reason: UnknownRecord::Kind };
            assert_eq!(restore(group, 99), Err(unknown.into()));
        }
    }
}
