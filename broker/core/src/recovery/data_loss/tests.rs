//! The agreement under crashes and lost answers, and the states to which a plan leads.

use super::inventory::replay;
use super::*;
use crate::batch::{ProducerStamp, own_producer, synthetic};
use crate::entry::{Control, CursorUpdate, EntryContext, EntryKind};
use crate::features::{LEVEL_MAX, LEVEL_QUEUES};
use crate::ids::{BrokerId, Incarnation, RaftGroupId, ReplicaId};
use crate::machine::channel::{Source, Step, StepKind, TakenStep};
use crate::machine::coordinator::records::{Change, Offset, Offsets, Record};
use crate::machine::coordinator::transactions::records::*;
use crate::machine::metadata::command::{ApplyTopic, CommandKind, CreateCoordinators, Placement};
use crate::machine::metadata::state::{Broker, MetadataState, TopicSpec};
use crate::machine::partition::origins::Origin;
use crate::machine::partition::producer::Verdict;
use crate::memory_store::MemoryStore;
use crate::replica::Replica;
use crate::storage::{Checkpoint, Store, StoredGroup, WriteOp};
use bytes::Bytes;
use proptest::prelude::*;
use prost::Message as _;
use raft::eraftpb::Entry;
use std::sync::Arc;

/// Seven brokers, of which 1 to 3 remain.
struct Cluster {
    meta: MetadataState,
    stores: Vec<Arc<dyn Store>>,
    /// A partition on all brokers, which loses its majority.
    broken: RaftGroupId,
    /// A partition on the remaining brokers.
    whole: RaftGroupId,
    coordinator: RaftGroupId,
}

impl Cluster {
    fn new() -> Self {
        Self::with_replicas(7)
    }

    fn with_replicas(most: u32) -> Self {
        let broker =
            |id| Broker { id, name: format!("b{id}"), version: "1".into(), ..Default::default() };
        let mut meta = MetadataState::form("c", &Vec::from_iter((1..=7).map(broker)));
        meta.feature_level = LEVEL_QUEUES.stored();

        let on = |brokers: u32| vec![Placement { brokers: (1..=brokers.into()).collect() }];
        let [broken, whole] =
            [("default/broken", most), ("default/whole", 3)].map(|(name, replicas)| {
                let spec = TopicSpec { partitions: 1, replicas, ..Default::default() };
                let placements = on(replicas);
                let topic =
                    ApplyTopic { name: name.into(), spec, placements, ..Default::default() };
                meta.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
                meta.group_of(name, 0).unwrap()
            });
        let coordinators = CreateCoordinators { placements: on(most) };
        meta.apply(&CommandKind::CreateCoordinators(coordinators).into()).unwrap();

        let coordinator = meta.coordinators().next().unwrap();
        let stores = (1..=3).map(|broker| first_store(&meta, BrokerId(broker))).collect();
        Self { meta, stores, broken, whole, coordinator }
    }

    fn stored(&self, at: usize, group: RaftGroupId) -> StoredGroup {
        self.stores[at].load().unwrap().into_iter().find(|own| own.group == group).unwrap()
    }

    fn replica(&self, at: usize, group: RaftGroupId) -> Replica {
        replay(&self.stored(at, group), &self.stores[at]).unwrap()
    }

    fn append(&self, at: usize, group: RaftGroupId, term: u64, kind: EntryKind, data: Bytes) {
        let before = self.replica(at, group);
        let base_offset = before.machine().next_offset();
        let count = u32::from(kind == EntryKind::Batch);
        let context = EntryContext { kind, base_offset, count, append_time_ms: 1 }.encode();
        let entries =
            vec![Entry { index: before.applied() + 1, term, context, data, ..Default::default() }];
        self.stores[at].write(&[WriteOp::Append { group, entries, replace_from: None }]).unwrap();
    }

    fn publish(&self, group: RaftGroupId, stamp: Option<ProducerStamp>) {
        self.append(0, group, 2, EntryKind::Batch, synthetic(1, stamp, b"").into());
    }

    fn control(&self, group: RaftGroupId, control: Control) {
        self.append(0, group, 2, EntryKind::Control, control.to_bytes());
    }

    fn coordinate(&self, name: &str, change: Change) {
        let record = Record { group: name.into(), change: Some(change), level: 0 };
        self.append(0, self.coordinator, 2, EntryKind::Coordinator, record.encode_to_vec().into());
    }

    fn report(&self, at: usize) -> (BrokerReport, MetadataState) {
        let broker = BrokerId(at as u64 + 1);
        let (inventory, meta) = Inventory::read(broker, &self.stores[at]).unwrap();
        let absent = (4..=7).map(|id| format!("b{id}")).collect();
        let request = LossRequest { id: "loss".into(), absent };
        (
            BrokerReport { name: format!("b{broker}"), inventory, request, ..Default::default() },
            meta,
        )
    }

