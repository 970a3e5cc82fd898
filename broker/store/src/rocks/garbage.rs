//! Decides when RocksDB's tables and blob files are rewritten. Without new writes, RocksDB frees no
//! removed rows, and it never frees the gaps between the values of a blob file.
//!
//! RocksDB does not know its garbage: it is not told what the tables held that were deleted whole.
//! The garbage is therefore estimated, as the size of the files less that of the logs.

use super::RocksStore;
use super::options::BLOB_BYTES_MIN;
use super::rewrite::{OldBlobs, Rewritten, Room};
use crate::space::Disk;
use std::sync::atomic::Ordering;
use weir_core::storage::StoreError;

/// Bytes by which the row of an entry exceeds the size that its log counts, if its data is in a
/// blob file or a payload file. For other entries, the two are about equal.
const ROW_BYTES_MORE: u64 = 56;

/// Checks for which an excess is first ignored if a collection has not freed it.
const IGNORED_CHECKS_MIN: u32 = 4;
/// Each further such collection makes that four times as long, up to this.
const IGNORED_CHECKS_MAX: u32 = 720;

/// The logs that the core keeps in a store.
#[derive(Clone, Copy, Debug)]
pub struct Logs {
    /// Their size, as retention counts it.
    pub bytes: u64,
    /// False if `bytes` lacks replicas that are out of service.
    pub is_complete: bool,
}

/// The sizes from which the garbage is estimated, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    /// Memtables, tables and blob files of the logs.
    held: u64,
    /// The part of `held` that the logs do not explain.
    excess: u64,
    /// Number of the replicas that were deleted since opening.
    deleted_replicas: u64,
    /// False if `excess` may be too high: payload files count a deletion with a delay.
    is_certain: bool,
}

impl Sample {
    /// Returns true if garbage was freed since then. New writes hide that in the size of the files,
    /// and new deletions in the excess.
    fn has_less_garbage_than(self, earlier: Self) -> bool {
        let little = earlier.excess / 10;
        self.held + little < earlier.held || self.excess + little < earlier.excess
    }
}

/// The decision to collect.
#[derive(Default)]
struct Policy {
    /// The last two samples, the newest first.
    earlier: [Sample; 2],
    /// The excess that the last collection has failed to free. Only further garbage counts.
    ignored: u64,
    /// Checks until it counts again, and their number at the beginning.
    checks_left: u32,
    checks: u32,
    /// The garbage that deleted replicas have left.
    deleted: u64,
    was_due: bool,
}

impl Policy {
    /// Returns true if files should be rewritten.
    fn is_due(&mut self, now: Sample, disk: Disk) -> bool {
        self.checks_left = self.checks_left.saturating_sub(1);
        self.ignored = if self.checks_left > 0 { self.ignored.min(now.excess) } else { 0 };
        let garbage = now.excess - self.ignored;
        let live = now.held.saturating_sub(garbage);

        // A log no longer counts shortly before the store deletes it.
        let [last, before] = self.earlier;
        if now.deleted_replicas > last.deleted_replicas {
            self.deleted += now.excess.saturating_sub(last.excess.min(before.excess));
        }
        self.deleted = self.deleted.min(now.excess);
        self.earlier = [now, last];

        let is_too_much = garbage > disk.tolerated_garbage(live);
        let is_due = disk
            .is_worth_moving(live, if is_too_much { garbage } else { garbage.min(self.deleted) });
        if !is_due && self.ignored == 0 {
            self.checks = 0;
        }

        let was_due = std::mem::replace(&mut self.was_due, is_due);
        is_due && (was_due || now.is_certain)
    }

    /// Ignores the present excess for a while. It may be no garbage, but a replica that is out of
    /// service, or there may be no way to free it now.
    fn give_up(&mut self) {
        self.ignored = self.earlier[0].excess;
        self.checks = (4 * self.checks).clamp(IGNORED_CHECKS_MIN, IGNORED_CHECKS_MAX);
        self.checks_left = self.checks;
    }
}

/// What a collection does next.
#[derive(Default)]
enum Phase {
    /// Tables come first. They need the least space, and often hold or keep all the garbage.
    #[default]
    Tables,
    /// The blob files follow. The collection began with this sample.
    Blobs(OldBlobs, Sample),
}

/// Frees the garbage in RocksDB's own files. A store has one from its opening until it is closed.
#[derive(Default)]
pub struct DatabaseCollector {
    policy: Policy,
    phase: Phase,
}

impl DatabaseCollector {
    /// Returns true if there is too much garbage beside the `logs`. It should be asked every five
    /// seconds. A damaged store is left as it is, because a failed compaction would stop its writes.
    pub fn is_due(&mut self, store: &RocksStore, logs: Logs, disk: Disk) -> bool {
        let is_due = store.damage().is_none() && self.policy.is_due(store.sample(logs.bytes), disk);
        if !is_due {
            self.phase = Phase::Tables;
        }
        is_due
    }

