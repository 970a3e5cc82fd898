//! The moves that come before any balance: every group gets its replicas on active brokers, and
//! then these are spread over racks. No move worsens an earlier goal, so the moves end. Pure.

use super::command::Command;
use super::index::Metadata;
use super::names::COORDINATORS;
use super::outages::Outage;
use super::placement::{Candidate, REPLICAS_MAX, add_neighbours, in_rack_of, next_broker, rack_of};
use super::state::{Assignment, MetadataState, MoveReason, Phase, ReplicaRecord};
use crate::balance::situation::{FILL_MAX, Room, Situation};
use crate::balance::status::{MoveObstacle, MoveStatus};
use crate::balance::usage::Usage;
use crate::ids::{BrokerId, RaftGroupId, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// Number of moves without a free slot after which a plan chooses no further targets.
const QUEUED_MAX: usize = 256;

/// Everything about the brokers that decides whether a group needs such a move.
#[derive(Default, PartialEq)]
pub(crate) struct Needs {
    /// The active brokers, with the numbers of their racks if these are known.
    active: BTreeMap<BrokerId, Option<usize>>,
    racks: usize,
    /// The overdue brokers in whose racks another one runs.
    replaced: BTreeSet<BrokerId>,
    coordinator_replicas: u32,
}

impl Needs {
    pub(crate) fn new(situation: &Situation<'_>) -> Self {
        let meta = situation.meta;
        let mut racks = BTreeMap::new();
        let mut active = BTreeMap::new();
        for broker in meta.brokers.values().filter(|broker| broker.phase() == Phase::Active) {
            let next = racks.len();
            let rack =
                (!broker.rack.is_empty()).then(|| *racks.entry(&broker.rack).or_insert(next));
            active.insert(BrokerId(broker.id), rack);
        }

        let running = active.iter().filter(|(id, _)| !situation.outages.is_absent(id.0));
        let running_racks = BTreeSet::from_iter(running.map(|(_, rack)| rack));
        let has_peer = |id: &BrokerId| active.get(id).is_some_and(|r| running_racks.contains(r));
        let overdue = situation.overdue.iter().filter(|_| situation.uses_reports());
        Self {
            replaced: overdue.copied().filter(has_peer).collect(),
            active,
            racks: racks.len(),
            coordinator_replicas: meta.coordinator_replicas(meta.most_replicas()),
        }
    }

    /// Returns true for a stored group that moves, or needs to.
    pub(crate) fn is_open(&self, meta: &Metadata, group: &Assignment) -> bool {
        group.is_stored() && (!group.is_settled() || self.reason(meta, group).is_some())
    }

    fn wanted_replicas(&self, meta: &Metadata, group: &Assignment) -> usize {
        match meta.topic(TopicId(group.topic)) {
            Some(topic) if topic.name == COORDINATORS => self.coordinator_replicas as usize,
            Some(topic) => topic.spec.replicas as usize,
            None => group.replicas.len(),
        }
    }

    fn reason(&self, meta: &Metadata, group: &Assignment) -> Option<MoveReason> {
        if group.brokers().any(|id| !self.active.contains_key(&id)) {
            Some(if waits_for_the_lost(meta, group) {
                MoveReason::Repair
            } else {
                MoveReason::Drain
            })
        } else if group.replicas.len() != self.wanted_replicas(meta, group) {
            Some(MoveReason::Replicas)
        } else if group.brokers().any(|id| self.replaced.contains(&id)) {
            Some(MoveReason::Silence)
        } else {
            self.is_crowded(group).then_some(MoveReason::Zones)
        }
    }

    /// Returns true if one rack has at least two replicas more than another.
    fn is_crowded(&self, group: &Assignment) -> bool {
        let racks = Vec::from_iter(group.brokers().filter_map(|id| *self.active.get(&id)?));
        let count = |rack: usize| racks.iter().filter(|other| **other == rack).count();
        let most = racks.iter().map(|rack| count(*rack)).max().unwrap_or(0);
        most > 1 && (0..self.racks).any(|rack| count(rack) + 1 < most)
    }
}

/// The moves that begin now, and those that wait.
#[derive(Default)]
pub(crate) struct Repairs {
    pub(crate) commands: Vec<Command>,
    pub(crate) waiting: Vec<MoveStatus>,
}

/// Plans for the groups that are [open](Needs::is_open), those with the gravest reasons first.
pub(crate) fn plan(
    situation: &Situation<'_>,
    usage: &Usage,
    needs: &Needs,
    open: &BTreeSet<u64>,
    room: &mut Room,
) -> Repairs {
    let meta = situation.meta;
    let brokers = situation.outages.mark(meta.candidates());
    let mut planner = Planner { meta, situation, usage, needs, room, brokers, queued: 0, bytes: 0 };

    let with_reason = |id: &u64| {
        let group = meta.groups.get(id).filter(|g| g.is_settled() || planner.may_redirect(g))?;
        Some((needs.reason(meta, group).unwrap_or(group.move_reason()), *id, group))
    };
    let mut due = Vec::from_iter(open.iter().filter_map(with_reason));
    due.sort_by_key(|(reason, _, group)| (group.is_settled(), *reason));

    let mut repairs = Repairs::default();
    for &id in open {
        if let Some(members) = meta.groups.get(&id).and_then(|at| taken_back(situation, needs, at))
        {
            repairs.commands.push(situation.reassign(id, &members, MoveReason::Cancelled, 0));
            due.retain(|(_, other, _)| *other != id);
        }
    }

    for (reason, id, group) in due {
        match planner.begin(id, group) {
            Ok(members) => repairs.commands.push(situation.reassign(id, &members, reason, 0)),
            Err(obstacle) if group.is_settled() => {
                repairs.waiting.push(planner.describe(id, group, reason, obstacle));
            }
            Err(_) => {}
        }
    }
    repairs
}

/// Returns the former members of a group whose move is to be cancelled. The targets then delete their
/// partial copies. A source that a successor on its broker may have deleted cannot stay.
fn taken_back(
    situation: &Situation<'_>,
    needs: &Needs,
    group: &Assignment,
) -> Option<Vec<BrokerId>> {
    let may_stay = |source: &ReplicaRecord| {
        let mut all = group.replicas.iter().chain(&group.leaving);
        !situation.outages.affects(source.broker)
            && all.all(|other| other.broker != source.broker || other.id == source.id)
    };

    let former = match group.move_reason() {
        _ if !situation.uses_reports() => None,
        MoveReason::Drain => {
            before_drain(group).or_else(|| before_reduction(situation, needs, group))
        }
        MoveReason::Replicas => before_reduction(situation, needs, group),
        _ => None,
    }?;
    let are_active = former.iter().all(|broker| situation.is_active(*broker));
    let is_safe = group.sources().all(may_stay) && keeps_tombstones(situation.meta, group);
    (are_active && is_safe).then_some(former)
}

/// A leader of version 0.3.0 removes tombstones that the sources of such moves would need. Earlier
/// versions do not support the cancellation of any move.
fn keeps_tombstones(meta: &MetadataState, group: &Assignment) -> bool {
    let replicas = group.replicas.iter().chain(&group.leaving);
    replicas.filter_map(|at| meta.brokers.get(&at.broker)).all(|broker| broker.version != "0.3.0")
}

/// Once the drain is cancelled, all these brokers are active.
fn before_drain(group: &Assignment) -> Option<Vec<BrokerId>> {
    let targets = group.joining().count();
    (targets > 0 && targets == group.sources().count()).then(|| group.former_brokers())
}

/// A reduction ends if more replicas are wanted again, or if those that it keeps have no majority.
/// The next one keeps others.
fn before_reduction(
    situation: &Situation<'_>,
    needs: &Needs,
    group: &Assignment,
) -> Option<Vec<BrokerId>> {
    let kept = group.replicas.len();
    let is_reduction = !group.leaving.is_empty() && group.joining().next().is_none();
    let is_unwanted = needs.wanted_replicas(situation.meta, group) > kept;
    let is_stuck = lacks_majority(situation, &Vec::from_iter(group.brokers()));

    let sources = group.sources().map(|source| BrokerId(source.broker));
    (is_reduction && (is_unwanted || is_stuck)).then(|| group.brokers().chain(sources).collect())
}

fn lacks_majority(situation: &Situation<'_>, members: &[BrokerId]) -> bool {
    2 * members.iter().filter(|id| situation.runs(id.0)).count() <= members.len()
}

/// Returns true if a replica is assigned to a broker whose disk was lost.
pub(super) fn waits_for_the_lost(meta: &MetadataState, assignment: &Assignment) -> bool {
    assignment.replicas.iter().any(|r| meta.is_lost(r.broker))
}

pub(crate) fn replaced(members: &[BrokerId], from: BrokerId, to: BrokerId) -> Vec<BrokerId> {
    members.iter().map(|member| if *member == from { to } else { *member }).collect()
}

struct Planner<'a> {
    meta: &'a Metadata,
    situation: &'a Situation<'a>,
    usage: &'a Usage,
    needs: &'a Needs,
    room: &'a mut Room,
    /// Their numbers of replicas include the planned moves.
    brokers: Vec<Candidate>,
    /// Number of the moves that have found no free slot.
    queued: usize,
    /// Size of a new replica of the group that is being planned.
    bytes: u64,
}

