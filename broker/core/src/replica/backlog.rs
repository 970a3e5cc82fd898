//! Sizes of backlogs. The size of a backlog is that of the log from its oldest message on, because
//! retention can remove nothing of it. It is known at checkpoints and at the bounds of cold
//! segments, and interpolated between them.
//! The bound of a queue is about its messages, so the acknowledged ones do not count there.

use crate::ids::SubscriptionId;
use crate::machine::metadata::state::BacklogQuota;
use crate::machine::partition::PartitionState;
use crate::machine::partition::cursor::OffsetRange;
use crate::replica::Replica;

/// Value at `x` of the line through points that ascend in both coordinates. Of several points at
/// `x`, the last one counts.
fn interpolate(points: impl Iterator<Item = (u64, u64)>, x: u64) -> u64 {
    let mut before: Option<(u64, u64)> = None;
    for (x1, y1) in points {
        if x1 > x {
            let Some((x0, y0)) = before else { return y1 };
            let part = u128::from(y1.saturating_sub(y0)) * u128::from(x - x0) / u128::from(x1 - x0);
            return y0 + part as u64;
        }
        before = Some((x1, y1));
    }
    before.map_or(0, |(_, y)| y)
}

impl Replica {
    /// Offsets with the bytes of log before them.
    fn sizes(&self) -> impl Iterator<Item = (u64, u64)> {
        let checkpoints = self.cold_points().into_iter().chain(self.sized_checkpoints());
        let checkpoints = checkpoints.map(|c| (c.next_offset, c.log_bytes));
        checkpoints.chain([(self.machine().next_offset(), self.total_bytes())])
    }

    /// Bytes of applied log from an offset on.
    pub(crate) fn bytes_from(&self, offset: u64) -> u64 {
        self.total_bytes().saturating_sub(interpolate(self.sizes(), offset))
    }

    /// Bytes of applied log in ranges of offsets.
    pub(crate) fn bytes_of_ranges(&self, ranges: impl Iterator<Item = OffsetRange>) -> u64 {
        let sizes = Vec::from_iter(self.sizes());
        let before = |offset| {
            let from = sizes.partition_point(|(at, _)| *at <= offset).saturating_sub(1);
            interpolate(sizes[from..].iter().copied(), offset)
        };
        ranges.map(|range| before(range.end).saturating_sub(before(range.start))).sum()
    }

    /// Offset of the message at which the last `bytes` of applied log begin; at most that of the
    /// newest message.
    pub fn offset_of_last(&self, bytes: u64) -> u64 {
        let offsets = self.sizes().map(|(offset, bytes)| (bytes, offset));
        let offset = interpolate(offsets, self.total_bytes().saturating_sub(bytes));
        offset.min(self.machine().next_offset().saturating_sub(1))
    }

    /// Returns true if a batch would take a backlog beyond its quota. Proposed batches count, but
    /// only applied acknowledgements. An empty backlog takes any batch, because a batch that is
    /// larger than the quota would be repeated without end. A queue has the whole log as its
    /// backlog until it has a cursor. `dead_letters` of the backlog do not count, up to the size of
    /// the quota.
    pub(crate) fn exceeds(
        &self,
        subscription: SubscriptionId,
        is_queue: impl Fn() -> bool,
        quota: &BacklogQuota,
        count: u32,
        bytes: u64,
        dead_letters: u64,
    ) -> bool {
        let cursor = self.machine().partition().and_then(|state| state.cursors.get(subscription.0));
        let Some(lead) = self.partition_lead().filter(|_| cursor.is_some() || is_queue()) else {
            return false;
        };
        let start =
            self.log().tail().start_offset().max(cursor.map_or(0, |cursor| cursor.position()));
        let range = OffsetRange { start, end: lead.next_offset };
        let backlog =
            cursor.map_or(range.end.saturating_sub(start), |cursor| cursor.unacked_in(range));
        let counted = backlog.saturating_sub(dead_letters.min(quota.messages));
        let aborted = || {
            let pending = cursor.into_iter().flat_map(|cursor| cursor.pending(range));
            pending.map(|part| self.log().tail().aborted_in(part)).sum::<u64>()
        };
        let outnumbers = |waiting: u64| waiting > 0 && waiting + u64::from(count) > quota.messages;
        let has_too_many = quota.messages > 0
            && outnumbers(counted)
            && outnumbers(counted.saturating_sub(aborted()));

        let bytes_max = if dead_letters > 0 { quota.bytes.saturating_mul(2) } else { quota.bytes };
        let overflows = |stored: u64| stored + lead.bytes_in_flight() + bytes > bytes_max;
        let is_too_large = quota.bytes > 0
            && overflows(self.bytes_from(start))
            && cursor
                .filter(|_| is_queue())
                .is_none_or(|cursor| overflows(self.bytes_of_ranges(cursor.pending(range))));
        backlog > dead_letters.min(1) && (has_too_many || is_too_large)
    }

    /// Returns true if a subscription has acknowledged all that open transactions let it read.
    pub(crate) fn waits_for_transaction(&self, subscription: SubscriptionId) -> bool {
        let waits = |state: &PartitionState| {
            let position = state.cursors.get(subscription.0)?.position();
            Some(
                position.max(self.log().tail().start_offset())
                    >= state.transactions.first_open()?,
            )
        };
        self.machine().partition().and_then(waits).unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_exact_at_checkpoints_and_linear_between_them() {
        let at = |x| interpolate([(10, 100), (20, 200), (20, 500), (30, 1_500)].into_iter(), x);
        assert_eq!([0, 10, 15, 20, 21, 30, 99].map(at), [100, 100, 150, 500, 600, 1_500, 1_500]);
    }
}
