//! Messages that a transaction has reserved. Until its decision they are not delivered, settled,
//! expired or removed, and they delay the later messages of their lanes.

use super::window::{Slot, State};
use super::{Delivery, Return};
use crate::machine::coordinator::transactions::records::ConflictKind;
use crate::machine::partition::cursor::OffsetRange;
use std::collections::BTreeSet;

impl Delivery {
    /// Reserves leased messages, all or none. The error has an offset that cannot be reserved.
    pub fn reserve(&mut self, offsets: &[OffsetRange]) -> Result<(), (u64, ConflictKind)> {
        for offset in each(offsets) {
            if self.reserved.contains(&offset) {
                return Err((offset, ConflictKind::Reserved));
            }
            if self.cursor.is_acked(offset) {
                return Err((offset, ConflictKind::Acknowledged));
            }
            self.lease_of(offset).ok_or((offset, ConflictKind::NotLeased))?;
        }
        if let Some(offset) = self.behind_reserved(offsets) {
            return Err((offset, ConflictKind::Reserved));
        }

        let mut lanes = BTreeSet::new();
        for offset in each(offsets) {
            if self.reserved.insert(offset) {
                lanes.insert(self.hold(offset));
            }
        }
        self.update_lanes(lanes);
        Ok(())
    }

    /// The first leased message that follows a reserved one in its lane. It cannot be reserved
    /// yet, because its transaction could commit and the earlier one abort.
    pub fn behind_reserved(&self, offsets: &[OffsetRange]) -> Option<u64> {
        if self.is_shared() || self.reserved.is_empty() {
            return None;
        }
        let positions = offsets.iter().flat_map(|range| self.window.within(*range));
        // a backoff would have ended the lease, so the earlier message is reserved
        let is_behind = |slot: &Slot| {
            matches!(slot.state, State::Leased { .. })
                && self.lanes.waits_before(slot.lane, slot.offset)
        };
        positions.map(|at| self.window.at(at)).find(is_behind).map(|slot| slot.offset)
    }

    /// Number of the messages that are leased or reserved.
    pub fn held(&self) -> u64 {
        self.leased() + self.reserved.len() as u64
    }

    /// Adds messages that were reserved before this delivery started. None is fed yet.
    pub fn restore_reserved(&mut self, offsets: &[OffsetRange]) {
        self.reserved.extend(each(offsets));
    }

    /// Makes a message of the window reserved. Returns its lane.
    pub(super) fn hold(&mut self, offset: u64) -> u64 {
        self.set_state(offset, State::Reserved);
        let lane = self.window.slot(offset).lane;
        self.lanes.add_waiting(lane, offset);
        lane
    }

    /// Ends a reservation. Its messages are acknowledged if the log says so, and the caller need
    /// not write that. The others are ready again, uncounted, and the later leases of their lanes
    /// end.
    pub fn release(&mut self, offsets: &[OffsetRange], is_acked: impl Fn(u64) -> bool) {
        let mut lanes = BTreeSet::new();
        let mut returned = std::collections::BTreeMap::new();
        for offset in each(offsets) {
            self.reserved.remove(&offset);
            let slot = self.window.get(offset).filter(|slot| slot.state == State::Reserved);
            let lane = slot.map(|slot| slot.lane);
            lanes.extend(lane);
            if is_acked(offset) {
                self.cursor.ack(OffsetRange::one(offset));
                lane.inspect(|_| self.set_state(offset, State::Finished));
            } else if let Some(lane) = lane {
                self.requeue(offset, 0);
                returned.entry(lane).or_insert(offset);
            }
        }
        if !self.is_shared() && !returned.is_empty() {
            let is_later = |at, slot: &Slot| returned.get(&slot.lane).is_some_and(|its| *its < at);
            let how = |at, slot: &Slot| is_later(at, slot).then_some(Return::Uncounted);
            self.end_leases(self.window.all(), how, 0);
        }
        self.skip_acked();
        self.update_lanes(lanes);
        self.window.trim();
    }
}

fn each(offsets: &[OffsetRange]) -> impl Iterator<Item = u64> {
    offsets.iter().flat_map(|range| range.start..range.end)
}
