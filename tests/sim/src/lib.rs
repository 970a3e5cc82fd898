//! Deterministic simulation: many cores ([`weir_core::node::Node`]) over memory stores in one
//! thread. One seed gives one schedule.
//!
//! | file | simulates |
//! |---|---|
//! | `host.rs`, `shard.rs`, `network.rs` | processes, their shards, disks, clocks and streams |
//! | `driver.rs` | the turns of the shards, and their effects |
//! | `sharding.rs` | the number of shards, and faults of single shards |
//! | `large.rs` | a thousand brokers |
//! | `clients.rs` | producers, consumers, and allocation of producer ids |
//! | `groups.rs` | members of a consumer group, and what their coordinator must answer |
//! | `transactions/` | producers with transactions, and what readers may see of them |
//! | `faults.rs`, `damage.rs`, `versions.rs` | faults, an administrator, damaged entries, and upgrades |
//! | `mistakes.rs` | a person who makes mistakes, and undoes them |
//! | `balancing.rs` | uneven load, new brokers and manual moves |
//! | `compaction/` | a compacted topic, its keys, and the passes of each broker |
//! | `policies.rs` | changes of a policy and a user, and the generations that brokers enforce |
//! | `queues.rs` | declarations of queues, exchanges and bindings |
//! | `memory.rs` | a memory topic and temporary queues, with their publishers |
//! | `points/` | pauses that give the state of all groups at one instant |
//! | `archive/` | the archiver, its bucket, and readers of cold records |
//! | `oracle.rs`, `inspect.rs` | what must be true at the end, and the state of the cluster |
//! | `state.rs` | what these parts remember |
//! | `single.rs` | one core, whose disk and messages a test controls |
//! | `specs.rs` | arbitrary topics and subscriptions on one broker |

pub mod archive;
mod balancing;
mod clients;
mod compaction;
mod creations;
mod damage;
mod data_loss;
mod driver;
mod faults;
mod follower_reads;
mod groups;
mod host;
mod inspect;
mod large;
pub mod memory;
pub mod mistakes;
mod network;
mod oracle;
pub mod points;
mod policies;
pub mod queues;
pub mod restores;
mod shard;
mod sharding;
pub mod single;
pub mod specs;
mod state;
mod transactions;
mod versions;

use bytes::Bytes;
use host::Host;
use state::{Allocator, Asked, Cleaners, Consumers, Frame, Joining, Policies, Producer, Weather};
pub use state::{Faults, ShardCount, Work};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_checker::History;
use weir_core::effects::{Alarm, ReplicaEvent, Reply};
use weir_core::features::{FeatureLevel, LEVEL_MAX};
use weir_core::hash::mix;
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind, Placement};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::placement;
use weir_core::machine::metadata::state::{
    Broker, MetadataState, Start, SubscriptionSpec, TopicSpec,
};
use weir_core::node::Node;

/// Pseudorandom choices that follow from a seed.
pub struct Dice(u64);

impl Dice {
    /// Returns the next number, below `bound`.
    pub fn roll(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(1);
        mix(self.0) % bound
    }

    /// Returns true with a probability of `percent`.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.roll(100) < percent
    }

    /// Chooses an element.
    pub fn pick<T: Clone>(&mut self, of: &[T]) -> Option<T> {
        (!of.is_empty()).then(|| of[self.roll(of.len() as u64) as usize].clone())
    }
}

