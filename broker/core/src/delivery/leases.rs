//! Leases of messages: their start, their end, and the backoff before a redelivery. All changes of
//! a message's state pass through this file, so that window, lanes, pool and consumers agree.

use super::consumers::ConsumerId;
use super::policy::WAIT_MS_MAX;
use super::window::{Slot, State};
use super::{Delivery, Grant, Return};
use crate::machine::partition::cursor::OffsetRange;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

impl Delivery {
    /// Leases ready messages to consumers, at most `max`.
    pub fn grants(&mut self, now_ms: u64, max: usize) -> Vec<Grant> {
        if self.is_shared() {
            return self.grants_from_pool(now_ms, max);
        }
        let mut out = Vec::new();
        let ids: Vec<ConsumerId> = self.consumers.in_turn().map(|(id, _)| id).collect();
        for id in ids {
            while out.len() < max && self.window.leased() < self.policy.leased_max {
                let Some((lane, ticket)) = self.consumers.next_lane(id) else { break };
                let Some(offset) = self.lanes.take_first(lane, ticket, id) else { continue };
                out.push(self.lease(id, offset, now_ms));
                self.lanes.enqueue(lane, &mut self.consumers);
            }
        }
        out
    }

    /// Leases one message in each round to each consumer that can hold another one.
    fn grants_from_pool(&mut self, now_ms: u64, max: usize) -> Vec<Grant> {
        let mut out = Vec::new();
        let consumers = self.consumers.in_turn().map(|(id, consumer)| (id, consumer.room()));
        let mut round: VecDeque<(ConsumerId, u64)> =
            consumers.filter(|(_, room)| *room > 0).collect();
        while out.len() < max && self.window.leased() < self.policy.leased_max {
            let Some((id, room)) = round.pop_front() else { break };
            let Some(offset) = self.pool.take() else { break };
            out.push(self.lease(id, offset, now_ms));
            if room > 1 {
                round.push_back((id, room - 1));
            }
        }
        out
    }

    /// Leases a message that was removed from its lane or the pool.
    fn lease(&mut self, consumer: ConsumerId, offset: u64, now_ms: u64) -> Grant {
        let deadline_ms = now_ms.saturating_add(self.policy.ack_deadline_ms.min(WAIT_MS_MAX));
        self.window.set_state(offset, State::Leased { consumer, deadline_ms });
        self.consumers.start_lease(consumer);
        let delivery_attempt = self.window.slot(offset).failures.saturating_add(1);
        Grant { consumer, offset, delivery_attempt }
    }

    /// Sets a new deadline for the leased messages of a range.
    pub fn extend(&mut self, range: OffsetRange, deadline_in_ms: u64, now_ms: u64) {
        let deadline_ms = now_ms.saturating_add(deadline_in_ms.min(WAIT_MS_MAX));
        for at in self.window.within(range) {
            let slot = self.window.at(at);
            if let State::Leased { consumer, .. } = slot.state {
                self.window.set_state(slot.offset, State::Leased { consumer, deadline_ms });
            }
        }
    }

    /// Makes messages ready whose backoff is over, and ends expired leases.
    pub fn tick(&mut self, now_ms: u64) {
        while let Some(offset) = self.window.next_due(now_ms) {
            self.requeue(offset, 0);
            self.lanes.update(self.window.slot(offset).lane, &mut self.consumers);
        }
        if !self.window.may_have_expired(now_ms) {
            return;
        }
        let expired = |_, slot: &Slot| {
            matches!(slot.state, State::Leased { deadline_ms, .. } if deadline_ms <= now_ms)
                .then_some(Return::Failed { delay_ms: None })
        };
        self.end_leases(self.window.all(), expired, now_ms);
        self.window.update_deadline_min();
    }

    /// Ends the leases of those messages at `positions` of the window for which `chosen` returns a
    /// value. In the ordered modes the leases of later messages in the same lane end, too, and are
    /// not counted. The window is traversed once, regardless of the number of leases.
    pub(super) fn end_leases(
        &mut self,
        positions: Range<usize>,
        chosen: impl Fn(u64, &Slot) -> Option<Return>,
        now_ms: u64,
    ) {
        let mut lanes = BTreeSet::new();
        for at in positions.start..self.window.all().end {
            if at >= positions.end && lanes.is_empty() {
                break;
            }
            let slot = self.window.at(at);
            let offset = slot.offset;
            if !matches!(slot.state, State::Leased { .. }) {
                continue;
            }
            if lanes.contains(&slot.lane) {
                self.requeue(offset, 0);
                continue;
            }
            let how = if at < positions.end { chosen(offset, &slot) } else { None };
            match how {
                None => continue,
                Some(Return::Uncounted) => self.requeue(offset, 0),
                Some(Return::Failed { delay_ms }) => {
                    let delay_ms =
                        delay_ms.unwrap_or_else(|| self.policy.backoff_ms(slot.failures));
                    self.fail(offset, delay_ms, now_ms);
                }
            }
            if !self.is_shared() {
                lanes.insert(slot.lane);
            }
        }
        self.update_lanes(lanes);
        self.window.trim();
    }

    /// Ends a lease as a failed delivery. The message is redelivered after a delay, unless its
    /// delivery attempts are exhausted.
    fn fail(&mut self, offset: u64, delay_ms: u64, now_ms: u64) {
        let failures = self.window.count_failure(offset);
        self.failed.insert(offset, failures);
        if self.policy.is_exhausted(failures) {
            self.set_state(offset, State::Finished);
            self.exhausted.insert(offset, failures);
        } else if delay_ms == 0 {
            self.requeue(offset, 0);
        } else {
            self.requeue(offset, now_ms.saturating_add(delay_ms.min(WAIT_MS_MAX)));
        }
    }

    /// Makes a leased or waiting message ready at `due_ms`; 0 means immediately.
    fn requeue(&mut self, offset: u64, due_ms: u64) {
        if due_ms == 0 {
            self.set_state(offset, State::Ready);
            self.add_ready(offset);
        } else {
            self.set_state(offset, State::Waiting { due_ms });
            self.lanes.add_waiting(self.window.slot(offset).lane, offset);
        }
    }

    /// Adds a message whose state is ready to the pool or to its lane.
    pub(super) fn add_ready(&mut self, offset: u64) {
        let slot = self.window.slot(offset);
        if self.is_shared() {
            self.pool.insert(slot.rank, offset);
        } else {
            self.lanes.add_ready(slot.lane, offset);
        }
    }

    /// Removes a message from its lane, the pool or its consumer, and changes its state.
    pub(super) fn set_state(&mut self, offset: u64, state: State) {
        let slot = self.window.slot(offset);
        match slot.state {
            State::Leased { consumer, .. } => {
                self.lanes.end_lease(slot.lane);
                self.consumers.end_lease(consumer);
            }
            State::Ready if self.is_shared() => self.pool.remove(slot.rank, offset),
            State::Ready | State::Waiting { .. } => self.lanes.remove(slot.lane, offset),
            State::Finished => {}
        }
        self.window.set_state(offset, state);
    }

    /// Updates lanes whose messages have changed.
    pub(super) fn update_lanes(&mut self, lanes: BTreeSet<u64>) {
        lanes.into_iter().for_each(|lane| self.lanes.update(lane, &mut self.consumers));
    }
}
