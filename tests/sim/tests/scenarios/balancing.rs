//! Balancing with real reports and moves.

use super::*;
use weir_core::balance::status::{BalanceSettings, ManualMove};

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

fn assignment(world: &World) -> Assignment {
    world.metadata().unwrap().groups[&world.group().0].clone()
}

fn controller(world: &World) -> BrokerId {
    world.claims_of(METADATA_GROUP)[0].1
}

/// Five brokers, of which one is asked to take the preferred leader's replica of the first
/// partition. Returns that target, which is not the controller, and the replicas before the move.
fn begin_move(seed: u64, replicas: u32) -> (World, BrokerId, Vec<ReplicaRecord>) {
    // Otherwise a move to a stopped broker would soon get another target.
    let mut world = World::at_level(seed, 5, replicas, LEVEL_MAX)
        .with_limits(|limits| limits.absent_ticks = 1_200);
    world.set_balancing(BalanceSettings { paused: true, ..Default::default() });
    world.run(4_000, Faults::None);

    let before = assignment(&world).replicas;
    let is_free = |at: &BrokerId| world.replica(*at).is_none() && *at != controller(&world);
    let to = world.brokers().into_iter().find(is_free).unwrap();
    let from = BrokerId(before[0].broker);
    world.request_move(world.group(), ManualMove::Replica { from, to }).unwrap();
    (world, to, before)
}

fn assert_settled_with(world: &World, replicas: &[ReplicaRecord]) {
    assert!(assignment(world).is_settled());
    assert_eq!(assignment(world).replicas, replicas);

    let (_, leader) = world.claims()[0];
    let leader = world.core(leader, world.group()).unwrap().group(world.group()).unwrap();
    let members = leader.conf().voters.iter().chain(&leader.conf().learners).copied();
    assert_eq!(BTreeSet::from_iter(members), replicas.iter().map(|replica| replica.id).collect());
}

#[test]
fn a_move_to_a_stopped_broker_is_cancelled_without_that_broker() {
    for replicas in 1..=3 {
        let (mut world, target, before) = begin_move(1, replicas);
        world.stop(target, u64::MAX);
        world.run(3_000, Faults::None);

        world.request_move(world.group(), ManualMove::Cancel).unwrap();
        world.run(3_000, Faults::None);
        assert_settled_with(&world, &before);

        world.start_again(target);
        world.finish();
        assert_eq!(world.replica(target), None);
    }
}

#[test]
fn a_cancellation_at_any_stage_of_a_move_loses_no_record() {
    for replicas in 1..=3 {
        let mut cancelled = 0;
        for stage in 1..=12 {
            let (mut world, _, before) = begin_move(stage, replicas);
            world.run(150 * stage, Faults::None);

            let is_accepted = world.request_move(world.group(), ManualMove::Cancel).is_ok();
            world.run(5_000, Faults::None);
            if is_accepted && assignment(&world).move_reason() == MoveReason::Cancelled {
                assert_settled_with(&world, &before);
                cancelled += 1;
            }
            world.finish();
        }
        assert!((2..12).contains(&cancelled), "{cancelled} came before the end of the move");
    }
}

#[test]
fn a_leader_with_old_metadata_resumes_no_cancelled_move() {
    let (mut world, target, before) = begin_move(1, 3);
    world.stop(target, u64::MAX);
    world.run(3_000, Faults::None);

    let mut followers = before[1..].iter().map(|replica| BrokerId(replica.broker));
    let outdated = followers.find(|at| *at != controller(&world)).unwrap();
    world.isolate_metadata(outdated, 10_000);
    world.request_move(world.group(), ManualMove::Cancel).unwrap();
    world.run(3_000, Faults::None);

    world.transfer_leadership(outdated);
    world.run(2_000, Faults::None);
    assert_eq!(world.claims()[0].1, outdated);
    assert_settled_with(&world, &before);

    world.start_again(target);
    world.finish();
}

#[test]
fn a_reduction_loses_nothing_whenever_the_broker_that_it_keeps_stops() {
    let mut taken_back = 0;
    for seed in 0..12 {
        let mut world = World::new(seed, 3, 3);
        world.run(6_000, Faults::None);
        let group = world.group();
        let assignment = |world: &World| world.metadata().unwrap().groups[&group.0].clone();

        world.set_replicas(1);
        let has_begun = (0..1_000).any(|_| {
            world.run(5, Faults::None);
            assignment(&world).replicas.len() == 1
        });
        assert!(has_begun, "seed {seed}");
        let kept = assignment(&world).replicas[0].broker;
        world.run(seed * seed * 5, Faults::None);
        world.stop(BrokerId(kept), 30_000);

        world.run(25_000, Faults::None);
        let after = assignment(&world);
        taken_back += u32::from(after.is_settled() && after.replica_on(BrokerId(kept)).is_none());
        world.run(10_000, Faults::None);
        world.set_replicas(3);
        world.finish();
    }
    assert!(taken_back > 0);
}
