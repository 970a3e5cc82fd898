//! What the listeners of queue protocols share. They declare through
//! [`Queues`](weir_engine::queues::Queues), and move messages through these types.

mod consumer;
mod getter;
mod publisher;
mod transaction;

pub use crate::receive::Ledger;
pub use consumer::{Consumer, ConsumerSpec, Leaving, Sink};
pub use getter::Getter;
pub use publisher::{Copies, Destination, Publisher};
pub use transaction::{Transaction, TransactionIds};
