//! Revokes the tokens of deleted ServiceAccounts. A watch reports deletions as they happen. Those
//! that it misses are found by comparing the accounts that brokers have seen with the API server.
//! If deletions would fill the brokers' list, accounts are revoked only once brokers have seen them.
//! There is no cache of accounts, so that a stale one cannot cause a revocation.

use super::ledger::{Ledger, REVOKED_FOR};
use crate::brokers::BrokerError;
use crate::context::Context;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::ServiceAccount;
use kube::api::PartialObjectMeta;
use kube::runtime::watcher::{Config, Event};
use kube::{Api, ResourceExt as _};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::{Mutex, Notify, broadcast};
use weir_proto::{names, v1};

/// Deletions that wait for a cluster. If there are more, its accounts are compared.
const WAITING_MAX: usize = 4_096;
/// Deletions within [`REVOKED_FOR`] that are revoked at once. The brokers' list has 10,000 places.
const AT_ONCE_MAX: usize = 4_000;
/// Interval at which the further ones are searched among the accounts that brokers have seen.
const DEFERRED_EVERY: Duration = Duration::from_secs(5);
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
pub struct Deletions {
    sender: broadcast::Sender<Deleted>,
    at_once_max: usize,
}

#[derive(Clone)]
enum Deleted {
    Uid(String),
    /// The watch has started again, and may have missed deletions.
    Unknown,
}

impl Default for Deletions {
    fn default() -> Self {
        Self::new(AT_ONCE_MAX)
    }
}

impl Deletions {
    /// Beyond `at_once_max` recent deletions, only accounts that brokers have seen are revoked.
    pub fn new(at_once_max: usize) -> Self {
        Self { sender: broadcast::Sender::new(WAITING_MAX), at_once_max }
    }

    /// Watches the metadata of the ServiceAccounts in the watched namespaces. It never returns.
    pub async fn watch(&self, Context { namespaces, client, .. }: &Context) {
        let mut events =
            namespaces.events::<PartialObjectMeta<ServiceAccount>>(client, &Config::default());
        while let Some((_, event)) = events.next().await {
            let deleted = match event {
                Event::Delete(account) => account.uid().map_or(Deleted::Unknown, Deleted::Uid),
                Event::InitDone => Deleted::Unknown,
                _ => continue,
            };
            drop(self.sender.send(deleted)); // fails only while there is no cluster
        }
    }

    /// Revokes deleted accounts in the cluster with this admin address. It never returns.
    pub async fn revoke_at(&self, context: &Context, address: &str) {
        let mut deleted = self.sender.subscribe();
        let missed = Notify::new();
        let ledger = Mutex::new(Ledger::new(self.at_once_max));
        let following = async {
            loop {
                let Ok(Deleted::Uid(uid)) = deleted.recv().await else {
                    missed.notify_one();
                    continue;
                };
                if !ledger.lock().await.admit(&uid, Instant::now()) {
                    continue;
                }
                while let Err(error) = revoke(context, address, &uid).await {
                    tracing::info!(address, uid, %error, "cannot revoke an account; retrying");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
            }
        };
        let deferred = async {
            loop {
                tokio::time::sleep(DEFERRED_EVERY).await;
                if let Err(error) = revoke_deferred(context, address, &ledger).await {
                    tracing::info!(address, %error, "cannot check deleted accounts; retrying");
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
        tokio::select! { () = following => {}, () = deferred => {}, () = comparing => {} }
    }
}

/// Revokes the deferred accounts that brokers have seen. They do not report revoked ones.
async fn revoke_deferred(
    context: &Context,
    address: &str,
    ledger: &Mutex<Ledger>,
) -> Result<(), BrokerError> {
    if !ledger.lock().await.has_deferred(Instant::now()) {
        return Ok(());
    }
    let snapshot = context.brokers.snapshot(address).await?;
    context.brokers.add_reports(address, &snapshot).await;
    let seen: Vec<String> =
        snapshot.reports().flat_map(|r| r.service_accounts.keys().cloned()).collect();
    let due = ledger.lock().await.deferred_among(seen);
    for uid in due {
        revoke(context, address, &uid).await?;
    }
    Ok(())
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
        let watched = parts.filter(|(namespace, _)| context.namespaces.contains(namespace));
        let Some((namespace, name)) = watched else { return Ok(()) };
        let accounts = Api::<ServiceAccount>::namespaced(context.client.clone(), namespace);
        let found = match accounts.get_metadata_opt(name).await {
            Err(error) if context.namespaces.is_withdrawn(&error) => return Ok(()),
            found => found?,
        };
        if found.and_then(|a| a.uid()).as_ref() != Some(&uid) {
            revoke(context, address, &uid).await?;
        }
        Ok::<_, CompareError>(())
    };
    futures::stream::iter(seen).map(Ok).try_for_each_concurrent(READS_MAX, check).await?;
    Ok(snapshot.reports().count() >= snapshot.metadata.brokers.len())
}

async fn revoke(context: &Context, address: &str, uid: &str) -> Result<(), BrokerError> {
    let until_ms = weir_proto::now_ms() + REVOKED_FOR.as_millis() as u64;
    let of = Some(v1::revocation::Of::ServiceAccountUid(uid.to_owned()));
    let request = v1::Revocation { of, until_ms };
    context.brokers.security(address, |mut at| async move { at.revoke(request).await }).await?;
    tracing::info!(address, uid, "revoked the tokens of a deleted ServiceAccount");
    Ok(())
}
