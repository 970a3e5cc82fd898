//! Random schedules. A failing seed is printed; run it again with `make sim SEED=n`.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use weir_core::features::{LEVEL_BASE, LEVEL_MAX};
use weir_sim::{Faults, World};

fn run(seed: u64) -> World {
    // every fourth: three brokers that stay, so that a majority is two
    let (brokers, faults) = if seed % 4 == 3 { (3, Faults::Crashes) } else { (5, Faults::All) };
    let level = if seed % 4 == 2 { LEVEL_BASE } else { LEVEL_MAX };
    let create = if seed.is_multiple_of(3) { World::with_short_logs } else { World::at_level };
    let mut world = if seed % 5 == 4 && level == LEVEL_MAX {
        World::compacted(seed, brokers, seed.is_multiple_of(3))
    } else if seed % 12 == 1 {
        World::in_racks(seed, "aabbc")
    } else {
        create(seed, brokers, 3, level)
    };
    world.run(20_000, faults);
    world.finish();
    world
}

/// Returns the number of faults of each kind.
fn run_with_damage(seed: u64) -> BTreeMap<&'static str, u64> {
    let mut world = match seed % 4 {
        0 => World::compacted(seed, 5, seed.is_multiple_of(8)),
        1 => World::with_short_logs(seed, 5, 3, LEVEL_MAX),
        2 => World::in_racks(seed, "abc"),
        _ => World::in_racks(seed, "aabbc"),
    };
    world.settle();
    world.damage_and_disturb();
    world.run(6_000, Faults::All);
    world.finish();
    world.faults
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().and_then(|v| v.parse().ok())
}

#[derive(Default)]
struct Sums {
    acknowledged: u64,
    fetched: u64,
    slept: u64,
    faults: BTreeMap<&'static str, u64>,
}

#[test]
fn acknowledged_records_survive_whatever_breaks() {
    let first = number("SEED").unwrap_or(0);
    let end = if number("SEED").is_some() { first + 1 } else { number("RUNS").unwrap_or(100) };
    let (next, failed, sums) =
        (AtomicU64::new(first), AtomicBool::new(false), Mutex::new(Sums::default()));
    let work = || {
        while !failed.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= end {
                return;
            }
            let Ok(world) = catch_unwind(AssertUnwindSafe(|| run(seed))) else {
                failed.store(true, Ordering::Relaxed);
                let commit = Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
                let commit = commit
                    .map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned())
                    .unwrap_or_default();
                eprintln!("seed {seed} fails at commit {commit}; again: make sim SEED={seed}");
                return;
            };
            let mut sums = sums.lock().unwrap();
            sums.acknowledged += world.history.acknowledged() as u64;
            sums.fetched += world.fetched;
            sums.slept += world.slept;
            world.faults.iter().for_each(|(kind, n)| *sums.faults.entry(kind).or_default() += n);
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, |n| n.get());
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    assert!(!failed.load(Ordering::Relaxed), "a seed failed: see above");
    let Sums { acknowledged, fetched, slept, faults } = sums.into_inner().unwrap();
    let count = end - first;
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
        ];
        all.iter().for_each(|kind| assert!(faults.contains_key(kind), "{kind}: never happened"));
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
}

#[test]
fn one_seed_is_one_schedule() {
    for seed in [7, 8] {
        let (one, other) = (run(seed), run(seed));
        assert_eq!((one.trace, &one.faults), (other.trace, &other.faults));
        assert_ne!(one.trace, run(seed + 4).trace);
    }
}

/// Has a fifth as many schedules as the test of records, and the same variables.
#[test]
fn a_consumer_group_keeps_its_owners_and_offsets_whatever_breaks() {
    break_consumer_groups(World::with_consumer_group);
}

#[test]
fn the_consumer_protocol_keeps_one_owner_for_each_partition_whatever_breaks() {
    break_consumer_groups(World::with_consumer_protocol);
}

