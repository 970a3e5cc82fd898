//! Rewrites RocksDB's tables and blob files without their garbage, in pieces for which the disk has
//! space. RocksDB writes the new files of a compaction before it deletes the old ones, and stops
//! writing if the disk fills meanwhile. Its C API does not report a failed compaction, so only the
//! files that remain show one.

use super::options::{LOG, META, OFFSETS, STATE};
use super::{RocksStore, file_error};
use crate::blobs::{self, BlobFile};
use crate::space::Disk;
use rocksdb::{BottommostLevelCompaction, CompactOptions, IteratorMode, LiveFile, ReadOptions};
use std::collections::HashSet;
use weir_core::storage::StoreError;

/// Number of the levels of tables.
const LEVELS_MAX: usize = 7;

/// The space for a rewrite.
pub(super) struct Room<'a> {
    pub(super) measure: &'a dyn Fn() -> Disk,
    /// No compaction writes more bytes than this.
    pub(super) live_bytes_max: u64,
}

impl Room<'_> {
    /// Returns true if the disk can take the largest compaction of these tables.
    fn fits(&self, tables: &[Table], base_level: i32) -> bool {
        let disk = (self.measure)();
        let written =
            largest_compaction(tables, base_level, disk.reserve / 4).min(self.live_bytes_max);
        disk.free > written + written / 4
    }

    /// Returns the bytes that one piece may write.
    fn piece_bytes(&self) -> u64 {
        let part = (self.measure)().free / 4;
        if part > self.live_bytes_max { u64::MAX } else { part }
    }
}

/// A file with rows.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Table {
    first_key: Vec<u8>,
    last_key: Vec<u8>,
    level: i32,
    bytes: u64,
}

/// The blob files that a collection moves, by their numbers.
pub(super) struct OldBlobs {
    last: u64,
    /// Those up to this one have no damaged value that a row needs.
    last_checked: u64,
}

/// How far a rewrite has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rewritten {
    /// There was nothing left to rewrite.
    Nothing,
    /// Files were replaced.
    Files,
    /// The disk has no space for the next piece.
    NoRoom,
}

impl RocksStore {
    /// Rewrites all tables. That also frees the write-ahead logs, and the blob files that have only
    /// garbage.
    pub(super) fn rewrite_tables(&self, room: &Room<'_>) -> Result<Rewritten, StoreError> {
        // A flush adds tables, which RocksDB compacts whatever space is free.
        if !self.has_room_for(LOG, room)? {
            return Ok(Rewritten::NoRoom);
        }
        self.flush()?;
        let old: HashSet<String> = self.live_files()?.into_iter().map(|table| table.name).collect();

        for family in [LOG, OFFSETS, META, STATE] {
            if !self.compact_in_pieces(family, room, || Ok(()))? {
                return Ok(Rewritten::NoRoom);
            }
        }

        match self.live_files()?.into_iter().find(|table| old.contains(&table.name)) {
            Some(table) => Err(remains(&table.name)),
            None => Ok(Rewritten::Files),
        }
    }

    /// Returns the blob files that exist now.
    pub(super) fn old_blobs(&self) -> Result<OldBlobs, StoreError> {
        let last = self.blob_files()?.last().map_or(0, |file| file.number);
        Ok(OldBlobs { last, last_checked: 0 })
    }

