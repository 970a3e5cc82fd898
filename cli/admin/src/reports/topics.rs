//! The results of `weir topic`.

use crate::modes::{durability_of, is_compacted, policy_of, timestamp_type_of};
use crate::reports::{Report, with_numbers};
use crate::table::{Column, Layout, Table};
use crate::words::{self, or_dash};
use serde::Serialize;
use serde_json::json;
use weir_proto::{limits, v1};

/// Returns the fields of a topic's spec.
pub fn spec_json(spec: &v1::TopicSpec) -> serde_json::Value {
    let (of_cleanup, numbers): (Vec<_>, Vec<_>) =
        limits::of_topic(spec).into_iter().partition(|(of, _)| of.wire.starts_with("cleanup."));
    let policy = spec.cleanup.map(policy_of);
    let others = json!({
        "cleanup": policy.map(|policy| with_numbers(json!({"policy": policy}), &of_cleanup)),
        "maxMessageBytes": spec.message_bytes_max,
        "durability": durability_of(spec),
        "untilAcknowledged": spec.until_acknowledged,
        "timestampType": timestamp_type_of(spec),
    });
    with_numbers(others, &numbers)
}

#[derive(Serialize)]
struct TopicRow<'a> {
    name: &'a str,
    declared: bool,
    temporary: bool,
    #[serde(flatten)]
    settings: serde_json::Value,
    assignment: Vec<PartitionRow<'a>>,
    #[serde(skip)]
    spec: v1::TopicSpec,
}

#[derive(Serialize)]
struct PartitionRow<'a> {
    partition: u32,
    leader: u64,
    replicas: &'a [u64],
    settled: bool,
    /// `None` if no leader has reported the partition.
    #[serde(flatten)]
    log: Option<LogState>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LogState {
    in_sync: Vec<u64>,
    term: u64,
    start_offset: u64,
    high_watermark: u64,
    log_bytes: u64,
    local_start_offset: u64,
    archived_offset: u64,
}

impl LogState {
    fn new(log: &v1::PartitionStatus) -> Self {
        let in_sync = log.replicas.iter().filter(|replica| replica.in_sync && replica.voter);
        let in_sync = in_sync.map(|replica| replica.broker).collect();
        Self {
            in_sync,
            term: log.term,
            start_offset: log.start_offset,
            high_watermark: log.high_watermark,
            log_bytes: log.log_bytes,
            // Older brokers do not report it, and have all records on disk.
            local_start_offset: log.local_start_offset.max(log.start_offset),
            archived_offset: log.archived_offset,
        }
    }
}

impl<'a> TopicRow<'a> {
    fn new(topic: &'a v1::Topic, logs: &[v1::PartitionStatus]) -> Self {
        let spec = topic.spec.unwrap_or_default();
        let row = |partition: &'a v1::Partition| PartitionRow {
            partition: partition.partition,
            leader: partition.leader,
            replicas: &partition.replicas,
            settled: partition.settled,
            log: logs.iter().find(|log| log.group == partition.group).map(LogState::new),
        };

        Self {
            name: &topic.name,
            declared: !topic.owner_uid.is_empty(),
            temporary: topic.temporary,
            settings: spec_json(&spec),
            assignment: topic.partitions.iter().map(row).collect(),
            spec,
        }
    }

    fn heading(&self) -> String {
        let mut heading = self.name.to_owned();
        if is_compacted(&self.spec) {
            heading += ", compacted";
        }
        if self.temporary {
            heading += ", a temporary queue";
        }
        if let Some(limit) = self.spec.publish_bytes_per_second {
            heading += &format!(", limited to {limit} published bytes per second");
        }
        heading
    }
}

#[derive(Serialize)]
pub struct TopicList<'a>(Vec<TopicRow<'a>>);

impl<'a> TopicList<'a> {
    pub fn new(topics: impl Iterator<Item = &'a v1::Topic>) -> Self {
        Self(topics.map(|topic| TopicRow::new(topic, &[])).collect())
    }
}

impl Report for TopicList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("NAME", 40),
            Column::right("PARTITIONS", 10),
            Column::right("REPLICAS", 8),
        ]);
        for TopicRow { name, spec, .. } in &self.0 {
            table.add_row(&[name, &spec.partitions, &spec.replicas]);
        }
        table.lines(layout)
    }
}

#[derive(Serialize)]
pub struct TopicDescription<'a> {
    #[serde(flatten)]
    topic: TopicRow<'a>,
    #[serde(skip)]
    brokers: &'a [v1::Broker],
    #[serde(skip)]
    flags: Vec<(String, String)>,
}

impl<'a> TopicDescription<'a> {
    /// `flags` has the name and the value of each setting, as `weir topic alter` accepts them.
    pub fn new(
        topic: &'a v1::Topic,
        logs: &[v1::PartitionStatus],
        brokers: &'a [v1::Broker],
        flags: Vec<(String, String)>,
    ) -> Self {
        Self { topic: TopicRow::new(topic, logs), brokers, flags }
    }

