//! What the listeners of queue protocols share. They declare through
//! [`Queues`](weir_engine::queues::Queues), and move messages through these types.

mod browser;
mod consumer;
mod getter;
mod publisher;
mod transaction;

pub use crate::receive::{CreditSetter, Ledger};
pub use browser::Browser;
pub use consumer::{Consumer, Leaving, Sink};
pub use getter::{ConsumerSpec, Getter};
pub use publisher::{Copies, Destination, Publisher};
pub use transaction::{Transaction, TransactionIds};
