//! Runs the controllers while this replica holds the lease, and serves the operator's metrics and
//! health.

use crate::cluster::build::watch_label;
use crate::cluster::names::CLUSTER_LABEL;
use crate::conditions::own;
use crate::context::Context;
use crate::declared::{Declared, DeclaredStatus as _};
use crate::health::{ClusterState, Health, Lister, ResourceState, Resources};
use crate::waiting::Begun;
use crate::watched::Namespaced;
use crate::{cluster, declared, upkeep};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, Stream, StreamExt as _};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::api::PartialObjectMeta;
use kube::runtime::controller::{Action, Config};
use kube::runtime::reflector::{ObjectRef, Store};
use kube::runtime::{applier, watcher};
use kube::{Resource, ResourceExt as _};
use std::collections::HashMap;
use std::convert::Infallible;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::Instrument as _;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_crds::{Exchange, QueuePolicy, StreamCluster, Subscription, Topic};

/// Concurrent reconciliations of one kind. The limit bounds the memory if thousands of resources
/// change at the same time.
const RECONCILES_MAX: u16 = 16;
/// Delay that combines several changes of a StreamCluster or its objects into one reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// Delay before a failed reconciliation is retried.
const RETRY_AFTER: Duration = Duration::from_secs(2);

fn retry_policy<K: Resource<DynamicType = ()>, E: Debug + std::fmt::Display>(
    object: Arc<K>,
    error: &E,
    _: Arc<Context>,
) -> Action {
    let kind = K::kind(&());
    let name = object.name_any();
    tracing::info!(%kind, name, %error, "reconcile failed; retrying");
    Action::requeue(RETRY_AFTER)
}

/// Runs and measures the reconciliations of one kind.
struct Measured<K: Resource<DynamicType = ()> + 'static> {
    kind: &'static str,
    health: Arc<Health>,
    store: Store<K>,
    begun: Begun,
}

impl<K: Resource<DynamicType = ()> + Clone + Send + Sync + 'static> Measured<K> {
    fn new(kind: &'static str, health: &Arc<Health>, store: Store<K>) -> Arc<Self> {
        Arc::new(Self { kind, health: health.clone(), store, begun: Begun::default() })
    }

    async fn run<T, E, R: Future<Output = Result<T, E>>>(
        self: Arc<Self>,
        reconcile: fn(Arc<K>, Arc<Context>) -> R,
        object: Arc<K>,
        context: Arc<Context>,
    ) -> Result<T, E> {
        self.begun.begin(&*object, &self.store);
        let running = self.health.reconcile(self.kind);
        let result = reconcile(object, context).await;
        running.end(result.is_ok());
        result
    }

    /// Returns a function that lists the resources for the metrics.
    fn lister(self: &Arc<Self>, conditions: fn(&K) -> &[Condition]) -> (&'static str, Lister) {
        let state = move |object: Arc<K>| ResourceState {
            namespace: object.namespace().unwrap_or_default(),
            name: object.name_any(),
            conditions: own(conditions(&object)),
        };

        let measured = self.clone();
        let list = move || {
            let Self { store, begun, .. } = &*measured;
            let all = store.state().into_iter().map(state).collect();
            Resources { all, waiting: begun.waiting(store) }
        };
        (self.kind, Box::new(list))
    }
}

/// The resources that must be reconciled because of some changes.
type Trigger<K> = BoxStream<'static, ObjectRef<K>>;

/// Runs a controller, and logs its errors. kube's `Controller` watches only one namespace or all.
async fn drive<K, E, R>(
    measured: Arc<Measured<K>>,
    reconcile: fn(Arc<K>, Arc<Context>) -> R,
    context: Arc<Context>,
    triggers: Vec<Trigger<K>>,
    config: Config,
) where
    K: Namespaced,
    E: std::error::Error + Send + 'static,
    R: Future<Output = Result<Action, E>> + Send + 'static,
{
    let kind = measured.kind;
    let store = measured.store.clone();
    let spawn = move |object: Arc<K>, context: Arc<Context>| {
        // dropping the handle cancels the task
        let (task, handle) = measured.clone().run(reconcile, object, context).remote_handle();
        tokio::spawn(task.in_current_span());
        handle
    };
    let queue = stream::select_all(triggers).map(Ok::<_, Infallible>);
    let config = config.concurrency(RECONCILES_MAX);
    let results = applier(spawn, retry_policy::<K, E>, context, store, queue, config);
    let mut results = std::pin::pin!(results);
    while let Some(result) = results.next().await {
        if let Err(error) = result {
            tracing::debug!(kind, %error, "controller error");
        }
    }
}

