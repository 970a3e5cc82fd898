//! Findings about moves and about the goals of balancing. They are notes, because an uneven cluster
//! serves all its partitions, and scripts wait for a healthy one.

use super::finding::{Finding, Severity, Subject};
use crate::survey::Survey;
use crate::words::{broker_name, counted};
use weir_proto::v1;

fn note(reason: &'static str, subject: Subject, cause: String, remedy: &str) -> Finding {
    Finding { severity: Severity::Note, reason, subject, cause, remedy: remedy.to_owned() }
}

pub(super) fn of_balancing(survey: &Survey) -> Vec<Finding> {
    let Some(balance) = &survey.balance else { return Vec::new() };
    let mut all = Vec::new();

    if balance.blocked > 0 {
        let cause = format!("{} cannot continue", counted(balance.blocked, "move"));
        let remedy = "remove the obstacles that `weir cluster moves` lists";
        all.push(note("MovesBlocked", Subject::Cluster, cause, remedy));
    }
    if balance.state == "paused" {
        let cause = "balancing is paused, so new brokers take no load from the others".to_owned();
        let remedy = "set `balancing.paused` to false";
        all.push(note("BalancingPaused", Subject::Cluster, cause, remedy));
    }

    all.extend(balance.unmet_goals.iter().map(|unmet| of_goal(&survey.metadata, unmet)));
    all
}

fn of_goal(metadata: &v1::GetMetadataResponse, unmet: &v1::UnmetGoal) -> Finding {
    let v1::UnmetGoal { goal, broker, percent, cause, remedy } = unmet;
    let figure = match goal.as_str() {
        "disk" => format!("its disk is {percent}% full"),
        _ => format!("it has {percent}% of the mean {goal}"),
    };
    let subject = Subject::Broker(broker_name(metadata, *broker));
    note("GoalUnmet", subject, format!("{figure}, and {cause}"), remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_moves_a_pause_and_unmet_goals_are_notes() {
        let unmet = v1::UnmetGoal {
            goal: "load".into(),
            broker: 2,
            percent: 140,
            cause: "no move helps".into(),
            remedy: "use more partitions".into(),
        };
        let balance = v1::Balance {
            state: "paused".into(),
            blocked: 1,
            unmet_goals: vec![unmet],
            ..Default::default()
        };

        let found = of_balancing(&Survey { balance: Some(balance), ..Default::default() });
        let reasons = Vec::from_iter(found.iter().map(|finding| finding.reason));
        assert_eq!(reasons, ["MovesBlocked", "BalancingPaused", "GoalUnmet"]);
        let expected = "note     broker 2: it has 140% of the mean load, and no move helps";
        assert_eq!(found[2].headline(), expected);
    }
}
