//! Scenarios: single nodes with scripted messages, and simulated clusters with one fault each. See
//! `seeds.rs` for random schedules.

use bytes::Bytes;
use std::sync::Arc;
use weir_core::batch::{BatchHeader, synthetic};
use weir_core::effects::{
    Alarm, Asleep, Damage, DamagedReplica, DiskSpace, Envelope, IncarnationAnswer, Now,
    PeerMessage, Refusal, Reply,
};
use weir_core::entry::{Control, EntryContext, EntryKind};
use weir_core::eraftpb::{Entry, EntryType, Message, MessageType};
use weir_core::features::{LEVEL_BASE, LEVEL_MAX};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{
    Answer, ApplySubscription, ApplyTopic, Command, CommandKind, MetadataError, OpenRedrive,
    Placement, Reassign,
};
use weir_core::machine::metadata::state::{
    AdoptedGroup, BacklogQuota, Broker, MetadataState, SubscriptionSpec, TopicSpec,
};
use weir_core::machine::partition::cursor::CursorUpdate;
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_core::replica::log::to_snapshot;
use weir_core::storage::{Checkpoint, Store as _, StoreError, WriteOp};
use weir_sim::{Faults, World};
use weir_store::mem::MemStore;

/// Carries out the node's effects until it has no more; returns all replies.
fn settle(node: &mut Node, store: &MemStore) -> Vec<(Ticket, Reply)> {
    settle_with_messages(node, store).0
}

/// As [`settle`]; also returns the messages to other replicas.
fn settle_with_messages(node: &mut Node, store: &MemStore) -> (Vec<(Ticket, Reply)>, Vec<Message>) {
    let (replies, sent, _) = settle_all(node, store);
    (replies, sent)
}

/// As [`settle`]; also returns the messages to other replicas, and the alarms.
fn settle_all(
    node: &mut Node,
    store: &MemStore,
) -> (Vec<(Ticket, Reply)>, Vec<Message>, Vec<Alarm>) {
    let (mut replies, mut sent, mut alarms) = (Vec::new(), Vec::new(), Vec::new());
    loop {
        let effects = node.take_effects();
        replies.extend(effects.replies);
        alarms.extend(effects.alarms);
        sent.extend(effects.messages.into_iter().map(|(_, envelope)| envelope.message));
        let Some(round) = effects.round else { return (replies, sent, alarms) };
        store.write(&round.ops).unwrap();
        node.written(round.id);
        store.sync().unwrap();
        node.synced(round.id);
    }
}

/// Metadata of a cluster with a topic of one partition that is replicated to all brokers.
fn formed(brokers: u64, spec: TopicSpec) -> MetadataState {
    let broker =
        |id| Broker { id, name: format!("b-{id}"), version: "1".into(), ..Default::default() };
    let mut meta = MetadataState::form("c", &(1..=brokers).map(broker).collect::<Vec<_>>());
    let spec = TopicSpec { partitions: 1, replicas: brokers as u32, ..spec };
    let placements = vec![Placement { brokers: (1..=brokers).collect() }];
    let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
    meta.apply(&Command::from(CommandKind::ApplyTopic(topic))).unwrap();
    meta
}

/// Starts a broker of such a cluster; also returns the group of the partition.
fn start(broker: u64, meta: &MetadataState, limits: Limits) -> (Node, Arc<MemStore>, RaftGroupId) {
    let store = Arc::new(MemStore::default());
    let now = Now { mono_ms: 1, log_ms: 1 };
    let mut node = Node::open(BrokerId(broker), store.clone(), limits, 1, now).unwrap();
    node.create_metadata_replica(ReplicaId(broker), Some(meta));
    settle(&mut node, &store);
    let group = node.metadata().group_of("default/t", 0).unwrap();
    (node, store, group)
}

fn alone(quorum_memory: bool) -> (Node, Arc<MemStore>, RaftGroupId) {
    start(1, &formed(1, TopicSpec { quorum_memory, ..Default::default() }), Limits::default())
}

fn publish(node: &mut Node, ticket: u64, group: RaftGroupId, records: u32, value: &[u8]) {
    let data = synthetic(records, None, value);
    let header = BatchHeader::validate(&data).unwrap();
    node.publish(Ticket(ticket), group, data.into(), &header);
}

#[test]
fn a_backlog_quota_counts_batches_that_are_not_committed_yet() {
    let mut meta = formed(1, TopicSpec::default());
    let backlog_quota = Some(BacklogQuota { messages: 5, bytes: 0, refuse_publish: true });
    let spec = SubscriptionSpec { topic: "default/t".into(), backlog_quota, ..Default::default() };
    let change = ApplySubscription { name: "default/s".into(), spec, ..Default::default() };
    meta.apply(&CommandKind::ApplySubscription(change).into()).unwrap();
    let (mut node, store, group) = start(1, &meta, Limits::default());
    for ms in (50..1_000).step_by(50) {
        node.tick(Now { mono_ms: ms, log_ms: ms });
        settle(&mut node, &store);
    }
    for (ticket, records) in [(1, 3), (2, 3), (3, 2)] {
        publish(&mut node, ticket, group, records, b"value");
    }
    assert!(settle(&mut node, &store).contains(&(Ticket(2), Reply::Refused(Refusal::BacklogFull))));
    assert_eq!(node.group(group).unwrap().machine().partition().unwrap().next_offset, 5);
}

/// The term is far above the limit of jumps, which must not exclude a replica that is added later.
#[test]
fn a_partition_with_a_first_term_has_only_leaders_above_it_and_can_move() {
    let first_term = 1 << 25;
    let mut world = World::from_term(1, first_term);
    world.run(3_000, Faults::None);
    let (term, leader) = world.claims()[0];
    assert!(term > first_term, "term {term}");
    world.drain(leader);
    world.run(3_000, Faults::None);
    world.settle();
    world.check();
    assert!(world.claims().iter().all(|claim| claim.0 > term && claim.1 != leader));
}

#[test]
fn a_producer_resumes_at_any_sequence_only_if_it_is_not_remembered() {
    let (mut node, store, group) = alone(false);
    let mut send = |sequence, resumes| {
        let stamp = weir_core::batch::ProducerStamp { id: 1, epoch: 0, sequence };
        let data = synthetic(1, Some(stamp), b"value");
        let header = BatchHeader { resumes, ..BatchHeader::validate(&data).unwrap() };
        node.publish(Ticket(1), group, data.into(), &header);
        match settle(&mut node, &store)[..] {
            [(_, Reply::Published { base_offset, .. })] => Some(base_offset),
            _ => None,
        }
    };
    let sent = [send(9, false), send(9, true), send(9, true), send(11, true), send(10, false)];
    assert_eq!(sent, [None, Some(0), Some(0), None, Some(1)]);
}

#[test]
fn idle_producers_are_forgotten_late_and_only_beyond_the_last_ones_and_from_level_6_on() {
    for (level, expected) in [(6, [3, 4, 3, 2]), (5, [3, 4, 4, 4])] {
        let meta = MetadataState { feature_level: level, ..formed(1, TopicSpec::default()) };
        let limits = Limits {
            producer_idle_ms: 20_000,
            idle_producers_kept: 2,
            feature_level_max: weir_core::features::FeatureLevel::new(level),
            ..Default::default()
        };
        let (mut node, store, group) = start(1, &meta, limits);
        let mut remembered = Vec::new();
        // Marks are made every 20 s. Producers 1 and 3 write again between the first two.
        for (step, ids) in (0..).zip([&[1, 2, 3][..], &[1, 3, 4], &[], &[]]) {
            for &id in ids {
                let sequence = i32::from(step > 0 && id != 4);
                let stamp = weir_core::batch::ProducerStamp { id, epoch: 0, sequence };
                let data = synthetic(1, Some(stamp), b"value");
                let header = BatchHeader::validate(&data).unwrap();
                node.publish(Ticket(1), group, data.into(), &header);
            }
            let from_ms = [50, 27_050, 37_050, 57_050, 77_050];
            pass_time(&mut node, &store, from_ms[step], from_ms[step + 1] - from_ms[step]);
            let state = node.group(group).unwrap().machine().partition().unwrap();
            remembered.push(state.producers.len());
        }
        assert_eq!(remembered, expected, "level {level}");
    }
}

#[test]
fn all_replicas_forget_idle_producers_and_these_continue_without_duplicates() {
    for seed in 0..3 {
        let limits =
            Limits { producer_idle_ms: 4_000, idle_producers_kept: 0, ..Default::default() };
        let topic = TopicSpec { log_append_time: true, ..Default::default() };
        let mut world = World::with(seed, 3, topic, limits);
        world.run(2_000, Faults::None);
        assert!(world.remembered_producers().iter().all(|count| *count > 0));
        world.lull(60_000);
        world.run(1_000, Faults::None);
        world.stop(world.claims()[0].1, 12_000);
        world.run(20_000, Faults::None);
        assert_eq!(world.remembered_producers(), [0; 3]);
        world.settle();
        world.check();
    }
}

#[test]
fn the_timestamps_of_a_topic_with_append_times_do_not_fall_when_the_clock_does() {
    let spec = TopicSpec { log_append_time: true, ..Default::default() };
    let (mut node, store, group) = start(1, &formed(1, spec), Limits::default());
    for (mono_ms, log_ms) in [(50, 900), (100, 700), (150, 950)] {
        node.tick(Now { mono_ms, log_ms });
        publish(&mut node, 1, group, 1, b"value");
        settle(&mut node, &store);
    }
    let batches = node.group(group).unwrap().log().tail().batches(0, usize::MAX).unwrap();
    let times = batches.iter().map(|batch| weir_core::batch::max_timestamp_ms(&batch.data));
    assert_eq!(times.collect::<Vec<_>>(), [900, 900, 950]);
}

#[test]
fn deleted_records_free_their_space_unless_a_subscription_needs_them() {
    let mut meta = formed(1, TopicSpec::default());
    let spec = SubscriptionSpec { topic: "default/t".into(), ..Default::default() };
    let change = ApplySubscription { name: "default/s".into(), spec, ..Default::default() };
    meta.apply(&CommandKind::ApplySubscription(change).into()).unwrap();
    let (mut node, store, group) =
        start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
    pass_time(&mut node, &store, 50, 1_000);
    for _ in 0..3 {
        publish(&mut node, 1, group, 10, &vec![0; 1 << 20]);
        settle(&mut node, &store);
    }
    let subscription = meta.subscriptions["default/s"].id;
    let cursors = vec![CursorUpdate { subscription, seek: Some(25), ..Default::default() }];
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
    settle(&mut node, &store);
    let refused = Reply::Refused(Refusal::Unacknowledged { offset: 25 });
    for (offset, reply) in [(26, refused), (25, Reply::Done), (3, Reply::Done)] {
        node.delete_records(Ticket(2), group, offset);
        assert_eq!(settle(&mut node, &store), [(Ticket(2), reply)]);
    }
    pass_time(&mut node, &store, 1_050, 11_000);
    let mut node = open_again(1, &store);
    settle(&mut node, &store);
    let log = node.group(group).unwrap().log();
    assert_eq!((log.tail().start_offset(), log.oldest().unwrap().next_offset), (25, 20));
}

