//! Tests on Kubernetes of a bad day: a partition without a leader, resources that are deleted or
//! restored, and a reinstallation. The tests share one installation, and run in the order of their names.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use weir_crds::access::StreamUser;
use weir_crds::{StreamCluster, Topic};
use weir_e2e::invalid::topic;
use weir_e2e::load::Load;
use weir_e2e::plugin::plugin;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, faults, kubectl, repository, shell};
use weir_harness::manual::section;

const VALUES: [&str; 4] = [
    "operator.replicas=1",
    "cluster.storage.size=2Gi",
    "cluster.resources.requests.cpu=50m,cluster.resources.limits.memory=2Gi",
    "security.administrators[0].serviceAccount=weir/ops",
];

/// Installs Weir unless an earlier test has.
async fn installed() -> anyhow::Result<Kubernetes> {
    let k = Kubernetes::connect().await?;
    if k.cluster().await.is_err() {
        k.install(None, &VALUES)?;
        kubectl("create serviceaccount ops").await?;
    }
    k.settled(3, LONG).await?;
    Ok(k)
}

async fn uninstall(k: &Kubernetes) -> anyhow::Result<()> {
    k.helm(&["uninstall", "weir", "-n", NAMESPACE])?;
    let are_gone = async || k.brokers().await.is_ok_and(|pods| pods.is_empty()).then_some(());
    k.until("the brokers are gone", LONG, are_gone).await.map(drop)
}

async fn as_administrator(line: &str) -> anyhow::Result<String> {
    plugin(&format!("-n {NAMESPACE} --service-account ops run -- {line}")).await
}

async fn await_event(k: &Kubernetes, reason: &str, words: &str) -> anyhow::Result<()> {
    let has_event = async || {
        let events = kubectl(&format!("get events --field-selector reason={reason}")).await?;
        ensure!(events.contains(words), "{events}");
        Ok(())
    };
    k.until_ok(&format!("the event {reason}"), LONG, has_event).await.map(drop)
}

/// Runs the commands of the page on lost majorities that contain `words`, and returns their output.
async fn run_as_printed(words: &str) -> anyhow::Result<String> {
    let page = std::fs::read_to_string(repository().join("docs/operations/rescue.md"))?;
    let block = page
        .split("```")
        .find(|block| block.starts_with("sh") && block.contains(words))
        .context("commands")?;
    shell(&block.trim_start_matches("sh").replace("IMAGE", &std::env::var("WEIR_IMAGE")?)).await
}

