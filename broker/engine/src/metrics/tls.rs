//! Metrics of handshakes and certificates.

use super::series::{Series, counter, counters, gauges};
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};

/// Metrics of handshakes and certificates.
pub struct TlsMetrics {
    /// Handshakes that were begun and not completed, by listener.
    pub handshake_failures: IntCounterVec,
    /// Failed attempts to load the settings and their files.
    pub reload_failures: IntCounter,
    /// Beginning of the validity of each certificate in use, by listener.
    pub not_before_seconds: IntGaugeVec,
    /// End of that validity.
    pub not_after_seconds: IntGaugeVec,
}

impl TlsMetrics {
    pub(super) fn new(r: &Series) -> Self {
        Self {
            handshake_failures: counters(
                r,
                "weir_tls_handshake_failures_total",
                "TLS handshakes that failed or timed out, and connections without required TLS",
                &["listener"],
            ),
            reload_failures: counter(
                r,
                "weir_tls_reload_failures_total",
                "Failed attempts to load changed settings or certificates; repeated each second",
            ),
            not_before_seconds: gauges(
                r,
                "weir_tls_not_before_seconds",
                "Unix time from which the certificate in use is valid",
                &["listener"],
            ),
            not_after_seconds: gauges(
                r,
                "weir_tls_not_after_seconds",
                "Unix time at which the certificate in use expires; the listener `internal` is \
                 that of the peer and admin ports",
                &["listener"],
            ),
        }
    }
}
