//! Decides how the brokers of a cluster with `spec.hibernated` stop. The functions are pure.

use super::names::Names;
use super::seen::Seen;
use crate::conditions::ConditionUpdate;
use crate::reason::Reason;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::jiff::Timestamp;
use weir_crds::StreamCluster;

/// Next step of a hibernation.
pub(super) struct Hibernation {
    /// Replicas of the StatefulSet.
    pub(super) running: i32,
    /// `Ready`, `Progressing` and `Degraded`.
    pub(super) conditions: [ConditionUpdate; 3],
}

/// Returns true if the brokers of a cluster are stopped on purpose, or are about to be. A pause,
/// a deleted claim or a failing step keeps them running.
pub fn is_in_force(cluster: &StreamCluster) -> bool {
    let has_pods = cluster.status.as_ref().is_some_and(|status| status.brokers > Some(0));
    let keeps_running = cluster.spec.paused && has_pods || is_held(cluster) || is_stuck(cluster);
    cluster.spec.is_hibernated() && !keeps_running
}

/// Returns true if brokers serve, and the status of this spec does not say that they are being stopped.
fn is_stuck(cluster: &StreamCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| {
        let is_stopping = |c: &Condition| c.type_ == "Progressing" && c.status == "True";
        status.observed_generation == cluster.metadata.generation
            && status.ready_brokers > Some(0)
            && !status.conditions.iter().any(is_stopping)
    })
}

/// Returns true if the status says that stopping a broker would delete its volume.
pub(super) fn is_held(cluster: &StreamCluster) -> bool {
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| condition.reason == Reason::ClaimDeleted.name())
}

/// Stops the highest broker, so that each one can complete its requests and hand over its
/// partitions. A pod that does not end delays no other one.
pub(super) fn plan(names: &Names, seen: &Seen, now: Timestamp) -> Hibernation {
    let awaited = seen.pods.iter().filter(|pod| !pod.is_overdue(now));
    let highest = awaited.filter_map(|pod| names.ordinal(&pod.name)).max().unwrap_or(0);
    let running = highest.min(seen.pods_wanted.unwrap_or(highest));
    let is_stopping = !seen.pods.is_empty();
    let (reason, text) = if is_stopping {
        (Reason::Hibernating, format!("{} brokers are still to be stopped", seen.pods.len()))
    } else {
        (Reason::Hibernated, "set spec.hibernated to false to start the brokers".to_owned())
    };
    let conditions = [
        ConditionUpdate::new("Ready", false, reason, &text),
        ConditionUpdate::new("Progressing", is_stopping, reason, &text),
        ConditionUpdate::new("Degraded", false, reason, ""),
    ];
    Hibernation { running, conditions }
}
