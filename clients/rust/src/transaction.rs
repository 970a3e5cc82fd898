//! Transactions: messages for several topics, and acknowledgements, that take effect together.
//!
//! A [`TransactionalProducer`] collects a [`Transaction`] in memory and commits it in one call. A
//! [`ProducerGroup`] stores a [`HalfMessage`] first, and decides it later.

mod admin;
mod call;
mod error;
mod half;
mod producer;
mod publishes;

pub use self::call::Options;
pub use self::error::CommitError;
pub use self::half::{Checks, Decision, HalfMessage, ProducerGroup, Question};
pub use self::producer::{Transaction, TransactionalProducer};
