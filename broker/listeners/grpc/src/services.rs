//! The services of each listener, with health and reflection.

use crate::GrpcContext;
use crate::relay::Relaying;
use tonic::service::Routes;
use tonic_reflection::server::Error;
use weir_proto::v1;
use weir_rpc::answer::Reserving;
use weir_rpc::call_layer::CallLayer;

/// Largest request for health or reflection, in bytes; an answer may repeat it.
const SMALL_REQUEST_BYTES_MAX: usize = 4 << 10;
/// Memory of a stream for reflection, in bytes: a few answers with the largest description of a
/// file.
const REFLECTION_BYTES: usize = 512 << 10;

/// Builds the reflection service of a listener; it lists only the services of that listener.
macro_rules! reflection {
    ($context:expr, $($service:literal),*) => {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(weir_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
            .with_service_name("grpc.health.v1.Health")
            $(.with_service_name(concat!("weir.v1.", $service)))*
            .build_v1()
            .map(|s| s.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX))
            .map(|s| Reserving::new(s, $context.budget(), REFLECTION_BYTES))
    };
}

impl GrpcContext {
    /// Builds the services of the client listener.
    pub fn client_services(&self) -> Result<Routes, Error> {
        let context = self;
        let (_, health) = tonic_health::server::health_reporter();
        let limit = weir_proto::MESSAGE_BYTES_MAX;
        let (c, metrics, requests) =
            (|| context.clone(), context.metrics(), &context.budget().client_requests());
        let publisher = v1::publisher_server::PublisherServer::new(c());
        let subscriber = v1::subscriber_server::SubscriberServer::new(c());
        let requester = v1::requester_server::RequesterServer::new(c());
        let log = v1::log_server::LogServer::new(c());
        let groups = v1::groups_server::GroupsServer::new(c());
        let session = v1::session_server::SessionServer::new(c());
        let metadata = v1::metadata_server::MetadataServer::new(c());
        let admin = v1::admin_server::AdminServer::new(c());
        let access = v1::access_server::AccessServer::new(self.clone());
        let security = v1::security_server::SecurityServer::new(c());
        let reflection = reflection!(
            context,
            "Publisher",
            "Subscriber",
            "Requester",
            "Log",
            "Groups",
            "Session",
            "Metadata",
            "Admin",
            "Security",
            "Access"
        )?;
        let services = Routes::new(reflection)
            .add_service(health.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX))
            .add_service(CallLayer::new(
                self.relaying(publisher.max_decoding_message_size(limit)),
                metrics,
                requests,
            ))
            .add_service(CallLayer::new(
                self.relaying(subscriber.max_decoding_message_size(limit)),
                metrics,
                requests,
            ))
            .add_service(CallLayer::new(
                requester.max_decoding_message_size(limit),
                metrics,
                requests,
            ))
            .add_service(CallLayer::new(admin, metrics, requests))
            .add_service(CallLayer::new(security, metrics, requests))
            .add_service(CallLayer::new(access, metrics, requests))
            .add_service(CallLayer::new(self.relaying(log), metrics, requests))
            .add_service(CallLayer::new(groups, metrics, requests))
            .add_service(CallLayer::new(session, metrics, requests))
            .add_service(CallLayer::new(metadata, metrics, requests));
        Ok(self.authenticated(self.with_sasl(services)))
    }

    fn relaying<S>(&self, service: S) -> Relaying<S> {
        Relaying { service, relay: self.relay.clone() }
    }

    /// Builds the services of the admin listener.
    pub fn admin_services(&self) -> Result<Routes, Error> {
        let (_, health) = tonic_health::server::health_reporter();
        let metrics = self.metrics();
        let requests = &self.budget().admin_requests();
        let admin = v1::admin_server::AdminServer::new(self.clone());
        let access = v1::access_server::AccessServer::new(self.clone());
        let security = v1::security_server::SecurityServer::new(self.clone());
        let metadata = v1::metadata_server::MetadataServer::new(self.clone());
        let services = Routes::new(reflection!(self, "Admin", "Metadata", "Security", "Access")?)
            .add_service(health.max_decoding_message_size(SMALL_REQUEST_BYTES_MAX))
            .add_service(CallLayer::new(admin, metrics, requests))
            .add_service(CallLayer::new(security, metrics, requests))
            .add_service(CallLayer::new(access, metrics, requests))
            .add_service(CallLayer::new(metadata, metrics, requests));
        Ok(self.authenticated(services))
    }
}
