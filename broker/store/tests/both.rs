//! Compares the store over RocksDB with the store in memory: the same rounds leave the same state,
//! also if the database is closed, reopened or compacted in between. Damaged files are either
//! reported, or the data is still read correctly.

use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::{RaftGroupId, ReplicaId};
use weir_core::storage::{Checkpoint, HardState, Store, StoreError, WriteOp};
use weir_store::mem::MemStore;
use weir_store::rocks::{Collector, RocksStore};
use weir_store::space::Disk;

/// Number of Raft groups.
const GROUPS: u64 = 3;

#[derive(Clone, Debug)]
enum Step {
    Create {
        with_checkpoint: bool,
    },
    /// Appends entries after the last `replaced` entries were replaced. Each entry has a number of
    /// records, or 0 for an entry without payload, and a size in bytes.
    Append {
        entries: Vec<(u32, usize)>,
        replaced: u64,
    },
    /// Gives some entries data of another size.
    Rewrite(Vec<(usize, usize)>),
    Hard {
        term: u64,
        vote: u64,
        commit: u64,
    },
    Checkpoint,
    Thin {
        which: usize,
    },
    Truncate {
        which: usize,
    },
    Install {
        ahead: u64,
    },
    Quarantine,
    Destroy,
}

#[derive(Clone, Debug)]
enum Act {
    /// One atomic write: steps with the number of their group.
    Round(Vec<(u64, Step)>),
    Sync,
    Reopen,
    Compact,
    /// Some steps of the collector.
    Collect(usize),
    UsePayloadFiles,
}

fn step() -> impl Strategy<Value = Step> {
    let size = prop_oneof![6 => 0usize..300, 1 => 1_000usize..6_000, 2 => 20_000usize..40_000];
    let rewritten = prop::collection::vec((any::<usize>(), size.clone()), 0..4);
    let entries = prop::collection::vec((prop_oneof![1 => Just(0u32), 6 => 1u32..20], size), 1..6);
    prop_oneof![
        3 => any::<bool>().prop_map(|with_checkpoint| Step::Create { with_checkpoint }),
        12 => (entries, prop_oneof![3 => Just(0u64), 1 => 1u64..8])
            .prop_map(|(entries, replaced)| Step::Append { entries, replaced }),
        2 => (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(term, vote, commit)| Step::Hard { term, vote, commit }),
        3 => rewritten.prop_map(Step::Rewrite),
        4 => Just(Step::Checkpoint),
        1 => any::<usize>().prop_map(|which| Step::Thin { which }),
        2 => any::<usize>().prop_map(|which| Step::Truncate { which }),
        1 => (0u64..50).prop_map(|ahead| Step::Install { ahead }),
        1 => Just(Step::Quarantine),
        1 => Just(Step::Destroy),
    ]
}

fn acts() -> impl Strategy<Value = Vec<Act>> {
    let round = prop::collection::vec((0..GROUPS, step()), 1..6).prop_map(Act::Round);
    let act = prop_oneof![
        12 => round,
        3 => Just(Act::Sync),
        2 => Just(Act::Reopen),
        1 => Just(Act::Compact),
        4 => (1usize..12).prop_map(Act::Collect),
        3 => Just(Act::UsePayloadFiles),
    ];
    prop::collection::vec(act, 1..40)
}

/// State of a group that the core knows when it writes. It prevents operations that the core would
/// never request.
#[derive(Clone, Default)]
struct Known {
    replica: u64,
    alive: bool,
    /// Next offset and append time after each index.
    after: BTreeMap<u64, (u64, u64)>,
    checkpoints: BTreeSet<u64>,
    /// The entries that were appended last at each index.
    entries: BTreeMap<u64, Entry>,
}

impl Known {
    fn last(&self) -> u64 {
        self.after.last_key_value().map_or(0, |(index, _)| *index)
    }

