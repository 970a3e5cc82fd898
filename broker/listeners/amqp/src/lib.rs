//! The listener for AMQP 0-9-1, with the extensions and the error texts of RabbitMQ. It translates
//! methods into calls of [`weir_engine::queues`] and [`weir_queues`].
//!
//! | file | owns |
//! |---|---|
//! | `input.rs`, `output.rs` | the frames of a connection, and heartbeats |
//! | `handshake.rs`, `client.rs` | the login, and what all channels know about the client |
//! | `connection.rs` | the way of a frame to its channel, and the end of a connection |
//! | `channel/` | the methods of a channel |
//! | `message/` | the conversion between messages and records |
//! | `errors.rs` | reply codes |

#![warn(missing_docs)]

mod channel;
mod client;
pub mod codec;
mod connection;
mod errors;
mod handshake;
mod input;
mod message;
mod output;

use futures::future::BoxFuture;
use std::sync::Arc;

use weir_gateway::Gateway;
use weir_net::{Accepted, Guest, Lifetime, Listener};
use weir_queues::{IDLE_MAX, TransactionIds};

/// The server of all AMQP listeners of a broker.
pub struct AmqpServer {
    shared: client::Shared,
}

impl AmqpServer {
    /// Creates the server of a running broker. `successor` serves the connections of AMQP 1.0.
    pub fn new(
        gateway: Gateway,
        transaction_ids: Arc<TransactionIds>,
        successor: Arc<dyn Guest>,
    ) -> Arc<Self> {
        Arc::new(Self { shared: client::Shared { gateway, transaction_ids, successor } })
    }
}

impl Listener for AmqpServer {
    fn protocol(&self) -> &'static str {
        "amqp"
    }

    fn lifetime(&self) -> Lifetime {
        Lifetime::Quiet { idle_max: IDLE_MAX }
    }

    fn connection(&self, accepted: Accepted) -> BoxFuture<'_, ()> {
        Box::pin(connection::serve(&self.shared, accepted))
    }
}
