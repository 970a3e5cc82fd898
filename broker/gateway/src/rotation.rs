//! Moves messages without a key from one partition to the next. They stay in a partition for the
//! size of a batch, so that concurrent calls can still be combined.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Bytes after which the next partition has its turn.
const TURN_BYTES: usize = 128 << 10;

/// Counts published bytes by topic. Topics that share a counter only rotate sooner.
#[derive(Default)]
pub(crate) struct Rotation([AtomicUsize; 31]);

impl Rotation {
    /// Counts a call, and returns the number of its turn. No call skips a turn.
    pub(crate) fn turn(&self, topic_id: u64, bytes: usize) -> usize {
        let counter = &self.0[topic_id as usize % self.0.len()];
        counter.fetch_add(bytes.min(TURN_BYTES), Ordering::Relaxed) / TURN_BYTES
    }
}
