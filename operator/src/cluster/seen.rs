//! Observed state of a cluster, from which its next steps are planned.

use super::claim_owner::is_of_weir;
use super::names::{
    ACCESS_ANNOTATION, CONTAINER, FILES_ANNOTATION, FILES_VOLUME, LOST_ANNOTATION, Names,
    OUTDATED_ANNOTATION, REMOVED_ANNOTATION, REPLACED_ANNOTATION, REPLACEMENT_ANNOTATION,
    STORAGE_ANNOTATION, SURPLUS_LABEL,
};
use crate::brokers::ClusterSnapshot;
use crate::reason::Blocked;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ContainerState, Event, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_crds::cluster::metadata::Metadata;
use weir_crds::cluster::{REPLACE_ANNOTATION, RESTART_ANNOTATION, Storage};
use weir_crds::{pod_cause, quantity};
use weir_proto::v1::SecurityReport;

/// Exit code of a broker that is older than its data or the feature level of its cluster.
pub const TOO_OLD: i32 = 76;

/// A pod that is not ready after this time counts as broken. It may be evicted if the other brokers
/// have in-sync replicas of all its partitions, and an outdated one is replaced although other
/// replicas are not in sync. A pod whose replicas catch up is not broken.
pub const BROKEN_AFTER_SECONDS: i64 = 30;

/// Time after its grace period within which kubelet has removed a pod.
const REMOVED_WITHIN_SECONDS: i64 = 15;

/// Observed state of a broker's pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodSeen {
    /// Name of the pod and of its broker.
    pub name: String,
    /// Uid of the pod.
    pub uid: String,
    /// Resource version of the pod.
    pub resource_version: String,
    /// The readiness probe succeeds.
    pub ready: bool,
    /// The pod was created from the newest template of the StatefulSet.
    pub current: bool,
    /// Time of its creation.
    pub created: Option<Timestamp>,
    /// The pod is being deleted.
    pub terminating: bool,
    /// End of its grace period, if it is being deleted.
    pub ends_at: Option<Timestamp>,
    /// Its containers have not started yet.
    pub is_pending: bool,
    /// The broker runs for the first time, and its startup probe has not succeeded yet.
    pub is_starting: bool,
    /// Why it is not ready, if its status says so.
    pub fault: Option<Blocked>,
    /// Name of its node, once it is scheduled.
    pub node: Option<String>,
    /// Failure domain of the pod's node, if known.
    pub zone: Option<String>,
    /// Time since which the pod is ready.
    pub ready_since: Option<Timestamp>,
    /// Time since which the pod is not ready.
    pub unready_since: Option<Timestamp>,
    /// Explanation of a broker that has ended because its version is too old.
    pub too_old: Option<String>,
    /// Value of the annotation that refreshes its files.
    pub files: String,
    /// Digest of the credentials for the archive with which it was created.
    pub archive_access: Option<String>,
    /// The broker's container has no memory limit.
    pub lacks_memory_limit: bool,
    /// It is left out of the spread over zones and nodes.
    pub has_surplus_label: bool,
    /// An administrator asks for a restart.
    pub asks_restart: bool,
    /// An administrator asks to replace the broker with this id.
    pub asks_replacement_of: Option<String>,
}

/// Observed state of a broker's volume claim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimSeen {
    /// Ordinal of its broker.
    pub ordinal: i32,
    /// Uid of the claim.
    pub uid: String,
    /// Resource version of the claim.
    pub resource_version: String,
    /// All its labels and annotations.
    pub metadata: Metadata,
    /// The claim is being deleted.
    pub terminating: bool,
    /// When it was created.
    pub created: Option<Timestamp>,
    /// Kubernetes would delete it with the StreamCluster or its StatefulSet.
    pub has_owner: bool,
    /// Storage class, which Kubernetes fills in if it has a default.
    pub class: Option<String>,
    /// The claim has a volume.
    pub is_bound: bool,
    /// The claim waits for its first volume.
    pub is_pending: bool,
    /// It is pending, and names no volume, snapshot or other source of data.
    pub is_blank: bool,
    /// The scheduler has chosen the node for which a volume is to be provisioned.
    pub has_node: bool,
    /// Requested size in bytes.
    pub requested_bytes: Option<u64>,
    /// Size of the volume in bytes.
    pub capacity_bytes: Option<u64>,
    /// What its conditions say about the growth of the volume.
    pub resizing: Option<EventSeen>,
    /// Id of the cluster from which a scale-down removes its broker.
    pub removed_from: Option<String>,
    /// The replacement of its broker, once that has begun.
    pub replacement: Option<Replacement>,
    /// It is older than a change of the class or a smaller size.
    pub predates_change: bool,
    /// Volumes in the template of a StatefulSet that is being replaced.
    pub former_template: Option<Storage>,
    /// Name of its volume.
    pub volume: Option<String>,
    /// The node to which its volume is bound, if that no longer exists.
    pub lost_node: Option<String>,
    /// What the operator has recorded about that.
    pub loss: Option<Loss>,
}

