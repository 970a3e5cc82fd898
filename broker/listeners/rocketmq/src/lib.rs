//! The API of RocketMQ 5, `apache.rocketmq.v2`, over the gateway. `service.rs` lists the methods.
//! A queue is a partition, a consumer group is a subscription for each of its topics, and a receipt
//! handle is an ack id. Any broker serves any call.

mod call;
mod checks;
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
mod transaction;

/// Code that is generated from `proto/rocketmq.proto`.
#[allow(clippy::all)]
#[rustfmt::skip]
#[path = "gen/apache.rocketmq.v2.rs"]
pub mod v2;

pub use service::{DESCRIPTORS, api};
