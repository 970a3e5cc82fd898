//! The result of `weir cluster moves`.

use crate::balancing::{moved_topic, progress, restriction, route};
use crate::reports::{Report, non_empty};
use crate::table::{Column, Layout, Table};
use crate::words::size;
use serde::Serialize;
use weir_proto::v1;

/// The sums over all moves, which `weir cluster status` shows too.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct MoveTotals<'a> {
    state: &'a str,
    running: u64,
    waiting: u64,
    blocked: u64,
    remaining_bytes: u64,
    remaining_ms: Option<u64>,
}

impl<'a> MoveTotals<'a> {
    pub(super) fn new(balance: &'a v1::Balance) -> Self {
        Self {
            state: &balance.state,
            running: balance.running,
            waiting: balance.waiting,
            blocked: balance.blocked,
            remaining_bytes: balance.remaining_bytes,
            remaining_ms: balance.remaining_ms,
        }
    }
}

#[derive(Serialize)]
pub struct MoveList<'a> {
    #[serde(flatten)]
    totals: MoveTotals<'a>,
    moves: Vec<MoveRow<'a>>,
    #[serde(skip)]
    balance: &'a v1::Balance,
    #[serde(skip)]
    metadata: &'a v1::GetMetadataResponse,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MoveRow<'a> {
    topic: &'a str,
    partition: u32,
    from: &'a [u64],
    to: &'a [u64],
    leader: u64,
    reason: &'a str,
    state: &'a str,
    total_bytes: u64,
    remaining_bytes: u64,
    obstacle: Option<&'a str>,
}

impl<'a> MoveList<'a> {
    pub fn new(balance: &'a v1::Balance, metadata: &'a v1::GetMetadataResponse) -> Self {
        let moves = balance.moves.iter().map(|change| MoveRow {
            topic: &change.topic,
            partition: change.partition,
            from: &change.from_brokers,
            to: &change.to_brokers,
            leader: change.leader,
            reason: &change.reason,
            state: &change.state,
            total_bytes: change.total_bytes,
            remaining_bytes: change.remaining_bytes,
            obstacle: non_empty(&change.obstacle),
        });
        Self { totals: MoveTotals::new(balance), moves: moves.collect(), balance, metadata }
    }

    fn table(&self) -> Table {
        let mut table = Table::new([
            Column::left("TOPIC", 30),
            Column::right("PARTITION", 9),
            Column::left("FROM", 18),
            Column::left("TO", 18),
            Column::left("REASON", 8),
            Column::right("SIZE", 11),
            Column::right("LEFT", 11),
            Column::unpadded("OBSTACLE"),
        ]);
        for change in &self.balance.moves {
            let (from, to) = route(self.metadata, change);
            table.add_row(&[
                &moved_topic(change),
                &change.partition,
                &from,
                &to,
                &change.reason,
                &size(change.total_bytes),
                &size(change.remaining_bytes),
                &non_empty(&change.obstacle).unwrap_or("-"),
            ]);
        }
        table
    }
}

impl Report for MoveList<'_> {
    fn lines(&self, layout: Layout) -> Vec<String> {
        let balance = self.balance;
        let mut lines = vec![format!("moves: {}", progress(balance).as_deref().unwrap_or("none"))];
        lines.extend(restriction(balance).map(str::to_owned));
        if !balance.unmet_goals.is_empty() {
            lines.push("some goals cannot be met; `weir cluster health` says why".to_owned());
        }

        let listed = balance.moves.len() as u64;
        if listed > 0 {
            lines.extend(self.table().lines(layout));
        }
        let all = balance.running + balance.waiting + balance.blocked;
        if all > listed {
            lines.push(format!("and {} more", all - listed));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_has_the_remaining_time_and_counts_the_moves_that_it_leaves_out() {
        let broker = v1::Broker { id: 4, name: "new".into(), ..Default::default() };
        let metadata = v1::GetMetadataResponse { brokers: vec![broker], ..Default::default() };
        let change = v1::PartitionMove {
            topic: "a/t".into(),
            from_brokers: vec![1],
            to_brokers: vec![4],
            reason: "load".into(),
            total_bytes: 2_048,
            remaining_bytes: 1_024,
            ..Default::default()
        };
        let balance = v1::Balance {
            moves: vec![change],
            running: 1,
            waiting: 2,
            remaining_bytes: 1_536,
            remaining_ms: Some(200_000),
            ..Default::default()
        };

        let expected = [
            "moves: 1 running, 2 waiting; 1.50 KiB left, about 3m",
            "TOPIC  PARTITION  FROM  TO   REASON      SIZE      LEFT  OBSTACLE",
            "a/t            0  1     new  load    2.00 KiB  1.00 KiB  -",
            "and 2 more",
        ];
        assert_eq!(MoveList::new(&balance, &metadata).lines(Layout::Fitted), expected);
    }
}
