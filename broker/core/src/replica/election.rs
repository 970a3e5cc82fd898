//! The time at which a replica starts an election. raft-rs draws election timeouts from the random
//! numbers of the thread; here they follow from the node's seed, so that a schedule can be
//! repeated.

use crate::effects::ElectionCause;
use crate::hash::mix;
use crate::ids::BrokerId;
use crate::replica::Replica;
use raft::StateRole;

/// Ticks by which a replica that should not lead postpones an election in favour of the others.
const POSTPONED_TICKS_MAX: u32 = 40;

/// Ticks between the election timeouts of two followers that replace a lost leader.
const FAST_ELECTION_TICKS: usize = 3;

/// Terms without a leader that have the ordinary timeout. The first may end in a split vote.
const PROMPT_TERMS: u32 = 2;

impl Replica {
    /// Starts an election at once. A group with a single replica need not wait for the timeout.
    pub fn campaign(&mut self) {
        self.wake(0);
        if self.may_campaign() {
            let _ = self.raft.campaign();
        }
    }

    /// Returns false while a checkpoint from the leader is on its way to the disk. Before an
    /// election, raft-rs reads the entries that the checkpoint has replaced, and panics.
    pub(super) fn may_campaign(&self) -> bool {
        self.installed.is_none_or(|index| index <= self.raft.raft.raft_log.applied)
            && !self.lacks_kept_entries()
    }

    /// Keeps this replica from leading until it has the copy that was kept after an accepted loss.
    pub(crate) fn set_kept_term(&mut self, term: u64) {
        self.election.kept_term = term;
    }

    fn lacks_kept_entries(&self) -> bool {
        let kept = self.election.kept_term;
        kept > 0 && self.raft.raft.raft_log.term(self.last_index()).unwrap_or(0) < kept
    }

    /// Returns true if a tick counts for Raft's timeouts. Each further term without a leader
    /// doubles them. An election needs a sync at the candidate and then one at a voter; if these
    /// take longer than a fixed timeout, every candidate gives up before its votes arrive.
    pub(super) fn counts_tick(&mut self) -> bool {
        if self.lacks_kept_entries() {
            self.raft.raft.election_elapsed += 1; // it votes once a silent leader's lease has ended
            return false;
        }
        self.election.kept_term = 0;

        let term = self.term();
        let has_leader = self.leader().is_some();
        let election = &mut self.election;
        let is_new_term = std::mem::replace(&mut election.term, term) != term;
        if has_leader {
            election.leaderless_terms = 0;
            return true;
        }
        election.leaderless_terms = election.leaderless_terms.saturating_add(is_new_term.into());
        let doublings = election.leaderless_terms.saturating_sub(PROMPT_TERMS);
        let factor = 1 << doublings.min(self.limits.election_doublings_max);
        election.skipped_ticks = (election.skipped_ticks + 1) % factor;
        election.skipped_ticks == 0
    }

    /// Postpones an election that is due. Votes for other replicas are granted as usual.
    pub(super) fn postpone_election(&mut self) {
        let raft = &mut self.raft.raft;
        let postponed = &mut self.election.postponed_ticks;
        if raft.state == StateRole::Leader || raft.election_elapsed < self.limits.election_ticks {
            *postponed = 0;
        } else if raft.election_elapsed + 1 >= raft.randomized_election_timeout()
            && *postponed < POSTPONED_TICKS_MAX
        {
            *postponed += 1;
            raft.election_elapsed -= 1;
        }
    }

    /// Sets the election timeout; `salt` comes from the node's seed.
    pub(super) fn choose_election_timeout(&mut self, salt: u64) {
        let shortest = self.limits.election_ticks;
        // Raft resets the elapsed time when the leader is active again and when an election starts.
        self.election.is_fast &= self.raft.raft.election_elapsed >= shortest;
        let ticks = if self.election.is_fast {
            (shortest + self.election_rank() * FAST_ELECTION_TICKS).min(2 * shortest - 1)
        } else {
            let replica = self.replica.0 ^ (self.id.0 << 20) ^ (self.term() << 40);
            shortest + (mix(salt ^ mix(replica)) % shortest as u64) as usize
        };
        self.raft.raft.set_randomized_election_timeout(ticks);
    }

    /// Handles a broken connection from a broker, which usually means that its process has ended.
    /// If the group's leader was there, its lease no longer binds this replica, and the first
    /// follower in order starts an election at the next tick. If the leader is alive after all, the
    /// other replicas still follow it and reject the pre-vote. `now_ms` is the time since the epoch.
    pub fn lost_contact(&mut self, broker: BrokerId, salt: u64, now_ms: u64) {
        let leader = self.leader().filter(|l| *l != self.replica);
        if leader.is_some_and(|l| self.brokers.get(&l.0) == Some(&broker)) {
            self.raft.raft.election_elapsed =
                self.raft.raft.election_elapsed.max(self.limits.election_ticks);
            self.election.is_fast = true;
            self.history.election = Some(ElectionCause::ConnectionLost);

            // With their random timeouts, two followers may both stand at the next tick. A split vote
            // costs seconds if they take turns.
            if self.is_unused(now_ms) {
                self.choose_election_timeout(salt);
            }
        }
    }

    /// This replica's position among the voters that may succeed the leader. The order differs from
    /// group to group. Two replicas that started elections at the same time would both lose.
    fn election_rank(&self) -> usize {
        let leader = self.leader().map_or(0, |l| l.0);
        let followers: Vec<u64> =
            self.conf().voters.iter().copied().filter(|id| *id != leader).collect();
        let place = followers.iter().position(|id| *id == self.replica.0).unwrap_or(0);
        (place + self.id.0 as usize) % followers.len().max(1)
    }
}
