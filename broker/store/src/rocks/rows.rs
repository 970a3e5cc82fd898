//! The rows that each operation writes or deletes.

use super::{LOG, META, OFFSETS, RocksStore, STATE};
use crate::keys::state::ReplicaCondition;
use crate::keys::{incarnations, log, offsets, state};
use rocksdb::{WriteBatch, WriteOptions};
use std::collections::BTreeMap;
use weir_core::batch::max_timestamp_ms;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{Checkpoint, Store as _, StoreError, WriteOp};

/// Approximate size of an entry in a write without its data: keys, the row of its offset, and the
/// fixed fields of the log.
const ENTRY_BYTES_MORE: usize = 160;

impl RocksStore {
    /// The group whose oldest entries an operation removes, and the index of the last of them.
    pub(super) fn removed_entries(op: &WriteOp) -> Option<(RaftGroupId, u64)> {
        match op {
            WriteOp::Truncate { group, index, .. } => Some((*group, *index)),
            WriteOp::Install { group, checkpoint } => Some((*group, checkpoint.index)),
            WriteOp::Destroy { group, .. } => Some((*group, u64::MAX)),
            _ => None,
        }
    }

    pub(super) fn write_by(
        &self,
        ops: &[WriteOp],
        options: &WriteOptions,
    ) -> Result<(), rocksdb::Error> {
        let data = |op: &WriteOp| match op {
            WriteOp::Append { entries, .. } | WriteOp::Rewrite { entries, .. } => {
                entries.iter().map(|e| e.data.len() + ENTRY_BYTES_MORE).sum()
            }
            _ => ENTRY_BYTES_MORE,
        };
        // reserves the size at once, because each growth would copy the batch
        let bytes = ops.iter().map(data).sum();
        let mut batch = WriteBatch::with_capacity_bytes(bytes);
        let mut buffer = Vec::new();
        ops.iter().for_each(|op| self.add_op(&mut batch, op, &mut buffer));
        self.ends().writing += 1;
        if let Err(error) = self.db.write_opt(batch, options) {
            self.ends().writing -= 1;
            return Err(error);
        }
        self.removal.iter().for_each(|removal| removal.wrote(bytes as u64));
        self.count_ends(ops);
        Ok(())
    }

    /// Deletes the files that contain only entries which `ops` have removed. RocksDB records that
    /// durably at once, so the removal is synced first. Otherwise a power loss could restore the
    /// old start of a log without its entries.
    pub(super) fn delete_files(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        let mut removed = BTreeMap::new();
        for op in ops {
            removed.extend(Self::removed_entries(op));
            if let WriteOp::Create { group, .. } = op {
                removed.remove(group); // the new replica writes under the same keys
            }
        }
        if !removed.is_empty() {
            self.sync()?;
        }
        for (group, last) in removed {
            let from = log::key(group.0, 0);
            let to = log::key(group.0, last);
            // If this fails, compaction removes the files.
            let _ = self.db.delete_file_in_range_cf(self.family(LOG), from, to);
        }
        Ok(())
    }

    fn add_op(&self, batch: &mut WriteBatch, op: &WriteOp, buffer: &mut Vec<u8>) {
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
                entries.iter().for_each(|e| self.put_entry(batch, *group, e, buffer));
            }
            WriteOp::Rewrite { group, entries } => {
                entries.iter().for_each(|e| self.put_entry(batch, *group, e, buffer));
            }
            WriteOp::SetHardState { group, hard } => {
                let key = state::key(group.0, state::HARD);
                batch.put_cf(self.family(STATE), key, state::encode_hard(&key, hard));
            }
            WriteOp::PutCheckpoint { group, checkpoint } => {
                self.put_checkpoint(batch, *group, checkpoint)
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
            WriteOp::Incarnation { broker, incarnation } => {
                batch.put_cf(
                    self.family(META),
                    incarnations::key(*broker),
                    incarnations::encode(*broker, *incarnation),
                );
            }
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
        buffer: &mut Vec<u8>,
    ) {
        let key = log::key(group.0, entry.index);
        buffer.clear();
        log::encode(&key, entry, buffer);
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
