//! A person's mistakes, beside an ordinary failure. An alert names each, and undoing it is enough.

use super::alerts::Alerts;
use super::cluster::Cluster;
use super::installation::{exclusive, shared};
use anyhow::ensure;
use serde_json::json;
use std::time::Duration;
use weir_e2e::faults::signal_in_pod;
use weir_e2e::invalid::topic;
use weir_e2e::{kubectl, shell};
use weir_harness::Signal;
use weir_harness::manual::runbook;

/// The pods become unready within 20 s, and count as broken 30 s later.
const STALL: Duration = Duration::from_secs(65);

/// Keeps kubelet from restarting a broker that stalls.
fn patient_probes() -> serde_json::Value {
    json!({"liveness": {"failureThreshold": 100}})
}

/// Drill: WeirClusterStalled
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn mistakes_in_the_spec_cost_no_good_pod_while_a_broker_stalls() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let spec = json!({"brokers": 3, "probes": patient_probes()});
    let cluster = Cluster::start(&k, "mistaken", spec).await?;
    let alerts = Alerts::watch(&cluster).await?;
    let good_pods = cluster.pod_uids().await?[..2].to_vec();

    let image =
        |name: Option<&str>| json!({"image": name, "imagePullPolicy": name.and(Some("Never"))});
    let cpu = |cores: &str| json!({"resources": {"requests": {"cpu": cores}}});
    let archive = json!({"url": "s3://archives/a", "secretName": "misspelled"});
    for (reason, mistake, undo) in [
        ("ImagePullFailed", image(Some("weir:typo")), image(None)),
        ("Unschedulable", cpu("900"), cpu("50m")),
        ("SecretNotFound", json!({"archive": archive}), json!({"archive": null})),
    ] {
        cluster.change(mistake).await?;
        alerts.names("WeirClusterStalled", reason).await?;
        let conditions = shell(&runbook("WeirClusterStalled").command("kubectl describe")).await?;
        ensure!(conditions.contains(reason), "{conditions}");

        signal_in_pod(&good_pods[1], "weir-broker", Signal::STOP)?;
        tokio::time::sleep(STALL).await;
        assert_eq!(cluster.pod_uids().await?[..2], good_pods, "{reason}");
        signal_in_pod(&good_pods[1], "weir-broker", Signal::CONT)?;
        cluster.shows("Serving", "").await?;

        cluster.change(undo).await?;
        cluster.recovers().await?;
        alerts.count_is("WeirClusterStalled", 0).await?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_healthy_roll_fires_no_alert() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let cluster = Cluster::start(&k, "rolled", json!({"brokers": 3})).await?;
    let alerts = Alerts::evaluate(&cluster).await?;
    let old_pods = cluster.pod_uids().await?;

    let roll = async {
        cluster.change(json!({"probes": patient_probes()})).await?;
        cluster.recovers().await?;
        tokio::time::sleep(STALL).await; // longer than the alerts with the shortest delays wait
        anyhow::Ok(())
    };
    tokio::select! {
        ended = roll => ended?,
        failed = alerts.follow(&cluster) => failed?,
    }

    ensure!(cluster.pod_uids().await?.iter().all(|pod| !old_pods.contains(pod)), "a pod is old");
    ensure!(!alerts.seen("pending")?.is_empty(), "the rules have not seen the roll");
    assert_eq!(alerts.seen("firing")?, [].into());
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_claim_that_lacks_the_labels_is_found_and_retained_by_a_last_change() -> anyhow::Result<()>
{
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "retained", json!({})).await?;
    let uid = cluster.claims("/metadata/uid").await?;

    kubectl("label pvc data-retained-broker-0 weir.dev/cluster-").await?;
    cluster.change(json!({"logLevel": "warn"})).await?;
    cluster.recovers().await?;
    assert_eq!(cluster.claims("/metadata/uid").await?, uid);

    cluster.change(json!({"deletionPolicy": "Retain"})).await?;
    kubectl("delete streamcluster retained").await?;
    kubectl("wait pod retained-broker-0 --for=delete --timeout=2m").await?;
    assert_eq!(cluster.claims("/metadata/deletionTimestamp").await?, "");
    kubectl(
        "delete pvc/data-retained-broker-0 secret/retained-internal-ca secret/retained-serving-ca",
    )
    .await
    .map(drop)
}

/// Drill: ClaimDeleted
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_deleted_claim_keeps_its_pod_until_the_broker_is_replaced() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "unclaimed", json!({})).await?;
    let pods = cluster.pod_uids().await?;

    kubectl("delete pvc data-unclaimed-broker-0 --wait=false").await?;
    cluster.shows("ClaimDeleted", "unclaimed-broker-0").await?;
    cluster.change(json!({"hibernated": true})).await?;
    cluster.shows("ClaimDeleted", "").await?;
    cluster.change(json!({"hibernated": false})).await?;
    cluster.shows("ClaimDeleted", "").await?;
    assert_eq!(cluster.pod_uids().await?, pods);

    let remedy = runbook("ClaimDeleted").command("kubectl weir replace");
    shell(
        &remedy
            .replace("kubectl weir", &cluster.plugin())
            .replace("BROKER", "unclaimed-broker-0 --yes"),
    )
    .await?;
    cluster.ends("ClaimDeleted").await?;
    cluster.recovers().await
}

