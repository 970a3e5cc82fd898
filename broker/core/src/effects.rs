//! Values that cross the boundary of the core: messages between brokers, replies to requests, and
//! [`Effects`], which state when each output may take effect.

use crate::balance::report::{ReportMessage, Sample};
use crate::features::Unsupported;
use crate::ids::{BrokerId, Incarnation, RaftGroupId, ReplicaId, Ticket};
use crate::machine::channel::ChannelMessage;
use crate::machine::coordinator::eviction::Eviction;
use crate::machine::coordinator::requests::GroupOutcome;
use crate::machine::coordinator::transactions::requests::{TransactionEvent, TransactionOutcome};
use crate::machine::metadata::command::{Answer, MetadataError};
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::outages::Outages;
use crate::machine::metadata::state::MetadataState;
use crate::machine::partition::producer::SequenceError;
use crate::repair::message::RepairMessage;
use crate::repair::reads::RepairRead;
use crate::storage::{StoreError, WriteOp};
use bytes::Bytes;
use raft::eraftpb::Message;
use std::collections::BTreeSet;
use std::sync::Arc;
use thiserror::Error;

pub use crate::ids::Now;

/// Raft message between two replicas of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    /// Raft group.
    pub group: RaftGroupId,
    /// The message; its sender and receiver are replica ids.
    pub message: Message,
}

/// Announces the leader of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderAnnouncement {
    /// Raft group.
    pub group: RaftGroupId,
    /// Term of the leader.
    pub term: u64,
    /// Epoch of the assignment whose membership was just reached.
    pub settled_epoch: Option<u64>,
    /// Whether the leader cannot read or repair a part of its log, so that a move waits.
    pub is_blocked: bool,
    /// Whether the sender withdraws its announcement of this term; feature level 11.
    pub has_ended: bool,
}

/// Reports a replica of the sender whose data is damaged. The metadata leader replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedReplica {
    /// Raft group.
    pub group: RaftGroupId,
    /// The damaged replica.
    pub replica: ReplicaId,
}

/// Reports the progress of a replica's compaction to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanedReplica {
    /// Raft group.
    pub group: RaftGroupId,
    /// The replica of the sender.
    pub replica: ReplicaId,
    /// It has durably removed all records that are superseded by one before this offset.
    pub offset: u64,
}

/// Announces that a group is quiescent: its leader sends no heartbeats until the next proposal. All
/// replicas have the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asleep {
    /// Raft group.
    pub group: RaftGroupId,
    /// Term of the leader.
    pub term: u64,
    /// Index of the last entry of the log, which is committed.
    pub index: u64,
}

/// Status that a broker reports with each heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pulse {
    /// Incarnation of its data, on its disk; the default until it takes part.
    pub incarnation: Incarnation,
    /// Its log time, ms since the epoch.
    pub log_ms: u64,
    /// Median duration of its last syncs, ms; 0 if there were too few.
    pub sync_ms: u32,
    /// Whether its syncs are an order of magnitude slower than the others'. It then transfers
    /// leadership.
    pub slow: bool,
    /// Whether a table of its store is damaged. It then transfers leadership, too.
    pub is_damaged: bool,
}

/// A pulse for one receiver in a large cluster, see `node/neighbours.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacedPulse {
    /// Status of the sender.
    pub pulse: Pulse,
    /// See [`PeerMessage::LeadersHash`].
    pub leaders_hash: Option<u64>,
    /// See [`PeerMessage::DiskFull`].
    pub is_disk_full: bool,
    /// Ticks for which the receiver may get no further pulse; 0 if it gets every one.
    pub pause_ticks: u32,
    /// Whether the sender misses the receiver's pulse, and asks for one.
    pub wants_reply: bool,
}

/// Asks which incarnation of the sender the receiver knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncarnationQuery {
    /// Incarnation of the sender's data.
    pub incarnation: Incarnation,
    /// Identifies the sender's process. An answer to an earlier process is ignored.
    pub nonce: u64,
}

