//! Balancing with real reports and moves.

use super::*;
use weir_core::balance::status::BalanceSettings;

const PARTITIONS: u32 = 18;

/// Returns the brokers' loads after `seconds` in which every third partition is read heavily.
fn run_skewed(world: &mut World, seconds: u32) -> Vec<u64> {
    for _ in 0..4 * seconds {
        for partition in 0..PARTITIONS {
            let share = if partition % 3 == 0 { 40 + partition } else { partition };
            world.use_partition(partition, 1_000 * share as usize);
        }
        world.run(250, Faults::None);
    }

    let status = world.balance_status().unwrap();
    assert_eq!(status.moves, []);
    status.brokers.iter().map(|broker| broker.load).collect()
}

fn assert_even(loads: &[u64], brokers: usize) {
    let mean = loads.iter().sum::<u64>() / brokers as u64;
    let is_even = loads.iter().all(|load| 100 * load.abs_diff(mean) < 15 * mean);
    assert!(is_even && loads.len() == brokers, "{loads:?}");
}

#[test]
fn skewed_load_is_even_within_two_minutes_of_growing_to_six_brokers_and_of_shrinking() {
    let limits = weir_core::limits::BalanceLimits { load_floor: 8 << 10, ..Default::default() };
    let mut world = World::balanced(1, "   ", PARTITIONS, limits);
    world.run(3_000, Faults::None);
    world.lull(u64::MAX / 2);
    assert_even(&run_skewed(&mut world, 90), 3);

    ["d", "e", "f"].iter().for_each(|name| world.add_broker(name));
    assert_even(&run_skewed(&mut world, 90), 6);

    world.brokers()[3..].iter().for_each(|id| world.retire(*id));
    assert_even(&run_skewed(&mut world, 90), 3);
    world.check();
}

#[test]
fn a_broker_is_replaced_after_the_set_silence_and_refilled_when_it_returns() {
    let mut world = World::balanced(1, "abcabc", 4, Default::default());
    let replicas = |world: &World| world.metadata().unwrap().candidates()[3].replicas;
    world.set_balancing(BalanceSettings { replace_after_ms: Some(10_000), ..Default::default() });
    world.run(3_000, Faults::None);

    world.stop(BrokerId(4), u64::MAX);
    world.run(9_000, Faults::None);
    assert_eq!(replicas(&world), 3);
    world.run(6_000, Faults::None);
    assert_eq!(replicas(&world), 0);

    world.lull(20_000);
    world.start_again(BrokerId(4));
    world.run(40_000, Faults::None);
    assert!(replicas(&world) >= 2);
    world.finish();
}
