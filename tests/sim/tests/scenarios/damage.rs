//! Replicas that are damaged or cannot be read.

use super::*;
use weir_store::mem::Part;

/// The leader of the first partition, and its followers.
fn roles(world: &World) -> [BrokerId; 3] {
    let (_, _, leader) = world.leaders()[0];
    [2, 0, 1].map(|step| BrokerId(1 + (leader.0 + step) % 3))
}

fn replicas(world: &World) -> Vec<Option<ReplicaId>> {
    world.brokers().into_iter().map(|at| world.replica(at)).collect()
}

#[test]
fn replicas_that_are_all_damaged_repair_each_other_and_copy_each_entry_once() {
    for seed in 0..20 {
        let mut world = healthy(seed, 3_000);
        let before = replicas(&world);
        world.damage_all_replicas();
        let damaged = world.brokers().into_iter().flat_map(|at| world.damaged_entries(at)).count();
        if seed % 2 == 0 {
            world.brokers().into_iter().for_each(|at| world.crash(at));
        }

        world.finish();
        assert_eq!(replicas(&world), before, "seed {seed}");
        assert_eq!(world.faults["repaired entry"], damaged as u64, "seed {seed}");
    }
}

#[test]
fn an_entry_is_not_repaired_again_while_its_copy_waits_for_the_disk() {
    let limits = Limits { rounds_max: 1, ..Default::default() };
    let mut world = World::with(0, 3, TopicSpec::default(), limits);
    world.run(3_000, Faults::None);
    let [_, follower, _] = roles(&world);
    world.hang_disk(follower);
    world.run(500, Faults::None);

    world.damage(follower, 10, Part::Payload);
    world.run(5_000, Faults::None);
    world.finish();
    assert_eq!(world.faults["repaired entry"], 1);
}

/// No replica has stored that its last entry is committed, and the damaged rows have lost their term.
#[test]
fn two_replicas_that_start_without_their_last_entry_get_it_from_the_third() {
    for seed in 0..10 {
        let mut world = healthy(seed, 3_000);
        world.lull(60_000);
        world.run(1_000, Faults::None);
        let all = roles(&world);
        all.into_iter().for_each(|at| world.crash(at));
        for at in &all[..2] {
            world.damage(*at, world.stored(*at).last_index, Part::Row);
        }
        world.finish();
    }
}

#[test]
fn a_replica_whose_damaged_entry_was_never_committed_is_replaced() {
    for seed in 0..10 {
        let mut world = healthy(seed, 3_000);
        let [leader, ..] = roles(&world);
        let before = world.replica(leader);
        isolate(&mut world, leader);
        world.run(3_000, Faults::None);
        world.crash(leader);

        let last = world.stored(leader).last_index;
        world.damage(leader, last, [Part::Payload, Part::Row][seed as usize % 2]);
        world.finish();
        if !world.faults.contains_key("repaired entry") {
            return assert!(world.replica(leader) > before, "seed {seed}");
        }
    }
    panic!("the followers always had the last entry");
}

#[test]
fn a_replica_with_the_last_good_copy_of_an_entry_is_replaced_only_after_it_has_lent_it() {
    for seed in 0..12 {
        let mut world = healthy(seed, 3_000);
        world.scrubs = false;
        let mut all = roles(&world);
        all.rotate_left(seed as usize % 3);
        let before = world.replica(all[0]);
        all[1..].iter().for_each(|at| world.damage(*at, 10, Part::Row));

        world.break_offset_index(all[0]);
        world.run(10_000, Faults::None);
        assert!(world.replica(all[0]) > before, "seed {seed}");
        world.scrubs = true;
        world.finish();
    }
}

#[test]
fn fewer_replicas_keep_an_entry_that_only_a_leaving_one_could_read() {
    for seed in 0..10 {
        let mut world = healthy(seed, 3_000);
        world.scrubs = false;
        for at in world.brokers() {
            let of_others = (1..=3).filter(|broker| *broker != at.0);
            of_others.for_each(|broker| world.damage(at, 10 * broker, Part::Payload));
        }

        world.set_replicas(1);
        world.run(10_000, Faults::None);
        assert_eq!(replicas(&world).iter().flatten().count(), 1, "seed {seed}");
        world.finish();
    }
}

#[test]
fn a_move_keeps_the_replica_that_has_the_last_good_copy_of_a_recent_entry() {
    for seed in 0..5 {
        let mut world = World::new(seed, 4, 3);
        world.scrubs = false;
        world.run(3_000, Faults::None);
        world.lull(u64::MAX / 2);
        world.run(1_000, Faults::None);
        let holders =
            Vec::from_iter(world.brokers().into_iter().filter(|at| world.replica(*at).is_some()));

        // Before the newest checkpoints, so that no broker has the entry in memory after its start.
        let newest = |at: &BrokerId| world.stored(*at).checkpoints.last().unwrap().index;
        let index = holders.iter().map(newest).min().unwrap() - 1;
        world.stop(holders[0], u64::MAX);
        for at in &holders[1..] {
            world.crash(*at);
            world.damage(*at, index, Part::Payload);
        }
        world.run(12_000, Faults::None);
        world.drain(holders[0]);
        world.run(10_000, Faults::None);

        assert!(!world.metadata().unwrap().groups[&world.group().0].is_settled(), "seed {seed}");
        world.scrubs = true;
        world.finish();
    }
}