    /// Rewrites the oldest blob files, as many as there is space for. RocksDB cannot begin with any
    /// other file.
    pub(super) fn rewrite_oldest_blobs(
        &self,
        old: &mut OldBlobs,
        room: &Room<'_>,
    ) -> Result<Rewritten, StoreError> {
        let files = self.blob_files()?;
        let due = files.partition_point(|file| file.number <= old.last);
        let sizes = Vec::from_iter(files.iter().map(|file| file.bytes));
        let chosen = &files[..due.min(oldest_that_fit(&sizes, room.piece_bytes()))];
        let (Some(oldest), Some(newest)) = (chosen.first(), chosen.last()) else {
            return Ok(if due == 0 { Rewritten::Nothing } else { Rewritten::NoRoom });
        };

        // Once these are deleted, the compaction of each further level may go on with the next ones.
        let reached = &files[..due.min(LEVELS_MAX * chosen.len())];
        self.check_blobs(
            &reached[reached.partition_point(|file| file.number <= old.last_checked)..],
        )?;
        old.last_checked = reached.iter().map(|file| file.number).fold(old.last_checked, u64::max);

        let compacted = self.compact_in_pieces(LOG, room, || self.move_blobs_up_to(newest.number));
        self.set_log_options(&[("enable_blob_garbage_collection", "false")])?;

        match compacted? {
            false => Ok(Rewritten::NoRoom),
            true if oldest.path.exists() => Err(remains(&oldest.path.to_string_lossy())),
            true => Ok(Rewritten::Files),
        }
    }

    /// Fails if a row needs a damaged value. A compaction that met it would stop all writes.
    fn check_blobs(&self, files: &[BlobFile]) -> Result<(), StoreError> {
        for file in files {
            if file.has_flaws().map_err(|error| file_error(&file.path, &error))? {
                let mut options = ReadOptions::default();
                options.fill_cache(false);
                let mut rows =
                    self.db.iterator_cf_opt(self.family(LOG), options, IteratorMode::Start);
                let damaged =
                    |error| StoreError::Corrupt(format!("{}: {error}", file.path.display()));
                return rows.try_for_each(|row| row.map(drop).map_err(damaged));
            }
        }
        Ok(())
    }

    /// Makes compactions move the values of the blob files up to this number. RocksDB takes that as
    /// a share of all files, whose number changes with each compaction.
    fn move_blobs_up_to(&self, last: u64) -> Result<(), StoreError> {
        let files = self.blob_files()?;
        let moved = files.partition_point(|file| file.number <= last);
        let share = ((moved as f64 + 0.5) / files.len() as f64).min(1.0);

        self.set_log_options(&[
            ("enable_blob_garbage_collection", "true"),
            ("blob_garbage_collection_age_cutoff", &share.to_string()),
        ])
    }

    /// Compacts all keys of a family. Returns false if the disk has no space for a piece.
    fn compact_in_pieces(
        &self,
        family: &str,
        room: &Room<'_>,
        before_piece: impl Fn() -> Result<(), StoreError>,
    ) -> Result<bool, StoreError> {
        let cuts = cuts(self.tables(family)?, room.piece_bytes());
        let inner = || cuts.iter().map(Some);

        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);

        for (from, to) in [None].into_iter().chain(inner()).zip(inner().chain([None])) {
            if !self.has_room_for(family, room)? {
                return Ok(false);
            }
            before_piece()?;
            self.db.compact_range_cf_opt(self.family(family), from, to, &options);
        }
        Ok(true)
    }

    fn set_log_options(&self, options: &[(&str, &str)]) -> Result<(), StoreError> {
        self.db.set_options_cf(self.family(LOG), options).map_err(|e| self.failed(e))
    }

    fn has_room_for(&self, family: &str, room: &Room<'_>) -> Result<bool, StoreError> {
        let base_level = self.db.property_int_value_cf(self.family(family), "rocksdb.base-level");
        let base_level = base_level.map_err(|e| self.failed(e))?.unwrap_or(1);
        Ok(room.fits(&self.tables(family)?, base_level as i32))
    }

    /// Returns the tables of a family, in the order of their first keys.
    fn tables(&self, family: &str) -> Result<Vec<Table>, StoreError> {
        let table = |LiveFile { start_key, end_key, level, size, .. }| {
            Some(Table { first_key: start_key?, last_key: end_key?, level, bytes: size as u64 })
        };
        let files = self.live_files()?.into_iter().filter(|file| file.column_family_name == family);

        let mut tables = Vec::from_iter(files.filter_map(table));
        tables.sort();
        Ok(tables)
    }

    fn live_files(&self) -> Result<Vec<LiveFile>, StoreError> {
        self.db.live_files().map_err(|e| self.failed(e))
    }

    fn blob_files(&self) -> Result<Vec<BlobFile>, StoreError> {
        blobs::files(&self.path).map_err(|error| file_error(&self.path, &error))
    }
}