#[test]
fn an_adopted_group_keeps_its_offsets_and_holds_records_only_on_request() {
    use weir_core::machine::coordinator::records::Offset;
    use weir_core::machine::coordinator::requests::{Caller, GroupRequest};
    for holds_retention in [false, true] {
        let meta = formed(1, TopicSpec { retention_ms: 1_000, ..Default::default() });
        let mut meta = MetadataState { feature_level: LEVEL_MAX.stored(), ..meta };
        let group = Some(AdoptedGroup { id: "g".into(), holds_retention });
        let spec = SubscriptionSpec { topic: "default/t".into(), group, ..Default::default() };
        let change = ApplySubscription { name: "default/s".into(), spec, ..Default::default() };
        meta.apply(&CommandKind::ApplySubscription(change).into()).unwrap();
        let create = meta.place_coordinators(1).unwrap();
        meta.apply(&CommandKind::CreateCoordinators(create).into()).unwrap();
        let mut limits = Limits::default();
        limits.groups.retention_ms = 1_000;
        let (mut node, store, partition) = start(1, &meta, limits);
        pass_time(&mut node, &store, 50, 1_000);
        publish(&mut node, 1, partition, 10, b"value");
        let (names, shard) = (["default/g", "default/s"], meta.coordinators().next().unwrap());
        for name in names {
            let offset = Offset { topic: meta.topics["default/t"].id, ..Default::default() };
            let caller = Caller { generation: -1, ..Default::default() };
            node.coordinate(Ticket(2), shard, name, GroupRequest::Commit(caller, vec![offset]));
        }
        let kept = |node: &Node| {
            let state = node.group(shard).unwrap().machine().coordinator().unwrap();
            names.map(|name| state.group(name).is_some_and(|group| !group.offsets.is_empty()))
        };
        settle(&mut node, &store);
        assert_eq!(kept(&node), [true, true]);
        pass_time(&mut node, &store, 1_050, 70_000);
        assert_eq!(kept(&node), [true, false]);
        let start_offset = node.group(partition).unwrap().log().tail().start_offset();
        assert_eq!(start_offset, if holds_retention { 0 } else { 10 });
    }
}

#[test]
fn an_ack_waits_for_the_sync_unless_the_topic_gives_it_up() {
    for quorum_memory in [false, true] {
        let (mut node, store, group) = alone(quorum_memory);
        publish(&mut node, 1, group, 1, b"value");
        let effects = node.take_effects();
        let round = effects.round.unwrap();
        assert_eq!((effects.replies, round.sync), (vec![], !quorum_memory));
        store.write(&round.ops).unwrap();
        node.written(round.id);
        let written = node.take_effects().replies;
        assert_eq!(written.len(), usize::from(quorum_memory), "written, not synced");
        store.sync().unwrap();
        node.synced(round.id);
        let synced = node.take_effects().replies;
        assert_eq!(synced.len(), usize::from(!quorum_memory));
        let answer = [written, synced].concat();
        assert_eq!(answer, [(Ticket(1), Reply::Published { base_offset: 0, append_time_ms: 1 })]);
    }
}

#[test]
fn a_disk_that_does_not_answer_is_reported() {
    let (mut node, store, group) = alone(false);
    let at = |mono_ms| Now { mono_ms, log_ms: mono_ms };
    for step in 0..40 {
        node.tick(at(100 + step * 50));
        publish(&mut node, step + 1, group, 1, b"value");
        settle(&mut node, &store);
        assert!(node.stalled_for_ms() < 300, "{} ms", node.stalled_for_ms());
    }
    publish(&mut node, 99, group, 1, b"value");
    let mut late = Vec::new();
    for step in 0..200 {
        late.extend(node.take_effects().round);
        node.tick(at(3_000 + step * 50));
    }
    assert!(node.stalled_for_ms() > 5_000, "the disk has not answered for ten seconds");
    for round in late {
        store.write(&round.ops).unwrap();
        node.synced(round.id);
    }
    settle(&mut node, &store);
    node.tick(at(13_050));
    node.tick(at(13_300));
    settle(&mut node, &store);
    assert!(node.stalled_for_ms() < 300, "{} ms", node.stalled_for_ms());
}

#[test]
fn every_publish_is_answered_once_by_its_own_commit() {
    let (mut node, store, group) = alone(false);
    for at in 0..20 {
        publish(&mut node, at + 1, group, 3, b"value");
        let published = Reply::Published { base_offset: at * 3, append_time_ms: 1 };
        assert_eq!(settle(&mut node, &store), vec![(Ticket(at + 1), published)]);
    }
}

/// Producer ids are allocated by small commands, of which a checkpoint after 16 MiB of log would
/// let a restart repeat hundreds of thousands.
#[test]
fn a_restart_repeats_a_limited_number_of_metadata_commands() {
    let (mut node, store, _) = alone(false);
    for _ in 0..110 {
        for _ in 0..100 {
            node.command(Ticket(1), &CommandKind::AllocateProducers(1).into());
        }
        settle(&mut node, &store);
    }
    let node = open_again(1, &store);
    assert!((10_000..11_000).contains(&node.group(METADATA_GROUP).unwrap().applied()));
}

#[test]
fn a_running_leader_keeps_leadership_when_one_connection_to_it_breaks() {
    let mut world = World::new(11, 3, 3);
    world.run(3_000, Faults::None);
    let before = world.leaders();
    assert_eq!(before.len(), 3);
    let leader = before[0].2;
    let follower = before.iter().map(|(at, ..)| *at).find(|at| *at != leader).unwrap();
    for _ in 0..20 {
        world.lose_contact(follower, leader);
        world.run(200, Faults::None);
    }
    assert_eq!(world.leaders(), before);
}

#[test]
fn a_leader_whose_process_ended_is_replaced_before_an_election_timeout() {
    let mut took = Vec::new();
    for seed in 0..40 {
        let mut world = World::new(seed, 3, 3);
        world.run(3_000, Faults::None);
        let (_, term, leader) = world.leaders()[0];
        world.crash(leader);
        (1..=3).for_each(|id| world.lose_contact(weir_core::ids::BrokerId(id), leader));
        let mut waited = 0;
        while !world.leaders().iter().any(|(at, t, l)| at == l && *t > term) {
            world.run(10, Faults::None);
            waited += 10;
            assert!(waited < 2_000, "seed {seed}: nobody took over");
        }
        took.push(waited);
    }
    took.sort_unstable();
    assert!(took[20] < 400, "median {} ms", took[20]);
}

#[test]
fn a_damaged_replica_is_taken_out_only_where_the_others_have_everything_and_is_then_rebuilt() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(3_000, Faults::None);
        let (_, _, leader) = world.leaders()[0];
        let other = BrokerId(1 + leader.0 % 3);
        let before = world.replica(leader);
        // one of three is down: the leader and one follower have the only copies
        world.crash(other);
        world.run(800, Faults::None);
        if world.leaders()[0].2 == leader && world.replica(other).is_none() {
            world.find_damage(leader);
            assert_eq!(world.replica(leader), before, "seed {seed}: it may hold the last copy");
        }
        world.settle();
        let (_, _, leader) = world.leaders()[0];
        let before = world.replica(leader);
        // The leader may not know yet which followers are active. The next read reports it again.
        for _ in 0..10 {
            world.find_damage(leader);
            if world.replica(leader).is_none() {
                break;
            }
            world.run(20, Faults::None);
        }
        assert_eq!(world.replica(leader), None, "seed {seed}: it still takes part");
        let acked = world.history.acknowledged();
        world.run(20_000, Faults::None);
        let after = world.replica(leader);
        assert!(after > before, "seed {seed}: rebuilt under a new id: {before:?} {after:?}");
        assert!(world.history.acknowledged() > acked);
        world.check();
    }
}

/// Found by a seed: a replica of the metadata was replaced because of damage, but could be read at
/// the next start, and was not removed.
#[test]
fn a_replaced_replica_of_the_metadata_is_removed_even_if_it_is_readable() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 3);
        world.run(2_000, Faults::None);
        for broker in world.brokers() {
            let before = world.metadata_replica(broker);
            world.replace_metadata_replica(broker);
            world.run(10_000, Faults::None);
            let after = world.metadata_replica(broker);
            assert!(after > before, "seed {seed}: {broker} has {after:?}, and had {before:?}");
            world.settle();
        }
        world.check();
    }
}

/// Found by a seed: Raft waits without a limit for the answer to a checkpoint, even if it is lost.
#[test]
fn a_checkpoint_whose_answer_is_lost_is_sent_again() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 3);
        world.run(2_000, Faults::None);
        world.lose_volume(BrokerId(3));
        while world.brokers().len() < 3 {
            world.run(10, Faults::None);
        }
        let new = *world.brokers().last().unwrap();
        world.lose_acks_of(new);
        world.run(1_000, Faults::None);
        world.settle();
        world.check();
    }
}

/// Found by a reviewer: records that were published to a new partition before the subscription had
/// its cursor there were skipped.
#[test]
fn a_subscription_misses_nothing_of_a_partition_that_is_added_later() {
    let (mut node, store, first) = alone(false);
    let ask = |node: &mut Node, kind: CommandKind| {
        node.command(Ticket(7), &kind.into());
        settle(node, &store);
    };
    publish(&mut node, 8, first, 3, b"value");
    let spec = SubscriptionSpec { topic: "default/t".into(), ..Default::default() };
    ask(
        &mut node,
        CommandKind::ApplySubscription(ApplySubscription {
            name: "default/s".into(),
            spec,
            ..Default::default()
        }),
    );
    let spec = TopicSpec { partitions: 2, replicas: 1, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1] }];
    let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
    ask(&mut node, CommandKind::ApplyTopic(topic));
    let second = node.metadata().group_of("default/t", 1).unwrap();
    publish(&mut node, 8, second, 3, b"value");
    settle(&mut node, &store);
    for at in 1..40 {
        node.tick(Now { mono_ms: at * 50, log_ms: at * 50 });
        settle(&mut node, &store);
    }
    let subscription = node.metadata().subscriptions["default/s"].id;
    let position = |group| {
        let state = node.group(group)?.machine().partition()?;
        state.cursors.get(subscription).map(|c| c.position())
    };
    assert_eq!(
        (position(first), position(second)),
        (Some(3), Some(0)),
        "latest, and nothing missed"
    );
}

#[test]
fn a_leader_cut_from_its_followers_steps_down_and_acknowledges_nothing() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(3_000, Faults::None);
        let (term, old) = world.claims()[0];
        for other in world.brokers().into_iter().filter(|b| *b != old) {
            world.cut(old, other);
            world.cut(other, old);
        }
        // two election timeouts: the leader checks once in each that it has a quorum
        world.run(1_700, Faults::None);
        let claims = world.claims();
        assert!(claims.iter().all(|(_, b)| *b != old), "seed {seed}: it still leads: {claims:?}");
        assert!(claims.iter().any(|(t, _)| *t > term), "seed {seed}: nobody took over");
        let before = world.history.acknowledged();
        world.run(2_000, Faults::None);
        assert!(world.history.acknowledged() > before, "seed {seed}: nothing is acknowledged");
        world.settle();
        world.check();
    }
}

#[test]
fn a_one_way_cut_does_not_let_terms_run_away() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(3_000, Faults::None);
        let (term, leader) = world.claims()[0];
        let other = world.brokers().into_iter().find(|b| *b != leader).unwrap();
        // Messages are lost only from the leader, or only to the leader.
        if seed % 2 == 0 {
            world.cut(leader, other)
        } else {
            world.cut(other, leader)
        }
        world.run(20_000, Faults::None);
        let newest = world.claims().into_iter().max().expect("somebody leads").0;
        assert!(newest <= term + 2, "seed {seed}: from term {term} to {newest}");
        world.settle();
        world.check();
    }
}

#[test]
fn over_a_bridge_one_leads_in_a_term_and_one_side_commits() {
    for seed in 0..20 {
        let mut world = World::new(seed, 5, 5);
        world.run(3_000, Faults::None);
        world.bridge();
        let mut leaders = std::collections::BTreeMap::new();
        let before = world.history.acknowledged();
        for _ in 0..1_000 {
            world.run(10, Faults::None);
            for (term, leader) in world.claims() {
                assert_eq!(
                    *leaders.entry(term).or_insert(leader),
                    leader,
                    "seed {seed}: two lead in term {term}"
                );
            }
        }
        assert!(world.history.acknowledged() > before, "seed {seed}: nobody commits");
        world.settle();
        world.check();
    }
}

/// A drain competes with a new topic that has a replica on every broker. The first one that is
/// applied excludes the other.
#[test]
fn of_a_drain_and_a_topic_that_needs_the_broker_one_is_refused() {
    for seed in 0..10 {
        for drain_first in [true, false] {
            let mut world = World::new(seed, 5, 3);
            world.run(3_000, Faults::None);
            if drain_first {
                world.drain(BrokerId(5));
            }
            world.make_topic("default/new", 1);
            if !drain_first {
                world.drain(BrokerId(5));
            }
            world.run(5_000, Faults::None);
            world.settle();
            world.check();
            assert_eq!(world.is_led("default/new"), !drain_first, "seed {seed}");
            assert_eq!(world.brokers().contains(&BrokerId(5)), !drain_first, "seed {seed}");
            assert_eq!(world.faults.contains_key("refused drain"), !drain_first, "seed {seed}");
        }
    }
}

