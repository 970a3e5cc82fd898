//! An open transaction.

use super::deliveries::{Unsettled, Verdict};
use weir_queues::Transaction;

/// What a channel has done since its last commit or rollback.
#[derive(Default)]
pub(super) struct Open {
    pub(super) staged: Transaction,
    pub(super) settled: Vec<(Vec<(u64, Unsettled)>, Verdict)>,
}

impl Open {
    pub(super) fn settle(&mut self, taken: Vec<(u64, Unsettled)>, verdict: Verdict) {
        if !taken.is_empty() {
            self.settled.push((taken, verdict));
        }
    }
}
