//! Clusters that continue after an accepted loss of data.

use super::*;

/// Replaces all disks by copies that were made seconds apart. The last broker has the newest one.
fn restore_snapshots(world: &mut World) {
    for broker in world.brokers() {
        world.run(3_000, Faults::None);
        world.copy_volume(broker);
    }
    world.run(1_000, Faults::None);
    world.brokers().into_iter().for_each(|broker| world.roll_back(broker));
}

fn logs_contradict(world: &World) -> bool {
    world.alarms.iter().any(|alarm| matches!(alarm, Alarm::CommittedLogLost { .. }))
}

#[test]
fn any_minority_continues_from_its_newest_copies_again_and_again() {
    for seed in 0..40 {
        let brokers = 3 + 2 * (seed % 2);
        let mut world = World::new(seed, brokers, 3);
        for id in ["first", "second"] {
            world.run(4_000, Faults::Crashes);
            let lost = world.brokers().into_iter().cycle().skip(seed as usize / 2);
            lost.take(brokers as usize / 2 + 1).for_each(|broker| world.lose_volume(broker));

            assert!(world.accept_data_loss(id).is_some(), "seed {seed}");
            world.run(4_000, Faults::Crashes);
            world.finish();
            assert_eq!(world.brokers().len() as u64, brokers, "seed {seed}");
            assert!(!logs_contradict(&world), "seed {seed}");
        }
    }
}

#[test]
fn a_group_continues_from_any_step_of_a_membership_change() {
    for seed in 0..60 {
        let mut world = healthy(seed, 2_000);
        world.lose_volume(BrokerId(3));
        while world.brokers().len() < 3 {
            world.run(10, Faults::None);
        }
        world.run(seed * 20, Faults::None);
        world.lose_volume(BrokerId(1 + seed % 2));

        world.accept_data_loss("moving");
        world.finish();
    }
}

#[test]
fn a_replica_that_is_being_rebuilt_is_no_part_of_a_majority() {
    let mut accepted = 0;
    for seed in 0..30 {
        let mut world = healthy(seed, 2_000);
        world.lull(500);
        world.run(200, Faults::None);
        let (_, leader) = world.claims()[0];
        world.break_offset_index(leader);
        world.run(100 + seed * 50, Faults::None);
        world.lose_volume(BrokerId(1 + leader.0 % 3));

        accepted += usize::from(world.accept_data_loss("rebuilding").is_some());
        world.finish();
    }
    assert!(accepted > 0);
}

#[test]
fn older_snapshots_elect_no_leader_while_the_newest_is_away() {
    for seed in 0..20 {
        let mut world = World::new(seed, 3, 3);
        restore_snapshots(&mut world);
        let plan = world.accept_data_loss("snapshots").unwrap();
        assert!(plan.groups.values().all(|kept| kept.broker == 3 && kept.voters.len() == 3));

        world.stop(BrokerId(3), u64::MAX);
        world.run(10_000, Faults::None);
        assert_eq!((world.taking_part().len(), world.claims()), (2, vec![]), "seed {seed}");

        world.start_again(BrokerId(3));
        world.run(5_000, Faults::Crashes);
        world.finish();
        assert!(!logs_contradict(&world), "seed {seed}");
    }
}

#[test]
fn partitions_continue_although_only_the_metadata_has_kept_its_majority() {
    for (seed, replicas) in (0..20).zip([1, 3].into_iter().cycle()) {
        let mut world = World::new(seed, 5, replicas);
        world.run(3_000, Faults::None);
        let group = world.group();
        let assignment = world.metadata().unwrap().assignment(group).unwrap().clone();
        assignment.replicas.iter().take(2).for_each(|r| world.lose_volume(BrokerId(r.broker)));
        world.run(seed * 500, Faults::None); // the later ones have joined with empty disks

        let kept = &world.accept_data_loss("partitions").unwrap().groups[&group.0];
        assert_eq!((kept.is_complete, kept.copy.end_offset > 0), (false, replicas == 3));
        world.finish();
    }
}

#[test]
fn a_valid_majority_refuses_and_loses_nothing() {
    let mut world = healthy(1, 3_000);
    world.lose_volume(BrokerId(2));
    assert_eq!(world.accept_data_loss("needless"), None);
    world.finish();
}

#[test]
fn no_transaction_stays_open_whichever_of_its_parts_are_lost() {
    let mut were_open = 0;
    for seed in 0..30 {
        let mut world = World::with_transactions(seed, 5);
        world.run(2_000, Faults::None);
        were_open += world.replicas_in_transactions();
        restore_snapshots(&mut world);

        world.accept_data_loss("snapshots").unwrap();
        world.run(10_000, Faults::None);
        world.finish();
        assert_eq!(world.replicas_in_transactions(), 0, "seed {seed}");
    }
    assert!(were_open > 0);
}
