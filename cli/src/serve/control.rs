//! Calls of `weir serve` to its brokers. Like the operator it uses their admin ports, which do not
//! depend on the listeners and the grants that the user declares.

use super::member::Addresses;
use super::secrets::Secrets;
use anyhow::Context as _;
use backon::{ConstantBuilder, Retryable as _};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};
use weir_client::is_transient;
use weir_proto::v1;
use weir_proto::v1::metadata_client::MetadataClient;
use weir_proto::v1::security_client::SecurityClient;

/// Time within which the brokers must form a cluster and answer. Opening a large store takes some
/// time.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);
/// Time within which a broker must return its metadata.
const METADATA_WITHIN: Duration = Duration::from_secs(1);
/// Time within which a change must be applied, and then reach all brokers.
const CHANGE_WITHIN: Duration = Duration::from_secs(30);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Default)]
pub(super) struct Control {
    brokers: Vec<Channel>,
    issuer: Option<v1::Issuer>,
}

/// Returns the first page of a broker's metadata, which has the brokers.
async fn metadata(broker: &Channel) -> Option<v1::GetMetadataResponse> {
    let mut broker = MetadataClient::new(broker.clone());
    let get = tokio::time::timeout(METADATA_WITHIN, broker.get(v1::GetMetadataRequest::default()));
    Some(get.await.ok()?.ok()?.into_inner())
}

impl Control {
    pub(super) fn new(list: &[Addresses], secrets: Option<&Secrets>) -> anyhow::Result<Self> {
        let dialer = weir_tls::dial::Dialer::default();
        dialer.set(secrets.map(|secrets| secrets.member.clone()));
        let mut brokers = Vec::new();
        for Addresses { name, admin, .. } in list {
            let endpoint = Endpoint::from_shared(format!("http://{admin}"))?;
            let endpoint = endpoint.connect_timeout(CHANGE_WITHIN).timeout(CHANGE_WITHIN);
            brokers.push(endpoint.connect_with_connector_lazy(dialer.connector(Some(name))));
        }
        Ok(Self { brokers, issuer: secrets.map(Secrets::issuer) })
    }

    /// Calls one broker after the other, until one answers or refuses permanently.
    pub(super) async fn call<T, R>(&self, call: impl Fn(Channel) -> R) -> Result<T, Status>
    where
        R: Future<Output = Result<Response<T>, Status>>,
    {
        let mut last = Status::unavailable("there is no broker");
        for broker in &self.brokers {
            match call(broker.clone()).await {
                Err(status) if is_transient(&status) => last = status,
                answer => return answer.map(Response::into_inner),
            }
        }
        Err(last)
    }

    /// Waits until the cluster has a metadata leader and all `brokers`, which are client addresses
    /// by name. Returns the brokers that have joined.
    pub(super) async fn formed(
        &self,
        brokers: &HashMap<&str, &str>,
    ) -> anyhow::Result<Vec<v1::Broker>> {
        let end = Instant::now() + ANSWERS_WITHIN;
        let mut known = v1::GetMetadataResponse::default();
        let is_named = |b: &&v1::Broker| brokers.get(&*b.name) == Some(&&*b.client_address);
        for broker in self.brokers.iter().cycle() {
            let newer = metadata(broker).await.filter(|answer| answer.version >= known.version);
            known = newer.unwrap_or(known);
            let is_led = known.controller != 0;
            let is_late = Instant::now() >= end;
            // A broker whose data is rebuilt joins later, while the others already serve clients.
            if is_led && (is_late || known.brokers.iter().filter(is_named).count() >= brokers.len())
            {
                break;
            }
            let old = weir_proto::rolled_back(&known);
            anyhow::ensure!(
                is_led || 2 * old.len() < brokers.len(),
                "the volumes of {} were rolled back to older copies, and the other brokers are not \
                 a majority; restore their newest folders, or the folders of all brokers from a \
                 time at which the cluster was stopped",
                old.join(" and ")
            );
            let state = match known.brokers[..] {
                [] => "could not be started",
                _ => "are running, but have no leader",
            };
            anyhow::ensure!(!is_late, "the brokers {state}; the reasons are printed above");
            tokio::time::sleep(PAUSE).await;
        }
        // Clients may ask any broker, and so far only one has the leader and the addresses.
        self.replicated(known.version, Instant::now() + METADATA_WITHIN).await;
        Ok(known.brokers)
    }

    /// Waits until the brokers that answer have a version of the metadata, at most until `end`.
    async fn replicated(&self, version: u64, end: Instant) {
        for broker in &self.brokers {
            while Instant::now() < end
                && metadata(broker).await.is_some_and(|known| known.version < version)
            {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Applies the issuer of `--secure`, and waits until the running brokers accept its tokens.
    pub(super) async fn apply_issuer(&self) -> anyhow::Result<()> {
        let Some(issuer) = &self.issuer else { return Ok(()) };
        let end = Instant::now() + CHANGE_WITHIN;
        let apply =
            |broker| async { SecurityClient::new(broker).apply_issuer(issuer.clone()).await };
        let applied = (|| self.call(apply))
            .retry(ConstantBuilder::new().with_delay(PAUSE).without_max_times())
            .when(|status| is_transient(status) && Instant::now() < end)
            .await
            .map_err(weir_client::Error::from);
        let applied = applied.context(
            "cannot store the issuer of tokens; if the data is from an older version, start \
             without --secure and run `weir cluster finalize-upgrade`",
        )?;
        self.replicated(applied.version, end).await;
        Ok(())
    }
}
