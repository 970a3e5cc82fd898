//! The producers that have lately aborted a transaction in a partition. A batch of that transaction
//! may still arrive, and be stored in a later one of the same epoch.

use std::collections::VecDeque;

/// Limit of the remembered producers. The oldest abort is forgotten first.
const PRODUCERS_MAX: usize = 1_000;
/// Longest time by which a batch is assumed to arrive after the abort of its transaction. By default,
/// Linux stops retransmitting after about 15 minutes.
const LATENESS_MS_MAX: u64 = 20 * 60_000;

#[derive(Clone, Copy, Debug)]
struct Abort {
    producer: u64,
    epoch: u32,
    time_ms: u64,
}

/// No checkpoint has these, so replicas may differ in them. They may only make a leader stricter,
/// and never decide what applying an entry does.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentAborts {
    aborts: VecDeque<Abort>,
    /// Any producer may have aborted until this time.
    forgotten_ms: Option<u64>,
}

impl RecentAborts {
    pub(super) fn add(&mut self, producer: u64, epoch: u32, time_ms: u64) {
        self.aborts.retain(|abort| abort.producer != producer);
        self.aborts.push_back(Abort { producer, epoch, time_ms });

        if self.aborts.len() > PRODUCERS_MAX
            && let Some(oldest) = self.aborts.pop_front()
        {
            self.forget_until(oldest.time_ms);
        }
    }

    pub(super) fn forget_until(&mut self, time_ms: u64) {
        self.forgotten_ms = self.forgotten_ms.max(Some(time_ms));
    }

    /// Returns true if a batch with this append time may belong to an aborted transaction.
    pub(super) fn may_be_late(&self, producer: u64, epoch: u32, append_time_ms: u64) -> bool {
        let own = self.aborts.iter().find(|one| (one.producer, one.epoch) == (producer, epoch));
        let latest_ms = own.map(|abort| abort.time_ms).max(self.forgotten_ms);

        latest_ms.is_some_and(|time_ms| append_time_ms.saturating_sub(time_ms) < LATENESS_MS_MAX)
    }
}

/// They are no part of the replicated state.
impl PartialEq for RecentAborts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RecentAborts {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_abort_concerns_its_epoch_for_a_limited_time() {
        let mut aborts = RecentAborts::default();
        aborts.add(1, 3, 10);

        assert!(aborts.may_be_late(1, 3, LATENESS_MS_MAX + 9));
        assert!(!aborts.may_be_late(1, 3, LATENESS_MS_MAX + 10));
        assert!(!aborts.may_be_late(1, 4, 10) && !aborts.may_be_late(2, 3, 10));
    }

    #[test]
    fn the_oldest_abort_is_forgotten_and_then_concerns_every_producer() {
        let mut aborts = RecentAborts::default();
        (1..=PRODUCERS_MAX as u64).for_each(|id| aborts.add(id, 3, id));
        aborts.add(0, 3, 5_000);

        assert!(aborts.may_be_late(1, 3, LATENESS_MS_MAX));
        assert!(aborts.may_be_late(7_000, 0, LATENESS_MS_MAX));
        assert!(!aborts.may_be_late(7_000, 0, LATENESS_MS_MAX + 1));
    }
}
