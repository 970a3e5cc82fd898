//! State machine of the metadata group, which holds what the cluster consists of.
//!
//! | file | owns |
//! |---|---|
//! | `state.rs`, `index.rs` | the state, and which subscriptions read which topics |
//! | `index/` | the sets that timers visit, and the size of the state |
//! | `security/` | the part of the state with policies, users, issuers and revocations |
//! | `machine.rs`, `encoding.rs` | the entries of the log, and the state in checkpoints |
//! | `command.rs`, `check.rs` | commands, and what is wrong with a command in any state |
//! | `apply.rs` | the way of a command from its checks to its effect |
//! | `room.rs` | the commands that the leader refuses near the size limit |
//! | `levels.rs` | the feature level of each command |
//! | `brokers.rs`, `topics.rs`, `subscriptions.rs`, `access.rs` | the effects of commands |
//! | `queues.rs`, `exchanges.rs` | the effects of the commands of queue protocols |
//! | `queue_policies.rs`, `precedence.rs` | which policy a queue or an exchange has, and what it changes |
//! | `closing.rs` | deletions whose conditions only the leaders of partitions can check |
//! | `memory.rs` | what happens to memory topics when their broker is gone |
//! | `loss.rs` | the brokers and counters after an accepted loss of data |
//! | `routing.rs`, `hashing.rs` | the topics to which an exchange passes a message |
//! | `coordinators.rs` | the Raft groups that coordinate consumer groups |
//! | `group_configs.rs` | the configurations of Kafka's groups; the subscriptions of share groups |
//! | `archive.rs` | the claims to archives |
//! | `recovery.rs` | the metadata with which a new cluster continues a point of an archive |
//! | `restore.rs` | the staged topics of a restore, and its commit |
//! | `placement.rs`, `outages.rs` | the choice of brokers for replicas, and those that it avoids |
//! | `neighbours.rs` | the brokers that share partitions |
//! | `plan.rs` | commands that the metadata leader proposes on its own |
//! | `moves.rs`, `voters.rs` | its repairs and drains of partitions, and the members of the metadata |
//! | `legacy.rs` | the effects of commands that a build before 0.1.0 has logged |
//! | `names.rs` | names of internal objects |

mod access;
mod apply;
mod archive;
mod brokers;
mod check;
mod closing;
pub mod command;
pub mod coordinators;
mod encoding;
pub mod exchanges;
mod expiry;
mod group_configs;
pub mod hashing;
pub mod index;
mod legacy;
mod levels;
mod loss;
mod machine;
mod memory;
pub(crate) mod moves;
pub mod names;
pub mod neighbours;
pub mod outages;
pub mod placement;
pub mod plan;
mod precedence;
mod queue_policies;
mod queues;
mod recovery;
mod restore;
mod room;
pub mod routing;
pub mod security;
pub mod state;
mod subscriptions;
mod topics;
pub(crate) mod voters;

#[cfg(test)]
mod tests;
