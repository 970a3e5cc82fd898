//! The incarnations through which a broker's data has passed. A copy of a volume that was started
//! elsewhere counts on by itself, so a higher number does not prove that it has all that the other
//! brokers have seen of this one. It has that only if their incarnation is in its lineage.
//!
//! Each start after the first begins at a random mark, so that two copies count through different
//! numbers. The first and the last incarnation of recent starts are stored like the incarnations of
//! brokers, under ids that no broker gets. Versions up to 0.3.0 ignore them, and write none.

use crate::ids::{BrokerId, Incarnation};
use crate::storage::WriteOp;
use std::collections::BTreeMap;

/// Number of the starts that are remembered.
const STARTS: u64 = 32;
/// The lowest id of a row.
const FIRST_ROW: u64 = u64::MAX - (2 * STARTS - 1);
/// A start begins below this mark, which leaves 68 years of marks.
const FIRST_MARK_END: u64 = 1 << 31;

#[derive(Clone, Copy)]
enum Bound {
    First,
    Last,
}

fn row(bound: Bound, of: Incarnation) -> BrokerId {
    BrokerId(FIRST_ROW + 2 * (of.start() % STARTS) + bound as u64)
}

/// Returns true if an id of the stored incarnations is a row of the lineage.
pub(super) fn is_row(id: BrokerId) -> bool {
    id.0 >= FIRST_ROW
}

/// The bounds of the recent starts, as far as they were recorded.
#[derive(Default)]
pub(super) struct Lineage(BTreeMap<BrokerId, Incarnation>);

impl Lineage {
    pub(super) fn of(stored: &[(BrokerId, Incarnation)]) -> Self {
        Self(stored.iter().copied().filter(|(id, _)| is_row(*id)).collect())
    }

    /// Returns true if the data has certainly not passed through an incarnation that is not newer
    /// than its `own`.
    pub(super) fn excludes(&self, known: Incarnation, own: Incarnation) -> bool {
        let bound = |bound| self.0.get(&row(bound, known)).filter(|at| at.start() == known.start());
        let last = bound(Bound::Last).copied().unwrap_or(own);

        // After an accepted loss of writes, an earlier version repeats a start from its lowest mark.
        let first = bound(Bound::First).filter(|first| **first <= last);
        known > last || first.is_some_and(|first| known < *first)
    }

    /// Returns the incarnation of a start after `own`, and adds the bounds to the writes.
    pub(super) fn begin_start(
        &self,
        own: Incarnation,
        random: u64,
        ops: &mut Vec<WriteOp>,
    ) -> Incarnation {
        if own == Incarnation::default() && self.0.is_empty() {
            return own.next_start();
        }

        // An accepted loss of writes dates the data back. No start may have two first marks.
        let latest = self.0.values().copied().fold(own, Incarnation::max);
        let first = Incarnation(latest.next_start().0 + random % FIRST_MARK_END);
        for (bound, incarnation) in [(Bound::Last, own), (Bound::First, first)] {
            ops.push(WriteOp::Incarnation { broker: row(bound, incarnation), incarnation });
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::avalanche;
    use proptest::prelude::*;

    #[derive(Clone, Default)]
    struct Volume {
        own: Incarnation,
        rows: BTreeMap<BrokerId, Incarnation>,
        passed: Vec<Incarnation>,
    }

    impl Volume {
        fn lineage(&self) -> Lineage {
            Lineage(self.rows.clone())
        }

        fn run(&mut self, random: u64, marks: u8) {
            let mut ops = Vec::new();
            self.own = self.lineage().begin_start(self.own, avalanche(random), &mut ops);
            for op in ops {
                let WriteOp::Incarnation { broker, incarnation } = op else { unreachable!() };
                let stored = self.rows.entry(broker).or_default();
                *stored = incarnation.max(*stored);
            }
            self.go_on(marks);
        }

        fn go_on(&mut self, marks: u8) {
            self.passed.push(self.own);
            for _ in 0..marks {
                self.own = self.own.next_mark();
                self.passed.push(self.own);
            }
        }

        fn is_refused_by(&self, known: Incarnation) -> bool {
            known > self.own || self.lineage().excludes(known, self.own)
        }
    }

    proptest! {
        /// A run may be one of an earlier version, or follow an accepted loss of writes.
        #[test]
        fn data_is_never_refused_for_an_incarnation_that_it_has_had(
            runs in prop::collection::vec((0..6_u8, any::<u64>(), 0..4_u8), 1..80),
        ) {
            let mut volume = Volume::default();
            for (kind, random, marks) in runs {
                if kind == 0 {
                    volume.own = volume.own.next_start();
                    volume.go_on(marks);
                    continue;
                }
                if kind == 1 && volume.rows.values().any(|row| row.start() == volume.own.start()) {
                    volume.own = Incarnation((volume.own.start() << 32) - 1);
                }
                volume.run(random, marks);
            }
            prop_assert!(volume.passed.iter().all(|known| !volume.is_refused_by(*known)));
        }
    }

    #[test]
    fn a_start_that_an_earlier_version_has_repeated_is_not_another_copy() {
        let mut volume = Volume::default();
        (1..3).for_each(|random| volume.run(random, 0));
        volume.own = Incarnation(volume.own.start() << 32);
        let repeated = volume.own;
        assert!(!volume.is_refused_by(repeated));

        volume.run(3, 0);
        assert!(!volume.is_refused_by(repeated));
    }

    #[test]
    fn a_copy_that_has_run_is_refused_however_often_either_was_started() {
        for (original_starts, copy_starts) in (0..4).flat_map(|a| (1..5).map(move |b| (a, b))) {
            let mut original = Volume::default();
            original.run(1, 3);
            let mut copy = original.clone();
            original.go_on(1);

            (0..original_starts).for_each(|start| original.run(10 + start, 2));
            (0..copy_starts).for_each(|start| copy.run(20 + start, 5));
            assert!(copy.is_refused_by(original.own), "{original_starts} and {copy_starts}");
            assert!(original.is_refused_by(copy.own), "{original_starts} and {copy_starts}");
        }
    }
}
