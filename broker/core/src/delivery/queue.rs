//! What the protocols of queues need beyond leases: precedence among consumers, counts, purges,
//! browsing, and leases that outlast their leader.

use super::consumers::{ConsumerId, ExclusiveConflict, Precedence, Sharing};
use super::window::{Slot, State};
use super::{Delivery, Mode, PRIORITY_AHEAD, disjoint};
use crate::machine::partition::cursor::OffsetRange;
use std::collections::{BTreeMap, BTreeSet};

/// The outcome of a purge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Purged {
    /// Number of the removed messages.
    pub messages: u64,
    /// Ranges for the log, which contain them.
    pub acked: Vec<OffsetRange>,
}

impl Delivery {
    /// As [`Self::attach`], for a consumer with a precedence. Ranks and turns apply only in
    /// [`Mode::Shared`](super::Mode::Shared); the other modes have rules of their own.
    ///
    /// # Errors
    /// Also if the consumer must be alone and is not.
    pub fn attach_with(
        &mut self,
        id: ConsumerId,
        name: &str,
        precedence: Precedence,
    ) -> Result<(), ExclusiveConflict> {
        if precedence.sharing == Sharing::Alone {
            self.consumers.check_none(|_| true)?;
        }
        self.attach(id, name)?;
        self.consumers.set_precedence(id, precedence);
        Ok(())
    }

    /// Ends the deliveries to a consumer, and its precedence. It keeps its leases.
    pub fn cancel(&mut self, id: ConsumerId) {
        self.release_groups(id);
        self.consumers.cancel(id);
        self.lanes.reassign(&mut self.consumers);
    }

    /// Frees the message groups of a consumer that is about to be cancelled or removed.
    pub(super) fn release_groups(&mut self, id: ConsumerId) {
        if self.policy.groups && self.is_subscribed(id) {
            self.pool.groups.release(id);
        }
    }

    /// Attaches a consumer as a cancelled one, which no other consumer excludes.
    pub fn attach_passive(&mut self, id: ConsumerId, name: &str) {
        self.consumers.insert(id, name);
        self.consumers.cancel(id);
    }

    /// Lets a cancelled consumer receive one message. [`Self::cancel`] ends that.
    pub fn begin_get(&mut self, id: ConsumerId) {
        self.consumers.begin_get(id);
        self.lanes.reassign(&mut self.consumers);
    }

    /// Returns true if a consumer with credit may still receive one of the messages before `end`.
    pub fn may_receive(&self, id: ConsumerId, end: u64) -> bool {
        let is_gated =
            self.consumers.get(id).is_some_and(|one| one.is_gated() && self.has_ready_for(id, one));
        let may_come = self.is_ready_for(id) || is_gated || self.may_become_ready(id, end);
        let has_credit =
            self.consumers.get(id).is_some_and(|one| one.credit > 0 && !one.is_at_limit());
        has_credit && may_come || self.awaits_credit(id, end)
    }

    /// Returns true while messages before `end` are still being read or judged for a consumer.
    pub(super) fn may_become_ready(&self, id: ConsumerId, end: u64) -> bool {
        self.next() < end && self.wants() > 0
            || self.unjudged(id).is_some()
            || self.has_parked_for_selectors()
    }

    /// For a browser: the first offsets within a range that are not acknowledged.
    pub fn first_pending(&self, within: OffsetRange) -> Option<OffsetRange> {
        self.cursor.pending(within).next()
    }

    /// Name of the consumer that has the turn or must be alone.
    pub fn active_consumer(&self) -> Option<&str> {
        let (_, first) = self.consumers.listening().find(|(_, one)| one.is_subscribed())?;
        let is_sole = matches!(self.policy.mode, Mode::Exclusive | Mode::Failover);
        (is_sole || first.precedence.sharing != Sharing::Freely).then_some(&first.name)
    }

    /// Number of the consumers that are not cancelled.
    pub fn consumer_count(&self) -> usize {
        self.consumers.subscribed()
    }

    /// Keeps the oldest message ready without credit, so that it can expire.
    pub fn keep_head_ready(&mut self) {
        self.keeps_head = true;
    }

    /// Makes [`Self::wants`] ask for the messages before `end`, which are to be reclaimed.
    pub fn expect_reclaims(&mut self, end: u64) {
        self.reclaim_end = end;
    }

    /// Moves parked messages into the window for the expected reclaims. Consumers hold the oldest
    /// messages of each rank. A group returns only up to its last `held` message, because stalled
    /// groups would fill the window.
    pub fn unpark_for_reclaims(&mut self, held: impl IntoIterator<Item = OffsetRange>) {
        if !self.is_shared() {
            return;
        }

        let held = disjoint(held.into_iter().map(|range| (range, ())).collect());
        let is_held = |offset: &u64| {
            let at = held.partition_point(|(range, ())| range.end <= *offset);
            held.get(at).is_some_and(|(range, ())| range.start <= *offset)
        };
        let mut group_ends = BTreeMap::new();
        for (_, line) in self.parked.heads().filter(|(_, line)| self.policy.is_group(*line)) {
            let offsets = self.parked.offsets(line).take_while(|offset| *offset < self.reclaim_end);
            group_ends.insert(line, offsets.filter(is_held).last().map_or(0, |last| last + 1));
        }

        self.unpark_oldest(u64::MAX, |delivery, line, offset| match group_ends.get(&line) {
            Some(end) => offset < *end,
            None => offset < delivery.reclaim_end && delivery.ready_in(line) < PRIORITY_AHEAD,
        });
    }

