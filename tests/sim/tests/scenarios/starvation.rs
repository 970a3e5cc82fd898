//! Brokers that lack processor time, so that messages and writes outlast the election timeout.

use super::*;
use weir_core::hash::mix;

/// How a lack of processor time shows.
#[derive(Clone, Copy, Debug)]
enum Starvation {
    /// Timers are on time, but each frame waits in queues for this many ms.
    Queues(u64),
    /// In addition, the brokers run only for moments, with pauses of up to as many ms.
    Pauses(u64),
    /// The queues fill for up to this many ms, and then empty at once.
    Bursts(u64),
}

const STEP_MS: u64 = 50;

/// Starves all brokers. Returns the percentage of the time in which the partition was served.
fn starve(world: &mut World, kind: Starvation, ms: u64) -> u64 {
    let mut paused_until = BTreeMap::new();
    let mut served_ms = 0;
    for now in (0..ms).step_by(STEP_MS as usize) {
        match kind {
            Starvation::Queues(ms) | Starvation::Pauses(ms) => world.delay_frames(ms),
            Starvation::Bursts(ms) => world.delay_frames(ms - now % ms),
        }

        for broker in world.brokers() {
            world.slow_disk(broker);
            let until = paused_until.entry(broker).or_insert(0);
            if let Starvation::Pauses(longest) = kind
                && now >= *until + STEP_MS
            {
                let pause = mix(world.trace ^ broker.0) % longest;
                world.pause(broker, pause);
                *until = now + pause;
            }
        }

        world.run(STEP_MS, Faults::None);
        served_ms += if world.is_led("default/t") { STEP_MS } else { 0 };
    }
    100 * served_ms / ms
}

/// Three brokers, whose leader was restarted a minute ago while they were starved.
fn starved(seed: u64, kind: Starvation) -> World {
    let mut world = healthy(seed, 3_000);
    world.stop(world.claims()[0].1, 2_000);
    starve(&mut world, kind, 60_000);
    world
}

/// Simulated ms until a leader serves the partition in a term after `term`.
fn failover_ms(world: &mut World, term: u64) -> i64 {
    let begun = world.wall_ms();
    while !world.is_led("default/t") || world.claims().iter().any(|claim| claim.0 <= term) {
        world.run(1, Faults::None);
        assert!(world.wall_ms() - begun < 60_000, "nobody took over");
    }
    world.wall_ms() - begun
}

/// Kills the leader, which the survivors notice `gap_ms` apart. Returns the pause in simulated ms.
fn kill_leader(world: &mut World, gap_ms: u64) -> i64 {
    let (term, leader) = world.claims().into_iter().max().unwrap();
    let begun = world.wall_ms();
    world.stop(leader, u64::MAX);
    world.run(5, Faults::None); // a stream ends after its last frame

    for survivor in world.brokers().into_iter().filter(|broker| *broker != leader) {
        world.lose_contact(survivor, leader);
        world.run(gap_ms, Faults::None);
    }
    world.wall_ms() - begun + failover_ms(world, term)
}

fn assert_served(kind: Starvation) {
    let percents = [0, 1].map(|seed| {
        let mut world = starved(seed, kind);
        let percent = starve(&mut world, kind, 30_000);
        world.finish();
        percent
    });
    assert!(percents.iter().all(|percent| *percent >= 80), "{kind:?}: served for {percents:?}%");

    let fixed = Limits { election_doublings_max: 0, ..Default::default() };
    let mut world = World::with(0, 3, TopicSpec::default(), fixed);
    let percent = starve(&mut world, kind, 30_000);
    assert!(percent < 20, "{kind:?} proves nothing: fixed timeouts serve for {percent}%");
}

#[test]
fn leaders_last_although_every_answer_takes_longer_than_the_election_timeout() {
    assert_served(Starvation::Queues(800));
}

#[test]
fn leaders_last_although_the_brokers_run_only_for_moments() {
    assert_served(Starvation::Pauses(600));
}

#[test]
fn leaders_last_although_frames_arrive_in_bursts() {
    assert_served(Starvation::Bursts(1_500));
}

#[test]
fn timeouts_are_short_again_after_the_starvation_also_of_a_quiescent_partition() {
    for lull_ms in [0, 1 << 40] {
        let mut world = starved(0, Starvation::Bursts(1_500));
        world.heal();
        world.lull(lull_ms);
        world.run(45_000, Faults::None);

        let (term, leader) = world.claims()[0];
        isolate(&mut world, leader);
        let took = failover_ms(&mut world, term);
        assert!(took < 1_300, "{took} ms");
    }
}

#[test]
fn long_timeouts_do_not_delay_the_failover_after_a_kill() {
    let mut world = starved(0, Starvation::Bursts(1_500));
    world.heal();
    world.run(2_000, Faults::None);

    let took = kill_leader(&mut world, 0);
    assert!(took < 300, "{took} ms");
}

#[test]
fn a_leader_with_a_long_timeout_is_doubted_after_an_ordinary_one() {
    let mut world = starved(0, Starvation::Bursts(1_500));
    let group = world.group();
    let doubts =
        |world: &World, at| world.core(at, group).unwrap().group(group).unwrap().doubts_leader();
    world.heal();
    world.run(2_000, Faults::None);
    assert!(!world.brokers().into_iter().any(|at| doubts(&world, at)));

    let claims = world.claims();
    isolate(&mut world, claims[0].1);
    world.run(900, Faults::None);
    assert_eq!(world.claims(), claims);
    assert!(world.brokers().into_iter().all(|at| doubts(&world, at)));
}

/// In two of three schedules, one survivor lacks the last entries.
#[test]
fn a_killed_leader_is_replaced_within_300_simulated_ms() {
    let pause = |seed: u64| {
        let mut world = healthy(seed, 1_500 + seed);
        world.cut(world.claims()[0].1, BrokerId(1 + seed % 3));
        world.run(60, Faults::None);
        (kill_leader(&mut world, seed % 4 * 10), seed)
    };
    let mut pauses = Vec::from_iter((0..100).map(pause));
    pauses.sort_unstable();
    assert!(pauses[99].0 < 300, "(ms, seed): {:?}", &pauses[90..]);
}

#[test]
fn ten_thousand_idle_partitions_fail_over_within_three_simulated_seconds() {
    let mut world = World::large(1, 3, 10_000);
    world.lull(1 << 40);
    let begun = world.wall_ms();
    while world.led_and_asleep().1 < 30_000 {
        world.run(500, Faults::None);
        assert!(world.wall_ms() - begun < 30_000, "{:?}", world.led_and_asleep());
    }

    let begun = world.wall_ms();
    kill_leader(&mut world, 0);
    while world.led_and_asleep().0 < 10_003 {
        world.run(50, Faults::None);
        assert!(world.wall_ms() - begun < 3_000, "{:?}", world.led_and_asleep());
    }
    println!("failover in {} simulated ms", world.wall_ms() - begun);
}
