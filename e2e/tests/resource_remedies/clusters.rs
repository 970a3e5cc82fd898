//! Resources whose cluster is missing, closed to them or unreachable.

use super::site::{BROKER, CLUSTER, ORDERS, Site};
use anyhow::{Result, ensure};
use serde_json::json;
use weir_e2e::{LONG, NAMESPACE};
use weir_harness::manual::runbook;

/// Drill: ClusterNotFound
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn resources_find_a_cluster_that_is_created_or_named_correctly() -> Result<()> {
    let site = Site::empty("not-found").await?;
    site.declare(ORDERS, json!({"partitions": 1})).await?;
    site.shows(ORDERS, "ClusterNotFound").await?;
    site.create_cluster(json!({})).await?;
    site.recovers(ORDERS, "ClusterNotFound").await?;
    site.fill().await?;

    for (object, mut spec, is_correctable) in [
        ("Topic/lost", json!({}), true),
        ("Subscription/lost", json!({"topic": "orders"}), true),
        ("Exchange/lost", json!({}), false),
        ("AccessPolicy/lost", json!({"rules": []}), false),
        ("StreamUser/lost", json!({}), false),
    ] {
        spec["clusterRef"] = json!({"name": "absent"});
        site.declare(object, spec.clone()).await?;
        site.shows(object, "ClusterNotFound").await?;

        if !is_correctable {
            site.delete(object).await?;
        }
        spec["clusterRef"] = site.reference();
        site.declare(object, spec).await?;
        site.recovers(object, "ClusterNotFound").await?;
    }
    site.has_messages().await
}

/// Drill: NamespaceNotAllowed
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn the_chart_or_the_spec_admits_a_namespace() -> Result<()> {
    let site = Site::of_chart().await?;
    let guest = site.neighbour("guest").await?;
    guest.declare(ORDERS, json!({"partitions": 1, "clusterRef": site.reference()})).await?;
    guest
        .declare("AccessPolicy/none", json!({"rules": [], "clusterRef": site.reference()}))
        .await?;
    guest.shows(ORDERS, "NamespaceNotAllowed").await?;

    let value = runbook("NamespaceNotAllowed").command("cluster.");
    site.k.install(None, &[&format!("{value}={{guest}}")])?;
    guest.recovers(ORDERS, "NamespaceNotAllowed").await?;
    guest.ready("AccessPolicy/none").await?;
    site.run("weir publish guest/orders kept").await?;

    site.change(CLUSTER, json!({"allowedNamespaces": []})).await?;
    guest.shows(ORDERS, "NamespaceNotAllowed").await?;
    let message = guest.shows("AccessPolicy/none", "NamespaceNotAllowed").await?;
    ensure!(message.starts_with("not in force"));

    site.change(CLUSTER, json!({"allowedNamespaces": ["guest"]})).await?;
    for object in [ORDERS, "AccessPolicy/none"] {
        guest.recovers(object, "NamespaceNotAllowed").await?;
    }
    assert_eq!(site.run("weir consume guest/orders --until-end -o raw").await?, "kept\n");
    Ok(())
}

/// Drill: ClusterUnreachable
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn resources_wait_for_a_majority_of_the_charts_brokers() -> Result<()> {
    let site = Site::of_chart().await?;
    site.stop_brokers("default-broker-1 default-broker-2").await?;
    site.declare("Topic/later", json!({"partitions": 1})).await?;
    let symptom = site.shows("Topic/later", "ClusterNotReady").await;

    site.delete("ResourceQuota/full").await?;
    symptom?;
    site.recovers("Topic/later", "ClusterNotReady").await?;
    site.k.settled(3, LONG).await?;
    site.has_messages().await
}

/// Drill: ClusterUnreachable
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_network_policy_must_admit_the_operator_to_the_admin_port() -> Result<()> {
    let site = Site::start("walled").await?;
    let only_own = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
    site.declare("NetworkPolicy/own", only_own).await?;
    site.change(CLUSTER, json!({"networkPolicy": {"enabled": false}})).await?;
    site.gone("NetworkPolicy/default-broker").await?;

    // A NetworkPolicy does not end the connections that are open.
    let before = site.get(BROKER).await?;
    site.run("kubectl delete pod default-broker-0").await?;
    site.replaced(&before).await?;
    site.shows(CLUSTER, "Unreachable").await?;
    site.shows(ORDERS, "ClusterNotReady").await?;

    // During a pause, the operator tries to reach the brokers for each resource.
    site.change(CLUSTER, json!({"paused": true})).await?;
    site.shows(ORDERS, "ClusterUnreachable").await?;
    site.change(CLUSTER, json!({"paused": false})).await?;

    let operator = json!({"matchLabels": {"kubernetes.io/metadata.name": NAMESPACE}});
    let rule = json!({"from": [{"namespaceSelector": operator}], "ports": [{"port": 7422}]});
    site.declare("NetworkPolicy/operator", json!({"podSelector": {}, "ingress": [rule]})).await?;
    site.recovers(CLUSTER, "Unreachable").await?;
    site.ready(ORDERS).await?;
    site.has_messages().await
}

/// Drill: DeletionWaits
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_deletion_waits_for_the_brokers_unless_it_is_forced() -> Result<()> {
    let site = Site::start("deletions").await?;
    let topics = ["Topic/patient", "Topic/forced"];
    for topic in topics {
        site.declare(topic, json!({"partitions": 1, "deletionPolicy": "Delete"})).await?;
        site.ready(topic).await?;
    }

    site.stop_brokers("default-broker-0").await?;
    site.shows(ORDERS, "ClusterNotReady").await?;
    site.run("kubectl delete topic patient forced --wait=false").await?;
    for topic in topics {
        site.shows(topic, "DeletionWaits").await?;
    }

    let force = runbook("DeletionWaits").command("kubectl annotate");
    site.run(&force.replace("NAME", "forced")).await?;
    site.gone("Topic/forced").await?;

    site.delete("ResourceQuota/full").await?;
    site.gone("Topic/patient").await?;
    ensure!(!site.run("weir topic list").await?.contains("patient"));
    site.has_messages().await
}

/// Drill: AwaitingResources
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_limit_waits_for_an_invalid_policy_unless_the_order_is_skipped() -> Result<()> {
    let site = Site::start("ordering").await?;
    site.declare("Topic/jobs", json!({"partitions": 1, "untilAcknowledged": true})).await?;
    let queue = json!({"topic": "jobs", "mode": "shared", "start": "earliest", "queue": {}});
    site.declare("Subscription/jobs", queue).await?;
    site.ready("Subscription/jobs").await?;

    let limit =
        |of: &str, length: u32| json!({"pattern": of, "definition": {"max-length": length}});
    site.declare("QueuePolicy/broken", limit("(", 1_000)).await?;
    site.declare("QueuePolicy/short", limit("jobs", 100)).await?;
    site.shows("QueuePolicy/short", "AwaitingResources").await?;

    let skip = runbook("AwaitingResources").command("kubectl annotate");
    site.run(&skip.replace("NAME", "short")).await?;
    site.ready("QueuePolicy/short").await?;

    site.run("kubectl annotate queuepolicy short weir.dev/skip-order-").await?;
    site.change("QueuePolicy/short", limit("jobs", 10)).await?;
    site.shows("QueuePolicy/short", "AwaitingResources").await?;

    site.delete("QueuePolicy/broken").await?;
    site.ready("QueuePolicy/short").await
}
