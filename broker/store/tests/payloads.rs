//! Payload files: what is written to them, what a power loss or damage leaves, and how their space
//! is freed.

mod writers;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{Checkpoint, Fingerprint, Store as _, StoreError, WriteOp};
use weir_store::blobs::Flaw;
use weir_store::keys::payloads::{HEADER_BYTES, REFERENCES, SWEEPS};
use weir_store::rocks::{Collector, PayloadBytes, RocksStore};
use weir_store::space::Disk;

const KEPT: RaftGroupId = RaftGroupId(1);
const BRIEF: RaftGroupId = RaftGroupId(2);
/// Size of a payload that makes a round large.
const BYTES: usize = 40_000;
const RECORD_BYTES: u64 = (HEADER_BYTES + BYTES) as u64;
/// A disk on which the least garbage is collected.
const WITHOUT_RESERVE: Disk = Disk { free: u64::MAX, whole: u64::MAX, reserve: 0 };

fn entry(group: RaftGroupId, index: u64, bytes: usize) -> Entry {
    let kind = EntryKind::Batch;
    let context = EntryContext { kind, base_offset: index - 1, count: 1, append_time_ms: index };
    let data = vec![(group.0 * 100 + index) as u8; bytes].into();
    Entry { index, term: 1, context: context.encode(), data, ..Default::default() }
}

fn append(group: RaftGroupId, entry: Entry) -> WriteOp {
    WriteOp::Append { group, entries: vec![entry], replace_from: None }
}

fn open(path: &Path) -> RocksStore {
    let store = RocksStore::open(path).unwrap();
    store.use_payload_files();
    store
}

fn begin(path: &Path) -> RocksStore {
    let store = open(path);
    let checkpoint = Some(Checkpoint::default());
    let create =
        |group| WriteOp::Create { group, replica: ReplicaId(1), checkpoint: checkpoint.clone() };
    synced(&store, &[KEPT, BRIEF].map(create));
    store
}

fn synced(store: &RocksStore, ops: &[WriteOp]) {
    store.write_for_sync(ops).unwrap();
    store.sync().unwrap();
}

/// Writes rounds with one large entry for each group.
fn fill(store: &RocksStore, indexes: impl IntoIterator<Item = u64>) {
    for index in indexes {
        synced(store, &[KEPT, BRIEF].map(|group| append(group, entry(group, index, BYTES))));
    }
}

fn truncate(group: RaftGroupId, index: u64) -> WriteOp {
    WriteOp::Truncate { group, index, offset: index }
}

fn collect(store: &RocksStore, collector: &mut Collector) {
    while collector.step(store, WITHOUT_RESERVE).unwrap() {}
}

fn read(store: &RocksStore, group: RaftGroupId, index: u64) -> Result<(), StoreError> {
    let entries = store.entries(group, index, index + 1, 0)?;
    assert!(entries == [entry(group, index, BYTES)], "entry {index} of {group} has other data");
    Ok(())
}

/// Asserts that the first group has exactly the entries up to `last`.
fn keeps(store: &RocksStore, last: u64) {
    assert_eq!(store.load().unwrap()[0].last_index, last);
    (1..=last).for_each(|index| read(store, KEPT, index).unwrap());
    assert_eq!(store.payload_flaws(), Ok(Vec::new()));
}

fn files(path: &Path, extension: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(path).unwrap().map(|file| file.unwrap().path());
    let mut found = Vec::from_iter(all.filter(|f| f.extension().is_some_and(|e| e == extension)));
    found.sort();
    found
}

/// Copies the folder of an open store: all that it has written, whether synced or not.
fn copy(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        // After a flush, RocksDB deletes the earlier logs in the background.
        if let Err(error) = fs::copy(file.path(), to.path().join(file.file_name())) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound);
            assert_eq!(file.path().extension().unwrap(), "log");
        }
    }
    to
}

fn change(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    change(&mut bytes);
    fs::write(file, bytes).unwrap();
}

