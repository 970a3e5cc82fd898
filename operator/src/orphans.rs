//! Deletes policies and users whose resources no longer exist. A finalizer normally does this, but
//! it can be removed by hand, by `weir.dev/force-delete`, or with the operator. Objects without an
//! owner, which an administrator applied through the API, are kept.

use crate::brokers::BrokerError;
use crate::context::Context;
use crate::declared::{Declared, ReconcileError};
use crate::locate::admin_address;
use crate::reason::Reason;
use kube::runtime::reflector::{ObjectRef, Store};
use kube::{Api, Resource as _, ResourceExt as _};
use weir_crds::StreamCluster;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_proto::v1;

/// Deletes the orphans of a cluster. The caches only save requests; they may be stale.
pub async fn delete(
    context: &Context,
    cluster: &StreamCluster,
    policies: &Store<AccessPolicy>,
    users: &Store<StreamUser>,
) -> Result<(), ReconcileError> {
    let address = admin_address(context, cluster);
    let mut page_token = String::new();
    loop {
        let request = v1::ListObjectsRequest { page_token };
        let page = context
            .brokers
            .security(&address, |mut at| async move { at.list_objects(request).await })
            .await?;
        delete_of_kind(context, cluster, policies, page.policies).await?;
        delete_of_kind(context, cluster, users, page.users).await?;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(());
        }
    }
}

async fn delete_of_kind<K: Declared>(
    context: &Context,
    cluster: &StreamCluster,
    cache: &Store<K>,
    stored: Vec<v1::OwnedName>,
) -> Result<(), ReconcileError> {
    let address = admin_address(context, cluster);
    for v1::OwnedName { name, owner_uid } in stored {
        let Some((namespace, short)) = name.split_once('/') else { continue };
        if !context.namespaces.contains(namespace) {
            continue; // its resource may well exist
        }
        let cached = cache.get(&ObjectRef::new(short).within(namespace)).and_then(|o| o.uid());
        if owner_uid.is_empty() || cached.as_ref() == Some(&owner_uid) {
            continue;
        }
        let api: Api<K> = Api::namespaced(context.client.clone(), namespace);
        let found = match api.get_metadata_opt(short).await {
            Err(error) if context.namespaces.is_withdrawn(&error) => continue,
            found => found?,
        };
        if found.and_then(|o| o.uid()).as_ref() == Some(&owner_uid) {
            continue;
        }
        let note = format!("{} {name} no longer exists, and was withdrawn", K::kind(&()));
        let request = v1::DeleteRequest { name, owner_uid, release: false };
        match context.brokers.call_at(&address, &address, |to| K::delete(to, request)).await {
            Ok(_) => {
                context.brokers.on_grants_changed();
                context.event(&cluster.object_ref(&()), Reason::Withdrawn, "Delete", note).await
            }
            // it was deleted in the meantime, or a new resource owns the name
            Err(BrokerError::Refused { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