/// The administrator's decision about a broker survives the loss of its disk.
#[test]
fn a_broker_that_loses_its_disk_while_it_is_drained_gets_no_replicas_again() {
    for seed in 0..10 {
        let mut world = World::new(seed, 6, 3);
        world.run(3_000, Faults::None);
        let holding = |world: &World| {
            let brokers = world.brokers().into_iter();
            brokers.filter(|b| world.replica(*b).is_some()).collect::<Vec<BrokerId>>()
        };
        let before = holding(&world);
        let drained = before[0];
        world.drain(drained);
        let mut waited = 0;
        let takes_over = loop {
            if let Some(new) = holding(&world).into_iter().find(|b| !before.contains(b)) {
                break new;
            }
            world.run(1, Faults::None);
            waited += 1;
            assert!(waited < 10_000, "seed {seed}: nothing is moved");
        };
        // the drain cannot end before the disk is replaced
        world.stop(takes_over, 1 << 40);
        world.lose_volume(drained);
        while world.brokers().len() < 6 {
            world.run(10, Faults::None);
        }
        let new = *world.brokers().last().unwrap();
        world.start_again(takes_over);
        world.run(10_000, Faults::None);
        assert_eq!(world.metadata_replica(new), None, "seed {seed}: it is active");
        let after = holding(&world);
        assert!(after.len() == 3 && after.contains(&takes_over), "seed {seed}: {after:?}");
        world.check();
    }
}

/// Creates three brokers with an idle partition that is quiescent at all of them; also returns its
/// leader.
fn asleep(seed: u64) -> (World, BrokerId) {
    let mut world = World::new(seed, 3, 3);
    world.run(7_000, Faults::None); // until the preferred replica leads
    world.lull(1 << 40);
    for _ in 0..100 {
        world.run(100, Faults::None);
        if world.sleepers().len() == 3 {
            let leader = world.claims()[0].1;
            return (world, leader);
        }
    }
    panic!("seed {seed}: the partition does not become quiescent");
}

/// Runs until another broker leads in a newer term; returns the duration in ms.
fn until_replaced(world: &mut World, (term, leader): (u64, BrokerId), what: &str) -> u64 {
    for step in 0..500 {
        if world.claims().iter().any(|(t, b)| *t > term && *b != leader) {
            return step * 10;
        }
        world.run(10, Faults::None);
    }
    panic!(
        "{what}: nobody took over: {:?} {:?} {:?}",
        world.claims(),
        world.leaders(),
        world.sleepers()
    );
}

#[test]
fn an_idle_partition_sends_nothing_and_accepts_the_next_message_at_once() {
    for seed in 0..10 {
        let (mut world, _) = asleep(seed);
        for _ in 0..600 {
            world.run(10, Faults::None);
            assert_eq!((world.messages(), world.sleepers().len()), (0, 3), "seed {seed}");
        }
        let before = world.history.acknowledged();
        world.lull(0);
        world.run(300, Faults::None);
        assert!(world.history.acknowledged() > before, "seed {seed}");
        world.settle();
        world.check();
    }
}

#[test]
fn a_leader_lost_while_its_partition_is_quiescent_is_replaced_as_soon_as_any() {
    for seed in 0..30 {
        let (mut world, leader) = asleep(seed);
        let before = world.claims()[0];
        match seed % 3 {
            0 => world.stop(leader, 1 << 40),
            1 => {
                for other in (1..=3).map(BrokerId).filter(|b| *b != leader) {
                    world.cut(leader, other);
                    world.cut(other, leader);
                }
            }
            _ => world.find_damage(leader),
        }
        let took = until_replaced(&mut world, before, &format!("seed {seed}"));
        assert!(took < 2_500, "seed {seed}: {took} ms");
        world.settle();
        world.check();
    }
}

/// Found with a thousand busy partitions: followers woke because the leader's broker was suspended
/// for a moment. They then waited for heartbeats, which the leader of a quiescent group does not
/// send, and replaced it.
#[test]
fn a_leader_of_a_quiescent_partition_keeps_leadership_when_its_broker_pauses() {
    for seed in 0..200 {
        let (mut world, leader) = asleep(seed);
        let before = world.claims();
        world.pause(leader, 210 + 3 * (seed % 20)); // shorter than an election timeout
        world.run(6_000, Faults::None);
        assert_eq!((world.claims(), world.sleepers().len()), (before, 3), "seed {seed}");
    }
}

/// Found with a thousand partitions that receive a batch from time to time.
#[test]
fn a_partition_that_is_quiescent_between_two_messages_keeps_its_leader() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None);
        let before = world.claims();
        for round in 0..60 {
            world.lull(300 + 37 * ((seed + round) % 11));
            let who = BrokerId(1 + (seed + round) % 3);
            world.pause(who, 13 * (round % 16));
            world.run(700, Faults::None);
            assert_eq!(world.claims(), before, "seed {seed} round {round}");
        }
        world.settle();
        world.check();
    }
}

#[test]
fn a_follower_that_misses_the_announcement_delays_quiescence_only_for_a_while() {
    for seed in 0..10 {
        let (mut world, leader) = asleep(seed);
        let other = BrokerId(1 + leader.0 % 3);
        // The others cannot become quiescent while it is cut off.
        world.cut(leader, other);
        world.run(2_000, Faults::None);
        assert!(!world.sleepers().contains(&other), "seed {seed}");
        world.heal();
        world.lull(1 << 40);
        world.run(8_000, Faults::None);
        assert_eq!(world.sleepers().len(), 3, "seed {seed}");
    }
}

#[test]
fn leadership_moves_to_a_broker_with_disk_space_also_at_a_planned_stop() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None);
        let (_, leader) = world.claims()[0];
        let [full, with_space] = [1, 2].map(|step| BrokerId(1 + (leader.0 - 1 + step) % 3));
        world.lack_room(full);
        world.run(200, Faults::None);
        if seed % 2 == 0 {
            world.lack_room(leader);
        } else {
            assert!(world.resign(leader) > 0, "seed {seed}: others could lead what it leads");
        }
        world.run(1_500, Faults::None);
        assert_eq!(
            world.claims().into_iter().max().map(|(_, b)| b),
            Some(with_space),
            "seed {seed}: {full} is full"
        );
    }
}

#[test]
fn uncommitted_proposals_are_bounded() {
    let (mut node, store, group, _) = third(false);
    let (mut alone, alone_store, alone_group) = alone(false);
    let batch = vec![0; 1 << 20];
    for at in 0..80 {
        publish(&mut node, at, group, 1, &batch);
        publish(&mut alone, at, alone_group, 1, &batch);
    }
    // A follower refuses all batches; a leader accepts 64 MiB that are not written.
    assert!(
        settle(&mut node, &store).iter().all(|(_, r)| *r == Reply::Refused(Refusal::NotLeader))
    );
    let replies = alone.take_effects().replies;
    let refused = replies.iter().filter(|(_, r)| *r == Reply::Refused(Refusal::Overloaded)).count();
    assert!((10..20).contains(&refused), "{refused} of 80 MiB were refused");
    drop(alone_store);
}

#[test]
fn no_more_is_accepted_than_the_disk_had_space_for_when_it_was_measured() {
    let (mut node, store, group) = alone(false);
    let mut ticket = 0;
    // publishes batches of 1 MiB
    let mut offer = |node: &mut Node, count: u64| {
        (0..count).for_each(|at| publish(node, ticket + at, group, 1, &vec![0; 1 << 20]));
        ticket += count;
    };
    let accepted = |replies: Vec<(Ticket, Reply)>| {
        let refused =
            replies.iter().filter(|(_, r)| *r == Reply::Refused(Refusal::DiskFull)).count();
        replies.len() - refused
    };
    let room = (10 << 20) + (512 << 10);
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    offer(&mut node, 20);
    assert_eq!(accepted(settle(&mut node, &store)), 10);
    offer(&mut node, 1);
    assert_eq!(accepted(settle(&mut node, &store)), 0, "it was not measured again");
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    offer(&mut node, 6);
    // Measured before these are written: they count against the measured space,
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    offer(&mut node, 10);
    assert_eq!(accepted(settle(&mut node, &store)), 10);
    // also while they are in a round,
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    offer(&mut node, 6);
    let round = node.take_effects().round.unwrap();
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    offer(&mut node, 10);
    store.write(&round.ops).unwrap();
    node.synced(round.id);
    assert_eq!(accepted(settle(&mut node, &store)), 10);
    // and after they were written, if the measurement is older.
    node.set_disk(DiskSpace::Available, room, node.stored_bytes());
    let stored_before = node.stored_bytes();
    offer(&mut node, 6);
    assert_eq!(accepted(settle(&mut node, &store)), 6);
    node.set_disk(DiskSpace::Available, room, stored_before);
    offer(&mut node, 10);
    assert_eq!(accepted(settle(&mut node, &store)), 4);
}

#[test]
fn acknowledgements_are_refused_once_they_have_used_up_the_reserve() {
    let (mut node, store, group) = alone(false);
    for (disk, reply) in [
        (DiskSpace::Full, Reply::Done),
        (DiskSpace::Spent, Reply::Refused(Refusal::Overloaded)),
        (DiskSpace::Full, Reply::Done),
    ] {
        node.set_disk(disk, 0, node.stored_bytes());
        node.control(Ticket(1), group, &Control::default());
        assert_eq!(settle(&mut node, &store), [(Ticket(1), reply)], "{disk:?}");
    }
}

#[test]
fn retention_by_time_continues_when_nothing_is_published() {
    let meta = formed(1, TopicSpec { retention_ms: 60_000, ..Default::default() });
    let (mut node, store, group) = start(1, &meta, Limits::default());
    let at = |node: &mut Node, seconds: u64| {
        node.tick(Now { mono_ms: seconds * 1_000, log_ms: seconds * 1_000 });
        settle(node, &store);
    };
    at(&mut node, 1);
    publish(&mut node, 1, group, 7, b"value");
    (1..60).for_each(|s| at(&mut node, s));
    let start = |node: &Node| node.group(group).unwrap().log().tail().start_offset();
    assert_eq!(start(&node), 0, "it is younger than a minute");
    (60..200).for_each(|s| at(&mut node, s));
    assert_eq!(start(&node), 7, "it is older");
    assert_eq!(node.led_with_others(), 0, "no other replica could lead");
}

#[test]
fn retention_cuts_a_log_of_far_more_checkpoints_than_are_kept() {
    // Each second has a batch of about 1,100 bytes and a checkpoint.
    let by_time = TopicSpec { retention_ms: 1_000_000, ..Default::default() };
    let by_size = TopicSpec { retention_bytes: 1_100_000, ..Default::default() };
    for spec in [by_time, by_size] {
        let limits = Limits { checkpoint_bytes: 1_000, ..Limits::default() };
        let (mut node, store, group) = start(1, &formed(1, spec), limits);
        for second in 1..3_000 {
            node.tick(Now { mono_ms: second * 1_000, log_ms: second * 1_000 });
            settle(&mut node, &store);
            publish(&mut node, second, group, 1, &[0; 1_020]);
            let kept = second - node.group(group).unwrap().log().tail().start_offset();
            assert!((second.min(950)..1_250).contains(&kept), "{kept} batches of {second}");
        }
    }
}

/// The third of three brokers; also returns the ids of the partition's replicas.
fn third(quorum_memory: bool) -> (Node, Arc<MemStore>, RaftGroupId, Vec<u64>) {
    let meta = formed(3, TopicSpec { quorum_memory, ..Default::default() });
    let (node, store, group) = start(3, &meta, Limits::default());
    let replicas = meta.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
    (node, store, group, replicas)
}

/// Sends a message of another replica to the third; returns the replies that follow.
fn send_to_third(
    node: &mut Node,
    store: &MemStore,
    group: RaftGroupId,
    ids: &[u64],
    from: usize,
    kind: MessageType,
    fill: &dyn Fn(&mut Message),
) -> Vec<(Ticket, Reply)> {
    let mut message = Message { from: ids[from], to: ids[2], ..Default::default() };
    message.set_msg_type(kind);
    fill(&mut message);
    node.peer(BrokerId(from as u64 + 1), PeerMessage::Raft(Envelope { group, message }));
    settle(node, store)
}

