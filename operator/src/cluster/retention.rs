//! Decides what Kubernetes deletes the volume claims with: the StreamCluster if its `deletionPolicy` is
//! `Delete`, and otherwise nothing. The StatefulSet never owns them. A person may delete it by
//! mistake, and it changes the owners only of claims whose pods exist.

use super::names::Names;
use super::seen::{ClaimSeen, Seen};
use crate::context::{Context, MANAGER};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::json;
use weir_crds::{DeletionPolicy, StreamCluster};

/// What Kubernetes deletes a claim with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClaimOwner {
    /// Nothing of Weir.
    #[default]
    Nobody,
    /// The StatefulSet, as up to version 0.3.0.
    StatefulSet,
    /// The StreamCluster with this uid.
    Cluster(String),
}

impl ClaimOwner {
    fn named_by(reference: &OwnerReference) -> Self {
        match reference.kind.as_str() {
            "StatefulSet" => Self::StatefulSet,
            "StreamCluster" => Self::Cluster(reference.uid.clone()),
            _ => Self::Nobody,
        }
    }

    pub(super) fn of(claim: &PersistentVolumeClaim) -> Self {
        let owners = Vec::from_iter(claim.owner_references().iter().map(Self::named_by));
        if owners.contains(&Self::StatefulSet) {
            return Self::StatefulSet;
        }
        owners.into_iter().find(|owner| *owner != Self::Nobody).unwrap_or_default()
    }

    /// A claim without an owner that the cluster does not use may be kept from an earlier one.
    fn wanted(&self, cluster: &StreamCluster, is_used: bool) -> Self {
        let is_own = is_used || *self != Self::Nobody;
        match (cluster.spec.deletion_policy, cluster.uid()) {
            (DeletionPolicy::Delete, Some(uid)) if is_own => Self::Cluster(uid),
            _ => Self::Nobody,
        }
    }
}

/// The policy of every StatefulSet.
pub(super) fn retain_always() -> StatefulSetPersistentVolumeClaimRetentionPolicy {
    let retain = || Some("Retain".to_owned());
    StatefulSetPersistentVolumeClaimRetentionPolicy {
        when_deleted: retain(),
        when_scaled: retain(),
    }
}

/// Returns true if [`correct`] has nothing to do.
pub(super) fn is_correct(cluster: &StreamCluster, seen: &Seen) -> bool {
    let has_owner = |claim: &ClaimSeen| {
        claim.owner == claim.owner.wanted(cluster, Some(claim.ordinal) < seen.pods_wanted)
    };
    !seen.set_owns_claims && seen.claims.iter().all(has_owner)
}

/// Corrects the policy of the StatefulSet, which replaces no pod, and then the owners of the claims.
pub(super) async fn correct(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
) -> kube::Result<()> {
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &names.namespace);
    let set =
        sets.get_opt(&names.stateful_set()).await?.and_then(|set| set.spec).unwrap_or_default();
    if set.persistent_volume_claim_retention_policy.is_some_and(|policy| policy != retain_always())
    {
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": retain_always()}});
        let manager = PatchParams { field_manager: Some(MANAGER.to_owned()), ..Default::default() };
        sets.patch(&names.stateful_set(), &manager, &Patch::Merge(patch)).await?;
    }

    let claims: Api<PersistentVolumeClaim> =
        Api::namespaced(context.client.clone(), &names.namespace);
    for claim in claims.list(&ListParams::default().labels(&names.selector_text())).await? {
        let Some(ordinal) = names.ordinal_of_claim(&claim.name_any()) else { continue };
        let present = ClaimOwner::of(&claim);
        let wanted = present.wanted(cluster, Some(ordinal) < set.replicas);
        if wanted == present {
            continue;
        }

        let mut owners = claim.owner_references().to_vec();
        owners.retain(|owner| ClaimOwner::named_by(owner) == ClaimOwner::Nobody);
        owners.extend(cluster.owner_ref(&()).filter(|_| wanted != ClaimOwner::Nobody));
        let version = claim.resource_version();
        let patch = json!({"metadata": {"ownerReferences": owners, "resourceVersion": version}});
        match claims.patch(&claim.name_any(), &PatchParams::default(), &Patch::Merge(patch)).await {
            // it has changed or was deleted: the next reconciliation decides again
            Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => {}
            patched => drop(patched?),
        }
    }
    Ok(())
}
