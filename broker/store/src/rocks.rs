//! The store over RocksDB. A broker has one database with four column families, and writes each
//! round as one WriteBatch.
//!
//! The large batches of a large round are written once, into payload files, and their rows hold
//! their places (`rows.rs`, `collect.rs`). All other data passes through the write-ahead log. When a
//! memtable is flushed, its large values are written to blob files, so that compaction moves keys
//! and not payloads. A sync of the write-ahead log waits for other disk
//! operations, which are therefore kept small: memtables are small, their files are written past
//! the page cache, and deleted files are freed in steps ([`crate::removal`]). A blob file is
//! deleted once retention has removed all its values. Garbage between retained values is collected
//! when there is too much of it (`garbage.rs`). At start, only a torn tail of the write-ahead
//! log is accepted, because point-in-time recovery would silently open an older state. A log that
//! lacks synced writes is refused ([`crate::synced`]).
//!
//! Damage that RocksDB finds in its own files is noted in the folder ([`RocksStore::damage`]):
//! reads may still succeed, but every compaction would fail. Damage of a payload affects only its
//! entry.

mod collect;
mod cuts;
mod deletions;
mod ends;
mod entries;
mod garbage;
mod load;
mod options;
mod patience;
mod references;
mod rewrite;
mod rising;
mod rows;
mod sectors;
mod statistics;
mod sweeps;
mod syncs;
mod times;

pub use crate::payloads::usage::PayloadBytes;
pub use collect::Collector;
pub use garbage::{DatabaseCollector, Logs};
pub use statistics::Statistics;

use crate::direct;
use crate::keys::offsets::OffsetRow;
use crate::keys::{self, incarnations, offsets, state};
use crate::payloads::{self, Appenders, Payloads};
use crate::removal::Removal;
use crate::space::{Sizes, StoreMemory};
use crate::synced::{self, Ends, Synced};
use crate::torn;
use cuts::Cuts;
use options::{LOG, META, OFFSETS, STATE, database_options, families};
use parking_lot::{Mutex, RwLock};
use patience::Patience;
use rocksdb::{
    Cache, ColumnFamily, DB, DBRecoveryMode, Direction, ErrorKind, IteratorMode, LogLevel,
    ReadOptions, WriteOptions,
};
use sectors::{FailedReads, is_unreadable};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use sweeps::Sweeps;
use syncs::Syncs;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::node::incarnation::Incarnation;
use weir_core::storage::{
    BatchTime, Checkpoint, Fingerprint, Store, StoreError, StoredGroup, WriteOp,
};

/// Name of the file that notes damage in a database's folder.
const DAMAGED: &str = "DAMAGED";
/// Name of the file that notes an accepted loss of synced writes, until the broker has acted on it.
const LOSS_ACCEPTED: &str = "LOSS_ACCEPTED";

/// Creates an empty file that survives a power loss.
fn create_marker(folder: &Path, name: &str) -> std::io::Result<()> {
    std::fs::File::create(folder.join(name))?;
    std::fs::File::open(folder)?.sync_all()
}

/// A store in a RocksDB database.
pub struct RocksStore {
    db: DB,
    path: PathBuf,
    /// `None` if the store was opened for reading only.
    removal: Option<Removal>,
    synced: Option<Synced>,
    ends: Mutex<Ends>,
    /// The write-ahead logs before the database was opened.
    logs: torn::Found,
    damage: OnceLock<String>,
    failed_reads: Mutex<FailedReads>,
    seen_files: Mutex<deletions::Seen>,
    payloads: Payloads,
    writes_payload_files: AtomicBool,
    /// A round locks an appender, `log_rows` and `turn` in this order.
    appenders: Appenders,
    /// Rounds share it while they write rows. The collector takes it alone to change rows that it
    /// has read.
    log_rows: RwLock<()>,
    /// Orders the rounds that write rising rows (`rising.rs`).
    turn: Mutex<Sweeps>,
    /// The stored number of the next payload file is at least this.
    stored_next_file: AtomicU64,
    syncs: Syncs,
    cuts: Mutex<Cuts>,
    /// Number of the first payload file that is created after opening.
    first_new_file: u64,
    /// Number of the replicas that were deleted since opening.
    deleted_replicas: AtomicU64,
}

