//! Secrets that are missing, or that the operator may not use.

use super::site::Site;
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use weir_harness::manual::runbook;

const USER: &str = "StreamUser/erp";

/// Drill: SecretNotFound
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_secret_is_used_once_it_has_its_key_and_the_label() -> Result<()> {
    let site = Site::start("passwords").await?;
    let reference = json!({"name": "erp", "key": "password"});
    site.declare(USER, json!({"password": {"secretRef": reference}})).await?;
    site.shows(USER, "SecretNotFound").await?;

    site.apply("Secret/erp", json!({"stringData": {"other": "correct horse"}})).await?;
    site.shows(USER, "SecretNotLabelled").await?;

    site.run(&runbook("SecretNotFound").command("kubectl label").replace("NAME", "erp")).await?;
    ensure!(site.shows(USER, "SecretNotFound").await?.contains("key password"));

    site.apply("Secret/erp", json!({"stringData": {"password": "correct horse"}})).await?;
    site.recovers(USER, "SecretNotFound").await?;
    site.has_messages().await
}

/// Drill: NoSecretsAccess
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn the_chart_or_the_command_of_the_message_gives_access_to_secrets() -> Result<()> {
    let site = Site::of_chart().await?;
    let by_command = site.neighbour("by-command").await?;
    let by_chart = site.neighbour("by-chart").await?;
    let admitted = "cluster.allowedNamespaces={by-command,by-chart}";
    site.k.install(None, &[admitted])?;
    for team in [&by_command, &by_chart] {
        team.declare(USER, json!({"clusterRef": site.reference()})).await?;
    }

    let message = by_command.shows(USER, "NoSecretsAccess").await?;
    weir_e2e::shell(message.split_once("run: ").context("a command")?.1).await?;
    by_command.recovers(USER, "NoSecretsAccess").await?;

    by_chart.shows(USER, "NoSecretsAccess").await?;
    let value = runbook("NoSecretsAccess").command("secret");
    site.k.install(None, &[admitted, &format!("{value}={{by-chart}}")])?;
    by_chart.recovers(USER, "NoSecretsAccess").await?;

    for team in [&by_command, &by_chart] {
        team.get("Secret/erp-weir").await?;
    }
    site.has_messages().await
}