/// Answers an [`IncarnationQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncarnationAnswer {
    /// Nonce of the query.
    pub nonce: u64,
    /// The newest incarnation of the asking broker that the sender knows.
    pub newest: Incarnation,
    /// Whether the sender itself takes part, so that its own data is known to be the newest.
    pub takes_part: bool,
    /// Version of the metadata that names `members`.
    pub version: u64,
    /// Brokers of the cluster.
    pub members: Vec<BrokerId>,
    /// In a large cluster, the brokers that store every incarnation of the asking one.
    pub witnesses: Vec<BrokerId>,
    /// Whether the other brokers hold all data without the asking one, according to the metadata
    /// leader. The asking broker may then start without its data.
    pub rebuild: bool,
    /// Brokers whose volumes are known to be rolled back.
    pub rolled_back: Vec<BrokerId>,
    /// Log time of the sender, ms since the epoch. The asking broker compares clocks before it
    /// takes part.
    pub log_ms: u64,
}

/// Whether a broker takes part, see `node/incarnation.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Startup {
    /// Other brokers are being asked.
    #[default]
    Asking,
    /// The next incarnation is being written and synced.
    Recording,
    /// The broker votes and appends.
    TakingPart,
    /// Another broker knows a newer incarnation of this one.
    RolledBack {
        /// That incarnation.
        newest: Incarnation,
        /// The broker that knows it.
        known_by: BrokerId,
    },
}

/// Message from one broker to another.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// The sender runs. This replaces the heartbeats of quiescent groups.
    Alive,
    /// The sender runs, with its status.
    Pulse(Pulse),
    /// The same in a large cluster; feature level 11.
    PacedPulse(PacedPulse),
    /// Incarnation of the sender's data; the first message of a stream.
    Incarnation(Incarnation),
    /// The sender does not take part yet; see [`IncarnationQuery`].
    IncarnationQuery(IncarnationQuery),
    /// The answer to such a query.
    IncarnationAnswer(IncarnationAnswer),
    /// Groups that the sender leads and that become quiescent.
    Asleep(Vec<Asleep>),
    /// Message of a Raft group.
    Raft(Envelope),
    /// Groups that the sender leads.
    Leaders(Vec<LeaderAnnouncement>),
    /// Hash of all that the sender has announced and not withdrawn; feature level 11.
    LeadersHash(u64),
    /// Asks for a [`Self::LeaderList`], because the receiver has sent an unexpected hash.
    LeaderQuery,
    /// All that the sender has announced and not withdrawn.
    LeaderList(Vec<LeaderAnnouncement>),
    /// Damaged replicas of the sender.
    DamagedReplicas(Vec<DamagedReplica>),
    /// Replicas of the sender in compacted partitions that the receiver leads, or follows with a
    /// full disk.
    Cleaned(Vec<CleanedReplica>),
    /// Whether the sender's disk is too full for publishers' batches.
    DiskFull(bool),
    /// Steps of transactions for a group that the receiver leads, or an answer; feature level 9.
    Channel(ChannelMessage),
    /// A request for the copy of an entry, or its answer.
    Repair(RepairMessage),
    /// A request of the controller for the receiver's bytes and load, or its answer.
    Report(ReportMessage),
}

