//! Deletions of topics, subscriptions and exchanges whose resources were deleted during a
//! hibernation. A ConfigMap beside the StreamCluster keeps them, by the uid of the resource, until
//! the brokers are back. Policies and users need no record, because `orphans` finds them.

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::cluster::names::{CLUSTER_LABEL, Names, metadata};
use crate::context::Context;
use crate::declared::{Declared, Lookup};
use crate::reason::Reason;
use anyhow::ensure;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Resource as _, ResourceExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use weir_crds::{DeletionPolicy, Exchange, StreamCluster, Subscription, Topic};
use weir_proto::v1;

/// Deletions in one reconciliation, which has a time limit.
const BATCH_MAX: usize = 50;

/// What a deleted resource has asked for.
#[derive(Serialize, Deserialize)]
struct Deletion {
    kind: String,
    name: String,
    /// The object stays, without its owner.
    release: bool,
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
    let mut metadata = metadata(cluster, &names, name);
    if cluster.spec.deletion_policy == DeletionPolicy::Retain {
        metadata.owner_references = None; // it lasts as long as the volumes
    }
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
    let found = read(&api, &names).await?.filter(|map| is_ours(map, &names));
    Ok(found.and_then(|map| map.data).is_some_and(|data| data.contains_key(uid)))
}

/// Carries out recorded deletions. Returns true if there were any.
pub(crate) async fn carry_out(
    context: &Context,
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
) -> anyhow::Result<bool> {
    let names = Names::of(cluster);
    let api = Api::namespaced(context.client.clone(), &names.namespace);
    let found = read(&api, &names).await?.filter(|map| is_ours(map, &names));
    let mut done = Map::new();
    for (uid, text) in found.and_then(|map| map.data).into_iter().flatten().take(BATCH_MAX) {
        if let Ok(deletion) = serde_json::from_str::<Deletion>(&text) {
            match &*deletion.kind {
                "Topic" => delete::<Topic>(context, cluster, snapshot, &uid, deletion).await?,
                "Exchange" => {
                    delete::<Exchange>(context, cluster, snapshot, &uid, deletion).await?
                }
                _ => delete::<Subscription>(context, cluster, snapshot, &uid, deletion).await?,
            }
        }
        done.insert(uid, Value::Null);
    }
    if done.is_empty() {
        return Ok(false);
    }
    let patch = Patch::Merge(json!({"data": done}));
    api.patch(&names.deletions(), &PatchParams::default(), &patch).await?;
    Ok(true)
}

/// Deletes an object only if the resource still owns it. The brokers would also delete one without
/// an owner, which a client may have created since.
async fn delete<K: Declared>(
    context: &Context,
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
    uid: &str,
    Deletion { kind, name, release }: Deletion,
) -> Result<(), BrokerError> {
    let brokers = &context.brokers;
    let address = Names::of(cluster).admin_address(&context.settings.domain);
    let found = K::find(Lookup::new(brokers, &address, snapshot, &name)).await?;
    if found.is_none_or(|found| found.owner_uid != uid) {
        return Ok(());
    }
    let note = format!("{kind} {name} was deleted during a hibernation");
    let request = v1::DeleteRequest { name, owner_uid: uid.to_owned(), release };
    brokers.call_at(&address, &address, |to| K::delete(to, request)).await?;
    brokers.forget(&address);
    let action = format!("Delete-{uid}"); // otherwise the events become one series
    context.event(&cluster.object_ref(&()), Reason::Withdrawn, &action, note).await;
    Ok(())
}
