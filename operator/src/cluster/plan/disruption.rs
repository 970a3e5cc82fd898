//! Decides how many evictions the PodDisruptionBudget allows.

use crate::cluster::names::Names;
use crate::cluster::outage::{Outage, is_large};
use crate::cluster::redundancy::fully_replicated_without;
use crate::cluster::seen::{BROKEN_AFTER_SECONDS, PodSeen, Seen};
use k8s_openapi::jiff::Timestamp;
use std::collections::BTreeSet;
use weir_proto::v1;

/// Which pods may be evicted, for the PodDisruptionBudget.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disruption {
    /// Pods that may be unavailable at the same time.
    pub pods_max: i32,
    /// Pods that are not ready may be evicted regardless of `pods_max`. This is only safe if the
    /// brokers have no data to lose: a pod may be unready for a moment while its broker still votes
    /// and holds a replica that is needed.
    pub unready_may_go: bool,
}

/// Decides which pods may be evicted. Kubernetes only counts pods that are ready, and a broker
/// becomes ready when its replicas are in sync. Replicas that have fallen behind since then, or
/// that are moving, are known only to the brokers.
pub(super) fn disruption(
    names: &Names,
    seen: &Seen,
    pods: i32,
    cluster_id: &str,
    replaces: bool,
    now: Timestamp,
) -> Disruption {
    const ANY: Disruption = Disruption { pods_max: 1, unready_may_go: true };
    if pods <= 1 || (cluster_id.is_empty() && seen.snapshot.is_none()) {
        // a drain must stop a single broker, and brokers hold no data before the cluster is formed
        return ANY;
    }
    let Some(snapshot) = seen.snapshot.as_deref() else { return Disruption::default() };
    let all = || snapshot.partitions().chain(&snapshot.metadata.metadata_group);
    let holds = |id: u64| all().any(|p| p.replicas.contains(&id));
    let ours =
        |b: &&v1::Broker| names.ordinal(&b.name).is_some() && b.phase != "expected" && holds(b.id);
    let away = snapshot.metadata.brokers.iter().filter(ours).filter(|b| !seen.serves(&b.name));
    // a broker whose disk was lost is listed twice: with its old and with its new replicas
    let away: BTreeSet<&str> = away.map(|b| b.name.as_str()).collect();
    let allows = match Vec::from_iter(away)[..] {
        [] => snapshot.leaderless(all()) == 0 && snapshot.under_replicated(all()) == 0,
        // a budget of one allows the eviction of this pod, but not of a pod that is ready
        [name] => {
            let is_broken =
                |p: &PodSeen| p.name == name && p.unready_seconds(now) > BROKEN_AFTER_SECONDS;
            seen.pods.iter().any(is_broken)
                && snapshot.leaderless(all()) == 0
                && all().all(|p| fully_replicated_without(snapshot, p, name))
        }
        _ => false,
    };
    Disruption { pods_max: i32::from(allows && !replaces), unready_may_go: false }
}

/// Returns the pod that the budget leaves out. An absent broker uses up a budget of one, and a
/// larger budget would not choose. So the operator chooses one of the pods on cordoned nodes.
pub(super) fn exemption(seen: &Seen, now: Timestamp) -> Option<String> {
    if !is_large(seen) || !seen.pods.iter().any(|pod| seen.is_absent(pod, now)) {
        return None;
    }
    let mut outage = Outage::of(seen, now).ok()?;

    let is_cordoned = |pod: &&PodSeen| pod.node.as_ref().is_some_and(|n| seen.cordoned.contains(n));
    // The exempt pod may be evicted at any moment, so its exemption ends before the next begins.
    let has_turn = |pod: &&PodSeen| seen.exempt.as_ref().is_none_or(|name| *name == pod.name);
    let mut candidates = seen.pods.iter().filter(is_cordoned).filter(has_turn);
    candidates.find(|pod| outage.stop(&pod.name).is_ok()).map(|pod| pod.name.clone())
}
