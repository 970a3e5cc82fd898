//! Contact with the other brokers, and the leaders that they announce.

use crate::effects::LeaderAnnouncement;
use crate::ids::{BrokerId, RaftGroupId};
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

/// The leader of a group, as another broker announced it.
pub(super) struct AnnouncedLeader {
    pub(super) term: u64,
    pub(super) broker: BrokerId,
    /// Tick of the last announcement.
    pub(super) tick: u64,
}

/// See the module.
pub(super) struct Liveness {
    /// Ticks after which a broker counts as silent.
    silence_ticks: u64,
    contacts: BTreeMap<BrokerId, Contact>,
    leaders: BTreeMap<RaftGroupId, AnnouncedLeader>,
}

impl Liveness {
    pub(super) fn new(limits: &Limits) -> Self {
        let silence_ticks = limits.silence_ticks;
        Self { silence_ticks, contacts: BTreeMap::new(), leaders: BTreeMap::new() }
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

    /// The announced leader of a group.
    pub(super) fn leader_of(&self, group: RaftGroupId) -> Option<&AnnouncedLeader> {
        self.leaders.get(&group)
    }

    /// Records an announcement, unless a leader of a later term is known. Returns true if the
    /// leader or its term is new.
    pub(super) fn announced(
        &mut self,
        broker: BrokerId,
        announcement: &LeaderAnnouncement,
        tick: u64,
    ) -> bool {
        let LeaderAnnouncement { group, term, .. } = *announcement;
        let known = self.leaders.get(&group).map_or((0, broker), |l| (l.term, l.broker));
        if term >= known.0 {
            self.leaders.insert(group, AnnouncedLeader { term, broker, tick });
        }
        term >= known.0 && known != (term, broker)
    }

    /// Removes announced leaders, and returns their groups.
    pub(super) fn forget_leaders(
        &mut self,
        is_outdated: impl Fn(&AnnouncedLeader) -> bool,
    ) -> Vec<RaftGroupId> {
        self.leaders.extract_if(.., |_, leader| is_outdated(leader)).map(|(id, _)| id).collect()
    }
}
