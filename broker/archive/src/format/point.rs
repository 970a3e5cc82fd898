//! The root of an archive, and its points.

use super::journal::PiecePlace;
use std::collections::BTreeMap;
use weir_core::archive::pieces::Chain;

/// Key of the [`Root`].
pub const ROOT: &str = "archive";
/// Folder of the points.
pub const POINTS: &str = "points";
/// Folder of the marks of standbys.
pub const STANDBYS: &str = "standbys";

/// Identifies an archive. If its folder is emptied, the next root has another id, so that all
/// partitions are uploaded again.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Root {
    /// A random number, but not 0.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The cluster that has created it.
    #[prost(string, tag = "2")]
    pub cluster_id: String,
}

/// Returns the key with which a standby marks a copy as its own.
pub fn standby_key(cluster_id: &str) -> String {
    format!("{STANDBYS}/{cluster_id}")
}

/// Key of the mark that a bucket has only copies of a cluster's points, so that a fence there stops nobody.
pub fn copies_key(cluster_id: &str) -> String {
    format!("copies/{cluster_id}")
}

/// Returns the key with which a cluster says that it writes nothing here after this point.
pub fn departure_key(last: &Point) -> String {
    format!("departures/{:016x}", last.token)
}

/// Key of a point.
pub fn point_key(number: u64) -> String {
    format!("{POINTS}/{number:020}")
}

/// Number of the point with this key; `None` for another object.
pub fn point_number(key: &str) -> Option<u64> {
    let number = key.rsplit_once('/')?.1.parse().ok()?;
    (point_key(number) == key).then_some(number)
}

/// Number and time of a point.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PointMark {
    /// Its number.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Its time, ms since the epoch.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
}

/// What a point has of one group.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GroupRecord {
    /// The last piece. Each piece names the one before it, back to the base.
    #[prost(message, required, tag = "1")]
    pub last: PiecePlace,
    /// What these pieces contain.
    #[prost(message, required, tag = "2")]
    pub chain: Chain,
    /// Term of the leader that has noted the end.
    #[prost(uint64, tag = "3")]
    pub leader_term: u64,
    /// The point for which the base was written.
    #[prost(message, required, tag = "4")]
    pub base: PointMark,
    /// Offset before which a partition's kept records are in the segments that it lists.
    #[prost(uint64, tag = "5")]
    pub covered_offset: u64,
}

/// All stored groups of a cluster at one instant. It can be read without any other point.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Point {
    /// Its number, from 1 on.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Confirmed time of its pause, ms since the epoch. It is never before that of its parent.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// Number of the point that it continues; 0 for none.
    #[prost(uint64, tag = "3")]
    pub parent: u64,
    /// Id of the archive.
    #[prost(fixed64, tag = "4")]
    pub archive: u64,
    /// The cluster that has created it.
    #[prost(string, tag = "5")]
    pub cluster_id: String,
    /// The token that this cluster has recorded for it.
    #[prost(fixed64, tag = "6")]
    pub token: u64,
    /// Feature level of the cluster.
    #[prost(uint32, tag = "7")]
    pub feature_level: u32,
    /// Number of the losses of data that the cluster has accepted.
    #[prost(uint64, tag = "8")]
    pub losses: u64,
    /// The first point of each generation so far. They are never deleted.
    #[prost(uint64, repeated, tag = "9")]
    pub generations: Vec<u64>,
    /// The oldest point that can be recovered.
    #[prost(uint64, tag = "10")]
    pub horizon: u64,
    /// Time at which the horizon has last moved.
    #[prost(uint64, tag = "11")]
    pub horizon_moved_ms: u64,
    /// The newest exact point, which may be this one.
    #[prost(message, optional, tag = "12")]
    pub newest_exact: Option<PointMark>,
    /// The groups, by id.
    #[prost(btree_map = "uint64, message", tag = "13")]
    pub groups: BTreeMap<u64, GroupRecord>,
    /// Groups that may belong to another instant, or are missing. If the metadata is among them,
    /// others may be, too.
    #[prost(uint64, repeated, tag = "14")]
    pub unproven: Vec<u64>,
    /// Those of them that had a leader, and still keep their earlier state, or have none.
    #[prost(uint64, repeated, tag = "15")]
    pub behind: Vec<u64>,
    /// Whether the cluster is demoted, and the point has all that it has acknowledged.
    #[prost(bool, tag = "16")]
    pub is_final: bool,
    /// If it is set, this cluster has created the point in order to fence the one of `cluster_id`.
    /// It has the contents of its parent.
    #[prost(string, tag = "17")]
    pub replaced_by: String,
    /// In the first point of a promoted cluster, the term in which its groups begin; otherwise 0.
    /// Such a point still has the metadata of the cluster before it.
    #[prost(uint64, tag = "18")]
    pub recovery_term: u64,
    /// In such a point, the cluster that a person has named to be stopped; empty for none.
    #[prost(string, tag = "19")]
    pub replaces: String,
}

impl Point {
    /// Its number and time.
    pub fn mark(&self) -> PointMark {
        PointMark { number: self.number, time_ms: self.time_ms }
    }

    /// Returns true if it has whole transactions, and no acknowledgement without its effects.
    pub fn is_exact(&self) -> bool {
        self.unproven.is_empty()
    }

    /// Id of the cluster that may create the next point.
    pub fn owner(&self) -> &str {
        if self.replaced_by.is_empty() { &self.cluster_id } else { &self.replaced_by }
    }

    /// Counts the clusters that have owned the archive up to this point.
    pub fn generation(&self) -> u64 {
        self.generations.len() as u64
    }
}
