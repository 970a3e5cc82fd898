//! Fetches the keys of token issuers that have a URL, and replicates them. The metadata leader
//! fetches periodically, and any broker does after it has seen an unknown key id. A broker first
//! claims the fetch in the metadata, so forged tokens cause one fetch per interval in the whole
//! cluster. If a fetch fails, the former keys stay in use.

use anyhow::Context as _;
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::security::{BeginKeyFetch, Issuer, IssuerKey, SetIssuerKeys};
use weir_engine::{Broker, Engine};
use weir_security::{Session, jwt};

/// Number of shortest intervals after which keys are fetched without a cause: 5 minutes.
const PERIOD_INTERVALS: u32 = 30;
/// Number of checks for due fetches in the shortest interval.
const CHECKS_PER_INTERVAL: u32 = 40;
/// Limit of a fetch, from resolving the host to the last byte.
const FETCH_WITHIN: Duration = Duration::from_secs(5);
/// Limit of the headers of a response, and of its body.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Returns true if this broker fetches now. `intervals` have passed since the last fetch from the
/// issuer's URL, if there was one.
fn is_due(intervals: Option<u32>, leads: bool, has_keys: bool, saw_unknown_key: bool) -> bool {
    match intervals {
        None => leads,
        Some(0) => false,
        Some(passed) => saw_unknown_key || leads && (!has_keys || passed >= PERIOD_INTERVALS),
    }
}

/// Keeps the keys current. Two fetches for one issuer begin at least `interval` apart.
pub(crate) async fn keep_current(engine: Engine, api: Broker, interval: Duration) {
    // When each claim was first seen here. The clocks of brokers may differ, so the time in a claim
    // only identifies it.
    let mut claims: HashMap<(String, u64), Instant> = HashMap::new();
    let mut running = HashSet::new();
    let mut fetches = FuturesUnordered::new();
    loop {
        tokio::select! {
            () = tokio::time::sleep(interval / CHECKS_PER_INTERVAL) => {}
            Some(name) = fetches.next() => {
                running.remove(&name);
                continue;
            }
        }
        let security = engine.view.metadata().security.clone();
        claims.retain(|(name, begun_ms), _| security.key_fetches.get(name) == Some(begun_ms));
        let leads = engine.view.controller() == Some(engine.view.broker);
        for (name, issuer) in security.issuers.iter().filter(|(_, i)| !i.jwks_uri.is_empty()) {
            let previous_ms = security.key_fetches.get(name).copied();
            let intervals = previous_ms.map(|begun_ms| {
                let seen = claims.entry((name.clone(), begun_ms)).or_insert_with(Instant::now);
                seen.elapsed().div_duration_f64(interval) as u32
            });
            let saw_unknown_key = api.authenticator.issuers_with_unknown_keys().contains(name);
            if is_due(intervals, leads, !issuer.keys.is_empty(), saw_unknown_key)
                && running.insert(name.clone())
            {
                fetches.push(claim_and_fetch(&engine, issuer.clone(), previous_ms));
            }
        }
    }
}

/// Returns the name of the issuer.
async fn claim_and_fetch(engine: &Engine, issuer: Arc<Issuer>, previous_ms: Option<u64>) -> String {
    let begun_ms = engine.view.now().log_ms;
    let claim = BeginKeyFetch { issuer: issuer.name.clone(), previous_ms, begun_ms };
    // It fails if another broker was faster, or if the metadata group has no leader.
    if let Ok(Ok(_)) =
        timeout(FETCH_WITHIN, engine.propose(CommandKind::BeginKeyFetch(claim))).await
    {
        let result = replace_keys(engine, &issuer, begun_ms).await;
        let label = if result.is_ok() { "ok" } else { "failed" };
        engine.metrics.credentials.key_fetches.with_label_values(&[label]).inc();
        if let Err(error) = result
            && engine.metrics.log_limiter.admit("key fetch", &issuer.name)
        {
            let issuer = &issuer.name;
            let error = format!("{error:#}");
            tracing::warn!(issuer, error, "cannot fetch keys; the former stay in use");
        }
    }
    issuer.name.clone()
}

async fn replace_keys(engine: &Engine, issuer: &Issuer, begun_ms: u64) -> anyhow::Result<()> {
    let document =
        timeout(FETCH_WITHIN, download(issuer)).await.context("no response in time")??;
    let keys = jwt::parse_key_set(&document).map_err(anyhow::Error::msg)?;
    let keys = keys.into_iter().map(|key| IssuerKey { jwk: key.jwk, until_ms: None }).collect();
    let issuer = Issuer { keys, ..issuer.clone() };
    weir_rpc::declare::security::check_issuer(&issuer)?;
    let stored = engine.view.metadata().security.issuers.get(&issuer.name).cloned();
    if stored.is_some_and(|stored| stored.keys != issuer.keys) {
        let act = engine.metrics.audit.act(&Session::broker(), "SetIssuerKeys", &issuer.name);
        let change = CommandKind::SetIssuerKeys(SetIssuerKeys { issuer, begun_ms });
        act.end(timeout(FETCH_WITHIN, engine.propose(change)).await?)?;
    }
    Ok(())
}

async fn download(issuer: &Issuer) -> anyhow::Result<Bytes> {
    let tls = rustls::ClientConfig::builder_with_provider(weir_tls::config::provider())
        .with_safe_default_protocol_versions()?;
    let tls = match issuer.jwks_ca.as_str() {
        "" => tokio::task::spawn_blocking(|| tls.with_native_roots()).await??,
        bundle => tls.with_root_certificates(weir_tls::config::roots(bundle)?),
    };
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
    let client = Client::builder(TokioExecutor::new())
        .http1_max_buf_size(RESPONSE_BYTES_MAX)
        .build(connector.https_only().enable_http1().build());
    // Some providers refuse requests without a user agent.
    let request = hyper::Request::get(&issuer.jwks_uri).header("user-agent", "weir");
    let response = client.request(request.body(Empty::<Bytes>::new())?).await?;
    let status = response.status();
    anyhow::ensure!(status == 200, "the status is {status}; redirects are not followed");
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    Ok(body.map_err(|error| anyhow::anyhow!("cannot read up to 64 KiB: {error}"))?.to_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_leader_fetches_without_a_cause_and_no_cause_shortens_the_interval() {
        let first = |leads, has_keys, saw_unknown_key| {
            (0..100).find(|n| is_due(Some(*n), leads, has_keys, saw_unknown_key))
        };
        assert_eq!([first(true, true, false), first(false, false, false)], [Some(30), None]);
        assert_eq!([first(true, false, false), first(false, true, true)], [Some(1); 2]);
        assert!(is_due(None, true, true, false));
    }
}
