//! The result of `weir cluster status`.

use crate::archive::ArchiveSummary;
use crate::balancing::progress;
use crate::reports::moves::MoveTotals;
use crate::reports::{Report, non_empty};
use crate::survey::{BrokerSummary, Survey};
use crate::table::{Column, Layout, Table};
use crate::words::{or_dash, size};
use serde::Serialize;
use weir_proto::v1;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus<'a> {
    cluster_id: &'a str,
    version: u64,
    controller: u64,
    brokers: Vec<BrokerRow<'a>>,
    leaderless: usize,
    /// The metadata counts as one of these partitions.
    under_replicated: usize,
    moving: usize,
    rolled_back: Vec<String>,
    feature_level: u32,
    feature_level_supported: u32,
    balancing: Option<MoveTotals<'a>>,
    archive: Option<ArchiveSummary<'a>>,
    #[serde(skip)]
    progress: Option<String>,
    #[serde(skip)]
    metadata: &'a v1::GetMetadataResponse,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BrokerRow<'a> {
    id: u64,
    name: &'a str,
    phase: &'a str,
    answers: bool,
    client: &'a str,
    admin: &'a str,
    leads: usize,
    replicas: usize,
    version: &'a str,
    feature_level_max: u32,
    zone: Option<&'a str>,
    bytes: u64,
    disk_percent: Option<u64>,
    load: Option<u64>,
}

impl<'a> BrokerRow<'a> {
    fn new(summary: BrokerSummary<'a>) -> Self {
        let BrokerSummary { broker, answers, leads, replicas, bytes, usage } = summary;
        let disk_percent = |usage: &v1::BrokerUsage| {
            usage.used_bytes.saturating_mul(100).checked_div(usage.capacity_bytes)
        };
        Self {
            id: broker.id,
            name: &broker.name,
            phase: &broker.phase,
            answers,
            client: &broker.client_address,
            admin: &broker.admin_address,
            leads,
            replicas,
            version: &broker.version,
            feature_level_max: broker.feature_level_max,
            zone: non_empty(&broker.rack),
            bytes: usage.map_or(bytes, |usage| usage.replica_bytes),
            disk_percent: usage.and_then(disk_percent),
            load: usage.map(|usage| usage.load),
        }
    }
}

impl<'a> ClusterStatus<'a> {
    pub fn new(survey: &'a Survey) -> Self {
        let metadata = &survey.metadata;
        let groups = survey.assignments().chain(&metadata.metadata_group);
        Self {
            cluster_id: &metadata.cluster_id,
            version: metadata.version,
            controller: metadata.controller,
            brokers: survey.brokers().into_iter().map(BrokerRow::new).collect(),
            leaderless: survey.assignments().filter(|at| survey.is_leaderless(at)).count(),
            under_replicated: groups.filter(|group| survey.is_under_replicated(group)).count(),
            moving: survey.assignments().filter(|partition| !partition.settled).count(),
            rolled_back: weir_proto::rolled_back(metadata),
            feature_level: metadata.feature_level,
            feature_level_supported: weir_proto::common_feature_level(metadata),
            balancing: survey.balance.as_ref().map(MoveTotals::new),
            archive: ArchiveSummary::of(survey),
            progress: survey.balance.as_ref().and_then(progress),
            metadata,
        }
    }

    /// Explains the partition counts, which can exceed what `weir topic list` shows.
    fn partition_totals(&self) -> String {
        let count = |is_internal: bool| -> usize {
            let topics = self.metadata.topics.iter().filter(|topic| topic.internal == is_internal);
            topics.map(|topic| topic.partitions.len()).sum()
        };

        let user = count(false);
        let internal = count(true);
        let metadata = usize::from(self.metadata.metadata_group.is_some());
        format!(
            "  out of {}: {user} in user topics, {internal} in internal topics, {metadata} for metadata",
            user + internal + metadata
        )
    }
}

impl Report for ClusterStatus<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let Self { cluster_id, feature_level, feature_level_supported: supported, .. } = self;
        let controller = self.brokers.iter().find(|broker| broker.id == self.controller);
        let controller = controller.map_or("none", |broker| broker.name);
        let mut lines = vec![
            format!("cluster {cluster_id}, controller {controller}, feature level {feature_level}"),
            format!(
                "partitions: {} without leader, {} under-replicated, {} moving",
                self.leaderless, self.under_replicated, self.moving
            ),
        ];

        if layout == Layout::Fitted {
            lines.push(self.partition_totals());
            lines.extend(self.progress.iter().map(|progress| format!("moves: {progress}")));
        }
        lines.extend(self.archive.iter().flat_map(ArchiveSummary::lines));
        if !self.rolled_back.is_empty() {
            let brokers = self.rolled_back.join(", ");
            lines.push(format!("volumes rolled back to older copies: {brokers}"));
        }
        if supported > feature_level {
            lines.push(format!(
                "upgrade not finalized: feature level {feature_level} of {supported}; until `weir \
                 cluster finalize-upgrade`, brokers can return to the earlier version"
            ));
        }

        // Scripts may look for the title `CLIENTS`, and count the columns up to it.
        let address_title = if layout == Layout::Fitted { "ADDRESS" } else { "CLIENTS" };
        let mut table = Table::new([
            Column::right("ID", 4),
            Column::left("NAME", 20),
            Column::left("PHASE", 9),
            Column::left("ANSWERS", 7),
            Column::left("VERSION", 9),
            Column::right("LEADS", 6),
            Column::right("REPLICAS", 8),
            Column::left(address_title, 21),
            Column::left("ZONE", 12),
            Column::right("BYTES", 11),
            Column::right("DISK", 4),
            Column::right("LOAD", 13),
        ]);
        for broker in &self.brokers {
            let BrokerRow { id, name, phase, version, leads, replicas, client, .. } = broker;
            let answers = if broker.answers { "yes" } else { "NO" };
            let zone = or_dash(broker.zone);
            let bytes = size(broker.bytes);
            let disk = or_dash(broker.disk_percent.map(|percent| format!("{percent}%")));
            let load = or_dash(broker.load.map(|load| format!("{}/s", size(load))));
            table.add_row(&[
                id, name, phase, &answers, version, leads, replicas, client, &zone, &bytes, &disk,
                &load,
            ]);
        }
        lines.extend(table.lines(layout));
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_terminal_shows_which_partitions_are_counted() {
        let topic = |internal, count| v1::Topic {
            internal,
            partitions: vec![v1::Partition::default(); count],
            ..Default::default()
        };
        let metadata = v1::GetMetadataResponse {
            topics: vec![topic(false, 8), topic(true, 16)],
            metadata_group: Some(v1::Partition::default()),
            ..Default::default()
        };
        let survey = Survey { metadata, ..Default::default() };
        let status = ClusterStatus::new(&survey);

        let fitted = status.lines(Layout::Fitted);
        assert_eq!(
            fitted[2],
            "  out of 25: 8 in user topics, 16 in internal topics, 1 for metadata"
        );
        assert!(fitted.last().unwrap().contains("ADDRESS"), "{fitted:?}");

        let piped = status.lines(Layout::Fixed).join("\n");
        assert!(!piped.contains("out of") && piped.contains("REPLICAS CLIENTS"), "{piped}");
    }
}
