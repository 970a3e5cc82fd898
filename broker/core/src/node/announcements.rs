//! Sends and receives the announcements of leaders, which `leaders.rs` keeps. Below
//! [`LEVEL_LEADER_HASHES`], a broker repeats all of its own, because older brokers forget them.

use crate::effects::{LeaderAnnouncement, PeerMessage};
use crate::features::LEVEL_LEADER_HASHES;
use crate::ids::{BrokerId, RaftGroupId};
use crate::node::Node;
use crate::node::leaders::ANNOUNCE_TICKS;

/// Ticks after which a quiescent follower wakes if its leader is no longer confirmed.
const FORGOTTEN_TICKS: u64 = 4 * ANNOUNCE_TICKS;

/// As a sender.
impl Node {
    pub(super) fn announces_changes(&self) -> bool {
        self.meta.feature_level() >= LEVEL_LEADER_HASHES
    }

    /// Records the announcements that are about to be sent, and adds the resulting hash.
    pub(super) fn hash_announcements(&mut self) {
        for announcement in &self.out.announce {
            self.claims.record(announcement, self.ticks);
        }
        self.out.leaders_hash = self.announces_changes().then_some(self.claims.hash());
    }

    /// Announces what has changed about the groups led here. New leaders announce themselves.
    pub(super) fn review_claims(&mut self) {
        let repeats_all = !self.announces_changes();
        for leader in self.groups.values().filter(|replica| replica.is_leader()) {
            let group = leader.id();
            let is_blocked = self.has_lasting_damage(group);
            self.controller.set_blocked(group, is_blocked);

            let claim =
                LeaderAnnouncement { group, term: leader.term(), is_blocked, ..Default::default() };
            // A receiver forgets that a group is blocked while its metadata lacks the group.
            if self.claims.record(&claim, self.ticks) || is_blocked || repeats_all {
                self.out.announce.push(claim);
            }
        }

        // The delay lets a successor announce itself first, so that clients always find a leader.
        for end in self.claims.ends_before(self.ticks.saturating_sub(ANNOUNCE_TICKS)) {
            if !self.owns(end.group) {
                continue;
            }
            self.claims.record(&end, self.ticks);
            if !repeats_all || !self.is_first_shard() {
                self.out.announce.push(end);
            }
        }
    }

    pub(super) fn send_leader_list(&mut self, to: BrokerId) {
        self.out.direct.push((to, PeerMessage::LeaderList(self.claims.list())));
    }
}

/// As a receiver.
impl Node {
    pub(super) fn leader_announced(&mut self, from: BrokerId, announcement: &LeaderAnnouncement) {
        let LeaderAnnouncement { group: id, term, .. } = *announcement;
        let tick = self.ticks;
        if self.known_leaders.record(from, announcement, tick) {
            self.out.leaders.push(id);
        }

        let replica = self.groups.get_mut(&id);
        let must_wake = if announcement.has_ended {
            replica.is_some_and(|replica| replica.term() == term && replica.leader_is_on(from))
        } else {
            self.controller.set_blocked(id, announcement.is_blocked);
            replica.is_some_and(|replica| !replica.still_led(from, term, tick))
        };
        if must_wake {
            self.wake(id);
        }

        if let Some(epoch) = announcement.settled_epoch {
            self.controller.settled(id, epoch);
        }
    }

    pub(super) fn take_leaders_hash(&mut self, from: BrokerId, hash: u64) {
        if self.known_leaders.compare(from, hash, self.ticks) {
            self.out.direct.push((from, PeerMessage::LeaderQuery));
        }
    }

    pub(super) fn take_leader_list(&mut self, from: BrokerId, list: Vec<LeaderAnnouncement>) {
        for change in self.known_leaders.changes_to(from, list) {
            self.leader_announced(from, &change);
        }
    }

    /// Forgets leaders that are no longer confirmed, and wakes the replicas that rely on them.
    pub(super) fn review_known_leaders(&mut self) {
        let tick = self.ticks;
        self.out.leaders.extend(self.known_leaders.expire(tick));

        let known = &self.known_leaders;
        self.controller.blocked.retain(|id| known.is_blocked(RaftGroupId(*id)) != Some(false));

        for replica in self.groups.values_mut().filter(|replica| replica.is_asleep()) {
            if let Some(leader) = known.confirmed(replica.id(), tick)
                && !replica.still_led(leader.broker, leader.term, tick)
            {
                self.quiescence.wake(replica, 0);
            }
        }
        self.quiescence.wake_forgotten(&mut self.groups, tick.saturating_sub(FORGOTTEN_TICKS));
    }
}
