//! Gauges of the partitions that this broker leads. Each scrape sets them again.

use super::fold::Choice;
use super::sampled::SampledGauge;
use super::series::table;
use super::status::{BrokerStatus, PartitionStatus};
use prometheus::IntGauge;
use weir_core::machine::metadata::state::{Broker, Phase};

table! {
    /// Gauges of the cluster, and of each partition.
    pub(super) struct PartitionGauges {
        /// Brokers that have joined and are not lost
        brokers: IntGauge = "weir_cluster_brokers",
        /// Feature level of the cluster
        feature_level: IntGauge = "weir_feature_level",
        /// Partitions this broker leads
        led: IntGauge = "weir_partitions_led",
        /// Partitions with a replica here and no known leader, or a local leader that cannot commit;
        /// the controller adds those whose brokers are all down
        leaderless: IntGauge = "weir_partitions_leaderless",
        /// 1 while this broker follows the metadata of a majority. With 0, partitions that it counts
        /// as leaderless may have a leader
        in_majority: IntGauge = "weir_in_majority",
        /// Partitions led here with fewer replicas in sync than configured
        under_replicated: IntGauge = "weir_partitions_under_replicated",
        /// Percentage by which publishers are throttled, so that a lagging replica catches up
        slowed: SampledGauge = "weir_partition_slowed_percent" ["topic", "partition"],
        /// Raft term of the leader
        term: SampledGauge = "weir_raft_term" ["topic", "partition"],
        /// Replicas assigned
        replicas: SampledGauge = "weir_partition_replicas" ["topic", "partition"],
        /// Replicas that are in sync with the leader
        in_sync: SampledGauge = "weir_partition_in_sync_replicas" ["topic", "partition"],
        /// Offset after the last committed record
        high_watermark: SampledGauge = "weir_partition_high_watermark"
            ["topic", "partition"],
        /// Bytes of log retained on each replica
        log_bytes: SampledGauge = "weir_partition_log_bytes" ["topic", "partition"],
        /// Estimated lag of a replica in bytes
        lag_bytes: SampledGauge = "weir_replication_lag_bytes"
            ["topic", "partition", "broker", "name"],
        /// Messages that are scheduled and not yet published
        scheduled: SampledGauge = "weir_scheduled_messages" ["topic"],
    }
}

impl PartitionGauges {
    pub(super) fn set(&self, status: &BrokerStatus, choice: &Choice) {
        let BrokerStatus { broker: here, metadata, partitions, .. } = status;
        let mut under_replicated = 0;
        let topics = || partitions.iter().filter(|(status, _)| !status.topic.is_empty());
        for (PartitionStatus { topic, partition, group }, backlogs) in topics() {
            let wanted = metadata.assignment(group.group).map_or(0, |a| a.replicas.len());
            let in_sync = group.replicas.iter().filter(|r| r.in_sync && r.voter).count();
            under_replicated += i64::from(in_sync < wanted);
            let Some(found) = metadata.topics.get(topic) else { continue };
            let target = metadata.topics.get(&found.spec.schedule_for);
            if let Some(target) = target.filter(|target| found.schedules_for(target)) {
                let messages: u64 = backlogs.iter().map(|backlog| backlog.messages).sum();
                self.scheduled.add(&choice.labels(&target.name, "")[..1], messages as f64);
            }
            if found.is_internal() {
                continue;
            }
            let partition = partition.to_string();
            let labels = choice.labels(topic, &partition);
            self.scheduled.add(&labels[..1], 0.0);
            self.slowed.raise(&labels, group.slowed_percent as f64);
            self.replicas.add(&labels, wanted as f64);
            self.in_sync.add(&labels, in_sync as f64);
            self.log_bytes.add(&labels, group.log_bytes as f64);
            // their sums would jump with each choice of topics
            if !choice.is_folded(topic) {
                self.term.add(&labels, group.term as f64);
                self.high_watermark.add(&labels, group.high_watermark as f64);
            }
            for replica in group.replicas.iter().filter(|r| r.broker != *here) {
                let name = metadata.broker(replica.broker).map_or("", |broker| &broker.name);
                let labels = [labels[0], labels[1], &replica.broker.0.to_string(), name];
                self.lag_bytes.add(&labels, replica.bytes_behind as f64);
            }
        }
        let joined = |b: &&Broker| matches!(b.phase(), Phase::Active | Phase::Draining);
        self.feature_level.set(i64::from(metadata.feature_level().number()));
        self.brokers.set(metadata.brokers.values().filter(joined).count() as i64);
        self.led.set(topics().count() as i64);
        self.leaderless.set(status.leaderless as i64);
        self.in_majority.set(i64::from(status.is_in_majority));
        self.under_replicated.set(under_replicated);
    }
}
