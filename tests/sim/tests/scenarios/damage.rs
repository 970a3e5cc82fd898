//! Replicas that are damaged or cannot be read.

use super::*;

#[test]
fn a_damaged_replica_is_taken_out_only_where_the_others_have_everything_and_is_then_rebuilt() {
    for seed in 0..20 {
        let mut world = healthy(seed, 3_000);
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
fn damage_that_leaves_a_replica_in_service_is_not_reported_as_a_quarantine() {
    let mut node = alone(false);
    let group = node.partition;
    node.produce(1, 1, b"value");
    node.settle();
    node.found_damage(group, StoreError::Damaged { group, index: 3, what: "a bit".into() });
    assert!(matches!(node.take_effects().damage[..], [Damage::KeptInService(_)]));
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
    node.store.damage(node.partition, last);
    let tail = weir_core::replica::tail::Tail::default();
    tail.reset(last + 1, 3);
    tail.set_high_watermark(3);
    let read = |at| tail.read_stored(&*node.store, node.partition, Default::default(), at, 1 << 20);
    assert_eq!(read(0).unwrap().len(), 2);
    assert!(read(2).unwrap_err().is_damage());
}
