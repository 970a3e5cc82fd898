//! Metrics of the deliveries of subscriptions.

use super::histogram::Histogram;
use super::series::{create_series, table};
use prometheus::{IntCounter, IntCounterVec};

table! {
    /// Metrics of deliveries.
    pub(crate) struct DeliveryMetrics {
        /// Messages sent to consumers, including redeliveries
        delivered: IntCounterVec = "weir_subscription_delivered_messages_total" ["subscription"],
        /// Messages sent again after a failed delivery
        redelivered: IntCounterVec = "weir_subscription_redelivered_messages_total"
            ["subscription"],
        /// Messages that consumers have acknowledged
        acknowledged: IntCounterVec = "weir_subscription_acknowledged_messages_total"
            ["subscription"],
        /// Histogram of the time from a message's append to its first delivery by a subscription,
        /// measured in whole ms
        pub(crate) seconds: Histogram = "weir_delivery_seconds",
        /// Histogram of the time from a record's append until a reader by offset, such as a
        /// consumer of Kafka, fetches it, measured in whole ms
        pub(crate) fetch_seconds: Histogram = "weir_fetch_age_seconds",
        /// Histogram of the time by which scheduled messages are published late, for the earliest
        /// of each batch
        pub(crate) lateness_seconds: Histogram = "weir_scheduled_lateness_seconds",
    }
}

/// The series of one subscription, as one of its dispatchers holds them.
pub(crate) struct DeliveryCounters {
    pub(crate) delivered: IntCounter,
    pub(crate) redelivered: IntCounter,
    pub(crate) acknowledged: IntCounter,
}

impl DeliveryMetrics {
    pub(crate) fn of(&self, subscription: &str) -> DeliveryCounters {
        DeliveryCounters {
            delivered: self.delivered.with_label_values(&[subscription]),
            redelivered: self.redelivered.with_label_values(&[subscription]),
            acknowledged: self.acknowledged.with_label_values(&[subscription]),
        }
    }

    /// Creates the series of a subscription before its first consumer.
    pub(super) fn create_series(&self, subscription: &str) {
        for metric in [&self.delivered, &self.redelivered, &self.acknowledged] {
            create_series(metric, &[subscription]);
        }
    }
}
