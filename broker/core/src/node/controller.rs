//! Commands that the metadata leader proposes on its own: it records what brokers report, and
//! replaces damaged replicas. `balancing.rs` plans the other changes.

use crate::ids::{BrokerId, RaftGroupId, ReplicaId};
use crate::machine::metadata::command::{Command, CommandKind, Settled};
use crate::machine::metadata::plan;
use crate::machine::metadata::state::{Assignment, MetadataState, ReplicaRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Reports of the groups' leaders. Every broker keeps them, since it may become the metadata
/// leader.
#[derive(Default)]
pub(super) struct Controller {
    /// Epochs of assignments whose membership is reached, but not recorded in the metadata.
    settled: BTreeMap<RaftGroupId, u64>,
    /// Damaged replicas that the metadata still assigns.
    damaged: BTreeSet<(RaftGroupId, ReplicaId)>,
    /// Groups whose moves wait for a repair.
    pub(super) blocked: BTreeSet<u64>,
}

impl Controller {
    /// The membership of an assignment's epoch is reached.
    pub(super) fn settled(&mut self, group: RaftGroupId, epoch: u64) {
        self.settled.insert(group, epoch);
    }

    /// A replica is damaged and must be replaced.
    pub(super) fn replace(&mut self, group: RaftGroupId, replica: ReplicaId) {
        self.damaged.insert((group, replica));
    }

    /// Records whether the moves of a group wait for a repair.
    pub(super) fn set_blocked(&mut self, RaftGroupId(group): RaftGroupId, is_blocked: bool) {
        if is_blocked {
            self.blocked.insert(group);
        } else {
            self.blocked.remove(&group);
        }
    }

    /// Forgets reports that new metadata contains.
    pub(super) fn forget_recorded(&mut self, meta: &MetadataState) {
        self.settled.retain(|g, _| meta.assignment(*g).is_some_and(|a| !a.is_settled()));
        self.blocked.retain(|group| meta.groups.contains_key(group));
        self.damaged.retain(|(g, replica)| {
            meta.assignment(*g).is_some_and(|a| a.replicas.iter().any(|r| r.id == replica.0))
        });
    }

    /// The commands to propose now. `starts` are those that record starts of brokers.
    pub(super) fn commands(&self, meta: &MetadataState, starts: Vec<Command>) -> Vec<Command> {
        let settled = self.settled.iter().filter(|(group, epoch)| {
            meta.assignment(**group).is_some_and(|a| a.epoch == **epoch && !a.is_settled())
        });
        let settled = settled
            .map(|(group, epoch)| Settled { group: group.0, epoch: *epoch })
            .map(|settled| CommandKind::Settled(settled).into());
        let replacements = self.damaged.iter().filter_map(|(group, replica)| {
            plan::replace_replica(*group, meta.assignment(*group)?, *replica).map(Command::from)
        });
        settled.chain(starts).chain(replacements).collect()
    }
}

/// Returns a group that needs the data of `broker`, because no majority of its voters is on other
/// brokers that run. `is_led_without` returns true for a group that is known to work while `broker`
/// takes no part.
pub(super) fn group_that_needs(
    meta: &MetadataState,
    broker: BrokerId,
    runs: impl Fn(BrokerId) -> bool,
    is_led_without: impl Fn(RaftGroupId) -> bool,
) -> Option<RaftGroupId> {
    let is_held = |group: &Assignment| {
        group.replicas.iter().chain(&group.leaving).any(|replica| replica.broker == broker.0)
    };
    let mut held = meta.groups.iter().filter(|(_, group)| !group.is_volatile && is_held(group));
    let needing = held.find(|(id, group)| {
        let remains = |other| other != broker && runs(other);
        let former = group.replicas.iter().chain(&group.leaving).filter(|r| !group.is_joining(r));
        let keeps_former = || keeps_majority(group, former.clone(), remains);
        let keeps_new = keeps_majority(group, group.replicas.iter(), remains);
        let keeps_with =
            |leader| keeps_majority(group, group.replicas.iter().chain([leader]), remains);
        let is_cancelled = group.cancellation_id().is_some();
        let is_target = group.replica_on(broker).is_some_and(|replica| group.is_joining(&replica));

        // A group whose members change needs its former voters, too, because the new ones may be
        // empty. A leader that leaves votes with the new ones for one step. A present leader shows
        // that it has the voters that it needs.
        let is_spared = match group.joining_from {
            0 => keeps_new,
            _ if is_led_without(RaftGroupId(**id)) => keeps_new || is_target && keeps_former(),
            // A cancelled reduction may have removed any of the voters that it now wants back.
            _ if is_cancelled && group.leaving.is_empty() => false,
            _ => keeps_new && keeps_former() && group.leaving.iter().all(keeps_with),
        };
        !is_spared
    });
    needing.map(|(id, _)| RaftGroupId(*id))
}

fn keeps_majority<'a>(
    group: &Assignment,
    members: impl Iterator<Item = &'a ReplicaRecord> + Clone,
    remains: impl Fn(BrokerId) -> bool,
) -> bool {
    let can_vote = |replica: &ReplicaRecord| {
        let broker = BrokerId(replica.broker);
        let has_successor = group.replica_on(broker).is_some_and(|new| new.id != replica.id);
        remains(broker) && !has_successor
    };

    let voters = members.filter(|member| !member.learner);
    2 * voters.clone().filter(|voter| can_vote(voter)).count() > voters.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether broker 1 can be spared while all but broker 9 run. Replica `10 + n` joins on broker `n`.
    fn spares(replicas: &[u64], leaving: &[u64]) -> bool {
        spares_if(replicas, leaving, false)
    }

    fn spares_if(replicas: &[u64], leaving: &[u64], is_led_without: bool) -> bool {
        let record = |id: &u64| ReplicaRecord { id: *id, broker: id % 10, learner: false };
        let group = Assignment {
            replicas: replicas.iter().map(record).collect(),
            leaving: leaving.iter().map(record).collect(),
            joining_from: 10,
            ..Default::default()
        };
        let mut meta = MetadataState::default();
        meta.groups.insert(1, group);
        group_that_needs(&meta, BrokerId(1), |broker| broker.0 != 9, |_| is_led_without).is_none()
    }

    #[test]
    fn a_store_is_not_given_up_for_replicas_that_may_still_be_empty() {
        assert!(spares(&[1, 2, 3], &[]) && spares(&[1, 2, 14], &[3]));
        assert!(!spares(&[1, 2, 13], &[9]), "a lost disk is being rebuilt");
        assert!(!spares(&[1, 2, 13], &[3]), "a damaged replica is being replaced");
        assert!(spares_if(&[1, 2, 13], &[3], true), "it votes until the store is replaced");
        assert!(!spares(&[12], &[1]), "the only replica is moving away");
        assert!(!spares(&[1, 12, 13], &[]), "the only replica is being copied");
        assert!(spares_if(&[11], &[2], true), "the source of the only replica leads");
        assert!(
            !spares(&[2], &[1, 3]),
            "it may have removed the third replica, and not yet itself"
        );
        assert!(spares_if(&[2], &[1, 3], true));
        assert!(!spares(&[11], &[2]) && !spares_if(&[11], &[9], true));
    }
}
