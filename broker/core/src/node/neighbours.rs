//! Which brokers get a pulse when. In a large cluster, two brokers are *near* if they share a
//! partition, or if one of them votes in the metadata group. They exchange every pulse, and
//! *distant* ones only one in [`Limits::distant_pulse_ticks`]. Pure.
//!
//! Two brokers may disagree about that, because their metadata differs. Each pulse therefore says
//! when the next one is due, and the receiver judges silence by that alone.

use crate::effects::{PacedPulse, Pulse};
use crate::features::LEVEL_NEIGHBOURS;
use crate::hash::mix;
use crate::ids::{BrokerId, Incarnation, METADATA_GROUP};
use crate::limits::Limits;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::state::Broker;
use imbl::OrdMap;
use std::collections::BTreeSet;

/// Ticks between two checks that visit all brokers, at a broker that has distant ones.
const SURVEY_TICKS: u64 = 20;
/// Limit of the pulses in [`Limits::distant_pulse_ticks`]. More brokers lengthen the interval.
const DISTANT_PULSES_MAX: usize = 500;

/// The parts of the metadata that decide which brokers are near. A comparison skips the brokers
/// that two versions share.
#[derive(PartialEq)]
struct Topology {
    has_level: bool,
    brokers: OrdMap<u64, Broker>,
    /// The epoch of the metadata group, and the last one that has settled.
    voter_epochs: Option<(u64, u64)>,
    neighbours: Vec<BrokerId>,
}

impl Topology {
    fn new(meta: &Metadata, me: BrokerId) -> Self {
        let group = meta.assignment(METADATA_GROUP);
        Self {
            has_level: meta.feature_level() >= LEVEL_NEIGHBOURS,
            brokers: meta.brokers.clone(),
            voter_epochs: group.map(|group| (group.epoch, group.settled_epoch)),
            neighbours: meta.neighbours_of(me).collect(),
        }
    }
}

/// One broker's schedule of pulses.
#[derive(Default)]
pub(super) struct Neighbours {
    me: BrokerId,
    /// Version of the metadata from which `topology` was taken.
    version: u64,
    topology: Option<Topology>,
    is_large: bool,
    voters: BTreeSet<BrokerId>,
    near: BTreeSet<BrokerId>,
    /// The distant brokers, by the tick within the interval in which they get their pulse.
    slots: Vec<Vec<BrokerId>>,
    /// Brokers that get the next pulse in any case.
    owed: BTreeSet<BrokerId>,
    /// Brokers whose last incarnation has come with a pulse without a pause.
    watched: BTreeSet<BrokerId>,
    /// The last pulse, and its tick.
    last: Option<(Pulse, u64)>,
}

impl Neighbours {
    pub(super) fn new(me: BrokerId) -> Self {
        Self { me, ..Self::default() }
    }

    /// Follows the metadata. Returns true if the [`Topology`] has changed.
    pub(super) fn update(&mut self, meta: &Metadata, limits: &Limits) -> bool {
        if std::mem::replace(&mut self.version, meta.version) == meta.version {
            return false;
        }

        let topology = Topology::new(meta, self.me);
        let has_level = topology.has_level;
        let before = self.topology.replace(topology);
        if before == self.topology {
            return false;
        }

        self.is_large = has_level && meta.running_brokers().count() > limits.full_mesh_brokers_max;
        if !self.is_large {
            let topology = self.topology.take();
            *self = Self { version: self.version, topology, ..Self::new(self.me) };
            return true;
        }

        let group = meta.assignment(METADATA_GROUP).into_iter();
        let replicas = group.flat_map(|group| group.replicas.iter().chain(&group.leaving));
        self.voters = replicas.filter(|r| !r.learner).map(|r| BrokerId(r.broker)).collect();

        let me = self.me;
        let votes = self.voters.contains(&me);
        let were_near = std::mem::take(&mut self.near);
        let stretch = meta.brokers.len().div_ceil(DISTANT_PULSES_MAX) as u64;
        let interval = u64::from(limits.distant_pulse_ticks.max(1)) * stretch;
        self.slots = vec![Vec::new(); interval as usize];
        for other in meta.brokers.keys().map(|id| BrokerId(*id)).filter(|id| *id != me) {
            if votes || self.voters.contains(&other) || meta.are_neighbours(me, other) {
                self.near.insert(other);
            } else {
                self.slots[(mix(mix(me.0) ^ other.0) % interval) as usize].push(other);
            }
        }

        // These still expect every pulse.
        self.owed.extend(were_near.difference(&self.near));
        true
    }

    /// Returns false if all brokers get every pulse.
    pub(super) fn is_large(&self) -> bool {
        self.is_large
    }

