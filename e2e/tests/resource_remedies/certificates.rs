//! Certificates that are old, unusable or not trusted.

use super::clients::{CLIENT_PORT, sign_in};
use super::preload::SLOW_CLOCK;
use super::site::{BROKER, CLUSTER, ORDERS, Site, until};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::path::Path;
use weir_e2e::security::direct::{DAY, now_ms};
use weir_harness::manual::runbook;
use weir_tls::{Identity, Leaf};

/// Port of the listener `partners`.
const PARTNERS: u16 = 7430;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// More than one handshake a second, in the five minutes over which the alert takes its rate.
const HANDSHAKES: u32 = 301;

fn authority() -> Result<Identity> {
    Ok(Identity::authority("partners", now_ms() - DAY_MS, 30 * DAY)?)
}

/// Issues a certificate that ends a day after `at_ms`.
fn issue(site: &Site, ca: &Identity, at_ms: u64) -> Result<Identity> {
    let namespace = site.namespace;
    let hosts = vec![
        format!("default.{namespace}.svc"),
        format!("*.default-brokers.{namespace}.svc.cluster.local"),
    ];
    Ok(ca.issue(&Leaf { name: "weir".into(), hosts, uri: None, lifetime: DAY }, at_ms)?)
}

async fn store(site: &Site, leaf: &Identity, ca: &Identity) -> Result<()> {
    let files = json!({"tls.crt": leaf.chain, "tls.key": leaf.key, "ca.crt": ca.chain});
    site.apply("Secret/partners", json!({"stringData": files})).await
}

fn with_partners(tls: Value) -> Value {
    json!({"listeners": [{"name": "grpc"}, {"name": "partners", "port": PARTNERS, "tls": tls}]})
}

fn with_secret(name: &str) -> Value {
    with_partners(json!({"secretRef": {"name": name}}))
}

/// Waits until the broker reports this certificate.
async fn served(site: &Site, leaf: &Identity) -> Result<()> {
    let fingerprint = leaf.certificate()?.fingerprint;
    until("the certificate is served", async || {
        let security = site.get(CLUSTER).await?["status"]["security"].to_string();
        ensure!(security.contains(&fingerprint), "{security}");
        Ok(())
    })
    .await
}

async fn connect(site: &Site, ca: &str, token: &str) -> Result<()> {
    Ok(sign_in(&site.channel_trusting(ca, PARTNERS).await?, token).await?)
}

async fn container(site: &Site) -> Result<Value> {
    Ok(site.get(BROKER).await?["status"]["containerStatuses"][0]["containerID"].take())
}

/// Returns the share of its lifetime that the certificate of `partners` has used.
async fn used_lifetime(site: &Site) -> Result<f64> {
    let begin = site.metric("weir_tls_not_before_seconds", "partners").await?;
    let end = site.metric("weir_tls_not_after_seconds", "partners").await?;
    ensure!(begin < end, "the listener has no certificate");
    Ok((now_ms() as f64 / 1_000.0 - begin) / (end - begin))
}

/// Drill: WeirCertificateNotRenewed; WeirCertificateExpiresSoon
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_certificate_is_renewed_before_and_after_it_has_expired() -> Result<()> {
    let site = Site::start("renewals").await?;
    let before = container(&site).await?;
    let token = site.token().await?;
    let ca = authority()?;
    let serve = async |left_ms: u64| {
        let leaf = issue(&site, &ca, now_ms() + left_ms - DAY_MS)?;
        store(&site, &leaf, &ca).await?;
        site.change(CLUSTER, with_secret("partners")).await?;
        served(&site, &leaf).await?;
        used_lifetime(&site).await
    };

    ensure!(serve(DAY_MS / 5).await? > 3.0 / 4.0);
    ensure!(serve(DAY_MS).await? < 3.0 / 4.0);

    ensure!(serve(3 * MINUTE_MS / 2).await? > 7.0 / 8.0);
    let open = site.channel_trusting(&ca.chain, PARTNERS).await?;
    sign_in(&open, &token).await?;
    ensure!(site.shows(CLUSTER, "CertificateInvalid").await?.contains("expired"));
    until("new connections fail", async || {
        ensure!(connect(&site, &ca.chain, &token).await.is_err());
        Ok(())
    })
    .await?;
    sign_in(&open, &token).await?;

    ensure!(serve(DAY_MS).await? < 3.0 / 4.0);
    connect(&site, &ca.chain, &token).await?;
    assert_eq!(container(&site).await?, before);
    site.has_messages().await
}

