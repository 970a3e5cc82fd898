//! Clusters whose brokers are in several racks.

use super::*;

const LAYOUTS: [&str; 5] = ["aabc", "aaabc", "aaabbcc", "abcabca", "aaaaabbbbccd"];

/// Stops all brokers of a rack, and checks that the metadata and all partitions continue.
fn continues_without(world: &mut World, rack: char, case: &str) {
    let before = world.metadata().unwrap();
    for broker in before.brokers.values().filter(|broker| broker.rack == rack.to_string()) {
        world.stop(BrokerId(broker.id), u64::MAX);
    }
    world.run(5_000, Faults::None);

    let acknowledged = world.history.acknowledged();
    world.run(1_000, Faults::None);
    assert!(
        world.history.acknowledged() > acknowledged,
        "{case}: nothing is stored without {rack}"
    );
    assert_eq!(world.led_and_asleep().0, before.groups.len(), "{case}: leaders without {rack}");
}

/// The same for a balanced cluster, in which nothing may move either.
fn survives_the_loss_of(world: &mut World, rack: char, case: &str) {
    let before = world.metadata().unwrap();
    continues_without(world, rack, case);
    assert_eq!(world.metadata().unwrap().groups, before.groups, "{case}: moves without {rack}");
}

#[test]
fn replicas_that_were_placed_without_racks_come_to_survive_the_loss_of_each() {
    for (seed, layout) in (0..).zip(LAYOUTS) {
        let mut world = World::in_racks(seed, layout);
        for rack in ['a', 'b', 'c'] {
            world.run(15_000, Faults::None);
            survives_the_loss_of(&mut world, rack, layout);
            world.heal();
        }
        world.finish();
    }
}

#[test]
fn racks_are_repaired_through_random_faults() {
    for seed in 0..30 {
        let layout = LAYOUTS[seed as usize % 4];
        let mut world = World::in_racks(seed, layout);
        world.run(10_000, if layout.len() > 4 { Faults::All } else { Faults::Crashes });
        world.finish();

        world.run(15_000, Faults::None);
        let meta = world.metadata().unwrap();
        let racks = BTreeSet::from_iter(meta.brokers.values().map(|broker| broker.rack.as_str()));
        if racks.is_superset(&["a", "b", "c"].into()) {
            survives_the_loss_of(&mut world, 'a', &format!("seed {seed}"));
        }
        world.finish();
    }
}

/// Runs until every partition is quiescent, and returns the work of the following two seconds.
fn idle_work(world: &mut World, partitions: u32) -> weir_sim::Work {
    world.lull(u64::MAX / 2);
    let is_quiescent = (0..60).any(|_| {
        world.run(500, Faults::None);
        world.led_and_asleep().1 == 3 * (partitions as usize + 2)
    });
    assert!(is_quiescent, "{:?} are led and quiescent", world.led_and_asleep());

    world.work = Default::default();
    world.run(2_000, Faults::None);
    world.lull(0);
    world.work
}

fn is_quiet_and_survives_a_rack(brokers: u64, partitions: u32) {
    let mut world = World::large(brokers, brokers, partitions);
    let work = idle_work(&mut world, partitions);
    println!("two idle seconds of {brokers} brokers with {partitions} partitions: {work:?}");
    // The controller may still move a few preferred leaders.
    assert!(work.partition_messages < 1_000 && work.rounds < 40 * brokers, "{work:?}");
    assert!(work.other_messages < 50 * brokers * brokers, "{work:?}");

    continues_without(&mut world, 'a', &format!("{brokers} brokers"));
    world.check();
}

#[test]
fn clusters_of_many_sizes_are_quiet_while_idle_and_survive_the_loss_of_a_rack() {
    for brokers in [3, 4, 5, 7, 12, 30] {
        is_quiet_and_survives_a_rack(brokers, 10 * brokers as u32);
    }
}

#[test]
fn a_hundred_brokers_with_ten_thousand_partitions_survive_the_loss_of_a_rack() {
    is_quiet_and_survives_a_rack(100, 10_000);
}

#[test]
fn a_drain_passes_over_a_broker_whose_disk_the_replica_fills() {
    let mut world = World::large(1, 9, 9);
    world.run(5_000, Faults::None);
    let rack = [1, 4, 7].map(BrokerId);
    let holder = rack.into_iter().find(|at| world.replica(*at).is_some()).unwrap();
    world.drain(holder);

    let is_target = |world: &World, at: &BrokerId| {
        *at != holder
            && world.metadata().unwrap().groups[&world.group().0].replica_on(*at).is_some()
    };
    let target = (0..2_000).find_map(|_| {
        world.run(1, Faults::None);
        rack.into_iter().find(|at| is_target(&world, at))
    });
    world.resize_disk(target.unwrap(), 10);
    world.run(20_000, Faults::None);
    assert!(world.metadata().unwrap().broker(holder).is_none(), "the drain has not ended");
    assert!(!is_target(&world, &target.unwrap()));

    world.resize_disk(target.unwrap(), u64::MAX);
    world.finish();
}
