//! Decides when to plan, and which planned moves begin. A change of the metadata costs in
//! proportion to its size; only the search for balance visits all partitions, at long intervals
//! and in slices.

use super::model::{ModelBuilder, PlannedMove};
use super::situation::{FILL_MAX, Room, Situation};
use super::slices::SlicedSearch;
use super::status::{BalanceState, MoveReason, MoveStatus, UnmetGoal};
use super::usage::Usage;
use crate::ids::BrokerId;
use crate::limits::CATCH_UP_BYTES_PER_SECOND;
use crate::machine::metadata::command::{Command, CommandKind, SetPhase};
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::moves::{self, Needs};
use crate::machine::metadata::outages::Outages;
use crate::machine::metadata::placement::{keeps_spread, rack_of};
use crate::machine::metadata::state::{Assignment, Broker, MetadataState, Phase};
use crate::machine::metadata::voters;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Time between two searches for each group, so that their share of the time is bounded.
const SEARCH_MS_PER_GROUP: u64 = 1;
/// Intervals of reports after which repairs and drains begin although a broker has sent none.
const REPORTS_AWAITED: u64 = 2;
/// Groups that one call checks after a change of the needs. Repairs wait for the last of them.
pub(super) const CHECKED_GROUPS_MAX: usize = 8_192;

/// What a controller remembers between its plans. A new controller begins without it.
#[derive(Default)]
pub(crate) struct Planner {
    pub(crate) usage: Usage,
    /// The inputs of the last call.
    meta: Arc<MetadataState>,
    outages: Outages,
    blocked: BTreeSet<u64>,
    needs: Needs,
    /// The stored groups that are not settled, or need a repair, a drain or other zones.
    pub(super) open: BTreeSet<u64>,
    /// The first group that has not been checked since the needs changed.
    unchecked_from: Option<u64>,
    /// The moves for those that could not begin.
    pub(super) waiting: Vec<MoveStatus>,
    /// The moves for balance that have not begun.
    pub(super) queue: Vec<PlannedMove>,
    pub(super) unmet: Vec<UnmetGoal>,
    search: Option<SlicedSearch>,
    /// Time of the last search; `None` if the brokers have changed since.
    searched_ms: Option<u64>,
    /// Time until which the same inputs need no new plan.
    quiet_until_ms: u64,
    /// The version of the metadata in which the last move had ended.
    moved_version: u64,
    /// Time since which the first report of some broker is missing.
    unreported_since_ms: Option<u64>,
    /// Number of the groups that all plans have visited.
    pub(super) visits: usize,
}

impl Planner {
    /// Returns the commands to propose now. All earlier ones must be applied or lost.
    pub(crate) fn commands(&mut self, situation: &Situation<'_>) -> Vec<Command> {
        let has_changed = self.follow(situation);
        let is_quiet = self.search.is_none() && situation.now.mono_ms < self.quiet_until_ms;
        if is_quiet && !has_changed {
            return Vec::new();
        }

        let change = voters::plan(situation.meta, situation.outages, situation.overdue);
        let mut commands = Vec::from_iter(change);
        // The free slots are known only once all groups that move are.
        if self.unchecked_from.is_some() {
            return commands;
        }

        let mut room = Room::new(situation, &self.usage, &self.open);
        room.awaits_reports = self.awaits_reports(situation);
        let repairs = moves::plan(situation, &self.usage, &self.needs, &self.open, &mut room);
        self.visits += self.open.len();
        self.waiting = repairs.waiting;
        commands.extend(repairs.commands);

        let state = situation.state(&self.usage);
        let may_balance = matches!(state, BalanceState::Active | BalanceState::CountsOnly);
        if may_balance && commands.is_empty() {
            self.advance_search(situation, &room);
            // A search would not know of moves that begin meanwhile.
            if self.search.is_none() {
                commands = self.begin_moves(situation, &mut room);
            }
        } else {
            self.search = None;
            self.queue.clear();
            self.unmet.clear();
        }
        commands.extend(removals(situation.meta));

        let is_idle = commands.is_empty() && !room.awaits_reports;
        let quiet_ms = if is_idle { situation.limits.report_ms / 5 } else { 0 };
        self.quiet_until_ms = situation.now.mono_ms + quiet_ms;
        commands
    }

