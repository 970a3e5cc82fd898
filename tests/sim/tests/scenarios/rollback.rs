//! Volumes that are replaced by old copies, and logs that have lost committed entries.

use super::*;
use weir_core::node::incarnation::IdOrigin;
use weir_core::shards::{FIRST_SHARD, Shards};
use weir_store::mem::MemStore;

/// Two brokers acknowledge records that the third does not have. Then the disk of one is replaced
/// by an old copy. Without the guard, it and the third would continue without these records.
fn roll_back_one(world: &mut World, seed: u64, [copied, away, other]: [BrokerId; 3]) {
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
        roll_back_one(&mut world, seed, [copied, away, other]);
    }
}

#[test]
fn a_copy_from_before_a_founders_first_sync_is_detected() {
    for seed in 0..10 {
        let mut world = World::new(seed, 3, 3);
        let (copied, away, other) = three(seed);
        world.copy_volume(copied);
        world.run(8_000, Faults::None);
        roll_back_one(&mut world, seed, [copied, away, other]);
    }
}

#[test]
fn a_copy_whose_newest_checkpoint_has_a_single_broker_is_detected() {
    let (mut world, first) = (World::new(1, 1, 1), BrokerId(1));
    world.run(1_000, Faults::None);
    ["second", "third"].into_iter().for_each(|name| world.add_broker(name));
    world.run(8_000, Faults::None);
    assert_eq!(world.taking_part().len(), 3);

    world.copy_volume(first);
    world.run(8_000, Faults::None);
    world.roll_back(first);
    world.run(5_000, Faults::None);
    assert!(matches!(world.alarms[..], [Alarm::RolledBack { .. }, ..]), "{:?}", world.alarms);
    assert!(!world.taking_part().contains(&first));
}

#[test]
fn a_copy_from_before_a_joiners_first_metadata_is_detected() {
    for seed in 0..10 {
        let mut world = healthy(seed, 2_000);
        let (lost, away, other) = three(seed);
        let joiner = join_without_metadata(&mut world, seed, lost);
        world.copy_volume(joiner);
        world.heal();
        world.run(15_000, Faults::None);
        roll_back_one(&mut world, seed, [joiner, away, other]);
    }
}

/// Replaces a broker, and returns its successor, which gets no metadata until [`World::heal`]. With
/// an odd seed, the successor has stored its first incarnation; otherwise its disk is empty.
fn join_without_metadata(world: &mut World, seed: u64, lost: BrokerId) -> BrokerId {
    world.lose_volume(lost);
    let joiner = (0..10_000).find_map(|_| {
        world.run(1, Faults::None);
        world.brokers().into_iter().find(|broker| broker.0 > 3)
    });
    let joiner = joiner.expect("a broker joins");

    world.isolate_metadata(joiner, u64::MAX);
    world.run(if seed % 2 == 1 { 500 } else { 1 }, Faults::None);
    assert_eq!(world.metadata_replica(joiner), None, "seed {seed}");
    joiner
}

#[test]
fn founders_that_all_lose_power_before_their_first_sync_take_part() {
    for (seed, brokers) in (0..20).zip([1, 3].into_iter().cycle()) {
        let mut world = World::new(seed, brokers, brokers as u32);
        world.brokers().into_iter().for_each(|broker| world.stop(broker, 100));
        world.run(2_000, Faults::None);
        assert_eq!(world.taking_part(), world.brokers(), "seed {seed}");
        assert_eq!(world.alarms, [], "seed {seed}");
        world.finish();
    }
}

#[test]
fn a_joiner_that_loses_power_before_its_first_metadata_takes_part() {
    for seed in 0..10 {
        let mut world = healthy(seed, 2_000);
        let joiner = join_without_metadata(&mut world, seed, three(seed).0);
        world.stop(joiner, 100);
        world.run(2_000, Faults::None);
        assert!(world.taking_part().contains(&joiner), "seed {seed}");
        assert_eq!(world.alarms, [], "seed {seed}");
        world.finish();
    }
}

/// If most members are such joiners, the brokers that contact them are no majority.
#[test]
fn a_joiner_without_metadata_asks_the_members_that_an_answer_names() {
    let store = std::sync::Arc::new(MemStore::default());
    let origin = IdOrigin::EarlierProcess;
    let opened =
        Node::open_shards(BrokerId(5), origin, store, Limits::default(), 1, at(0), Shards::ONE);
    let mut node = opened.unwrap().remove(FIRST_SHARD);
    let queries_until = |node: &mut Node, ms| {
        node.tick(at(ms));
        let queries = node.take_effects().direct.into_iter().filter_map(|sent| match sent {
            (to, PeerMessage::IncarnationQuery(query)) => Some((to.0, query.nonce)),
            _ => None,
        });
        BTreeMap::from_iter(queries)
    };

    node.peer(BrokerId(1), PeerMessage::Alive);
    let nonce = queries_until(&mut node, 1_000)[&1];
    let members = (1..=5).map(BrokerId).collect();
    let answer = IncarnationAnswer { nonce, version: 9, members, ..Default::default() };
    node.peer(BrokerId(1), PeerMessage::IncarnationAnswer(answer));

    assert_eq!(Vec::from_iter(queries_until(&mut node, 2_000).into_keys()), [1, 2, 3, 4]);
    assert_eq!(node.startup(), Startup::Asking);
}

#[test]
fn a_cluster_that_serves_with_half_of_its_brokers_survives_a_restart() {
    let mut world = World::new(1, 6, 3);
    world.run(5_000, Faults::None);
    (4..=6).for_each(|id| world.stop(BrokerId(id), u64::MAX));
    world.run(5_000, Faults::None);

    world.stop(BrokerId(1), 100);
    world.run(10_000, Faults::None);
    assert_eq!(world.taking_part(), [1, 2, 3].map(BrokerId));
    world.finish();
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