/// A simulated cluster with its clients and their history. Times are in ms.
pub struct World {
    seed: u64,
    dice: Dice,
    shard_count: ShardCount,
    hosts: BTreeMap<BrokerId, Host>,
    /// Frames in transit, by the time of their arrival.
    wire: BTreeMap<u64, Vec<Frame>>,
    /// If set, only these brokers learn the leaders on brokers that are not their neighbours.
    observers: Option<BTreeSet<BrokerId>>,
    /// Time of the last acknowledgement of each busy partition of a very large cluster.
    busy: BTreeMap<RaftGroupId, u64>,
    now: u64,
    /// Pairs (from, to) of brokers without a connection.
    cut: BTreeSet<(BrokerId, BrokerId)>,
    weather: Weather,
    /// Clients send no requests until then.
    lull_until: u64,
    /// Groups of the topic's partitions.
    groups: Vec<RaftGroupId>,
    subscription: u64,
    /// Newest term in which a leader reported a position, by partition.
    position_terms: BTreeMap<u32, u64>,
    /// By partition, the newest term in which a leader acknowledged a record or reported the end of
    /// the log, and the smallest end that is possible since.
    ends: BTreeMap<u32, (u64, u64)>,
    /// States in the checkpoints of all replicas, by group and index.
    states: BTreeMap<(RaftGroupId, u64), Bytes>,
    producers: Vec<Producer>,
    allocator: Allocator,
    /// `None` in a cluster without a coordinator.
    consumers: Option<Consumers>,
    /// `None` in a cluster without transactions.
    transactors: Option<transactions::state::Transactors>,
    /// `None` in a cluster that takes no points.
    points: Option<points::state::Points>,
    /// `None` in a cluster without an archive.
    archiving: Option<archive::Archiving>,
    /// `None` outside measurements, which have their own delays.
    stopwatch: Option<points::state::Stopwatch>,
    policies: Policies,
    /// Offsets that memory topics and temporary queues have acknowledged.
    in_memory: BTreeMap<RaftGroupId, BTreeSet<u64>>,
    /// `None` unless the topic is compacted.
    compaction: Option<Cleaners>,
    joining: Vec<Joining>,
    draining: Option<BrokerId>,
    /// A copy of the data was lost and is not restored yet.
    injured: bool,
    /// Requests without a reply, with the broker that received them.
    tickets: BTreeMap<Ticket, (BrokerId, Asked)>,
    next_ticket: u64,
    next_value: u64,
    /// Everything that clients observed.
    pub history: History<u64>,
    /// Number of reads of old entries for followers that were behind.
    pub fetched: u64,
    /// Number of times that a leader made its group quiescent.
    pub slept: u64,
    /// Conditions that were reported to operators.
    pub alarms: Vec<Alarm>,
    /// What the brokers have reported for their logs.
    pub events: Vec<(RaftGroupId, ReplicaEvent)>,
    /// Number of times that publishers of a partition were slowed, or slowed more.
    pub slowed: u64,
    /// Limits of publishers as the leaders reported them, bytes per second.
    paces: BTreeMap<(BrokerId, RaftGroupId), Option<u64>>,
    /// Time of the next batch for a partition whose publishers are slowed.
    paced_until: BTreeMap<RaftGroupId, u64>,
    limits: Limits,
    /// Whether brokers have one of two versions.
    mixed: bool,
    /// Whether a higher feature level was requested.
    raised: bool,
    /// Replies to records and requests of the newer version.
    pub newer: Vec<Reply>,
    /// Limit of the duration of a read of old entries.
    pub read_ms: u64,
    /// Whether brokers find damaged entries that nobody reads.
    pub scrubs: bool,
    /// Whether a batch shares its turn with the further inputs of its broker, as under load.
    pub shares_turns: bool,
    /// What all brokers have done since a test has last taken this.
    pub work: Work,
    /// Number of faults of each kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// Hash of everything that happened.
    pub trace: u64,
}

const TOPIC: &str = "default/t";
const SUBSCRIPTION: &str = "default/s";
/// Number of partitions of the topic.
const PARTITIONS: u32 = 2;
/// Simulated time at which a cluster forms, ms.
const START_MS: u64 = 1_000;
/// In a larger cluster, the brokers share the memory of the first metadata.
const OWN_METADATA_BROKERS_MAX: usize = 50;

