//! Compaction of topics: the last record of each key remains, at its offset.
//!
//! The leader of a partition decides two limits and writes them to the log (`decision.rs`). Within
//! them, each replica rewrites its own entries at its own pace (`pass.rs`). A pass reads the store
//! on any thread. Its writes go through the node (`node/cleaner.rs`), which orders them with those
//! of retention and drops those of entries or replicas that no longer exist.

mod decision;
mod key_map;
mod pass;

pub(crate) use decision::{Situation, decide};
pub use pass::{Counts, Pass, PassPlan, Retain, Step};