/// Lets the third replica become leader with the vote of the second, while the first is silent.
fn elect_third(node: &mut Node, store: &MemStore, group: RaftGroupId, ids: &[u64]) {
    for at in 1..60 {
        node.tick(Now { mono_ms: at * 50, log_ms: at * 50 });
        settle(node, store);
    }
    for vote in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        send_to_third(node, store, group, ids, 1, vote, &|m| m.term = 3);
    }
    assert!(node.group(group).unwrap().is_leader());
}

/// Found by a seed: raft-rs panics if a leader that has applied its own removal receives an
/// acknowledgement.
#[test]
fn a_leader_elected_while_it_is_removed_steps_down() {
    let (mut node, store, group, ids) = third(false);
    let send = |node: &mut Node, from, kind, fill: &dyn Fn(&mut Message)| {
        send_to_third(node, &store, group, &ids, from, kind, fill)
    };
    // The first replica leads, and its last entry removes the third.
    send(&mut node, 0, MessageType::MsgAppend, &|m| {
        let data = vec![0x12, 4, 0x08, 1, 0x10, ids[2] as u8].into();
        let removal = Entry {
            index: 2,
            term: 2,
            entry_type: EntryType::EntryConfChangeV2,
            data,
            ..Default::default()
        };
        (m.term, m.index, m.log_term, m.commit) = (2, 1, 1, 1);
        m.entries = vec![removal].into();
    });
    elect_third(&mut node, &store, group, &ids);
    publish(&mut node, 1, group, 1, b"value");
    let mut replies = settle(&mut node, &store);
    // The removal is acknowledged, and then the entries after it.
    for (from, index) in [(1, 3), (1, 4), (0, 4)] {
        send(&mut node, from, MessageType::MsgAppendResponse, &|m| (m.term, m.index) = (3, index));
    }
    replies.extend(settle(&mut node, &store));
    assert!(!node.group(group).unwrap().is_leader());
    assert!(!replies.iter().any(|(_, r)| matches!(r, Reply::Published { .. })), "{replies:?}");
}

/// A search by time is a binary search, so append times must never decrease.
#[test]
fn a_new_leader_gives_no_append_time_before_that_of_an_unapplied_entry() {
    let (mut node, store, group, ids) = third(false);
    let send = |node: &mut Node, from, kind, fill: &dyn Fn(&mut Message)| {
        send_to_third(node, &store, group, &ids, from, kind, fill)
    };
    // the first replica's clock was ahead
    let context =
        EntryContext { kind: EntryKind::Batch, base_offset: 0, count: 1, append_time_ms: 60_000 };
    let data = Bytes::from(synthetic(1, None, b"value"));
    send(&mut node, 0, MessageType::MsgAppend, &|m| {
        let (data, context) = (data.clone(), context.encode());
        (m.term, m.index, m.log_term, m.commit) = (2, 1, 1, 1);
        m.entries = vec![Entry { index: 2, term: 2, data, context, ..Default::default() }].into();
    });
    elect_third(&mut node, &store, group, &ids);
    publish(&mut node, 1, group, 1, b"value");
    settle(&mut node, &store);
    let replies =
        send(&mut node, 1, MessageType::MsgAppendResponse, &|m| (m.term, m.index) = (3, 4));
    assert_eq!(replies, [(Ticket(1), Reply::Published { base_offset: 1, append_time_ms: 60_000 })]);
}

#[test]
fn a_replica_that_lost_acknowledged_entries_is_quarantined() {
    let (mut node, store, group, ids) = third(false);
    let mut heartbeat = |term, commit| {
        let mut message = Message { from: ids[0], to: ids[2], term, commit, ..Default::default() };
        message.set_msg_type(MessageType::MsgHeartbeat);
        node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message }));
        settle(&mut node, &store);
        (node.group(group).is_some(), node.damaged().contains_key(&group))
    };
    assert_eq!(heartbeat(3, 1), (true, false));
    assert_eq!(heartbeat(2, 9), (true, false), "a leader of an earlier term proves nothing");
    assert_eq!(heartbeat(3, 9), (false, true), "entries that it acknowledged are missing");
}

fn open_again(broker: u64, store: &Arc<MemStore>) -> Node {
    let now = Now { mono_ms: 100_000, log_ms: 100_000 };
    Node::open(BrokerId(broker), store.clone(), Limits::default(), 1, now).unwrap()
}

#[test]
fn a_replica_that_cannot_be_read_at_one_start_has_all_its_data_at_the_next() {
    for error in [
        StoreError::Io("Input/output error".into()),
        StoreError::Damaged { group: RaftGroupId(0), index: 2, what: "a file is missing".into() },
        StoreError::Corrupt("block checksum mismatch".into()),
    ] {
        let (mut node, store, group) = alone(false);
        publish(&mut node, 1, group, 3, b"value");
        settle(&mut node, &store);
        store.fail_reads(Some(error.clone()));
        let mut node = open_again(1, &store);
        assert!(node.group(group).is_none() && node.damaged().contains_key(&group));
        let effects = node.take_effects();
        effects.round.iter().for_each(|round| store.write(&round.ops).unwrap());
        let damage = effects.damage;
        assert!(
            damage.contains(&Damage::NotOpened(error)),
            "it must not be reported as quarantined: {damage:?}"
        );
        for at in 0..200 {
            // Nothing that the broker writes meanwhile may exclude the replica.
            node.tick(Now { mono_ms: 100_000 + at * 50, log_ms: 100_000 + at * 50 });
            settle(&mut node, &store);
        }
        store.fail_reads(None);
        let mut node = open_again(1, &store);
        settle(&mut node, &store);
        let replica = node.group(group).expect("it takes part again");
        assert!(replica.is_leader());
        publish(&mut node, 2, group, 1, b"value");
        let replies = settle(&mut node, &store);
        assert!(
            matches!(replies[..], [(_, Reply::Published { base_offset: 3, .. })]),
            "{replies:?}"
        );
    }
}

/// The successor of an only replica would start without data.
#[test]
fn nothing_replaces_the_only_replica_of_a_partition() {
    let (mut node, store, group) = alone(false);
    let replica = node.group(group).unwrap().replica();
    let damaged = DamagedReplica { group, replica };
    node.peer(BrokerId(2), PeerMessage::DamagedReplicas(vec![damaged]));
    for at in 0..20 {
        node.tick(Now { mono_ms: 2_000 + at * 50, log_ms: 2_000 });
        settle(&mut node, &store);
    }
    let wanted = node.metadata().assignment(group).unwrap().replica_on(BrokerId(1)).unwrap().id;
    assert_eq!(wanted, replica.0);
}

#[test]
fn a_replica_is_kept_until_the_partitions_leader_calls_its_successor() {
    let (mut node, store, group, ids) = third(false);
    settle(&mut node, &store);
    // The cluster has decided to replace it while it could not be read. Now it is open again.
    let mut meta = (**node.metadata()).clone();
    let change = Reassign {
        group: group.0,
        expected_epoch: meta.assignment(group).unwrap().epoch,
        brokers: vec![1, 2, 3],
        replaced: ids[2],
        ..Default::default()
    };
    meta.apply(&CommandKind::Reassign(change).into()).unwrap();
    let successor = meta.assignment(group).unwrap().replica_on(BrokerId(3)).unwrap().id;
    assert!(successor > ids[2]);
    let (_, formed_with, _) = start(1, &meta, Limits::default());
    let stored =
        formed_with.load().unwrap().into_iter().find(|g| g.group == METADATA_GROUP).unwrap();
    let state = stored.checkpoints[0].state.clone();
    let checkpoint =
        Checkpoint { index: 5, term: 2, voters: vec![1, 2, 3], state, ..Default::default() };
    let mut message = Message { from: 1, to: 3, term: 2, ..Default::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    message.set_snapshot(to_snapshot(&checkpoint));
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group: METADATA_GROUP, message }));
    settle(&mut node, &store);
    assert_eq!(
        node.metadata().assignment(group).unwrap().replica_on(BrokerId(3)).unwrap().id,
        successor
    );
    assert_eq!(
        node.group(group).map(Replica::replica),
        Some(ReplicaId(ids[2])),
        "it may hold the last copy"
    );
    let mut heartbeat = Message { from: ids[0], to: successor, term: 2, ..Default::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message: heartbeat }));
    settle(&mut node, &store);
    assert_eq!(node.group(group).map(Replica::replica), Some(ReplicaId(successor)));
}

/// Found with ten thousand partitions: if both arrived in one frame, the follower stayed awake,
/// started an election, and woke the others.
#[test]
fn a_heartbeat_and_the_announcement_of_quiescence_may_arrive_in_one_frame() {
    let (mut node, store, group, ids) = third(false);
    let mut heartbeat =
        Message { from: ids[0], to: ids[2], term: 2, commit: 1, ..Default::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    for _ in 0..2 {
        node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message: heartbeat.clone() }));
        settle(&mut node, &store); // its term is on disk
    }
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message: heartbeat }));
    node.peer(BrokerId(1), PeerMessage::Asleep(vec![Asleep { group, term: 2, index: 1 }]));
    assert!(node.group(group).unwrap().is_asleep());
    let answers = node.take_effects().messages;
    assert_eq!(answers[0].1.message.msg_type, MessageType::MsgHeartbeatResponse);
    assert!(node.group(group).unwrap().is_asleep());
}

/// The first of three brokers, which leads the partition.
struct First {
    node: Node,
    store: Arc<MemStore>,
    group: RaftGroupId,
    term: u64,
    ids: Vec<u64>,
    alarms: Vec<Alarm>,
}

impl First {
    /// It was elected, and its first entry is not acknowledged yet.
    fn elected(limits: Limits) -> Self {
        let meta = formed(3, TopicSpec::default());
        let (node, store, group) = start(1, &meta, limits);
        let ids = meta.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
        // The preferred replica starts an election as soon as it is created.
        let term = node.group(group).unwrap().term() + 1;
        let mut first = Self { node, store, group, term, ids, alarms: Vec::new() };
        first.react_to(1, MessageType::MsgRequestPreVoteResponse, 0);
        first.react_to(1, MessageType::MsgRequestVoteResponse, 0);
        assert!(first.replica().is_leader());
        first
    }

    fn leading(limits: Limits) -> Self {
        let mut first = Self::elected(limits);
        let index = first.replica().last_index();
        [1, 2]
            .into_iter()
            .for_each(|from| _ = first.react_to(from, MessageType::MsgAppendResponse, index));
        first
    }

    fn alarms(&mut self) -> Vec<Alarm> {
        std::mem::take(&mut self.alarms)
    }

    fn replica(&self) -> &Replica {
        self.node.group(self.group).unwrap()
    }

    /// Receives a message of another replica.
    fn receive(&mut self, from: usize, kind: MessageType, index: u64) {
        let mut message = Message {
            from: self.ids[from],
            to: self.ids[0],
            term: self.term,
            index,
            ..Default::default()
        };
        message.set_msg_type(kind);
        let envelope = Envelope { group: self.group, message };
        self.node.peer(BrokerId(from as u64 + 1), PeerMessage::Raft(envelope));
    }

    /// Receives a message of another replica; returns the replies and messages that follow.
    fn react_to(
        &mut self,
        from: usize,
        kind: MessageType,
        index: u64,
    ) -> (Vec<(Ticket, Reply)>, Vec<Message>) {
        self.receive(from, kind, index);
        let (replies, sent, alarms) = settle_all(&mut self.node, &self.store);
        self.alarms.extend(alarms);
        (replies, sent)
    }
}

