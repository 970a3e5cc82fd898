//! Lets the `deletionPolicy` at the time of a deletion decide. Owners follow a change only with the
//! next reconciliation, so a cluster that may own its data has a finalizer.

use super::names::Names;
use super::retention;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::json;
use weir_crds::{DeletionPolicy, StreamCluster};

const FINALIZER: &str = "weir.dev/deletion-policy";

/// Adds or removes the finalizer. Returns false if that must be tried again.
pub(super) async fn update(client: &Client, cluster: &StreamCluster) -> kube::Result<bool> {
    let owns_data = cluster.spec.deletion_policy == DeletionPolicy::Delete;
    if !owns_data || cluster.metadata.deletion_timestamp.is_some() {
        return remove(client, cluster).await;
    }

    if !has_finalizer(cluster) {
        let all = cluster.finalizers().iter().map(String::as_str).chain([FINALIZER]);
        set_finalizers(client, cluster, all.collect()).await?;
    }
    Ok(true)
}

/// Removes the finalizer once the cluster owns nothing that it should retain. Returns false if a
/// claim has changed meanwhile.
pub(crate) async fn remove(client: &Client, cluster: &StreamCluster) -> kube::Result<bool> {
    if !has_finalizer(cluster) {
        return Ok(true);
    }

    if cluster.spec.deletion_policy == DeletionPolicy::Retain {
        let names = Names::of(cluster);
        for ca in ["internal", "serving"] {
            disown::<Secret>(client, cluster, &names.authority(ca)).await?;
        }
        disown::<ConfigMap>(client, cluster, &names.deletions()).await?;
        if !retention::correct(client, cluster, &names).await? {
            return Ok(false);
        }
    }

    let rest = cluster.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
    set_finalizers(client, cluster, rest.collect()).await.map(|()| true)
}

fn has_finalizer(cluster: &StreamCluster) -> bool {
    cluster.finalizers().iter().any(|name| name == FINALIZER)
}

/// Fails if the cluster has changed since it was read, and so may have another policy.
async fn set_finalizers(
    client: &Client,
    cluster: &StreamCluster,
    all: Vec<&str>,
) -> kube::Result<()> {
    let clusters: Api<StreamCluster> =
        Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
    let patch =
        json!({"metadata": {"finalizers": all, "resourceVersion": cluster.resource_version()}});
    clusters
        .patch(&cluster.name_any(), &PatchParams::default(), &Patch::Merge(patch))
        .await
        .map(drop)
}

async fn disown<K>(client: &Client, cluster: &StreamCluster, name: &str) -> kube::Result<()>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + DeserializeOwned
        + std::fmt::Debug,
{
    let objects: Api<K> = Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default());
    let Some(object) = objects.get_opt(name).await? else { return Ok(()) };
    let mut owners = object.owner_references().to_vec();
    owners.retain(|owner| Some(&owner.uid) != cluster.metadata.uid.as_ref());
    if owners.len() == object.owner_references().len() {
        return Ok(());
    }

    let owners = Some(owners).filter(|owners| !owners.is_empty());
    let patch = json!({"metadata": {"ownerReferences": owners, "resourceVersion": object.resource_version()}});
    objects.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop)
}
