//! How brokers learn the leaders of partitions.

use super::*;

/// Runs a cluster without clients until it is at rest, and returns the work of the next 20 seconds.
fn idle_work(world: &mut World) -> weir_sim::Work {
    world.lull(1 << 40);
    world.run(40_000, Faults::None);
    world.work = Default::default();
    world.run(20_000, Faults::None);
    assert!(world.knows_all_leaders());
    world.work
}

#[test]
fn idle_traffic_is_independent_of_the_number_of_partitions() {
    let [few, many] = [6, 600].map(|partitions| idle_work(&mut World::large(1, 6, partitions)));
    println!("{few:?}\n{many:?}");

    assert_eq!((many.announcements, many.partition_messages), (0, 0));
    assert!(many.other_messages <= few.other_messages * 11 / 10);
}

#[test]
fn all_leaders_are_repeated_while_older_brokers_may_run() {
    let work = idle_work(&mut World::at_level(1, 5, 3, FeatureLevel::new(10)));
    assert!(work.announcements >= 100, "{work:?}");
}

#[test]
fn a_broker_without_a_replica_learns_of_a_leader_whose_announcement_it_has_missed() {
    for seed in 0..5 {
        let mut world = World::new(seed, 5, 3);
        idle_work(&mut world);
        let (term, leader) = world.claims()[0];
        let successor = world.sleepers().into_iter().find(|at| *at != leader).unwrap();
        let outsider = world.brokers().into_iter().find(|at| world.replica(*at).is_none()).unwrap();

        world.cut(successor, outsider);
        world.transfer_leadership(successor);
        world.run(800, Faults::None);
        assert!(world.leaders().contains(&(outsider, term, leader)), "seed {seed}");

        world.heal();
        world.run(500, Faults::None);
        assert!(world.leaders().contains(&(outsider, term + 1, successor)), "seed {seed}");
    }
}
