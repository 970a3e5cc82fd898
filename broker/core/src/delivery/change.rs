//! Changes of a subscription while it is delivered. Consumers stay attached, and leases and delays
//! continue.
//!
//! If a change concerns the selection, the order or the lifetime of messages, the caller feeds all
//! unacknowledged ones again. Nothing is leased until it has done so.

use super::parked::Parked;
use super::window::{Slot, State};
use super::{Arrival, Cause, Delivery, Policy};
use crate::entry::Removal;
use crate::machine::partition::cursor::Failed;

impl Delivery {
    /// Applies a policy that [has the same lanes](Policy::has_lanes_of). Running leases and delays
    /// keep their times. Other priorities or delivery attempts also need [`Self::reread`].
    pub fn set_policy(&mut self, policy: Policy) {
        debug_assert!(policy.has_lanes_of(&self.policy));
        self.policy = policy;
        self.consumers.set_policy(&policy);
        self.pool.set_priorities(policy.priorities);
    }

    /// Moves [`Self::next`] back to the first unacknowledged message. Messages that wait to become
    /// dead letters are decided anew, unless they were rejected or `is_moving` selects them.
    pub fn reread(&mut self, is_moving: impl Fn(u64) -> bool) {
        self.reread_end = self.reread_end.max(self.next());
        self.exhausted.retain(|&offset, (deliveries, cause)| {
            let stays = matches!(cause, Cause::Rejected(_)) || is_moving(offset);
            if !stays && *deliveries > 0 {
                self.cursor.fail(Failed { offset, deliveries: *deliveries });
            }
            if !stays && matches!(cause, Cause::Expired | Cause::Overflowed) {
                self.cursor.set_removal(offset, Removal::Revoked);
                self.removed.insert(offset, Removal::Revoked);
            }
            stays
        });
        self.parked = Parked::default();
        self.scan_end = 0;
        self.forget_verdicts();
        self.window.rewind(self.cursor.position());
    }

    pub(super) fn is_rereading(&self) -> bool {
        self.next() < self.reread_end
    }

    /// Updates a message that is fed again. Returns false if it must be added like a new one.
    pub(super) fn revisit(&mut self, offset: u64, arrival: Arrival) -> bool {
        if self.cursor.is_acked(offset) || self.exhausted.contains_key(&offset) {
            return true;
        }
        let Some(&slot) = self.window.get(offset) else { return false };
        let rank = self.policy.rank(arrival.priority);
        if slot.state == State::Ready && self.policy.is_group(slot.lane) {
            self.pool.regroup(Slot { rank, ..slot }, State::Ready, None);
        } else if slot.state == State::Ready && self.is_shared() {
            self.pool.remove(slot.rank, offset);
            self.pool.insert(rank, offset);
            self.parked.note_drained(slot.rank.into());
        }
        self.window.update(offset, rank, arrival.expires_ms);
        let is_held = matches!(slot.state, State::Leased { .. } | State::Reserved);
        if self.policy.is_exhausted(slot.failures) && !is_held {
            self.remove_message(offset, Cause::Exhausted);
            self.window.trim();
        }
        true
    }
}
