//! Deletions of topics, subscriptions and exchanges whose resources were deleted while their
//! cluster was hibernated or no primary. A ConfigMap beside the StreamCluster keeps them, by the uid
//! of the resource, until the brokers accept them. Policies and users need no record, because
//! `orphans` finds them.

use crate::cluster::names::{CLUSTER_LABEL, Names, data_metadata};
use crate::context::Context;
use anyhow::ensure;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use weir_crds::StreamCluster;
use weir_proto::v1;

/// What a deleted resource has asked for.
#[derive(Serialize, Deserialize)]
pub(crate) struct Deletion {
    pub(crate) kind: String,
    pub(crate) name: String,
    /// The object stays, without its owner.
    pub(crate) release: bool,
}

async fn read(api: &Api<ConfigMap>, names: &Names) -> kube::Result<Option<ConfigMap>> {
    api.get_opt(&names.deletions()).await
}

fn is_ours(map: &ConfigMap, names: &Names) -> bool {
    map.labels().get(CLUSTER_LABEL) == Some(&names.name)
}

/// Records a deletion. The resource may disappear afterwards.
pub(crate) async fn record(
    context: &Context,
    cluster: &StreamCluster,
    kind: &str,
    request: v1::DeleteRequest,
) -> anyhow::Result<()> {
    let names = Names::of(cluster);
    let api = Api::namespaced(context.client.clone(), &names.namespace);
    let v1::DeleteRequest { name, owner_uid, release } = request;
    let deletion = json!(Deletion { kind: kind.to_owned(), name, release }).to_string();
    let name = names.deletions();
    if let Some(found) = read(&api, &names).await? {
        ensure!(is_ours(&found, &names), "ConfigMap {name} does not belong to the cluster");
        let patch = Patch::Merge(json!({"data": {owner_uid: deletion}}));
        api.patch(&name, &PatchParams::default(), &patch).await?;
        return Ok(());
    }
    let metadata = data_metadata(cluster, &names, name);
    let data = Some([(owner_uid, deletion)].into());
    api.create(&PostParams::default(), &ConfigMap { metadata, data, ..Default::default() }).await?;
    Ok(())
}

/// Returns true if the deletion of the resource with this uid is not carried out yet.
pub(crate) async fn is_pending(
    context: &Context,
    cluster: &StreamCluster,
    uid: &str,
) -> kube::Result<bool> {
    let names = Names::of(cluster);
    let api = Api::namespaced(context.client.clone(), &names.namespace);
    Ok(recorded(&api, &names).await?.contains_key(uid))
}

/// The recorded deletions as JSON, by the uids of their resources.
pub(crate) async fn recorded(
    api: &Api<ConfigMap>,
    names: &Names,
) -> kube::Result<BTreeMap<String, String>> {
    let found = read(api, names).await?.filter(|map| is_ours(map, names));
    Ok(found.and_then(|map| map.data).unwrap_or_default())
}
