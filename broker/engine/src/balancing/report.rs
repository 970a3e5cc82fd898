//! The controller's view of the balance, with names and with a bounded size. Brokers of different
//! versions exchange these types as JSON, so keep the names of their fields.

use serde::{Deserialize, Serialize};
use weir_core::balance::status::{
    self, BalanceState, BalanceStatus, MoveObstacle, MoveReason, MoveStatus, UnmetCause,
};
use weir_core::ids::RaftGroupId;
use weir_core::machine::metadata::index::Metadata;

/// Limit of the moves, and of the unmet goals, in a report.
const LISTED_MAX: usize = 500;

/// The balance of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Balance {
    /// `active`, `paused`, `awaitingReports` or `countsOnly`.
    pub state: String,
    /// The brokers that have reported.
    pub brokers: Vec<BrokerUsage>,
    /// The first moves. Those that only wait for other moves come last.
    pub moves: Vec<PartitionMove>,
    /// Number of all moves that make progress.
    pub running: u64,
    /// Number of all moves that wait for other moves.
    pub waiting: u64,
    /// Number of all moves with another obstacle.
    pub blocked: u64,
    /// Bytes that all moves still have to copy.
    pub remaining_bytes: u64,
    /// Estimated time for them; `None` while nothing is being copied.
    pub remaining_ms: Option<u64>,
    /// The first goals that no move can meet.
    pub unmet_goals: Vec<UnmetGoal>,
}

/// What a broker has reported of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BrokerUsage {
    /// Id of the broker.
    pub broker: u64,
    /// Size of its volume; 0 if it is unknown.
    pub capacity_bytes: u64,
    /// Bytes of the volume that are not free.
    pub used_bytes: u64,
    /// Bytes of its stored replicas.
    pub replica_bytes: u64,
    /// Bytes in and out each second, with a charge for each entry.
    pub load: u64,
}

/// A change of a partition's replicas or of its preferred leader.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionMove {
    /// Full name of the topic; empty for the metadata.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Brokers that lose their replicas.
    pub from: Vec<u64>,
    /// Brokers that get one.
    pub to: Vec<u64>,
    /// The preferred leader afterwards.
    pub leader: u64,
    /// Why it moves, such as `drain`.
    pub reason: String,
    /// Bytes of all its copies.
    pub total_bytes: u64,
    /// Bytes that are not copied yet.
    pub remaining_bytes: u64,
    /// `running`, `waiting` or `blocked`.
    pub state: String,
    /// What it waits for; empty while it is running.
    pub obstacle: String,
}

/// A goal that a broker misses even after all planned moves.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UnmetGoal {
    /// `disk`, `load` or `bytes`.
    pub goal: String,
    /// Id of the broker.
    pub broker: u64,
    /// Its use of the disk, or its load or bytes in relation to the mean.
    pub percent: u32,
    /// Why no move helps.
    pub cause: String,
    /// What does help.
    pub remedy: String,
}

impl Balance {
    pub(super) fn new(mut status: BalanceStatus, meta: &Metadata) -> Self {
        let state = match status.state {
            BalanceState::Active => "active",
            BalanceState::Paused => "paused",
            BalanceState::AwaitingReports => "awaitingReports",
            BalanceState::CountsOnly => "countsOnly",
        };
        let brokers = status.brokers.iter().map(|usage| BrokerUsage {
            broker: usage.broker.0,
            capacity_bytes: usage.capacity_bytes,
            used_bytes: usage.used_bytes,
            replica_bytes: usage.replica_bytes,
            load: usage.load,
        });

        // A long queue must not hide the moves that need an administrator.
        status.moves.sort_by_key(|change| change.obstacle == Some(MoveObstacle::Queued));
        let count = |state| status.moves.iter().filter(|m| state_of(m) == state).count() as u64;
        let moves = status.moves.iter().take(LISTED_MAX);
        let goals = status.unmet.iter().take(LISTED_MAX);
        Self {
            state: state.to_owned(),
            brokers: brokers.collect(),
            moves: moves.map(|change| partition_move(change, meta)).collect(),
            running: count("running"),
            waiting: count("waiting"),
            blocked: count("blocked"),
            remaining_bytes: status.remaining_bytes,
            remaining_ms: status.remaining_ms,
            unmet_goals: goals.map(|goal| unmet_goal(goal, meta)).collect(),
        }
    }
}

