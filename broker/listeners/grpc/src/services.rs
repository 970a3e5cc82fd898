//! The services of each listener, with health and reflection.

use crate::GrpcContext;
use crate::relay::Relaying;
use tonic::service::Routes;
use tonic_reflection::server::Error;
use weir_engine::memory::budget::Requests;
use weir_proto::v1::{
    access_server::AccessServer, admin_server::AdminServer, backup_server::BackupServer,
    balancing_server::BalancingServer, connections_server::ConnectionsServer,
    exchanges_server::ExchangesServer, groups_server::GroupsServer, log_server::LogServer,
    metadata_server::MetadataServer, publisher_server::PublisherServer,
    queues_server::QueuesServer, requester_server::RequesterServer,
    security_server::SecurityServer, session_server::SessionServer,
    subscriber_server::SubscriberServer, transactions_server::TransactionsServer,
};
use weir_rpc::call_layer::CallLayer;
use weir_rpc::response::Reserving;

/// Largest request for health or reflection, in bytes; an answer may repeat it.
const SMALL_REQUEST_BYTES_MAX: usize = 4 << 10;
/// Memory of a stream for reflection, in bytes: a few answers with the largest description of a
/// file.
const REFLECTION_BYTES: usize = 512 << 10;

impl GrpcContext {
    /// Builds the services of the client listener.
    pub fn client_services(&self) -> Result<Routes, Error> {
        let listed = "Publisher Subscriber Requester Log Groups Session Metadata Admin Security Access Backup \
                      Transactions Exchanges Queues Connections Balancing";
        Ok(self.for_clients(self.reflection(listed)?))
    }

    /// The same without reflection, which takes milliseconds and megabytes to build.
    pub fn bare_client_services(&self) -> Routes {
        self.for_clients(Routes::default())
    }

    fn for_clients(&self, first: Routes) -> Routes {
        let limit = weir_proto::MESSAGE_BYTES_MAX;
        let publisher = PublisherServer::new(self.clone()).max_decoding_message_size(limit);
        let subscriber = SubscriberServer::new(self.clone()).max_decoding_message_size(limit);
        let requester = RequesterServer::new(self.clone()).max_decoding_message_size(limit);
        let backup = BackupServer::new(self.clone()).max_decoding_message_size(limit);
        let transactions = TransactionsServer::new(self.clone()).max_decoding_message_size(limit);
        let requests = &self.budget().client_requests();
        let services = self
            .common_services(first, requests)
            .add_service(self.layered(self.relaying(publisher), requests))
            .add_service(self.layered(self.relaying(subscriber), requests))
            .add_service(self.layered(self.relaying(LogServer::new(self.clone())), requests))
            .add_service(self.layered(requester, requests))
            .add_service(self.layered(backup, requests))
            .add_service(self.layered(transactions, requests))
            .add_service(self.layered(ConnectionsServer::new(self.clone()), requests))
            .add_service(self.layered(GroupsServer::new(self.clone()), requests))
            .add_service(self.layered(SessionServer::new(self.clone()), requests));
        self.authenticated(self.with_sasl(services))
    }

    /// Builds the services of the admin listener.
    pub fn admin_services(&self) -> Result<Routes, Error> {
        let requests = &self.budget().admin_requests();
        let listed = "Admin Metadata Security Access Exchanges Queues Balancing";
        Ok(self.authenticated(self.common_services(self.reflection(listed)?, requests)))
    }

    /// It shows only the services of `weir.v1` that are `listed`.
    fn reflection(&self, listed: &str) -> Result<Routes, Error> {
        let mut reflection = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(weir_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            .with_service_name("grpc.health.v1.Health");
        for service in listed.split(' ') {
            reflection = reflection.with_service_name(format!("weir.v1.{service}"));
        }
        let reflection = reflection.build_v1()?.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX);
        Ok(Routes::new(Reserving::new(reflection, self.budget(), REFLECTION_BYTES)))
    }

    /// Adds the services of every listener.
    fn common_services(&self, first: Routes, requests: &Requests) -> Routes {
        let (_, health) = tonic_health::server::health_reporter();
        let queues = QueuesServer::new(self.clone())
            .max_decoding_message_size(weir_proto::REQUEST_BYTES_MAX);
        first
            .add_service(health.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX))
            .add_service(self.layered(AdminServer::new(self.clone()), requests))
            .add_service(self.layered(BalancingServer::new(self.clone()), requests))
            .add_service(self.layered(ExchangesServer::new(self.clone()), requests))
            .add_service(self.layered(queues, requests))
            .add_service(self.layered(SecurityServer::new(self.clone()), requests))
            .add_service(self.layered(AccessServer::new(self.clone()), requests))
            .add_service(self.layered(MetadataServer::new(self.clone()), requests))
    }

    fn layered<S>(&self, service: S, requests: &Requests) -> CallLayer<S> {
        CallLayer::new(service, self.metrics(), requests)
    }

    fn relaying<S>(&self, service: S) -> Relaying<S> {
        Relaying { service, relay: self.relay.clone() }
    }
}
