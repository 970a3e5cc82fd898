//! Observes which brokers are silent, or have a full disk or a damaged store.

use crate::effects::TransferCause;
use crate::ids::BrokerId;
use crate::machine::metadata::outages::{Outage, Outages};
use crate::node::Node;

impl Node {
    /// The cause to report if this broker gives up a leadership now. `lacks_space` is true if
    /// the disk is low and the group needs space on it.
    pub(super) fn resignation_cause(&self, lacks_space: bool) -> TransferCause {
        if self.resigning {
            TransferCause::Stopping
        } else if self.has_damaged_store(self.broker) {
            TransferCause::StoreDamaged
        } else if self.is_slow() {
            TransferCause::DiskSlow
        } else if self.clocks.is_skewed() {
            TransferCause::ClockSkew
        } else if lacks_space {
            TransferCause::DiskFull
        } else {
            TransferCause::Reassigned
        }
    }

    pub(super) fn observe_outages(&mut self) {
        if !self.neighbours.is_survey_due(self.ticks) {
            return;
        }
        self.known_since.retain(|id, _| self.meta.broker(*id).is_some());

        self.balancing.overdue.clear();
        let replace_after_ms = self.balancing.settings.replace_after_ms.unwrap_or(u64::MAX);

        let mut outages = Outages::default();
        for id in self.meta.brokers.keys().map(|id| BrokerId(*id)) {
            let since = *self.known_since.entry(id).or_insert(self.ticks);
            let silence = self.liveness.silence(id, self.ticks).min(self.ticks - since);
            let outage = if id != self.broker && self.guard.rolled_back().contains(&id) {
                Some(Outage::Absent) // it only asks about its volume
            } else if id == self.broker || silence < self.limits.gone_ticks {
                let damaged = self.has_damaged_store(id).then_some(Outage::StoreDamaged);
                self.disk.is_low_at(id).then_some(Outage::DiskFull).or(damaged)
            } else if silence < self.limits.absent_ticks {
                Some(Outage::Silent)
            } else {
                Some(Outage::Absent)
            };
            outages.0.extend(outage.map(|outage| (id, outage)));
            if outage == Some(Outage::Absent) && silence * self.limits.tick_ms >= replace_after_ms {
                self.balancing.overdue.insert(id);
            }
        }

        if outages != self.outages {
            self.out.outages = Some(outages.clone());
            self.outages = outages;
        }
    }
}
