//! Conditions of a resource's status. As Kubernetes requires, `lastTransitionTime` changes only
//! with the condition's status.

use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

/// Types of all conditions that this operator writes.
pub const KINDS: &[&str] = &[
    "Ready",
    "Progressing",
    "Degraded",
    "Unhealthy",
    "Reconciling",
    "Stalled",
    "Colocated",
    "MemoryUnlimited",
    "AcceptsDataLoss",
    "TemplateIgnored",
    "TokensVerifiable",
    "UpgradeFinalized",
    "VolumesRolledBack",
    "Secured",
    "CertificateInvalid",
    "Archiving",
    "DeadLetterTopicMissing",
    "FilterMistyped",
    "BacklogFull",
    "QuotaLowered",
    "Expiring",
    "Expired",
    "Paused",
];

/// New value of one condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionUpdate {
    /// One of [`KINDS`].
    pub kind: &'static str,
    /// The status is `True`.
    pub holds: bool,
    /// The status is `Unknown`.
    pub is_unknown: bool,
    /// Reason, for programs.
    pub reason: Reason,
    /// Message, for users.
    pub message: String,
}

impl ConditionUpdate {
    /// Creates an update of the condition `kind`.
    pub fn new(
        kind: &'static str,
        holds: bool,
        reason: Reason,
        message: impl Into<String>,
    ) -> Self {
        debug_assert!(KINDS.contains(&kind), "{kind} is missing in KINDS");
        Self { kind, holds, is_unknown: false, reason, message: message.into() }
    }

    /// Creates the update of a condition that cannot be observed.
    pub fn unknown(kind: &'static str, reason: Reason, message: impl Into<String>) -> Self {
        Self { is_unknown: true, ..Self::new(kind, false, reason, message) }
    }

    /// Creates the update of a resource that is ready and serves.
    pub fn serving(message: impl Into<String>) -> Self {
        Self::new("Ready", true, Reason::Serving, message)
    }

    /// Creates the update of a resource that is not ready because partitions have no leader.
    pub fn leaderless(partitions: usize) -> Self {
        let message = format!("{partitions} partitions have no leader");
        Self::new("Ready", false, Reason::Leaderless, message)
    }
}

/// Returns the updated conditions. A condition whose status has not changed keeps its transition
/// time from `before`.
pub fn merge(
    before: &[Condition],
    updates: Vec<ConditionUpdate>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let merged = updates.into_iter().map(|update| {
        let status = match update {
            ConditionUpdate { is_unknown: true, .. } => "Unknown",
            ConditionUpdate { holds: true, .. } => "True",
            _ => "False",
        };
        Condition {
            type_: update.kind.to_owned(),
            status: status.to_owned(),
            reason: update.reason.name().to_owned(),
            message: update.message,
            observed_generation: generation,
            last_transition_time: transition_time(before, update.kind, status, now),
        }
    });
    merged.collect()
}

/// Returns the time since which a condition has had this status.
pub fn transition_time(before: &[Condition], kind: &str, status: &str, now: Timestamp) -> Time {
    let old = before.iter().find(|c| c.type_ == kind && c.status == status);
    old.map_or(Time(now), |c| c.last_transition_time.clone())
}

/// Same as [`merge`], but conditions without an update are kept. It is used while the state of the
/// brokers is unknown.
pub fn merge_known(
    before: &[Condition],
    updates: Vec<ConditionUpdate>,
    generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let mut merged = merge(before, updates, generation, now);
    let kept: Vec<_> =
        before.iter().filter(|c| !merged.iter().any(|m| m.type_ == c.type_)).cloned().collect();
    merged.extend(kept);
    merged
}

/// Returns the update that keeps the last known condition of a kind, if there is one.
pub fn last_known(before: &[Condition], kind: &'static str) -> Option<ConditionUpdate> {
    let condition = before.iter().find(|c| c.type_ == kind)?;
    let reason = Reason::ALL.iter().find(|r| r.name() == condition.reason)?;
    Some(ConditionUpdate::new(kind, condition.status == "True", *reason, condition.message.clone()))
}

/// Returns the conditions that this operator writes. Other controllers may write into the same
/// list.
pub fn own(conditions: &[Condition]) -> Vec<Condition> {
    conditions.iter().filter(|c| KINDS.contains(&c.type_.as_str())).cloned().collect()
}

/// Returns true if two lists differ at most in their transition times and generations.
pub fn alike(some: &[Condition], others: &[Condition]) -> bool {
    let content =
        |c: &Condition| (c.type_.clone(), c.status.clone(), c.reason.clone(), c.message.clone());
    some.iter().map(content).eq(others.iter().map(content))
}

/// Interval, in seconds, at which figures that change with the traffic are written if the rest of a
/// status is unchanged. Frequent writes of thousands of resources would load the API server and all
/// watchers; metrics provide the same figures immediately.
pub const FIGURES_EVERY_SECONDS: i64 = 300;

/// Returns true if figures that were measured at `before` are old enough to be written again.
pub fn figures_are_due(before: Option<&Time>, now: Timestamp) -> bool {
    before.is_none_or(|at| {
        let age = now.as_second() - at.0.as_second();
        !(0..FIGURES_EVERY_SECONDS).contains(&age) // negative if the clock was ahead
    })
}

/// Returns true if the status of a condition is `True`.
pub fn holds(conditions: &[Condition], kind: &str) -> bool {
    conditions.iter().any(|c| c.type_ == kind && c.status == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_due_every_five_minutes_and_if_their_time_is_in_the_future() {
        let at = |s: i64| Time(Timestamp::from_second(s).unwrap());
        let now = at(10_000).0;
        assert!(figures_are_due(None, now) && figures_are_due(Some(&at(9_700)), now));
        assert!(figures_are_due(Some(&at(10_001)), now), "a clock was ahead");
        assert!(
            !figures_are_due(Some(&at(9_701)), now) && !figures_are_due(Some(&at(10_000)), now)
        );
    }

    #[test]
    fn a_transition_time_changes_only_with_the_status() {
        let at = |s: i64| Timestamp::from_second(s).unwrap();
        let ready = |holds, reason| vec![ConditionUpdate::new("Ready", holds, reason, "")];
        let first = merge(&[], ready(true, Reason::Serving), Some(1), at(100));
        let second = merge(&first, ready(true, Reason::Leaderless), Some(2), at(200));
        assert_eq!(second[0].last_transition_time.0, at(100));
        let third = merge(&second, ready(false, Reason::Leaderless), Some(2), at(300));
        assert_eq!((third[0].last_transition_time.0, third[0].status.as_str()), (at(300), "False"));
    }
}
