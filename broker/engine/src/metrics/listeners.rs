//! Metrics of the ports of a broker.

use super::series::{Series, counters};
use prometheus::IntCounterVec;

/// Metrics of the ports of a broker.
pub struct ListenerMetrics {
    /// Connections that have completed their handshake, by listener and protocol.
    pub accepted: IntCounterVec,
}

impl ListenerMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let help = "Connections that were admitted and have completed their handshake";
        let labels = ["listener", "protocol"];
        Self { accepted: counters(r, "weir_connections_accepted_total", help, &labels) }
    }
}
