//! Tests on Kubernetes of hibernation, restarts, replacements, lost volumes, changes of storage and
//! deletion protection. Each runs under a load whose acknowledged records are verified. The tests
//! share one installation, and run in the order of their names.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use kube::ResourceExt as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use weir_crds::Topic;
use weir_e2e::invalid::{subscription, topic};
use weir_e2e::load::Load;
use weir_e2e::plugin::plugin;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, apply, faults, kubectl, shell, volumes};
use weir_harness::manual::{Section, section};

fn manual(heading: &str) -> Section {
    section("operations/repair.md", heading)
}

/// Installs Weir unless an earlier test has, and starts the load.
async fn under_load() -> anyhow::Result<(Kubernetes, Load)> {
    let mut k = Kubernetes::connect().await?;
    if k.cluster().await.is_err() {
        k.values = vec!["cluster.storage.size=2Gi".to_owned()];
        let resources = "cluster.resources.requests.cpu=50m";
        let protection = "deletionProtection=true,subscriptionDeletionProtection=true";
        k.install(None, &["operator.replicas=1", protection, resources])?;
        k.apply(&topic("load", "partitions: 3, replicas: 3")).await?;
    }
    k.settled(3, LONG).await?;
    k.topic_ready("load").await?;
    let load = Load::start(&k, &["--topic=weir/load", "--rate=20", "--keys=4"]).await?;
    // the brokers must have acknowledged records before the first fault
    let first = ["consume", "--topic=weir/load", "--from=latest", "--max=1"];
    k.run(&format!("first-{}", weir_proto::now_ms()), &first).await?;
    Ok((k, load))
}

fn assert_refused<T>(result: anyhow::Result<T>, words: &str) {
    let error = format!("{:#}", result.err().expect(words));
    assert!(error.contains(words), "{error}");
}

/// Returns the id of each broker and the uid of its claim, by its name.
async fn identities(k: &Kubernetes) -> anyhow::Result<BTreeMap<String, (i64, Option<String>)>> {
    let mut all = BTreeMap::new();
    for member in k.cluster().await?.status.context("a status")?.members {
        let claim = k.api::<PersistentVolumeClaim>().get(&format!("data-{}", member.name)).await?;
        all.insert(member.name, (member.id, claim.uid()));
    }
    Ok(all)
}

/// Returns the brokers that have another id and another claim than before; no other has changed.
async fn replaced(
    k: &Kubernetes,
    before: &BTreeMap<String, (i64, Option<String>)>,
) -> anyhow::Result<Vec<String>> {
    let mut now = identities(k).await?;
    ensure!(now.keys().eq(before.keys()), "{now:?}");
    now.retain(|name, is| *is != before[name]);
    ensure!(now.iter().all(|(name, is)| is.0 != before[name].0 && is.1 != before[name].1));
    Ok(now.into_keys().collect())
}

async fn nodes(k: &Kubernetes) -> anyhow::Result<BTreeSet<String>> {
    Ok(k.brokers().await?.into_iter().filter_map(|pod| pod.spec?.node_name).collect())
}

/// Drill: Deletion protection
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-repair"]
async fn deletion_protection_asks_for_an_annotation() -> anyhow::Result<()> {
    let (k, load) = under_load().await?;
    k.apply(&topic("precious", "partitions: 1, deletionPolicy: Delete")).await?;
    k.apply(&topic("retained", "partitions: 1, clusterRef: {name: misspelled}")).await?;
    k.reason_is::<Topic>(NAMESPACE, "retained", "ClusterNotFound").await?;
    k.apply(&topic("retained", "partitions: 1")).await?;
    k.topic_ready("retained").await?;
    let moved = k.apply(&topic("retained", "partitions: 1, clusterRef: {name: other}")).await;
    assert_refused(moved.map_err(Into::into), "clusterRef cannot change");
    assert_refused(k.change_cluster(json!({"storage": {"size": "10GB"}})).await, "such as 512Mi");
    k.apply(&subscription("backlog", "topic: precious")).await?;
    k.apply(&subscription("position", "topic: precious, deletionPolicy: Retain")).await?;
    for object in ["streamcluster default", "topic precious", "subscriptions.weir.dev backlog"] {
        assert_refused(kubectl(&format!("delete {object}")).await, "weir.dev/allow-deletion");
        kubectl(&format!("annotate {object} weir.dev/allow-deletion=true")).await?;
        kubectl(&format!("delete {object} --dry-run=server")).await?;
    }
    kubectl("annotate streamcluster default weir.dev/allow-deletion-").await?;
    kubectl("delete subscriptions.weir.dev backlog position").await?;
    kubectl("delete topic precious retained").await?;

    k.namespace("shop").await?;
    let spec =
        "partitions: 1, deletionPolicy: Delete, clusterRef: {name: default, namespace: weir}";
    apply(&k.client, "shop", &topic("orders", spec)).await?;
    k.ready_in::<Topic>("shop", "orders").await?;
    assert_refused(shell("kubectl -n shop delete topic orders").await, "weir.dev/allow-deletion");
    shell(&manual("Deletion protection").block("annotate")).await?;
    assert_refused(shell("kubectl -n shop get topic orders").await, "NotFound");
    load.verify(&k, "deletion protection").await.map(drop)
}

