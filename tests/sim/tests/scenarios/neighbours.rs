//! Clusters in which brokers that share no partition exchange few pulses.

use super::*;
use weir_core::node::status::SILENCE_MS;

const BROKERS: u64 = 36;

/// An idle cluster, and a broker that leads a partition and shares none with a metadata voter.
struct Large {
    world: World,
    broker: BrokerId,
    led: RaftGroupId,
    neighbours: Vec<BrokerId>,
    /// The brokers that neither vote nor share a partition with it.
    distant: Vec<BrokerId>,
}

fn large() -> Large {
    let mut world = World::large(1, BROKERS, 10);
    world.lull(1 << 40);
    world.run(8_000, Faults::None);

    let meta = world.metadata().unwrap();
    let learners = meta.assignment(METADATA_GROUP).unwrap().replicas.iter().filter(|r| r.learner);
    let mut distant = Vec::from_iter(learners.map(|replica| BrokerId(replica.broker)));
    let is_apart = |at| meta.neighbours_of(at).chain([at]).all(|b| distant.contains(&b));
    let groups = meta.groups.keys().map(|id| RaftGroupId(*id));
    let mut leaders = groups.map(|group| (group, world.claims_of(group)[0].1));
    let (led, broker) = leaders.find(|(_, leader)| is_apart(*leader)).unwrap();

    let neighbours = Vec::from_iter(meta.neighbours_of(broker));
    distant.retain(|other| *other != broker && !neighbours.contains(other));
    Large { world, broker, led, neighbours, distant }
}

fn first_shard(world: &World, at: BrokerId) -> &Node {
    world.core(at, METADATA_GROUP).unwrap()
}

fn known_leader(world: &World, at: BrokerId, group: RaftGroupId) -> Option<BrokerId> {
    world.core(at, group)?.leader_of(group).map(|(_, leader)| leader)
}

fn copy_and_write(world: &mut World, broker: BrokerId) {
    world.copy_volume(broker);
    for _ in 0..3 {
        world.set_replicas(3); // every broker syncs the command, and adds a mark
        world.run(1_200, Faults::None);
    }
}

#[test]
fn few_pulses_keep_brokers_leaders_and_clocks_known_although_some_are_lost() {
    let Large { mut world, broker, led, distant, .. } = large();
    world.work = Default::default();
    for _ in 0..12 {
        for other in &distant {
            world.cut(broker, *other);
        }
        world.run(700, Faults::None);
        world.heal();
        world.run(300, Faults::None);

        for at in &distant {
            let node = first_shard(&world, *at);
            assert!(!node.is_silent(broker, SILENCE_MS) && node.confirmed_ms().is_some());
            assert_eq!(known_leader(&world, *at, led), Some(broker));
        }
    }

    let full_mesh = BROKERS * (BROKERS - 1) * 10 * 12;
    assert!(world.work.other_messages < full_mesh / 2, "{:?}", world.work);
}

#[test]
fn neighbours_replace_a_frozen_leader_at_once_and_distant_brokers_follow() {
    let Large { mut world, broker, led, neighbours, distant } = large();
    let uninformed = distant[0];
    for neighbour in &neighbours {
        world.cut(*neighbour, uninformed);
    }

    world.pause(broker, 60_000);
    world.run(2_000, Faults::None);
    let successor = known_leader(&world, distant[1], led).unwrap();
    assert!(neighbours.contains(&successor));

    world.heal();
    world.stop(broker, u64::MAX);
    world.run(5_500, Faults::None);
    assert_eq!(known_leader(&world, uninformed, led), Some(successor));
    assert!(distant.iter().all(|at| first_shard(&world, *at).is_silent(broker, SILENCE_MS)));
}

#[test]
fn a_restarted_broker_does_not_wait_for_the_turns_of_distant_ones() {
    let Large { mut world, broker, distant, .. } = large();
    world.stop(broker, 100);
    world.run(1_500, Faults::None);

    assert!(world.taking_part().contains(&broker));
    assert!(distant.iter().all(|other| !first_shard(&world, broker).is_silent(*other, 500)));
    for group in world.metadata().unwrap().groups.keys() {
        assert!(known_leader(&world, broker, RaftGroupId(*group)).is_some(), "group {group}");
    }
}

#[test]
fn an_old_copy_that_only_neighbours_can_recognize_waits_for_one_of_them() {
    let Large { mut world, broker, neighbours, .. } = large();
    copy_and_write(&mut world, broker);

    // After a power loss, brokers know only what they have written.
    world.roll_back(broker);
    for other in world.brokers() {
        world.stop(other, if neighbours.contains(&other) { u64::MAX } else { 100 });
    }
    world.run(7_000, Faults::None);
    assert_eq!(first_shard(&world, broker).startup(), Startup::Asking);

    world.start_again(neighbours[0]);
    world.run(1_000, Faults::None);
    assert!(
        matches!(world.alarms[..], [Alarm::RolledBack { broker: old, .. }, ..] if old == broker)
    );
    assert!(!world.taking_part().contains(&broker));
}

#[test]
fn voters_stand_in_for_dead_neighbours_and_still_recognize_an_old_copy() {
    let Large { mut world, broker, neighbours, .. } = large();
    for neighbour in &neighbours {
        world.stop(*neighbour, u64::MAX);
    }
    world.stop(broker, 100);
    world.run(25_000, Faults::None);
    assert_eq!(first_shard(&world, broker).startup(), Startup::Asking);
    assert_eq!(world.alarms, [Alarm::WitnessesSilent { broker, witnesses: neighbours }]);

    world.run(8_000, Faults::None);
    assert!(world.taking_part().contains(&broker));

    copy_and_write(&mut world, broker);
    world.roll_back(broker);
    world.start_again(broker);
    world.run(1_000, Faults::None);
    assert!(matches!(first_shard(&world, broker).startup(), Startup::RolledBack { .. }));
}

#[test]
fn silence_is_judged_by_the_senders_interval_whatever_the_receiver_takes_it_for() {
    // For the receiver, the sender is a neighbour in a small cluster.
    for (pause_ticks, silent_from_ms) in [(0, 2_000), (100, 7_000)] {
        let mut node = third(false);
        let paced = PacedPulse { pause_ticks, ..Default::default() };
        node.peer(BrokerId(1), PeerMessage::PacedPulse(paced));

        node.pass_time(1, silent_from_ms - 200);
        assert!(!node.is_silent(BrokerId(1), SILENCE_MS));
        node.pass_time(silent_from_ms - 199, 400);
        assert!(node.is_silent(BrokerId(1), SILENCE_MS));
    }
}

#[test]
fn no_store_is_discarded_in_reliance_on_a_broker_that_pauses() {
    let mut node = third(false);
    let paced = PacedPulse { pause_ticks: 100, ..Default::default() };
    node.peer(BrokerId(1), PeerMessage::PacedPulse(paced));
    assert!(node.can_replace("b-2"));

    node.pass_time(1, 3_000);
    assert!(!node.can_replace("b-2"));
}
