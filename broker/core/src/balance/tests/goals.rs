//! What balancing achieves, at which cost, and that it ends.

use super::*;

/// Runs `count` seeds, or `BALANCE_RUNS`, and those that have `failed` before; or only `SEED`.
fn seeds(count: u64, failed: &[u64]) -> BTreeSet<u64> {
    let all = (0..setting("BALANCE_RUNS").unwrap_or(count)).chain(failed.iter().copied());
    setting("SEED").map_or_else(|| all.collect(), |seed| [seed].into())
}

/// The load is even, or the status names a partition whose leader alone has too much of it.
fn is_load_even_or_impossible(cluster: &Cluster) -> bool {
    let loads = cluster.loads();
    let mean = loads.iter().sum::<u64>() / loads.len() as u64;
    let is_explained = |unmet: &UnmetGoal| match (unmet.goal, unmet.cause) {
        (MoveReason::Load, UnmetCause::LargePartition(group)) => {
            4 * cluster.logs[&group.0].rate > mean * 115 / 100
        }
        _ => false,
    };
    println!("load {}%, unmet {:?}", deviation(&loads), cluster.status().unmet);
    deviation(&loads) <= 15 || cluster.status().unmet.iter().any(is_explained)
}

/// A size and a rate. They are proportional for even seeds, and independent for odd ones.
fn skewed_log(seed: u64, partition: u64) -> (u64, u64) {
    let key = mix(seed) ^ (2 * partition);
    (skewed(key) * 16 * MIB, skewed(key ^ (seed % 2)) * 16_384)
}

#[test]
fn growing_from_30_to_36_brokers_copies_little_more_than_the_share_of_the_new_ones() {
    for seed in seeds(2, &[88]) {
        let zones = if seed % 4 < 2 { "abc" } else { "   " };
        let mut cluster = Cluster::new(&zones.repeat(10));
        for topic in 0..20 {
            cluster.add_topic(1 + 3 * topic as u32, 3, |at| skewed_log(seed, 100 * topic + at));
        }
        cluster.run(300);
        cluster.copied_bytes = 0;

        cluster.add_brokers(&zones.repeat(2));
        cluster.run(600);
        let moves = cluster.moves.len();
        cluster.run(1_900);

        // The least that brings the new brokers within 10% of the mean.
        let minimum = cluster.bytes().iter().sum::<u64>() / 6 * 9 / 10;
        let percent = 100 * cluster.copied_bytes / minimum;
        let (load, bytes) = (deviation(&cluster.loads()), deviation(&cluster.bytes()));
        let later = &cluster.moves[moves..];
        println!("seed {seed}: copied {percent}%, load {load}%, bytes {bytes}%, later {later:?}");

        // Load that is independent of size needs further copies, which the minimum does not count.
        let percent_max = if seed % 2 == 0 { 130 } else { 135 };
        assert!(percent <= percent_max && load <= 15 && bytes <= 10 && later.is_empty());
        assert!(zones != "abc" || cluster.is_in_three_zones());
    }
}

#[test]
fn three_brokers_become_six_and_three_again_with_even_load() {
    for seed in seeds(20, &[555, 656]) {
        let zones = if seed % 4 < 2 { "abc" } else { "   " };
        let mut cluster = Cluster::new(zones);
        cluster.noise_percent = 10;
        cluster.add_topic(24, 3, |at| skewed_log(seed, at));
        cluster.run(60);

        let added = cluster.add_brokers(zones);
        cluster.run(180);
        assert!(is_load_even_or_impossible(&cluster), "seed {seed} with six");

        added.into_iter().for_each(|id| cluster.drain(id));
        cluster.run(180);
        assert!(is_load_even_or_impossible(&cluster), "seed {seed} with three");
        assert_eq!(cluster.meta.brokers.len(), 3);
    }
}

/// Rests are short here, so they hide no move that would be undone.
#[test]
fn steady_load_ends_all_moves_whoever_is_the_controller() {
    for seed in seeds(6, &[66]) {
        let zones = ["abcabc", "aabbc", "       ", "aaabcd", "aabb", "abc"][seed as usize % 6];
        let mut cluster = Cluster::new(zones);
        cluster.limits.rest_ms = 10_000;
        cluster.noise_percent = 10;
        for id in 1..=zones.len() as u64 {
            cluster.set_capacity(BrokerId(id), (8 + mix(seed ^ mix(id)) % 24) * GIB);
        }
        for topic in 0..4 {
            let partitions = 1 + mix(4 * seed + topic) as u32 % 20;
            let replicas = if topic == 0 { 1 } else { 3 };
            cluster.add_topic(partitions, replicas, |at| skewed_log(seed, 100 * topic + at));
        }
        cluster.add_topic(20, 3, |_| (0, 0));

        let moves = [0; 20].map(|_| {
            cluster.change_controller();
            cluster.run(300);
            if !cluster.moves.is_empty() {
                println!("{:?} leave {:?}", cluster.moves, cluster.status().unmet);
            }
            std::mem::take(&mut cluster.moves).len()
        });
        println!("seed {seed}: moves of each controller: {moves:?}");
        assert_eq!(moves[15..], [0; 5]);
    }
}

