//! Compaction in a node: the decisions of its leaders, the reports of its followers, and the writes
//! of passes. One pass runs at a time. See [`crate::compaction`].

use crate::compaction::{PassPlan, Situation, Step, decide};
use crate::effects::{CleanedReplica, PeerMessage};
use crate::entry::{Control, disk_bytes};
use crate::ids::{BrokerId, RaftGroupId, Ticket, TopicId};
use crate::node::Node;
use crate::node::cleaner::FinishedPass;
use crate::node::maintenance::needed_from;
use crate::repair::worklist::Worklist;
use crate::replica::Replica;
use crate::storage::WriteOp;
use std::collections::BTreeMap;

/// Decisions about compaction for which a replica waits after a failed read.
const FAILED_PAUSE_DECISIONS: u64 = 60;
/// The same after a step for which the disk had no space. Garbage is freed meanwhile.
const FULL_PAUSE_DECISIONS: u64 = 5;

/// Passes.
impl Node {
    /// Returns the next pass that is due, if the writes of the last one are synced.
    pub fn plan_pass(&mut self) -> Option<PassPlan> {
        self.record_finished_pass();
        if self.awaits_rewrites() || !self.disk.may_rewrite(1) || !self.takes_part() {
            return None;
        }

        // A pass must read the repaired entries, and not what they replace.
        let Self { repairs, rounds, cleaner, .. } = self;
        let is_unsynced = |list: &Worklist| !rounds.is_synced(list.last_round);
        cleaner.interrupted.retain(|id| repairs.worklists.get(id).is_some_and(is_unsynced));

        if let Some(plan) = self.plan_emptying() {
            return Some(plan);
        }

        let groups = &self.cleaner.groups;
        let last = self.cleaner.last_group;
        let in_turn = groups.range(RaftGroupId(last.0 + 1)..).chain(groups.range(..=last));
        let mut ready = in_turn.filter(|(_, compacted)| compacted.paused_until <= self.ticks);
        let plan = ready.find_map(|(id, compacted)| {
            let elsewhere = compacted.reports.values().max().filter(|_| self.disk.is_low());
            let elsewhere = elsewhere.copied().unwrap_or(0);
            let recovery = self.meta.recovery.filter(|_| self.meta.is_recovered(*id));
            self.groups.get_mut(id)?.plan_pass(elsewhere, recovery.map(|at| at.term), &mut self.ops)
        })?;
        self.cleaner.last_group = plan.group;
        Some(plan)
    }

    /// Returns true while writes of a pass are not synced. Its next step should wait, so that
    /// publishers do not wait behind many of them.
    pub fn awaits_rewrites(&self) -> bool {
        !self.rounds.is_synced(self.cleaner.round)
    }

    /// Returns true if the disk has space for the entries of a step, of this size.
    pub fn has_space_to_rewrite(&self, bytes: u64) -> bool {
        self.disk.may_rewrite(bytes)
    }

    /// Writes the result of a step. Returns the first index of the log if the pass continues.
    pub fn rewrite(&mut self, step: Step) -> Option<u64> {
        let Step { group: id, replica, first_index, entries, cleaned, empties_before, .. } = step;
        if self.cleaner.interrupted.contains(&id) {
            return None;
        }
        let compacted = match empties_before {
            Some(_) => self.cleaner.emptying.get_mut(&id)?,
            None => self.cleaner.groups.get_mut(&id)?,
        };
        let start = self.groups.get(&id).filter(|g| g.replica() == replica)?.first_index();
        let mut entries = match entries {
            Ok(entries) => entries,
            Err(_) if first_index < start => return Some(start),
            Err(error) => {
                let pause = FAILED_PAUSE_DECISIONS * self.limits.compaction_ticks;
                compacted.paused_until = self.ticks + pause;
                self.found_damage(id, error);
                return None;
            }
        };
        // Retention, or a checkpoint of the leader, may have removed entries since they were read.
        entries.retain(|entry| entry.index >= start);
        // The old entries are freed only later. A disk that is low may need the pass to recover.
        let is_admitted = self.disk.admit_rewrite(disk_bytes(&entries));
        if !is_admitted {
            compacted.paused_until =
                self.ticks + FULL_PAUSE_DECISIONS * self.limits.compaction_ticks;
        }
        self.react_to_disk();
        if !is_admitted {
            return None;
        }
        // A repair of one of these entries would look for its earlier content.
        let attempt = self.repairs.attempts.get(&id);
        if attempt.is_some_and(|attempt| entries.iter().any(|entry| entry.index == attempt.index)) {
            self.repairs.attempts.remove(&id);
        }
        // The last step syncs in any case: entries that it has read may not be synced yet.
        if !entries.is_empty() || cleaned.is_some() {
            self.ops.push(WriteOp::Rewrite { group: id, entries });
            self.cleaner.round = self.rounds.next_id();
            self.cleaner.rewritten_group = id;
        }
        let Some(cleaned) = cleaned else { return Some(start) };
        self.cleaner.finished = Some(FinishedPass { group: id, replica, cleaned, empties_before });
        None
    }