    fn op(&mut self, group: u64, step: &Step) -> Option<WriteOp> {
        let id = RaftGroupId(group);
        if let Step::Create { with_checkpoint } = step {
            let replica = self.replica + 1;
            *self = Self { replica, alive: true, ..Default::default() };
            let checkpoint = with_checkpoint.then(|| self.checkpoint_at(3, (7, 1_000)));
            return Some(WriteOp::Create { group: id, replica: ReplicaId(replica), checkpoint });
        }
        if !self.alive {
            return None;
        }
        if let Step::Install { ahead } = step {
            let index = self.last() + ahead + 1;
            let (offset, time) = self.after.values().next_back().copied().unwrap_or((0, 0));
            *self = Self { replica: self.replica, alive: true, ..Default::default() };
            let checkpoint = self.checkpoint_at(index, (offset + ahead, time));
            return Some(WriteOp::Install { group: id, checkpoint });
        }
        match step {
            Step::Hard { term, vote, commit } => {
                let hard = HardState { term: *term, vote: *vote, commit: *commit };
                Some(WriteOp::SetHardState { group: id, hard })
            }
            Step::Quarantine => {
                Some(WriteOp::Quarantine { group: id, replica: ReplicaId(self.replica) })
            }
            Step::Destroy => {
                self.alive = false;
                Some(WriteOp::Destroy { group: id, replica: ReplicaId(self.replica) })
            }
            _ if self.checkpoints.is_empty() => None, // the replica waits for its first checkpoint
            Step::Append { entries, replaced } => Some(self.append(id, entries, *replaced)),
            Step::Rewrite(sizes) => {
                let held = Vec::from_iter(self.after.keys().skip(1).map(|at| &self.entries[at]));
                let rewritten = |(which, bytes): &(usize, usize)| {
                    let old: &Entry = held.get(which % held.len().max(1))?;
                    Some(Entry { data: vec![*which as u8; *bytes].into(), ..old.clone() })
                };
                let entries = sizes.iter().filter_map(rewritten).collect();
                Some(WriteOp::Rewrite { group: id, entries })
            }
            Step::Checkpoint => {
                let (index, after) = (self.last(), self.after[&self.last()]);
                Some(WriteOp::PutCheckpoint {
                    group: id,
                    checkpoint: self.checkpoint_at(index, after),
                })
            }
            Step::Thin { which } => {
                let later: Vec<u64> = self.checkpoints.iter().skip(1).copied().collect();
                let index = *later.get(which % later.len().max(1))?;
                self.checkpoints.remove(&index);
                Some(WriteOp::DropCheckpoint { group: id, index })
            }
            Step::Truncate { which } => {
                let index = *self.checkpoints.iter().nth(which % self.checkpoints.len())?;
                self.checkpoints = self.checkpoints.split_off(&index);
                self.after = self.after.split_off(&index);
                Some(WriteOp::Truncate { group: id, index, offset: self.after[&index].0 })
            }
            Step::Create { .. } | Step::Install { .. } => None,
        }
    }

    fn append(&mut self, group: RaftGroupId, entries: &[(u32, usize)], replaced: u64) -> WriteOp {
        // entries that a checkpoint covers are never replaced
        let kept = self
            .last()
            .saturating_sub(replaced)
            .max(*self.checkpoints.last().expect("checked by the caller"));
        let replace_from = (kept < self.last()).then(|| (kept + 1, self.after[&kept].0));
        self.after.split_off(&(kept + 1));
        let made = entries.iter().map(|(count, bytes)| {
            let index = self.last() + 1;
            let (base_offset, time) = self.after[&(index - 1)];
            let append_time_ms = time + u64::from(count % 3);
            self.after.insert(index, (base_offset + u64::from(*count), append_time_ms));
            let context =
                EntryContext { kind: EntryKind::Batch, base_offset, count: *count, append_time_ms };
            let data = vec![index as u8; *bytes].into();
            let context = if *count == 0 { bytes::Bytes::new() } else { context.encode() };
            Entry { index, term: index / 7, context, data, ..Default::default() }
        });
        let entries: Vec<Entry> = made.collect();
        self.entries.extend(entries.iter().map(|entry| (entry.index, entry.clone())));
        WriteOp::Append { group, entries, replace_from }
    }

    fn checkpoint_at(&mut self, index: u64, after: (u64, u64)) -> Checkpoint {
        self.checkpoints.insert(index);
        self.after.insert(index, after);
        Checkpoint {
            index,
            term: 1,
            voters: vec![1, 2, 3],
            next_offset: after.0,
            ..Default::default()
        }
    }
}

/// Converts steps to the operations of one round.
fn round(known: &mut BTreeMap<u64, Known>, steps: &[(u64, Step)]) -> Vec<WriteOp> {
    steps
        .iter()
        .filter_map(|(group, step)| known.entry(*group).or_default().op(*group, step))
        .collect()
}

/// All data of a group that can be read.
#[derive(Clone, Debug, PartialEq)]
struct Picture {
    group: RaftGroupId,
    replica: ReplicaId,
    quarantined: bool,
    destroyed: bool,
    hard: HardState,
    last_index: u64,
    checkpoints: Vec<Checkpoint>,
    pages: Vec<Vec<Entry>>,
    found: Vec<Option<u64>>,
}

