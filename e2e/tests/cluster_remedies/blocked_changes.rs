//! Changes of the spec that the operator does not carry out, or warns about.

use super::cluster::{Cluster, MANAGER, broker_template};
use super::installation::{forbid, shared};
use anyhow::ensure;
use serde_json::json;
use weir_e2e::{kubectl, shell};
use weir_harness::manual::runbook;

/// Drill: RollStuck
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_stuck_roll_continues_with_another_spec_or_without_its_cause() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let stick = async |name: &'static str, brokers: i32| {
        let cluster = Cluster::start(&k, name, json!({"brokers": brokers})).await?;
        let before = cluster.pod_uids().await?;
        let template = broker_template(json!({"envFrom": [{"secretRef": {"name": name}}]}));
        cluster.change(json!({"template": template})).await?;
        cluster.shows("PodNotStarted", "secret").await?;
        cluster.shows("RollStuck", &format!("{name}-broker-{}", brokers - 1)).await?;
        anyhow::Ok((cluster, before))
    };
    let ((reverted, before), (repaired, _)) =
        tokio::try_join!(stick("reverted", 3), stick("repaired", 1))?;

    reverted.change(json!({"template": null})).await?;
    kubectl("create secret generic repaired").await?;
    tokio::try_join!(reverted.recovers(), repaired.recovers())?;
    assert_eq!(reverted.pod_uids().await?[..2], before[..2], "no other pod is replaced");
    Ok(())
}

/// Drill: DrainRefused
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_refused_drain_ends_with_more_brokers_or_fewer_replicas() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "drained", json!({"brokers": 3})).await?;
    let scale_down = async || {
        cluster.change(json!({"brokers": 1})).await?;
        cluster.shows("DrainRefused", "weir/drained").await
    };

    scale_down().await?;
    cluster.change(json!({"brokers": 3})).await?;
    cluster.recovers().await?;

    scale_down().await?;
    cluster.topic("drained", "partitions: 1, replicas: 1").await?;
    cluster.recovers().await
}

/// Drill: ApplyFailed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_refused_object_is_written_once_the_cause_is_removed() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "refused", json!({})).await?;

    kubectl("create service nodeport occupant --tcp=80 --node-port=31420").await?;
    let exposure = json!({"type": "NodePort", "port": 31420, "hosts": ["b{ordinal}.weir.test"]});
    let outside = json!({"name": "outside", "port": 7430, "exposure": exposure});
    cluster.change(json!({"listeners": [{"name": "grpc"}, outside]})).await?;
    cluster.shows("ApplyFailed", "already allocated").await?;
    kubectl("delete service occupant").await?;
    cluster.recovers().await?;
    ensure!(kubectl("get service -l weir.dev/cluster=refused").await?.contains("31420"));

    forbid("frozen-brokers", "statefulsets", "object.metadata.name == 'refused-broker'").await?;
    cluster.shows("ApplyFailed", "frozen-brokers").await?;
    kubectl("delete validatingadmissionpolicybinding frozen-brokers").await?;
    cluster.recovers().await
}

/// Drill: MemoryUnlimited; TemplateIgnored; Paused
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn warnings_end_once_a_corrected_cluster_is_resumed() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let spec = json!({"resources": {"requests": {"cpu": "50m"}},
        "template": broker_template(json!({"image": "weir:absent"}))});
    let cluster = Cluster::start(&k, "warned", spec).await?;
    cluster.shows("NoMemoryLimit", "limits.memory").await?;
    cluster.shows("ProtectedField", "image").await?;

    cluster.change(json!({"template": null, "image": k.image})).await?;
    cluster.ends("ProtectedField").await?;

    let before = cluster.pod_uids().await?;
    let resources = json!({"requests": {"memory": "512Mi"}, "limits": {"memory": "1Gi"}});
    cluster.change(json!({"paused": true, "resources": resources})).await?;
    cluster.shows("Paused", "spec.paused").await?;
    let get = runbook("Paused").command("kubectl get").replace("NAME", "warned");
    let printed = shell(&format!("{get} -n weir")).await?;
    let mut entries = printed.split("- apiVersion");
    ensure!(
        entries.any(|entry| entry.contains("f:paused") && entry.contains(MANAGER)),
        "{printed}"
    );
    assert_eq!(cluster.pod_uids().await?, before);

    cluster.change(json!({"paused": false})).await?;
    cluster.recovers().await?;
    assert_ne!(cluster.pod_uids().await?, before);
    cluster.ends("NoMemoryLimit").await
}
