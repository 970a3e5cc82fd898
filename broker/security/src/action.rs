//! What callers do, and the interface of the decision whether they may.

use crate::session::Session;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};

/// What a request does with a [`Resource`].
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum Action {
    /// Publish messages, also scheduled ones, or cancel them. On the cluster: allocate
    /// producer ids.
    Publish,
    /// Read records by offset, or metrics.
    Read,
    /// Receive and acknowledge messages of a subscription.
    Consume,
    /// Move the position of a subscription.
    Seek,
    /// See that the resource exists, and its status.
    Describe,
    /// Create, change or delete the resource.
    Manage,
    /// Change the cluster.
    Administer,
}

impl Display for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Publish => "publish to",
            Self::Read => "read",
            Self::Consume => "consume",
            Self::Seek => "move the position of",
            Self::Describe => "describe",
            Self::Manage => "change",
            Self::Administer => "administer",
        })
    }
}

/// Object of an [`Action`]. Names are full names, `namespace/name`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Resource<'a> {
    /// The cluster.
    Cluster,
    /// A topic.
    Topic(&'a str),
    /// A subscription.
    Subscription(&'a str),
    /// Inboxes for replies: requesters consume them, and responders publish to them.
    Inboxes,
    /// Metrics of a broker, which name all topics and subscriptions.
    Metrics,
}

/// Decides which requests are permitted.
pub trait Authorizer: Send + Sync {
    /// Returns true if the session may take this action.
    fn permits(&self, session: &Session, action: Action, on: Resource<'_>) -> bool;
}

/// Permits everything.
#[derive(Clone, Copy, Debug, Default)]
pub struct PermitAll;

impl Authorizer for PermitAll {
    fn permits(&self, _: &Session, _: Action, _: Resource<'_>) -> bool {
        true
    }
}
