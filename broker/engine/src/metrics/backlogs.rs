//! Metrics of backlogs and of their limits.

use super::fold::Choice;
use super::sampled::SampledGauge;
use super::series::table;
use super::status::BrokerStatus;
use prometheus::IntCounterVec;

table! {
    /// Metrics of backlogs.
    pub(crate) struct BacklogMetrics {
        /// Unacknowledged messages
        messages: SampledGauge = "weir_subscription_backlog_messages"
            ["subscription", "topic", "partition"],
        /// Size of the backlog, estimated from the average size of a record
        bytes: SampledGauge = "weir_subscription_backlog_bytes"
            ["subscription", "topic", "partition"],
        /// Age of the oldest unacknowledged message
        oldest_seconds: SampledGauge = "weir_subscription_oldest_unacked_seconds"
            ["subscription", "topic", "partition"],
        /// Messages that a subscription dropped without a dead letter: exhausted, rejected,
        /// expired, maxlen (a full backlog) or unused (the subscription has expired)
        pub(crate) dropped: IntCounterVec = "weir_subscription_dropped_messages_total"
            ["subscription", "reason"],
        /// Attached consumers, including those that have pulled recently
        consumers: SampledGauge = "weir_subscription_consumers"
            ["subscription", "topic", "partition"],
        /// Messages that are leased to consumers
        in_flight: SampledGauge = "weir_subscription_in_flight_messages" ["subscription"],
        /// 1 while a subscription is paused
        paused: SampledGauge = "weir_subscription_paused" ["subscription"],
        /// 1 while a backlog uses at least 90% of its quota
        full: SampledGauge = "weir_subscription_backlog_full" ["subscription", "topic", "partition"],
        /// 1 while waiting messages, unmoved dead letters or unreadable records stop later messages
        stalled: SampledGauge = "weir_subscription_stalled" ["subscription", "topic", "partition"],
    }
}

impl BacklogMetrics {
    pub(super) fn set(&self, status: &BrokerStatus, choice: &Choice) {
        let now_ms = weir_records::now_ms();
        for (at, backlog) in status.backlogs() {
            let partition = at.partition.to_string();
            let [topic, partition] = choice.labels(&at.topic, &partition);
            let labels = [&*backlog.subscription, topic, partition];
            let age_ms = backlog.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest));
            self.messages.add(&labels, backlog.messages as f64);
            self.bytes.add(&labels, backlog.bytes as f64);
            self.oldest_seconds.raise(&labels, (age_ms / 1_000) as f64);
            self.consumers.raise(&labels, backlog.consumers as f64);
            self.in_flight.add(&labels[..1], backlog.activity.in_flight as f64);
            self.paused.raise(&labels[..1], backlog.is_paused.into());
            self.full.raise(&labels, backlog.is_full.into());
            self.stalled.raise(&labels, backlog.stall.is_some().into());
            // Prometheus sees an increase only in an existing series
            for reason in ["exhausted", "rejected", "expired", "maxlen", "unused"] {
                self.dropped.with_label_values(&[&*backlog.subscription, reason]);
            }
        }
    }
}
