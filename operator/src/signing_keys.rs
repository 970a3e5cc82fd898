//! Fetches the keys with which this Kubernetes signs the tokens of ServiceAccounts.

use crate::reason::{Blocked, Reason};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioExecutor;
use kube::Client;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use weir_security::jwt::{self, Key, Unverified};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";
/// The document's own `jwks_uri` is often unreachable from within the cluster.
const KEYS_PATH: &str = "/openid/v1/jwks";
/// Interval between fetches. Each one shows the brokers that the API server is available.
const INTERVAL: Duration = Duration::from_secs(60);
/// Interval after a failure, or while brokers see unknown key ids, which any caller can cause.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Timeout for the API server, and timeout for a public issuer.
const FETCH_MAX: Duration = Duration::from_secs(2);
/// Largest response of a public issuer.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// What this Kubernetes publishes about its tokens.
#[derive(Clone)]
pub struct Published {
    /// Value of the claim `iss`.
    pub issuer: String,
    /// Its keys.
    pub keys: Vec<Key>,
    /// Time of the response, ms since the epoch.
    pub seen_ms: u64,
}

/// The result of the last fetch, which all clusters share.
pub struct SigningKeys {
    token_file: PathBuf,
    last: Mutex<Option<(Instant, Result<Published, Blocked>)>>,
    /// first and last response since the last outage, ms since the epoch
    reached: Mutex<(u64, u64)>,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    #[serde(default)]
    jwks_uri: String,
}

impl Default for SigningKeys {
    fn default() -> Self {
        Self::new("/var/run/secrets/kubernetes.io/serviceaccount/token".into())
    }
}

impl SigningKeys {
    /// `token_file` has the operator's own token; it does not exist outside of a pod.
    pub fn new(token_file: PathBuf) -> Self {
        Self { token_file, last: Mutex::default(), reached: Mutex::default() }
    }

    /// Returns the issuer and key id of the operator's token. Brokers that lack this key would
    /// refuse clients, too.
    pub fn canary(&self) -> Option<Unverified> {
        jwt::peek(std::fs::read_to_string(&self.token_file).ok()?.trim()).ok()
    }

    /// Records a response of the API server. Returns for how long, in ms, this process has reached
    /// it without an outage.
    pub async fn reached_for_ms(&self, seen_ms: u64) -> u64 {
        let (first_ms, last_ms) = &mut *self.reached.lock().await;
        if seen_ms.abs_diff(*last_ms) > jwt::OUTAGE_AFTER_MS {
            *first_ms = seen_ms;
        }
        *last_ms = seen_ms;
        seen_ms.saturating_sub(*first_ms)
    }

    /// Returns the keys, which are fetched again if that is due. The reason of a failure is
    /// `Outdated` if the API server did not respond.
    pub async fn get(&self, client: &Client, lacks_key: bool) -> Result<Published, Blocked> {
        let mut last = self.last.lock().await;
        if let Some((at, result)) = &*last
            && !is_due(at.elapsed(), lacks_key || result.is_err())
        {
            return result.clone();
        }
        let result = fetch(client).await;
        let result = result.map_err(|error| {
            let is_temporary = match error.downcast_ref() {
                Some(kube::Error::Api(status)) => status.code >= 429,
                other => other.is_some() || error.is::<tokio::time::error::Elapsed>(),
            };
            let reason = if is_temporary { Reason::Outdated } else { Reason::TokenKeysIncomplete };
            Blocked { reason, message: format!("cannot read the API server's keys: {error}") }
        });
        last.insert((Instant::now(), result)).1.clone()
    }
}

fn is_due(age: Duration, is_urgent: bool) -> bool {
    age >= if is_urgent { INTERVAL_MIN } else { INTERVAL }
}

async fn fetch(client: &Client) -> Result<Published, Error> {
    // The requests have no Accept header: the API server refuses `application/json` for its keys.
    let get = |path| http::Request::get(path).body(Vec::new()).map(|r| client.request_text(r));
    let both = futures::future::try_join(get(DISCOVERY_PATH)?, get(KEYS_PATH)?);
    let (discovery, keys) = timeout(FETCH_MAX, both).await??;
    let Discovery { issuer, .. } = serde_json::from_str(&discovery)?;
    let mut keys = jwt::parse_key_set(keys.as_bytes())?;
    // Managed clusters may sign with keys that only their public issuer lists.
    if is_public(&issuer) {
        match timeout(FETCH_MAX, fetch_public(&issuer)).await.unwrap_or_else(|e| Err(e.into())) {
            Ok(more) => keys.extend(more),
            Err(error) => tracing::debug!(issuer, %error, "cannot read the issuer's own keys"),
        }
    }
    Ok(Published { issuer, keys, seen_ms: weir_proto::now_ms() })
}

fn is_public(issuer: &str) -> bool {
    let host = issuer.strip_prefix("https://").and_then(|rest| rest.split(['/', ':']).next());
    host.is_some_and(|host| {
        let is_address = host.parse::<std::net::Ipv4Addr>().is_ok();
        host.contains('.') && !is_address && !host.starts_with("kubernetes.default")
    })
}

async fn fetch_public(issuer: &str) -> Result<Vec<Key>, Error> {
    let document = get_public(format!("{}{DISCOVERY_PATH}", issuer.trim_end_matches('/'))).await?;
    let discovery: Discovery = serde_json::from_slice(&document)?;
    if discovery.issuer != issuer {
        return Err("its discovery document names another issuer".into());
    }
    let keys = get_public(discovery.jwks_uri).await?;
    Ok(jwt::parse_key_set(&keys)?)
}

/// Reads an HTTPS URL with the CAs of the system, without credentials and without redirects.
async fn get_public(url: String) -> Result<Vec<u8>, Error> {
    let tls = hyper_rustls::HttpsConnectorBuilder::new().with_native_roots()?;
    let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .build::<_, String>(tls.https_only().enable_http1().build());
    let response = client.get(url.parse()?).await?;
    if !response.status().is_success() {
        return Err(format!("{url} responds with {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_fetched_each_minute_and_at_most_once_in_ten_seconds() {
        let due = |is_urgent| [9, 10, 59, 60].map(|s| is_due(Duration::from_secs(s), is_urgent));
        assert_eq!(due(false), [false, false, false, true]);
        assert_eq!(due(true), [false, true, true, true]);
    }

    #[test]
    fn only_https_issuers_outside_of_the_cluster_are_asked_for_keys() {
        assert!(is_public("https://oidc.eks.eu-west-1.amazonaws.com/id/1"));
        for issuer in ["https://kubernetes.default.svc", "https://10.0.0.1:6443", "http://a.org"] {
            assert!(!is_public(issuer), "{issuer}");
        }
    }
}
