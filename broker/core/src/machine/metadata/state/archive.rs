//! The cluster's ownership of archives.

/// The point that the cluster is about to create in an archive; feature level 11. A point with
/// another token is the work of another cluster, for example of one with cloned volumes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ArchiveClaim {
    /// Id of the archive.
    #[prost(fixed64, tag = "1")]
    pub archive: u64,
    /// Its address.
    #[prost(string, tag = "2")]
    pub url: String,
    /// Counts the clusters that have owned it.
    #[prost(uint64, tag = "3")]
    pub generation: u64,
    /// Number of the point.
    #[prost(uint64, tag = "4")]
    pub number: u64,
    /// Token of the point. Every controller uses it, since a deposed one may still create the point.
    #[prost(fixed64, tag = "5")]
    pub token: u64,
    /// Token of the point before it.
    #[prost(fixed64, tag = "6")]
    pub previous_token: u64,
    /// Whether another cluster has created a point, so that this one uploads nothing.
    #[prost(bool, tag = "7")]
    pub is_fenced: bool,
    /// Whether that is a promoted cluster, and not a copy of this one.
    #[prost(bool, tag = "8")]
    pub is_replaced: bool,
    /// Whether the cluster has stopped for a successor, and has not won a point since.
    #[prost(bool, tag = "9")]
    pub is_demoted: bool,
}

/// How the cluster has begun from a point of an archive; feature level 11.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Recovery {
    /// Number of its first point, which has the logs of the recovered groups.
    #[prost(uint64, tag = "1")]
    pub point: u64,
    /// Term of the entries that give these groups their members.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Groups with ids up to this one are recovered. No object has this id.
    #[prost(uint64, tag = "3")]
    pub last_id: u64,
}