    /// Returns true if a periodic check that visits all brokers runs in this tick.
    pub(super) fn is_survey_due(&self, tick: u64) -> bool {
        !self.is_large || self.voters.contains(&self.me) || tick.is_multiple_of(SURVEY_TICKS)
    }

    /// Adds a broker to the receivers of the next pulse.
    pub(super) fn owe_pulse(&mut self, broker: BrokerId) {
        self.owed.insert(broker);
    }

    /// The receivers of a pulse in a large cluster, each with the ticks for which it gets no other.
    pub(super) fn receivers(&mut self, pulse: Pulse, tick: u64) -> Vec<(BrokerId, u32)> {
        let interval = self.slots.len() as u64;
        let news = |pulse: Pulse| (pulse.incarnation.start(), pulse.is_damaged);
        let due_ticks = match self.last.replace((pulse, tick)) {
            Some((last, last_tick)) if news(last) == news(pulse) => last_tick..tick,
            _ => 0..interval,
        };

        let mut distant = std::mem::take(&mut self.owed);
        for due in due_ticks.take(self.slots.len()) {
            distant.extend(&self.slots[(due % interval) as usize]);
        }

        let distant = distant.difference(&self.near).map(|broker| (*broker, interval as u32));
        self.near.iter().map(|broker| (*broker, 0)).chain(distant).collect()
    }

    /// The brokers that store every incarnation of `broker`, and that it has to ask at its start.
    /// Empty if all brokers do so, or if it has neither partitions nor a vote.
    pub(super) fn witnesses(&self, meta: &Metadata, broker: BrokerId) -> Vec<BrokerId> {
        if !self.is_large || self.voters.contains(&broker) {
            Vec::new()
        } else if stores_alone(meta, broker) {
            self.voters.iter().copied().collect()
        } else {
            meta.neighbours_of(broker).collect()
        }
    }

    /// Records whether this broker gets every pulse of another. A starting one names no incarnation.
    pub(super) fn watch(&mut self, broker: BrokerId, paced: &PacedPulse) {
        if paced.pause_ticks > 0 {
            self.watched.remove(&broker);
        } else if paced.pulse.incarnation != Incarnation::default() {
            self.watched.insert(broker);
        }
    }

    /// Returns true if this broker can replace the witnesses of another. A voter has its marks in
    /// memory, unless it has started or got its vote after the last of them.
    pub(super) fn can_stand_in(&self, broker: BrokerId) -> bool {
        self.voters.contains(&self.me) && self.watched.contains(&broker)
    }

    /// Returns true if this broker stores every incarnation of another, and not only its starts.
    pub(super) fn is_witness_of(&self, meta: &Metadata, broker: BrokerId) -> bool {
        !self.is_large
            || self.voters.contains(&broker)
            || meta.are_neighbours(self.me, broker)
            || self.voters.contains(&self.me) && stores_alone(meta, broker)
    }
}

