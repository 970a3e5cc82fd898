//! The state of restores; feature level 7.

use super::specs::TopicSpec;

/// What a staged topic becomes when its restore is committed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Staged {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Spec, unless a topic with that name exists.
    #[prost(message, required, tag = "2")]
    pub spec: TopicSpec,
}

/// Ids of the latest restores; 0 for none.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Restores {
    /// The restore to which the staged topics belong.
    #[prost(uint64, tag = "1")]
    pub open: u64,
    /// The last one that was committed.
    #[prost(uint64, tag = "2")]
    pub committed: u64,
}