fn break_consumer_groups(create: fn(u64, u64) -> World) {
    let all = 0..number("RUNS").unwrap_or(100).div_ceil(5);
    let mut generations = 0;
    for seed in number("SEED").map_or(all, |seed| seed..seed + 1) {
        let run = || {
            let (brokers, faults) =
                if seed % 2 == 1 { (3, Faults::Crashes) } else { (5, Faults::All) };
            let mut world = create(seed, brokers);
            world.run(20_000, faults);
            world.finish();
            world.check_consumer_group()
        };
        generations += catch_unwind(run).unwrap_or_else(|_| panic!("again: make sim SEED={seed}"));
    }
    println!("{generations} generations of a consumer group");
}

/// Has as many schedules as that, or `DAMAGE_RUNS`.
#[test]
fn a_record_with_one_good_copy_survives_whatever_breaks() {
    let runs = number("DAMAGE_RUNS").unwrap_or(number("RUNS").unwrap_or(100).div_ceil(5));
    let seeds = number("SEED").map_or(0..runs, |seed| seed..seed + 1);
    let mut sums =
        BTreeMap::from(["repaired entry", "replaced replica", "lost zone"].map(|kind| (kind, 0)));
    for seed in seeds.clone() {
        let run = || run_with_damage(seed);
        let faults = catch_unwind(run).unwrap_or_else(|_| panic!("again: make sim SEED={seed}"));
        sums.iter_mut().for_each(|(kind, sum)| *sum += faults.get(kind).unwrap_or(&0));
    }
    println!("{} schedules with damage on all replicas: {sums:?}", seeds.end - seeds.start);
    assert!(sums.values().all(|sum| *sum > 0) || seeds.count() < 20);
}

/// Has as many schedules as that, or `TRANSACTION_RUNS`.
#[test]
fn a_transaction_takes_effect_wholly_or_not_at_all_whatever_breaks() {
    let runs = number("TRANSACTION_RUNS").unwrap_or(number("RUNS").unwrap_or(100).div_ceil(5));
    let seeds = number("SEED").map_or(0..runs, |seed| seed..seed + 1);
    let mut sums: BTreeMap<_, [u64; 2]> = BTreeMap::new();
    for seed in seeds.clone() {
        let run = || {
            let (brokers, faults) =
                if seed % 2 == 1 { (3, Faults::Crashes) } else { (5, Faults::All) };
            let mut world = World::with_transactions(seed, brokers);
            world.run(20_000, faults);
            world.finish();
            world.check_transactions()
        };
        let counts = catch_unwind(run).unwrap_or_else(|_| panic!("again: make sim SEED={seed}"));
        for (name, [committed, others]) in counts {
            let sum = sums.entry(name).or_default();
            *sum = [sum[0] + committed, sum[1] + others];
        }
    }
    println!("{} schedules, [committed, other] transactions: {sums:?}", seeds.end - seeds.start);
    let has_both = sums.len() == 5 && sums.values().flatten().all(|count| *count > 0);
    assert!(has_both || seeds.count() < 20, "a producer lacks one of the outcomes");
}

/// Has a fifth as many schedules as the test of records, and the same variables.
#[test]
fn memory_topics_stay_off_the_disk_and_use_no_offset_twice_whatever_breaks() {
    let all = 0..number("RUNS").unwrap_or(100).div_ceil(5);
    let seeds = number("SEED").map_or(all, |seed| seed..seed + 1);
    let mut gone = 0;
    for seed in seeds.clone() {
        let run = || {
            let (brokers, faults) =
                if seed % 2 == 1 { (3, Faults::Crashes) } else { (5, Faults::All) };
            let mut world = World::with_memory_topic(seed, brokers);
            for step in 0..200 {
                world.use_memory();
                world.change_queues();
                world.run(100, if step % 2 == 1 { faults } else { Faults::None });
            }
            world.finish();
            world.check_queues();
            world.check_memory()
        };
        gone += catch_unwind(run).unwrap_or_else(|_| panic!("again: make sim SEED={seed}"));
    }
    println!("{gone} partitions in memory were replaced or deleted");
    assert!(gone > 0 || seeds.count() < 20);
}
