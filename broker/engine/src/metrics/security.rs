//! Metrics of ports, certificates, authentication and authorization. No label names a principal.

use super::series::{Series, counter, counters, create_series, gauge, gauges};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_core::machine::metadata::security::Security;
use weir_core::machine::metadata::state::MetadataState;
use weir_security::settings::Mechanism;
use weir_security::{Action, Resource};

/// Metrics of the ports of a broker.
pub struct ListenerMetrics {
    /// Connections that have completed their handshake, by listener and protocol.
    pub accepted: IntCounterVec,
}

impl ListenerMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Connections that were admitted and have completed their handshake";
        let labels = ["listener", "protocol"];
        Self { accepted: counters(r, "weir_connections_accepted_total", help, &labels) }
    }
}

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

/// Counts the sessions that begin, and the credentials that are refused.
pub(crate) struct AuthenticationMetrics(IntCounterVec);

impl AuthenticationMetrics {
    pub(super) fn new(series: &Series) -> Self {
        use Mechanism::*;
        let help = "Authentications by kind of credential and result: ok, failed, or grace for an \
                    expired token during an outage of its issuer.";
        let total = counters(series, "weir_authentication_total", help, &["method", "result"]);
        for mechanism in [ServiceAccount, Oidc, Certificate, Scram, Plain, Anonymous] {
            for result in ["ok", "failed", "grace"] {
                total.with_label_values(&[mechanism.name(), result]);
            }
        }
        Self(total)
    }

    pub(crate) fn count(&self, mechanism: Mechanism, result: &str) {
        self.0.with_label_values(&[mechanism.name(), result]).inc();
    }
}

/// Metrics of the revocation list and of the keys of token issuers.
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

/// Limit of the namespaces with series of their own.
const NAMESPACES_MAX: usize = 1_000;

/// Requests without a grant.
pub(crate) struct AccessMetrics {
    denied: IntCounterVec,
    would_deny: IntCounterVec,
    namespaces: Mutex<HashSet<String>>,
}

impl AccessMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Requests that were refused because they lack a grant";
        let denied = counters(r, "weir_authorization_denied_total", help, &["action"]);
        let help = "Requests without a grant that were served in mode Audit. Both namespaces are \
                    that of the object, or empty if it does not exist. Use object_namespace, \
                    because Prometheus overwrites namespace with that of the pod";
        let labels = ["namespace", "object_namespace", "action"];
        let would_deny = counters(r, "weir_access_would_deny_total", help, &labels);
        for action in Action::ALL.map(|action| action.to_string()) {
            denied.with_label_values(&[&action]);
            would_deny.with_label_values(&["", "", &action]);
        }
        Self { denied, would_deny, namespaces: Mutex::default() }
    }

    pub(crate) fn denied(&self, action: Action) {
        self.denied.with_label_values(&[action.to_string()]).inc();
    }

    pub(crate) fn would_deny(&self, meta: &MetadataState, action: Action, on: Resource<'_>) {
        let exists =
            |name: &str| meta.topics.contains_key(name) || meta.subscriptions.contains_key(name);
        let namespace = on.split().filter(|_| on.name().is_some_and(exists)).map_or("", |n| n.0);
        let mut known = self.namespaces.lock();
        if known.len() < NAMESPACES_MAX {
            known.insert(namespace.to_owned());
        }
        let namespace = if known.contains(namespace) { namespace } else { "" };
        self.would_deny.with_label_values(&[namespace, namespace, &action.to_string()]).inc();
    }
}
