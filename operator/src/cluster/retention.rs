//! Decides what Kubernetes deletes the volume claims with: the StreamCluster if its `deletionPolicy` is
//! `Delete`, and otherwise nothing. The StatefulSet never owns them. A person may delete it by
//! mistake, and it changes the owners only of claims whose pods exist.

use super::claim_owner::{ClaimOwner, retain_always};
use super::names::Names;
use super::owned::is_ours;
use super::plan::known_brokers;
use super::seen::{ClaimSeen, Seen};
use crate::context::MANAGER;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, Resource as _, ResourceExt as _};
use serde_json::json;
use weir_crds::StreamCluster;

/// Number of the claims in use. The brokers of a hibernated cluster have no pods.
fn used_claims(cluster: &StreamCluster, names: &Names, pods: Option<i32>) -> i32 {
    let members = cluster.status.as_ref().map(|status| known_brokers(status, names));
    pods.max(members).unwrap_or(0)
}

/// Returns true if [`correct`] has nothing to do.
pub(super) fn is_correct(cluster: &StreamCluster, names: &Names, seen: &Seen) -> bool {
    let used = used_claims(cluster, names, seen.pods_wanted);
    let has_owner =
        |claim: &ClaimSeen| claim.owner == claim.owner.wanted(cluster, claim.ordinal < used);
    !seen.set_owns_claims && seen.claims.iter().all(has_owner)
}

/// Corrects the policy of the StatefulSet, which replaces no pod, and then the owners of the claims.
/// Returns false if a claim has changed meanwhile.
pub(super) async fn correct(
    client: &Client,
    cluster: &StreamCluster,
    names: &Names,
) -> kube::Result<bool> {
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &names.namespace);
    let set = sets.get_opt(&names.stateful_set()).await?;
    if set.as_ref().is_some_and(|set| !is_ours(&set.metadata, names)) {
        return Ok(true);
    }

    let set = set.and_then(|set| set.spec).unwrap_or_default();
    if set.persistent_volume_claim_retention_policy.is_some_and(|policy| policy != retain_always())
    {
        let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": retain_always()}});
        let manager = PatchParams { field_manager: Some(MANAGER.to_owned()), ..Default::default() };
        sets.patch(&names.stateful_set(), &manager, &Patch::Merge(patch)).await?;
    }

    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
    let used = used_claims(cluster, names, set.replicas);
    let mut is_complete = true;
    for claim in claims.list(&ListParams::default().labels(&names.selector_text())).await? {
        let Some(ordinal) = names.ordinal_of_claim(&claim.name_any()) else { continue };
        let present = ClaimOwner::of(&claim);
        let wanted = present.wanted(cluster, ordinal < used);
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
            Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => is_complete = false,
            patched => drop(patched?),
        }
    }
    Ok(is_complete)
}
