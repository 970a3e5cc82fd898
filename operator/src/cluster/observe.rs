//! Reads the state of a cluster from the API server and the brokers. It changes nothing.

use super::names::{ADMIN_PORT, Names};
use super::seen::{self, ClaimSeen, EventSeen, PodSeen, Seen};
use super::{ClusterError, balance, build, cause, exemption, kube, lost, outage, queue};
use crate::brokers::{BrokerError, ClusterSnapshot};
use crate::context::Context;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service,
};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use std::sync::Arc;
use weir_crds::StreamCluster;

/// Limit of the unready brokers that are asked in turn. One with an empty disk knows no cluster.
const UNREADY_ASKED_MAX: usize = 3;

/// Reads everything that the plan needs from the API server and the brokers.
pub(super) async fn observe(
    context: &Context,
    cluster: &StreamCluster,
    names: &Names,
) -> Result<Seen, ClusterError> {
    let client = &context.client;
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), &names.namespace);
    let set = sets.get_opt(&names.stateful_set()).await.map_err(kube("reading the StatefulSet"))?;
    // before the pods, so that they show the eviction of a pod that is no longer exempt
    let budget = exemption::read_budget(context, names).await?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), &names.namespace);
    let own = ListParams::default().labels(&names.selector_text());
    let list = pods.list(&own).await.map_err(kube("listing pods"))?;
    // after the pods, so that no pod is seen that is newer than the claim of its name
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &names.namespace);
    let claims = claims.list(&own).await.map_err(kube("listing volume claims"))?;
    let services: Api<Service> = Api::namespaced(client.clone(), &names.namespace);
    let services = services.list(&own).await.map_err(kube("listing Services"))?.items;
    let revision = set.as_ref().and_then(|s| s.status.as_ref()?.update_revision.clone());
    let label = cluster.spec.placement.zone_label.as_deref().unwrap_or(build::ZONE_LABEL);
    let zones = list.items.iter().map(|pod| zone(context, pod, label));
    let zones = futures::future::try_join_all(zones).await?;
    let mut seen_pods = Vec::new();
    for (pod, zone) in list.items.iter().zip(zones) {
        seen_pods.push(PodSeen::new(pod, revision.as_deref(), zone));
    }
    let ordinal = |p: &PodSeen| names.ordinal(&p.name);
    seen_pods.retain(|p| ordinal(p).is_some());
    seen_pods.sort_by_key(|p| ordinal(p));
    let address = names.admin_address(&context.settings.domain);
    // decisions about pods need a current snapshot
    context.brokers.forget(&address);
    // a pod without an address has no DNS name yet, and resolvers would cache that
    let started = list.iter().filter(|pod| pod.status.as_ref().is_some_and(|s| s.pod_ip.is_some()));
    let with_address = |name: String| {
        let host = names.broker_host(&name, &context.settings.domain);
        (name, format!("{host}:{ADMIN_PORT}"))
    };
    let started = Vec::from_iter(started.map(|pod| with_address(pod.name_any())));
    let may_respond = !seen_pods.is_empty() || set.is_some() && !cluster.spec.is_hibernated();
    let reports = context.brokers.reports(&address, started.clone());
    let (found, reports) = if seen_pods.iter().any(|pod| pod.ready && !pod.terminating) {
        context.brokers.bypass_service(&address, None);
        let (found, reports) = tokio::join!(context.brokers.snapshot(&address), reports);
        (Some(found), reports)
    } else if may_respond {
        let reports = reports.await;
        let responding =
            Vec::from_iter(started.iter().filter_map(|(name, address)| {
                reports.contains_key(name).then_some(address.as_str())
            }));
        (Some(ask_unready(context, &address, &responding).await), reports)
    } else {
        (None, reports.await)
    };
    let (snapshot, rolled_back, unreachable) = describe(found);
    let balance = balance::read(&context.brokers, &address, snapshot.as_deref()).await;
    let spec = set.as_ref().and_then(|s| s.spec.as_ref());
    let mut claims = Vec::from_iter(claims.iter().filter_map(|c| ClaimSeen::new(c, names)));
    claims.sort_by_key(|claim| claim.ordinal);
    for claim in &mut claims {
        let name = names.broker(claim.ordinal);
        let is_unscheduled = seen_pods.iter().any(|p| p.name == name && p.node.is_none());
        if let Some(volume) = claim.volume.as_ref().filter(|_| is_unscheduled) {
            claim.lost_node = match lost_node(context, volume).await {
                Err(kube::Error::Api(e)) if e.code == 403 => None,
                other => other.map_err(kube("looking for the node of a volume"))?,
            };
        }
    }
    context.wait_for_clusters().await;
    let clusters = context.clusters.get().map(|cache| cache.state()).unwrap_or_default();
    let image = build::image(cluster, &context.settings);
    let mut seen = Seen {
        set: set.as_ref().map(|set| set.metadata.clone()),
        set_owns_claims: set.as_ref().is_some_and(seen::owns_claims),
        pods_wanted: spec.and_then(|s| s.replicas),
        template_observed: set.as_ref().is_some_and(seen::is_observed),
        image_applied: set.as_ref().and_then(seen::image) == Some(image),
        template_storage: set.as_ref().map(seen::storage),
        replaced_cluster: seen::replaced_cluster(set.as_ref(), &list.items),
        pods: seen_pods,
        claims,
        events: Default::default(),
        ahead: queue::ahead(cluster, &clusters, &queue::operator(&context.settings)),
        snapshot,
        balance,
        reports,
        services,
        rolled_back,
        unreachable,
        cordoned: Default::default(),
        exempt: exemption::exempt_pod(budget.as_ref(), names),
        budget: budget.map(|budget| budget.metadata),
    };
    if outage::is_large(&seen) && seen.pods.iter().any(|pod| !pod.ready || pod.terminating) {
        seen.cordoned = exemption::cordoned_nodes(context).await;
    }
    for uid in cause::suspects(names, &seen) {
        let event = last_event(context, names, &uid).await;
        seen.events.extend(event.map(|event| (uid, event)));
    }
    Ok(seen)
}