    /// Rewrites some files, after [`Self::is_due`]. With enough free space, one step may write all
    /// of them. Returns false if the disk has no space for any. After that or an error, the same
    /// garbage is due again only after a pause.
    pub fn step(
        &mut self,
        store: &RocksStore,
        logs: Logs,
        measure: &dyn Fn() -> Disk,
    ) -> Result<bool, StoreError> {
        let live_bytes_max = if logs.is_complete { logs.bytes + logs.bytes / 8 } else { u64::MAX };
        let had_room = self.rewrite(store, &Room { measure, live_bytes_max });
        if had_room != Ok(true) {
            self.policy.give_up();
        }
        had_room
    }

    /// Runs the present phase. The next one is that of tables, unless this one goes on with blobs.
    fn rewrite(&mut self, store: &RocksStore, room: &Room<'_>) -> Result<bool, StoreError> {
        let [now, _] = self.policy.earlier;
        let (rewritten, blobs, first) = match std::mem::take(&mut self.phase) {
            Phase::Tables => (store.rewrite_tables(room)?, store.old_blobs()?, now),
            Phase::Blobs(mut blobs, first) => {
                (store.rewrite_oldest_blobs(&mut blobs, room)?, blobs, first)
            }
        };

        match rewritten {
            Rewritten::NoRoom => return Ok(false),
            Rewritten::Files => self.phase = Phase::Blobs(blobs, first),
            // If a collection has freed something, the rest may be new garbage.
            Rewritten::Nothing if now.has_less_garbage_than(first) => {}
            Rewritten::Nothing => {
                self.policy.deleted = 0;
                self.policy.give_up();
            }
        }
        Ok(true)
    }
}

impl RocksStore {
    fn sample(&self, kept_bytes: u64) -> Sample {
        let property = |name| self.property(name).unwrap_or(0);
        let in_blobs = self.blob_bytes();
        let in_files = self.payload_bytes().live;
        let held = property("rocksdb.cur-size-all-mem-tables")
            + property("rocksdb.live-sst-files-size")
            + in_blobs;

        let large_rows_max = (in_blobs + in_files) / BLOB_BYTES_MIN;
        let large_rows = property("rocksdb.estimate-num-keys").min(large_rows_max);
        let explained = kept_bytes.saturating_sub(in_files) + large_rows * ROW_BYTES_MORE;

        Sample {
            held,
            excess: held.saturating_sub(explained),
            deleted_replicas: self.deleted_replicas.load(Ordering::Relaxed),
            is_certain: in_files == 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const LARGE: Disk = Disk { free: 1 << 40, whole: 1 << 40, reserve: 256 * MIB };

    /// A database with 1,000 MiB of logs.
    fn sample(excess_mib: u64, deleted_replicas: u64) -> Sample {
        let excess = excess_mib * MIB;
        Sample { held: 1_000 * MIB + excess, excess, deleted_replicas, is_certain: true }
    }

    #[test]
    fn a_fuller_disk_tolerates_less_garbage() {
        let is_due =
            |excess, free| Policy::default().is_due(sample(excess, 0), Disk { free, ..LARGE });
        assert_eq!([470, 490].map(|excess| is_due(excess, 1 << 40)), [false, true]);
        assert_eq!([220, 240].map(|excess| is_due(excess, 1 << 37)), [false, true]);
        assert_eq!([9, 11].map(|excess| is_due(excess, 500 * MIB)), [false, true]);
    }

    #[test]
    fn the_space_of_deleted_replicas_is_due_once_it_is_a_tenth_and_that_of_retention_is_not() {
        let mut policy = Policy::default();
        let samples =
            [(200, 0), (200, 0), (260, 1), (260, 1), (320, 1), (320, 2), (50, 2), (300, 2)];
        let due = samples.map(|(excess, deleted)| policy.is_due(sample(excess, deleted), LARGE));
        assert_eq!(due, [false, false, false, false, false, true, false, false]);
    }

    #[test]
    fn an_excess_that_was_not_freed_is_due_after_longer_and_longer_pauses_or_with_more_garbage() {
        let mut policy = Policy::default();
        let mut pauses = Vec::new();
        for _ in 0..7 {
            pauses.push((1..).find(|_| policy.is_due(sample(900, 0), LARGE)).unwrap());
            policy.give_up();
        }

        assert_eq!(pauses, [1, 4, 16, 64, 256, 720, 720]);
        assert!(policy.is_due(sample(1_200, 1), LARGE));
    }

    #[test]
    fn an_estimate_that_may_be_too_high_is_confirmed_first() {
        let mut policy = Policy::default();
        let uncertain = Sample { is_certain: false, ..sample(900, 0) };
        assert_eq!([(); 2].map(|()| policy.is_due(uncertain, LARGE)), [false, true]);
    }
}
