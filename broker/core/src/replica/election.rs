//! The time at which a replica starts an election. raft-rs draws election timeouts from the random
//! numbers of the thread; here they follow from the node's seed, so that a schedule can be
//! repeated.

use crate::effects::ElectionCause;
use crate::features::{FeatureLevel, LEVEL_EVEN_FAILOVER};
use crate::hash::mix;
use crate::ids::BrokerId;
use crate::replica::Replica;
use crate::replica::backoff::LATE_TICKS;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use std::cmp::Reverse;

/// Ticks by which a replica that should not lead postpones an election in favour of the others.
const POSTPONED_TICKS_MAX: u32 = 40;

/// Ticks between the election timeouts of two followers that replace a lost leader.
const FAST_ELECTION_TICKS: usize = 3;

/// Election timeouts of silence after which a learner no longer knows a leader.
const LEARNER_TIMEOUTS: usize = 5;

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
        kept > 0 && !self.has_reached(kept)
    }

    /// Advances Raft's timers. The back-off slows its timeouts, but not its heartbeats.
    pub(super) fn tick_raft(&mut self, holds_back: bool) {
        if self.lacks_kept_entries() {
            self.raft.raft.election_elapsed += 1; // it votes once a silent leader's lease has ended
            return;
        }
        self.election.kept_term = 0;

        if self.election.backoff.now() >= self.election.pre_vote_expires_at {
            self.election.ignored_pre_vote = None;
        }

        if self.is_calm() {
            self.add_calm(1);
        } else {
            self.election.backoff.end_calm();
        }

        // Turns have slowed a leader's quorum check already, and that check must stay bounded.
        let weight = if self.is_leader() { self.sleep.turns.max(1) } else { 1 };
        if self.election.backoff.tick(weight) || self.election.is_fast {
            if holds_back {
                self.postpone_election();
            }
            if self.may_campaign() {
                self.raft.tick();
            }
            self.forget_silent_leader();
        } else if self.is_leader() {
            let elapsed = std::mem::take(&mut self.raft.raft.election_elapsed);
            self.raft.tick();
            self.raft.raft.election_elapsed = elapsed;
        }
    }

    /// A learner never stands for election, so Raft would let it name a leader that it cannot reach.
    fn forget_silent_leader(&mut self) {
        let raft = &mut self.raft.raft;
        let is_silent = raft.election_elapsed >= LEARNER_TIMEOUTS * self.limits.election_ticks;
        if is_silent && raft.state == StateRole::Follower && !raft.promotable() {
            raft.leader_id = raft::INVALID_ID;
        }
    }

    /// Returns true if the group has a leader, and a lengthened timeout is longer than necessary.
    fn is_calm(&mut self) -> bool {
        if self.leader().is_none() {
            return false;
        }
        if self.election.backoff.factor() == 1 {
            return true;
        }

        let is_in_contact = self.had_contact(self.election.backoff.lengthen(LATE_TICKS));
        let committed = self.committed();
        let last_index = self.last_index();
        !self.election.backoff.is_commit_late(committed, last_index) && is_in_contact
    }

    /// Returns true if this leader has heard a majority, or this follower its leader, in the last
    /// `ticks`.
    fn had_contact(&self, ticks: u64) -> bool {
        if !self.is_leader() {
            let silence = self.election.backoff.now() - self.election.leader_heard_at;
            return self.leader().is_some() && silence < ticks;
        }

        [&self.conf().voters, &self.conf().voters_outgoing].iter().all(|voters| {
            let answered = voters.iter().filter(|id| self.has_answered(**id, ticks));
            voters.is_empty() || 2 * answered.count() > voters.len()
        })
    }

    /// Returns true if the timeout is lengthened, and an ordinary one would have left this replica
    /// without a leader. Whatever relies on a replaced leader to step down soon must then wait.
    pub fn doubts_leader(&self) -> bool {
        self.election.backoff.factor() > 1
            && !self.had_contact(2 * self.limits.election_ticks as u64)
    }

    /// How many times as long as usual the election timeout is.
    pub(crate) fn timeout_factor(&self) -> u32 {
        self.election.backoff.factor()
    }

    /// Records ticks without a late message, which shorten a lengthened timeout.
    pub(crate) fn add_calm(&mut self, ticks: u32) {
        let factor = self.election.backoff.factor();
        self.election.backoff.add_calm(ticks);
        if factor != self.election.backoff.factor() {
            self.publish_backoff();
        }
    }

    fn publish_backoff(&self) {
        self.log().tail().gate().set_long_timeout(self.election.backoff.factor() > 1);
    }

    /// Passes a message to Raft, and counts the term that it may begin.
    pub(super) fn step_raft(&mut self, message: Message) {
        let term = self.term();
        let sender = message.from;
        let is_of_leader =
            matches!(message.msg_type, MessageType::MsgHeartbeat | MessageType::MsgAppend);
        let is_expected = self.election.has_lost_leader || is_of_transfer(&message);
        let is_of_aborted_transfer = is_of_transfer(&message)
            && self.current_lead().is_some_and(|lead| lead.aborted_transfers > 0);
        if message.msg_type == MessageType::MsgRequestPreVote && message.term == term + 1 {
            self.keep_ignored_pre_vote(&message);
            self.compare_with_rival(&message);
        }

        // A message that Raft rejects is dropped, as the network might have dropped it.
        let _ = self.raft.step(message);
        if is_of_leader && sender == self.raft.raft.leader_id {
            self.election.leader_heard_at = self.election.backoff.now();
        }
        if self.term() == term {
            return;
        }

        self.election.has_lost_leader = false;
        self.election.has_withdrawn = false;
        self.election.ignored_pre_vote = None;
        if !is_expected {
            self.election.backoff.add_term(self.limits.election_doublings_max);
            self.publish_backoff();
        }

        // The late target has deposed this leader, but lacks the entries since the abort. Nobody
        // else would stand before a whole timeout.
        let raft = &self.raft.raft;
        if is_of_aborted_transfer && raft.vote == raft::INVALID_ID && raft.promotable() {
            self.campaign();
        }
    }

    /// Keeps a request that Raft ignores during the leader's lease. Its sender may only have been
    /// the first to notice the leader's end, and would not ask again before a whole timeout.
    fn keep_ignored_pre_vote(&mut self, request: &Message) {
        let follows = self.leader().is_some() && !self.is_leader();
        if follows && self.raft.raft.election_elapsed < self.limits.election_ticks {
            self.election.ignored_pre_vote = Some(Box::new(request.clone()));
            self.election.pre_vote_expires_at =
                self.election.backoff.now() + self.limits.election_ticks as u64;
        }
    }

    /// Decides whether this replica stands, now that another one asks for a pre-vote. Raft alone
    /// decides about the answer.
    fn compare_with_rival(&mut self, request: &Message) {
        let raft = &mut self.raft.raft;
        let own_log = (raft.raft_log.last_term(), raft.raft_log.last_index());
        let rival_log = (request.log_term, request.index);
        let is_rival_better = (rival_log, Reverse(request.from)) > (own_log, Reverse(raft.id));

        // Two pre-candidates would grant each other's requests, and then split the vote. One
        // withdraws, but only once in a term, because its rival may be unable to win.
        if raft.state == StateRole::PreCandidate && is_rival_better && !self.election.has_withdrawn
        {
            self.election.has_withdrawn = true;
            let term = raft.term;
            raft.become_follower(term, raft::INVALID_ID);
            return;
        }

        // Of two survivors, only the one with the longer log can win.
        let is_only_successor = own_log > rival_log && self.applied.conf.voters.len() == 3;
        if self.election.has_lost_leader && is_only_successor && raft.promotable() {
            self.campaign();
        }
    }

    /// Postpones an election that is due. Votes for other replicas are granted as usual.
    fn postpone_election(&mut self) {
        let raft = &mut self.raft.raft;
        let postponed = &mut self.election.postponed_ticks;
        if raft.state == StateRole::Leader || raft.election_elapsed < self.limits.election_ticks {
            *postponed = 0;
        } else if raft.election_elapsed + 1 >= raft.randomized_election_timeout()
            && *postponed < POSTPONED_TICKS_MAX
        {
            *postponed += if self.election.is_fast { 1 } else { self.election.backoff.factor() };
            raft.election_elapsed -= 1;
        }
    }

    /// Sets the election timeout; `salt` comes from the node's seed.
    pub(super) fn choose_election_timeout(&mut self, salt: u64) {
        let shortest = self.limits.election_ticks;
        // Raft resets the elapsed time when the leader is active again and when an election starts.
        self.election.is_fast &= self.raft.raft.election_elapsed >= shortest;
        self.election.has_lost_leader &= self.election.is_fast || self.leader().is_none();

        let ticks = if self.election.is_fast {
            (shortest + self.election.rank * FAST_ELECTION_TICKS).min(2 * shortest - 1)
        } else {
            let replica = self.replica.0 ^ (self.id.0 << 20) ^ (self.term() << 40);
            shortest + (mix(salt ^ mix(replica)) % shortest as u64) as usize
        };
        self.raft.raft.set_randomized_election_timeout(ticks);
    }

    /// Handles a broken connection from a broker, which usually means that its process has ended.
    /// If the group's leader was there, its lease no longer binds this replica, and the first
    /// follower in order starts an election at the next tick. If the leader is alive after all, the
    /// other replicas still follow it and reject the pre-vote.
    pub fn lost_contact(&mut self, broker: BrokerId, level: FeatureLevel, salt: u64) {
        self.abort_transfer_to(broker);
        self.hand_backs.forget(broker);
        if let Some(lead) = &mut self.lead {
            lead.answered_at.retain(|id, _| self.brokers.get(id) != Some(&broker));
        }

        let leader = self.leader().filter(|l| *l != self.replica);
        if leader.is_some_and(|l| self.brokers.get(&l.0) == Some(&broker)) {
            self.raft.raft.election_elapsed =
                self.raft.raft.election_elapsed.max(self.limits.election_ticks);
            self.election.is_fast = true;
            self.election.rank = self.election_rank(level);
            self.election.has_lost_leader = true;
            self.history.election = Some(ElectionCause::ConnectionLost);

            if let Some(request) = self.election.ignored_pre_vote.take() {
                self.step_raft(*request);
            }

            // With their random timeouts, two followers might both stand at the next tick.
            self.choose_election_timeout(salt);
        }
    }

    /// The follower that this leader should hand its group to: the one with most of the log.
    pub(crate) fn best_successor(&self, avoided: &[u64]) -> Option<u64> {
        let is_fit =
            |id: &u64| *id != self.replica.0 && !avoided.contains(id) && self.caught_up(*id);
        let followers = self.conf().voters.iter().copied().filter(is_fit);
        followers.min_by_key(|id| (self.lag(*id), candidate_key(*id)))
    }

    /// This replica's position among the voters that may succeed the leader. The order differs from
    /// group to group. Two replicas that started elections at the same time would both lose.
    fn election_rank(&self, level: FeatureLevel) -> usize {
        let leader = self.leader().map_or(0, |l| l.0);
        let followers = || self.conf().voters.iter().copied().filter(|id| *id != leader);
        if level >= LEVEL_EVEN_FAILOVER {
            let own_key = candidate_key(self.replica.0);
            return followers().filter(|id| candidate_key(*id) < own_key).count();
        }

        // The other followers may have version 0.2.0, and all must agree on the order.
        let place = followers().position(|id| id == self.replica.0).unwrap_or(0);
        (place + self.id.0 as usize) % followers().count().max(1)
    }
}

/// Orders the replicas that could succeed a leader equally well. Ids are allocated in regular
/// steps, so without a hash, the same broker would come first in nearly all groups.
fn candidate_key(replica: u64) -> u64 {
    mix(replica)
}

/// Returns true for the messages with which a transfer of leadership begins a term.
fn is_of_transfer(message: &Message) -> bool {
    match message.msg_type {
        MessageType::MsgTimeoutNow => true,
        MessageType::MsgRequestVote => message.context == raft::CAMPAIGN_TRANSFER,
        _ => false,
    }
}
