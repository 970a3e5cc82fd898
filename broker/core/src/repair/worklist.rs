//! The entries of one replica that are yet to be read or repaired. Those without a usable copy wait
//! for the next turn, so that they hold up no other entry.

use roaring::RoaringTreemap;
use std::ops::Range;

/// Entries that one check covers at most.
const CHECKED_MAX: u64 = 4_096;
/// Pause before the second turn, ticks. It doubles with each further turn.
const PAUSE_TICKS: u64 = 10;
/// How often that pause doubles.
const DOUBLINGS_MAX: u32 = 5;
/// Turns in which only a new replica would have helped, after which one that cannot start is replaced.
const CLOSED_TURNS_MAX: u32 = 3;
/// The same for a replica in service, whose lenders may need these four minutes to compact.
const OPEN_TURNS_MAX: u32 = 20;

/// Entries by their indexes.
#[derive(Default)]
pub(crate) struct Worklist {
    /// The entries that this turn has not checked yet.
    due: RoaringTreemap,
    /// Damaged entries whose last repair has failed.
    failed: RoaringTreemap,
    /// The entry that was reported last. A reader may wait for it.
    urgent: Option<u64>,
    turns: u32,
    /// Tick at which the next turn begins.
    next_turn: Option<u64>,
    /// Whether a new replica would have helped in this turn.
    is_turn_hopeless: bool,
    hopeless_turns: u32,
    /// Whether a repair has failed twice. The first failure is often due to a lender that starts.
    pub(crate) has_lasting_failure: bool,
    /// The last round that has a repaired entry.
    pub(crate) last_round: u64,
}

impl Worklist {
    /// Adds an entry whose read has failed.
    pub(crate) fn suspect(&mut self, index: u64) {
        if !self.failed.contains(index) {
            self.due.insert(index);
            self.urgent = Some(index);
        }
    }

    /// Adds entries to check.
    pub(crate) fn add(&mut self, indexes: Range<u64>) {
        self.due.insert_range(indexes);
    }

    /// Removes the entries that a log with these indexes does not have.
    pub(crate) fn keep_within(&mut self, log: &Range<u64>) {
        self.remove(0..log.start);
        if let Some(last) = self.last().filter(|last| *last >= log.end) {
            self.remove(log.end..last + 1);
        }
    }

    /// Removes entries that are whole.
    pub(crate) fn remove(&mut self, indexes: Range<u64>) {
        self.due.remove_range(indexes.clone());
        self.failed.remove_range(indexes);
    }

    /// Postpones an entry to the next turn. `needs_new_replica` means that its group would supply it
    /// to a successor of this replica.
    pub(crate) fn fail(&mut self, index: u64, needs_new_replica: bool) {
        self.due.remove(index);
        self.failed.insert(index);
        self.is_turn_hopeless |= needs_new_replica;
    }

    /// Returns the next consecutive entries to check, among those from `low` on.
    pub(crate) fn next(&mut self, low: u64, tick: u64) -> Option<Range<u64>> {
        if self.due.max() < Some(low) && !self.failed.is_empty() {
            self.await_turn(tick);
        }

        let urgent = self.urgent.take().filter(|index| *index >= low && self.due.contains(*index));
        let start = urgent.or_else(|| self.due.select(self.due.rank(low - 1)))?;
        let count = (start..start + CHECKED_MAX).take_while(|at| self.due.contains(*at)).count();
        Some(start..start + count as u64)
    }

    fn await_turn(&mut self, tick: u64) {
        let pause = PAUSE_TICKS << self.turns.min(DOUBLINGS_MAX);
        if *self.next_turn.get_or_insert(tick + pause) <= tick {
            self.next_turn = None;
            self.turns = self.turns.saturating_add(1);
            self.hopeless_turns += u32::from(std::mem::take(&mut self.is_turn_hopeless));
            self.due |= &self.failed;
        }
    }

    /// Returns true if no entry from `low` on is left.
    pub(crate) fn is_done_from(&self, low: u64) -> bool {
        self.last() < Some(low)
    }

    fn last(&self) -> Option<u64> {
        self.due.max().max(self.failed.max())
    }

    /// The damaged entries whose last repair has failed.
    pub(crate) fn failed(&self) -> &RoaringTreemap {
        &self.failed
    }

    /// Returns true if the replica should be replaced.
    pub(crate) fn is_hopeless(&self, is_open: bool) -> bool {
        self.is_turn_hopeless
            && self.hopeless_turns >= if is_open { OPEN_TURNS_MAX } else { CLOSED_TURNS_MAX }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_without_a_copy_holds_up_no_other_and_is_tried_again() {
        let mut list = Worklist::default();
        list.add(5..9);
        list.fail(5, false);
        list.suspect(5);
        assert_eq!(list.next(1, 0), Some(6..9));

        list.remove(6..9);
        assert_eq!([0, PAUSE_TICKS].map(|tick| list.next(1, tick)), [None, Some(5..6)]);
        assert!(list.is_done_from(6) && !list.is_done_from(5));
    }

    #[test]
    fn the_entry_of_a_reader_comes_first() {
        let mut list = Worklist::default();
        list.add(2..1 << 30);
        list.suspect(1 << 20);
        assert_eq!([0, 0].map(|tick| list.next(1, tick).unwrap().start), [1 << 20, 2]);
    }
}
