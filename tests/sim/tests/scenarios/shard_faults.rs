//! Clusters whose brokers have several shards, of which one fails.

use super::*;
use weir_sim::ShardCount;

/// Runs a test with each number of shards, on three brokers that have run without faults.
fn with_several_shards(test: impl Fn(&mut World, BrokerId)) {
    for count in 2..=4 {
        println!("{count} shards");
        let mut world = World::new(count as u64, 3, 3).with_shards(ShardCount::Fixed(count));
        world.run(3_000, Faults::None);

        let (_, leader) = world.claims()[0];
        test(&mut world, leader);
        world.finish();
        assert_eq!(world.alarms, []);
    }
}

fn newest_leader(world: &World) -> Option<BrokerId> {
    world.claims().into_iter().max().map(|(_, broker)| broker)
}

#[test]
fn records_survive_a_power_loss_and_a_start_with_any_other_number_of_shards() {
    with_several_shards(|world, _| {
        for count in [1, 4, 2, 7] {
            world.set_shards(ShardCount::Fixed(count));
            world.brokers().into_iter().for_each(|at| world.crash(at));
            world.finish();
            assert_eq!(world.core(BrokerId(1), world.group()).unwrap().shards().count(), count);
        }
    });
}

#[test]
fn quiescent_followers_replace_a_leader_whose_shard_stalls() {
    with_several_shards(|world, leader| {
        world.lull(1 << 40);
        world.run(2_000, Faults::None);
        assert_eq!(world.sleepers().len(), 3);

        world.stall_shard(leader, world.group(), u64::MAX);
        world.run(5_000, Faults::None);
        assert!(newest_leader(world).is_some_and(|new| new != leader));
    });
}

#[test]
fn a_partition_leaves_a_leader_whose_shard_cannot_write() {
    with_several_shards(|world, leader| {
        world.stall_disk_of_shard(leader, world.group(), u64::MAX);
        world.run(15_000, Faults::None);
        assert!(newest_leader(world).is_some_and(|new| new != leader));
    });
}
