//! One group of Kafka's classic protocol, as the leader of its coordinator knows it. The members
//! choose their assignment, so eager and cooperative assignors need nothing different here.
//!
//! | phase | ends when | next |
//! |---|---|---|
//! | `Empty` | a member joins | `PreparingRebalance` |
//! | `PreparingRebalance` | all have joined, or time is up | `CompletingRebalance` or `Empty` |
//! | `CompletingRebalance` | the group's leader brings the assignment | `Stable` |
//! | these two and `Stable` | a member joins, changes or leaves | `PreparingRebalance` |
//!
//! The start of a generation and its assignment are replicated. Deadlines, waiting requests and ids
//! that wait for their join are not: the next coordinator gives every member a full session.

use super::eviction::{Eviction, EvictionCause};
use super::records::{GROUP_BYTES, GroupPhase, GroupType, MEMBER_BYTES, MemberRecord, Membership};
use super::requests::*;
use crate::ids::Ticket;
use crate::limits::GroupLimits;
use bytes::Bytes;
use std::collections::BTreeMap;

/// Limit of the name of a protocol or of its type, bytes.
const NAME_BYTES_MAX: usize = 255;
/// Limit of a session timeout, ms. It is Kafka's default.
const SESSION_MS_MAX: u32 = 30 * 60_000;
/// Time after which a new member stops waiting for its first generation, ms. Its client may have
/// given up and joined again under another id (KAFKA-7610).
const FIRST_JOIN_MS_MAX: u64 = 5 * 60_000;

/// Inputs and outputs of one step of a group.
pub(super) struct Step<'a> {
    /// Full name of the group.
    pub(super) name: &'a str,
    /// Monotonic time, ms.
    pub(super) now_ms: u64,
    pub(super) limits: GroupLimits,
    /// Bytes by which the group may grow.
    pub(super) growth_max: usize,
    pub(super) answers: &'a mut Vec<(Ticket, GroupOutcome)>,
    pub(super) evictions: &'a mut Vec<Eviction>,
    /// Whether the membership must be replicated before the answers are sent.
    pub(super) is_changed: bool,
}

impl Step<'_> {
    fn answer(&mut self, ticket: Option<Ticket>, outcome: GroupOutcome) {
        self.answers.extend(ticket.map(|ticket| (ticket, outcome)));
    }

    fn report_eviction(&mut self, seat: &Seat) {
        let cause = if self.now_ms < seat.deadline_ms() {
            EvictionCause::RebalanceTimeout { ms: seat.member.rebalance_ms }
        } else if seat.is_new {
            EvictionCause::FirstJoinTimeout
        } else {
            EvictionCause::SessionTimeout { ms: seat.member.session_ms }
        };
        self.evictions.push(Eviction::new(self.name, &seat.member, cause));
    }
}

/// A member with its session.
struct Seat {
    member: MemberRecord,
    /// End of the session, monotonic ms.
    expires_ms: u64,
    /// Its join or its request for the assignment, depending on the phase.
    waiting: Option<Ticket>,
    /// Whether it has not been in a generation yet.
    is_new: bool,
}

impl Seat {
    fn new(member: MemberRecord, now_ms: u64) -> Self {
        let expires_ms = now_ms + u64::from(member.session_ms);
        Self { member, expires_ms, waiting: None, is_new: false }
    }

    fn extend(&mut self, now_ms: u64) {
        if !self.is_new {
            self.expires_ms = now_ms + u64::from(self.member.session_ms);
        }
    }

    /// A member that waits for an answer cannot send heartbeats.
    fn deadline_ms(&self) -> u64 {
        if self.waiting.is_none() || self.is_new { self.expires_ms } else { u64::MAX }
    }
}

/// A group with members, or with ids that wait for their join.
pub(super) struct Classic {
    /// The generation, without its members.
    head: Membership,
    seats: BTreeMap<String, Seat>,
    /// Ids that wait for their join, with their deadlines.
    pending: BTreeMap<String, u64>,
    /// End of the phase of a rebalance, monotonic ms.
    phase_ends_ms: u64,
    /// The first rebalance waits until then for further members; 0 if it does not.
    gathers_until_ms: u64,
}