    /// Returns the decision of the third broker, to which the others have agreed before `change`.
    fn decide(&self, change: impl FnOnce(&mut Vec<BrokerReport>)) -> LossDecision {
        let agreed = |at| BrokerReport { participants: vec![1, 2, 3], ..self.report(at).0 };
        let mut others = vec![agreed(0), agreed(1)];
        change(&mut others);
        let (mut own, meta) = self.report(2);
        own.decide(&meta, &others, &[])
    }

    fn accept(&self) -> LossPlan {
        let LossDecision::CarryOut(plan) = self.decide(|_| ()) else { panic!("no plan") };
        for (broker, store) in (1..).zip(&self.stores) {
            plan.carry_out(BrokerId(broker), store, 2).unwrap();
        }
        *plan
    }
}

fn first_store(meta: &MetadataState, broker: BrokerId) -> Arc<dyn Store> {
    let store = MemoryStore::default();
    for (&group, assignment) in &meta.groups {
        let checkpoint = Some(Checkpoint {
            index: 1,
            term: 1,
            voters: assignment.replicas.iter().map(|replica| replica.id).collect(),
            state: if group == 0 { meta.encode_to_vec().into() } else { Bytes::new() },
            kind: assignment.kind,
            ..Default::default()
        });
        let replica = ReplicaId(assignment.replica_on(broker).unwrap().id);
        store.apply(&WriteOp::Create { group: RaftGroupId(group), replica, checkpoint });
    }
    Arc::new(store)
}

proptest! {
    /// In each turn, one broker may have restarted, hears some others, and may crash between
    /// storing a plan and carrying it out.
    #[test]
    fn one_plan_keeps_the_newest_copy_whatever_crashes_and_whoever_is_heard(
        logs in prop::array::uniform3((2..5u64, 1..5u64)),
        turns in prop::collection::vec((0..3usize, 0..16u8, 0..4u8), 0..40),
    ) {
        let cluster = Cluster::new();
        for (at, (term, records)) in logs.into_iter().enumerate() {
            for _ in 0..records {
                let batch = synthetic(1, None, b"").into();
                cluster.append(at, cluster.broken, term, EntryKind::Batch, batch);
            }
        }

        let mut plans: [Option<LossPlan>; 3] = Default::default();
        let mut reports: [Option<BrokerReport>; 3] = Default::default();
        let mut rewrites = [0; 3];
        let calm = (0..18).map(|turn| (turn % 3, u8::MAX, 1));
        for (at, heard, fate) in turns.into_iter().chain(calm) {
            if reports[at].as_ref().is_some_and(|report| report.inventory.is_running) {
                continue;
            }
            let before = cluster.report(at).0.inventory;
            if let Some(plan) = plans[at].as_ref().filter(|plan| plan.fits(&before)) {
                plan.carry_out(BrokerId(before.broker), &cluster.stores[at], 2).unwrap();
                rewrites[at] += 1;
            }

            let (mut own, meta) = cluster.report(at);
            own.plan.clone_from(&plans[at]);
            let others = (0..3).filter(|other| *other != at && heard & (8 | (1 << other)) != 0);
            let others = Vec::from_iter(others.filter_map(|other| reports[other].clone()));
            match own.decide(&meta, &others, &[]) {
                LossDecision::Wait(_) => {}
                LossDecision::CarryOut(plan) => prop_assert!(plans[at].replace(*plan).is_none()),
                LossDecision::Refuse => prop_assert!(false, "a majority is lost"),
                LossDecision::Start => {
                    prop_assert_eq!(rewrites, [1; 3]);
                    own.inventory.is_running = true;
                    own.plan = None;
                    own.used_ids.push("loss".into());
                }
            }
            reports[at] = (fate > 0).then_some(own);
        }

        prop_assert!(reports.iter().flatten().all(|report| report.inventory.is_running));
        prop_assert!(plans.iter().all(|plan| *plan == plans[0]));
        let kept = &plans[0].as_ref().unwrap().groups[&cluster.broken.0];
        let newest = cluster.replica(kept.broker as usize - 1, cluster.broken);
        prop_assert_eq!(newest.machine().next_offset(), logs.into_iter().max().unwrap().1);
        prop_assert_eq!(newest.conf().voters.len(), 3);
    }

    /// The source has kept one seek and `end` records.
    #[test]
    fn a_dead_letter_is_a_duplicate_only_if_its_origin_was_kept(
        end in 0..6u64,
        stored in prop::collection::btree_set((1..3u64, 0..6u64), 0..12),
    ) {
        let cluster = Cluster::new();
        let cursors = vec![CursorUpdate { subscription: 9, seek: Some(0), ..Default::default() }];
        cluster.control(cluster.broken, Control { cursors, ..Default::default() });
        (0..end).for_each(|_| cluster.publish(cluster.broken, None));
        let stamp = |(seeks, offset)| {
            let source = Source { subscription: 9, group: cluster.broken.0, seeks, is_result: false };
            Origin { source, offset }.stamp(LEVEL_MAX)
        };
        stored.iter().for_each(|origin| cluster.publish(cluster.whole, Some(stamp(*origin))));

        cluster.accept();
        let target = cluster.replica(0, cluster.whole);
        let producers = &target.machine().partition().unwrap().producers;
        for (seeks, offset) in stored {
            let is_fresh = producers.check(&stamp((seeks, offset)), 1) == Ok(Verdict::Fresh);
            prop_assert_eq!(is_fresh, seeks > 1 || offset >= end);
        }
    }
}

