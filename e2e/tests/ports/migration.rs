//! The manual's "Securing an open cluster", with three brokers under verified load. The clients are
//! in the topic's namespace, so they need no further grants.

use anyhow::{Context as _, ensure};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use std::error::Error as _;
use weir_crds::StreamCluster;
use weir_e2e::load::Load;
use weir_e2e::security::certificates::containers;
use weir_e2e::upgrade::remove_security_command;
use weir_e2e::{Kubernetes, LONG, NAMESPACE, kubectl, shell};
use weir_harness::manual::section;
use weir_proto::v1::FetchRequest;
use weir_proto::v1::log_client::LogClient;
use weir_tls::dial::connector;

const PAGE: &str = "security/overview.md";
const CLIENT_PORT: u16 = 7420;
const PORTS: [u16; 3] = [CLIENT_PORT, 7421, 7422];

/// The values of the manual's second step.
const PREPARED: &str = "security.push.allowed={hooks.example.org},\
    monitoring.namespaces={monitoring},security.administrators[0].serviceAccount=weir/ops";

pub(super) async fn run(k: &Kubernetes) -> anyhow::Result<()> {
    let manual = section(PAGE, "Securing an open cluster");
    remove_security(k).await?;
    await_plaintext_ports(k, &PORTS).await?;
    k.mount(json!([]));
    let anonymous = start_load(k).await?;

    upgrade(k).await?;
    await_not_secured(k, "OpenSinceUpgrade").await?;
    await_plaintext_ports(k, &[CLIENT_PORT]).await?;
    let upgraded = containers(k).await?;

    k.install(None, &[PREPARED, &manual.command("security.mode=Optional")])?;
    k.settings_are_loaded().await?;
    await_not_secured(k, "Permissive").await?;
    anonymous.verify(k, "the internal ports change to TLS").await?;

    k.mount_token();
    let authenticated = start_load(k).await?;
    k.install(None, &[PREPARED, &manual.command("security.mode=Enforce")])?;
    shell(&section(PAGE, "Security").block("condition=Secured")).await?;
    await_plaintext_ports(k, &[]).await?;
    authenticated.verify(k, "the client port changes to TLS").await?;

    ensure!(containers(k).await? == upgraded, "a broker has restarted after the first step");
    Ok(())
}

async fn remove_security(k: &Kubernetes) -> anyhow::Result<()> {
    k.change_cluster(json!({"paused": true})).await?;
    k.reason_is::<StreamCluster>(NAMESPACE, "default", "Paused").await?;

    let before = k.brokers().await?;
    let in_namespace = format!("kubectl -n {NAMESPACE} ");
    shell(&remove_security_command().replace("kubectl ", &in_namespace)).await?;
    await_restarts(k, &before).await
}

/// Resumes the cluster, which the operator then treats as one from a version without security.
async fn upgrade(k: &Kubernetes) -> anyhow::Result<()> {
    let before = k.brokers().await?;
    k.change_cluster(json!({"paused": null})).await?;
    await_restarts(k, &before).await?;

    let has_migrated = async || {
        let security = k.cluster().await?.status.and_then(|status| status.security);
        let mode = security.and_then(|security| security.internal_tls);
        ensure!(mode.as_deref() == Some("Required"), "the mode is {mode:?}");

        let events = kubectl("get events --field-selector reason=Migrating").await?;
        ensure!(events.contains("Preferred") && events.contains("Required"), "{events}");
        Ok(())
    };
    k.until_ok("the internal ports require TLS", LONG, has_migrated).await?;
    k.settled(3, LONG).await.map(drop)
}

async fn await_restarts(k: &Kubernetes, before: &[Pod]) -> anyhow::Result<()> {
    for pod in before {
        k.restarted(pod).await?;
    }
    Ok(())
}

/// Starts the only load, and waits until the brokers store its records.
async fn start_load(k: &Kubernetes) -> anyhow::Result<Load> {
    let load = Load::start(k, &["--topic=weir/load", "--rate=20", "--size=100"]).await?;

    let first = ["consume", "--topic=weir/load", "--from=latest", "--max=1"];
    k.run(&format!("first-{}", weir_proto::now_ms()), &first).await?;
    Ok(load)
}

async fn await_not_secured(k: &Kubernetes, reason: &str) -> anyhow::Result<()> {
    let has_reason = async || {
        let conditions = k.cluster().await?.status.context("no status")?.conditions;
        let secured = conditions.iter().find(|condition| condition.type_ == "Secured");
        ensure!(secured.is_some_and(|c| c.status == "False" && c.reason == reason), "{secured:?}");
        Ok(())
    };
    k.until_ok(&format!("Secured has the reason {reason}"), LONG, has_reason).await.map(drop)
}

/// Waits until each broker answers calls without TLS at exactly these ports.
async fn await_plaintext_ports(k: &Kubernetes, open: &[u16]) -> anyhow::Result<()> {
    let are_open = async || {
        for port in PORTS {
            for channel in k.channels(port, connector(None, || Ok(None))).await? {
                let failure = LogClient::new(channel).fetch(FetchRequest::default()).await.err();
                // A transport error has a source, and a status from the broker has none.
                let is_answered = failure.as_ref().is_none_or(|status| status.source().is_none());
                ensure!(is_answered == open.contains(&port), "port {port}: {failure:?}");
            }
        }
        Ok(())
    };
    k.until_ok(&format!("only the ports {open:?} accept plain text"), LONG, are_open)
        .await
        .map(drop)
}
