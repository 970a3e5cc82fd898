//! State of the metadata group. A checkpoint contains its parts as protobuf messages, so tags are
//! stable.

mod adoption;
mod archive;
mod assignment;
mod backlog;
mod cleanup;
mod closing;
mod group_config;
mod loss;
mod queue;
mod queue_policy;
mod routes;
pub(super) mod specs;
mod staged;
mod subscriptions;

pub use adoption::AdoptedGroup;
pub use archive::{ArchiveClaim, Recovery};
pub use assignment::{Assignment, MoveNote, MoveReason, ReplicaRecord};
pub use backlog::{BacklogQuota, Expired};
pub use cleanup::{Cleanup, CleanupPolicy, DELETE_RETENTION_MS_DEFAULT, DIRTY_PERCENT_DEFAULT};
pub use closing::{Closing, Conditions, Obstacle};
pub use group_config::{GroupConfig, MemberTiming};
pub use loss::AcceptedLoss;
pub use queue::{DeadLetterExchange, EarlierLifetime, Owner, Queue, QueueSettings};
pub(crate) use queue_policy::{CompiledPolicy, in_namespace};
pub use queue_policy::{Governed, QueuePolicies, QueuePolicy};
pub use routes::PREDEFINED;
pub(crate) use routes::StoredRoutes;
pub use routes::{
    Argument, Binding, BoundBy, Exchange, ExchangeKind, ExchangePolicy, ExchangeSpec, Routes,
    predefined,
};
pub use specs::{Mode, Push, Start, SubscriptionSpec, TopicSpec};
pub use staged::{Restores, Staged};
pub use subscriptions::Subscriptions;

use crate::features::FeatureLevel;
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use crate::machine::metadata::names;
use crate::machine::metadata::security::Security;
use crate::pattern;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// Limit of the voters of the metadata group. The other brokers are learners.
pub const METADATA_VOTERS_MAX: usize = 5;

/// Phase in the life of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Phase {
    /// It may have replicas.
    Active = 0,
    /// Its replicas are moved to other brokers, and then it is removed.
    Draining = 1,
    /// Its disk was lost, and its replicas are replaced.
    Lost = 2,
    /// An administrator has allowed it to join, and it has not joined yet.
    Expected = 3,
}

/// A broker.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Broker {
    /// Id; never used again.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Name, for instance that of its pod. With a new disk, it has the same name and a new id.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Address for clients, `host:port`.
    #[prost(string, tag = "3")]
    pub client_address: String,
    /// Address for other brokers.
    #[prost(string, tag = "4")]
    pub peer_address: String,
    /// Address for administrators.
    #[prost(string, tag = "5")]
    pub admin_address: String,
    /// Failure domain; empty for none.
    #[prost(string, tag = "6")]
    pub rack: String,
    /// See [`Phase`].
    #[prost(enumeration = "Phase", tag = "7")]
    pub phase: i32,
    /// The newest recorded [`Incarnation`](crate::ids::Incarnation) of its data, at least that of
    /// its last start.
    #[prost(uint64, tag = "8")]
    pub incarnation: u64,
    /// Reason for which its predecessor was rebuilt, if it was; for users.
    #[prost(string, tag = "9")]
    pub rebuilt_because: String,
    /// Highest feature level that its program supports; 0 for the first level.
    #[prost(uint32, tag = "10")]
    pub feature_level_max: u32,
    /// Version of its program.
    #[prost(string, tag = "11")]
    pub version: String,
    /// Addresses of its further listeners, by name. The main listener is at `client_address`.
    #[prost(btree_map = "string, string", tag = "12")]
    pub listeners: std::collections::BTreeMap<String, String>,
}

impl Broker {
    /// Address for the clients of a listener; that of the main listener if it has no other.
    pub fn address_of(&self, listener: &str) -> &str {
        self.listeners.get(listener).unwrap_or(&self.client_address)
    }

    /// The highest feature level that the broker's program supports.
    pub fn supported_level(&self) -> FeatureLevel {
        FeatureLevel::new(self.feature_level_max)
    }
}

/// A topic.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Topic {
    /// Id; never used again.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Full name, `namespace/name`.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Declared properties.
    #[prost(message, required, tag = "3")]
    pub spec: TopicSpec,
    /// Raft groups of its partitions, in order.
    #[prost(uint64, repeated, tag = "4")]
    pub groups: Vec<u64>,
    /// Uid of the resource that declares it.
    #[prost(string, tag = "5")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "6")]
    pub generation: u64,
    /// Set while a restore writes the topic; feature level 7.
    #[prost(message, optional, boxed, tag = "60")]
    pub staged: Option<Box<Staged>>,
    /// Whether it belongs to a temporary queue, and so has no other reader; feature level 10.
    #[prost(bool, tag = "70")]
    pub is_temporary: bool,
}

