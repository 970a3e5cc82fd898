//! Commands to the metadata group. The leader chooses brokers for new replicas before it proposes a
//! command (see [`super::placement`]), so that all versions of the program apply it alike.

mod closing;
mod queues;

pub use closing::{BeginClosing, VoteOnClosing};
pub use queues::{
    ApplyExchange, ApplyQueuePolicy, DeclareExchange, DeclareQueue, DeleteQueue, DeleteQueuePolicy,
    LoseMemory, RetractExchange,
};

use super::names;
use super::placement::PlacementError;
use super::security::*;
use super::state::*;
use crate::features::{
    FeatureLevel, LEVEL_BASE, LEVEL_KAFKA, LEVEL_PAUSE, LEVEL_REACH, UnknownRecord,
};
use bytes::Bytes;
use prost::Message as _;
use thiserror::Error;

/// Brokers of a new partition, the preferred leader first.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Placement {
    /// Broker ids.
    #[prost(uint64, repeated, tag = "1")]
    pub brokers: Vec<u64>,
}

/// Creates or changes a topic. Partitions can be added, but not removed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ApplyTopic {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Declared properties.
    #[prost(message, required, tag = "2")]
    pub spec: TopicSpec,
    /// Uid of the resource that declares it; empty for the command line.
    #[prost(string, tag = "3")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// Brokers of the new partitions.
    #[prost(message, repeated, tag = "5")]
    pub placements: Vec<Placement>,
}

/// Creates the coordinators of consumer groups, unless they exist.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CreateCoordinators {
    /// Brokers of each coordinator.
    #[prost(message, repeated, tag = "1")]
    pub placements: Vec<Placement>,
}

/// Creates or changes a subscription.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ApplySubscription {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Declared properties.
    #[prost(message, required, tag = "2")]
    pub spec: SubscriptionSpec,
    /// Uid of the resource that declares it; empty for the command line.
    #[prost(string, tag = "3")]
    pub owner_uid: String,
    /// Generation of that resource.
    #[prost(uint64, tag = "4")]
    pub generation: u64,
    /// Makes a new subscription a queue, as a restore does. Feature level 10.
    #[prost(message, optional, boxed, tag = "70")]
    pub queue: Option<Box<Queue>>,
    /// Log time, ms. A policy's lifetime that the change brings spares older messages. Feature level 11.
    #[prost(uint64, tag = "71")]
    pub at_ms: u64,
}

/// Saves the cursors of a subscription under a name.
#[derive(Clone, PartialEq, prost::Message)]
pub struct TakeSnapshot {
    /// Full name of the subscription.
    #[prost(string, tag = "1")]
    pub subscription: String,
    /// Name of the snapshot, unique for the subscription.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// Creates the internal subscription that records which dead letters were redriven.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpenRedrive {
    /// Full name of the subscription.
    #[prost(string, tag = "1")]
    pub subscription: String,
}

/// Records that subscriptions that expire were used.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RecordUse {
    /// Full names of the subscriptions.
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
    /// Time of the use, ms since the epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// Deletes a subscription if it is due, according to its recorded use.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ExpireSubscription {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Current time, ms since the epoch.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
}

/// Deletes an object.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Delete {
    /// Full name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Uid of the resource that declares it; empty for an administrator. Another owner's object is
    /// not deleted.
    #[prost(string, tag = "2")]
    pub owner_uid: String,
    /// Only removes the owner, and keeps the object.
    #[prost(bool, tag = "3")]
    pub release: bool,
}

/// Assigns a group to other brokers.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Reassign {
    /// Raft group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The command is refused unless this is the current epoch.
    #[prost(uint64, tag = "2")]
    pub expected_epoch: u64,
    /// Brokers of the group, the preferred leader first. Those that have a replica keep it.
    #[prost(uint64, repeated, tag = "3")]
    pub brokers: Vec<u64>,
    /// Number of voters; the replicas after them are learners (metadata group). 0 if all vote.
    #[prost(uint32, tag = "4")]
    pub voters_max: u32,
    /// A damaged replica, which is replaced by a new one on the same broker; 0 for none.
    #[prost(uint64, tag = "5")]
    pub replaced: u64,
    /// The reason of the move, and the rest after it; feature level 11.
    #[prost(message, optional, tag = "80")]
    pub note: Option<MoveNote>,
}

