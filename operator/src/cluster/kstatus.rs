//! Sums up the conditions of a cluster as `Reconciling` or `Stalled`. Helm, Flux and other users of
//! kstatus wait during the first, and fail at the second. The functions are pure.

use super::archive;
use crate::reason::{Blocked, Reason};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

const RECONCILING: &str = "Reconciling";
pub(crate) const STALLED: &str = "Stalled";

/// A fault may pass by itself: a node is added, a volume provisioned, a webhook started. It stalls
/// a cluster after this time, which is also the default deadline of a Deployment.
const STALLED_AFTER_SECONDS: i64 = 600;

/// Reasons that last until somebody changes a resource.
const LASTING: [Reason; 4] =
    [Reason::ClaimDeleted, Reason::Invalid, Reason::Conflict, Reason::DrainRefused];

/// Reasons for which an archive does not work as its spec says. Other reasons pass by themselves, or
/// follow from a promotion.
const ARCHIVE_FAULTS: [Reason; 7] = [
    Reason::Invalid,
    Reason::FeatureLevelTooLow,
    Reason::SecretNotFound,
    Reason::BucketUnreachable,
    Reason::BucketUnsuitable,
    Reason::ArchiveInUse,
    Reason::PromotionRefused,
];

/// What a reconciliation knows beyond its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outlook {
    /// Why a broker does not run.
    pub cause: Option<Blocked>,
    /// All pods have the newest template and are ready.
    pub has_all_pods: bool,
}

/// Returns true for the conditions that [`summary`] returns.
pub(super) fn is_summary(condition: &Condition) -> bool {
    [RECONCILING, STALLED].contains(&condition.type_.as_str())
}

/// Returns the condition that sums up the new `conditions`; `None` if the spec is carried out.
pub(super) fn summary(
    before: &[Condition],
    conditions: &[Condition],
    outlook: &Outlook,
    generation: Option<i64>,
    now: Timestamp,
) -> Option<Condition> {
    let is = |reason: &str, any: &[Reason]| any.iter().any(|r| r.name() == reason);
    let find = |kind: &str, status: &str| {
        let found = conditions.iter().find(|c| c.type_ == kind && c.status == status)?;
        Some((found.reason.as_str(), found.message.as_str()))
    };
    let cause = outlook.cause.as_ref().map(|c| (c.reason.name(), c.message.as_str()));
    let intended = [Reason::Settled, Reason::Hibernating, Reason::Hibernated];
    let archive =
        find(archive::CONDITION, "False").filter(|(reason, _)| is(reason, &ARCHIVE_FAULTS));
    let found = [cause, find("Progressing", "False"), find("Ready", "False"), archive];
    let faults = || found.into_iter().flatten().filter(|(reason, _)| !is(reason, &intended));
    let lasting = faults().find(|(reason, _)| is(reason, &LASTING));
    let fault = lasting.or_else(|| faults().next());
    // these go on in the background, and may take hours
    let background = [Reason::Balancing, Reason::VolumeGrows];
    let change = find("Progressing", "True").filter(|(reason, _)| !is(reason, &background));
    let pods = (!outlook.has_all_pods).then_some((Reason::Starting.name(), "waiting for pods"));
    let (reason, message) = fault.or(change).or(pods)?;
    // A corrected spec gets the whole time again, although the old pods still show the fault.
    let is_same = |c: &&Condition| c.reason == reason && c.observed_generation == generation;
    let old = before.iter().filter(|c| is_summary(c)).find(is_same);
    let is_overdue = old.is_some_and(|old| {
        let seconds = now.as_second() - old.last_transition_time.0.as_second();
        old.type_ == STALLED || seconds >= STALLED_AFTER_SECONDS
    });
    let is_stalled = lasting.is_some() || fault.is_some() && is_overdue;
    let kind = if is_stalled { STALLED } else { RECONCILING };
    let since = old.filter(|old| old.type_ == kind).map(|old| old.last_transition_time.clone());
    Some(Condition {
        type_: kind.to_owned(),
        status: "True".to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation: generation,
        last_transition_time: since.unwrap_or(Time(now)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{ConditionUpdate, merge};

    /// The summary of a cluster over time.
    #[derive(Default)]
    struct Cluster {
        summary: Option<Condition>,
        outlook: Outlook,
        generation: i64,
    }

    impl Cluster {
        fn at(&mut self, second: i64, progresses: bool, reason: Reason) -> String {
            let now = Timestamp::from_second(second).unwrap();
            let update = ConditionUpdate::new("Progressing", progresses, reason, "");
            let conditions = merge(&[], vec![update], None, now);
            let before = self.summary.as_slice();
            self.summary = summary(before, &conditions, &self.outlook, Some(self.generation), now);
            self.summary.iter().map(|c| format!("{} {}", c.type_, c.reason)).collect()
        }
    }

    #[test]
    fn a_change_is_waited_for_until_its_last_pod_is_ready_however_long_it_takes() {
        let mut cluster = Cluster::default();
        assert_eq!(cluster.at(0, true, Reason::Rolling), "Reconciling Rolling");
        assert_eq!(cluster.at(9_000, true, Reason::Rolling), "Reconciling Rolling");
        assert_eq!(cluster.at(9_001, false, Reason::Settled), "Reconciling Starting");
        cluster.outlook.has_all_pods = true;
        assert_eq!(cluster.at(9_002, false, Reason::Settled), "");
        assert_eq!(cluster.at(9_003, true, Reason::Balancing), "");
    }

    #[test]
    fn a_fault_that_may_pass_stalls_after_ten_minutes_and_not_after_a_correction() {
        let mut cluster = Cluster::default();
        assert_eq!(cluster.at(0, true, Reason::Forming), "Reconciling Forming");
        let cause = Blocked { reason: Reason::VolumeUnbound, message: String::new() };
        cluster.outlook.cause = Some(cause);
        for (second, kind) in [(900, RECONCILING), (1_499, RECONCILING), (1_500, STALLED)] {
            assert_eq!(cluster.at(second, true, Reason::Forming), format!("{kind} VolumeUnbound"));
        }
        assert_eq!(cluster.at(1_501, true, Reason::Forming), "Stalled VolumeUnbound");
        cluster.generation += 1;
        assert_eq!(cluster.at(1_502, true, Reason::Forming), "Reconciling VolumeUnbound");
    }

    #[test]
    fn an_archive_that_does_not_work_is_a_fault_although_the_cluster_serves() {
        let summed_up = |reason| {
            let now = Timestamp::UNIX_EPOCH;
            let archive = ConditionUpdate::new(archive::CONDITION, false, reason, "");
            let conditions = merge(&[], vec![ConditionUpdate::serving(""), archive], None, now);
            let outlook = Outlook { cause: None, has_all_pods: true };
            summary(&[], &conditions, &outlook, None, now).map(|condition| condition.reason)
        };

        for reason in [Reason::SecretNotFound, Reason::BucketUnreachable, Reason::ArchiveInUse] {
            assert_eq!(summed_up(reason).as_deref(), Some(reason.name()));
        }
        assert_eq!(summed_up(Reason::Behind), None);
        assert_eq!(summed_up(Reason::Fenced), None);
    }

    #[test]
    fn only_a_fault_that_cannot_pass_stalls_at_once() {
        let first = |reason| Cluster::default().at(0, false, reason);
        for reason in LASTING {
            assert_eq!(first(reason), format!("Stalled {}", reason.name()));
        }
        for reason in [Reason::ApplyFailed, Reason::NoSecretsAccess] {
            assert_eq!(first(reason), format!("Reconciling {}", reason.name()));
        }
    }
}
