//! What the core decides about the archive; see `docs/internals/archive.md`. The crate
//! `weir-archive` has the format of the objects, and carries out these decisions.
//!
//! | file | decides |
//! |---|---|
//! | `segments.rs` | which segments a partition lists |
//! | `uploads.rs` | when a leader uploads a segment, and with what |
//! | `pieces.rs` | what a journal gets of a group |
//! | `eviction.rs` | which records leave a disk that fills up |
//! | `read_back.rs` | which records the bucket must return before a replica gives them up |
//! | `points/` | the pause that makes a point exact |

pub mod eviction;
pub mod pieces;
pub mod points;
pub(crate) mod read_back;
pub mod segments;
pub mod uploads;

use crate::replica::tail::Tail;
use crate::storage::Store;
use std::sync::Arc;

/// Sizes and times of the archive's objects.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveLimits {
    /// Usual size of a segment, and of a journal.
    pub object_bytes: u64,
    /// Size of the parts of an object that have a checksum, and can be read alone.
    pub block_bytes: u64,
    /// Longest time for which a record is in no segment.
    pub segment_ms: u64,
    /// A smaller segment is rewritten with its successor.
    pub merge_bytes: u64,
    /// Number of descriptors that move into an index segment.
    pub index_segments: usize,
    /// Age at which the base of a group is replaced, so that old journals can be deleted.
    pub rebase_ms: u64,
    /// A group that needs more of a journal keeps its earlier state, until its segments catch up.
    pub piece_bytes_max: u64,
    /// Longest time for which a point keeps a log from being cut or compacted.
    pub hold_ms: u64,
}

impl Default for ArchiveLimits {
    fn default() -> Self {
        Self {
            object_bytes: 16 << 20,
            block_bytes: 1 << 20,
            segment_ms: 15 * 60_000,
            merge_bytes: 1 << 20,
            index_segments: 64,
            rebase_ms: 15 * 60_000,
            piece_bytes_max: 256 << 20,
            hold_ms: 60_000,
        }
    }
}

/// The log of a replica, for a thread that may wait for the disk.
#[derive(Clone)]
pub(crate) struct LogSource {
    pub(crate) tail: Arc<Tail>,
    pub(crate) store: Arc<dyn Store>,
}
