//! Offsets between the clocks of the brokers. A record's time is that of its leader's clock, so a
//! broker whose clock is far from the others' must not lead: search by time, retention and
//! schedules would depend on it.

use crate::ids::BrokerId;
use crate::limits::FULL_MESH_BROKERS_MAX;
use std::collections::{BTreeMap, VecDeque};

/// Samples kept of each broker. A delayed message makes the sender's clock appear late, so the
/// maximum is the best estimate.
const SAMPLES_MAX: usize = 16;

/// The clocks of the other brokers, compared with this one's.
pub(super) struct Clocks {
    /// Offset above which a clock is wrong, ms.
    offset_ms_max: u64,
    samples: BTreeMap<BrokerId, VecDeque<i64>>,
    /// Offset of the median of all clocks from this one, ms.
    skew_ms: i64,
    /// Whether a majority of the members, this broker included, has the same time.
    is_confirmed: bool,
}

impl Clocks {
    pub(super) fn new(offset_ms_max: u64) -> Self {
        Self { offset_ms_max, samples: BTreeMap::new(), skew_ms: 0, is_confirmed: false }
    }

    /// Adds the time of a broker, which has just arrived, and the time here.
    pub(super) fn add_sample(&mut self, broker: BrokerId, theirs_ms: u64, mine_ms: u64) {
        let samples = self.samples.entry(broker).or_default();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(difference(theirs_ms, mine_ms));
    }

    /// Forgets the samples of a broker, because its next process has another clock.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.samples.remove(&broker);
    }

    /// Offset of a broker's clock from this one, ms.
    pub(super) fn offset_ms(&self, broker: BrokerId) -> Option<i64> {
        self.samples.get(&broker)?.iter().copied().max()
    }

    /// Returns true if the clock that was just added is worth a comparison before the next timer.
    /// One for each of many brokers would make the work of a start quadratic.
    pub(super) fn has_grown_notably(&self) -> bool {
        self.samples.len() <= FULL_MESH_BROKERS_MAX || self.samples.len().is_power_of_two()
    }

    /// All known offsets, ms.
    pub(super) fn offsets(&self) -> impl Iterator<Item = (BrokerId, i64)> + '_ {
        self.samples.keys().filter_map(|b| Some((*b, self.offset_ms(*b)?)))
    }

    /// Compares this clock with those of the active brokers, given their offsets and the number of
    /// members. If the two clocks in the middle differ, the previous result remains: of two brokers
    /// that are left, the one whose clock was wrong stays wrong.
    pub(super) fn compare(&mut self, offsets: &[i64], members: usize) {
        if let Some(median) = median_ms(offsets.iter().copied(), self.offset_ms_max) {
            self.skew_ms = median;
        }
        self.is_confirmed = 2 * agreeing(offsets, self.offset_ms_max) > members;
    }

    /// Returns true if this broker's clock is far from the median of all.
    pub(super) fn is_skewed(&self) -> bool {
        self.skew_ms.unsigned_abs() > self.offset_ms_max
    }

    /// Returns true if another broker's clock is far from the median of all.
    pub(super) fn is_skewed_at(&self, broker: BrokerId) -> bool {
        let offset = self.offset_ms(broker).map_or(0, |o| o.saturating_sub(self.skew_ms));
        offset.unsigned_abs() > self.offset_ms_max
    }

    /// The time to write into logs: this broker's, or the median if its clock is wrong.
    pub(super) fn stamp_ms(&self, mine_ms: u64) -> u64 {
        if self.is_skewed() { mine_ms.saturating_add_signed(self.skew_ms) } else { mine_ms }
    }

    /// The time by which records expire; `None` while no majority confirms this clock.
    pub(super) fn confirmed_ms(&self, mine_ms: u64) -> Option<u64> {
        self.is_confirmed.then_some(mine_ms)
    }
}

fn difference(theirs_ms: u64, mine_ms: u64) -> i64 {
    let far = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    if theirs_ms >= mine_ms { far(theirs_ms - mine_ms) } else { -far(mine_ms - theirs_ms) }
}

/// Offset of the median of all clocks from this one, ms, given the offsets of the others. Of two in
/// the middle, the one nearer to this clock counts. Returns `None` if these are more than
/// `within_ms` apart, because then neither half of the brokers is more credible.
fn median_ms(others: impl IntoIterator<Item = i64>, within_ms: u64) -> Option<i64> {
    let mut all: Vec<i64> = others.into_iter().chain([0]).collect();
    all.sort_unstable();
    let low = all[(all.len() - 1) / 2];
    let high = all[all.len() / 2];
    if low.abs_diff(high) > within_ms {
        return None;
    }
    if low <= 0 && high >= 0 {
        return Some(if low.saturating_neg() < high { low } else { high });
    }
    Some(if low > 0 { low } else { high })
}

/// Number of clocks that are at most `within_ms` from this one, which counts too.
fn agreeing(others: &[i64], within_ms: u64) -> usize {
    1 + others.iter().filter(|offset| offset.unsigned_abs() <= within_ms).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_clock_that_most_agree_with_is_right() {
        let day = 86_400_000;
        let median = |others: &[i64]| median_ms(others.iter().copied(), 10_000);
        assert_eq!(median(&[]), Some(0));
        assert_eq!(median(&[-day, -day + 3]), Some(-day + 3), "this one is ahead");
        assert_eq!(median(&[day, 2]), Some(2), "another is");
        assert_eq!(median(&[day]), None, "of two nobody can tell");
        assert_eq!(median(&[-day]), None);
        assert_eq!(median(&[3]), Some(0));
        assert_eq!(median(&[day, day, 1]), None);
        assert_eq!(median(&[i64::MIN, i64::MIN]), Some(i64::MIN));
        assert_eq!(median(&[i64::MIN, i64::MAX, i64::MAX]), None);
    }

    #[test]
    fn clocks_agree_that_are_near_to_this_one() {
        assert_eq!(agreeing(&[], 10), 1);
        assert_eq!(agreeing(&[3, -86_400_000], 10), 2);
        assert_eq!(agreeing(&[86_400_000, 86_400_000], 10), 1, "this one is wrong");
        assert_eq!(agreeing(&[i64::MIN, i64::MAX], u64::MAX), 3);
    }

    #[test]
    fn a_late_sample_is_no_offset() {
        let mut clocks = Clocks::new(10_000);
        for delay in [1, 700, 3] {
            clocks.add_sample(BrokerId(2), 10_000, 10_000 + delay);
        }
        assert_eq!(clocks.offset_ms(BrokerId(2)), Some(-1));
        clocks.add_sample(BrokerId(3), u64::MAX, 0);
        assert_eq!(clocks.offset_ms(BrokerId(3)), Some(i64::MAX));
        clocks.forget(BrokerId(3));
        assert_eq!(clocks.offsets().collect::<Vec<_>>(), [(BrokerId(2), -1)]);
    }

    proptest! {
        #[test]
        fn with_a_minority_of_wrong_clocks_the_median_is_a_right_one(
            right in proptest::collection::vec(-500i64..500, 2..6),
            wrong in proptest::collection::vec(any::<i64>(), 0..2)
        ) {
            let median = median_ms(right.iter().copied().chain(wrong), 10_000);
            prop_assert!(median.is_some_and(|m| (-500..500).contains(&m)), "{median:?}");
        }
    }
}
