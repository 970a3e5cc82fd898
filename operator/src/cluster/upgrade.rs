//! Decides when an upgrade is finalized. Finalizing raises the feature level of the cluster: the
//! brokers use what is new in their version, and cannot return to one that does not support the
//! level.

use super::seen::{PodSeen, Seen};
use crate::brokers::ClusterSnapshot;
use crate::conditions::{ConditionUpdate, last_known};
use crate::reason::Reason;
use k8s_openapi::jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use weir_crds::cluster::FinalizeUpgrade;
use weir_crds::{StreamCluster, StreamClusterStatus};
use weir_proto::v1;

/// Type of the condition.
const KIND: &str = "UpgradeFinalized";

/// Progress of an upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Upgrade {
    /// The cluster has the highest feature level that its brokers support.
    Finalized,
    /// A broker does not run the new version yet, is not available or leaves the cluster.
    Rolling,
    /// The new version must run for longer without a failure.
    Observing,
    /// An administrator has to finalize the upgrade.
    Manual,
    /// The upgrade can be finalized now.
    Due,
}

/// Returns true if the upgrade is to be finalized now, and the condition that shows its progress.
/// `conditions` has the present state of the cluster. While no broker responds, the last known
/// condition is kept.
pub fn plan(
    cluster: &StreamCluster,
    seen: &Seen,
    conditions: &[ConditionUpdate],
    now: Timestamp,
) -> (bool, Option<ConditionUpdate>) {
    let Some(snapshot) = seen.snapshot.as_deref() else {
        let before = cluster.status.as_ref().map(|s| s.conditions.as_slice());
        return (false, last_known(before.unwrap_or_default(), KIND));
    };
    let holds = |kind: &str| conditions.iter().any(|c| c.kind == kind && c.holds);
    let is_healthy = holds("Ready") && !holds("Degraded");
    let upgrade = progress(cluster, seen, snapshot, is_healthy, now);
    (upgrade == Upgrade::Due, Some(condition(cluster, snapshot, upgrade)))
}

fn progress(
    cluster: &StreamCluster,
    seen: &Seen,
    snapshot: &ClusterSnapshot,
    is_healthy: bool,
    now: Timestamp,
) -> Upgrade {
    let (common, newest) = supported(snapshot);
    if newest == snapshot.metadata.feature_level {
        return Upgrade::Finalized;
    }
    let is_upgraded = |p: &PodSeen| p.current && p.ready && !p.terminating;
    let is_rolled = seen.image_applied
        && seen.template_observed
        && seen.pods_wanted == Some(seen.pods.len() as i32)
        && seen.pods.iter().all(is_upgraded);
    let leaves = |b: &v1::Broker| matches!(b.phase.as_str(), "draining" | "lost");
    let has_all = common == newest && !snapshot.metadata.brokers.iter().any(leaves);
    if !(is_healthy && is_rolled && has_all) {
        return Upgrade::Rolling;
    }
    if cluster.spec.finalize_upgrade == FinalizeUpgrade::Manual {
        return Upgrade::Manual;
    }
    let since = healthy_since(cluster, seen);
    let healthy_ms = since.map(|since| now.as_millisecond() - since.as_millisecond());
    match (healthy_ms, cluster.spec.finalize_after_ms()) {
        (Some(healthy_ms), Ok(after_ms)) if healthy_ms >= after_ms as i64 => Upgrade::Due,
        _ => Upgrade::Observing,
    }
}

/// Returns the time since which the cluster is ready and not degraded, and no pod was unready. The
/// status alone would not show a broker that restarts quickly.
fn healthy_since(cluster: &StreamCluster, seen: &Seen) -> Option<Timestamp> {
    let conditions = &cluster.status.as_ref()?.conditions;
    let since = |kind: &str, status: &str| {
        let condition = conditions.iter().find(|c| c.type_ == kind && c.status == status)?;
        Some(condition.last_transition_time.0)
    };
    let times = [since("Ready", "True"), since("Degraded", "False")];
    let times = times.into_iter().chain(seen.pods.iter().map(|p| p.ready_since));
    times.collect::<Option<Vec<Timestamp>>>()?.into_iter().max()
}

