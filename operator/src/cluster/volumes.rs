//! Changes the volume claims of brokers: enlarges, labels, marks and deletes them, and replaces
//! the StatefulSet that has their template.

use super::claims::Step;
use super::names::{Names, STORAGE_ANNOTATION};
use super::seen::{ClaimSeen, PodSeen, Seen};
use super::storage::SetStep;
use super::{ClusterError, claim_metadata, kube};
use crate::apply;
use crate::context::Context;
use crate::reason::Reason;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Resource as _, ResourceExt as _};
use serde_json::json;
use weir_crds::cluster::metadata::Metadata;
use weir_crds::{StreamCluster, quantity};

fn api(context: &Context, names: &Names) -> Api<PersistentVolumeClaim> {
    Api::namespaced(context.client.clone(), &names.namespace)
}

/// Enlarges all volume claims to the size of the spec. Returns the first refusal, such as that of a
/// storage class or of an admission webhook. An error means that a retry may help.
pub(super) async fn grow(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    seen: &[ClaimSeen],
) -> Result<Option<String>, ClusterError> {
    let size = &cluster.spec.storage.size;
    let Ok(wanted) = quantity::bytes(size) else { return Ok(None) };
    let claims = api(context, names);
    let mut refusal = None;
    for claim in seen {
        if claim.terminating
            || !claim.is_bound
            || claim.predates_change
            || claim.requested_bytes.is_none_or(|has| has >= wanted)
        {
            continue;
        }
        let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
        let name = names.claim(claim.ordinal);
        match claims.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => {
                let note = format!("{name} grows to {size}");
                context.event(&cluster.object_ref(&()), Reason::VolumeGrows, "Grow", note).await;
            }
            Err(kube::Error::Api(status)) if status.code == 404 => {} // deleted since it was read
            Err(kube::Error::Api(status)) if is_refusal(status.code) => {
                refusal.get_or_insert(format!("{name} cannot grow: {}", status.message));
            }
            Err(error) => return Err(kube("growing a volume claim")(error)),
        }
    }
    Ok(refusal)
}

/// Returns true if the same request would be refused again: not after a conflict (409) or if there
/// were too many requests (429).
fn is_refusal(code: u16) -> bool {
    (400..500).contains(&code) && code != 409 && code != 429
}

/// Gives all claims the `wanted` labels and annotations. Returns the first failure.
pub(super) async fn label(
    context: &Context,
    names: &Names,
    wanted: &Metadata,
    seen: &[ClaimSeen],
) -> Option<String> {
    let claims = api(context, names);
    let mut failure = None;
    for claim in seen.iter().filter(|claim| !claim.terminating) {
        let Some(mut patch) = claim_metadata::patch(wanted, &claim.metadata) else { continue };
        patch["metadata"]["resourceVersion"] = json!(claim.resource_version);

        let name = names.claim(claim.ordinal);
        match claims.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await {
            Ok(_) => {}
            // it has changed or was deleted: the next reconciliation decides again
            Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => {}
            Err(error) => {
                let cause = apply::explain(&error);
                failure.get_or_insert(format!("applying spec.storage.metadata to {name}: {cause}"));
            }
        }
    }
    failure
}

/// Gives the cluster's labels to the claims of running pods that a person has created, for example
/// from snapshots. The operator finds claims only by these labels.
pub(super) async fn adopt(
    context: &Context,
    names: &Names,
    seen: &Seen,
) -> Result<(), ClusterError> {
    let running = seen.pods.iter().filter(|pod| pod.ready && !pod.terminating);
    let ordinals = running.filter_map(|pod| names.ordinal(&pod.name));
    let patch = Patch::Merge(json!({"metadata": {"labels": names.labels()}}));

    for ordinal in ordinals.filter(|at| seen.claims.iter().all(|claim| claim.ordinal != *at)) {
        match api(context, names)
            .patch(&names.claim(ordinal), &PatchParams::default(), &patch)
            .await
        {
            Err(kube::Error::Api(refusal)) => {
                tracing::info!(%refusal, "cannot label a volume claim")
            }
            patched => drop(patched.map_err(kube("labelling a volume claim"))?),
        }
    }
    Ok(())
}

