//! Lengthens the election timeout of a group that cannot keep a leader. Pure; nothing is stored.
//!
//! A won election does not shorten the timeout again: the new leader's first quorum check needs a
//! round trip, just as its election did. Only a period without late messages does.

/// Unexpected terms that leave the timeout as it is. The first may end in a split vote.
const PROMPT_TERMS: u32 = 2;

/// Ticks without a late message after which one unexpected term is forgotten.
const CALM_TICKS: u32 = 100;

/// Ticks, times the factor, after which a heartbeat, an answer or a commit is late: it would come close to a
/// timeout of half the length.
pub(super) const LATE_TICKS: u64 = 3;

/// The clock of one replica's election timeout and quorum check.
#[derive(Default)]
pub(super) struct Backoff {
    unexpected_terms: u32,
    calm_ticks: u32,
    /// Ticks since the last one that counted.
    skipped_ticks: u32,
    ticks: u64,
    /// The entry whose commit is being timed.
    probe_index: u64,
    /// The tick at which that entry was the last one.
    probe_tick: u64,
}

impl Backoff {
    /// How many times as long as usual the timeout is.
    pub(super) fn factor(&self) -> u32 {
        1 << self.unexpected_terms.saturating_sub(PROMPT_TERMS)
    }

    /// Number of all ticks so far.
    pub(super) fn now(&self) -> u64 {
        self.ticks
    }

    /// A number of ticks, lengthened like the timeout.
    pub(super) fn lengthen(&self, ticks: u64) -> u64 {
        ticks * u64::from(self.factor())
    }

    /// Advances by one tick, and returns true if it counts. It weighs as much as `weight` ticks.
    pub(super) fn tick(&mut self, weight: u32) -> bool {
        self.ticks += 1;
        self.skipped_ticks += weight;
        if self.skipped_ticks >= self.factor() {
            self.skipped_ticks = 0;
        }
        self.skipped_ticks == 0
    }

    /// Records a term that neither a transfer nor a broken connection explains.
    pub(super) fn add_term(&mut self, doublings_max: u32) {
        self.unexpected_terms = (self.unexpected_terms + 1).min(PROMPT_TERMS + doublings_max);
        self.end_calm();
    }

    /// Records ticks in which the group had a leader, and no message was late.
    pub(super) fn add_calm(&mut self, ticks: u32) {
        self.calm_ticks += ticks;
        if self.calm_ticks >= CALM_TICKS {
            self.unexpected_terms = self.unexpected_terms.saturating_sub(1);
            self.calm_ticks = 0;
        }
    }

    pub(super) fn end_calm(&mut self) {
        self.calm_ticks = 0;
    }

    /// Times one commit after the other; returns true while the current one is late. Behind long
    /// queues heartbeats still arrive regularly, but a commit takes about as long as an election.
    pub(super) fn is_commit_late(&mut self, committed: u64, last_index: u64) -> bool {
        if committed >= self.probe_index.min(last_index) {
            self.probe_index = last_index;
            self.probe_tick = self.ticks;
        }
        self.ticks - self.probe_tick >= self.lengthen(LATE_TICKS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_doubles_from_the_third_term_and_halves_after_each_calm_period() {
        let mut backoff = Backoff::default();
        for factor in [1, 1, 2, 4, 8, 8] {
            backoff.add_term(3);
            assert_eq!((0..80).filter(|_| backoff.tick(1)).count(), 80 / factor);
        }

        backoff.add_calm(CALM_TICKS - 1);
        backoff.end_calm();
        backoff.add_calm(CALM_TICKS - 1);
        assert_eq!(backoff.factor(), 8);
        assert_eq!([4, 4, 10].map(|weight| backoff.tick(weight)), [false, true, true]);

        for factor in [4, 2, 1, 1] {
            backoff.add_calm(CALM_TICKS);
            assert_eq!(backoff.factor(), factor);
        }
    }

    #[test]
    fn a_commit_is_late_until_its_entry_is_committed_or_replaced() {
        for (committed, last_index) in [(9, 12), (7, 7)] {
            let mut backoff = Backoff::default();
            for _ in 0..LATE_TICKS {
                assert!(!backoff.is_commit_late(5, 9));
                backoff.tick(1);
            }
            assert!(backoff.is_commit_late(8, 12));
            assert!(!backoff.is_commit_late(committed, last_index));
        }
    }
}
