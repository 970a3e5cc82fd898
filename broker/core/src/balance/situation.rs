//! The inputs of all decisions about moves, and the room that brokers have for further ones.

use super::status::{BalanceSettings, BalanceState, MoveObstacle};
use super::usage::{Usage, Weight};
use crate::features::LEVEL_BALANCING;
use crate::ids::{BrokerId, METADATA_GROUP, Now};
use crate::limits::BalanceLimits;
use crate::machine::metadata::command::{Command, CommandKind, Reassign};
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::outages::{Outage, Outages};
use crate::machine::metadata::placement::Candidate;
use crate::machine::metadata::state::{Assignment, MoveNote, MoveReason, Phase};
use std::collections::{BTreeMap, BTreeSet};

/// Limit of the copies that a broker receives at one time, which protects live traffic. The same
/// limit holds for all moves together that copy nothing.
pub(crate) const MOVES_MAX: usize = 4;
/// The share of a disk that should not be exceeded.
pub(crate) const FILL_MAX: f64 = 0.8;
/// The share up to which balancing fills a disk. The margin keeps replicas from returning.
pub(super) const FILL_TARGET: f64 = 0.75;

/// Free space that no copy takes: an eighth of a disk, but at most this. A broker refuses publishers
/// once less than its reserve is free, which is never more.
const HEADROOM_BYTES_MAX: f64 = (512 << 20) as f64;

/// What the controller has observed, beside the reports.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) meta: &'a Metadata,
    pub(crate) outages: &'a Outages,
    /// Brokers that have been silent for longer than the settings allow.
    pub(crate) overdue: &'a BTreeSet<BrokerId>,
    /// Groups whose moves wait for a repair.
    pub(crate) blocked: &'a BTreeSet<u64>,
    pub(crate) settings: BalanceSettings,
    pub(crate) limits: &'a BalanceLimits,
    pub(crate) now: Now,
}

impl Situation<'_> {
    pub(crate) fn is_active(&self, broker: BrokerId) -> bool {
        self.meta.broker(broker).is_some_and(|broker| broker.phase() == Phase::Active)
    }

    pub(crate) fn runs(&self, broker: u64) -> bool {
        !self.outages.is_silent(broker) && !self.meta.is_lost(broker)
    }

    /// Returns true if a majority of the replicas that have the group's data runs.
    pub(crate) fn has_majority(&self, group: &Assignment) -> bool {
        let members =
            || group.replicas.iter().chain(&group.leaving).filter(|r| !group.is_joining(r));
        2 * members().filter(|replica| self.runs(replica.broker)).count() > members().count()
    }

    /// What keeps a move that has begun from copying.
    pub(super) fn obstacle(&self, id: u64, group: &Assignment) -> Option<MoveObstacle> {
        if !self.has_majority(group) {
            return Some(MoveObstacle::NoMajority);
        }
        if self.blocked.contains(&id) {
            return Some(MoveObstacle::SourceDamaged);
        }
        group.joining().find_map(|target| match self.outages.0.get(&target) {
            _ if !self.runs(target.0) => Some(MoveObstacle::TargetSilent),
            Some(Outage::DiskFull) => Some(MoveObstacle::TargetFull),
            Some(_) => Some(MoveObstacle::TargetDamaged),
            None => None,
        })
    }

    /// A move with an obstacle copies nothing, so it does not keep others from beginning. Nor does
    /// a group that only loses replicas, which may wait for a repair.
    fn is_moving(&self, id: u64, group: &Assignment) -> bool {
        let only_shrinks =
            group.joining_from > 0 && !group.leaving.is_empty() && group.joining().count() == 0;
        !group.is_settled() && !only_shrinks && self.obstacle(id, group).is_none()
    }

    /// Returns true if all brokers can report, and know rests.
    pub(crate) fn uses_reports(&self) -> bool {
        self.meta.feature_level() >= LEVEL_BALANCING
    }

    pub(crate) fn lacks_reports(&self, usage: &Usage) -> bool {
        let mut running = self.meta.running_brokers().filter(|broker| self.runs(broker.id));
        running.any(|broker| !usage.brokers.contains_key(&BrokerId(broker.id)))
    }

    pub(super) fn state(&self, usage: &Usage) -> BalanceState {
        if self.settings.paused {
            BalanceState::Paused
        } else if !self.uses_reports() {
            BalanceState::CountsOnly
        } else if self.lacks_reports(usage) {
            BalanceState::AwaitingReports
        } else {
            BalanceState::Active
        }
    }

    pub(crate) fn weight(&self, usage: &Usage, group: u64) -> Weight {
        if !self.uses_reports() {
            return Weight::default();
        }
        usage.weight(group, self.now.mono_ms, self.limits)
    }

    /// Rises whenever a broker joins or leaves.
    fn cluster_epoch(&self) -> u64 {
        self.meta.assignment(METADATA_GROUP).map_or(0, |group| group.epoch)
    }

    /// Returns true if balancing must leave a group where it is. Other brokers need another
    /// balance, so only the rest after a manual move outlasts a change of brokers.
    pub(super) fn is_resting(&self, group: &Assignment) -> bool {
        group.last_move.as_ref().is_some_and(|note| {
            self.now.log_ms < note.rests_until_ms
                && (is_manual_rest(note) || note.cluster_epoch == self.cluster_epoch())
        })
    }

    /// The command that gives a group these members, the preferred leader first.
    pub(crate) fn reassign(
        &self,
        group: u64,
        members: &[BrokerId],
        reason: MoveReason,
        rest_ms: u64,
    ) -> Command {
        let last_move = self.meta.groups[&group].last_move.as_deref().copied();
        let rests_until_ms = match rest_ms {
            0 if reason.is_required() || reason.is_manual() => {
                last_move.filter(is_manual_rest).map_or(0, |note| note.rests_until_ms)
            }
            0 => 0,
            _ => self.now.log_ms.saturating_add(rest_ms),
        };

        let note =
            MoveNote { reason: reason.into(), rests_until_ms, cluster_epoch: self.cluster_epoch() };
        let change = Reassign {
            group,
            expected_epoch: self.meta.groups[&group].epoch,
            brokers: members.iter().map(|broker| broker.0).collect(),
            note: self.uses_reports().then_some(note),
            ..Default::default()
        };
        CommandKind::Reassign(change).into()
    }
}

