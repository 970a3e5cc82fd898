//! A Kubernetes without a default storage class, and without the driver of a class.

use super::cluster::Cluster;
use super::installation::{apply_global, exclusive};
use anyhow::Context as _;
use serde_json::json;
use weir_e2e::{kubectl, volumes};

const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
const DRIVER: &str = "e2e.weir.dev/late";

/// Drill: VolumeUnbound
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn a_claim_is_bound_with_a_default_class_and_its_driver() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    kubectl(&format!("annotate storageclass folder {IS_DEFAULT}-")).await?;
    let cluster = Cluster::declare(&k, "unbound", json!({})).await?;
    cluster.shows("VolumeUnbound", "no default storage class").await?;

    apply_global(json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "late", "annotations": {IS_DEFAULT: "true"}},
        "provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"}))
    .await?;
    let waits_for_driver = cluster.shows("VolumeUnbound", "external provisioner").await;
    kubectl(&format!("annotate storageclass late {IS_DEFAULT}-")).await?;
    waits_for_driver?;

    let home = k.home.clone().context("a local cluster")?;
    tokio::spawn(volumes::look_after(k.client.clone(), home, DRIVER));
    cluster.fill().await?;
    cluster.recovers().await
}