/// Initial metadata of a cluster: one topic and one subscription.
fn first_state(
    brokers: u64,
    replicas: u32,
    topic: TopicSpec,
    level: FeatureLevel,
) -> MetadataState {
    first_state_from(0, brokers, replicas, topic, level)
}

fn first_state_from(
    first_term: u64,
    brokers: u64,
    replicas: u32,
    topic: TopicSpec,
    level: FeatureLevel,
) -> MetadataState {
    let feature_level_max = level.stored();
    // without a version, commands are applied by the rules of builds before 0.1.0
    let model = Broker { feature_level_max, version: "1".to_owned(), ..Default::default() };
    let broker = |id| Broker { id, name: format!("b-{id}"), ..model.clone() };
    let list: Vec<Broker> = (1..=brokers).map(broker).collect();
    let mut meta = MetadataState::form("sim", &list);
    meta.feature_level = level.stored();
    meta.first_term = first_term;
    let topic = placed(&meta, TOPIC, TopicSpec { partitions: PARTITIONS, replicas, ..topic });
    meta.apply(&topic.into()).expect("a right topic");
    let spec = SubscriptionSpec { start: Start::Earliest.into(), ..Default::default() };
    meta.apply(&single::subscription(spec)).expect("a right subscription");
    meta
}

/// Creates a topic on the brokers that the controller would choose.
fn placed(meta: &MetadataState, name: &str, spec: TopicSpec) -> CommandKind {
    let placed = placement::place(placement::candidates(meta), spec.partitions, spec.replicas);
    let ids = |of: &Vec<BrokerId>| Placement { brokers: of.iter().map(|b| b.0).collect() };
    let placements = placed.expect("enough brokers").iter().map(ids).collect();
    CommandKind::ApplyTopic(ApplyTopic {
        name: name.into(),
        spec,
        placements,
        ..Default::default()
    })
}

/// Limits that a few seconds of simulated traffic reach.
fn small_limits() -> Limits {
    Limits {
        checkpoint_bytes: 4_000,
        tail_bytes_max: 8_000,
        idle_ticks: 6,
        absent_ticks: 60,
        ..Default::default()
    }
}

impl World {
    /// Creates a cluster of `brokers` with one topic of `replicas` replicas.
    pub fn new(seed: u64, brokers: u64, replicas: u32) -> Self {
        Self::at_level(seed, brokers, replicas, LEVEL_MAX)
    }

    /// Creates such a cluster from brokers of the version with this feature level. If that is not
    /// the newest one, random faults include upgrades and downgrades.
    pub fn at_level(seed: u64, brokers: u64, replicas: u32, level: FeatureLevel) -> Self {
        Self::of(seed, first_state(brokers, replicas, TopicSpec::default(), level), small_limits())
    }

    /// Creates such a cluster whose logs are so short that returning replicas need checkpoints.
    pub fn with_short_logs(seed: u64, brokers: u64, replicas: u32, level: FeatureLevel) -> Self {
        let topic = TopicSpec { retention_bytes: 4_000, ..Default::default() };
        let limits = Limits { checkpoint_entries: 2, ..small_limits() };
        Self::of(seed, first_state(brokers, replicas, topic, level), limits)
    }

    /// Creates a cluster of five brokers whose partitions begin with a Raft term.
    pub fn from_term(seed: u64, term: u64) -> Self {
        Self::of(
            seed,
            first_state_from(term, 5, 3, TopicSpec::default(), LEVEL_MAX),
            small_limits(),
        )
    }

    /// Creates a cluster with a broker for each letter, which is its rack. The replicas were placed
    /// before the racks were known.
    pub fn in_racks(seed: u64, racks: &str) -> Self {
        let mut meta = first_state(racks.len() as u64, 3, TopicSpec::default(), LEVEL_MAX);
        for (id, rack) in (1..).zip(racks.chars()) {
            meta.brokers[&id].rack = rack.to_string();
        }
        Self::of(seed, meta, small_limits())
    }

