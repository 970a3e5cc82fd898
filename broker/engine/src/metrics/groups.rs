//! Metrics of the consumer groups that this broker coordinates.

use super::series::{Series, gauge, gauges};
use crate::status::BrokerStatus;
use prometheus::{IntGauge, IntGaugeVec};
use weir_core::ids::TopicId;

/// Limit of the series of single groups. Clients choose their number.
const SERIES_MAX: usize = 10_000;

/// Metrics of consumer groups.
pub(super) struct GroupMetrics {
    count: IntGauge,
    omitted: IntGauge,
    members: IntGaugeVec,
    offset: IntGaugeVec,
}

impl GroupMetrics {
    pub(super) fn new(r: &Series) -> Self {
        Self {
            count: gauge(r, "weir_groups", "Consumer groups that this broker coordinates"),
            omitted: gauge(
                r,
                "weir_groups_omitted",
                "Consumer groups without series of their own, because a broker has at most 10,000",
            ),
            members: gauges(
                r,
                "weir_group_members",
                "Members of a consumer group",
                &["group", "state"],
            ),
            offset: gauges(
                r,
                "weir_group_committed_offset",
                "Committed offset of a consumer group; its lag is the high watermark minus this",
                &["group", "topic", "partition"],
            ),
        }
    }

    pub(super) fn set(&self, BrokerStatus { groups, metadata, .. }: &BrokerStatus) {
        self.members.reset();
        self.offset.reset();
        let (mut room, mut omitted) = (SERIES_MAX, 0);
        // Groups with members come first, so that abandoned ones do not displace them.
        let with_members = groups.iter().filter(|group| group.members > 0);
        for group in with_members.chain(groups.iter().filter(|group| group.members == 0)) {
            let offsets = group.stored.as_ref().map_or(&[][..], |stored| &stored.offsets);
            let Some(left) = room.checked_sub(1 + offsets.len()) else {
                omitted += 1;
                continue;
            };
            room = left;
            self.members
                .with_label_values(&[&*group.name, group.phase.name()])
                .set(group.members as i64);
            for offset in offsets {
                let Some(topic) = metadata.topic(TopicId(offset.topic)) else { continue };
                let labels = [&group.name, &topic.name, &offset.partition.to_string()];
                self.offset.with_label_values(&labels).set(offset.offset);
            }
        }
        self.count.set(groups.len() as i64);
        self.omitted.set(omitted);
    }
}
