//! Carries out the deletions that [`crate::deferred`] has recorded.

use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::cluster::names::Names;
use crate::context::Context;
use crate::declared::{Declared, Lookup};
use crate::deferred::{Deletion, recorded};
use crate::reason::Reason;
use kube::api::{Patch, PatchParams};
use kube::{Api, Resource as _};
use serde_json::{Map, Value, json};
use std::cmp::Reverse;
use weir_crds::{Exchange, QueuePolicy, StreamCluster, Subscription, Topic};
use weir_proto::policy::rank;
use weir_proto::{levels, v1};

/// Deletions in one reconciliation, which has a time limit.
const BATCH_MAX: usize = 50;

/// Carries out recorded deletions. Returns true if there were any.
pub(crate) async fn carry_out(
    context: &Context,
    cluster: &StreamCluster,
    snapshot: &ClusterSnapshot,
) -> anyhow::Result<bool> {
    let names = Names::of(cluster);
    let api = Api::namespaced(context.client.clone(), &names.namespace);
    let mut pending = Vec::from_iter(recorded(&api, &names).await?);
    if pending.len() > 1 && snapshot.metadata.feature_level >= levels::SAFEGUARDS {
        let address = names.admin_address(&context.settings.domain);
        sort(&mut pending, &context.brokers.queue_policies(&address).await?);
    }

    let mut done = Map::new();
    for (uid, text) in pending.into_iter().take(BATCH_MAX) {
        if let Ok(deletion) = serde_json::from_str::<Deletion>(&text) {
            match &*deletion.kind {
                "Topic" => delete::<Topic>(context, cluster, snapshot, &uid, deletion).await?,
                "Exchange" => {
                    delete::<Exchange>(context, cluster, snapshot, &uid, deletion).await?
                }
                "QueuePolicy" => {
                    delete::<QueuePolicy>(context, cluster, snapshot, &uid, deletion).await?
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

/// Puts policies first, from the lowest priority up. No deleted policy then takes over the queues of
/// another, or outlives its dead-letter exchange.
fn sort(deletions: &mut [(String, String)], policies: &[v1::QueuePolicy]) {
    deletions.sort_by_cached_key(|(uid, _)| {
        let policy = policies.iter().find(|policy| policy.owner_uid == *uid);
        Reverse(policy.and_then(|policy| Some(rank(&policy.name, policy.spec.as_ref()?))))
    });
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
    let note = format!("{kind} {name} was deleted while the cluster was hibernated or demoted");
    let request = v1::DeleteRequest { name, owner_uid: uid.to_owned(), release };
    brokers.call_at(&address, &address, |to| K::delete(to, request)).await?;
    brokers.forget(&address);
    context.event(&cluster.object_ref(&()), Reason::Withdrawn, "Delete", note).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_are_deleted_first_and_from_the_lowest_priority_up() {
        let policies = [("high", 9), ("low", 0)].map(|(uid, priority)| v1::QueuePolicy {
            owner_uid: uid.into(),
            spec: Some(v1::QueuePolicySpec { priority, ..Default::default() }),
            ..Default::default()
        });
        let mut deletions = ["exchange", "high", "low"].map(|uid| (uid.into(), String::new()));

        sort(&mut deletions, &policies);
        assert_eq!(deletions.map(|(uid, _)| uid), ["low", "high", "exchange"]);
    }
}
