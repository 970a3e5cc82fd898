//! Decides how long a roll waits for a broker that opens its data or catches up.

use crate::cluster::seen::Seen;
use weir_crds::{StreamClusterSpec, quantity};

/// Time that even a broker with a small volume has to catch up.
const CATCH_UP_SECONDS_MIN: i64 = 1_800;

/// Highest rate of copying that a roll relies on. A higher setting makes no disk faster.
const BYTES_PER_SECOND_MAX: u64 = 96 << 20;

pub(super) struct Timeouts {
    /// Time that the startup probe gives a broker.
    pub(super) startup_seconds: i64,
    /// A broker whose replicas catch up may be unready for this time. Then its pod is treated like
    /// any other one that does not become ready.
    pub(super) catch_up_seconds: i64,
}

impl Timeouts {
    pub(super) fn of(spec: &StreamClusterSpec, seen: &Seen) -> Self {
        let probe = spec.probes.startup_timing();
        Self {
            startup_seconds: i64::from(probe.period_seconds) * i64::from(probe.failure_threshold),
            catch_up_seconds: copy_seconds(spec, seen).saturating_mul(2).max(CATCH_UP_SECONDS_MIN),
        }
    }
}

/// Returns the time in which a single sender fills the largest volume.
fn copy_seconds(spec: &StreamClusterSpec, seen: &Seen) -> i64 {
    let requested = quantity::bytes(&spec.storage.size).unwrap_or_default();
    let capacities = seen.claims.iter().filter_map(|claim| claim.capacity_bytes);
    let bytes = capacities.fold(requested, u64::max);

    let balancing = spec.balancing.clone().and_then(|balancing| balancing.into_settings().ok());
    let rate = balancing.and_then(|balancing| balancing.bytes_per_second);
    let rate = rate.unwrap_or(BYTES_PER_SECOND_MAX).clamp(1, BYTES_PER_SECOND_MAX);

    i64::try_from(bytes / rate).unwrap_or(i64::MAX)
}
