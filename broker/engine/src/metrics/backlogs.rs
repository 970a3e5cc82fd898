//! Metrics of the limits of backlogs.

use super::series::table;
use super::status::BrokerStatus;
use prometheus::{IntCounterVec, IntGaugeVec};

table! {
    /// Metrics of the limits of backlogs.
    pub(crate) struct BacklogMetrics {
        /// Messages that a subscription dropped without a dead letter: exhausted, rejected,
        /// expired, maxlen (a full backlog) or unused (the subscription has expired)
        pub(crate) dropped: IntCounterVec = "weir_subscription_dropped_messages_total"
            ["subscription", "reason"],
        /// Attached consumers, including those that have pulled recently
        consumers: IntGaugeVec = "weir_subscription_consumers"
            ["subscription", "topic", "partition"],
        /// 1 while a backlog uses at least 90% of its quota
        full: IntGaugeVec = "weir_subscription_backlog_full" ["subscription", "topic", "partition"],
        /// 1 while too many waiting messages or unmoved dead letters stop later messages
        stalled: IntGaugeVec = "weir_subscription_stalled" ["subscription", "topic", "partition"],
    }
}

impl BacklogMetrics {
    pub(super) fn set(&self, status: &BrokerStatus) {
        self.consumers.reset();
        self.full.reset();
        self.stalled.reset();
        for (at, backlogs) in &status.partitions {
            for backlog in backlogs {
                let labels = [&*backlog.subscription, &at.topic, &at.partition.to_string()];
                self.consumers.with_label_values(&labels).set(backlog.consumers as i64);
                self.full.with_label_values(&labels).set(backlog.is_full.into());
                self.stalled.with_label_values(&labels).set(backlog.stall.is_some().into());
                // Prometheus sees an increase only in an existing series
                for reason in ["exhausted", "rejected", "expired", "maxlen", "unused"] {
                    self.dropped.with_label_values(&[&*backlog.subscription, reason]);
                }
            }
        }
    }
}
