//! Contact with the other brokers.

use crate::ids::BrokerId;
use crate::limits::Limits;
use std::collections::BTreeMap;

/// The last message of a broker.
#[derive(Clone, Copy)]
struct Contact {
    /// Monotonic ms.
    ms: u64,
    /// Tick of this node. Time during which this broker itself was stopped has no ticks.
    tick: u64,
}

/// See the module.
pub(super) struct Liveness {
    /// Ticks after which a broker counts as silent.
    silence_ticks: u64,
    contacts: BTreeMap<BrokerId, Contact>,
}

impl Liveness {
    pub(super) fn new(limits: &Limits) -> Self {
        let silence_ticks = limits.silence_ticks;
        Self { silence_ticks, contacts: BTreeMap::new() }
    }

    /// Records a message of a broker.
    pub(super) fn contact(&mut self, broker: BrokerId, ms: u64, tick: u64) {
        self.contacts.insert(broker, Contact { ms, tick });
    }

    /// Brokers that have ever sent a message.
    pub(super) fn known_brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.contacts.keys().copied()
    }

    /// Time of a broker's last message, monotonic ms.
    pub(super) fn last_contact_ms(&self, broker: BrokerId) -> Option<u64> {
        self.contacts.get(&broker).map(|c| c.ms)
    }

    /// Returns true if a broker has sent a message lately.
    pub(super) fn has_recent_contact(&self, broker: BrokerId, tick: u64) -> bool {
        self.contacts.get(&broker).is_some_and(|c| tick - c.tick < self.silence_ticks)
    }

    /// Ticks since a broker's last message, or since the start if it has sent none.
    pub(super) fn silence(&self, broker: BrokerId, tick: u64) -> u64 {
        tick - self.contacts.get(&broker).map_or(0, |c| c.tick)
    }

    /// Brokers whose last message was exactly `ticks` ago.
    pub(super) fn silent_for(&self, ticks: u64, tick: u64) -> Vec<BrokerId> {
        let silent = self.contacts.iter().filter(|(_, c)| tick - c.tick == ticks);
        silent.map(|(broker, _)| *broker).collect()
    }
}