fn picture(store: &dyn Store) -> Result<Vec<Picture>, StoreError> {
    store.load()?.into_iter().map(|stored| picture_of(store, stored)).collect()
}

fn picture_of(
    store: &dyn Store,
    stored: weir_core::storage::StoredGroup,
) -> Result<Picture, StoreError> {
    let group = stored.group;
    let mut seen = Picture {
        group,
        replica: stored.replica,
        quarantined: stored.quarantined,
        destroyed: stored.destroyed,
        hard: stored.hard,
        last_index: stored.last_index,
        checkpoints: Vec::new(),
        pages: Vec::new(),
        found: Vec::new(),
    };
    for checkpoint in &stored.checkpoints {
        seen.checkpoints.extend(store.checkpoint(group, checkpoint.index)?);
    }
    let mut low = stored.checkpoints.first().map_or(1, |c| c.index + 1);
    while low <= stored.last_index {
        let page = store.entries(group, low, stored.last_index + 1, 3_000)?;
        low += page.len() as u64;
        seen.pages.push(page);
    }
    let contexts: Vec<EntryContext> =
        seen.pages.iter().flatten().filter_map(EntryContext::of).collect();
    let last = contexts.last().map_or((0, 0), |c| (c.end_offset(), c.append_time_ms));
    for offset in contexts.iter().map(|c| c.base_offset).chain([0, last.0, last.0 + 1]) {
        seen.found.push(store.locate_offset(group, offset)?);
        let times = store.batch_times(group, offset, 3)?.into_iter();
        seen.found.extend(times.map(|t| Some(t.end_offset ^ t.max_timestamp_ms.cast_unsigned())));
    }
    for time in contexts.iter().map(|c| c.append_time_ms).chain([0, last.1 + 1]) {
        seen.found.push(store.locate_time(group, time)?);
        seen.found.push(store.offset_at(group, time)?);
    }
    Ok(seen)
}

/// A disk on which the least garbage is collected.
const WITHOUT_RESERVE: Disk = Disk { free: u64::MAX, whole: u64::MAX, reserve: 0 };

fn compare(acts: Vec<Act>) {
    let folder = tempfile::tempdir().unwrap();
    let mem = MemStore::default();
    let mut rocks = RocksStore::open(folder.path()).unwrap();
    let mut collector = Collector::default();
    let mut known = BTreeMap::new();
    for act in acts {
        match act {
            Act::Round(steps) => {
                let ops = round(&mut known, &steps);
                mem.write(&ops).unwrap();
                rocks.write_for_sync(&ops).unwrap();
            }
            Act::UsePayloadFiles => rocks.use_payload_files(),
            Act::Collect(steps) => {
                for _ in 0..steps {
                    collector.step(&rocks, WITHOUT_RESERVE).unwrap();
                }
            }
            Act::Sync => rocks.sync().unwrap(),
            Act::Compact => rocks.compact().unwrap(),
            Act::Reopen => {
                drop(rocks);
                rocks = RocksStore::open(folder.path()).unwrap();
                collector = Collector::default();
                assert_eq!(picture(&rocks), picture(&mem));
            }
        }
    }
    assert_eq!(picture(&rocks), picture(&mem));
    while collector.step(&rocks, WITHOUT_RESERVE).unwrap() {}
    assert_eq!((picture(&rocks), rocks.payload_flaws()), (picture(&mem), Ok(Vec::new())));
    let bytes = rocks.payload_bytes();
    assert!(bytes.held <= bytes.live * 3 / 2, "{bytes:?}");

    let destroy = |group| WriteOp::Destroy { group: RaftGroupId(group), replica: ReplicaId(1) };
    rocks.write(&Vec::from_iter((0..GROUPS).map(destroy))).unwrap();
    while collector.step(&rocks, WITHOUT_RESERVE).unwrap() {}
    let mut left = files(folder.path());
    left.retain(|file| file.extension().is_some_and(|e| e == "payload"));
    assert_eq!((left, rocks.payload_bytes()), Default::default(), "nothing leaks");
    assert!(rocks.own_rows().count() <= 1, "only the number of the next file remains");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn the_same_rounds_leave_the_same_state_in_rocksdb_and_in_memory(acts in acts()) {
        compare(acts);
    }
}

