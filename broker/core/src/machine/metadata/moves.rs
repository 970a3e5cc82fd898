//! Moves of the replicas of partitions. The goals are, in this order: every group has its replicas
//! on active brokers, the replicas are spread over racks, and all brokers have similar numbers of
//! replicas and of leaders. No move worsens an earlier goal, so the moves end. Pure.

use super::command::{Command, CommandKind, Reassign};
use super::names::COORDINATORS;
use super::outages::{Outage, Outages};
use super::placement::{Candidate, REPLICAS_MAX, candidates, in_rack_of, next_broker, rack_of};
use super::state::{Assignment, MetadataState, Phase, ReplicaRecord};
use crate::ids::BrokerId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the groups that change their replicas at one time, which protects live traffic.
pub(super) const MOVES_MAX: usize = 4;

/// Returns the moves to begin now. Balancing waits for the other moves, and also for
/// `may_balance`. A `blocked` group waits for a repair, and does not keep others from moving.
pub(super) fn plan(
    meta: &MetadataState,
    outages: &Outages,
    blocked: &BTreeSet<u64>,
    may_balance: bool,
) -> Vec<Command> {
    let brokers = outages.mark(candidates(meta));
    let mut planner = Planner { meta, outages, brokers, moving: 0, planned: BTreeMap::new() };
    let unblocked = stored_groups(meta).filter(|(id, _)| !blocked.contains(id));
    planner.moving = unblocked.filter(|(_, group)| planner.is_moving(group)).count();

    planner.complete_groups();
    planner.spread_over_racks();
    if may_balance && planner.moving == 0 {
        planner.balance();
    }

    let command = |(group, brokers): (u64, Vec<BrokerId>)| {
        let expected_epoch = meta.groups[&group].epoch;
        let brokers = brokers.iter().map(|broker| broker.0).collect();
        let change = Reassign { group, expected_epoch, brokers, ..Default::default() };
        Command::from(CommandKind::Reassign(change))
    };
    planner.planned.into_iter().map(command).collect()
}

/// Returns true if a replica is assigned to a broker whose disk was lost.
pub(super) fn waits_for_the_lost(meta: &MetadataState, assignment: &Assignment) -> bool {
    assignment.replicas.iter().any(|r| is_lost(meta, r.broker))
}

fn is_lost(meta: &MetadataState, broker: u64) -> bool {
    meta.brokers.get(&broker).is_none_or(|broker| broker.phase() == Phase::Lost)
}

fn stored_groups(meta: &MetadataState) -> impl Iterator<Item = (u64, &Assignment)> {
    let stored = meta.groups.iter().filter(|(_, group)| group.topic != 0 && !group.is_volatile);
    stored.map(|(id, group)| (*id, group))
}

fn brokers_of(group: &Assignment) -> Vec<BrokerId> {
    group.replicas.iter().map(|replica| BrokerId(replica.broker)).collect()
}

fn replaced(members: &[BrokerId], from: BrokerId, to: BrokerId) -> Vec<BrokerId> {
    members.iter().map(|member| if *member == from { to } else { *member }).collect()
}

struct Planner<'a> {
    meta: &'a MetadataState,
    outages: &'a Outages,
    /// Their numbers of replicas include the planned moves.
    brokers: Vec<Candidate>,
    /// Number of the moves that make progress, with the planned ones.
    moving: usize,
    /// The new brokers of groups.
    planned: BTreeMap<u64, Vec<BrokerId>>,
}

