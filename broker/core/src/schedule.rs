//! The order in which the messages of a log are published when they are due. The first ones are in
//! memory, and the log is read again for the others. Pure.

use std::collections::BTreeSet;

/// A message of the log. Messages are published in the order of these fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scheduled {
    /// Delivery time, in ms since the epoch.
    pub due_ms: u64,
    /// Its offset before it was rewritten at the end of the log.
    pub first_offset: u64,
    /// Its present offset.
    pub offset: u64,
}

/// The first messages of a log.
#[derive(Debug)]
pub struct Schedule {
    held: BTreeSet<Scheduled>,
    max: usize,
    /// The first message that is left in the log.
    beyond: Option<Scheduled>,
    /// Earlier delivery times count as this one. Otherwise each portion of a burst would be
    /// scattered over the whole log, and cost a reading of it.
    overdue_ms: u64,
}

impl Schedule {
    /// Holds at most `max` messages.
    pub fn new(max: usize) -> Self {
        Self { held: BTreeSet::new(), max: max.max(1), beyond: None, overdue_ms: 0 }
    }

    /// Adds a message that was read in the log, unless it follows those that fit.
    pub fn add(&mut self, message: Scheduled) {
        let message = self.ranked(message);
        if self.beyond.is_some_and(|beyond| message >= beyond) {
            return;
        }

        self.held.insert(message);
        if self.held.len() > self.max {
            self.beyond = self.held.pop_last();
        }
    }

    fn ranked(&self, message: Scheduled) -> Scheduled {
        Scheduled { due_ms: message.due_ms.max(self.overdue_ms), ..message }
    }

    /// Removes the first messages that are due, and returns their offsets.
    pub fn take_due(&mut self, now_ms: u64, max: usize) -> Vec<u64> {
        let mut offsets = Vec::new();
        while offsets.len() < max && self.next_due_ms().is_some_and(|due_ms| due_ms <= now_ms) {
            offsets.extend(self.held.pop_first().map(|message| message.offset));
        }
        offsets
    }

    /// Time at which the first held message is due.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.held.first().map(|message| message.due_ms)
    }

    /// Forgets a message.
    pub fn forget(&mut self, message: Scheduled) {
        self.held.remove(&self.ranked(message));
    }

    /// Forgets the message at an offset. Returns true if it was held.
    pub fn remove(&mut self, offset: u64) -> bool {
        let before = self.held.len();
        self.held.retain(|message| message.offset != offset);
        self.held.len() < before
    }

    /// Returns true if the log must be read again: all held messages are gone, or those that are
    /// left in the log have become due too.
    pub fn is_exhausted(&self, now_ms: u64) -> bool {
        self.beyond.is_some_and(|Scheduled { due_ms, .. }| {
            self.held.is_empty() || self.overdue_ms < due_ms && due_ms <= now_ms
        })
    }

    /// Must precede each further reading of the log.
    pub fn begin_again(&mut self, now_ms: u64) {
        let is_behind = self.beyond.take().is_some_and(|beyond| beyond.due_ms <= now_ms);
        self.overdue_ms = if is_behind { now_ms } else { 0 };
        self.held.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message(due_ms: u64, offset: u64) -> Scheduled {
        Scheduled { due_ms, first_offset: offset, offset }
    }

    /// Returns the offsets that are taken in each ms, from a log that grows by `growth` in each.
    fn portions(log: &[Scheduled], max: usize, take: usize, growth: usize) -> Vec<Vec<u64>> {
        let (mut schedule, mut read) = (Schedule::new(max), 0);
        let mut taken = BTreeSet::new();
        let turn = |now_ms: u64| {
            if schedule.is_exhausted(now_ms) {
                schedule.begin_again(now_ms);
                read = 0;
            }
            let end = log.len().min((now_ms as usize + 1) * growth);
            let waiting = log[read..end].iter().filter(|at| !taken.contains(&at.offset));
            waiting.for_each(|message| schedule.add(*message));
            read = end;
            assert!(schedule.held.len() <= max);

            let portion = schedule.take_due(now_ms, take);
            taken.extend(portion.iter().copied());
            portion
        };
        (0..500).map(turn).collect()
    }

    proptest! {
        #[test]
        fn all_are_taken_once_when_they_are_due_and_none_overtakes_an_earlier_one(
            dues in proptest::collection::vec(0u64..60, 0..200), max in 1usize..30, take in 1usize..40
        ) {
            let log = Vec::from_iter(dues.iter().zip(0..).map(|(due_ms, at)| message(*due_ms, at)));
            let mut waiting = BTreeSet::from_iter(0..log.len());
            for (portion, now_ms) in portions(&log, max, take, 5).into_iter().zip(0..) {
                for at in portion.into_iter().map(|offset| offset as usize) {
                    prop_assert!(dues[at] <= now_ms);
                    prop_assert!(waiting.remove(&at), "{at} twice");
                    prop_assert!(waiting.range(..at).all(|earlier| dues[*earlier] > dues[at]));
                }
            }
            prop_assert!(waiting.is_empty());
        }
    }

    #[test]
    fn a_burst_that_exceeds_the_memory_is_taken_in_the_order_of_the_log() {
        let log = Vec::from_iter((0..1_000).map(|at| message(1 + at * 7 % 5, at)));
        let portions = portions(&log, 100, 10, log.len());

        let rest = portions[5..].concat();
        assert!(rest.len() > 900, "{}", rest.len());
        // Messages that were held before all were due come first.
        assert!(rest[100..].is_sorted(), "{rest:?}");
    }

    #[test]
    fn a_rewritten_message_keeps_its_place_among_those_of_its_time() {
        let log = [message(5, 1), Scheduled { first_offset: 0, ..message(5, 2) }];
        assert_eq!(portions(&log, 10, 10, 2).concat(), [2, 1]);
    }

    #[test]
    fn what_was_cancelled_is_not_taken() {
        let mut schedule = Schedule::new(10);
        schedule.add(message(5, 1));
        schedule.add(message(5, 2));
        assert!(schedule.remove(1) && !schedule.remove(1));
        assert_eq!((schedule.next_due_ms(), schedule.take_due(9, 10)), (Some(5), vec![2]));
    }
}
