//! What each broker says that it leads. A broker sends the changes of its [`Claims`] and their
//! hash, and the others keep copies. A copy with another hash is replaced by the whole list. Pure.

use crate::effects::LeaderAnnouncement;
use crate::hash::mix;
use crate::ids::{BrokerId, RaftGroupId};
use std::collections::BTreeMap;

/// Ticks between two reviews of the claims, and between two requests for one broker's list.
pub(super) const ANNOUNCE_TICKS: u64 = 40;
/// Ticks after which a claim is forgotten that is neither repeated nor confirmed by a hash.
const UNNAMED_TICKS: u64 = 3 * ANNOUNCE_TICKS;

#[derive(Clone, Copy)]
struct Claim {
    term: u64,
    is_blocked: bool,
    /// Tick in which it was last recorded.
    tick: u64,
}

impl Claim {
    /// All versions must compute the same value.
    fn hash(self, group: RaftGroupId) -> u64 {
        mix(mix(mix(group.0) ^ self.term) ^ u64::from(self.is_blocked))
    }

    fn announcement(self, group: RaftGroupId) -> LeaderAnnouncement {
        let Self { term, is_blocked, .. } = self;
        LeaderAnnouncement { group, term, is_blocked, ..Default::default() }
    }
}

/// The groups that one broker has announced to lead.
#[derive(Default)]
pub(super) struct Claims {
    groups: BTreeMap<RaftGroupId, Claim>,
    hash: u64,
}

impl Claims {
    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn contains(&self, group: RaftGroupId) -> bool {
        self.groups.contains_key(&group)
    }

    /// Records an announcement, unless one of a later term has overtaken it. Returns true if it
    /// changes a claim.
    pub(super) fn record(&mut self, announcement: &LeaderAnnouncement, tick: u64) -> bool {
        let LeaderAnnouncement { group, term, is_blocked, has_ended, .. } = *announcement;
        if self.groups.get(&group).is_some_and(|known| known.term > term) {
            return false;
        }

        let new = (!has_ended).then_some(Claim { term, is_blocked, tick });
        let old = match new {
            Some(claim) => self.groups.insert(group, claim),
            None => self.groups.remove(&group),
        };
        let difference = old.into_iter().chain(new).fold(0, |all, claim| all ^ claim.hash(group));
        self.hash ^= difference;
        difference != 0
    }

    pub(super) fn list(&self) -> Vec<LeaderAnnouncement> {
        self.groups.iter().map(|(group, claim)| claim.announcement(*group)).collect()
    }

    /// The announcements that end the claims which were last recorded before `tick`.
    pub(super) fn ends_before(&self, tick: u64) -> Vec<LeaderAnnouncement> {
        self.ends(|_, claim| claim.tick < tick)
    }

    fn ends(&self, selects: impl Fn(&RaftGroupId, &Claim) -> bool) -> Vec<LeaderAnnouncement> {
        let selected = self.groups.iter().filter(|(group, claim)| selects(group, claim));
        let selected = selected.map(|(group, claim)| claim.announcement(*group));
        selected.map(|claim| LeaderAnnouncement { has_ended: true, ..claim }).collect()
    }
}

/// The leader of a group, as another broker announced it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AnnouncedLeader {
    pub(super) term: u64,
    pub(super) broker: BrokerId,
}

/// The copy of another broker's claims.
#[derive(Default)]
struct Mirror {
    claims: Claims,
    /// Tick in which the broker last sent the hash of this copy.
    confirmed: Option<u64>,
    /// Tick of the last request for its list.
    asked: Option<u64>,
    /// Ticks between the hashes of a distant broker.
    pause_ticks: u64,
}

impl Mirror {
    fn is_confirmed_within(&self, ticks: u64, tick: u64) -> bool {
        self.confirmed.is_some_and(|confirmed| tick - confirmed <= ticks)
    }
}

/// The leaders on other brokers.
#[derive(Default)]
pub(super) struct KnownLeaders {
    mirrors: BTreeMap<BrokerId, Mirror>,
    /// The claim with the latest term. Once that ends, a deposed leader's does not count again.
    newest: BTreeMap<RaftGroupId, AnnouncedLeader>,
}

