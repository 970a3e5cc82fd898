//! How the remaining brokers continue after an administrator has accepted a loss of data. All of it
//! happens before their nodes open.
//!
//! | file | owns |
//! |---|---|
//! | `inventory.rs` | what the store of one broker holds |
//! | `agreement.rs` | when a broker waits, refuses, plans or starts |
//! | `plan.rs` | the copy from which each group continues, and the new metadata |
//! | `rewrite.rs` | the one write with which a broker carries out a plan |
//! | `history.rs` | whether two parts of a cluster have each continued without the other |

mod agreement;
mod history;
mod inventory;
mod plan;
mod rewrite;

#[cfg(test)]
mod tests;

pub use agreement::{BrokerReport, LossDecision, LossRequest, WaitReason};
pub use history::History;
pub use inventory::{Inventory, ReplicaCopy};
pub use plan::{KeptGroup, LossPlan};
pub(crate) use rewrite::membership_entries;