#[test]
fn a_store_whose_last_write_truncates_no_offset_opens() {
    let steps = [
        Step::Create { with_checkpoint: false },
        Step::Install { ahead: 0 },
        Step::Truncate { which: 0 },
    ];
    let rounds = steps.into_iter().map(|step| Act::Round(vec![(0, step)]));
    compare(rounds.chain([Act::Sync, Act::Reopen]).collect());
}

/// Version 0.1.0 compares the two numbers, so a rollback needs them to be equal.
#[test]
fn a_truncation_writes_only_what_recovery_counts() {
    let folder = tempfile::tempdir().unwrap();
    let store = RocksStore::open(folder.path()).unwrap();
    store.write(&[WriteOp::Truncate { group: RaftGroupId(0), index: 0, offset: 0 }]).unwrap();
    store.sync().unwrap();
    drop(store);
    let written = weir_store::synced::read(folder.path()).unwrap();
    drop(RocksStore::open(folder.path()).unwrap());
    assert_eq!(weir_store::synced::read(folder.path()), Some(written));
}

#[test]
fn a_replica_that_is_created_and_quarantined_in_one_round_is_quarantined() {
    let folder = tempfile::tempdir().unwrap();
    let store = RocksStore::open(folder.path()).unwrap();
    let (group, replica) = (RaftGroupId(1), ReplicaId(2));
    store
        .write(&[
            WriteOp::Create { group, replica, checkpoint: None },
            WriteOp::Quarantine { group, replica },
        ])
        .unwrap();
    let held = store.load().unwrap();
    assert!(held[0].quarantined && held[0].replica == replica, "{held:?}");
}

#[test]
fn a_read_does_not_try_a_further_large_entry_that_is_unlikely_to_fit() {
    let folder = tempfile::tempdir().unwrap();
    let ((store, mut known), group) = (compacted(folder.path(), 1), RaftGroupId(1));
    let first = known.last() + 1;
    let entries = [(1, 100_000), (1, 100_000), (1, 100), (1, 100)];
    store.write(&[known.append(group, &entries, 0)]).unwrap();
    let count = |bytes_max| store.entries(group, first, first + 4, bytes_max).unwrap().len();
    assert_eq!([0, 250_000, 350_000, u64::MAX].map(count), [1, 2, 4, 4]);
}

/// Creates a group with `count` entries after checkpoint 0, and compacts it into tables.
fn compacted(path: &Path, count: u64) -> (RocksStore, Known) {
    let store = RocksStore::open(path).unwrap();
    let mut known = Known::default();
    let mut ops: Vec<WriteOp> =
        known.op(1, &Step::Create { with_checkpoint: true }).into_iter().collect();
    ops.push(known.append(RaftGroupId(1), &vec![(1, 100); count as usize], 0));
    store.write(&ops).unwrap();
    store.compact().unwrap();
    (store, known)
}

/// Whole files are deleted at once. A file whose last entry is retained must not be among them.
#[test]
fn retention_keeps_a_table_whose_last_entry_is_retained() {
    let folder = tempfile::tempdir().unwrap();
    let (store, mut known) = compacted(folder.path(), 10);
    let last = known.last();
    let after = known.after[&(last - 1)];
    let checkpoint = known.checkpoint_at(last - 1, after);
    let group = RaftGroupId(1);
    store.write(&[WriteOp::PutCheckpoint { group, checkpoint }]).unwrap();
    store.write(&[WriteOp::Truncate { group, index: last - 1, offset: after.0 }]).unwrap();
    store.sync().unwrap();
    assert_eq!(store.entries(group, last, last + 1, 0).map(|e| e.len()), Ok(1));
}

/// The table reaches from a removed checkpoint to that entry.
#[test]
fn a_table_that_ends_with_the_first_retained_entry_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let mut store = RocksStore::open(folder.path()).unwrap();
    let mut known = BTreeMap::new();
    let group = RaftGroupId(0);
    let install = [Step::Create { with_checkpoint: false }, Step::Install { ahead: 0 }];
    for step in install {
        store.write(&round(&mut known, &[(0, step)])).unwrap();
    }
    drop(store);
    store = RocksStore::open(folder.path()).unwrap();
    store
        .write(&round(&mut known, &[(0, Step::Append { entries: vec![(0, 0)], replaced: 0 })]))
        .unwrap();
    store.compact().unwrap();
    store.write(&round(&mut known, &[(0, Step::Truncate { which: 0 })])).unwrap();
    store.sync().unwrap();
    assert_eq!(store.entries(group, 2, 3, 0).map(|e| e.len()), Ok(1));
}

