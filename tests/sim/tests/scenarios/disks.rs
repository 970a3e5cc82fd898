//! Disks that are slow, stalled or full.

use super::*;

#[test]
fn a_disk_that_does_not_answer_is_reported() {
    let mut node = alone(false);
    for step in 0..40 {
        node.tick(at(100 + step * 50));
        node.produce(step + 1, 1, b"value");
        node.settle();
        assert!(node.stalled_for_ms() < 300, "{} ms", node.stalled_for_ms());
    }
    node.produce(99, 1, b"value");
    let mut late = Vec::new();
    for step in 0..200 {
        late.extend(node.take_effects().round);
        node.tick(at(3_000 + step * 50));
    }
    assert!(node.stalled_for_ms() > 5_000, "the disk has not answered for ten seconds");
    for round in late {
        node.store.write(&round.ops).unwrap();
        node.synced(round.id);
    }
    node.settle();
    node.tick(at(13_050));
    node.tick(at(13_300));
    node.settle();
    assert!(node.stalled_for_ms() < 300, "{} ms", node.stalled_for_ms());
}

#[test]
fn leadership_moves_to_a_broker_with_disk_space_also_at_a_planned_stop() {
    for seed in 0..10 {
        let mut world = healthy(seed, 7_000);
        let (_, leader) = world.claims()[0];
        let [full, with_space] = [1, 2].map(|step| BrokerId(1 + (leader.0 - 1 + step) % 3));
        world.lower_disk_space(full);
        world.run(200, Faults::None);
        if seed % 2 == 0 {
            world.lower_disk_space(leader);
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
fn no_more_is_accepted_than_the_disk_had_space_for_when_it_was_measured() {
    let mut node = alone(false);
    let mut ticket = 0;
    // publishes batches of 1 MiB
    let mut offer = |node: &mut Single, count: u64| {
        (0..count).for_each(|at| node.produce(ticket + at, 1, &vec![0; 1 << 20]));
        ticket += count;
    };
    let accepted = |replies: Vec<(Ticket, Reply)>| {
        let refused =
            replies.iter().filter(|(_, r)| *r == Reply::Refused(Refusal::DiskFull)).count();
        replies.len() - refused
    };
    let writable = (10 << 20) + (512 << 10);
    let measure =
        |node: &mut Node| node.set_disk(DiskSpace::Available, writable, node.stored_bytes());
    measure(&mut node.node);
    offer(&mut node, 20);
    assert_eq!(accepted(node.settle()), 10);
    offer(&mut node, 1);
    assert_eq!(accepted(node.settle()), 0, "it was not measured again");
    measure(&mut node.node);
    offer(&mut node, 6);
    // Measured before these are written: they count against the measured space,
    measure(&mut node.node);
    offer(&mut node, 10);
    assert_eq!(accepted(node.settle()), 10);
    // also while they are in a round,
    measure(&mut node.node);
    offer(&mut node, 6);
    let round = node.take_effects().round.unwrap();
    measure(&mut node.node);
    offer(&mut node, 10);
    node.store.write(&round.ops).unwrap();
    node.synced(round.id);
    assert_eq!(accepted(node.settle()), 10);
    // and after they were written, if the measurement is older.
    measure(&mut node.node);
    let stored_before = node.stored_bytes();
    offer(&mut node, 6);
    assert_eq!(accepted(node.settle()), 6);
    node.set_disk(DiskSpace::Available, writable, stored_before);
    offer(&mut node, 10);
    assert_eq!(accepted(node.settle()), 4);
}

#[test]
fn acknowledgements_are_refused_once_they_have_used_up_the_reserve() {
    let mut node = alone(false);
    let group = node.partition;
    for (disk, reply) in [
        (DiskSpace::Full, Reply::Done),
        (DiskSpace::Spent, Reply::Refused(Refusal::Overloaded)),
        (DiskSpace::Full, Reply::Done),
    ] {
        let stored = node.stored_bytes();
        node.set_disk(disk, 0, stored);
        node.control(Ticket(1), group, &Control::default());
        assert_eq!(node.settle(), [(Ticket(1), reply)], "{disk:?}");
    }
}

#[test]
fn a_leader_whose_disk_is_slow_gives_leadership_away_and_does_not_get_it_back() {
    for seed in 0..20 {
        let mut world = healthy(seed, 7_000);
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
        world.finish();
    }
}

fn assert_another_leads(world: &World, former: BrokerId, seed: u64) {
    let leaders = world.leaders();
    let informed = leaders.iter().filter(|(_, _, leader)| *leader != former);
    assert_eq!(informed.count(), 3, "seed {seed}: {leaders:?}");
}

#[test]
fn a_leader_whose_disk_hangs_is_replaced_whether_or_not_its_topic_waits_for_syncs() {
    for seed in 0..16 {
        let topic = TopicSpec { quorum_memory: seed % 2 == 1, ..Default::default() };
        let limits = Limits { rounds_max: 1 + seed as usize / 8 * 31, ..Default::default() };
        let mut world = World::with(seed, 3, topic, limits);
        world.run(7_000, Faults::None);
        world.lull(40_000);
        world.run(40_000, Faults::None);

        let (_, leader) = world.claims()[0];
        world.hang_disk(leader);
        world.run(1_000, Faults::None);
        if seed % 4 < 2 {
            world.lower_disk_space(leader);
        }
        world.run(11_000, Faults::None);
        assert_another_leads(&world, leader, seed);
        world.finish();
    }
}

/// Only a write reveals that a disk hangs, so publishers return 15 s after the disks stop.
#[test]
fn two_hung_disks_among_five_idle_brokers_do_not_hide_each_other() {
    for seed in 0..4 {
        let mut world = World::with(seed, 5, TopicSpec::default(), Limits::default());
        world.run(7_000, Faults::None);
        world.lull(55_000);
        world.run(40_000, Faults::None);

        let (_, leader) = world.claims()[0];
        let hung = [leader, BrokerId(1 + leader.0 % 5)];
        for broker in hung {
            world.hang_disk(broker);
        }
        world.run(30_000, Faults::None);

        let claims = world.claims();
        assert!(claims.iter().any(|(_, at)| !hung.contains(at)), "seed {seed}: {claims:?}");
    }
}

#[test]
fn quiescent_partitions_leave_a_hung_disk_together_with_the_busy_one() {
    let limits = Limits { rounds_max: 1, ..Default::default() };
    for seed in 0..5 {
        let mut world = World::with(seed, 3, TopicSpec::default(), limits.clone());
        world.run(3_000, Faults::None);
        world.make_topic("default/unused", 6);
        world.run(20_000, Faults::None);

        let (_, hung) = world.claims()[0];
        world.hang_disk(hung);
        world.run(7_000, Faults::None);
        for group in world.metadata().unwrap().groups.keys() {
            let claims = world.claims_of(RaftGroupId(*group));
            assert!(claims.iter().any(|(_, at)| *at != hung), "seed {seed}, group {group}");
        }
    }
}

#[test]
fn a_full_leader_gives_way_also_to_followers_that_hold_back() {
    for seed in 0..10 {
        let mut world = healthy(seed, 7_000);
        let (_, leader) = world.claims()[0];
        world.slow_disk(BrokerId(1 + leader.0 % 3));
        world.report_damaged_table(BrokerId(1 + (leader.0 + 1) % 3));
        world.run(6_000, Faults::None);

        world.lower_disk_space(leader);
        world.run(15_000, Faults::None);
        assert_another_leads(&world, leader, seed);
    }
}

#[test]
fn leadership_does_not_move_if_all_disks_are_equally_slow() {
    for seed in 0..10 {
        let mut world = healthy(seed, 7_000);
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
        world.finish();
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
    let mut world = healthy(0, 3_000);
    world.stall_disks(600_000);
    world.run(200, Faults::None);
    world.finish();
}
