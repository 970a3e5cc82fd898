//! End offsets of the partitions, by which a start recognizes that synced writes are missing.

use super::{OFFSETS, RocksStore};
use crate::keys::{self, offsets};
use crate::synced::Mark;
use std::collections::HashMap;
use std::path::Path;
use std::sync::{MutexGuard, PoisonError};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::ids::RaftGroupId;
use weir_core::storage::{HardState, Store as _, StoreError, WriteOp};

/// The partitions' end offsets as written, and their sum.
#[derive(Default)]
pub(super) struct Ends {
    each: HashMap<RaftGroupId, u64>,
    sum: u64,
    /// Writes that have begun and are not counted yet.
    pub(super) writing: u32,
}

impl Ends {
    fn of(&self, group: RaftGroupId) -> u64 {
        self.each.get(&group).copied().unwrap_or(0)
    }

    fn set(&mut self, group: RaftGroupId, end: u64) {
        let before = if end == 0 { self.each.remove(&group) } else { self.each.insert(group, end) };
        self.sum = self.sum.saturating_add(end).saturating_sub(before.unwrap_or(0));
    }
}

impl RocksStore {
    /// Returns an error if the database lacks synced writes. It is opened for reading, because
    /// opening it for writing would delete files that it no longer refers to.
    pub(super) fn check_synced(path: &Path, mark: Mark) -> Result<(), StoreError> {
        Self::open_for_reading(path)?.lost_since(mark).map_or(Ok(()), Err)
    }

    /// Returns the loss of data that was synced when `mark` was written, if there is any.
    pub fn lost_since(&self, mark: Mark) -> Option<StoreError> {
        let found = self.db.latest_sequence_number();
        // an unreadable table is reported when it is read
        let records = self.read_ends().ok().map(|ends| ends.sum);
        // a database with an outdated list of files may still have the newest log
        let is_other = found == mark.sequence
            && mark.records.is_some()
            && records.is_some()
            && records != mark.records;
        let records = mark.records.zip(records).map(|(then, now)| then.saturating_sub(now));
        (found < mark.sequence || is_other).then_some(StoreError::Lost {
            synced: mark.sequence,
            found,
            records,
        })
    }

    /// Lowers the commit indexes of groups that lost entries, after the loss was accepted.
    pub(super) fn forget_lost(&self) -> Result<(), StoreError> {
        let mut ops = Vec::new();
        for stored in self.load()? {
            if stored.hard.commit > stored.last_index {
                let hard = HardState { commit: stored.last_index, ..stored.hard };
                ops.push(WriteOp::SetHardState { group: stored.group, hard });
            }
        }
        self.write(&ops)?;
        self.sync()
    }

    /// Reads the end offsets of all partitions from the database.
    pub(super) fn read_ends(&self) -> Result<Ends, StoreError> {
        let mut ends = Ends::default();
        let mut iterator = self.db.raw_iterator_cf(self.family(OFFSETS));
        iterator.seek_to_first();
        while let Some(group) = iterator.key().and_then(|key| keys::u64_at(key, 0)) {
            ends.set(RaftGroupId(group), self.end_offset(RaftGroupId(group))?);
            let Some(next) = group.checked_add(1) else { break };
            iterator.seek(keys::group_prefix(next));
        }
        iterator.status().map_err(|e| self.failed(e))?;
        Ok(ends)
    }

    /// Returns the offset after the last one in a group's log, or 0 if the log has no batch.
    pub fn end_offset(&self, group: RaftGroupId) -> Result<u64, StoreError> {
        let mut iterator = self.db.raw_iterator_cf(self.family(OFFSETS));
        iterator.seek_for_prev(offsets::key(group.0, u64::MAX));
        let last = iterator.key().filter(|key| key.starts_with(&keys::group_prefix(group.0)));
        let end =
            last.and_then(|key| keys::u64_at(key, 8)).map_or(0, |last| last.saturating_add(1));
        iterator.status().map_err(|e| self.failed(e))?;
        Ok(end)
    }

    /// Updates the end offsets after a write. They are read from the database only if a batch was
    /// replaced by entries without batches. A search for the last row of an empty group passes all
    /// removed rows of the groups before it, and thousands of groups may be created or elect
    /// leaders at one time.
    pub(super) fn count_ends(&self, ops: &[WriteOp]) {
        let mut ends = self.ends();
        for op in ops {
            let (group, end) = match op {
                WriteOp::Append { group, entries, replace_from } => {
                    let mut contexts = entries.iter().rev().filter_map(EntryContext::of);
                    let last = contexts.find(|c| c.kind == EntryKind::Batch);
                    let replaced = replace_from.is_some_and(|(_, from)| ends.of(*group) > from);
                    match last {
                        Some(last) => (group, last.end_offset()),
                        None if replaced => (group, self.end_offset(*group).unwrap_or(0)),
                        None => continue,
                    }
                }
                WriteOp::Truncate { group, offset, .. } if ends.of(*group) <= *offset => (group, 0),
                WriteOp::Create { group, .. }
                | WriteOp::Install { group, .. }
                | WriteOp::Destroy { group, .. } => (group, 0),
                _ => continue,
            };
            ends.set(*group, end);
        }
        ends.writing -= 1;
    }

    /// Returns the mark of a sync that begins now.
    pub(super) fn mark(&self) -> Mark {
        let ends = self.ends();
        Mark {
            sequence: self.db.latest_sequence_number(),
            records: (ends.writing == 0).then_some(ends.sum),
        }
    }

    pub(super) fn ends(&self) -> MutexGuard<'_, Ends> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