/// State.
impl Classic {
    /// Continues with a replicated generation, or with any group without members.
    pub(super) fn restore(stored: &Membership, now_ms: u64) -> Self {
        let mut head = Membership { group_type: GroupType::Classic.into(), ..stored.clone() };
        let members = std::mem::take(&mut head.members).into_iter();
        let seats = members.map(|m| (m.id.clone(), Seat::new(m, now_ms))).collect();
        let pending = BTreeMap::new();
        let mut group = Self { head, seats, pending, phase_ends_ms: 0, gathers_until_ms: 0 };
        group.enter(stored.phase(), now_ms);
        group
    }

    pub(super) fn head(&self) -> &Membership {
        &self.head
    }

    pub(super) fn members(&self) -> impl ExactSizeIterator<Item = &MemberRecord> {
        self.seats.values().map(|seat| &seat.member)
    }

    pub(super) fn membership(&self) -> Membership {
        Membership { members: self.members().cloned().collect(), ..self.head.clone() }
    }

    pub(super) fn has_members(&self) -> bool {
        !self.seats.is_empty()
    }

    /// Returns true if the replicated state has everything about the group.
    pub(super) fn is_idle(&self) -> bool {
        self.seats.is_empty() && self.pending.is_empty()
    }

    pub(super) fn waiting(&self) -> impl Iterator<Item = Ticket> {
        self.seats.values().filter_map(|seat| seat.waiting)
    }

    /// Estimated size in memory, which is at least that of the encoded membership.
    pub(super) fn bytes(&self) -> usize {
        let pending = self.pending.keys().map(|id| id.len() + MEMBER_BYTES);
        2 * GROUP_BYTES + self.members().map(MemberRecord::bytes).chain(pending).sum::<usize>()
    }

    /// Time before which [`Self::expire`] has nothing to do. Heartbeats only postpone it.
    pub(super) fn deadline_ms(&self) -> u64 {
        let sessions = self.seats.values().map(Seat::deadline_ms);
        let gathers = Some(self.gathers_until_ms).filter(|ms| *ms > 0);
        sessions
            .chain(self.pending.values().copied())
            .chain(gathers)
            .fold(self.phase_ends_ms, u64::min)
    }

    pub(super) fn member(&self, id: &str) -> Option<&MemberRecord> {
        self.seats.get(id).map(|seat| &seat.member)
    }

    pub(super) fn holder_of(&self, instance_id: &str) -> Option<&MemberRecord> {
        self.members().find(|member| member.instance_id.as_deref() == Some(instance_id))
    }

    fn check_member(&self, id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
        let known = self.seats.get(id).map(|seat| seat.member.instance_id.as_deref());
        if known.is_some_and(|known| instance_id.is_none() || known == instance_id) {
            return Ok(());
        }
        let is_replaced = instance_id.is_some_and(|instance| self.holder_of(instance).is_some());
        Err(if is_replaced { GroupError::FencedInstance } else { GroupError::UnknownMember })
    }

    /// Checks that the caller is a member of the current generation, and extends its session.
    pub(super) fn admit(&mut self, caller: &Caller, now_ms: u64) -> Result<GroupPhase, GroupError> {
        self.check_member(&caller.member_id, caller.instance_id.as_deref())?;
        if caller.generation != self.head.generation {
            return Err(GroupError::IllegalGeneration);
        }
        self.seat(&caller.member_id).extend(now_ms);
        Ok(self.head.phase())
    }

    fn seat(&mut self, id: &str) -> &mut Seat {
        self.seats.get_mut(id).expect("the member was checked")
    }
}

