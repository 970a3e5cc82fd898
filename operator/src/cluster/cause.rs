//! Finds out why a broker does not run, in the words of Kubernetes. The functions are pure.

use super::names::Names;
use super::seen::{ClaimSeen, PodSeen, Seen};
use crate::reason::{Blocked, Reason};
use k8s_openapi::jiff::Timestamp;

fn cause(reason: Reason, message: String) -> Option<Blocked> {
    Some(Blocked { reason, message })
}

/// Returns the uids of the objects whose events may have a cause: at most one of each kind, and
/// none in a healthy cluster.
pub(super) fn suspects(names: &Names, seen: &Seen) -> Vec<String> {
    let set =
        seen.set.as_ref().filter(|_| seen.lacks_object(names)).and_then(|set| set.uid.clone());
    let unbound = seen.claims.iter().find(|claim| claim.is_pending);
    let growing = seen.claims.iter().find(|claim| claim.is_growing());
    let claims = unbound.into_iter().chain(growing).map(|claim| claim.uid.clone());
    let starting = seen.pods.iter().find(|pod| pod.is_pending && pod.node.is_some());
    set.into_iter().chain(claims).chain(starting.map(|pod| pod.uid.clone())).collect()
}

/// Returns the first cause for which one of the `pods` does not run.
pub(super) fn first(names: &Names, seen: &Seen, pods: i32) -> Option<Blocked> {
    (0..pods).find_map(|ordinal| of_broker(names, seen, ordinal))
}

/// Returns the cause of a pod that is being deleted and does not end.
pub(super) fn terminating(seen: &Seen, now: Timestamp) -> Option<Blocked> {
    let pod = seen.pods.iter().find(|pod| pod.is_overdue(now))?;
    let node = pod.node.as_ref().map(|node| format!("its node {node} does not respond, or "));
    let node = node.unwrap_or_default();
    let text = format!("pod {} stays Terminating: {node}a finalizer keeps it", pod.name);
    cause(Reason::PodTerminating, text)
}

fn of_broker(names: &Names, seen: &Seen, ordinal: i32) -> Option<Blocked> {
    let name = names.broker(ordinal);
    let pod = seen.pods.iter().find(|pod| pod.name == name);
    let claim = seen.claims.iter().find(|claim| claim.ordinal == ordinal);
    if pod.is_some_and(|pod| pod.ready || pod.terminating) {
        return None;
    }
    let warning = |uid: &str| seen.events.get(uid).filter(|event| event.is_warning);
    if (pod.is_none() || claim.is_none())
        && let Some(event) = seen.set.as_ref().and_then(|set| warning(set.uid.as_ref()?))
    {
        return cause(Reason::PodRefused, event.message.clone());
    }
    let pod = pod?;
    if let Some(node) = claim.and_then(|claim| claim.lost_node.as_ref()) {
        let text = format!("the volume of {name} is on node {node}, which no longer exists");
        return cause(Reason::VolumeLost, text);
    }
    if let Some(claim) = claim.filter(|claim| waits_for_claim(pod, claim)) {
        return cause(Reason::VolumeUnbound, unbound(names, seen, claim));
    }
    pod.fault.clone().or_else(|| {
        let event = warning(&pod.uid).filter(|_| pod.is_pending)?;
        cause(Reason::PodNotStarted, format!("pod {name} does not start: {}", event.message))
    })
}

/// Most classes provide a volume only when the pod has a node. Until then, the claim waits for the
/// pod, unless the scheduler says otherwise.
fn waits_for_claim(pod: &PodSeen, claim: &ClaimSeen) -> bool {
    let has_other_cause = pod.fault.as_ref().is_some_and(|f| !f.message.contains("unbound"));
    claim.is_pending && (claim.class.is_none() || claim.has_node || !has_other_cause)
}