/// Writes several rounds to a store in `path`, and returns its state after each of them.
fn history(path: &Path, seed: u64) -> Vec<Vec<Picture>> {
    let mem = MemStore::default();
    let store = RocksStore::open(path).unwrap();
    let mut known = BTreeMap::new();
    let mut states = vec![picture(&mem).unwrap()];
    store.use_payload_files();
    for number in 0..24u64 {
        let group = number % GROUPS;
        let size = if number % 4 == 3 { 40_000 } else { ((seed + number) * 197 % 2_900) as usize };
        let mut steps = vec![(
            group,
            Step::Append { entries: vec![(3, size), (0, 0), (1, 40)], replaced: number % 2 },
        )];
        if number < GROUPS {
            steps.insert(0, (group, Step::Create { with_checkpoint: true }));
        }
        if number % 5 == 4 {
            steps.push((group, Step::Checkpoint));
        }
        if number == 17 {
            steps.push((group, Step::Truncate { which: 1 }));
        }
        steps.push((group, Step::Hard { term: number, vote: 1, commit: number }));
        let ops = round(&mut known, &steps);
        mem.write(&ops).unwrap();
        store.write_for_sync(&ops).unwrap();
        store.sync().unwrap();
        states.push(picture(&mem).unwrap());
        if number == 6 || number == 12 {
            store.compact().unwrap(); // so that there are tables and blob files, and not only a log
        }
    }
    drop(store);
    states
}

fn files(path: &Path) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> =
        std::fs::read_dir(path).unwrap().map(|f| f.unwrap().path()).collect();
    found.retain(|f| f.is_file() && std::fs::metadata(f).is_ok_and(|m| m.len() > 0));
    found.sort();
    found
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in files(from) {
        std::fs::copy(&file, to.join(file.file_name().unwrap())).unwrap();
    }
}

/// Result of opening a damaged folder.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The damage was reported at opening, at reading, or by quarantine.
    Reported,
    /// All data is intact.
    Whole,
    /// The newest rounds are missing, because the write-ahead log has a torn tail.
    Torn,
}

fn outcome(path: &Path, states: &[Vec<Picture>]) -> Outcome {
    let Ok(store) = RocksStore::open(path) else { return Outcome::Reported };
    let Ok(seen) = picture(&store) else { return Outcome::Reported };
    let newest = states.last().unwrap();
    if seen == *newest {
        return Outcome::Whole;
    }
    if seen.iter().any(|p| p.quarantined) {
        return Outcome::Reported;
    }
    assert!(states.contains(&seen), "a wrong state was read without an error: {seen:#?}");
    Outcome::Torn
}

/// Damages files of every kind many times: flips one bit, or truncates the file.
#[test]
fn a_flipped_bit_or_a_truncated_file_is_never_read_as_intact_data() {
    let folder = tempfile::tempdir().unwrap();
    let whole = folder.path().join("whole");
    let states = history(&whole, 5);
    let mut counts: BTreeMap<(String, &str, Outcome), u32> = BTreeMap::new();
    let mut state = 7u64;
    let mut random = |below: usize| {
        // a multiplicative congruential generator: <https://doi.org/10.1002/spe.3030>
        state = state.wrapping_mul(0xf135_7aea_2e62_a9c5).wrapping_add(1);
        (state >> 33) as usize % below
    };
    for round in 0..400 {
        let damaged = folder.path().join("damaged");
        copy(&whole, &damaged);
        let all = files(&damaged);
        let file = &all[random(all.len())];
        let mut bytes = std::fs::read(file).unwrap();
        let at = random(bytes.len());
        let how = if round % 4 == 0 { "cut" } else { "flipped" };
        match how {
            "cut" => bytes.truncate(at),
            _ => bytes[at] ^= 1 << random(8),
        }
        std::fs::write(file, &bytes).unwrap();
        let name = file.file_name().unwrap().to_string_lossy().into_owned();
        let outcome = outcome(&damaged, &states);
        // all rounds were synced, so even the write-ahead log must not end early
        let kind: String = name.chars().filter(|c| !c.is_ascii_digit()).collect();
        assert_ne!(outcome, Outcome::Torn, "{name} {how} at {at} of {}", bytes.len());
        *counts.entry((kind, how, outcome)).or_default() += 1;
        std::fs::remove_dir_all(&damaged).unwrap();
    }
    counts.iter().for_each(|(what, count)| println!("{count} × {what:?}"));
    for kind in [".log", ".payload"] {
        let reported = (kind.to_owned(), "flipped", Outcome::Reported);
        assert!(counts.contains_key(&reported), "no damage of {kind} was reported: {counts:?}");
    }
}
