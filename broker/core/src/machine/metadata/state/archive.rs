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
}