    fn awaits_reports(&mut self, situation: &Situation<'_>) -> bool {
        let now_ms = situation.now.mono_ms;
        let lacks_reports = situation.uses_reports() && situation.lacks_reports(&self.usage);
        self.unreported_since_ms =
            lacks_reports.then(|| self.unreported_since_ms.unwrap_or(now_ms));

        let patience_ms = REPORTS_AWAITED * situation.limits.report_ms;
        self.unreported_since_ms.is_some_and(|since_ms| now_ms - since_ms < patience_ms)
    }

    /// Returns true if the next call continues the work of the last.
    pub(crate) fn is_busy(&self) -> bool {
        self.unchecked_from.is_some() || self.search.is_some()
    }

    /// Returns stored groups that include all unsettled ones, also of metadata after the last plan.
    pub(super) fn open_groups(&self, meta: &MetadataState) -> BTreeSet<u64> {
        let changed = meta.changed_groups(&self.meta).into_iter();
        let stored = changed.filter(|id| meta.assignment(*id).is_some_and(|g| g.is_stored()));
        let unchecked = self.unchecked_from.into_iter().flat_map(|id| meta.groups.range(id..));
        let moving = unchecked.filter(|(_, group)| group.is_stored() && !group.is_settled());
        let known = self.open.iter().chain(moving.map(|(id, _)| id));
        stored.map(|id| id.0).chain(known.copied()).collect()
    }

    /// Takes in what has changed since the last call. Returns true if that concerns the plan.
    fn follow(&mut self, situation: &Situation<'_>) -> bool {
        let meta = situation.meta;
        let before = std::mem::replace(&mut self.meta, meta.state().clone());
        let mut changed = Vec::new();
        if !before.groups.is_empty() {
            changed.extend(meta.changed_groups(&before).iter().map(|id| id.0));
        }
        changed.iter().for_each(|id| self.usage.add_arrivals(*id, &before, meta));

        let mut has_changed = self.blocked != *situation.blocked;
        self.blocked.clone_from(situation.blocked);
        self.usage.brokers.retain(|id, _| !meta.is_lost(id.0));

        let needs = Needs::new(situation);
        if needs != self.needs || self.outages != *situation.outages {
            has_changed = true;
            self.search = None;
            self.queue.clear();
            self.outages.clone_from(situation.outages);
        }
        if needs != self.needs || before.groups.is_empty() {
            self.needs = needs;
            self.searched_ms = None;
            self.unchecked_from = Some(0);
            changed.retain(|id| !meta.groups.contains_key(id));
        }
        if let Some(first) = self.unchecked_from {
            let mut unchecked = meta.groups.range(first..).map(|(id, _)| *id);
            changed.extend(unchecked.by_ref().take(CHECKED_GROUPS_MAX));
            self.unchecked_from = unchecked.next();
            has_changed = true;
        }

        self.visits += changed.len();
        for id in changed {
            let group = meta.groups.get(&id);
            if group.is_some_and(|group| self.needs.is_open(meta, group)) {
                self.open.insert(id);
                has_changed = true;
            } else if self.open.remove(&id) {
                self.moved_version = meta.version;
                has_changed = true;
            }

            match group {
                Some(group) => has_changed |= group.topic == 0,
                None => self.usage.forget_group(id),
            }
        }
        has_changed
    }

    /// A search waits for the moves before it, unless these take so long that the load may differ.
    fn is_search_due(&self, situation: &Situation<'_>, room: &Room) -> bool {
        let age_ms = self.searched_ms.map_or(u64::MAX, |at_ms| situation.now.mono_ms - at_ms);
        let pause_ms = SEARCH_MS_PER_GROUP * situation.meta.groups.len() as u64;
        let is_done = room.is_idle() && self.queue.is_empty();
        let is_outdated = age_ms >= situation.limits.window_ms && !room.is_repairing;
        age_ms >= pause_ms && (is_done || is_outdated)
    }

