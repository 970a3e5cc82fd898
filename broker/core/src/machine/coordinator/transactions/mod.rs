//! The transactions of a coordinator: transactional ids, half messages, and the steps that their
//! participants have not confirmed. One record both decides a transaction and puts its steps into
//! their [channels](crate::machine::channel), so any later leader completes it.
//!
//! | file | owns |
//! |---|---|
//! | `records.rs`, `requests.rs` | what is replicated; requests, answers and limits |
//! | `errand.rs` | how brokers pass requests on |
//! | `table.rs` | the replicated state |
//! | `leader.rs` | what only the leader knows: waiting requests, deadlines and confirmations |
//! | `leader/native.rs`, `leader/kafka.rs`, `leader/halves.rs` | the three kinds of transactions |
//! | `idle.rs` | which ids are forgotten when a namespace needs space |
//! | `links.rs` | when steps are sent, and sent again |
//! | `loss.rs` | how producers are fenced after an accepted loss of data |

pub mod errand;
mod idle;
pub(crate) mod leader;
mod links;
mod loss;
pub mod records;
pub mod requests;
mod table;

#[cfg(test)]
mod tests;

pub(super) use table::StoredTable;
pub use table::TransactionTable;