/// Separate messages about commits would double the number of messages.
#[test]
fn a_publish_is_one_message_to_each_follower_and_the_next_one_contains_its_commit() {
    let mut first = First::leading(Limits::default());
    let begun = first.replica().last_index();
    let mut publish_next = |ticket| {
        publish(&mut first.node, ticket, first.group, 1, b"value");
        let sent = settle_with_messages(&mut first.node, &first.store).1;
        let index = first.replica().last_index();
        let (replies, after) = first.react_to(1, MessageType::MsgAppendResponse, index);
        assert!(matches!(replies[..], [(_, Reply::Published { .. })]), "{replies:?}");
        let (_, after_both) = first.react_to(2, MessageType::MsgAppendResponse, index);
        assert_eq!([after, after_both], [vec![], vec![]]);
        sent.into_iter().map(|m| (m.msg_type, m.entries.len(), m.commit)).collect::<Vec<_>>()
    };
    let append = |commit| (MessageType::MsgAppend, 1, commit);
    assert_eq!(publish_next(1), [append(begun); 2]);
    assert_eq!(publish_next(2), [append(begun + 1); 2]);
    first.node.tick(Now { mono_ms: 101, log_ms: 101 });
    let beats = settle_with_messages(&mut first.node, &first.store).1.into_iter();
    let beats =
        beats.filter(|m| m.msg_type == MessageType::MsgHeartbeat && first.ids.contains(&m.to));
    assert_eq!(beats.map(|m| m.commit).collect::<Vec<_>>(), [begun + 2; 2]);
}

/// Before that, it could report an end of the log to readers that is below acknowledged records.
/// Batches that it accepts meanwhile are acknowledged later.
#[test]
fn a_new_leader_serves_once_its_first_entry_is_committed() {
    let mut first = First::elected(Limits::default());
    let index = first.replica().last_index();
    publish(&mut first.node, 1, first.group, 1, b"value");
    assert_eq!(settle(&mut first.node, &first.store), []);
    assert!(!first.replica().serves());
    assert_eq!(first.react_to(1, MessageType::MsgAppendResponse, index).0, []);
    assert!(first.replica().serves());
    let replies = first.react_to(1, MessageType::MsgAppendResponse, index + 1).0;
    assert!(
        matches!(replies[..], [(Ticket(1), Reply::Published { base_offset: 0, .. })]),
        "{replies:?}"
    );
    first.term += 1;
    first.react_to(1, MessageType::MsgHeartbeat, 0); // another leads
    assert!(!first.replica().serves());
}

#[test]
fn a_follower_catches_up_at_a_bounded_rate_in_addition_to_published_bytes() {
    catches_up_at_a_bounded_rate(5 * BATCH as u64);
    catches_up_at_a_bounded_rate(BATCH as u64 / 10); // less than one batch, which is still read
}

/// Size of a batch, bytes.
const BATCH: usize = 20_000;

/// `at_once` is the limit of one read, bytes.
fn catches_up_at_a_bounded_rate(at_once: u64) {
    let rate = 1_000_000; // bytes a second
    let limits = Limits {
        tail_bytes_max: 100_000,
        catch_up_bytes_per_second: rate,
        message_bytes_max: at_once,
        fetch_bytes: at_once,
        ..Default::default()
    };
    let gathered = rate * 2 * limits.tick_ms / 1_000;
    let mut first = First::leading(limits);
    let (mut ms, mut read, mut published) = (1, 0, 0);
    // Simulates one millisecond. The second replica acknowledges everything, the third only if
    // `third_answers`.
    let mut pass = |first: &mut First, publishes: bool, third_answers: bool| {
        ms += 1;
        first.node.tick(Now { mono_ms: ms, log_ms: ms });
        if publishes {
            publish(&mut first.node, ms, first.group, 1, &[b'x'; BATCH]);
        }
        loop {
            let effects = first.node.take_effects();
            let idle = effects.round.is_none()
                && effects.fetches.is_empty()
                && effects.messages.is_empty();
            if let Some(round) = effects.round {
                let data = |op: &WriteOp| match op {
                    WriteOp::Append { entries, .. } => {
                        entries.iter().map(|e| e.data.len() as u64).sum()
                    }
                    _ => 0,
                };
                published += round.ops.iter().map(data).sum::<u64>();
                first.store.write(&round.ops).unwrap();
                first.store.sync().unwrap();
                first.node.synced(round.id);
            }
            for fetch in effects.fetches {
                let entries = first
                    .store
                    .entries(fetch.group, fetch.low, fetch.high, fetch.bytes_max)
                    .unwrap();
                read += entries.iter().map(|e| e.data.len() as u64).sum::<u64>();
                first.node.fetched(fetch, Ok(entries));
            }
            for (to, Envelope { message, .. }) in effects.messages {
                if let Some(last) =
                    message.entries.last().filter(|_| to != BrokerId(3) || third_answers)
                {
                    first.receive(to.0 as usize - 1, MessageType::MsgAppendResponse, last.index);
                }
            }
            if idle {
                return ((ms, published, read), first.replica().lag(first.ids[2]).unwrap());
            }
        }
    };
    let begun = first.replica().last_index();
    let ((since, published_before, read_before), _) =
        (0..300).map(|_| pass(&mut first, true, false)).last().unwrap();
    first.receive(2, MessageType::MsgAppendResponse, begun + 60); // 60 batches were in transit
    let mut lags = Vec::new();
    for at in 0..6_000 {
        let publishes = at < 200; // twenty times the rate of the catch-up
        let ((now, published, read), behind) = pass(&mut first, publishes, true);
        lags.push(behind);
        let allowed = gathered
            + rate * (now - since) / 1_000
            + (published - published_before)
            + at_once.max(BATCH as u64 + 100);
        let read = read - read_before;
        assert!(
            read <= allowed,
            "{read} bytes in {} ms, where {allowed} were allowed",
            now - since
        );
        if !publishes && behind == 0 {
            assert!((220..=240).contains(&lags[0]), "{lags:?}");
            assert!((200..lags[0]).contains(&lags[199]), "{lags:?}");
            return;
        }
    }
    panic!("it does not catch up: {:?} entries behind", lags.last());
}

/// Found with a thousand busy partitions: the heartbeats waited for a slow disk, and the
/// announcement overtook them.
#[test]
fn a_leader_with_a_slow_disk_announces_quiescence_after_its_heartbeats() {
    let mut first = First::leading(Limits { rounds_max: 1, ..Default::default() });
    let mut beats = 0;
    for tick in 1..40 {
        // A round of the metadata group is in flight during the tick.
        let mut append = Message {
            from: 2,
            to: 1,
            term: 2,
            index: tick,
            log_term: 1 + u64::from(tick > 1),
            ..Default::default()
        };
        append.set_msg_type(MessageType::MsgAppend);
        append.entries = vec![Entry { index: tick + 1, term: 2, ..Default::default() }].into();
        first.node.peer(
            BrokerId(2),
            PeerMessage::Raft(Envelope { group: METADATA_GROUP, message: append }),
        );
        let round = first.node.take_effects().round.unwrap();
        [2, 3].into_iter().for_each(|other| first.node.peer(BrokerId(other), PeerMessage::Alive));
        first.node.tick(Now { mono_ms: 1 + 50 * tick, log_ms: 1 + 50 * tick });
        let during = first.node.take_effects();
        let is_beat = |e: &Envelope| {
            e.group == first.group && e.message.msg_type == MessageType::MsgHeartbeat
        };
        beats += during.messages.iter().filter(|(_, e)| is_beat(e)).count();
        assert_eq!(during.asleep, [], "other messages were not sent yet");
        first.node.synced(round.id);
        if first.replica().is_asleep() {
            assert!(beats > 0, "heartbeats waited for the disk");
            assert_eq!(first.node.take_effects().asleep.len(), 2);
            return;
        }
        settle(&mut first.node, &first.store);
        [1, 2]
            .into_iter()
            .for_each(|from| _ = first.react_to(from, MessageType::MsgHeartbeatResponse, 0));
    }
    panic!("it does not become quiescent");
}

/// Found with a thousand busy partitions.
#[test]
fn the_last_commit_and_the_announcement_of_quiescence_may_arrive_in_one_frame() {
    let (mut node, store, group, ids) = third(false);
    let append = |entries: Vec<Entry>, (index, log_term, commit)| {
        let mut message = Message {
            from: ids[0],
            to: ids[2],
            term: 2,
            index,
            log_term,
            commit,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgAppend);
        message.entries = entries.into();
        PeerMessage::Raft(Envelope { group, message })
    };
    let entry = Entry { index: 2, term: 2, ..Default::default() };
    node.peer(BrokerId(1), append(vec![entry], (1, 1, 1)));
    settle(&mut node, &store);
    node.peer(BrokerId(1), append(vec![], (2, 2, 2)));
    node.peer(BrokerId(1), PeerMessage::Asleep(vec![Asleep { group, term: 2, index: 2 }]));
    settle(&mut node, &store);
    node.tick(Now { mono_ms: 100, log_ms: 100 });
    assert!(node.group(group).unwrap().is_asleep());
}

#[test]
fn a_vote_is_not_sent_before_it_is_synced() {
    for quorum_memory in [false, true] {
        let (mut node, store, group, replicas) = third(quorum_memory);
        let mut message = Message {
            to: replicas[2],
            from: replicas[1],
            term: 7,
            index: 1,
            log_term: 1,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgRequestVote);
        node.peer(BrokerId(2), PeerMessage::Raft(Envelope { group, message }));
        let vote = |messages: &[(BrokerId, Envelope)]| {
            messages
                .iter()
                .filter(|(_, e)| e.message.get_msg_type() == MessageType::MsgRequestVoteResponse)
                .count()
        };
        let effects = node.take_effects();
        let round = effects.round.expect("the vote is written");
        assert_eq!(
            (vote(&effects.messages), round.sync),
            (0, true),
            "quorumMemory {quorum_memory}"
        );
        store.write(&round.ops).unwrap();
        node.written(round.id);
        assert_eq!(vote(&node.take_effects().messages), 0, "written is not synced");
        store.sync().unwrap();
        node.synced(round.id);
        assert_eq!(vote(&node.take_effects().messages), 1);
    }
}

#[test]
fn retention_keeps_what_a_subscription_has_not_read() {
    // A redrive keeps nothing by itself, and does not change what other subscriptions keep.
    for (read, redriven) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut meta = formed(1, TopicSpec { retention_bytes: 10_000, ..Default::default() });
        // The topic holds dead letters of a subscription of another topic.
        let other = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
        let placements = vec![Placement { brokers: vec![1] }];
        let other = ApplyTopic {
            name: "default/other".into(),
            spec: other,
            placements,
            ..Default::default()
        };
        meta.apply(&CommandKind::ApplyTopic(other).into()).unwrap();
        for (name, topic, dead) in
            [("default/s", "default/t", ""), ("default/o", "default/other", "default/t")]
        {
            if name == "default/s" && !read {
                continue;
            }
            let (topic, dead_letter_topic) = (topic.into(), dead.into());
            let spec = SubscriptionSpec { topic, dead_letter_topic, ..Default::default() };
            let subscription = ApplySubscription { name: name.into(), spec, ..Default::default() };
            meta.apply(&CommandKind::ApplySubscription(subscription).into()).unwrap();
        }
        if redriven {
            meta.apply(
                &CommandKind::OpenRedrive(OpenRedrive { subscription: "default/o".into() }).into(),
            )
            .unwrap();
        }
        let (mut node, store, group) =
            start(1, &meta, Limits { checkpoint_bytes: 2_000, ..Default::default() });
        for at in 1..600 {
            node.tick(Now { mono_ms: at * 50, log_ms: at * 50 });
            publish(&mut node, at, group, 1, &[7; 100]);
            settle(&mut node, &store);
        }
        let start = node.group(group).unwrap().log().tail().start_offset();
        assert_eq!(start > 0, !read, "it starts at {start}, read: {read}, redriven: {redriven}");
        for status in node.observe(group).into_iter().filter(|s| s.group == group) {
            let backlogs =
                status.cursors.iter().map(|c| status.high_watermark - c.position - c.acked_above);
            let kept = status.high_watermark - start;
            assert!(
                backlogs.clone().all(|b| b <= kept),
                "removed records are not part of the backlog: {status:?}"
            );
            assert_eq!(backlogs.count(), usize::from(read) + usize::from(redriven));
        }
    }
}

