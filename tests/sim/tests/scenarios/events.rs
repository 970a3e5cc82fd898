//! The events from which a broker's log explains a change of leader.

use super::*;

fn events(world: &World) -> impl Iterator<Item = &ReplicaEvent> {
    world.events.iter().map(|(_, event)| event)
}

/// The causes of all elections that replaced a leader on this broker.
fn takeovers(world: &World, from: BrokerId) -> Vec<ElectionCause> {
    let cause = |event: &ReplicaEvent| match event {
        ReplicaEvent::Elected { previous, cause, .. } if *previous == Some(from) => Some(*cause),
        _ => None,
    };
    events(world).filter_map(cause).collect()
}

#[test]
fn the_successor_of_a_crashed_leader_reports_the_broken_connection() {
    let mut world = healthy(1, 3_000);
    let (_, leader) = world.claims()[0];

    // Messages that are still on their way would prove that the leader is alive.
    isolate(&mut world, leader);
    world.run(100, Faults::None);
    world.crash(leader);
    (1..=3).for_each(|id| world.lose_contact(BrokerId(id), leader));
    world.run(3_000, Faults::None);

    let causes = takeovers(&world, leader);
    assert!(causes.contains(&ElectionCause::ConnectionLost), "{:?}", world.events);
}

#[test]
fn both_sides_of_a_network_partition_report_it_and_not_an_earlier_broken_connection() {
    let mut world = healthy(11, 3_000);
    let (_, leader) = world.claims()[0];
    for follower in world.brokers().into_iter().filter(|broker| *broker != leader) {
        world.lose_contact(follower, leader);
        world.run(1_000, Faults::None);
    }
    let (term, leader) = world.claims()[0];
    world.events.clear();

    isolate(&mut world, leader);
    world.run(3_000, Faults::None);

    let mut causes = takeovers(&world, leader);
    causes.dedup();
    assert_eq!(causes, [ElectionCause::LeaderSilent]);
    let step_down = ReplicaEvent::SteppedDown { term, cause: StepDownCause::QuorumLost };
    assert!(events(&world).any(|event| *event == step_down), "{:?}", world.events);
}

#[test]
fn a_drain_reports_the_transfer_and_the_new_members() {
    let mut world = World::new(1, 4, 3);
    world.run(3_000, Faults::None);
    let (_, leader) = world.claims()[0];
    world.events.clear();

    world.drain(leader);
    world.run(10_000, Faults::None);

    assert!(takeovers(&world, leader).contains(&ElectionCause::Transfer), "{:?}", world.events);
    let is_complete = |event: &ReplicaEvent| match event {
        ReplicaEvent::MembersChanged { voters, .. } => {
            voters.len() == 3 && !voters.contains(&leader)
        }
        _ => false,
    };
    assert!(events(&world).any(is_complete), "{:?}", world.events);
}

#[test]
fn a_follower_reports_entries_that_a_new_leader_replaces() {
    let mut node = third(false);
    let group = node.partition;
    let ids = replica_ids(&node);
    node.peer(BrokerId(1), append(group, &ids, 2, (1, 1), &[(2, 2)], 1));
    node.settle();

    node.peer(BrokerId(1), append(group, &ids, 3, (1, 1), &[(2, 3)], 1));

    assert_eq!(node.take_effects().events, [(group, ReplicaEvent::Truncated { offset: 0 })]);
}
