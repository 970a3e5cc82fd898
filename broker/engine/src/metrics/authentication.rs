//! Metrics of authentication.

use super::series::{Series, counters};
use prometheus::IntCounterVec;
use weir_security::settings::Mechanism;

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