/// Records that a group has the membership of an assignment's epoch.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct Settled {
    /// Raft group.
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// Epoch of the assignment.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// Changes the phase of a broker, or removes it.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetPhase {
    /// Broker id.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// New phase.
    #[prost(enumeration = "Phase", tag = "2")]
    pub phase: i32,
    /// Removes the broker instead. This is refused while it has a replica.
    #[prost(bool, tag = "3")]
    pub removed: bool,
}

/// Records the start of a broker, see [`Incarnation`](crate::ids::Incarnation).
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SetIncarnation {
    /// Broker id.
    #[prost(uint64, tag = "1")]
    pub broker: u64,
    /// Incarnation of its data. A lower one than the recorded one changes nothing.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
}

/// Raises the feature level of the cluster.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RaiseFeatureLevel {
    /// New level. It is refused unless every broker supports it.
    #[prost(uint32, tag = "1")]
    pub to: u32,
}

/// Records the next point of an archive; feature level 11.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ClaimArchive {
    /// The new claim.
    #[prost(message, required, tag = "1")]
    pub claim: ArchiveClaim,
    /// The command is stale unless this is the present claim to that archive.
    #[prost(message, optional, tag = "2")]
    pub expected: Option<ArchiveClaim>,
}

/// Replaces the metadata of an unused cluster by one with recovered topics; feature level 11.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct Recover {
    /// The encoded [`MetadataState`]. It contains secrets.
    #[prost(bytes = "bytes", tag = "1")]
    pub state: Bytes,
    /// The command is stale unless the metadata has this version.
    #[prost(uint64, tag = "2")]
    pub expected_version: u64,
}

impl std::fmt::Debug for Recover {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Recover").field(&self.expected_version).finish()
    }
}

/// A step of the restore of a backup; feature level 7.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Restore {
    /// Id of the restore; 0 to begin one.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The step.
    #[prost(oneof = "RestoreStep", tags = "2, 3, 4, 5")]
    pub step: Option<RestoreStep>,
}

/// Replaces the configuration of a Kafka group, and updates the subscriptions of a share group.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ConfigureGroup {
    /// Full name of the group, which need not exist.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The configuration from which the new one was derived.
    #[prost(message, required, tag = "2")]
    pub before: GroupConfig,
    /// The new configuration.
    #[prost(message, required, tag = "3")]
    pub config: GroupConfig,
    /// Limits that the subscriptions receive even if both configurations agree on them.
    #[prost(message, required, tag = "4")]
    pub named: NamedLimits,
}

/// The limits of a [`GroupConfig`] that a request sets or deletes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct NamedLimits {
    /// See [`GroupConfig::ack_deadline_ms`].
    #[prost(bool, tag = "1")]
    pub ack_deadline: bool,
    /// See [`GroupConfig::deliveries_max`].
    #[prost(bool, tag = "2")]
    pub deliveries: bool,
    /// See [`GroupConfig::in_flight_max`].
    #[prost(bool, tag = "3")]
    pub in_flight: bool,
}

/// Steps of a restore.
#[derive(Clone, PartialEq, prost::Oneof)]
#[allow(clippy::large_enum_variant)] // as in `CommandKind`
pub enum RestoreStep {
    /// Opens a restore, and aborts the one that is open.
    #[prost(message, tag = "2")]
    Begin(()),
    /// See [`RestoreStage`].
    #[prost(message, tag = "3")]
    Stage(RestoreStage),
    /// See [`RestoreCommit`].
    #[prost(message, tag = "4")]
    Commit(RestoreCommit),
    /// Deletes the staged topics, if the restore is open.
    #[prost(message, tag = "5")]
    Abort(()),
}