/// Returns the StreamClusters whose objects of a kind change.
fn owners_of<K: Namespaced>(context: &Context, ours: &watcher::Config) -> Trigger<StreamCluster> {
    let owners = |child: PartialObjectMeta<K>| {
        let namespace = child.metadata.namespace.as_deref();
        let owners = child.owner_references().iter();
        let clusters = owners.filter_map(|owner| ObjectRef::from_owner_ref(namespace, owner, ()));
        stream::iter(clusters.collect::<Vec<ObjectRef<StreamCluster>>>())
    };
    context.namespaces.touched(&context.client, ours).flat_map(owners).boxed()
}

/// Returns all resources of a store after each of these changes.
fn all_on<K: Namespaced>(
    store: &Store<K>,
    changes: impl Stream<Item = ()> + Send + 'static,
) -> Trigger<K> {
    let store = store.clone();
    let all =
        move |()| stream::iter(store.state()).map(|object: Arc<K>| ObjectRef::from_obj(&*object));
    changes.flat_map(all).boxed()
}

/// Returns the resources of a store that use a StreamCluster.
fn affected_by<K: Declared>(store: &Store<K>, cluster: &StreamCluster) -> Vec<ObjectRef<K>> {
    let home = cluster.namespace();
    let name = cluster.name_any();
    let mut out = Vec::new();
    for object in store.state() {
        let wanted = object.cluster_ref();
        let wants = wanted.map_or("default", |r| r.name.as_str()) == name
            && wanted.and_then(|r| r.namespace.clone()).or(object.namespace()) == home;
        if wants {
            out.push(ObjectRef::from_obj(&*object));
        }
    }
    out
}

/// Runs the controllers of all kinds while the future is polled.
pub async fn controllers(context: Arc<Context>, health: Arc<Health>) {
    let client = &context.client;
    let ours = watcher::Config::default().labels(&watch_label());
    let (cluster_store, changed) = context.namespaces.cached::<StreamCluster>(client);
    let measured_clusters = Measured::new("StreamCluster", &health, cluster_store.clone());
    let _ = context.clusters.set(cluster_store.clone());
    let by_label = |pod: PartialObjectMeta<Pod>| {
        let named = pod.labels().get(CLUSTER_LABEL).zip(pod.namespace());
        stream::iter(named.map(|(name, namespace)| ObjectRef::new(name).within(&namespace)))
    };
    let triggers = vec![
        changed,
        owners_of::<StatefulSet>(&context, &ours),
        owners_of::<Service>(&context, &ours),
        owners_of::<ConfigMap>(&context, &ours),
        owners_of::<ServiceAccount>(&context, &ours),
        owners_of::<PodDisruptionBudget>(&context, &ours),
        owners_of::<NetworkPolicy>(&context, &ours),
        context.namespaces.touched(client, &ours).flat_map(by_label).boxed(),
    ];
    let config = Config::default().debounce(DEBOUNCE);
    let clusters =
        drive(measured_clusters.clone(), cluster::reconcile, context.clone(), triggers, config);
    let (measured_topics, topics) = run_declared::<Topic>("Topic", &context, &health);
    let (measured_subscriptions, subscriptions) =
        run_declared::<Subscription>("Subscription", &context, &health);
    let (measured_exchanges, exchanges) = run_declared::<Exchange>("Exchange", &context, &health);
    let (measured_queue_policies, queue_policies) =
        run_declared::<QueuePolicy>("QueuePolicy", &context, &health);
    let (measured_policies, policies) =
        run_declared::<AccessPolicy>("AccessPolicy", &context, &health);
    let (measured_users, users) = run_declared::<StreamUser>("StreamUser", &context, &health);
    let _leading = health.lead(vec![
        measured_clusters.lister(|x| x.status.as_ref().map_or(&[], |s| &s.conditions)),
        measured_topics.lister(conditions),
        measured_subscriptions.lister(conditions),
        measured_exchanges.lister(conditions),
        measured_queue_policies.lister(conditions),
        measured_policies.lister(conditions),
        measured_users.lister(conditions),
    ]);
    let all = cluster_store.clone();
    let state = |c: Arc<StreamCluster>| ClusterState {
        namespace: c.namespace().unwrap_or_default(),
        name: c.name_any(),
        is_hibernated: cluster::hibernation::is_in_force(&c),
        findings: c.status.as_ref().map(|status| status.findings.clone()).unwrap_or_default(),
    };
    health.report_clusters(Box::new(move || all.state().into_iter().map(state).collect()));
    // Not the Exchanges and QueuePolicies: an upgrade may have left out their definitions, or the
    // right to read them. Their watches are repeated until they succeed.
    let seen_all = async {
        let all = tokio::try_join!(
            cluster_store.wait_until_ready(),
            measured_topics.store.wait_until_ready(),
            measured_subscriptions.store.wait_until_ready(),
            measured_policies.store.wait_until_ready(),
            measured_users.store.wait_until_ready(),
        );
        if all.is_ok() {
            health.has_seen_all();
        }
    };
    let secrets = context.secrets.watch(&context.client);
    let caches = crate::retained::Caches {
        topics: measured_topics.store.clone(),
        subscriptions: measured_subscriptions.store.clone(),
        exchanges: measured_exchanges.store.clone(),
        queue_policies: measured_queue_policies.store.clone(),
    };
    let upkeep = upkeep::run(
        &context,
        measured_policies.store.clone(),
        measured_users.store.clone(),
        caches,
    );
    tokio::join!(
        seen_all,
        clusters,
        topics,
        subscriptions,
        exchanges,
        queue_policies,
        policies,
        users,
        secrets,
        upkeep
    );
}

