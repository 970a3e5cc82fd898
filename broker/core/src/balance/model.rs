//! The cluster as numbers, on which the search tries its steps. Moves that have begun count as
//! done, and every partition counts as led by its preferred leader.

use super::situation::{Disk, Room, Situation};
use super::usage::{Usage, Weight};
use super::work::SLICE_GROUPS;
use crate::ids::{BrokerId, TopicId};
use crate::limits::FULL_MESH_BROKERS_MAX;
use crate::machine::metadata::neighbours::Neighbours;
use crate::machine::metadata::outages::Outage;
use crate::machine::metadata::placement::keeps_spread;
use crate::machine::metadata::state::{Assignment, MoveReason};
use std::collections::{BTreeMap, BTreeSet};

/// A broker. Brokers, partitions, topics and zones refer to each other by their positions.
#[derive(Default)]
pub(super) struct Host {
    pub(super) id: BrokerId,
    pub(super) zone: usize,
    /// Whether it is active and runs.
    pub(super) takes_part: bool,
    pub(super) has_outage: bool,
    pub(super) disk: Disk,
    /// Whether `disk` was reported after the last move had ended.
    pub(super) is_disk_current: bool,
    /// Its capacity in relation to the mean.
    pub(super) size: f64,
    pub(super) load: f64,
    pub(super) bytes: f64,
    pub(super) replicas: f64,
    pub(super) leaders: f64,
    /// The partitions that it has, or had before a step.
    pub(super) partitions: Vec<usize>,
    /// Those of them that may be able to leave its zone.
    pub(super) roaming: Vec<usize>,
    /// Empty unless the cluster [is large](Model::is_large).
    neighbours: Neighbours<usize>,
}

pub(super) struct Partition {
    pub(super) group: u64,
    /// Epoch of the assignment that the model has read.
    epoch: u64,
    /// `None` for the only partition of a topic.
    pub(super) topic: Option<usize>,
    /// The preferred leader first.
    pub(super) members: Vec<usize>,
    pub(super) weight: Weight,
    pub(super) is_light: bool,
    pub(super) is_resting: bool,
    pub(super) is_movable: bool,
    /// Whether it has one replica in every zone, so that none can leave its zone.
    pub(super) is_confined: bool,
}

#[derive(Default)]
pub(super) struct Topic {
    pub(super) partitions: Vec<usize>,
    /// Numbers of its replicas, by host.
    pub(super) replicas: BTreeMap<usize, f64>,
}

/// Moves a replica, or the leadership if `to` has a replica already.
#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) partition: usize,
    pub(super) from: usize,
    pub(super) to: usize,
}

/// The outcome of all steps of one partition.
pub(super) struct PlannedMove {
    pub(super) group: u64,
    /// Epoch of the assignment that it changes.
    pub(super) epoch: u64,
    pub(super) members: Vec<BrokerId>,
    pub(super) reason: MoveReason,
}

#[derive(Default)]
pub(super) struct Model {
    pub(super) hosts: Vec<Host>,
    pub(super) partitions: Vec<Partition>,
    pub(super) topics: Vec<Topic>,
    /// Of the partitions that have taken steps, the members before and the foremost goal.
    changed: BTreeMap<usize, (Vec<usize>, MoveReason)>,
}

/// Reads the partitions in slices. Each counts as it was when its slice was read.
pub(super) struct ModelBuilder {
    model: Model,
    /// The zones of the participants.
    zones: BTreeSet<usize>,
    /// Positions of the topics, by id.
    topics: BTreeMap<u64, usize>,
    next_group: u64,
}

impl ModelBuilder {
    /// `moved_version` is the version of the metadata in which the last move had ended.
    pub(super) fn new(
        situation: &Situation<'_>,
        usage: &Usage,
        room: &Room,
        moved_version: u64,
    ) -> Self {
        let mut model = Model::default();
        let mut zones = BTreeMap::new();
        for broker in situation.meta.brokers.values() {
            let id = BrokerId(broker.id);
            let report = usage.brokers.get(&id).filter(|_| situation.uses_reports());
            let next_zone = zones.len();
            model.hosts.push(Host {
                id,
                zone: *zones.entry(&broker.rack).or_insert(next_zone),
                takes_part: situation.is_active(id) && situation.runs(id.0),
                has_outage: situation.outages.affects(id.0),
                disk: room.disk(id),
                is_disk_current: report.is_some_and(|report| report.version >= moved_version),
                size: 1.0,
                load: report.map_or(0.0, |report| report.fixed_load as f64),
                ..Default::default()
            });
        }

        if model.participants().all(|host| model.hosts[host].disk.capacity > 0.0) {
            let mean = model.mean(|host| model.hosts[host].disk.capacity);
            for host in model.hosts.iter_mut().filter(|host| host.takes_part) {
                host.size = host.disk.capacity / mean;
            }
        }

        let zones = model.participants().map(|host| model.hosts[host].zone).collect();
        Self { model, zones, topics: BTreeMap::new(), next_group: 0 }
    }

