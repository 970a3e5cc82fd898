//! What a log keeps, and what it removes.

use super::*;

#[test]
fn deleted_records_free_their_space_unless_a_subscription_needs_them() {
    let mut meta = formed(1, TopicSpec::default());
    meta.apply(&subscription(SubscriptionSpec::default())).unwrap();
    let mut node = start(1, &meta, Limits { checkpoint_bytes: 1, ..Default::default() });
    let group = node.partition;
    node.pass_time(50, 1_000);
    for _ in 0..3 {
        node.produce(1, 10, &vec![0; 1 << 20]);
        node.settle();
    }
    let subscription = meta.subscriptions["default/s"].id;
    let cursors = vec![CursorUpdate { subscription, seek: Some(25), ..Default::default() }];
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
    node.settle();
    let refused = Reply::Refused(Refusal::Unacknowledged { offset: 25 });
    for (offset, reply) in [(26, refused), (25, Reply::Done), (3, Reply::Done)] {
        node.delete_records(Ticket(2), group, offset);
        assert_eq!(node.settle(), [(Ticket(2), reply)]);
    }
    node.pass_time(1_050, 11_000);
    node.restart(at(100_000));
    node.settle();
    let log = node.replica().log();
    assert_eq!((log.tail().start_offset(), log.oldest().unwrap().next_offset), (25, 20));
}

#[test]
fn a_deleted_subscription_holds_no_records_but_one_that_is_not_known_yet_does() {
    use weir_core::machine::metadata::command::Delete;

    let mut meta = formed(1, TopicSpec::default());
    meta.apply(&subscription(SubscriptionSpec::default())).unwrap();
    let mut node = start(1, &meta, Limits::default());
    let group = node.partition;
    node.pass_time(50, 1_000);
    node.produce(1, 10, b"value");
    node.settle();

    let subscription = meta.last_id + 100;
    let cursors = vec![CursorUpdate { subscription, seek: Some(5), ..Default::default() }];
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
    let delete = Delete { name: "default/s".into(), ..Default::default() };
    node.command(Ticket(2), &CommandKind::DeleteSubscription(delete).into());
    node.settle();

    let refused = Reply::Refused(Refusal::Unacknowledged { offset: 5 });
    for (offset, reply) in [(6, refused), (5, Reply::Done)] {
        node.delete_records(Ticket(3), group, offset);
        assert_eq!(node.settle(), [(Ticket(3), reply)]);
    }
}

#[test]
fn an_adopted_group_keeps_its_offsets_and_holds_records_only_on_request() {
    for holds_retention in [false, true] {
        let meta = formed(1, TopicSpec { retention_ms: 1_000, ..Default::default() });
        let mut meta = MetadataState { feature_level: LEVEL_MAX.stored(), ..meta };
        let adopted = Some(AdoptedGroup { id: "g".into(), holds_retention });
        meta.apply(&subscription(SubscriptionSpec { group: adopted, ..Default::default() }))
            .unwrap();
        let create = meta.place_coordinators(1, &Default::default()).unwrap();
        meta.apply(&CommandKind::CreateCoordinators(create).into()).unwrap();
        let mut limits = Limits::default();
        limits.groups.retention_ms = 1_000;
        let mut node = start(1, &meta, limits);
        node.pass_time(50, 1_000);
        node.produce(1, 10, b"value");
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
        node.settle();
        assert_eq!(kept(&node), [true, true]);
        node.pass_time(1_050, 70_000);
        assert_eq!(kept(&node), [true, false]);
        assert_eq!(node.start_offset(), if holds_retention { 0 } else { 10 });
    }
}

#[test]
fn retention_by_time_continues_when_nothing_is_published() {
    let meta = formed(1, TopicSpec { retention_ms: 60_000, ..Default::default() });
    let mut node = start(1, &meta, Limits::default());
    let tick = |node: &mut Single, second: u64| node.pass_time(second * 1_000, 1);
    tick(&mut node, 1);
    node.produce(1, 7, b"value");
    (1..60).for_each(|s| tick(&mut node, s));
    assert_eq!(node.start_offset(), 0, "it is younger than a minute");
    (60..200).for_each(|s| tick(&mut node, s));
    assert_eq!(node.start_offset(), 7, "it is older");
    assert_eq!(node.led_with_others(), 0, "no other replica could lead");
}

#[test]
fn retention_cuts_a_log_of_far_more_checkpoints_than_are_kept() {
    // Each second has a batch of about 1,100 bytes and a checkpoint.
    let by_time = TopicSpec { retention_ms: 1_000_000, ..Default::default() };
    let by_size = TopicSpec { retention_bytes: 1_100_000, ..Default::default() };
    for spec in [by_time, by_size] {
        let limits = Limits { checkpoint_bytes: 1_000, ..Limits::default() };
        let mut node = start(1, &formed(1, spec), limits);
        for second in 1..3_000 {
            node.tick(at(second * 1_000));
            node.settle();
            node.produce(second, 1, &[0; 1_020]);
            let kept = second - node.start_offset();
            assert!((second.min(950)..1_250).contains(&kept), "{kept} batches of {second}");
        }
    }
}

