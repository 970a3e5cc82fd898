//! One of the brokers that `weir serve` runs.

use std::net::SocketAddr;
use weir_security::settings::Protocol;

/// Name and addresses of one broker.
#[derive(Clone)]
pub(super) struct Addresses {
    pub(super) name: String,
    pub(super) client: SocketAddr,
    pub(super) peer: SocketAddr,
    pub(super) admin: SocketAddr,
    pub(super) metrics: SocketAddr,
    /// Those of the protocols beside gRPC.
    pub(super) further: Vec<(Protocol, SocketAddr)>,
}

impl Addresses {
    pub(super) fn of(&self, protocol: Protocol) -> Option<SocketAddr> {
        self.further.iter().find(|(own, _)| *own == protocol).map(|(_, at)| *at)
    }
}
