//! The reads of repairs. The core never waits for a disk, so its caller runs them.

use super::message::RepairMessage;
use crate::entry::disk_bytes;
use crate::ids::{BrokerId, RaftGroupId};
use crate::storage::{Store, StoreError};
use raft::eraftpb::Entry;
use std::ops::Range;

/// Entries that one check reads, bytes.
const CHECK_BYTES: u64 = 1 << 20;

/// Returns the first entries of a range, up to a damaged one. Fails with damage only if the first
/// entry is damaged.
pub fn readable_entries(
    store: &dyn Store,
    group: RaftGroupId,
    Range { start, mut end }: Range<u64>,
    bytes_max: u64,
) -> Result<Vec<Entry>, StoreError> {
    loop {
        match store.entries(group, start, end, bytes_max) {
            Err(StoreError::Damaged { index, .. }) if (start + 1..end).contains(&index) => {
                end = index;
            }
            read => return read,
        }
    }
}

/// A read that the core requests. Its outcome goes to `Node::repair_read`.
#[derive(Debug)]
pub enum RepairRead {
    /// Looks for damage at the start of a range.
    Check {
        group: RaftGroupId,
        attempt: u64,
        indexes: Range<u64>,
        /// No entry of the log has a higher term.
        term_max: u64,
    },
    /// Adds the entry to the copy in an answer.
    Lend { to: BrokerId, answer: RepairMessage },
}

/// The outcome of a [`RepairRead`].
#[derive(Debug)]
pub enum RepairOutcome {
    /// The outcome of [`RepairRead::Check`].
    Checked { group: RaftGroupId, attempt: u64, found: Result<Readable, Unreadable> },
    /// The outcome of [`RepairRead::Lend`]. After an error, the answer has no copy.
    Lent { to: BrokerId, answer: RepairMessage, error: Option<StoreError> },
}

/// The first entries of a range are whole.
#[derive(Debug)]
pub struct Readable {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

/// What is still known of the first entry of a range, which cannot be read.
#[derive(Debug)]
pub struct Unreadable {
    pub(crate) error: StoreError,
    pub(crate) term: Option<u64>,
    pub(crate) checksum: Option<u32>,
}

impl RepairRead {
    /// Reads the store.
    pub fn run(self, store: &dyn Store) -> RepairOutcome {
        match self {
            Self::Check { group, attempt, indexes, term_max } => {
                let found = check(store, group, indexes, term_max);
                RepairOutcome::Checked { group, attempt, found }
            }
            Self::Lend { to, mut answer } => {
                let read =
                    store.entries(RaftGroupId(answer.group), answer.index, answer.index + 1, 0);
                let entry = read.iter().flatten().next().cloned();
                answer.copy =
                    answer.copy.zip(entry).map(|(copy, entry)| copy.with_entry(entry).into());
                RepairOutcome::Lent { to, answer, error: read.err() }
            }
        }
    }
}

fn check(
    store: &dyn Store,
    group: RaftGroupId,
    indexes: Range<u64>,
    term_max: u64,
) -> Result<Readable, Unreadable> {
    let index = indexes.start;
    let error = match readable_entries(store, group, indexes, CHECK_BYTES) {
        Ok(entries) => {
            return Ok(Readable { count: entries.len() as u64, bytes: disk_bytes(&entries) });
        }
        Err(error) => error,
    };

    let fingerprint = |index| store.fingerprint(group, index).ok();
    if let Some(row) = fingerprint(index) {
        return Err(Unreadable { error, term: Some(row.term), checksum: Some(row.checksum) });
    }

    // Terms never fall along a log, so an entry between two of one term has that term.
    let after = fingerprint(index + 1).map_or(term_max, |row| row.term);
    let term = fingerprint(index - 1).map(|row| row.term).filter(|before| *before == after);
    Err(Unreadable { error, term, checksum: None })
}
