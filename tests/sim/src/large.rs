//! Clusters of up to a thousand brokers.
//!
//! Each real broker has the metadata and the leaders of all partitions. One process has no room for
//! a thousand copies of these. So the brokers share the memory of the first metadata, and in a
//! [`World::very_large`] only the *observers* learn all leaders. The others learn the leaders on
//! their neighbours, on which their replicas depend.

use crate::state::{Asked, Faults, Work};
use crate::{World, first_state, placed, small_limits};
use std::collections::BTreeSet;
use weir_core::batch::{BatchHeader, synthetic};
use weir_core::effects::{PeerMessage, Reply};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::limits::Limits;
use weir_core::machine::metadata::state::{MetadataState, TopicSpec};
use weir_core::replica::Replica;

/// Partitions of each topic of a very large cluster.
const TOPIC_PARTITIONS: u32 = 1_000;
/// Observers beside the first brokers.
const SAMPLED_OBSERVERS: u64 = 10;
/// The first brokers vote on the metadata, and have the partitions of the clients.
const FIRST_OBSERVERS: u64 = 6;
/// One of this many partitions is busy. A prime does not follow the patterns of the placement.
const BUSY_STRIDE: usize = 97;
/// Time between two batches for a busy partition, ms.
const PUBLISH_MS: u64 = 50;

fn in_three_racks(brokers: u64) -> MetadataState {
    let mut meta = first_state(brokers, 3, TopicSpec::default(), LEVEL_MAX);
    for (id, rack) in (1..=brokers).zip(["a", "b", "c"].iter().cycle()) {
        meta.brokers[&id].rack = rack.to_string();
    }
    meta
}

fn add_topic(meta: &mut MetadataState, name: &str, partitions: u32) {
    let spec = TopicSpec { partitions, replicas: 3, ..Default::default() };
    meta.apply(&placed(meta, name, spec).into()).expect("a right topic");
}

impl World {
    /// Creates a cluster whose brokers are in the racks a, b and c in turn. Beside the topic of the
    /// clients, it has an idle one with this many partitions.
    pub fn large(seed: u64, brokers: u64, partitions: u32) -> Self {
        let mut meta = in_three_racks(brokers);
        add_topic(&mut meta, "default/idle", partitions);
        Self::of(seed, meta, small_limits())
    }

    /// Creates such a cluster with observers, the limits of real brokers, and several topics.
    pub fn very_large(seed: u64, brokers: u64, partitions: u32) -> Self {
        let mut meta = in_three_racks(brokers);
        for first in (0..partitions).step_by(TOPIC_PARTITIONS as usize) {
            let count = TOPIC_PARTITIONS.min(partitions - first);
            add_topic(&mut meta, &format!("default/large-{first}"), count);
        }

        let mut world = Self::without_hosts(seed, &meta, Limits::default());
        let sampled = (1..=SAMPLED_OBSERVERS).map(|nth| nth * brokers / SAMPLED_OBSERVERS);
        world.observers = Some((1..=FIRST_OBSERVERS).chain(sampled).map(BrokerId).collect());

        let groups = meta.groups.keys().copied().map(RaftGroupId);
        let unused = groups.filter(|id| *id != METADATA_GROUP && !world.groups.contains(id));
        world.busy = unused.step_by(BUSY_STRIDE).map(|group| (group, 0)).collect();
        world.form(meta)
    }

    /// The receivers of a frame for all brokers, if only observers and neighbours need it.
    pub(crate) fn limited_audience(
        &self,
        from: BrokerId,
        frame: &[PeerMessage],
    ) -> Option<Vec<BrokerId>> {
        let observers = self.observers.as_ref()?;
        let (PeerMessage::Leaders(_) | PeerMessage::LeadersHash(_)) = frame.first()? else {
            return None;
        };

        let mut audience =
            BTreeSet::from_iter(self.hosts[&from].node()?.metadata().neighbours_of(from));
        audience.extend(observers);
        Some(audience.into_iter().collect())
    }

    /// Removes the hash from a pulse for a broker outside that audience, which would otherwise ask
    /// for the leaders.
    pub(crate) fn withhold_hash(&self, from: BrokerId, to: BrokerId, message: &mut PeerMessage) {
        if let PeerMessage::PacedPulse(pulse) = message
            && self.observers.as_ref().is_some_and(|observers| !observers.contains(&to))
            && self.hosts[&from].node().is_some_and(|n| !n.metadata().are_neighbours(from, to))
        {
            pulse.leaders_hash = None;
        }
    }

    /// What each running observer that does not vote on the metadata has received since the last
    /// call.
    pub fn take_observed_work(&mut self) -> Vec<Work> {
        let mut observed = Vec::new();
        for id in self.observers.iter().flatten() {
            let host = self.hosts.get_mut(id).expect("a host");
            let received = std::mem::take(&mut host.received);
            let replica = host.node().and_then(|node| node.group(METADATA_GROUP));
            if replica.is_some_and(|own| !own.conf().voters.contains(&own.replica().0)) {
                observed.push(received);
            }
        }
        observed
    }

    /// All brokers of a rack lose power until [`World::heal`]. The others see no connection end.
    pub fn power_off_rack(&mut self, rack: &str) {
        let meta = self.metadata().expect("somebody leads the metadata");
        for broker in meta.brokers.values().filter(|broker| broker.rack == rack) {
            self.power_off(BrokerId(broker.id));
            self.stop(BrokerId(broker.id), u64::MAX);
        }
    }

    /// Publishes to the busy partitions for `ms`. Returns the longest time for which one of them
    /// has acknowledged nothing, ms.
    pub fn run_busy(&mut self, ms: u64) -> u64 {
        let begun = self.now;
        let groups = Vec::from_iter(self.busy.keys().copied());
        let mut publish_at = begun;
        let mut longest_ms = 0;

        while self.now < begun + ms {
            if publish_at <= self.now {
                publish_at += PUBLISH_MS;
                groups.iter().for_each(|group| self.publish_to_busy(*group));
            }

            let oldest = *self.busy.values().min().expect("the cluster is very large");
            self.run(1, Faults::None);
            longest_ms = longest_ms.max(self.now - oldest.max(begun));
        }
        longest_ms
    }

    /// Publishes where a running observer directs its clients.
    fn publish_to_busy(&mut self, group: RaftGroupId) {
        let mut observers = self.observers.iter().flatten().rev();
        let observer = observers.find_map(|id| self.hosts[id].owner(group));
        let Some((_, leader)) = observer.and_then(|node| node.leader_of(group)) else { return };
        if !self.group_at(leader, group).is_some_and(Replica::is_leader) {
            return;
        }

        let data = synthetic(1, None, &[0; 8]);
        let header = BatchHeader::validate(&data).expect("a right batch");
        let ticket = self.ticket(leader, Asked::Busy(group));
        self.owner(leader, group).expect("it leads").publish(ticket, group, data.into(), &header);
        self.pump(leader);
    }

    pub(crate) fn published_to_busy(&mut self, group: RaftGroupId, reply: &Reply) {
        if let Reply::Published { .. } = reply {
            self.busy.insert(group, self.now);
        }
    }
}