    fn advance_search(&mut self, situation: &Situation<'_>, room: &Room) {
        if self.search.is_none() && self.is_search_due(situation, room) {
            let builder = ModelBuilder::new(situation, &self.usage, room, self.moved_version);
            self.search = Some(SlicedSearch::Building(Box::new(builder)));
        }

        let Some(search) = &mut self.search else { return };
        if let Some((model, unmet)) = search.advance(situation, &self.usage, &mut self.visits) {
            self.search = None;
            self.searched_ms = Some(situation.now.mono_ms);
            self.unmet = unmet;
            self.queue = model.moves();
        }
    }

    /// Begins the queued moves whose receivers have free slots, and drops the outdated ones.
    fn begin_moves(&mut self, situation: &Situation<'_>, room: &mut Room) -> Vec<Command> {
        let mut commands = Vec::new();
        for planned in std::mem::take(&mut self.queue) {
            let PlannedMove { group: id, epoch, reason, .. } = planned;
            let current = situation.meta.groups.get(&id).filter(|group| group.epoch == epoch);
            let Some(group) = current else { continue };

            let weight = situation.weight(&self.usage, id);
            let is_trivial = weight.is_light(situation.limits) && reason > MoveReason::Bytes;
            let lacking = group.without_replica(&planned.members);
            let fills = |to: &BrokerId| room.disk(*to).fill_with(weight.bytes as f64) > FILL_MAX;
            if !is_trivial && lacking.iter().any(fills) {
                continue;
            }

            let stages = next_stages(situation.meta, group, &planned.members);
            let ready = stages.iter().find(|(receiver, _)| {
                group.is_settled()
                    && receiver.is_none_or(|to| room.has_spare_slot(to))
                    && room.begin(receiver.as_slice(), weight.bytes)
            });
            let Some((_, members)) = ready else {
                self.queue.extend((!stages.is_empty()).then_some(planned));
                continue;
            };
            if lacking.len() > 1 {
                // Without a rest, another controller can complete the move.
                commands.push(situation.reassign(id, members, reason, 0));
                self.queue.push(PlannedMove { epoch: epoch + 1, ..planned });
                continue;
            }

            let rate = situation.settings.bytes_per_second.unwrap_or(CATCH_UP_BYTES_PER_SECOND);
            let copy_ms = weight.bytes * lacking.len() as u64 / rate.div_ceil(1_000).max(1);
            let rest_ms = if is_trivial { 0 } else { copy_ms + situation.limits.rest_ms };
            commands.push(situation.reassign(id, members, reason, rest_ms));
        }
        commands
    }
}

/// The members that a group may have next on its way to `wanted`, each with the new one. Only one
/// replica moves at a time, so that other brokers remain free in case its receiver fails.
fn next_stages(
    meta: &MetadataState,
    group: &Assignment,
    wanted: &[BrokerId],
) -> Vec<(Option<BrokerId>, Vec<BrokerId>)> {
    let receivers = group.without_replica(wanted);
    if receivers.len() <= 1 {
        return vec![(receivers.first().copied(), wanted.to_vec())];
    }

    let present = Vec::from_iter(group.brokers());
    let stage = |to: BrokerId| {
        let givers = present.iter().copied().filter(|from| !wanted.contains(from));
        let from = givers
            .filter(|from| keeps_spread(&present, *from, to, |broker| rack_of(meta, broker)))
            .min_by_key(|from| (rack_of(meta, *from) != rack_of(meta, to), *from == present[0]))?;
        let mut members = moves::replaced(&present, from, to);
        members.sort_by_key(|member| *member != wanted[0]);
        Some((Some(to), members))
    };
    receivers.into_iter().filter_map(stage).collect()
}

/// Removes draining and lost brokers that have no replicas left.
fn removals(meta: &Metadata) -> Vec<Command> {
    let holds = |id: u64| {
        meta.groups_at(BrokerId(id)).next().is_some()
            || meta.groups.values().any(|a| a.leaving.iter().any(|r| r.broker == id))
    };
    let done = |b: &&Broker| matches!(b.phase(), Phase::Draining | Phase::Lost) && !holds(b.id);
    let remove =
        |id| CommandKind::SetPhase(SetPhase { broker: id, phase: 0, removed: true }).into();
    meta.brokers.values().filter(done).map(|b| remove(b.id)).collect()
}
