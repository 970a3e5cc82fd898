//! The way of a connection from the listener of one protocol to the server of another.

use futures::future::BoxFuture;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use weir_engine::memory::budget::Connection;
use weir_tls::dial::Stream;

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
