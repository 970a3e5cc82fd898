//! Scales a cluster on Kubernetes from three to six brokers and back, under a skewed load whose
//! acknowledged records are verified. The six brokers are also rolled.

use anyhow::{Context as _, ensure};
use kube::ResourceExt as _;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use weir_e2e::invalid::topic;
use weir_e2e::load::Load;
use weir_e2e::{Kubernetes, LONG, kubectl, shell};
use weir_harness::manual::section;

/// Twenty keys leave most of the 36 partitions idle, and give some a multiple of the others' load.
/// With fewer bytes, 15% of a broker's load would be a difference that balancing ignores.
const SKEWED: [&str; 4] = ["--topic=weir/skewed", "--keys=20", "--rate=20", "--size=50000"];
/// Each reading of the status is a Job.
const READING_INTERVAL: Duration = Duration::from_secs(10);

async fn is_balanced(k: &Kubernetes, brokers: usize) -> anyhow::Result<()> {
    tokio::time::sleep(READING_INTERVAL).await;
    let job = format!("status-{}", weir_proto::now_ms());
    let output = k.run(&job, &["cluster", "status", "-o", "json"]).await?;
    let status: Value = serde_json::from_str(&output)?;

    let rows = status["brokers"].as_array().context("brokers")?;
    let loads = Vec::from_iter(rows.iter().filter_map(|broker| broker["load"].as_f64()));
    let mean = loads.iter().sum::<f64>() / brokers as f64;
    let percents = Vec::from_iter(loads.iter().map(|load| 100.0 * load / mean));
    let balancing = &status["balancing"];
    println!("percent of the mean load, {mean:.0} B/s: {percents:.0?}; {balancing}");

    ensure!(loads.len() == brokers && mean > 500_000.0, "the load is not measured yet: {loads:?}");
    ensure!(percents.iter().all(|percent| (85.0..=115.0).contains(percent)), "{percents:.0?}");
    ensure!(status["moving"] == 0 && balancing["waiting"] == 0, "{balancing}");
    Ok(())
}

async fn state_is(k: &Kubernetes, state: &str) -> anyhow::Result<Duration> {
    k.until(&format!("balancing is {state}"), LONG, async || {
        (k.cluster().await.ok()?.status?.balancing?.state == state).then_some(())
    })
    .await
}

async fn pod_uids(k: &Kubernetes) -> anyhow::Result<BTreeSet<String>> {
    Ok(k.brokers().await?.iter().filter_map(|pod| pod.uid()).collect())
}

/// Gives the brokers two shards, which replaces every pod.
async fn roll(k: &Kubernetes) -> anyhow::Result<()> {
    let before = k.brokers().await?;
    let broker = json!({"name": "broker", "env": [{"name": "WEIR_SHARDS", "value": "2"}]});
    k.change_cluster(json!({"template": {"spec": {"containers": [broker]}}})).await?;

    for pod in before.iter().rev() {
        k.restarted(pod).await?;
    }
    k.settled(before.len() as i32, LONG).await?;

    for pod in k.brokers().await? {
        println!("{} was replaced at {:?}", pod.name_any(), pod.creation_timestamp());
    }
    Ok(())
}

#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-scale"]
async fn scaling_under_skewed_load_ends_balanced_and_fails_no_publish() -> anyhow::Result<()> {
    let k = Kubernetes::connect().await?;
    let values = [
        "operator.replicas=1",
        "cluster.resources.requests.cpu=50m,cluster.resources.requests.memory=128Mi",
        "cluster.resources.limits.memory=768Mi",
        "cluster.balancing.paused=true",
        "security.administrators[0].serviceAccount=weir/default",
    ];
    k.install(None, &values)?;
    k.settled(3, LONG).await?;
    state_is(&k, "paused").await?;
    let mut earlier_pods = pod_uids(&k).await?;

    shell(&section("operations/scaling.md", "Settings").block("kubectl")).await?;
    state_is(&k, "active").await?;

    k.apply(&topic("skewed", "partitions: 36, replicas: 3")).await?;
    k.topic_ready("skewed").await?;
    let load = Load::start(&k, &SKEWED).await?;
    for brokers in [3, 6, 3] {
        kubectl(&format!("scale streamcluster default --replicas={brokers}")).await?;
        let settled = k.settled(brokers as i32, LONG).await?;
        let even = k.until_ok("the load is even", LONG, async || is_balanced(&k, brokers).await);
        println!("{brokers} brokers are balanced after {:.0?}", settled + even.await?);

        let kept = pod_uids(&k).await?.intersection(&earlier_pods).count();
        ensure!(kept == 3, "scaling has replaced a pod of the first three brokers");
        if brokers == 6 {
            roll(&k).await?;
            earlier_pods = pod_uids(&k).await?;
        }
    }

    load.verify(&k, "scaling and a roll").await?;
    Ok(())
}