fn conditions<K: Declared>(object: &K) -> &[Condition] {
    object.status().map_or(&[], |status| status.observed().1)
}

/// Creates the controller of a declared kind. It runs while the future is polled.
fn run_declared<K: Declared>(
    kind: &'static str,
    context: &Arc<Context>,
    health: &Arc<Health>,
) -> (Arc<Measured<K>>, impl Future<Output = ()> + use<K>) {
    let (store, changed) = context.namespaces.cached::<K>(&context.client);
    let measured = Measured::new(kind, health, store.clone());
    let mut triggers = vec![changed];
    if K::READS_SECRETS {
        triggers.push(all_on(&store, context.secrets.changes()));
    }
    if K::NEEDS_GRANTS {
        triggers.push(all_on(&store, context.brokers.grant_changes()));
    }
    // Policies and users are many, and do not depend on the frequent changes of a cluster's status.
    let mut last = HashMap::new();
    let affected = move |cluster: StreamCluster| {
        let now = cluster.status.as_ref().map(|status| {
            let role = status.archive.as_ref().and_then(|archive| archive.role.clone());
            (status.observed_generation, status.cluster_id.clone(), role)
        });
        let is_same =
            K::GIVES_ACCESS && last.insert(ObjectRef::from_obj(&cluster), now.clone()) == Some(now);
        stream::iter(if is_same { Vec::new() } else { affected_by(&store, &cluster) })
    };
    let clusters = context.namespaces.touched(&context.client, &watcher::Config::default());
    triggers.push(clusters.flat_map(affected).boxed());
    let reconcile = declared::reconcile::<K>;
    let config = Config::default();
    (measured.clone(), drive(measured, reconcile, context.clone(), triggers, config))
}

/// A connection to the metrics port is closed after this time, even without a response.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Concurrent connections to the metrics port; others wait.
const CONNECTIONS_MAX: usize = 64;
/// Pause after an error of accept, such as too many open files.
const PAUSE: Duration = Duration::from_millis(200);

/// Serves `/metrics`, `/livez` and `/readyz`, one request for each connection, within `timeout`.
pub async fn health(listener: TcpListener, health: Arc<Health>, timeout: Duration) {
    let for_ready = health.clone();
    let ready = async move || match for_ready.why_not_ready(Instant::now()) {
        None if for_ready.leads() => (StatusCode::OK, "ready\n".to_owned()),
        None => (StatusCode::OK, "ready; waiting for the lease\n".to_owned()),
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {why}\n")),
    };
    let routes = Router::new()
        .route("/metrics", get(async move || health.metrics()))
        .route("/livez", get(async || "alive\n"))
        .route("/readyz", get(ready));
    let mut http = Builder::new(TokioExecutor::new()).http1_only();
    http.http1().keep_alive(false);
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = permits.clone().acquire_owned().await.expect("never closed");
        let http = http.clone();
        let routes = routes.clone();
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(async move {
                let served =
                    http.serve_connection(TokioIo::new(stream), TowerToHyperService::new(routes));
                let _ = tokio::time::timeout(timeout, served).await; // clients retry
                drop(permit);
            })),
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections to the metrics port");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    async fn request(at: std::net::SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(at).await.unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut text = String::new();
        let _ = stream.read_to_string(&mut text).await;
        text
    }

    #[tokio::test]
    async fn requests_that_do_not_end_are_closed_and_others_are_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let server =
            tokio::spawn(super::health(listener, Arc::default(), Duration::from_millis(500)));
        let trickle = async |_| {
            let (mut read, mut write) = TcpStream::connect(at).await.unwrap().into_split();
            let writing = async {
                while write.write_all(b"G").await.is_ok() {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                std::future::pending::<()>().await;
            };
            let reading = async { while let Ok(1..) = read.read(&mut [0; 64]).await {} };
            tokio::select! { () = writing => {}, () = reading => {} }
        };
        let all = futures::future::join_all((0..CONNECTIONS_MAX + 5).map(trickle));
        assert!(
            tokio::time::timeout(Duration::from_secs(60), all).await.is_ok(),
            "a slow request is not closed"
        );
        assert!(request(at, "/livez").await.ends_with("alive\n"));
        assert!(request(at, "/readyz").await.contains(" 503 "));
        server.abort();
    }
}
