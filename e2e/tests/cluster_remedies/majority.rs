//! A majority of the brokers shares a node, crashes, or loses its volumes.

use super::cluster::Cluster;
use super::installation::shared;
use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use weir_e2e::{LONG, kubectl, shell};
use weir_harness::manual::section;

/// Drill: Colocated
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn brokers_on_one_node_are_rebuilt_in_other_zones() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let placement = json!({"nodeSelector": {"kubernetes.io/hostname": "node-1"}});
    let cluster =
        Cluster::start(&k, "crowded", json!({"brokers": 3, "placement": placement})).await?;
    cluster.shows("SharedNode", "node-1").await?;

    let setting = section("operations/scaling.md", "Spreading brokers").block("DoNotSchedule");
    let mut spec = serde_yaml_ng::from_str::<Value>(&setting)?["spec"].take();
    spec["placement"]["nodeSelector"] = Value::Null;
    cluster.change(spec).await?;
    for broker in ["crowded-broker-2", "crowded-broker-1"] {
        cluster.shows("Unschedulable", broker).await?;
        cluster.shows("Serving", "2 of 3 brokers are ready").await?;
        kubectl(&format!("delete pvc/data-{broker} pod/{broker} --wait=false")).await?;
    }

    cluster.recovers().await?;
    cluster.ends("SharedNode").await?;
    cluster.ends("SharedZone").await
}

/// Drill: Crashed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn brokers_that_all_lack_memory_return_with_a_higher_limit() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "starved", json!({"brokers": 3})).await?;
    let limit = |memory: &str| json!({"resources": {"limits": {"memory": memory}}});

    cluster.change(limit("8Mi")).await?;
    cluster.shows("Crashed", "OOMKilled").await?;
    // The roll stops at the first broker, whereas a load can exhaust the memory of all.
    kubectl("delete pod starved-broker-0 starved-broker-1").await?;
    cluster.shows("Crashed", "starved-broker-0 ended with code 137 (OOMKilled)").await?;
    let restarted = "--for=jsonpath={.status.containerStatuses[0].restartCount}=3 --timeout=8m";
    kubectl(&format!("wait pod starved-broker-1 {restarted}")).await?;

    cluster.change(limit("1Gi")).await?;
    cluster.recovers().await
}

/// Drill: AcceptsDataLoss
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn logs_name_the_broker_for_which_a_loss_is_pending() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "bereft", json!({"brokers": 3})).await?;
    let rescue = section("operations/rescue.md", "Accepting the loss on Kubernetes");
    let run = async |words: &str| shell(&rescue.block(words).replace("default", "bereft")).await;
    run("=Hibernated").await?;
    kubectl("delete pvc data-bereft-broker-1 data-bereft-broker-2").await?;
    k.apply(
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-bereft-broker-2}, \
         spec: {volumeName: gone, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
    )
    .await?;

    let start_missing_broker = async {
        cluster.shows("DataLossPending", "outage-1").await?;
        k.until_ok("the log names the missing broker", LONG, async || {
            let log = k.api::<Pod>().logs("bereft-broker-0", &Default::default()).await?;
            let names_it =
                |line: &str| line.contains("no answer from") && line.contains("broker-2");
            ensure!(log.lines().any(names_it), "{log}");
            Ok(())
        })
        .await?;
        kubectl("delete pvc/data-bereft-broker-2 pod/bereft-broker-2 --wait=false").await
    };
    tokio::try_join!(run("=RemoveAcceptDataLoss"), start_missing_broker)?;

    run(r#""acceptDataLoss": null"#).await?;
    cluster.ends("RemoveAcceptDataLoss").await?;
    cluster.recovers().await
}
