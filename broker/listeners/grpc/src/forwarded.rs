//! The services for the calls that other brokers forward for their clients, on the peer port. Such
//! a call has the session of its client. It is served here or refused, and never forwarded again.

use crate::GrpcContext;
use crate::authentication::{refuse, refuse_forwarded};
use axum::extract::Request;
use base64::prelude::*;
use futures::FutureExt as _;
use std::sync::{Arc, OnceLock};
use tonic::service::Routes;
use tower::ServiceExt as _;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Connection;
use weir_proto::v1;
use weir_rpc::call_layer::CallLayer;
use weir_rpc::{forwarded, shared_stream, status};
use weir_security::Origin;

/// Verifies the hello of a call on a connection, and returns the name of its broker.
type Verify = dyn Fn(&Arc<Origin>, v1::PeerHello) -> Result<Arc<str>, Error> + Send + Sync;

/// Publisher, Subscriber and Log on the peer port, which is served before the broker runs.
#[derive(Clone, Default)]
pub struct ForwardedServices(Arc<OnceLock<(Broker, Routes)>>);

impl ForwardedServices {
    /// Adds these services to those of the peer port. `verify` checks the sender of each call.
    pub fn beside(&self, services: Routes, verify: Arc<Verify>) -> Routes {
        let this = self.clone();
        let service = tower::service_fn(move |mut request: Request| {
            let refusal = match this.0.get() {
                Some((broker, routes)) => match admit(broker, &*verify, &mut request) {
                    Ok(()) => return routes.clone().oneshot(request).left_future(),
                    Err(error) => refuse(broker, error),
                },
                None => status::of(Error::new(ErrorKind::Starting, "the broker is starting")),
            };
            std::future::ready(Ok(refusal.into_http())).right_future()
        });
        let add = |router: axum::Router, name| {
            router.route_service(&format!("/weir.v1.{name}/{{method}}"), service.clone())
        };
        let router =
            services.into_axum_router().route_service(shared_stream::PATH, service.clone());
        ["Publisher", "Subscriber", "Log"].into_iter().fold(router, add).into()
    }

    /// Begins to serve calls.
    pub fn start(&self, context: &GrpcContext) {
        let metrics = context.metrics();
        let requests = &context.budget().forwarded_requests();
        let limit = weir_proto::MESSAGE_BYTES_MAX;
        let publisher = v1::publisher_server::PublisherServer::new(context.clone())
            .max_decoding_message_size(limit);
        let subscriber = v1::subscriber_server::SubscriberServer::new(context.clone())
            .max_decoding_message_size(limit);
        let log = v1::log_server::LogServer::new(context.clone());
        let routes = Routes::new(CallLayer::new(publisher, metrics, requests))
            .add_service(CallLayer::new(subscriber, metrics, requests))
            .add_service(CallLayer::new(log, metrics, requests));

        let shared = context.clone();
        let shared = tower::service_fn(move |request| shared.clone().serve_shared(request));
        let routes =
            Routes::from(routes.into_axum_router().route_service(shared_stream::PATH, shared));
        let _ = self.0.set((context.broker.clone(), routes.prepare()));
    }
}

/// Gives a request the session of its client, and its own share of the memory for answers.
fn admit(broker: &Broker, verify: &Verify, request: &mut Request) -> Result<(), Error> {
    let peer = (request.extensions_mut().remove::<Arc<Connection>>())
        .ok_or_else(|| Error::new(ErrorKind::NotAPeer, "the call has no connection"))?;
    let header = request.headers_mut().remove(forwarded::HEADER);
    let bytes = header.and_then(|text| BASE64_STANDARD_NO_PAD.decode(text).ok());
    let session =
        forwarded::decode(&bytes.unwrap_or_default(), |hello| verify(&peer.origin, hello))
            .map_err(|error| refuse_forwarded(broker, &peer.origin, error))?;
    request.extensions_mut().insert(Arc::new(peer.forwarding(session.origin.clone())));
    request.extensions_mut().insert(session);
    Ok(())
}