fn condition(
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
    upgrade: Upgrade,
) -> ConditionUpdate {
    let level = snapshot.metadata.feature_level;
    let (_, newest) = supported(snapshot);
    let (reason, text) = match upgrade {
        Upgrade::Finalized => {
            return ConditionUpdate::new(KIND, true, Reason::UpgradeFinalized, "");
        }
        Upgrade::Rolling => {
            let text = "waiting until all brokers run the new version and the cluster is healthy";
            (Reason::Upgrading, text.to_owned())
        }
        Upgrade::Observing | Upgrade::Due => {
            let after = &cluster.spec.finalize_after;
            let text = format!(
                "feature level {level} is raised to {newest} after {after} without a failure"
            );
            (Reason::Observing, text)
        }
        Upgrade::Manual => {
            let text = format!(
                "run `weir cluster finalize-upgrade` to raise feature level {level} to {newest}"
            );
            (Reason::FinalizeManually, text)
        }
    };
    ConditionUpdate::new(KIND, false, reason, text)
}

/// Updates versions and feature levels in a status that has those of the last reconciliation.
pub fn update_status(status: &mut StreamClusterStatus, snapshot: &ClusterSnapshot) {
    let level = snapshot.metadata.feature_level;
    let (common, newest) = supported(snapshot);
    let known = weir_proto::running(&snapshot.metadata).filter(|b| !b.version.is_empty());
    let versions: BTreeMap<String, String> =
        known.map(|b| (b.name.clone(), b.version.clone())).collect();
    let mut different: BTreeSet<String> = versions.values().cloned().collect();
    let is_mixed = different.len() > 1;
    // every version that ran since the level was raised supports it
    let was_possible =
        status.downgrade_possible == Some(true) && status.feature_level == Some(level);
    status.downgrade_possible = Some(is_mixed || newest > level || was_possible);
    status.version = different.pop_first().filter(|_| !is_mixed);
    status.versions = versions;
    status.feature_level = Some(level);
    status.feature_level_max = Some(common);
}

