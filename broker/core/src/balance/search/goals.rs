//! The goals of the search, the bands within which they are met, and why a host misses one.

use crate::balance::model::{Model, Partition, Step};
use crate::balance::situation::{FILL_MAX, FILL_TARGET};
use crate::balance::status::{MoveReason, UnmetCause, UnmetGoal};
use crate::ids::RaftGroupId;

/// Deviation from the mean that the goal of load allows.
pub(super) const LOAD_TOLERANCE: f64 = 0.15;
/// The same for bytes, and for the number of replicas that are not light.
pub(super) const SIZE_TOLERANCE: f64 = 0.10;
/// Factor between thresholds that inexact figures must not make cross.
pub(super) const MARGIN: f64 = 0.8;
/// The part of a band that later goals may use.
pub(super) const SHARED: f64 = 0.625;

/// The goals, in their order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Goal {
    Disk,
    Load,
    Bytes,
    Topic(usize),
    Count,
    Leaders,
}

impl Goal {
    pub(super) fn reason(self) -> MoveReason {
        match self {
            Self::Disk => MoveReason::Disk,
            Self::Load => MoveReason::Load,
            Self::Bytes => MoveReason::Bytes,
            Self::Topic(_) => MoveReason::Topic,
            Self::Count => MoveReason::Count,
            Self::Leaders => MoveReason::Leaders,
        }
    }

    /// A disk that fills up cannot wait for the end of a rest.
    pub(super) fn may_move(self, partition: &Partition) -> bool {
        partition.is_movable && (self == Self::Disk || !partition.is_resting)
    }

    /// The figure of a host that is evened out.
    pub(super) fn level(self, model: &Model, at: usize) -> f64 {
        let host = &model.hosts[at];
        match self {
            Self::Disk => host.disk.fill_with(-host.disk.departing),
            Self::Load => host.load,
            Self::Bytes => host.bytes / host.size,
            Self::Topic(topic) => model.topic_replicas(topic, at),
            Self::Count => host.replicas,
            Self::Leaders => host.leaders,
        }
    }

    /// By how much a step changes the level of one of its two hosts.
    pub(super) fn change(self, model: &Model, step: Step, host: usize) -> f64 {
        match self {
            Self::Disk => model.moved_bytes(step) / model.hosts[host].disk.capacity.max(1.0),
            Self::Load => model.moved_load(step),
            Self::Bytes => model.moved_bytes(step) / model.hosts[host].size,
            Self::Topic(_) | Self::Count | Self::Leaders => 1.0,
        }
    }
}

/// The levels at which a goal needs no step. A host outside is brought within half the width.
#[derive(Clone, Copy)]
pub(super) struct Band {
    pub(super) goal: Goal,
    pub(super) middle: f64,
    pub(super) width: f64,
}

impl Band {
    pub(super) const DISK: Self = {
        let width = 2.0 * (FILL_MAX - FILL_TARGET);
        Self { goal: Goal::Disk, middle: FILL_MAX - width, width }
    };

    pub(super) fn around(goal: Goal, middle: f64, tolerance: f64, floor: u64) -> Self {
        Self { goal, middle, width: (MARGIN * tolerance * middle).max(floor as f64) }
    }

    pub(super) fn of_counts(goal: Goal, model: &Model) -> Self {
        Self { goal, middle: model.mean(|host| goal.level(model, host)), width: 0.0 }
    }

    pub(super) fn deviation(&self, model: &Model, host: usize) -> f64 {
        self.goal.level(model, host) - self.middle
    }

    /// The deviations of the giver and of the receiver after a step.
    pub(super) fn after(&self, model: &Model, step: Step) -> [f64; 2] {
        [
            self.deviation(model, step.from) - self.goal.change(model, step, step.from),
            self.deviation(model, step.to) + self.goal.change(model, step, step.to),
        ]
    }

    /// The deviation up to which later goals may take a host.
    pub(super) fn allowance(&self, model: &Model, host: usize) -> f64 {
        self.deviation(model, host).abs().max(SHARED * self.width)
    }

    pub(super) fn is_worsened_by(&self, model: &Model, step: Step) -> bool {
        let [giver, receiver] = self.after(model, step);
        giver.abs() > self.allowance(model, step.from)
            || receiver.abs() > self.allowance(model, step.to)
    }

    /// The mean distance by which the hosts are outside.
    pub(super) fn excess(&self, model: &Model) -> f64 {
        model.mean(|host| (self.deviation(model, host).abs() - self.width).max(0.0))
    }
}

/// The difference in two brokers' replicas of a topic that is not worth a partition's move.
pub(super) fn topic_gap_max(partition: &Partition) -> f64 {
    if partition.is_light { 1.0 } else { 2.0 }
}

pub(super) fn unmet(model: &Model, band: Band, at: usize) -> Option<UnmetGoal> {
    let host = &model.hosts[at];
    let level = band.goal.level(model, at);
    let (reference, limit) = match band.goal {
        Goal::Disk => (1.0, FILL_MAX),
        Goal::Load => (band.middle, band.middle + band.width / MARGIN),
        _ => {
            let zone = || model.participants().filter(|at| model.hosts[*at].zone == host.zone);
            let sum: f64 = zone().map(|at| band.goal.level(model, at)).sum();
            let mean = sum / zone().count() as f64;
            (mean, mean + (SIZE_TOLERANCE * mean).max(band.width / MARGIN))
        }
    };
    let is_low = band.goal != Goal::Disk && reference - level > limit - reference;
    if level <= limit && !is_low || band.goal == Goal::Disk && !host.is_disk_current {
        return None;
    }

    let listed = host.partitions.iter().map(|at| &model.partitions[*at]);
    let mut held = listed.filter(|partition| partition.members.contains(&at));
    if held.clone().any(|partition| partition.weight.is_provisional && !partition.is_light) {
        return None;
    }

    let alone = |Partition { weight, members, .. }: &Partition| match band.goal {
        Goal::Disk => weight.bytes as f64 / host.disk.capacity,
        Goal::Load if members[0] == at => (weight.replica_load + weight.leader_load) as f64,
        Goal::Load => weight.replica_load as f64,
        _ => weight.bytes as f64 / host.size,
    };
    let cause = if let Some(large) = held.clone().find(|partition| alone(partition) > limit) {
        UnmetCause::LargePartition(RaftGroupId(large.group))
    } else if band.goal == Goal::Disk {
        UnmetCause::NoSpace
    } else if held.any(|partition| partition.is_resting) {
        UnmetCause::Resting
    } else {
        UnmetCause::NoUsefulMove
    };
    let percent = (100.0 * level / reference).round() as u32;
    Some(UnmetGoal { goal: band.goal.reason(), broker: host.id, percent, cause })
}
