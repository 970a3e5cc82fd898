//! Prepares the removal of the operator. Without the operator nothing would carry out its
//! finalizers, so they are removed. All resources and the data of the brokers are kept, and an
//! operator that is installed later continues with them.
//!
//! The Job of a failed uninstallation may run much later, and an uninstallation that the deletion
//! protection refuses would stop halfway. Both are refused before anything changes.

use crate::apply::set_finalizers;
use crate::cluster::finalizer;
use crate::declared::Declared;
use crate::health::Health;
use crate::watched::Namespaces;
use anyhow::{anyhow, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use weir_crds::access::{AccessPolicy, StreamUser};
use weir_crds::{Exchange, QueuePolicy, StreamCluster, Subscription, Topic};

/// How long to wait for the end of the operator's pods, in seconds.
const WAIT_SECONDS: u32 = 90;

/// Interval at which a running operator looks for the Job.
const JOB_CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Annotation with which the chart's deletion protection admits a deletion.
const ALLOW_DELETION: &str = "weir.dev/allow-deletion";

/// What is to be removed, and who asks for it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Request<'a> {
    /// Namespace of the operator.
    pub namespace: &'a str,
    /// Name of its Deployment.
    pub deployment: &'a str,
    /// The Job that runs this request.
    pub job: Option<&'a str>,
    /// The StreamCluster that is deleted with the operator.
    pub deleted_cluster: Option<&'a str>,
    /// The same, if deletions are protected.
    pub protected_cluster: Option<&'a str>,
}

/// The request must not be carried out, and repeating it would not help. Nothing has changed.
#[derive(Debug, thiserror::Error)]
#[error("the operator is kept: {0}")]
pub struct Refusal(String);

/// Scales the operator's Deployment to zero, then removes its finalizers from the watched resources.
/// If that fails, or `stop` ends first, the Deployment gets its replicas back.
pub async fn retire(
    client: Client,
    request: Request<'_>,
    watched: &Namespaces,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), request.namespace);
    let deployment = deployments.get(request.deployment).await?;
    check_is_target(&client, request, &deployment).await?;
    check_protection(&client, request).await?;

    // With the uid, the API server refuses to change a successor of the same name.
    let scale = async |replicas: Option<i32>| {
        let patch = json!({"metadata": {"uid": deployment.uid()}, "spec": {"replicas": replicas}});
        deployments.patch(request.deployment, &PatchParams::default(), &Patch::Merge(patch)).await
    };
    scale(Some(0)).await?;

    let retired = async {
        wait_for_pods(&deployments, request.deployment).await?;
        remove_finalizers(&client, request, watched).await
    };
    let retired = tokio::select! {
        retired = retired => retired,
        () = stop => Err(anyhow!("terminated before all finalizers were removed")),
    };
    if retired.is_err()
        && let Err(error) = scale(deployment.spec.as_ref().and_then(|spec| spec.replicas)).await
    {
        tracing::warn!(%error, "the operator stays scaled to zero");
    }
    retired
}

/// Reports the Job of an uninstallation, and never returns. One that succeeds ends this process first.
pub async fn report_job(jobs: Api<Job>, name: String, health: Arc<Health>) {
    loop {
        if let Ok(Ok(job)) = tokio::time::timeout(JOB_CHECK_INTERVAL, jobs.get_opt(&name)).await {
            health.set_uninstalling(job.is_some());
        }
        tokio::time::sleep(JOB_CHECK_INTERVAL).await;
    }
}

/// Refuses a Deployment that was created after the request. The chart cannot name the uid, because
/// Helm renders the Job before it installs the Deployment.
async fn check_is_target(
    client: &Client,
    request: Request<'_>,
    deployment: &Deployment,
) -> anyhow::Result<()> {
    let Some(name) = request.job else { return Ok(()) };
    let jobs: Api<Job> = Api::namespaced(client.clone(), request.namespace);
    let job = match jobs.get(name).await {
        // roles that an administrator wrote for an earlier version
        Err(kube::Error::Api(status)) if status.code == 403 => {
            tracing::warn!(cause = status.message, "the age of the request is not checked");
            return Ok(());
        }
        job => job?,
    };

    ensure!(
        deployment.creation_timestamp() <= job.creation_timestamp(),
        Refusal(format!(
            "the Job {name} is left from an uninstallation that began before {} was installed; \
             delete the Job",
            request.deployment
        ))
    );
    Ok(())
}

