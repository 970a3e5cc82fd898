//! The listener for STOMP 1.0 to 1.2, with the destinations of RabbitMQ's plugin. It translates
//! frames into calls of [`weir_queues`].
//!
//! | file | owns |
//! |---|---|
//! | `codec.rs` | the bytes of frames |
//! | `websocket.rs` | the same bytes inside a WebSocket |
//! | `wire.rs` | the frames to a client, and the reason for an ERROR |
//! | `connection.rs` | the login, the reading of frames, and the end of a connection |
//! | `session.rs` | the commands |
//! | `source.rs` | the queue and the consumer that the headers of a SUBSCRIBE ask for |
//! | `subscription.rs` | messages to the client, until it settles them |
//! | `ids.rs` | the headers `message-id` and `ack` |
//! | `message.rs` | the conversion between messages and records |

#![warn(missing_docs)]

pub mod codec;
mod connection;
mod ids;
mod message;
mod session;
mod source;
mod subscription;
pub mod websocket;
mod wire;

use connection::Transport;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use weir_gateway::Gateway;
use weir_net::{Accepted, Guest, Lifetime, Listener, Passed};
use weir_queues::{IDLE_MAX, TransactionIds};

/// The server of all STOMP listeners of a broker, and of the WebSockets that HTTP passes on.
pub struct StompServer {
    shared: connection::Shared,
    ping_after: Duration,
}

impl StompServer {
    /// Creates the server of a running broker. A silent WebSocket gets a ping after `ping_after`.
    pub fn new(
        gateway: Gateway,
        transaction_ids: Arc<TransactionIds>,
        ping_after: Duration,
    ) -> Arc<Self> {
        Arc::new(Self { shared: connection::Shared { gateway, transaction_ids }, ping_after })
    }
}

impl Listener for StompServer {
    fn protocol(&self) -> &'static str {
        "stomp"
    }

    fn lifetime(&self) -> Lifetime {
        Lifetime::Quiet { idle_max: IDLE_MAX }
    }

    fn connection(&self, Accepted { stream, connection, stop }: Accepted) -> BoxFuture<'_, ()> {
        let passed = Passed { stream: Box::new(stream), beginning: Vec::new(), connection, stop };
        Box::pin(connection::serve(&self.shared, passed, Transport::Tcp))
    }
}

impl Guest for StompServer {
    fn serve(self: Arc<Self>, passed: Passed) -> BoxFuture<'static, ()> {
        let transport = Transport::WebSocket { ping_after: self.ping_after };
        Box::pin(async move { connection::serve(&self.shared, passed, transport).await })
    }
}