#[test]
fn only_the_large_batches_of_large_rounds_leave_the_write_ahead_log() {
    let folder = tempfile::tempdir().unwrap();
    drop(begin(folder.path()));
    let store = RocksStore::open(folder.path()).unwrap();
    let mut index = 0;
    let mut batch = |bytes| {
        index += 1;
        append(KEPT, entry(KEPT, index, bytes))
    };
    synced(&store, &[batch(BYTES)]);
    assert_eq!(store.own_rows().count(), 0, "an earlier version can read this store");
    store.use_payload_files();
    synced(&store, &[batch(4_000), batch(4_000)]);
    synced(&store, &Vec::from_iter((0..100).map(|_| batch(1_000))));
    let control = Entry { context: Default::default(), ..entry(BRIEF, 1, BYTES) };
    synced(&store, &[append(BRIEF, control)]);
    store.write(&[batch(1 << 20)]).unwrap();
    assert_eq!(store.try_write(&[batch(BYTES)]), Ok(true));
    assert_eq!(files(folder.path(), "payload"), [] as [PathBuf; 0]);

    let logged = store.log_bytes();
    synced(&store, &[batch(BYTES), batch(100), batch(BYTES)]);
    store.write(&[batch(2 << 20)]).unwrap();
    let held = 2 * RECORD_BYTES + (2 << 20) + HEADER_BYTES as u64;
    assert_eq!(store.payload_bytes(), PayloadBytes { held, live: held });
    assert!(store.log_bytes() - logged < 2_000);
}

#[test]
fn a_read_stops_at_its_limit_without_reading_the_next_payload() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=3);
    change(&files(folder.path(), "payload")[0], |bytes| bytes.truncate(4 * RECORD_BYTES as usize));
    let count = |bytes_max| store.entries(KEPT, 1, 4, bytes_max).map(|entries| entries.len());
    assert_eq!([0, 79_000, 81_000, 119_000].map(count), [1, 1, 2, 2].map(Ok));
    assert!(matches!(count(121_000), Err(StoreError::Damaged { index: 3, .. })));
}

#[test]
fn payloads_that_have_left_the_page_cache_are_read_in_order() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=20);
    let store = open(folder.path());
    let file = fs::File::open(&files(folder.path(), "payload")[0]).unwrap();
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    for first in (1..=20).step_by(4) {
        let expected = Vec::from_iter((first..first + 4).map(|index| entry(KEPT, index, BYTES)));
        assert!(store.entries(KEPT, first, 21, 170_000).unwrap() == expected);
    }
}

/// The rows of a round are written after the sync of its payloads, so these are all the states.
#[test]
fn a_power_loss_during_a_round_leaves_all_of_it_or_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=3);
    let name = |file: PathBuf| file.file_name().unwrap().to_owned();
    let [log, payload] = ["log", "payload"].map(|kind| files(folder.path(), kind).pop().unwrap());
    let [log_end, payload_end] = [&log, &payload].map(|f| f.metadata().unwrap().len() as usize);
    let [log, payload] = [log, payload].map(name);
    store.write_for_sync(&[append(KEPT, entry(KEPT, 4, BYTES))]).unwrap();
    let whole = usize::MAX;
    let states = [
        ("neither file has it", 0, 0, false),
        ("its header is torn", 10, 0, false),
        ("its payload is torn", 5_000, 0, false),
        ("its payload reads as zeros", whole, 0, true),
        ("only its payload is there", whole, 0, false),
        ("its rows are torn", whole, 50, false),
        ("both files have it", whole, whole, false),
    ];
    for (state, of_payload, of_log, is_zeroed) in states {
        println!("{state}");
        let left = copy(folder.path());
        change(&left.path().join(&log), |bytes| bytes.truncate(log_end.saturating_add(of_log)));
        change(&left.path().join(&payload), |bytes| {
            bytes.truncate(payload_end.saturating_add(of_payload));
            bytes[payload_end..].iter_mut().filter(|_| is_zeroed).for_each(|byte| *byte = 0);
        });
        let store = open(left.path());
        let last = if of_log == whole { 4 } else { 3 };
        keeps(&store, last);
        synced(&store, &[append(KEPT, entry(KEPT, last + 1, BYTES)), truncate(BRIEF, 3)]);
        collect(&store, &mut Collector::default());
        keeps(&store, last + 1);
        let bytes = (last + 1) * RECORD_BYTES;
        assert_eq!(store.payload_bytes(), PayloadBytes { held: bytes, live: bytes });
    }
}