/// Carries out the steps that annotate claims. Fails if a claim has changed.
pub(super) async fn mark(
    context: &Context,
    names: &Names,
    steps: &[Step],
) -> Result<(), ClusterError> {
    for step in steps {
        let Step::Annotate { claim, key, value } = step else { continue };
        let patch = Patch::Merge(json!({"metadata": {"resourceVersion": claim.resource_version,
            "annotations": {*key: value}}}));
        let name = names.claim(claim.ordinal);
        match api(context, names).patch(&name, &PatchParams::default(), &patch).await {
            Ok(_) => {}
            // A webhook that refuses changes of claims must not block the other steps.
            Err(error) if *key == STORAGE_ANNOTATION => {
                tracing::info!(%error, claim = %name, "cannot record the template of the volumes");
            }
            Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => {
                return Err(ClusterError::Outdated(e.message));
            }
            Err(error) => return Err(kube("annotating a volume claim")(error)),
        }
    }
    Ok(())
}

/// Carries out the steps that delete claims, and the pods that keep them in use.
pub(super) async fn delete(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    steps: &[Step],
) -> Result<(), ClusterError> {
    for step in steps {
        match step {
            Step::Delete(claim) => {
                let why = "its broker has left the cluster";
                delete_claim(context, cluster, names, claim, Reason::VolumeDeleted, why).await?;
            }
            Step::Release(pod) => replace(context, cluster, pod).await?,
            Step::Discard(claim) => {
                let why = "the node of its volume no longer exists";
                delete_claim(context, cluster, names, claim, Reason::VolumeDeleted, why).await?;
            }
            Step::Annotate { .. } => {}
        }
    }
    Ok(())
}

/// Carries out the deletions that a change of `spec.storage` needs.
pub(super) async fn renew_template(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    seen: &Seen,
    step: &SetStep,
) -> Result<(), ClusterError> {
    if let SetStep::Wait(claims) = step {
        for claim in claims {
            let why = "it has no volume, and spec.storage has changed";
            delete_claim(context, cluster, names, claim, Reason::StorageChanged, why).await?;
        }
    }
    let (SetStep::Delete, Some(set)) = (step, &seen.set) else { return Ok(()) };
    let exactly =
        Preconditions { uid: set.uid.clone(), resource_version: set.resource_version.clone() };
    let parameters = DeleteParams::orphan().preconditions(exactly);
    let sets: Api<StatefulSet> = Api::namespaced(context.client.clone(), &names.namespace);
    match sets.delete(&names.stateful_set(), &parameters).await {
        Ok(_) => {
            let note = "the StatefulSet is replaced for spec.storage; its pods continue".to_owned();
            context.event(&cluster.object_ref(&()), Reason::StorageChanged, "Replace", note).await;
            Ok(())
        }
        Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => Ok(()), // decided again
        Err(error) => Err(kube("replacing the StatefulSet")(error)),
    }
}

/// Deletes a claim unless it has changed since it was read, as it does when it is bound.
async fn delete_claim(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
    claim: &ClaimSeen,
    reason: Reason,
    why: &str,
) -> Result<(), ClusterError> {
    let exactly = Preconditions {
        uid: Some(claim.uid.clone()),
        resource_version: Some(claim.resource_version.clone()),
    };
    let parameters = DeleteParams { preconditions: Some(exactly), ..Default::default() };
    let name = names.claim(claim.ordinal);
    match api(context, names).delete(&name, &parameters).await {
        Ok(_) => {
            let note = format!("{name} is deleted, because {why}");
            context.event(&cluster.object_ref(&()), reason, "DeleteClaim", note).await;
            Ok(())
        }
        // it has changed or was deleted: the next reconciliation decides again
        Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => Ok(()),
        Err(error) => Err(kube("deleting a volume claim")(error)),
    }
}

/// Deletes a pod if it is unchanged, so that Kubernetes creates it again from the newest template.
pub(super) async fn replace(
    context: &Context,
    cluster: &StreamCluster,
    pod: &PodSeen,
) -> Result<(), ClusterError> {
    let pods: Api<Pod> =
        Api::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    let exactly = Preconditions {
        uid: Some(pod.uid.clone()),
        resource_version: Some(pod.resource_version.clone()),
    };
    let parameters = DeleteParams { preconditions: Some(exactly), ..Default::default() };
    match pods.delete(&pod.name, &parameters).await {
        Ok(_) => {
            let note = format!("{} is replaced", pod.name);
            context.event(&cluster.object_ref(&()), Reason::BrokerReplaced, "Roll", note).await;
            Ok(())
        }
        // it has changed or was deleted: the next reconciliation decides again
        Err(kube::Error::Api(e)) if e.code == 404 || e.code == 409 => Ok(()),
        Err(error) => Err(kube("deleting a pod")(error)),
    }
}
