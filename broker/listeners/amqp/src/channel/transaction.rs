//! An open transaction.

use super::deliveries::{Delivery, Verdict};
use weir_queues::Transaction;

/// What a channel has done since its last commit or rollback.
#[derive(Default)]
pub(super) struct Open {
    pub(super) staged: Transaction,
    pub(super) settled: Vec<(u64, Delivery)>,
    /// The frames of `basic.return`, which are sent only with the commit.
    pub(super) returns: Vec<u8>,
}

impl Open {
    pub(super) fn settle(&mut self, taken: Vec<(u64, Delivery)>, verdict: Verdict) {
        for (_, Delivery { source, id }) in &taken {
            self.staged.settle(
                &source.ledger,
                &source.subscription,
                *id,
                &source.settlement(verdict),
            );
        }
        self.settled.extend(taken);
    }
}
