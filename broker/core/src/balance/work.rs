//! The work that one turn of a search may do.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

/// Groups that one turn adds to the model.
pub(super) const SLICE_GROUPS: usize = 2_048;
/// Visits to hosts and partitions after which the search pauses.
const SLICE_VISITS: usize = 50_000;

/// The visits since the last pause.
#[derive(Default)]
pub(super) struct Work(Cell<usize>);

impl Work {
    pub(super) fn add(&self, visits: usize) {
        self.0.set(self.0.get() + visits);
    }

    /// Ends the turn if it has done its share.
    pub(super) async fn pause_if_due(&mut self) {
        let visits = self.0.get_mut();
        poll_fn(|_| {
            if *visits < SLICE_VISITS {
                return Poll::Ready(());
            }
            *visits = 0;
            Poll::Pending
        })
        .await;
    }
}
