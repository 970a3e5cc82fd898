//! When the records that open transactions have hidden became visible. Their lifetimes start then.
//!
//! Neighbouring spans are joined so that their number is bounded. A joined span has the later time:
//! a message can live longer than declared, but never shorter.

use super::cursor::OffsetRange;
use std::sync::Arc;

/// Spans within this time are always joined, ms.
const JOINED_WITHIN_MS: u64 = 100;
/// Limit of the spans. Beyond it, those are joined whose times differ least for their age.
const SPANS_MAX: usize = 256;

/// Records that became visible within some time.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(super) struct RevealedSpan {
    #[prost(message, required, tag = "1")]
    offsets: OffsetRange,
    /// Log time at which the first of them became visible.
    #[prost(uint64, tag = "2")]
    first_ms: u64,
    /// The same for the last.
    #[prost(uint64, tag = "3")]
    last_ms: u64,
}

/// The spans of a partition, in order. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VisibleTimes(pub(super) Arc<Vec<RevealedSpan>>);

impl VisibleTimes {
    /// Log time at which a record became visible, unless that was when it was appended.
    pub fn of(&self, offset: u64) -> Option<u64> {
        let at = self.0.partition_point(|span| span.offsets.end <= offset);
        self.0.get(at).filter(|span| span.offsets.start <= offset).map(|span| span.last_ms)
    }

    /// Records that the stable offset has passed `offsets`, in a log that starts at `log_start`.
    pub(super) fn reveal(&mut self, offsets: OffsetRange, now_ms: u64, log_start: u64) {
        if offsets.start >= offsets.end {
            return;
        }
        let spans = Arc::make_mut(&mut self.0);
        spans.retain(|span| span.offsets.end > log_start);
        spans.push(RevealedSpan { offsets, first_ms: now_ms, last_ms: now_ms });

        let last = spans.len() - 1;
        let joined_ms = |at: usize| spans[at].last_ms.saturating_sub(spans[at - 1].first_ms);
        let age_ms = |at: usize| now_ms.saturating_sub(spans[at].last_ms).max(1);
        let joined = if last > 0 && joined_ms(last) < JOINED_WITHIN_MS {
            Some(last)
        } else if spans.len() > SPANS_MAX {
            (1..=last).min_by_key(|at| joined_ms(*at).saturating_mul(1 << 20) / age_ms(*at))
        } else {
            None
        };

        if let Some(at) = joined {
            let later = spans.remove(at);
            spans[at - 1].offsets.end = later.offsets.end;
            spans[at - 1].last_ms = later.last_ms;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::mix;

    /// The model remembers each time.
    #[test]
    fn a_time_is_never_early_and_late_by_at_most_a_tenth_of_its_age() {
        let mut times = VisibleTimes::default();
        let mut model = Vec::new();
        let mut now_ms = 0;
        for offset in 0..20_000 {
            now_ms += mix(offset) % 2_000;
            times.reveal(OffsetRange::one(offset), now_ms, 0);
            model.push(now_ms);
        }

        assert_eq!((times.0.len(), times.of(20_000)), (SPANS_MAX, None));
        for (offset, exact_ms) in (0..).zip(model) {
            let latest_ms = exact_ms + JOINED_WITHIN_MS.max((now_ms - exact_ms) / 10);
            assert!((exact_ms..=latest_ms).contains(&times.of(offset).unwrap()), "offset {offset}");
        }
    }
}
