//! State of a simulated cluster, as tests, clients and the administrator see it.

use crate::World;
use crate::host::{EPOCH_MS, GONE, Host};
use std::sync::Arc;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::node::Node;
use weir_core::node::incarnation::Startup;
use weir_core::replica::Replica;

impl World {
    /// Raft group of the first partition.
    pub fn group(&self) -> RaftGroupId {
        self.groups[0]
    }

    /// Brokers whose replicas of the first partition are quiescent.
    pub fn sleepers(&self) -> Vec<BrokerId> {
        self.hosts
            .keys()
            .copied()
            .filter(|b| self.group_at(*b, self.group()).is_some_and(Replica::is_asleep))
            .collect()
    }

    /// Number of the producers that each running replica of the first partition remembers.
    pub fn remembered_producers(&self) -> Vec<usize> {
        let replicas = self.hosts.keys().filter_map(|at| self.group_at(*at, self.group()));
        replicas.filter_map(|r| Some(r.machine().partition()?.producers.len())).collect()
    }

    /// All brokers of the cluster, running or not.
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.hosts.iter().filter(|(_, h)| h.name != GONE).map(|(id, _)| *id).collect()
    }

    /// Leader of the first partition as known by each running broker: (broker, term, leader).
    pub fn leaders(&self) -> Vec<(BrokerId, u64, BrokerId)> {
        let seen = |(id, host): (&BrokerId, &Host)| {
            let (term, leader) = host.owner(self.group())?.leader_of(self.group())?;
            Some((*id, term, leader))
        };
        self.hosts.iter().filter_map(seen).collect()
    }

    /// The wall clock, ms since the epoch.
    pub fn wall_ms(&self) -> i64 {
        EPOCH_MS + self.now as i64
    }

    /// Start offset of the first partition at each broker, and the time of its newest checkpoint,
    /// ms since the epoch.
    pub fn log_starts(&self) -> Vec<(BrokerId, u64, u64)> {
        let of = |id: &BrokerId| {
            let log = self.group_at(*id, self.group())?.log();
            let newest = log.checkpoints().back().map_or(0, |c| c.append_time_ms);
            Some((*id, log.tail().start_offset(), newest))
        };
        self.hosts.keys().filter_map(of).collect()
    }

    /// Returns true if the first partition of a topic has a leader that serves readers.
    pub fn is_led(&self, topic: &str) -> bool {
        let group = self.nodes().find_map(|n| n.metadata().group_of(topic, 0));
        group.is_some_and(|g| self.nodes().any(|n| n.group(g).is_some_and(Replica::serves)))
    }

    /// Numbers of the groups that the running brokers lead, and of their quiescent replicas.
    pub fn led_and_asleep(&self) -> (usize, usize) {
        let all = || self.nodes().flat_map(Node::groups);
        (all().filter(|g| g.serves()).count(), all().filter(|g| g.is_asleep()).count())
    }

    /// Running brokers that vote and append.
    pub fn taking_part(&self) -> Vec<BrokerId> {
        let takes = |h: &Host| h.node().is_some_and(|n| n.startup() == Startup::TakingPart);
        self.hosts.iter().filter(|(_, h)| takes(h)).map(|(id, _)| *id).collect()
    }

    /// Brokers whose volumes are known to be rolled back at one broker.
    pub fn rolled_back(&self, at: BrokerId) -> Vec<BrokerId> {
        let node = self.hosts.get(&at).and_then(|h| h.node());
        node.map_or(Vec::new(), |n| n.rolled_back().iter().copied().collect())
    }

    /// Brokers that consider themselves the leader of the first partition, with their terms.
    pub fn claims(&self) -> Vec<(u64, BrokerId)> {
        self.claims_of(self.group())
    }

    /// The same for any group.
    pub fn claims_of(&self, group: RaftGroupId) -> Vec<(u64, BrokerId)> {
        self.claimants(group).collect()
    }

    fn claimants(&self, group: RaftGroupId) -> impl Iterator<Item = (u64, BrokerId)> {
        self.hosts.iter().filter_map(move |(id, host)| {
            let replica = host.owner(group)?.group(group)?;
            replica.is_leader().then(|| (replica.term(), *id))
        })
    }

    /// The running broker that considers itself the leader of a group in the newest term.
    pub(crate) fn leader_of(&self, group: RaftGroupId) -> Option<BrokerId> {
        self.claimants(group).max().map(|(_, id)| id)
    }

    /// The core of the shard to which a group belongs at a running broker.
    pub fn core(&self, at: BrokerId, group: RaftGroupId) -> Option<&Node> {
        self.hosts.get(&at)?.owner(group)
    }

    /// The cores of all shards of all running brokers.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.hosts.values().flat_map(Host::nodes)
    }

    /// A running broker's replica of a group, unless it is quarantined.
    pub(crate) fn group_at(&self, at: BrokerId, group: RaftGroupId) -> Option<&Replica> {
        self.core(at, group)?.group(group)
    }

    pub(crate) fn controller(&self) -> Option<BrokerId> {
        self.leader_of(METADATA_GROUP)
    }

    /// The metadata at its leader.
    pub fn metadata(&self) -> Option<Arc<Metadata>> {
        Some(self.hosts[&self.controller()?].node()?.metadata().clone())
    }

    /// Id of a broker's replica of the first partition, unless it is quarantined.
    pub fn replica(&self, at: BrokerId) -> Option<ReplicaId> {
        self.group_at(at, self.group()).map(Replica::replica)
    }

    /// Id of a broker's replica of the metadata group, unless it is quarantined.
    pub fn metadata_replica(&self, at: BrokerId) -> Option<ReplicaId> {
        self.group_at(at, METADATA_GROUP).map(Replica::replica)
    }
}