/// Two brokers acknowledge records that the third does not have. Then the disk of one is replaced
/// by an old copy. Without the guard, it and the third would continue without these records (700 of
/// 1,000 when the defect was found).
#[test]
fn an_old_copy_of_a_disk_neither_votes_nor_appends_and_is_rebuilt() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        let (copied, away, other) = three(seed);
        world.run(2_000, Faults::None);
        world.copy_volume(copied);
        if seed % 2 == 0 {
            world.crash(copied); // half of the brokers are restarted after the copy
        }
        world.run(8_000, Faults::None);
        world.stop(away, u64::MAX);
        let before = world.history.acknowledged();
        world.run(6_000, Faults::None);
        assert!(world.history.acknowledged() > before, "seed {seed}: two of three must continue");
        world.stop(other, u64::MAX);
        world.roll_back(copied);
        world.start_again(away);
        world.start_again(copied);
        let before = world.history.acknowledged();
        world.run(15_000, Faults::None);
        assert!(!world.taking_part().contains(&copied), "seed {seed}: it takes part with old data");
        assert_eq!(
            world.history.acknowledged(),
            before,
            "seed {seed}: records are committed without earlier acknowledged ones"
        );
        assert_eq!(world.rolled_back(away), [copied], "seed {seed}");
        assert!(
            matches!(world.alarms[..], [Alarm::RolledBack { .. }, ..]),
            "seed {seed}: {:?}",
            world.alarms
        );
        world.settle();
        assert!(!world.brokers().contains(&copied), "seed {seed}: it has joined under a new id");
        world.check();
    }
}

/// Three brokers in an order that depends on the seed.
fn three(seed: u64) -> (BrokerId, BrokerId, BrokerId) {
    let id = |at: u64| BrokerId(1 + (seed + at) % 3);
    (id(0), id(1), id(2))
}

/// Replaces the disks of two brokers by old copies, and checks that nothing is acknowledged and
/// only the `intact` broker takes part.
fn roll_back_majority(world: &mut World, seed: u64, old: [BrokerId; 2], intact: BrokerId) {
    old.into_iter().for_each(|b| world.roll_back(b));
    old.into_iter().for_each(|b| world.start_again(b));
    let before = world.history.acknowledged();
    world.run(20_000, Faults::None);
    assert_eq!(world.history.acknowledged(), before, "seed {seed}");
    assert_eq!(world.taking_part(), [intact], "seed {seed}");
}

#[test]
fn old_copies_of_two_of_three_disks_stop_the_cluster_and_are_reported() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        let (one, two, intact) = three(seed);
        world.run(2_000, Faults::None);
        [one, two].into_iter().for_each(|b| world.copy_volume(b));
        world.run(6_000, Faults::None);
        world.stop(intact, 3_000); // it starts later than the others
        roll_back_majority(&mut world, seed, [one, two], intact);
        let mut named = vec![one, two];
        named.sort_unstable();
        for at in [one, two, intact] {
            assert_eq!(world.rolled_back(at), named, "seed {seed}: at {at}");
        }
        assert!(
            !world.faults.contains_key("start without data"),
            "seed {seed}: no other broker has the data"
        );
    }
}

/// A broker writes the last start of another together with its entries, so the copies are detected
/// even if the cluster ran only for a moment after that start.
#[test]
fn copies_from_before_the_last_start_are_detected_after_one_acknowledged_message() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        let (one, two, intact) = three(seed);
        world.run(3_000, Faults::None);
        [one, two].into_iter().for_each(|b| world.copy_volume(b));
        (1..=3).for_each(|b| world.stop(BrokerId(b), 100));
        let before = world.history.acknowledged();
        while world.history.acknowledged() < before + 10 {
            world.run(50, Faults::None);
        }
        world.stop(intact, 100);
        roll_back_majority(&mut world, seed, [one, two], intact);
    }
}

#[test]
fn brokers_take_part_again_soon_after_a_power_loss_of_all_also_if_one_stays_down() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(5_000, Faults::None);
        (1..=3).for_each(|b| world.stop(BrokerId(b), 100));
        world.run(1_000, Faults::None);
        assert_eq!(world.taking_part().len(), 3, "seed {seed}");
        world.stop(BrokerId(1 + seed % 3), u64::MAX);
        world.run(2_000, Faults::None);
        let left = world.brokers().into_iter().filter(|b| b.0 != 1 + seed % 3);
        left.for_each(|b| world.stop(b, 100));
        world.run(8_000, Faults::None);
        let before = world.history.acknowledged();
        world.run(2_000, Faults::None);
        assert!(world.history.acknowledged() > before, "seed {seed}: two of three do not continue");
        assert_eq!(world.alarms, [], "seed {seed}");
        world.settle();
        world.check();
    }
}

/// A replica that has lost acknowledged entries became leader. Raft alone would only drop the
/// follower's rejection.
#[test]
fn a_follower_with_a_longer_committed_log_raises_an_alarm_at_its_leader() {
    let mut first = First::leading(Limits::default());
    let last = first.replica().last_index();
    first.react_to(2, MessageType::MsgAppendResponse, last + 5);
    let alarms = first.alarms();
    let expected = Alarm::CommittedLogLost {
        group: first.group,
        leader: BrokerId(1),
        follower: BrokerId(3),
        committed: last + 5,
    };
    assert_eq!(alarms, [expected]);
    first.react_to(2, MessageType::MsgAppendResponse, last + 6);
    assert_eq!(first.alarms(), [], "once for each group");
}

/// Entries of a leader on the first broker for the replica on the third. `before` is the index and
/// the term of the entry before them.
fn append(
    group: RaftGroupId,
    ids: &[u64],
    term: u64,
    before: (u64, u64),
    entries: &[(u64, u64)],
    commit: u64,
) -> PeerMessage {
    let (index, log_term) = before;
    let mut message =
        Message { from: ids[0], to: ids[2], term, index, log_term, commit, ..Default::default() };
    message.set_msg_type(MessageType::MsgAppend);
    let entry =
        |(index, term): &(u64, u64)| Entry { index: *index, term: *term, ..Default::default() };
    message.entries = entries.iter().map(entry).collect();
    PeerMessage::Raft(Envelope { group, message })
}

/// The same after the leader's log has grown: it has other entries at committed indexes.
#[test]
fn a_leader_that_sends_other_entries_in_the_place_of_committed_ones_raises_an_alarm() {
    let (mut node, store, group, ids) = third(false);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2), (3, 2)], 3));
    settle(&mut node, &store);
    node.peer(BrokerId(1), append(group, &ids, 4, (2, 4), &[(3, 4)], 2));
    let alarms = node.take_effects().alarms;
    let expected =
        Alarm::CommittedLogLost { group, leader: BrokerId(1), follower: BrokerId(3), committed: 3 };
    assert_eq!(alarms, [expected]);
}

/// Found while thousands of partitions were created: the second message was compared with entries
/// that the first one had replaced, because no round had contained the new ones yet.
#[test]
fn entries_that_replace_uncommitted_ones_may_be_sent_twice_before_they_are_written() {
    let (mut node, store, group, ids) = third(false);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2), (3, 2)], 2));
    settle(&mut node, &store);
    for _ in 0..2 {
        node.peer(BrokerId(1), append(group, &ids, 4, (2, 2), &[(3, 4)], 3));
    }
    assert_eq!(settle_all(&mut node, &store).2, []);
    assert_eq!(node.group(group).unwrap().applied(), 3);
}

#[test]
fn retention_is_decided_by_the_leader_and_is_the_same_on_all_replicas() {
    for seed in 0..10 {
        let topic = TopicSpec { retention_ms: 3_000, ..Default::default() };
        let limits =
            Limits { checkpoint_bytes: 2_000, tail_bytes_max: 8_000, ..Default::default() };
        let mut world = World::with(seed, 3, topic, limits);
        let wrong = BrokerId(1 + seed % 3);
        // Its clock is a day ahead after the restart.
        world.set_clock(wrong, 86_400_000);
        world.stop(wrong, 100);
        let mut starts = std::collections::BTreeMap::<BrokerId, u64>::new();
        for _ in 0..30 {
            world.run(1_000, Faults::None);
            for (at, start, dated_ms) in world.log_starts() {
                let before = starts.insert(at, start).unwrap_or(0);
                assert!(
                    start >= before,
                    "seed {seed}: the start of the log at {at} moves back from {before} to {start}"
                );
                let off = dated_ms as i64 - world.wall_ms();
                assert!(off < 15_000, "seed {seed}: {at} holds a record dated {off} ms ahead");
            }
        }
        assert!(
            starts.values().all(|start| *start > 0),
            "seed {seed}: nothing was removed: {starts:?}"
        );
        assert!(
            !world.claims().iter().any(|(_, b)| *b == wrong),
            "seed {seed}: a broker with a wrong clock leads"
        );
        let (low, high) = (starts.values().min().unwrap(), starts.values().max().unwrap());
        world.lull(1 << 40);
        world.run(4_000, Faults::None);
        let after: std::collections::BTreeSet<u64> =
            world.log_starts().into_iter().map(|(_, s, _)| s).collect();
        assert_eq!(
            after.len(),
            1,
            "seed {seed}: replicas begin at {after:?}, before {low}..{high}"
        );
    }
}

/// The clock of one broker is a day ahead, and one of the other two brokers is stopped. A
/// comparison of the remaining two clocks cannot show which one is wrong.
#[test]
fn a_wrong_clock_removes_nothing_either_when_a_right_one_is_away() {
    for (seed, starts_anew) in (0..20).flat_map(|seed| [(seed, false), (seed, true)]) {
        let topic = TopicSpec { retention_ms: 3_600_000, ..Default::default() };
        let limits =
            Limits { checkpoint_bytes: 2_000, tail_bytes_max: 8_000, ..Default::default() };
        let mut world = World::with(seed, 3, topic, limits);
        let (wrong, away) = (BrokerId(1 + seed % 3), BrokerId(1 + (seed + 1) % 3));
        world.set_clock(wrong, 86_400_000);
        world.stop(wrong, 100);
        world.run(10_000, Faults::None);
        world.stop(away, u64::MAX);
        if starts_anew {
            world.stop(wrong, 100);
        }
        for second in 0..20 {
            world.run(1_000, Faults::None);
            let led = world.claims().iter().any(|(_, b)| *b == wrong);
            assert!(
                starts_anew || second < 5 || !led,
                "seed {seed}: a broker whose clock was known to be wrong leads"
            );
            let starts = world.log_starts();
            assert!(
                starts.iter().all(|(_, start, _)| *start == 0),
                "seed {seed}: records of today are removed: {starts:?}"
            );
        }
        world.start_again(away);
        world.settle();
        world.check();
    }
}

#[test]
fn a_leader_whose_disk_is_slow_gives_leadership_away_and_does_not_get_it_back() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None);
        let (_, slow) = world.claims()[0];
        world.slow_disk(slow);
        world.run(5_500, Faults::None);
        for second in 0..20 {
            let claims = world.claims();
            assert!(
                claims.iter().any(|(_, b)| *b != slow),
                "seed {seed} after {second} s: {claims:?}"
            );
            assert!(
                claims.iter().all(|(_, b)| *b != slow),
                "seed {seed} after {second} s: {claims:?}"
            );
            world.run(1_000, Faults::None);
        }
        world.settle();
        world.check();
    }
}

#[test]
fn leadership_does_not_move_if_all_disks_are_equally_slow() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None);
        let before = world.claims();
        (1..=3).for_each(|b| world.slow_disk(BrokerId(b)));
        world.run(20_000, Faults::None);
        assert_eq!(world.claims(), before, "seed {seed}");
    }
}

/// At full load a sync may take seconds on a storage system that all brokers share.
#[test]
fn leadership_does_not_move_while_all_disks_stall() {
    let limits = Limits { rounds_max: 2, ..Default::default() };
    for seed in 0..20 {
        let mut world = World::with(seed, 3, TopicSpec::default(), limits.clone());
        world.run(7_000, Faults::None);
        let before = world.claims();
        for _ in 0..5 {
            world.stall_disks(1_500);
            world.run(2_000, Faults::None);
        }
        assert_eq!(world.claims(), before, "seed {seed}");
        world.settle();
        world.check();
    }
}

