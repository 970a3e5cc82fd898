//! When the leader of a partition moves the limits of compaction.
//!
//! Each limit is announced first. That of records is the end of the log at that time, and takes
//! effect after the minimum lag. That of tombstones is an offset that all replicas have cleaned,
//! and takes effect after the delete retention.

use crate::entry::{CompactionLimits, DelayedLimit};
use crate::machine::metadata::state::{
    Cleanup, DELETE_RETENTION_MS_DEFAULT, DIRTY_PERCENT_DEFAULT,
};

/// Age below which no record is compacted, unless the maximum lag demands it, ms. Readers that keep
/// up thus receive every record, and a small partition has at most one pass in this time.
const LAG_MS_MIN: u64 = 60_000;

/// The state of a partition, as its leader knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Situation {
    /// The applied limits.
    pub(crate) limits: CompactionLimits,
    /// Time that a majority of the clocks confirms, ms since the epoch.
    pub(crate) now_ms: u64,
    /// Offset after the last applied record, or the start of an open transaction.
    pub(crate) end_offset: u64,
    /// Size of the log.
    pub(crate) kept_bytes: u64,
    /// Size of the log from the limit of records on.
    pub(crate) dirty_bytes: u64,
    /// Lowest offset that a member of the group has cleaned, including learners.
    pub(crate) cleaned_offset: u64,
    /// Lowest position of a subscription, or of the archive. It may still need the tombstones from there on.
    pub(crate) position: Option<u64>,
}

/// Returns the new limits, or `None` if they remain.
pub(crate) fn decide(cleanup: &Cleanup, at: &Situation) -> Option<CompactionLimits> {
    let CompactionLimits { records, tombstones } = at.limits;
    let max_lag_ms = cleanup.max_lag_ms.unwrap_or(u64::MAX);
    let lag_ms = cleanup.min_lag_ms().max(LAG_MS_MIN.min(max_lag_ms / 2));
    let percent = cleanup.dirty_percent.unwrap_or(DIRTY_PERCENT_DEFAULT);
    let is_dirty =
        u128::from(at.dirty_bytes) * 100 >= u128::from(at.kept_bytes) * u128::from(percent);
    // No dirty record is older than the last announcement.
    let is_late = at.now_ms.saturating_sub(records.since_ms) >= max_lag_ms.saturating_sub(lag_ms);
    let records_end = if is_dirty || is_late { at.end_offset } else { 0 };

    let last_offset = at.end_offset.saturating_sub(1);
    let tombstones_end = at.cleaned_offset.min(at.position.unwrap_or(u64::MAX)).min(last_offset);
    let retention_ms = cleanup.delete_retention_ms.unwrap_or(DELETE_RETENTION_MS_DEFAULT);
    let decided = CompactionLimits {
        records: next(records, records_end, lag_ms, at.now_ms),
        tombstones: next(tombstones, tombstones_end.min(records.offset), retention_ms, at.now_ms),
    };
    (decided != at.limits).then_some(decided)
}

/// Puts an announced offset in force after `delay_ms`. Announces `wanted` if no other one waits.
fn next(limit: DelayedLimit, wanted: u64, delay_ms: u64, now_ms: u64) -> DelayedLimit {
    if limit.next_offset > limit.offset {
        let is_due = limit.since_ms.saturating_add(delay_ms) <= now_ms;
        return if is_due { DelayedLimit { offset: limit.next_offset, ..limit } } else { limit };
    }
    if wanted > limit.offset {
        return DelayedLimit { next_offset: wanted, since_ms: now_ms, ..limit };
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_700_000_000_000;

    /// A log of 100 records, of which 50 were compacted at the start.
    fn situation() -> Situation {
        let records = DelayedLimit { offset: 50, next_offset: 50, since_ms: START_MS };
        let limits = CompactionLimits { records, ..Default::default() };
        Situation { limits, end_offset: 100, kept_bytes: 1_000, ..Default::default() }
    }

    /// Decides once a second for two days. Returns the second in which each limit has moved last,
    /// with its offset.
    fn outcome(cleanup: Cleanup, mut at: Situation) -> [Option<(u64, u64)>; 2] {
        let mut moved = [None; 2];
        for second in 0..2 * 86_400 {
            at.now_ms = START_MS + second * 1_000;
            let Some(new) = decide(&cleanup, &at) else { continue };
            let old = std::mem::replace(&mut at.limits, new);
            let pairs = [(old.records, new.records), (old.tombstones, new.tombstones)];
            for (moved, (old, new)) in moved.iter_mut().zip(pairs) {
                *moved = (new.offset > old.offset).then_some((second, new.offset)).or(*moved);
            }
        }
        moved
    }

    #[test]
    fn records_are_compacted_between_the_minimum_and_the_maximum_lag() {
        let records = |dirty_bytes, min_lag_ms, max_lag_ms| {
            let cleanup = Cleanup { min_lag_ms, max_lag_ms, ..Default::default() };
            outcome(cleanup, Situation { dirty_bytes, ..situation() })[0]
        };
        assert_eq!(records(499, None, None), None);
        assert_eq!(records(500, None, None), Some((60, 100)));
        assert_eq!(records(500, Some(900_000), None), Some((900, 100)));
        assert_eq!(records(1, None, Some(10_000)), Some((10, 100)));
        assert_eq!(records(1, Some(100_000), Some(700_000)), Some((700, 100)));
        assert_eq!(records(500, Some(u64::MAX), Some(1)), None);
    }

    #[test]
    fn tombstones_wait_for_replicas_subscriptions_and_the_delete_retention() {
        let tombstones = |cleaned_offset, position, end_offset| {
            let at = Situation { cleaned_offset, position, end_offset, ..situation() };
            outcome(Cleanup::default(), at)[1]
        };
        assert_eq!(tombstones(0, None, 100), None);
        assert_eq!(tombstones(40, None, 100), Some((86_400, 40)));
        assert_eq!(tombstones(40, Some(30), 100), Some((86_400, 30)));
        assert_eq!(tombstones(50, None, 50), Some((86_400, 49)), "the last record remains");
    }
}
