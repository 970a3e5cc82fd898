//! The results of `weir transaction`.

use crate::reports::{Report, labelled, non_empty};
use crate::table::{Column, Layout, Table};
use crate::words;
use serde::Serialize;
use weir_proto::v1;

/// Names a transaction, or a half message if `id` is not empty.
pub fn title(name: &str, id: &str) -> String {
    match id {
        "" => format!("the transaction of {name}"),
        // Clients choose the id.
        id => format!("half message {} of {name}", id.escape_debug()),
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TransactionRow<'a> {
    name: &'a str,
    /// Only a half message has an id.
    id: Option<&'a str>,
    kind: &'a str,
    state: &'a str,
    started_ms: Option<u64>,
    due_ms: Option<u64>,
    checks: u32,
    staged_bytes: u64,
}

impl<'a> TransactionRow<'a> {
    fn new(status: &'a v1::TransactionStatus) -> Self {
        let non_zero = |ms: u64| (ms != 0).then_some(ms);
        Self {
            name: &status.name,
            id: non_empty(&status.id),
            kind: &status.kind,
            state: &status.state,
            started_ms: non_zero(status.started_ms),
            due_ms: non_zero(status.due_ms),
            checks: status.checks,
            staged_bytes: status.staged_bytes,
        }
    }

    fn started(&self) -> String {
        words::or_dash(self.started_ms.map(words::time))
    }
}

#[derive(Serialize)]
pub struct TransactionList<'a>(Vec<TransactionRow<'a>>);

impl<'a> TransactionList<'a> {
    pub fn new(transactions: &'a [v1::TransactionStatus]) -> Self {
        Self(transactions.iter().map(TransactionRow::new).collect())
    }
}

impl Report for TransactionList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let mut table = Table::new([
            Column::left("NAME", 32),
            Column::left("KIND", 6),
            Column::left("STATE", 10),
            Column::left("STARTED", 20),
            Column::right("CHECKS", 6),
            Column::unpadded("ID"),
        ]);
        for row in &self.0 {
            let id = words::or_dash(row.id.map(str::escape_debug));
            table.add_row(&[&row.name, &row.kind, &row.state, &row.started(), &row.checks, &id]);
        }
        table.lines(layout)
    }
}

#[derive(Serialize)]
pub struct TransactionDescription<'a> {
    #[serde(flatten)]
    transaction: TransactionRow<'a>,
    participants: Vec<Participant<'a>>,
}

/// Either a partition or a consumer group.
#[derive(Serialize)]
struct Participant<'a> {
    topic: Option<&'a str>,
    partition: Option<u32>,
    group: Option<&'a str>,
    obstacle: Option<&'a str>,
}

impl<'a> TransactionDescription<'a> {
    pub fn new(status: &'a v1::TransactionStatus) -> Self {
        let participants = status.participants.iter().map(|participant| Participant {
            topic: participant.group.is_empty().then_some(participant.topic.as_str()),
            partition: participant.group.is_empty().then_some(participant.partition),
            group: non_empty(&participant.group),
            obstacle: non_empty(&participant.obstacle),
        });
        Self { transaction: TransactionRow::new(status), participants: participants.collect() }
    }
}

impl Report for TransactionDescription<'_> {
    fn lines(&self, _: Layout) -> Vec<String> {
        let row = &self.transaction;
        let mut lines = vec![
            title(row.name, row.id.unwrap_or_default()),
            labelled("kind", row.kind),
            labelled("state", row.state),
            labelled("started", &row.started()),
        ];

        if let Some(due_ms) = row.due_ms {
            let label = if row.id.is_some() { "next check" } else { "deadline" };
            lines.push(labelled(label, &words::time(due_ms)));
        }
        if row.id.is_some() {
            lines.push(labelled("checks", &format!("{} without a decision", row.checks)));
            lines.push(labelled("size", &words::counted(row.staged_bytes, "byte")));
        }

        for Participant { topic, partition, group, obstacle } in &self.participants {
            let why = obstacle.map_or(String::new(), |obstacle| format!(": {obstacle}"));
            if let Some((topic, partition)) = topic.zip(*partition) {
                lines.push(labelled("partition", &format!("{topic}/{partition}{why}")));
            }
            lines.extend(group.map(|group| labelled("group", &format!("{group}{why}"))));
        }
        lines
    }
}
