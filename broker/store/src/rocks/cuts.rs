//! Deletes the tables that contain only removed entries. RocksDB records that durably at once, so
//! it follows the sync of the removal. Otherwise a power loss could restore the old start of a log
//! without its entries. A table that is missed is left to compaction.

use super::{LOG, RocksStore};
use crate::keys::log;
use std::collections::BTreeMap;
use weir_core::ids::RaftGroupId;
use weir_core::storage::WriteOp;

/// A removal of the oldest entries of a log.
struct Cut {
    last_index: u64,
    /// Number of the sync that makes it durable.
    sync: u64,
}

/// The removals whose tables are not deleted yet.
#[derive(Default)]
pub(super) struct Cuts(BTreeMap<RaftGroupId, Cut>);

/// The logs whose start a round changes, with the index of the last removed entry. A new replica
/// has none, because it writes under the keys of its predecessor.
pub(super) type Starts = BTreeMap<RaftGroupId, Option<u64>>;

pub(super) fn changed_starts(ops: &[WriteOp]) -> Starts {
    let mut starts = Starts::new();
    starts.extend(ops.iter().filter_map(|op| match op {
        WriteOp::Truncate { group, index, .. } => Some((*group, Some(*index))),
        WriteOp::Install { group, checkpoint } => Some((*group, Some(checkpoint.index))),
        WriteOp::Destroy { group, .. } => Some((*group, Some(u64::MAX))),
        WriteOp::Create { group, .. } => Some((*group, None)),
        _ => None,
    }));
    starts
}

impl RocksStore {
    /// Drops the earlier cuts of logs before a round is written, whose entries they might cover.
    pub(super) fn forget_cuts(&self, starts: &Starts) {
        for group in starts.keys() {
            self.cuts.lock().0.remove(group);
        }
    }

    /// Notes the cuts of a round that is written.
    pub(super) fn note_cuts(&self, starts: Starts) {
        for (group, last_index) in starts {
            if let Some(last_index) = last_index {
                let cut = Cut { last_index, sync: self.syncs.next() };
                self.cuts.lock().0.insert(group, cut);
            }
        }
    }

    /// Deletes the tables of the cuts that the sync with this number has covered. If another writer
    /// is at the cuts, they wait for the next sync.
    pub(super) fn delete_cut_tables(&self, synced: u64) {
        let Some(mut cuts) = self.cuts.try_lock() else { return };
        cuts.0.retain(|group, cut| {
            let is_durable = cut.sync <= synced;
            if is_durable {
                let from = log::key(group.0, 0);
                let to = log::key(group.0, cut.last_index);
                let _ = self.db.delete_file_in_range_cf(self.family(LOG), from, to);
            }
            !is_durable
        });
    }
}