async fn check_protection(client: &Client, request: Request<'_>) -> anyhow::Result<()> {
    let Request { namespace, protected_cluster: Some(name), .. } = request else { return Ok(()) };
    let clusters: Api<StreamCluster> = Api::namespaced(client.clone(), namespace);
    let Some(cluster) = clusters.get_metadata_opt(name).await? else { return Ok(()) };

    ensure!(
        cluster.annotations().get(ALLOW_DELETION).is_some_and(|value| value == "true"),
        Refusal(format!(
            "StreamCluster {name} is protected. To remove it, run `kubectl -n {namespace} annotate \
             streamcluster {name} {ALLOW_DELETION}=true`, and uninstall again. To keep it, run \
             `helm rollback` to the last revision"
        ))
    );
    Ok(())
}

async fn wait_for_pods(deployments: &Api<Deployment>, deployment: &str) -> anyhow::Result<()> {
    let mut left = i32::MAX;
    for _ in 0..WAIT_SECONDS {
        let status = deployments.get(deployment).await?.status.unwrap_or_default();
        left = status.replicas.unwrap_or(0);
        if left == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    ensure!(
        left == 0,
        "{left} pods of {deployment} are still running; they would add the finalizers again"
    );
    Ok(())
}

async fn remove_finalizers(
    client: &Client,
    request: Request<'_>,
    watched: &Namespaces,
) -> anyhow::Result<()> {
    for cluster in watched.list::<StreamCluster>(client).await? {
        let is_named = cluster.metadata.namespace.as_deref() == Some(request.namespace)
            && cluster.metadata.name.as_deref() == request.deleted_cluster;
        let is_deleted = is_named || cluster.metadata.deletion_timestamp.is_some();
        let is_removed = finalizer::release(client, &cluster, is_deleted).await?;
        ensure!(is_removed, "the volume claims of {} are changing; try again", cluster.name_any());
    }

    let topics = remove_finalizer::<Topic>(client, watched).await?;
    let subscriptions = remove_finalizer::<Subscription>(client, watched).await?;
    let policies = remove_finalizer::<AccessPolicy>(client, watched).await?;
    let users = remove_finalizer::<StreamUser>(client, watched).await?;
    let exchanges = remove_finalizer_if_installed::<Exchange>(client, watched).await?;
    let queue_policies = remove_finalizer_if_installed::<QueuePolicy>(client, watched).await?;
    tracing::info!(
        topics,
        subscriptions,
        exchanges,
        queue_policies,
        policies,
        users,
        "finalizers removed"
    );
    Ok(())
}

/// After an upgrade without the new definitions or roles, no resource of a new kind has a finalizer.
async fn remove_finalizer_if_installed<K: Declared>(
    client: &Client,
    watched: &Namespaces,
) -> kube::Result<usize> {
    match remove_finalizer::<K>(client, watched).await {
        Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => {
            tracing::warn!(kind = %K::kind(&()), cause = status.message, "skipping a kind");
            Ok(0)
        }
        removed => removed,
    }
}

async fn remove_finalizer<K: Declared>(
    client: &Client,
    watched: &Namespaces,
) -> kube::Result<usize> {
    let mut count = 0;
    for object in watched.list::<K>(client).await? {
        if !object.finalizers().iter().any(|f| f == K::FINALIZER) {
            continue;
        }
        let rest = object.finalizers().iter().map(String::as_str).filter(|f| *f != K::FINALIZER);
        set_finalizers(&object.api(client), &object, rest).await?;
        count += 1;
    }
    Ok(count)
}