#[test]
fn a_round_whose_payloads_cannot_be_written_has_no_rows() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fs::create_dir(folder.path().join("000001.payload")).unwrap();
    let written = store.write_for_sync(&[append(KEPT, entry(KEPT, 1, BYTES))]);
    assert!(matches!(written, Err(StoreError::Io(_))), "{written:?}");
    keeps(&store, 0);
}

#[test]
fn a_power_loss_after_any_step_of_the_collector_loses_nothing_and_leaks_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=40);
    drop(store);
    let store = open(folder.path());
    fill(&store, 41..=50);
    let newest_log = || files(folder.path(), "log").pop().unwrap();
    let mark = || weir_store::synced::read(folder.path());
    let mut last_sync = (mark(), newest_log().metadata().unwrap().len());
    synced(&store, &[truncate(BRIEF, 45)]);
    let mut collector = Collector::default();
    loop {
        let log = newest_log();
        if mark() != last_sync.0 {
            last_sync = (mark(), log.metadata().unwrap().len());
        }
        for end in [last_sync.1 as usize, usize::MAX] {
            let left = copy(folder.path());
            change(&left.path().join(log.file_name().unwrap()), |bytes| bytes.truncate(end));
            let store = open(left.path());
            keeps(&store, 50);
            collect(&store, &mut Collector::default());
            keeps(&store, 50);
            let PayloadBytes { held, live } = store.payload_bytes();
            assert!(live == 55 * RECORD_BYTES && held <= live * 3 / 2, "{held} {live}");
        }
        if !collector.step(&store, WITHOUT_RESERVE).unwrap() {
            break;
        }
    }
    assert_eq!(collector.take_moved_bytes(), 40 * RECORD_BYTES, "the emptier file suffices");
}

#[test]
fn a_deleted_replica_frees_its_payloads_on_a_disk_that_tolerates_those_of_retention() {
    let roomy = Disk { reserve: 1 << 20, ..WITHOUT_RESERVE };
    let deletion = WriteOp::Destroy { group: BRIEF, replica: ReplicaId(1) };
    for (removal, records_left) in [(truncate(BRIEF, 5), 10), (deletion, 5)] {
        let folder = tempfile::tempdir().unwrap();
        let store = begin(folder.path());
        fill(&store, 1..=5);
        synced(&store, &[removal]);

        let mut collector = Collector::default();
        while collector.step(&store, roomy).unwrap() {}
        assert_eq!(store.payload_bytes().held, records_left * RECORD_BYTES);
        keeps(&store, 5);
    }
}

#[test]
fn rounds_after_the_deletion_of_the_newest_file_begin_another() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=2);
    synced(&store, &[KEPT, BRIEF].map(|group| truncate(group, 2)));
    collect(&store, &mut Collector::default());
    assert_eq!(files(folder.path(), "payload"), [] as [PathBuf; 0]);
    fill(&store, [3]);
    read(&store, KEPT, 3).unwrap();
}

#[test]
fn files_are_deleted_only_after_a_sync_of_the_rows_that_used_them() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    synced(&store, &[append(KEPT, entry(KEPT, 1, BYTES))]);
    let entries = vec![entry(KEPT, 1, 10)];
    store.write(&[WriteOp::Append { group: KEPT, entries, replace_from: Some((1, 0)) }]).unwrap();
    let before = weir_store::synced::read(folder.path()).unwrap();
    collect(&store, &mut Collector::default());
    assert_eq!(files(folder.path(), "payload"), [] as [PathBuf; 0]);
    assert!(weir_store::synced::read(folder.path()).unwrap().sequence > before.sequence);
}

/// Loses all write-ahead logs of a closed store, and accepts that.
fn open_without_log(path: &Path) -> RocksStore {
    files(path, "log").iter().for_each(|log| fs::remove_file(log).unwrap());
    let mark = weir_store::synced::read(path).unwrap();
    RocksStore::open_accepting(path, Some(mark.sequence)).unwrap()
}

