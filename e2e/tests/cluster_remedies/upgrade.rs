//! Upgrades of the release between images of two feature levels, while another cluster is broken.

use super::cluster::Cluster;
use super::installation::{exclusive, forbid};
use anyhow::{Context as _, ensure};
use serde_json::json;
use weir_e2e::{Kubernetes, LONG, chart, kubectl, shell, upgrade};
use weir_harness::manual::section;

const PAGE: &str = "operations/upgrade.md";
const VALUES: [&str; 2] = [
    "cluster.create=true,cluster.brokers=1,cluster.finalizeUpgrade=manual",
    "security.administrators[0].serviceAccount=weir/ops",
];

/// Drill: With Kubernetes; RollQueued; Returning to the old version
/// Drill: Deciding yourself when to finalize; VersionTooOld
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-cluster-remedies"]
async fn an_upgrade_is_reversible_until_the_feature_level_is_raised() -> anyhow::Result<()> {
    let (_turn, k) = exclusive().await?;
    let old = k.lower_level_image.as_deref().context("an image of a lower level")?;
    k.install(Some(old), &[])?;
    operator_runs(&k, old).await?;
    k.install(Some(old), &VALUES)?;
    let cluster = Cluster { k: &k, name: "default" };
    let (ahead, ()) = tokio::try_join!(Cluster::start(&k, "ahead", json!({})), cluster.fill())?;
    let level = cluster.status().await?.feature_level.context("a feature level")?;
    ahead.change(json!({"placement": {"nodeSelector": {"pool": "absent"}}})).await?;
    ahead.shows("Unschedulable", "").await?;

    shell(&upgrade::command(&k.image)?).await?;
    cluster.shows("RollQueued", "weir/ahead").await?;
    ahead.change(json!({"paused": true})).await?;
    supports(&cluster, level + 1).await?;

    assert_eq!(cluster.status().await?.downgrade_possible, Some(true));
    shell(&upgrade::rollback_command()).await?;
    supports(&cluster, level).await?;

    fail_to_apply_definitions(&k).await?;
    operator_runs(&k, old).await?;
    ahead.change(json!({"paused": false})).await?;
    upgrade_with_own_definitions(&k).await?;
    cluster.shows("RollQueued", "weir/ahead").await?;
    ahead.change(json!({"placement": {"nodeSelector": null}})).await?;
    supports(&ahead, level + 1).await?;
    supports(&cluster, level + 1).await?;

    finalize(&cluster, level + 1).await?;
    cluster.change(json!({"image": old})).await?;
    cluster.shows("VersionTooOld", "default-broker-0").await?;
    cluster.change(json!({"image": k.image})).await?;
    cluster.recovers().await
}

async fn operator_runs(k: &Kubernetes, image: &str) -> anyhow::Result<()> {
    kubectl("rollout status deployment weir-operator").await?;
    let get = "get pod -l app.kubernetes.io/name=weir-operator -ojsonpath={..containers[0].image}";
    let is_alone = async || kubectl(get).await.ok().filter(|images| images == image);
    k.until(&format!("the operator runs {image}"), LONG, is_alone).await.map(drop)
}

/// Waits until a cluster serves its messages with the version that has this feature level.
async fn supports(cluster: &Cluster<'_>, level: u32) -> anyhow::Result<()> {
    cluster
        .until(&format!("supports level {level}"), |now| {
            now.status.as_ref().is_some_and(|status| status.feature_level_max == Some(level))
        })
        .await?;
    cluster.recovers().await
}

async fn fail_to_apply_definitions(k: &Kubernetes) -> anyhow::Result<()> {
    let is_job = "request.userInfo.username.endsWith(':weir-definitions')";
    forbid("frozen-definitions", "customresourcedefinitions", is_job).await?;
    let outdated = json!([{"op": "remove", "path": "/spec/versions/0/additionalPrinterColumns/0"}]);
    kubectl(&format!("patch crd topics.weir.dev --type=json -p '{outdated}'")).await?;

    ensure!(shell(&upgrade::command(&k.image)?).await.is_err(), "the Job has succeeded");
    let log = shell(&section(PAGE, "With Kubernetes").command("kubectl -n weir logs")).await?;
    ensure!(log.contains("frozen-definitions"), "{log}");
    Ok(())
}

async fn upgrade_with_own_definitions(k: &Kubernetes) -> anyhow::Result<()> {
    let commands = section("operations/gitops.md", "kubectl").block("helm show crds");
    let (apply, _) = commands.split_once("helm template").context("two steps")?;
    shell(&format!("CHART={}\n{apply}", chart().display())).await?;

    let value = section(PAGE, "With Kubernetes").command("upgradeDefinitions");
    shell(&format!("echo '{value}' | {} -f -", upgrade::command(&k.image)?)).await.map(drop)
}

async fn finalize(cluster: &Cluster<'_>, level: u32) -> anyhow::Result<()> {
    cluster.shows("FinalizeManually", "").await?;
    kubectl("create serviceaccount ops").await?;

    shell(&section(PAGE, "Deciding yourself when to finalize").block("finalize-upgrade")).await?;
    cluster.shows("UpgradeFinalized", "").await?;
    let status = cluster.status().await?;
    assert_eq!((status.feature_level, status.downgrade_possible), (Some(level), Some(false)));
    Ok(())
}
