//! The gRPC listener: one file for each service, and their shared state.

mod access;
mod admin;
mod apis;
mod authentication;
mod backup;
mod balancing;
mod change;
mod clients;
mod exchanges;
mod forwarded;
mod groups;
mod leases;
mod log;
mod measured;
mod metadata;
mod methods;
mod offsets;
mod pages;
mod pipeline;
mod prefetch;
mod publisher;
mod queues;
mod read;
mod receive;
mod redirect;
mod relay;
mod requester;
mod routed;
mod security;
mod server;
mod services;
mod session;
mod shared_stream;
mod subscriber;
mod transactions;

pub use forwarded::ForwardedServices;
pub use server::GrpcServer;

use std::ops::Deref;
use std::sync::Arc;
use weir_engine::Broker;
use weir_engine::memory::budget::{Answers, Connection};
use weir_gateway::Gateway;
use weir_security::{Channel, Origin, Session};

/// Replaces the filter of the logs; returns why a filter is refused.
pub type SetLogFilter = fn(&str) -> Result<(), String>;

/// Reports the ports and certificates that are in use.
pub type Report = Arc<dyn Fn() -> weir_proto::v1::SecurityReport + Send + Sync>;

/// Shared state of all services.
#[derive(Clone)]
pub struct GrpcContext {
    broker: Broker,
    set_log_filter: SetLogFilter,
    report: Report,
    mounted: Arc<[apis::Mounted]>,
    gateway: Gateway,
    relay: Option<relay::Relay>,
}

impl Deref for GrpcContext {
    type Target = Broker;

    fn deref(&self) -> &Broker {
        &self.broker
    }
}

impl GrpcContext {
    /// Adds the state of the services to a running broker.
    pub fn new(gateway: Gateway, set_log_filter: SetLogFilter, report: Report) -> Self {
        Self {
            broker: gateway.broker().clone(),
            set_log_filter,
            report,
            mounted: Arc::new([]),
            gateway,
            relay: None,
        }
    }

    /// Lets clients call a leader through this broker, which reaches the others by `connector`.
    pub fn with_relay(self, connector: weir_rpc::forwarded::Connector) -> Self {
        Self { relay: Some(relay::Relay::new(self.broker.clone(), connector)), ..self }
    }

    /// Adds the APIs of other systems to the services for clients.
    pub fn with_apis(self, apis: Vec<weir_rpc::api::ForeignApi>) -> Self {
        let mounted = apis.into_iter().map(|api| apis::Mounted::new(&self, api)).collect();
        Self { mounted, ..self }
    }

    /// Serves the partitions of all brokers.
    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// Connection of a request, for its share of the memory budget.
    fn connection<T>(&self, request: &tonic::Request<T>) -> Arc<Connection> {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// Session of a request. One that has not passed `authentication.rs` is anonymous.
    fn session<T>(&self, request: &tonic::Request<T>) -> Session {
        let unknown = || Arc::new(Origin { channel: Channel::Plain, ..Origin::default() });
        request.extensions().get().cloned().unwrap_or_else(|| Session::anonymous(unknown()))
    }

    /// The session of a read by offset, with the zone that the request names.
    fn reader_session<T>(&self, request: &tonic::Request<T>) -> Session {
        let zone = request.metadata().get(weir_proto::ZONE);
        self.session(request).in_zone(zone.map_or(&[][..], |zone| zone.as_bytes()))
    }

    /// Memory budget for the messages in answers to a request.
    pub fn answers<T>(&self, request: &tonic::Request<T>) -> Answers {
        self.budget().answers(self.connection(request))
    }
}
