//! Certificates and TLS for brokers, the operator and clients: issuing and checking certificates,
//! configurations of rustls, listening sockets, and connections between the members of a cluster.
//! Functions that depend on the time take it as an argument, in ms since the epoch.

#![warn(missing_docs)]

mod certificate;
pub mod config;
pub mod dial;
mod error;
mod identity;
pub mod internal;
pub mod listen;
mod read_ahead;

pub use certificate::Certificate;
pub use error::Error;
pub use identity::{Identity, Leaf};
pub use read_ahead::ReadAhead;
