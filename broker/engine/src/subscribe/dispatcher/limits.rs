//! Lifetimes of messages, and backlogs that lose their oldest messages. A backlog that refuses
//! publishes is a matter of the core, which knows the proposed end of the log.

use super::acks::AckWriter;
use super::read_ahead::ReadAhead;
use super::scope::Scope;
use crate::error::Error;
use crate::runtime::view::PartitionReader;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::{Bound, Cause, Delivery, start_of_last};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::node::Node;

/// Time for which a consumer with a full connection keeps messages from overflowing.
const BLOCKED_MAX: Duration = Duration::from_secs(1);

/// What was measured for the limits of one dispatcher.
#[derive(Default)]
pub(super) struct Limits {
    /// false if a tick has passed since the log was measured
    is_current: bool,
    /// high watermark at that time
    measured_end: u64,
    /// offset from which the log was within the quota of bytes at that time
    keep_from: u64,
    /// offset up to which messages are read without consumers
    scan_end: u64,
    /// offset up to which the filter is applied beyond the window
    sifted_end: u64,
    /// true if consumers had room, and nothing was left to drop, when the last turn ended
    serves_first: bool,
    /// true while overflowing messages must still be read
    has_excess: bool,
    /// time since which consumers with room have not received all that there is for them
    behind_since: Option<Instant>,
}

impl Limits {
    /// Lets the next turn measure the log again.
    pub(super) fn tick(&mut self) {
        self.is_current = false;
    }

    /// Removes the messages that must not be delivered in this turn. Returns true if further
    /// messages must be read at once.
    pub(super) async fn apply(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        has_consumers: bool,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        if !scope.spec.has_limits() && !delivery.has_expiring() {
            return Ok(false);
        }
        let mut end = partition.tail.stable_offset();
        if !std::mem::replace(&mut self.is_current, true) && end != self.measured_end {
            self.measure(scope, delivery, partition, end).await?;
        }
        if !has_consumers && scope.spec.has_limits() {
            end = self.measured_end;
        }
        let before = (self.scan_end, delivery.scan_capacity());
        delivery.expire(scope.engine.view.stamp_ms());
        if scope.spec.has_limits() {
            acks.skip_removed(scope, delivery, partition.tail.start_offset());
            if !self.serves_first {
                self.bound(scope, delivery, acks, partition, end, 0);
            }
        }
        Ok(self.reads_on(before, delivery, end))
    }

    /// Finds out which messages beyond a full window count for the quota. Returns true if there is
    /// more to do at once.
    pub(super) async fn sift(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        ahead: &mut ReadAhead,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        let counts_messages = scope.spec.backlog_quota.is_some_and(|quota| quota.messages > 0);
        if !counts_messages || !scope.selection.is_selective() || !delivery.is_scan_stuck() {
            return Ok(false);
        }
        Box::pin(ahead.sift(scope, delivery, acks, &mut self.sifted_end, partition)).await
    }

    /// Follows the deliveries of a turn. Messages that have arrived while consumers were waiting
    /// overflow only now. `is_throttled` is true if the rate limit allows no further delivery.
    /// Returns true if further messages must be read at once.
    pub(super) fn finish_turn(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        is_throttled: bool,
        partition: &PartitionReader,
    ) -> bool {
        if !scope.spec.has_limits() {
            return false;
        }
        let end = partition.tail.stable_offset();
        let before = (self.scan_end, delivery.scan_capacity());

        if self.serves_first {
            let awaited = if is_throttled { 0 } else { self.awaited(delivery, end) };
            self.bound(scope, delivery, acks, partition, end, awaited);
        }
        self.serves_first = delivery.has_room() && (self.serves_first || !self.has_excess);
        self.reads_on(before, delivery, end)
    }

    /// Replaces a turn in which a new leader waits for reclaims. Any message may be one that a
    /// consumer still holds, so none is removed.
    pub(super) fn skip_turn(&mut self, delivery: &Delivery) {
        self.serves_first = delivery.has_room();
    }