/// Drill: AcceptsDataLoss
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn accepting_the_loss_of_two_volumes_works_as_the_manual_prints_it() -> anyhow::Result<()> {
    let k = installed().await?;
    k.apply(&topic("kept", "partitions: 1, replicas: 3")).await?;
    k.topic_ready("kept").await?;
    k.run("fill-kept", &["bench", "produce", "--topic=weir/kept", "--records=1000"]).await?;

    run_as_printed("=Hibernated").await?;
    kubectl("delete pvc data-default-broker-1 data-default-broker-2").await?;
    let ends = run_as_printed("=RemoveAcceptDataLoss").await?;
    let end = "weir/kept partition 0 continues from default-broker-0 at offset 1000";
    ensure!(ends.contains(end), "{ends}");

    run_as_printed(r#""acceptDataLoss": null"#).await?;
    k.settled(3, LONG).await?;
    let conditions = k.cluster().await?.status.context("a status")?.conditions;
    ensure!(conditions.iter().all(|condition| condition.type_ != "AcceptsDataLoss"));
    k.read_records("read-kept", "weir/kept", 1000).await
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn a_partition_without_a_leader_concerns_only_its_topic() -> anyhow::Result<()> {
    let k = installed().await?;
    k.apply(&topic("scratch", "partitions: 3, replicas: 1, deletionPolicy: Delete")).await?;
    k.apply(&topic("steady", "partitions: 3, replicas: 3")).await?;
    k.topic_ready("scratch").await?;
    k.topic_ready("steady").await?;

    let node = kubectl("get pod default-broker-2 -ojsonpath={.spec.nodeName}").await?;
    kubectl(&format!("cordon {node}")).await?;
    kubectl("delete pod default-broker-2").await?;
    k.reason_is::<StreamCluster>(NAMESPACE, "default", "Leaderless").await?;
    k.reason_is::<Topic>(NAMESPACE, "scratch", "Leaderless").await?;

    k.apply(&topic("later", "partitions: 3, replicas: 3")).await?;
    k.topic_ready("later").await?;
    k.topic_ready("steady").await?;
    kubectl("delete topic scratch --timeout=2m").await?;
    k.ready::<StreamCluster>("default").await?;

    kubectl(&format!("uncordon {node}")).await.map(drop)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn deletions_of_resources_and_of_their_topics_are_reported() -> anyhow::Result<()> {
    let k = installed().await?;
    for name in ["pay", "behind"] {
        k.apply(&topic(name, "partitions: 1")).await?;
        k.topic_ready(name).await?;
    }

    kubectl("delete topic pay").await?;
    as_administrator("topic delete weir/behind --yes").await?;
    await_event(&k, "Recreated", "weir/behind").await?;
    await_event(&k, "Retained", "weir/pay").await?;
    as_administrator("topic alter weir/pay --partitions=2").await.map(drop)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn exporting_a_volume_works_as_the_manual_prints_it() -> anyhow::Result<()> {
    let k = installed().await?;
    k.apply(&topic("rescued", "partitions: 2, replicas: 3")).await?;
    k.topic_ready("rescued").await?;
    k.run("fill", &["bench", "produce", "--topic=weir/rescued", "--records=1234"]).await?;
    k.change_cluster(json!({"hibernated": true})).await?;
    k.reason_is::<StreamCluster>(NAMESPACE, "default", "Hibernated").await?;

    let printed = run_as_printed("exec rescue").await?;
    let has_records = |line: &str| line.contains("weir/rescued") && line.contains("1234");
    ensure!(printed.lines().any(has_records), "{printed}");
    k.change_cluster(json!({"hibernated": false})).await
}

/// Drill: Damaged data
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn scrubbing_works_as_the_manual_prints_it() -> anyhow::Result<()> {
    let k = installed().await?;
    shell(&section("operations/repair.md", "Damaged data").block("scrub")).await?;

    let has_ended = async || {
        shell("kubectl -n weir logs default-broker-1 | grep 'has read all logs'").await.map(drop)
    };
    k.until_ok("the end of the scrub", LONG, has_ended).await.map(drop)
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn a_user_that_is_restored_with_new_uids_keeps_its_password() -> anyhow::Result<()> {
    let k = installed().await?;
    k.apply("{apiVersion: weir.dev/v1alpha1, kind: StreamUser, metadata: {name: su}, spec: {}}")
        .await?;
    k.ready::<StreamUser>("su").await?;
    let password = async || kubectl("get secret su-weir -ojsonpath={.data.password}").await;
    let before = password().await?;

    let mut backup = Vec::new();
    for object in ["secret/su-weir", "streamuser/su"] {
        let mut saved: Value =
            serde_json::from_str(&kubectl(&format!("get {object} -ojson")).await?)?;
        saved.as_object_mut().context("an object")?.remove("status");
        let metadata = saved["metadata"].as_object_mut().context("metadata")?;
        metadata.retain(|field, _| field == "name" || field == "labels");
        backup.push(saved.to_string());
    }
    kubectl("delete streamuser su").await?;
    kubectl("delete secret su-weir --ignore-not-found").await?;

    for saved in backup {
        k.apply(&saved).await?;
    }
    k.ready::<StreamUser>("su").await?;
    assert_eq!(password().await?, before);
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn reinstalling_a_scaled_cluster_keeps_its_records() -> anyhow::Result<()> {
    let k = installed().await?;
    k.scale(5).await?;
    k.settled(5, LONG).await?;
    k.apply(&topic("spread", "partitions: 10, replicas: 3")).await?;
    k.topic_ready("spread").await?;
    k.run("produce", &["bench", "produce", "--topic=weir/spread", "--records=1000"]).await?;
    let id = async || anyhow::Ok(k.cluster().await?.status.and_then(|status| status.cluster_id));
    let before = id().await?;

    uninstall(&k).await?;
    k.install(None, &VALUES)?;
    k.settled(3, LONG).await?;

    assert_eq!(id().await?, before);
    k.read_records("consume", "weir/spread", 1000).await
}

/// Returns a node with two of five brokers, other than node 0, on which the loads run.
async fn node_with_two_brokers() -> anyhow::Result<&'static str> {
    let placed = kubectl("get pod -l weir.dev/cluster=default -o wide").await?;
    let node = ["node-1", "node-2"].into_iter().find(|node| placed.matches(node).count() == 2);
    node.context("a node with two brokers")
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn topics_of_five_brokers_survive_a_zone_outage_a_reinstallation_and_a_restore()
-> anyhow::Result<()> {
    let k = installed().await?;
    k.scale(5).await?;
    k.settled(5, LONG).await?;
    let names = ["mixed-1", "mixed-3", "mixed-5"];
    let mut loads = Vec::new();
    for (name, replicas) in names.into_iter().zip([1, 3, 5]) {
        k.apply(&topic(
            name,
            &format!("partitions: 5, replicas: {replicas}, deletionPolicy: Delete"),
        ))
        .await?;
        k.topic_ready(name).await?;
        loads.push(
            Load::start(&k, &[&format!("--topic=weir/{name}"), "--rate=10", "--keys=10"]).await?,
        );
    }
    k.run("first", &["consume", "--topic=weir/mixed-5", "--from=latest", "--max=1"]).await?;

    let home = k.home.as_ref().context("a local cluster")?;
    let node = node_with_two_brokers().await?;
    faults::command(home, &format!("stop-{node}")).await?;
    k.reason_is::<Topic>(NAMESPACE, "mixed-1", "Leaderless").await?;
    for name in &names[1..] {
        k.topic_ready(name).await?;
    }
    faults::command(home, &format!("start-{node}")).await?;
    k.settled(5, LONG).await?;

    uninstall(&k).await?;
    k.install(None, &[&VALUES[..], &["cluster.brokers=5"]].concat())?;
    k.settled(5, LONG).await?;
    for load in loads {
        load.verify_after_outage(&k, "a zone outage and a reinstallation").await?;
    }

    let folder = tempfile::tempdir()?;
    let file = folder.path().join("weir.backup").display().to_string();
    let administrator = format!("-n {NAMESPACE} --service-account ops");
    plugin(&format!("{administrator} backup {file}")).await?;
    for name in names {
        let argument = format!("--topic=weir/{name}");
        let records = async |job: &str| {
            let read = k
                .run(&format!("{job}-{name}"), &["consume", &argument, "--until-end", "-o", "raw"])
                .await?;
            let lines = read.lines().filter(|line| Load::is_record(line));
            anyhow::Ok(BTreeSet::from_iter(lines.map(str::to_owned)))
        };
        let before = records("before").await?;
        kubectl(&format!("delete topic {name} --timeout=2m")).await?;
        plugin(&format!("{administrator} restore {file} {argument}")).await?;
        ensure!(!before.is_empty() && records("after").await? == before, "{name} differs");
        as_administrator(&format!("topic delete weir/{name} --yes")).await?;
    }
    k.scale(3).await.map(drop)
}

/// This test is the last, because its node does not return.
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-recovery"]
async fn two_of_five_brokers_that_are_lost_with_their_zone_are_rebuilt() -> anyhow::Result<()> {
    let k = installed().await?;
    k.scale(5).await?;
    k.settled(5, LONG).await?;
    for (name, replicas) in [("three", 3), ("five", 5)] {
        k.apply(&topic(name, &format!("partitions: 5, replicas: {replicas}"))).await?;
        k.topic_ready(name).await?;
    }
    let mut loads = Vec::new();
    for name in ["--topic=weir/three", "--topic=weir/five"] {
        loads.push(Load::start(&k, &[name, "--rate=20", "--keys=10"]).await?);
    }
    k.run("first", &["consume", "--topic=weir/five", "--from=latest", "--max=1"]).await?;
    let node = node_with_two_brokers().await?;

    faults::command(k.home.as_ref().context("a local cluster")?, &format!("stop-{node}")).await?;
    kubectl(&format!("delete node {node}")).await?;
    k.until_ok("the status names a lost volume", LONG, async || {
        let row = kubectl("get streamcluster default").await?;
        ensure!(row.contains("which no longer exists"), "{row}");
        Ok(())
    })
    .await?;
    for name in ["three", "five"] {
        k.topic_ready(name).await?;
    }

    k.change_cluster(json!({"storage": {"replaceLostVolumes": {"after": "5s"}}})).await?;
    k.settled(5, LONG).await?;
    for load in loads {
        load.verify(&k, "a lost zone").await?;
    }
    Ok(())
}
