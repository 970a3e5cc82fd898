//! What the controller knows from the brokers' reports. It averages the load of each partition
//! itself, so that the average continues when the partition moves.

use super::average::Average;
use super::report::{ReplicaReport, Report};
use crate::ids::BrokerId;
use crate::limits::BalanceLimits;
use crate::machine::metadata::state::{Assignment, MetadataState};
use std::collections::BTreeMap;

/// A partition is light if this many of its size stay below the floors.
const LIGHT: u64 = 8;
/// A load is unsteady if it differs from its average by more than this factor.
const STEADY_FACTOR: u64 = 2;
/// Larger figures are cut, so that no sum of them overflows.
const FIGURE_MAX: u64 = 1 << 48;

/// What a partition costs its brokers, whichever they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Weight {
    pub(crate) bytes: u64,
    /// Load of each replica.
    pub(crate) replica_load: u64,
    /// Further load of the leader.
    pub(crate) leader_load: u64,
    /// Whether the load was measured, or steady, too briefly to act on it.
    pub(crate) is_provisional: bool,
}

impl Weight {
    pub(super) fn is_small(&self, limits: &BalanceLimits) -> bool {
        self.bytes < limits.bytes_floor / LIGHT
    }

    /// Returns true if a move of the partition costs and changes next to nothing.
    pub(crate) fn is_light(&self, limits: &BalanceLimits) -> bool {
        self.is_small(limits) && is_light_load(self.replica_load + self.leader_load, limits)
    }
}

fn is_light_load(load: u64, limits: &BalanceLimits) -> bool {
    load < limits.load_floor / LIGHT
}

#[derive(Default)]
struct GroupUsage {
    /// The leader's last figures, or those of a follower until a leader has reported.
    log: ReplicaReport,
    follower_reads: BTreeMap<BrokerId, u64>,
    followers: u64,
    /// Averages of [`Self::present_loads`] until `updated_ms`.
    averages: [Average; 2],
    updated_ms: u64,
    /// Time of the first rates from a leader.
    measured_since_ms: Option<u64>,
    /// Time of the last report that showed an [unsteady](Self::is_unsteady) load.
    unsteady_ms: u64,
}

impl GroupUsage {
    /// The load of each replica, and the further load of the leader. Readers that stay in their
    /// zone would also read from the leader's replica if it followed.
    fn present_loads(&self) -> [u64; 2] {
        let writes = self.log.write_rate.unwrap_or(0).min(FIGURE_MAX);
        let local_reads = self.follower_reads.values().sum::<u64>() / self.followers.max(1);
        let leader_reads = self.log.read_rate.min(FIGURE_MAX).saturating_sub(local_reads);
        [writes + local_reads, writes * self.followers + leader_reads]
    }

    fn averages_at(&self, now_ms: u64, limits: &BalanceLimits) -> [Average; 2] {
        if self.measured_since_ms.is_none() {
            return self.averages;
        }
        let loads = self.present_loads();
        let elapsed_ms = now_ms.saturating_sub(self.updated_ms);
        [0, 1].map(|at| self.averages[at].with(loads[at] as f64, elapsed_ms, limits.window_ms))
    }

    fn average_loads(&self, now_ms: u64, limits: &BalanceLimits) -> [u64; 2] {
        let averages = self.averages_at(now_ms, limits);
        [0, 1].map(|at| averages[at].value().unwrap_or_else(|| self.present_loads()[at]))
    }

    /// Returns true if the load is far from an average that does not cover its window yet. Such an
    /// average would take a burst for a lasting load.
    fn is_unsteady(&self, now_ms: u64, limits: &BalanceLimits) -> bool {
        if self.measured_since_ms.is_none_or(|since_ms| now_ms >= since_ms + limits.window_ms) {
            return false;
        }

        let present: u64 = self.present_loads().iter().sum();
        let average: u64 = self.average_loads(now_ms, limits).iter().sum();
        let higher = present.max(average);
        !is_light_load(higher, limits) && higher > STEADY_FACTOR * present.min(average)
    }

    /// Notes an unsteady load, and forgets a burst that is over.
    fn watch_for_burst(&mut self, now_ms: u64, limits: &BalanceLimits) {
        if !self.is_unsteady(now_ms, limits) {
            return;
        }
        self.unsteady_ms = now_ms;

        if is_light_load(self.present_loads().iter().sum(), limits) {
            self.averages = self.averages.map(Average::cleared);
        }
    }

    fn record(&mut self, from: BrokerId, new: ReplicaReport, group: &Assignment) {
        self.followers = group.replicas.len().saturating_sub(1) as u64;
        self.follower_reads.retain(|id, _| *id != from && group.replica_on(*id).is_some());

        if !new.is_leader {
            if new.read_rate > 0 {
                self.follower_reads.insert(from, new.read_rate.min(FIGURE_MAX));
            }
            if !self.log.is_leader {
                self.log.bytes = self.log.bytes.max(new.bytes);
            }
        } else if new.write_rate.is_some() {
            self.log = new;
            self.measured_since_ms.get_or_insert(self.updated_ms);
        } else {
            // The rates of the former leader hold until the new one has measured its own.
            let ReplicaReport { write_rate, read_rate, .. } = self.log;
            self.log = ReplicaReport { write_rate, read_rate, ..new };
        }
    }
}

