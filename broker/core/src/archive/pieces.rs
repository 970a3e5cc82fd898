//! What a journal gets of one group: the entries since the last point, or a *base*, which is a
//! checkpoint whose earlier records are all in segments, with the entries after it.

use super::LogSource;
use crate::ids::RaftGroupId;
use crate::storage::{Checkpoint, StoreError, UnencodedCheckpoint};
use raft::eraftpb::Entry;

/// What the previous point has of a group, and what may be continued.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Chain {
    /// Index of the last entry.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Term of that entry. After a loss of data, the log may have another entry there.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Offset before which the records are only in segments.
    #[prost(uint64, tag = "3")]
    pub base_offset: u64,
    /// Size of the base and of all later entries.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The announced limit of tombstones when the base was read. No piece has a record that a
    /// tombstone before this offset deletes.
    #[prost(uint64, tag = "5")]
    pub tombstones_end: u64,
}

/// The controller's request to journal a group.
#[derive(Clone, Copy, Debug)]
pub struct PieceOrder {
    /// The group.
    pub group: RaftGroupId,
    /// Index that the leader has noted.
    pub index: u64,
    /// At that index, all kept records before this offset are in segments.
    pub covered_offset: u64,
    /// The previous state, with the age of its base in ms.
    pub previous: Option<(Chain, u64)>,
}

/// The checkpoint of a base.
pub enum Base {
    /// The store has it, at this index.
    Stored(u64),
    /// The applied state of a partition.
    Applied(Box<Checkpoint>),
    /// The applied state of another group.
    Unencoded(Box<UnencodedCheckpoint>),
}

/// Reads what a journal gets of a group.
pub struct PiecePlan {
    /// The group.
    pub group: RaftGroupId,
    /// Term of the last entry.
    pub term: u64,
    /// Estimated size.
    pub bytes: u64,
    /// See [`Chain::tombstones_end`].
    pub tombstones_end: u64,
    pub(crate) base: Option<Base>,
    pub(crate) indexes: std::ops::Range<u64>,
    pub(crate) log: LogSource,
}

impl PiecePlan {
    /// Returns true if it begins with a checkpoint that was not read yet.
    pub fn has_base(&self) -> bool {
        self.base.is_some()
    }

    /// Returns the checkpoint if the piece begins with one that was not read yet. It may wait for
    /// the disk.
    pub fn read_base(&mut self) -> Result<Option<Checkpoint>, StoreError> {
        let group = self.group;
        let checkpoint = match self.base.take() {
            None => return Ok(None),
            Some(Base::Applied(checkpoint)) => *checkpoint,
            Some(Base::Unencoded(checkpoint)) => checkpoint.encode(),
            Some(Base::Stored(index)) => {
                let stored = self.log.store.checkpoint(group, index)?;
                stored.ok_or(StoreError::Compacted { group, index })?
            }
        };
        Ok(Some(Checkpoint { cleaned: None, ..checkpoint }))
    }

    /// Returns the next entries, which may wait for the disk. There are none at the end.
    pub fn read_entries(&mut self, bytes_max: u64) -> Result<Vec<Entry>, StoreError> {
        let (low, high) = (self.indexes.start, self.indexes.end);
        if low >= high {
            return Ok(Vec::new());
        }

        let LogSource { tail, store } = &self.log;
        let entries = match tail.entries(low, high, bytes_max) {
            Some(entries) => entries,
            None if low < tail.first_index() => {
                store.entries(self.group, low, high.min(tail.first_index()), bytes_max)?
            }
            None => return Err(StoreError::Compacted { group: self.group, index: low }),
        };
        self.indexes.start += entries.len() as u64;
        Ok(entries)
    }

    /// Returns true if everything was read.
    pub fn is_read(&self) -> bool {
        self.base.is_none() && self.indexes.is_empty()
    }
}