/// Joins.
impl Classic {
    /// Handles a join. `new_id` is for a member that has no id. Success is answered through `step`.
    pub(super) fn join(
        &mut self,
        ticket: Ticket,
        mut join: Join,
        new_id: String,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let MemberRecord { id, instance_id, session_ms, rebalance_ms, .. } = &mut join.member;
        if !(step.limits.session_ms_min..=SESSION_MS_MAX).contains(session_ms) {
            return Err(GroupError::InvalidSessionTimeout);
        }
        if *rebalance_ms == 0 {
            *rebalance_ms = *session_ms;
        }
        let has_id = !id.is_empty();
        let previous = if !has_id {
            *id = new_id;
            instance_id.as_deref().and_then(|of| self.holder_of(of)).map(|old| old.id.clone())
        } else if instance_id.is_none() && self.pending.contains_key(id) {
            None
        } else {
            self.check_member(id, instance_id.as_deref())?;
            instance_id.clone_from(&self.seat(id).member.instance_id);
            Some(id.clone())
        };
        self.check_join(&join, previous.as_deref(), step.growth_max)?;
        if !has_id && join.asks_for_id && join.member.instance_id.is_none() {
            if self.pending.len() >= MEMBERS_MAX {
                return Err(GroupError::TooManyMembers);
            }
            let MemberRecord { id, session_ms, .. } = join.member;
            self.pending.insert(id.clone(), step.now_ms + u64::from(session_ms));
            return Err(GroupError::MemberIdRequired(id));
        }
        match previous {
            Some(previous) => self.rejoin(ticket, join, &previous, step),
            None => self.add(ticket, join, step),
        }
        self.complete_joins(step);
        Ok(())
    }

    /// Checks that a member fits to the others. It replaces the member `previous`.
    fn check_join(
        &self,
        join: &Join,
        previous: Option<&str>,
        growth_max: usize,
    ) -> Result<(), GroupError> {
        let others = || self.members().filter(|other| Some(other.id.as_str()) != previous);
        let names = || join.member.protocols.iter().map(|protocol| &protocol.name);
        let is_name = |name: &String| (1..=NAME_BYTES_MAX).contains(&name.len());
        let fits = names().len() <= PROTOCOLS_MAX
            && names().chain([&join.protocol_type]).all(is_name)
            && (!self.has_members() || self.head.protocol_type == join.protocol_type)
            && names().any(|name| others().all(|other| other.metadata(name).is_some()));
        if !fits {
            return Err(GroupError::InconsistentProtocol);
        }
        let size = |member: &MemberRecord| member.bytes() - member.assignment.len();
        let bytes = size(&join.member);
        let had = previous.map_or(0, |id| size(&self.seats[id].member));
        let has_space = others().count() < MEMBERS_MAX
            && others().map(size).sum::<usize>() + bytes <= MEMBERSHIP_BYTES_MAX
            && bytes.saturating_sub(had) <= growth_max;
        if has_space { Ok(()) } else { Err(GroupError::TooManyMembers) }
    }

    fn add(&mut self, ticket: Ticket, join: Join, step: &mut Step<'_>) {
        let Join { member, protocol_type, .. } = join;
        if !self.has_members() || self.gathers_until_ms > 0 {
            self.gathers_until_ms = step.now_ms + step.limits.rebalance_delay_ms;
        }
        self.head.protocol_type = protocol_type;
        self.pending.remove(&member.id);
        let id = member.id.clone();
        let expires_ms = step.now_ms + FIRST_JOIN_MS_MAX;
        self.seats.insert(id.clone(), Seat { member, expires_ms, waiting: None, is_new: true });
        self.rebalance(step);
        self.seat(&id).waiting = Some(ticket);
    }

    /// Handles the join of a member, or of a static one that has restarted and gets a new id.
    fn rejoin(&mut self, ticket: Ticket, join: Join, previous: &str, step: &mut Step<'_>) {
        let mut seat = self.seats.remove(previous).expect("the member was checked");
        let id = join.member.id.clone();
        let is_restart = id != previous;
        let is_leader = self.head.leader == previous;
        let is_same = seat.member.protocols == join.member.protocols;
        let error = if is_restart { GroupError::FencedInstance } else { GroupError::Rebalancing };
        step.answer(seat.waiting.take(), Err(error));
        seat.member = MemberRecord { assignment: seat.member.assignment.clone(), ..join.member };
        seat.extend(step.now_ms);
        self.seats.insert(id.clone(), seat);
        if is_leader {
            self.head.leader.clone_from(&id);
        }
        let keeps_generation = match self.head.phase() {
            GroupPhase::Stable if is_restart => self.vote() == self.head.protocol,
            // The leader joins again when the partitions of the topics have changed.
            GroupPhase::Stable => is_same && !is_leader,
            // The assignment that is being computed has the previous id (KAFKA-9801).
            GroupPhase::CompletingRebalance => is_same && !is_restart,
            GroupPhase::Empty | GroupPhase::PreparingRebalance | GroupPhase::Reconciling => false,
        };
        if !keeps_generation {
            self.rebalance(step);
            self.seat(&id).waiting = Some(ticket);
            return;
        }
        step.is_changed |= is_restart;
        let mut joined = self.joined(&id);
        if is_restart && is_leader && join.may_skip_assignment {
            joined.skips_assignment = true;
        } else if is_restart && is_leader {
            // As a follower, an older client computes no assignment that would be ignored.
            joined.membership = Membership { leader: previous.to_owned(), ..self.head.clone() };
        }
        step.answer(Some(ticket), Ok(GroupAnswer::Joined(joined)));
    }