/// The figures of all brokers and stored partitions.
#[derive(Default)]
pub(crate) struct Usage {
    /// The last report of each broker, without its replicas.
    pub(crate) brokers: BTreeMap<BrokerId, Report>,
    groups: BTreeMap<u64, GroupUsage>,
    /// By broker, the copies that have arrived since its last report: the version of the metadata in
    /// which each was complete, and its bytes.
    arrivals: BTreeMap<BrokerId, Vec<(u64, u64)>>,
}

impl Usage {
    /// Id of a broker's last report; 0 for none.
    pub(crate) fn known_id(&self, broker: BrokerId) -> u64 {
        self.brokers.get(&broker).map_or(0, |report| report.id)
    }

    /// Adds a report, unless it continues one that is missing here.
    pub(crate) fn record(
        &mut self,
        from: BrokerId,
        mut report: Report,
        meta: &MetadataState,
        now_ms: u64,
        limits: &BalanceLimits,
    ) {
        if report.base_id != 0 && report.base_id != self.known_id(from) {
            return;
        }

        for replica in std::mem::take(&mut report.replicas) {
            let Some(group) = meta.groups.get(&replica.group) else { continue };
            let usage = self.groups.entry(replica.group).or_default();
            usage.averages = usage.averages_at(now_ms, limits);
            usage.updated_ms = now_ms;
            usage.record(from, replica, group);
            usage.watch_for_burst(now_ms, limits);
        }
        if let Some(arrivals) = self.arrivals.get_mut(&from) {
            arrivals.retain(|(version, _)| *version > report.version);
        }
        self.arrivals.retain(|id, arrivals| !arrivals.is_empty() && meta.broker(*id).is_some());
        self.brokers.insert(from, report);
    }

    /// Notes the copies that have ended since the metadata was `before`. They may also have begun since.
    pub(super) fn add_arrivals(&mut self, id: u64, before: &MetadataState, meta: &MetadataState) {
        let settled = meta.groups.get(&id).filter(|group| group.is_settled());
        let Some((old, new)) = before.groups.get(&id).zip(settled) else { return };

        for replica in &new.replicas {
            let bytes = match old.replicas.contains(replica) {
                true if old.is_joining(replica) => {
                    self.remaining_bytes(id, old).min(self.bytes(id))
                }
                true => continue,
                false => self.bytes(id),
            };
            let receiver = BrokerId(replica.broker);
            if self.brokers.get(&receiver).is_some_and(|report| report.version < meta.version) {
                self.arrivals.entry(receiver).or_default().push((meta.version, bytes));
            }
        }
    }

    /// Bytes of finished copies that the last report of a broker lacks.
    pub(super) fn unreported_bytes(&self, broker: BrokerId) -> u64 {
        self.arrivals.get(&broker).into_iter().flatten().map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn forget_group(&mut self, group: u64) {
        self.groups.remove(&group);
    }

    /// A partition that no broker has reported is new, and weighs nothing.
    pub(super) fn weight(&self, group: u64, now_ms: u64, limits: &BalanceLimits) -> Weight {
        let Some(usage) = self.groups.get(&group) else { return Weight::default() };
        let [replica_load, leader_load] = usage.average_loads(now_ms, limits);
        let is_recent = |since_ms| now_ms < usage.unsteady_ms.max(since_ms) + limits.measure_ms;
        Weight {
            bytes: usage.log.bytes.min(FIGURE_MAX),
            replica_load,
            leader_load,
            is_provisional: usage.measured_since_ms.is_none_or(is_recent)
                || usage.is_unsteady(now_ms, limits),
        }
    }

    /// Bytes of one replica.
    pub(crate) fn bytes(&self, group: u64) -> u64 {
        self.groups.get(&group).map_or(0, |usage| usage.log.bytes.min(FIGURE_MAX))
    }

    pub(crate) fn awaits_archive(&self, group: u64) -> bool {
        self.groups.get(&group).is_some_and(|usage| usage.log.awaits_archive)
    }

    /// Bytes that a new replica copies.
    pub(crate) fn copy_bytes(&self, group: u64) -> u64 {
        let shortened = self.groups.get(&group).and_then(|usage| usage.log.copy_bytes);
        shortened.unwrap_or(u64::MAX).min(self.bytes(group))
    }

    /// Bytes that the joining replicas of a group lack together.
    pub(super) fn remaining_bytes(&self, id: u64, group: &Assignment) -> u64 {
        let total = self.bytes(id) * group.joining().count() as u64;
        let current = self.groups.get(&id).filter(|usage| usage.log.epoch == group.epoch);
        current.and_then(|usage| usage.log.remaining_bytes).unwrap_or(total).min(total)
    }
}