#[test]
fn a_replica_that_the_majority_needs_is_not_replaced() {
    for seed in 0..10 {
        let mut world = healthy(seed, 3_000);
        let [leader, follower, away] = roles(&world);
        let damaged = [leader, follower][seed as usize % 2];
        let before = world.replica(damaged);
        world.stop(away, u64::MAX);
        world.run(2_000, Faults::None);

        world.break_offset_index(damaged);
        world.run(10_000, Faults::None);
        assert_eq!(world.replica(damaged), before, "seed {seed}");
        assert!(world.is_led("default/t"), "seed {seed}");
        world.finish();
        assert!(world.replica(damaged) > before, "seed {seed}");
    }
}

#[test]
fn an_entry_without_any_good_copy_costs_no_other_entry_and_no_replica() {
    let mut world = healthy(1, 3_000);
    let before = replicas(&world);
    for at in world.brokers() {
        world.damage(at, 10, Part::Payload);
        world.damage(at, 10 + at.0, Part::Payload);
    }

    world.run(20_000, Faults::None);
    assert_eq!(replicas(&world), before);
    assert!(world.brokers().into_iter().all(|at| world.damaged_entries(at) == [10]));
}

#[test]
fn repairs_during_compaction_bring_back_no_removed_record() {
    for seed in 0..30 {
        let mut world = World::compacted(seed, 3, false);
        for _ in 0..4 {
            world.settle();
            world.damage_all_replicas();
        }
        world.finish();
    }
}

/// A replica that is replaced because of damage may be readable at the next start.
#[test]
fn a_replaced_replica_of_the_metadata_is_removed_even_if_it_is_readable() {
    for seed in 0..10 {
        let mut world = healthy(seed, 2_000);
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

#[test]
fn a_replica_that_lost_acknowledged_entries_is_quarantined() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    let mut heartbeat = |term, commit| {
        let message = Message { commit, ..raft(MessageType::MsgHeartbeat, ids[0], ids[2], term) };
        node.receive(1, group, message);
        node.settle();
        (node.group(group).is_some(), node.damaged().contains_key(&group))
    };
    assert_eq!(heartbeat(3, 1), (true, false));
    assert_eq!(heartbeat(2, 9), (true, false), "a leader of an earlier term proves nothing");
    assert_eq!(heartbeat(3, 9), (false, true), "entries that it acknowledged are missing");
}

#[test]
fn a_replica_that_cannot_be_read_at_one_start_has_all_its_data_at_the_next() {
    for error in [
        StoreError::Io("Input/output error".into()),
        StoreError::Damaged { group: RaftGroupId(0), index: 2, what: "a file is missing".into() },
        StoreError::Corrupt("block checksum mismatch".into()),
    ] {
        let mut node = alone(false);
        let group = node.partition;
        node.produce(1, 3, b"value");
        node.settle();
        node.store.fail_reads(Some(error.clone()));
        node.restart(at(100_000));
        assert!(node.group(group).is_none() && node.damaged().contains_key(&group));
        let effects = node.take_effects();
        effects.round.iter().for_each(|round| node.store.write(&round.ops).unwrap());
        let damage = effects.damage;
        assert!(
            damage.contains(&Damage::NotOpened(error)),
            "it must not be reported as quarantined: {damage:?}"
        );
        // Nothing that the broker writes meanwhile may exclude the replica.
        node.pass_time(100_000, 10_000);
        node.store.fail_reads(None);
        node.restart(at(100_000));
        node.settle();
        let replica = node.group(group).expect("it takes part again");
        assert!(replica.is_leader());
        node.produce(2, 1, b"value");
        let replies = node.settle();
        assert!(
            matches!(replies[..], [(_, Reply::Published { base_offset: 3, .. })]),
            "{replies:?}"
        );
    }
}

#[test]
fn every_replica_of_a_group_gets_the_successor_that_it_asks_for() {
    for seed in 0..10 {
        let mut world = healthy(seed, 3_000);
        let [leader, follower, away] = roles(&world);
        world.stop(away, u64::MAX);
        world.run(3_000, Faults::None);

        // Neither can be spared, so both keep asking.
        world.break_offset_index(leader);
        world.break_offset_index(follower);
        world.run(5_000, Faults::None);
        assert_eq!(world.metadata().unwrap().groups[&world.group().0].leaving.len(), 2);
        world.finish();
    }
}

/// The successor of an only replica would start without data.
#[test]
fn nothing_replaces_the_only_replica_of_a_partition() {
    let mut node = alone(false);
    let group = node.partition;
    let replica = node.replica().replica();
    let damaged = DamagedReplica { group, replica };
    node.peer(BrokerId(2), PeerMessage::DamagedReplicas(vec![damaged]));
    for tick in 0..20 {
        node.tick(Now { mono_ms: 2_000 + tick * 50, log_ms: 2_000 });
        node.settle();
    }
    let wanted = node.metadata().assignment(group).unwrap().replica_on(BrokerId(1)).unwrap().id;
    assert_eq!(wanted, replica.0);
}

#[test]
fn a_replica_is_kept_until_the_partitions_leader_calls_its_successor() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    node.settle();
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
    let formed_with = start(1, &meta, Limits::default()).store;
    let stored =
        formed_with.load().unwrap().into_iter().find(|g| g.group == METADATA_GROUP).unwrap();
    let state = stored.checkpoints[0].state.clone();
    let checkpoint =
        Checkpoint { index: 5, term: 2, voters: vec![1, 2, 3], state, ..Default::default() };
    let mut message = raft(MessageType::MsgSnapshot, 1, 3, 2);
    message.set_snapshot(to_snapshot(&checkpoint));
    node.receive(1, METADATA_GROUP, message);
    node.settle();
    assert_eq!(
        node.metadata().assignment(group).unwrap().replica_on(BrokerId(3)).unwrap().id,
        successor
    );
    assert_eq!(
        node.group(group).map(Replica::replica),
        Some(ReplicaId(ids[2])),
        "it may hold the last copy"
    );
    let heartbeat = raft(MessageType::MsgHeartbeat, ids[0], successor, 2);
    node.receive(1, group, heartbeat);
    node.settle();
    assert_eq!(node.group(group).map(Replica::replica), Some(ReplicaId(successor)));
}