/// Creates a staged topic, unless it exists.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RestoreStage {
    /// Identifies the topic within its restore.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// The topic that it becomes, with the brokers of all its partitions.
    #[prost(message, required, tag = "2")]
    pub topic: ApplyTopic,
    /// Brokers of the partitions for its scheduled messages.
    #[prost(message, repeated, tag = "3")]
    pub schedule: Vec<Placement>,
}

/// Gives staged topics their names, and creates their subscriptions.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RestoreCommit {
    /// Numbers of the topics. Other staged topics are deleted.
    #[prost(uint32, repeated, tag = "1")]
    pub topics: Vec<u32>,
    /// Subscriptions to create, unless they exist.
    #[prost(message, repeated, tag = "2")]
    pub subscriptions: Vec<ApplySubscription>,
    /// Raft groups that are sealed for this restore. The command is stale if it would replace
    /// another one.
    #[prost(uint64, repeated, tag = "3")]
    pub sealed: Vec<u64>,
}

/// A command with its feature level.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Command {
    /// The command itself; `None` if it is of a newer version.
    #[prost(
        oneof = "CommandKind",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 16, 17, 18, 19, 20, 21, 22, 23, 24, \
                25, 26, 27, 28, 35, 50, 51, 60, 70, 71, 72, 73, 74, 75, 76, 77, 78, 85, 86, 87, 88, 89, \
                90, 91"
    )]
    pub kind: Option<CommandKind>,
    /// Feature level of the command; omitted for the first level. An older broker would otherwise
    /// ignore new fields of a command that it knows.
    #[prost(uint32, tag = "15")]
    pub level: u32,
    /// Id that the topic or the subscription to apply must have, or 0 if it must not exist;
    /// otherwise the command is stale. Feature level 4.
    #[prost(uint64, optional, tag = "45")]
    pub expected_id: Option<u64>,
    /// Spec that the topic to apply must have; otherwise the command is stale. Feature level 5.
    #[prost(message, optional, boxed, tag = "46")]
    pub expected_spec: Option<Box<TopicSpec>>,
    /// As [`Self::expected_spec`], for the subscription to apply. Feature level 7.
    #[prost(message, optional, boxed, tag = "47")]
    pub expected_subscription: Option<Box<SubscriptionSpec>>,
}

