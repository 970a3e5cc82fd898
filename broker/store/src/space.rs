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

/// The space of a disk, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Disk {
    /// Space that is free now.
    pub free: u64,
    /// Size of the disk.
    pub whole: u64,
    /// See [`reserve_of`].
    pub reserve: u64,
}

impl Disk {
    /// Measures the disk that contains a folder. One that cannot be measured counts as large.
    pub fn at(folder: &Path) -> Self {
        let (free, whole) = of(folder).unwrap_or((u64::MAX, u64::MAX));
        Self { free, whole, reserve: reserve_of(whole) }
    }

    /// Returns true if publishes are refused, or soon will be. A broker that has refused them
    /// accepts them again at two and a half reserves.
    pub(crate) fn is_scarce(self) -> bool {
        self.free < 3 * self.reserve
    }

    /// Returns the garbage that may stay beside `live` bytes. The less it is, the more often the
    /// live bytes are written again.
    pub(crate) fn tolerated_garbage(self, live: u64) -> u64 {
        if self.free < self.reserve {
            return 0; // compaction continues only once its garbage is freed
        }
        if self.is_scarce() {
            return live / 100;
        }

        // The alert about a disk begins at 85%, and should not be due to garbage.
        let percent = if self.free < self.whole / 5 { 10 } else { 35 };
        // With the addition, the oldest files of a small log expire before they are moved.
        live / 100 * percent + self.reserve / 2
    }

    /// Returns true if it pays to write `live` bytes again in order to free `garbage`.
    pub(crate) fn is_worth_moving(self, live: u64, garbage: u64) -> bool {
        let share = if self.is_scarce() { live / 100 } else { live / 10 };
        garbage > share.max(self.reserve / 256)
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
    /// Limit for one table.
    pub(crate) table: u64,
    /// Limit for the first level of tables, and for one compaction. A compaction writes its files
    /// before it deletes others, so they must fit into the reserve.
    pub(crate) compaction: u64,
    /// True if the disk has less than the largest reserve.
    pub(crate) is_small: bool,
}

impl Sizes {
    /// Returns the sizes for a disk of `disk_bytes`.
    pub(crate) fn of(disk_bytes: u64) -> Self {
        let reserve = reserve_of(disk_bytes);
        let is_small = reserve < RESERVE_BYTES_MAX;
        Self {
            memtable: reserve / 16,
            memtables: reserve / 4 * 3,
            log: if is_small { reserve / 2 } else { reserve },
            payload_file: reserve / 4,
            table: reserve / 16,
            compaction: reserve / 4,
            is_small,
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
                table: 16 * mib,
                compaction: 64 * mib,
                is_small: false,
            }
        );
        let Sizes { memtable, memtables, .. } = Sizes::of(1 << 40).within(48 * mib);
        assert_eq!([memtable, memtables], [8 * mib, 48 * mib], "little memory lowers them");
        for disk in [0, DISK_BYTES_MIN, 1 << 30, 3 << 30, 4 << 30, u64::MAX] {
            let (sizes, reserve) = (Sizes::of(disk), reserve_of(disk));
            assert!(sizes.memtables + sizes.memtable <= reserve, "{disk}");
            assert!(sizes.log <= reserve, "{disk}");
            assert!(4 * sizes.memtable + sizes.compaction <= reserve / 2, "{disk}");
        }
        let (sizes, reserve) = (Sizes::of(DISK_BYTES_MIN), reserve_of(DISK_BYTES_MIN));
        assert!(
            2 * reserve + sizes.log + sizes.memtables <= DISK_BYTES_MIN / 2,
            "half of the disk remains for messages"
        );
    }
}
