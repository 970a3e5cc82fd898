//! Metrics of exchanges and bindings.

use super::series::table;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, IntGauge};
use std::collections::HashSet;
use weir_core::machine::metadata::state::{Routes, predefined};

/// Limit of the exchanges with a series. Clients choose their names, and may use any namespace.
const NAMED_MAX: usize = 200;

table! {
    /// Metrics of exchanges and bindings.
    pub(crate) struct ExchangeMetrics {
        /// Exchanges of the cluster, without the predefined ones
        exchanges: IntGauge = "weir_exchanges",
        /// Bindings of the cluster
        bindings: IntGauge = "weir_bindings",
        /// Size of the cluster's exchanges and bindings, which is limited
        bytes: IntGauge = "weir_routing_table_bytes",
        /// Unroutable messages by exchange. The default exchange is `NAMESPACE/`, and all
        /// exchanges after the first 200 are `other`
        unroutable: IntCounterVec = "weir_exchange_unroutable_messages_total" ["exchange"],
        /// Messages that a topic has missed because of its own limits. A client without `Manage`
        /// on the exchange has bound it, and other topics have stored them
        missed: IntCounter = "weir_exchange_missed_messages_total",
    }
    and {
        /// the exchanges that have a series
        named: Mutex<HashSet<String>>,
    }
}

impl ExchangeMetrics {
    pub(crate) fn count_unroutable(&self, exchange: &str) {
        let mut named = self.named.lock();
        if named.len() < NAMED_MAX && !named.contains(exchange) {
            named.insert(exchange.to_owned());
        }
        let label = if named.contains(exchange) { exchange } else { "other" };
        self.unroutable.with_label_values(&[label]).inc();
    }

    pub(super) fn count_missed(&self) {
        self.missed.inc();
    }

    /// Sets the gauges, and removes the series of deleted exchanges.
    pub(super) fn set(&self, routes: &Routes) {
        let declared = routes.exchanges().keys().filter(|name| predefined(name).is_none());
        self.exchanges.set(declared.count() as i64);
        self.bindings.set(routes.bindings().len() as i64);
        self.bytes.set(routes.bytes() as i64);

        let exists = |name: &str| name.ends_with('/') || routes.kind_of(name).is_some();
        let mut named = self.named.lock();
        named.retain(|name| exists(name) || self.unroutable.remove_label_values(&[name]).is_err());
    }
}

#[cfg(test)]
mod tests {
    use super::super::series::{Register as _, Series};
    use super::*;

    #[test]
    fn exchanges_have_a_bounded_number_of_series_which_end_with_them() {
        let metrics = ExchangeMetrics::register(&Series::default(), "", "", &[]);
        let count = |name: &str| metrics.unroutable.with_label_values(&[name]).get();
        metrics.count_unroutable("n/amq.topic");
        for number in 0..NAMED_MAX {
            metrics.count_unroutable(&format!("n/{number}"));
        }
        assert_eq!(["n/amq.topic", "n/0", "other"].map(count), [1, 1, 1]);

        metrics.set(&Routes::default());
        metrics.count_unroutable("n/");
        assert_eq!(["n/amq.topic", "n/0", "n/"].map(count), [1, 0, 1]);
    }
}
