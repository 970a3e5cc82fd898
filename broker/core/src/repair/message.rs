//! Messages with which a replica borrows an entry. Brokers that do not know them do not answer.

use bytes::Bytes;
use protobuf::ProtobufEnum as _;
use raft::eraftpb::{Entry, EntryType};

/// A request for an entry, or its answer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RepairMessage {
    /// Raft group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// Index of the entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Identifies the attempt. The answer repeats it.
    #[prost(uint64, tag = "3")]
    pub attempt: u64,
    /// Whether this is the answer.
    #[prost(bool, tag = "4")]
    pub is_answer: bool,
    /// In an answer: the sender's entry at that index, if it has a readable one.
    #[prost(message, optional, boxed, tag = "5")]
    pub copy: Option<Box<EntryCopy>>,
}

/// An entry of another replica, with the state of that replica before the entry was read.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EntryCopy {
    /// The replica.
    #[prost(uint64, tag = "1")]
    pub replica: u64,
    /// Whether the replica knows that the entry is committed.
    #[prost(bool, tag = "2")]
    pub is_committed: bool,
    /// The replica has removed all records that are superseded by one before this offset.
    #[prost(uint64, tag = "3")]
    pub cleaned_offset: u64,
    /// Term of the entry.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// Raft's type of the entry.
    #[prost(int32, tag = "5")]
    pub entry_type: i32,
    /// Context of the entry.
    #[prost(bytes = "bytes", tag = "6")]
    pub context: Bytes,
    /// Data of the entry.
    #[prost(bytes = "bytes", tag = "7")]
    pub data: Bytes,
}

impl EntryCopy {
    pub(crate) fn with_entry(self, Entry { term, entry_type, context, data, .. }: Entry) -> Self {
        Self { term, entry_type: entry_type.value(), context, data, ..self }
    }

    /// Returns `None` for an unknown type.
    pub(crate) fn entry(&self, index: u64) -> Option<Entry> {
        Some(Entry {
            index,
            term: self.term,
            entry_type: EntryType::from_i32(self.entry_type)?,
            context: self.context.clone(),
            data: self.data.clone(),
            ..Default::default()
        })
    }
}