#[test]
fn no_plan_is_made_until_all_others_are_stopped_and_agree() {
    let cluster = Cluster::new();
    let waits = |obstacle: fn(String) -> WaitReason, change: fn(&mut Vec<BrokerReport>)| {
        assert_eq!(cluster.decide(change), LossDecision::Wait(obstacle("b1".into())));
    };
    waits(WaitReason::Silent, |others| drop(others.remove(0)));
    waits(WaitReason::Starting, |others| others[0].is_starting = true);
    waits(WaitReason::Running, |others| others[0].inventory.is_running = true);
    waits(WaitReason::Disagrees, |others| others[0].request.absent.clear());
    waits(WaitReason::Disagrees, |others| others[0].participants.push(8));
    waits(WaitReason::OtherPlanner, |others| others[0].inventory.losses = 1);
}

#[test]
fn a_majority_that_answers_is_not_fenced_although_it_is_named_as_absent() {
    let cluster = Cluster::new();
    let add_fourth = |others: &mut Vec<BrokerReport>| {
        let mut fourth = BrokerReport { name: "b4".into(), ..others[0].clone() };
        fourth.inventory.broker = 4;
        others.push(fourth);
    };
    assert_eq!(cluster.decide(add_fourth), LossDecision::Refuse);
}

#[test]
fn survivors_that_are_too_few_to_start_continue_without_a_loss() {
    let plan = Cluster::with_replicas(5).accept();
    assert!(plan.groups.values().all(|group| group.is_complete));
}

#[test]
fn a_member_that_has_missed_an_earlier_loss_is_not_fenced_unless_it_is_named() {
    let cluster = Cluster::new();
    let before = [0, 1].map(|at| cluster.report(at).0);
    cluster.accept();

    let (mut own, meta) = cluster.report(2);
    own.request.id = "again".into();
    let others = before.map(|other| BrokerReport {
        request: own.request.clone(),
        participants: vec![1, 2, 3],
        ..other
    });
    assert_eq!(
        own.decide(&meta, &others, &[]),
        LossDecision::Wait(WaitReason::Diverged("b1".into()))
    );
}

#[test]
fn parts_that_have_continued_apart_have_other_ids_and_are_not_merged() {
    let cluster = Cluster::new();
    let [first, second] = [0, 1].map(|at| {
        let (mut own, meta) = cluster.report(at);
        own.request.absent =
            (1..=7).filter(|id| *id != at + 1).map(|id| format!("b{id}")).collect();
        let LossDecision::CarryOut(plan) = own.decide(&meta, &[], &[]) else { panic!("no plan") };
        plan.carry_out(BrokerId(own.inventory.broker), &cluster.stores[at], 2).unwrap();
        cluster.report(at)
    });
    assert!(History::of(&first.1).contradicts(&second.0.inventory.history));
    assert!(first.1.brokers.keys().all(|id| !second.1.brokers.contains_key(id)));

    let request = LossRequest { id: "again".into(), absent: Vec::new() };
    let other = BrokerReport { request: request.clone(), participants: vec![1, 2], ..first.0 };
    let decision = BrokerReport { request, ..second.0 }.decide(&second.1, &[other], &[]);
    assert_eq!(decision, LossDecision::Wait(WaitReason::Diverged("b1".into())));
}

#[test]
fn a_damaged_copy_is_not_given_up_for_an_older_one() {
    let cluster = Cluster::new();
    let group = cluster.broken;
    cluster.publish(group, None);
    let replica = cluster.stored(0, group).replica;
    cluster.stores[0].write(&[WriteOp::Quarantine { group, replica }]).unwrap();
    let damaged = WaitReason::Damaged { group: group.0, broker: "b1".into() };
    assert_eq!(cluster.decide(|_| ()), LossDecision::Wait(damaged));

    cluster.append(1, group, 2, EntryKind::Batch, synthetic(1, None, b"").into());
    assert_eq!(cluster.accept().groups[&group.0].broker, 2);
}

