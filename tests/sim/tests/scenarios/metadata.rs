//! Changes of the metadata, and brokers whose copy of it is outdated.

use super::*;

/// Producer ids are allocated by small commands, of which a checkpoint after 16 MiB of log would
/// let a restart repeat hundreds of thousands.
#[test]
fn a_restart_repeats_a_limited_number_of_metadata_commands() {
    let mut node = alone(false);
    for _ in 0..110 {
        for _ in 0..100 {
            node.command(Ticket(1), &CommandKind::AllocateProducers(1).into());
        }
        node.settle();
    }
    node.restart(at(100_000));
    assert!((10_000..11_000).contains(&node.group(METADATA_GROUP).unwrap().applied()));
}

/// Records may be published to a new partition before the subscription has its cursor there.
#[test]
fn a_subscription_misses_nothing_of_a_partition_that_is_added_later() {
    let mut node = alone(false);
    let first = node.partition;
    let ask = |node: &mut Single, command: Command| {
        node.command(Ticket(7), &command);
        node.settle();
    };
    node.produce(8, 3, b"value");
    ask(&mut node, subscription(SubscriptionSpec::default()));
    let spec = TopicSpec { partitions: 2, replicas: 1, ..Default::default() };
    let placements = vec![Placement { brokers: vec![1] }];
    let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
    ask(&mut node, CommandKind::ApplyTopic(topic).into());
    let second = node.metadata().group_of("default/t", 1).unwrap();
    node.partition = second;
    node.produce(8, 3, b"value");
    node.settle();
    node.pass_time(50, 1_950);
    let id = node.metadata().subscriptions["default/s"].id;
    let position = |group| {
        let state = node.group(group)?.machine().partition()?;
        state.cursors.get(id).map(|c| c.position())
    };
    assert_eq!(
        (position(first), position(second)),
        (Some(3), Some(0)),
        "latest, and nothing missed"
    );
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
            world.finish();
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
        // the drain waits for this broker, or chooses another one some seconds later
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
        assert!(after.len() == 3 && !after.contains(&new), "seed {seed}: {after:?}");
        world.check();
    }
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
    assert!(why.contains("supports feature levels up to 1, not 11; upgrade it first"), "{why}");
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
    world.finish();
    assert_eq!(world.faults.get("stop of a broker that is too old"), Some(&1));
}

#[test]
fn the_log_of_the_metadata_is_truncated_if_every_follower_can_receive_the_state_instead() {
    let cases = [(LEVEL_MAX, 1 << 20, 91), (LEVEL_BASE, 1 << 20, 1), (LEVEL_MAX, 10, 1)];
    for (level, truncation_state_bytes_max, start_index) in cases {
        let meta =
            MetadataState { feature_level: level.stored(), ..formed(1, TopicSpec::default()) };
        let limits =
            Limits { checkpoint_entries: 10, truncation_state_bytes_max, ..Default::default() };
        let mut node = start(1, &meta, limits);
        for _ in 0..100 {
            node.command(Ticket(1), &CommandKind::AllocateProducers(1).into());
            node.settle();
        }
        node.pass_time(50, 2_000);
        let first =
            (2..).find(|index| node.store.entries(METADATA_GROUP, *index, index + 1, 0).is_ok());
        assert_eq!(first, Some(start_index + 1), "{level:?}, {truncation_state_bytes_max}");
        node.restart(at(100_000));
        node.settle();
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
        let first = start(1, &meta, Limits::default());
        assert!(first.group(group).is_some_and(Replica::serves));
        let later = start(2, &meta, Limits::default());
        assert!(later.group(group).unwrap().conf().voters.is_empty(), "it waits for the leader");
    }
}

/// An earlier leader may have known a subscription that this one does not know yet.
#[test]
fn a_leader_with_outdated_metadata_keeps_the_positions_of_newer_subscriptions() {
    let mut node = alone(false);
    let group = node.partition;
    let (deleted, newer) = (node.metadata().last_id, node.metadata().last_id + 1);
    let update = |subscription| CursorUpdate { subscription, seek: Some(0), ..Default::default() };
    let cursors = vec![update(deleted), update(newer)];
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
    node.pass_time(50, 2_000);
    let cursors = &node.replica().machine().partition().unwrap().cursors;
    assert_eq!(cursors.iter().map(|(id, _)| id).collect::<Vec<_>>(), [newer]);
}

