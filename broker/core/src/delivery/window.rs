//! Window of the messages from the cursor's position on, with the state of each.
//!
//! | state | meaning | next states |
//! |---|---|---|
//! | ready | can be leased | leased, finished |
//! | leased | held by a consumer until a deadline | ready, waiting, reserved, finished |
//! | reserved | waits for the decision of a transaction | ready, finished |
//! | waiting | becomes ready after its backoff | ready, finished |
//! | finished | is acknowledged, or becomes a dead letter; leaves the window soon | – |
//!
//! A message can also be skipped in any state, which acknowledges it. The window has a slot for
//! each message that is not finished, whatever lies between them: one message that waits for long
//! does not limit the others. It counts the ready and the leased messages and keeps their times.
//! The order of delivery is left to the lanes and the pool.

use super::consumers::ConsumerId;
use crate::machine::partition::cursor::OffsetRange;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

/// Expiry of a message that does not expire.
pub const NEVER: u64 = u64::MAX;

/// State of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Ready,
    Leased { consumer: ConsumerId, deadline_ms: u64 },
    Waiting { due_ms: u64 },
    Reserved,
    Finished,
}

/// Whether a message is delivered alone, see `suspects.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    None,
    Isolated,
    /// It is isolated, and its consumer held nothing else when its newest lease began.
    OnTrial,
}

/// A message in the window.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) offset: u64,
    pub(super) state: State,
    pub(super) lane: u64,
    /// Number of failed deliveries, including those under earlier leaders.
    pub(super) failures: u32,
    /// Number of leases that this window has started, which identifies the newest one.
    pub(super) leases: u32,
    /// Number of those leases whose message never left the dispatcher.
    pub(super) unsent: u32,
    /// Size of the message.
    pub(super) bytes: u32,
    /// Log time from which it is not delivered, ms since the epoch; [`NEVER`] for no such time.
    pub(super) expires_ms: u64,
    /// Rank in the pool; 0 is delivered first.
    pub(super) rank: u8,
    /// False while the holder of its lease reports starts, and has not reported this one.
    pub(super) is_started: bool,
    /// True if one of its leases has expired or lost its connection under this leader.
    pub(super) is_suspect: bool,
    /// True if a consumer has left without settling it, under this leader.
    pub(super) is_in_doubt: bool,
    pub(super) suspicion: Suspicion,
}

impl Slot {
    /// Returns true if it was delivered, and a consumer may still acknowledge it.
    pub(super) fn may_be_settled(&self) -> bool {
        self.leases > 0 && !matches!(self.state, State::Reserved | State::Finished)
    }

    /// Returns true if a consumer holds the message.
    pub(super) fn is_leased_to(&self, id: ConsumerId) -> bool {
        matches!(self.state, State::Leased { consumer, .. } if consumer == id)
    }
}

/// Messages that are not finished, in order of their offsets.
#[derive(Debug)]
pub(super) struct Window {
    /// Finished messages remain until the next [`Self::trim`], so that positions are stable.
    slots: VecDeque<Slot>,
    /// Number of finished messages among the slots.
    finished: usize,
    /// Offset after the last message that was fed.
    end: u64,
    /// Due time in ms and offset of each waiting message.
    waiting: BTreeSet<(u64, u64)>,
    /// Expiry in ms and offset of each ready or waiting message that expires.
    expiring: BTreeSet<(u64, u64)>,
    /// Number of leased messages.
    leased: u64,
    /// Number of ready messages.
    ready: u64,
    /// Number of suspect messages that are not finished.
    suspects: u64,
    /// Lower bound of the deadlines of all leases, ms.
    deadline_min_ms: u64,
}

impl Window {
    /// An empty window at an offset.
    pub(super) fn new(start: u64) -> Self {
        Self {
            slots: VecDeque::new(),
            finished: 0,
            end: start,
            waiting: BTreeSet::new(),
            expiring: BTreeSet::new(),
            leased: 0,
            ready: 0,
            suspects: 0,
            deadline_min_ms: u64::MAX,
        }
    }

