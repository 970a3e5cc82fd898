//! Turns the counters of a broker's replicas into its reports.

use super::average::Average;
use super::report::{ReplicaReport, Report, Role, Sample};
use crate::hash::mix;
use crate::limits::BalanceLimits;
use std::collections::{BTreeMap, VecDeque};

/// A figure is reported again when it has changed by one part in this many.
const PRECISION: u64 = 20;
/// A figure counts as 0 if this many of its size stay below the floor.
const NEGLIGIBLE: u64 = 1_024;

#[derive(Default)]
struct Meter {
    sample: Sample,
    write_rate: Average,
    read_rate: Average,
    reported: Option<ReplicaReport>,
}

/// The measurements of one broker.
#[derive(Default)]
pub(crate) struct Reporter {
    pub(crate) capacity_bytes: u64,
    pub(crate) used_bytes: u64,
    last_id: u64,
    sampled_ms: u64,
    meters: BTreeMap<u64, Meter>,
    /// Times at which replicas were removed, with their bytes.
    removals: VecDeque<(u64, u64)>,
}

impl Reporter {
    pub(crate) fn new(seed: u64) -> Self {
        Self { last_id: mix(seed) / 2 + 1, ..Default::default() }
    }

    /// Lists the replicas that have changed, or all unless `known_id` is that of the last report.
    pub(crate) fn report(
        &mut self,
        known_id: u64,
        samples: impl Iterator<Item = Sample>,
        now_ms: u64,
        limits: &BalanceLimits,
    ) -> Report {
        self.measure(samples, now_ms, limits);

        let mut report = Report {
            id: self.last_id + 1,
            base_id: if known_id == self.last_id { known_id } else { 0 },
            capacity_bytes: self.capacity_bytes,
            used_bytes: self.used_bytes,
            freeing_bytes: self.removals.iter().map(|(_, bytes)| bytes).sum(),
            ..Default::default()
        };
        self.last_id = report.id;

        for meter in self.meters.values_mut() {
            let Sample { role, bytes, replicas, .. } = meter.sample;
            let copies = if role == Role::Leader { replicas } else { 1 };
            let load = copies * meter.write_rate.value().unwrap_or(0)
                + meter.read_rate.value().unwrap_or(0);
            report.replica_bytes += bytes;
            match role {
                Role::Joining => report.copy_rate += load,
                Role::InMemory => report.fixed_load += load,
                Role::Leader | Role::Follower => {
                    report.load += load;
                    report.replicas.extend(meter.take_report(report.base_id == 0, limits));
                }
            }
        }
        report.load += report.fixed_load;
        report
    }

    fn measure(
        &mut self,
        samples: impl Iterator<Item = Sample>,
        now_ms: u64,
        limits: &BalanceLimits,
    ) {
        let elapsed_ms = now_ms.saturating_sub(self.sampled_ms).max(1);
        self.sampled_ms = now_ms;
        let advance = |average: Average, counter: u64, before: u64| {
            let rate = counter.saturating_sub(before) as f64 * 1_000.0 / elapsed_ms as f64;
            average.with(rate, elapsed_ms, limits.measure_ms)
        };

        let mut before = std::mem::take(&mut self.meters);
        let update = |sample: Sample| {
            let meter = match before.remove(&sample.group) {
                Some(old) if old.sample.role == sample.role => Meter {
                    sample,
                    write_rate: advance(old.write_rate, sample.written, old.sample.written),
                    read_rate: advance(old.read_rate, sample.read, old.sample.read),
                    reported: old.reported,
                },
                _ => Meter { sample, ..Default::default() },
            };
            (sample.group, meter)
        };
        self.meters = samples.map(update).collect();

        self.removals.push_back((now_ms, before.values().map(|meter| meter.sample.bytes).sum()));
        self.removals.retain(|(at_ms, bytes)| *bytes > 0 && now_ms < at_ms + limits.window_ms);
    }
}

impl Meter {
    /// Returns the figures if they are `required`, or have changed.
    fn take_report(&mut self, required: bool, limits: &BalanceLimits) -> Option<ReplicaReport> {
        let significant = |value, floor: u64| if value < floor / NEGLIGIBLE { 0 } else { value };
        let rate = |average: Average| Some(significant(average.value()?, limits.load_floor));
        let new = ReplicaReport {
            group: self.sample.group,
            is_leader: self.sample.role == Role::Leader,
            bytes: significant(self.sample.bytes, limits.bytes_floor),
            write_rate: rate(self.write_rate),
            read_rate: rate(self.read_rate).unwrap_or(0),
            remaining_bytes: self.sample.remaining_bytes,
            epoch: self.sample.epoch,
            awaits_archive: self.sample.awaits_archive,
            copy_bytes: self.sample.copy_bytes.map(|bytes| significant(bytes, limits.bytes_floor)),
        };

        let is_due = required || self.reported.is_none_or(|old| has_changed(&old, &new));
        is_due.then(|| *self.reported.insert(new))
    }
}

/// A follower's bytes and writes are those of its leader, so only its reads are news.
fn has_changed(old: &ReplicaReport, new: &ReplicaReport) -> bool {
    let differs = |old: u64, new: u64| old.abs_diff(new) > old / PRECISION;
    let log_differs = differs(old.bytes, new.bytes)
        || differs(old.copy_bytes.unwrap_or(old.bytes), new.copy_bytes.unwrap_or(new.bytes))
        || old.write_rate.zip(new.write_rate).is_none_or(|(old, new)| differs(old, new))
        || old.awaits_archive != new.awaits_archive
        || new.remaining_bytes.is_some();
    differs(old.read_rate, new.read_rate) || new.is_leader && log_differs
}
