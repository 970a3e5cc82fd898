//! One core over a memory store. The caller passes time, and plays the other brokers.

use bytes::Bytes;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use weir_core::batch::{BatchHeader, synthetic};
use weir_core::effects::{Alarm, Envelope, Now, PeerMessage, Reply};
use weir_core::eraftpb::Message;
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{
    ApplySubscription, ApplyTopic, Command, CommandKind, Placement,
};
use weir_core::machine::metadata::state::{MetadataState, SubscriptionSpec, TopicSpec};
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_core::storage::Store as _;
use weir_store::mem::MemStore;

/// The time at which both clocks show `ms`.
pub fn at(ms: u64) -> Now {
    Now { mono_ms: ms, log_ms: ms }
}

/// Creates a topic of one partition on the brokers 1 to `replicas`.
pub fn topic(name: &str, replicas: u32, spec: TopicSpec) -> Command {
    let spec = TopicSpec { partitions: 1, replicas, ..spec };
    let placements = vec![Placement { brokers: (1..=replicas.into()).collect() }];
    let topic = ApplyTopic { name: name.into(), spec, placements, ..Default::default() };
    CommandKind::ApplyTopic(topic).into()
}

/// Creates the subscription `default/s` of the topic `default/t`.
pub fn subscription(spec: SubscriptionSpec) -> Command {
    let spec = SubscriptionSpec { topic: "default/t".into(), ..spec };
    let change = ApplySubscription { name: "default/s".into(), spec, ..Default::default() };
    CommandKind::ApplySubscription(change).into()
}

/// What a core has put out.
#[derive(Default)]
pub struct Outputs {
    /// Replies to requests.
    pub replies: Vec<(Ticket, Reply)>,
    /// Messages to other replicas.
    pub sent: Vec<Message>,
    /// Conditions that were reported to operators.
    pub alarms: Vec<Alarm>,
}

/// A [`Node`] with its disk.
pub struct Single {
    /// The core.
    pub node: Node,
    /// Its disk.
    pub store: Arc<MemStore>,
    /// The partition that the methods concern; at first that of the topic `default/t`.
    pub partition: RaftGroupId,
    broker: BrokerId,
}

impl Single {
    /// Starts a broker of a new cluster. Its first effects are not carried out yet.
    pub fn new(broker: u64, meta: &MetadataState, limits: Limits, now: Now) -> Self {
        let store = Arc::new(MemStore::default());
        let broker = BrokerId(broker);
        let mut node = Node::open(broker, store.clone(), limits, 1, now).expect("an empty store");
        node.create_metadata_replica(ReplicaId(broker.0), Some(meta));
        Self { node, store, partition: meta.group_of("default/t", 0).expect("the topic"), broker }
    }

    /// Starts the broker again from its disk, with the default limits.
    pub fn restart(&mut self, now: Now) {
        let opened = Node::open(self.broker, self.store.clone(), Limits::default(), 1, now);
        self.node = opened.expect("the store opens");
    }

    /// The replica of the partition.
    pub fn replica(&self) -> &Replica {
        self.group(self.partition).expect("the replica is open")
    }

    /// Offset of the first record that the partition keeps.
    pub fn start_offset(&self) -> u64 {
        self.replica().log().tail().start_offset()
    }

    /// Publishes a batch of `records` records to the partition.
    pub fn produce(&mut self, ticket: u64, records: u32, value: &[u8]) {
        self.produce_batch(Ticket(ticket), synthetic(records, None, value).into());
    }

    /// Publishes an encoded batch to the partition.
    pub fn produce_batch(&mut self, ticket: Ticket, data: Bytes) {
        let header = BatchHeader::validate(&data).expect("a whole batch");
        self.node.publish(ticket, self.partition, data, &header);
    }

    /// Passes a message of a replica on another broker.
    pub fn receive(&mut self, broker: u64, group: RaftGroupId, message: Message) {
        self.peer(BrokerId(broker), PeerMessage::Raft(Envelope { group, message }));
    }

    /// Writes and syncs rounds, and runs the reads of repairs, until the core has no more.
    pub fn drain(&mut self) -> Outputs {
        let mut out = Outputs::default();
        loop {
            let effects = self.take_effects();
            out.replies.extend(effects.replies);
            out.alarms.extend(effects.alarms);
            out.sent.extend(effects.messages.into_iter().map(|(_, envelope)| envelope.message));
            if effects.round.is_none() && effects.repair_reads.is_empty() {
                return out;
            }

            for read in effects.repair_reads {
                self.node.repair_read(read.run(&*self.store));
            }
            let Some(round) = effects.round else { continue };
            self.store.write(&round.ops).expect("memory takes every write");
            self.written(round.id);
            self.store.sync().expect("memory takes every sync");
            self.synced(round.id);
        }
    }

    /// As [`Self::drain`]; returns only the replies.
    pub fn settle(&mut self) -> Vec<(Ticket, Reply)> {
        self.drain().replies
    }

    /// Lets `ms` pass from `from_ms` on, in ticks of 50 ms.
    pub fn pass_time(&mut self, from_ms: u64, ms: u64) {
        for now in (from_ms..from_ms + ms).step_by(50).map(at) {
            self.tick(now);
            self.settle();
        }
    }
}

impl Deref for Single {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl DerefMut for Single {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.node
    }
}