/// A key and its value.
pub type Row = (Box<[u8]>, Box<[u8]>);

/// Converts an error of RocksDB. RocksDB also reports corruption if it could not access a file, and
/// an I/O error if one of its own files is missing. A missing file is damage, because no retry
/// restores it.
fn io(error: rocksdb::Error) -> StoreError {
    let kind = error.kind();
    let text = error.into_string();
    let is_missing =
        text.contains("No such file or directory") || text.contains("create_if_missing is false");
    match kind {
        _ if is_missing => StoreError::Corrupt(text),
        ErrorKind::Corruption if !text.contains("IO error") => StoreError::Corrupt(text),
        _ => StoreError::Io(text),
    }
}

fn file_error(path: &Path, error: &std::io::Error) -> StoreError {
    StoreError::Io(format!("{}: {error}", path.display()))
}

/// Returns true if `path` contains a database or the remains of one. If the file `CURRENT` is
/// missing, RocksDB would create a new database and delete the files of the old one.
fn is_there(path: &Path) -> std::io::Result<bool> {
    let is_data = |name: &str| {
        name == "CURRENT"
            || [".sst", ".blob", ".log", payloads::format::SUFFIX]
                .iter()
                .any(|e| name.ends_with(e) && !name.starts_with("LOG"))
    };
    let mut names =
        std::fs::read_dir(path)?.filter_map(|file| file.ok()?.file_name().into_string().ok());
    Ok(names.any(|name| is_data(&name)))
}

impl RocksStore {
    /// Opens or creates the database in `path`.
    pub fn open(path: &Path) -> Result<Self, StoreError> {
        Self::open_accepting(path, None)
    }

    /// Opens or creates the database in `path`. If `accepted` is the last synced write, a log that
    /// is damaged or lacks synced writes is accepted, and read as far as possible.
    pub fn open_accepting(path: &Path, accepted: Option<u64>) -> Result<Self, StoreError> {
        Self::open_within(path, accepted, StoreMemory::default())
    }

    /// As [`Self::open_accepting`], within limits of memory.
    pub fn open_within(
        path: &Path,
        accepted: Option<u64>,
        memory: StoreMemory,
    ) -> Result<Self, StoreError> {
        let failed = |error| file_error(path, &error);
        std::fs::create_dir_all(path).map_err(failed)?;
        let is_there = is_there(path).map_err(failed)?;
        let mark = synced::read(path).filter(|_| is_there);
        let accepts = mark.is_some_and(|m| Some(m.sequence) == accepted);
        let logs = torn::find(path).unwrap_or_default();
        let mark = mark.filter(|_| !accepts);
        // a log that continues after the last synced write contains that write, and need not be
        // read twice
        if let Some(mark) = mark.filter(|mark| logs.last_sequence <= mark.sequence) {
            Self::check_synced(path, mark)?;
        }
        let damage = Self::noted_damage(path);
        let sizes = Sizes::at(path).within(memory.memtables);
        let mut options = database_options(direct::works(path), sizes);
        options.create_if_missing(!is_there);
        if accepts {
            Self::request_repair(path).map_err(failed)?;
            options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
            options.set_track_and_verify_wals_in_manifest(false);
        }
        let cache = Cache::new_hyper_clock_cache(memory.block_cache, 0);
        let db = DB::open_cf_descriptors(&options, path, families(damage.is_some(), sizes, &cache))
            .map_err(io)?;
        if accepts {
            // Before the first write, after which the store may look complete.
            create_marker(path, LOSS_ACCEPTED).map_err(failed)?;
        }
        let removal = Removal::of(path).map_err(|e| StoreError::Io(format!("a thread: {e}")))?;
        let mut store = Self::of(db, path, logs, damage)?;
        store.removal = Some(removal);
        match store.continue_payload_files() {
            Err(_) if store.damage().is_some() => {} // it neither writes nor deletes these files
            continued => continued?,
        }
        if accepts {
            store.forget_lost()?;
        }
        // if a table cannot be read, the end offsets count as unknown
        let ends = store.read_ends().unwrap_or_default();
        store.ends = Mutex::new(ends);
        store.synced = Some(Synced::create(path, store.mark()).map_err(failed)?);
        Ok(store)
    }