impl Planner<'_> {
    fn runs(&self, broker: u64) -> bool {
        !self.outages.is_silent(broker) && !is_lost(self.meta, broker)
    }

    /// Returns true if a majority of the replicas that have the group's data runs.
    fn has_majority(&self, group: &Assignment) -> bool {
        let members =
            || group.replicas.iter().chain(&group.leaving).filter(|r| !group.is_joining(r));
        2 * members().filter(|replica| self.runs(replica.broker)).count() > members().count()
    }

    /// A move that waits for a broker copies nothing, so it does not keep others from beginning.
    /// Nor does a group that only loses replicas, which may wait for a repair.
    fn is_moving(&self, group: &Assignment) -> bool {
        let is_stalled = |broker: u64| self.outages.affects(broker) || is_lost(self.meta, broker);
        let only_shrinks = group.joining_from > 0
            && !group.leaving.is_empty()
            && !group.replicas.iter().any(|r| group.is_joining(r));
        !group.is_settled()
            && !only_shrinks
            && self.has_majority(group)
            && !group.replicas.iter().any(|r| group.is_joining(r) && is_stalled(r.broker))
    }

    /// Returns true for the target of a move with an outage. But a silent one may be restarting.
    fn is_given_up(&self, group: &Assignment, replica: &ReplicaRecord) -> bool {
        let outage = self.outages.0.get(&BrokerId(replica.broker));
        group.is_joining(replica) && outage.is_some_and(|outage| *outage != Outage::Silent)
    }

    fn may_begin(&self, group: &Assignment) -> bool {
        self.moving < MOVES_MAX && group.is_settled() && self.has_majority(group)
    }

    /// A move gets another target if it waits for a broker that is lost or given up.
    fn may_redirect(&self, group: &Assignment) -> bool {
        !group.is_settled()
            && (self.moving < MOVES_MAX || self.is_moving(group))
            && (waits_for_the_lost(self.meta, group)
                || group.replicas.iter().any(|replica| self.is_given_up(group, replica)))
    }

    fn reassign(&mut self, id: u64, group: &Assignment, members: Vec<BrokerId>) {
        for broker in &mut self.brokers {
            broker.replicas += u32::from(members.contains(&broker.id));
            broker.replicas -= u32::from(group.replica_on(broker.id).is_some());
        }
        self.moving += usize::from(!self.is_moving(group));
        self.planned.insert(id, members);
    }

    /// Changes the groups that have too many or too few replicas, or some on brokers that leave.
    fn complete_groups(&mut self) {
        let meta = self.meta;
        let mut wanted: BTreeMap<u64, u32> =
            meta.topics.values().map(|topic| (topic.id, topic.spec.replicas)).collect();
        wanted.extend(meta.topics.get(COORDINATORS).map(|t| (t.id, meta.coordinator_replicas())));

        for (id, group) in stored_groups(meta) {
            if (self.may_begin(group) || self.may_redirect(group))
                && let Some(replicas) = wanted.get(&group.topic)
                && let Some(members) = self.completed(group, *replicas as usize)
            {
                self.reassign(id, group, members);
            }
        }
    }

    /// Returns `None` if nothing needs to change, or nothing can.
    fn completed(&self, group: &Assignment, replicas: usize) -> Option<Vec<BrokerId>> {
        let (mut members, mut departing) = (Vec::new(), Vec::new());
        for replica in &group.replicas {
            let broker = BrokerId(replica.broker);
            let is_active = self.meta.broker(broker).is_some_and(|b| b.phase() == Phase::Active);
            if is_active && !self.is_given_up(group, replica) {
                members.push(broker);
            } else {
                departing.push(broker);
            }
        }

        while members.len() > replicas {
            let spare = self.most_dispensable(members.iter().copied(), &members)?;
            members.retain(|member| *member != spare);
        }
        while members.len() < replicas
            && let Some(target) = self.target(group, &members)
        {
            members.push(target);
        }

        // If no other broker is free, a draining broker keeps its replica, and the drain waits.
        members.extend(departing);
        members.truncate(replicas);

        let is_same = members.len() == group.replicas.len()
            && members.iter().all(|member| group.replica_on(*member).is_some());
        (!is_same).then_some(members)
    }

    /// Chooses the broker for a further replica. A broker that the group is leaving would have to
    /// give up its present replica for the new one, so it replaces only a target that will not
    /// return: a lost one, or one that is given up and drained. An only replica cannot make way.
    fn target(&self, group: &Assignment, members: &[BrokerId]) -> Option<BrokerId> {
        let is_leaving = |b: &Candidate| group.leaving.iter().any(|r| r.broker == b.id.0);
        let best = |accepts_leaving: bool| {
            let is_allowed = |b: &Candidate| !b.is_avoided && (accepts_leaving || !is_leaving(b));
            next_broker(&self.brokers, members, is_allowed)
        };

        let is_withdrawn = |target: &ReplicaRecord| {
            self.is_given_up(group, target) && self.brokers.iter().all(|b| b.id.0 != target.broker)
        };
        let may_return = group.replicas.len() >= 3 && group.replicas.iter().any(is_withdrawn);
        best(false).or_else(|| best(may_return || waits_for_the_lost(self.meta, group)))
    }

    /// Of some members, chooses the one to remove: a silent one, then one of the fullest rack,
    /// then a follower, and of those the one with the most replicas.
    fn most_dispensable(
        &self,
        among: impl Iterator<Item = BrokerId>,
        members: &[BrokerId],
    ) -> Option<BrokerId> {
        among.max_by_key(|id| {
            let replicas = self.brokers.iter().find(|b| b.id == *id).map(|b| b.replicas);
            (!self.runs(id.0), in_rack_of(self.meta, *id, members), *id != members[0], replicas)
        })
    }

    fn spread_over_racks(&mut self) {
        let mut racks = self.brokers.iter().map(|b| &b.rack).filter(|rack| !rack.is_empty());
        let first = racks.next();
        if racks.all(|rack| Some(rack) == first) {
            return;
        }

        for (id, group) in stored_groups(self.meta) {
            if self.may_begin(group)
                && !self.planned.contains_key(&id)
                && let Some(members) = self.spread(&brokers_of(group))
            {
                self.reassign(id, group, members);
            }
        }
    }

    /// Moves a replica to a rack that has at least two fewer. A broker without a rack takes no
    /// part, because it may be about to get one.
    fn spread(&self, members: &[BrokerId]) -> Option<Vec<BrokerId>> {
        let in_rack = |broker: BrokerId| in_rack_of(self.meta, broker, members);
        let is_crowded = |id: &BrokerId| in_rack(*id) > 1 && !rack_of(self.meta, *id).is_empty();
        let mut crowded = members.iter().copied().filter(is_crowded).peekable();
        crowded.peek()?;

        let is_allowed =
            |b: &Candidate| !b.is_avoided && !b.rack.is_empty() && b.replicas < REPLICAS_MAX;
        let to = next_broker(&self.brokers, members, is_allowed)?;
        let sources = crowded.filter(|from| in_rack(*from) > in_rack(to) + 1);
        Some(replaced(members, self.most_dispensable(sources, members)?, to))
    }

    /// Balances the numbers of replicas, and after that the numbers of preferred leaders.
    fn balance(&mut self) {
        if let Some((id, members)) = self.balance_replicas().or_else(|| self.balance_leaders()) {
            self.planned.insert(id, members);
        }
    }

    /// The groups whose brokers all run.
    fn whole_groups(&self) -> impl Iterator<Item = (u64, &Assignment)> {
        stored_groups(self.meta).filter(|(_, group)| {
            group.is_settled() && group.replicas.iter().all(|replica| self.runs(replica.broker))
        })
    }

    /// Moves one replica between two brokers that differ by more than one, beginning with the pair
    /// that differs most.
    fn balance_replicas(&self) -> Option<(u64, Vec<BrokerId>)> {
        let sources = self.brokers.iter().filter(|from| self.runs(from.id.0));
        let mut pairs: Vec<(&Candidate, &Candidate)> = sources
            .flat_map(|from| self.brokers.iter().map(move |to| (from, to)))
            .filter(|(from, to)| from.replicas > to.replicas + 1 && !to.is_avoided)
            .collect();
        pairs.sort_by_key(|(from, to)| {
            (Reverse(from.replicas - to.replicas), to.id, Reverse(from.id))
        });

        pairs.into_iter().find_map(|(from, to)| self.movable(from, to))
    }

    /// Finds a group whose replica can move without a worse spread over racks.
    fn movable(&self, from: &Candidate, to: &Candidate) -> Option<(u64, Vec<BrokerId>)> {
        let keeps_spread = |members: &[BrokerId]| {
            from.rack == to.rack
                || in_rack_of(self.meta, to.id, members) < in_rack_of(self.meta, from.id, members)
        };
        let (id, members) = self
            .whole_groups()
            .filter(|(_, g)| g.replica_on(from.id).is_some() && g.replica_on(to.id).is_none())
            .map(|(id, group)| (id, brokers_of(group)))
            .filter(|(_, members)| keeps_spread(members))
            // Followers are preferred: the move of a leader changes leadership.
            .min_by_key(|(id, members)| (members[0] == from.id, *id))?;
        Some((id, replaced(&members, from.id, to.id)))
    }

    /// Gives one group another preferred leader. No data moves.
    fn balance_leaders(&self) -> Option<(u64, Vec<BrokerId>)> {
        let fit = self.brokers.iter().filter(|broker| !broker.is_avoided);
        let leaders: BTreeMap<u64, u32> = fit.map(|broker| (broker.id.0, broker.leaders)).collect();
        let gain = |(id, group): (u64, &Assignment)| {
            let (first, rest) = group.replicas.split_first()?;
            let most = *leaders.get(&first.broker)?;
            let others = rest.iter().filter_map(|r| Some((*leaders.get(&r.broker)?, r.broker)));
            let (least, leader) = others.min()?;
            (most > least + 1).then(|| (Reverse(most - least), id, BrokerId(leader)))
        };
        let (_, id, leader) = self.whole_groups().filter_map(gain).min()?;

        let mut members = brokers_of(&self.meta.groups[&id]);
        members.sort_by_key(|member| *member != leader);
        Some((id, members))
    }
}
