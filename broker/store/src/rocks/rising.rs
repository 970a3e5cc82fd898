//! The rows that all writers share: the number of the next payload file, the numbers of sweeps, and
//! incarnations. None may fall, so the few rounds that have such a row take turns. They hold the
//! lock `turn` from the choice of the values until these are written.

use super::sweeps::Sweeps;
use super::{META, RocksStore};
use crate::keys::incarnations;
use crate::keys::payloads::{NEXT_FILE, Reference, encode_next_file};
use rocksdb::WriteBatch;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use weir_core::storage::WriteOp;

impl RocksStore {
    /// Returns true if a round with these records has a rising row.
    pub(super) fn needs_turn(&self, ops: &[WriteOp], records: &[Reference]) -> bool {
        let next_file = self.stored_next_file.load(Ordering::Acquire);
        records.iter().any(|record| record.place.file >= next_file)
            || ops.iter().any(|op| Sweeps::is_due(op) || matches!(op, WriteOp::Incarnation { .. }))
    }

    /// Adds the number of the next file to a batch with new records, and returns it.
    pub(super) fn put_next_file(
        &self,
        batch: &mut WriteBatch,
        records: &[Reference],
    ) -> Option<u64> {
        if records.is_empty() {
            return None;
        }

        let next_file = self.payloads.next_file();
        batch.put_cf(self.family(META), NEXT_FILE, encode_next_file(next_file));
        Some(next_file)
    }

    /// Adds the incarnations of a round that are newer than the stored ones.
    pub(super) fn put_incarnations(&self, batch: &mut WriteBatch, ops: &[WriteOp]) {
        let mut newest = BTreeMap::new();
        for op in ops {
            if let WriteOp::Incarnation { broker, incarnation } = *op {
                let known = newest.entry(broker).or_insert(incarnation);
                *known = incarnation.max(*known);
            }
        }

        for (broker, incarnation) in newest {
            // An unreadable row is replaced, because a damaged store still takes writes.
            let key = incarnations::key(broker);
            let row = self.own(&key).ok().flatten();
            let stored = row.and_then(|value| incarnations::decode(&key, &value));
            if stored.is_none_or(|(_, stored)| stored < incarnation) {
                batch.put_cf(self.family(META), key, incarnations::encode(broker, incarnation));
            }
        }
    }
}
