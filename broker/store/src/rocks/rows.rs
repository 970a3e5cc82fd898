//! The writing of a round: its large payloads, and the rows that each operation writes or deletes.
//! A row may reach the disk as soon as it is written, so its payload is synced before.
//! Several threads write rounds at one time, each for other groups.

use super::cuts::changed_starts;
use super::patience::Patience;
use super::{LOG, OFFSETS, RocksStore, STATE, file_error};
use crate::keys::payloads::Reference;
use crate::keys::state::ReplicaCondition;
use crate::keys::{log, offsets, state};
use crate::payloads::Payload;
use crate::payloads::format::checksum;
use rocksdb::{ErrorKind, WriteBatch, WriteOptions};
use std::sync::atomic::Ordering;
use weir_core::batch::max_timestamp_ms;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{Checkpoint, StoreError, WriteOp};

/// Smallest batch in a payload file, in bytes. For a smaller one, the further rows save little.
const PAYLOAD_BYTES_MIN: usize = 1 << 10;
/// Such batches of a round that are worth a second sync, in bytes. With a higher limit, a steady
/// load of some MB/s stays in the memtables, whose flushes delay syncs far longer.
const SYNCED_ROUND_BYTES_MIN: usize = 8 << 10;
/// The same for a round that needs no sync. Larger ones are slower if they are written twice.
const UNSYNCED_ROUND_BYTES_MIN: usize = 2 << 20;

/// Approximate size of an entry in a write without its data: keys, the row of its offset, and the
/// fixed fields of the log.
const ENTRY_BYTES_MORE: usize = 160;

/// Returns the entries that a round writes, in order.
fn entries_of(ops: &[WriteOp]) -> impl Iterator<Item = (RaftGroupId, &Entry)> + Clone {
    let written = ops.iter().filter_map(|op| match op {
        WriteOp::Append { group, entries, .. } | WriteOp::Rewrite { group, entries } => {
            Some((*group, entries))
        }
        _ => None,
    });
    written.flat_map(|(group, entries)| entries.iter().map(move |entry| (group, entry)))
}

/// Returns true for an entry whose data may be in a payload file. Metadata never is, so that a
/// broker starts without such a file.
fn is_large(entry: &Entry) -> bool {
    entry.data.len() >= PAYLOAD_BYTES_MIN
        && EntryContext::of(entry).is_some_and(|c| c.kind == EntryKind::Batch)
}

/// The records of a round's large entries in their order, or none.
type Records<'a> = std::slice::Iter<'a, Reference>;

impl RocksStore {
    /// Writes a round. Returns false if it is refused for lack of patience.
    pub(super) fn write_round(
        &self,
        ops: &[WriteOp],
        patience: Patience,
    ) -> Result<bool, StoreError> {
        let starts = changed_starts(ops);
        if patience == Patience::None {
            // The lock of the cuts is held while tables are deleted.
            return if starts.is_empty() { self.write_rows(ops, &[], patience) } else { Ok(false) };
        }
        self.forget_cuts(&starts);

        let large = entries_of(ops).filter(|(_, entry)| is_large(entry));
        let bytes: usize = large.clone().map(|(_, entry)| entry.data.len()).sum();
        let bytes_min = match patience {
            Patience::Sync => SYNCED_ROUND_BYTES_MIN,
            _ => UNSYNCED_ROUND_BYTES_MIN,
        };
        let uses_files = self.writes_payload_files.load(Ordering::Relaxed);
        if bytes >= bytes_min && uses_files && self.damage().is_none() {
            let payloads = Vec::from_iter(large.map(|(group, entry)| Payload {
                group: group.0,
                index: entry.index,
                data: &entry.data,
                checksum: checksum(&entry.data),
            }));
            // Held until the rows are written: a move would take the records for garbage.
            let mut appender = self.appenders.take();
            let records = appender.append(&self.payloads, &payloads);
            self.write_rows(ops, &records.map_err(|e| file_error(&self.path, &e))?, patience)?;
        } else {
            self.write_rows(ops, &[], patience)?;
        }

        self.note_cuts(starts);
        let deleted = ops.iter().filter(|op| matches!(op, WriteOp::Destroy { .. }));
        self.deleted_replicas.fetch_add(deleted.count() as u64, Ordering::Relaxed);
        Ok(true)
    }