/// Why a request was not carried out. It changed nothing, except after [`Refusal::LeadershipLost`],
/// when it may have.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// Another replica leads.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Leadership went while the request was under way: it may or may not take effect.
    #[error("leadership moved while the request was under way; whether it took effect is unknown")]
    LeadershipLost,
    /// Too much is under way.
    #[error("too much is waiting to be replicated")]
    Overloaded,
    /// No majority of the partition's replicas has space on its disk.
    #[error(
        "the disks of a majority of the partition's replicas are full; \
         make room, or give them larger volumes"
    )]
    DiskFull,
    /// The backlog of a subscription has reached its quota.
    #[error(
        "the backlog of a subscription of this partition is full; \
         retry once its consumers have caught up, or raise its backlog quota"
    )]
    BacklogFull,
    /// A subscription still needs records that were to be deleted.
    #[error(
        "a subscription has not acknowledged the records from offset {offset} on, or they wait \
         for a transaction; seek or delete it first"
    )]
    Unacknowledged { offset: u64 },
    /// A restore is about to replace the partition, or the deletion of its queue is being decided.
    #[error(
        "a backup is being restored into the topic, or its queue is being deleted; retry when \
         that has ended, or end a restore that was interrupted with `weir restore --abort`"
    )]
    Sealed,
    /// The cluster is a standby, or has stopped for one.
    #[error(
        "the cluster is a standby, or was demoted or replaced; use the primary cluster, or promote \
         this one"
    )]
    Standby,
    /// A restore would replace records.
    #[error("the partition has records")]
    HasRecords,
    /// A restored batch does not continue the log.
    #[error("the restored batch begins at offset {offset}, and the log ends at {end}")]
    Misplaced { offset: u64, end: u64 },
    /// No such group here.
    #[error("this broker holds no replica of the partition")]
    UnknownGroup,
    /// Idempotence.
    #[error("{0}")]
    Sequence(SequenceError),
    /// A transactional batch belongs to no open transaction.
    #[error(
        "the partition is in no open transaction of the producer, which may be fenced or expired; \
         abort the transaction"
    )]
    NotEnlisted,
    /// The record needs a higher feature level than the cluster has.
    #[error(
        "the change needs a higher feature level than the cluster has, which is {level}; \
         upgrade all brokers and finalize the upgrade"
    )]
    FeatureNotEnabled { level: u32 },
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// A batch is committed.
    Published { base_offset: u64, append_time_ms: u64 },
    /// A transactional batch has the sequence numbers of a committed one, and other bytes.
    Mismatch(Box<Mismatch>),
    /// A control record is committed.
    Done,
    /// A metadata command was applied.
    Metadata(Result<Answer, MetadataError>),
    /// A coordinator has decided a request, and what it depends on is committed.
    Group(Box<GroupOutcome>),
    /// The same for a request about a transaction.
    Transaction(Box<TransactionOutcome>),
    /// Not carried out.
    Refused(Refusal),
}

/// A batch with the sequence numbers of a committed one. Some clients encode their records again for
/// each attempt, so it may still be a repetition. The caller decides that, because the core decodes
/// no records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    /// The batch of the request.
    pub sent: Bytes,
    /// Offset of the first stored record.
    pub base_offset: u64,
    /// Append time of the last applied entry, in ms since the epoch.
    pub append_time_ms: u64,
    /// Whether the stored batch may be a late one of an aborted transaction.
    pub may_be_late: bool,
    /// The answer unless the records repeat the stored ones.
    pub refusal: Refusal,
}

/// Work for the disk: one atomic write, and a sync after it if `sync` is set.
#[derive(Debug)]
pub struct Round {
    /// Number of the round.
    pub id: u64,
    /// Changes to write.
    pub ops: Vec<WriteOp>,
    /// Whether the round must be synced before `Node::synced` is called.
    pub sync: bool,
    /// Whether acknowledgements wait only for the write, and so for `Node::written`.
    pub ack_on_write: bool,
}

/// Old entries to read from the store for a follower that is behind. The result is given to
/// `Node::fetched`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fetch {
    /// Raft group.
    pub group: RaftGroupId,
    /// First index, inclusive.
    pub low: u64,
    /// Last index, exclusive.
    pub high: u64,
    /// Limit in bytes; at least one entry is always returned.
    pub bytes_max: u64,
}

/// Condition that needs an operator.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
pub enum Alarm {
    /// The data of a broker is older than what others know of it.
    #[error(
        "the volume of broker {broker} is rolled back: its data has incarnation {data}, \
         {newest} is known; the broker neither votes nor appends with it"
    )]
    RolledBack { broker: BrokerId, data: Incarnation, newest: Incarnation },
    /// A replica has committed records that the leader of its group lacks, or has others in their
    /// place.
    #[error(
        "group {group}: the replica of broker {follower} has entries up to index {committed} \
         committed that the leader on broker {leader} does not have: acknowledged records are \
         missing there"
    )]
    CommittedLogLost { group: RaftGroupId, leader: BrokerId, follower: BrokerId, committed: u64 },
    /// A broker of a large cluster cannot start, because none of its witnesses answers.
    #[error(
        "broker {broker} waits to start: none of the brokers {ids:?} answers, which know whether \
         its volume was rolled back; start one of them, or if all are lost for good, see \
         \"After a lost majority\" in the manual",
        ids = Vec::from_iter(.witnesses.iter().map(|id| id.0))
    )]
    WitnessesSilent { broker: BrokerId, witnesses: Vec<BrokerId> },
}

