//! The API of RocketMQ 5, `apache.rocketmq.v2`, over the gateway. `service.rs` lists the methods.
//! A queue is a partition, a consumer group is a subscription for each of its topics, and a receipt
//! handle is an ack id. Any broker serves any call.

mod call;
mod clients;
pub mod filter;
mod group;
pub mod message;
mod offsets;
mod receive;
mod refusal;
mod route;
mod send;
mod service;
mod telemetry;
mod time;

/// Code that is generated from `proto/rocketmq.proto`.
#[allow(clippy::all)]
pub mod v2 {
    include!("gen/apache.rocketmq.v2.rs");
}

use tonic::service::Routes;
use v2::messaging_service_server::MessagingServiceServer;
use weir_gateway::Gateway;
use weir_rpc::api::{CallKind, ForeignApi};
use weir_security::settings::Api;

/// The encoded `FileDescriptorSet` of the API.
pub const DESCRIPTORS: &[u8] = include_bytes!("gen/descriptor.bin");

/// Returns the API for a gRPC listener.
pub fn api(gateway: Gateway) -> ForeignApi {
    let server = MessagingServiceServer::new(service::Service::new(gateway));
    let routes = Routes::new(server.max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX));
    ForeignApi { api: Api::Rocketmq, routes, descriptors: DESCRIPTORS, method }
}

fn method(path: &str) -> Option<CallKind> {
    Some(match path.strip_prefix("/apache.rocketmq.v2.MessagingService/")? {
        "Telemetry" => CallKind::Stream,
        "ReceiveMessage" | "PullMessage" => CallKind::Waiting,
        _ => CallKind::Unary,
    })
}
