//! A listener gets its certificate from cert-manager, whose issuer then changes its CA.

use super::certificates::{containers, serving};
use super::direct::{DAY, now_ms};
use crate::{Kubernetes, LONG, NAMESPACE};
use anyhow::{Context as _, ensure};
use serde_json::json;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use weir_crds::StreamCluster;
use weir_harness::manual::runbook;
use weir_tls::Identity;

const PORT: u16 = 7431;

const ISSUER: &str = "{apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: corp}, \
    spec: {ca: {secretName: corp-ca}}}";

/// Without cert-manager, the cluster reports that and continues to serve. With it, clients that
/// trust the published CAs never fail.
pub async fn replace_ca(k: &Kubernetes, home: &Path) -> anyhow::Result<()> {
    let before = containers(k).await?;
    let corp = json!({"name": "corp", "port": PORT, "tls": {"issuerRef": {"name": "corp"}}});
    k.change_cluster(json!({"listeners": [{"name": "grpc", "port": 7420}, corp],
        "tls": {"rotation": {"overlap": "10s"}}}))
        .await?;
    k.reason_is::<StreamCluster>(NAMESPACE, "default", "IssuerKindMissing").await?;
    crate::plugin::names(k, "default", "IssuerKindMissing", "").await?;
    assert_eq!(serving(k, 7420, &k.published_ca().await?).await?, 3);

    let _cert_manager = install(k, home).await?;
    k.ready::<StreamCluster>("default").await?;
    pending_certificate_is_described(k).await?;

    let old = Identity::authority("old", now_ms(), 90 * DAY)?;
    k.put_certificate("corp-ca", &old, &old).await?;
    k.apply(ISSUER).await?;
    let is_issued = async || (serving(k, PORT, &old.chain).await.ok()? == 3).then_some(());
    k.until("the certificate of cert-manager is served", LONG, is_issued).await?;
    let is_valid = async || (!is_certificate_invalid(k).await.ok()?).then_some(());
    k.until("the certificate is valid", LONG, is_valid).await?;

    let new = Identity::authority("new", now_ms(), 90 * DAY)?;
    k.put_certificate("corp-ca", &new, &new).await?;
    let begun = Instant::now();
    while serving(k, PORT, &new.chain).await? < 3 {
        ensure!(begun.elapsed() < LONG, "the certificate was not issued again");
        let published = k.published_ca().await?;
        tokio::time::sleep(Duration::from_millis(500)).await; // a client's copy lags behind
        assert_eq!(serving(k, PORT, &published).await?, 3, "with the published CAs");
    }
    println!("the new CA of cert-manager's issuer was in use after {:.0?}", begun.elapsed());
    assert_eq!(serving(k, PORT, &k.published_ca().await?).await?, 3);
    assert_eq!(containers(k).await?, before);
    k.change_cluster(json!({"listeners": null})).await?;
    k.settled(3, LONG).await.map(drop)
}

async fn is_certificate_invalid(k: &Kubernetes) -> anyhow::Result<bool> {
    let conditions = k.cluster().await?.status.context("a status")?.conditions;
    Ok(conditions.iter().any(|condition| condition.reason == "CertificateInvalid"))
}

async fn pending_certificate_is_described(k: &Kubernetes) -> anyhow::Result<()> {
    let describe = runbook("CertificateInvalid").command("kubectl describe");
    let describe = describe.replace("NAME", "default").replace("LISTENER", "corp");
    let is_described = async || {
        ensure!(is_certificate_invalid(k).await?);
        let description = crate::shell(&format!("{describe} -n {NAMESPACE}")).await?;
        ensure!(description.contains("Secret does not exist"), "{description}");
        Ok(())
    };
    k.until_ok("the Certificate is not issued", LONG, is_described).await.map(drop)
}

async fn install(k: &Kubernetes, home: &Path) -> anyhow::Result<Child> {
    let folder = crate::tool("cert-manager");
    k.kubectl(&["apply", "--server-side", "-f", &folder.join("crds").to_string_lossy()]).await?;
    // kubectl fails at once while a definition has no conditions
    let wait = async || k.kubectl(&["wait", "--for=condition=Established", "crd", "--all"]).await;
    k.until("the definitions are established", LONG, async || wait().await.ok()).await?;
    let log = File::create(home.join("cert-manager.log"))?;
    Command::new(folder.join("controller")).stderr(log).kill_on_drop(true).spawn().context("start")
}