/// Returns true if a broker has partitions, and shares none of them.
fn stores_alone(meta: &Metadata, broker: BrokerId) -> bool {
    meta.neighbours_of(broker).next().is_none()
        && meta.groups_at(broker).any(|group| group != METADATA_GROUP)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::metadata::state::{Assignment, MetadataState, ReplicaRecord};
    use std::collections::BTreeMap;

    /// Brokers 1 to 5 vote.
    fn cluster(brokers: u64, level: u32, partitions: &[&[u64]]) -> Metadata {
        let brokers = Vec::from_iter((1..=brokers).map(|id| Broker { id, ..Default::default() }));
        let mut state = MetadataState::form("c", &brokers);
        state.feature_level = level;
        state.version += partitions.len() as u64;
        for (id, brokers) in (10_000..).zip(partitions) {
            let replica = |at: &u64| ReplicaRecord { id: *at, broker: *at, learner: false };
            let replicas = brokers.iter().map(replica).collect();
            state.groups.insert(id, Assignment { topic: 1, replicas, ..Default::default() });
        }
        Metadata::default().after(state.into()).0
    }

    fn seen_by(broker: u64, meta: &Metadata) -> Neighbours {
        let mut neighbours = Neighbours::new(BrokerId(broker));
        neighbours.update(meta, &Limits::default());
        neighbours.receivers(Pulse::default(), 0);
        neighbours
    }

    #[test]
    fn small_clusters_and_those_with_older_brokers_keep_the_full_mesh() {
        let is_large = |brokers, level| seen_by(9, &cluster(brokers, level, &[])).is_large();
        assert_eq!([is_large(32, 11), is_large(33, 10), is_large(33, 11)], [false, false, true]);
    }

    #[test]
    fn near_brokers_get_every_pulse_and_the_others_one_in_each_interval() {
        let meta = cluster(1_000, 11, &[&[9, 10, 11], &[10, 12, 13]]);
        assert_eq!(seen_by(1, &meta).receivers(Pulse::default(), 2).len(), 999);

        // A late broker has one pulse for several ticks.
        for step in [2, 4] {
            let mut neighbours = seen_by(9, &meta);
            let mut pauses = BTreeMap::<u64, Vec<u32>>::new();
            for tick in (1..=200 / step).map(|round| round * step) {
                let receivers = neighbours.receivers(Pulse::default(), tick);
                assert!(receivers.len() < 100, "distant brokers take turns");
                for (broker, pause) in receivers {
                    pauses.entry(broker.0).or_default().push(pause);
                }
            }

            assert_eq!(pauses.len(), 999);
            for (broker, pauses) in pauses {
                let is_near = matches!(broker, 1..=5 | 10 | 11);
                assert_eq!(pauses, if is_near { vec![0; 200 / step as usize] } else { vec![200] });
            }
        }
    }

    #[test]
    fn only_a_change_of_brokers_voters_level_or_own_neighbours_visits_all_brokers() {
        let meta = cluster(40, 11, &[&[9, 10], &[11, 12]]);
        let is_visited = |change: fn(&mut MetadataState)| {
            let mut state = MetadataState::clone(meta.state());
            state.version += 1;
            change(&mut state);
            seen_by(9, &meta).update(&meta.after(state.into()).0, &Limits::default())
        };

        assert!(!is_visited(|state| _ = state.groups.remove(&10_001)));
        assert!(is_visited(|state| _ = state.groups.remove(&10_000)));
        assert!(is_visited(|state| _ = state.brokers.remove(&40)));
        assert!(is_visited(|state| state.groups[&METADATA_GROUP.0].epoch += 1));
        assert!(is_visited(|state| state.groups[&METADATA_GROUP.0].settled_epoch += 1));
        assert!(is_visited(|state| state.feature_level = 10));
    }

    #[test]
    fn a_former_neighbour_learns_of_its_new_interval_at_once() {
        let mut neighbours = seen_by(9, &cluster(40, 11, &[&[9, 10]]));
        neighbours.update(&cluster(40, 11, &[]), &Limits::default());
        assert!(neighbours.receivers(Pulse::default(), 0).contains(&(BrokerId(10), 100)));
    }

    #[test]
    fn all_brokers_learn_of_a_start_and_of_damage_at_once_but_not_of_a_mark() {
        let mut neighbours = seen_by(9, &cluster(40, 11, &[]));
        let incarnation = Incarnation::default().next_start();
        let started = Pulse { incarnation, ..Default::default() };
        let marked = Pulse { incarnation: incarnation.next_mark(), ..started };
        let damaged = Pulse { is_damaged: true, ..marked };

        let receivers = [started, marked, damaged].map(|p| neighbours.receivers(p, 0).len());
        assert_eq!(receivers, [39, 5, 39]);
    }

    #[test]
    fn only_a_voter_that_got_every_pulse_of_a_running_broker_can_stand_in() {
        let meta = cluster(40, 11, &[&[9, 10]]);
        let can_stand_in = |at, pulses: &[(u64, u32)]| {
            let mut neighbours = seen_by(at, &meta);
            for &(incarnation, pause_ticks) in pulses {
                let pulse = Pulse { incarnation: Incarnation(incarnation), ..Default::default() };
                let paced = PacedPulse { pulse, pause_ticks, ..Default::default() };
                neighbours.watch(BrokerId(9), &paced);
            }
            neighbours.can_stand_in(BrokerId(9))
        };

        assert!(can_stand_in(1, &[(7, 0), (0, 0)]));
        assert!(!can_stand_in(1, &[(0, 0)]), "it has restarted, too");
        assert!(!can_stand_in(1, &[(7, 0), (8, 100), (0, 0)]), "it was distant");
        assert!(!can_stand_in(20, &[(7, 0)]), "it does not vote");
    }

    #[test]
    fn the_brokers_that_must_be_asked_are_those_that_store_the_marks() {
        let meta = cluster(40, 11, &[&[9, 10, 11], &[12], &[1, 13]]);
        let storing = |broker| {
            let stores = |at: &u64| seen_by(*at, &meta).is_witness_of(&meta, BrokerId(broker));
            Vec::from_iter((1..=40).filter(|at| *at != broker).filter(stores))
        };
        let asked = |broker| {
            let witnesses = seen_by(20, &meta).witnesses(&meta, BrokerId(broker));
            Vec::from_iter(witnesses.iter().map(|witness| witness.0))
        };

        for (broker, witnesses) in [(9, vec![10, 11]), (12, vec![1, 2, 3, 4, 5]), (14, vec![])] {
            assert_eq!(asked(broker), witnesses);
            assert_eq!(storing(broker), witnesses);
        }
        assert_eq!((asked(1).len(), storing(1).len()), (0, 39), "any majority knows a voter");
    }
}
