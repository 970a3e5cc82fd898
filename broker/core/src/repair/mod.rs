//! Repair of damaged entries with the copies of other replicas. A damaged entry keeps its place in
//! the log, so Raft never takes it for absent.
//!
//! | file | has |
//! |---|---|
//! | `reads.rs` | the reads that find damage, and those that lend a copy |
//! | `message.rs` | the request for a copy, and its answer |
//! | `choice.rs` | which copy may replace an entry |
//! | `worklist.rs` | the entries of one replica that are yet to be read or repaired |
//!
//! `node/repair.rs` connects them.

pub(crate) mod choice;
pub mod message;
pub mod reads;
pub(crate) mod worklist;
