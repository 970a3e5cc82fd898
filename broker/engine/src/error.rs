//! Errors of the broker's operations. They contain nothing of a wire protocol: each protocol maps
//! the [`Class`] of an [`ErrorKind`] to its own code, and lists the kinds that it names otherwise.

use weir_core::batch::BatchError;
use weir_core::effects::Refusal;
use weir_core::machine::channel::Pressure;
use weir_core::machine::coordinator::transactions::records::ConflictKind;
use weir_core::machine::coordinator::transactions::requests::TransactionError;
use weir_core::machine::metadata::command::MetadataError;
use weir_core::machine::metadata::placement::PlacementError;
use weir_core::machine::partition::producer::SequenceError;
use weir_core::storage::StoreError;

/// When a refused request can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Once the request or the cluster is changed.
    Never,
    /// Unchanged, after a pause.
    Later,
    /// Unchanged, at the leader of the partition.
    AtLeader,
}

/// What a refusal means to a client of any protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The request names something that does not exist.
    NotFound,
    /// The request can succeed once a start, a failover or a concurrent change is complete.
    Unavailable,
    /// The request can succeed once a quota, memory or a disk has capacity again.
    Exhausted,
    /// The request is valid, but not in the present state.
    Precondition,
    /// The request names a position outside of a log.
    OutOfRange,
    /// The broker or its data has a fault.
    Internal,
    /// The request is invalid in any state.
    Invalid,
    /// The caller has no valid credential.
    Unauthenticated,
    /// The caller may not make the request.
    Denied,
}