/// A change at a replica of this broker, for the broker's log. No decision depends on it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaEvent {
    /// The replica became leader. `previous` is the broker of the last leader that it knew.
    Elected { term: u64, previous: Option<BrokerId>, cause: ElectionCause },
    /// The replica's leadership of `term` ended.
    SteppedDown { term: u64, cause: StepDownCause },
    /// The replica leads, and has applied a new membership.
    MembersChanged { voters: Vec<BrokerId>, learners: Vec<BrokerId> },
    /// A new leader replaced the replica's uncommitted entries from this offset on.
    Truncated { offset: u64 },
    /// The leader's checkpoint replaced the replica's log, which continues at this offset.
    CheckpointInstalled { offset: u64 },
    /// The replica leads a coordinator, and has removed a member of a consumer group.
    MemberEvicted(Box<Eviction>),
}

/// Why a replica started the election that it won.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionCause {
    /// The connection from the leader's broker broke.
    ConnectionLost,
    /// The leader sent no heartbeat within the election timeout.
    LeaderSilent,
    /// The leader transferred its leadership.
    Transfer,
    /// The replica has known no other leader since it was opened, or since it last led.
    NoLeader,
}

/// Why a replica no longer leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDownCause {
    /// It transferred leadership to the replica on this broker.
    Transfer(Option<BrokerId>, TransferCause),
    /// No majority answered within the election timeout.
    QuorumLost,
    /// Another replica has begun a newer term.
    NewerTerm,
    /// It is no longer a voter.
    Removed,
}

/// Why a leader transfers its leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferCause {
    /// The caller of the core asked for it.
    Requested,
    /// The preferred leader has caught up.
    PreferredLeader,
    /// The leader's replica is moved or replaced.
    Reassigned,
    /// The broker is stopping.
    Stopping,
    /// The broker's disk is nearly full.
    DiskFull,
    /// The broker's disk is much slower than the others.
    DiskSlow,
    /// The broker's clock differs from the others.
    ClockSkew,
    /// The broker's store is damaged.
    StoreDamaged,
}

/// Message between the shards of one broker, for `Node::take_handoff`.
#[derive(Debug)]
pub struct Handoff(pub(crate) HandoffKind);

#[derive(Clone, Debug)]
pub(crate) enum HandoffKind {
    /// A shard has further effects, and asks for another turn.
    Turn,
    Summary(Arc<Summary>),
    /// The disk has confirmed the first shard's rounds up to this one.
    Confirmed(u64),
    /// A further shard has synced this incarnation, which the first one tells the other brokers.
    Marked(Incarnation),
    /// A shard's [`Effects::announce`].
    Announce(Vec<LeaderAnnouncement>),
    /// A shard's [`Effects::damaged_replicas`].
    Damaged(Vec<DamagedReplica>),
    /// A shard needs the list of a broker's leaders.
    LeaderQuery(BrokerId),
    /// A message to send to a group's leader, which the group's shard knows best.
    SendChannel(Box<ChannelMessage>),
    /// A message that has arrived from another broker.
    TakeChannel(Box<ChannelMessage>),
    /// The first shard needs samples for a report.
    SampleQuery,
    Samples(Vec<Sample>),
}

/// What the first shard decides for all shards.
#[derive(Debug)]
pub(crate) struct Summary {
    pub(crate) meta: Arc<Metadata>,
    /// The groups whose subscriptions have changed since the last summary.
    pub(crate) with_other_readers: BTreeSet<RaftGroupId>,
    /// The first shard's round that writes this metadata.
    pub(crate) metadata_round: u64,
    pub(crate) startup: Startup,
    pub(crate) incarnation: Incarnation,
    pub(crate) is_outdated: bool,
    pub(crate) has_caught_up: bool,
    pub(crate) holds_memory_topics: bool,
}