/// Three brokers, of which the first leads the six busy partitions.
fn with_one_busy_leader() -> Cluster {
    let mut cluster = Cluster::new("abc");
    cluster.add_topic(18, 3, |at| (GIB, if at % 3 == 0 { MIB } else { 0 }));
    cluster
}

#[test]
fn leaders_move_for_load_once_it_is_measured_and_unless_balancing_is_paused() {
    let mut cluster = with_one_busy_leader();
    cluster.run(30);
    cluster.settings.paused = true;
    cluster.run(60);
    assert_eq!((cluster.moves.len(), cluster.status().state), (0, BalanceState::Paused));

    cluster.settings.paused = false;
    cluster.run(10);
    assert_eq!((deviation(&cluster.loads()), cluster.copied_bytes), (0, 0));
    assert!(cluster.meta.candidates().iter().all(|broker| broker.leaders == 6));
}

/// Gives every third partition a rate.
fn set_rate(cluster: &mut Cluster, rate: u64) {
    cluster.logs.values_mut().step_by(3).for_each(|log| log.rate = rate);
}

#[test]
fn a_short_burst_on_young_partitions_moves_nothing() {
    for age in [0, 10, 25, 40, 90] {
        for (seconds, rate) in [(5, MIB / 4), (5, 20 * MIB), (15, MIB)] {
            let mut cluster = Cluster::new("abcabc");
            cluster.add_topic(12, 3, |_| (MIB, 0));
            cluster.run(5 + age);
            cluster.moves.clear();

            set_rate(&mut cluster, rate);
            cluster.run(seconds);
            set_rate(&mut cluster, 0);
            cluster.run(900);
            assert_eq!(cluster.moves, [], "{rate} B/s for {seconds} s at the age of {age} s");
        }
    }
}

#[test]
fn lasting_load_on_young_partitions_is_balanced_before_the_window_is_full() {
    for age in [10, 25, 40, 90] {
        let mut cluster = with_one_busy_leader();
        set_rate(&mut cluster, 0);
        cluster.run(age);

        set_rate(&mut cluster, MIB);
        cluster.run(90);
        assert_eq!(deviation(&cluster.loads()), 0, "at the age of {age} s");
    }
}

#[test]
fn recurring_bursts_are_balanced_once_the_window_is_full() {
    let mut cluster = with_one_busy_leader();
    for _ in 0..6 {
        cluster.run(10);
        set_rate(&mut cluster, 0);
        cluster.run(50);
        set_rate(&mut cluster, MIB);
    }
    assert_eq!(deviation(&cluster.loads()), 0);
}

#[test]
fn a_full_disk_does_not_wait_for_the_load_to_be_measured() {
    let mut cluster = Cluster::new("  ");
    cluster.add_topic(10, 1, |_| (GIB, MIB));
    cluster.set_capacity(BrokerId(1), 6 * GIB);
    cluster.set_capacity(BrokerId(2), 60 * GIB);
    cluster.run(15);
    assert_eq!(cluster.bytes(), [4 * GIB, 6 * GIB]);
}

#[test]
fn a_busy_partition_is_exchanged_for_several_quiet_ones() {
    let mut cluster = Cluster::new("  ");
    let rates = [10, 3, 10, 3, 0, 3, 0, 3];
    cluster.add_topic(8, 1, |at| (0, rates[at as usize] * MIB));
    assert_eq!(deviation(&cluster.loads()), 25);

    cluster.run(60);
    assert_eq!(deviation(&cluster.loads()), 0);
}

#[test]
fn load_moves_nothing_before_the_upgrade_is_finalized() {
    let mut cluster = with_one_busy_leader();
    cluster.meta =
        MetadataState { feature_level: 10, ..MetadataState::clone(&cluster.meta) }.into();
    cluster.run(60);
    assert_eq!((cluster.moves.len(), cluster.status().state), (0, BalanceState::CountsOnly));

    cluster.add_brokers("abc");
    cluster.run(300);
    assert_eq!(cluster.sums(|_, _| 1), [9; 6]);
}

#[test]
fn load_that_chases_the_leaders_moves_a_partition_once_in_a_rest() {
    let mut cluster = with_one_busy_leader();
    for turn in 0..15 {
        for (id, log) in &mut cluster.logs {
            let is_busy = cluster.meta.groups[id].replicas[0].broker == 1 + turn % 3;
            log.rate = if is_busy { MIB } else { 0 };
        }
        cluster.change_controller();
        cluster.run(100);
    }
    // The last controller does not judge a load that still falls.
    cluster.run(250);

    let moved = BTreeSet::from_iter(cluster.moves.iter().map(|(group, _)| group));
    assert!(moved.len() > 4 && moved.len() == cluster.moves.len(), "{:?}", cluster.moves);
    assert!(cluster.status().unmet.iter().any(|unmet| unmet.cause == UnmetCause::Resting));
}

