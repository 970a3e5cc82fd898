//! A broker without a wire protocol. It runs [`weir_core`] with threads and a disk, publishes
//! records, delivers subscriptions and publishes scheduled messages. Listeners translate protocols
//! to requests to a [`Broker`]; the code between brokers implements [`runtime::remote::Remote`].

#![warn(missing_docs)]

pub mod alone;
pub mod auth;
pub mod balancing;
mod declarations;
mod engine;
pub mod error;
pub mod facade;
pub mod groups;
mod inbox;
pub mod memory;
pub mod metrics;
pub mod model;
pub mod names;
pub mod publish;
pub mod queues;
pub mod quota;
mod read;
mod retry;
pub mod runtime;
pub mod schedule;
pub mod subscribe;
pub mod survey;
#[cfg(test)]
mod testing;
pub mod transactions;

pub use engine::{BATCH_BYTES_DEFAULT, Engine};
pub use facade::broker::Broker;
pub use facade::catalog::{Catalog, Placement};
pub use facade::messages::{Identity, MESSAGE_ID_BYTES_MAX, Messages};
pub use facade::routes::PartitionRoute;
pub use facade::tasks::tasks;
pub use inbox::{Inbox, Inboxes, closed as inbox_closed};
pub use metrics::status::PartitionStatus;
pub use publish::TopicRoute;
pub use read::cold;
pub use retry::retry_until;
pub use runtime::archive::{
    ArchivePoint, ArchiveRecovery, ArchiveRole, ArchiveState, ArchiveStatus,
};
pub use runtime::readiness::is_ready_and_led;