impl Planner<'_> {
    /// Returns true for the target of a move with an outage. But a silent one may be restarting.
    fn is_given_up(&self, group: &Assignment, replica: &ReplicaRecord) -> bool {
        let outage = self.situation.outages.0.get(&BrokerId(replica.broker));
        group.is_joining(replica) && outage.is_some_and(|outage| *outage != Outage::Silent)
    }

    /// A move gets another target if it waits for a broker that is lost or given up. A
    /// cancellation may wait for its source, so a drain or a long silence ends it, too.
    fn may_redirect(&self, group: &Assignment) -> bool {
        let is_gone = |id| !self.situation.is_active(id) || self.needs.replaced.contains(&id);
        waits_for_the_lost(self.meta, group)
            || group.cancellation_id().is_some() && group.brokers().any(is_gone)
            || group.replicas.iter().any(|replica| self.is_given_up(group, replica))
    }

    /// Chooses the new members of a group, and counts the move.
    fn begin(&mut self, id: u64, group: &Assignment) -> Result<Vec<BrokerId>, MoveObstacle> {
        if group.is_settled() && !self.situation.has_majority(group) {
            return Err(MoveObstacle::NoMajority);
        }
        if self.queued >= QUEUED_MAX || self.room.awaits_reports {
            return Err(MoveObstacle::Queued);
        }

        let weight = self.situation.weight(self.usage, id);
        let bytes = if weight.is_light(self.situation.limits) { 0 } else { weight.bytes };
        self.room.rank(&mut self.brokers, bytes);
        self.bytes = self.usage.copy_bytes(id);
        let mut members = self.completed(group, self.needs.wanted_replicas(self.meta, group));
        if group.is_settled() {
            members = members.or_else(|| self.without_overdue(group, bytes));
            members = members.or_else(|| self.spread(&Vec::from_iter(group.brokers())));
        } else if group.cancellation_id().is_some() && self.situation.has_majority(group) {
            members = members.or_else(|| self.without_overdue(group, bytes));
        }
        let members = members.ok_or(MoveObstacle::NoTarget)?;
        let is_reduction = group.is_settled() && members.len() < group.replicas.len();
        if is_reduction && lacks_majority(self.situation, &members) {
            return Err(MoveObstacle::NoMajority);
        }

        if !self.room.begin(&group.without_replica(&members), self.bytes) {
            self.queued += 1;
            return Err(MoveObstacle::Queued);
        }
        for broker in &mut self.brokers {
            broker.replicas += u32::from(members.contains(&broker.id));
            broker.replicas -= u32::from(group.replica_on(broker.id).is_some());
        }
        add_neighbours(&mut self.brokers, &members);
        Ok(members)
    }

    fn describe(
        &self,
        id: u64,
        group: &Assignment,
        reason: MoveReason,
        obstacle: MoveObstacle,
    ) -> MoveStatus {
        let Needs { active, replaced, .. } = self.needs;
        let (staying, from): (Vec<_>, Vec<_>) =
            group.brokers().partition(|id| active.contains_key(id) && !replaced.contains(id));
        let lacking = self.needs.wanted_replicas(self.meta, group).saturating_sub(staying.len());
        let copies = if reason == MoveReason::Zones { 1 } else { lacking as u64 };
        let bytes = copies * self.usage.bytes(id);
        MoveStatus {
            group: RaftGroupId(id),
            leader: staying.first().or(from.first()).copied().unwrap_or_default(),
            from,
            to: Vec::new(),
            reason,
            total_bytes: bytes,
            remaining_bytes: bytes,
            obstacle: Some(obstacle),
        }
    }

    /// Returns `None` if nothing needs to change, or nothing can.
    fn completed(&self, group: &Assignment, replicas: usize) -> Option<Vec<BrokerId>> {
        let (mut members, mut departing) = (Vec::new(), Vec::new());
        for replica in &group.replicas {
            let broker = BrokerId(replica.broker);
            if self.situation.is_active(broker) && !self.is_given_up(group, replica) {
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
        let best = |accepts_leaving: bool| {
            let is_allowed =
                |b: &Candidate| !b.is_avoided && (accepts_leaving || !group.is_leaving(b.id));
            let fitting = next_broker(&self.brokers, members, |b| is_allowed(b) && self.fits(b))?;

            // For lack of space, only a repair gives up the spread over racks.
            let safest = next_broker(&self.brokers, members, is_allowed)?;
            let in_rack = |broker| in_rack_of(self.meta, broker, members);
            let is_safe = in_rack(fitting) <= in_rack(safest);
            (is_safe || waits_for_the_lost(self.meta, group)).then_some(fitting)
        };

        let is_withdrawn = |target: &ReplicaRecord| {
            self.is_given_up(group, target) && self.brokers.iter().all(|b| b.id.0 != target.broker)
        };
        let may_return = group.replicas.len() >= 3 && group.replicas.iter().any(is_withdrawn);
        best(false).or_else(|| best(may_return || waits_for_the_lost(self.meta, group)))
    }

    fn fits(&self, broker: &Candidate) -> bool {
        self.room.disk(broker.id).has_room_for(self.bytes)
    }

    /// Of some members, chooses the one to remove: a silent one, then one with a full disk or a
    /// damaged store, then one of the fullest rack, then a follower, and of those the one with the
    /// most replicas.
    fn most_dispensable(
        &self,
        among: impl Iterator<Item = BrokerId>,
        members: &[BrokerId],
    ) -> Option<BrokerId> {
        among.max_by_key(|id| {
            let replicas = self.brokers.iter().find(|b| b.id == *id).map(|b| b.replicas);
            let is_silent = !self.situation.runs(id.0);
            let is_troubled = self.situation.outages.affects(id.0);
            (
                is_silent,
                is_troubled,
                in_rack_of(self.meta, *id, members),
                *id != members[0],
                replicas,
            )
        })
    }

    /// Replaces an overdue broker within its rack. That must not fill the disk of one that runs.
    fn without_overdue(&self, group: &Assignment, bytes: u64) -> Option<Vec<BrokerId>> {
        if self.situation.lacks_reports(self.usage) {
            return None;
        }

        let members = &Vec::from_iter(group.brokers());
        members.iter().filter(|id| self.needs.replaced.contains(id)).find_map(|from| {
            let rack = rack_of(self.meta, *from);
            let fits = |id| bytes == 0 || self.room.disk(id).fill_with(bytes as f64) <= FILL_MAX;
            let is_allowed = |b: &Candidate| {
                b.rack == rack && !b.is_avoided && !group.is_leaving(b.id) && fits(b.id)
            };
            Some(replaced(members, *from, next_broker(&self.brokers, members, is_allowed)?))
        })
    }

    /// Moves a replica to a rack that has at least two fewer. A broker without a rack takes no
    /// part, because it may be about to get one.
    fn spread(&self, members: &[BrokerId]) -> Option<Vec<BrokerId>> {
        let in_rack = |broker: BrokerId| in_rack_of(self.meta, broker, members);
        let is_crowded = |id: &BrokerId| in_rack(*id) > 1 && !rack_of(self.meta, *id).is_empty();
        let mut crowded = members.iter().copied().filter(is_crowded).peekable();
        crowded.peek()?;

        let is_allowed = |b: &Candidate| {
            !b.is_avoided && !b.rack.is_empty() && b.replicas < REPLICAS_MAX && self.fits(b)
        };
        let to = next_broker(&self.brokers, members, is_allowed)?;
        let sources = crowded.filter(|from| in_rack(*from) > in_rack(to) + 1);
        Some(replaced(members, self.most_dispensable(sources, members)?, to))
    }
}
