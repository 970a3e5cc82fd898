//! Consumers with a selector of their own. The messages that one does not select remain for others.
//!
//! The caller evaluates the selectors: it asks for the next [unjudged](Delivery::unjudged) message
//! of a consumer, and passes the verdict. Messages are judged only while the consumer can receive
//! some, and only those of the window.

use super::consumers::ConsumerId;
use super::window::State;
use super::{Delivery, pool::Choice};
use crate::machine::partition::cursor::OffsetRange;
use thiserror::Error;

/// Limit of the consumers with a selector in one partition. Each judges every message.
pub const SELECTIVE_MAX: usize = 1_000;
/// Limit of the ready messages that are selected ahead for one consumer.
const SELECTED_AHEAD: u64 = 1_000;

/// Refusal of a consumer's selector.
#[derive(Debug, Error, Clone, Copy, PartialEq, Eq)]
pub enum SelectorRefusal {
    /// A skipped message would delay the later ones of its lane.
    #[error("a consumer can have a selector only in the mode shared")]
    Ordered,
    /// See [`SELECTIVE_MAX`].
    #[error("a partition can have {SELECTIVE_MAX} consumers with a selector")]
    TooMany,
}

impl Delivery {
    /// Lets an attached consumer receive only the messages that are [judged](Self::judge) for it.
    pub fn make_selective(&mut self, id: ConsumerId) -> Result<(), SelectorRefusal> {
        if !self.is_shared() {
            return Err(SelectorRefusal::Ordered);
        }
        if self.pool.choices.len() >= SELECTIVE_MAX {
            return Err(SelectorRefusal::TooMany);
        }
        self.pool.begin_choice(id);
        Ok(())
    }

    /// The message whose verdict a consumer needs now.
    pub fn unjudged(&self, id: ConsumerId) -> Option<u64> {
        let choice = self.pool.choices.get(&id).filter(|choice| self.needs_more(id, choice))?;
        self.first_unjudged(choice)
    }

    /// Passes the verdict about the message that [`Self::unjudged`] has returned.
    pub fn judge(&mut self, id: ConsumerId, offset: u64, is_wanted: bool) {
        let Some(choice) = self.pool.choices.get_mut(&id) else { return };
        if !choice.unparked.remove(offset) {
            choice.unjudged_from = offset + 1;
        }
        if let Some(slot) = self.window.get(offset).filter(|_| is_wanted) {
            choice.want(offset, (slot.state == State::Ready).then_some(slot.rank));
        }
    }

    /// Number of messages to feed for consumers that have judged the whole window.
    pub(super) fn wants_for_selectors(&self) -> u64 {
        let is_waiting = |(id, choice): (&ConsumerId, &Choice)| {
            self.needs_more(*id, choice) && self.first_unjudged(choice).is_none()
        };
        if self.pool.choices.iter().any(is_waiting) { SELECTED_AHEAD } else { 0 }
    }

    /// Returns true if a consumer has judged the whole window, and parked messages can follow.
    pub(super) fn has_parked_for_selectors(&self) -> bool {
        self.parked.len() > 0 && self.window_capacity() > 0 && self.wants_for_selectors() > 0
    }

    /// Gives such consumers further messages to judge. Returns false if there are none.
    pub fn unpark_for_selectors(&mut self) -> bool {
        self.has_parked_for_selectors() && self.unpark_oldest(SELECTED_AHEAD, |_, _, _| true)
    }

    /// Forgets all verdicts, because the messages are fed again.
    pub(super) fn forget_verdicts(&mut self) {
        for id in Vec::from_iter(self.pool.choices.keys().copied()) {
            self.pool.begin_choice(id);
        }
    }

    fn needs_more(&self, id: ConsumerId, choice: &Choice) -> bool {
        let wanted = match self.capacity_of(id).saturating_add(self.could_grow(id).into()) {
            1.. if self.policy.priorities => SELECTED_AHEAD,
            capacity => capacity.min(SELECTED_AHEAD),
        };
        choice.ready() < wanted && !self.is_rereading()
    }

    fn first_unjudged(&self, choice: &Choice) -> Option<u64> {
        if let Some(offset) = choice.unparked.min() {
            return Some(offset);
        }
        let rest = self.window.within(OffsetRange { start: choice.unjudged_from, end: u64::MAX });
        let slot = rest.map(|at| self.window.at(at)).find(|slot| slot.state != State::Finished);
        slot.map(|slot| slot.offset)
    }
}
