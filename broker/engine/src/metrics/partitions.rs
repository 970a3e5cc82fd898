//! Gauges of the partitions that this broker leads. Each scrape sets them again.

use super::series::table;
use super::status::{BrokerStatus, PartitionStatus};
use prometheus::{IntGauge, IntGaugeVec};
use weir_core::machine::metadata::state::{Broker, Phase};

table! {
    /// Gauges of the cluster, and of each partition and backlog.
    pub(super) struct PartitionGauges {
        /// Brokers that have joined and are not lost
        brokers: IntGauge = "weir_cluster_brokers",
        /// Feature level of the cluster
        feature_level: IntGauge = "weir_feature_level",
        /// Partitions this broker leads
        led: IntGauge = "weir_partitions_led",
        /// Partitions with a replica here and no known leader, or a local leader that cannot commit
        leaderless: IntGauge = "weir_partitions_leaderless",
        /// Partitions led here with fewer replicas in sync than configured
        under_replicated: IntGauge = "weir_partitions_under_replicated",
        /// Percentage by which publishers are throttled, so that a lagging replica catches up
        slowed: IntGaugeVec = "weir_partition_slowed_percent" ["topic", "partition"],
        /// Raft term of the leader
        pub(super) term: IntGaugeVec = "weir_raft_term" ["topic", "partition"],
        /// Replicas assigned
        pub(super) replicas: IntGaugeVec = "weir_partition_replicas" ["topic", "partition"],
        /// Replicas that are in sync with the leader
        pub(super) in_sync: IntGaugeVec = "weir_partition_in_sync_replicas" ["topic", "partition"],
        /// Offset after the last committed record
        pub(super) high_watermark: IntGaugeVec = "weir_partition_high_watermark"
            ["topic", "partition"],
        /// Bytes of log retained on each replica
        pub(super) log_bytes: IntGaugeVec = "weir_partition_log_bytes" ["topic", "partition"],
        /// Estimated lag of a replica in bytes
        pub(super) lag_bytes: IntGaugeVec = "weir_replication_lag_bytes"
            ["topic", "partition", "broker"],
        /// Unacknowledged messages
        pub(super) backlog: IntGaugeVec = "weir_subscription_backlog_messages"
            ["subscription", "topic", "partition"],
        /// Size of the backlog, estimated from the average size of a record
        pub(super) backlog_bytes: IntGaugeVec = "weir_subscription_backlog_bytes"
            ["subscription", "topic", "partition"],
        /// Age of the oldest unacknowledged message
        pub(super) oldest_seconds: IntGaugeVec = "weir_subscription_oldest_unacked_seconds"
            ["subscription", "topic", "partition"],
    }
}

impl PartitionGauges {
    pub(super) fn set(&self, status: &BrokerStatus) {
        for vec in [
            &self.slowed,
            &self.term,
            &self.replicas,
            &self.in_sync,
            &self.high_watermark,
            &self.log_bytes,
            &self.lag_bytes,
        ] {
            vec.reset();
        }
        self.backlog.reset();
        self.backlog_bytes.reset();
        self.oldest_seconds.reset();
        let BrokerStatus { broker: here, metadata, partitions, .. } = status;
        let now_ms = weir_records::now_ms();
        let mut under_replicated = 0;
        let topics = || partitions.iter().filter(|(status, _)| !status.topic.is_empty());
        for (PartitionStatus { topic, partition, group }, backlogs) in topics() {
            let partition = partition.to_string();
            let labels = [topic.as_str(), &partition];
            let wanted = metadata.assignment(group.group).map_or(0, |a| a.replicas.len()) as i64;
            let in_sync = group.replicas.iter().filter(|r| r.in_sync && r.voter).count() as i64;
            under_replicated += i64::from(in_sync < wanted);
            self.slowed.with_label_values(&labels).set(group.slowed_percent as i64);
            self.term.with_label_values(&labels).set(group.term as i64);
            self.replicas.with_label_values(&labels).set(wanted);
            self.in_sync.with_label_values(&labels).set(in_sync);
            self.high_watermark.with_label_values(&labels).set(group.high_watermark as i64);
            self.log_bytes.with_label_values(&labels).set(group.log_bytes as i64);
            for replica in group.replicas.iter().filter(|r| r.broker != *here) {
                let labels = [topic.as_str(), &partition, &replica.broker.0.to_string()];
                self.lag_bytes.with_label_values(&labels).set(replica.bytes_behind as i64);
            }
            for backlog in backlogs {
                let labels = [backlog.subscription.as_str(), topic.as_str(), &partition];
                let age_ms = backlog.oldest_ms.map_or(0, |oldest| now_ms.saturating_sub(oldest));
                self.backlog.with_label_values(&labels).set(backlog.messages as i64);
                self.backlog_bytes.with_label_values(&labels).set(backlog.bytes as i64);
                self.oldest_seconds.with_label_values(&labels).set((age_ms / 1_000) as i64);
            }
        }
        let joined = |b: &&Broker| matches!(b.phase(), Phase::Active | Phase::Draining);
        self.feature_level.set(i64::from(metadata.feature_level().number()));
        self.brokers.set(metadata.brokers.values().filter(joined).count() as i64);
        self.led.set(topics().count() as i64);
        self.leaderless.set(status.leaderless as i64);
        self.under_replicated.set(under_replicated);
    }
}
