//! A model of passes, and schedules in which a deleted key could return.

use super::*;
use crate::Faults;
use crate::state::Asked;
use proptest::collection::vec;
use proptest::prelude::*;
use weir_core::balance::status::{BalanceSettings, ManualMove};
use weir_core::compaction::PassPlan;
use weir_core::entry::{EntryContext, EntryKind, entry_bytes};
use weir_core::eraftpb::Entry;
use weir_core::ids::{METADATA_GROUP, ReplicaId};
use weir_core::machine::metadata::command::{CommandKind, Reassign};
use weir_core::machine::metadata::state::{MoveNote, MoveReason};
use weir_core::storage::{Checkpoint, Cleaned, WriteOp};
use weir_store::mem::MemStore;

const GROUP: RaftGroupId = RaftGroupId(1);

/// The key of a record, and whether it is a tombstone.
type Keyed = (Option<u8>, bool);

/// Stores batches from index 2 on. One without records cannot be read, and has one offset.
fn store_of(batches: &[Vec<Keyed>]) -> (MemStore, Vec<Entry>) {
    let (mut entries, mut base_offset) = (Vec::new(), 0);
    for (index, batch) in (2..).zip(batches) {
        let record = |(key, is_tombstone): &Keyed| Record {
            key: key.map(|key| vec![key].into()),
            value: (!is_tombstone).then(|| vec![0; 40].into()),
            ..Default::default()
        };
        let records: Vec<Record> = batch.iter().map(record).collect();
        let codec = [Compression::None, Compression::Snappy][index as usize % 2];
        let data = match records.len() {
            0 => weir_records::of_encoded(&[0xff; 7], Compression::None, 1),
            _ => weir_records::encode(&records, codec, None),
        };
        let count = records.len().max(1) as u32;
        let context =
            EntryContext { kind: EntryKind::Batch, base_offset, count, append_time_ms: 0 };
        base_offset = context.end_offset();
        let (context, data) = (context.encode(), data.unwrap());
        entries.push(Entry { index, context, data, ..Default::default() });
    }
    let (store, checkpoint) = (MemStore::default(), Checkpoint { index: 1, ..Default::default() });
    let create =
        WriteOp::Create { group: GROUP, replica: ReplicaId(1), checkpoint: Some(checkpoint) };
    let append = WriteOp::Append { group: GROUP, entries: entries.clone(), replace_from: None };
    store.write(&[create, append]).unwrap();
    (store, entries)
}

fn records_of(entries: &[Entry]) -> Vec<(u64, Keyed)> {
    let of_batch = |batch: LogBatch| {
        let keyed = |delta, record: Record| {
            (batch.base_offset + delta as u64, (record.key.map(|k| k[0]), record.value.is_none()))
        };
        weir_records::decode_as(&batch.data, keyed).unwrap_or_default()
    };
    entries.iter().filter_map(LogBatch::of).flat_map(of_batch).collect()
}

/// Runs a pass for a number of steps. Returns its result if it has ended.
fn run_pass(store: &MemStore, plan: PassPlan, steps: usize) -> Option<Cleaned> {
    let mut pass = Pass::new(plan, weir_records::retain, Hasher::default());
    (0..steps).find_map(|_| {
        let step = pass.step(store);
        store.write(&[WriteOp::Rewrite { group: GROUP, entries: step.entries.unwrap() }]).unwrap();
        step.cleaned
    })
}

/// A publisher can compress far better than the broker, for example with linked blocks of LZ4.
#[test]
fn a_step_is_bounded_also_if_its_batches_grow() {
    const GROWN_BYTES: usize = 10_000;
    let (store, entries) = store_of(&vec![vec![(Some(0), false)]; 20]);
    let plan = PassPlan {
        group: GROUP,
        replica: ReplicaId(1),
        checkpoints: vec![(1, 0), (21, entries.iter().map(entry_bytes).sum())],
        cleaned: Cleaned::default(),
        records_end: 20,
        tombstones_end: 0,
        aborted: Default::default(),
        only_aborted: false,
        keys_max: 20,
        step_bytes: 25_000,
    };
    let mut pass = Pass::new(plan, |_, _| Ok(Some(vec![0; GROWN_BYTES].into())), Hasher::default());
    let mut rewritten = Vec::new();
    loop {
        let step = pass.step(&store);
        let entries = step.entries.unwrap();
        assert!(entries.len() <= 3, "a step has {} grown batches", entries.len());
        rewritten.extend(entries.iter().map(|entry| entry.index));
        if step.cleaned.is_some() {
            break;
        }
    }
    assert_eq!(rewritten, Vec::from_iter(2..22));
}

