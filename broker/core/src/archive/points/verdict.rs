//! What shards note during a pause, and what the notes prove.

use crate::effects::Startup;
use crate::ids::{METADATA_GROUP, RaftGroupId};
use crate::machine::metadata::state::MetadataState;
use crate::node::Node;
use crate::replica::Replica;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A replica is in a term, so it has voted in no later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TermNote {
    pub(super) group: RaftGroupId,
    pub(super) replica: u64,
    pub(super) term: u64,
}

/// A replica considers itself the leader. It may have been replaced.
#[derive(Clone, Default)]
pub(super) struct LeaderNote {
    pub(super) group: RaftGroupId,
    pub(super) term: u64,
    pub(super) commit: u64,
    pub(super) voters: Vec<u64>,
    /// The former voters, during a joint change of the membership.
    pub(super) outgoing: Vec<u64>,
    /// The metadata at `commit`. Only the controller has it, so it need not be sent.
    pub(super) metadata: Option<Arc<MetadataState>>,
}

impl LeaderNote {
    fn of(leader: &Replica) -> Self {
        // Followers, and so their readers, can be ahead of what the leader has applied.
        let commit = leader.committed();
        Self {
            group: leader.id(),
            term: leader.term(),
            commit,
            voters: leader.conf().voters.clone(),
            outgoing: leader.conf().voters_outgoing.clone(),
            metadata: leader.machine().metadata().filter(|_| leader.applied() == commit).cloned(),
        }
    }

    /// Returns true if no successor can have been elected.
    fn is_confirmed(&self, terms: &BTreeSet<TermNote>) -> bool {
        let Self { group, term, .. } = *self;
        let confirms = |replica| terms.contains(&TermNote { group, replica, term });
        let has_majority =
            |voters: &[u64]| voters.iter().filter(|id| confirms(**id)).count() > voters.len() / 2;

        has_majority(&self.voters) && (self.outgoing.is_empty() || has_majority(&self.outgoing))
    }
}

/// The replicas of one shard between two turns.
#[derive(Clone, Default)]
pub struct ShardNote {
    pub(super) terms: Vec<TermNote>,
    pub(super) leaders: Vec<LeaderNote>,
}

impl ShardNote {
    /// Returns true if it confirms the term of any replica.
    pub fn vouches(&self) -> bool {
        !self.terms.is_empty()
    }

    /// Notes all replicas, and wakes none. A group that is unchanged here may have changed under
    /// another leader.
    pub fn of(node: &Node) -> Self {
        // A volume that was rolled back has forgotten its votes.
        if node.startup() != Startup::TakingPart {
            return Self::default();
        }

        let term = |replica: &Replica| TermNote {
            group: replica.id(),
            replica: replica.replica().0,
            term: replica.term(),
        };
        // Until it serves, a new leader does not know what its predecessor has committed.
        let leaders = node.groups().filter(|replica| replica.serves());
        Self {
            terms: node.groups().map(term).collect(),
            leaders: leaders.map(LeaderNote::of).collect(),
        }
    }
}

/// The notes of one broker.
#[derive(Clone)]
pub struct Report {
    /// Whether the gate was closed at the instant of the point.
    pub(super) has_held: bool,
    pub(super) shards: Vec<ShardNote>,
}

/// A prefix of the log of each stored group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The last index of each group that has reported one. It is committed, even if not proven.
    pub ends: BTreeMap<RaftGroupId, u64>,
    /// Groups whose end is missing, or may belong to another instant. If the metadata is unproven,
    /// the list of groups is unknown, and no other group is named.
    pub unproven: Vec<RaftGroupId>,
}

impl Point {
    /// Returns true if the point has the causes of all its entries.
    pub fn is_exact(&self) -> bool {
        self.unproven.is_empty()
    }
}

/// Makes a point from the reports of one pause.
pub(super) fn judge(reports: &[Report]) -> Point {
    let held = || reports.iter().filter(|report| report.has_held).flat_map(|report| &report.shards);
    let terms = BTreeSet::from_iter(held().flat_map(|shard| &shard.terms).copied());
    let leaders = held().flat_map(|shard| &shard.leaders);
    let confirmed = leaders.filter(|leader| leader.is_confirmed(&terms));
    let proven = BTreeMap::from_iter(confirmed.map(|leader| (leader.group, leader)));

    // Unproven groups advance too, because tiering must not depend on exact points.
    let mut ends = BTreeMap::new();
    for leader in reports.iter().flat_map(|report| &report.shards).flat_map(|shard| &shard.leaders)
    {
        let end = ends.entry(leader.group).or_insert(0);
        *end = leader.commit.max(*end);
    }
    ends.extend(proven.values().map(|leader| (leader.group, leader.commit)));

    let Some(meta) = proven.get(&METADATA_GROUP).and_then(|leader| leader.metadata.as_ref()) else {
        return Point { ends, unproven: vec![METADATA_GROUP] };
    };
    let is_stored = |group| meta.assignment(group).is_some_and(|found| !found.is_volatile);
    ends.retain(|group, _| is_stored(*group));

    let groups = meta.groups.keys().copied().map(RaftGroupId);
    let unproven = groups.filter(|group| is_stored(*group) && !proven.contains_key(group));
    Point { ends, unproven: unproven.collect() }
}
