//! The sweeps that the operations of a round make necessary.

use crate::keys::payloads::Sweep;
use std::collections::HashMap;
use weir_core::ids::RaftGroupId;
use weir_core::storage::WriteOp;

/// The index up to which the log of each group was truncated since opening. A sweep begins there,
/// because it would otherwise pass all deleted references of the group again.
#[derive(Default)]
pub(super) struct Sweeps(HashMap<RaftGroupId, u64>);

impl Sweeps {
    /// Returns true if an operation may remove or replace entries.
    pub(super) fn is_due(op: &WriteOp) -> bool {
        whole_range(op).is_some()
    }

    /// Returns the entries that an operation removes or replaces.
    pub(super) fn of(&mut self, op: &WriteOp) -> Option<Sweep> {
        let mut sweep = whole_range(op)?;
        match op {
            WriteOp::Truncate { group, index, .. } => {
                sweep.first = self.0.insert(*group, *index).unwrap_or(0);
            }
            WriteOp::Create { group, .. }
            | WriteOp::Install { group, .. }
            | WriteOp::Destroy { group, .. } => {
                self.0.remove(group);
            }
            _ => {}
        }
        (sweep.first <= sweep.last).then_some(sweep)
    }
}

/// The sweep of an operation, regardless of earlier sweeps.
fn whole_range(op: &WriteOp) -> Option<Sweep> {
    let (group, first, last) = match op {
        WriteOp::Truncate { group, index, .. } => (group, 0, *index),
        WriteOp::Create { group, .. }
        | WriteOp::Install { group, .. }
        | WriteOp::Destroy { group, .. } => (group, 0, u64::MAX),
        WriteOp::Append { group, replace_from, .. } => (group, (*replace_from)?.0, u64::MAX),
        WriteOp::Rewrite { group, entries } => {
            let indexes = || entries.iter().map(|entry| entry.index);
            (group, indexes().min()?, indexes().max()?)
        }
        WriteOp::SetHardState { .. }
        | WriteOp::PutCheckpoint { .. }
        | WriteOp::PutUnencoded { .. }
        | WriteOp::DropCheckpoint { .. }
        | WriteOp::Quarantine { .. }
        | WriteOp::Incarnation { .. } => return None,
    };
    Some(Sweep { group: group.0, first, last })
}