    /// Returns a table of the partitions with segments in the archive; nothing if there are none.
    fn archive_lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::right("PARTITION", 9),
            Column::right("LOCAL START", 12),
            Column::right("ARCHIVED", 12),
        ]);
        let mut has_rows = false;
        for row in &self.topic.assignment {
            if let Some(log) = row.log.as_ref().filter(|log| log.archived_offset > 0) {
                table.add_row(&[&row.partition, &log.local_start_offset, &log.archived_offset]);
                has_rows = true;
            }
        }
        if has_rows { table.lines(layout) } else { Vec::new() }
    }

    /// Returns a leader's id. A terminal also gets the broker's name, which logs and pods use.
    fn leader_cell(&self, id: u64, layout: Layout) -> String {
        if id == 0 {
            return "none".to_owned();
        }

        match self.brokers.iter().find(|broker| broker.id == id) {
            Some(broker) if layout == Layout::Fitted => format!("{id} ({})", broker.name),
            _ => id.to_string(),
        }
    }
}

impl Report for TopicDescription<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let brokers = |ids: &[u64]| Vec::from_iter(ids.iter().map(u64::to_string)).join(",");
        let mut table = Table::new([
            Column::right("PARTITION", 9),
            Column::right("LEADER", 7),
            Column::left("REPLICAS", 12),
            Column::left("IN SYNC", 12),
            Column::right("START", 12),
            Column::right("END", 12),
            Column::right("SIZE", 11),
            Column::unpadded("MOVING"),
        ]);
        for row in &self.topic.assignment {
            let log = row.log.as_ref();
            table.add_row(&[
                &row.partition,
                &self.leader_cell(row.leader, layout),
                &brokers(row.replicas),
                &or_dash(log.map(|log| brokers(&log.in_sync))),
                &or_dash(log.map(|log| log.start_offset)),
                &or_dash(log.map(|log| log.high_watermark)),
                &or_dash(log.map(|log| words::size(log.log_bytes))),
                &words::yes_no(!row.settled),
            ]);
        }

        let mut lines = vec![self.topic.heading()];
        lines.extend(table.lines(layout));
        lines.extend(self.archive_lines(layout));

        let origin = if self.topic.declared { ", declared by a resource" } else { "" };
        lines.push(format!("SETTINGS{origin}"));
        lines.extend(self.flags.iter().map(|(name, value)| format!("  {name:<32} {value}")));
        lines
    }
}

#[derive(Serialize)]
pub struct TopicOffsets(Vec<OffsetsRow>);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OffsetsRow {
    partition: usize,
    start_offset: u64,
    high_watermark: u64,
    /// The first offset at or after the requested time; `None` without such a request.
    offset: Option<u64>,
}

impl TopicOffsets {
    /// `logs` has one response for each partition, in order.
    pub fn new(logs: &[v1::ListOffsetsResponse], time_ms: Option<u64>) -> Self {
        let rows = logs.iter().enumerate().map(|(partition, log)| OffsetsRow {
            partition,
            start_offset: log.start_offset,
            high_watermark: log.high_watermark,
            offset: time_ms.map(|_| log.offset),
        });
        Self(rows.collect())
    }
}

impl Report for TopicOffsets {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut columns = vec![
            Column::right("PARTITION", 9),
            Column::right("START", 12),
            Column::right("END", 12),
        ];
        if self.0.iter().any(|row| row.offset.is_some()) {
            columns.push(Column::right("AT", 12));
        }

        let mut table = Table::new(columns);
        for OffsetsRow { partition, start_offset, high_watermark, offset } in &self.0 {
            match offset {
                Some(offset) => table.add_row(&[partition, start_offset, high_watermark, offset]),
                None => table.add_row(&[partition, start_offset, high_watermark]),
            }
        }
        table.lines(layout)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_a_leader_has_dashes_and_no_fields_of_its_log() {
        let partition = v1::Partition { replicas: vec![1, 2], ..Default::default() };
        let topic = v1::Topic { partitions: vec![partition], ..Default::default() };
        let report = TopicDescription::new(&topic, &[], &[], Vec::new());

        let lines = report.lines(Layout::Fixed);
        assert_eq!(Vec::from_iter(lines[2].split_whitespace()).join(" "), "0 none 1,2 - - - - yes");

        let sorted = r#"[{"leader":0,"partition":0,"replicas":[1,2],"settled":false}]"#;
        assert_eq!(report.json()["assignment"].to_string(), sorted);
    }

    #[test]
    fn the_text_has_the_offsets_of_the_archive_only_for_a_partition_with_segments() {
        let topic = v1::Topic { partitions: vec![Default::default()], ..Default::default() };
        let describe = |log| TopicDescription::new(&topic, &[log], &[], Vec::new());

        let local = describe(v1::PartitionStatus { start_offset: 2, ..Default::default() });
        assert_eq!(local.json()["assignment"][0]["localStartOffset"], 2);
        assert!(!local.lines(Layout::Fixed).concat().contains("ARCHIVED"));

        let log =
            v1::PartitionStatus { local_start_offset: 5, archived_offset: 7, ..Default::default() };
        let archived = describe(log);
        assert_eq!(archived.json()["assignment"][0]["archivedOffset"], 7);
        let lines = archived.lines(Layout::Fixed);
        assert_eq!(Vec::from_iter(lines[4].split_whitespace()), ["0", "5", "7"]);
    }

    #[test]
    fn only_a_terminal_shows_the_name_of_a_leader() {
        let topic = v1::Topic::default();
        let brokers = [v1::Broker { id: 1, name: "weir-0".to_owned(), ..Default::default() }];
        let report = TopicDescription::new(&topic, &[], &brokers, Vec::new());

        assert_eq!(report.leader_cell(1, Layout::Fitted), "1 (weir-0)");
        assert_eq!(report.leader_cell(2, Layout::Fitted), "2");
        assert_eq!(report.leader_cell(1, Layout::Fixed), "1");
    }
}
