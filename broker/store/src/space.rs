//! Disk space that the store needs for itself. Data in memory is also in the write-ahead log, and
//! is written a second time when a memtable is flushed or at the next opening. Compaction writes
//! new files before it deletes old ones. Each disk therefore has a reserve that messages cannot
//! use, and on a small disk the memtables and the log are smaller in proportion.

use std::path::Path;

/// Reserve on a large disk, in bytes. It exceeds the size of all memtables.
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// Reserve on any disk, in bytes. The store cannot work with less.
const RESERVE_BYTES_MIN: u64 = 64 << 20;
/// Size of the smallest disk that is accepted, in bytes. After the reserve, the log and the
/// memtables, half of it remains for messages.
pub const DISK_BYTES_MIN: u64 = 8 * RESERVE_BYTES_MIN;

/// Returns the free and the total bytes of the disk that contains a folder.
pub fn of(folder: &Path) -> Option<(u64, u64)> {
    rustix::fs::statvfs(folder).ok().map(|d| (d.f_bavail * d.f_frsize, d.f_blocks * d.f_frsize))
}

/// Returns the reserve of a disk in bytes: 1/16 of the disk, within the limits.
pub fn reserve_of(disk_bytes: u64) -> u64 {
    (disk_bytes / 16).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX)
}

/// The free space and the reserve of a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    /// Space that is free now.
    pub free: u64,
    /// See [`reserve_of`].
    pub reserve: u64,
}

impl Disk {
    /// Measures the disk that contains a folder. One that cannot be measured counts as large.
    pub fn at(folder: &Path) -> Self {
        let (free, whole) = of(folder).unwrap_or((u64::MAX, u64::MAX));
        Self { free, reserve: reserve_of(whole) }
    }
}

/// Memory that a store may use, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct StoreMemory {
    /// Limit for all memtables together. A small disk lowers it.
    pub memtables: u64,
    /// Size of the cache of blocks, which the column families share.
    pub block_cache: usize,
}

impl Default for StoreMemory {
    fn default() -> Self {
        Self { memtables: u64::MAX, block_cache: 64 << 20 }
    }
}

/// Sizes of a store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    /// Size at which a memtable is flushed.
    pub(crate) memtable: u64,
    /// Limit for all memtables together.
    pub(crate) memtables: u64,
    /// Limit for the write-ahead logs.
    pub(crate) log: u64,
    /// Size at which a payload file is complete. Its live records must fit into the reserve.
    pub(crate) payload_file: u64,
    /// Limits on a small disk; `None` for the defaults of RocksDB.
    pub(crate) small: Option<Small>,
}

/// Limits on a small disk, in bytes. They keep the files small that compaction writes before it
/// deletes others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Small {
    /// Limit for the first level of tables.
    pub(crate) level: u64,
    /// Limit for one table.
    pub(crate) table: u64,
    /// Limit for one compaction.
    pub(crate) compaction: u64,
}

impl Sizes {
    /// Returns the sizes for a disk of `disk_bytes`.
    pub(crate) fn of(disk_bytes: u64) -> Self {
        let reserve = reserve_of(disk_bytes);
        let small = Small { level: reserve / 4, table: reserve / 16, compaction: reserve / 4 };
        let small = (reserve < RESERVE_BYTES_MAX).then_some(small);
        let log = if small.is_some() { reserve / 2 } else { reserve };
        Self {
            memtable: reserve / 16,
            memtables: reserve / 4 * 3,
            log,
            payload_file: reserve / 4,
            small,
        }
    }

    /// Returns these sizes with memtables of at most `bytes` together.
    pub(crate) fn within(self, bytes: u64) -> Self {
        Self {
            memtable: self.memtable.min(bytes / 6),
            memtables: self.memtables.min(bytes),
            ..self
        }
    }

    /// Returns the sizes for the disk that contains a folder, or for a large disk if the size of
    /// the disk is unknown.
    pub(crate) fn at(folder: &Path) -> Self {
        Self::of(of(folder).map_or(u64::MAX, |(_, whole)| whole))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_that_a_store_must_write_fit_into_the_reserve() {
        let mib = 1 << 20;
        assert_eq!(
            Sizes::of(1 << 40),
            Sizes {
                memtable: 16 * mib,
                memtables: 192 * mib,
                log: 256 * mib,
                payload_file: 64 * mib,
                small: None
            }
        );
        let Sizes { memtable, memtables, .. } = Sizes::of(1 << 40).within(48 * mib);
        assert_eq!([memtable, memtables], [8 * mib, 48 * mib], "little memory lowers them");
        for disk in [0, DISK_BYTES_MIN, 1 << 30, 3 << 30, 4 << 30, u64::MAX] {
            let (sizes, reserve) = (Sizes::of(disk), reserve_of(disk));
            assert!(sizes.memtables + sizes.memtable <= reserve, "{disk}");
            assert!(sizes.log <= reserve, "{disk}");
            assert!(sizes.small.is_none_or(|s| s.level.max(s.compaction) <= reserve / 4), "{disk}");
        }
        let (sizes, reserve) = (Sizes::of(DISK_BYTES_MIN), reserve_of(DISK_BYTES_MIN));
        assert!(
            2 * reserve + sizes.log + sizes.memtables <= DISK_BYTES_MIN / 2,
            "half of the disk remains for messages"
        );
    }
}