    fn joined(&self, id: &str) -> Joined {
        let membership = if self.head.leader == id { self.membership() } else { self.head.clone() };
        Joined { member_id: id.to_owned(), membership, skips_assignment: false }
    }

    /// Returns the protocol that most members prefer among those that all support.
    fn vote(&self) -> String {
        let first = self.members().take(1).flat_map(|member| &member.protocols);
        let common = first.filter(|p| self.members().all(|m| m.metadata(&p.name).is_some()));
        let mut votes: Vec<(&str, usize)> = common.map(|p| (p.name.as_str(), 0)).collect();
        for member in self.members() {
            let mut names = member.protocols.iter().map(|p| p.name.as_str());
            if let Some(at) = names.find_map(|name| votes.iter().position(|v| v.0 == name)) {
                votes[at].1 += 1;
            }
        }
        let winner = votes.into_iter().rev().max_by_key(|(_, count)| *count);
        winner.map_or_else(String::new, |(name, _)| name.to_owned())
    }
}

/// Rebalances.
impl Classic {
    fn enter(&mut self, phase: GroupPhase, now_ms: u64) {
        self.head.set_phase(phase);
        let longest = self.members().map(|member| member.rebalance_ms).max().unwrap_or(0);
        let is_settled = matches!(phase, GroupPhase::Empty | GroupPhase::Stable);
        self.phase_ends_ms = if is_settled { u64::MAX } else { now_ms + u64::from(longest) };
    }

    /// Answers all waiting members. Their sessions begin again.
    fn release(
        &mut self,
        step: &mut Step<'_>,
        outcome: impl Fn(&Self, &MemberRecord) -> GroupOutcome,
    ) {
        for seat in self.seats.values().filter(|seat| seat.waiting.is_some()) {
            step.answer(seat.waiting, outcome(self, &seat.member));
        }
        for seat in self.seats.values_mut() {
            if seat.waiting.take().is_some() {
                seat.is_new = false;
                seat.extend(step.now_ms);
            }
        }
    }

    fn rebalance(&mut self, step: &mut Step<'_>) {
        if self.head.phase() != GroupPhase::PreparingRebalance {
            self.release(step, |_, _| Err(GroupError::Rebalancing));
            self.enter(GroupPhase::PreparingRebalance, step.now_ms);
        }
    }

    /// Begins the next generation if all members have joined, or if their time is up.
    fn complete_joins(&mut self, step: &mut Step<'_>) {
        if self.head.phase() != GroupPhase::PreparingRebalance {
            return;
        }
        let is_overdue = step.now_ms >= self.phase_ends_ms;
        if is_overdue || step.now_ms >= self.gathers_until_ms || !self.has_members() {
            self.gathers_until_ms = 0;
        }
        if is_overdue {
            // A static member remains until its session ends.
            self.seats.retain(|_, seat| {
                let remains = seat.waiting.is_some() || seat.member.instance_id.is_some();
                if !remains {
                    step.report_eviction(seat);
                }
                remains
            });
        } else if self.gathers_until_ms > 0 || self.waiting().count() < self.seats.len() {
            return;
        }
        let joined = self.seats.iter().filter(|(_, seat)| seat.waiting.is_some());
        let leader = joined.map(|(id, _)| id).min_by_key(|id| **id != self.head.leader).cloned();
        if leader.is_none() && self.has_members() {
            return self.enter(GroupPhase::PreparingRebalance, step.now_ms);
        }
        let phase =
            if leader.is_some() { GroupPhase::CompletingRebalance } else { GroupPhase::Empty };
        self.head.generation = self.head.generation.saturating_add(1);
        self.head.leader = leader.unwrap_or_default();
        self.head.protocol = self.vote();
        self.seats.values_mut().for_each(|seat| seat.member.assignment = Bytes::new());
        self.enter(phase, step.now_ms);
        step.is_changed = true;
        self.release(step, |group, member| Ok(GroupAnswer::Joined(group.joined(&member.id))));
    }

