//! How the work of one broker grows with the cluster. All times are simulated.

use super::*;
use weir_sim::Work;

/// Two intervals of the pulses between distant brokers, ms.
const IDLE_MS: u64 = 10_000;
const BUSY_MS: u64 = 1_000;
const OUTAGE_MS: u64 = 3_000;
const PAUSE_MS_MAX: u64 = 2_000;

struct Figures {
    /// Messages each second for the busiest observed broker that does not vote on the metadata.
    idle_rate: u64,
    /// The same while some partitions are busy.
    busy_rate: u64,
    /// Longest time without an acknowledgement in a busy partition after the loss of a zone.
    pause_ms: u64,
}

/// Prints what the observed brokers have received in the last `ms`, and returns the highest rate.
fn message_rate(world: &mut World, phase: &str, ms: u64) -> u64 {
    let observed = world.take_observed_work();
    let rates = Vec::from_iter(observed.iter().map(|work| work.messages() * 1_000 / ms));
    let busiest = observed.into_iter().max_by_key(Work::messages).unwrap();
    println!("  {phase}: {rates:?} messages each second; the busiest in {ms} ms: {busiest:?}");
    rates.into_iter().max().unwrap()
}

fn measure(brokers: u64, partitions: u32) -> Figures {
    println!("{brokers} brokers with {partitions} partitions");
    let mut world = World::very_large(1, brokers, partitions);
    world.lull(1 << 40);

    // The controller may always be moving a few partitions.
    let is_at_rest = (1..=30).any(|seconds| {
        world.run(1_000, Faults::None);
        let (led, asleep) = world.led_and_asleep();
        println!("  after {seconds} s: {led} leaders, {asleep} quiescent replicas");
        asleep * 100 >= 3 * partitions as usize * 99
    });
    assert!(is_at_rest);
    world.run(IDLE_MS / 2, Faults::None);
    world.take_observed_work();

    world.run(IDLE_MS, Faults::None);
    let idle_rate = message_rate(&mut world, "idle", IDLE_MS);

    world.lull(0);
    let usual_pause_ms = world.run_busy(BUSY_MS);
    let busy_rate = message_rate(&mut world, "busy", BUSY_MS);

    world.power_off_rack("a");
    let pause_ms = world.run_busy(OUTAGE_MS);
    message_rate(&mut world, "without a zone", OUTAGE_MS);
    println!(
        "  longest pause of a busy partition: {usual_pause_ms} ms before, {pause_ms} ms after"
    );
    println!("  {} groups have a leader", world.led_and_asleep().0);

    world.check();
    Figures { idle_rate, busy_rate, pause_ms }
}

#[test]
fn busy_partitions_of_sixty_brokers_survive_the_loss_of_a_zone() {
    assert!(measure(60, 600).pause_ms <= PAUSE_MS_MAX);
}

#[test]
#[ignore = "needs much memory: make sim-large"]
fn a_broker_among_a_thousand_has_at_most_twice_the_messages_of_one_among_a_hundred() {
    let hundred = measure(100, 10_000);
    let thousand = measure(1_000, 100_000);

    assert!(thousand.idle_rate <= 2 * hundred.idle_rate);
    assert!(thousand.busy_rate <= 2 * hundred.busy_rate);
    assert!(hundred.pause_ms.max(thousand.pause_ms) <= PAUSE_MS_MAX);
}