proptest! {
    #[test]
    fn passes_with_any_table_and_any_interruption_leave_exactly_the_last_records(
        batches in vec(vec((proptest::option::weighted(0.9, 0u8..8), any::<bool>()), 0..9), 1..12),
        limits in vec((0u64..25, 0u64..25, 0usize..12), 1..5),
        (keys_max, step_bytes) in (0usize..6, 0u64..900),
    ) {
        let (store, entries) = store_of(&batches);
        let (original, last) = (records_of(&entries), entries.last().unwrap());
        let batches: Vec<LogBatch> = entries.iter().filter_map(LogBatch::of).collect();
        let unreadable = batches.iter().find(|b| weir_records::decode(&b.data).is_err());
        let unreadable = unreadable.map_or(u64::MAX, |batch| batch.base_offset);
        let bytes = |entries: &[Entry]| entries.iter().map(entry_bytes).sum::<u64>();
        let mut plan = PassPlan {
            group: GROUP,
            replica: ReplicaId(1),
            checkpoints: vec![(1, 0), (last.index, bytes(&entries))],
            cleaned: Cleaned::default(),
            records_end: 0,
            tombstones_end: 0,
aborted: Default::default(), only_aborted: false,
            keys_max,
            step_bytes,
        };
        for (records, tombstones, interrupted_after) in limits {
            plan.tombstones_end = (plan.tombstones_end + tombstones).min(plan.records_end);
            let end_offset = batches.last().unwrap().end_offset();
            plan.records_end = (plan.records_end + records).min(end_offset);
            run_pass(&store, plan.clone(), interrupted_after);
            for _ in 0..=original.len() {
                plan.cleaned = run_pass(&store, plan.clone(), 100).unwrap();
                if plan.cleaned.offset == plan.records_end {
                    break;
                }
            }
            prop_assert_eq!(plan.cleaned.offset, plan.records_end);
            let is_removable = |(offset, (key, is_tombstone)): &(u64, Keyed)| {
                key.is_some() && *is_tombstone && *offset < plan.records_end.min(unreadable)
            };
            let mut expected = original.clone();
            expected.retain(|record @ (offset, (key, _))| {
                let later = offset + 1..plan.records_end;
                let supersedes = |(at, other): &(u64, Keyed)| later.contains(at) && other.0 == *key;
                let is_expired = is_removable(record) && *offset < plan.tombstones_end;
                key.is_none() || !(original.iter().any(supersedes) || is_expired)
            });
            let stored = store.entries(GROUP, 2, u64::MAX, u64::MAX).unwrap();
            prop_assert_eq!(&records_of(&stored), &expected);
            let first_tombstone = expected.into_iter().find(is_removable).map(|(offset, _)| offset);
            prop_assert_eq!(plan.cleaned.first_tombstone, first_tombstone);
            let removed: u64 = plan.cleaned.removed_bytes.values().sum();
            prop_assert_eq!(removed, bytes(&entries).saturating_sub(bytes(&stored)));
        }
    }
}

impl World {
    fn removed_tombstones(&self) -> u64 {
        self.faults.get("removal of a tombstone").copied().unwrap_or(0)
    }

    /// The leader of the first partition, and its two followers.
    fn roles(&self) -> (BrokerId, Vec<BrokerId>) {
        let leader = self.leader_of(self.group()).unwrap();
        let follows = |at: &BrokerId| *at != leader && self.replica(*at).is_some();
        (leader, self.brokers().into_iter().filter(follows).collect())
    }

