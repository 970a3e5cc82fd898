//! Backpressure for all publishers. Each partition has a window of bytes in flight, and a batch
//! waits for its part of it, first come, first served. The window is smaller than what the core
//! accepts, so the core refuses no batch as an overload.
//!
//! Nobody holds a part of a window while it waits. So every part belongs to a batch that is on its
//! way to a commit, and those that hold memory while they wait for a window cannot be blocked.

use crate::engine::Engine;
use crate::memory::budget::WINDOW_BYTES;
use crate::runtime::driver::Permit;
use weir_core::ids::RaftGroupId;

/// The memory for publishes suffices for the windows of this many partitions.
const WINDOWS_MIN: usize = 4;

impl Engine {
    /// What a batch counts as in its window: more if the memory for publishes is small, so that one
    /// slow partition cannot hold all of it.
    fn part_of_window(&self, bytes: usize) -> usize {
        bytes.max(bytes.saturating_mul(WINDOWS_MIN * WINDOW_BYTES) / self.budget.publishes.limit())
    }

    /// Reserves the window and the memory for a client's batch, if both are free now.
    pub(crate) fn try_reserve(&self, group: RaftGroupId, bytes: usize) -> Option<Permit> {
        let window = self.view.window(group).try_take(self.part_of_window(bytes))?;
        let memory = self.budget.publishes.try_take(bytes)?;
        Some(Permit::new(window, Some(memory)))
    }

    /// As [`Self::try_reserve`], but waits. The caller must hold no other permit. Unless memory is
    /// scarce, the publishers of a slow partition wait without any that others need.
    pub(crate) async fn reserve(&self, group: RaftGroupId, bytes: usize) -> Permit {
        let window = self.view.window(group);
        let part = window.take(self.part_of_window(bytes)).await;
        if let Some(memory) = self.budget.publishes.try_take(bytes) {
            return Permit::new(part, Some(memory));
        }
        drop(part);
        let memory = self.budget.publishes.take(bytes).await;
        Permit::new(window.take(self.part_of_window(bytes)).await, Some(memory))
    }

    /// Waits for the window, for a batch of a broker, whose caller has reserved the memory.
    pub(crate) async fn reserve_window(&self, group: RaftGroupId, bytes: usize) -> Permit {
        Permit::new(self.view.window(group).take(self.part_of_window(bytes)).await, None)
    }
}