    /// Handles a request for an assignment. Success is answered through `step`.
    pub(super) fn sync(
        &mut self,
        ticket: Ticket,
        request: SyncAssignment,
        step: &mut Step<'_>,
    ) -> Result<(), GroupError> {
        let SyncAssignment { caller, protocol_type, protocol, assignments } = request;
        let phase = self.admit(&caller, step.now_ms)?;
        if protocol_type.is_some_and(|stated| stated != self.head.protocol_type)
            || protocol.is_some_and(|stated| stated != self.head.protocol)
        {
            return Err(GroupError::InconsistentProtocol);
        }
        if phase == GroupPhase::PreparingRebalance {
            return Err(GroupError::Rebalancing);
        }
        if phase == GroupPhase::CompletingRebalance && caller.member_id == self.head.leader {
            let bytes: usize = assignments.iter().map(|(_, assignment)| assignment.len()).sum();
            // Small assignments always fit, so that a full coordinator breaks no running group.
            if bytes > MEMBERSHIP_BYTES_MAX.min(step.growth_max + self.seats.len() * MEMBER_BYTES) {
                return Err(GroupError::TooManyMembers);
            }
            for (id, assignment) in assignments {
                self.seats.entry(id).and_modify(|seat| seat.member.assignment = assignment);
            }
            self.enter(GroupPhase::Stable, step.now_ms);
            step.is_changed = true;
        }
        let repeated = self.seat(&caller.member_id).waiting.replace(ticket);
        step.answer(repeated, Err(GroupError::Rebalancing));
        if self.head.phase() == GroupPhase::Stable {
            self.release(step, |group, member| {
                let Membership { protocol_type, protocol, .. } = group.head.clone();
                let assignment = member.assignment.clone();
                Ok(GroupAnswer::Assigned(Assigned { protocol_type, protocol, assignment }))
            });
        }
        Ok(())
    }

    /// Removes members. An administrator names a static member by its instance id alone.
    pub(super) fn leave(&mut self, callers: &[Caller], step: &mut Step<'_>) -> GroupAnswer {
        let leave = |caller: &Caller| {
            let instance_id = caller.instance_id.as_deref();
            let named = instance_id.filter(|_| caller.member_id.is_empty());
            let id = named.and_then(|of| self.holder_of(of)).map_or(&caller.member_id, |m| &m.id);
            let id = id.clone();
            if self.pending.remove(&id).is_none() {
                self.check_member(&id, instance_id)?;
                self.remove(&id, step);
            }
            Ok(())
        };
        let results = callers.iter().map(leave).collect();
        self.complete_joins(step);
        GroupAnswer::Each(results)
    }

    fn remove(&mut self, id: &str, step: &mut Step<'_>) {
        let waiting = self.seats.remove(id).and_then(|seat| seat.waiting);
        step.answer(waiting, Err(GroupError::UnknownMember));
        self.rebalance(step);
    }

    /// Removes what is overdue: ids without a join, members without a heartbeat, and members that
    /// have not asked for their assignment while the group's leader has brought none.
    pub(super) fn expire(&mut self, step: &mut Step<'_>) {
        let now_ms = step.now_ms;
        self.pending.retain(|_, deadline_ms| now_ms < *deadline_ms);
        let is_stuck =
            self.head.phase() == GroupPhase::CompletingRebalance && now_ms >= self.phase_ends_ms;
        let is_overdue = |s: &&Seat| now_ms >= s.deadline_ms() || is_stuck && s.waiting.is_none();
        let overdue = self.seats.values().filter(is_overdue).map(|seat| seat.member.id.clone());
        for id in overdue.collect::<Vec<_>>() {
            step.report_eviction(&self.seats[&id]);
            self.remove(&id, step);
        }
        self.complete_joins(step);
    }
}