impl KnownLeaders {
    pub(super) fn leader_of(&self, group: RaftGroupId) -> Option<AnnouncedLeader> {
        self.newest.get(&group).copied()
    }

    /// The leader of a group, if a hash has confirmed it since the last review.
    pub(super) fn confirmed(&self, group: RaftGroupId, tick: u64) -> Option<AnnouncedLeader> {
        let leader = self.leader_of(group)?;
        let mirror = self.mirrors.get(&leader.broker)?;
        mirror.is_confirmed_within(ANNOUNCE_TICKS, tick).then_some(leader)
    }

    /// Whether the moves of a group wait for a repair; `None` without a known leader.
    pub(super) fn is_blocked(&self, group: RaftGroupId) -> Option<bool> {
        let mirror = self.mirrors.get(&self.leader_of(group)?.broker)?;
        Some(mirror.claims.groups.get(&group)?.is_blocked)
    }

    /// Records an announcement. Returns true if the group's leader or its term has changed.
    pub(super) fn record(
        &mut self,
        broker: BrokerId,
        announcement: &LeaderAnnouncement,
        tick: u64,
    ) -> bool {
        self.mirrors.entry(broker).or_default().claims.record(announcement, tick);

        let LeaderAnnouncement { group, term, has_ended, .. } = *announcement;
        let known = self.leader_of(group);
        if known.is_some_and(|known| known.term > term) {
            return false;
        }

        if !has_ended {
            self.newest.insert(group, AnnouncedLeader { term, broker });
        } else if known.is_some_and(|known| known.broker == broker) {
            self.newest.remove(&group);
        }
        self.leader_of(group) != known
    }

    /// Compares the hash of a broker's claims with that of their copy. Returns true if the broker
    /// must be asked for its list now.
    pub(super) fn compare(&mut self, broker: BrokerId, hash: u64, tick: u64) -> bool {
        let mirror = self.mirrors.entry(broker).or_default();
        if mirror.claims.hash == hash {
            mirror.confirmed = Some(tick);
            return false;
        }

        let is_due = mirror.asked.is_none_or(|asked| tick - asked >= ANNOUNCE_TICKS);
        if is_due {
            mirror.asked = Some(tick);
        }
        is_due
    }

    /// Records for how many ticks a broker sends no further hash.
    pub(super) fn set_pause(&mut self, broker: BrokerId, pause_ticks: u64) {
        self.mirrors.entry(broker).or_default().pause_ticks = pause_ticks;
    }

    /// The announcements that turn the copy of a broker's claims into its whole `list`.
    pub(super) fn changes_to(
        &self,
        broker: BrokerId,
        list: Vec<LeaderAnnouncement>,
    ) -> Vec<LeaderAnnouncement> {
        let Some(mirror) = self.mirrors.get(&broker) else { return list };
        let terms = BTreeMap::from_iter(list.iter().map(|listed| (listed.group, listed.term)));
        let mut changes = mirror.claims.ends(|group, claim| terms.get(group) != Some(&claim.term));
        changes.extend(list);
        changes
    }

    /// Forgets all claims of a broker. Returns the groups that have lost their leader.
    pub(super) fn forget(&mut self, broker: BrokerId) -> Vec<RaftGroupId> {
        let claimed = self.mirrors.remove(&broker).unwrap_or_default().claims.groups.into_keys();
        let is_led = |group: &_| self.leader_of(*group).is_some_and(|led| led.broker == broker);
        let lost = Vec::from_iter(claimed.filter(is_led));
        for group in &lost {
            self.newest.remove(group);
        }
        lost
    }

