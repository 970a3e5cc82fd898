//! What an upgrade leaves to do.

use super::access::apply_suggestions;
use super::clients::CLIENT_PORT;
use super::preload::LEVEL_9;
use super::site::{BROKER, CLUSTER, Site, until};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use weir_e2e::upgrade::remove_security_command;
use weir_harness::manual::runbook;
use weir_proto::v1::log_client::LogClient;

/// Drill: FeatureLevelTooLow
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_resource_is_applied_once_the_upgrade_is_finalized() -> Result<()> {
    let finalize = async |site: Site, after: &str, remedy: Value| {
        let template = site.preloading(LEVEL_9).await?;
        site.create_cluster(json!({"template": template, "finalizeAfter": after})).await?;
        site.fill().await?;
        site.declare("Exchange/events", json!({"bindings": [{"topic": "orders"}]})).await?;
        site.shows("Exchange/events", "FeatureLevelTooLow").await?;

        site.roll_to(Value::Null).await?;
        site.change(CLUSTER, remedy).await?;
        site.recovers("Exchange/events", "FeatureLevelTooLow").await?;
        site.has_messages().await
    };

    let waiting = Site::empty("waiting").await?;
    let hurried = waiting.neighbour("hurried").await?;
    let at_once = json!({"finalizeAfter": runbook("FeatureLevelTooLow").command("0")});
    tokio::try_join!(finalize(waiting, "10s", json!({})), finalize(hurried, "1h", at_once))?;
    Ok(())
}

/// Pauses the cluster, and waits until its broker runs without security.
async fn remove_security(site: &Site) -> Result<()> {
    site.change(CLUSTER, json!({"paused": true})).await?;
    site.shows(CLUSTER, "Paused").await?;

    let before = site.get(BROKER).await?;
    site.run(&remove_security_command()).await?;
    site.replaced(&before).await
}

/// Drill: OpenSinceUpgrade
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn an_open_cluster_is_closed_after_its_clients_have_grants() -> Result<()> {
    let site = Site::start("open").await?;
    remove_security(&site).await?;
    let before = site.get(BROKER).await?;
    site.change(CLUSTER, json!({"paused": false})).await?;
    site.replaced(&before).await?;
    site.shows(CLUSTER, "OpenSinceUpgrade").await?;
    site.ready(CLUSTER).await?;

    let read_anonymously = async || {
        let channel = site.endpoint(CLIENT_PORT).await?.connect().await?;
        anyhow::Ok(LogClient::new(channel).fetch(site.fetch_request()).await?)
    };
    until("everybody can read", read_anonymously).await?;

    let section = runbook("OpenSinceUpgrade");
    let shop = site.neighbour("shop").await?;
    let token = shop.token_for(&site.audience()).await?;
    site.read(&site.channel().await?, &token).await?;
    apply_suggestions(&site, "OpenSinceUpgrade").await?;

    site.configure(serde_yaml_ng::from_str(&section.command("listeners:"))?).await?;
    site.holds(CLUSTER, "Secured").await?;
    site.read(&site.channel().await?, &token).await?;
    ensure!(read_anonymously().await.is_err());
    site.has_messages().await
}
