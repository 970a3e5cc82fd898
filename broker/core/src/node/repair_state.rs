//! What a node remembers about the repair of its replicas.

use crate::hash::mix;
use crate::ids::{BrokerId, RaftGroupId, ReplicaId};
use crate::limits::Limits;
use crate::node::catch_up::burst;
use crate::rate::Bucket;
use crate::repair::choice::Wanted;
use crate::repair::worklist::Worklist;
use crate::replica::Replica;
use crate::storage::{StoreError, StoredGroup};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// The repairs of all replicas.
pub(super) struct Repairs {
    /// The replicas with entries to check or to repair.
    pub(super) worklists: BTreeMap<RaftGroupId, Worklist>,
    /// The one entry of each that is being handled.
    pub(super) attempts: BTreeMap<RaftGroupId, Attempt>,
    /// Replicas that take no part. They still lend their entries.
    pub(super) closed: BTreeMap<RaftGroupId, HeldLog>,
    /// Those of them that open once the entries after their newest checkpoint are repaired.
    pub(super) to_open: BTreeMap<RaftGroupId, StoredGroup>,
    /// Replicas that no repair helps. They are reported until their successors replace them.
    pub(super) to_replace: BTreeMap<RaftGroupId, ReplicaId>,
    /// The term and the epoch of the assignment for which a leader has begun to read its whole log.
    pub(super) verified: BTreeMap<RaftGroupId, (u64, u64)>,
    /// The brokers, including this one, that have a damaged table. No entry's repair helps those.
    pub(super) damaged_stores: BTreeSet<BrokerId>,
    /// Bytes that checks may read and repairs may write.
    pub(super) budget: Bucket,
    /// Repaired entries that may not be synced yet.
    pub(super) unsynced: VecDeque<UnsyncedRepair>,
    /// Number of the reads for other brokers that have not ended.
    pub(super) lending: usize,
    /// Group of the last attempt; they take turns.
    pub(super) last_group: RaftGroupId,
    /// It begins at random, so that an answer to an earlier process is ignored.
    pub(super) last_attempt: u64,
}

impl Repairs {
    pub(super) fn new(limits: &Limits, seed: u64, now_ms: u64) -> Self {
        let rate = limits.repair_bytes_per_second;
        Self {
            worklists: BTreeMap::new(),
            attempts: BTreeMap::new(),
            closed: BTreeMap::new(),
            to_open: BTreeMap::new(),
            to_replace: BTreeMap::new(),
            verified: BTreeMap::new(),
            damaged_stores: BTreeSet::new(),
            budget: Bucket::new(rate, burst(rate, limits), now_ms),
            unsynced: VecDeque::new(),
            lending: 0,
            last_group: RaftGroupId(0),
            last_attempt: mix(seed) >> 1,
        }
    }

    /// Limits the budget to an equal portion for each of the shards that repair.
    pub(super) fn share_budget(&mut self, shard_count: u64, limits: &Limits, now_ms: u64) {
        let rate = limits.repair_bytes_per_second.div_ceil(shard_count);
        self.budget.set_rate(rate, burst(rate, limits), now_ms);
    }

    /// Forgets a replica that is removed or quarantined.
    pub(super) fn forget(&mut self, group: RaftGroupId) {
        self.worklists.remove(&group);
        self.attempts.remove(&group);
        self.closed.remove(&group);
        self.to_open.remove(&group);
        self.to_replace.remove(&group);
        self.verified.remove(&group);
    }
}

/// A repaired entry on its way to the disk.
pub(super) struct UnsyncedRepair {
    pub(super) round: u64,
    pub(super) group: RaftGroupId,
    pub(super) index: u64,
    pub(super) bytes: u64,
}

/// The check of some entries, and then the search for a copy of the first one.
pub(super) struct Attempt {
    pub(super) id: u64,
    pub(super) index: u64,
    /// Whether the entry was committed and stored before the check, and so cannot be replaced.
    pub(super) is_committed: bool,
    /// `None` until the check has found damage.
    pub(super) search: Option<Search>,
}

/// Asks one broker after the other, so that a repair copies its entry once.
pub(super) struct Search {
    pub(super) wanted: Wanted,
    pub(super) error: StoreError,
    /// The brokers that have not answered. The last one was asked.
    pub(super) lenders: Vec<BrokerId>,
    /// Tick at which the next one is asked.
    pub(super) deadline: u64,
    /// Whether a successor of the replica would get further if the search fails.
    pub(super) needs_new_replica: bool,
}

/// The stored log of a replica, whether that is open or not.
#[derive(Clone)]
pub(super) struct HeldLog {
    pub(super) replica: ReplicaId,
    pub(super) indexes: Range<u64>,
    /// Index of the last stored entry that is known to be committed.
    pub(super) commit: u64,
    pub(super) term: u64,
    pub(super) cleaned_offset: u64,
}

impl From<&Replica> for HeldLog {
    fn from(replica: &Replica) -> Self {
        let indexes = replica.stored_indexes();
        Self {
            replica: replica.replica(),
            commit: replica.applied().min(indexes.end - 1),
            indexes,
            term: replica.term(),
            cleaned_offset: replica.cleaned_offset(),
        }
    }
}

impl From<&StoredGroup> for HeldLog {
    fn from(stored: &StoredGroup) -> Self {
        let newest = stored.checkpoints.last();
        Self {
            replica: stored.replica,
            // The oldest checkpoint may be the damaged one, so the start is not known.
            indexes: 1..stored.last_index + 1,
            commit: stored.hard.commit.max(newest.map_or(0, |checkpoint| checkpoint.index)),
            term: stored.hard.term,
            cleaned_offset: newest.and_then(|c| c.cleaned.as_ref()).map_or(0, |c| c.offset),
        }
    }
}
