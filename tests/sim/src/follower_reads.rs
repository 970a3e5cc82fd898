//! What readers see at followers.

use crate::World;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::Replica;

/// Partitions of the clients that are checked after each step.
const CHECKED_MAX: usize = 4;

impl World {
    /// Returns true if a broker would serve readers of the first partition as a follower.
    pub fn is_readable_follower(&self, at: BrokerId) -> bool {
        self.readable_follower(at, self.group()).is_some()
    }

    /// The followers to which a leader of the first partition would send readers.
    pub fn recommended_followers(&self, leader: BrokerId) -> Vec<BrokerId> {
        let replica = self.group_at(leader, self.group());
        replica.map_or(Vec::new(), |leader| leader.log().tail().gate().followers_in_sync())
    }

    fn readable_follower(&self, at: BrokerId, group: RaftGroupId) -> Option<&Replica> {
        let follower = self.group_at(at, group).filter(|replica| !replica.is_leader())?;
        follower.log().tail().gate().is_open().then_some(follower)
    }

    /// Checks that followers show a prefix of their leader's view. In every third period of ten
    /// seconds they have readers, so that leaders send commits in both ways.
    pub(crate) fn check_follower_reads(&self) {
        let outputs = self.transactors.iter().flat_map(|all| all.outputs());
        for group in self.groups.iter().copied().take(CHECKED_MAX).chain(outputs) {
            for follower in self.hosts.keys().filter_map(|at| self.readable_follower(*at, group)) {
                let gate = follower.log().tail().gate();
                if self.now / 10_000 % 3 == 1 {
                    gate.note_reader();
                }

                let leader = gate.last_leader().and_then(|(at, _)| self.group_at(at, group));
                if let Some(leader) = leader.filter(|l| l.serves() && l.term() == follower.term()) {
                    check_prefix(follower, leader);
                }
            }
        }
    }
}

fn check_prefix(follower: &Replica, leader: &Replica) {
    let group = follower.id();
    let shown = follower.log().tail();
    let led = leader.log().tail();

    // Logs with the same term at an index are equal up to there.
    if let Some(index) = shown.high_watermark().checked_sub(1).and_then(|at| shown.index_of(at)) {
        assert!(index <= leader.committed(), "a follower of {group} shows uncommitted records");
        let is_same = led.term(index).is_none_or(|term| shown.term(index) == Some(term));
        assert!(is_same, "a follower of {group} shows other records than its leader");
    }

    // A leader with a slow disk applies committed entries after its followers.
    if follower.applied() <= leader.applied() {
        let is_decided = shown.stable_offset() <= led.stable_offset();
        assert!(is_decided, "a follower of {group} shows records that its leader holds back");
    }
    if follower.applied() == leader.applied() {
        let all = OffsetRange { start: 0, end: led.high_watermark() };
        assert_eq!(shown.aborted_in(all), led.aborted_in(all), "aborted offsets of {group}");
    }
}