type Answer = Result<Arc<ClusterSnapshot>, BrokerError>;

/// Asks brokers by their own addresses. The Admin service leads only to ready pods, and these may
/// need the operator in order to become ready.
async fn ask_unready(context: &Context, cluster: &str, responding: &[&str]) -> Answer {
    let mut asked = 0;
    loop {
        context.brokers.bypass_service(cluster, responding.get(asked).copied());
        asked += 1;

        let is_last = asked >= responding.len().min(UNREADY_ASKED_MAX);
        match context.brokers.snapshot(cluster).await {
            Err(BrokerError::Unreachable { .. }) if !is_last => {}
            answer => return answer,
        }
    }
}

/// Returns the state of the brokers, those whose volumes were rolled back, and why none responds.
/// There is no answer while no broker exists.
fn describe(answer: Option<Answer>) -> (Option<Arc<ClusterSnapshot>>, Vec<String>, String) {
    match &answer {
        None => (None, Vec::new(), "the brokers are being created".to_owned()),
        Some(Ok(snapshot)) => {
            (Some(snapshot.clone()), weir_proto::rolled_back(&snapshot.metadata), String::new())
        }
        Some(Err(error @ BrokerError::RolledBack { brokers })) => {
            (None, brokers.clone(), error.to_string())
        }
        Some(Err(error)) => (None, Vec::new(), error.to_string()),
    }
}

/// Returns the failure domain of a pod's node. It is read every time, since a volume that is
/// replicated over zones lets its pod move. An operator that is limited to namespaces may lack the
/// right to read nodes.
async fn zone(context: &Context, pod: &Pod, label: &str) -> Result<Option<String>, ClusterError> {
    let Some(node) = pod.spec.as_ref().and_then(|s| s.node_name.as_ref()) else { return Ok(None) };
    let nodes: Api<Node> = Api::all(context.client.clone());
    match nodes.get_metadata_opt(node).await {
        Ok(node) => Ok(node.and_then(|n| n.labels().get(label).cloned())),
        Err(kube::Error::Api(e)) if e.code == 403 => Ok(None),
        Err(error) => Err(kube("reading a node")(error)),
    }
}

/// Returns the node to which a volume is bound, if no node has that label or that name.
async fn lost_node(context: &Context, volume: &str) -> kube::Result<Option<String>> {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let volume = volumes.get_opt(volume).await?;
    let Some((label, node)) = volume.as_ref().and_then(lost::node_of) else { return Ok(None) };
    let nodes: Api<Node> = Api::all(context.client.clone());
    let labelled = ListParams::default().labels(&format!("{label}={node}"));
    let exists = !nodes.list_metadata(&labelled).await?.items.is_empty()
        || nodes.get_metadata_opt(&node).await?.is_some();
    Ok((!exists).then_some(node))
}

/// Returns the last event of an object. Events only explain, so a failure is only logged.
async fn last_event(context: &Context, names: &Names, uid: &str) -> Option<EventSeen> {
    let events: Api<Event> = Api::namespaced(context.client.clone(), &names.namespace);
    let about = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    let found = events.list(&about).await;
    EventSeen::last(
        &found.inspect_err(|error| tracing::info!(%error, "cannot list events")).ok()?.items,
    )
}
