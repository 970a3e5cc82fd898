//! Lets any broker serve any topic. Listeners pass the requests of clients that do not follow
//! leaders to the [`Gateway`]. It calls the facade for partitions that are led here, and otherwise
//! the leader's peer port, with the caller's session. A forwarded request is never forwarded again.
//!
//! All names are full names whose syntax the listener has checked. Administration needs no gateway,
//! since the facade accepts it at any broker.

#![warn(missing_docs)]

mod ack_id;
mod combine;
mod gateway;
mod isolation;
mod latest;
mod leader;
mod links;
pub mod message;
mod nearby;
mod pipeline;
mod producers;
mod publish;
mod publish_memory;
mod pull;
mod read;
mod receive;
mod received;
mod rotation;
mod settle;
mod shared_streams;

pub use ack_id::AckId;
pub use gateway::Gateway;
pub use latest::Latest;
pub use leader::Leader;
pub use links::{PATIENCE, from_peer};
pub use pipeline::Pipeline;
pub use producers::{Producer, ProducerOptions, from_receipt};
pub use publish::{Outgoing, Publish, Published};
pub use publish_memory::MemoryShare;
pub use pull::PullSpec;
pub use read::{ReadFrom, ReadPosition, ReadScope, Reader, Records};
pub use receive::{Credit, CreditSetter, Ledger, OfQueue, ReceiveSpec, Receiver};
pub use received::{Handover, Received, ReceivedMessage};
pub use settle::SETTLEMENTS_MAX;
pub use weir_engine::memory::unpack::LogRecord;
pub use weir_engine::model::Lease;
pub use weir_engine::subscribe::Settlement;