/// Leaves the tables as if the entries had been flushed, but their references had not.
fn lose_references(path: &Path) {
    let options = rocksdb::Options::default();
    let families = rocksdb::DB::list_cf(&options, path).unwrap();
    let db = rocksdb::DB::open_cf(&options, path, families).unwrap();

    let meta = db.cf_handle("meta").unwrap();
    db.delete_range_cf(meta, REFERENCES, SWEEPS).unwrap();
    db.flush_cf(meta).unwrap();
}

#[test]
fn an_accepted_loss_of_the_write_ahead_log_costs_no_old_entry_that_was_moved() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=5);
    let store = open(folder.path());
    synced(&store, &[truncate(BRIEF, 5)]);
    collect(&store, &mut Collector::default());
    assert_eq!(files(folder.path(), "payload"), [folder.path().join("000002.payload")]);
    drop(store);
    lose_references(folder.path());
    let store = open_without_log(folder.path());
    collect(&store, &mut Collector::default());
    keeps(&store, 5);
    let bytes = 5 * RECORD_BYTES;
    assert_eq!(store.payload_bytes(), PayloadBytes { held: bytes, live: bytes });
}

#[test]
fn an_accepted_loss_of_the_write_ahead_log_restores_no_entry_whose_file_is_deleted() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=5);
    let store = open(folder.path());
    let checkpoint = Checkpoint { index: 5, next_offset: 5, ..Default::default() };
    let put = |group| WriteOp::PutCheckpoint { group, checkpoint: checkpoint.clone() };
    synced(&store, &[put(KEPT), truncate(KEPT, 5), put(BRIEF), truncate(BRIEF, 5)]);
    collect(&store, &mut Collector::default());
    assert_eq!(files(folder.path(), "payload"), [] as [PathBuf; 0]);
    drop(store);
    let stored = open_without_log(folder.path()).load().unwrap();
    assert_eq!(stored[0].checkpoints, [checkpoint]);
}

#[test]
fn an_accepted_loss_of_the_write_ahead_log_costs_only_the_last_files() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    let mut last = 0;
    while files(folder.path(), "payload").len() < 5 {
        last += 1;
        synced(&store, &[append(KEPT, entry(KEPT, last, 8 << 20))]);
    }
    collect(&store, &mut Collector::default());
    drop(store);
    assert_eq!(open_without_log(folder.path()).load().unwrap()[0].last_index, last);
}

#[test]
fn an_accepted_loss_of_the_write_ahead_log_leaves_a_rewritten_entry_readable() {
    let folder = tempfile::tempdir().unwrap();
    synced(&begin(folder.path()), &[append(KEPT, entry(KEPT, 1, 2 * BYTES))]);
    let store = open(folder.path());
    synced(&store, &[WriteOp::Rewrite { group: KEPT, entries: vec![entry(KEPT, 1, BYTES)] }]);
    collect(&store, &mut Collector::default());
    drop(store);
    let store = open_without_log(folder.path());
    collect(&store, &mut Collector::default());
    keeps(&store, 1);
}

#[test]
fn an_accepted_loss_is_remembered_until_it_is_handled() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=5);
    let fails = || Err(StoreError::Io("interrupted".into()));
    open(folder.path()).handle_accepted_loss(fails).unwrap();

    drop(open_without_log(folder.path()));
    for _ in 0..2 {
        open(folder.path()).handle_accepted_loss(fails).unwrap_err();
    }

    open(folder.path()).handle_accepted_loss(|| Ok(())).unwrap();
    open(folder.path()).handle_accepted_loss(fails).unwrap();
}

#[test]
fn more_references_than_one_step_examines_are_counted_and_swept() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    synced(&store, &Vec::from_iter((1..=2_500).map(|at| append(KEPT, entry(KEPT, at, 2_048)))));
    drop(store);
    let store = open(folder.path());
    let mut collector = Collector::default();
    for (removed, kept) in [(0, 2_500), (2_100, 400), (2_500, 0)] {
        synced(&store, &[truncate(KEPT, removed)]);
        collect(&store, &mut collector);
        let bytes = kept * (2_048 + HEADER_BYTES as u64);
        assert_eq!(store.payload_bytes(), PayloadBytes { held: bytes, live: bytes });
    }
}

