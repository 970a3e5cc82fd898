//! Every message is accounted for: random arrangements of queues, exchanges, topics and
//! subscriptions run on broker processes, while consumers come and go and brokers fail.
//!
//! A seed gives a [`scenario`]. [`run`] performs it and records a [`history`], and the [`verdict`]
//! is a pure function of both. docs/internals/testing.md says how to add a feature.

mod history;
mod run;
mod scenario;
mod verdict;

use std::time::{Duration, Instant};
use weir_harness::setting;

/// Runs a seed, and prints its findings. Returns true if it has none.
fn passes(seed: u64) -> bool {
    let (arrangement, steps) = scenario::generate::scenario(seed);
    println!("seed {seed}: {} brokers, {} steps", arrangement.brokers, steps.len());

    let history = run::perform(&arrangement, &steps);
    println!("seed {seed}: {}", history.summary());
    assert!(!history.deliveries.is_empty(), "seed {seed} has tested nothing");

    let report = verdict::report(&arrangement, &history);
    if let Some(report) = &report {
        println!("seed {seed} has findings; SEED={seed} repeats its steps\n{arrangement}{report}");
    }
    report.is_none()
}

#[test]
fn one_broker_accounts_for_every_message() {
    assert!(passes(1));
}

#[test]
fn three_brokers_account_for_every_message() {
    assert!(scenario::generate::scenario(6).0.has_archive);
    assert!(passes(6));
}

#[test]
#[ignore = "takes MINUTES (60): make accounting"]
fn fresh_seeds_account_for_every_message() {
    if std::env::var_os("SEED").is_some_and(|seed| !seed.is_empty()) {
        return assert!(passes(setting("SEED", 0)));
    }

    let end = Instant::now() + Duration::from_secs(60 * setting("MINUTES", 60));
    let seeds = (fastrand::u64(..1_000_000_000)..).take_while(|_| Instant::now() < end);
    let failed: Vec<u64> = seeds.filter(|seed| !passes(*seed)).collect();
    assert!(failed.is_empty(), "seeds with findings: {failed:?}");
}
