//! Random schedules. A failing seed is printed; run it again with `make sim SEED=n`.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, RefUnwindSafe, catch_unwind};
use std::sync::Mutex;
use weir_archive::archiver::{Promotion, Settings};
use weir_core::archive::ArchiveLimits;
use weir_core::archive::points::PointLimits;
use weir_core::balance::status::{BalanceSettings, MoveReason};
use weir_core::features::{LEVEL_BASE, LEVEL_MAX};
use weir_core::hash::mix;
use weir_core::limits::BalanceLimits;
use weir_core::machine::metadata::state::CleanupPolicy;
use weir_sim::archive::{StandbyBucket, small_settings};
use weir_sim::mistakes::Mistake;
use weir_sim::{Faults, ShardCount, World};

fn run(seed: u64) -> World {
    // every fourth: three brokers that stay, so that a majority is two
    let (brokers, faults) = if seed % 4 == 3 { (3, Faults::Crashes) } else { (5, Faults::All) };
    let level = if seed % 4 == 2 { LEVEL_BASE } else { LEVEL_MAX };
    let create = if seed.is_multiple_of(3) { World::with_short_logs } else { World::at_level };
    let world = if seed % 5 == 4 && level == LEVEL_MAX {
        World::compacted(seed, brokers, seed.is_multiple_of(3))
    } else if seed % 12 == 1 {
        World::in_racks(seed, "aabbc")
    } else if seed % 12 == 5 {
        // Only brokers that do not vote on the metadata exchange slow pulses.
        create(seed, 8, 3, level).with_limits(|limits| limits.full_mesh_brokers_max = 2)
    } else {
        create(seed, brokers, 3, level)
    };

    let mut world = world.varied();
    world.run(20_000, faults);
    world.finish();
    world
}

/// Returns the number of faults of each kind.
fn run_with_damage(seed: u64) -> BTreeMap<&'static str, u64> {
    let world = match seed % 4 {
        0 => World::compacted(seed, 5, seed.is_multiple_of(8)),
        1 => World::with_short_logs(seed, 5, 3, LEVEL_MAX),
        2 => World::in_racks(seed, "abc"),
        _ => World::in_racks(seed, "aabbc"),
    };

    let mut world = world.varied();
    world.settle();
    world.damage_and_disturb();
    world.run(6_000, Faults::All);
    world.finish();
    world.faults
}

/// Returns the numbers of committed and of other transactions, for each producer.
fn run_with_transactions(seed: u64) -> BTreeMap<&'static str, [u64; 2]> {
    let (brokers, faults) = setting(seed);
    let mut world = World::with_transactions(seed, brokers).varied();
    world.run(20_000, faults);
    world.finish();
    world.check_transactions()
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|v| v.parse().ok())
}

fn runs() -> u64 {
    number("RUNS").unwrap_or(100)
}