#[test]
fn a_start_frees_expired_files_before_it_has_counted_all_references() {
    let folder = tempfile::tempdir().unwrap();
    let small = Vec::from_iter((1..=5_000).map(|at| append(KEPT, entry(KEPT, at, 1_024))));
    synced(&begin(folder.path()), &small);
    for indexes in [[1, 2], [3, 4]] {
        synced(&open(folder.path()), &indexes.map(|at| append(BRIEF, entry(BRIEF, at, BYTES))));
    }

    let store = open(folder.path());
    let old = files(folder.path(), "payload");
    synced(&store, &[truncate(BRIEF, 3)]);
    let mut collector = Collector::default();
    for _ in 0..2 {
        collector.step(&store, WITHOUT_RESERVE).unwrap();
    }
    let small_bytes = 1_024 + HEADER_BYTES as u64;
    assert_eq!(store.payload_bytes().live, 2_048 * small_bytes, "the count has not ended");
    assert_eq!(Vec::from_iter(old.iter().map(|file| file.exists())), [true, false, true]);

    collect(&store, &mut collector);
    assert_eq!(store.payload_bytes().live, 5_000 * small_bytes + RECORD_BYTES);
    read(&store, BRIEF, 4).unwrap();
}

#[test]
fn readers_and_the_writer_of_rounds_do_not_notice_moves() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=10);
    let is_over = AtomicBool::new(false);
    let until_over = |work: &mut dyn FnMut()| {
        while !is_over.load(Ordering::Relaxed) {
            work();
        }
    };
    let mut collector = Collector::default();
    std::thread::scope(|scope| {
        scope.spawn(|| until_over(&mut || collect(&store, &mut collector)));
        scope.spawn(|| until_over(&mut || drop(store.entries(KEPT, 1, 11, u64::MAX).unwrap())));
        let writer = scope.spawn(|| {
            for index in 11..300 {
                // Each version of an entry has another size.
                let entries = vec![entry(KEPT, index % 10 + 1, BYTES + index as usize)];
                let rewrite = WriteOp::Rewrite { group: KEPT, entries };
                let brief = append(BRIEF, entry(BRIEF, index, BYTES));
                synced(&store, &[rewrite, brief, truncate(BRIEF, index - 1)]);
                for written in (index - 9).max(11)..=index {
                    let at = written % 10 + 1;
                    let found = store.entries(KEPT, at, at + 1, 0).unwrap();
                    assert_eq!(found[0].data.len(), BYTES + written as usize, "a move undid it");
                }
            }
        });
        let written = writer.join();
        is_over.store(true, Ordering::Relaxed);
        written.unwrap();
    });
    collect(&store, &mut collector);
    assert!(collector.take_moved_bytes() > 0);
}

#[test]
fn damage_affects_one_entry_and_keeps_its_file_until_that_entry_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=5);
    let file = files(folder.path(), "payload").remove(0);
    let at = 2 * RECORD_BYTES; // the second entry of the first group
    let flip = || change(&file, |bytes| bytes[at as usize + 500] ^= 1);
    flip();
    let error = read(&store, KEPT, 2).unwrap_err();
    let is_named = |what: &str| what.contains(&format!("000001.payload at byte {at}"));
    assert!(matches!(&error, StoreError::Damaged { index: 2, what, .. } if is_named(what)));
    assert_eq!(store.payload_flaws(), Ok(vec![Flaw { file: file.clone(), at }]));
    assert_eq!(store.damage(), None);

    synced(&store, &[truncate(BRIEF, 5)]);
    let mut collector = Collector::default();
    let steps = std::iter::repeat_with(|| collector.step(&store, WITHOUT_RESERVE));
    let errors = steps.take_while(|step| *step != Ok(false)).filter_map(Result::err);
    assert_eq!(Vec::from_iter(errors), [error]);
    flip();
    keeps(&store, 5);
    synced(&store, &[truncate(KEPT, 2)]);
    collect(&store, &mut collector);
    assert!(!file.exists());
}