    /// Ends all faults, and checks the logs after tombstones were removed again.
    fn check_after_removals(&mut self) {
        let before = self.removed_tombstones();
        self.compaction.as_mut().unwrap().idle.clear();
        self.settle();
        self.run(4_000, Faults::None);
        self.check();
        assert!(self.removed_tombstones() > before);
    }
}

#[test]
fn a_replica_that_is_away_over_a_tombstone_does_not_keep_the_key() {
    for seed in 0..3 {
        let mut world = World::compacted(seed, 3, false);
        world.run(3_000, Faults::None);
        let away = world.roles().1[0];
        world.stop(away, u64::MAX);
        world.run(6_000, Faults::None);
        world.check_after_removals();
    }
}

#[test]
fn a_replica_that_returns_by_a_cancellation_does_not_keep_a_deleted_key() {
    let reasons = [MoveReason::Manual, MoveReason::Drain, MoveReason::Replicas];
    for (seed, reason) in (0..3).flat_map(|seed| reasons.map(|reason| (seed, reason))) {
        let mut world =
            World::compacted(seed, 5, false).with_limits(|limits| limits.balance_after_ms = 60_000);
        world.set_balancing(BalanceSettings { paused: true, ..Default::default() });
        world.run(4_000, Faults::None);

        let group = world.group();
        let (leader, followers) = world.roles();
        let from = followers[0];
        let free =
            Vec::from_iter(world.brokers().into_iter().filter(|at| world.replica(*at).is_none()));
        let [to, controller] = free[..] else { panic!("{free:?}") };
        let former = world.controller().unwrap();
        world.node(former).unwrap().transfer_leadership(METADATA_GROUP, controller);
        world.run(2_000, Faults::None);
        assert_eq!(world.controller(), Some(controller));

        let source = world.replica(from).unwrap();
        world.stop(from, u64::MAX);
        world.run(3_000, Faults::None);

        let members = [leader, followers[1], to];
        let count = if reason == MoveReason::Replicas { 2 } else { 3 };
        let change = Reassign {
            group: group.0,
            expected_epoch: world.metadata().unwrap().groups[&group.0].epoch,
            brokers: members[..count].iter().map(|broker| broker.0).collect(),
            note: Some(MoveNote { reason: reason.into(), ..Default::default() }),
            ..Default::default()
        };
        world.propose(controller, Asked::Administer, CommandKind::Reassign(change));

        // The group replaces the source, but the controller does not learn that.
        let has_learned = (0..300).any(|_| {
            world.run(1, Faults::None);
            !world.node(leader).unwrap().metadata().groups[&group.0].is_settled()
        });
        assert!(has_learned);
        world.cut(leader, controller);
        world.run(10_000, Faults::None);
        assert!(!world.group_at(leader, group).unwrap().conf().voters.contains(&source.0));

        world.start_again(from);
        world.run(3_000, Faults::None);
        if reason == MoveReason::Manual {
            world.request_move(group, ManualMove::Cancel).unwrap();
        }
        world.run(300, Faults::None);
        world.heal();
        world.run(4_000, Faults::None);
        assert_eq!(world.replica(from), Some(source));
        world.check_after_removals();
    }
}

/// The new replica receives some entries from a replica that has removed nothing, and others from
/// one that has removed all that it may.
#[test]
fn a_replica_that_is_built_from_changing_leaders_has_no_deleted_key() {
    for seed in 0..3 {
        let mut world = World::compacted(seed, 3, false);
        world.run(1_500, Faults::None);
        let (cleaned, followers) = world.roles();
        world.compaction.as_mut().unwrap().idle.insert(followers[0]);
        world.run(6_000, Faults::None);
        world.lose_volume(followers[1]);
        world.read_ms = 150;
        for turn in 0..30 {
            world.transfer_leadership([followers[0], cleaned][turn % 2]);
            world.run(250, Faults::None);
        }
        world.check_after_removals();
    }
}