#[test]
fn a_leader_is_elected_while_every_sync_takes_longer_than_the_election_timeout() {
    let is_replaced = |seed, limits| {
        let mut world = World::with(seed, 3, TopicSpec::default(), limits);
        world.run(7_000, Faults::None);
        let (term, leader) = world.claims().into_iter().max().unwrap();
        world.stall_disks(1_000);
        world.stop(leader, u64::MAX);
        (0..30).any(|_| {
            world.stall_disks(1_000);
            world.run(1_000, Faults::None);
            world.claims().iter().any(|(later, _)| *later > term)
        })
    };
    for seed in 0..10 {
        assert!(is_replaced(seed, Limits::default()), "seed {seed}");
    }
    let fixed = Limits { election_doublings_max: 0, ..Default::default() };
    assert!(!is_replaced(0, fixed), "these disks are too fast to prove anything");
}

#[test]
fn healing_ends_the_stall_of_writes_that_have_begun() {
    let mut world = World::new(0, 3, 3);
    world.run(3_000, Faults::None);
    world.stall_disks(600_000);
    world.run(200, Faults::None);
    world.settle();
    world.check();
}

#[test]
fn a_broker_whose_peers_are_stopped_knows_no_leader() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None);
        let left = BrokerId(1 + seed % 3);
        world.brokers().into_iter().filter(|b| *b != left).for_each(|b| world.stop(b, u64::MAX));
        world.run(3_500, Faults::None);
        assert_eq!(world.leaders(), [], "seed {seed}: {left} still names a leader");
        // They start again, but cannot reach it.
        let others: Vec<BrokerId> = world.brokers().into_iter().filter(|b| *b != left).collect();
        others.iter().for_each(|b| world.cut(*b, left));
        others.iter().for_each(|b| world.start_again(*b));
        world.run(1_000, Faults::None);
        assert!(world.leaders().iter().all(|(at, ..)| *at != left), "seed {seed}");
        world.settle();
        world.check();
    }
}

/// The preferred leader is often the first broker that knows a new group. Its first request for
/// votes was once lost at the others.
#[test]
fn a_new_topic_has_a_leader_at_once() {
    let mut slowest = 0;
    for seed in 0..30 {
        let mut world = World::new(seed, 3, 3);
        world.run(7_000, Faults::None); // until the preferred replica leads
        world.make_topic("default/new", 1);
        let mut waited = 0;
        while !world.is_led("default/new") {
            world.run(1, Faults::None);
            waited += 5;
            assert!(waited < 5_000, "seed {seed}: it has no leader");
        }
        slowest = slowest.max(waited);
    }
    // An election timeout is at least 400 ms.
    assert!(slowest < 300, "{slowest} ms: the first request for votes was lost");
}

/// The elections of thousands of partitions once kept all other partitions from their leaders.
#[test]
fn the_partitions_of_a_large_topic_start_their_elections_one_part_after_the_other() {
    let mut meta = formed(3, TopicSpec::default());
    let spec = TopicSpec { partitions: 300, replicas: 3, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1, 2, 3] }; 300];
    let topic = ApplyTopic { name: "default/new".into(), spec, placements, ..Default::default() };
    meta.apply(&Command::from(CommandKind::ApplyTopic(topic))).unwrap();
    let (store, now) = (Arc::new(MemStore::default()), |ms| Now { mono_ms: ms, log_ms: ms });
    let mut node = Node::open(BrokerId(1), store.clone(), Limits::default(), 1, now(1)).unwrap();
    node.create_metadata_replica(ReplicaId(1), Some(&meta));
    let mut started = std::collections::BTreeSet::new();
    let mut parts = Vec::new();
    while started.len() < 301 {
        let before = started.len();
        let sent = settle_with_messages(&mut node, &store).1;
        let requests = sent.iter().filter(|m| m.msg_type == MessageType::MsgRequestPreVote);
        started.extend(requests.map(|m| m.from));
        parts.push(started.len() - before);
        assert!(parts.len() < 8, "{parts:?}"); // an election timeout is longer
        node.tick(now(1 + 50 * parts.len() as u64));
    }
    assert!(parts.iter().all(|part| *part < 100), "{parts:?}");
}

/// Old entries are read more slowly than new ones are published.
#[test]
fn a_replica_that_does_not_gain_slows_publishers_until_it_has_everything() {
    let limits = Limits {
        checkpoint_bytes: 1 << 20,
        tail_bytes_max: 2_000,
        behind_bytes_min: 2_000,
        message_bytes_max: 200,
        fetch_bytes: 200,
        ..Default::default()
    };
    for seed in 0..5 {
        let mut world = World::with(seed, 3, TopicSpec::default(), limits.clone());
        world.read_ms = 38;
        world.run(5_000, Faults::None);
        let (_, leader) = world.claims()[0];
        let behind = BrokerId(1 + leader.0 % 3);
        world.stop(behind, 8_000);
        world.run(8_000, Faults::None);
        world.settle();
        world.check();
        assert!(world.slowed > 0, "seed {seed}: publishers were not slowed");
    }
}

/// At full load a log grows by gigabytes in the five seconds between two checks of all topics.
#[test]
fn a_log_does_not_exceed_its_size_limit_at_full_load() {
    let meta = formed(1, TopicSpec { retention_bytes: 100_000, ..Default::default() });
    let (mut node, store, group) =
        start(1, &meta, Limits { checkpoint_bytes: 5_000, ..Default::default() });
    let (mut most, mut ticket) = (0, 0);
    for tick in 1..400 {
        node.tick(Now { mono_ms: tick * 50, log_ms: tick * 50 });
        for _ in 0..50 {
            ticket += 1;
            publish(&mut node, ticket, group, 1, &[7; 1_000]);
            settle(&mut node, &store);
        }
        most = most.max(node.group(group).unwrap().kept_bytes());
    }
    // four ticks between two checks, and one checkpoint
    assert!(most < 100_000 + 5 * 50 * 1_100 + 10_000, "{most} bytes");
}

/// A cut is itself a record that expires.
#[test]
fn an_idle_log_is_not_cut_repeatedly() {
    let meta = formed(1, TopicSpec { retention_ms: 10_000, ..Default::default() });
    let (mut node, store, group) =
        start(1, &meta, Limits { checkpoint_bytes: 1_000, ..Default::default() });
    for at in 1..40 {
        publish(&mut node, at, group, 1, &[7; 100]);
        settle(&mut node, &store);
    }
    let before = node.group(group).unwrap().last_index();
    for tick in 1..20_000 {
        node.tick(Now { mono_ms: tick * 50, log_ms: tick * 50 });
        settle(&mut node, &store);
    }
    let replica = node.group(group).unwrap();
    assert_eq!(replica.log().tail().start_offset(), 39, "everything is removed");
    assert!(replica.last_index() <= before + 3, "{} entries more", replica.last_index() - before);
}

/// Context and data of the log entry of a metadata command.
fn encoded(command: &Command) -> (Bytes, Bytes) {
    let (mut leader, _, _) = alone(false);
    leader.command(Ticket(1), command);
    let appended = |op: WriteOp| match op {
        WriteOp::Append { group: METADATA_GROUP, entries, .. } => {
            entries.last().map(|e| (e.context.clone(), e.data.clone()))
        }
        _ => None,
    };
    leader.take_effects().round.unwrap().ops.into_iter().find_map(appended).unwrap()
}

/// The preferred leader of a new partition is often the first broker that knows it. The metadata
/// and its request for votes then arrive in one frame.
#[test]
fn a_request_for_votes_of_a_group_that_is_being_created_is_answered() {
    let meta = formed(3, TopicSpec::default());
    let (mut node, store, _) = start(2, &meta, Limits::default());
    let spec = TopicSpec { partitions: 1, replicas: 3, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1, 2, 3] }];
    let topic = ApplyTopic { name: "default/new".into(), spec, placements, ..Default::default() };
    let command = Command::from(CommandKind::ApplyTopic(topic));
    let mut after = meta.clone();
    after.apply(&command).unwrap();
    let group = after.group_of("default/new", 0).unwrap();
    let ids: Vec<u64> = after.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
    let (context, data) = encoded(&command);
    let mut append =
        Message { from: 1, to: 2, term: 2, index: 1, log_term: 1, commit: 2, ..Default::default() };
    append.set_msg_type(MessageType::MsgAppend);
    append.entries = vec![Entry { index: 2, term: 2, context, data, ..Default::default() }].into();
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group: METADATA_GROUP, message: append }));
    let mut request =
        Message { from: ids[0], to: ids[1], term: 2, index: 1, log_term: 1, ..Default::default() };
    request.set_msg_type(MessageType::MsgRequestPreVote);
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message: request }));
    let sent = settle_with_messages(&mut node, &store).1;
    let granted = |m: &Message| m.msg_type == MessageType::MsgRequestPreVoteResponse && !m.reject;
    assert!(sent.iter().any(granted), "{sent:?}");
}

#[test]
fn a_record_of_a_newer_version_waits_for_all_brokers_and_stops_an_older_one() {
    let newest = |world: &World| world.newer.last().cloned();
    let mut world = World::at_level(3, 3, 3, LEVEL_BASE);
    world.run(2_000, Faults::None);
    world.set_version(BrokerId(1), true);
    world.run(4_000, Faults::None);
    // Two older brokers and a newer one: no newer record is written.
    let refused = Reply::Refused(Refusal::FeatureNotEnabled { level: 1 });
    world.write_newer_command();
    assert_eq!(newest(&world).as_ref(), Some(&refused));
    world.newer.clear();
    world.write_message_id();
    assert_eq!(newest(&world).as_ref(), Some(&refused));
    world.write_newer_control();
    assert_eq!(newest(&world).as_ref(), Some(&refused));
    world.raise_level();
    world.run(1_000, Faults::None);
    let Some(Reply::Metadata(Err(MetadataError::Invalid(why)))) = newest(&world) else {
        panic!("{:?}", world.newer);
    };
    assert!(why.contains("supports feature levels up to 1, not 6; upgrade it first"), "{why}");
    // All are newer: the level is raised, and newer records are written.
    world.set_version(BrokerId(2), true);
    world.set_version(BrokerId(3), true);
    world.settle();
    world.raise_level();
    world.run(1_000, Faults::None);
    assert_eq!(newest(&world), Some(Reply::Metadata(Ok(Answer::Done))));
    world.write_newer_command();
    world.run(1_000, Faults::None);
    assert_eq!(newest(&world), Some(Reply::Metadata(Err(MetadataError::Stale))));
    world.write_newer_control();
    world.run(1_000, Faults::None);
    assert_eq!(newest(&world), Some(Reply::Done));
    // An older broker stops at its next start, and takes part again after an upgrade.
    assert_eq!(world.faults.get("stop of a broker that is too old"), None);
    world.set_version(BrokerId(3), false);
    world.settle();
    world.check();
    assert_eq!(world.faults.get("stop of a broker that is too old"), Some(&1));
}

/// Lets `ms` pass from `from_ms` on.
fn pass_time(node: &mut Node, store: &MemStore, from_ms: u64, ms: u64) {
    for mono_ms in (from_ms..from_ms + ms).step_by(50) {
        node.tick(Now { mono_ms, log_ms: mono_ms });
        settle(node, store);
    }
}

#[test]
fn the_log_of_the_metadata_is_truncated_if_every_follower_can_receive_the_state_instead() {
    let cases = [(LEVEL_MAX, 1 << 20, 91), (LEVEL_BASE, 1 << 20, 1), (LEVEL_MAX, 10, 1)];
    for (level, truncation_state_bytes_max, start_index) in cases {
        let meta =
            MetadataState { feature_level: level.stored(), ..formed(1, TopicSpec::default()) };
        let limits =
            Limits { checkpoint_entries: 10, truncation_state_bytes_max, ..Default::default() };
        let (mut node, store, _) = start(1, &meta, limits);
        for _ in 0..100 {
            node.command(Ticket(1), &CommandKind::AllocateProducers(1).into());
            settle(&mut node, &store);
        }
        pass_time(&mut node, &store, 50, 2_000);
        let first = (2..).find(|index| store.entries(METADATA_GROUP, *index, index + 1, 0).is_ok());
        assert_eq!(first, Some(start_index + 1), "{level:?}, {truncation_state_bytes_max}");
        let mut node = open_again(1, &store);
        settle(&mut node, &store);
        assert_eq!(node.metadata().next_producer_id, 101);
    }
}

