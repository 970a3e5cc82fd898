//! The space of removed entries in RocksDB's own files is freed, also if little is free.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use weir_core::entry::{EntryContext, EntryKind, entry_bytes};
use weir_core::eraftpb::Entry;
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{Checkpoint, Store as _, StoreError, WriteOp};
use weir_store::rocks::{DatabaseCollector, Logs, RocksStore};
use weir_store::space::Disk;

const MIB: u64 = 1 << 20;
/// The deleted group lies between the others, so that no file has only its entries.
const KEPT: [RaftGroupId; 2] = [RaftGroupId(1), RaftGroupId(3)];
const DELETED: RaftGroupId = RaftGroupId(2);
const LARGE: Disk = Disk { free: 1 << 40, whole: 1 << 40, reserve: 256 * MIB };
/// Data of an entry that stays in a table, and of one that goes to a blob file.
const IN_TABLE: usize = 700;
const IN_BLOB: usize = 7_000;

fn entry(group: RaftGroupId, index: u64, bytes: usize) -> Entry {
    let kind = EntryKind::Batch;
    let context = EntryContext { kind, base_offset: index - 1, count: 1, append_time_ms: index };
    let data = vec![(group.0 * 100 + index) as u8; bytes].into();
    Entry { index, term: 1, context: context.encode(), data, ..Default::default() }
}

struct Filled {
    store: RocksStore,
    collector: DatabaseCollector,
    folder: tempfile::TempDir,
    bytes: usize,
    count: u64,
}

impl Filled {
    /// Writes 12 MiB to each of three groups, in flushes of 1.5 MiB.
    fn with_entries_of(bytes: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = RocksStore::open(folder.path()).unwrap();
        let groups = [KEPT[0], DELETED, KEPT[1]];
        let checkpoint = Some(Checkpoint::default());
        let create = |group| WriteOp::Create {
            group,
            replica: ReplicaId(1),
            checkpoint: checkpoint.clone(),
        };
        store.write(&groups.map(create)).unwrap();

        let per_flush = MIB / 2 / bytes as u64;
        for flush in 0..24 {
            let append = |group| {
                let entries = (1..=per_flush).map(|n| entry(group, flush * per_flush + n, bytes));
                WriteOp::Append { group, entries: entries.collect(), replace_from: None }
            };
            store.write(&groups.map(append)).unwrap();
            store.flush().unwrap();
        }
        store.compact().unwrap();

        let collector = DatabaseCollector::default();
        let mut filled = Self { store, collector, folder, bytes, count: 24 * per_flush };
        let all = filled.logs(3);
        let full = Disk { free: 0, ..LARGE };
        assert!(!filled.collector.is_due(&filled.store, all, full), "it has no garbage");
        assert!(!filled.collector.is_due(&filled.store, all, full));
        filled
    }

    fn logs(&self, groups: u64) -> Logs {
        let bytes = groups * self.count * entry_bytes(&entry(DELETED, 1, self.bytes));
        Logs { bytes, is_complete: true }
    }

    fn delete(&self) {
        self.store.write(&[WriteOp::Destroy { group: DELETED, replica: ReplicaId(1) }]).unwrap();
        self.store.sync().unwrap();
    }

    /// Runs the steps that are due, and returns their number.
    fn collect(&mut self, measure: &dyn Fn() -> Disk) -> Result<u32, StoreError> {
        let logs = self.logs(2);
        let mut steps = 0;
        while self.collector.is_due(&self.store, logs, measure()) {
            assert!(
                self.collector.step(&self.store, logs, measure)?,
                "no room after {steps} steps"
            );
            steps += 1;
            assert!(steps < 100, "the collection does not end");
        }
        Ok(steps)
    }

    fn assert_freed_and_whole(&self) {
        let held = size_of(self.folder.path());
        assert!(held < 28 * MIB, "{held} bytes are held for 24 MiB");
        for group in KEPT {
            let read = self.store.entries(group, 1, self.count + 1, u64::MAX).unwrap();
            assert!(read.into_iter().eq((1..=self.count).map(|at| entry(group, at, self.bytes))));
        }
    }
}

fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
    all.filter(|file| file.extension().is_some_and(|e| e == extension)).collect()
}

fn size_of(folder: &Path) -> u64 {
    let data = ["sst", "blob"].into_iter().flat_map(|extension| files(folder, extension));
    data.filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

#[test]
fn a_deleted_replica_frees_its_tables_and_blobs_without_further_writes() {
    for bytes in [IN_TABLE, IN_BLOB] {
        let mut filled = Filled::with_entries_of(bytes);
        filled.delete();
        filled.collect(&|| LARGE).unwrap();
        filled.assert_freed_and_whole();
    }
}

#[test]
fn blobs_are_moved_in_steps_if_the_disk_has_no_space_for_all() {
    let mut filled = Filled::with_entries_of(IN_BLOB);
    filled.delete();
    let folder = filled.folder.path().to_owned();
    let whole = size_of(&folder) + 8 * MIB;
    let least_free = Cell::new(whole);
    let measure = || {
        let free = whole.saturating_sub(size_of(&folder));
        least_free.set(least_free.get().min(free));
        Disk { free, whole, reserve: 8 * MIB }
    };

    assert!(filled.collect(&measure).unwrap() > 3);
    assert!(least_free.get() > 4 * MIB, "{least_free:?}");
    filled.assert_freed_and_whole();
}

#[test]
fn a_disk_without_space_for_one_compaction_is_left_as_it_is() {
    let mut filled = Filled::with_entries_of(IN_TABLE);
    filled.delete();
    let (logs, full) = (filled.logs(2), Disk { free: MIB, ..LARGE });

    assert!(filled.collector.is_due(&filled.store, logs, full));
    assert_eq!(filled.collector.step(&filled.store, logs, &|| full), Ok(false));
    assert!(size_of(filled.folder.path()) > 36 * MIB);
}

#[test]
fn an_excess_that_is_no_garbage_is_not_rewritten_again_at_once() {
    let mut filled = Filled::with_entries_of(IN_BLOB);
    let scarce = || Disk { free: 700 * MIB, ..LARGE };

    assert_eq!(filled.collect(&scarce), Ok(3), "the logs lack a replica that is out of service");
    assert_eq!(filled.collect(&scarce), Ok(0));
}

#[test]
fn a_deletion_during_a_collection_is_freed_by_the_next_one() {
    let mut filled = Filled::with_entries_of(IN_TABLE);
    filled.delete();
    let (two, one) = (filled.logs(2), filled.logs(1));
    assert!(filled.collector.is_due(&filled.store, two, LARGE));
    assert_eq!(filled.collector.step(&filled.store, two, &|| LARGE), Ok(true));

    filled.store.write(&[WriteOp::Destroy { group: KEPT[0], replica: ReplicaId(1) }]).unwrap();
    while filled.collector.is_due(&filled.store, one, LARGE) {
        assert_eq!(filled.collector.step(&filled.store, one, &|| LARGE), Ok(true));
    }
    assert!(size_of(filled.folder.path()) < 15 * MIB);
}

#[test]
fn a_damaged_blob_stops_the_collection_only_while_an_entry_needs_it_and_never_stops_writes() {
    // The values of a file are in the order of their groups.
    for (sixths, is_needed) in [(1, true), (3, false)] {
        let mut filled = Filled::with_entries_of(IN_BLOB);
        let file = files(filled.folder.path(), "blob").into_iter().min().unwrap();
        let mut bytes = std::fs::read(&file).unwrap();
        let at = bytes.len() / 6 * sixths + IN_BLOB / 2;
        bytes[at] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        filled.delete();

        assert_eq!(filled.collect(&|| LARGE).is_err(), is_needed);
        assert_eq!(file.exists(), is_needed);
        filled.store.put_own(b"later", b"write").unwrap();
    }
}
