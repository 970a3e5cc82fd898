//! Journals: recent entries and checkpoints of the groups that one broker leads.

use bytes::Bytes;
use protobuf::ProtobufEnum as _;
use std::ops::Range;
use weir_core::eraftpb::{Entry, EntryType};
use weir_core::storage::Checkpoint;

/// Folder of the journals.
pub const JOURNALS: &str = "journals";

/// The name of a journal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct JournalName {
    /// Number of the point for which it was written.
    #[prost(uint64, tag = "1")]
    pub point: u64,
    /// Separates brokers, parts and attempts.
    #[prost(fixed64, tag = "2")]
    pub random: u64,
}

impl JournalName {
    /// Key of its object.
    pub fn key(&self) -> String {
        format!("{JOURNALS}/{:020}-{:016x}", self.point, self.random)
    }

    /// The name in a key; `None` for another object.
    pub fn of(key: &str) -> Option<Self> {
        let (point, random) = key.rsplit_once('/')?.1.split_once('-')?;
        let name =
            Self { point: point.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        (name.key() == key).then_some(name)
    }
}

/// Where a piece is.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct PiecePlace {
    /// Its journal.
    #[prost(message, required, tag = "1")]
    pub journal: JournalName,
    /// Position of its frame.
    #[prost(uint64, tag = "2")]
    pub position: u64,
    /// Size of its frame.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
}

impl PiecePlace {
    pub(crate) fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.bytes)
    }
}

/// Consecutive entries of one group, which follow either a checkpoint or another piece.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Piece {
    /// The group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The checkpoint.
    #[prost(message, optional, tag = "2")]
    pub base: Option<Checkpoint>,
    /// The other piece.
    #[prost(message, optional, tag = "3")]
    pub previous: Option<PiecePlace>,
    /// The entries.
    #[prost(message, repeated, tag = "4")]
    pub entries: Vec<StoredEntry>,
}

/// An entry of Raft's log.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct StoredEntry {
    #[prost(uint64, tag = "1")]
    index: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(int32, tag = "3")]
    entry_type: i32,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    data: Bytes,
}

impl From<Entry> for StoredEntry {
    fn from(Entry { index, term, entry_type, context, data, .. }: Entry) -> Self {
        Self { index, term, entry_type: entry_type.value(), context, data }
    }
}

impl StoredEntry {
    /// Returns the entry; `None` if Raft has no such type.
    pub(crate) fn into_entry(self) -> Option<Entry> {
        let Self { index, term, entry_type, context, data } = self;
        let entry_type = EntryType::from_i32(entry_type)?;
        Some(Entry { index, term, entry_type, context, data, ..Default::default() })
    }
}
