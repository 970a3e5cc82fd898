//! What the listeners of queue protocols share. A connection is a [`QueueClient`], which declares
//! through [`Queues`](weir_engine::queues::Queues), and moves messages through the other types.

#![warn(missing_docs)]

pub mod activemq;
pub mod address;
pub mod arguments;
mod body;
mod browser;
mod client;
mod confirmations;
mod consumer;
mod conversation;
pub mod exchanges;
mod getter;
mod input;
pub mod jms;
mod output;
mod publisher;
mod routing;
mod send;
mod subscribe;
mod transaction;
mod transaction_ids;
mod unsettled;
mod waiting;

pub use address::Address;
pub use arguments::QueueArguments;
pub use body::{Body, grown_for_message};
pub use browser::Browser;
pub use client::{QueueClient, is_deletion, needs_other_broker, publisher_name};
pub use confirmations::{Confirmations, Report};
pub use consumer::{Consumer, Leaving, Sink};
pub use conversation::{
    ConnectionError, Conversation, End, IDLE_MAX, OPEN_WITHIN, record_refusal, serve,
};
pub use getter::{ConsumerSpec, Getter};
pub use input::{FRAME_MAX, Input, LOGIN_FRAME_MAX, Unread};
pub use output::Output;
pub use publisher::{Copies, Destination, Publisher};
pub use send::Blockable;
pub use transaction::Transaction;
pub use transaction_ids::TransactionIds;
pub use unsettled::Unsettled;
pub use weir_gateway::{CreditSetter, Ledger};