#[test]
fn a_missing_file_can_be_put_back_after_further_writes() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=2);
    let file = files(folder.path(), "payload").remove(0);
    let away = folder.path().join("away");
    fs::rename(&file, &away).unwrap();
    let store = open(folder.path());
    assert!(matches!(read(&store, KEPT, 1), Err(StoreError::Damaged { index: 1, .. })));
    assert_eq!(store.payload_flaws(), Ok(vec![Flaw { file: file.clone(), at: 0 }]));
    fill(&store, 3..=4);
    collect(&store, &mut Collector::default());
    drop(store);
    assert!(!file.exists(), "its number is not used again");
    fs::rename(&away, &file).unwrap();
    keeps(&open(folder.path()), 4);
}

#[test]
fn payload_files_are_kept_while_the_database_is_damaged_or_missing() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=2);
    synced(&store, &[truncate(KEPT, 2), truncate(BRIEF, 2)]);
    store.note_damage("a table");
    collect(&store, &mut Collector::default());
    drop(store);
    let payloads = files(folder.path(), "payload");
    assert_eq!(payloads.len(), 1);
    let all = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
    all.filter(|file| *file != payloads[0]).for_each(|file| fs::remove_file(file).unwrap());
    assert!(RocksStore::open(folder.path()).is_err_and(|error| error.is_damage()));
    assert!(payloads[0].exists());
}

#[test]
fn a_start_names_the_entries_of_a_short_file_and_their_rows_identify_their_copies() {
    let folder = tempfile::tempdir().unwrap();
    fill(&begin(folder.path()), 1..=3);
    let file = files(folder.path(), "payload").remove(0);
    change(&file, |bytes| bytes.truncate(4 * RECORD_BYTES as usize - 1));

    let store = open(folder.path());
    let mut collector = Collector::default();
    collect(&store, &mut collector);
    let missing = collector.take_missing();
    assert_eq!(missing, [(KEPT, 3), (BRIEF, 2), (BRIEF, 3)]);

    for (group, index) in missing {
        let copy = entry(group, index, BYTES);
        assert_eq!(store.fingerprint(group, index), Ok(Fingerprint::of(&copy)));
        synced(&store, &[WriteOp::Rewrite { group, entries: vec![copy] }]);
    }
    keeps(&store, 3);
}

#[test]
fn a_file_that_is_deleted_while_it_is_open_gets_no_further_payload() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..4);
    assert!(store.abandon_deleted_payload_files().is_empty() && read(&store, KEPT, 2).is_ok());

    let deleted = files(folder.path(), "payload");
    deleted.iter().for_each(|file| fs::remove_file(file).unwrap());
    assert_eq!(store.abandon_deleted_payload_files(), deleted);
    assert!(store.abandon_deleted_payload_files().is_empty());
    assert!(matches!(read(&store, KEPT, 2), Err(StoreError::Damaged { .. })));

    fill(&store, [4]);
    drop(store);
    assert_eq!(read(&open(folder.path()), KEPT, 4), Ok(()));
}

#[test]
fn a_repaired_payload_is_not_appended_to_a_file_that_has_disappeared() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, [1]);
    fs::remove_file(files(folder.path(), "payload").remove(0)).unwrap();
    assert!(read(&store, KEPT, 1).is_err());

    synced(&store, &[WriteOp::Rewrite { group: KEPT, entries: vec![entry(KEPT, 1, BYTES)] }]);
    assert_eq!(read(&store, KEPT, 1), Ok(()));
}

#[test]
fn a_damaged_header_does_not_keep_its_file() {
    let folder = tempfile::tempdir().unwrap();
    let store = begin(folder.path());
    fill(&store, 1..=5);
    let file = files(folder.path(), "payload").remove(0);
    change(&file, |bytes| bytes[2 * RECORD_BYTES as usize + 21] ^= 1);

    synced(&store, &[truncate(BRIEF, 5)]);
    collect(&store, &mut Collector::default());
    assert!(!file.exists());
    keeps(&store, 5);
}