/// Record of a replacement in the annotation of a claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replacement {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Id of the broker that leaves.
    pub broker_id: u64,
    /// A further broker takes its replicas meanwhile.
    pub has_spare: bool,
}

/// Record of a lost volume in the annotation of its claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// Id of the broker whose data the volume has.
    pub broker_id: u64,
    /// Time at which the operator has first missed the node.
    pub since: Time,
}

/// What Kubernetes has last said about an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSeen {
    /// It reports a failure.
    pub is_warning: bool,
    /// Its text, as one line.
    pub message: String,
}

/// Observed state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Metadata of the StatefulSet, if it exists.
    pub set: Option<ObjectMeta>,
    /// Kubernetes deletes the claims with the StatefulSet.
    pub set_owns_claims: bool,
    /// Replicas of the StatefulSet, if it exists.
    pub pods_wanted: Option<i32>,
    /// The StatefulSet controller has processed the newest template.
    pub template_observed: bool,
    /// The newest template has the image that the spec requires.
    pub image_applied: bool,
    /// Volumes in the template of the StatefulSet, if it exists.
    pub template_storage: Option<Storage>,
    /// Id of the lost cluster that the newest template names.
    pub replaced_cluster: Option<String>,
    /// Pods of the brokers.
    pub pods: Vec<PodSeen>,
    /// Volume claims of the brokers, by ordinal.
    pub claims: Vec<ClaimSeen>,
    /// Last event of each object that may keep a broker from running, by its uid.
    pub events: BTreeMap<String, EventSeen>,
    /// Cluster whose pods a new operator replaces before those of this one.
    pub ahead: Option<String>,
    /// State of the brokers, if one responded.
    pub snapshot: Option<Arc<ClusterSnapshot>>,
    /// Moves and unmet goals, if the controller has reported them.
    pub balance: Option<weir_proto::v1::Balance>,
    /// What each broker that responded has loaded, by its name.
    pub reports: BTreeMap<String, SecurityReport>,
    /// Services of the cluster.
    pub services: Vec<Service>,
    /// Nodes that are cordoned; read only while a broker of a large cluster is away.
    pub cordoned: BTreeSet<String>,
    /// Metadata of the PodDisruptionBudget, if it exists.
    pub budget: Option<ObjectMeta>,
    /// The pod that the PodDisruptionBudget leaves out.
    pub exempt: Option<String>,
    /// Why no broker responded.
    pub unreachable: String,
    /// Brokers whose volumes were rolled back to an older state.
    pub rolled_back: Vec<String>,
}

impl Seen {
    /// Returns the pod of a broker.
    pub fn pod(&self, name: &str) -> Option<&PodSeen> {
        self.pods.iter().find(|pod| pod.name == name)
    }

    /// Returns true if the StatefulSet has yet to create a pod or a claim.
    pub fn lacks_object(&self, names: &Names) -> bool {
        (0..self.pods_wanted.unwrap_or_default()).any(|ordinal| {
            self.pod(&names.broker(ordinal)).is_none()
                || self.claims.iter().all(|claim| claim.ordinal != ordinal)
        })
    }

    /// Returns true if the pod of a broker is ready, and is not being deleted.
    pub fn serves(&self, name: &str) -> bool {
        self.pod(name).is_some_and(|pod| pod.ready && !pod.terminating)
    }

    /// Returns for how long a pod has not been ready; 0 while its broker catches up without help.
    pub fn failing_seconds(&self, pod: &PodSeen, now: Timestamp) -> i64 {
        let catches_up = || self.snapshot.as_ref().is_some_and(|s| s.catches_up(&pod.name, now));
        if pod.ready || catches_up() { 0 } else { pod.unready_seconds(now) }
    }

