//! Commands that delete a subscription or a queue on conditions; feature level 11.

use crate::machine::metadata::state::{Conditions, Obstacle};

/// Begins an attempt, unless one is under way.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BeginClosing {
    /// Full name of the subscription.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its id.
    #[prost(uint64, tag = "2")]
    pub id: u64,
    /// What must hold.
    #[prost(message, required, tag = "3")]
    pub conditions: Conditions,
    /// Raft groups of the partitions that it reads; at least one.
    #[prost(uint64, repeated, tag = "4")]
    pub groups: Vec<u64>,
}

/// A broker's vote on an attempt. It has no effect once the attempt has ended.
#[derive(Clone, PartialEq, prost::Message)]
pub struct VoteOnClosing {
    /// Full name of the subscription.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Id of the attempt.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// Raft groups in which the conditions hold.
    #[prost(uint64, repeated, tag = "3")]
    pub agreed: Vec<u64>,
    /// Ends the attempt without a deletion.
    #[prost(enumeration = "Obstacle", optional, tag = "4")]
    pub obstacle: Option<i32>,
}
