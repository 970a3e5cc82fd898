//! Reports changes of leadership and membership, with their causes. Nothing here affects Raft.

use crate::effects::{Effects, ElectionCause, ReplicaEvent, StepDownCause};
use crate::replica::Replica;

/// Index of the entry with which the first leader of a new group begins its term.
const FIRST_LEADER_INDEX: u64 = 2;

impl Replica {
    /// Forgets the cause of an election that did not start, and of a transfer that was given up.
    pub(super) fn forget_outdated_causes(&mut self) {
        if self.is_leader() {
            self.history.transfer.take_if(|_| self.raft.raft.lead_transferee.is_none());
        } else if self.leader().is_some() && !self.election.is_fast {
            self.history.election = None;
        }
    }

    /// Remembers the leader that this replica has begun to follow, if any.
    pub(super) fn remember_leader(&mut self) {
        if let Some(leader) = self.leader().filter(|leader| *leader != self.replica) {
            self.history.previous = self.brokers.get(&leader.0).copied();
        }
    }

    /// Reports that this replica leads, unless there was nobody to take over from.
    pub(super) fn report_election(&mut self, out: &mut Effects) {
        let history = std::mem::take(&mut self.history);
        let previous = history.previous;
        let is_uncontested =
            self.last_index() <= FIRST_LEADER_INDEX || self.conf().voters.len() == 1;
        let cause = match history.election {
            Some(cause) => cause,
            None if previous.is_some() => ElectionCause::LeaderSilent,
            None if is_uncontested => return,
            None => ElectionCause::NoLeader,
        };

        out.events.push((self.id, ReplicaEvent::Elected { term: self.term(), previous, cause }));
    }

    /// Reports the end of this replica's leadership of `term`.
    pub(super) fn report_step_down(&mut self, term: u64, out: &mut Effects) {
        let cause = match self.history.transfer.take() {
            _ if !self.raft.raft.promotable() => StepDownCause::Removed,
            _ if self.term() == term => StepDownCause::QuorumLost,
            Some((to, cause)) => StepDownCause::Transfer(self.brokers.get(&to.0).copied(), cause),
            None => StepDownCause::NewerTerm,
        };

        out.events.push((self.id, ReplicaEvent::SteppedDown { term, cause }));
    }

    /// Reports the applied membership. Only the leader does, and not during joint consensus.
    pub(super) fn report_members(&self, out: &mut Effects) {
        let conf = self.conf();
        if !self.is_leader() || !conf.voters_outgoing.is_empty() {
            return;
        }

        let brokers_of = |replicas: &[u64]| {
            let mut brokers =
                Vec::from_iter(replicas.iter().filter_map(|id| self.brokers.get(id).copied()));
            brokers.sort_unstable();
            brokers
        };
        let voters = brokers_of(&conf.voters);
        let learners = brokers_of(&conf.learners);
        out.events.push((self.id, ReplicaEvent::MembersChanged { voters, learners }));
    }
}