    /// Forgets claims that were neither repeated nor confirmed lately. Returns the groups that have
    /// lost their leader.
    pub(super) fn expire(&mut self, tick: u64) -> Vec<RaftGroupId> {
        let mut ends = Vec::new();
        for (broker, mirror) in &self.mirrors {
            // A distant broker also has three chances to confirm its claims.
            let unnamed_ticks = UNNAMED_TICKS + 2 * mirror.pause_ticks;
            if !mirror.is_confirmed_within(unnamed_ticks, tick) {
                let old = mirror.claims.ends_before(tick.saturating_sub(unnamed_ticks));
                ends.extend(old.into_iter().map(|end| (*broker, end)));
            }
        }

        ends.retain(|(broker, end)| self.record(*broker, end, tick));
        ends.into_iter().map(|(_, end)| end.group).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const GROUP: RaftGroupId = RaftGroupId(7);
    const FIRST: BrokerId = BrokerId(1);

    fn leads(group: RaftGroupId, term: u64) -> LeaderAnnouncement {
        LeaderAnnouncement { group, term, ..Default::default() }
    }

    proptest! {
        #[test]
        fn known_leaders_converge_after_lost_and_late_frames(
            steps in prop::collection::vec((0..4_u64, 0..3_u64, 0..3_u8), 1..40),
            arrivals in prop::collection::vec(any::<prop::sample::Index>(), 0..60),
        ) {
            let mut senders = BTreeMap::<BrokerId, Claims>::new();
            let mut truth = BTreeMap::<RaftGroupId, (BrokerId, LeaderAnnouncement)>::new();
            let mut frames = Vec::new();
            for (term, (group, broker, kind)) in (1..).zip(steps) {
                let group = RaftGroupId(group);
                let before = truth.remove(&group);
                let after = match (before, kind) {
                    (Some(_), 0) => None,
                    (Some((at, old)), 1) => {
                        Some((at, LeaderAnnouncement { is_blocked: !old.is_blocked, ..old }))
                    }
                    _ => Some((BrokerId(broker), leads(group, term))),
                };
                let end = before.map(|(at, old)| (at, LeaderAnnouncement { has_ended: true, ..old }));
                frames.extend(end.into_iter().chain(after));
                truth.extend(after.map(|leader| (group, leader)));
            }
            for (broker, announcement) in &frames {
                senders.entry(*broker).or_default().record(announcement, 0);
            }

            let mut known = KnownLeaders::default();
            for (broker, announcement) in arrivals.iter().map(|index| index.get(&frames)) {
                known.record(*broker, announcement, 0);
            }
            for (broker, claims) in &senders {
                if known.compare(*broker, claims.hash(), 0) {
                    for change in known.changes_to(*broker, claims.list()) {
                        known.record(*broker, &change, 0);
                    }
                }
                assert!(!known.compare(*broker, claims.hash(), 1_000));
            }

            assert_eq!(known.expire(1_000), []);
            for group in (0..4).map(RaftGroupId) {
                let wanted = truth.get(&group);
                let found = known.confirmed(group, 1_000).map(|led| (led.broker, led.term));
                assert_eq!(found, wanted.map(|(broker, claim)| (*broker, claim.term)));
                assert_eq!(known.is_blocked(group), wanted.map(|(_, claim)| claim.is_blocked));
            }
        }
    }

    #[test]
    fn a_broker_without_hashes_has_to_repeat_its_announcements() {
        let mut known = KnownLeaders::default();
        assert!(known.record(FIRST, &leads(GROUP, 1), 0));
        assert!(!known.record(FIRST, &leads(GROUP, 1), 100));

        assert_eq!(known.expire(100 + UNNAMED_TICKS), []);
        assert_eq!(known.expire(101 + UNNAMED_TICKS), [GROUP]);
    }

    #[test]
    fn the_claims_of_a_distant_broker_outlast_two_lost_hashes() {
        let mut known = KnownLeaders::default();
        known.record(FIRST, &leads(GROUP, 1), 0);
        known.set_pause(FIRST, 100);

        assert_eq!(known.expire(310), []);
        assert_eq!(known.expire(400), [GROUP]);
    }

    #[test]
    fn a_lost_list_is_requested_again_but_not_with_each_pulse() {
        let mut known = KnownLeaders::default();
        let asked = (0..=ANNOUNCE_TICKS).filter(|tick| known.compare(FIRST, 1, *tick));
        assert!(asked.eq([0, ANNOUNCE_TICKS]));
    }

    #[test]
    fn a_deposed_leader_does_not_return_when_its_successor_is_forgotten() {
        let mut known = KnownLeaders::default();
        known.record(FIRST, &leads(GROUP, 1), 0);
        known.record(BrokerId(2), &leads(GROUP, 2), 0);

        assert_eq!(known.forget(BrokerId(2)), [GROUP]);
        assert_eq!(known.leader_of(GROUP), None);
        assert_eq!(known.forget(FIRST), []);
    }
}
