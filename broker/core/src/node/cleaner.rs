//! What a node remembers about compaction: its compacted partitions, and the pass that runs.

use crate::ids::{RaftGroupId, ReplicaId};
use crate::storage::Cleaned;
use std::collections::BTreeMap;

/// See the module.
#[derive(Default)]
pub(super) struct Cleaner {
    /// The groups of compacted topics that have a replica here.
    pub(super) groups: BTreeMap<RaftGroupId, Compacted>,
    /// Group of the last pass; they take turns.
    pub(super) last_group: RaftGroupId,
    /// The last round with writes of a pass.
    pub(super) round: u64,
    /// The result of a pass, until that round is synced.
    pub(super) finished: Option<(RaftGroupId, ReplicaId, Cleaned)>,
}

#[derive(Default)]
pub(super) struct Compacted {
    /// The offsets that other replicas have reported, by id. A report remains true, because a
    /// replica that loses its data gets another id.
    pub(super) reports: BTreeMap<u64, u64>,
    /// Term and index of the last decision that was proposed here.
    pub(super) proposed: (u64, u64),
    /// Tick before which no pass begins.
    pub(super) paused_until: u64,
}

impl Cleaner {
    /// Records whether a group belongs to a compacted topic.
    pub(super) fn configure(&mut self, id: RaftGroupId, is_compacted: bool) {
        if is_compacted {
            self.groups.entry(id).or_default();
        } else {
            self.groups.remove(&id);
        }
    }
}