/// The leader of the metadata sends its oldest checkpoint to the successor of a damaged replica.
fn rebuild_metadata_from(node: &mut Single, old: &MetadataState, replica: u64) {
    let state = old.encode_to_vec().into();
    let (voters, learners) = (vec![2, 3], vec![replica]);
    let checkpoint =
        Checkpoint { index: 5, term: 2, voters, learners, state, ..Default::default() };
    let mut message = raft(MessageType::MsgSnapshot, 2, replica, 2);
    message.set_snapshot(to_snapshot(&checkpoint));
    node.receive(2, METADATA_GROUP, message);
    node.settle();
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
        let mut node = start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
        for ticket in 1..10 {
            node.produce(ticket, 1, b"value");
            node.settle();
        }
        // A heartbeat that names entries which the replica lacks proves its damage.
        let message = Message { commit: 99, ..raft(MessageType::MsgHeartbeat, 2, 1, 9) };
        node.receive(2, METADATA_GROUP, message);
        rebuild_metadata_from(&mut node, &old, meta.last_id + 1);
        assert_eq!(
            node.metadata().version,
            meta.version,
            "a running broker keeps the newer metadata"
        );
        if restarts {
            node.restart(at(100_000));
        }
        node.pass_time(100_000, 12_000);
        let replica = node.replica();
        assert!(replica.serves());
        assert_eq!(replica.log().tail().start_offset(), 0, "restarts: {restarts}");
    }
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
        let mut node = start(2, &formed(3, TopicSpec::default()), Limits::default());
        let unknown = Entry { entry_type, context, data: data.into(), ..entry(2, 2) };
        node.receive(1, METADATA_GROUP, first_append(1, 2, unknown, 2));
        let round = node.take_effects().round.unwrap();
        node.store.write(&round.ops).unwrap();
        node.written(round.id);
        node.synced(round.id);
        assert_eq!(node.take_effects().fatal.map(|record| record.index), Some(2), "{data:?}");
        assert!(node.damaged().is_empty(), "its data is intact");
    }
}

#[test]
fn a_broker_that_returns_applies_no_settings_that_may_have_changed_meanwhile() {
    let mut meta = formed(2, TopicSpec::default());
    let spec = TopicSpec { retention_bytes: 1, quorum_memory: true, ..Default::default() };
    let group = add_unreplicated_topic(&mut meta, spec);
    for has_changed in [false, true] {
        let mut node = start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
        node.partition = group;
        node.produce(1, 1, b"value");
        node.settle();
        node.restart(at(1));
        let direct = node.take_effects().direct;
        let [(_, PeerMessage::IncarnationQuery(query))] = direct[..] else { panic!("{direct:?}") };
        let (nonce, version) = (query.nonce, meta.version + u64::from(has_changed));
        let members = vec![BrokerId(1), BrokerId(2)];
        let answer = IncarnationAnswer { nonce, version, members, ..Default::default() };
        node.peer(BrokerId(2), PeerMessage::IncarnationAnswer(answer));
        node.pass_time(50, 6_000);
        assert_eq!(node.has_outdated_metadata(), has_changed);
        assert_eq!(node.start_offset(), u64::from(!has_changed));
        node.produce(2, 1, b"value");
        assert_eq!(node.take_effects().round.unwrap().sync, has_changed);
    }
}

