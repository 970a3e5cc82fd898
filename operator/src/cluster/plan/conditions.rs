//! Derives the conditions `Ready`, `Progressing` and `Degraded` of a cluster.

use super::health::Health;
use super::roll::{Roll, STUCK_AFTER_SECONDS};
use crate::cluster::seen::Seen;
use crate::cluster::status::listed;
use crate::conditions::ConditionUpdate;
use crate::reason::{Blocked, Reason};
use weir_crds::cluster::Moves;

pub(super) fn conditions(
    health: &Health,
    brokers: i32,
    seen: &Seen,
    moving: &Moves,
    roll: &Roll,
) -> Vec<ConditionUpdate> {
    let ready = if !health.formed {
        let text = format!("{} of {brokers} brokers are ready; {}", health.ready, seen.unreachable);
        ConditionUpdate::new("Ready", false, Reason::Unreachable, text)
    } else if health.leaderless > 0 {
        ConditionUpdate::leaderless(health.leaderless)
    } else if health.ready == 0 {
        let text = format!("0 of {brokers} brokers are ready");
        ConditionUpdate::new("Ready", false, Reason::Starting, text)
    } else {
        ConditionUpdate::serving(format!("{} of {brokers} brokers are ready", health.ready))
    };
    let progressing = match roll {
        Roll::Stuck { pod } => {
            let text = format!(
                "the roll has stopped: {pod} is not ready after {STUCK_AFTER_SECONDS} s; \
                 check its log"
            );
            ConditionUpdate::new("Progressing", false, Reason::RollStuck, text)
        }
        Roll::Running { left: 0, waits_for } => {
            let text = format!("all pods are replaced; waiting for {waits_for}");
            ConditionUpdate::new("Progressing", true, Reason::Rolling, text)
        }
        Roll::Running { left, waits_for } => ConditionUpdate::new(
            "Progressing",
            true,
            Reason::Rolling,
            format!("{left} brokers are still to be replaced; waiting for {waits_for}"),
        ),
        Roll::Queued { behind } => {
            let text = format!("the new operator replaces the pods of {behind} first");
            ConditionUpdate::new("Progressing", true, Reason::RollQueued, text)
        }
        Roll::None if !health.draining.is_empty() => {
            let text = format!(
                "draining {}; {} replicas are still to be moved",
                listed(&health.draining),
                moving.planned
            );
            ConditionUpdate::new("Progressing", true, Reason::Draining, text)
        }
        Roll::None if !health.joining.is_empty() => ConditionUpdate::new(
            "Progressing",
            true,
            Reason::Joining,
            format!("waiting for {}", listed(&health.joining)),
        ),
        Roll::None if moving.running > 0 => {
            let text = format!("replicas of {} partitions are being moved", moving.running);
            ConditionUpdate::new("Progressing", true, Reason::Balancing, text)
        }
        Roll::None if !health.formed => {
            ConditionUpdate::new("Progressing", true, Reason::Forming, "waiting for the brokers")
        }
        Roll::None => ConditionUpdate::new("Progressing", false, Reason::Settled, ""),
    };
    vec![ready, progressing, degraded(health, seen, roll)]
}

fn degraded(health: &Health, seen: &Seen, roll: &Roll) -> ConditionUpdate {
    let too_old = seen.pods.iter().find_map(|p| Some((&p.name, p.too_old.as_ref()?)));
    let (reason, text) = if let Some((pod, explanation)) = too_old {
        (Reason::VersionTooOld, format!("{pod}: {explanation}"))
    } else if health.formed && (health.leaderless > 0 || health.under_replicated > 0) {
        let text = format!(
            "{} partitions lack a replica, {} lack a leader",
            health.under_replicated, health.leaderless
        );
        (Reason::UnderReplicated, text)
    } else if matches!(roll, Roll::Stuck { .. }) {
        (Reason::RollStuck, "a broker does not become ready".to_owned())
    } else if !health.formed {
        (Reason::Unreachable, "no broker reports its replicas".to_owned())
    } else {
        return ConditionUpdate::new("Degraded", false, Reason::FullyReplicated, "");
    };
    ConditionUpdate::new("Degraded", true, reason, text)
}

/// Adds to the conditions why a broker does not run. It is the reason if no broker responds.
pub(super) fn explain(conditions: &mut [ConditionUpdate], cause: &Blocked) {
    for condition in conditions {
        if condition.reason == Reason::Unreachable {
            (condition.reason, condition.message) = (cause.reason, cause.message.clone());
        } else if condition.kind == "Ready" {
            condition.message = format!("{}; {}", condition.message, cause.message);
        }
    }
}
