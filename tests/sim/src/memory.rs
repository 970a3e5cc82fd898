//! A client of a memory topic and of temporary queues, which publishes and never consumes.

use crate::queues::declaration;
use crate::state::Asked;
use crate::{World, first_state, small_limits};
use weir_core::batch::{BatchHeader, synthetic};
use weir_core::effects::Reply;
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::*;
use weir_core::machine::metadata::state::*;
use weir_core::node::Node;
use weir_core::storage::WriteOp;

/// Name of the memory topic, which has a partition at each of the first two brokers at first.
pub const MEMORY_TOPIC: &str = "default/memory";
const READER: &str = "default/reader";
/// Allowance for the entries of one replica that no client has published.
const OWN_ENTRIES_BYTES: u64 = 1_000;

/// Declares a temporary queue of a connection at a broker.
pub fn temporary_queue(name: &str, broker: BrokerId) -> Command {
    let mut queue = declaration(name, &[broker]);
    queue.topic.memory = true;
    queue.queue.owner = Some(Owner { broker: broker.0, connection: 1 });
    let source = "default/amq.fanout".to_owned();
    queue.binding = Some(Binding { source, destination: name.into(), ..Default::default() });
    CommandKind::DeclareQueue(Box::new(queue)).into()
}

impl World {
    /// Creates a cluster with [`MEMORY_TOPIC`] and little memory for it. The memory of a broker is
    /// lost after a silence of 2 s.
    pub fn with_memory_topic(seed: u64, brokers: u64) -> Self {
        let mut meta = first_state(brokers, 3, TopicSpec::default(), LEVEL_MAX);
        let spec = TopicSpec { partitions: 2, replicas: 1, memory: true, ..Default::default() };
        let placements = [1, 2].map(|broker| Placement { brokers: vec![broker] }).to_vec();
        let topic =
            ApplyTopic { name: MEMORY_TOPIC.into(), spec, placements, ..Default::default() };
        meta.apply(&CommandKind::ApplyTopic(topic).into()).expect("a right topic");
        let spec = SubscriptionSpec { topic: MEMORY_TOPIC.into(), ..Default::default() };
        let reader = ApplySubscription { name: READER.into(), spec, ..Default::default() };
        meta.apply(&CommandKind::ApplySubscription(reader).into()).expect("a right subscription");
        let limits = Limits {
            memory_topics_bytes_max: 64_000,
            memory_lost_ticks: 40,
            checkpoint_entries: 16,
            ..small_limits()
        };
        Self::of(seed, meta, limits)
    }

    /// Proposes a command at the leader of the metadata, if there is one.
    pub fn command(&mut self, command: impl Into<Command>) {
        if let Some(controller) = self.controller() {
            self.propose(controller, Asked::Administer, command);
        }
    }

    /// Sometimes declares a temporary queue. Each broker publishes to all its replicas in memory,
    /// also to replaced ones, and deletes its full queues.
    pub fn use_memory(&mut self) {
        if self.dice.chance(20) {
            let name = self.any_name("temporary");
            let owner = self.any();
            self.command(temporary_queue(&name, owner));
        }
        for at in self.brokers() {
            let Some(node) = self.hosts[&at].node() else { continue };
            let meta = node.metadata().clone();
            let full =
                Vec::from_iter(self.hosts[&at].nodes().flat_map(Node::overflowed_queues).copied());
            for topic in full.into_iter().filter_map(|group| meta.topic_of(group)) {
                let id = meta.subscriptions[&topic.name].id;
                self.command(CommandKind::DeleteQueue(DeleteQueue {
                    name: topic.name.clone(),
                    id,
                }));
            }
            let held =
                meta.groups.iter().filter(|(_, a)| a.is_volatile && a.replica_on(at).is_some());
            held.for_each(|(group, _)| self.publish_in_memory(at, RaftGroupId(*group)));
        }
    }