impl Topic {
    /// Returns true if brokers keep this topic for themselves.
    pub fn is_internal(&self) -> bool {
        names::is_internal(&self.name) || !self.spec.schedule_for.is_empty()
    }

    /// Returns true unless it is internal or temporary.
    pub fn is_listed(&self) -> bool {
        !self.is_internal() && !self.is_temporary
    }

    /// Returns true if this topic holds scheduled messages of `topic`, and not those of an earlier
    /// topic with the same name.
    pub fn schedules_for(&self, topic: &Topic) -> bool {
        self.spec.schedule_for == topic.name && self.id > topic.id
    }

    /// Returns true if a pattern of topics selects this one. Internal and temporary topics match no
    /// pattern.
    pub(crate) fn matches(&self, pattern: &str) -> bool {
        self.is_listed() && pattern::matches_topic(pattern, &self.name)
    }
}

impl SubscriptionSpec {
    /// Returns true if it limits the age of its messages, or its backlog.
    pub fn has_limits(&self) -> bool {
        self.message_ttl_ms > 0 || self.backlog_quota.is_some()
    }

    /// Returns true if the subscription reads a topic.
    pub fn reads(&self, topic: &Topic) -> bool {
        if !pattern::is_pattern(&self.topic) {
            return self.topic == topic.name;
        }
        topic.matches(&self.topic)
    }
}

/// A subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Subscription {
    /// Id; never used again.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Full name, `namespace/name`.
    #[prost(string, tag = "2")]
    pub name: String,
    /// The properties in effect. Only a policy makes them differ from [`Self::declared_spec`].
    #[prost(message, required, tag = "3")]
    pub spec: SubscriptionSpec,
    /// Id of its topic; 0 for a pattern.
    #[prost(uint64, tag = "4")]
    pub topic_id: u64,
    /// Uid of the resource that declares it.
    #[prost(string, tag = "5")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "6")]
    pub generation: u64,
    /// For a snapshot, the id of its subscription; otherwise 0. A snapshot is not delivered.
    #[prost(uint64, tag = "7")]
    pub snapshot_of: u64,
    /// For a snapshot, its name, unique for the subscription.
    #[prost(string, tag = "8")]
    pub snapshot_name: String,
    /// For a record of redriven dead letters, the id of their subscription; otherwise 0. It is
    /// deleted with that subscription, and does not hold back retention.
    #[prost(uint64, tag = "9")]
    pub redrive_of: u64,
    /// Last recorded use of a subscription that expires, ms since the epoch; otherwise 0.
    #[prost(uint64, tag = "10")]
    pub used_ms: u64,
    /// Set for a queue, with the settings of its policy; feature level 10.
    #[prost(message, optional, boxed, tag = "70")]
    pub queue: Option<Box<Queue>>,
    /// The last attempt to delete it on conditions; feature level 11.
    #[prost(message, optional, boxed, tag = "80")]
    pub closing: Option<Box<Closing>>,
    /// Whether it is a temporary queue whose deletion waits only for its dead letters. Nothing is
    /// routed to it, and no client finds it; feature level 11.
    #[prost(bool, tag = "81")]
    pub is_ending: bool,
    /// Set while a policy applies to the queue; feature level 11.
    #[prost(message, optional, boxed, tag = "82")]
    pub governed: Option<Box<Governed>>,
}

impl Subscription {
    /// Full name of the policy of a queue.
    pub fn policy(&self) -> Option<&str> {
        self.governed.as_ref().map(|governed| governed.policy.as_str())
    }

    /// The spec as it was applied, without the settings of a policy.
    pub fn declared_spec(&self) -> &SubscriptionSpec {
        self.governed.as_ref().map_or(&self.spec, |governed| &governed.spec)
    }

    /// As [`Self::declared_spec`], for the properties of a queue.
    pub fn declared_queue(&self) -> Option<&Queue> {
        self.governed.as_ref().map(|governed| &governed.queue).or(self.queue.as_deref())
    }

    /// Returns true if a resource or a manifest declares it, so that clients cannot delete it.
    pub fn is_administered(&self) -> bool {
        !self.owner_uid.is_empty() || self.spec.queue.is_some()
    }

    /// The attempt to delete it that is under way. No consumer may attach meanwhile.
    pub fn open_closing(&self) -> Option<&Closing> {
        self.closing.as_deref().filter(|closing| !closing.pending.is_empty())
    }

