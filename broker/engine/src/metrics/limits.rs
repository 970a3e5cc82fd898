//! Metrics of quotas and of refused push endpoints.

use super::series::table;
use parking_lot::Mutex;
use prometheus::{CounterVec, IntGaugeVec};
use std::collections::HashMap;

/// Why a broker does not connect to a push endpoint. It names neither a host nor an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushRefusal {
    /// Label of the metric.
    pub reason: &'static str,
    /// Cause and remedy, for the status of the subscription.
    pub message: &'static str,
}

table! {
    /// Metrics of quotas, whose series `Quotas::new` creates, and of refused push endpoints.
    pub struct Limits {
        /// Time during which callers waited for a quota, summed over all quotas of a kind
        pub(crate) throttled_seconds: CounterVec = "weir_throttled_seconds_total" ["quota"],
        /// 1 for a subscription whose push endpoint is not allowed
        push_refused: IntGaugeVec = "weir_push_endpoint_refused" ["subscription", "reason"],
    }
    and {
        /// by the full name of the subscription
        push_refusals: Mutex<HashMap<String, PushRefusal>>,
    }
}

impl Limits {
    /// Replaces the refused push endpoints, by the full name of the subscription. Logs new ones.
    pub fn set_push_refusals(&self, refusals: HashMap<String, PushRefusal>) {
        let mut known = self.push_refusals.lock();
        if *known != refusals {
            self.push_refused.reset();
        }
        for (subscription, refusal) in &refusals {
            self.push_refused.with_label_values(&[subscription, refusal.reason]).set(1);
            if known.get(subscription) != Some(refusal) {
                tracing::warn!(subscription, why = refusal.message, "push endpoint refused");
            }
        }
        *known = refusals;
    }

    /// Returns why the push endpoint of a subscription is refused here.
    pub fn push_refusal(&self, subscription: &str) -> Option<PushRefusal> {
        self.push_refusals.lock().get(subscription).copied()
    }
}