    /// Opens a database that no process writes, without changing anything in its folder.
    pub fn open_for_reading(path: &Path) -> Result<Self, StoreError> {
        let sizes = Sizes::at(path);
        let mut options = database_options(false, sizes);
        options
            .set_info_logger(rocksdb::InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| {}));
        let cache = Cache::new_hyper_clock_cache(StoreMemory::default().block_cache, 0);
        let families = families(true, sizes, &cache);
        let db = DB::open_cf_descriptors_read_only(&options, path, families, false).map_err(io)?;
        let logs = torn::find(path).unwrap_or_default();
        Self::of(db, path, logs, Self::noted_damage(path))
    }

    fn of(
        db: DB,
        path: &Path,
        logs: torn::Found,
        damage: Option<String>,
    ) -> Result<Self, StoreError> {
        let payloads = Payloads::open(path, Sizes::at(path).payload_file);
        Ok(Self {
            db,
            path: path.to_owned(),
            removal: None,
            synced: None,
            ends: Mutex::default(),
            logs,
            damage: damage.map_or_else(OnceLock::new, OnceLock::from),
            failed_reads: Mutex::default(),
            seen_files: Mutex::default(),
            payloads: payloads.map_err(|error| file_error(path, &error))?,
            writes_payload_files: AtomicBool::new(false),
            appenders: Appenders::default(),
            log_rows: RwLock::default(),
            turn: Mutex::default(),
            stored_next_file: AtomicU64::new(0),
            syncs: Syncs::default(),
            cuts: Mutex::default(),
            first_new_file: 0,
            deleted_replicas: AtomicU64::new(0),
        })
    }

    /// Reads the number of the next payload file, and repairs references if that is due.
    fn continue_payload_files(&mut self) -> Result<(), StoreError> {
        let decode = |value: Vec<u8>| {
            keys::payloads::decode_next_file(&value).ok_or_else(|| self.malformed_row())
        };
        let next = self.own(keys::payloads::NEXT_FILE)?.map(decode).transpose()?;
        self.payloads.skip_to(next.unwrap_or(0));
        self.repair_references()?;
        self.first_new_file = self.payloads.next_file();
        Ok(())
    }

    fn malformed_row(&self) -> StoreError {
        self.corrupt("a row about payload files has another checksum")
    }

    fn corrupt(&self, what: &str) -> StoreError {
        self.note_damage(what);
        StoreError::Corrupt(what.to_owned())
    }

    /// Writes large payloads to payload files from now on. Only versions with data format 2 can
    /// read them.
    pub fn use_payload_files(&self) {
        self.writes_payload_files.store(true, Ordering::Relaxed);
    }

    /// Returns the size of the payload files. The live bytes are too low until a [`Collector`] has
    /// counted them.
    pub fn payload_bytes(&self) -> PayloadBytes {
        self.payloads.usage.lock().total()
    }

    /// Returns the damage that RocksDB found in its own files, now or before this start. Compaction
    /// is then disabled, so that writes still succeed. The store must be rebuilt from other
    /// brokers, or restored.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Returns the damage that was noted in a database's folder earlier.
    pub fn noted_damage(path: &Path) -> Option<String> {
        std::fs::read_to_string(path.join(DAMAGED)).ok().map(|text| text.trim().to_owned())
    }

    /// Calls `handle` if an opening has accepted the loss of synced writes. Until that call has
    /// succeeded, the loss is remembered across restarts.
    pub fn handle_accepted_loss(
        &self,
        handle: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let marker = self.path.join(LOSS_ACCEPTED);
        let failed = |error| file_error(&marker, &error);
        if !marker.try_exists().map_err(failed)? {
            return Ok(());
        }

        handle()?;
        std::fs::remove_file(&marker).map_err(failed)?;
        std::fs::File::open(&self.path).and_then(|folder| folder.sync_all()).map_err(failed)
    }

    /// Notes damage of the whole store, also for the next start.
    pub fn note_damage(&self, what: &str) {
        self.damage.get_or_init(|| {
            if self.removal.is_some() {
                let path = self.path.join(DAMAGED);
                let noted = std::fs::write(&path, format!("{what}\n"));
                let _ = noted.and_then(|()| std::fs::File::open(&path)?.sync_all());
            }
            what.to_owned()
        });
    }

    /// Converts an error of RocksDB, and notes damage of its own files.
    fn failed(&self, error: rocksdb::Error) -> StoreError {
        let is_lasting = |what: &str| self.failed_reads.lock().is_lasting(what, Instant::now());
        let error = match io(error) {
            StoreError::Io(what) if is_unreadable(&what) && is_lasting(&what) => {
                StoreError::Corrupt(what)
            }
            error => error,
        };
        if let StoreError::Corrupt(what) = &error {
            self.note_damage(what);
        }
        error
    }

    /// Converts an error that occurred at an entry. Payloads have their own files, so damage of a
    /// payload affects only its entry.
    fn failed_at(&self, group: RaftGroupId, index: u64, error: rocksdb::Error) -> StoreError {
        match io(error.clone()) {
            StoreError::Corrupt(what) if self.is_of_payload(&what) => {
                StoreError::Damaged { group, index, what }
            }
            StoreError::Io(what) if is_unreadable(&what) && self.is_of_payload(&what) => {
                StoreError::Damaged { group, index, what }
            }
            _ => self.failed(error),
        }
    }

    fn is_of_payload(&self, what: &str) -> bool {
        what.replace(&*self.path.to_string_lossy(), "").to_lowercase().contains("blob")
    }

    /// Returns the size of the write-ahead log's torn tail that was skipped at opening, in bytes.
    pub fn torn_bytes(&self) -> u64 {
        self.logs.torn_bytes
    }

    /// Returns the memory that the store uses now.
    pub fn memory_used(&self) -> StoreMemory {
        let of = |family, property: &str| {
            let value = self.db.property_int_value_cf(self.family(family), property);
            value.ok().flatten().unwrap_or(0)
        };
        let memtables = [LOG, OFFSETS, STATE, META].map(|f| of(f, "rocksdb.size-all-mem-tables"));
        let block_cache = of(LOG, "rocksdb.block-cache-usage") as usize;
        StoreMemory { memtables: memtables.iter().sum(), block_cache }
    }

    fn family(&self, name: &str) -> &ColumnFamily {
        self.db.cf_handle(name).expect("opened with it")
    }

    /// Returns a value that belongs to the broker and not to a group, such as its identity.
    pub fn own(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.db.get_cf(self.family(META), key).map_err(|e| self.failed(e))
    }

    /// Writes and syncs a value that belongs to the broker.
    pub fn put_own(&self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let mut options = WriteOptions::default();
        options.set_sync(true);
        self.db.put_cf_opt(self.family(META), key, value, &options).map_err(|e| self.failed(e))
    }

    /// Returns all values that belong to the broker, with their keys.
    pub fn own_rows(&self) -> impl Iterator<Item = Result<Row, StoreError>> {
        self.db
            .iterator_cf(self.family(META), IteratorMode::Start)
            .map(|row| row.map_err(|e| self.failed(e)))
    }

    /// Returns the offset index of these groups, row by row, without filling the cache.
    pub fn offset_rows(
        &self,
        groups: Range<u64>,
    ) -> impl Iterator<Item = Result<OffsetRow, StoreError>> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(keys::group_prefix(groups.end).to_vec());
        let from = keys::group_prefix(groups.start);
        let mode = IteratorMode::From(&from, Direction::Forward);
        self.db.iterator_cf_opt(self.family(OFFSETS), options, mode).map(|row| {
            let (key, value) = row.map_err(|e| self.failed(e))?;
            let malformed =
                || StoreError::Corrupt("a malformed row of the index of offsets".into());
            OffsetRow::decode(&key, &value).ok_or_else(malformed)
        })
    }

    /// Returns a number that RocksDB reports, such as `rocksdb.estimate-live-data-size`.
    pub fn property(&self, name: &str) -> Option<u64> {
        self.db.property_int_value_cf(self.family(LOG), name).ok().flatten()
    }

    /// Returns the size of the blob files in bytes, including garbage.
    pub fn blob_bytes(&self) -> u64 {
        self.property("rocksdb.total-blob-file-size").unwrap_or(0)
    }

    /// Returns true if a blob file is missing or too short. RocksDB notices that only in a read.
    pub fn lacks_blobs(&self) -> bool {
        // Flushes and compactions may add or delete files meanwhile.
        let before = self.blob_bytes();
        let Ok(files) = crate::blobs::files(&self.path) else { return false };
        files.iter().map(|file| file.bytes).sum::<u64>() < before.min(self.blob_bytes())
    }

    /// Returns the bytes in memory that are written when memtables are flushed, or at the next
    /// opening.
    pub fn unflushed_bytes(&self) -> u64 {
        let of = |name| {
            self.db
                .property_int_value_cf(self.family(name), "rocksdb.size-all-mem-tables")
                .ok()
                .flatten()
        };
        [LOG, OFFSETS, STATE, META].into_iter().filter_map(of).sum()
    }

    /// Returns the size of the write-ahead logs in bytes.
    pub fn log_bytes(&self) -> u64 {
        let files = std::fs::read_dir(&self.path).into_iter().flatten().filter_map(Result::ok);
        let logs = files.filter(|file| file.path().extension().is_some_and(|e| e == "log"));
        logs.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
    }

    /// Stops background work such as that of a [`DatabaseCollector`]. Otherwise a process that
    /// exits would wait for it.
    pub fn stop_background_work(&self) {
        self.db.cancel_all_background_work(false);
    }

    /// Writes all memtables to tables, as RocksDB does by itself over time.
    pub fn flush(&self) -> Result<(), StoreError> {
        [LOG, OFFSETS, STATE, META]
            .iter()
            .try_for_each(|name| self.db.flush_cf(self.family(name)).map_err(|e| self.failed(e)))
    }

    /// Writes all memtables to tables and merges the tables, as RocksDB does by itself over time.
    pub fn compact(&self) -> Result<(), StoreError> {
        self.flush()?;
        for name in [LOG, OFFSETS, STATE, META] {
            self.db.compact_range_cf(self.family(name), None::<&[u8]>, None::<&[u8]>);
        }
        Ok(())
    }

    fn offset_row(
        &self,
        group: RaftGroupId,
        from: u64,
    ) -> Result<Option<(u64, u64, u64)>, StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(offsets::key(group.0, u64::MAX).to_vec());
        let from = offsets::key(group.0, from);
        let mode = IteratorMode::From(&from, Direction::Forward);
        let row = self
            .db
            .iterator_cf_opt(self.family(OFFSETS), options, mode)
            .next()
            .transpose()
            .map_err(|e| self.failed(e))?;
        Ok(row.and_then(|(key, value)| {
            let (index, time) = offsets::decode(&value)?;
            Some((keys::u64_at(&key, 8)?, index, time))
        }))
    }
}

