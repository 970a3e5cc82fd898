//! Shows the findings of `weir cluster health` in the status of a StreamCluster, and adds what only
//! the operator knows. The functions are pure.

use super::kstatus;
use crate::brokers::ClusterSnapshot;
use crate::conditions::transition_time;
use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use weir_crds::cluster::WhenUnsatisfiable;
use weir_crds::cluster::findings::Finding as ShownFinding;
use weir_crds::{StreamClusterSpec, StreamClusterStatus};
use weir_findings::survey::Survey;
use weir_findings::{Finding, NO_GRANT, PUBLISHERS_SLOWED, Severity, Subject, of_cluster};
use weir_proto::v1;

/// Earlier versions of `kubectl weir status` take an unknown condition that is true for a fault.
const CONDITION: &str = "Unhealthy";
/// Name of a finding, and of a condition.
const COLOCATED: &str = "Colocated";
/// Limit of the findings in a status.
const FINDINGS_MAX: usize = 20;
/// Each write of the status reconciles the cluster and its resources again, so a finding whose
/// figures change is written at this interval.
const REFRESH_SECONDS: i64 = 60;

/// What the operator has seen of the brokers.
#[derive(Clone, Copy)]
pub(super) enum Observation<'a> {
    Brokers(&'a ClusterSnapshot),
    /// Why no broker describes the cluster.
    Silence(&'a str),
    /// The brokers were not asked, or are hibernated.
    Nothing,
}

/// Sets the findings and the condition `Unhealthy`, once all other conditions are set.
pub(super) fn report(
    status: &mut StreamClusterStatus,
    before: &StreamClusterStatus,
    observation: Observation<'_>,
    spec: &StreamClusterSpec,
    now: Timestamp,
) {
    let mut found = match observation {
        Observation::Brokers(snapshot) => of_cluster(&survey(snapshot, now)),
        Observation::Silence(why) => vec![unreachable(why)],
        Observation::Nothing => Vec::new(),
    };
    if found.iter().all(|finding| finding.reason != COLOCATED) {
        found.extend(of_spread(spec, &status.conditions));
    }
    found.extend(of_certificate(&status.conditions));
    let is_trouble = |at: &Finding| at.severity != Severity::Note && at.reason != NO_GRANT;
    let mut findings =
        Vec::from_iter(found.into_iter().filter(is_trouble).map(|at| shown(at, now)));

    // It comes and goes with the load, so it stays for one interval.
    let lingers = |old: &&ShownFinding| old.reason == PUBLISHERS_SLOWED && is_recent(old, now);
    if findings.iter().all(|finding| finding.reason != PUBLISHERS_SLOWED) {
        findings.extend(before.findings.iter().filter(lingers).cloned());
    }

    let is_new = |fault: &ShownFinding| findings.iter().all(|known| known.reason != fault.reason);
    let fault = of_spec(&status.conditions, now).filter(is_new);
    findings.truncate(FINDINGS_MAX - usize::from(fault.is_some()));
    findings.extend(fault);
    status.findings = findings.into_iter().map(|new| unless_recent(new, before)).collect();

    let is_observed = !matches!(observation, Observation::Nothing);
    status.conditions.retain(|condition| condition.type_ != CONDITION);
    status.conditions.push(condition(status, before, is_observed, now));
}

/// The operator reaches the brokers at their addresses for administration.
fn survey(snapshot: &ClusterSnapshot, now: Timestamp) -> Survey {
    let taken_ms = now.as_millisecond().unsigned_abs();
    let mut survey = Survey { metadata: snapshot.metadata.clone(), taken_ms, ..Default::default() };
    for broker in &mut survey.metadata.brokers {
        broker.client_address.clone_from(&broker.admin_address);
        if !broker.admin_address.is_empty() && !snapshot.answered.contains(&broker.id) {
            survey.silent.insert(broker.id, "the operator has no response".to_owned());
        }
    }

    for answer in &snapshot.answers {
        survey.add_answer(answer.clone());
    }
    for mut status in snapshot.statuses.values().cloned() {
        for replica in &mut status.replicas {
            replica.in_sync |= snapshot.last_in_sync.contains_key(&(status.group, replica.broker));
        }
        survey.add(status);
    }

    // A busy leader may leave out a group once.
    let unreported =
        snapshot.last_in_sync.keys().filter(|at| !snapshot.statuses.contains_key(&at.0));
    for &(group, broker) in unreported.filter(|_| survey.silent.is_empty()) {
        let status = survey.partitions.entry(group).or_default();
        status.group = group;
        status.replicas.push(v1::ReplicaStatus {
            broker,
            in_sync: true,
            voter: true,
            ..Default::default()
        });
    }
    survey
}

/// The brokers cannot know that their spread is required, and that a roll would stop for it.
fn of_spread(spec: &StreamClusterSpec, conditions: &[Condition]) -> Option<Finding> {
    let is_required = !spec.is_hibernated()
        && spec.placement.when_unsatisfiable == Some(WhenUnsatisfiable::DoNotSchedule);
    let colocated =
        conditions.iter().find(|c| is_required && c.type_ == COLOCATED && c.status == "True")?;
    Some(Finding {
        severity: Severity::Warning,
        reason: COLOCATED,
        subject: Subject::Cluster,
        cause: colocated.message.clone(),
        remedy: "see Colocated in the runbook".to_owned(),
    })
}

/// The brokers serve another certificate meanwhile, and cannot know that their clients refuse it.
fn of_certificate(conditions: &[Condition]) -> Option<Finding> {
    let reason = Reason::CertificateInvalid.name();
    let invalid = conditions.iter().find(|c| c.type_ == reason && c.status == "True")?;
    Some(Finding {
        severity: Severity::Warning,
        reason,
        subject: Subject::Cluster,
        cause: invalid.message.clone(),
        remedy: format!("see {reason} in the runbook"),
    })
}

fn unreachable(why: &str) -> Finding {
    Finding {
        severity: Severity::Critical,
        reason: Reason::Unreachable.name(),
        subject: Subject::Cluster,
        cause: why.to_owned(),
        remedy: "`kubectl weir status` says why the brokers do not run".to_owned(),
    }
}

fn shown(finding: Finding, now: Timestamp) -> ShownFinding {
    ShownFinding {
        severity: finding.severity.as_str().to_owned(),
        reason: finding.reason.to_owned(),
        kind: finding.subject.kind().to_owned(),
        name: finding.subject.name().to_owned(),
        cause: finding.cause,
        remedy: finding.remedy,
        measured_at: Time(now),
    }
}

/// Returns the fault for which the spec is not carried out, such as a missing image or Secret.
fn of_spec(conditions: &[Condition], now: Timestamp) -> Option<ShownFinding> {
    let summary = conditions.iter().find(|condition| kstatus::is_summary(condition))?;
    Reason::ALL.iter().find(|reason| reason.name() == summary.reason)?.section()?;

    Some(ShownFinding {
        severity: Severity::Warning.as_str().to_owned(),
        reason: summary.reason.clone(),
        kind: "spec".to_owned(),
        name: String::new(),
        cause: summary.message.clone(),
        remedy: format!("see {} in the runbook", summary.reason),
        measured_at: Time(now),
    })
}

fn is_recent(finding: &ShownFinding, now: Timestamp) -> bool {
    (0..REFRESH_SECONDS).contains(&(now.as_second() - finding.measured_at.0.as_second()))
}

fn unless_recent(new: ShownFinding, before: &StreamClusterStatus) -> ShownFinding {
    let is_current = |old: &&ShownFinding| {
        (&old.severity, &old.reason, &old.name) == (&new.severity, &new.reason, &new.name)
            && (old.cause == new.cause || is_recent(old, new.measured_at.0))
    };
    let mut earlier = before.findings.iter().filter(is_current);

    // Two findings may differ only in their causes.
    let unchanged = earlier.clone().find(|old| old.cause == new.cause);
    unchanged.or_else(|| earlier.next()).cloned().unwrap_or(new)
}

fn condition(
    status: &StreamClusterStatus,
    before: &StreamClusterStatus,
    is_observed: bool,
    now: Timestamp,
) -> Condition {
    let (value, reason, message) = match status.findings.first() {
        Some(ShownFinding { reason, kind, name, cause, remedy, .. }) => {
            let subject = format!("{kind} {name}");
            ("True", reason.as_str(), format!("{}: {cause}; {remedy}", subject.trim_end()))
        }
        None if is_observed => ("False", "NoFindings", String::new()),
        None => ("Unknown", "NotObserved", "the operator does not ask the brokers".to_owned()),
    };

    Condition {
        type_: CONDITION.to_owned(),
        status: value.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: status.observed_generation,
        last_transition_time: transition_time(&before.conditions, CONDITION, value, now),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::{ConditionUpdate, merge};

    fn healthy() -> ClusterSnapshot {
        let mut snapshot = ClusterSnapshot { answered: [1, 2, 3].into(), ..Default::default() };
        let status = snapshot.statuses.entry(0).or_default();
        for id in 1..=3 {
            let (name, admin_address) = (format!("b{id}"), format!("b{id}:1"));
            let broker = v1::Broker { id, name, admin_address, ..Default::default() };
            snapshot.metadata.brokers.push(v1::Broker { phase: "active".into(), ..broker });
            let replica = v1::ReplicaStatus { broker: id, voter: true, ..Default::default() };
            status.replicas.push(v1::ReplicaStatus { in_sync: true, ..replica });
        }

        let group = v1::Partition { leader: 1, replicas: vec![1, 2, 3], ..Default::default() };
        snapshot.metadata.metadata_group = Some(group);
        snapshot
    }

    fn after(before: &StreamClusterStatus, seen: Observation<'_>, at: i64) -> StreamClusterStatus {
        let mut status = before.clone();
        report(&mut status, before, seen, &Default::default(), Timestamp::from_second(at).unwrap());
        status
    }

    fn health(seen: Observation<'_>) -> String {
        let status = after(&Default::default(), seen, 0);
        let reasons = status.findings.iter().map(|f| format!(", {} {}", f.severity, f.reason));
        let Condition { status: value, reason, .. } = &status.conditions[0];
        format!("{value} {reason}{}", String::from_iter(reasons))
    }

    #[test]
    fn the_status_has_the_findings_of_the_command_line_and_reports_silent_brokers() {
        let mut snapshot = healthy();
        assert_eq!(health(Observation::Brokers(&snapshot)), "False NoFindings");

        snapshot.answered.remove(&3);
        snapshot.answers.push(v1::DescribeResponse {
            broker: 2,
            diverged_partitions: 1,
            ..Default::default()
        });
        assert_eq!(
            health(Observation::Brokers(&snapshot)),
            "True CommittedLogLost, critical CommittedLogLost, warning BrokerDown, \
             warning MetadataUnderReplicated"
        );

        assert_eq!(health(Observation::Silence("")), "True Unreachable, critical Unreachable");
        assert_eq!(health(Observation::Nothing), "Unknown NotObserved");
    }

    #[test]
    fn a_replica_that_is_behind_for_a_moment_is_no_finding() {
        let mut snapshot = healthy();
        snapshot.statuses.get_mut(&0).unwrap().replicas[2].in_sync = false;
        assert!(health(Observation::Brokers(&snapshot)).starts_with("True"));

        snapshot.last_in_sync.insert((0, 3), std::time::Instant::now());
        assert_eq!(health(Observation::Brokers(&snapshot)), "False NoFindings");
    }

    #[test]
    fn a_fault_of_the_spec_is_a_finding_and_a_roll_is_none() {
        for (reason, count) in [(Reason::SecretNotFound, 1), (Reason::Rolling, 0)] {
            let update = ConditionUpdate::new("Reconciling", true, reason, "");
            let conditions = merge(&[], vec![update], None, Timestamp::UNIX_EPOCH);
            let before = StreamClusterStatus { conditions, ..Default::default() };
            assert_eq!(after(&before, Observation::Brokers(&healthy()), 0).findings.len(), count);
        }
    }

    #[test]
    fn a_changing_cause_changes_the_status_once_a_minute() {
        let first = after(&Default::default(), Observation::Silence("a"), 0);
        assert_eq!(after(&first, Observation::Silence("b"), 59), first);
        assert_eq!(after(&first, Observation::Silence("a"), 600), first);
        assert_eq!(after(&first, Observation::Silence("b"), 60).findings[0].cause, "b");
    }

    #[test]
    fn a_certificate_that_cannot_be_used_is_a_finding() {
        let conditions = serde_json::json!([{"type": "CertificateInvalid", "status": "True",
            "reason": "CertificateInvalid", "message": "why", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        let conditions = serde_json::from_value(conditions).unwrap();
        let mut status = StreamClusterStatus { conditions, ..Default::default() };

        let (before, spec) = Default::default();
        report(&mut status, &before, Observation::Nothing, &spec, Timestamp::UNIX_EPOCH);
        assert_eq!(status.findings[0].cause, "why");
    }

    #[test]
    fn a_spread_is_a_finding_only_if_it_is_required() {
        let colocated = serde_json::json!([{"type": COLOCATED, "status": "True", "reason": "SharedZone",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
        let conditions: Vec<Condition> = serde_json::from_value(colocated).unwrap();
        let mut spec = StreamClusterSpec::default();
        assert_eq!(of_spread(&spec, &conditions), None);

        spec.placement.when_unsatisfiable = Some(WhenUnsatisfiable::DoNotSchedule);
        assert!(of_spread(&spec, &conditions).is_some());
    }
}
