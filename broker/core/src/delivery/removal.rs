//! Messages that leave a subscription unacknowledged, although they have delivery attempts left:
//! rejected ones, expired ones, and those beyond the bound of the backlog. They wait with the
//! [exhausted](Delivery::exhausted) messages until they are dead letters.

use super::window::State;
use super::{Cause, Delivery};
use crate::entry::{Removal, Removed};
use crate::machine::partition::cursor::{OffsetRange, REASONS_MAX, Rejected};

/// Number of messages up to which the window is filled without credit. They take about 3 MB.
pub const SCANNED_MAX: u64 = 20_000;

/// The smallest offset from which the log has at most `kept` messages that count. `count_from`
/// counts them from an offset to `end`.
pub fn start_of_last(kept: u64, end: u64, count_from: impl Fn(u64) -> u64) -> u64 {
    let mut candidates = 0..end.saturating_sub(kept);
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        if count_from(middle) <= kept {
            candidates.end = middle;
        } else {
            candidates.start = middle + 1;
        }
    }
    candidates.end
}

/// Bound of a backlog.
#[derive(Clone, Copy, Debug)]
pub struct Bound {
    /// Limit of the unacknowledged messages before `end`, including leased ones.
    pub messages_max: u64,
    /// End of the log.
    pub end: u64,
    /// Offset before which only leased messages remain.
    pub keep_from: u64,
}

impl Delivery {
    /// Why an [exhausted](Self::exhausted) message is not delivered again.
    pub fn cause(&self, offset: u64) -> Option<&Cause> {
        self.exhausted.get(&offset).map(|(_, cause)| cause)
    }

    /// Notes the error of a failed delivery, if that was the last one of its message.
    pub fn explain(&mut self, offset: u64, error: &str) {
        if let Some((_, cause @ Cause::Exhausted)) = self.exhausted.get_mut(&offset) {
            *cause = Cause::Failed(error.into());
        }
    }

    /// Removes the leased messages of a range. Later messages of their lanes remain leased.
    pub fn remove_leased(&mut self, range: OffsetRange, cause: &Cause) {
        for at in self.window.within(range) {
            let slot = self.window.at(at);
            if matches!(slot.state, State::Leased { .. }) {
                self.remove_message(slot.offset, cause.clone());
            }
        }
        self.window.trim();
    }

    /// Returns the messages that were rejected since the last call, for the log.
    pub fn take_rejected(&mut self) -> Vec<Rejected> {
        std::mem::take(&mut self.rejected)
    }

    /// Returns what limits have decided since the last call about messages that remain, for the log.
    pub fn take_removed(&mut self) -> Vec<Removed> {
        let removed = std::mem::take(&mut self.removed).into_iter();
        let remaining = removed.filter(|(offset, _)| !self.cursor.is_acked(*offset));
        remaining.map(|(offset, removal)| Removed { offset, removal: removal.into() }).collect()
    }

    /// Returns true if [`Self::take_removed`] has a message for the log.
    pub fn is_newly_removed(&self, offset: u64) -> bool {
        self.removed.contains_key(&offset)
    }

    /// Why an earlier leader has decided not to deliver a message again.
    pub(super) fn recorded_cause(&self, offset: u64) -> Option<Cause> {
        match self.cursor.removed().get(&offset) {
            Some(Removal::Expired) => Some(Cause::Expired),
            Some(Removal::Overflowed) => Some(Cause::Overflowed),
            _ => self.cursor.rejection(offset).map(|reason| Cause::Rejected(reason.into())),
        }
    }

    /// Number of messages to feed until those that an earlier leader has removed are found.
    pub(super) fn wants_for_removed(&self) -> u64 {
        let Some((last, _)) = self.cursor.removed().last_key_value() else { return 0 };
        (last + 1).saturating_sub(self.next()).min(self.window_capacity())
    }

    /// Returns true if [`Self::take_failed`] or [`Self::take_rejected`] has something for the log.
    pub fn has_new_causes(&self) -> bool {
        !self.failed.is_empty() || !self.rejected.is_empty()
    }

    /// Returns true if a message that is not leased has a limited lifetime.
    pub fn has_expiring(&self) -> bool {
        self.window.first_expiry().is_some()
    }

