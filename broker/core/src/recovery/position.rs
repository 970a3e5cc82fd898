//! Orders the copies of a group as an election does.

use crate::storage::{Store, StoredGroup};

/// The end of a copy's log. The newest copy has the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    /// Term of the last entry that can be read.
    pub last_term: u64,
    /// Index of the last entry.
    pub last_index: u64,
}

impl LogPosition {
    /// Reads the position of a stored replica.
    pub fn of(stored: &StoredGroup, store: &dyn Store) -> Self {
        let (index, term) =
            stored.checkpoints.last().map_or((0, 0), |last| (last.index, last.term));
        let read = |index| Some(store.fingerprint(stored.group, index).ok()?.term);
        let last_term = (index + 1..=stored.last_index).rev().find_map(read).unwrap_or(term);
        Self { last_term, last_index: stored.last_index }
    }
}