/// Drill: WeirUninstallUnfinished
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn mistakes_in_an_uninstallation_cost_no_pod_while_a_broker_stalls() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let spec = json!({"brokers": 3, "probes": patient_probes()});
    let cluster = Cluster::start(&k, "kept", spec).await?;
    let alerts = Alerts::watch(&cluster).await?;
    let pods = cluster.pod_uids().await?;

    // The hook needs the operator's node.
    kubectl("cordon node-0").await?;
    ensure!(shell("helm uninstall weir -n weir --timeout 10s").await.is_err(), "the hook has run");
    signal_in_pod(&pods[1], "weir-broker", Signal::STOP)?;
    alerts.count_is("WeirUninstallUnfinished", 1).await?;
    tokio::time::sleep(STALL).await;
    signal_in_pod(&pods[1], "weir-broker", Signal::CONT)?;

    let remedy = runbook("WeirUninstallUnfinished");
    shell(&remedy.command("kubectl -n weir describe")).await?;
    shell(&remedy.command("kubectl -n weir delete")).await?;
    kubectl("uncordon node-0").await?;
    let last = "$(helm history weir -n weir -o json | jq '.[-1].revision')";
    shell(&remedy.command("helm rollback").replace("REVISION", last)).await?;

    k.install(None, &[])?;
    cluster.recovers().await?;
    assert_eq!(cluster.pod_uids().await?, pods);
    alerts.count_is("WeirUninstallUnfinished", 0).await
}

/// Drill: WeirCriticalFinding; WeirWarningFinding
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn lasting_findings_alert_and_name_their_remedies() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let spec = json!({"brokers": 3, "probes": patient_probes()});
    let cluster = Cluster::start(&k, "troubled", spec).await?;
    cluster.topic("troubled", "partitions: 3, replicas: 1").await?;
    let alerts = Alerts::watch(&cluster).await?;
    let describe = async |alert| shell(&runbook(alert).command("kubectl describe")).await;

    let pod = cluster.pod_uids().await?.remove(2);
    signal_in_pod(&pod, "weir-broker", Signal::STOP)?;
    alerts.names("WeirCriticalFinding", "Leaderless").await?;
    ensure!(describe("WeirCriticalFinding").await?.contains("bring back the brokers"));
    signal_in_pod(&pod, "weir-broker", Signal::CONT)?;
    alerts.count_is("WeirCriticalFinding", 0).await?;

    let variables = [
        "ENDPOINT=http://127.0.0.1:1",
        "ALLOW_HTTP=true",
        "ACCESS_KEY_ID=a",
        "SECRET_ACCESS_KEY=b",
    ];
    let literals = variables.map(|variable| format!("--from-literal=AWS_{variable}")).join(" ");
    kubectl(&format!("create secret generic closed-port {literals}")).await?;
    cluster
        .change(json!({"archive": {"url": "s3://archives/a", "secretName": "closed-port"}}))
        .await?;
    alerts.names("WeirWarningFinding", "BucketUnreachable").await?;
    ensure!(describe("WeirWarningFinding").await?.contains("see BucketUnreachable in the runbook"));
    cluster.change(json!({"archive": null})).await?;
    cluster.recovers().await?;
    alerts.count_is("WeirWarningFinding", 0).await
}

/// Drill: WeirResourceNotReady; WeirClusterDown
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn mistakes_and_outages_alert_but_a_deletion_does_not() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let cluster = Cluster::start(&k, "watched", json!({"probes": patient_probes()})).await?;
    let alerts = Alerts::watch(&cluster).await?;

    k.apply(&topic("watched", "partitions: 20, replicas: 7, clusterRef: {name: watched}")).await?;
    alerts.names("WeirResourceNotReady", "TooFewBrokers").await?;
    let table = shell(&runbook("WeirResourceNotReady").command("kubectl get")).await?;
    ensure!(table.contains("TooFewBrokers"), "{table}");
    cluster.topic("watched", "partitions: 1, replicas: 1").await?;
    alerts.count_is("WeirResourceNotReady", 0).await?;

    let pod = cluster.pod_uids().await?.remove(0);
    signal_in_pod(&pod, "weir-broker", Signal::STOP)?;
    alerts.count_is("WeirClusterDown", 1).await?;
    shell(&runbook("WeirClusterDown").command("kubectl get")).await?;
    signal_in_pod(&pod, "weir-broker", Signal::CONT)?;
    cluster.recovers().await?;
    alerts.count_is("WeirClusterDown", 0).await?;

    kubectl("delete streamcluster watched --cascade=foreground").await?;
    alerts.await_no_broker().await?;
    alerts.count_is("WeirClusterDown", 0).await?;
    alerts.count_is("WeirBrokerDown", 0).await
}