/// Everything that the node requests.
#[derive(Default)]
pub struct Effects {
    /// A record that this version does not support. The process must exit without carrying out
    /// anything else, and the node must not be used again.
    pub fatal: Option<Box<Unsupported>>,
    /// Round to write.
    pub round: Option<Round>,
    /// Messages to shards of this broker, which may include the sender. They must arrive in order,
    /// and before any request that has seen `metadata` or `replies`.
    pub handoffs: Vec<(usize, Handoff)>,
    /// Raft messages to send now.
    pub messages: Vec<(BrokerId, Envelope)>,
    /// Reads to start. Nothing else waits for them.
    pub fetches: Vec<Fetch>,
    /// The same for repairs.
    pub repair_reads: Vec<RepairRead>,
    /// Groups led here, to announce to all other brokers.
    pub announce: Vec<LeaderAnnouncement>,
    /// See [`PeerMessage::LeadersHash`]. It follows `pulse` and `announce` in their frame.
    pub leaders_hash: Option<u64>,
    /// Damaged replicas, to report to all other brokers.
    pub damaged_replicas: Vec<DamagedReplica>,
    /// Whether this broker's disk is too full for batches, to report to all other brokers.
    pub disk_full: Option<bool>,
    /// Status of this broker, to report to all other brokers.
    pub pulse: Option<Pulse>,
    /// Messages to single brokers.
    pub direct: Vec<(BrokerId, PeerMessage)>,
    /// Groups that become quiescent, to announce to the brokers of their replicas after `messages`.
    pub asleep: Vec<(BrokerId, Asleep)>,
    /// Replies to requests.
    pub replies: Vec<(Ticket, Reply)>,
    /// Groups whose high watermark changed, with the new one.
    pub advanced: Vec<(RaftGroupId, u64)>,
    /// Groups whose known leader changed, and groups led here that begin to serve readers.
    pub leaders: Vec<RaftGroupId>,
    /// New metadata.
    pub metadata: Option<Arc<MetadataState>>,
    /// Groups whose replica here was opened, removed or quarantined.
    pub opened: Vec<RaftGroupId>,
    /// Damage and failed reads, for the log and the metrics.
    pub damage: Vec<Damage>,
    /// Conditions that need an operator, each reported once.
    pub alarms: Vec<Alarm>,
    /// New state of the guard against rolled-back volumes.
    pub startup: Option<Startup>,
    /// The brokers whose volumes are known to be rolled back, if they changed.
    pub rolled_back: Option<BTreeSet<BrokerId>>,
    /// The brokers that are silent or have a full disk, if they changed.
    pub outages: Option<Outages>,
    /// The newest known incarnation, if this broker's volume was rolled back and the others have
    /// all data without it. The broker must start again as a new one, without its data.
    pub start_without_data: Option<Incarnation>,
    /// New limits of what may be published to a group, bytes per second; `None` for no limit.
    pub paces: Vec<(RaftGroupId, Option<u64>)>,
    /// What transactions have done, for the metrics and the log.
    pub transactions: Vec<TransactionEvent>,
    /// What has happened to replicas, for the log.
    pub events: Vec<(RaftGroupId, ReplicaEvent)>,
}

/// Damaged data or a failed read, and its consequence for the replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// An entry of this size was replaced by a copy.
    Repaired { error: StoreError, bytes: u64 },
    /// No repair helps: the partition's other replicas rebuild this one under a new id.
    Quarantined(StoreError),
    /// The replica cannot be opened and no other replica supplies its data, or reading it failed for
    /// a reason that may pass. It takes no part, and nothing is written about it.
    NotOpened(StoreError),
    /// No other replica supplies the data. The replica serves what can be read.
    KeptInService(StoreError),
    /// A read failed for a reason that may pass; it is retried.
    ReadFailed(StoreError),
}

impl Damage {
    /// The error behind it.
    pub fn error(&self) -> &StoreError {
        match self {
            Self::Repaired { error, .. }
            | Self::Quarantined(error)
            | Self::NotOpened(error)
            | Self::KeptInService(error)
            | Self::ReadFailed(error) => error,
        }
    }
}

/// Free space of a disk, in the order in which it runs out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskSpace {
    /// There is enough.
    #[default]
    Available,
    /// Publishers' batches are refused.
    Low,
    /// Leaders' batches are refused, too. The rest is for small records.
    Full,
    /// The broker's own partitions accept no acknowledgements either, only records that free space.
    Spent,
    /// The same holds for records of leaders. A leader stops before its followers do, because the
    /// record that frees space follows those that the leader has accepted.
    Exhausted,
}
