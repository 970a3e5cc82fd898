//! What shards note during a pause, and what the notes prove. Brokers exchange the notes as protobuf
//! messages, so tags are stable.

use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use std::collections::{BTreeMap, BTreeSet};

/// A replica is in a term, so it has voted in no later one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct TermNote {
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) replica: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) term: u64,
}

/// Where the leader of a group stands.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct End {
    /// The leader's broker.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// The leader's term.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The commit index.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// Start of a partition's log.
    #[prost(uint64, tag = "4")]
    pub start_offset: u64,
    /// Id of the archive that has its segments.
    #[prost(fixed64, tag = "5")]
    pub(crate) archive: u64,
    /// End of these segments.
    #[prost(uint64, tag = "6")]
    pub(crate) archived_offset: u64,
}

impl End {
    /// Offset before which all kept records are in segments of an archive.
    pub fn covered_offset(&self, archive: u64) -> u64 {
        self.start_offset.max(if archive == self.archive { self.archived_offset } else { 0 })
    }
}

/// A replica considers itself the leader. It may have been replaced.
#[derive(Clone, prost::Message)]
pub(crate) struct LeaderNote {
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    #[prost(message, required, tag = "2")]
    pub(crate) end: End,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) voters: Vec<u64>,
    /// The former voters, during a joint change of the membership.
    #[prost(uint64, repeated, tag = "4")]
    pub(crate) outgoing: Vec<u64>,
    /// The stored groups of the metadata at its commit index; none if that is not applied.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) stored_groups: Vec<u64>,
}

impl LeaderNote {
    /// Returns true if no successor can have been elected.
    fn is_confirmed(&self, terms: &BTreeSet<TermNote>) -> bool {
        let (group, term) = (self.group, self.end.term);
        let confirms = |replica| terms.contains(&TermNote { group, replica, term });
        let has_majority =
            |voters: &[u64]| voters.iter().filter(|id| confirms(**id)).count() > voters.len() / 2;

        has_majority(&self.voters) && (self.outgoing.is_empty() || has_majority(&self.outgoing))
    }
}

/// The replicas of one shard between two turns.
#[derive(Clone, prost::Message)]
pub struct ShardNote {
    #[prost(message, repeated, tag = "1")]
    pub(crate) terms: Vec<TermNote>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) leaders: Vec<LeaderNote>,
    /// Id of the hold on the leaders' logs.
    #[prost(fixed64, tag = "3")]
    pub(crate) hold: u64,
    /// In a demoted cluster, the claim that the shard knows, if it has nothing in flight.
    #[prost(uint64, optional, tag = "4")]
    pub(crate) quiet_since: Option<u64>,
}

impl ShardNote {
    /// Returns true if it confirms the term of any replica.
    pub fn vouches(&self) -> bool {
        !self.terms.is_empty()
    }
}

/// The notes of one broker.
#[derive(Clone, prost::Message)]
pub struct Report {
    /// Whether the gate was closed at the instant of the point.
    #[prost(bool, tag = "1")]
    pub(crate) has_held: bool,
    #[prost(message, repeated, tag = "2")]
    pub(crate) shards: Vec<ShardNote>,
}

/// A prefix of the log of each stored group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    /// The end of each group that has reported one. It is committed, even if not proven.
    pub ends: BTreeMap<RaftGroupId, End>,
    /// Groups whose end is missing, or may belong to another instant. If the metadata is unproven,
    /// the list of groups is unknown, and no other group is named.
    pub unproven: Vec<RaftGroupId>,
    /// The holds of each broker that has reported, by shard.
    pub holds: BTreeMap<BrokerId, Vec<u64>>,
    /// The brokers that know of a demotion and have nothing in flight, with the number of the point
    /// whose claim all their shards know.
    pub quiet: BTreeMap<BrokerId, u64>,
}

impl Point {
    /// Returns true if the point has the causes of all its entries.
    pub fn is_exact(&self) -> bool {
        self.unproven.is_empty()
    }
}

/// Makes a point from the reports of one pause.
pub(super) fn judge(reports: &BTreeMap<BrokerId, Report>) -> Point {
    let held = || reports.values().filter(|report| report.has_held).flat_map(|r| &r.shards);
    let terms = BTreeSet::from_iter(held().flat_map(|shard| &shard.terms).copied());
    let leaders = held().flat_map(|shard| &shard.leaders);
    let confirmed = leaders.filter(|leader| leader.is_confirmed(&terms));
    let proven = BTreeMap::from_iter(confirmed.map(|leader| (RaftGroupId(leader.group), leader)));

    // Unproven groups advance too, because tiering must not depend on exact points.
    let shards = reports.values().flat_map(|report| &report.shards);
    let mut all = Vec::from_iter(shards.flat_map(|shard| &shard.leaders));
    all.sort_by_key(|leader| (leader.end.term, leader.end.index));
    let mut ends = BTreeMap::new();
    ends.extend(all.iter().map(|leader| (RaftGroupId(leader.group), leader.end)));
    ends.extend(proven.iter().map(|(group, leader)| (*group, leader.end)));

    let holds_of = |report: &Report| report.shards.iter().map(|shard| shard.hold).collect();
    let holds = reports.iter().map(|(broker, report)| (*broker, holds_of(report))).collect();

    let quiet_of = |report: &Report| report.shards.iter().map(|shard| shard.quiet_since).min()?;
    let quiet = reports.iter().filter_map(|(at, report)| Some((*at, quiet_of(report)?))).collect();

    let groups = proven.get(&METADATA_GROUP).into_iter().flat_map(|leader| &leader.stored_groups);
    let stored = BTreeSet::from_iter(groups.copied().map(RaftGroupId));
    if stored.is_empty() {
        return Point { ends, unproven: vec![METADATA_GROUP], holds, quiet };
    }
    ends.retain(|group, _| stored.contains(group));

    let unproven = stored.into_iter().filter(|group| !proven.contains_key(group));
    Point { ends, unproven: unproven.collect(), holds, quiet }
}
