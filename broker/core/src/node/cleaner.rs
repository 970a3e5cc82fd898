//! What a node remembers about compaction: its compacted partitions, and the pass that runs.

use crate::ids::{RaftGroupId, ReplicaId};
use crate::machine::metadata::state::MetadataState;
use crate::replica::Replica;
use crate::storage::Cleaned;
use std::collections::{BTreeMap, BTreeSet};

/// A node's compacted partitions, and its current pass of compaction.
#[derive(Default)]
pub(super) struct Cleaner {
    /// The groups of compacted topics that have a replica here.
    pub(super) groups: BTreeMap<RaftGroupId, Compacted>,
    /// The groups of other topics that remember too many aborted batches.
    pub(super) emptying: BTreeMap<RaftGroupId, Compacted>,
    /// Group of the last pass; they take turns.
    pub(super) last_group: RaftGroupId,
    /// The last round with writes of a pass.
    pub(super) round: u64,
    /// The group of these writes.
    pub(super) rewritten_group: RaftGroupId,
    /// The groups in which an entry was repaired since the last pass was planned.
    pub(super) interrupted: BTreeSet<RaftGroupId>,
    /// The result of a pass, until that round is synced.
    pub(super) finished: Option<FinishedPass>,
}

/// The fields of the last [`Step`](crate::compaction::Step) of a pass.
pub(super) struct FinishedPass {
    pub(super) group: RaftGroupId,
    pub(super) replica: ReplicaId,
    pub(super) cleaned: Cleaned,
    pub(super) empties_before: Option<u64>,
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

impl Compacted {
    /// Records the offset that another replica of `group` has reported.
    pub(super) fn record_report(&mut self, group: &Replica, replica: u64, offset: u64) {
        self.reports.insert(replica, offset);
        self.reports.retain(|id, _| group.raft.raft.prs().get(*id).is_some());
    }

    /// Returns the offset that all replicas have reached, given that of their `leader`. Returns
    /// `None` while its last decision is not applied, or while a replica may return.
    pub(super) fn reached_by_all(
        &self,
        leader: &Replica,
        own_offset: u64,
        meta: &MetadataState,
    ) -> Option<u64> {
        let Self { reports, proposed: (term, index), .. } = self;
        if *term == leader.term() && *index > leader.applied() || may_regain_replica(leader, meta) {
            return None;
        }

        // Raft sends entries only to these replicas. One that is added later receives them from
        // these, and so without the records that they have removed.
        let reached = leader.raft.raft.prs().iter().map(|(member, _)| {
            let reported = reports.get(member).copied().unwrap_or(0);
            if *member == leader.replica().0 { own_offset } else { reported }
        });
        reached.min()
    }
}

/// Returns true if the cancellation of a move could bring back a replica that is no member. Its log
/// would still have records that the members have removed.
fn may_regain_replica(leader: &Replica, meta: &MetadataState) -> bool {
    let members = leader.raft.raft.prs();
    let is_current = members.iter().all(|(id, _)| *id <= meta.last_id);
    let Some(group) = meta.assignment(leader.id()).filter(|_| is_current) else { return true };

    let staying = group.replicas.iter().filter(|replica| !group.is_joining(replica));
    // A move that cannot be cancelled may get another target, and another reason with it.
    staying.chain(group.sources()).any(|replica| members.get(replica.id).is_none())
}

impl Cleaner {
    /// Discards the pass of a group in which an entry is repaired. The copy may have records that
    /// the pass has removed.
    pub(super) fn interrupt(&mut self, id: RaftGroupId) {
        self.interrupted.insert(id);
        self.finished.take_if(|pass| pass.group == id);

        // The next pass need not wait, if the last one has failed at that entry.
        for compacted in self.groups.get_mut(&id).into_iter().chain(self.emptying.get_mut(&id)) {
            compacted.paused_until = 0;
        }
    }

    /// Records whether a group belongs to a compacted topic.
    pub(super) fn configure(&mut self, id: RaftGroupId, is_compacted: bool) {
        if is_compacted {
            self.groups.entry(id).or_default();
        } else {
            self.groups.remove(&id);
        }
    }
}
