//! Lets the `deletionPolicy` at the time of a deletion decide. A cluster with `Delete` has a finalizer,
//! which makes it the owner of its data at the last moment.

use super::retention::{self, Fate};
use crate::apply::set_finalizers;
use kube::{Api, Client, ResourceExt as _};
use weir_crds::{DeletionPolicy, StreamCluster};

const FINALIZER: &str = "weir.dev/deletion-policy";

/// Adds or removes the finalizer. Returns false if that must be tried again.
pub(super) async fn update(client: &Client, cluster: &StreamCluster) -> kube::Result<bool> {
    let is_deleted = cluster.metadata.deletion_timestamp.is_some();
    let is_wanted = cluster.spec.deletion_policy == DeletionPolicy::Delete && !is_deleted;

    match (is_wanted, has_finalizer(cluster)) {
        (false, true) => release(client, cluster, is_deleted).await,
        (true, false) => {
            let all = cluster.finalizers().iter().map(String::as_str).chain([FINALIZER]);
            set_finalizers(&api(client, cluster), cluster, all).await.map(|()| true)
        }
        _ => Ok(true),
    }
}

/// Carries out the policy if the cluster `is_deleted`, or is about to be, and otherwise keeps its data.
/// Then it removes the finalizer. Returns false if an object has changed meanwhile.
pub(crate) async fn release(
    client: &Client,
    cluster: &StreamCluster,
    is_deleted: bool,
) -> kube::Result<bool> {
    let fate = match cluster.spec.deletion_policy {
        DeletionPolicy::Delete if is_deleted => Fate::DeletedWithCluster,
        _ => Fate::Kept,
    };
    match retention::apply(client, cluster, fate).await {
        Ok(true) => {}
        // The deletion of a namespace takes the operator's Role there, and must not wait for ever.
        Err(kube::Error::Api(refusal)) if refusal.code == 403 => {
            tracing::warn!(cause = refusal.message, "the volumes keep the owners that they have");
        }
        unfinished => return unfinished,
    }

    if has_finalizer(cluster) {
        let rest =
            cluster.finalizers().iter().map(String::as_str).filter(|name| *name != FINALIZER);
        set_finalizers(&api(client, cluster), cluster, rest).await?;
    }
    Ok(true)
}

fn has_finalizer(cluster: &StreamCluster) -> bool {
    cluster.finalizers().iter().any(|name| name == FINALIZER)
}

fn api(client: &Client, cluster: &StreamCluster) -> Api<StreamCluster> {
    Api::namespaced(client.clone(), &cluster.namespace().unwrap_or_default())
}