    /// Returns the model with the last slice.
    pub(super) fn add_slice(
        &mut self,
        situation: &Situation<'_>,
        usage: &Usage,
        visits: &mut usize,
    ) -> Option<Model> {
        let mut groups = situation.meta.groups.range(self.next_group..);
        for (id, group) in groups.by_ref().take(SLICE_GROUPS).filter(|(_, g)| g.is_stored()) {
            self.add_group(situation, usage, *id, group);
            *visits += 1;
        }

        let Some((next, _)) = groups.next() else { return Some(std::mem::take(&mut self.model)) };
        self.next_group = *next;
        None
    }

    fn add_group(&mut self, situation: &Situation<'_>, usage: &Usage, id: u64, group: &Assignment) {
        let has_siblings = group.partition > 0
            || situation.meta.topic(TopicId(group.topic)).is_some_and(|t| t.groups.len() > 1);
        let next_topic = self.topics.len();
        let topic = has_siblings.then(|| *self.topics.entry(group.topic).or_insert(next_topic));
        self.model.topics.resize_with(self.topics.len(), Topic::default);

        let hosts = &self.model.hosts;
        let find = |broker: BrokerId| hosts.binary_search_by_key(&broker, |host| host.id).ok();
        let members = Vec::from_iter(group.brokers().filter_map(find));
        let is_in = |zone: &usize| members.iter().any(|host| hosts[*host].zone == *zone);
        let is_confined = members.len() == self.zones.len() && self.zones.iter().all(is_in);
        let is_whole = group.is_settled()
            && !situation.blocked.contains(&id)
            && members.len() == group.replicas.len()
            && members.iter().all(|host| hosts[*host].takes_part);

        let weight = situation.weight(usage, id);
        self.model.add_partition(Partition {
            group: id,
            epoch: group.epoch,
            topic,
            weight,
            is_light: weight.is_light(situation.limits),
            is_resting: situation.is_resting(group),
            is_movable: is_whole,
            is_confined,
            members,
        });
    }
}

impl Model {
    fn add_partition(&mut self, partition: Partition) {
        let at = self.partitions.len();
        for host in &partition.members {
            self.hosts[*host].list(at, &partition);
        }
        if let Some(topic) = partition.topic {
            self.topics[topic].partitions.push(at);
        }

        self.partitions.push(partition);
        self.count(at, 1.0);
    }

    /// Adds a partition to the figures of its hosts with the `sign` 1, and removes it with -1.
    fn count(&mut self, partition: usize, sign: f64) {
        let is_large = self.is_large();
        let Partition { members, weight, topic, .. } = &self.partitions[partition];
        for (rank, member) in members.iter().enumerate() {
            let host = &mut self.hosts[*member];
            host.replicas += sign;
            host.bytes += sign * weight.bytes as f64;
            host.load += sign * weight.replica_load as f64;
            if rank == 0 {
                host.leaders += sign;
                host.load += sign * weight.leader_load as f64;
            }
            if is_large {
                host.neighbours.count(*member, members, sign as i32);
            }
            if let Some(topic) = topic {
                *self.topics[*topic].replicas.entry(*member).or_default() += sign;
            }
        }
    }

    /// Lets only light partitions move while a broker may be restarting, or while a quarter of
    /// the load or of the bytes is not measured yet. The others would move for a passing state, and
    /// then rest. Like a rest, this does not delay the relief of a full disk. Returns true if the
    /// figures are reliable.
    pub(super) fn hold_unless_reliable(&mut self, situation: &Situation<'_>) -> bool {
        let is_measured = |figure: fn(&Weight) -> u64| {
            let movable = self.partitions.iter().filter(|partition| partition.is_movable);
            let weights = movable.map(|partition| &partition.weight);
            let provisional = weights.clone().filter(|weight| weight.is_provisional);
            let value = |weight| figure(weight) as f64;
            4.0 * provisional.map(value).sum::<f64>() <= weights.map(value).sum::<f64>()
        };
        let is_reliable = is_measured(|weight| weight.replica_load + weight.leader_load)
            && is_measured(|weight| weight.bytes)
            && !situation.outages.brokers_with(Outage::Silent).any(|id| situation.is_active(id));

        for partition in &mut self.partitions {
            let is_known = is_reliable && !partition.weight.is_provisional;
            partition.is_resting |= !partition.is_light && !is_known;
        }
        is_reliable
    }

    /// Returns true if new neighbours are to be avoided.
    pub(super) fn is_large(&self) -> bool {
        self.hosts.len() > FULL_MESH_BROKERS_MAX
    }

