//! Which messages of a queue were delivered, for the flag `redelivered` under the next leader.
//!
//! A delivery is not written to the log. Before its first one, a leader *opens* the cursor's mark:
//! it records that anything up to its term may be delivered. Before a transfer or a stop, it
//! *closes* the mark with the exact offsets. After a crash, the mark is thus cautious.

use crate::entry::{DeliveredMark, OffsetRange};
use crate::machine::partition::cursor::Cursor;
use roaring::RoaringTreemap;

/// Limit of the ranges of a closed mark. The last range covers all further offsets.
const MARKED_RANGES_MAX: usize = 10_000;

/// Messages that consumers may have received.
#[derive(Clone, Debug, Default)]
pub struct DeliveredSet {
    /// All messages that were appended up to this term belong to it.
    term: u64,
    offsets: RoaringTreemap,
}

impl DeliveredSet {
    /// What the leaders before `term` may have delivered.
    pub fn before(term: u64, cursor: &Cursor) -> Self {
        let mut set = Self { term: term.saturating_sub(1), ..Self::default() };
        if let Some(mark) = cursor.delivered() {
            set.term = mark.term;
            for range in &mark.offsets {
                set.offsets.insert_range(range.start..range.end);
            }
        }
        set
    }

    /// Returns true if it has the message at an offset, which was appended in `term`.
    pub fn contains(&self, term: u64, offset: u64) -> bool {
        term <= self.term || self.offsets.contains(offset)
    }
}

/// The deliveries of a queue in one term. Its dispatchers share them with the core.
#[derive(Debug, Default)]
pub struct QueueDeliveries {
    /// Id of the queue's subscription.
    pub(super) subscription: u64,
    pub(super) term: u64,
    set: DeliveredSet,
    /// True from the commit of an open mark until a closed one is proposed.
    pub is_open: bool,
}

impl QueueDeliveries {
    /// Starts a dispatcher. Returns what may have been delivered before it.
    pub fn resume(&mut self, subscription: u64, term: u64, cursor: &Cursor) -> DeliveredSet {
        if (term, subscription) > (self.term, self.subscription) {
            *self = Self {
                subscription,
                term,
                set: DeliveredSet::before(term, cursor),
                is_open: false,
            };
        }
        self.set.clone()
    }

    /// Returns false for a dispatcher whose term or subscription has ended.
    pub fn belongs_to(&self, subscription: u64, term: u64) -> bool {
        (self.subscription, self.term) == (subscription, term)
    }

    /// Adds messages that are about to be sent.
    pub fn add(&mut self, offsets: impl Iterator<Item = u64>) {
        self.set.offsets.extend(offsets);
    }

    /// Forgets the messages before the start of the log.
    pub fn forget_before(&mut self, start: u64) {
        self.set.offsets.remove_range(..start);
    }

    /// Returns the closed mark for a cursor, if its mark is open.
    pub(super) fn close(&mut self, cursor: &Cursor) -> Option<DeliveredMark> {
        if !std::mem::take(&mut self.is_open) {
            return None;
        }
        let mut offsets: Vec<OffsetRange> = Vec::new();
        for offset in &cursor.unacked_of(&self.set.offsets) {
            match offsets.get_mut(MARKED_RANGES_MAX - 1) {
                Some(last) => last.end = offset + 1,
                None => OffsetRange::one(offset).push_to(&mut offsets),
            }
        }
        Some(DeliveredMark { term: self.set.term, offsets })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::{Control, CursorUpdate};
    use crate::features::LEVEL_SAFEGUARDS;
    use crate::machine::partition::cursor::Cursors;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn write(log: &mut Cursors, seek: Option<u64>, mark: DeliveredMark) {
        let update =
            CursorUpdate { subscription: 1, seek, delivered: Some(mark), ..Default::default() };
        log.apply(&update);
        *log = Cursors::from_records(&log.to_records());
        let control = Control { cursors: vec![update], ..Default::default() };
        assert_eq!(control.required_level(), LEVEL_SAFEGUARDS);
    }

    proptest! {
        /// Each leader appends ten messages, delivers some, and stops cleanly or not.
        #[test]
        fn the_next_leader_knows_the_deliveries_exactly_unless_a_delivering_one_has_crashed(
            leaders in prop::collection::vec((prop::collection::vec(0..99u64, 0..5), any::<bool>()), 1..9),
        ) {
            let mut log = Cursors::default();
            write(&mut log, Some(0), DeliveredMark::default());
            let mut deliveries = QueueDeliveries::default();
            let mut model = BTreeSet::new();

            for (term, (choices, crashes)) in (1u64..).zip(leaders) {
                let end = 10 * term;
                let known = deliveries.resume(1, term, log.get(1).unwrap());
                let flagged = (0..end).filter(|offset| known.contains(offset / 10 + 1, *offset));
                prop_assert_eq!(&BTreeSet::from_iter(flagged), &model);

                for offset in choices.iter().map(|choice| choice % end) {
                    write(&mut log, None, DeliveredMark { term, offsets: Vec::new() });
                    deliveries.is_open = true;
                    deliveries.add([offset].into_iter());
                    model.extend(if crashes { 0..end } else { offset..offset + 1 });
                }
                if !crashes && let Some(mark) = deliveries.close(log.get(1).unwrap()) {
                    write(&mut log, None, mark);
                }
            }
        }
    }
}
