//! The references of payload files: their rows, their check, and their repair.

use super::{META, RocksStore, Row, file_error};
use crate::blobs::Flaw;
use crate::keys::payloads::{REFERENCES, Reference, SWEEPS, Sweep};
use crate::payloads::read::is_damage;
use rocksdb::{Direction, IteratorMode, ReadOptions, WriteBatch};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use weir_core::ids::RaftGroupId;
use weir_core::storage::{Store as _, StoreError, StoredGroup};

/// References or records that one step examines.
pub(super) const STEP_ROWS: usize = 1_024;
/// Entries whose rows a repair reads at one time, in bytes with their payloads.
const REPAIR_BYTES: u64 = 16 << 20;
/// Name of the file that requests a repair, in a database's folder.
const REPAIR: &str = "REPAIR_REFERENCES";

/// Returns the key that follows a key.
pub(super) fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Returns the key at which a scan continues after one step; `None` if it has ended.
pub(super) fn resumption(references: &[Reference]) -> Option<Vec<u8>> {
    references.get(STEP_ROWS - 1).map(|last| after(&last.key()))
}

impl RocksStore {
    pub(super) fn own_range(
        &self,
        keys: Range<&[u8]>,
    ) -> impl Iterator<Item = Result<Row, StoreError>> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(keys.end);
        let mode = IteratorMode::From(keys.start, Direction::Forward);
        let rows = self.db.iterator_cf_opt(self.family(META), options, mode);
        rows.map(|row| row.map_err(|e| self.failed(e)))
    }

    /// Returns the first references in a range of keys, for one step.
    pub(super) fn references(&self, keys: Range<&[u8]>) -> Result<Vec<Reference>, StoreError> {
        let decode = |row: Result<Row, StoreError>| {
            let (key, value) = row?;
            Reference::decode(&key, &value).ok_or_else(|| self.malformed_row())
        };
        self.own_range(keys).take(STEP_ROWS).map(decode).collect()
    }

    /// Adds the rows that keep the files of new records.
    pub(super) fn put_references(&self, batch: &mut WriteBatch, records: &[Reference]) {
        for (key, value) in records.iter().map(Reference::row) {
            batch.put_cf(self.family(META), key, value);
        }
    }

    /// Adds sweeps to a batch. The caller holds the lock `turn`. Each row of a batch takes a
    /// sequence number, so the numbers of later batches are higher.
    pub(super) fn put_sweeps(&self, batch: &mut WriteBatch, sweeps: impl Iterator<Item = Sweep>) {
        let mut last = None;
        for sweep in sweeps {
            let number = last.get_or_insert_with(|| self.db.latest_sequence_number());
            *number += 1;
            let (key, value) = sweep.row(*number);
            batch.put_cf(self.family(META), key, value);
        }
    }

    /// Makes all openings repair the references until one has finished that. Column families are
    /// flushed separately, so after the loss of a write-ahead log, an entry may lack its reference.
    pub(super) fn request_repair(folder: &Path) -> std::io::Result<()> {
        super::create_marker(folder, REPAIR)
    }

    /// If that was requested, adds the missing references of all entries, and sweeps all groups.
    pub(super) fn repair_references(&self) -> Result<(), StoreError> {
        let request = self.path.join(REPAIR);
        if !request.exists() {
            return Ok(());
        }
        if self.payloads.next_file() > 1 {
            let groups = self.load_for_start()?;
            let mut batch = WriteBatch::default();
            for stored in &groups {
                let missing = self.missing_references(stored)?;
                self.put_references(&mut batch, &missing);
                self.put_next_file(&mut batch, &missing);
            }
            let whole = |of: &StoredGroup| Sweep { group: of.group.0, first: 0, last: u64::MAX };
            self.put_sweeps(&mut batch, groups.iter().map(whole));
            self.db.write(batch).map_err(|e| self.failed(e))?;
            self.sync()?;
        }
        std::fs::remove_file(&request).map_err(|error| file_error(&request, &error))
    }

    fn missing_references(&self, stored: &StoredGroup) -> Result<Vec<Reference>, StoreError> {
        let mut missing = Vec::new();
        let end = stored.last_index + 1;
        let mut unread = stored.checkpoints.first().map_or(1, |c| c.index + 1)..end;
        while !unread.is_empty() {
            let rows = match self.read_rows(stored.group, unread.clone(), REPAIR_BYTES) {
                Ok(rows) => rows,
                Err(StoreError::Damaged { index, .. }) => {
                    unread =
                        if index > unread.start { unread.start..index } else { index + 1..end };
                    continue;
                }
                Err(error) => return Err(error),
            };
            unread = unread.start + rows.len() as u64..end;
            for (entry, place) in rows {
                let Some(place) = place else { continue };
                let reference = Reference { group: stored.group.0, index: entry.index, place };
                if self.own(&reference.key())?.is_none() {
                    self.payloads.skip_to(place.file.saturating_add(1));
                    missing.push(reference);
                }
            }
        }
        Ok(missing)
    }

    /// Returns the first damaged record of each payload file, among those that the log uses.
    pub fn payload_flaws(&self) -> Result<Vec<Flaw>, StoreError> {
        let mut first = BTreeMap::new();
        let mut from = Some(REFERENCES.to_vec());
        while let Some(key) = from {
            let references = self.references(&key..SWEEPS)?;
            for reference in &references {
                let Reference { group, index, place } = *reference;
                let is_used = || self.row_with(RaftGroupId(group), index, place) != Ok(None);
                if !self.is_whole(reference)? && is_used() {
                    let at = first.entry(place.file).or_insert(place.position);
                    *at = place.position.min(*at);
                }
            }
            from = resumption(&references);
        }
        Ok(first
            .into_iter()
            .map(|(file, at)| Flaw { file: self.payloads.path(file), at })
            .collect())
    }

    fn is_whole(&self, record: &Reference) -> Result<bool, StoreError> {
        let reader = &self.payloads.reader;
        let place = record.place;
        match reader.read(place).and_then(|_| reader.header(place.file, place.position)) {
            Ok(header) => Ok(header == Some(*record)),
            Err(error) if is_damage(&error) => Ok(false),
            Err(error) => Err(file_error(&self.payloads.path(place.file), &error)),
        }
    }
}