/// Returns the highest feature level that all running brokers support, and the highest one that any
/// of them supports.
fn supported(snapshot: &ClusterSnapshot) -> (u32, u32) {
    let level = snapshot.metadata.feature_level;
    let newest = weir_proto::running(&snapshot.metadata).map(|b| b.feature_level_max).max();
    (weir_proto::common_feature_level(&snapshot.metadata), newest.unwrap_or(0).max(level))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::merge;
    use std::sync::Arc;
    use weir_crds::StreamClusterSpec;

    /// Time of the last change of the cluster, in seconds.
    const CHANGED: i64 = 10_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn snapshot(versions: &[(&str, u32)], level: u32) -> ClusterSnapshot {
        let broker = |(at, (version, feature_level_max)): (usize, &(&str, u32))| v1::Broker {
            id: at as u64 + 1,
            name: format!("broker-{at}"),
            phase: "active".into(),
            version: (*version).to_owned(),
            feature_level_max: *feature_level_max,
            ..Default::default()
        };
        let metadata = v1::GetMetadataResponse {
            brokers: versions.iter().enumerate().map(broker).collect(),
            feature_level: level,
            ..Default::default()
        };
        ClusterSnapshot { metadata, ..Default::default() }
    }

    /// Returns a cluster of three brokers after a complete roll to a version with feature level 2.
    fn rolled() -> (StreamCluster, Seen) {
        let spec = StreamClusterSpec { finalize_after: "1h".into(), ..Default::default() };
        let mut cluster = StreamCluster::new("default", spec);
        cluster.status = Some(status(state(false)));
        let pod = PodSeen {
            ready: true,
            current: true,
            ready_since: Some(at(CHANGED)),
            ..Default::default()
        };
        let seen = Seen {
            pods_wanted: Some(3),
            template_observed: true,
            image_applied: true,
            pods: vec![pod; 3],
            snapshot: Some(Arc::new(snapshot(&[("0.2.0", 2); 3], 1))),
            ..Default::default()
        };
        (cluster, seen)
    }

    fn state(is_degraded: bool) -> Vec<ConditionUpdate> {
        vec![
            ConditionUpdate::serving(""),
            ConditionUpdate::new("Degraded", is_degraded, Reason::FullyReplicated, ""),
        ]
    }

    fn status(updates: Vec<ConditionUpdate>) -> StreamClusterStatus {
        let conditions = merge(&[], updates, None, at(CHANGED));
        StreamClusterStatus { conditions, ..Default::default() }
    }

    #[test]
    fn an_upgrade_is_finalized_once_the_cluster_was_healthy_for_the_configured_time() {
        let (cluster, seen) = rolled();
        let is_due = |is_degraded, seconds| {
            plan(&cluster, &seen, &state(is_degraded), at(CHANGED + seconds)).0
        };
        assert!(is_due(false, 3_600) && !is_due(false, 3_599));
        assert!(!is_due(true, 3_600), "it is degraded now");
        assert!(!is_due(false, -1), "a clock was ahead");
    }

    type Change = fn(&mut StreamCluster, &mut Seen);

    fn brokers(seen: &mut Seen) -> &mut [v1::Broker] {
        &mut Arc::make_mut(seen.snapshot.as_mut().unwrap()).metadata.brokers
    }

    #[test]
    fn an_upgrade_is_not_finalized_if_any_requirement_is_not_met() {
        let changes: [(&str, Change, Reason); 14] = [
            ("another image is wanted", |_, s| s.image_applied = false, Reason::Upgrading),
            ("a new template", |_, s| s.template_observed = false, Reason::Upgrading),
            ("an outdated pod", |_, s| s.pods[1].current = false, Reason::Upgrading),
            ("an unready pod", |_, s| s.pods[1].ready = false, Reason::Upgrading),
            ("a missing pod", |_, s| drop(s.pods.pop()), Reason::Upgrading),
            ("a drain", |_, s| brokers(s)[2].phase = "draining".into(), Reason::Upgrading),
            ("a lost disk", |_, s| brokers(s)[2].phase = "lost".into(), Reason::Upgrading),
            ("an old broker", |_, s| brokers(s)[0].feature_level_max = 1, Reason::Upgrading),
            (
                "no new level",
                |_, s| brokers(s).iter_mut().for_each(|b| b.feature_level_max = 1),
                Reason::UpgradeFinalized,
            ),
            ("a restart", |_, s| s.pods[0].ready_since = Some(at(CHANGED + 1)), Reason::Observing),
            ("degraded until now", |c, _| c.status = Some(status(state(true))), Reason::Observing),
            ("no status", |c, _| c.status = None, Reason::Observing),
            ("an invalid time", |c, _| c.spec.finalize_after = "soon".into(), Reason::Observing),
            (
                "manual",
                |c, _| c.spec.finalize_upgrade = FinalizeUpgrade::Manual,
                Reason::FinalizeManually,
            ),
        ];
        for (name, change, reason) in changes {
            let (mut cluster, mut seen) = rolled();
            change(&mut cluster, &mut seen);
            let (is_due, condition) = plan(&cluster, &seen, &state(false), at(CHANGED + 3_600));
            assert_eq!((is_due, condition.unwrap().reason), (false, reason), "{name}");
        }
    }

    #[test]
    fn a_downgrade_is_possible_from_the_first_upgraded_broker_until_the_level_is_raised() {
        let (old, patched, new) = (("0.1.0", 1_u32), ("0.1.1", 1), ("0.2.0", 2));
        let mut status = StreamClusterStatus::default();
        for (brokers, level, version, possible) in [
            ([old, old], 1, Some("0.1.0"), false), // the cluster has just been formed
            ([old, patched], 1, None, true),
            ([patched, patched], 1, Some("0.1.1"), true), // it supports no higher level
            ([patched, new], 1, None, true),
            ([new, new], 1, Some("0.2.0"), true),
            ([new, new], 2, Some("0.2.0"), false),
        ] {
            update_status(&mut status, &snapshot(&brokers, level));
            assert_eq!(status.downgrade_possible, Some(possible), "{brokers:?}, level {level}");
            assert_eq!(status.version.as_deref(), version);
            assert_eq!(status.versions["broker-1"], brokers[1].0);
            let common = brokers[0].1.min(brokers[1].1);
            assert_eq!(
                (status.feature_level, status.feature_level_max),
                (Some(level), Some(common))
            );
        }
    }

    #[test]
    fn the_condition_is_kept_while_no_broker_responds() {
        let (mut cluster, mut seen) = rolled();
        let (_, known) = plan(&cluster, &seen, &state(false), at(CHANGED));
        assert!(known.as_ref().is_some_and(|c| !c.holds && c.message.contains("1 is raised to 2")));
        cluster.status = Some(status(known.iter().cloned().collect()));
        seen.snapshot = None;
        assert_eq!(plan(&cluster, &seen, &[], at(CHANGED)), (false, known));
    }
}
