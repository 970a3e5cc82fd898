//! Gauges of the partitions that this broker leads. Each scrape sets them again.

use super::series::{Series, gauge, gauges};
use super::status::{BrokerStatus, PartitionStatus};
use prometheus::{IntGauge, IntGaugeVec};
use weir_core::machine::metadata::state::{Broker, Phase};

pub(super) struct PartitionGauges {
    brokers: IntGauge,
    feature_level: IntGauge,
    led: IntGauge,
    leaderless: IntGauge,
    under_replicated: IntGauge,
    pub(super) slowed: IntGaugeVec,
    pub(super) term: IntGaugeVec,
    pub(super) replicas: IntGaugeVec,
    pub(super) in_sync: IntGaugeVec,
    pub(super) high_watermark: IntGaugeVec,
    pub(super) log_bytes: IntGaugeVec,
    pub(super) lag_bytes: IntGaugeVec,
    pub(super) backlog: IntGaugeVec,
    pub(super) backlog_bytes: IntGaugeVec,
    pub(super) oldest_seconds: IntGaugeVec,
}

impl PartitionGauges {
    pub(super) fn new(r: &Series) -> Self {
        let by_partition = |name, help| gauges(r, name, help, &["topic", "partition"]);
        let by_subscription =
            |name, help| gauges(r, name, help, &["subscription", "topic", "partition"]);
        Self {
            brokers: gauge(r, "weir_cluster_brokers", "Brokers that have joined and are not lost"),
            feature_level: gauge(r, "weir_feature_level", "Feature level of the cluster"),
            led: gauge(r, "weir_partitions_led", "Partitions this broker leads"),
            leaderless: gauge(
                r,
                "weir_partitions_leaderless",
                "Partitions with a replica here and no known leader, or a local leader that \
                 cannot commit",
            ),
            under_replicated: gauge(
                r,
                "weir_partitions_under_replicated",
                "Partitions led here with fewer replicas in sync than configured",
            ),
            slowed: by_partition(
                "weir_partition_slowed_percent",
                "Percentage by which publishers are throttled, so that a lagging replica \
                 catches up",
            ),
            term: by_partition("weir_raft_term", "Raft term of the leader"),
            replicas: by_partition("weir_partition_replicas", "Replicas assigned"),
            in_sync: by_partition(
                "weir_partition_in_sync_replicas",
                "Replicas that are in sync with the leader",
            ),
            high_watermark: by_partition(
                "weir_partition_high_watermark",
                "Offset after the last committed record",
            ),
            log_bytes: by_partition(
                "weir_partition_log_bytes",
                "Bytes of log retained on each replica",
            ),
            lag_bytes: gauges(
                r,
                "weir_replication_lag_bytes",
                "Estimated lag of a replica in bytes",
                &["topic", "partition", "broker"],
            ),
            backlog: by_subscription(
                "weir_subscription_backlog_messages",
                "Unacknowledged messages",
            ),
            backlog_bytes: by_subscription(
                "weir_subscription_backlog_bytes",
                "Size of the backlog, estimated from the average size of a record",
            ),
            oldest_seconds: by_subscription(
                "weir_subscription_oldest_unacked_seconds",
                "Age of the oldest unacknowledged message",
            ),
        }
    }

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
