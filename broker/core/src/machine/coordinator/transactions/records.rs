//! What the log and the checkpoints of a coordinator contain about transactions; feature level 9.

use crate::machine::channel::Step;
use std::collections::BTreeMap;

/// State of a half message, or of the last transaction of a transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum TransactionPhase {
    /// The producer has had no transaction since it started.
    Idle = 0,
    /// It is not decided.
    Open = 1,
    /// The half message is not decided, and nobody is asked about it.
    Parked = 2,
    /// It is committed.
    Committed = 3,
    /// It is aborted.
    Aborted = 4,
    /// Its deadline or an administrator has aborted it.
    Expired = 5,
}

/// A producer under a transactional id.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ProducerEpoch {
    /// Its producer id; 0 unless it speaks Kafka's protocol.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// Its epoch, which has 15 bits in Kafka's protocol.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// When a producer group is asked about a half message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct CheckPolicy {
    /// Time until the first check, ms.
    #[prost(uint64, tag = "1")]
    pub after_ms: u64,
    /// Time until the second check, ms. It doubles with each further one.
    #[prost(uint64, tag = "2")]
    pub interval_ms: u64,
    /// Checks without a decision after which the half message is parked.
    #[prost(uint32, tag = "3")]
    pub checks_max: u32,
}

/// Why a message could not be reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ConflictKind {
    /// It is not leased, or its leader has not confirmed that.
    NotLeased = 0,
    /// Another transaction has reserved it.
    Reserved = 1,
    /// It is acknowledged.
    Acknowledged = 2,
}

/// The reason for which a transaction with acknowledgements is aborted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ReserveConflict {
    /// See [`ConflictKind`].
    #[prost(enumeration = "ConflictKind", tag = "1")]
    pub kind: i32,
    /// Names the message.
    #[prost(string, tag = "2")]
    pub text: String,
}

/// A client on whose grants a transaction depends.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Grantee {
    /// Name of its principal.
    #[prost(string, tag = "1")]
    pub principal: String,
    /// Groups of that principal.
    #[prost(string, repeated, tag = "2")]
    pub groups: Vec<String>,
}

/// A transactional id or a half message, without its steps. Times are log times in ms.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Head {
    /// See [`TransactionPhase`].
    #[prost(enumeration = "TransactionPhase", tag = "1")]
    pub phase: i32,
    /// Start of the transaction.
    #[prost(uint64, tag = "2")]
    pub started_ms: u64,
    /// When the coordinator next acts on its own: it aborts an open transaction, parks an open half
    /// message, and forgets what is not undecided.
    #[prost(uint64, tag = "3")]
    pub due_ms: u64,
    /// The producer that may act.
    #[prost(message, required, tag = "4")]
    pub producer: ProducerEpoch,
    /// Its former identity, with which it may repeat the request that has changed it.
    #[prost(message, optional, tag = "5")]
    pub previous: Option<ProducerEpoch>,
    /// Identifies the principal to which the producer id belongs.
    #[prost(uint64, tag = "6")]
    pub owner: u64,
    /// Longest duration of a transaction of Kafka's protocol.
    #[prost(uint64, tag = "7")]
    pub timeout_ms: u64,
    /// Number of the last transaction of a native producer.
    #[prost(uint64, tag = "8")]
    pub sequence: u64,
    /// Why that one is aborted.
    #[prost(message, optional, tag = "9")]
    pub conflict: Option<ReserveConflict>,
    /// Set for a half message.
    #[prost(message, optional, tag = "10")]
    pub policy: Option<CheckPolicy>,
    /// Checks that were answered without a decision.
    #[prost(uint32, tag = "11")]
    pub checks: u32,
    /// Time of the next check.
    #[prost(uint64, tag = "12")]
    pub check_ms: u64,
    /// The client that has begun the undecided transaction, if it needs grants; feature level 11.
    #[prost(message, optional, boxed, tag = "13")]
    pub author: Option<Box<Grantee>>,
}

impl Head {
    /// Returns true if a decision is still to come.
    pub fn is_undecided(&self) -> bool {
        matches!(self.phase(), TransactionPhase::Open | TransactionPhase::Parked)
    }
}

/// A change of the transactions of a coordinator. Its fields take effect in their order.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct TransactionUpdate {
    /// Replaces the head of the record's name.
    #[prost(message, optional, tag = "1")]
    pub(crate) head: Option<Head>,
    /// Steps that wait for the decision. A `Join` is also sent at once.
    #[prost(message, repeated, tag = "2")]
    pub(crate) stage: Vec<Step>,
    /// The decision, true for a commit. It moves the staged steps into their channels.
    #[prost(bool, optional, tag = "3")]
    pub(crate) decision: Option<bool>,
    /// Steps to send without a decision.
    #[prost(message, repeated, tag = "4")]
    pub(crate) send: Vec<Step>,
    /// The last confirmed step of each participant.
    #[prost(btree_map = "uint64, uint64", tag = "5")]
    pub(crate) confirmed: BTreeMap<u64, u64>,
    /// Names to forget.
    #[prost(string, repeated, tag = "6")]
    pub(crate) forget: Vec<String>,
}

/// A transactional id or a half message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Transaction {
    #[prost(message, required, tag = "1")]
    pub(crate) head: Head,
    #[prost(message, repeated, tag = "2")]
    pub(crate) staged: Vec<Step>,
}

/// A step in a channel.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Queued {
    /// Name of its transaction; empty for the release of an abandoned reservation.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, required, tag = "2")]
    pub(crate) step: Step,
    /// Log time of its record, ms since the epoch.
    #[prost(uint64, tag = "3")]
    pub(crate) since_ms: u64,
}
