//! Metrics of the consumer groups that this broker coordinates, and of the lag of all groups in the
//! partitions that it leads.

use super::fold::Choice;
use super::sampled::SampledGauge;
use super::series::table;
use super::status::{BrokerStatus, GroupLag, measured_groups};
use prometheus::{IntGauge, IntGaugeVec};
use weir_core::ids::TopicId;

table! {
    /// Metrics of consumer groups.
    pub(super) struct GroupMetrics {
        /// Consumer groups that this broker coordinates
        count: IntGauge = "weir_groups",
        /// Consumer groups without series of their own, because a broker has at most 10,000
        omitted: IntGauge = "weir_groups_omitted",
        /// Members of a consumer group
        members: IntGaugeVec = "weir_group_members" ["group", "state"],
        /// Committed offset of a consumer group
        offset: SampledGauge = "weir_group_committed_offset" ["group", "topic", "partition"],
        /// Offsets that a consumer group has not committed, in the partitions led here
        lag: SampledGauge = "weir_group_lag_records" ["group", "topic"],
        /// Age of the oldest record that a consumer group has not committed, in the partitions led
        /// here
        age: SampledGauge = "weir_group_lag_seconds" ["group", "topic"],
    }
}

impl GroupMetrics {
    pub(super) fn set(&self, status: &BrokerStatus, choice: &Choice) {
        let BrokerStatus { groups, group_lags, metadata, .. } = status;
        self.members.reset();
        self.set_lags(group_lags, choice);
        let mut omitted = groups.len() as i64;
        for group in measured_groups(groups) {
            let offsets = group.stored.as_ref().map_or(&[][..], |stored| &stored.offsets);
            omitted -= 1;
            self.members
                .with_label_values(&[&*group.name, group.phase.name()])
                .set(group.members as i64);
            for offset in offsets.iter().filter(|offset| offset.is_position()) {
                let Some(topic) = metadata.topic(TopicId(offset.topic)) else { continue };
                let labels = [&*group.name, &topic.name, &offset.partition.to_string()];
                self.offset.add(&labels, offset.offset as f64);
            }
        }
        self.count.set(groups.len() as i64);
        self.omitted.set(omitted);
    }

    fn set_lags(&self, lags: &[GroupLag], choice: &Choice) {
        for GroupLag { group, topic, records, age_ms } in lags {
            let labels = [group.as_str(), choice.labels(topic, "")[0]];
            self.lag.add(&labels, *records as f64);
            if let Some(age_ms) = age_ms {
                self.age.raise(&labels, *age_ms as f64 / 1_000.0);
            }
        }
    }
}
