//! Metrics of the revocation list and of the keys of token issuers.

use super::series::{Series, counter, counters, create_series, gauge};
use prometheus::{IntCounter, IntCounterVec, IntGauge};
use std::sync::atomic::{AtomicU64, Ordering};
use weir_core::machine::metadata::security::Security;

/// See the module.
pub struct Credentials {
    revocations: IntGauge,
    dropped: IntCounter,
    /// The replicated count that `dropped` has reached. Scrapes may be concurrent.
    counted: AtomicU64,
    /// Fetches of an issuer's keys by this broker, by result.
    pub key_fetches: IntCounterVec,
}

impl Credentials {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Fetches of the keys of token issuers: ok or failed";
        let key_fetches = counters(r, "weir_key_fetches_total", help, &["result"]);
        create_series(&key_fetches, &["ok", "failed"]);
        let help = "Revocations that the cluster removed early because its list was full";
        Self {
            revocations: gauge(r, "weir_revocations", "Revocations in force, at most 10,000"),
            dropped: counter(r, "weir_revocations_dropped_total", help),
            counted: AtomicU64::new(0),
            key_fetches,
        }
    }

    pub(super) fn set(&self, security: &Security) {
        let now_ms = weir_records::now_ms();
        let in_force = security.revocations.values().filter(|r| now_ms < r.until_ms);
        self.revocations.set(in_force.count() as i64);
        let counted = self.counted.fetch_max(security.revocations_dropped, Ordering::Relaxed);
        self.dropped.inc_by(security.revocations_dropped.saturating_sub(counted));
    }
}