impl Store for RocksStore {
    fn load(&self) -> Result<Vec<StoredGroup>, StoreError> {
        self.load_groups(|_| ())
    }

    fn load_for_start(&self) -> Result<Vec<StoredGroup>, StoreError> {
        self.load_groups(StoredGroup::drop_unused_states)
    }

    fn incarnations(&self) -> Result<Vec<(BrokerId, Incarnation)>, StoreError> {
        let mut out = Vec::new();
        let mode = IteratorMode::From(incarnations::PREFIX, Direction::Forward);
        for row in self.db.iterator_cf(self.family(META), mode) {
            let (key, value) = row.map_err(|e| self.failed(e))?;
            if !key.starts_with(incarnations::PREFIX) {
                break;
            }
            let damaged = || {
                let what = "the record of an incarnation has another checksum";
                self.note_damage(what);
                StoreError::Corrupt(what.to_owned())
            };
            out.push(incarnations::decode(&key, &value).ok_or_else(damaged)?);
        }
        Ok(out)
    }

    fn entries(
        &self,
        group: RaftGroupId,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StoreError> {
        self.read_entries(group, low..high, bytes_max)
    }

    fn fingerprint(&self, group: RaftGroupId, index: u64) -> Result<Fingerprint, StoreError> {
        Ok(match &self.read_rows(group, index..index + 1, 0)?[0] {
            (entry, Some(place)) => Fingerprint { term: entry.term, checksum: place.checksum },
            (entry, None) => Fingerprint::of(entry),
        })
    }

    fn locate_offset(&self, group: RaftGroupId, offset: u64) -> Result<Option<u64>, StoreError> {
        Ok(self.offset_row(group, offset)?.map(|(_, index, _)| index))
    }

    /// Append times never decrease along the log, so a binary search over offsets finds the entry
    /// with about forty seeks.
    fn locate_time(&self, group: RaftGroupId, time_ms: u64) -> Result<Option<u64>, StoreError> {
        let end = offsets::key(group.0, u64::MAX);
        let last = self
            .db
            .iterator_cf(self.family(OFFSETS), IteratorMode::From(&end, Direction::Reverse))
            .next();
        let Some((key, value)) = last.transpose().map_err(|e| self.failed(e))? else {
            return Ok(None);
        };
        if !key.starts_with(&keys::group_prefix(group.0))
            || offsets::decode(&value).is_none_or(|v| v.1 < time_ms)
        {
            return Ok(None);
        }
        let mut low = 0;
        let mut high = keys::u64_at(&key, 8).unwrap_or(0);
        while low < high {
            let middle = low + (high - low) / 2;
            match self.offset_row(group, middle)? {
                Some((last_offset, _, time)) if time < time_ms => low = last_offset + 1,
                _ => high = middle,
            }
        }
        Ok(self.offset_row(group, low)?.map(|(_, index, _)| index))
    }

    fn batch_times(
        &self,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError> {
        self.read_batch_times(group, offset, count)
    }

    fn checkpoint(&self, group: RaftGroupId, index: u64) -> Result<Option<Checkpoint>, StoreError> {
        let key = state::checkpoint_key(group.0, index);
        let Some(value) = self.db.get_cf(self.family(STATE), key).map_err(|e| self.failed(e))?
        else {
            return Ok(None);
        };
        let damaged = || StoreError::Inconsistent {
            group,
            what: format!("the checksum of the checkpoint at index {index} differs"),
        };
        state::decode_checkpoint(&key, &value).map(Some).ok_or_else(damaged)
    }

    fn write(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        self.write_round(ops, Patience::Write).map(drop)
    }

    fn write_for_sync(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        self.write_round(ops, Patience::Sync).map(drop)
    }

    fn try_write(&self, ops: &[WriteOp]) -> Result<bool, StoreError> {
        self.write_round(ops, Patience::None)
    }

    fn sync(&self) -> Result<(), StoreError> {
        let number = self.syncs.next();
        self.syncs.complete(number, || {
            // everything counted in the mark is already in the log's file, so this sync covers it
            let mark = self.mark();
            self.db.flush_wal(true).map_err(|e| self.failed(e))?;
            self.synced.iter().for_each(|synced| synced.move_to(mark));
            Ok(())
        })?;

        self.delete_cut_tables(number);
        Ok(())
    }
}
