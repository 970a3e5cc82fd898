//! Volumes that cannot grow or shrink.

use super::cluster::Cluster;
use super::installation::shared;
use anyhow::ensure;
use serde_json::json;
use weir_e2e::{LONG, kubectl, shell, volumes};
use weir_harness::try_eventually;

const BULK: &str = "partitions: 8, replicas: 1";

/// Waits until the cluster serves its messages from volumes of these sizes.
async fn recovers_with_volumes(cluster: &Cluster<'_>, sizes: &str) -> anyhow::Result<()> {
    let has_sizes = async || {
        let found = cluster.claims("/status/capacity/storage").await?;
        ensure!(found == sizes, "{found}: {:?}", cluster.status().await?.conditions);
        Ok(())
    };
    try_eventually(LONG, has_sizes).await?;
    cluster.recovers().await
}

/// Stores 430 MiB, and asks for volumes that take 410 MiB.
async fn overfill(cluster: &Cluster<'_>, topic: &str) -> anyhow::Result<()> {
    cluster.topic(topic, BULK).await?;
    let produce = format!("bench produce --topic {topic} --records 4500 --size 100000 --rate 200");
    shell(&format!("{} run -- {produce}", cluster.plugin())).await?;
    shrink(cluster).await
}

async fn shrink(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    cluster.change(json!({"storage": {"size": "1Gi"}})).await?;
    cluster.shows("DataDoesNotFit", "is not replaced").await
}

/// Drill: DataDoesNotFit
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn data_fits_with_the_former_size_or_a_shorter_retention() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let large = json!({"storage": {"size": "2Gi"}});
    let cluster = Cluster::start(&k, "trimmed", large.clone()).await?;
    let before = cluster.claims("/metadata/uid").await?;

    overfill(&cluster, "expiring").await?;
    cluster.change(large).await?;
    cluster.recovers().await?;
    assert_eq!(cluster.claims("/metadata/uid").await?, before);

    shrink(&cluster).await?;
    cluster.topic("expiring", &format!("{BULK}, retention: {{time: 1s}}")).await?;
    cluster.ends("DataDoesNotFit").await?;
    recovers_with_volumes(&cluster, "1Gi").await
}

/// Drill: DataDoesNotFit
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn data_fits_with_more_brokers() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    let cluster = Cluster::start(&k, "widened", json!({"storage": {"size": "2Gi"}})).await?;
    overfill(&cluster, "spread").await?;

    cluster.change(json!({"brokers": 2})).await?;
    cluster.shows("Replacing", "widened-broker-0").await?;
    recovers_with_volumes(&cluster, "1Gi 1Gi").await?;
    let consume = "run -- consume spread --until-end --format %p/%o";
    assert_eq!(shell(&format!("{} {consume}", cluster.plugin())).await?.lines().count(), 4500);
    Ok(())
}

/// Drill: VolumeCannotGrow; Another class or a smaller size
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_volume_grows_with_expansion_or_in_another_class() -> anyhow::Result<()> {
    let (_turn, k) = shared().await?;
    volumes::make_class(&k.client, "rigid", false).await?;
    let spec = json!({"storage": {"size": "1Gi", "className": "rigid"}});
    let cluster = Cluster::start(&k, "grown", spec).await?;
    let expansion = async |is_allowed: bool| {
        let patch = json!({"allowVolumeExpansion": is_allowed});
        kubectl(&format!("patch storageclass rigid -p '{patch}'")).await
    };
    let fail_to_grow = async |size: &str| {
        expansion(false).await?;
        cluster.change(json!({"storage": {"size": size}})).await?;
        cluster.shows("VolumeCannotGrow", "data-grown-broker-0").await
    };

    fail_to_grow("2Gi").await?;
    expansion(true).await?;
    recovers_with_volumes(&cluster, "2Gi").await?;

    cluster.change(json!({"storage": {"className": "misspelled"}})).await?;
    cluster.shows("VolumeUnbound", "misspelled").await?;
    cluster.change(json!({"storage": {"className": "rigid"}})).await?;
    cluster.recovers().await?;

    fail_to_grow("3Gi").await?;
    cluster.change(json!({"storage": {"className": "folder"}})).await?;
    recovers_with_volumes(&cluster, "3Gi").await
}
