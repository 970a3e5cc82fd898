//! Decides how many messages are read ahead, and reports when a bound of memory stops that.

use super::{Delivery, EXHAUSTED_MAX, Mode, PRIORITY_AHEAD};

/// What keeps further messages from being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stall {
    /// Too many messages wait for their backoff, for earlier ones of their keys, or for the
    /// consumers of their keys.
    Waiting,
    /// Too many messages wait to be moved to the dead-letter topic.
    DeadLetters,
    /// The next messages are cold, and the archive does not return them.
    Archive,
    /// The next messages are damaged or missing.
    Damage,
}

impl Delivery {
    /// Number of messages to [`Self::feed`] now, according to the consumers' credit, the ready
    /// messages, [`Self::scan_to`] and [`Self::reread`].
    pub fn wants(&self) -> u64 {
        if self.is_rereading() {
            return self.reread_end - self.next();
        }
        if self.exhausted.len() >= EXHAUSTED_MAX || self.parked.is_full() {
            return 0;
        }
        let reclaimed = self.reclaim_end.saturating_sub(self.next()).min(self.window_capacity());
        let head = u64::from(self.keeps_head && !self.has_ready()).min(self.window_capacity());
        let selected = self.wants_for_selectors().min(self.window_capacity());
        self.wants_for_consumers().max(self.wants_for_scan()).max(reclaimed).max(head).max(selected)
    }

    /// The bound that is reached, if a consumer therefore has no message.
    pub fn stall(&self) -> Option<Stall> {
        if self.exhausted.len() >= EXHAUSTED_MAX {
            return Some(Stall::DeadLetters);
        }
        if self.window_capacity() > 0 && !self.parked.is_full() {
            return None;
        }
        let is_idle = self.consumers.in_turn().any(|(id, one)| !self.has_ready_for(id, one));
        is_idle.then_some(Stall::Waiting)
    }

    /// Returns true if a consumer has asked for further messages.
    pub fn has_room(&self) -> bool {
        let mut consumers = self.consumers.listening();
        self.free_leases() > 0
            && consumers.any(|(id, consumer)| consumer.room() > 0 || self.may_raise_limit(id))
    }

    /// Upper bound of the messages before `end` that consumers are about to receive. A consumer
    /// whose connection is full, or whose credit is on its way, counts only `with_blocked`.
    pub fn awaited(&self, end: u64, with_blocked: bool) -> u64 {
        let has_unread = self.next() < end;
        let rooms = self.consumers.listening().filter_map(|(id, consumer)| {
            if with_blocked && self.awaits_credit(id, end) {
                return Some(u64::MAX);
            }
            let is_served = if consumer.is_blocked() {
                with_blocked && (has_unread || self.has_ready_for(id, consumer))
            } else {
                self.may_receive(id, end)
            };
            is_served.then(|| consumer.room())
        });
        rooms.fold(0, u64::saturating_add).min(self.free_leases())
    }

    pub(super) fn window_capacity(&self) -> u64 {
        self.policy.window_max().saturating_sub(self.window.len())
    }

    fn wants_for_consumers(&self) -> u64 {
        let credit =
            self.consumers.capacity().saturating_add(self.probes + self.consumers.floating());
        let demand = credit.min(self.free_leases());
        let ready = self.window.ready();
        let is_full_of_groups =
            self.policy.groups && self.pool.groups.ready() >= self.policy.ready_max;
        let wanted = if is_full_of_groups && !self.has_starved_consumer() {
            // short groups are not parked, and would fill the window
            0
        } else if self.policy.priorities && (demand > 0 || self.parked.len() > 0) {
            // the most urgent message can be the last one of the log
            PRIORITY_AHEAD
        } else if self.policy.mode != Mode::KeyShared && !self.policy.groups {
            demand.saturating_sub(ready)
        } else if ready < self.policy.ready_max || self.has_starved_consumer() {
            // the ready messages may all belong to keys that are blocked or whose consumers have
            // no credit, which must not delay the other keys
            demand
        } else {
            0
        };
        wanted.min(self.window_capacity())
    }

    /// Returns true if a consumer may be asking for messages, and none is ready for it.
    fn has_starved_consumer(&self) -> bool {
        self.consumers.in_turn().any(|(id, consumer)| {
            let is_asking =
                consumer.capacity() > 0 || self.probes > 0 || consumer.could_grow(&self.policy);
            is_asking && !self.has_ready_for(id, consumer)
        })
    }
}
