//! Sends and receives the pulses of a large cluster, as `neighbours.rs` decides.

use crate::effects::{PacedPulse, PeerMessage};
use crate::ids::{BrokerId, Incarnation};
use crate::node::Node;

/// Ticks for which all witnesses of a broker must be silent before a voter stands in: 30 s. They
/// are preferred, because the broker may have written with them while it was cut off from the voter.
const STAND_IN_TICKS: u64 = 600;

impl Node {
    /// Derives the neighbours when they are needed, because the metadata may change more often.
    fn update_neighbours(&mut self) {
        if self.neighbours.update(&self.meta, &self.limits) && self.neighbours.is_large() {
            for id in self.meta.brokers.keys().filter(|id| **id != self.broker.0) {
                self.liveness.expect(BrokerId(*id), self.ticks);
            }
        }
    }

    /// In a large cluster, replaces the pulse for all brokers by one for each that is due.
    pub(super) fn pace_pulse(&mut self) {
        let Some(pulse) = self.out.pulse.filter(|_| self.is_first_shard()) else { return };
        self.update_neighbours();
        if !self.neighbours.is_large() {
            return;
        }

        self.out.pulse = None;
        // Announcements take the hash to all brokers, and it must not arrive before them.
        let leaders_hash = self.out.leaders_hash.take_if(|_| self.out.announce.is_empty());
        let is_disk_full = self.disk.is_low();

        // Late brokers are asked, so that one lost frame does not make a distant one silent.
        let tick = self.ticks;
        let late = 2 * self.limits.heartbeat_ticks as u64;
        for broker in self.liveness.silent_within(late..=self.limits.gone_ticks, tick) {
            self.neighbours.owe_pulse(broker);
        }

        for (to, pause_ticks) in self.neighbours.receivers(pulse, tick) {
            if self.meta.broker(to).is_some() {
                let wants_reply = self.liveness.silence(to, tick) >= late;
                let paced =
                    PacedPulse { pulse, leaders_hash, is_disk_full, pause_ticks, wants_reply };
                self.out.direct.push((to, PeerMessage::PacedPulse(paced)));
            }
        }
    }

    /// The brokers that a starting one has to ask.
    pub(super) fn witnesses_of(&mut self, broker: BrokerId) -> Vec<BrokerId> {
        self.update_neighbours();
        let mut witnesses = self.neighbours.witnesses(&self.meta, broker);

        let silence = witnesses.iter().map(|id| self.liveness.silence(*id, self.ticks)).min();
        if silence >= Some(STAND_IN_TICKS) && self.neighbours.can_stand_in(broker) {
            witnesses.push(self.broker);
        }
        witnesses
    }

    /// Decides whether another broker's mark is written, before the guard learns of it.
    pub(super) fn place_mark(&mut self, broker: BrokerId, incarnation: Incarnation) {
        self.update_neighbours();
        if self.neighbours.is_witness_of(&self.meta, broker) {
            self.guard.keep_on_disk(broker);
        } else {
            self.guard.keep_in_memory(broker, incarnation);
        }
    }

    pub(super) fn take_paced_pulse(&mut self, from: BrokerId, paced: &PacedPulse) {
        self.take_pulse(from, &paced.pulse);
        self.neighbours.watch(from, paced);

        let pause_ticks = u64::from(paced.pause_ticks);
        self.liveness.set_pause(from, pause_ticks, self.ticks);
        self.known_leaders.set_pause(from, pause_ticks);
        if paced.wants_reply {
            self.neighbours.owe_pulse(from);
        }

        if let Some(hash) = paced.leaders_hash {
            self.peer(from, PeerMessage::LeadersHash(hash));
        }
        self.peer(from, PeerMessage::DiskFull(paced.is_disk_full));
    }
}