#[test]
fn a_rolled_back_copy_is_rebuilt_if_it_may_have_records_that_all_replicas_had_removed() {
    let cluster = Cluster::new();
    cluster.control(cluster.broken, Control { forget_aborted_before: 1, ..Default::default() });
    let newer = WriteOp::Incarnation { broker: BrokerId(2), incarnation: Incarnation(1) };
    cluster.stores[0].write(&[newer]).unwrap();

    let plan = cluster.accept();
    let others = [0, 2].map(|at| cluster.stored(at, cluster.broken).replica.0);
    assert_eq!(plan.groups[&cluster.broken.0].voters, others);
    assert_eq!(plan.groups[&cluster.whole.0].voters.len(), 3);
    assert!(!plan.groups[&cluster.whole.0].is_complete, "its other volumes may be snapshots, too");

    let leaving = &cluster.report(0).1.groups[&cluster.broken.0].leaving;
    assert_eq!(leaving[0].id, cluster.stored(1, cluster.broken).replica.0);
}

#[test]
fn counters_rise_and_the_metadata_remembers_the_id() {
    let cluster = Cluster::new();
    cluster.accept();

    let (_, meta) = cluster.report(0);
    assert!(meta.last_id > cluster.meta.last_id + (1 << 20));
    assert!(meta.next_producer_id > 1 << 30);
    assert!(cluster.stored(0, cluster.broken).hard.term > 1 << 16 && meta.first_term > 1 << 16);
    assert!(meta.feature_level() > LEVEL_QUEUES);
    let coordinator = cluster.replica(2, cluster.coordinator);
    assert!(coordinator.machine().coordinator().unwrap().transactions.last_number() >= 1 << 30);
    assert_eq!(cluster.decide(Vec::clear), LossDecision::Start);
}

#[test]
fn the_sequences_of_schedulers_are_forgotten_and_those_of_clients_are_not() {
    let cluster = Cluster::new();
    let ids = [own_producer(1), 1];
    for id in ids {
        cluster.publish(cluster.whole, Some(ProducerStamp { id, epoch: 0, sequence: 0 }));
    }

    cluster.accept();
    let target = cluster.replica(0, cluster.whole);
    let producers = &target.machine().partition().unwrap().producers;
    assert_eq!(ids.map(|id| producers.contains(id)), [false, true]);

    let record = Control { forget_stamps: Some(Box::default()), ..Default::default() };
    assert!(Control::read(&record.to_bytes(), LEVEL_QUEUES).is_err());
}

#[test]
fn offsets_of_groups_are_limited_to_the_kept_ends() {
    let cluster = Cluster::new();
    (0..3).for_each(|_| cluster.publish(cluster.broken, None));
    let topic = cluster.meta.groups[&cluster.broken.0].topic;
    for (name, offset) in [("default/ahead", 9), ("default/behind", 2)] {
        let offsets = vec![Offset { topic, offset, ..Default::default() }];
        cluster.coordinate(name, Change::Commit(Offsets { offsets }));
    }

    cluster.accept();
    let coordinator = cluster.replica(0, cluster.coordinator);
    let groups = coordinator.machine().coordinator().unwrap().groups();
    assert_eq!(Vec::from_iter(groups.map(|group| group.offsets[0].offset)), [3, 2]);
}

#[test]
fn producers_are_fenced_and_only_a_complete_partition_awaits_a_commit() {
    let cluster = Cluster::new();
    let partitions = [cluster.whole, cluster.broken];
    let transactions = [("default/open", 1, None), ("default/committed", 2, Some(true))];
    for (name, id, decision) in transactions {
        let join = Step { kind: StepKind::Join.into(), key: id, ..Default::default() };
        let stage = partitions.map(|group| Step { target: group.0, ..join.clone() }).into();
        let producer = ProducerEpoch { id, epoch: 0 };
        let head =
            Some(Head { producer, phase: TransactionPhase::Open.into(), ..Default::default() });
        let update = TransactionUpdate { head, stage, decision, ..Default::default() };
        cluster.coordinate(name, Change::Transaction(update.into()));
        for group in partitions {
            let step = Some(TakenStep { source: 0, step: join.clone() }.into());
            cluster.control(group, Control { step, ..Default::default() });
        }
    }

    cluster.accept();
    let enlisted = |group| {
        let replica = cluster.replica(0, group);
        [1, 2].map(|id| replica.machine().partition().unwrap().transactions.is_enlisted(id, 0))
    };
    assert_eq!(partitions.map(enlisted), [[false, true], [false, false]]);
    let coordinator = cluster.replica(0, cluster.coordinator);
    for (name, id, _) in transactions {
        let head = coordinator.machine().coordinator().unwrap().transactions.head(name).unwrap();
        assert!(head.producer.id != id && !head.is_undecided(), "{head:?}");
    }
}
