//! Clusters whose brokers are in several racks.

use super::*;

const LAYOUTS: [&str; 5] = ["aabc", "aaabc", "aaabbcc", "abcabca", "aaaaabbbbccd"];

/// Stops all brokers of a rack, and checks that the metadata and all partitions continue.
fn survives_the_loss_of(world: &mut World, rack: char, case: &str) {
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