fn state_of(change: &MoveStatus) -> &'static str {
    match change.obstacle {
        None => "running",
        Some(MoveObstacle::Queued) => "waiting",
        Some(_) => "blocked",
    }
}

fn name_of(reason: MoveReason) -> String {
    format!("{reason:?}").to_lowercase()
}

fn partition_of(group: RaftGroupId, meta: &Metadata) -> Option<(String, u32)> {
    let topic = meta.topic_of(group)?;
    let partition = topic.groups.iter().position(|id| *id == group.0)?;
    Some((topic.name.clone(), partition as u32))
}

fn partition_move(change: &MoveStatus, meta: &Metadata) -> PartitionMove {
    let (topic, partition) = partition_of(change.group, meta).unwrap_or_default();
    PartitionMove {
        topic,
        partition,
        from: change.from.iter().map(|broker| broker.0).collect(),
        to: change.to.iter().map(|broker| broker.0).collect(),
        leader: change.leader.0,
        reason: name_of(change.reason),
        total_bytes: change.total_bytes,
        remaining_bytes: change.remaining_bytes,
        state: state_of(change).to_owned(),
        obstacle: change.obstacle.map(|obstacle| obstacle.to_string()).unwrap_or_default(),
    }
}

fn unmet_goal(unmet: &status::UnmetGoal, meta: &Metadata) -> UnmetGoal {
    let text = unmet.cause.to_string();
    let (cause, remedy) = text.split_once("; ").unwrap_or((&text, "wait"));

    let mut cause = cause.to_owned();
    if let UnmetCause::LargePartition(group) = unmet.cause
        && let Some((topic, partition)) = partition_of(group, meta)
    {
        cause = format!("{cause} (partition {partition} of {topic})");
    }

    // A replica stays in its zone, so brokers elsewhere would not help.
    let zone = meta.broker(unmet.broker).map_or("", |broker| &broker.rack);
    let remedy = match unmet.cause {
        UnmetCause::NoSpace if !zone.is_empty() => {
            format!("add brokers in zone {zone}, or enlarge the volumes")
        }
        _ => remedy.to_owned(),
    };
    UnmetGoal {
        goal: name_of(unmet.goal),
        broker: unmet.broker.0,
        percent: unmet.percent,
        cause,
        remedy,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Broker;
    use crate::testing;
    use weir_core::ids::BrokerId;
    use weir_core::machine::metadata::state::MetadataState;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_report_names_partitions_counts_all_moves_and_lists_blocked_ones_before_the_queue() {
        let engine = testing::start().await;
        let group = engine.create_topic(2).await[1];
        let change = |obstacle| MoveStatus {
            group,
            from: vec![BrokerId(1)],
            to: Vec::new(),
            leader: BrokerId(1),
            reason: MoveReason::Drain,
            total_bytes: 9,
            remaining_bytes: 9,
            obstacle: Some(obstacle),
        };
        let mut moves = vec![change(MoveObstacle::Queued); 600];
        moves.push(change(MoveObstacle::NoTarget));
        let unmet = vec![status::UnmetGoal {
            goal: MoveReason::Load,
            broker: BrokerId(1),
            percent: 180,
            cause: UnmetCause::LargePartition(group),
        }];

        let status = BalanceStatus { moves, unmet, ..Default::default() };
        let balance = Balance::new(status, &engine.view.metadata());
        assert_eq!((balance.moves.len(), balance.waiting, balance.blocked), (LISTED_MAX, 600, 1));

        let first = &balance.moves[0];
        assert_eq!([&first.topic, &first.reason, &first.state], ["default/t", "drain", "blocked"]);
        let goal = &balance.unmet_goals[0];
        assert!(goal.cause.ends_with("(partition 1 of default/t)"), "{goal:?}");
        assert!(goal.remedy.contains("more partitions"), "{goal:?}");
    }

    #[test]
    fn the_remedy_for_a_full_broker_names_its_zone() {
        let mut state = MetadataState::default();
        state.brokers.insert(1, Broker { id: 1, rack: "b".into(), ..Default::default() });
        let unmet = status::UnmetGoal {
            goal: MoveReason::Load,
            broker: BrokerId(1),
            percent: 95,
            cause: UnmetCause::NoSpace,
        };

        assert!(unmet_goal(&unmet, &state.into()).remedy.starts_with("add brokers in zone b"));
    }
}
