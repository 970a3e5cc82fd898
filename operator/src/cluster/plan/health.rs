//! Sums up the health of a cluster's pods and partitions.

use crate::cluster::names::Names;
use crate::cluster::seen::Seen;

pub(super) struct Health {
    pub(super) formed: bool,
    pub(super) ready: i32,
    pub(super) leaderless: usize,
    pub(super) under_replicated: usize,
    /// every broker is ready and active, and every partition has all its replicas in sync
    pub(super) complete: bool,
    pub(super) draining: Vec<String>,
    pub(super) joining: Vec<String>,
}

impl Health {
    pub(super) fn of(names: &Names, seen: &Seen, pods: i32) -> Self {
        let ready = seen.pods.iter().filter(|p| p.ready && !p.terminating).count() as i32;
        let Some(snapshot) = seen.snapshot.as_deref() else {
            return Self {
                formed: false,
                ready,
                leaderless: 0,
                under_replicated: 0,
                complete: false,
                draining: Vec::new(),
                joining: Vec::new(),
            };
        };
        let all = || snapshot.partitions().chain(&snapshot.metadata.metadata_group);
        let in_phase = |phase: &str| {
            let brokers = snapshot.metadata.brokers.iter().filter(|b| b.phase == phase);
            brokers.map(|b| b.name.clone()).collect::<Vec<_>>()
        };
        let active = (0..pods)
            .filter(|o| snapshot.broker(&names.broker(*o)).is_some_and(|b| b.phase == "active"));
        let leaderless = snapshot.leaderless(all());
        let under_replicated = snapshot.shown_under_replicated(all());
        let all_there =
            ready == pods && seen.pods.len() as i32 == pods && active.count() as i32 == pods;
        let complete = all_there && leaderless == 0 && snapshot.under_replicated(all()) == 0;
        let draining = in_phase("draining");
        Self {
            formed: true,
            ready,
            leaderless,
            under_replicated,
            complete,
            draining,
            joining: in_phase("expected"),
        }
    }
}
