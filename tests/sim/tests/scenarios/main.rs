//! Scenarios: single nodes with scripted messages, and simulated clusters with one fault each. This
//! file has what several subjects share. See `seeds.rs` for random schedules.

mod announcements;
mod archive;
mod balancing;
mod catch_up;
mod checkpoints;
mod damage;
mod data_loss;
mod disks;
mod elections;
mod events;
mod follower_reads;
mod large;
mod memory;
mod metadata;
mod neighbours;
mod origins;
mod points;
mod publishing;
mod quiescence;
mod racks;
mod restore;
mod retention;
mod rollback;
mod shard_faults;
mod specs;
mod staging;
mod standby;
mod starvation;
mod successors;
mod transactions;

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use weir_core::batch::{BatchHeader, ProducerStamp, max_timestamp_ms, synthetic};
use weir_core::effects::*;
use weir_core::entry::{Control, EntryContext, EntryKind};
use weir_core::eraftpb::{Entry, EntryType, Message, MessageType};
use weir_core::features::{FeatureLevel, LEVEL_BASE, LEVEL_MAX};
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::coordinator::records::Offset;
use weir_core::machine::coordinator::requests::{Caller, GroupRequest};
use weir_core::machine::metadata::command::*;
use weir_core::machine::metadata::state::*;
use weir_core::machine::partition::cursor::{CursorUpdate, OffsetRange};
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_core::replica::log::to_snapshot;
use weir_core::storage::{Checkpoint, Store as _, StoreError, WriteOp};
use weir_sim::single::{Outputs, Single, at, subscription, topic};
use weir_sim::{Faults, World};

/// Three brokers that have run for `ms` without faults.
fn healthy(seed: u64, ms: u64) -> World {
    let mut world = World::new(seed, 3, 3);
    world.run(ms, Faults::None);
    world
}

/// Cuts all connections of a broker.
fn isolate(world: &mut World, broker: BrokerId) {
    for other in world.brokers().into_iter().filter(|other| *other != broker) {
        world.cut(broker, other);
        world.cut(other, broker);
    }
}

/// Metadata of a cluster with a topic of one partition that is replicated to all brokers.
fn formed(brokers: u32, spec: TopicSpec) -> MetadataState {
    let broker =
        |id| Broker { id, name: format!("b-{id}"), version: "1".into(), ..Default::default() };
    let mut meta =
        MetadataState::form("c", &(1..=u64::from(brokers)).map(broker).collect::<Vec<_>>());
    meta.apply(&topic("default/t", brokers, spec)).unwrap();
    meta
}

/// Starts a broker of such a cluster.
fn start(broker: u64, meta: &MetadataState, limits: Limits) -> Single {
    let mut node = Single::new(broker, meta, limits, at(1));
    node.settle();
    node
}

/// Acknowledges all records of the partition for a subscription.
fn acknowledge_all(node: &mut Single, subscription: &str) {
    let subscription = node.metadata().subscriptions[subscription].id;
    let acked = vec![OffsetRange { start: 0, end: node.replica().log().tail().high_watermark() }];
    let cursors = vec![CursorUpdate { subscription, acked, ..Default::default() }];
    let group = node.partition;
    node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
}

fn alone(quorum_memory: bool) -> Single {
    start(1, &formed(1, TopicSpec { quorum_memory, ..Default::default() }), Limits::default())
}

/// The third of three brokers.
fn third(quorum_memory: bool) -> Single {
    start(3, &formed(3, TopicSpec { quorum_memory, ..Default::default() }), Limits::default())
}

/// Ids of the partition's replicas, in the order of their brokers.
fn replica_ids(node: &Single) -> Vec<u64> {
    node.metadata().assignment(node.partition).unwrap().replicas.iter().map(|r| r.id).collect()
}

fn raft(msg_type: MessageType, from: u64, to: u64, term: u64) -> Message {
    Message { msg_type, from, to, term, ..Default::default() }
}

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, ..Default::default() }
}

/// The first entry that a leader of term 2 sends to a new replica.
fn first_append(from: u64, to: u64, entry: Entry, commit: u64) -> Message {
    let entries = vec![entry].into();
    Message { index: 1, log_term: 1, commit, entries, ..raft(MessageType::MsgAppend, from, to, 2) }
}

/// Entries of a leader on the first broker for the replica on the third. `before` is the index and
/// the term of the entry before them.
fn append(
    group: RaftGroupId,
    ids: &[u64],
    term: u64,
    before: (u64, u64),
    entries: &[(u64, u64)],
    commit: u64,
) -> PeerMessage {
    let (index, log_term) = before;
    let entries = entries.iter().map(|(index, term)| entry(*index, *term)).collect();
    let empty = raft(MessageType::MsgAppend, ids[0], ids[2], term);
    let message = Message { index, log_term, commit, entries, ..empty };
    PeerMessage::Raft(Envelope { group, message })
}

/// The first of three brokers, which leads the partition.
struct First {
    node: Single,
    group: RaftGroupId,
    term: u64,
    ids: Vec<u64>,
    alarms: Vec<Alarm>,
}

impl First {
    /// It was elected, and its first entry is not acknowledged yet.
    fn elected(limits: Limits) -> Self {
        let node = start(1, &formed(3, TopicSpec::default()), limits);
        let ids = replica_ids(&node);
        // The preferred replica starts an election as soon as it is created.
        let term = node.replica().term() + 1;
        let mut first = Self { group: node.partition, node, term, ids, alarms: Vec::new() };
        first.react_to(1, MessageType::MsgRequestPreVoteResponse, 0);
        first.react_to(1, MessageType::MsgRequestVoteResponse, 0);
        assert!(first.replica().is_leader());
        first
    }

    fn leading(limits: Limits) -> Self {
        let mut first = Self::elected(limits);
        let index = first.replica().last_index();
        for from in [1, 2] {
            first.react_to(from, MessageType::MsgAppendResponse, index);
        }
        first
    }

    fn alarms(&mut self) -> Vec<Alarm> {
        std::mem::take(&mut self.alarms)
    }

    fn replica(&self) -> &Replica {
        self.node.replica()
    }

    /// Receives a message of another replica.
    fn receive(&mut self, from: usize, kind: MessageType, index: u64) {
        let message = Message { index, ..raft(kind, self.ids[from], self.ids[0], self.term) };
        self.node.receive(from as u64 + 1, self.group, message);
    }

    /// Receives a message of another replica; returns the replies and messages that follow.
    fn react_to(
        &mut self,
        from: usize,
        kind: MessageType,
        index: u64,
    ) -> (Vec<(Ticket, Reply)>, Vec<Message>) {
        self.receive(from, kind, index);
        let Outputs { replies, sent, alarms } = self.node.drain();
        self.alarms.extend(alarms);
        (replies, sent)
    }
}

/// Context and data of the log entry of a metadata command.
fn encoded(command: &Command) -> (Bytes, Bytes) {
    let mut leader = alone(false);
    leader.command(Ticket(1), command);
    let appended = |op: WriteOp| match op {
        WriteOp::Append { group: METADATA_GROUP, entries, .. } => {
            entries.last().map(|e| (e.context.clone(), e.data.clone()))
        }
        _ => None,
    };
    leader.take_effects().round.unwrap().ops.into_iter().find_map(appended).unwrap()
}