    /// Returns true if the broker of a pod is not about to serve again.
    pub fn is_absent(&self, pod: &PodSeen, now: Timestamp) -> bool {
        if pod.terminating {
            return pod.is_overdue(now);
        }
        self.failing_seconds(pod, now) > BROKEN_AFTER_SECONDS
    }
}

impl PodSeen {
    /// Returns for how many seconds the pod has not been ready; 0 if it is ready.
    pub fn unready_seconds(&self, now: Timestamp) -> i64 {
        match self.unready_since {
            Some(since) if !self.ready => now.as_second() - since.as_second(),
            _ => 0,
        }
    }

    /// Returns true if the pod is being deleted, and should have ended by now.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        self.ends_at.is_some_and(|end| now.as_second() - end.as_second() > REMOVED_WITHIN_SECONDS)
    }

    /// Reads the state of a pod. `revision` is the newest one of the StatefulSet, and `zone` the
    /// failure domain of the pod's node.
    pub fn new(pod: &Pod, revision: Option<&str>, zone: Option<String>) -> Self {
        let conditions = pod.status.as_ref().and_then(|s| s.conditions.as_ref());
        let readiness = conditions.and_then(|c| c.iter().find(|c| c.type_ == "Ready"));
        let ready = readiness.is_some_and(|c| c.status == "True");
        let changed = readiness.and_then(|c| c.last_transition_time.clone());
        let since = changed.clone().or_else(|| pod.creation_timestamp());
        let unready_since = since.filter(|_| !ready).map(|t| t.0);
        Self {
            name: pod.name_any(),
            uid: pod.uid().unwrap_or_default(),
            resource_version: pod.resource_version().unwrap_or_default(),
            ready,
            current: revision.is_none()
                || pod.labels().get("controller-revision-hash").map(String::as_str) == revision,
            created: pod.creation_timestamp().map(|time| time.0),
            terminating: pod.metadata.deletion_timestamp.is_some(),
            ends_at: pod.metadata.deletion_timestamp.as_ref().map(|time| time.0),
            is_pending: pod.status.as_ref().is_some_and(|s| s.phase.as_deref() == Some("Pending")),
            is_starting: is_starting(pod),
            fault: pod_cause::of_pod(pod, unready_since).filter(|_| !ready),
            node: pod.spec.as_ref().and_then(|s| s.node_name.clone()),
            zone,
            files: pod.annotations().get(FILES_ANNOTATION).cloned().unwrap_or_default(),
            ready_since: changed.filter(|_| ready).map(|t| t.0),
            unready_since,
            too_old: too_old(pod).filter(|_| !ready),
            lacks_memory_limit: lacks_memory_limit(pod),
            archive_access: pod.annotations().get(ACCESS_ANNOTATION).cloned(),
            has_surplus_label: pod.labels().contains_key(SURPLUS_LABEL),
            asks_restart: pod.annotations().contains_key(RESTART_ANNOTATION),
            asks_replacement_of: pod.annotations().get(REPLACE_ANNOTATION).cloned(),
        }
    }
}

fn is_starting(pod: &Pod) -> bool {
    let containers = pod.status.iter().flat_map(|status| &status.container_statuses).flatten();
    containers.filter(|container| container.name == CONTAINER).any(|broker| {
        let runs = broker.state.as_ref().is_some_and(|state| state.running.is_some());
        runs && broker.started == Some(false) && broker.restart_count == 0
    })
}

fn lacks_memory_limit(pod: &Pod) -> bool {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.filter(|container| container.name == CONTAINER).any(|broker| {
        let limits = broker.resources.as_ref().and_then(|resources| resources.limits.as_ref());
        limits.is_none_or(|limits| !limits.contains_key("memory"))
    })
}