/// Repairs and drains begin no rest of their own, and carry on the rest after a manual move.
fn is_manual_rest(note: &MoveNote) -> bool {
    note.reason().is_manual() || note.reason().is_required()
}

/// A broker's volume.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Disk {
    /// 0 if it is not known.
    pub(super) capacity: f64,
    /// Includes the bytes that are still to arrive.
    pub(super) used: f64,
    /// Bytes that will be freed. They are no room for copies, which may arrive first.
    pub(super) departing: f64,
}

impl Disk {
    /// The share that is used with further bytes; 0 if it is not known.
    pub(crate) fn fill_with(&self, bytes: f64) -> f64 {
        if self.capacity > 0.0 { (self.used + bytes) / self.capacity } else { 0.0 }
    }

    /// Returns false if a copy of `bytes` could make the broker refuse publishers.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        let headroom = (self.capacity / 8.0).min(HEADROOM_BYTES_MAX);
        self.capacity == 0.0 || self.used + bytes as f64 + headroom <= self.capacity
    }
}

/// The brokers' disks and slots, with the moves that have begun.
#[derive(Default)]
pub(crate) struct Room {
    disks: BTreeMap<BrokerId, Disk>,
    /// Moves that make progress, by receiver; `None` for those without one.
    slots: BTreeMap<Option<BrokerId>, usize>,
    /// Whether one of them is no move for balance.
    pub(super) is_repairing: bool,
    /// Whether reports are about to arrive without which no copy is known to fit.
    pub(crate) awaits_reports: bool,
}

impl Room {
    /// `groups` must include all that are not settled.
    pub(crate) fn new(situation: &Situation<'_>, usage: &Usage, groups: &BTreeSet<u64>) -> Self {
        let mut room = Self::default();
        for (id, report) in usage.brokers.iter().filter(|_| situation.uses_reports()) {
            let disk = Disk {
                capacity: report.capacity_bytes as f64,
                used: (report.used_bytes + usage.unreported_bytes(*id)) as f64,
                departing: report.freeing_bytes as f64,
            };
            room.disks.insert(*id, disk);
        }

        for &id in groups {
            let unsettled = situation.meta.groups.get(&id).filter(|group| !group.is_settled());
            let Some(group) = unsettled else { continue };
            let receivers = Vec::from_iter(group.joining());
            room.reserve(&receivers, usage.remaining_bytes(id, group).min(usage.bytes(id)));
            for replica in &group.leaving {
                let disk = room.disks.entry(BrokerId(replica.broker)).or_default();
                disk.departing += usage.bytes(id) as f64;
            }

            if situation.is_moving(id, group) {
                room.take_slots(&receivers);
                room.is_repairing |= group.move_reason().is_required();
            }
        }
        room
    }

    pub(crate) fn disk(&self, broker: BrokerId) -> Disk {
        self.disks.get(&broker).copied().unwrap_or_default()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns true if a further copy would leave a broker a slot for repairs.
    pub(super) fn has_spare_slot(&self, broker: BrokerId) -> bool {
        self.slots.get(&Some(broker)).is_none_or(|moves| moves + 1 < MOVES_MAX)
    }

    /// Counts a new move of a replica of `bytes`. Returns false if a receiver has no free slot.
    pub(crate) fn begin(&mut self, receivers: &[BrokerId], bytes: u64) -> bool {
        let is_free = |slot| self.slots.get(&slot).is_none_or(|moves| *moves < MOVES_MAX);
        let may_begin = slots_of(receivers).all(is_free);
        if may_begin {
            self.take_slots(receivers);
            self.reserve(receivers, bytes);
        }
        may_begin
    }

    fn take_slots(&mut self, receivers: &[BrokerId]) {
        for slot in slots_of(receivers) {
            *self.slots.entry(slot).or_default() += 1;
        }
    }

    fn reserve(&mut self, receivers: &[BrokerId], bytes: u64) {
        for receiver in receivers {
            self.disks.entry(*receiver).or_default().used += bytes as f64;
        }
    }

    /// Ranks brokers for a replica of `bytes`. For an empty one, all disks with space are alike.
    pub(crate) fn rank(&self, brokers: &mut [Candidate], bytes: u64) {
        for broker in brokers {
            let fill = self.disk(broker.id).fill_with(bytes as f64);
            broker.disk_rank =
                if bytes > 0 { (fill * 1e6) as u64 } else { (fill > FILL_MAX).into() };
        }
    }
}

fn slots_of(receivers: &[BrokerId]) -> impl Iterator<Item = Option<BrokerId>> {
    receivers.iter().copied().map(Some).chain(receivers.is_empty().then_some(None))
}
