//! The listener for Kafka's protocol. It translates requests into calls of the facade, and passes
//! record batches on as they are. `apis.rs` has the table of everything that it offers.

#![warn(missing_docs)]

mod acls;
mod apis;
pub mod codec;
mod configs;
mod connection;
mod context;
mod errors;
mod fetch;
mod fetch_session;
mod group_configs;
mod groups;
mod limits;
mod memory;
mod metadata;
mod offsets;
mod partition;
mod produce;
mod read_replicas;
mod replicas;
mod responses;
mod sasl;
mod share;
mod topic_configs;
mod topic_pages;
mod topics;
mod transactions;
mod users;

pub use fetch::fetched_records;

use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use weir_engine::Broker;
use weir_gateway::Gateway;
use weir_net::{Accepted, Lifetime, Listener};

/// Time after which a connection without requests is closed, as Kafka's `connections.max.idle.ms`.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The server of all Kafka listeners of a broker.
pub struct KafkaServer {
    broker: Broker,
    shared: apis::Shared,
}

impl KafkaServer {
    /// Creates the server of a running broker.
    pub fn new(gateway: Gateway) -> Arc<Self> {
        Arc::new(Self { broker: gateway.broker().clone(), shared: apis::Shared::new(gateway) })
    }
}

impl Listener for KafkaServer {
    fn protocol(&self) -> &'static str {
        "kafka"
    }

    fn lifetime(&self) -> Lifetime {
        Lifetime::Quiet { idle_max: IDLE_MAX }
    }

    fn connection(&self, accepted: Accepted) -> BoxFuture<'_, ()> {
        Box::pin(connection::serve(&self.broker, &self.shared, accepted))
    }
}
