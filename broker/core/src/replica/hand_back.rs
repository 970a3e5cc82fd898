//! When a leader hands its group back to the preferred replica. Pure; nothing is stored.
//!
//! A starved broker catches up as a follower, and fails again as a leader. Each such cycle pauses
//! the group twice, so repeated hand-backs to one broker wait longer and longer.

use crate::ids::BrokerId;

/// How often the wait doubles.
const DOUBLINGS_MAX: u32 = 4;
/// Time without a hand-back after which the earlier ones are forgotten, ms.
const FORGOTTEN_MS: u64 = 120_000;

/// The recent hand-backs of one replica, over all its terms. Times are monotonic.
#[derive(Default)]
pub(crate) struct HandBacks {
    target: Option<BrokerId>,
    doublings: u32,
    last_ms: u64,
}

impl HandBacks {
    /// How many times as long as usual the next hand-back to a broker waits.
    pub(crate) fn factor(&self, target: BrokerId, now_ms: u64) -> u32 {
        1 << self.recent_doublings(target, now_ms)
    }

    /// Records an attempt, whatever its outcome.
    pub(crate) fn add(&mut self, target: BrokerId, now_ms: u64) {
        let doublings = (self.recent_doublings(target, now_ms) + 1).min(DOUBLINGS_MAX);
        *self = Self { target: Some(target), doublings, last_ms: now_ms };
    }

    /// Forgets the hand-backs to a broker whose connection has ended, as it does at a restart.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.target.take_if(|target| *target == broker);
    }

    fn recent_doublings(&self, target: BrokerId, now_ms: u64) -> u32 {
        let is_recent = self.target == Some(target) && now_ms < self.last_ms + FORGOTTEN_MS;
        if is_recent { self.doublings } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_hand_backs_to_the_same_process_double_the_wait() {
        let [preferred, other] = [1, 2].map(BrokerId);
        let mut hand_backs = HandBacks::default();
        for factor in [1, 2, 4, 8, 16, 16] {
            assert_eq!(hand_backs.factor(preferred, 0), factor);
            hand_backs.add(preferred, 0);
            hand_backs.forget(other);
        }

        assert_eq!(hand_backs.factor(other, 0), 1);
        assert_eq!(hand_backs.factor(preferred, FORGOTTEN_MS), 1);
        hand_backs.forget(preferred);
        assert_eq!(hand_backs.factor(preferred, 0), 1);
    }
}
