//! Tests of one broker process and of what its listeners accept.

mod administration;
mod arguments;
mod authentication;
mod authorization;
mod connections;
mod deliveries;
mod forwarding;
mod gateway;
mod issuer_keys;
mod line_protocol;
mod listeners;
mod node;
mod options;
mod peers;
mod process;
mod pubsub;
mod push;
mod quotas;
mod rocketmq;
mod secured;
mod small_clients;
mod strangers;
mod trio;
mod upgrade;
mod users;
mod verify;