#[test]
fn retention_keeps_what_a_subscription_has_not_read() {
    // A redrive keeps nothing by itself, and does not change what other subscriptions keep.
    for (read, redriven) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut meta = formed(1, TopicSpec { retention_bytes: 10_000, ..Default::default() });
        // The topic holds dead letters of a subscription of another topic.
        meta.apply(&topic("default/other", 1, TopicSpec::default())).unwrap();
        if read {
            meta.apply(&subscription(SubscriptionSpec::default())).unwrap();
        }
        let dead_letter_topic = "default/t".into();
        let spec = SubscriptionSpec {
            topic: "default/other".into(),
            dead_letter_topic,
            ..Default::default()
        };
        let other = ApplySubscription { name: "default/o".into(), spec, ..Default::default() };
        meta.apply(&CommandKind::ApplySubscription(other).into()).unwrap();
        if redriven {
            meta.apply(
                &CommandKind::OpenRedrive(OpenRedrive { subscription: "default/o".into() }).into(),
            )
            .unwrap();
        }
        let mut node = start(1, &meta, Limits { checkpoint_bytes: 2_000, ..Default::default() });
        let group = node.partition;
        for tick in 1..600 {
            node.tick(at(tick * 50));
            node.produce(tick, 1, &[7; 100]);
            node.settle();
        }
        let start = node.start_offset();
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
        let mut starts = BTreeMap::<BrokerId, u64>::new();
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
        let after: BTreeSet<u64> = world.log_starts().into_iter().map(|(_, s, _)| s).collect();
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
        world.finish();
    }
}

/// At full load a log grows by gigabytes in the five seconds between two checks of all topics.
#[test]
fn a_log_does_not_exceed_its_size_limit_at_full_load() {
    let meta = formed(1, TopicSpec { retention_bytes: 100_000, ..Default::default() });
    let mut node = start(1, &meta, Limits { checkpoint_bytes: 5_000, ..Default::default() });
    let (mut most, mut ticket) = (0, 0);
    for tick in 1..400 {
        node.tick(at(tick * 50));
        for _ in 0..50 {
            ticket += 1;
            node.produce(ticket, 1, &[7; 1_000]);
            node.settle();
        }
        most = most.max(node.replica().kept_bytes());
    }
    // four ticks between two checks, and one checkpoint
    assert!(most < 100_000 + 5 * 50 * 1_100 + 10_000, "{most} bytes");
}

/// A cut is itself a record that expires.
#[test]
fn an_idle_log_is_not_cut_repeatedly() {
    let meta = formed(1, TopicSpec { retention_ms: 10_000, ..Default::default() });
    let mut node = start(1, &meta, Limits { checkpoint_bytes: 1_000, ..Default::default() });
    for at in 1..40 {
        node.produce(at, 1, &[7; 100]);
        node.settle();
    }
    let before = node.replica().last_index();
    node.pass_time(50, 999_950);
    let replica = node.replica();
    assert_eq!(replica.log().tail().start_offset(), 39, "everything is removed");
    assert!(replica.last_index() <= before + 3, "{} entries more", replica.last_index() - before);
}

#[test]
fn a_queue_has_its_position_at_once_and_frees_its_few_messages_once_they_are_acknowledged() {
    let meta = MetadataState { feature_level: LEVEL_MAX.stored(), ..formed(1, Default::default()) };
    let mut node = start(1, &meta, Limits::default());
    node.pass_time(50, 1_000);
    let queue = weir_sim::queues::declaration("default/q", &[BrokerId(1)]);
    node.command(Ticket(1), &CommandKind::DeclareQueue(Box::new(queue)).into());
    node.settle();
    node.partition = node.metadata().group_of("default/q", 0).unwrap();
    assert_eq!(node.replica().machine().partition().unwrap().cursors.iter().count(), 1);

    let mut now_ms = 1_050;
    for first in [0, 3] {
        node.produce(1, 3, b"value");
        node.pass_time(now_ms, 70_000);
        assert_eq!(node.start_offset(), first);
        acknowledge_all(&mut node, "default/q");
        node.pass_time(now_ms + 70_000, 6_000);
        assert_eq!(node.start_offset(), first + 3);
        now_ms += 76_000;
    }
    let newest = |node: &Single| node.replica().log().checkpoints().back().unwrap().index;
    let before = newest(&node);
    node.pass_time(now_ms, 130_000);
    assert_eq!(newest(&node), before, "an idle queue writes no checkpoints");
}

#[test]
fn retention_reaches_the_last_of_more_replicas_than_one_tick_checks() {
    let spec = TopicSpec { retention_ms: 1_000, ..Default::default() };
    let mut meta = formed(1, spec.clone());
    for number in 1..=600 {
        meta.apply(&topic(&format!("default/t{number}"), 1, spec.clone())).unwrap();
    }
    let mut node = start(1, &meta, Limits::default());
    node.partition = meta.group_of("default/t600", 0).unwrap();

    node.produce(1, 3, b"old");
    node.pass_time(50, 12_000);
    assert_eq!(node.start_offset(), 3);
}