    /// Offset after the last message that was fed.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Number of messages that are not finished.
    pub(super) fn len(&self) -> u64 {
        (self.slots.len() - self.finished) as u64
    }

    /// Number of leased messages.
    pub(super) fn leased(&self) -> u64 {
        self.leased
    }

    /// Number of ready messages.
    pub(super) fn ready(&self) -> u64 {
        self.ready
    }

    /// Position of the first slot at or after an offset.
    fn position(&self, offset: u64) -> usize {
        let Some(first) = self.slots.front() else { return 0 };
        // the position if no slot between them is missing, and never too small
        let latest = usize::try_from(offset.saturating_sub(first.offset)).unwrap_or(usize::MAX);
        match self.slots.get(latest) {
            Some(slot) if slot.offset == offset => latest,
            None if self.slots.back().is_some_and(|last| last.offset < offset) => self.slots.len(),
            _ => self.slots.partition_point(|slot| slot.offset < offset),
        }
    }

    /// The message at an offset, if the window contains it.
    pub(super) fn get(&self, offset: u64) -> Option<&Slot> {
        self.slots.get(self.position(offset)).filter(|slot| slot.offset == offset)
    }

    /// The message at an offset that the window contains.
    pub(super) fn slot(&self, offset: u64) -> Slot {
        *self.get(offset).expect("the window contains the message")
    }

    fn slot_mut(&mut self, offset: u64) -> &mut Slot {
        let at = self.position(offset);
        &mut self.slots[at]
    }

    /// Positions of all slots.
    pub(super) fn all(&self) -> Range<usize> {
        0..self.slots.len()
    }

    /// Positions of the slots within a range of offsets.
    pub(super) fn within(&self, range: OffsetRange) -> Range<usize> {
        self.position(range.start)..self.position(range.end.max(range.start))
    }

    /// The message at a position. Positions are stable until a slot is added or removed.
    pub(super) fn at(&self, position: usize) -> Slot {
        self.slots[position]
    }

    /// Adds a message that is neither leased nor waiting.
    pub(super) fn insert(&mut self, slot: Slot) {
        debug_assert!(self.get(slot.offset).is_none(), "a message has one slot");
        self.ready += u64::from(slot.state == State::Ready);
        if slot.expires_ms != NEVER {
            self.expiring.insert((slot.expires_ms, slot.offset));
        }
        if self.slots.back().is_none_or(|last| last.offset < slot.offset) {
            self.slots.push_back(slot);
        } else {
            self.slots.insert(self.position(slot.offset), slot);
        }
    }

    /// Moves the end back. The messages remain, and do not expire until [`Self::update`].
    pub(super) fn rewind(&mut self, end: u64) {
        self.remove_finished();
        self.slots.iter_mut().for_each(|slot| slot.expires_ms = NEVER);
        self.expiring.clear();
        self.end = end;
    }

    /// Sets the rank and the expiry of a message after [`Self::rewind`].
    pub(super) fn update(&mut self, offset: u64, rank: u8, expires_ms: u64) {
        let slot = self.slot_mut(offset);
        slot.rank = rank;
        slot.expires_ms = expires_ms;
        if expires_ms != NEVER && matches!(slot.state, State::Ready | State::Waiting { .. }) {
            self.expiring.insert((expires_ms, offset));
        }
    }

    pub(super) fn count_unsent(&mut self, offset: u64) {
        let slot = self.slot_mut(offset);
        slot.unsent = slot.unsent.saturating_add(1);
    }

    pub(super) fn set_started(&mut self, offset: u64, is_started: bool) {
        self.slot_mut(offset).is_started = is_started;
    }

    /// Marks messages as suspect. `is_chosen` selects only leased ones.
    pub(super) fn mark_suspect(&mut self, is_chosen: impl Fn(&Slot) -> bool) {
        for slot in self.slots.iter_mut().filter(|slot| !slot.is_suspect && is_chosen(slot)) {
            slot.is_suspect = true;
            self.suspects += 1;
        }
    }