/// Drill: Stopping a cluster
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-repair"]
async fn hibernation_keeps_ids_and_records_and_defers_deletions() -> anyhow::Result<()> {
    let (k, load) = under_load().await?;
    let doomed = topic("doomed", "partitions: 1, deletionPolicy: Delete");
    k.apply(&doomed).await?;
    k.topic_ready("doomed").await?;
    let produce = ["bench", "produce", "--topic=weir/doomed", "--records=5", "--size=10000"];
    k.run("produce", &produce).await?;
    let before = identities(&k).await?;
    let service = k.api::<Service>().get("default").await?.uid();

    shell(&manual("Stopping a cluster").block("hibernated")).await?;
    ensure!(k.brokers().await?.is_empty());
    k.reason_is::<Topic>(NAMESPACE, "load", "ClusterHibernated").await?;
    assert_refused(plugin("restart 0 --yes").await, "hibernated");
    kubectl("annotate topic doomed weir.dev/allow-deletion=true").await?;
    kubectl("delete topic doomed --timeout=5m").await?;
    k.apply(&doomed).await?;
    k.change_cluster(json!({"hibernated": false})).await?;
    k.settled(3, LONG).await?;
    k.topic_ready("doomed").await?;
    let status = k.api::<Topic>().get("doomed").await?.status.context("a status")?;
    // the entries of its leaders take a few bytes, and the old records took kibibytes
    assert!(status.size.as_ref().is_some_and(|size| size.ends_with('B')), "{status:?}");
    assert_eq!(replaced(&k, &before).await?, [""; 0]);
    assert_eq!(k.api::<Service>().get("default").await?.uid(), service);
    load.verify_after_outage(&k, "hibernation").await.map(drop)
}

/// Drill: Restarting a broker; Replacing a broker
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-repair"]
async fn restart_keeps_the_volume_and_replace_renews_it() -> anyhow::Result<()> {
    let (k, load) = under_load().await?;
    let before = identities(&k).await?;
    let restart = manual("Restarting a broker").block("restart");
    let replace = manual("Replacing a broker").block("replace");
    assert_refused(shell(&replace).await, "--yes");
    assert_refused(plugin("replace 7 --yes").await, "no broker 7");

    let pod = k.api::<Pod>().get("default-broker-1").await?;
    shell(&format!("{} --yes", restart.trim())).await?;
    assert_ne!(k.api::<Pod>().get("default-broker-1").await?.uid(), pod.uid());
    k.settled(3, LONG).await?;
    assert_eq!(replaced(&k, &before).await?, [""; 0]);

    shell(&format!("{} --yes", replace.trim())).await?;
    k.settled(3, LONG).await?;
    assert_eq!(replaced(&k, &before).await?, ["default-broker-1"]);
    load.verify(&k, "restart and replace").await.map(drop)
}

/// Drill: Another class or a smaller size
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-repair"]
async fn storage_of_another_class_and_a_smaller_size_replaces_all() -> anyhow::Result<()> {
    let (k, load) = under_load().await?;
    let before = identities(&k).await?;
    volumes::make_class(&k.client, "other", false).await?;
    let nodes_before = nodes(&k).await?;
    k.change_cluster(json!({"storage": {"className": "other", "size": "1Gi"}})).await?;
    for name in before.keys() {
        k.until_ok(&format!("{name} has a new volume"), LONG, async || {
            let claim = k.api::<PersistentVolumeClaim>().get(&format!("data-{name}")).await?;
            let spec = json!(claim.spec);
            ensure!(spec["storageClassName"] == "other", "{spec}");
            ensure!(spec["resources"]["requests"]["storage"] == "1Gi", "{spec}");
            Ok(())
        })
        .await?;
    }
    k.settled(3, LONG).await?;
    assert_eq!(replaced(&k, &before).await?.len(), 3);
    assert_eq!(nodes(&k).await?, nodes_before, "the spare has kept a successor from its node");
    load.verify(&k, "another class and size").await.map(drop)
}

/// This test is the last, because its node does not return.
///
/// Drill: Lost volumes; VolumeLost
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-repair"]
async fn volume_that_is_lost_with_its_node_is_replaced() -> anyhow::Result<()> {
    let (k, load) = under_load().await?;
    let before = identities(&k).await?;
    let operator = kubectl("get pod -l app.kubernetes.io/name=weir-operator -o wide").await?;
    let brokers = k.brokers().await?;
    let node_of = |pod: &Pod| pod.spec.clone().and_then(|spec| spec.node_name).unwrap_or_default();
    let is_alone = |node: &str| brokers.iter().filter(|pod| node_of(pod) == node).count() == 1;
    // the load runs on node 0
    let mut nodes = Vec::from_iter(["node-1", "node-2"].into_iter().filter(|node| is_alone(node)));
    nodes.sort_by_key(|node| operator.contains(node));
    let node = *nodes.first().context("a node with one broker")?;
    let lost = brokers.iter().find(|pod| node_of(pod) == node).context("its broker")?.name_any();
    faults::command(k.home.as_ref().context("a local cluster")?, &format!("stop-{node}")).await?;
    kubectl(&format!("delete node {node}")).await?;
    k.until_ok("the status names the volume", LONG, async || {
        let row = kubectl("get streamcluster default").await?;
        ensure!(row.contains(&format!("{node}, which no longer exists")), "{row}");
        Ok(())
    })
    .await?;
    let other = before.keys().find(|name| **name != lost).context("another broker")?;
    assert_refused(plugin(&format!("restart {other} --yes")).await, "is away");
    assert_eq!(replaced(&k, &before).await?, [""; 0], "it is off by default");

    let setting = manual("Lost volumes").block("replaceLostVolumes").replace("30m", "5s");
    k.change_cluster(serde_yaml_ng::from_str::<Value>(&setting)?["spec"].take()).await?;
    k.settled(3, LONG).await?;
    assert_eq!(replaced(&k, &before).await?, [lost]);
    load.verify(&k, "a lost volume").await.map(drop)
}