    fn publish_in_memory(&mut self, at: BrokerId, group: RaftGroupId) {
        let data = synthetic(1, None, &vec![0; self.dice.roll(4_000) as usize]);
        let header = BatchHeader::validate(&data).expect("a right batch");
        let ticket = self.ticket(at, Asked::InMemory(group));
        let Some(node) = self.owner(at, group) else { return };
        let before = node.memory_topics_bytes();
        node.publish(ticket, group, data.into(), &header);

        let after = node.memory_topics_bytes();
        let bytes_max = self.limits.memory_topics_bytes_max + OWN_ENTRIES_BYTES;
        assert!(after == before || after < bytes_max, "{after} bytes after {before} at {at}");

        self.pump(at);
        self.check_memory_limit(at);
    }

    /// The limit refuses publishes, but not the entries that each replica writes for itself.
    fn check_memory_limit(&self, at: BrokerId) {
        let host = &self.hosts[&at];
        let Some(bytes) = host.node().map(Node::memory_topics_bytes) else { return };

        // A stalled shard still holds its deleted queues.
        let held = |shard: &Node| {
            let known = shard.groups().filter_map(|group| shard.metadata().assignment(group.id()));
            known.filter(|assignment| assignment.is_volatile).count() as u64
        };
        let replicas: u64 = host.nodes().map(held).sum();

        let bytes_max = self.limits.memory_topics_bytes_max + (replicas + 1) * OWN_ENTRIES_BYTES;
        assert!(bytes < bytes_max, "{bytes} bytes in {replicas} replicas at {at}");
    }

    pub(crate) fn published_in_memory(&mut self, group: RaftGroupId, reply: &Reply) {
        if let Reply::Published { base_offset, .. } = reply {
            let is_new = self.in_memory.entry(group).or_default().insert(*base_offset);
            assert!(is_new, "offset {base_offset} of group {group} is used twice");
        }
    }

    /// Checks that no write to a disk concerns a memory topic.
    pub(crate) fn check_not_in_memory(&self, at: BrokerId, ops: &[WriteOp]) {
        let meta = self.hosts[&at].node().expect("it writes").metadata();
        for group in ops.iter().filter_map(WriteOp::group) {
            let is_volatile = meta.assignment(group).is_some_and(|a| a.is_volatile);
            assert!(!is_volatile && !self.in_memory.contains_key(&group), "{at} stores {group}");
        }
    }

    /// Checks that the memory topics of a recovered cluster have leaders, their subscriptions and
    /// all offsets that they have acknowledged, and that no other memory is in use. Returns the
    /// number of the partitions that have had records and are gone.
    pub fn check_memory(&self) -> usize {
        let meta = self.metadata().expect("it has recovered");
        assert_eq!(meta.subscriptions[READER].topic_id, meta.topics[MEMORY_TOPIC].id);
        for topic in meta.topics.values().filter(|topic| topic.spec.memory) {
            let reader = &meta.subscriptions[if topic.is_temporary { &topic.name } else { READER }];
            for group in topic.groups.iter().copied().map(RaftGroupId) {
                let leader = self.leader_of(group).and_then(|at| self.group_at(at, group));
                let leader = leader.unwrap_or_else(|| panic!("{group} has no leader"));
                let end = leader.log().tail().high_watermark();
                let last = self.in_memory.get(&group).and_then(|offsets| offsets.last());
                assert!(last.is_none_or(|last| *last < end), "{group} is shorter");
                let cursor =
                    leader.machine().partition().and_then(|state| state.cursors.get(reader.id));
                assert!(cursor.is_some(), "{} has no position in {group}", reader.name);
            }
        }
        for (at, node) in self.hosts.iter().filter_map(|(at, h)| Some((at, h.node()?))) {
            let holds = meta.groups.values().any(|a| a.is_volatile && a.replica_on(*at).is_some());
            assert_eq!(node.memory_topics_bytes() > 0, holds, "memory of broker {at}");
        }
        self.in_memory.keys().filter(|group| meta.assignment(**group).is_none()).count()
    }
}