#[test]
fn an_only_replica_serves_on_and_counts_its_damaged_entry_until_the_file_is_restored() {
    let mut node = alone(false);
    let group = node.partition;
    node.produce(1, 1, b"value");
    node.settle();
    let index = node.replica().last_index();
    let flip = |node: &mut Single| {
        node.store.damage(group, index, Part::Payload);
        node.found_damage(group, StoreError::Damaged { group, index, what: "a bit".into() });
        node.settle();
    };
    flip(&mut node);
    assert_eq!(node.store.damaged(), [], "the entry was still in memory");

    node.replica().log().tail().evict(index, 0);
    flip(&mut node);
    node.pass_time(1, 60_000);
    assert_eq!(node.unrepaired_entries(), 1);
    assert!(!node.replica().log().tail().expects_repair(index));

    node.restart(at(60_001));
    node.settle();
    assert!(node.replica().serves(), "a start does not need the entry");
    flip(&mut node);
    assert_eq!(node.unrepaired_entries(), 1);
    node.store.repair();
    node.pass_time(60_001, 20_000);
    assert_eq!(node.unrepaired_entries(), 0);

    node.found_damage(group, StoreError::Io("the disk is busy".into()));
    assert!(matches!(node.take_effects().damage[..], [Damage::ReadFailed(_)]));
    assert!(node.group(group).is_some_and(Replica::serves));
}

#[test]
fn a_reader_gets_the_batches_before_a_damaged_one() {
    let mut node = alone(false);
    (1..=3).for_each(|ticket| node.produce(ticket, 1, b"value"));
    node.settle();
    let last = node.replica().last_index();
    node.store.damage(node.partition, last, Part::Payload);
    let tail = weir_core::replica::tail::Tail::default();
    tail.reset(last + 1, 3);
    tail.set_high_watermark(3);
    let read = |at| tail.read_stored(&*node.store, node.partition, Default::default(), at, 1 << 20);
    assert_eq!(read(0).unwrap().len(), 2);
    assert!(read(2).unwrap_err().to_string().ends_with("the next batch begins at offset 3"));
}

#[test]
fn a_start_after_an_orderly_stop_does_not_need_the_last_entry() {
    let mut node = alone(false);
    node.produce(1, 1, b"value");
    node.settle();
    node.checkpoint_all();
    node.settle();
    node.store.damage(node.partition, node.replica().last_index(), Part::Row);

    node.restart(at(1_000));
    node.settle();
    assert!(node.replica().serves());
}

#[test]
fn a_broker_with_a_damaged_table_gives_leadership_away_and_does_not_get_it_back() {
    for seed in 0..5 {
        let mut world = healthy(seed, 3_000);
        let [leader, ..] = roles(&world);
        world.report_damaged_table(leader);
        world.run(3_000, Faults::None);
        let after = world.leaders();
        assert_ne!(roles(&world)[0], leader, "seed {seed}");

        world.run(20_000, Faults::None);
        assert_eq!(world.leaders(), after, "seed {seed}");
    }
}