    /// Returns false if messages that are not delivered again are dropped.
    pub fn has_dead_letters(&self) -> bool {
        !self.spec.dead_letter_topic.is_empty()
            || self.queue.as_ref().is_some_and(|queue| queue.dead_letters.is_some())
    }

    /// For a temporary queue, its owner.
    pub fn owner(&self) -> Option<Owner> {
        self.queue.as_ref()?.owner
    }

    /// Returns true if its dispatchers must run without consumers. Any message of a queue may
    /// expire, and its dead letter is expected in time.
    pub fn needs_dispatchers(&self) -> bool {
        self.spec.has_limits() || self.queue.as_ref().is_some_and(|q| q.dead_letters.is_some())
    }

    /// For a snapshot, the name by which users know it; otherwise empty.
    pub fn snapshot(&self) -> &str {
        self.name.split_once('@').map_or(self.snapshot_name.as_str(), |(_, legacy)| legacy)
    }
}

/// Complete state of the metadata group. Its maps are persistent: a clone shares all entries, and a
/// change copies only the few that are stored beside the changed one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetadataState {
    /// Cluster id.
    pub cluster_id: String,
    /// Number of applied commands.
    pub version: u64,
    /// Last allocated id. All objects share one sequence, and ids are never used again.
    pub last_id: u64,
    /// Next producer id.
    pub next_producer_id: u64,
    /// Brokers by id.
    pub brokers: OrdMap<u64, Broker>,
    /// Topics by full name.
    pub topics: OrdMap<String, Topic>,
    /// Assignments by group id, including that of the metadata group (0).
    pub groups: OrdMap<u64, Assignment>,
    /// Subscriptions by full name.
    pub subscriptions: Subscriptions,
    /// Groups whose topic was deleted. Brokers remove stored data only after such a record.
    pub deleted_groups: OrdMap<u64, bool>,
    /// The same from feature level 10 on: first and last ids of ranges whose groups are all deleted.
    /// Ranges are joined unless a group lies between them, so their number is bounded.
    pub deleted_ranges: OrdMap<u64, u64>,
    /// Feature level of the cluster; 0 for the first level.
    pub feature_level: u32,
    /// Policies, users, issuers and revocations; feature level 3.
    pub security: Security,
    /// Subscriptions that have expired, by full name; feature level 4.
    pub expired: OrdMap<String, Expired>,
    /// Raft term with which new partitions begin; feature level 5. It is raised before a topic is
    /// deleted, because Kafka's clients ignore a leader whose epoch is lower than an earlier one
    /// for the same name.
    pub first_term: u64,
    /// The latest restores; feature level 7.
    pub restores: Restores,
    /// Exchanges and bindings; feature level 10.
    pub routes: Routes,
    /// Accepted losses of data, the oldest first; feature level 11.
    pub losses: Vec<AcceptedLoss>,
    /// Policies of queues and exchanges; feature level 11.
    pub queue_policies: QueuePolicies,
    /// Configurations of Kafka's groups, by full name; feature level 11.
    pub group_configs: OrdMap<String, GroupConfig>,
    /// Claims to archives, the one that was used last at the end; feature level 11.
    pub archives: Vec<ArchiveClaim>,
    /// Set if the cluster was promoted from a standby; feature level 11.
    pub recovery: Option<Recovery>,
}

impl MetadataState {
    /// Groups that another state assigns differently, whose topic is declared differently there, or
    /// of which only one state records the deletion.
    pub(crate) fn changed_groups(&self, before: &Self) -> BTreeSet<RaftGroupId> {
        let groups = before.groups.diff(&self.groups).map(|item| *key(&item));
        let deleted = before.deleted_groups.diff(&self.deleted_groups).map(|item| *key(&item));
        let of_topics = before.topics.diff(&self.topics).flat_map(|item| match item {
            DiffItem::Add(_, topic) | DiffItem::Update { new: (_, topic), .. } => &topic.groups[..],
            DiffItem::Remove(..) => &[],
        });
        groups.chain(deleted).chain(of_topics.copied()).map(RaftGroupId).collect()
    }

    /// Ranges of deleted groups that another state does not record in this way.
    pub(crate) fn changed_ranges(&self, before: &Self) -> Vec<RangeInclusive<RaftGroupId>> {
        let firsts = before.deleted_ranges.diff(&self.deleted_ranges).map(|item| *key(&item));
        let range =
            |first| Some(RaftGroupId(first)..=RaftGroupId(*self.deleted_ranges.get(&first)?));
        firsts.filter_map(range).collect()
    }