/// Drill: CertificateInvalid
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_listener_serves_while_its_field_or_its_secret_is_repaired() -> Result<()> {
    let site = Site::start("unusable").await?;
    let before = container(&site).await?;
    let token = site.token().await?;
    let ca = authority()?;
    let first = issue(&site, &ca, now_ms())?;
    store(&site, &first, &ca).await?;

    site.configure(with_secret("absent")).await?;
    ensure!(site.shows(CLUSTER, "CertificateInvalid").await?.contains("secretRef"));
    connect(&site, &site.published_ca().await?, &token).await?;

    site.change(CLUSTER, with_secret("partners")).await?;
    site.recovers(CLUSTER, "CertificateInvalid").await?;
    served(&site, &first).await?;

    let second = issue(&site, &ca, now_ms())?;
    store(&site, &Identity { key: first.key, ..second.clone() }, &ca).await?;
    ensure!(site.shows(CLUSTER, "CertificateInvalid").await?.contains("key"));
    connect(&site, &ca.chain, &token).await?;

    store(&site, &second, &ca).await?;
    site.recovers(CLUSTER, "CertificateInvalid").await?;
    served(&site, &second).await?;
    assert_eq!(container(&site).await?, before);
    site.has_messages().await
}

/// The suite `cert_manager` installs cert-manager instead.
///
/// Drill: IssuerKindMissing
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_cluster_recovers_when_its_issuer_is_removed() -> Result<()> {
    let site = Site::start("no-issuer").await?;
    site.change(CLUSTER, with_partners(json!({"issuerRef": {"name": "corp"}}))).await?;
    site.shows(CLUSTER, "IssuerKindMissing").await?;

    site.configure(with_partners(json!({}))).await?;
    site.recovers(CLUSTER, "IssuerKindMissing").await?;
    site.ready(ORDERS).await?;
    connect(&site, &site.published_ca().await?, &site.token().await?).await?;
    site.has_messages().await
}

/// Drill: WeirTlsReloadFails
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn a_broker_reloads_once_the_certificate_or_its_clock_is_corrected() -> Result<()> {
    let site = Site::start("reloads").await?;
    site.roll_to(site.preloading(SLOW_CLOCK).await?).await?;
    let failures = async || site.metric("weir_tls_reload_failures_total", "").await;
    let ca = authority()?;

    // It is valid for the operator, but not yet for the broker.
    let early = issue(&site, &ca, now_ms() + Identity::BACKDATED_MS - MINUTE_MS)?;
    let fail = async || {
        let before = failures().await?;
        store(&site, &early, &ca).await?;
        site.change(CLUSTER, with_secret("partners")).await?;
        ensure!(site.shows(CLUSTER, "CertificateInvalid").await?.contains("not valid"));
        ensure!(failures().await? > before);
        site.logs(&["ERROR", "listener partners: certificate"]).await
    };

    fail().await?;
    let backdated = issue(&site, &ca, now_ms())?;
    store(&site, &backdated, &ca).await?;
    served(&site, &backdated).await?;
    site.recovers(CLUSTER, "CertificateInvalid").await?;

    fail().await?;
    site.roll_to(Value::Null).await?;
    served(&site, &early).await?;
    site.recovers(CLUSTER, "CertificateInvalid").await?;
    site.has_messages().await
}

/// Replaces the serving CA, without time for clients to load the new one.
async fn rotate_ca(site: &Site) -> Result<()> {
    let old = site.published_ca().await?;
    site.run("kubectl annotate streamcluster default weir.dev/rotate-ca=serving,compromised")
        .await?;
    until("the CA is replaced", async || {
        ensure!(!site.published_ca().await?.contains(old.trim()));
        Ok(())
    })
    .await
}

/// Drill: WeirTlsHandshakesFail
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn only_a_mount_without_sub_path_follows_a_new_ca() -> Result<()> {
    let site = Site::start("handshakes").await?;
    let token = site.token().await?;
    let failures = async || site.metric("weir_tls_handshake_failures_total", "").await;
    let channel = async |file: &Path| {
        site.channel_trusting(&std::fs::read_to_string(file)?, CLIENT_PORT).await
    };
    let name = runbook("WeirTlsHandshakesFail").command("weir-").replace("NAME", "default");
    let volume = json!({"configMap": {"name": name}});

    let stale = site.mount("Pod/stale", volume.clone(), Some("ca.crt")).await?;
    sign_in(&channel(&stale).await?, &token).await?;
    rotate_ca(&site).await?;
    let distrustful = channel(&stale).await?;
    until("enough handshakes have failed", async || {
        for _ in 0..50 {
            assert!(sign_in(&distrustful, &token).await.is_err());
        }
        ensure!(failures().await? >= f64::from(HANDSHAKES));
        Ok(())
    })
    .await?;

    let current = site.mount("Pod/current", volume, None).await?.join("ca.crt");
    rotate_ca(&site).await?;
    until("the mount has the new CA", async || {
        ensure!(std::fs::read_to_string(&current)? == site.published_ca().await?);
        Ok(())
    })
    .await?;

    let before = failures().await?;
    sign_in(&channel(&current).await?, &token).await?;
    assert_eq!(failures().await?, before);
    site.has_messages().await
}