    /// Creates a cluster with the given topic, replicated to all brokers, and the given limits.
    pub fn with(seed: u64, brokers: u64, topic: TopicSpec, limits: Limits) -> Self {
        Self::of(seed, first_state(brokers, brokers as u32, topic, LEVEL_MAX), limits)
    }

    fn of(seed: u64, meta: MetadataState, limits: Limits) -> Self {
        Self::without_hosts(seed, &meta, limits).form(meta)
    }

    fn without_hosts(seed: u64, meta: &MetadataState, limits: Limits) -> Self {
        Self {
            seed,
            dice: Dice(mix(seed)),
            shard_count: ShardCount::from_environment().unwrap_or(ShardCount::Fixed(1)),
            hosts: BTreeMap::new(),
            wire: BTreeMap::new(),
            observers: None,
            busy: BTreeMap::new(),
            now: START_MS,
            cut: BTreeSet::new(),
            weather: Weather::default(),
            lull_until: 0,
            groups: (0..PARTITIONS).map(|p| meta.group_of(TOPIC, p).expect("just made")).collect(),
            subscription: meta.subscriptions[SUBSCRIPTION].id,
            position_terms: BTreeMap::new(),
            ends: BTreeMap::new(),
            states: BTreeMap::new(),
            producers: (0..4).map(|i| Producer::new(i + 1, i as u32 % PARTITIONS)).collect(),
            allocator: Allocator::default(),
            consumers: None,
            transactors: None,
            points: None,
            archiving: None,
            stopwatch: None,
            policies: Default::default(),
            in_memory: BTreeMap::new(),
            compaction: meta.topics[TOPIC].spec.compaction().map(|_| Default::default()),
            joining: Vec::new(),
            draining: None,
            injured: false,
            tickets: BTreeMap::new(),
            next_ticket: 1,
            next_value: 1,
            history: History::default(),
            fetched: 0,
            slept: 0,
            alarms: Vec::new(),
            events: Vec::new(),
            slowed: 0,
            paces: BTreeMap::new(),
            paced_until: BTreeMap::new(),
            limits,
            mixed: meta.feature_level() < LEVEL_MAX,
            raised: false,
            newer: Vec::new(),
            read_ms: 20,
            shares_turns: false,
            scrubs: true,
            work: Work::default(),
            faults: BTreeMap::new(),
            trace: 0,
        }
    }

    /// Starts the brokers of a new cluster.
    fn form(mut self, state: MetadataState) -> Self {
        let meta = Arc::new(Metadata::default().after(Arc::new(state)).0);
        let is_shared = meta.brokers.len() > OWN_METADATA_BROKERS_MAX;
        let encoded = is_shared.then(|| Bytes::from(meta.encode_to_vec()));

        for id in meta.brokers.keys().copied().map(BrokerId) {
            let drift = self.dice.roll(41) as i64 - 20;
            let host = Host::new(format!("b-{}", id.0), drift);
            self.hosts.insert(id, Host { supports: meta.feature_level(), ..host });
            self.start(id);

            let node = self.node(id).expect("just started");
            match encoded.clone() {
                Some(encoded) => node.share_first_metadata(ReplicaId(id.0), meta.clone(), encoded),
                None => node.create_metadata_replica(ReplicaId(id.0), Some(meta.state())),
            }
            self.hosts.get_mut(&id).expect("a host").plan = Some(meta.state().clone());
            self.pump(id);
        }
        self
    }

    /// Forms a cluster that has not run yet again, with other limits.
    pub fn with_limits(mut self, change: impl FnOnce(&mut Limits)) -> Self {
        change(&mut self.limits);
        self.with_metadata(|_| {})
    }

