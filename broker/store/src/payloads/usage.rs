//! The live bytes of each payload file, and the choice of the next file to empty.

use crate::keys::payloads::Place;
use crate::space::Disk;
use std::collections::{BTreeMap, BTreeSet};

/// With more garbage than this, in percent of the live bytes and beside half of the reserve, moves
/// take a larger share of the disk.
const URGENT_PERCENT: u64 = 45;
/// Payloads that are moved with one sync, in bytes. Syncs of publishers wait behind it.
const STEP_BYTES: u64 = 1 << 20;
/// The same if it is urgent. A round of a saturated broker has about this size.
const URGENT_STEP_BYTES: u64 = 8 << 20;

/// Sizes of one payload file or of several, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PayloadBytes {
    /// All records.
    pub held: u64,
    /// Records with a reference. It follows deletions with a short delay.
    pub live: u64,
}

impl PayloadBytes {
    fn garbage(self) -> u64 {
        self.held.saturating_sub(self.live)
    }
}

#[derive(Default)]
struct FileUsage {
    bytes: PayloadBytes,
    /// The garbage that replicas have left which were deleted since opening, in bytes.
    deleted_bytes: u64,
    /// All its records that can be moved were moved.
    is_passed: bool,
    /// Bytes from before opening that may have a reference which is not counted yet.
    uncounted: u64,
}

/// A file whose live records should be moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) file: u64,
    /// Payloads to move with one sync, in bytes.
    pub(crate) step_bytes: u64,
}

/// The usage of all files, by their numbers.
#[derive(Default)]
pub(crate) struct Usage {
    files: BTreeMap<u64, FileUsage>,
    /// Kept beside the files, because each step of the collector asks while writers wait.
    unused: BTreeSet<u64>,
}

fn sum<'a>(files: impl Iterator<Item = &'a FileUsage>) -> PayloadBytes {
    files.fold(PayloadBytes::default(), |sum, file| PayloadBytes {
        held: sum.held + file.bytes.held,
        live: sum.live + file.bytes.live,
    })
}

impl Usage {
    fn change(&mut self, file: u64, change: impl FnOnce(&mut FileUsage)) {
        let usage = self.files.entry(file).or_default();
        change(usage);

        if usage.bytes.live == 0 && usage.uncounted == 0 {
            self.unused.insert(file);
        } else {
            self.unused.remove(&file);
        }
    }

    /// Adds a file from before opening. An empty one may have lost records that are in use.
    pub(crate) fn add_old_file(&mut self, file: u64, bytes: u64) {
        self.change(file, |usage| {
            usage.bytes.held = bytes;
            usage.uncounted = bytes.max(1);
        });
    }

    /// Counts the reference of a record from before opening. Returns false if its file is missing
    /// or too short; its size then says nothing about further references.
    pub(crate) fn count(&mut self, place: Place) -> bool {
        let bytes = place.record_bytes();
        let is_there = place.position + bytes <= self.of(place.file).held;
        self.change(place.file, |usage| {
            usage.bytes.live += bytes;
            let left = usage.uncounted.checked_sub(bytes).filter(|_| is_there);
            usage.uncounted = left.unwrap_or(u64::MAX);
        });
        is_there
    }

    /// Notes that all references are counted, so that the remaining bytes are garbage.
    pub(crate) fn finish_count(&mut self) {
        for file in Vec::from_iter(self.files.keys().copied()) {
            self.change(file, |usage| usage.uncounted = 0);
        }
    }

    pub(crate) fn add_bytes(&mut self, file: u64, bytes: u64) {
        self.change(file, |usage| usage.bytes.held += bytes);
    }

    pub(crate) fn add_live(&mut self, file: u64, bytes: u64) {
        self.change(file, |usage| usage.bytes.live += bytes);
    }

    /// Counts a record as garbage. Each record is released once, after it was counted as live.
    pub(crate) fn release(&mut self, file: u64, bytes: u64) {
        self.change(file, |usage| usage.bytes.live -= bytes);
    }

    /// Notes that a released record was one of a deleted replica.
    pub(crate) fn add_deleted(&mut self, file: u64, bytes: u64) {
        self.files.entry(file).and_modify(|usage| usage.deleted_bytes += bytes);
    }

    /// Excludes a file from further moves.
    pub(crate) fn pass(&mut self, file: u64) {
        self.files.entry(file).and_modify(|usage| usage.is_passed = true);
    }

    pub(crate) fn remove(&mut self, file: u64) {
        self.files.remove(&file);
        self.unused.remove(&file);
    }

    pub(crate) fn of(&self, file: u64) -> PayloadBytes {
        self.files.get(&file).map(|usage| usage.bytes).unwrap_or_default()
    }

    pub(crate) fn total(&self) -> PayloadBytes {
        sum(self.files.values())
    }

