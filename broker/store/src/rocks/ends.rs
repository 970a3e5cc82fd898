//! End offsets of the partitions, by which a start recognizes that synced writes are missing.

use super::{OFFSETS, RocksStore};
use crate::keys::{self, offsets};
use crate::synced::{Ends, Mark, Synced};
use parking_lot::MutexGuard;
use std::path::Path;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::ids::RaftGroupId;
use weir_core::storage::{HardState, Store as _, StoreError, WriteOp};

impl RocksStore {
    /// Returns an error if the database lacks synced writes. It is opened for reading, because
    /// opening it for writing would delete files that it no longer refers to.
    pub(super) fn check_synced(path: &Path, mark: Mark) -> Result<(), StoreError> {
        let store = Self::open_for_reading(path)?;
        store.lost_since(mark).map_or(Ok(()), Err)?;
        // Opening for writing deletes the log that explains a lower sequence number, so the mark
        // follows first.
        let sequence = store.db.latest_sequence_number();
        if sequence < mark.sequence {
            Synced::create(path, Mark { sequence, ..mark })
                .map_err(|e| StoreError::Io(format!("{}: {e}", path.display())))?;
        }
        Ok(())
    }

    /// Returns the sequence number of the last recovered write, as it was counted when it was
    /// written. Version 0.1.0 writes empty range deletions, which recovery does not count, so the
    /// number of RocksDB may end within the last record. Records are recovered whole or not at all.
    fn recovered_sequence(&self) -> u64 {
        let counted = self.db.latest_sequence_number();
        let uncounted = self.logs.last_sequence.saturating_sub(counted);
        if uncounted < self.logs.last_writes { counted + uncounted } else { counted }
    }

    /// Returns the loss of data that was synced when `mark` was written, if there is any.
    pub fn lost_since(&self, mark: Mark) -> Option<StoreError> {
        let found = self.recovered_sequence();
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
        for stored in self.load_for_start()? {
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
        self.ends.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::{LOG, options};
    use crate::space::Sizes;
    use crate::synced;
    use rocksdb::{DB, WriteBatch};

    /// Leaves a folder whose last synced write is a truncation as version 0.1.0 writes it.
    fn end_with_an_empty_range(path: &Path) -> Mark {
        let store = RocksStore::open(path).unwrap();
        store.put_own(b"key", b"value").unwrap();
        let mut batch = WriteBatch::default();
        batch.delete_range_cf(store.family(LOG), b"a", b"b");
        batch.delete_range_cf(store.family(OFFSETS), b"a", b"a");
        store.db.write(batch).unwrap();
        store.sync().unwrap();
        synced::read(path).unwrap()
    }

    #[test]
    fn a_log_that_ends_with_an_empty_range_deletion_is_whole() {
        let folder = tempfile::tempdir().unwrap();
        let mark = end_with_an_empty_range(folder.path());
        let read_only = RocksStore::open_for_reading(folder.path()).unwrap();
        assert_eq!(read_only.db.latest_sequence_number(), mark.sequence - 1);
        assert_eq!(read_only.lost_since(mark), None);
        for _ in 0..2 {
            let store = RocksStore::open(folder.path()).unwrap();
            assert_eq!(store.own(b"key").unwrap().unwrap(), b"value");
        }
    }

    #[test]
    fn the_loss_of_a_record_with_an_empty_range_deletion_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        let mark = end_with_an_empty_range(folder.path());
        let mut files = std::fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
        let log = files.find(|file| file.extension().is_some_and(|e| e == "log")).unwrap();
        let whole = std::fs::read(&log).unwrap();
        std::fs::write(&log, &whole[..whole.len() - 1]).unwrap();
        let synced = mark.sequence;
        let lost = StoreError::Lost { synced, found: synced - 2, records: Some(0) };
        assert_eq!(RocksStore::open(folder.path()).err(), Some(lost));
    }

    #[test]
    fn a_start_that_is_killed_after_the_recovery_of_such_a_log_can_be_repeated() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path();
        let mark = end_with_an_empty_range(path);
        RocksStore::check_synced(path, mark).unwrap();
        let sizes = Sizes::at(path);
        let options = options::database_options(false, sizes);
        let families = options::families(false, sizes, &rocksdb::Cache::new_lru_cache(1 << 20));
        drop(DB::open_cf_descriptors(&options, path, families).unwrap());
        assert_eq!(RocksStore::open(path).err(), None);
    }
}
