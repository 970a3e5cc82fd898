//! The live bytes of each payload file, and the choice of the next file to empty.

use crate::space::Disk;
use std::collections::BTreeMap;

/// Garbage that a large disk tolerates, in percent of the live bytes. Half of the reserve is
/// tolerated besides, so that the oldest files of a small log expire before they are moved.
const GARBAGE_PERCENT: u64 = 35;
/// With more garbage than this, moves take a larger share of the disk.
const URGENT_PERCENT: u64 = 45;
/// Garbage that is tolerated while little space is free.
const SCARCE_PERCENT: u64 = 10;
/// No file is moved for less garbage than this part of the reserve.
const GARBAGE_PART_MIN: u64 = 256;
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
    /// All its records that can be moved were moved.
    is_passed: bool,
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
pub(crate) struct Usage(BTreeMap<u64, FileUsage>);

fn sum<'a>(files: impl Iterator<Item = &'a FileUsage>) -> PayloadBytes {
    files.fold(PayloadBytes::default(), |sum, file| PayloadBytes {
        held: sum.held + file.bytes.held,
        live: sum.live + file.bytes.live,
    })
}

impl Usage {
    pub(crate) fn add_bytes(&mut self, file: u64, bytes: u64) {
        self.0.entry(file).or_default().bytes.held += bytes;
    }

    pub(crate) fn add_live(&mut self, file: u64, bytes: u64) {
        self.0.entry(file).or_default().bytes.live += bytes;
    }

    /// Counts a record as garbage. Each record is released once, after it was counted as live.
    pub(crate) fn release(&mut self, file: u64, bytes: u64) {
        self.0.get_mut(&file).expect("a file with live bytes is known").bytes.live -= bytes;
    }

    /// Excludes a file from further moves.
    pub(crate) fn pass(&mut self, file: u64) {
        self.0.entry(file).and_modify(|usage| usage.is_passed = true);
    }

    pub(crate) fn remove(&mut self, file: u64) {
        self.0.remove(&file);
    }

    pub(crate) fn total(&self) -> PayloadBytes {
        sum(self.0.values())
    }

    /// Files without a live record.
    pub(crate) fn unused(&self) -> impl Iterator<Item = u64> {
        self.0.iter().filter(|(_, usage)| usage.bytes.live == 0).map(|(file, _)| *file)
    }

    /// Returns the file with the smallest share of live bytes, if there is too much garbage and the
    /// disk has space for a copy of them.
    pub(crate) fn next_move(&self, disk: Disk) -> Option<Move> {
        let movable = || self.0.iter().filter(|(_, usage)| !usage.is_passed);
        let total = sum(movable().map(|(_, usage)| usage));
        // A broker that has refused publishes accepts them again at two and a half reserves.
        let is_scarce = disk.free < 3 * disk.reserve;
        let exceeds = |percent, slack| total.garbage() > total.live / 100 * percent + slack;
        let slack = disk.reserve / 2;
        let is_due = exceeds(GARBAGE_PERCENT, slack) || is_scarce && exceeds(SCARCE_PERCENT, 0);
        if !is_due {
            return None;
        }
        let is_worthwhile = |bytes: PayloadBytes| {
            bytes.garbage()
                > (disk.reserve / GARBAGE_PART_MIN).max(bytes.live / 100 * SCARCE_PERCENT)
                && bytes.live + disk.reserve / 4 <= disk.free
        };
        let candidates = movable().filter(|(_, usage)| is_worthwhile(usage.bytes));
        let (&file, _) = candidates.min_by_key(|(_, f)| f.bytes.live * 1_000 / f.bytes.held)?;
        let step_bytes =
            if exceeds(URGENT_PERCENT, slack) { URGENT_STEP_BYTES } else { STEP_BYTES };
        Some(Move { file, step_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MIB: u64 = 1 << 20;
    const LARGE: Disk = Disk { free: 1 << 40, reserve: 256 * MIB };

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
    fn a_disk_that_is_nearly_full_tolerates_less_garbage_but_keeps_space_for_small_writes() {
        let usage = files([50; 20]);
        let with_free = |mib| usage.next_move(Disk { free: mib * MIB, ..LARGE }).is_some();
        assert_eq!([800, 700, 114, 113].map(with_free), [false, true, true, false]);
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