    /// Files that have been there since opening, and may have live records.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = u64> {
        let written = self.files.iter().filter(|(_, usage)| usage.bytes.held > 0);
        written.map(|(file, _)| *file).filter(|file| !self.unused.contains(file))
    }

    /// Files that are known to have no live record.
    pub(crate) fn unused(&self) -> impl Iterator<Item = u64> {
        self.unused.iter().copied()
    }

    /// Returns the file with the smallest share of live bytes among those that are due, if the disk
    /// has space for a copy of them. All files are due if there is too much garbage. Otherwise only
    /// the space of deleted replicas is, because whoever deletes a topic expects it back.
    pub(crate) fn next_move(&self, disk: Disk) -> Option<Move> {
        let movable = || self.files.iter().filter(|(_, usage)| !usage.is_passed);
        let total = sum(movable().map(|(_, usage)| usage));
        let are_all_due = total.garbage() > disk.tolerated_garbage(total.live);

        let candidates = movable().filter(|(_, FileUsage { bytes, deleted_bytes, .. })| {
            let due =
                if are_all_due { bytes.garbage() } else { bytes.garbage().min(*deleted_bytes) };
            disk.is_worth_moving(bytes.live, due) && bytes.live + disk.reserve / 4 <= disk.free
        });
        let (&file, _) = candidates.min_by_key(|(_, f)| f.bytes.live * 1_000 / f.bytes.held)?;

        let is_urgent = total.garbage() > total.live / 100 * URGENT_PERCENT + disk.reserve / 2;
        Some(Move { file, step_bytes: if is_urgent { URGENT_STEP_BYTES } else { STEP_BYTES } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MIB: u64 = 1 << 20;
    const LARGE: Disk = Disk { free: 1 << 40, whole: 1 << 40, reserve: 256 * MIB };

    /// Files of 64 MiB with these MiB of live records.
    fn files(live: impl IntoIterator<Item = u64>) -> Usage {
        let mut usage = Usage::default();
        for (file, live) in (1..).zip(live) {
            usage.add_bytes(file, 64 * MIB);
            usage.add_live(file, live * MIB);
        }
        usage
    }

    #[test]
    fn the_oldest_files_of_a_log_are_left_to_expire() {
        assert_eq!(files([1, 20, 64, 64]).next_move(LARGE), None);
    }

    #[test]
    fn the_emptiest_file_is_moved_first_and_only_once() {
        let mut usage = files([30, 10, 20, 30, 30, 30]);
        assert_eq!(usage.next_move(LARGE), Some(Move { file: 2, step_bytes: URGENT_STEP_BYTES }));
        usage.pass(2);
        assert_eq!(usage.next_move(LARGE).map(|chosen| chosen.file), Some(3));
    }

    #[test]
    fn a_fuller_disk_tolerates_less_garbage_but_keeps_space_for_small_writes() {
        let moves = |live, free| {
            let disk = Disk { free: free * MIB, whole: 10_000 * MIB, ..LARGE };
            files([live; 20]).next_move(disk).is_some()
        };
        assert_eq!(
            [2_000, 1_999, 114, 113].map(|free| moves(50, free)),
            [false, true, true, false]
        );
        assert_eq!([768, 767].map(|free| moves(60, free)), [false, true]);
    }

    #[test]
    fn the_space_of_a_deleted_replica_is_freed_on_any_disk_if_it_is_a_tenth_of_a_file() {
        let mut usage = files([50, 54, 64, 64, 64]);
        usage.add_deleted(1, 4 * MIB);
        assert_eq!(usage.next_move(LARGE), None);
        usage.add_deleted(2, 10 * MIB);
        assert_eq!(usage.next_move(LARGE), Some(Move { file: 2, step_bytes: STEP_BYTES }));
    }

    #[test]
    fn an_old_file_is_unused_before_the_count_ends_only_if_all_its_bytes_were_released() {
        let mut usage = Usage::default();
        for (file, bytes, position) in [(1, 100, 0), (2, 200, 0), (3, 100, 100), (4, 0, 0)] {
            usage.add_old_file(file, bytes);
            usage.count(Place { file, position, length: 72, checksum: 0 });
            usage.release(file, 100);
        }
        assert_eq!(Vec::from_iter(usage.unused()), [1]);

        usage.finish_count();
        assert_eq!(Vec::from_iter(usage.unused()), [1, 2, 3, 4]);
    }

    proptest! {
        #[test]
        fn moves_end_with_at_most_half_as_much_garbage_as_live_data_beside_the_reserve(
            live in prop::collection::vec(1u64..=64, 0..200),
        ) {
            let mut usage = files(live.iter().copied());
            let mut moves = 0;
            while let Some(Move { file, .. }) = usage.next_move(LARGE) {
                let bytes = live[file as usize - 1] * MIB;
                usage.remove(file);
                usage.add_bytes(0, bytes);
                usage.add_live(0, bytes);
                moves += 1;
            }
            let PayloadBytes { held, live: kept } = usage.total();
            prop_assert!(moves <= live.len() && held <= kept * 3 / 2 + LARGE.reserve);
        }
    }
}
