//! The wait of deliveries for more urgent messages, which may be among those that are not read yet.

use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;

/// Bounds the delay of a long backlog or a costly filter.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// The offset up to which deliveries wait, and the end of that wait.
#[derive(Default)]
pub(super) struct ChoiceWait(Option<(u64, Instant)>);

impl ChoiceWait {
    /// Returns true while no message is delivered. `is_reading` is true if the `unread` messages
    /// are being ranked for a consumer with room. Neither new messages nor the pauses between short
    /// pulls prolong a wait.
    pub(super) fn lasts(&mut self, is_reading: bool, unread: Range<u64>, now: Instant) -> bool {
        let is_read = self.0.take_if(|(end, _)| *end <= unread.start).is_some();
        let waits = is_reading && !is_read && !unread.is_empty();
        waits && now < self.0.get_or_insert((unread.end, now + WAIT_MAX)).1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_although_its_consumer_only_asks_for_moments() {
        let (mut wait, begun) = (ChoiceWait::default(), Instant::now());
        let pull = |second| {
            let now = begun + Duration::from_secs(second);
            let waits = wait.lasts(true, second..100 + second, now);
            assert!(!wait.lasts(false, second..100 + second, now));
            waits
        };
        assert_eq!([0, 1, 2, 3, 4].map(pull), [true, true, true, false, false]);
    }
}