    pub(super) fn mark_in_doubt(&mut self, is_chosen: impl Fn(&Slot) -> bool) {
        for slot in self.slots.iter_mut().filter(|slot| is_chosen(slot)) {
            slot.is_in_doubt = true;
        }
    }

    pub(super) fn set_suspicion(&mut self, offset: u64, suspicion: Suspicion) {
        self.slot_mut(offset).suspicion = suspicion;
    }

    pub(super) fn has_suspects(&self) -> bool {
        self.suspects > 0
    }

    /// Moves the end forward.
    pub(super) fn skip_to(&mut self, end: u64) {
        self.end = self.end.max(end);
    }

    /// Changes the state of a message, together with the numbers and times that depend on it.
    pub(super) fn set_state(&mut self, offset: u64, state: State) {
        self.finished += usize::from(state == State::Finished);
        let at = self.position(offset);
        let slot = &mut self.slots[at];
        if slot.expires_ms != NEVER {
            match state {
                State::Ready | State::Waiting { .. } => {
                    self.expiring.insert((slot.expires_ms, offset))
                }
                State::Leased { .. } | State::Reserved | State::Finished => {
                    self.expiring.remove(&(slot.expires_ms, offset))
                }
            };
        }
        if slot.state == State::Ready && matches!(state, State::Leased { .. }) {
            slot.leases = slot.leases.checked_add(1).unwrap_or(1);
        }
        match std::mem::replace(&mut slot.state, state) {
            State::Ready => self.ready -= 1,
            State::Leased { .. } => self.leased -= 1,
            State::Waiting { due_ms } => {
                self.waiting.remove(&(due_ms, offset));
            }
            State::Reserved | State::Finished => {}
        }
        match state {
            State::Ready => self.ready += 1,
            State::Leased { deadline_ms, .. } => {
                self.leased += 1;
                self.deadline_min_ms = self.deadline_min_ms.min(deadline_ms);
            }
            State::Waiting { due_ms } => {
                self.waiting.insert((due_ms, offset));
            }
            State::Reserved => {}
            State::Finished => self.suspects -= u64::from(std::mem::take(&mut slot.is_suspect)),
        }
    }

    /// Counts a failed delivery of a message. Returns the number of its failed deliveries.
    pub(super) fn count_failure(&mut self, offset: u64) -> u32 {
        let slot = self.slot_mut(offset);
        slot.failures = slot.failures.saturating_add(1);
        slot.failures
    }

    /// Offset of a waiting message whose backoff is over, if there is one.
    pub(super) fn next_due(&self, now_ms: u64) -> Option<u64> {
        let (due_ms, offset) = *self.waiting.first()?;
        (due_ms <= now_ms).then_some(offset)
    }

    /// Expiry in ms and offset of the ready or waiting message that expires first.
    pub(super) fn first_expiry(&self) -> Option<(u64, u64)> {
        self.expiring.first().copied()
    }

    /// Returns false if no lease has expired.
    pub(super) fn may_have_expired(&self, now_ms: u64) -> bool {
        self.leased > 0 && now_ms >= self.deadline_min_ms
    }

    /// Computes the lower bound of all deadlines again, after leases have ended.
    pub(super) fn update_deadline_min(&mut self) {
        let deadline_ms = |slot: &Slot| match slot.state {
            State::Leased { deadline_ms, .. } => deadline_ms,
            _ => u64::MAX,
        };
        self.deadline_min_ms = self.slots.iter().map(deadline_ms).min().unwrap_or(u64::MAX);
    }

    /// Removes finished messages: those at the start, and all once they are the majority. The
    /// cost of each removal is constant on average.
    pub(super) fn trim(&mut self) {
        while self.slots.front().is_some_and(|slot| slot.state == State::Finished) {
            self.slots.pop_front();
            self.finished -= 1;
        }
        if self.finished > self.slots.len() / 2 {
            self.remove_finished();
        }
    }

    fn remove_finished(&mut self) {
        self.slots.retain(|slot| slot.state != State::Finished);
        self.finished = 0;
    }
}