#[test]
fn sizes_and_progress_are_those_of_the_store_also_after_a_restart() {
    let mut world = World::compacted(1, 3, false);
    world.run(4_000, Faults::None);
    world.lull(u64::MAX / 2);
    world.brokers().into_iter().for_each(|at| world.lower_disk_space(at)); // passes continue
    world.run(5_000, Faults::None);
    let (at, group) = (world.roles().1[0], world.group());
    for _ in 0..2 {
        let replica = world.group_at(at, group).unwrap();
        assert_eq!(replica.cleaned_offset(), replica.log().tail().high_watermark());
        let stored = world.hosts[&at].store.entries(group, 2, replica.applied() + 1, u64::MAX);
        assert_eq!(replica.kept_bytes(), stored.unwrap().iter().map(entry_bytes).sum::<u64>());
        assert_eq!(replica.offset_of_last(replica.kept_bytes()), 0, "for quotas of backlogs");
        world.hosts[&at].store.sync().unwrap();
        world.compaction.as_mut().unwrap().idle.insert(at);
        world.stop(at, 100);
        world.run(2_000, Faults::None);
    }
    world.heal();
    world.lull(u64::MAX / 2);
    world.run(10_000, Faults::None);
    assert_eq!(world.sleepers().len(), 3, "compaction has come to an end");
}

#[test]
fn a_step_is_dropped_if_retention_has_removed_its_entries_meanwhile() {
    let mut world = World::compacted(2, 3, true);
    let at = BrokerId(1);
    let has_rewrites = |world: &World| {
        let step = world.compaction.as_ref().unwrap().passes.get(&at).and_then(|p| p.1.as_ref());
        step.is_some_and(|step| step.entries.as_ref().is_ok_and(|entries| !entries.is_empty()))
    };
    assert!((0..10_000).any(|_| {
        world.run(1, Faults::None);
        has_rewrites(&world)
    }));
    world.compaction.as_mut().unwrap().idle.insert(at);
    world.run(12_000, Faults::None);
    assert!(world.log_starts().iter().all(|(_, start, _)| *start > 100));
    world.compaction.as_mut().unwrap().idle.clear();
    world.finish();
}

#[test]
fn a_pass_begins_again_if_an_entry_that_it_has_cleaned_is_repaired() {
    let mut world = World::compacted(1, 3, false);
    let (at, group) = (BrokerId(1), world.group());
    world.compaction.as_mut().unwrap().idle.extend([BrokerId(2), BrokerId(3)]);
    let first_rewrite = |world: &World| {
        let step = world.compaction.as_ref().unwrap().passes.get(&at)?.1.as_ref()?;
        let entry = step.entries.as_ref().ok()?.first()?;
        (step.group == group).then_some(entry.index)
    };
    let mut run = |_| {
        world.run(1, Faults::None);
        first_rewrite(&world)
    };
    let index = (0..10_000).find_map(&mut run).unwrap();
    while first_rewrite(&world).is_some() {
        world.run(1, Faults::None);
    }

    // The result of the pass is not recorded yet, so the copies of the idle brokers fit.
    world.compaction.as_mut().unwrap().idle.insert(at);
    world.run(100, Faults::None);
    world.damage(at, index, weir_store::mem::Part::Row);
    world.run(5_000, Faults::None);
    assert_eq!(world.faults["repaired entry"], 1);

    world.compaction.as_mut().unwrap().idle.clear();
    world.finish();
}

#[test]
fn a_full_follower_compacts_all_that_it_has() {
    let mut world = World::compacted(1, 3, false);
    world.run(4_000, Faults::None);
    let at = world.roles().1[0];
    let host = world.hosts.get_mut(&at).unwrap();
    (host.low_until, host.low) = (u64::MAX, weir_core::effects::DiskSpace::Full);
    world.run(8_000, Faults::None);

    let follower = world.group_at(at, world.group()).unwrap();
    assert!(follower.compaction_limits().records.offset < follower.cleaned_offset());
    assert_eq!(follower.cleaned_offset(), follower.log().tail().high_watermark());
    world.finish();
}
