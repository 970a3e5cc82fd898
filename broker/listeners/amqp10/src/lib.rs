//! The server for AMQP 1.0, with the mapping of JMS that Qpid JMS uses. The listener for AMQP 0-9-1
//! passes it the connections that begin with its header. It translates frames into calls of
//! [`weir_queues`].
//!
//! | file | owns |
//! |---|---|
//! | `codec/` | values, frames, and the named fields of performatives |
//! | `handshake.rs`, `client.rs` | the login, and what all sessions know about the client |
//! | `connection.rs` | the way of a frame to its session, and the end of a connection |
//! | `session.rs` | the links of a session |
//! | `terminus.rs`, `nodes.rs` | sources and targets, and the queues behind them |
//! | `incoming.rs` | messages from the client, and their outcomes |
//! | `outgoing.rs`, `outbox.rs` | messages to the client |
//! | `session_window.rs`, `link_credit.rs` | flow control for those messages, without I/O |
//! | `transactions.rs` | local transactions |
//! | `message/` | the conversion between messages and records |
//! | `errors.rs` | conditions |

#![warn(missing_docs)]

mod client;
pub mod codec;
mod connection;
mod errors;
mod handshake;
mod incoming;
mod link_credit;
pub mod message;
mod nodes;
mod outbox;
mod outgoing;
mod session;
mod session_window;
mod terminus;
mod transactions;

pub use errors::Fault;

use futures::future::BoxFuture;
use std::sync::Arc;
use weir_gateway::Gateway;
use weir_net::{Guest, Passed};
use weir_queues::TransactionIds;

/// The server for the AMQP 1.0 connections of a broker.
pub struct Amqp10Server(client::Shared);

impl Amqp10Server {
    /// Creates the server of a running broker.
    pub fn new(gateway: Gateway, transaction_ids: Arc<TransactionIds>) -> Arc<Self> {
        Arc::new(Self(client::Shared { gateway, transaction_ids }))
    }
}

impl Guest for Amqp10Server {
    fn serve(self: Arc<Self>, passed: Passed) -> BoxFuture<'static, ()> {
        Box::pin(async move { connection::serve(&self.0, passed).await })
    }
}