#[test]
fn a_partition_beyond_a_brokers_share_stays_and_is_named() {
    let mut cluster = Cluster::new("abcabc");
    let large = cluster.add_topic(12, 3, |at| (GIB, if at == 0 { 50 * MIB } else { MIB }))[0];
    cluster.run(600);

    assert!(cluster.moves.iter().all(|(group, _)| *group != large));
    let cause = UnmetCause::LargePartition(RaftGroupId(large));
    assert!(cluster.status().unmet.iter().any(|u| (u.goal, u.cause) == (MoveReason::Load, cause)));
}

#[test]
fn a_full_disk_is_relieved_as_far_as_the_others_have_room() {
    let mut cluster = Cluster::new("  ");
    cluster.add_topic(38, 1, |_| (GIB, 0));
    cluster.set_capacity(BrokerId(1), 20 * GIB);
    cluster.set_capacity(BrokerId(2), 27 * GIB);
    cluster.run(600);

    assert_eq!(cluster.bytes(), [17 * GIB, 21 * GIB]);
    let reasons = Vec::from_iter(cluster.moves.iter().map(|(_, reason)| *reason));
    assert_eq!(reasons, [MoveReason::Disk, MoveReason::Bytes]);
    let UnmetGoal { goal, broker, percent, .. } = cluster.status().unmet[0];
    assert_eq!((goal, broker, percent), (MoveReason::Disk, BrokerId(1), 85));
}

/// Two brokers whose partitions of 1 GiB all rest for 15 minutes.
fn resting(partitions: u32, reason: MoveReason) -> Cluster {
    let mut cluster = Cluster::new("  ");
    for group in cluster.add_topic(partitions, 1, |_| (GIB, 0)) {
        let members = Vec::from_iter(cluster.meta.groups[&group].brokers());
        cluster.begin(&cluster.situation().reassign(group, &members, reason, 900_000));
    }
    cluster
}

#[test]
fn a_full_disk_does_not_wait_for_a_rest() {
    let mut cluster = resting(10, MoveReason::Manual);
    cluster.set_capacity(BrokerId(1), 6 * GIB);
    cluster.set_capacity(BrokerId(2), 60 * GIB);
    cluster.run(600);
    assert_eq!(cluster.bytes(), [4 * GIB, 6 * GIB]);
}

#[test]
fn a_new_broker_does_not_wait_for_a_rest() {
    let mut cluster = resting(6, MoveReason::Load);
    cluster.add_brokers(" ");
    cluster.run(300);
    assert_eq!(cluster.bytes(), [2 * GIB; 3]);
}

#[test]
fn a_drain_begins_while_its_receiver_is_busy_with_balancing() {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(24, 3, |_| (100 * GIB, 0));
    cluster.add_brokers(" ");
    cluster.run(60);
    assert_eq!(cluster.moves.iter().filter(|m| m.1 == MoveReason::Bytes).count(), MOVES_MAX - 1);

    cluster.drain(BrokerId(1));
    cluster.run(5);
    assert!(cluster.moves.iter().any(|(_, reason)| *reason == MoveReason::Drain));
}

#[test]
fn new_brokers_get_a_part_of_each_topic_even_if_it_is_small() {
    let mut cluster = Cluster::new("   ");
    cluster.add_topic(40, 3, |_| (0, 0));
    cluster.add_topic(5, 3, |_| (MIB, 0));
    cluster.add_brokers("  ");
    cluster.run(10);

    assert_eq!(cluster.bytes(), [3 * MIB; 5]);
    assert!(cluster.meta.candidates().iter().all(|b| (b.replicas, b.leaders) == (27, 9)));
}

#[test]
fn an_overdue_broker_is_replaced_within_its_zone_as_far_as_that_has_room() {
    for (silent, expected) in [(1, [0, 12, 6, 6, 12]), (3, [6, 6, 4, 8, 12]), (5, [6, 6, 6, 6, 12])]
    {
        let mut cluster = Cluster::new("aabbc");
        cluster.settings.paused = true;
        cluster.add_topic(12, 3, |_| (GIB, 0));
        cluster.set_capacity(BrokerId(4), 10 * GIB);
        cluster.outages.0.insert(BrokerId(silent), Outage::Absent);
        cluster.run(60);
        assert_eq!(cluster.moves, []);

        cluster.overdue.insert(BrokerId(silent));
        cluster.change_controller();
        cluster.run(300);
        assert_eq!(cluster.sums(|_, _| 1), expected);
    }
}

#[test]
fn a_plan_after_a_creation_or_a_deletion_visits_only_that_partition() {
    let mut cluster = Cluster::new(&("abc".repeat(10) + "a"));
    cluster.add_topic(3_000, 3, |_| (0, 0));
    cluster.run(20);
    cluster.planner.visits = 0;

    for turn in 0..10 {
        let mut topic = cluster.creation(1, 1);
        topic.spec.memory = turn % 2 == 0;
        let deletion = Delete { name: topic.name.clone(), ..Default::default() };
        for change in [CommandKind::ApplyTopic(topic), CommandKind::DeleteTopic(deletion)] {
            cluster.apply(change);
            cluster.now_ms += 100;
            assert_eq!(cluster.plan(), 0);
        }
    }
    assert_eq!(cluster.planner.visits, 20);
}