fn remains(file: &str) -> StoreError {
    StoreError::Io(format!("a compaction has not replaced {file}; see the file LOG of the store"))
}

/// Returns the keys that divide sorted tables into pieces of about `bytes`.
fn cuts(tables: Vec<Table>, bytes: u64) -> Vec<Vec<u8>> {
    let mut cuts = Vec::new();
    let mut piece = 0;
    for table in tables {
        if piece >= bytes {
            cuts.push(table.first_key);
            piece = 0;
        }
        piece += table.bytes;
    }
    cuts
}

/// Returns the most bytes that one compaction of sorted tables reads. RocksDB keeps to its `limit`,
/// except that it takes all of level 0 together with the base level, and any other table together
/// with those of the next level that have its keys.
fn largest_compaction(tables: &[Table], base_level: i32, limit: u64) -> u64 {
    let size = |tables: &[&Table]| tables.iter().map(|table| table.bytes).sum::<u64>();
    let level = |level| Vec::from_iter(tables.iter().filter(|table| table.level == level));
    let mut largest = limit.min(tables.iter().map(|table| table.bytes).sum());

    if !level(0).is_empty() {
        largest = largest.max(size(&level(0)) + size(&level(base_level)));
    }
    for upper in 1..LEVELS_MAX as i32 {
        let lower = level(upper + 1);
        for table in level(upper) {
            let from = lower.partition_point(|other| other.last_key < table.first_key);
            let to = lower.partition_point(|other| other.first_key <= table.last_key);
            largest = largest.max(table.bytes + size(&lower[from..to.max(from)]));
        }
    }
    largest
}

/// Returns how many of the files with these sizes a piece may move. Once they are deleted, the same
/// piece may go on with as many of the next ones, so these must fit, too.
fn oldest_that_fit(sizes: &[u64], piece_bytes: u64) -> usize {
    let mut left = piece_bytes.saturating_mul(2);
    let fitting = sizes.iter().map_while(|size| left.checked_sub(*size).map(|rest| left = rest));

    match fitting.count() {
        all if all == sizes.len() => all,
        fitting => fitting.div_ceil(2),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table((first, last, level, bytes): (u8, u8, i32, u64)) -> Table {
        Table { first_key: vec![first], last_key: vec![last], level, bytes }
    }

    #[test]
    fn tables_are_cut_after_the_size_of_a_piece() {
        let tables = || {
            Vec::from(
                [(1, 6), (2, 6), (3, 12), (4, 1)].map(|(key, bytes)| table((key, key, 6, bytes))),
            )
        };
        assert_eq!(cuts(tables(), 10), [[3], [4]]);
        assert!(cuts(tables(), u64::MAX).is_empty());
    }

    #[test]
    fn a_compaction_exceeds_its_limit_by_the_tables_that_it_cannot_divide() {
        let last_level = [(1, 2, 6, 10), (3, 4, 6, 10), (5, 6, 6, 10), (7, 8, 6, 10)];
        let largest = |more: &[_], base_level, limit| {
            let mut tables = Vec::from_iter(last_level.iter().chain(more).copied().map(table));
            tables.sort();
            largest_compaction(&tables, base_level, limit)
        };

        assert_eq!([15, 99].map(|limit| largest(&[], 5, limit)), [15, 40]);
        assert_eq!(largest(&[(2, 5, 5, 3)], 5, 15), 33);
        assert_eq!([5, 6].map(|base_level| largest(&[(0, 9, 0, 4)], base_level, 15)), [15, 44]);
    }

    #[test]
    fn a_piece_moves_the_oldest_files_for_whose_successors_there_is_space_too() {
        let sizes = [4, 4, 4, 4, 30, 4];
        let moved = [1, 2, 8, 23, 25, u64::MAX].map(|piece| oldest_that_fit(&sizes, piece));
        assert_eq!(moved, [0, 1, 2, 3, 6, 6]);
    }
}
