//! Google's Pub/Sub API, `google.pubsub.v1`, over the gateway. A gRPC listener mounts its routes
//! behind authentication and the memory budget. `filter`, `paths` and `specs` are pure.

#![warn(missing_docs)]

mod admin;
mod call;
pub mod filter;
mod lists;
mod messages;
mod paths;
mod refusal;
mod services;
mod settle;
mod snapshots;
mod specs;
mod stream;

#[allow(clippy::all, missing_docs, unreachable_pub)]
#[rustfmt::skip]
#[path = "gen/google.pubsub.v1.rs"]
pub mod wire;

pub use services::{DESCRIPTORS, api};
