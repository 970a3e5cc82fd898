//! What the protocols of queues need beyond leases: precedence among consumers, counts, purges, and
//! leases that outlast their leader.

use super::Delivery;
use super::consumers::{ConsumerId, ExclusiveConflict, Precedence, Sharing};
use super::window::{Slot, State};
use crate::machine::partition::cursor::OffsetRange;
use std::collections::BTreeSet;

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
        self.consumers.cancel(id);
        self.lanes.reassign(&mut self.consumers);
    }

    /// Number of the consumers that are not cancelled.
    pub fn consumer_count(&self) -> usize {
        self.consumers.listening().count()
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
    /// its limits are. Returns false if the message is not ready, or has an order to keep. The
    /// caller must have [fed](Self::scan_to) it.
    pub fn reclaim(&mut self, id: ConsumerId, offset: u64, now_ms: u64) -> bool {
        let ready = self.window.get(offset).filter(|slot| slot.state == State::Ready);
        let Some(slot) = ready.filter(|_| self.is_shared() && self.is_attached(id)) else {
            return false;
        };
        self.pool.remove(slot.rank, offset);
        self.credit(id, 1);
        self.lease(id, offset, now_ms);
        true
    }

    /// Notes that an earlier leader or dispatcher may have delivered the messages before `end`.
    pub fn assume_delivered_before(&mut self, end: u64) {
        self.assumed_end = end;
    }

    /// Returns true if a leased message may have been delivered before this lease.
    pub fn is_redelivered(&self, offset: u64) -> bool {
        let is_repeated = |slot: &Slot| slot.leases > 1 || slot.failures > 0;
        offset < self.assumed_end || self.window.get(offset).is_some_and(is_repeated)
    }
}
