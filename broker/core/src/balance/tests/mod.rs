//! A cluster without Raft: real metadata, reporters and planner, and partitions that are numbers.

mod goals;
mod large;
mod reports;
mod requests;
mod room;

use super::planner::Planner;
use super::report::{Role, Sample};
use super::reporter::Reporter;
use super::situation::{MOVES_MAX, Situation};
use super::status::*;
use crate::features::LEVEL_MAX;
use crate::hash::mix;
use crate::ids::{BrokerId, Now, RaftGroupId};
use crate::limits::BalanceLimits;
use crate::machine::metadata::command::*;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::outages::{Outage, Outages};
use crate::machine::metadata::placement::{place, rack_of};
use crate::machine::metadata::state::{Assignment, Broker, MetadataState, Phase, TopicSpec};
use std::collections::{BTreeMap, BTreeSet};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const STEP_SECONDS: u64 = 5;
/// Bytes that one move copies each second.
const COPY_RATE: u64 = 24 * MIB;

#[derive(Clone, Copy, Default)]
struct Log {
    bytes: u64,
    /// Bytes that are written each second. As many are read.
    rate: u64,
    written: u64,
    /// Bytes that each joining replica has.
    copied: u64,
    /// Bytes that a new replica copies if the partition is archived.
    unarchived: Option<u64>,
}

#[derive(Default)]
struct Cluster {
    meta: Metadata,
    outages: Outages,
    overdue: BTreeSet<BrokerId>,
    blocked: BTreeSet<u64>,
    settings: BalanceSettings,
    limits: BalanceLimits,
    now_ms: u64,
    planner: Planner,
    reporters: BTreeMap<BrokerId, Reporter>,
    logs: BTreeMap<u64, Log>,
    /// By how much each rate may differ from step to step.
    noise_percent: u64,
    /// All moves of partitions that have begun.
    moves: Vec<(u64, MoveReason)>,
    copied_bytes: u64,
    /// The most turns that a plan has taken.
    turns_max: usize,
}

#[expect(clippy::disallowed_methods, reason = "only a test reads the variable")]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn broker(id: u64, rack: char) -> Broker {
    Broker {
        id,
        name: format!("b-{id}"),
        rack: rack.to_string().trim().into(),
        feature_level_max: LEVEL_MAX.stored(),
        ..Default::default()
    }
}

/// A number from 1 to 64, and mostly a small one.
fn skewed(seed: u64) -> u64 {
    1 + (mix(seed) % 1_000).pow(3) * 64 / 1_000_000_000
}

impl Cluster {
    /// One broker for each letter, which is its zone. A space is no zone.
    fn new(zones: &str) -> Self {
        let brokers = Vec::from_iter((1..).zip(zones.chars()).map(|(id, zone)| broker(id, zone)));
        let feature_level = LEVEL_MAX.stored();
        let state = MetadataState { feature_level, ..MetadataState::form("c", &brokers) };
        Self { meta: state.into(), ..Default::default() }
    }

