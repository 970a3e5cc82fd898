//! Tokens that brokers refuse, cannot verify, or accept after their end.

use super::access::REFUSALS;
use super::clients::{metric, sign_in};
use super::site::{CLUSTER, Site, until};
use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;
use tonic::Code;
use weir_e2e::load::Load;
use weir_e2e::security::direct::{DAY, now_ms};
use weir_e2e::{HOST, LONG, faults};
use weir_harness::manual::runbook;
use weir_harness::{free_address, try_eventually};
use weir_tls::{Identity, Leaf};

const AUTHENTICATIONS: &str = "weir_authentication_total";

/// Shortest lifetime of a token that Kubernetes issues.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);
/// Time for which brokers accept an expired token also without an outage.
const LEEWAY: Duration = Duration::from_secs(10);

/// Drill: WeirAuthenticationFails
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn the_audit_log_names_a_wrong_audience() -> Result<()> {
    let site = Site::start("audiences").await?;
    let channel = site.channel().await?;
    let failures = async || site.metric(AUTHENTICATIONS, "failed").await;
    let wrong = site.token_for("weir").await?;
    for _ in 0..REFUSALS {
        assert_eq!(sign_in(&channel, &wrong).await.unwrap_err().code(), Code::Unauthenticated);
    }
    let before = failures().await?;
    ensure!(before >= f64::from(REFUSALS));

    site.logs(&[r#""kind":"authn""#, r#""remote":"10."#, "audience"]).await?;
    site.holds(CLUSTER, "TokensVerifiable").await?;
    let cluster = site.get(CLUSTER).await?;
    let audience = cluster["status"]["audience"].as_str().context("an audience")?;
    site.read(&channel, &site.token_for(audience).await?).await?;
    assert_eq!(failures().await?, before);
    site.has_messages().await
}

async fn published_keys(site: &Site) -> Result<String> {
    site.run(&runbook("TokenKeysIncomplete").command("kubectl get")).await
}

/// Drill: TokenKeysIncomplete
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn brokers_fetch_the_keys_of_an_issuer_once_they_reach_it() -> Result<()> {
    let site = Site::start("issuers").await?;
    let ca = Identity::authority("corp", now_ms(), DAY)?;
    let labels = json!({"weir.dev/credentials": "true"});
    let secret = json!({"metadata": {"labels": labels}, "stringData": {"ca.crt": ca.chain}});
    site.apply("Secret/corp", secret).await?;

    let address = format!("{HOST}:{}", free_address().port());
    let jwks = json!({"uri": format!("https://{address}/keys"), "caSecretRef": {"name": "corp"}});
    let issuer = json!({"name": "corp", "issuer": format!("https://{address}"), "jwks": jwks});
    site.change(CLUSTER, json!({"tokenIssuers": [issuer]})).await?;
    ensure!(site.shows(CLUSTER, "TokenKeysIncomplete").await?.contains("corp"));

    let folder = tempfile::tempdir()?;
    let leaf = Leaf { name: "login".into(), hosts: vec![HOST.into()], uri: None, lifetime: DAY };
    let Identity { chain, key } = ca.issue(&leaf, now_ms())?;
    std::fs::write(folder.path().join("server.pem"), chain + &key)?;
    let keys = published_keys(&site).await?;
    let response = format!("HTTP/1.0 200 OK\r\ncontent-length: {}\r\n\r\n{keys}", keys.len());
    std::fs::write(folder.path().join("keys"), response)?;

    let mut server = Command::new("openssl");
    server.args(["s_server", "-quiet", "-HTTP", "-accept", &address]).current_dir(&folder);
    let _server = server.stdin(Stdio::null()).kill_on_drop(true).spawn()?;
    site.holds(CLUSTER, "TokensVerifiable").await?;
    site.has_messages().await
}

/// Drill: TokenKeysIncomplete
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn declared_keys_replace_those_that_kubernetes_does_not_publish() -> Result<()> {
    let site = Site::start("unpublished").await?;
    let replace_path = async |old: &str, new: &str| {
        let roles = "weir-operator system:service-account-issuer-discovery";
        site.run(&format!(
            "kubectl get clusterrole {roles} -o json | sed 's|{old}|{new}|' | kubectl replace -f -"
        ))
        .await
    };
    replace_path("/openid/v1/jwks", "/withheld").await?;

    let drill = async {
        site.shows(CLUSTER, "TokenKeysIncomplete").await?;
        site.has_messages().await.context("known keys remain valid")?;

        let issuer = json!({"name": "kubernetes", "issuer": "https://kubernetes.default.svc",
            "jwks": {"keys": published_keys(&site).await?}});
        site.change(CLUSTER, json!({"tokenIssuers": [issuer]})).await?;
        site.holds(CLUSTER, "TokensVerifiable").await?;
        site.has_messages().await?;

        site.change(CLUSTER, json!({"tokenIssuers": null})).await?;
        site.shows(CLUSTER, "TokenKeysIncomplete").await
    };
    let result = drill.await;

    replace_path("/withheld", "/openid/v1/jwks").await?;
    result?;
    site.holds(CLUSTER, "TokensVerifiable").await
}

/// Drill: WeirExpiredTokensAccepted
#[tokio::test]
#[ignore = "needs Kubernetes: make e2e-resource-remedies"]
async fn clients_outlast_their_tokens_in_an_outage_and_get_new_ones_after_it() -> Result<()> {
    let site = Site::of_chart().await?;
    let home = site.k.home.as_deref().context("this test needs the cluster of `make e2e`")?;
    site.declare("Topic/load", json!({"partitions": 3})).await?;
    site.ready("Topic/load").await?;
    let load = Load::start(&site.k, &["--topic=weir/load", "--rate=2", "--size=1"]).await?;

    // This token is younger than that of the load.
    let source = json!({"serviceAccountToken": {"audience": site.audience(), "path": "token",
        "expirationSeconds": TOKEN_LIFETIME.as_secs()}});
    let volume = json!({"projected": {"sources": [source]}});
    let file = site.mount("Pod/client", volume, None).await?.join("token");
    let first = std::fs::read_to_string(&file)?;
    let channel = site.channel().await?;
    let ip = site.broker_ip().await?;
    let accepted = async || metric(&ip, AUTHENTICATIONS, "grace").await;

    faults::command(home, "stop-api").await?;
    tokio::time::sleep(TOKEN_LIFETIME + LEEWAY).await;
    let symptom = until("expired tokens are accepted", async || {
        sign_in(&channel, &first).await?;
        ensure!(accepted().await? > 0.0);
        Ok(())
    })
    .await;

    faults::command(home, "start-api").await?;
    symptom?;
    let renewed = try_eventually(LONG, async || {
        let token = std::fs::read_to_string(&file)?;
        ensure!(token != first, "the kubelet has not renewed the token");
        Ok(token)
    })
    .await?;
    site.declare("Topic/afterwards", json!({"partitions": 1})).await?;
    site.ready("Topic/afterwards").await?;
    load.verify(&site.k, "an outage that is longer than the lifetime of tokens").await?;

    let before = accepted().await?;
    sign_in(&site.channel().await?, &renewed).await?;
    site.has_messages().await?;
    assert_eq!(accepted().await?, before);
    Ok(())
}
