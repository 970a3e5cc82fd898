//! Decides which messages are parked outside the window, and when they return.

use super::{Delivery, EXHAUSTED_MAX, Mode};

impl Delivery {
    /// Returns true if the next message of a lane is parked.
    pub(super) fn parks(&self, lane: u64) -> bool {
        let is_long = || {
            self.window.ready() >= self.policy.ready_max
                && self.lanes.ready(lane) >= self.policy.lane_ready_min()
        };
        self.policy.mode == Mode::KeyShared && (self.parked.contains(lane) || is_long())
    }

    /// Returns true if [`Self::unpark`] has something to do.
    pub(super) fn can_unpark(&self) -> bool {
        !self.parked.drained.is_empty() && self.exhausted.len() < EXHAUSTED_MAX
    }

    /// Moves parked messages into the window, for lanes with too few ready ones. This changes the
    /// positions of the window.
    pub(super) fn unpark(&mut self) {
        while self.can_unpark()
            && let Some(lane) = self.parked.drained.pop_first()
        {
            while self.lanes.ready(lane) < self.policy.lane_ready_min()
                && let Some((offset, arrival)) = self.parked.pop(lane)
            {
                // retention may have removed it
                if !self.cursor.is_acked(offset) {
                    self.admit(offset, arrival);
                }
            }
        }
    }
}