/// A broker applies many commands at once when it returns, or receives only their result.
#[test]
fn a_partition_that_was_reassigned_before_its_broker_knew_it_gets_a_leader() {
    for brokers in [vec![1, 2, 3], vec![2]] {
        let mut meta =
            MetadataState { feature_level: LEVEL_MAX.stored(), ..formed(3, TopicSpec::default()) };
        let group = add_unreplicated_topic(&mut meta, TopicSpec::default());
        let change = Reassign { group: group.0, brokers, ..Default::default() };
        meta.apply(&CommandKind::Reassign(change).into()).unwrap();
        let (first, _, _) = start(1, &meta, Limits::default());
        assert!(first.group(group).is_some_and(Replica::serves));
        let (later, _, _) = start(2, &meta, Limits::default());
        assert!(later.group(group).unwrap().conf().voters.is_empty(), "it waits for the leader");
    }
}

/// An earlier leader may have known a subscription that this one does not know yet.
#[test]
fn a_leader_with_outdated_metadata_keeps_the_positions_of_newer_subscriptions() {
    let (mut node, store, group) = alone(false);
    let (deleted, newer) = (node.metadata().last_id, node.metadata().last_id + 1);
    let update = |subscription| CursorUpdate { subscription, seek: Some(0), ..Default::default() };
    let cursors = vec![update(deleted), update(newer)];
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
    pass_time(&mut node, &store, 50, 2_000);
    let cursors = &node.group(group).unwrap().machine().partition().unwrap().cursors;
    assert_eq!(cursors.iter().map(|(id, _)| id).collect::<Vec<_>>(), [newer]);
}

/// The leader of the metadata sends its oldest checkpoint to the successor of a damaged replica.
fn rebuild_metadata_from(node: &mut Node, store: &MemStore, old: &MetadataState, replica: u64) {
    let state = old.encode_to_vec().into();
    let (voters, learners) = (vec![2, 3], vec![replica]);
    let checkpoint =
        Checkpoint { index: 5, term: 2, voters, learners, state, ..Default::default() };
    let mut message = Message { from: 2, to: replica, term: 2, ..Default::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    message.set_snapshot(to_snapshot(&checkpoint));
    node.peer(BrokerId(2), PeerMessage::Raft(Envelope { group: METADATA_GROUP, message }));
    settle(node, store);
    assert_eq!(node.group(METADATA_GROUP).unwrap().applied(), 5);
}

#[test]
fn a_former_retention_removes_nothing_while_the_replica_of_the_metadata_is_rebuilt() {
    let old = formed(1, TopicSpec { retention_bytes: 1, ..Default::default() });
    let mut meta = old.clone();
    let spec = TopicSpec { partitions: 1, replicas: 1, ..Default::default() };
    let topic = ApplyTopic { name: "default/t".into(), spec, ..Default::default() };
    meta.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
    for restarts in [false, true] {
        let (mut node, store, group) =
            start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
        for ticket in 1..10 {
            publish(&mut node, ticket, group, 1, b"value");
            settle(&mut node, &store);
        }
        // A heartbeat that names entries which the replica lacks proves its damage.
        let mut message = Message { from: 2, to: 1, term: 9, commit: 99, ..Default::default() };
        message.set_msg_type(MessageType::MsgHeartbeat);
        node.peer(BrokerId(2), PeerMessage::Raft(Envelope { group: METADATA_GROUP, message }));
        rebuild_metadata_from(&mut node, &store, &old, meta.last_id + 1);
        assert_eq!(
            node.metadata().version,
            meta.version,
            "a running broker keeps the newer metadata"
        );
        if restarts {
            node = open_again(1, &store);
        }
        pass_time(&mut node, &store, 100_000, 12_000);
        let replica = node.group(group).unwrap();
        assert!(replica.serves());
        assert_eq!(replica.log().tail().start_offset(), 0, "restarts: {restarts}");
    }
}

#[test]
fn a_replica_starts_no_election_until_the_checkpoint_that_it_received_is_on_disk() {
    let meta = formed(3, TopicSpec::default());
    let (mut node, store, group) = start(2, &meta, Limits::default());
    let voters: Vec<u64> = meta.assignment(group).unwrap().replicas.iter().map(|r| r.id).collect();
    let message = Message { from: voters[0], to: voters[1], term: 2, ..Default::default() };
    let mut snapshot = Message { msg_type: MessageType::MsgSnapshot, ..message.clone() };
    snapshot.set_snapshot(to_snapshot(&Checkpoint {
        index: 9,
        term: 2,
        voters,
        ..Default::default()
    }));
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message: snapshot }));
    let round = node.take_effects().round.unwrap();
    let message = Message { msg_type: MessageType::MsgTimeoutNow, ..message };
    node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group, message }));
    (1..40).for_each(|tick| node.tick(Now { mono_ms: tick * 50, log_ms: tick * 50 }));
    assert!(node.group(group).unwrap().leader().is_some());
    store.write(&round.ops).unwrap();
    node.written(round.id);
    node.synced(round.id);
    pass_time(&mut node, &store, 2_000, 2_000);
    assert_eq!(node.group(group).unwrap().leader(), None, "it is a candidate");
}

#[test]
fn a_command_or_membership_change_that_cannot_be_read_stops_the_broker() {
    let (command, _) = encoded(&CommandKind::AllocateProducers(1).into());
    let (cut_off, unknown_field, unknown_transition): (&[u8], &[u8], &[u8]) =
        (&[0x12, 9], &[0xfa, 0x3f, 0], &[8, 7]);
    for (entry_type, context, data) in [
        (EntryType::EntryNormal, command.clone(), cut_off),
        (EntryType::EntryNormal, command, unknown_field),
        (EntryType::EntryConfChangeV2, Bytes::new(), cut_off),
        (EntryType::EntryConfChangeV2, Bytes::new(), unknown_transition),
    ] {
        let (mut node, store, _) = start(2, &formed(3, TopicSpec::default()), Limits::default());
        let entry = Entry {
            index: 2,
            term: 2,
            entry_type,
            context,
            data: data.into(),
            ..Default::default()
        };
        let mut message = Message {
            from: 1,
            to: 2,
            term: 2,
            index: 1,
            log_term: 1,
            commit: 2,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgAppend);
        message.entries = vec![entry].into();
        node.peer(BrokerId(1), PeerMessage::Raft(Envelope { group: METADATA_GROUP, message }));
        let round = node.take_effects().round.unwrap();
        store.write(&round.ops).unwrap();
        node.written(round.id);
        node.synced(round.id);
        assert_eq!(node.take_effects().fatal.map(|record| record.index), Some(2), "{data:?}");
        assert!(node.damaged().is_empty(), "its data is intact");
    }
}

#[test]
fn damage_that_leaves_a_replica_in_service_is_not_reported_as_a_quarantine() {
    let (mut node, store, group) = alone(false);
    publish(&mut node, 1, group, 1, b"value");
    settle(&mut node, &store);
    node.found_damage(group, StoreError::Damaged { group, index: 3, what: "a bit".into() });
    assert!(matches!(node.take_effects().damage[..], [Damage::KeptInService(_)]));
    node.found_damage(group, StoreError::Io("the disk is busy".into()));
    assert!(matches!(node.take_effects().damage[..], [Damage::ReadFailed(_)]));
    assert!(node.group(group).is_some_and(Replica::serves));
}

/// Adds a topic whose only replica is on broker 1; returns its group.
fn add_unreplicated_topic(meta: &mut MetadataState, spec: TopicSpec) -> RaftGroupId {
    let spec = TopicSpec { partitions: 1, replicas: 1, ..spec };
    let placements = vec![Placement { brokers: vec![1] }];
    let topic = ApplyTopic { name: "default/new".into(), spec, placements, ..Default::default() };
    meta.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
    meta.group_of("default/new", 0).unwrap()
}

#[test]
fn a_broker_that_returns_applies_no_settings_that_may_have_changed_meanwhile() {
    let mut meta = formed(2, TopicSpec::default());
    let spec = TopicSpec { retention_bytes: 1, quorum_memory: true, ..Default::default() };
    let group = add_unreplicated_topic(&mut meta, spec);
    for has_changed in [false, true] {
        let (mut node, store, _) =
            start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
        publish(&mut node, 1, group, 1, b"value");
        settle(&mut node, &store);
        let now = Now { mono_ms: 1, log_ms: 1 };
        let mut node = Node::open(BrokerId(1), store.clone(), Limits::default(), 1, now).unwrap();
        let direct = node.take_effects().direct;
        let [(_, PeerMessage::IncarnationQuery(query))] = direct[..] else { panic!("{direct:?}") };
        let (nonce, version) = (query.nonce, meta.version + u64::from(has_changed));
        let answer = IncarnationAnswer { nonce, version, ..Default::default() };
        node.peer(BrokerId(2), PeerMessage::IncarnationAnswer(answer));
        pass_time(&mut node, &store, 50, 6_000);
        assert_eq!(node.has_outdated_metadata(), has_changed);
        assert_eq!(node.group(group).unwrap().log().tail().start_offset(), u64::from(!has_changed));
        publish(&mut node, 2, group, 1, b"value");
        assert_eq!(node.take_effects().round.unwrap().sync, has_changed);
    }
}

#[test]
fn a_leader_with_outdated_metadata_removes_no_member_that_was_added_later() {
    let (node, store, group) = alone(false);
    let learners = vec![node.metadata().last_id + 1];
    let first = store.checkpoint(group, 1).unwrap().unwrap();
    let checkpoint = Checkpoint { learners: learners.clone(), ..first };
    store.write(&[WriteOp::PutCheckpoint { group, checkpoint }]).unwrap();
    let mut node = open_again(1, &store);
    pass_time(&mut node, &store, 100_000, 2_000);
    let replica = node.group(group).unwrap();
    assert_eq!((replica.serves(), &replica.conf().learners), (true, &learners));
}

#[test]
fn a_restarted_broker_decides_nothing_until_it_has_the_newest_policies() {
    let mut world = World::new(1, 3, 3);
    let late = BrokerId(3);
    world.run(2_000, Faults::None);
    world.isolate_metadata(late, u64::MAX);
    world.run(3_000, Faults::None);
    world.change_policy();
    world.run(1_000, Faults::None);
    assert_eq!(world.enforced(BrokerId(1)), Some([1, 1]));
    assert_eq!(world.enforced(late), Some([0, 0]), "a running broker keeps its last policies");
    world.stop(late, 100);
    world.run(3_000, Faults::None);
    assert!(world.taking_part().contains(&late));
    assert_eq!(world.enforced(late), None);
    world.settle();
    assert_eq!(world.enforced(late), Some([1, 1]));
}

#[test]
fn one_of_several_creations_wins_at_all_brokers_and_none_before_level_4() {
    for (seed, level) in [(1, LEVEL_MAX), (2, LEVEL_MAX), (3, LEVEL_MAX), (4, LEVEL_BASE)] {
        let mut world = World::with_short_logs(seed, 3, 3, level);
        let mut creators = std::collections::BTreeSet::new();
        for client in 0..20 {
            world.create_subscription_as(client);
            world.run(300, if level == LEVEL_MAX { Faults::Crashes } else { Faults::None });
            creators.extend(world.creators());
        }
        world.settle();
        world.create_subscription_as(20);
        world.run(1_000, Faults::None);
        creators.extend(world.creators());
        let expected = if level == LEVEL_MAX { (1, 3) } else { (0, 0) };
        assert_eq!((creators.len(), world.creators().count()), expected, "seed {seed}");
    }
}

#[test]
fn a_broker_that_joins_by_a_checkpoint_has_the_policies_before_it_decides() {
    let mut world = World::with_short_logs(1, 3, 3, LEVEL_MAX);
    world.run(2_000, Faults::None);
    world.change_policy();
    for _ in 0..10 {
        world.write_newer_command(); // moves the start of the log beyond the policy
        world.run(300, Faults::None);
    }
    world.faults.clear();
    world.lose_volume(BrokerId(3));
    world.settle();
    assert!(world.faults.contains_key("broker behind the log of the metadata"));
    let joined = world.brokers().pop().filter(|id| id.0 > 3).unwrap();
    assert_eq!(world.enforced(joined), Some([1, 1]));
}
