//! Idle partitions that send no heartbeats.

use super::*;

/// Creates three brokers with an idle partition that is quiescent at all of them; also returns its
/// leader.
fn asleep(seed: u64) -> (World, BrokerId) {
    let mut world = healthy(seed, 7_000); // until the preferred replica leads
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
        world.finish();
    }
}

#[test]
fn the_leadership_of_a_quiescent_partition_can_be_transferred() {
    let (mut world, leader) = asleep(0);
    let claim = world.claims()[0];
    let to = world.sleepers().into_iter().find(|broker| *broker != leader).unwrap();

    world.transfer_leadership(to);
    until_replaced(&mut world, claim, "after a transfer");
}

#[test]
fn a_leader_lost_while_its_partition_is_quiescent_is_replaced_as_soon_as_any() {
    for seed in 0..30 {
        let (mut world, leader) = asleep(seed);
        let before = world.claims()[0];
        match seed % 3 {
            0 => world.stop(leader, 1 << 40),
            1 => {
                isolate(&mut world, leader);
            }
            _ => world.break_offset_index(leader),
        }
        let took = until_replaced(&mut world, before, &format!("seed {seed}"));
        assert!(took < 2_500, "seed {seed}: {took} ms");
        world.finish();
    }
}

/// A damaged leader of version 0.2.0 stops without a transfer, while its broker runs on.
#[test]
fn a_follower_wakes_when_its_leader_reports_damage() {
    let (mut world, leader) = asleep(1);
    let follower = world.sleepers().into_iter().find(|at| *at != leader).unwrap();
    world.announce_damage(leader, follower);
    assert!(!world.sleepers().contains(&follower));
}

/// Followers wake when the leader's broker is suspended for a moment. They must not wait for
/// heartbeats then, which the leader of a quiescent group does not send.
#[test]
fn a_leader_of_a_quiescent_partition_keeps_leadership_when_its_broker_pauses() {
    for seed in 0..200 {
        let (mut world, leader) = asleep(seed);
        let before = world.claims();
        world.pause(leader, 210 + 2 * (seed % 20)); // shorter than an election timeout
        world.run(6_000, Faults::None);
        assert_eq!((world.claims(), world.sleepers().len()), (before, 3), "seed {seed}");
    }
}

#[test]
fn a_partition_that_is_quiescent_between_two_messages_keeps_its_leader() {
    for seed in 0..20 {
        let mut world = healthy(seed, 7_000);
        let before = world.claims();
        for round in 0..60 {
            world.lull(300 + 37 * ((seed + round) % 11));
            let who = BrokerId(1 + (seed + round) % 3);
            world.pause(who, 13 * (round % 16));
            world.run(700, Faults::None);
            assert_eq!(world.claims(), before, "seed {seed} round {round}");
        }
        world.finish();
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

/// A follower that stayed awake would start an election, and wake the others.
#[test]
fn a_heartbeat_and_the_announcement_of_quiescence_may_arrive_in_one_frame() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    let heartbeat = Message { commit: 1, ..raft(MessageType::MsgHeartbeat, ids[0], ids[2], 2) };
    for _ in 0..2 {
        node.receive(1, group, heartbeat.clone());
        node.settle(); // its term is on disk
    }
    node.receive(1, group, heartbeat);
    node.peer(BrokerId(1), PeerMessage::Asleep(vec![Asleep { group, term: 2, index: 1 }]));
    assert!(node.replica().is_asleep());
    let answers = node.take_effects().messages;
    assert_eq!(answers[0].1.message.msg_type, MessageType::MsgHeartbeatResponse);
    assert!(node.replica().is_asleep());
}

/// The announcement must not overtake heartbeats that wait for the disk.
#[test]
fn a_leader_with_a_slow_disk_announces_quiescence_after_its_heartbeats() {
    let mut first = First::leading(Limits { rounds_max: 1, ..Default::default() });
    let mut beats = 0;
    for tick in 1..40 {
        // A round of the metadata group is in flight during the tick.
        let mut append = Message {
            index: tick,
            log_term: 1 + u64::from(tick > 1),
            ..raft(MessageType::MsgAppend, 2, 1, 2)
        };
        append.entries = vec![entry(tick + 1, 2)].into();
        first.node.receive(2, METADATA_GROUP, append);
        let round = first.node.take_effects().round.unwrap();
        [2, 3].into_iter().for_each(|other| first.node.peer(BrokerId(other), PeerMessage::Alive));
        first.node.tick(at(1 + 50 * tick));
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
        first.node.settle();
        for from in [1, 2] {
            first.react_to(from, MessageType::MsgHeartbeatResponse, 0);
        }
    }
    panic!("it does not become quiescent");
}

#[test]
fn the_last_commit_and_the_announcement_of_quiescence_may_arrive_in_one_frame() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2)], 1));
    node.settle();
    node.peer(BrokerId(1), append(group, &ids, 2, (2, 2), &[], 2));
    node.peer(BrokerId(1), PeerMessage::Asleep(vec![Asleep { group, term: 2, index: 2 }]));
    node.settle();
    node.tick(at(100));
    assert!(node.replica().is_asleep());
}

#[test]
fn many_unused_partitions_take_turns_while_a_broker_is_away() {
    const UNUSED: usize = 200;
    let traffic = |seed, ticked_max| {
        let limits = Limits { ticked_max, ..Default::default() }; // of each shard
        let world = World::with(seed, 3, TopicSpec::default(), limits);
        let mut world = world.with_shards(weir_sim::ShardCount::Fixed(1));
        world.run(3_000, Faults::None);
        world.make_topic("default/unused", UNUSED as u32);
        world.run(20_000, Faults::None);
        let (led, asleep) = world.led_and_asleep();
        assert!(led > UNUSED && asleep >= 3 * UNUSED, "seed {seed}: {led} led, {asleep} asleep");
        let before = world.claims()[0];
        match seed % 2 {
            0 => world.stop(before.1, 1 << 40),
            _ => isolate(&mut world, before.1),
        }
        let took = until_replaced(&mut world, before, &format!("seed {seed}"));
        assert!(took < 2_500, "seed {seed}: the partition in use has waited for {took} ms");
        world.run(15_000, Faults::None);
        assert!(world.led_and_asleep().0 >= led, "seed {seed}");
        let sample = |_| {
            world.run(7, Faults::None);
            world.all_messages()
        };
        let messages: usize = (0..400).map(sample).sum();
        world.finish();
        world.run(30_000, Faults::None);
        assert!(world.led_and_asleep().1 >= 3 * UNUSED, "seed {seed}");
        messages
    };
    for seed in 0..2 {
        let [in_turns, at_once] = [20, 1_000].map(|ticked_max| traffic(seed, ticked_max));
        assert!(3 * in_turns < at_once, "seed {seed}: {in_turns} and {at_once} messages");
    }
}

/// Ten turns, as 10,000 partitions have with the default limit.
#[test]
fn partitions_that_take_turns_have_new_leaders_within_three_simulated_seconds() {
    let limits = Limits { ticked_max: 30, ..Default::default() };
    let mut world = World::with(1, 3, TopicSpec::default(), limits);
    world.run(3_000, Faults::None);
    world.make_topic("default/unused", 297);
    world.lull(1 << 40);
    world.run(20_000, Faults::None);
    assert_eq!(world.led_and_asleep().0, 300);

    world.stop(BrokerId(3), 1 << 40);
    for survivor in [1, 2] {
        world.lose_contact(BrokerId(survivor), BrokerId(3));
    }
    world.run(3_000, Faults::None);
    assert_eq!(world.led_and_asleep().0, 300);
}
