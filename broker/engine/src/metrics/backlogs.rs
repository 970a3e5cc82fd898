//! Metrics of the limits of backlogs.

use super::series::{Series, counters, gauges};
use super::status::BrokerStatus;
use prometheus::{IntCounterVec, IntGaugeVec};

/// Metrics of the limits of backlogs.
pub(crate) struct BacklogMetrics {
    /// By subscription and reason.
    pub(crate) dropped: IntCounterVec,
    consumers: IntGaugeVec,
    full: IntGaugeVec,
    stalled: IntGaugeVec,
}

impl BacklogMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let labels = ["subscription", "topic", "partition"];
        Self {
            dropped: counters(
                r,
                "weir_subscription_dropped_messages_total",
                "Messages that a subscription dropped without a dead letter: exhausted, rejected, \
                 expired, maxlen (a full backlog) or unused (the subscription has expired)",
                &["subscription", "reason"],
            ),
            consumers: gauges(
                r,
                "weir_subscription_consumers",
                "Attached consumers, including those that have pulled recently",
                &labels,
            ),
            full: gauges(
                r,
                "weir_subscription_backlog_full",
                "1 while a backlog uses at least 90% of its quota",
                &labels,
            ),
            stalled: gauges(
                r,
                "weir_subscription_stalled",
                "1 while too many waiting messages or unmoved dead letters stop later messages",
                &labels,
            ),
        }
    }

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
