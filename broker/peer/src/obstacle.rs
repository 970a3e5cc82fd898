//! Why a broker with an empty disk is no member yet.

use tonic::{Code, Status};

/// What the broker waits for. Each is logged when it changes.
#[derive(PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The peers that do not answer, with their errors.
    Silent(String),
    /// Another broker forms the cluster.
    NotFirst,
    /// The error of the attempt to form it.
    NotFormed(String),
    /// No broker of the cluster with this id answers.
    NoMember(String),
    /// The members that were asked, with their refusals.
    Refused(String),
    /// The names of two members whose histories contradict each other.
    TwoHistories(String, String),
}

impl Obstacle {
    pub(crate) fn log(&self) {
        match self {
            Self::Silent(silent) => {
                tracing::info!(silent, "waiting for the other brokers to form a cluster");
            }
            Self::NotFirst => {
                tracing::info!("found all brokers; the first by name will form the cluster");
            }
            Self::NotFormed(error) => {
                tracing::info!(error, "cannot form the cluster yet; retrying");
            }
            Self::NoMember(cluster) => tracing::warn!(
                cluster,
                "the disk is empty and no broker of the cluster answers; waiting to join it. If all its \
                 data is lost, begin a new cluster with empty folders and without --cluster-id"
            ),
            Self::Refused(error) => tracing::warn!(error, "cannot join the cluster yet; retrying"),
            Self::TwoHistories(one, other) => tracing::error!(
                "{one} and {other} have each accepted a loss of data without the other; this broker \
                 joins once the brokers of one history are stopped"
            ),
        }
    }
}

/// Describes a peer whose hello has failed.
pub(crate) fn why_silent(name: &str, address: &str, error: &anyhow::Error) -> String {
    let cause = match error.downcast_ref::<Status>() {
        Some(status) if status.message() == weir_proto::UNKNOWN_METHOD => {
            "that is no peer port".to_owned()
        }
        _ => cause(error),
    };
    format!("{name} at {address}: {cause}")
}

/// Describes the refusal of a request to join under `name`.
pub(crate) fn why_refused(name: &str, error: &anyhow::Error) -> String {
    match error.downcast_ref::<Status>() {
        Some(status) if status.code() == Code::NotFound => {
            format!("{}; register it with `weir cluster add {name}`", status.message())
        }
        _ => cause(error),
    }
}

fn cause(error: &anyhow::Error) -> String {
    let status = error.downcast_ref::<Status>();
    status.map_or_else(|| error.root_cause().to_string(), |status| status.message().to_owned())
}
