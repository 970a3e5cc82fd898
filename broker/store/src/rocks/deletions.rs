//! Finds files that somebody else has deleted. RocksDB would notice that only at the next opening.

use super::{META, RocksStore};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use weir_core::storage::StoreError;

/// What the previous searches have found.
#[derive(Default)]
pub(super) struct Seen {
    /// Numbers of the write-ahead logs.
    logs: BTreeSet<u64>,
    deleted_payload_files: BTreeSet<u64>,
}

fn is_missing(file: &Path) -> bool {
    matches!(file.try_exists(), Ok(false))
}

impl RocksStore {
    /// Returns a table that is in use and was deleted. Writers wait while RocksDB lists its tables.
    pub fn deleted_table(&self) -> Option<PathBuf> {
        let missing = self.table_files().into_iter().find(|table| is_missing(table))?;
        // A compaction may have replaced it meanwhile.
        self.table_files().contains(&missing).then_some(missing)
    }

    fn table_files(&self) -> Vec<PathBuf> {
        let tables = self.db.live_files().unwrap_or_default();
        tables.iter().map(|table| self.path.join(table.name.trim_start_matches('/'))).collect()
    }

    /// If a write-ahead log is gone that is still needed, writes the memtables to tables and begins
    /// another log. Returns true in that case.
    pub fn replace_deleted_log(&self) -> Result<bool, StoreError> {
        let mut seen = self.seen_files.lock();
        let Some(logs) = self.log_numbers() else { return Ok(false) };
        let first_needed = self.property("rocksdb.min-log-number-to-keep").unwrap_or(0);
        let is_deleted =
            logs.is_empty() || seen.logs.range(first_needed..).any(|log| !logs.contains(log));

        if is_deleted {
            // RocksDB would keep its log if all memtables were empty. No row has this key.
            self.db.delete_cf(self.family(META), []).map_err(|error| self.failed(error))?;
            self.flush()?;
        }
        seen.logs = logs;
        Ok(is_deleted)
    }

    fn log_numbers(&self) -> Option<BTreeSet<u64>> {
        let files = std::fs::read_dir(&self.path).ok()?.flatten();
        let number = |name: &str| name.strip_suffix(".log")?.parse().ok();
        Some(files.filter_map(|file| number(file.file_name().to_str()?)).collect())
    }

    /// Stops using the payload files that were deleted since the last call, and returns them. Their
    /// entries count as damaged from then on.
    pub fn abandon_deleted_payload_files(&self) -> Vec<PathBuf> {
        let in_use = || BTreeSet::from_iter(self.payloads.usage.lock().in_use());
        let mut deleted = in_use();
        deleted.retain(|file| is_missing(&self.payloads.path(*file)));
        // The collector may have deleted one meanwhile.
        let deleted = &deleted & &in_use();

        let mut seen = self.seen_files.lock();
        let new = &deleted - &seen.deleted_payload_files;
        seen.deleted_payload_files = deleted;
        for &file in &new {
            self.appenders.seal(|current| current == file);
            self.payloads.close(file);
        }
        new.into_iter().map(|file| self.payloads.path(file)).collect()
    }
}
