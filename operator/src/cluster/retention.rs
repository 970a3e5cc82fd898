//! Sets what Kubernetes deletes the data of a cluster with: its volume claims, its CAs and its deferred
//! deletions. They have no owner until the StreamCluster is deleted, so that its `deletionPolicy` at
//! that time decides. The StatefulSet never owns the claims, because a person may delete it by mistake.

use super::claim_owner::{is_of_weir, retain_always};
use super::names::Names;
use super::owned::is_ours;
use super::plan::known_brokers;
use super::seen::Seen;
use crate::context::MANAGER;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::json;
use weir_crds::StreamCluster;

/// The finalizer of `kubectl delete --cascade=orphan`.
const ORPHAN: &str = "orphan";

/// What becomes of the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It has no owner.
    Kept,
    /// The StreamCluster owns it, unless that is deleted without its dependents.
    DeletedWithCluster,
}

/// Returns true if the claims are [`Fate::Kept`].
pub(super) fn are_kept(seen: &Seen) -> bool {
    !seen.set_owns_claims && seen.claims.iter().all(|claim| !claim.has_owner)
}

/// Corrects the policy of the StatefulSet, which replaces no pod, and then the owners of the data.
/// Returns false if an object has changed meanwhile.
pub(super) async fn apply(
    client: &Client,
    cluster: &StreamCluster,
    fate: Fate,
) -> kube::Result<bool> {
    let names = &Names::of(cluster);
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &names.namespace);
    let set = sets.get_opt(&names.stateful_set()).await?;
    if set.as_ref().is_some_and(|set| !is_ours(&set.metadata, names)) {
        return Ok(true);
    }

    let is_deleted = fate == Fate::DeletedWithCluster && !orphans(cluster, set.as_ref());
    let owner = cluster.owner_ref(&()).filter(|_| is_deleted);
    let set = set.and_then(|set| set.spec).unwrap_or_default();
    if set.persistent_volume_claim_retention_policy.is_some_and(|policy| policy != retain_always())
    {
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": retain_always()}});
        let manager = PatchParams { field_manager: Some(MANAGER.to_owned()), ..Default::default() };
        sets.patch(&names.stateful_set(), &manager, &Patch::Merge(patch)).await?;
    }

    // A claim that the cluster does not use may be kept from an earlier one.
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
    let used = used_claims(cluster, names, set.replicas);
    let mut is_complete = true;
    for claim in claims.list(&ListParams::default().labels(&names.selector_text())).await? {
        if let Some(ordinal) = names.ordinal_of_claim(&claim.name_any()) {
            is_complete &=
                set_owner(&claims, &claim, owner.as_ref().filter(|_| ordinal < used)).await?;
        }
    }

    let secrets: Api<Secret> = Api::namespaced(client.clone(), &names.namespace);
    for name in ["internal", "serving"].map(|ca| names.authority(ca)) {
        is_complete &= set_owner_by_name(&secrets, &name, names, owner.as_ref()).await?;
    }
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), &names.namespace);
    Ok(set_owner_by_name(&maps, &names.deletions(), names, owner.as_ref()).await? && is_complete)
}

/// Kubernetes removes that finalizer as soon as the StatefulSet and the other dependents have no owner.
fn orphans(cluster: &StreamCluster, set: Option<&StatefulSet>) -> bool {
    let is_cluster = |owner: &OwnerReference| Some(&owner.uid) == cluster.metadata.uid.as_ref();
    cluster.finalizers().iter().any(|name| name == ORPHAN)
        || set.is_some_and(|set| !set.owner_references().iter().any(is_cluster))
}

/// Number of the claims in use. The brokers of a hibernated cluster have no pods.
fn used_claims(cluster: &StreamCluster, names: &Names, pods: Option<i32>) -> i32 {
    let status = cluster.status.as_ref();
    let members = status.map(|status| known_brokers(status, names));
    pods.max(members).max(status.and_then(|status| status.brokers)).unwrap_or(0)
}

async fn set_owner_by_name<K: Resource + Clone + DeserializeOwned + std::fmt::Debug>(
    objects: &Api<K>,
    name: &str,
    names: &Names,
    owner: Option<&OwnerReference>,
) -> kube::Result<bool> {
    match objects.get_opt(name).await?.filter(|object| is_ours(object.meta(), names)) {
        Some(object) => set_owner(objects, &object, owner).await,
        None => Ok(true),
    }
}

/// Leaves the owners that are not Weir's. Returns false if the object has changed or is gone.
async fn set_owner<K: Resource + Clone + DeserializeOwned + std::fmt::Debug>(
    objects: &Api<K>,
    object: &K,
    owner: Option<&OwnerReference>,
) -> kube::Result<bool> {
    let foreign = object.owner_references().iter().filter(|owner| !is_of_weir(owner));
    let owners = Vec::from_iter(foreign.chain(owner).cloned());
    if owners == object.owner_references() {
        return Ok(true);
    }

    let owners = Some(owners).filter(|owners| !owners.is_empty());
    let version = object.resource_version();
    let patch = json!({"metadata": {"ownerReferences": owners, "resourceVersion": version}});
    match objects.patch(&object.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await {
        Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => Ok(false),
        patched => patched.map(|_| true),
    }
}
