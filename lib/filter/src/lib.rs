//! The conditions that select messages: filters in CEL, selectors in SQL-92, and routing keys.
//! Brokers apply them for subscriptions, and the command line for the messages that it reads.

mod error;
pub mod expression;
pub mod redrive;
pub mod routing;
pub mod selector;
pub mod sql;

pub use error::Error;