fn unbound(names: &Names, seen: &Seen, claim: &ClaimSeen) -> String {
    let name = names.claim(claim.ordinal);
    let Some(class) = &claim.class else {
        return format!(
            "claim {name} is not bound, and there is no default storage class; set \
             spec.storage.className (in the chart: cluster.storage.className) to one of \
             `kubectl get storageclass`"
        );
    };
    let why = seen.events.get(&claim.uid).map(|event| format!(": {}", event.message));
    format!("claim {name} of storage class '{class}' is not bound{}", why.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::seen::EventSeen;
    use kube::api::ObjectMeta;
    use serde_json::{Value, json};
    use weir_crds::pod_cause::PULL_ERRORS;

    const NO_NODE: &str = "0/3 nodes are available: 3 Insufficient cpu.";
    const NO_VOLUME: &str = "0/3 nodes are available: pod has unbound immediate claims.";

    fn pod(status: Value) -> PodSeen {
        let metadata = json!({"name": "a-broker-0", "uid": "pod", "creationTimestamp": "2026-01-02T00:00:00Z"});
        let pod = json!({"metadata": metadata, "status": status});
        PodSeen::new(&serde_json::from_value(pod).unwrap(), None, None)
    }

    fn unscheduled(message: &str) -> Option<PodSeen> {
        let condition = json!({"type": "PodScheduled", "status": "False", "message": message});
        Some(pod(json!({"phase": "Pending", "conditions": [condition]})))
    }

    fn container(state: Value, last_state: Value) -> Option<PodSeen> {
        let broker = json!({"name": "broker", "state": state, "lastState": last_state});
        Some(pod(json!({"containerStatuses": [broker]})))
    }

    fn pending(class: Option<&str>) -> Option<ClaimSeen> {
        let class = class.map(str::to_owned);
        Some(ClaimSeen { uid: "claim".into(), is_pending: true, class, ..Default::default() })
    }

    fn bound() -> Option<ClaimSeen> {
        Some(ClaimSeen::default())
    }

    fn seen(pod: Option<PodSeen>, claim: Option<ClaimSeen>) -> Seen {
        Seen {
            pods_wanted: Some(1),
            set: Some(ObjectMeta { uid: Some("set".into()), ..Default::default() }),
            pods: Vec::from_iter(pod),
            claims: Vec::from_iter(claim),
            ..Default::default()
        }
    }

    /// Returns reason and message. The last event of each suspect is a warning with its uid.
    fn found(pod: Option<PodSeen>, claim: Option<ClaimSeen>) -> String {
        let mut seen = seen(pod, claim);
        for uid in suspects(&Names::new("shop", "a"), &seen) {
            let event = EventSeen { is_warning: true, message: format!("event of {uid}") };
            seen.events.insert(uid, event);
        }
        let cause = first(&Names::new("shop", "a"), &seen, 1);
        cause.map(|c| format!("{}: {}", c.reason.name(), c.message)).unwrap_or_default()
    }

    #[test]
    fn an_unbound_claim_is_named_with_its_class_or_the_lack_of_a_default() {
        let said = found(unscheduled(NO_VOLUME), pending(None));
        assert!(said.starts_with("VolumeUnbound: ") && said.contains("no default storage class"));
        let said = "VolumeUnbound: claim data-a-broker-0 of storage class 'gp' is not bound: \
            event of claim";
        assert_eq!(found(unscheduled(NO_VOLUME), pending(Some("gp"))), said);
        assert_eq!(found(Some(pod(json!({}))), pending(Some("gp"))), said);
        let provisioned = pending(Some("gp")).map(|claim| ClaimSeen { has_node: true, ..claim });
        assert_eq!(found(unscheduled(NO_NODE), provisioned), said, "a node was added since");
    }

    #[test]
    fn a_claim_that_waits_for_its_pod_is_not_the_cause() {
        let said = format!("Unschedulable: pod a-broker-0 is not scheduled: {NO_NODE}");
        assert_eq!(found(unscheduled(NO_NODE), pending(Some("gp"))), said);
        assert_eq!(found(unscheduled(NO_NODE), bound()), said);
    }

    #[test]
    fn a_refused_pod_or_claim_has_the_last_event_of_the_stateful_set() {
        assert_eq!(found(None, bound()), "PodRefused: event of set");
        assert_eq!(found(unscheduled("no such claim"), None), "PodRefused: event of set");
        let mut replaced = seen(None, bound());
        replaced.events.insert("set".into(), EventSeen::default());
        assert_eq!(first(&Names::new("shop", "a"), &replaced, 1), None, "it is no warning");
    }

    #[test]
    fn a_container_that_cannot_start_has_the_words_of_kubelet() {
        let waits = |reason: &str| {
            let state = json!({"waiting": {"reason": reason, "message": "no\nway"}});
            found(container(state, json!({})), bound())
        };
        for reason in PULL_ERRORS {
            assert_eq!(waits(reason), "ImagePullFailed: pod a-broker-0 has no image: no way");
        }
        let said = "PodNotStarted: pod a-broker-0 does not start: ";
        assert_eq!(waits("CreateContainerConfigError"), format!("{said}no way"));
        assert_eq!(waits("ContainerCreating"), "");
        let unmounted = PodSeen { node: Some("n".into()), ..pod(json!({"phase": "Pending"})) };
        assert_eq!(found(Some(unmounted), bound()), format!("{said}event of pod"));
    }

    #[test]
    fn a_crash_has_its_last_line_unless_the_pod_was_ready_afterwards() {
        let ended = |reason: &str, log: &str, day: u8| {
            let last = json!({"terminated": {"exitCode": 137, "reason": reason, "message": log,
                "finishedAt": format!("2026-01-0{day}T00:00:00Z")}});
            found(container(json!({"running": {}}), last), bound())
        };
        let said = "Crashed: container broker of pod a-broker-0 ended with code 137";
        assert_eq!(ended("OOMKilled", "", 3), format!("{said} (OOMKilled)"));
        assert_eq!(ended("Error", "a\nb\n\n", 3), format!("{said} (Error): b"));
        assert_eq!(ended("Error", "weir-broker: a\nb\n", 2), format!("{said} (Error): a"));
        let json = "{\"message\":\"weir-broker: a\"}\n{\"message\":\"b\"}\n";
        assert_eq!(ended("Error", json, 2), format!("{said} (Error): a"));
        assert!(ended("Error", &"€".repeat(2_000), 3).len() < 1_000);
        assert_eq!(ended("Error", "a", 1), "");
    }

    #[test]
    fn a_healthy_cluster_has_no_cause_and_needs_no_events() {
        let ready = || Some(pod(json!({"conditions": [{"type": "Ready", "status": "True"}]})));
        assert_eq!(found(ready(), bound()), "");
        assert!(suspects(&Names::new("shop", "a"), &seen(ready(), bound())).is_empty());
    }
}