    /// The same with other metadata.
    pub fn with_metadata(mut self, change: impl FnOnce(&mut MetadataState)) -> Self {
        assert_eq!(self.now, START_MS, "the cluster has already run");
        let node = self.nodes().next().expect("all brokers run");
        let mut meta = MetadataState::clone(node.metadata());
        change(&mut meta);

        self.hosts.clear();
        self.wire.clear();
        self.dice = Dice(mix(self.seed));
        self.form(meta)
    }

    /// The same with another number of shards.
    pub fn with_shards(mut self, count: ShardCount) -> Self {
        self.shard_count = count;
        self.with_limits(|_| {})
    }

    /// The same as the seed decides. Three clusters of four draw their numbers of shards, unless
    /// `SHARDS` is set. One of three sends pulses like a large cluster.
    pub fn varied(mut self) -> Self {
        let mut dice = Dice(mix(!self.seed));
        let drawn = if dice.chance(75) { ShardCount::Drawn } else { ShardCount::Fixed(1) };
        self.shard_count = ShardCount::from_environment().unwrap_or(drawn);

        self.with_limits(|limits| {
            if dice.chance(33) {
                limits.full_mesh_brokers_max = 2;
            }
        })
    }

    /// Clients send no requests for `ms`, or until [`World::heal`].
    pub fn lull(&mut self, ms: u64) {
        self.lull_until = self.now + ms;
    }

    /// Begins a planned stop of a broker. Returns the number of its groups that others could lead
    /// before.
    pub fn resign(&mut self, at: BrokerId) -> usize {
        let Some(host) = self.hosts.get_mut(&at) else { return 0 };
        let led = host.nodes().map(Node::led_with_others).sum();
        host.inputs().for_each(Node::resign);
        self.pump(at);
        led
    }

    /// Simulates `ms` with random faults.
    pub fn run(&mut self, ms: u64, faults: Faults) {
        let end = self.now + ms;
        while self.now < end {
            self.now += 1 + self.dice.roll(9);
            self.break_something(faults);
            let ids: Vec<BrokerId> = self.hosts.keys().copied().collect();
            for id in ids {
                self.step(id);
            }
            self.deliver();
            self.run_processes();
            self.administer();
            self.report_versions();
            self.produce();
            self.consume();
            self.browse_cold_records();
            self.allocate();
            self.run_members(faults);
            self.run_transactions(faults);
            self.check_follower_reads();
        }
    }

    /// Asks the partition's leader, if it has one, to transfer its leadership.
    pub fn transfer_leadership(&mut self, to: BrokerId) {
        let group = self.group();
        if let Some(node) = self.leader_of(group).and_then(|leader| self.owner(leader, group)) {
            node.transfer_leadership(group, to);
        }
    }

    /// Adds an event to the trace.
    fn note(&mut self, what: &[u64]) {
        self.trace = what.iter().fold(mix(self.trace ^ self.now), |trace, n| mix(trace ^ n));
    }

    /// An administrator creates a topic that is replicated to all brokers.
    pub fn make_topic(&mut self, name: &str, partitions: u32) {
        let controller = self.controller().expect("somebody leads the metadata");
        let meta = self.hosts[&controller].node().expect("it leads").metadata().clone();
        let replicas = meta.brokers.len() as u32;
        let spec = TopicSpec { partitions, replicas, ..Default::default() };
        self.propose(controller, Asked::Administer, placed(&meta, name, spec));
    }

    /// An administrator changes the number of the topic's replicas.
    pub fn set_replicas(&mut self, replicas: u32) {
        let controller = self.controller().expect("somebody leads the metadata");
        let spec =
            TopicSpec { replicas, ..self.metadata().expect("it leads").topics[TOPIC].spec.clone() };
        let topic = ApplyTopic { name: TOPIC.into(), spec, ..Default::default() };
        self.propose(controller, Asked::Administer, CommandKind::ApplyTopic(topic));
    }

    fn ticket(&mut self, at: BrokerId, asked: Asked) -> Ticket {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.tickets.insert(ticket, (at, asked));
        ticket
    }
}