impl ClaimSeen {
    /// Reads the state of a claim; `None` if it is not that of a broker of this cluster.
    pub fn new(claim: &PersistentVolumeClaim, names: &Names) -> Option<Self> {
        let spec = claim.spec.clone().unwrap_or_default();
        let status = claim.status.clone().unwrap_or_default();
        let bytes =
            |all: Option<BTreeMap<String, Quantity>>| quantity::bytes(&all?.get("storage")?.0).ok();
        let is_pending = status.phase.as_deref() == Some("Pending")
            && !claim.annotations().contains_key("pv.kubernetes.io/bind-completed");
        let volume = spec.volume_name.filter(|name| !name.is_empty());
        let annotation = |name: &str| claim.annotations().get(name);
        let has_source = volume.is_some()
            || spec.selector.is_some()
            || spec.data_source.is_some()
            || spec.data_source_ref.is_some();
        let conditions = status.conditions.into_iter().flatten();
        let resizing = conditions.filter(|c| c.type_.contains("Resiz")).filter_map(|c| {
            let message = pod_cause::quote(&c.message?);
            Some(EventSeen { is_warning: c.type_.ends_with("Error"), message })
        });
        Some(Self {
            ordinal: names.ordinal_of_claim(&claim.name_any())?,
            uid: claim.uid().unwrap_or_default(),
            resource_version: claim.resource_version().unwrap_or_default(),
            metadata: Metadata {
                labels: claim.labels().clone(),
                annotations: claim.annotations().clone(),
            },
            terminating: claim.metadata.deletion_timestamp.is_some(),
            created: claim.creation_timestamp().map(|time| time.0),
            has_owner: claim.owner_references().iter().any(is_of_weir),
            class: spec.storage_class_name,
            is_bound: status.phase.as_deref() == Some("Bound"),
            is_pending,
            is_blank: is_pending && !has_source,
            has_node: claim.annotations().contains_key("volume.kubernetes.io/selected-node"),
            requested_bytes: bytes(spec.resources.and_then(|r| r.requests)),
            capacity_bytes: bytes(status.capacity),
            resizing: resizing.max_by_key(|condition| condition.is_warning),
            removed_from: annotation(REMOVED_ANNOTATION).cloned(),
            replacement: annotation(REPLACEMENT_ANNOTATION)
                .and_then(|text| serde_json::from_str(text).ok()),
            predates_change: annotation(OUTDATED_ANNOTATION).is_some(),
            former_template: annotation(STORAGE_ANNOTATION)
                .and_then(|text| serde_json::from_str(text).ok()),
            volume,
            lost_node: None,
            loss: annotation(LOST_ANNOTATION).and_then(|text| serde_json::from_str(text).ok()),
        })
    }

    /// Returns true if the volume is smaller than the claim requests.
    pub fn is_growing(&self) -> bool {
        let is_smaller = self.capacity_bytes.is_some_and(|has| Some(has) < self.requested_bytes);
        is_smaller && self.is_bound && !self.terminating
    }
}

impl EventSeen {
    /// Returns the last of an object's events. Times are whole seconds, in which a failure counts
    /// as the last.
    pub fn last(events: &[Event]) -> Option<Self> {
        // Kubernetes repeats these while it waits for a driver, whatever that has reported
        let is_reminder = |e: &Event| e.reason.as_ref().is_some_and(|r| r.starts_with("External"));
        let is_warning = |e: &Event| e.type_.as_deref() == Some("Warning") && !is_reminder(e);
        let has_failed = events.iter().any(is_warning);
        let time = |e: &Event| e.last_timestamp.clone().or_else(|| e.creation_timestamp());
        // a driver announces each of its attempts
        let is_attempt =
            |e: &Event| matches!(e.reason.as_deref(), Some("Provisioning" | "Resizing"));
        let telling = events.iter().filter(|e| !(has_failed && (is_reminder(e) || is_attempt(e))));
        let last = telling.max_by_key(|e| (time(e).map(|t| t.0), is_warning(e)))?;
        Some(Self {
            is_warning: is_warning(last),
            message: pod_cause::quote(last.message.as_ref()?),
        })
    }
}

/// Returns the broker's explanation if its container has ended last because it is too old.
fn too_old(pod: &Pod) -> Option<String> {
    let containers = pod.status.as_ref()?.container_statuses.as_ref()?;
    let broker = containers.iter().find(|c| c.name == CONTAINER)?;
    let ended = |state: &Option<ContainerState>| state.as_ref()?.terminated.clone();
    let ended = ended(&broker.state).or_else(|| ended(&broker.last_state))?;
    // the message has the end of the log
    let log = ended.message.unwrap_or_default();
    let explanation = log.lines().rev().find_map(|line| line.strip_prefix("weir-broker: "));
    let explanation = explanation.unwrap_or("its version is older than its data or the cluster");
    (ended.exit_code == TOO_OLD).then(|| explanation.to_owned())
}

/// Returns true if the StatefulSet controller has processed the newest template.
pub fn is_observed(set: &StatefulSet) -> bool {
    let observed = set.status.as_ref().and_then(|s| s.observed_generation);
    observed.is_some() && observed == set.metadata.generation
}

