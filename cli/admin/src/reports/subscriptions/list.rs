//! The results of `weir subscription list` and `weir subscription snapshots`.

use crate::modes::mode_of;
use crate::reports::Report;
use crate::survey::{SubscriptionSummary, Survey, positions_of};
use crate::table::{Column, Layout, Table};
use crate::words;
use serde::Serialize;
use weir_proto::v1;

#[derive(Serialize)]
pub struct SubscriptionList<'a>(Vec<SubscriptionRow<'a>>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubscriptionRow<'a> {
    name: &'a str,
    topic: String,
    mode: &'static str,
    paused: bool,
    backlog: u64,
    backlog_bytes: u64,
    #[serde(serialize_with = "or_zero")]
    oldest_unacked_ms: Option<u64>,
    consumers: u32,
    /// Partitions without a report, which the sums lack.
    unreported: usize,
}

/// Serializes a missing age as 0.
pub(super) fn or_zero<S: serde::Serializer>(
    age: &Option<u64>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(age.unwrap_or(0))
}

impl<'a> SubscriptionList<'a> {
    pub fn new(survey: &'a Survey, includes_internal: bool) -> Self {
        let row = |summary: SubscriptionSummary<'a>| {
            let spec = summary.subscription.spec.clone().unwrap_or_default();
            SubscriptionRow {
                name: &summary.subscription.name,
                mode: mode_of(&spec),
                topic: spec.topic,
                paused: spec.paused,
                backlog: summary.backlog,
                backlog_bytes: summary.backlog_bytes,
                oldest_unacked_ms: summary.oldest_age_ms,
                consumers: summary.consumers,
                unreported: summary.unreported,
            }
        };

        let all = survey.subscriptions().into_iter();
        Self(all.filter(|s| includes_internal || !s.subscription.internal).map(row).collect())
    }
}

impl Report for SubscriptionList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("NAME", 32),
            Column::left("TOPIC", 32),
            Column::right("BACKLOG", 10),
            Column::right("OLDEST", 7),
            Column::right("CONSUMERS", 9),
            Column::unpadded("MODE"),
        ]);
        for row in &self.0 {
            let backlog = format!("{}{}", if row.unreported > 0 { ">=" } else { "" }, row.backlog);
            let oldest = words::or_dash(row.oldest_unacked_ms.map(words::age));
            let mode = format!("{}{}", row.mode, if row.paused { ", paused" } else { "" });
            table.add_row(&[&row.name, &row.topic, &backlog, &oldest, &row.consumers, &mode]);
        }
        table.lines(layout)
    }
}

#[derive(Serialize)]
pub struct SnapshotList<'a>(Vec<SnapshotRow<'a>>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SnapshotRow<'a> {
    name: &'a str,
    holds: u64,
    holds_bytes: u64,
}

impl<'a> SnapshotList<'a> {
    pub fn new(
        snapshots: impl Iterator<Item = &'a v1::Subscription>,
        logs: &[v1::PartitionStatus],
    ) -> Self {
        let row = |snapshot: &'a v1::Subscription| {
            let mut row = SnapshotRow { name: &snapshot.snapshot, holds: 0, holds_bytes: 0 };
            for (_, status) in positions_of(&snapshot.name, logs) {
                row.holds = row.holds.saturating_add(status.backlog);
                row.holds_bytes = row.holds_bytes.saturating_add(status.backlog_bytes);
            }
            row
        };
        Self(snapshots.map(row).collect())
    }
}

impl Report for SnapshotList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("NAME", 40),
            Column::right("HOLDS", 12),
            Column::right("ABOUT", 12),
        ]);
        for row in &self.0 {
            table.add_row(&[&row.name, &row.holds, &words::size(row.holds_bytes)]);
        }
        table.lines(layout)
    }
}
