//! Frees the space of payload files, in small steps beside the writers of rounds.
//!
//! Each record has a reference, which is written together with the row of its entry. A round that
//! removes or replaces entries only notes their indexes as a sweep, so it takes no longer for a
//! large log. The collector deletes the references that the log no longer uses, and then the files
//! without a reference. If too much garbage remains, it moves the live records out of the emptiest
//! files. They go to files of their own, since they are likely to outlive new ones again.

use super::references::{STEP_ROWS, after, resumption};
use super::{LOG, META, RocksStore, file_error};
use crate::keys::log;
use crate::keys::payloads::{END, REFERENCES, Reference, SWEEPS, Sweep};
use crate::payloads::usage::Move;
use crate::payloads::{Appender, Payload};
use crate::space::Disk;
use bytes::Bytes;
use rocksdb::WriteBatch;
use weir_core::ids::RaftGroupId;
use weir_core::storage::{Store as _, StoreError};

/// Files that one step deletes.
const STEP_FILES: usize = 8;
/// Payloads after which the memtables are flushed, in full files. Rows without payloads fill them so
/// slowly that the write-ahead log would otherwise be the only index of many GB.
const UNFLUSHED_FILES: u64 = 4;

/// The progress of freeing space. A store has one collector from its opening until it is closed.
pub struct Collector {
    /// Key from which references are not counted yet; `None` once all are.
    uncounted: Option<Vec<u8>>,
    /// Key from which sweeps are not done.
    sweeps_from: Vec<u8>,
    /// Key of the reference at which the first of them continues.
    sweep_resumes: Option<Vec<u8>>,
    /// The file that is being emptied, and the way to its next record.
    moving: Option<(Move, NextRecord)>,
    /// Entries whose file was missing or too short at opening, until they are taken.
    missing: Vec<(RaftGroupId, u64)>,
    appender: Appender,
    moved_bytes: u64,
    /// The payloads from opening until the last flush, in full files.
    flushed_files: u64,
}

impl Default for Collector {
    fn default() -> Self {
        Self {
            uncounted: Some(REFERENCES.to_vec()),
            sweeps_from: SWEEPS.to_vec(),
            sweep_resumes: None,
            moving: None,
            missing: Vec::new(),
            appender: Appender::default(),
            moved_bytes: 0,
            flushed_files: 0,
        }
    }
}

/// Where the search for the records of a file continues.
enum NextRecord {
    /// At this position of the file.
    Header(u64),
    /// At this key among all references. A damaged header hides where the next record begins.
    Reference(Vec<u8>),
}

/// The records of a file that one step has read.
#[derive(Default)]
struct Scanned {
    /// Those that the log uses, with their payloads.
    live: Vec<(Reference, Bytes)>,
    /// Their size.
    bytes: u64,
    /// `None` after the last record.
    next: Option<NextRecord>,
    /// A damaged record stays where it is, until it is repaired or its file is restored.
    damage: Option<StoreError>,
}

impl Scanned {
    /// Reads a record if the log uses it. Returns true if the step ends with it.
    fn add(
        &mut self,
        store: &RocksStore,
        record: Reference,
        step_bytes: u64,
    ) -> Result<bool, StoreError> {
        match store.live_payload(record) {
            Ok(None) => {}
            Ok(Some(data)) => {
                self.bytes += record.place.record_bytes();
                self.live.push((record, data));
            }
            Err(error @ StoreError::Damaged { .. }) => self.damage = Some(error),
            Err(error) => return Err(error),
        }
        Ok(self.bytes >= step_bytes || self.damage.is_some())
    }
}

impl Collector {
    /// Does a bounded amount of work. Returns false if there was none. It can be called again after
    /// an error. A damaged store is left as it is, because its references may be incomplete.
    pub fn step(&mut self, store: &RocksStore, disk: Disk) -> Result<bool, StoreError> {
        if store.damage().is_some() || store.payloads.next_file() == 1 {
            return Ok(false);
        }
        if store.payloads.filled_files() >= self.flushed_files + UNFLUSHED_FILES {
            self.flush(store)?;
        }
        let has_counted = self.count(store)?;
        if self.delete_unused(store)? {
            return Ok(true);
        }
        // While sweeps are pending, the live records of a file may be about to become garbage.
        let has_swept = self.sweep(store)?;
        if self.moving.is_none() && !has_swept && !has_counted {
            self.moving = self.choose(store, disk).map(|chosen| (chosen, NextRecord::Header(0)));
        }
        Ok(self.move_records(store)? || has_swept || has_counted)
    }

