//! Decides how much of a busy topic a tail shows.

use std::time::Duration;
use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(1);
/// Size of the batches that are searched in a period, in bytes.
const SCANNED_BYTES_MAX: usize = 8 << 20;

/// The budget of messages and bytes of the current second.
pub(super) struct Sampler {
    messages_max: u32,
    ends: Instant,
    messages: u32,
    scanned_bytes: usize,
    /// Partitions that have skipped ahead in this period.
    busy: u32,
    /// Messages that one answer may show, so that busy partitions share the budget.
    share: u32,
}

impl Sampler {
    pub(super) fn new(messages_max: u32, now: Instant) -> Self {
        let ends = now + PERIOD;
        Self { messages_max, ends, messages: 0, scanned_bytes: 0, busy: 0, share: messages_max }
    }

    /// Returns true if a batch of this size may be searched.
    pub(super) fn admits_batch(&mut self, bytes: usize, now: Instant) -> bool {
        if now >= self.ends {
            let share = (self.messages_max / self.busy.max(1)).max(1);
            *self = Self { share, ..Self::new(self.messages_max, now) };
        }
        let is_admitted = self.scanned_bytes < SCANNED_BYTES_MAX;
        self.scanned_bytes += bytes;
        is_admitted
    }

    /// Returns true if a message may be shown, after `shown` others of its answer.
    pub(super) fn admits_message(&mut self, shown: u32) -> bool {
        let is_admitted = self.messages < self.messages_max && shown < self.share;
        self.messages += u32::from(is_admitted);
        is_admitted
    }

    /// Counts a partition that skips ahead, and returns the time at which it continues.
    pub(super) fn skip(&mut self) -> Instant {
        self.busy += 1;
        self.ends
    }
}