/// Kinds of commands.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CommandKind {
    /// Gives an id to a broker with an empty disk. It inherits the phase of the broker that had its
    /// name, and the rack unless it has its own.
    #[prost(message, tag = "1")]
    Register(Broker),
    /// Changes addresses, rack and version of a broker.
    #[prost(message, tag = "2")]
    UpdateBroker(Broker),
    /// See [`SetPhase`].
    #[prost(message, tag = "3")]
    SetPhase(SetPhase),
    /// See [`ApplyTopic`].
    #[prost(message, tag = "4")]
    ApplyTopic(ApplyTopic),
    /// Deletes a topic with its data and its subscriptions.
    #[prost(message, tag = "5")]
    DeleteTopic(Delete),
    /// See [`ApplySubscription`].
    #[prost(message, tag = "6")]
    ApplySubscription(ApplySubscription),
    /// Deletes a subscription.
    #[prost(message, tag = "7")]
    DeleteSubscription(Delete),
    /// See [`Reassign`].
    #[prost(message, tag = "8")]
    Reassign(Reassign),
    /// See [`Settled`].
    #[prost(message, tag = "9")]
    Settled(Settled),
    /// Allocates this number of producer ids, at least one.
    #[prost(uint32, tag = "10")]
    AllocateProducers(u32),
    /// Allows a broker to join under its name.
    #[prost(message, tag = "11")]
    Expect(Broker),
    /// See [`TakeSnapshot`].
    #[prost(message, tag = "12")]
    TakeSnapshot(TakeSnapshot),
    /// See [`SetIncarnation`].
    #[prost(message, tag = "13")]
    SetIncarnation(SetIncarnation),
    /// See [`OpenRedrive`].
    #[prost(message, tag = "14")]
    OpenRedrive(OpenRedrive),
    /// See [`RaiseFeatureLevel`].
    #[prost(message, tag = "16")]
    RaiseFeatureLevel(RaiseFeatureLevel),
    /// Creates or changes a policy.
    #[prost(message, tag = "17")]
    ApplyPolicy(Policy),
    /// Deletes a policy.
    #[prost(message, tag = "18")]
    DeletePolicy(Delete),
    /// Creates or changes a user.
    #[prost(message, tag = "19")]
    ApplyUser(User),
    /// Deletes a user.
    #[prost(message, tag = "20")]
    DeleteUser(Delete),
    /// Creates or changes an issuer of tokens.
    #[prost(message, tag = "21")]
    ApplyIssuer(Issuer),
    /// Deletes the issuer with this name.
    #[prost(string, tag = "22")]
    DeleteIssuer(String),
    /// See [`BeginKeyFetch`].
    #[prost(message, tag = "23")]
    BeginKeyFetch(BeginKeyFetch),
    /// See [`SetIssuerKeys`].
    #[prost(message, tag = "24")]
    SetIssuerKeys(SetIssuerKeys),
    /// Adds a revocation, or changes its end.
    #[prost(message, tag = "25")]
    Revoke(Revocation),
    /// Sets the key of the cluster, unless it has one.
    #[prost(message, tag = "26")]
    SetClusterKey(ClusterKey),
    /// See [`RecordUse`].
    #[prost(message, tag = "27")]
    RecordUse(RecordUse),
    /// See [`ExpireSubscription`].
    #[prost(message, tag = "28")]
    ExpireSubscription(ExpireSubscription),
    /// Raises [`MetadataState::first_term`].
    #[prost(uint64, tag = "35")]
    RaiseFirstTerm(u64),
    /// See [`CreateCoordinators`].
    #[prost(message, tag = "50")]
    CreateCoordinators(CreateCoordinators),
    /// See [`ConfigureGroup`].
    #[prost(message, tag = "51")]
    ConfigureGroup(Box<ConfigureGroup>),
    /// See [`Restore`].
    #[prost(message, tag = "60")]
    Restore(Restore),
    /// See [`DeclareQueue`].
    #[prost(message, tag = "70")]
    DeclareQueue(Box<DeclareQueue>),
    /// See [`DeleteQueue`].
    #[prost(message, tag = "71")]
    DeleteQueue(DeleteQueue),
    /// See [`DeclareExchange`].
    #[prost(message, tag = "72")]
    DeclareExchange(DeclareExchange),
    /// See [`RetractExchange`].
    #[prost(message, tag = "73")]
    RetractExchange(RetractExchange),
    /// See [`ApplyExchange`].
    #[prost(message, tag = "74")]
    ApplyExchange(ApplyExchange),
    /// Deletes an exchange with the bindings from it and to it.
    #[prost(message, tag = "75")]
    DeleteExchange(Delete),
    /// Adds a binding for a client, unless it exists.
    #[prost(message, tag = "76")]
    Bind(Binding),
    /// Removes a binding for a client, if it exists.
    #[prost(message, tag = "77")]
    Unbind(Binding),
    /// See [`LoseMemory`].
    #[prost(message, tag = "78")]
    LoseMemory(LoseMemory),
    /// See [`BeginClosing`].
    #[prost(message, tag = "85")]
    BeginClosing(BeginClosing),
    /// See [`VoteOnClosing`].
    #[prost(message, tag = "86")]
    VoteOnClosing(VoteOnClosing),
    /// As `Bind`, for a client that may not manage the source.
    #[prost(message, tag = "87")]
    BindAsReader(Binding),
    /// Creates or replaces a policy of queues.
    #[prost(message, tag = "88")]
    ApplyQueuePolicy(ApplyQueuePolicy),
    /// Deletes such a policy, or removes its owner.
    #[prost(message, tag = "89")]
    DeleteQueuePolicy(DeleteQueuePolicy),
    /// See [`ClaimArchive`].
    #[prost(message, tag = "90")]
    ClaimArchive(Box<ClaimArchive>),
    /// See [`Recover`].
    #[prost(message, tag = "91")]
    Recover(Recover),
}