    fn awaited(&mut self, delivery: &Delivery, end: u64) -> u64 {
        if delivery.awaited(end, true) == 0 {
            self.behind_since = None;
            return 0;
        }
        let since = self.behind_since.get_or_insert_with(Instant::now);
        delivery.awaited(end, since.elapsed() < BLOCKED_MAX)
    }

    fn reads_on(&self, before: (u64, u64), delivery: &Delivery, end: u64) -> bool {
        let has_changed = before != (self.scan_end, delivery.scan_capacity());
        has_changed && delivery.wants() > 0 && delivery.next() < end
    }

    /// Applies the quota, and decides how far the log is read without credit.
    fn bound(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        partition: &PartitionReader,
        end: u64,
        awaited: u64,
    ) {
        let excess_end = self.drop_oldest(scope, delivery, acks, partition, end, awaited);
        self.has_excess = excess_end > delivery.next();

        // the messages of a queue expire at its head, which is always read
        let has_lifetime = scope.spec.message_ttl_ms > 0 && scope.queue.is_none();
        let scans = has_lifetime || scope.selection.is_selective();
        self.scan_end = if scans { end } else { excess_end };
        delivery.scan_to(self.scan_end);
    }

    async fn measure(
        &mut self,
        scope: &Scope,
        delivery: &Delivery,
        partition: &PartitionReader,
        end: u64,
    ) -> Result<(), Error> {
        self.measured_end = end;
        let Some(quota) = scope.spec.backlog_quota.filter(|q| q.bytes > 0 && !q.refuse_publish)
        else {
            return Ok(());
        };

        let group = scope.group;
        let read = move |node: &Node| {
            let replica = node.group(group)?;
            Some(replica.machine().partition()?.next_offset - replica.offset_of_last(quota.bytes))
        };
        let kept = scope.engine.driver.inspect_group(group, read).await?.unwrap_or(u64::MAX);

        let aborted_from = |start| partition.tail.aborted_in(OffsetRange { start, end });
        self.keep_from = start_of_last(kept, end, |start| {
            // A subscription's quota also bounds the log that it keeps on disk; a queue's does not.
            if scope.queue.is_none() {
                return end - start - aborted_from(start);
            }
            let unacked = delivery.cursor().unacked_in(OffsetRange { start, end });
            unacked.saturating_sub(aborted_from(start.max(delivery.next())))
        });
        Ok(())
    }

    /// Applies the quota to the log before `end`, apart from `awaited` messages that consumers are
    /// about to receive. Returns the end of the excess that must be read.
    fn drop_oldest(
        &self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        partition: &PartitionReader,
        end: u64,
        awaited: u64,
    ) -> u64 {
        let Some(quota) = scope.spec.backlog_quota.filter(|q| !q.refuse_publish) else { return 0 };
        let is_selective = scope.selection.is_selective();
        let messages_max = if quota.messages == 0 { u64::MAX } else { quota.messages };
        let start = delivery.next();
        // Aborted records displace none, and neither do those that a filter may skip.
        let (end, aborted) = if is_selective {
            (start.max(self.sifted_end), 0)
        } else {
            (end, partition.tail.aborted_in(OffsetRange { start, end }))
        };
        let held = if scope.queue.is_some() || awaited > 0 { delivery.held() } else { 0 };
        let excess = delivery.limit(Bound {
            messages_max: messages_max.saturating_add(aborted + held + awaited),
            end,
            keep_from: self.keep_from.saturating_sub(awaited),
        });
        if excess.start < excess.end && !is_selective && !scope.has_dead_letters() {
            // Nothing is read, so no publisher is too fast for this.
            let unacked = delivery.cursor().unacked_in(excess);
            let dropped = unacked.saturating_sub(partition.tail.aborted_in(excess));
            acks.count_dropped(scope, &Cause::Overflowed, dropped);
            acks.extend(delivery.skip(excess));
            acks.write(scope, delivery);
        }
        excess.end
    }
}