macro_rules! kinds {
    ($([$class:ident] $($(#[doc = $doc:literal])+ $kind:ident = $reason:literal,)+)+) => {
        /// Why a request is refused: one kind for each condition on which a client can act. Kinds
        /// with the same reason differ in their codes, or only within the broker.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ErrorKind {
            $($($(#[doc = $doc])+ $kind,)+)+
        }

        impl ErrorKind {
            /// All kinds.
            pub const ALL: &[Self] = &[$($(Self::$kind,)+)+];

            /// Stable identifier for programs. It is also the label of `weir_rejected_total`.
            pub const fn reason(self) -> &'static str {
                match self {
                    $($(Self::$kind => $reason,)+)+
                }
            }

            /// Description for the documentation.
            pub fn description(self) -> &'static str {
                match self {
                    $($(Self::$kind => concat!($($doc),+),)+)+
                }
            }

            /// Its class, from which each protocol derives its code.
            pub const fn class(self) -> Class {
                match self {
                    $($(Self::$kind)|+ => Class::$class,)+
                }
            }
        }
    };
}

kinds! {
    [NotFound]
    /// The topic does not exist.
    UnknownTopic = "NO_TOPIC",
    /// The topic has no partition with this number.
    UnknownPartition = "NO_PARTITION",
    /// The subscription does not exist.
    UnknownSubscription = "NO_SUBSCRIPTION",
    /// The subscription has no snapshot with this name.
    UnknownSnapshot = "NO_SNAPSHOT",
    /// The broker does not exist.
    UnknownBroker = "NO_BROKER",
    /// The object to change does not exist.
    NotFound = "NOT_FOUND",
    /// The inbox of the requester is closed.
    InboxClosed = "NO_INBOX",
    /// The scheduled message was published or cancelled.
    NotScheduled = "NOT_SCHEDULED",
    /// No message was ever scheduled at the offset.
    NeverScheduled = "NEVER_SCHEDULED",
    /// The half message or the transactional id does not exist, or has ended long ago.
    UnknownTransaction = "NO_TRANSACTION",

    [Unavailable]
    /// Another broker leads the partition; the error names it if it is known.
    NotLeader = "NOT_LEADER",
    /// The leader of the partition cannot be reached, or refuses for a reason that may pass.
    LeaderUnreachable = "NOT_LEADER",
    /// The leader of the partition does not answer; the request may take effect.
    NoAnswer = "NO_ANSWER",
    /// Leadership changed during the request, which may take effect.
    LeadershipLost = "LEADERSHIP_LOST",
    /// The metadata group has no leader, or its leader cannot be reached.
    NoController = "NO_CONTROLLER",
    /// The broker has not caught up with the cluster.
    NotReady = "NOT_READY",
    /// The broker or its scheduler is starting.
    Starting = "STARTING",
    /// The broker is stopping.
    Stopping = "STOPPING",
    /// The broker of the requester cannot be reached.
    InboxUnreachable = "NO_INBOX",
    /// The position of a new subscription is not created yet.
    NoCursor = "NO_CURSOR",
    /// The message is being published.
    UnderWay = "UNDER_WAY",
    /// Messages could not be read.
    NotRead = "NOT_READ",
    /// A backup is being restored into the topic.
    Restoring = "RESTORING",
    /// The cluster is a standby, or was demoted or replaced.
    Standby = "STANDBY",
    /// The subscription is restarting.
    Busy = "BUSY",
    /// The subscription was restarted; its streams must be opened again.
    Restarted = "AGAIN",
    /// The metadata changed concurrently.
    Stale = "STALE",
    /// The credential of an open call has expired, and its API cannot renew sessions.
    Reauthenticate = "REAUTHENTICATE",
    /// Another commit of the producer is under way, or a participant has not confirmed a stored
    /// request yet.
    Concurrent = "CONCURRENT",

    [Exhausted]
    /// Too many records wait for replication, or too many requests for memory.
    Overloaded = "OVERLOADED",
    /// A quota of the caller, of its namespace or of the topic is exhausted.
    Throttled = "QUOTA",
    /// The disks of a majority of the partition's replicas are full.
    DiskFull = "DISK_FULL",
    /// The backlog of a subscription that refuses publishes has reached its quota.
    BacklogFull = "BACKLOG_FULL",
    /// The requester does not read its replies.
    InboxFull = "INBOX_FULL",
    /// A coordinator holds as much as it can for the transactions of the namespace.
    CoordinatorFull = "TXN_LIMIT",

    [Precondition]
    /// The consumer opened the partition in another stream.
    Replaced = "REPLACED",
    /// Another consumer has the exclusive subscription.
    Exclusive = "EXCLUSIVE",
    /// The queue is temporary, and only the connection that has declared it can use it.
    Locked = "LOCKED",
    /// The message is not outstanding at this leader.
    NotDelivered = "NOT_DELIVERED",
    /// The lease has ended. Unless the message was settled before, it is redelivered.
    AckIdExpired = "ACK_ID_EXPIRED",
    /// The consumer held a message for longer than it had declared, and was detached.
    LeaseTooLong = "LEASE_TOO_LONG",
    /// The subscription was deleted because it was unused. Change its resource to recreate it.
    SubscriptionExpired = "SUBSCRIPTION_EXPIRED",
    /// The message is not a dead letter of this topic.
    NotADeadLetter = "NOT_A_DEAD_LETTER",
    /// A dead letter, or the latest record of a key, is in a batch that cannot be decoded.
    Undecodable = "UNDECODABLE",
    /// Keys can be looked up only in a compacted topic.
    NotCompacted = "NOT_COMPACTED",
    /// The topic was deleted and created again.
    TopicRecreated = "TOPIC_RECREATED",
    /// The subscription was deleted and created again.
    SubscriptionRecreated = "SUBSCRIPTION_RECREATED",
    /// A batch of the idempotent producer is missing before this one.
    OutOfOrder = "SEQUENCE",
    /// A newer epoch of the idempotent producer has published.
    Fenced = "SEQUENCE",
    /// The partition does not remember the idempotent producer.
    UnknownProducer = "SEQUENCE",
    /// A newer producer has the transactional id.
    ProducerFenced = "FENCED",
    /// The transaction was decided the other way, or the producer has begun a later one.
    Decided = "DECIDED",
    /// The transaction was aborted at its deadline or by an operator.
    TransactionExpired = "TXN_EXPIRED",
    /// The transactional id was never initialized, or was forgotten while it was idle.
    TransactionalIdExpired = "TXN_ID_EXPIRED",
    /// The transaction is aborted, because another one has reserved a message that it acknowledges.
    Reserved = "RESERVED",
    /// The transaction is aborted, because a message that it acknowledges is not leased.
    NotLeased = "NOT_LEASED",
    /// The transaction is aborted, because a message that it acknowledges is acknowledged already.
    AlreadyAcknowledged = "ALREADY_ACKNOWLEDGED",
    /// The cluster has too few brokers for the replicas.
    TooFewBrokers = "TOO_FEW_BROKERS",
    /// The partition cannot move there, for example because of its zones or a disk.
    MoveRefused = "MOVE_REFUSED",
    /// The change needs a higher feature level than the cluster has.
    FeatureNotEnabled = "FEATURE_NOT_ENABLED",
    /// Clients may not create topics and subscriptions, or the namespace or cluster is at its limit.
    NotDeclarable = "DECLARE",
    /// The phase of the broker does not allow the change.
    BrokerPhase = "PHASE",
    /// An object of this name exists and differs, or has another owner.
    Conflict = "CONFLICT",
    /// The session to renew belongs to another principal.
    OtherPrincipal = "OTHER_PRINCIPAL",
    /// The listener does not offer the SASL mechanism.
    UnsupportedMechanism = "MECHANISM",
    /// The call is for another broker.
    OtherBroker = "OTHER_BROKER",
    /// A broker that is active, or whose data is needed, has the name of the joining one.
    NameInUse = "NAME_IN_USE",
    /// The plan to form a cluster was not prepared here.
    PlanNotPrepared = "NOT_PREPARED",
    /// The broker is already a member of a cluster.
    ClusterFormed = "FORMED",

    [OutOfRange]
    /// The offset is outside of the log.
    OffsetOutOfRange = "OFFSET",
    /// Retention has removed the records.
    RecordsRemoved = "STORE",

    [Internal]
    /// The stored data is damaged.
    DamagedData = "STORE",
    /// The store failed.
    StoreFailed = "STORE",
    /// The core answered with something else than expected, which is a defect of the broker.
    UnexpectedReply = "REPLY",

    [Invalid]
    /// The batch, or the message, is too large.
    TooLarge = "TOO_LARGE",
    /// The transaction has too many bytes, partitions or acknowledgements.
    TransactionTooLarge = "TXN_LIMIT",
    /// The sequence, the timeout, the checks or the decision of a transaction are invalid.
    InvalidTransaction = "TRANSACTION",
    /// The batch is invalid.
    InvalidBatch = "BATCH",
    /// The records cannot be encoded as a batch, or a record for a compacted topic has no key.
    InvalidRecords = "RECORDS",
    /// The request contains no messages or no offsets.
    Empty = "EMPTY",
    /// The producer id or sequence is invalid.
    InvalidProducer = "PRODUCER",
    /// A call of `Publish` with a producer does not set its partition.
    PartitionNotSet = "PARTITION",
    /// The delivery time is invalid.
    InvalidDeliverAt = "DELIVER_AT",
    /// The number of producer ids is out of bounds.
    InvalidCount = "COUNT",
    /// `messages_max` is 0.
    InvalidMessagesMax = "MESSAGES_MAX",
    /// `bytes_max` is 0.
    InvalidBytesMax = "BYTES_MAX",
    /// The messages of an acknowledgement are missing or not allowed.
    InvalidMessages = "MESSAGES",
    /// The subscription does not read the topic, or reads several and none is set.
    WrongTopic = "TOPIC",
    /// The name of the consumer is too long.
    InvalidConsumer = "CONSUMER",
    /// The stream is not open, or is opened twice.
    InvalidOpen = "OPEN",
    /// The ack id is malformed.
    InvalidAckId = "ACK_ID",
    /// A range of offsets is empty.
    InvalidOffsets = "OFFSETS",
    /// The request contains too many ranges.
    TooManyRanges = "RANGES",
    /// The delay is too long, or not allowed.
    InvalidDelay = "DELAY",
    /// The acknowledgement deadline is out of bounds.
    InvalidDeadline = "DEADLINE",
    /// The target of a seek is missing.
    InvalidSeek = "TO",
    /// The address of an inbox is invalid.
    InvalidAddress = "ADDRESS",
    /// The parameters, the headers or the body of an HTTP request are invalid.
    InvalidRequest = "REQUEST",
    /// The page token is invalid.
    InvalidPageToken = "PAGE_TOKEN",
    /// The request lists too many topics.
    TooManyTopics = "TOPICS",
    /// The name is invalid.
    InvalidName = "NAME",
    /// The name is reserved for brokers.
    InternalName = "INTERNAL",
    /// The specification is missing or invalid.
    InvalidSpec = "SPEC",
    /// The change is invalid for the metadata.
    Invalid = "INVALID",
    /// The number of partitions is out of bounds.
    InvalidPartitions = "PARTITIONS",
    /// The number of replicas is out of bounds.
    InvalidReplicas = "REPLICAS",
    /// The retention is out of bounds.
    InvalidRetention = "RETENTION",
    /// The largest size of a batch is out of bounds.
    InvalidMessageBytes = "MESSAGE_BYTES",
    /// The mode of the subscription is unknown, or does not allow the request.
    InvalidMode = "MODE",
    /// The default acknowledgement deadline is out of bounds.
    InvalidAckDeadline = "ACK_DEADLINE",
    /// The backoff is out of bounds.
    InvalidBackoff = "BACKOFF",
    /// The limit of leased messages is out of bounds.
    InvalidInFlight = "IN_FLIGHT",
    /// The number of deliveries is out of bounds.
    InvalidDeliveries = "DELIVERIES",
    /// The dead-letter topic is a topic that the subscription reads.
    InvalidDeadLetterTopic = "DEAD_LETTER_TOPIC",
    /// The value of `messageTtl`, `expireAfter` or `backlogQuota` is out of bounds.
    InvalidBacklog = "BACKLOG",
    /// The rate is out of bounds.
    InvalidRate = "RATE",
    /// The start time is out of bounds.
    InvalidStart = "START",
    /// The mode of the subscription does not allow priorities.
    InvalidPriorities = "PRIORITIES",
    /// The pattern for topics is invalid.
    InvalidPattern = "PATTERN",
    /// A pattern for routing keys is invalid.
    InvalidRoutingKeys = "ROUTING_KEYS",
    /// The filter or the selector is invalid.
    InvalidFilter = "FILTER",
    /// The push endpoint is invalid.
    InvalidEndpoint = "ENDPOINT",
    /// The concurrency or timeout of push requests is out of bounds.
    InvalidPush = "PUSH",
    /// The uid of the owner is too long.
    InvalidOwnerUid = "OWNER_UID",
    /// The name of the failure domain is too long or has a control character.
    InvalidRack = "RACK",
    /// The call of a broker does not begin with a valid hello.
    InvalidHello = "HELLO",
    /// The metadata command cannot be decoded.
    InvalidCommand = "COMMAND",
    /// The plan to form a cluster is invalid for this broker.
    InvalidPlan = "PLAN",

    [Unauthenticated]
    /// The call has no valid credential. The audit log of the broker has the cause.
    Unauthenticated = "UNAUTHENTICATED",
    /// The credential of an open call has expired, and the session was not renewed.
    Expired = "EXPIRED",
    /// The credential was revoked, or the listener of an open call no longer accepts it.
    Revoked = "REVOKED",

    [Denied]
    /// The producer id is reserved for brokers, or belongs to another principal.
    ReservedProducer = "PRODUCER",
    /// The caller may not do this. The error is the same for objects that do not exist.
    Denied = "DENIED",
    /// The caller belongs to another cluster, or is not the broker that it names.
    NotAPeer = "NOT_A_PEER",
    /// The calling broker is not a member of the cluster.
    NotAMember = "NOT_A_MEMBER",
    /// The calling broker was removed from the cluster.
    Removed = "REMOVED",
    /// Brokers do not forward this metadata command.
    CommandNotForwarded = "COMMAND",
}

impl ErrorKind {
    /// When the request can succeed.
    pub fn retry(self) -> Retry {
        match self.class() {
            _ if self == Self::NotLeader => Retry::AtLeader,
            Class::Unavailable | Class::Exhausted => Retry::Later,
            _ => Retry::Never,
        }
    }

    /// Returns true if a partition refused a batch because of its producer or sequence.
    pub fn is_sequence(self) -> bool {
        matches!(self, Self::OutOfOrder | Self::Fenced | Self::UnknownProducer)
    }
}

/// Longest error message, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// Error of a request.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Condition, for programs.
    pub kind: ErrorKind,
    /// Description for humans: the cause, then the remedy.
    pub message: String,
    /// Address of the partition's leader, if it is known; only with [`ErrorKind::NotLeader`].
    pub leader: Option<String>,
    /// Time after which a repetition can succeed, in ms; 0 if it is unknown.
    pub retry_after_ms: u32,
}

impl Error {
    /// Creates an error without a leader's address.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), leader: None, retry_after_ms: 0 }
    }

    /// Another broker leads the partition; `leader` is its address, if it is known.
    pub fn not_leader(leader: Option<String>) -> Self {
        let message = match &leader {
            None => "partition has no leader; retry after 200 ms".to_owned(),
            Some(address) => {
                format!("this broker does not lead the partition; use its leader at {address}")
            }
        };
        Self { leader, ..Self::new(ErrorKind::NotLeader, message) }
    }

    /// Returns true if a call fails only until a failover or a restart is complete. Brokers retry
    /// such calls. They report an exhausted resource at once, so that the client slows down.
    pub fn is_transient(&self) -> bool {
        self.kind.class() == Class::Unavailable
    }

    /// Shortens the message, which may repeat what a client sent. Clients accept responses with 8
    /// to 16 KiB of headers, and gRPC encodes the message twice in them.
    pub fn shortened(mut self) -> Self {
        if self.message.len() > MESSAGE_BYTES_MAX {
            self.message.truncate(self.message.floor_char_boundary(MESSAGE_BYTES_MAX));
            self.message.shrink_to_fit();
            self.message.push('…');
        }
        self
    }

    /// The broker is stopping.
    pub fn stopping() -> Self {
        Self::new(ErrorKind::Stopping, "the broker is stopping; use another one")
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let kind = match refusal {
            Refusal::NotLeader | Refusal::UnknownGroup => return Self::not_leader(None),
            Refusal::LeadershipLost => ErrorKind::LeadershipLost,
            Refusal::Overloaded => ErrorKind::Overloaded,
            Refusal::BacklogFull => ErrorKind::BacklogFull,
            Refusal::Unacknowledged { .. } | Refusal::HasRecords => ErrorKind::Conflict,
            Refusal::Standby => ErrorKind::Standby,
            Refusal::Sealed => ErrorKind::Restoring,
            Refusal::Misplaced { .. } => ErrorKind::UnderWay,
            Refusal::DiskFull => ErrorKind::DiskFull,
            Refusal::Sequence(SequenceError::OutOfOrder { .. } | SequenceError::Reused { .. }) => {
                ErrorKind::OutOfOrder
            }
            Refusal::Sequence(SequenceError::Fenced { .. }) | Refusal::NotEnlisted => {
                ErrorKind::Fenced
            }
            Refusal::Sequence(SequenceError::Unknown { .. }) => ErrorKind::UnknownProducer,
            Refusal::Sequence(SequenceError::ReusedId { .. }) => ErrorKind::Conflict,
            Refusal::FeatureNotEnabled { .. } => ErrorKind::FeatureNotEnabled,
        };
        Self::new(kind, refusal.to_string())
    }
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Self {
        use TransactionError::*;
        let kind = match &error {
            Starting => ErrorKind::Starting,
            Unknown => ErrorKind::UnknownTransaction,
            Forgotten => ErrorKind::TransactionalIdExpired,
            Fenced => ErrorKind::ProducerFenced,
            Expired => ErrorKind::TransactionExpired,
            Decided(_) | NotOpen | Superseded(_) => ErrorKind::Decided,
            Conflict(conflict) => match conflict.kind() {
                ConflictKind::NotLeased => ErrorKind::NotLeased,
                ConflictKind::Reserved => ErrorKind::Reserved,
                ConflictKind::Acknowledged => ErrorKind::AlreadyAcknowledged,
            },
            Concurrent | Unconfirmed => ErrorKind::Concurrent,
            TooManyParticipants => ErrorKind::TransactionTooLarge,
            Stalled => ErrorKind::LeaderUnreachable,
            Full => ErrorKind::CoordinatorFull,
            Pressure(self::Pressure::Backlog) => return Refusal::BacklogFull.into(),
            Pressure(_) => return Refusal::DiskFull.into(),
        };
        Self::new(kind, error.to_string())
    }
}

impl From<BatchError> for Error {
    fn from(error: BatchError) -> Self {
        Self::new(ErrorKind::InvalidBatch, error.to_string())
    }
}

impl From<weir_filter::Error> for Error {
    fn from(error: weir_filter::Error) -> Self {
        Self::new(ErrorKind::InvalidFilter, error.message)
    }
}

impl From<PlacementError> for Error {
    fn from(error: PlacementError) -> Self {
        Self::new(ErrorKind::TooFewBrokers, error.to_string())
    }
}

impl From<MetadataError> for Error {
    fn from(error: MetadataError) -> Self {
        let kind = match error {
            MetadataError::NotFound { .. } => ErrorKind::NotFound,
            MetadataError::Conflict { .. } => ErrorKind::Conflict,
            MetadataError::Invalid(_) => ErrorKind::Invalid,
            MetadataError::Placement(error) => return error.into(),
            MetadataError::Expired(_) => ErrorKind::SubscriptionExpired,
            MetadataError::Full { .. } => ErrorKind::NotDeclarable,
            MetadataError::Stale => ErrorKind::Stale,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        let kind = match error {
            StoreError::Damaged { .. }
            | StoreError::Inconsistent { .. }
            | StoreError::Corrupt(_)
            | StoreError::Lost { .. } => ErrorKind::DamagedData,
            StoreError::Compacted { .. } => ErrorKind::RecordsRemoved,
            StoreError::Io(_) | StoreError::Unsupported(_) => ErrorKind::StoreFailed,
        };
        Self::new(kind, error.to_string())
    }
}
