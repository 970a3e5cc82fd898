//! Who counts as one caller when a broker divides its resources.

use std::net::IpAddr;
use std::sync::Arc;
use weir_security::{PrincipalKind, Session};

/// A principal, or the anonymous clients at one address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CallerKey {
    /// The principal with this name.
    Principal(Arc<str>),
    /// The anonymous clients at this address, or those without one.
    Anonymous(Option<IpAddr>),
}

impl CallerKey {
    /// Returns the key of a session's caller.
    pub fn of(Session { principal, origin, .. }: &Session) -> Self {
        match principal.kind {
            PrincipalKind::Anonymous => Self::Anonymous(origin.peer),
            _ => Self::Principal(principal.name.clone()),
        }
    }
}