/// Returns the volumes for which a StatefulSet was created.
pub fn storage(set: &StatefulSet) -> Storage {
    let noted = set.annotations().get(STORAGE_ANNOTATION);
    noted.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_else(|| {
        let claims = set.spec.as_ref().and_then(|s| s.volume_claim_templates.as_ref());
        let claim = claims.and_then(|all| all.first()?.spec.clone()).unwrap_or_default();
        let size = claim.resources.and_then(|r| r.requests?.remove("storage"));
        Storage {
            size: size.unwrap_or_default().0,
            class_name: claim.storage_class_name,
            ..Default::default()
        }
    })
}

/// Returns true if Kubernetes deletes the claims with a StatefulSet.
pub fn owns_claims(set: &StatefulSet) -> bool {
    let spec = set.spec.as_ref();
    let policy = spec.and_then(|s| s.persistent_volume_claim_retention_policy.as_ref());
    policy.is_some_and(|policy| policy.when_deleted.as_deref() == Some("Delete"))
}

/// Returns true if the template was written by a version without security.
pub fn predates_security(set: &StatefulSet) -> bool {
    let volumes = set.spec.as_ref().and_then(|s| s.template.spec.as_ref()?.volumes.as_ref());
    volumes.into_iter().flatten().all(|volume| volume.name != FILES_VOLUME)
}

/// Returns the id of the lost cluster that the template names. The pods remember it while their
/// StatefulSet is being replaced.
pub(super) fn replaced_cluster(set: Option<&StatefulSet>, pods: &[Pod]) -> Option<String> {
    let named = |pod: &ObjectMeta| pod.annotations.as_ref()?.get(REPLACED_ANNOTATION).cloned();
    match set {
        Some(set) => named(set.spec.as_ref()?.template.metadata.as_ref()?),
        None => pods.iter().find_map(|pod| named(&pod.metadata)),
    }
}

/// Returns the image of the brokers in the newest template.
pub fn image(set: &StatefulSet) -> Option<&str> {
    let pod = set.spec.as_ref()?.template.spec.as_ref()?;
    pod.containers.iter().find(|c| c.name == CONTAINER)?.image.as_deref()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn the_last_event_is_a_failure_until_something_has_succeeded_after_it() {
        let last = |all: &[(u8, &str, &str)]| {
            let event = |(second, kind, reason): &(u8, &str, &str)| {
                let event = json!({"metadata": {}, "type": kind, "reason": reason,
                    "message": reason, "lastTimestamp": format!("2026-01-01T00:00:0{second}Z")});
                serde_json::from_value(event).unwrap()
            };
            EventSeen::last(&Vec::from_iter(all.iter().map(event))).unwrap().message
        };
        let failed = (2, "Warning", "Failed");
        let waits = (4, "Normal", "ExternalProvisioning");
        assert_eq!(last(&[failed, (2, "Normal", "Created")]), "Failed");
        assert_eq!(last(&[(3, "Normal", "Created"), failed]), "Created");
        assert_eq!(last(&[failed, (3, "Normal", "Provisioning"), waits]), "Failed");
        assert_eq!(last(&[(1, "Normal", "WaitForFirstConsumer"), waits]), "ExternalProvisioning");
    }

    #[test]
    fn a_broker_that_is_too_old_is_recognized_until_it_is_ready_or_ends_for_another_reason() {
        let too_old = |ready: &str, state: Value, last_state: Value| {
            let broker = json!({"name": CONTAINER, "state": state, "lastState": last_state});
            let status = json!({"conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [{"name": "sidecar"}, broker]});
            let pod: Pod = serde_json::from_value(json!({"status": status})).unwrap();
            PodSeen::new(&pod, None, None).too_old
        };
        let ended =
            |code: i32, log: &str| json!({"terminated": {"exitCode": code, "message": log}});
        let log = "INFO starting\nweir-broker: upgrade this broker\nINFO stopped\n";
        let (waits, found) = (json!({"waiting": {}}), Some("upgrade this broker".to_owned()));
        assert_eq!(too_old("False", ended(TOO_OLD, log), json!({})), found);
        assert_eq!(too_old("False", waits.clone(), ended(TOO_OLD, log)), found);
        assert_eq!(too_old("True", json!({"running": {}}), ended(TOO_OLD, log)), None);
        assert_eq!(too_old("False", ended(74, log), ended(TOO_OLD, log)), None);
        let silent = too_old("False", waits, ended(TOO_OLD, "")).unwrap();
        assert!(silent.contains("is older than"), "{silent}");
    }
}
