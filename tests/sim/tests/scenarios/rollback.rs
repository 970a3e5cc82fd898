//! Volumes that are replaced by old copies, and logs that have lost committed entries.

use super::*;

/// Two brokers acknowledge records that the third does not have. Then the disk of one is replaced
/// by an old copy. Without the guard, it and the third would continue without these records.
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
        let mut world = healthy(seed, 5_000);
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
        world.finish();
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

/// A leader that has lost entries and whose log has grown since has other entries at committed indexes.
#[test]
fn a_leader_that_sends_other_entries_in_the_place_of_committed_ones_raises_an_alarm() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2), (3, 2)], 3));
    node.settle();
    node.peer(BrokerId(1), append(group, &ids, 4, (2, 4), &[(3, 4)], 2));
    let alarms = node.take_effects().alarms;
    let expected =
        Alarm::CommittedLogLost { group, leader: BrokerId(1), follower: BrokerId(3), committed: 3 };
    assert_eq!(alarms, [expected]);
}

/// The second message must not be compared with the entries that the first one has replaced,
/// although no round has contained the new ones yet.
#[test]
fn entries_that_replace_uncommitted_ones_may_be_sent_twice_before_they_are_written() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2), (3, 2)], 2));
    node.settle();
    for _ in 0..2 {
        node.peer(BrokerId(1), append(group, &ids, 4, (2, 2), &[(3, 4)], 3));
    }
    assert_eq!(node.drain().alarms, []);
    assert_eq!(node.replica().applied(), 3);
}