    /// The number of neighbours that a step gives its receiver in a large cluster.
    pub(super) fn new_neighbours(&self, step: Step) -> usize {
        if !self.is_large() || !self.copies(step) {
            return 0;
        }
        let staying = self.partitions[step.partition].members.iter().filter(|m| **m != step.from);
        staying.filter(|member| !self.hosts[step.to].neighbours.contains(**member)).count()
    }

    /// For each host, the number of neighbours that it has in common with `host`.
    pub(super) fn common_neighbours(&self, host: usize) -> Vec<usize> {
        let mut common = vec![0; self.hosts.len()];
        for neighbour in self.hosts[host].neighbours.iter() {
            for other in self.hosts[neighbour].neighbours.iter() {
                common[other] += 1;
            }
        }
        common
    }

    pub(super) fn participants(&self) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(|host| self.hosts[*host].takes_part)
    }

    pub(super) fn mean(&self, figure: impl Fn(usize) -> f64) -> f64 {
        self.participants().map(figure).sum::<f64>() / self.participants().count().max(1) as f64
    }

    pub(super) fn topic_replicas(&self, topic: usize, host: usize) -> f64 {
        self.topics[topic].replicas.get(&host).copied().unwrap_or(0.0)
    }

    /// Returns true if a step moves a replica, and not only the leadership.
    pub(super) fn copies(&self, step: Step) -> bool {
        !self.partitions[step.partition].members.contains(&step.to)
    }

    /// Returns true if only an earlier step has put a partition on a host.
    pub(super) fn is_new_on(&self, partition: usize, host: usize) -> bool {
        self.changed.get(&partition).is_some_and(|(before, _)| !before.contains(&host))
    }

    pub(super) fn moved_bytes(&self, step: Step) -> f64 {
        if self.copies(step) { self.partitions[step.partition].weight.bytes as f64 } else { 0.0 }
    }

    pub(super) fn moved_load(&self, step: Step) -> f64 {
        let Partition { members, weight, .. } = &self.partitions[step.partition];
        let replica_load = if self.copies(step) { weight.replica_load } else { 0 };
        let leader_load = if members[0] == step.from { weight.leader_load } else { 0 };
        (replica_load + leader_load) as f64
    }

    pub(super) fn keeps_zones(&self, step: Step) -> bool {
        let members = &self.partitions[step.partition].members;
        keeps_spread(members, step.from, step.to, |host| self.hosts[host].zone)
    }

    /// Returns true unless a step spreads the replicas of its topic less evenly.
    pub(super) fn keeps_topic(&self, step: Step) -> bool {
        let topic = self.partitions[step.partition].topic.filter(|_| self.copies(step));
        topic.is_none_or(|t| self.topic_replicas(t, step.from) > self.topic_replicas(t, step.to))
    }

    pub(super) fn take(&mut self, step: Step, reason: MoveReason) {
        let Step { partition: at, from, to } = step;
        let members = &self.partitions[at].members;
        let (_, foremost) = self.changed.entry(at).or_insert_with(|| (members.clone(), reason));
        *foremost = reason.min(*foremost);

        let bytes = self.moved_bytes(step);
        if self.is_new_on(at, from) {
            self.hosts[from].disk.used -= bytes;
        } else {
            self.hosts[from].disk.departing += bytes;
        }
        if self.is_new_on(at, to) {
            self.hosts[to].disk.used += bytes;
        } else {
            self.hosts[to].disk.departing -= bytes;
        }
        if self.copies(step) {
            self.hosts[to].list(at, &self.partitions[at]);
        }

        self.count(at, -1.0);
        for member in &mut self.partitions[at].members {
            if *member == from {
                *member = to;
            } else if *member == to {
                *member = from;
            }
        }
        self.count(at, 1.0);

        if self.changed[&at].0 == self.partitions[at].members {
            self.changed.remove(&at);
        }
    }

    /// One move for each partition whose steps have not cancelled out, by the order of the goals.
    pub(super) fn moves(&self) -> Vec<PlannedMove> {
        let mut moves = Vec::new();
        for (at, (before, reason)) in &self.changed {
            let Partition { group, epoch, members, .. } = &self.partitions[*at];
            if members[0] != before[0] || members.iter().any(|host| !before.contains(host)) {
                moves.push(PlannedMove {
                    group: *group,
                    epoch: *epoch,
                    members: members.iter().map(|host| self.hosts[*host].id).collect(),
                    reason: *reason,
                });
            }
        }
        moves.sort_by_key(|planned| planned.reason);
        moves
    }
}

impl Host {
    fn list(&mut self, at: usize, partition: &Partition) {
        self.partitions.push(at);
        if !partition.is_confined {
            self.roaming.push(at);
        }
    }
}