    /// Returns true if the deletion of a group is recorded.
    pub fn is_deleted(&self, RaftGroupId(group): RaftGroupId) -> bool {
        self.deleted_groups.contains_key(&group)
            || self.deleted_ranges.get_prev(&group).is_some_and(|(_, last)| group <= *last)
    }

    /// The highest feature level that all running brokers support, at least the cluster's.
    pub fn common_level(&self) -> FeatureLevel {
        let levels = self.running_brokers().map(Broker::supported_level);
        levels.min().unwrap_or(self.feature_level()).max(self.feature_level())
    }

    /// Brokers that have joined and whose data is not lost.
    pub fn running_brokers(&self) -> impl Iterator<Item = &Broker> {
        let runs = |b: &&Broker| matches!(b.phase(), Phase::Active | Phase::Draining);
        self.brokers.values().filter(runs)
    }

    /// Feature level of the cluster. Records of higher levels are not written.
    pub fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::new(self.feature_level)
    }

    /// Initial state of a cluster with these brokers. Up to five of them vote.
    pub fn form(cluster_id: &str, brokers: &[Broker]) -> Self {
        let replicas = brokers
            .iter()
            .enumerate()
            .map(|(at, b)| ReplicaRecord {
                id: b.id,
                broker: b.id,
                learner: at >= METADATA_VOTERS_MAX,
            })
            .collect();
        Self {
            cluster_id: cluster_id.to_owned(),
            version: 1,
            last_id: brokers.iter().map(|b| b.id).max().unwrap_or(0),
            next_producer_id: 1,
            brokers: brokers.iter().map(|b| (b.id, b.clone())).collect(),
            groups: OrdMap::unit(METADATA_GROUP.0, Assignment { replicas, ..Default::default() }),
            ..Default::default()
        }
    }

    /// A broker by id.
    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id.0)
    }

    /// Returns true if a broker's disk was lost, or the broker is removed.
    pub(crate) fn is_lost(&self, broker: u64) -> bool {
        self.brokers.get(&broker).is_none_or(|broker| broker.phase() == Phase::Lost)
    }

    /// The broker with a name, unless it is lost.
    pub fn broker_named(&self, name: &str) -> Option<&Broker> {
        self.brokers.values().find(|b| b.name == name && b.phase() != Phase::Lost)
    }

    /// Returns true if a broker has a replica of the metadata group.
    pub fn follows_metadata(&self, broker: u64) -> bool {
        self.assignment(METADATA_GROUP).is_some_and(|a| a.replica_on(BrokerId(broker)).is_some())
    }

    /// Assignment of a group.
    pub fn assignment(&self, group: RaftGroupId) -> Option<&Assignment> {
        self.groups.get(&group.0)
    }

    /// Raft group of a partition.
    pub fn group_of(&self, topic: &str, partition: u32) -> Option<RaftGroupId> {
        self.topics.get(topic)?.groups.get(partition as usize).map(|g| RaftGroupId(*g))
    }

    /// Returns true if a full name is reserved, or is that of an internal topic or subscription.
    pub fn is_internal(&self, name: &str) -> bool {
        // the position of a schedule has the name of the schedule
        names::is_internal(name)
            || self.topics.get(name).is_some_and(Topic::is_internal)
            || self.subscriptions.get(name).is_some_and(|s| s.snapshot_of != 0)
    }

    /// Topic with the scheduled messages of a topic, if it exists. Of two, it is the one to which
    /// the offsets of new messages refer.
    pub fn schedule_of(&self, topic: &Topic) -> Option<&Topic> {
        self.topics.get(&names::scheduled(topic.id)).or_else(|| self.legacy_schedule_of(topic))
    }

    /// Topic with a legacy name that has scheduled messages of a topic.
    pub fn legacy_schedule_of(&self, topic: &Topic) -> Option<&Topic> {
        self.topics.get(&names::legacy_scheduled(&topic.name)).filter(|t| t.schedules_for(topic))
    }

    /// A snapshot of a subscription.
    pub fn snapshot(&self, subscription: &str, name: &str) -> Option<&Subscription> {
        let id = self.subscriptions.get(subscription)?.id;
        let legacy = || self.subscriptions.get(&names::legacy_snapshot(subscription, name));
        self.subscriptions.get(&names::snapshot(id, name)).or_else(legacy)
    }

    pub(crate) fn take_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

/// Key of a difference between two maps.
fn key<'a, K, V>(item: &DiffItem<'a, 'a, K, V>) -> &'a K {
    match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { new: (key, _), .. } => key,
    }
}