    /// Returns true if nothing changes as time passes.
    pub fn is_at_rest(&self) -> bool {
        !self.has_waiting()
            && !self.window.may_have_expired(u64::MAX - 1)
            && self.exhausted.is_empty()
            && self.consumers.floating() == 0
            && !self.consumers.listening().any(|(_, consumer)| consumer.is_gated())
    }

    /// Log time at which the next message expires that is not leased, ms since the epoch.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.window.first_expiry().map(|(at_ms, _)| at_ms)
    }

    /// Number of the messages before `end`, the end of the log, that wait for a consumer.
    pub fn available(&self, end: u64) -> u64 {
        let unacked = self.cursor.unacked_in(OffsetRange { start: self.cursor.position(), end });
        let reserved = self.reserved.range(..end).filter(|at| !self.cursor.is_acked(**at)).count();
        unacked.saturating_sub(self.leased() + (self.exhausted.len() + reserved) as u64)
    }

    /// Acknowledges the [available](Self::available) messages.
    pub fn purge(&mut self, end: u64) -> Purged {
        let all = OffsetRange { start: self.cursor.position(), end };
        let before = self.cursor.unacked_in(all);
        let is_leased = |slot: &Slot| matches!(slot.state, State::Leased { .. });
        let leased = self.window.all().map(|at| self.window.at(at)).filter(is_leased);
        let mut kept = BTreeSet::from_iter(leased.map(|slot| slot.offset));
        kept.extend(self.reserved.iter().chain(self.exhausted.keys()));

        let mut acked = Vec::new();
        let mut start = all.start;
        for next_kept in kept.into_iter().filter(|at| (all.start..end).contains(at)).chain([end]) {
            let gap = OffsetRange { start, end: next_kept };
            if gap.start < gap.end && !self.cursor.are_acked(gap) {
                self.finish(gap, |_| true);
                self.cursor.ack(gap);
                acked.push(gap);
            }
            start = next_kept + 1;
        }
        self.skip_acked();
        Purged { messages: before - self.cursor.unacked_in(all), acked }
    }

    /// Leases a ready message to a consumer that has received it from an earlier leader, whatever
    /// its own limits are. Returns false if the message is not ready, or has an order to keep. The
    /// caller must have [fed](Self::expect_reclaims) it.
    pub fn reclaim(&mut self, id: ConsumerId, offset: u64, now_ms: u64) -> bool {
        let ready = self.window.get(offset).filter(|slot| slot.state == State::Ready);
        let has_place = self.leased() < self.policy.leased_max;
        let Some(slot) = ready.filter(|_| self.is_shared() && self.is_attached(id) && has_place)
        else {
            return false;
        };
        if self.pool.groups.is_held_by_other(slot.lane, id) {
            return false;
        }

        self.pool.remove(slot.rank, offset);
        self.credit(id, 1);
        self.lease(id, offset, now_ms);
        true
    }

    /// As [`Self::reclaim`], for the messages of a range.
    pub fn reclaim_all(&mut self, id: ConsumerId, range: OffsetRange, now_ms: u64) {
        for at in self.window.within(range) {
            self.reclaim(id, self.window.at(at).offset, now_ms);
        }
    }

    /// Notes that an earlier leader or dispatcher may have delivered the messages before `end`.
    pub fn assume_delivered_before(&mut self, end: u64) {
        self.assumed_end = end;
    }

    /// As [`Self::take_back`], for messages that were not sent. Their next delivery repeats nothing.
    pub fn take_back_unsent(&mut self, id: ConsumerId, ranges: &[OffsetRange]) {
        for (held, ()) in self.held_by(id, ranges.iter().map(|range| (*range, ())).collect()) {
            self.window.count_unsent(held.start);
            self.pool.note_unsent(id);
        }
        self.take_back(id, ranges);
    }

    /// Returns true if an earlier consumer may have processed a message without settling it.
    pub fn is_in_doubt(&self, offset: u64) -> bool {
        offset < self.assumed_end || self.window.get(offset).is_some_and(|slot| slot.is_in_doubt)
    }

    /// Returns true if a leased message may have been delivered before this lease.
    pub fn is_redelivered(&self, offset: u64) -> bool {
        let is_repeated =
            |slot: &Slot| slot.leases.saturating_sub(slot.unsent) > 1 || slot.failures > 0;
        offset < self.assumed_end || self.window.get(offset).is_some_and(is_repeated)
    }
}
