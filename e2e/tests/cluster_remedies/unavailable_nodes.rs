//! A node loses its power. It returns, returns after its deletion, or is lost with its disk.

use super::alerts::Alerts;
use super::cluster::Cluster;
use super::installation::exclusive;
use anyhow::{Context as _, ensure};
use serde_json::json;
use weir_e2e::{faults, kubectl, shell};
use weir_harness::manual::runbook;

const NODE: &str = "node-2";
const ALERTS: [&str; 2] = ["WeirBrokerDown", "WeirClusterNotReady"];

/// Drill: WeirBrokerDown; WeirClusterNotReady; PodTerminating; RepairWaits; VolumeLost
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_broker_returns_with_its_node_or_is_replaced() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let cluster = Cluster::start(&k, "outage", json!({"brokers": 3})).await?;
    cluster.topic("unreplicated", "partitions: 3, replicas: 1, deletionPolicy: Delete").await?;
    let broker = broker_on(NODE).await?;

    node_returns(&cluster, &broker).await?;
    deleted_node_returns(&cluster, &broker).await?;
    disk_is_gone(&cluster, &broker).await
}

async fn broker_on(node: &str) -> anyhow::Result<String> {
    let selectors = format!("-l weir.dev/cluster=outage --field-selector spec.nodeName={node}");
    kubectl(&format!("get pod {selectors} -ojsonpath={{.items[0].metadata.name}}")).await
}

async fn switch_node(cluster: &Cluster<'_>, verb: &str) -> anyhow::Result<()> {
    let home = cluster.k.home.as_ref().context("a local cluster")?;
    faults::command(home, &format!("{verb}-{NODE}")).await
}

async fn strand_pod(cluster: &Cluster<'_>, broker: &str) -> anyhow::Result<()> {
    kubectl(&format!("delete pod {broker} --grace-period=1 --wait=false")).await?;
    cluster.shows("PodTerminating", NODE).await
}

async fn quiet_alerts(cluster: &Cluster<'_>) -> anyhow::Result<Alerts> {
    let alerts = Alerts::watch(cluster).await?;
    for alert in ALERTS {
        alerts.count_is(alert, 0).await?;
    }
    Ok(alerts)
}

async fn node_returns(cluster: &Cluster<'_>, broker: &str) -> anyhow::Result<()> {
    let alerts = quiet_alerts(cluster).await?;
    switch_node(cluster, "stop").await?;
    for alert in ALERTS {
        alerts.count_is(alert, 1).await?;
    }
    strand_pod(cluster, broker).await?;
    cluster.shows("Leaderless", "").await?;
    let table = shell(&runbook("WeirClusterNotReady").command("kubectl get")).await?;
    ensure!(table.contains("Leaderless") && table.contains(NODE), "{table}");

    let other = broker_on("node-1").await?;
    kubectl(&format!("annotate pod {other} weir.dev/replace=999")).await?;
    cluster.shows("RepairWaits", "not '999'").await?;
    kubectl(&format!("annotate pod {other} weir.dev/replace-")).await?;
    cluster.ends("RepairWaits").await?;

    let uid =
        kubectl(&format!("annotate pod {other} weir.dev/restart=now -ojsonpath={{.metadata.uid}}"))
            .await?;
    cluster.shows("RepairWaits", &format!("{broker} is away")).await?;
    switch_node(cluster, "start").await?;
    cluster.recovers().await?;
    ensure!(!cluster.pod_uids().await?.contains(&uid), "{other} has not restarted");
    quiet_alerts(cluster).await.map(drop)
}

async fn lose_node(cluster: &Cluster<'_>, broker: &str) -> anyhow::Result<()> {
    switch_node(cluster, "stop").await?;
    strand_pod(cluster, broker).await?;

    kubectl(&format!("delete node {NODE}")).await?;
    cluster.shows("VolumeLost", broker).await
}

async fn deleted_node_returns(cluster: &Cluster<'_>, broker: &str) -> anyhow::Result<()> {
    let before = cluster.claims("/metadata/uid").await?;
    lose_node(cluster, broker).await?;

    switch_node(cluster, "start").await?;
    cluster.recovers().await?;
    assert_eq!(cluster.claims("/metadata/uid").await?, before);
    Ok(())
}

async fn disk_is_gone(cluster: &Cluster<'_>, broker: &str) -> anyhow::Result<()> {
    lose_node(cluster, broker).await?;

    let replace = runbook("VolumeLost").command("kubectl weir replace").replace("BROKER", broker);
    let replace = format!("{replace} --cluster weir/outage --yes");
    let give_up_topic = async {
        cluster.shows("RepairWaits", "only replica of a partition of weir/unreplicated").await?;
        kubectl("delete topic unreplicated").await
    };
    tokio::try_join!(shell(&replace), give_up_topic)?;
    cluster.recovers().await?;

    switch_node(cluster, "start").await
}