    fn situation(&self) -> Situation<'_> {
        Situation {
            meta: &self.meta,
            outages: &self.outages,
            overdue: &self.overdue,
            blocked: &self.blocked,
            settings: self.settings,
            limits: &self.limits,
            now: Now { mono_ms: self.now_ms, log_ms: self.now_ms },
        }
    }

    fn apply(&mut self, command: impl Into<Command>) {
        let command = command.into();
        assert!(command.is_enabled(self.meta.feature_level()));

        let mut state = MetadataState::clone(&self.meta);
        state.apply(&command).unwrap();
        self.meta = self.meta.after(state.into()).0;
    }

    fn add_brokers(&mut self, zones: &str) -> Vec<BrokerId> {
        let add = |zone| {
            let broker = broker(self.meta.last_id + 1, zone);
            self.apply(CommandKind::Expect(broker.clone()));
            self.apply(CommandKind::Register(broker));
            BrokerId(self.meta.last_id)
        };
        zones.chars().map(add).collect()
    }

    fn drain(&mut self, BrokerId(broker): BrokerId) {
        let phase = Phase::Draining.into();
        self.apply(CommandKind::SetPhase(SetPhase { broker, phase, removed: false }));
    }

    fn set_capacity(&mut self, broker: BrokerId, bytes: u64) {
        self.reporters.entry(broker).or_default().capacity_bytes = bytes;
    }

    /// The creation of a topic, as any broker decides it.
    fn creation(&self, partitions: u32, replicas: u32) -> ApplyTopic {
        let placed = place(self.meta.candidates(), partitions, replicas).unwrap();
        let ids = |of: &Vec<BrokerId>| Placement { brokers: of.iter().map(|id| id.0).collect() };
        ApplyTopic {
            name: format!("default/t{}", self.meta.last_id),
            spec: TopicSpec { partitions, replicas, ..Default::default() },
            placements: placed.iter().map(ids).collect(),
            ..Default::default()
        }
    }

    /// Returns the groups. `log` gives the bytes and the rate of a partition by its number.
    fn add_topic(
        &mut self,
        partitions: u32,
        replicas: u32,
        log: impl Fn(u64) -> (u64, u64),
    ) -> Vec<u64> {
        let topic = self.creation(partitions, replicas);
        self.apply(CommandKind::ApplyTopic(topic.clone()));

        let groups = self.meta.topics[&topic.name].groups.clone();
        for (group, (bytes, rate)) in groups.iter().zip((0..).map(log)) {
            self.logs.insert(*group, Log { bytes, rate, ..Default::default() });
        }
        groups
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds / STEP_SECONDS {
            self.now_ms += 1_000 * STEP_SECONDS;
            self.write();
            self.report();
            while self.settle() + self.plan() > 0 {}
        }
    }

    fn write(&mut self) {
        for (id, log) in &mut self.logs {
            let noise = mix(mix(*id) ^ self.now_ms) % (2 * self.noise_percent + 1);
            log.written += STEP_SECONDS * log.rate * (100 + noise - self.noise_percent) / 100;
            log.copied = log.bytes.min(log.copied + STEP_SECONDS * COPY_RATE);
        }
    }

    fn report(&mut self) {
        let mut samples = BTreeMap::<u64, Vec<Sample>>::new();
        for (id, log) in &self.logs {
            let group = &self.meta.groups[id];
            let members = || group.replicas.iter().chain(&group.leaving);
            let leader =
                members().find(|r| !group.is_joining(r) && !self.outages.is_silent(r.broker));
            let lacking = (log.bytes - log.copied) * group.joining().count() as u64;
            for replica in members() {
                let mut sample = Sample {
                    group: *id,
                    epoch: group.epoch,
                    replicas: group.replicas.len() as u64,
                    bytes: log.bytes,
                    written: log.written,
                    ..Default::default()
                };
                if group.is_joining(replica) {
                    sample.role = Role::Joining;
                    sample.bytes = log.copied;
                    sample.written = log.copied;
                } else if leader == Some(replica) {
                    sample.role = Role::Leader;
                    sample.copy_bytes = log.unarchived;
                    sample.read = log.written;
                    sample.remaining_bytes = group.joining().next().map(|_| lacking);
                }
                samples.entry(replica.broker).or_default().push(sample);
            }
        }

        for id in self.meta.brokers.keys().filter(|id| !self.outages.is_silent(**id)) {
            let samples = samples.remove(id).unwrap_or_default();
            let reporter = self.reporters.entry(BrokerId(*id)).or_default();
            reporter.used_bytes = samples.iter().map(|sample| sample.bytes).sum();

            let usage = &mut self.planner.usage;
            let known_id = usage.known_id(BrokerId(*id));
            let mut report =
                reporter.report(known_id, samples.into_iter(), self.now_ms, &self.limits);
            report.version = self.meta.version;
            usage.record(BrokerId(*id), report, &self.meta, self.now_ms, &self.limits);
        }
    }

    fn settle(&mut self) -> usize {
        let is_copied = |id| self.logs.get(id).is_none_or(|log| log.copied == log.bytes);
        let unsettled = self.meta.groups.iter().filter(|(_, group)| !group.is_settled());
        let ready = unsettled.filter(|(id, group)| group.joining().count() == 0 || is_copied(*id));
        let ready = Vec::from_iter(ready.map(|(id, g)| Settled { group: *id, epoch: g.epoch }));
        ready.iter().for_each(|settled| self.apply(CommandKind::Settled(*settled)));
        ready.len()
    }

    fn turn(&mut self) -> Vec<Command> {
        let mut planner = std::mem::take(&mut self.planner);
        let commands = planner.commands(&self.situation());
        self.planner = planner;
        commands
    }

    fn plan(&mut self) -> usize {
        let mut commands = self.turn();
        let mut turns = 1;
        while commands.is_empty() && self.planner.is_busy() {
            commands = self.turn();
            turns += 1;
        }
        self.turns_max = self.turns_max.max(turns);
        commands.iter().for_each(|command| self.begin(command));

        let mut receiving = BTreeMap::<BrokerId, usize>::new();
        for broker in self.partitions().flat_map(Assignment::joining) {
            *receiving.entry(broker).or_default() += 1;
        }
        assert!(receiving.values().all(|moves| *moves <= MOVES_MAX), "{receiving:?}");
        commands.len()
    }

    fn begin(&mut self, command: &Command) {
        self.apply(command.clone());
        if let Some(CommandKind::Reassign(Reassign { group: id, .. })) = command.kind
            && let Some(log) = self.logs.get_mut(&id)
        {
            let group = &self.meta.groups[&id];
            assert!(group.move_reason().is_required() || group.joining().count() <= 1);
            log.copied = 0;
            self.moves.push((id, group.move_reason()));
            self.copied_bytes += log.bytes * group.joining().count() as u64;
        }
    }

    fn change_controller(&mut self) {
        self.planner = Planner::default();
        self.plan();
    }

    fn status(&self) -> BalanceStatus {
        super::progress::status(&self.planner, &self.situation())
    }

    fn partitions(&self) -> impl Iterator<Item = &Assignment> {
        self.meta.groups.values().filter(|group| group.is_stored())
    }

    /// The true sum of a figure for each broker. `figure` gets the followers that a replica leads.
    fn sums(&self, figure: impl Fn(&Log, Option<u64>) -> u64) -> Vec<u64> {
        let mut sums = BTreeMap::from_iter(self.meta.brokers.keys().map(|id| (*id, 0)));
        for (id, log) in &self.logs {
            let replicas = &self.meta.groups[id].replicas;
            for (rank, replica) in replicas.iter().enumerate() {
                let followers = (rank == 0).then_some(replicas.len() as u64 - 1);
                *sums.get_mut(&replica.broker).unwrap() += figure(log, followers);
            }
        }
        sums.into_values().collect()
    }

    fn bytes(&self) -> Vec<u64> {
        self.sums(|log, _| log.bytes)
    }

    fn loads(&self) -> Vec<u64> {
        self.sums(|log, followers| log.rate * followers.map_or(1, |followers| followers + 2))
    }

    fn is_in_three_zones(&self) -> bool {
        self.partitions().all(|group| {
            BTreeSet::from_iter(group.brokers().map(|id| rack_of(&self.meta, id))).len() == 3
        })
    }
}

/// The largest deviation from the mean, in percent.
fn deviation(figures: &[u64]) -> u64 {
    let mean = figures.iter().sum::<u64>() / figures.len() as u64;
    figures.iter().map(|figure| (100 * figure.abs_diff(mean)).div_ceil(mean)).max().unwrap()
}
