//! Communication between brokers: cluster formation, Raft messages, and requests that one broker
//! passes on to another.

pub mod addresses;
pub mod data_loss;
pub mod dial;
pub mod doubles;
pub mod formation;
pub mod forwarding;
pub mod introductions;
mod obstacle;
pub mod peers;
pub mod remote;
pub mod service;
pub mod strays;
mod unread;

/// Code that is generated from `proto/peer.proto`.
#[allow(clippy::all)]
#[rustfmt::skip]
#[path = "gen/weir.peer.rs"]
pub mod generated;