/// Runs the first `count` seeds, or `SEED`, on all cores. A long run is costly to repeat, so it
/// collects several failures.
fn schedules<T: Send>(count: u64, run: impl Fn(u64) -> T + Sync + RefUnwindSafe) -> Vec<T> {
    const FAILURES_MAX: usize = 5;
    let seeds = Mutex::new(number("SEED").map_or(0..count, |seed| seed..seed + 1));
    let results = Mutex::new(Vec::new());
    let failed = Mutex::new(Vec::new());

    let next = || seeds.lock().unwrap().next();
    let work = || {
        while let Some(seed) = next().filter(|_| failed.lock().unwrap().len() < FAILURES_MAX) {
            if let Ok(result) = catch_unwind(|| run(seed)) {
                results.lock().unwrap().push(result);
            } else {
                let shards = number("SHARDS").map_or(String::new(), |n| format!(" SHARDS={n}"));
                eprintln!("seed {seed} fails; again: make sim SEED={seed}{shards}");
                failed.lock().unwrap().push(seed);
            }
            if seed % 1_000 == 999 {
                eprintln!("{} of {count} schedules", seed + 1);
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));

    let failed = failed.into_inner().unwrap();
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    results.into_inner().unwrap()
}

/// Returns the number of brokers, and their faults.
fn setting(seed: u64) -> (u64, Faults) {
    if seed % 2 == 1 { (3, Faults::Crashes) } else { (5, Faults::All) }
}

#[test]
fn exact_points_are_causally_closed_whatever_breaks() {
    let counts = schedules(runs().div_ceil(2), |seed| {
        let (brokers, faults) = if seed % 25 == 24 { (30, Faults::All) } else { setting(seed) };
        let limits = PointLimits {
            roll_calls_max: 1,
            pause_ms: [20, 80, 200][seed as usize % 3],
            reports_ms: 100,
            retry_ms: 0,
            attempts_max: 2,
            ..Default::default()
        };
        let limits = if brokers == 30 {
            PointLimits { pause_ms: 350, reports_ms: 400, ..limits }
        } else {
            limits
        };

        let mut world = World::with_transactions(seed, brokers).varied().with_points(limits);
        for second in 0..15 {
            // Under unceasing faults, few points would be exact.
            if second % 3 == 0 {
                world.heal();
            }
            for change in
                [World::transfer_any_leadership, World::upset_balance, World::change_queues]
            {
                world.run(333, faults);
                change(&mut world);
            }
        }

        let points = world.check_points();
        (points.iter().filter(|point| point.is_exact()).count(), points.len())
    });

    let exact: usize = counts.iter().map(|(exact, _)| exact).sum();
    let all: usize = counts.iter().map(|(_, all)| all).sum();
    println!("{exact} of {all} points in {} schedules are exact", counts.len());
    assert!(number("SEED").is_some() || (all / 10..all).contains(&exact));
}

#[test]
fn acknowledged_records_survive_when_batches_share_turns() {
    let acknowledged = schedules(runs().div_ceil(4), |seed| {
        let (brokers, faults) = setting(seed);
        let mut world = World::new(seed, brokers, 3).varied();
        world.shares_turns = true;
        world.run(20_000, faults);
        world.finish();
        world.history.acknowledged()
    });
    assert!(acknowledged.iter().any(|count| *count > 0));
}

#[test]
fn acknowledged_records_survive_whatever_breaks() {
    let results = schedules(runs(), |seed| {
        let world = run(seed);
        ([world.history.acknowledged() as u64, world.fetched, world.slept], world.faults)
    });

    let count = results.len();
    let [acknowledged, fetched, slept]: [u64; 3] =
        std::array::from_fn(|at| results.iter().map(|(counts, _)| counts[at]).sum());
    let mut faults = BTreeMap::<&str, u64>::new();
    for (kind, times) in results.into_iter().flat_map(|(_, faults)| faults) {
        *faults.entry(kind).or_default() += times;
    }

    println!("{count} schedules, {acknowledged} acknowledged records, none lost");
    println!("{fetched} reads for replicas that were behind, {slept} quiescent groups, {faults:?}");
    if count >= 100 {
        assert!(fetched > 0, "no replica was ever so far behind that it needed the store");
        let all = [
            "crash",
            "power loss of all",
            "cut",
            "bridge",
            "loss, duplication, reordering",
            "pause",
            "lull",
            "crash of a leader whose group sleeps",
            "slow disk",
            "stall of all disks",
            "failed sync",
            "full disk",
            "clock jump",
            "lost volume",
            "copy of a volume",
            "rolled-back volume",
            "start without data",
            "flipped bit",
            "damage on all replicas",
            "repaired entry",
            "replaced replica",
            "lost zone",
            "drained broker",
            "broker behind the log of the metadata",
            "isolated replica of the metadata",
            "delayed change of a policy",
            "removal of a superseded record",
            "removal of a tombstone",
            "changed version",
            "stop of a broker that is too old",
            "held stream",
        ];
        let of_shards = [
            "stalled shard",
            "stalled disk of a shard",
            "slow hand-offs",
            "crash between the writes of shards",
        ];
        let has_shards = ShardCount::from_environment() != Some(ShardCount::Fixed(1));
        for kind in all.iter().chain(of_shards.iter().filter(|_| has_shards)) {
            assert!(faults.contains_key(kind), "{kind}: never happened");
        }
    }
}

/// Seeds that once failed, each with the defect that it found.
#[test]
fn seeds_that_found_something_pass() {
    let found = [
        (272, "a checkpoint whose answer was lost was never sent again"),
        (1265, "a change that waited for a broker which lost its disk again never ended"),
        // a leader lost its disk after it had reported a new membership that no other replica had
        (2777, "the remaining replicas needed the vote of one that was removed"),
        (6373, "a leader that its own group had removed panicked at the next acknowledgement"),
        (725, "a replaced replica of the metadata that was readable again blocked its successor"),
        (7558, "leadership moved back and forth between a leaving replica and unfit ones"),
        (9725, "the simulation did not end the stall of writes that had already begun"),
        (9455, "simulated founders that lost power before their first sync forgot the cluster"),
    ];
    for (seed, what) in found {
        assert!(catch_unwind(|| run(seed)).is_ok(), "seed {seed}: {what}");
    }

    let with_damage = [
        (3353, "one replica's request for a successor displaced that of another"),
        (708, "a replica that could not start refused the copies of the only other voter"),
    ];
    for (seed, what) in with_damage {
        assert!(catch_unwind(|| run_with_damage(seed)).is_ok(), "seed {seed}: {what}");
    }

    // The simulated checker was too slow for a backlog of half messages.
    run_with_transactions(659);

    // Several replicas write their own entries while the memory is full.
    run_with_memory(769);
}

#[test]
fn one_seed_is_one_schedule() {
    for seed in [7, 8] {
        let (one, other) = (run(seed), run(seed));
        assert_eq!((one.trace, &one.faults), (other.trace, &other.faults));
        assert_ne!(one.trace, run(seed + 4).trace);
        assert_eq!(run_with_archive(seed).trace, run_with_archive(seed).trace);
    }
}

/// Has a fifth as many schedules as the test of records, and the same variables.
#[test]
fn a_consumer_group_keeps_its_owners_and_offsets_whatever_breaks() {
    break_consumer_groups(World::with_consumer_group, World::check_consumer_group);
}

#[test]
fn the_consumer_protocol_keeps_one_owner_for_each_partition_whatever_breaks() {
    break_consumer_groups(World::with_consumer_protocol, World::check_consumer_group);
}

#[test]
fn a_share_group_keeps_its_assignments_and_its_configuration_whatever_breaks() {
    break_consumer_groups(World::with_share_group, World::check_share_group);
}

fn break_consumer_groups(create: fn(u64, u64) -> World, check: fn(&mut World) -> i32) {
    let generations = schedules(runs().div_ceil(5), |seed| {
        let (brokers, faults) = setting(seed);
        let mut world = create(seed, brokers).varied();
        world.run(20_000, faults);
        world.finish();
        check(&mut world)
    });
    println!("{} generations of a consumer group", generations.iter().sum::<i32>());
}

/// Has as many schedules as that, or `DAMAGE_RUNS`.
#[test]
fn a_record_with_one_good_copy_survives_whatever_breaks() {
    let faults = schedules(number("DAMAGE_RUNS").unwrap_or(runs().div_ceil(5)), run_with_damage);

    let sum = |kind| (kind, faults.iter().filter_map(|faults| faults.get(kind)).sum::<u64>());
    let sums = BTreeMap::from(["repaired entry", "replaced replica", "lost zone"].map(sum));
    println!("{} schedules with damage on all replicas: {sums:?}", faults.len());
    assert!(sums.values().all(|sum| *sum > 0) || faults.len() < 20);
}

/// Has as many schedules as that, or `TRANSACTION_RUNS`.
#[test]
fn a_transaction_takes_effect_wholly_or_not_at_all_whatever_breaks() {
    let count = number("TRANSACTION_RUNS").unwrap_or(runs().div_ceil(5));
    let outcomes = schedules(count, run_with_transactions);

    let count = outcomes.len();
    let mut sums: BTreeMap<_, [u64; 2]> = BTreeMap::new();
    for (name, [committed, others]) in outcomes.into_iter().flatten() {
        let sum = sums.entry(name).or_default();
        *sum = [sum[0] + committed, sum[1] + others];
    }
    println!("{count} schedules, [committed, other] transactions: {sums:?}");
    let has_both = sums.len() == 5 && sums.values().flatten().all(|count| *count > 0);
    assert!(has_both || count < 20, "a producer lacks one of the outcomes");
}

/// Returns the number of the partitions in memory that were replaced or deleted.
fn run_with_memory(seed: u64) -> usize {
    let (brokers, faults) = setting(seed);
    let mut world = World::with_memory_topic(seed, brokers).varied();
    for step in 0..200 {
        world.use_memory();
        world.change_queues();
        world.run(100, if step % 2 == 1 { faults } else { Faults::None });
    }
    world.finish();
    world.check_queues();
    world.check_memory()
}

/// Has a fifth as many schedules as the test of records, and the same variables.
#[test]
fn memory_topics_stay_off_the_disk_and_use_no_offset_twice_whatever_breaks() {
    let counts = schedules(runs().div_ceil(5), run_with_memory);

    let gone: usize = counts.iter().sum();
    println!("{gone} partitions in memory were replaced or deleted");
    assert!(gone > 0 || counts.len() < 20);
}

/// Runs `count` schedules, which go through each mistake and each pair of different ones in turn.
/// All `expected` events must occur in a hundred.
fn run_mistakes(count: u64, all: &[Mistake], world: fn(u64) -> World, expected: &[&str]) {
    let results = schedules(count, |seed| {
        let pair = [seed as usize, seed as usize / all.len()].map(|at| all[at % all.len()]);
        let mistakes = &pair[..if pair[0] == pair[1] { 1 } else { 2 }];
        let mut world = world(seed);
        world.settle();

        let outcome = catch_unwind(AssertUnwindSafe(|| world.err(mistakes)));
        assert!(outcome.is_ok(), "after {mistakes:?}");
        world.faults
    });

    let sum = |kind| (kind, results.iter().filter_map(|faults| faults.get(kind)).sum::<u64>());
    let sums = BTreeMap::from_iter(expected.iter().copied().map(sum));
    println!("{} schedules with mistakes: {sums:?}", results.len());
    assert!(sums.values().all(|sum| *sum > 0) || results.len() < 100);
}

fn mistake_runs() -> u64 {
    number("MISTAKE_RUNS").unwrap_or(runs().div_ceil(5))
}

/// Has a fifth as many schedules as the test of records, or `MISTAKE_RUNS`.
#[test]
fn no_mistake_with_brokers_loses_a_record_and_undoing_it_is_enough() {
    let expected =
        ["returned volume", "rolled-back volume", "move without space", "removed broker"];
    let world = |seed| World::new(seed, 5, 3).varied();
    run_mistakes(mistake_runs(), Mistake::OF_BROKERS, world, &expected);
}

fn with_archive(seed: u64) -> World {
    // With a long history, no sweep comes across a lost object.
    let history_ms = if seed.is_multiple_of(2) { 2_000 } else { 1 << 40 };
    let limits = ArchiveLimits { object_bytes: 20_000, ..small_settings().limits };
    let settings = Settings { history_ms, limits, ..small_settings() };
    World::new(seed, 5, 3).varied().with_archive(settings)
}

/// Has half as many schedules as the test above.
#[test]
fn no_mistake_with_an_archive_loses_a_record_or_is_reported_as_current() {
    let expected = ["returned objects", "foreign bucket", "reported trouble of the archive"];
    run_mistakes(mistake_runs().div_ceil(2), Mistake::WITH_ARCHIVE, with_archive, &expected);
}

#[test]
fn mistakes_that_found_something_pass() {
    // Running brokers put the only copy of records into the archive of the other cluster.
    for (seed, first) in [(77, Mistake::UnmountedVolumes), (81, Mistake::ShortLocalRetention)] {
        let mut world = with_archive(seed);
        world.settle();
        world.err(&[first, Mistake::ForeignBucket]);
    }

    // An empty disk takes the place of a leader that leaves. A point goes to the other cluster.
    for (seed, second) in [(244, Mistake::UnmountedVolumes), (684, Mistake::ForeignBucket)] {
        let mut world = with_archive(seed);
        world.settle();
        world.err(&[Mistake::Replicas, second]);
    }

    // An empty disk takes the place of a voter while a reduction is being cancelled.
    let mut world = World::new(1_623, 5, 3).varied();
    world.settle();
    world.err(&[Mistake::Replicas, Mistake::UnmountedVolumes]);

    // A volume returns after an empty disk has taken its name. That disk asks while a reduction is proposed.
    for (seed, first) in [(217, Mistake::OldVolume), (4_467, Mistake::Replicas)] {
        let mut world = World::new(seed, 5, 3).varied().with_shards(ShardCount::Fixed(1));
        world.settle();
        world.err(&[first, Mistake::UnmountedVolumes]);
    }
}

/// Returns the reasons for which partitions have moved.
fn run_with_balancing(seed: u64) -> BTreeSet<MoveReason> {
    let limits = BalanceLimits {
        report_ms: 200,
        measure_ms: 400,
        window_ms: 2_000,
        rest_ms: 1_000,
        manual_rest_ms: 2_000,
        load_floor: 1_000,
        bytes_floor: 1_000,
    };
    let racks = ["     ", "abcabc", "       "][seed as usize % 3];
    let mut world = World::balanced(seed, racks, 4, limits).varied();
    let mut reasons = BTreeSet::new();
    for step in 0..200 {
        world.set_balancing(BalanceSettings { replace_after_ms: Some(0), ..Default::default() });
        world.use_partition(step % 4, 0);
        world.upset_balance();
        world.run(100, if step % 2 == 1 { Faults::All } else { Faults::None });
        reasons.extend(world.balance_status().iter().flat_map(|s| &s.moves).map(|m| m.reason));
    }
    world.finish();
    reasons
}

/// Has a fifth as many schedules as the test of records, and the same variables.
#[test]
fn acknowledged_records_survive_balancing_whatever_breaks() {
    let schedules = schedules(runs().div_ceil(5), run_with_balancing);

    let reasons = BTreeSet::from_iter(schedules.iter().flatten().copied());
    println!("{} schedules with moves for {reasons:?}", schedules.len());
    let expected = [
        MoveReason::Disk,
        MoveReason::Load,
        MoveReason::Bytes,
        MoveReason::Manual,
        MoveReason::Cancelled,
    ];
    assert!(reasons.is_superset(&expected.into()) || schedules.len() < 20);
}

fn archive_settings(seed: u64) -> Settings {
    let draw = |salt: u64, values: [u64; 3]| values[(mix(mix(seed) ^ salt) % 3) as usize];
    let usual = small_settings();
    let limits = ArchiveLimits {
        object_bytes: draw(1, [2_000, 4_000, 20_000]),
        merge_bytes: draw(2, [0, 1_000, 4_000]),
        index_segments: draw(3, [2, 3, 6]) as usize,
        piece_bytes_max: draw(4, [40_000, 1 << 20, 1 << 20]),
        ..usual.limits
    };
    Settings { limits, history_ms: draw(5, [500, 2_000, 4_000]), ..usual }
}

/// Returns a cluster with an archive, and its faults.
fn archived(seed: u64) -> (World, Faults) {
    let (brokers, faults) = if seed % 7 == 6 { (3, Faults::Crashes) } else { (5, Faults::All) };
    let world = match seed % 5 {
        0 | 1 => World::with_transactions(seed, brokers),
        2 => World::with_memory_topic(seed, brokers),
        3 if seed.is_multiple_of(2) => World::compacted(seed, brokers, seed.is_multiple_of(3)),
        // Its compaction is switched on and off.
        3 => World::compacted(seed, brokers, true).with_topics(|spec| {
            spec.cleanup.as_mut().unwrap().set_policy(CleanupPolicy::Delete);
            spec.retention_bytes = [0, 60_000][(seed / 10 % 2) as usize];
            spec.local_retention_bytes = 1;
        }),
        _ => World::new(seed, brokers, 3)
            .with_topics(|spec| spec.retention_bytes = [4_000, 30_000, 0][seed as usize % 3]),
    };
    let world = world.with_topics(|spec| match seed % 4 {
        _ if !spec.may_leave_disks() => {}
        0 => {}
        1 => spec.local_retention_ms = 500,
        _ => spec.local_retention_bytes = 1,
    });

    (world.varied().with_archive(archive_settings(seed)), faults)
}

fn run_with_archive(seed: u64) -> World {
    let has_transactions = seed % 5 < 2;
    let has_queues = seed % 5 == 2;
    let (mut world, faults) = archived(seed);
    for step in 0..60 {
        // Under unceasing faults, there would be few points.
        if step % 10 == 0 {
            world.heal();
        }
        world.run(400, if step % 10 < 3 { Faults::None } else { faults });

        if step % 3 == 0 {
            world.upset_balance();
        }
        if has_queues {
            world.use_memory();
            world.change_queues();
            world.publish_to_queues();
        }
    }

    if seed.is_multiple_of(3) {
        world.cut_bucket(u64::MAX);
    }
    world.finish();
    if has_transactions {
        world.check_transactions();
    }
    world.check_archive();
    world
}

/// Has a twentieth as many schedules as the test of records, or a quarter of `MISTAKE_RUNS`.
#[test]
fn no_record_leaves_the_disks_for_a_deleted_segment() {
    let count = mistake_runs().div_ceil(4);
    let deleted = schedules(count, |seed| {
        let local_bytes = [1, 10_000, 30_000][seed as usize % 3];
        let world =
            World::new(seed, 3, 3).with_topics(|spec| spec.local_retention_bytes = local_bytes);
        let mut world = world.varied().with_archive(archive_settings(seed));
        world.run(14_000, Faults::None);

        let deleted = world.delete_local_segments().len();
        world.run(10_000, Faults::Crashes);
        world.finish();
        world.check_archive();
        deleted
    });
    assert!(deleted.iter().sum::<usize>() > 0);
}

#[test]
fn archives_that_found_something_pass() {
    let found = [
        (1328, "a journal had a key whose tombstone a leader without the archive had removed"),
        (4650, "a damaged leader did not hand over to the only whole replica, which held back"),
    ];
    for (seed, what) in found {
        assert!(catch_unwind(|| run_with_archive(seed).trace).is_ok(), "seed {seed}: {what}");
    }
}

/// Has a seventh as many schedules as the test of records, or `ARCHIVE_RUNS`.
#[test]
fn the_archive_has_every_point_and_cold_record_whatever_breaks() {
    let count = number("ARCHIVE_RUNS").unwrap_or(runs().div_ceil(7));
    let results = schedules(count, |seed| run_with_archive(seed).faults);

    let sum = |kind| (kind, results.iter().filter_map(|faults| faults.get(kind)).sum::<u64>());
    let sums = BTreeMap::from(
        [
            "exact point",
            "inexact point",
            "continued chain",
            "base after segments",
            "segment",
            "index",
            "segment with aborted batches",
            "segment with emptied batches",
            "cold read",
            "local cut",
            "copy of only the tail",
            "swept point",
            "swept journal",
            "swept segment",
            "swept segment of a deleted group",
            "removal of a tombstone",
            "lost segment",
            "changed cleanup policy",
            "broker without the archive",
            "outage of the bucket",
            "failed request",
            "lost response",
            "late request",
        ]
        .map(sum),
    );
    println!("{} schedules with an archive: {sums:?}", results.len());
    assert!(sums.values().all(|sum| *sum > 0) || results.len() < 30);
}

/// Runs a cluster with its standby under faults, and then loses or demotes it. Returns the
/// promoted standby, after its checks.
fn replace(mut primary: World, faults: Faults, seed: u64, generation: u64) -> World {
    let draw = |salt: u64, bound: u64| mix(mix(seed) ^ (generation << 8) ^ salt) % bound;
    let bucket = [StandbyBucket::Shared, StandbyBucket::Own][draw(1, 2) as usize];
    let promotion = [Promotion::Exact, Promotion::Latest, Promotion::Final][draw(2, 3) as usize];
    let brokers = 3 + draw(3, 3);
    let standby_faults = if brokers == 5 { Faults::All } else { Faults::Crashes };
    eprintln!("seed {seed}, generation {generation}: {promotion:?}, {bucket:?}, {brokers} brokers");

    let mut standby = primary.standby(seed + (generation << 32), brokers, bucket);
    while !primary.archived_points().iter().any(|point| point.is_exact()) {
        standby.run_beside(&mut primary, 500, Faults::None);
    }
    for step in 0..10 + draw(4, 20) {
        if step % 10 == 0 {
            primary.heal();
            standby.heal();
        }
        primary.run(400, if step % 10 < 3 { Faults::None } else { faults });
        standby.run_beside(&mut primary, 400, standby_faults);
        if seed % 5 == 2 {
            primary.use_memory();
            primary.change_queues();
            primary.publish_to_queues();
        }
    }

    standby.promote(promotion, &primary);
    if promotion == Promotion::Final {
        primary.set_demoted(true);
        primary.run(2_000, Faults::Crashes);
        primary.heal();
        primary.heal_bucket();
    } else {
        primary.destroy();
    }
    for _ in 0..60 {
        if !standby.is_promoted() {
            standby.run_beside(&mut primary, 100, standby_faults);
        }
    }
    standby.await_promotion(&mut primary);

    match promotion {
        Promotion::Final => standby.take_clients(&mut primary),
        _ => standby.start_clients(&mut primary),
    }
    if (promotion, bucket) == (Promotion::Exact, StandbyBucket::Shared) {
        let newest = primary.archived_points().iter().rfind(|point| point.is_exact()).unwrap();
        assert_eq!(standby.archived_points()[0].parent, newest.number);
    }

    standby.run(4_000, standby_faults);
    standby.heal_bucket();
    standby.finish();
    standby.check_recovered_replicas();
    if standby.has_transactions() {
        standby.check_transactions();
    }
    if seed % 5 == 2 {
        standby.check_queues();
        standby.check_memory();
    }
    standby.check_archive();
    standby
}

fn run_with_promotion(seed: u64) -> World {
    let (mut first, faults) = archived(seed);
    first.keep_segments();

    let second = replace(first, faults, seed, 2);
    if seed % 3 == 1 { replace(second, Faults::Crashes, seed, 3) } else { second }
}

#[test]
fn promotions_that_found_something_pass() {
    let found = [
        (118, "a tombstone was removed while a replica had its key from the archive"),
        (180, "the steps of transactions took offsets after the final point"),
    ];
    for (seed, what) in found {
        assert!(catch_unwind(|| run_with_promotion(seed).trace).is_ok(), "seed {seed}: {what}");
    }
}

/// Has a tenth as many schedules as the test of records, or `PROMOTION_RUNS`.
#[test]
fn a_promoted_cluster_has_all_that_its_point_had_whatever_breaks() {
    let count = number("PROMOTION_RUNS").unwrap_or(runs().div_ceil(10));
    let results = schedules(count, |seed| run_with_promotion(seed).faults);

    let sum = |kind| (kind, results.iter().filter_map(|faults| faults.get(kind)).sum::<u64>());
    let sums = BTreeMap::from(
        [
            "exact promotion",
            "inexact promotion",
            "copied point",
            "swept copy of a segment",
            "swept segment",
            "cold read",
            "late request",
        ]
        .map(sum),
    );
    println!("{} schedules with a promotion: {sums:?}", results.len());
    assert!(sums.values().all(|sum| *sum > 0) || results.len() < 100);
}
