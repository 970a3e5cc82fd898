//! The failures of a cluster's reconciliation.

use crate::apply::explain;
use crate::brokers::BrokerError;
use crate::reason::Blocked;
use std::time::Duration;
use thiserror::Error;

/// Timeout of a reconciliation.
pub const RECONCILE_TIMEOUT: Duration = Duration::from_secs(20);

/// Why the reconciliation of a cluster failed. It is retried.
#[derive(Debug, Error)]
pub enum ClusterError {
    /// A request to the API server failed.
    #[error("{doing}: {}", explain(source))]
    Kube { doing: &'static str, source: kube::Error },
    /// The API server or a broker did not respond in time.
    #[error("the reconciliation took longer than {RECONCILE_TIMEOUT:?}")]
    TooLong,
    /// A call to the brokers failed.
    #[error("{doing}: {source}")]
    Brokers { doing: &'static str, source: BrokerError },
    /// An object has changed since it was read; the next reconciliation decides again.
    #[error("{0}")]
    Outdated(String),
    /// A certificate cannot be issued.
    #[error("{0}")]
    Certificate(#[from] weir_tls::Error),
    /// The cluster stays as it is until an administrator acts.
    #[error("{}", .0.message)]
    Blocked(Blocked),
}

pub(super) fn kube(doing: &'static str) -> impl Fn(kube::Error) -> ClusterError {
    move |source| ClusterError::Kube { doing, source }
}
