//! Limits of publishers while a replica of their partition is far behind and does not catch up. At
//! full load, live traffic takes disk, processor and network first, and leaves nothing for the
//! replica. Publishers lose at most [`SHARE_MAX`] percent of their rate. Pure; called once a
//! second.

use std::collections::VecDeque;

/// Limit of the share that publishers lose, percent.
pub(super) const SHARE_MAX: u64 = 30;
/// Size of the steps in which the share changes, percent.
const STEP: u64 = 10;
/// Time in which a replica must catch up noticeably, seconds.
const WINDOW: usize = 5;
/// A replica catches up if its lag shrinks by this part (one fiftieth) in the window. It then needs
/// a few minutes.
const GAIN_PART: u64 = 50;
/// While publishers are slowed, a replica has caught up once its lag is below this part of the
/// least lag that counts, or below [`IN_TRANSIT_PART`].
const NEAR_PART: u64 = 64;
/// Part of the bytes published in a second that are always in transit to a replica.
const IN_TRANSIT_PART: u64 = 32;
/// Publishers that send less than this part of the least lag in a second are not the reason for the
/// lag.
const RATE_PART: u64 = 64;

/// Returns the lag from which a partition counts, bytes. `behind` is the lag of the slowest replica
/// of each partition that a broker leads. If their sum reaches `least`, each partition counts from
/// its share of `least`.
pub(super) fn least_each(least: u64, behind: impl Iterator<Item = u64>, slowed: bool) -> u64 {
    let mut count = 0;
    let mut sum = 0_u64;
    for bytes in behind.filter(|bytes| *bytes > 0) {
        count += 1;
        sum = sum.saturating_add(bytes);
    }
    if slowed || sum >= least { least / count.max(1) } else { least }
}

/// Returns true if a replica that lacked `before` bytes a few seconds ago, and lacks `behind` now,
/// catches up.
pub(super) fn gains(before: u64, behind: u64) -> bool {
    before.saturating_sub(behind) >= before / GAIN_PART
}

/// Limit of one partition's publishers, kept by its leader.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    /// Lag of the slowest replica in each of the last seconds, bytes.
    behind: VecDeque<u64>,
    /// Bytes published in each of the last seconds.
    rates: VecDeque<u64>,
    /// Average bytes published in a second before publishers were slowed.
    base: u64,
    /// Bytes published so far.
    total: Option<u64>,
    /// Percent by which publishers are slowed.
    share: u64,
    /// Whether the replica lacks more than is always in transit.
    lags: bool,
}

impl Pace {
    /// Adjusts the limit after a second. `total` is the number of bytes that were ever published,
    /// `behind` is the lag of the slowest running replica in bytes, and a lag below `least` does
    /// not count.
    pub(super) fn second(&mut self, total: u64, behind: u64, least: u64) {
        let published = total.saturating_sub(self.total.replace(total).unwrap_or(total));
        self.rates.push_back(published);
        if self.rates.len() > WINDOW {
            self.rates.pop_front();
        }
        // Once publishers are slowed, they stay so until the replica has nearly everything.
        let in_transit = published / IN_TRANSIT_PART;
        let near = if self.share > 0 { (least / NEAR_PART).max(in_transit) } else { least };
        self.lags = behind >= near;
        if !self.lags {
            self.behind.clear();
            self.share = self.share.saturating_sub(STEP);
            return;
        }
        self.behind.push_back(behind);
        if self.behind.len() <= WINDOW {
            return;
        }
        let before = self.behind.pop_front().unwrap_or(behind);
        if gains(before, behind) {
            return;
        }
        let rate = self.rates.iter().sum::<u64>() / self.rates.len().max(1) as u64;
        if self.share == 0 && rate < least / RATE_PART {
            return;
        }
        if self.share == 0 {
            self.base = rate;
        }
        self.share = (self.share + STEP).min(SHARE_MAX);
        self.behind.clear(); // the effect is visible after another window
    }

    /// Returns true if the replica was far behind in the last second, or has been since.
    pub(super) fn lags(&self) -> bool {
        self.lags
    }

    /// Percent by which publishers are slowed.
    pub(super) fn share(&self) -> u64 {
        self.share
    }

    /// Bytes that may be published in a second; `None` for no limit.
    pub(super) fn limit(&self) -> Option<u64> {
        (self.share > 0).then(|| (self.base / 100).saturating_mul(100 - self.share).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::BEHIND_BYTES_MIN;
    use proptest::prelude::*;

    const MIB: u64 = 1 << 20;

    proptest! {
        /// The machine processes `capacity` bytes in a second: live traffic first, then the
        /// replica.
        #[test]
        fn a_replica_catches_up_under_any_load_and_publishers_keep_seven_tenths(
            capacity in 20u64..400, wanted_percent in 50u64..400, lag in 100u64..4_000
        ) {
            let capacity = capacity * MIB;
            let wanted = capacity * wanted_percent / 100;
            let (mut pace, mut total) = (Pace::default(), 0);
            let (mut behind, mut least) = (lag * MIB, u64::MAX);
            let full = wanted.min(capacity);
            for second in 0.. {
                prop_assert!(second < 2_000, "{behind} bytes behind, {pace:?}");
                let published = full.min(pace.limit().unwrap_or(u64::MAX));
                least = least.min(published);
                behind = (behind + published).saturating_sub(capacity);
                total += published;
                pace.second(total, behind, BEHIND_BYTES_MIN);
                if behind < MIB.max(published / 16) && pace.share() == 0 {
                    break;
                }
            }
            prop_assert!(least + 100 >= full * (100 - SHARE_MAX) / 100, "{least} of {full}");
        }
    }

    #[test]
    fn a_replica_of_each_of_many_partitions_catches_up_as_one_of_a_single_one_does() {
        // 0.8 MiB/s in each of 300 partitions, and a machine that processes a tenth less
        let (partitions, wanted, capacity) = (300, 800 << 10, 720 << 10);
        let mut paces = vec![Pace::default(); partitions];
        let (mut total, mut behind) = (vec![0; partitions], vec![3 * MIB; partitions]);
        let mut was_slowed = false;
        for second in 0.. {
            assert!(second < 2_000, "{} bytes behind, {:?}", behind[0], paces[0]);
            let slowed = paces.iter().any(|pace| pace.share() > 0);
            if was_slowed && !slowed && behind[0] < wanted / 16 {
                break;
            }
            was_slowed |= slowed;
            let least = least_each(BEHIND_BYTES_MIN, behind.iter().copied(), slowed);
            for (at, pace) in paces.iter_mut().enumerate() {
                let published = wanted.min(pace.limit().unwrap_or(u64::MAX));
                total[at] += published;
                // The last 10 ms are always in transit.
                let in_transit = published / 100;
                behind[at] = (behind[at] + published).saturating_sub(capacity).max(in_transit);
                pace.second(total[at], behind[at], least);
            }
        }
        let few = [100 << 10; 300].into_iter();
        assert_eq!(least_each(BEHIND_BYTES_MIN, few, false), BEHIND_BYTES_MIN, "nobody is behind");
    }

    #[test]
    fn nobody_is_slowed_for_a_replica_that_gains_or_where_little_is_published() {
        let (mut gains, mut idle) = (Pace::default(), Pace::default());
        for second in 0..60 {
            gains.second(second * 100 * MIB, (3_000 - second * 20) * MIB, BEHIND_BYTES_MIN);
            idle.second(second * 1_000, 3_000 * MIB, BEHIND_BYTES_MIN);
            assert_eq!((gains.limit(), idle.limit()), (None, None));
        }
    }
}
