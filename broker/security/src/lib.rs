//! Who calls a broker, and what the caller may do. A listener creates a [`Session`] for each
//! caller, and an [`Authorizer`] decides every request about a topic, a subscription or the
//! cluster.

use std::fmt::{self, Display, Formatter};
use std::net::IpAddr;
use std::sync::Arc;

/// Kind of a [`Principal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PrincipalKind {
    /// A process on the machine of the broker.
    Local,
    /// A broker of the cluster.
    Broker,
    /// A caller that has not proved its identity.
    Anonymous,
}

/// Identity of a caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Principal {
    /// Kind of the identity.
    pub kind: PrincipalKind,
    /// Name within the kind; empty if there is only one.
    pub name: Arc<str>,
}

impl Display for Principal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            PrincipalKind::Local => "local",
            PrincipalKind::Broker => "broker",
            PrincipalKind::Anonymous => "anonymous",
        };
        if self.name.is_empty() { f.write_str(kind) } else { write!(f, "{kind}:{}", self.name) }
    }
}

/// A caller and the way in which it is connected.
#[derive(Clone, Debug)]
pub struct Session {
    /// Identity of the caller.
    pub principal: Principal,
    /// Protocol of the listener, such as `grpc`.
    pub protocol: &'static str,
    /// Address of the caller; `None` within this process and on a Unix socket.
    pub peer: Option<IpAddr>,
}

impl Default for Session {
    /// Session of a caller within this process.
    fn default() -> Self {
        Self::local("inproc")
    }
}

impl Session {
    fn of(kind: PrincipalKind, protocol: &'static str, peer: Option<IpAddr>) -> Self {
        Self { principal: Principal { kind, name: "".into() }, protocol, peer }
    }

    /// Session of a caller on the machine of the broker.
    pub fn local(protocol: &'static str) -> Self {
        Self::of(PrincipalKind::Local, protocol, None)
    }

    /// Session of a broker that acts for itself or for another broker.
    pub fn broker() -> Self {
        Self::of(PrincipalKind::Broker, "peer", None)
    }

    /// Session of a caller that has not proved its identity.
    pub fn anonymous(protocol: &'static str, peer: IpAddr) -> Self {
        Self::of(PrincipalKind::Anonymous, protocol, Some(peer))
    }
}

/// What a request does with a [`Resource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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