    /// Removes the messages that have expired at a log time and are not leased. This must precede
    /// each call of [`Self::grants`].
    pub fn expire(&mut self, log_ms: u64) {
        self.unpark();
        while let Some((_, offset)) = self.window.first_expiry().filter(|(at, _)| *at <= log_ms) {
            self.remove_message(offset, Cause::Expired);
            self.unpark();
        }
        self.window.trim();
    }

    /// Removes the oldest messages that are not leased until the backlog is within a bound. Returns
    /// the offsets after the window that exceed it, too; the caller feeds or skips them.
    pub fn limit(&mut self, Bound { messages_max, end, keep_from }: Bound) -> OffsetRange {
        let start = self.next();
        let unread = self.cursor.unacked_in(OffsetRange { start, end });
        // unread messages that are removed already must displace no others
        while !self.is_rereading() && self.wants_for_removed() == 0 {
            self.unpark();
            let backlog = self.window.len() + self.parked.len() + unread;
            let excess = self.remove_oldest(backlog.saturating_sub(messages_max), keep_from);
            if self.parked.len() == 0 {
                let end = (start + excess).max(keep_from).min(end).max(start);
                return OffsetRange { start, end };
            }
            if !self.can_unpark() {
                break;
            }
        }
        OffsetRange { start, end: start }
    }

    /// Removes `excess` messages and those before `keep_from`, as far as no parked one is older.
    /// Returns the remaining excess.
    fn remove_oldest(&mut self, mut excess: u64, keep_from: u64) -> u64 {
        let parked_from = self.parked.first_offset().unwrap_or(u64::MAX);
        for at in self.window.within(OffsetRange { start: 0, end: parked_from }) {
            let slot = self.window.at(at);
            if (excess == 0 && slot.offset >= keep_from) || self.window.len() == self.leased() {
                break;
            }
            if matches!(slot.state, State::Ready | State::Waiting { .. }) {
                self.remove_message(slot.offset, Cause::Overflowed);
                excess = excess.saturating_sub(1);
            }
        }
        self.window.trim();
        excess
    }

    /// Skips a message beyond [`Self::next`] that the subscription does not select, so that it
    /// counts for no bound. Returns it for the log, unless it was acknowledged before.
    pub fn skip_unread(&mut self, offset: u64) -> Option<OffsetRange> {
        debug_assert!(!self.is_rereading());
        if self.cursor.is_acked(offset) || self.reserved.contains(&offset) {
            return None;
        }
        self.cursor.ack(OffsetRange::one(offset));
        self.skip_acked();
        Some(OffsetRange::one(offset))
    }

    /// Returns true if a scan can continue only with [`Self::skip_unread`].
    pub fn is_scan_stuck(&self) -> bool {
        self.scan_capacity() == 0 && self.wants() == 0
    }

    /// Makes [`Self::wants`] ask for the messages before `end`, also without credit.
    pub fn scan_to(&mut self, end: u64) {
        self.scan_end = end;
    }

    /// Number of further messages that the window takes without credit.
    pub fn scan_capacity(&self) -> u64 {
        SCANNED_MAX.saturating_sub(self.window.len() - self.leased())
    }

    pub(super) fn wants_for_scan(&self) -> u64 {
        self.scan_end
            .saturating_sub(self.next())
            .min(self.scan_capacity())
            .max(self.wants_for_removed())
    }

    pub(super) fn remove_message(&mut self, offset: u64, cause: Cause) {
        if let Cause::Rejected(reason) = &cause {
            let reason = if self.rejected.len() < REASONS_MAX { reason } else { "" };
            self.rejected.push(Rejected { offset, reason: reason.to_owned() });
        }
        match cause {
            Cause::Expired => _ = self.removed.insert(offset, Removal::Expired),
            Cause::Overflowed => _ = self.removed.insert(offset, Removal::Overflowed),
            Cause::Exhausted | Cause::Failed(_) | Cause::Rejected(_) => {}
        }

        let slot = self.window.slot(offset);
        self.set_state(offset, State::Finished);
        self.exhausted.insert(offset, (slot.failures, cause));
        self.lanes.update(slot.lane, &mut self.consumers);
    }
}
