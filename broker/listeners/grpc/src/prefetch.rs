//! The limit of a stream's unsettled messages, which follows the pace of its consumer; pure. A quick
//! consumer needs thousands to stay busy, and a slow one would keep them from the others.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

/// A consumer holds at most as many messages as it takes in this time.
const PERIOD: Duration = Duration::from_millis(250);

pub(crate) struct Prefetch {
    bounds: RangeInclusive<u32>,
    limit: u32,
    /// Start of the current period, and the messages that were delivered in it.
    since: Instant,
    delivered: u64,
}

impl Prefetch {
    pub(crate) fn new(first: u32, grows_to: u32, now: Instant) -> Self {
        Self { bounds: first..=grows_to.max(first), limit: first, since: now, delivered: 0 }
    }

    /// Counts delivered messages. Returns the limit if it has changed.
    pub(crate) fn count(&mut self, messages: usize, now: Instant) -> Option<u32> {
        let mut limit = self.limit;
        let elapsed = now - self.since;
        if elapsed >= PERIOD {
            limit = limit.min((self.delivered as f64 * PERIOD.div_duration_f64(elapsed)) as u32);
            (self.since, self.delivered) = (now, 0);
        }

        // The first messages only fill the limit. Any further one follows a settlement.
        self.delivered += messages as u64;
        if self.delivered >= 2 * u64::from(self.limit) {
            limit = 2 * self.limit;
        }

        let limit = limit.clamp(*self.bounds.start(), *self.bounds.end());
        (std::mem::replace(&mut self.limit, limit) != limit).then_some(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_follows_the_pace_of_the_consumer_within_its_bounds() {
        let mut now = Instant::now();
        let mut prefetch = Prefetch::new(32, 10_000, now);
        let mut held = 0u32;
        let mut limit_at = |per_second: u32| {
            for _ in 0..1_000 {
                now += Duration::from_millis(10);
                held = held.saturating_sub(per_second / 100);
                let delivered = prefetch.limit.saturating_sub(held);
                held += delivered;
                prefetch.count(delivered as usize, now);
            }
            prefetch.limit
        };

        assert_eq!(limit_at(100), 32);
        assert_eq!(limit_at(1_000_000), 10_000);
        assert!((500..=1_500).contains(&limit_at(4_000)));
        assert_eq!(limit_at(0), 32);
    }
}
