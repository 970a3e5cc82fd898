//! Revokes the tokens of deleted ServiceAccounts. A watch reports deletions as they happen. Those
//! that it misses are found by comparing the accounts that brokers have seen with the API server.
//! There is no cache of accounts, so that a stale one cannot cause a revocation.

use super::plan::TOKEN_LIFETIME_MS_MAX;
use crate::brokers::BrokerError;
use crate::context::Context;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::PartialObjectMeta;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Client, ResourceExt as _};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::{Notify, broadcast};
use weir_proto::{names, v1};

/// Deletions that wait for a cluster. If there are more, its accounts are compared.
const WAITING_MAX: usize = 4_096;
/// Interval between comparisons.
const COMPARE_EVERY: Duration = Duration::from_secs(600);
/// Interval while a broker does not report its accounts.
const COMPARE_INCOMPLETE_EVERY: Duration = Duration::from_secs(30);
/// Timeout of a comparison.
const COMPARE_MAX: Duration = Duration::from_secs(300);
/// Delay before a failed revocation or comparison is retried.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Concurrent reads of a comparison.
const READS_MAX: usize = 8;

/// Why a comparison failed.
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    /// A request to the API server failed.
    #[error("{0}")]
    Kube(#[from] kube::Error),
    /// A call to the brokers failed.
    #[error("{0}")]
    Brokers(#[from] BrokerError),
}

/// Passes the deletions of ServiceAccounts on to all clusters.
pub struct Deletions(broadcast::Sender<Deleted>);

#[derive(Clone)]
enum Deleted {
    Uid(String),
    /// The watch has started again, and may have missed deletions.
    Unknown,
}

impl Default for Deletions {
    fn default() -> Self {
        Self(broadcast::Sender::new(WAITING_MAX))
    }
}

impl Deletions {
    /// Watches the metadata of all ServiceAccounts. It never returns.
    pub async fn watch(&self, client: &Client) {
        let accounts = Api::<PartialObjectMeta<ServiceAccount>>::all(client.clone());
        let mut events = watcher(accounts, Config::default()).default_backoff().boxed();
        while let Some(event) = events.next().await {
            // sending fails only while there is no cluster
            match event {
                Ok(Event::Delete(account)) => {
                    drop(self.0.send(account.uid().map_or(Deleted::Unknown, Deleted::Uid)));
                }
                Ok(Event::InitDone) => drop(self.0.send(Deleted::Unknown)),
                Ok(_) => {}
                Err(error) => tracing::info!(%error, "cannot watch ServiceAccounts; retrying"),
            }
        }
    }

    /// Revokes deleted accounts in the cluster with this admin address. It never returns.
    pub async fn revoke_at(&self, context: &Context, address: &str) {
        let (mut deleted, missed) = (self.0.subscribe(), Notify::new());
        let following = async {
            loop {
                let Ok(Deleted::Uid(uid)) = deleted.recv().await else {
                    missed.notify_one();
                    continue;
                };
                while let Err(error) = revoke(context, address, &uid).await {
                    tracing::info!(address, uid, %error, "cannot revoke an account; retrying");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        };
        let comparing = async {
            loop {
                let pause = match tokio::time::timeout(COMPARE_MAX, compare(context, address)).await
                {
                    Ok(Ok(true)) => COMPARE_EVERY,
                    Ok(Ok(false)) | Err(_) => COMPARE_INCOMPLETE_EVERY,
                    Ok(Err(error)) => {
                        tracing::debug!(address, %error, "cannot compare accounts; retrying");
                        RETRY_AFTER
                    }
                };
                let _ = tokio::time::timeout(pause, missed.notified()).await;
            }
        };
        tokio::select! { () = following => {}, () = comparing => {} }
    }
}

/// Revokes the accounts that brokers have seen and that no longer exist. Returns true if all
/// brokers have reported theirs.
pub async fn compare(context: &Context, address: &str) -> Result<bool, CompareError> {
    let snapshot = context.brokers.snapshot(address).await?;
    context.brokers.add_reports(address, &snapshot).await;
    let seen: BTreeMap<_, _> =
        snapshot.reports().flat_map(|r| r.service_accounts.clone()).collect();
    let check = |(uid, name): (String, String)| async move {
        let parts = name.split_once('/').filter(|(a, b)| names::is_part(a) && names::is_part(b));
        let Some((namespace, name)) = parts else { return Ok(()) };
        let accounts = Api::<ServiceAccount>::namespaced(context.client.clone(), namespace);
        if accounts.get_metadata_opt(name).await?.and_then(|a| a.uid()).as_ref() != Some(&uid) {
            revoke(context, address, &uid).await?;
        }
        Ok::<_, CompareError>(())
    };
    futures::stream::iter(seen).map(Ok).try_for_each_concurrent(READS_MAX, check).await?;
    Ok(snapshot.reports().count() >= snapshot.metadata.brokers.len())
}

async fn revoke(context: &Context, address: &str, uid: &str) -> Result<(), BrokerError> {
    // a token may also be accepted during the outage grace, which is at most as long as its life
    let until_ms = weir_proto::now_ms() + 2 * TOKEN_LIFETIME_MS_MAX;
    let of = Some(v1::revocation::Of::ServiceAccountUid(uid.to_owned()));
    let request = v1::Revocation { of, until_ms };
    context.brokers.security(address, |mut at| async move { at.revoke(request).await }).await?;
    tracing::info!(address, uid, "revoked the tokens of a deleted ServiceAccount");
    Ok(())
}
