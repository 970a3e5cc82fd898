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
/// Part of the window that selectors do not fill with parked groups, in messages. No other consumer
/// can remove the messages that the owner of a group skips.
const WINDOW_RESERVE: u64 = 10_000;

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
        let choice = self.pool.choices.get(&id).filter(|_| self.needs_more(id))?;
        self.first_unjudged(choice)
    }

    /// Passes the verdict about the message that [`Self::unjudged`] has returned.
    pub fn judge(&mut self, id: ConsumerId, offset: u64, is_wanted: bool) {
        let Some(choice) = self.pool.choices.get_mut(&id) else { return };
        if !choice.unparked.remove(offset) {
            choice.unjudged_from = offset + 1;
        }
        if let Some(slot) = self.window.get(offset).filter(|_| is_wanted) {
            let ready_rank = (slot.state == State::Ready).then_some(slot.rank);
            let is_grouped = self.policy.is_group(slot.lane);
            choice.want(offset, ready_rank.filter(|_| !is_grouped));
            if is_grouped && ready_rank.is_some() {
                self.pool.regroup(*slot, State::Ready, None);
            }
        }
    }

    /// Number of messages to feed for consumers that have judged the whole window.
    pub(super) fn wants_for_selectors(&self) -> u64 {
        if self.waiting_selectors().next().is_some() { SELECTED_AHEAD } else { 0 }
    }

    /// The consumers that have judged the whole window, and need more.
    fn waiting_selectors(&self) -> impl Iterator<Item = ConsumerId> {
        self.pool.choices.iter().filter_map(|(id, choice)| {
            (self.needs_more(*id) && self.first_unjudged(choice).is_none()).then_some(*id)
        })
    }

    /// Returns true if a consumer has judged the whole window, and parked messages can follow.
    pub(super) fn has_parked_for_selectors(&self) -> bool {
        if self.parked.len() == 0 || self.window_capacity() == 0 {
            return false;
        }
        self.waiting_selectors().any(|id| {
            self.parked.heads().any(|(offset, line)| self.may_unpark_for(id, line, offset))
        })
    }

    /// Gives such consumers further messages to judge. Returns false if there are none. The messages
    /// of a stalled group stay parked, because they would fill the window.
    pub fn unpark_for_selectors(&mut self) -> bool {
        if !self.has_parked_for_selectors() {
            return false;
        }

        let waiting = Vec::from_iter(self.waiting_selectors());
        self.unpark_oldest(SELECTED_AHEAD, |delivery, line, offset| {
            waiting.iter().any(|id| delivery.may_unpark_for(*id, line, offset))
        })
    }

    fn may_unpark_for(&self, id: ConsumerId, line: u64, offset: u64) -> bool {
        let has_space = !self.policy.is_group(line) || self.window_capacity() > WINDOW_RESERVE;
        has_space && self.pool.groups.would_offer(line, offset, id)
    }

    /// Forgets all verdicts, because the messages are fed again.
    pub(super) fn forget_verdicts(&mut self) {
        for id in Vec::from_iter(self.pool.choices.keys().copied()) {
            self.pool.begin_choice(id);
        }
    }

    fn needs_more(&self, id: ConsumerId) -> bool {
        let wanted = match self.capacity_of(id).saturating_add(self.could_grow(id).into()) {
            1.. if self.policy.priorities => SELECTED_AHEAD,
            capacity => capacity.min(SELECTED_AHEAD),
        };
        self.pool.candidates(id) < wanted && !self.is_rereading()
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