    fn record_finished_pass(&mut self) {
        if !self.awaits_rewrites()
            && let Some(FinishedPass { group: id, replica, cleaned, empties_before }) =
                self.cleaner.finished.take()
            && let Some(group) = self.groups.get_mut(&id).filter(|g| g.replica() == replica)
        {
            group.set_cleaned(cleaned, empties_before, &mut self.ops);
        }
    }
}

/// Decisions and reports.
impl Node {
    /// Decides about the compacted partitions led here, and reports the progress of the others.
    pub(super) fn maintain_compaction(&mut self) {
        self.cleaner.groups.retain(|id, _| self.groups.contains_key(id));
        if self.cleaner.groups.is_empty() || !self.takes_part() {
            return;
        }
        let mut reports: BTreeMap<BrokerId, Vec<CleanedReplica>> = BTreeMap::new();
        for id in self.cleaner.groups.keys().copied().collect::<Vec<_>>() {
            self.decide_compaction(id);
            let Some(group) = self.groups.get(&id) else { continue };
            let offset = group.cleaned_offset();
            for to in waiting_leader(group).into_iter().chain(self.full_followers(group)) {
                let report = CleanedReplica { group: id, replica: group.replica(), offset };
                reports.entry(to).or_default().push(report);
            }
        }
        let reports = reports.into_iter().map(|(to, list)| (to, PeerMessage::Cleaned(list)));
        self.out.direct.extend(reports);
    }

    /// A full follower takes no batch, and so none of the later records that would let it compact.
    /// It learns from its leader's report instead.
    fn full_followers(&self, group: &Replica) -> impl Iterator<Item = BrokerId> {
        let is_full = |at: &BrokerId| *at != self.broker && self.disk.is_low_at(*at);
        group.brokers.values().copied().filter(|_| group.is_leader()).filter(is_full)
    }

    /// Handles the report of a replica on the broker `from`.
    pub(super) fn take_cleaned(&mut self, from: BrokerId, report: &CleanedReplica) {
        let CleanedReplica { group: id, replica, offset } = *report;
        let Some(group) = self.groups.get(&id) else { return };
        let Some(compacted) = self.cleaner.groups.get_mut(&id) else { return };
        if group.brokers.get(&replica.0) == Some(&from) {
            compacted.record_report(group, replica.0, offset);
        }
    }

    fn decide_compaction(&mut self, id: RaftGroupId) -> Option<()> {
        let decides = |g: &&Replica| g.serves() && g.knows_cursors() && !self.is_outdated;
        let group = self.groups.get(&id).filter(decides)?;
        let topic = self.meta.topic_of(id)?;
        let compacted = self.cleaner.groups.get(&id)?;
        let state = group.machine().partition()?;
        let limits = group.compaction_limits();
        let needed = needed_from(&self.meta, TopicId(topic.id), state);
        let situation = Situation {
            limits,
            now_ms: self.clocks.confirmed_ms(self.now.log_ms)?,
            end_offset: state.stable_offset(),
            kept_bytes: group.kept_bytes(),
            dirty_bytes: group.bytes_from(limits.records.offset),
            cleaned_offset: compacted.reached_by_all(group, group.cleaned_offset(), &self.meta)?,
            position: needed.into_iter().chain(self.tombstones_needed_from(group)).min(),
        };
        let compaction = Some(decide(&topic.spec.compaction()?, &situation)?);
        self.control(Ticket::NO_REPLY, id, &Control { compaction, ..Default::default() });
        let group = self.groups.get(&id)?;
        self.cleaner.groups.get_mut(&id)?.proposed = (group.term(), group.last_index());
        Some(())
    }
}

/// The broker of a follower's leader, as long as the leader may need its report.
fn waiting_leader(group: &Replica) -> Option<BrokerId> {
    let leader = group.leader().filter(|leader| *leader != group.replica())?;
    let tombstones = group.compaction_limits().tombstones;
    let offset = group.cleaned_offset();
    let useful = offset.min(group.machine().next_offset().saturating_sub(1));
    let is_needed = tombstones.next_offset == tombstones.offset && useful > tombstones.offset;
    group.brokers.get(&leader.0).copied().filter(|_| is_needed)
}
