//! Releases the topics, subscriptions, exchanges and queue policies whose resources are gone, so that
//! commands and clients can change them. A resource with `deletionPolicy: Retain` has no finalizer
//! that could do this. Nothing is deleted here.

use crate::brokers::BrokerError;
use crate::cluster::names::Names;
use crate::context::Context;
use crate::declared::{Declared, ReconcileError};
use crate::deferred;
use crate::locate::admin_address;
use crate::reason::Reason;
use kube::runtime::reflector::Store;
use kube::{Api, Resource as _, ResourceExt as _};
use std::collections::{BTreeMap, HashSet};
use weir_crds::{Exchange, QueuePolicy, StreamCluster, Subscription, Topic};
use weir_proto::v1::exchanges_client::ExchangesClient;
use weir_proto::{levels, v1};

/// Limit of the names in an event, whose note may have 1 KiB.
const NAMED_MAX: usize = 3;

/// The resources that the operator has seen. They only save requests, and may be stale.
pub struct Caches {
    /// Topics.
    pub topics: Store<Topic>,
    /// Subscriptions.
    pub subscriptions: Store<Subscription>,
    /// Exchanges.
    pub exchanges: Store<Exchange>,
    /// Queue policies.
    pub queue_policies: Store<QueuePolicy>,
}

impl Default for Caches {
    fn default() -> Self {
        use kube::runtime::reflector::store;
        Self {
            topics: store().0,
            subscriptions: store().0,
            exchanges: store().0,
            queue_policies: store().0,
        }
    }
}

/// Releases the objects of a cluster whose owners are gone.
pub async fn release(
    context: &Context,
    cluster: &StreamCluster,
    caches: &Caches,
) -> Result<(), ReconcileError> {
    let address = admin_address(context, cluster);
    let snapshot = context.brokers.snapshot(&address).await?;
    let metadata = &snapshot.metadata;

    let topics =
        Vec::from_iter(metadata.topics.iter().map(|topic| (&topic.name, &topic.owner_uid)));
    release_of_kind(context, cluster, &caches.topics, topics).await?;
    let subscriptions =
        Vec::from_iter(metadata.subscriptions.iter().map(|found| (&found.name, &found.owner_uid)));
    release_of_kind(context, cluster, &caches.subscriptions, subscriptions).await?;
    if metadata.feature_level >= levels::QUEUES {
        release_exchanges(context, cluster, &caches.exchanges).await?;
    }
    if metadata.feature_level >= levels::SAFEGUARDS {
        release_queue_policies(context, cluster, &caches.queue_policies).await?;
    }
    Ok(())
}

async fn release_exchanges(
    context: &Context,
    cluster: &StreamCluster,
    cache: &Store<Exchange>,
) -> Result<(), ReconcileError> {
    let address = admin_address(context, cluster);
    let mut page_token = String::new();
    loop {
        let request = v1::ListExchangesRequest { page_token };
        let list = |to| async { ExchangesClient::new(to).list_exchanges(request).await };
        let page = context.brokers.call_at(&address, &address, list).await?;
        let exchanges =
            Vec::from_iter(page.exchanges.iter().map(|found| (&found.name, &found.owner_uid)));
        release_of_kind(context, cluster, cache, exchanges).await?;

        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(());
        }
    }
}

async fn release_queue_policies(
    context: &Context,
    cluster: &StreamCluster,
    cache: &Store<QueuePolicy>,
) -> Result<(), ReconcileError> {
    let address = admin_address(context, cluster);
    let stored = context.brokers.queue_policies(&address).await?;
    let policies = Vec::from_iter(stored.iter().map(|found| (&found.name, &found.owner_uid)));
    release_of_kind(context, cluster, cache, policies).await
}

/// `stored` has the names of objects with the uids of their owners.
async fn release_of_kind<K: Declared>(
    context: &Context,
    cluster: &StreamCluster,
    cache: &Store<K>,
    stored: Vec<(&String, &String)>,
) -> Result<(), ReconcileError> {
    let mut ownerless = without_owner(context, cache, stored).await?;
    if ownerless.is_empty() {
        return Ok(());
    }

    // A deletion that was recorded during a hibernation is carried out only for its owner.
    let names = Names::of(cluster);
    let api = Api::namespaced(context.client.clone(), &names.namespace);
    let pending = deferred::recorded(&api, &names).await?;
    ownerless.retain(|(_, uid)| !pending.contains_key(*uid));

    let address = admin_address(context, cluster);
    let mut released = Vec::new();
    for (name, uid) in ownerless {
        let request =
            v1::DeleteRequest { name: name.clone(), owner_uid: uid.clone(), release: true };
        match context.brokers.call_at(&address, &address, |to| K::delete(to, request)).await {
            Ok(_) => released.push(name.as_str()),
            // it was deleted in the meantime, or a new resource owns the name
            Err(BrokerError::Refused { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }

    if !released.is_empty() {
        context.brokers.forget(&address);
        let note = note(&K::kind(&()), &released);
        context.event(&cluster.object_ref(&()), Reason::Retained, "Release", note).await;
    }
    Ok(())
}

/// Returns the objects whose owners the API server does not list.
async fn without_owner<'a, K: Declared>(
    context: &Context,
    cache: &Store<K>,
    stored: Vec<(&'a String, &'a String)>,
) -> kube::Result<Vec<(&'a String, &'a String)>> {
    let cached: HashSet<String> = cache.state().iter().filter_map(|found| found.uid()).collect();
    let mut suspects = BTreeMap::<&str, Vec<_>>::new();
    for (name, uid) in stored {
        let namespace = name.split_once('/').map_or("", |(namespace, _)| namespace);
        // the resources of other namespaces may well exist
        if !uid.is_empty() && !cached.contains(uid) && context.namespaces.contains(namespace) {
            suspects.entry(namespace).or_default().push((name, uid));
        }
    }

    let mut ownerless = Vec::new();
    for (namespace, objects) in suspects {
        let api: Api<K> = Api::namespaced(context.client.clone(), namespace);
        let listed = match api.list_metadata(&Default::default()).await {
            Err(error) if context.namespaces.is_withdrawn(&error) => continue,
            listed => listed?,
        };
        let existing: HashSet<String> = listed.iter().filter_map(|found| found.uid()).collect();
        ownerless.extend(objects.into_iter().filter(|(_, uid)| !existing.contains(*uid)));
    }
    Ok(ownerless)
}

fn note(kind: &str, released: &[&str]) -> String {
    let (named, others) = released.split_at(released.len().min(NAMED_MAX));
    let rest =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    format!("retained without their {kind} resources: {}{rest}", named.join(", "))
}