impl Command {
    /// The lowest feature level at which brokers apply this command correctly.
    pub fn required_level(&self) -> FeatureLevel {
        let kind = self.kind.as_ref().map_or(LEVEL_BASE, CommandKind::required_level);
        let condition = self.expected_id.map_or(LEVEL_BASE, |_| LEVEL_REACH);
        let condition = self.expected_spec.as_ref().map_or(condition, |_| LEVEL_KAFKA);
        let condition = self.expected_subscription.as_ref().map_or(condition, |_| LEVEL_PAUSE);
        kind.max(condition).max(FeatureLevel::new(self.level))
    }

    /// Returns true if the command may be replicated in a cluster of feature level `level`. It must
    /// not have a higher level, and this broker must know its kind. Otherwise it would stop all
    /// brokers that cannot apply it.
    pub(crate) fn is_enabled(&self, level: FeatureLevel) -> bool {
        self.kind.is_some() && self.required_level() <= level
    }

    /// Encodes the command with its level.
    pub fn to_bytes(&self) -> Bytes {
        let level = self.required_level().stored();
        Self { level, ..self.clone() }.encode_to_vec().into()
    }

    /// Decodes a command that a broker of `supported` levels can apply.
    pub(crate) fn read(data: &Bytes, supported: FeatureLevel) -> Result<Self, UnknownRecord> {
        let command = Self::decode(data.clone())?;
        command.required_level().check(supported)?;
        if command.kind.is_none() { Err(UnknownRecord::Kind) } else { Ok(command) }
    }
}

/// Result of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The change is made, or was made before.
    Done,
    /// Id of the broker.
    Broker(u64),
    /// First of the allocated producer ids.
    Producers(u64),
    /// Id of the restore.
    Restore(u64),
    /// Id of the attempt to delete a subscription.
    Closing(u64),
}

/// Reason for which a command changed nothing.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum MetadataError {
    /// The object does not exist.
    #[error("{kind} {name} does not exist")]
    NotFound { kind: &'static str, name: String },
    /// Another resource declares the object.
    #[error("{name} belongs to another resource (uid {owner})")]
    Conflict { name: String, owner: String },
    /// The subscription has expired, and its resource has not changed since.
    #[error(
        "subscription {0} was deleted with its backlog, because it was not used for expireAfter; \
         change or re-create its resource to start again"
    )]
    Expired(String),
    /// The metadata has no room for the change. The leader says so instead of proposing.
    #[error(
        "the cluster's metadata would exceed its limit of {mib_max} MiB; delete unused topics, \
         queues, subscriptions, bindings, users or policies"
    )]
    Full { mib_max: u64 },
    /// The change is not allowed.
    #[error("{0}")]
    Invalid(String),
    /// Too few brokers would be left for all replicas.
    #[error(transparent)]
    Placement(#[from] PlacementError),
    /// The command was decided from metadata that has changed since. It must be decided again.
    #[error("metadata changed concurrently; retry")]
    Stale,
}

pub(super) fn invalid(text: impl Into<String>) -> MetadataError {
    MetadataError::Invalid(text.into())
}

pub(super) fn not_found(kind: &'static str, name: &str) -> MetadataError {
    MetadataError::NotFound { kind, name: name.to_owned() }
}

/// Refuses changes of internal objects, in case a broker has not done so before.
pub(super) fn check_not_internal(name: &str) -> Result<(), MetadataError> {
    if names::is_internal(name) {
        return Err(MetadataError::Invalid(format!(
            "{name} is internal: brokers keep it for themselves"
        )));
    }
    Ok(())
}

pub(super) fn check_owner(name: &str, owner: &str, uid: &str) -> Result<(), MetadataError> {
    if owner.is_empty() || uid.is_empty() || owner == uid {
        return Ok(());
    }
    Err(MetadataError::Conflict { name: name.to_owned(), owner: owner.to_owned() })
}

impl From<CommandKind> for Command {
    fn from(kind: CommandKind) -> Self {
        Self { kind: Some(kind), ..Self::default() }
    }
}
