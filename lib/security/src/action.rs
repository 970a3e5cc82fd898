//! What callers do, and the objects of their actions.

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

impl Action {
    /// All actions.
    pub const ALL: [Self; 7] = [
        Self::Publish,
        Self::Read,
        Self::Consume,
        Self::Seek,
        Self::Describe,
        Self::Manage,
        Self::Administer,
    ];
}

impl Display for Action {
    /// Writes the name that policies use.
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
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
    /// A transactional id. The grants of a topic with the same name also apply to it.
    TransactionalId(&'a str),
    /// Inboxes for replies: requesters consume them, and responders publish to them.
    Inboxes,
    /// The temporary queues of a namespace whose names a broker generates.
    TemporaryQueues(&'a str),
    /// Metrics of a broker, which name all topics and subscriptions.
    Metrics,
}

impl<'a> Resource<'a> {
    /// Full name of a topic, a subscription or a transactional id.
    #[inline]
    pub fn name(self) -> Option<&'a str> {
        match self {
            Self::Topic(name) | Self::Subscription(name) | Self::TransactionalId(name) => {
                Some(name)
            }
            Self::Cluster | Self::Inboxes | Self::TemporaryQueues(_) | Self::Metrics => None,
        }
    }

    /// Namespace of a named resource, and its name there.
    #[inline]
    pub fn split(self) -> Option<(&'a str, &'a str)> {
        let name = self.name()?;
        // for short texts, this is faster than `split_once`
        let at = name.bytes().position(|byte| byte == b'/')?;
        Some((&name[..at], &name[at + 1..]))
    }
}

impl Display for Resource<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Subscription(name) => write!(f, "subscription {name}"),
            Self::TransactionalId(name) => write!(f, "transactional id {name}"),
            Self::Inboxes => f.write_str("inboxes"),
            Self::TemporaryQueues(namespace) => {
                write!(f, "temporary queues in namespace {namespace}")
            }
            Self::Metrics => f.write_str("metrics"),
        }
    }
}
