//! Decides when a leader may call the successor of a replica on the same broker. That broker then
//! deletes the old replica, so the group must need neither its entries nor its vote. Pure.

use super::membership::{Step, next_step};
use crate::machine::metadata::state::{Assignment, ReplicaRecord};
use raft::eraftpb::{ConfChangeType, ConfState};

/// A group as its leader sees it.
pub(crate) struct Succession<'a> {
    pub(crate) leader: u64,
    pub(crate) conf: &'a ConfState,
    pub(crate) assignment: &'a Assignment,
}

impl Succession<'_> {
    /// Returns true if a broker will delete a replica for one that is not a member yet.
    pub(crate) fn is_pending(&self) -> bool {
        self.assignment.replicas.iter().any(|new| self.predecessors(new).next().is_some())
    }

    /// The next step to the assigned membership. `is_verified` means that the leader needs no entry
    /// of a leaving replica. Until then these stay members, whose copies always fit.
    pub(crate) fn next_step(&self, is_verified: bool, caught_up: impl Fn(u64) -> bool) -> Step {
        if !is_verified && self.conf.voters_outgoing.is_empty() {
            return Step::Wait;
        }

        // A voter that cannot be spared yet stands in for its successor.
        let mut stand_ins = Vec::new();
        let mut voters = Vec::new();
        let mut learners = Vec::new();
        for new in &self.assignment.replicas {
            match self.predecessors(new).find(|old| self.is_needed(*old, &caught_up)) {
                Some(old) => stand_ins.push(old),
                None if new.learner => learners.push(new.id),
                None => voters.push(new.id),
            }
        }

        let all_voters = [&voters[..], &stand_ins].concat();
        match next_step(self.leader, self.conf, &all_voters, &learners, &caught_up) {
            Step::Settled if stand_ins.contains(&self.leader) => {
                voters.into_iter().find(|id| caught_up(*id)).map_or(Step::Wait, Step::Transfer)
            }
            Step::Settled if !stand_ins.is_empty() => Step::Wait,
            step => step,
        }
    }

    /// Returns true if a step ends with the deletion of a replica.
    pub(crate) fn deletes(&self, step: &Step) -> bool {
        let Step::Change(change) = step else { return false };
        change.get_changes().iter().any(|single| {
            let added = self.assignment.replicas.iter().find(|new| new.id == single.node_id);
            single.get_change_type() == ConfChangeType::RemoveNode
                || added.is_some_and(|new| self.predecessors(new).next().is_some())
        })
    }

    /// The replicas that the first message to `new` would delete.
    fn predecessors(&self, new: &ReplicaRecord) -> impl Iterator<Item = u64> {
        let is_deleted = |old: &&ReplicaRecord| old.broker == new.broker && !self.is_member(new.id);
        self.assignment.leaving.iter().filter(is_deleted).map(|old| old.id)
    }

    /// Returns true if the group would lose its leader or its majority with this replica.
    fn is_needed(&self, old: u64, caught_up: impl Fn(u64) -> bool) -> bool {
        let voters = &self.conf.voters;
        if !voters.contains(&old) || self.is_superseded(old) {
            return false;
        }

        let runs = |id: u64| (id == self.leader || caught_up(id)) && !self.is_superseded(id);
        let others = voters.iter().filter(|id| **id != old && runs(**id)).count();
        old == self.leader || 2 * others <= voters.len()
    }

    /// Returns true if a successor of this replica was called already.
    fn is_superseded(&self, id: u64) -> bool {
        let Assignment { replicas, leaving, .. } = self.assignment;
        let Some(old) = leaving.iter().find(|replica| replica.id == id) else { return false };
        let mut all = replicas.iter().chain(leaving);
        all.any(|new| new.broker == old.broker && new.id > id && self.is_member(new.id))
    }

    fn is_member(&self, id: u64) -> bool {
        self.conf.voters.contains(&id) || self.conf.learners.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The step of the leader 1 of the voters 1 to 3. The successor of replica `n` is `10 + n`.
    fn step(replaced: &[u64], learners: &[u64], running: &[u64], is_verified: bool) -> Step {
        let record = |id| ReplicaRecord { id, broker: id % 10, learner: false };
        let assigned = |id| record(if replaced.contains(&id) { 10 + id } else { id });
        let assignment = Assignment {
            replicas: (1..=3).map(assigned).collect(),
            leaving: replaced.iter().copied().map(record).collect(),
            ..Default::default()
        };
        let conf =
            ConfState { voters: vec![1, 2, 3], learners: learners.into(), ..Default::default() };
        let group = Succession { leader: 1, conf: &conf, assignment: &assignment };
        group.next_step(is_verified, |id| running.contains(&id))
    }

    fn changed(step: Step) -> Vec<u64> {
        let Step::Change(change) = step else { panic!("{step:?}") };
        change.get_changes().iter().map(|single| single.node_id).collect()
    }

    #[test]
    fn a_successor_is_called_once_the_log_is_verified_and_a_majority_runs_without_the_old_replica()
    {
        assert_eq!(step(&[3], &[], &[2, 3], false), Step::Wait);
        assert_eq!(step(&[3], &[], &[3], true), Step::Wait);
        assert_eq!(changed(step(&[3], &[], &[2], true)), [13]);
    }

    #[test]
    fn voters_get_their_successors_one_after_the_other() {
        assert_eq!(changed(step(&[2, 3], &[], &[2, 3], true)), [12]);
        assert_eq!(step(&[2, 3], &[12], &[2, 3], true), Step::Wait);
        assert_eq!(changed(step(&[2, 3], &[12], &[12, 3], true)), [12, 2]);
    }

    #[test]
    fn a_leader_leaves_its_own_successor_to_another_one() {
        assert_eq!(step(&[1], &[], &[2, 3], true), Step::Transfer(2));
    }
}