    fn write_rows(
        &self,
        ops: &[WriteOp],
        records: &[Reference],
        patience: Patience,
    ) -> Result<bool, StoreError> {
        let inline = |(_, entry): (_, &Entry)| {
            if !records.is_empty() && is_large(entry) { 0 } else { entry.data.len() }
        };
        let of_entries = entries_of(ops).map(|entry| inline(entry) + ENTRY_BYTES_MORE);
        // reserves the size at once, because each growth would copy the batch
        let bytes = of_entries.sum::<usize>() + (ops.len() + records.len()) * ENTRY_BYTES_MORE;
        let mut batch = WriteBatch::with_capacity_bytes(bytes);
        let mut buffer = Vec::new();
        let mut unplaced = records.iter();
        ops.iter().for_each(|op| self.add_op(&mut batch, op, &mut unplaced, &mut buffer));
        self.put_references(&mut batch, records);

        let Some(_collector_waits) = patience.share(&self.log_rows) else { return Ok(false) };
        let mut next_file = None;
        let _turn = if self.needs_turn(ops, records) {
            let Some(mut sweeps) = patience.lock(&self.turn) else { return Ok(false) };
            next_file = self.put_next_file(&mut batch, records);
            self.put_incarnations(&mut batch, ops);
            if self.payloads.next_file() > 1 {
                self.put_sweeps(&mut batch, ops.iter().filter_map(|op| sweeps.of(op)));
            }
            Some(sweeps)
        } else {
            None
        };

        let mut options = WriteOptions::default();
        options.set_no_slowdown(patience == Patience::None);
        self.ends().writing += 1;
        if let Err(error) = self.db.write_opt(batch, &options) {
            self.ends().writing -= 1;
            let is_refused = patience == Patience::None && error.kind() == ErrorKind::Incomplete;
            return if is_refused { Ok(false) } else { Err(self.failed(error)) };
        }

        if let Some(next_file) = next_file {
            self.stored_next_file.store(next_file, Ordering::Release);
        }
        self.removal.iter().for_each(|removal| removal.wrote(bytes as u64));
        self.count_ends(ops);
        Ok(true)
    }

    fn add_op(
        &self,
        batch: &mut WriteBatch,
        op: &WriteOp,
        records: &mut Records<'_>,
        buffer: &mut Vec<u8>,
    ) {
        match op {
            WriteOp::Create { group, replica, checkpoint } => {
                self.wipe(batch, *group);
                self.put_replica(batch, *group, *replica, ReplicaCondition::Whole);
                checkpoint.iter().for_each(|c| self.put_checkpoint(batch, *group, c));
            }
            WriteOp::Append { group, entries, replace_from } => {
                if let Some((index, offset)) = replace_from {
                    let from = log::key(group.0, *index);
                    let to = log::key(group.0, u64::MAX);
                    self.delete_range(batch, LOG, from, to);
                    let from = offsets::key(group.0, *offset);
                    self.delete_range(batch, OFFSETS, from, offsets::key(group.0, u64::MAX));
                }
                entries.iter().for_each(|e| self.put_entry(batch, *group, e, records, buffer));
            }
            WriteOp::Rewrite { group, entries } => {
                entries.iter().for_each(|e| self.put_entry(batch, *group, e, records, buffer));
            }
            WriteOp::SetHardState { group, hard } => {
                let key = state::key(group.0, state::HARD);
                batch.put_cf(self.family(STATE), key, state::encode_hard(&key, hard));
            }
            WriteOp::PutCheckpoint { group, checkpoint } => {
                self.put_checkpoint(batch, *group, checkpoint)
            }
            WriteOp::PutUnencoded { group, checkpoint } => {
                self.put_checkpoint(batch, *group, &checkpoint.encode())
            }
            WriteOp::DropCheckpoint { group, index } => {
                batch.delete_cf(self.family(STATE), state::checkpoint_key(group.0, *index));
            }
            WriteOp::Truncate { group, index, offset } => {
                self.delete_range(batch, LOG, log::key(group.0, 0), log::key(group.0, index + 1));
                self.delete_range(
                    batch,
                    OFFSETS,
                    offsets::key(group.0, 0),
                    offsets::key(group.0, *offset),
                );
                let from = state::checkpoint_key(group.0, 0);
                let to = state::checkpoint_key(group.0, *index);
                self.delete_range(batch, STATE, from, to);
            }
            WriteOp::Install { group, checkpoint } => {
                self.wipe_log(batch, *group);
                self.put_checkpoint(batch, *group, checkpoint);
            }
            WriteOp::Incarnation { .. } => {} // see `put_incarnations`
            WriteOp::Quarantine { group, replica } => {
                self.put_replica(batch, *group, *replica, ReplicaCondition::Quarantined);
            }
            WriteOp::Destroy { group, replica } => {
                self.wipe(batch, *group);
                self.put_replica(batch, *group, *replica, ReplicaCondition::Destroyed);
            }
        }
    }

