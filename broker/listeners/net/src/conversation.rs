//! What the connections of queue protocols share beside their buffers: their deadlines, the record
//! of a refusal, and their way from the listener of one protocol to the server of another.

use futures::future::BoxFuture;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use weir_engine::Broker;
use weir_engine::memory::budget::Connection;
use weir_tls::dial::Stream;

/// Time within which a connection must be open.
pub const OPEN_WITHIN: Duration = Duration::from_secs(10);
/// Time for a client to read the last frames, which a reset could overtake.
pub const LINGER: Duration = Duration::from_secs(2);
/// Time after which a silent connection is closed, unless it is open. An open one counts as a call.
pub const IDLE_MAX: Duration = Duration::from_secs(60);

/// A connection that a listener passes on.
pub struct Passed {
    /// Its further bytes.
    pub stream: Box<dyn Stream>,
    /// The bytes of the new protocol that were read already.
    pub beginning: Vec<u8>,
    /// As in [`Accepted`](crate::Accepted).
    pub connection: Arc<Connection>,
    /// As in [`Accepted`](crate::Accepted).
    pub stop: CancellationToken,
}

/// The server of a protocol that shares the port of another one.
pub trait Guest: Send + Sync + 'static {
    /// Serves a connection in the task of its listener, so that the limits of the port still apply.
    fn serve(self: Arc<Self>, passed: Passed) -> BoxFuture<'static, ()>;
}

/// Counts a refusal under `reason`, and logs it unless there are many.
pub fn record_refusal(broker: &Broker, on: &Connection, reason: &'static str, what: impl Display) {
    broker.metrics().rejected.with_label_values(&[reason]).inc();
    if let Some(left_out) = broker.metrics().log_limiter.admit(on.origin.protocol, reason) {
        let address = on.origin.peer.map(tracing::field::display);
        tracing::warn!(address, left_out, "{}", what.to_string().escape_debug());
    }
}