#[test]
fn a_leader_with_outdated_metadata_removes_no_member_that_was_added_later() {
    let mut node = alone(false);
    let group = node.partition;
    let learners = vec![node.metadata().last_id + 1];
    let first = node.store.checkpoint(group, 1).unwrap().unwrap();
    let checkpoint = Checkpoint { learners: learners.clone(), ..first };
    node.store.write(&[WriteOp::PutCheckpoint { group, checkpoint }]).unwrap();
    node.restart(at(100_000));
    node.pass_time(100_000, 2_000);
    let replica = node.replica();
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
fn a_restarted_broker_decides_nothing_even_if_its_peers_know_no_newer_policies() {
    let mut world = World::new(1, 3, 3);
    let late = BrokerId(3);
    world.run(5_000, Faults::None);

    world.isolate_metadata(late, u64::MAX);
    world.brokers().into_iter().for_each(|broker| world.stop(broker, 100));
    world.run(3_000, Faults::None);
    assert!(world.taking_part().contains(&late));
    assert_eq!(world.enforced(late), None);

    world.settle();
    assert_eq!(world.enforced(late), Some([0, 0]));
}

#[test]
fn one_of_several_creations_wins_at_all_brokers_and_none_before_level_4() {
    for (seed, level) in [(1, LEVEL_MAX), (2, LEVEL_MAX), (3, LEVEL_MAX), (4, LEVEL_BASE)] {
        let mut world = World::with_short_logs(seed, 3, 3, level);
        let mut creators = BTreeSet::new();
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
fn queues_and_bindings_that_change_during_crashes_are_the_same_at_all_brokers() {
    let (mut bindings, mut deleted) = (0, 0);
    for seed in 0..8 {
        let mut world = World::with_short_logs(seed, 3, 3, LEVEL_MAX);
        for step in 0..300 {
            world.change_queues();
            world.run(100, if step % 10 == 9 { Faults::Crashes } else { Faults::None });
        }
        world.finish();
        let counts = world.check_queues();
        (bindings, deleted) = (bindings + counts.0, deleted + counts.1);
    }
    assert!(bindings > 0 && deleted > 0, "{bindings} bindings, {deleted} ranges of deletions");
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

/// Adds a topic whose only replica is on broker 1; returns its group.
fn add_unreplicated_topic(meta: &mut MetadataState, spec: TopicSpec) -> RaftGroupId {
    meta.apply(&topic("default/new", 1, spec)).unwrap();
    meta.group_of("default/new", 0).unwrap()
}

#[test]
fn a_replica_is_removed_if_only_a_range_in_a_checkpoint_records_its_deletion() {
    let meta = MetadataState { feature_level: LEVEL_MAX.stored(), ..formed(1, Default::default()) };
    let mut node = start(1, &meta, Limits::default());
    node.pass_time(50, 1_000);
    let queue = weir_sim::queues::declaration("default/q", &[BrokerId(1)]);
    node.command(Ticket(1), &CommandKind::DeclareQueue(Box::new(queue)).into());
    node.settle();
    let group = node.metadata().group_of("default/q", 0).unwrap();
    let copy = node.store.copy().load().unwrap().into_iter().find(|s| s.group == group).unwrap();
    let id = node.metadata().subscriptions["default/q"].id;
    let deletion = DeleteQueue { name: "default/q".into(), id };
    node.command(Ticket(2), &CommandKind::DeleteQueue(deletion).into());
    node.settle();
    node.checkpoint_all();
    node.settle();

    // The checkpoint of the metadata is on the disk, and the removal of the replica is not.
    let checkpoint = copy.checkpoints.first().cloned();
    node.store.write(&[WriteOp::Create { group, replica: copy.replica, checkpoint }]).unwrap();
    node.restart(at(2_000));
    node.settle();
    assert!(node.group(group).is_none() && node.group(node.partition).is_some());
    assert!(node.store.load().unwrap().iter().any(|s| s.group == group && s.destroyed));
}

#[test]
fn full_metadata_refuses_only_creations_until_something_is_deleted() {
    let limits = Limits { metadata_bytes_max: 1_000, ..Default::default() };
    let mut node = start(1, &formed(1, TopicSpec::default()), limits);
    let mut answer = |command: Command| {
        node.command(Ticket(1), &command);
        node.settle().pop().unwrap().1
    };
    let create = |number| topic(&format!("default/t{number}"), 1, TopicSpec::default());
    let done = Reply::Metadata(Ok(Answer::Done));
    assert_eq!(answer(subscription(SubscriptionSpec::default())), done);

    let refused = (0..100).find(|number| answer(create(*number)) != done).unwrap();
    assert!(matches!(answer(create(refused)), Reply::Metadata(Err(MetadataError::Full { .. }))));
    let changed = SubscriptionSpec { deliveries_max: 7, ..Default::default() };
    assert_eq!(answer(subscription(changed)), done);

    let deletion = Delete { name: "default/t".into(), ..Default::default() };
    assert_eq!(answer(CommandKind::DeleteTopic(deletion).into()), done);
    assert_eq!(answer(create(refused)), done);
}