    /// Deletes the keys from `from` up to `to`. An empty range is left out, because RocksDB counts
    /// it in its sequence number when it writes, but not when it recovers.
    fn delete_range<K: AsRef<[u8]>>(&self, batch: &mut WriteBatch, family: &str, from: K, to: K) {
        if from.as_ref() != to.as_ref() {
            batch.delete_range_cf(self.family(family), from, to);
        }
    }

    fn put_entry(
        &self,
        batch: &mut WriteBatch,
        group: RaftGroupId,
        entry: &Entry,
        records: &mut Records<'_>,
        buffer: &mut Vec<u8>,
    ) {
        let key = log::key(group.0, entry.index);
        buffer.clear();
        let record = if records.len() > 0 && is_large(entry) { records.next() } else { None };
        log::encode(&key, entry, record.map(|record| record.place), buffer);
        batch.put_cf(self.family(LOG), key, &*buffer);
        if let Some(context) = EntryContext::of(entry).filter(|c| c.kind == EntryKind::Batch) {
            let key = offsets::key(group.0, context.end_offset() - 1);
            batch.put_cf(
                self.family(OFFSETS),
                key,
                offsets::value(entry.index, context.append_time_ms, max_timestamp_ms(&entry.data)),
            );
        }
    }

    fn put_checkpoint(&self, batch: &mut WriteBatch, group: RaftGroupId, checkpoint: &Checkpoint) {
        let key = state::checkpoint_key(group.0, checkpoint.index);
        batch.put_cf(self.family(STATE), key, state::encode_checkpoint(&key, checkpoint));
    }

    fn put_replica(
        &self,
        batch: &mut WriteBatch,
        group: RaftGroupId,
        replica: ReplicaId,
        condition: ReplicaCondition,
    ) {
        let key = state::key(group.0, state::REPLICA);
        batch.put_cf(self.family(STATE), key, state::encode_replica(&key, replica, condition));
    }

    fn wipe_log(&self, batch: &mut WriteBatch, group: RaftGroupId) {
        self.delete_range(batch, LOG, log::key(group.0, 0), log::key(group.0, u64::MAX));
        self.delete_range(
            batch,
            OFFSETS,
            offsets::key(group.0, 0),
            offsets::key(group.0, u64::MAX),
        );
        let from = state::checkpoint_key(group.0, 0);
        let to = state::checkpoint_key(group.0, u64::MAX);
        self.delete_range(batch, STATE, from, to);
    }

    fn wipe(&self, batch: &mut WriteBatch, group: RaftGroupId) {
        self.wipe_log(batch, group);
        batch.delete_cf(self.family(STATE), state::key(group.0, state::HARD));
        batch.delete_cf(self.family(STATE), state::key(group.0, state::REPLICA));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::storage::Store as _;

    fn append(index: u64) -> [WriteOp; 1] {
        let kind = EntryKind::Batch;
        let context = EntryContext { kind, base_offset: index, count: 1, append_time_ms: 0 };
        let data = vec![0; SYNCED_ROUND_BYTES_MIN].into();
        let entry = Entry { index, term: 1, context: context.encode(), data, ..Default::default() };
        [WriteOp::Append { group: RaftGroupId(1), entries: vec![entry], replace_from: None }]
    }

    #[test]
    fn an_ordinary_round_waits_for_no_lock_of_another_writer() {
        let folder = tempfile::tempdir().unwrap();
        let store = RocksStore::open(folder.path()).unwrap();
        store.use_payload_files();
        store.write_for_sync(&append(1)).unwrap();

        let _appender = store.appenders.take();
        let _rows = store.log_rows.read();
        let _cuts = store.cuts.lock();
        store.write_for_sync(&append(2)).unwrap();
        assert_eq!(store.stored_next_file.load(Ordering::Relaxed), 3, "it has its own file");

        let _turn = store.turn.lock();
        store.write_for_sync(&append(3)).unwrap();
        assert_eq!(store.try_write(&append(4)), Ok(true));
        store.sync().unwrap();
    }

    #[test]
    fn a_cut_adds_no_sync_and_its_tables_stay_until_a_sync_has_covered_it() {
        let folder = tempfile::tempdir().unwrap();
        let store = RocksStore::open(folder.path()).unwrap();
        let has_tables = || store.property("rocksdb.live-sst-files-size") != Some(0);
        store.write(&append(1)).unwrap();
        store.compact().unwrap();

        let sync = store.syncs.next();
        let cut = WriteOp::Truncate { group: RaftGroupId(1), index: 2, offset: 3 };
        store.write_for_sync(&[cut]).unwrap();
        store.delete_cut_tables(sync - 1);
        assert!(has_tables());

        store.sync().unwrap();
        assert!(!has_tables());
        assert_eq!(store.syncs.next(), sync + 1);
    }
}
