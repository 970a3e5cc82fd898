//! Requests about transactions on their way from any broker to a leader.

use super::records::Grantee;
use super::requests::{TransactionAnswer, TransactionCall};
use crate::ids::RaftGroupId;
use crate::machine::partition::cursor::OffsetRange;
use bytes::Bytes;
use prost::{DecodeError, Message as _};
use std::collections::BTreeMap;

/// Messages of one subscription in one partition that a commit acknowledges.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Wanted {
    /// Raft group of the partition.
    #[prost(uint64, tag = "1")]
    pub partition: u64,
    /// The subscription.
    #[prost(uint64, tag = "2")]
    pub subscription: u64,
    /// Messages with any lease.
    #[prost(message, repeated, tag = "3")]
    pub offsets: Vec<OffsetRange>,
    /// Leases of further messages, by their offsets.
    #[prost(btree_map = "uint64, fixed64", tag = "4")]
    pub leases: BTreeMap<u64, u64>,
}

/// A request for the leader of a Raft group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Errand {
    /// The Raft group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// Name of the transaction.
    #[prost(string, tag = "2")]
    pub name: String,
    /// For a coordinator. Without it, a partition reserves `wanted`.
    #[prost(oneof = "TransactionCall", tags = "3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15")]
    pub call: Option<TransactionCall>,
    /// What a commit acknowledges.
    #[prost(message, repeated, tag = "50")]
    pub wanted: Vec<Wanted>,
    /// Position among the coordinators of the one that reserves.
    #[prost(uint32, tag = "51")]
    pub source: u32,
    /// The attempt that reserves.
    #[prost(fixed64, tag = "52")]
    pub attempt: u64,
    /// The client that commits a stored transaction, if it needs grants.
    #[prost(message, optional, boxed, tag = "53")]
    pub committer: Option<Box<Grantee>>,
}

impl Errand {
    /// A request for a coordinator.
    pub fn new(coordinator: RaftGroupId, name: String, call: TransactionCall) -> Self {
        Self { group: coordinator.0, name, call: Some(call), ..Default::default() }
    }

    /// Encodes it for another broker.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes it. The result is a copy, so that a coordinator keeps no frame of a peer in memory.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        Self::decode(bytes)
    }
}

impl TransactionAnswer {
    /// Encodes it for another broker.
    pub fn to_bytes(&self) -> Bytes {
        self.encode_to_vec().into()
    }

    /// Decodes it.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError> {
        Self::decode(bytes)
    }
}