    /// Returns the bytes that were moved since the last call.
    pub fn take_moved_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.moved_bytes)
    }

    /// Returns the groups and indexes of the entries that the last steps have found without their
    /// payloads. Some may have left their logs.
    pub fn take_missing(&mut self) -> Vec<(RaftGroupId, u64)> {
        std::mem::take(&mut self.missing)
    }

    fn flush(&mut self, store: &RocksStore) -> Result<(), StoreError> {
        let filled_files = store.payloads.filled_files();
        store.flush()?;
        self.flushed_files = filled_files;
        Ok(())
    }

    /// Counts the live bytes of the files that existed at opening. Writers count those of others.
    fn count(&mut self, store: &RocksStore) -> Result<bool, StoreError> {
        let Some(from) = &self.uncounted else { return Ok(false) };
        let references = store.references(from..SWEEPS)?;
        let mut usage = store.payloads.usage.lock();
        let old = references.iter().filter(|reference| reference.place.file < store.first_new_file);
        for &Reference { group, index, place } in old {
            if !usage.count(place) {
                self.missing.push((RaftGroupId(group), index));
            }
        }
        self.uncounted = resumption(&references);
        if self.uncounted.is_none() {
            usage.finish_count();
        }
        Ok(true)
    }

    /// Counts the references that a sweep is about to delete before [`Self::count`] reaches them.
    /// If the deletion fails, they are counted twice, which only keeps their files.
    fn count_ahead(&self, store: &RocksStore, stale: &[Reference]) {
        let Some(from) = &self.uncounted else { return };
        let mut usage = store.payloads.usage.lock();
        for reference in stale {
            if reference.place.file < store.first_new_file && reference.key() >= *from {
                usage.count(reference.place);
            }
        }
    }

    /// Deletes stale references of the first sweep.
    fn sweep(&mut self, store: &RocksStore) -> Result<bool, StoreError> {
        let Some((key, value)) = store.own_range(&self.sweeps_from..END).next().transpose()? else {
            return Ok(false);
        };
        let sweep = Sweep::decode(&key, &value).ok_or_else(|| store.malformed_row())?;
        let first = Reference::first_key(sweep.group, sweep.first);
        let from = self.sweep_resumes.as_ref().unwrap_or(&first);
        let references = store.references(from..&sweep.end_key())?;
        let mut stale = Vec::new();
        for reference in &references {
            match store.row_with(RaftGroupId(reference.group), reference.index, reference.place) {
                Ok(None) => stale.push(*reference),
                // A damaged row may still need its payload.
                Ok(Some(_)) | Err(StoreError::Damaged { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let resumes = resumption(&references);
        let mut batch = WriteBatch::default();
        if resumes.is_none() {
            batch.delete_cf(store.family(META), &key);
        }
        self.count_ahead(store, &stale);
        if stale.len() == STEP_ROWS {
            store.release_adjacent(&stale)?;
        } else {
            store.release(batch, &stale)?;
        }
        if sweep.is_of_whole_log() {
            let mut usage = store.payloads.usage.lock();
            stale
                .iter()
                .for_each(|old| usage.add_deleted(old.place.file, old.place.record_bytes()));
        }
        if resumes.is_none() {
            self.sweeps_from = after(&key);
        }
        self.sweep_resumes = resumes;
        Ok(true)
    }

    /// Deletes files without a reference. Neither a power loss nor the loss of the write-ahead log
    /// may restore a row without its file, so the rows are synced and flushed first.
    fn delete_unused(&mut self, store: &RocksStore) -> Result<bool, StoreError> {
        let mut files = Vec::from_iter(store.payloads.usage.lock().unused().take(STEP_FILES));
        if files.is_empty() {
            return Ok(false);
        }

        // A round may be about to use one of them. Only the collector makes a used file unused.
        let is_unused = |file| store.payloads.usage.lock().of(file).live == 0;
        store.appenders.seal(is_unused);
        files.retain(|file| is_unused(*file));
        if files.is_empty() {
            return Ok(false);
        }

        store.sync()?;
        self.flush(store)?; // of the removals and the new places
        for file in files {
            self.appender.seal(file);
            self.moving.take_if(|(chosen, _)| chosen.file == file);
            let deleted = store.payloads.delete(file);
            let deleted = deleted.map_err(|e| file_error(&store.payloads.path(file), &e))?;
            store.removal.iter().zip(deleted).for_each(|(removal, file)| removal.free(file));
        }
        Ok(true)
    }

    /// Moves some live records of the file that is being emptied.
    fn move_records(&mut self, store: &RocksStore) -> Result<bool, StoreError> {
        // After a failed write, a file is chosen again.
        let Some((chosen, position)) = self.moving.take() else { return Ok(false) };
        // A file that cannot be read must not keep the others from being chosen.
        let pass = || store.payloads.usage.lock().pass(chosen.file);
        let scanned = match position {
            NextRecord::Header(position) => store.scan(chosen, position),
            NextRecord::Reference(key) => store.scan_references(chosen, &key),
        };
        let Scanned { live, bytes, next, damage } = scanned.inspect_err(|_| pass())?;
        if !live.is_empty() {
            store.move_payloads(&mut self.appender, &live)?;
            self.moved_bytes += bytes;
        }
        match next {
            Some(position) => self.moving = Some((chosen, position)),
            None => pass(),
        }
        damage.map_or(Ok(true), Err)
    }

    fn choose(&mut self, store: &RocksStore, disk: Disk) -> Option<Move> {
        let chosen = store.payloads.usage.lock().next_move(disk)?;
        store.appenders.seal(|file| file == chosen.file);
        self.appender.seal(chosen.file);
        Some(chosen)
    }
}

impl RocksStore {
    /// Writes a batch together with the deletion of references.
    fn release(&self, mut batch: WriteBatch, stale: &[Reference]) -> Result<(), StoreError> {
        stale.iter().for_each(|reference| batch.delete_cf(self.family(META), reference.key()));
        if !batch.is_empty() {
            self.db.write(batch).map_err(|e| self.failed(e))?;
        }
        self.count_released(stale);
        Ok(())
    }

    /// Deletes adjacent references with one row, so that a full disk has space to sweep a large log.
    fn release_adjacent(&self, stale: &[Reference]) -> Result<(), StoreError> {
        let [first, .., last] = stale else { return self.release(WriteBatch::default(), stale) };
        let from = first.key();
        let to = after(&last.key());
        let _rounds_wait = self.log_rows.write();
        if self.references(&from..&to)? != stale {
            return self.release(WriteBatch::default(), stale); // a round has added one between them
        }
        self.db.delete_range_cf(self.family(META), from, to).map_err(|e| self.failed(e))?;
        self.count_released(stale);
        Ok(())
    }

    fn count_released(&self, stale: &[Reference]) {
        let mut usage = self.payloads.usage.lock();
        stale.iter().for_each(|old| usage.release(old.place.file, old.place.record_bytes()));
    }

    fn scan(&self, Move { file, step_bytes }: Move, from: u64) -> Result<Scanned, StoreError> {
        let mut scanned = Scanned::default();
        let mut position = from;
        for _ in 0..STEP_ROWS {
            let header = self.payloads.reader.header(file, position);
            let header = header.map_err(|e| file_error(&self.payloads.path(file), &e))?;
            let Some(record) = header else {
                let usage = self.payloads.usage.lock().of(file);
                let hides_records = position < usage.held && usage.live > scanned.bytes;
                let next = hides_records.then(|| NextRecord::Reference(REFERENCES.to_vec()));
                return Ok(Scanned { next, ..scanned });
            };
            position += record.place.record_bytes();
            if scanned.add(self, record, step_bytes)? {
                break;
            }
        }
        Ok(Scanned { next: Some(NextRecord::Header(position)), ..scanned })
    }

    fn scan_references(&self, chosen: Move, from: &[u8]) -> Result<Scanned, StoreError> {
        let mut scanned = Scanned::default();
        let references = self.references(from..SWEEPS)?;
        let mut next = resumption(&references);
        for record in references.into_iter().filter(|record| record.place.file == chosen.file) {
            if scanned.add(self, record, chosen.step_bytes)? {
                next = Some(after(&record.key()));
                break;
            }
        }
        Ok(Scanned { next: next.map(NextRecord::Reference), ..scanned })
    }

    /// Reads the payload of a record, unless the log no longer uses it.
    fn live_payload(&self, record: Reference) -> Result<Option<Bytes>, StoreError> {
        let Reference { group, index, place } = record;
        let row = self.row_with(RaftGroupId(group), index, place)?;
        row.map(|_| self.read_payload(RaftGroupId(group), index, place)).transpose()
    }

    /// Writes payloads again, and changes the rows that still have their old places.
    fn move_payloads(
        &self,
        appender: &mut Appender,
        live: &[(Reference, Bytes)],
    ) -> Result<(), StoreError> {
        let payloads = Vec::from_iter(live.iter().map(|(old, data)| Payload {
            group: old.group,
            index: old.index,
            data,
            checksum: old.place.checksum,
        }));
        let copies = appender.append(&self.payloads, &payloads);
        let copies = copies.map_err(|error| file_error(&self.path, &error))?;
        let _rounds_wait = self.log_rows.write();
        let mut batch = WriteBatch::default();
        let mut moved = Vec::new();
        let mut used = Vec::new();
        for (&(old, _), copy) in live.iter().zip(copies) {
            // If this read fails, the record stays where it is.
            if let Ok(Some(entry)) = self.row_with(RaftGroupId(old.group), old.index, old.place) {
                let key = log::key(old.group, old.index);
                let mut value = Vec::new();
                log::encode(&key, &entry, Some(copy.place), &mut value);
                batch.put_cf(self.family(LOG), key, value);
                moved.push(old);
                used.push(copy);
            } else {
                self.payloads.usage.lock().release(copy.place.file, copy.place.record_bytes());
            }
        }
        self.put_references(&mut batch, &used);
        self.put_next_file(&mut batch, &used); // no round has its turn now
        self.release(batch, &moved)
    }
}
