//! Communication between brokers: cluster formation, Raft messages, and requests that one broker
//! passes on to another.

pub mod dial;
pub mod formation;
pub mod forwarding;
pub mod introductions;
pub mod peers;
pub mod remote;
pub mod service;
mod unread;
