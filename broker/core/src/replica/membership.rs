//! The steps from a group's present membership to the wanted one: a new replica is added as a
//! learner, catches up, and then one joint change promotes it and removes others. Pure.

use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};

/// The leader's next step.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// The wanted membership is reached.
    Settled,
    /// A replica has not caught up yet; check again later.
    Wait,
    /// Propose this change.
    Change(ConfChangeV2),
    /// The leader itself must leave: transfer leadership to this replica first.
    Transfer(u64),
}

fn change(list: impl IntoIterator<Item = (ConfChangeType, u64)>) -> Step {
    let single = |(kind, id)| {
        let mut c = ConfChangeSingle::default();
        c.set_change_type(kind);
        c.node_id = id;
        c
    };
    let mut out = ConfChangeV2::default();
    out.set_changes(list.into_iter().map(single).collect::<Vec<_>>().into());
    Step::Change(out)
}

/// The next step of a leader `me` whose group has membership `conf`. `caught_up` returns true for a
/// replica that has nearly all of the log and was active recently.
pub fn next_step(
    me: u64,
    conf: &ConfState,
    want_voters: &[u64],
    want_learners: &[u64],
    caught_up: impl Fn(u64) -> bool,
) -> Step {
    if !conf.voters_outgoing.is_empty() {
        // A joint configuration ends automatically, unless the leader that proposed it lost
        // leadership before it could propose the end.
        return Step::Change(ConfChangeV2::default());
    }
    let member = |id: &u64| conf.voters.contains(id) || conf.learners.contains(id);
    if let Some(missing) = want_voters.iter().chain(want_learners).find(|id| !member(id)) {
        return change([(ConfChangeType::AddLearnerNode, *missing)]);
    }
    let promote: Vec<u64> =
        want_voters.iter().copied().filter(|id| conf.learners.contains(id)).collect();
    if promote.iter().any(|id| !caught_up(*id)) {
        return Step::Wait;
    }
    let unwanted =
        |id: &&u64| !want_voters.contains(id) && !want_learners.contains(id) && **id != me;
    let remove = conf.voters.iter().chain(&conf.learners).filter(unwanted).copied();
    let demote = conf.voters.iter().filter(|id| want_learners.contains(id) && **id != me).copied();
    let list: Vec<_> = (promote.iter().map(|id| (ConfChangeType::AddNode, *id)))
        .chain(demote.map(|id| (ConfChangeType::AddLearnerNode, id)))
        .chain(remove.map(|id| (ConfChangeType::RemoveNode, id)))
        .collect();
    if !list.is_empty() {
        // The present voters could commit a change after which no majority runs.
        let leaving_leader = (!want_voters.contains(&me)).then_some(&me);
        let voters = || want_voters.iter().chain(leaving_leader);
        let running = voters().filter(|id| **id == me || caught_up(**id)).count();
        return if 2 * running > voters().count() { change(list) } else { Step::Wait };
    }
    if want_voters.contains(&me) {
        return Step::Settled;
    }
    want_voters.iter().find(|id| caught_up(**id)).map_or(Step::Wait, |id| Step::Transfer(*id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conf(voters: &[u64], learners: &[u64]) -> ConfState {
        ConfState { voters: voters.to_vec(), learners: learners.to_vec(), ..Default::default() }
    }

    fn kinds(step: Step) -> Vec<(ConfChangeType, u64)> {
        let Step::Change(c) = step else { panic!("{step:?}") };
        c.get_changes().iter().map(|c| (c.get_change_type(), c.node_id)).collect()
    }

    #[test]
    fn a_replacement_joins_as_a_learner_first() {
        let want = [1, 2, 4];
        let add = kinds(next_step(1, &conf(&[1, 2, 3], &[]), &want, &[], |_| true));
        assert_eq!(add, vec![(ConfChangeType::AddLearnerNode, 4)]);
        assert_eq!(next_step(1, &conf(&[1, 2, 3], &[4]), &want, &[], |_| false), Step::Wait);
        let joint = kinds(next_step(1, &conf(&[1, 2, 3], &[4]), &want, &[], |_| true));
        assert_eq!(joint, vec![(ConfChangeType::AddNode, 4), (ConfChangeType::RemoveNode, 3)]);
        assert_eq!(next_step(1, &conf(&[1, 2, 4], &[]), &want, &[], |_| true), Step::Settled);
    }

    #[test]
    fn a_leader_that_must_leave_transfers_leadership_first() {
        assert_eq!(next_step(3, &conf(&[1, 2, 3], &[]), &[1, 2], &[], |_| true), Step::Transfer(1));
        assert_eq!(next_step(3, &conf(&[1, 2, 3], &[]), &[1, 2], &[], |_| false), Step::Wait);
        let removed = kinds(next_step(1, &conf(&[1, 2, 3], &[]), &[1, 2], &[], |_| true));
        assert_eq!(removed, vec![(ConfChangeType::RemoveNode, 3)]);
    }

    #[test]
    fn no_voter_leaves_unless_a_majority_of_the_remaining_ones_runs() {
        let five = conf(&[1, 2, 3, 4, 5], &[]);
        for learners in [&[][..], &[2, 3]] {
            let step =
                |down: &[u64]| next_step(5, &five, &[1, 4, 5], learners, |id| !down.contains(&id));
            assert_eq!(step(&[1, 4]), Step::Wait);
            assert_eq!(kinds(step(&[1])).len(), 2);
        }
    }
}
