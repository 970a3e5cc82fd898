//! The pure core of a Weir broker: no clock, no randomness, no I/O, no runtime. Inputs are messages,
//! requests and time; outputs are [`effects::Effects`]. The broker runs it on a thread, the
//! simulation runs many of them in one.

pub mod archive;
pub mod balance;
pub mod batch;
pub mod compaction;
pub mod delivery;
pub mod effects;
pub mod entry;
pub mod features;
pub mod hash;
pub mod ids;
pub mod limits;
pub mod machine;
pub mod memory_store;
pub mod node;
pub mod rate;
pub mod recovery;
pub mod repair;
pub mod replica;
pub mod schedule;
pub mod storage;

pub use node::shards;
pub use raft::eraftpb;

pub use weir_pattern as pattern;
