//! The controller's report of moves and unmet goals, and its form in the status of a StreamCluster.
//! The status leaves out loads and percentages, which would change it at every reconciliation.

use super::seen::Seen;
use super::status::human_bytes;
use crate::brokers::{Brokers, ClusterSnapshot};
use std::time::Duration;
use weir_crds::cluster::Moves;
use weir_crds::cluster::balancing::{BalancingStatus, UnmetGoal};
use weir_crds::duration;
use weir_proto::v1;
use weir_proto::v1::balancing_client::BalancingClient;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Limit of the unmet goals in a status.
const GOALS_MAX: usize = 20;

/// Asks the controller. No decision depends on its report, so a failure is only logged.
pub(super) async fn read(
    brokers: &Brokers,
    cluster: &str,
    snapshot: Option<&ClusterSnapshot>,
) -> Option<v1::Balance> {
    let controller = weir_proto::balancing_controller(&snapshot?.metadata)?;
    let call = brokers.call_at(cluster, &controller.admin_address, |channel| async {
        BalancingClient::new(channel).get_balance(v1::GetBalanceRequest {}).await
    });

    let answer = tokio::time::timeout(ANSWER_TIMEOUT, call).await.ok()?;
    answer.inspect_err(|error| tracing::debug!(%error, "cannot read the balance")).ok()
}

/// Adds what only the controller knows to the moves that the metadata shows.
pub(super) fn with_progress(moves: Moves, seen: &Seen) -> Moves {
    let Some(balance) = &seen.balance else { return moves };
    Moves {
        bytes_left: human_bytes(balance.remaining_bytes),
        time_left: balance.remaining_ms.map(whole_minutes),
        waiting: Some(balance.waiting as i32),
        blocked: Some(balance.blocked as i32),
        ..moves
    }
}

fn whole_minutes(ms: u64) -> String {
    duration::text(ms.div_ceil(60_000).max(1).saturating_mul(60_000))
}

pub(super) fn status(seen: &Seen) -> Option<BalancingStatus> {
    let balance = seen.balance.as_ref()?;
    let snapshot = seen.snapshot.as_ref()?;
    let goals = balance.unmet_goals.iter().take(GOALS_MAX).map(|unmet| UnmetGoal {
        goal: unmet.goal.clone(),
        broker: snapshot.name(unmet.broker).unwrap_or_default().to_owned(),
        message: format!("{}; {}", unmet.cause, unmet.remedy),
    });
    Some(BalancingStatus { state: balance.state.clone(), unmet_goals: goals.collect() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_status_has_a_coarse_remaining_time_and_goals_without_figures() {
        let mut snapshot = ClusterSnapshot::default();
        snapshot.metadata.brokers.push(v1::Broker {
            id: 4,
            name: "b".into(),
            ..Default::default()
        });
        let unmet = v1::UnmetGoal {
            goal: "disk".into(),
            broker: 4,
            percent: 91,
            cause: "no space".into(),
            remedy: "add brokers".into(),
        };
        let balance = v1::Balance {
            state: "active".into(),
            waiting: 7,
            remaining_bytes: 3 << 29,
            remaining_ms: Some(61_000),
            unmet_goals: vec![unmet; GOALS_MAX + 1],
            ..Default::default()
        };
        let seen =
            Seen { snapshot: Some(snapshot.into()), balance: Some(balance), ..Default::default() };

        let moves = with_progress(Moves { running: 2, ..Default::default() }, &seen);
        let expected = json!({"planned": 0, "running": 2, "waiting": 7, "blocked": 0,
            "bytesLeft": "1.5Gi", "timeLeft": "2m"});
        assert_eq!(json!(moves), expected);

        let goal = json!({"goal": "disk", "broker": "b", "message": "no space; add brokers"});
        let expected = json!({"state": "active", "unmetGoals": vec![goal; GOALS_MAX]});
        assert_eq!(json!(status(&seen)), expected);
    }
}
