//! Requests about transactions, their answers, and their limits. They are protobuf messages,
//! because any broker passes them on to the coordinator's leader.
//!
//! A transactional id is named `namespace/id`, and a half message `namespace/group/id`.

use super::records::{CheckPolicy, Grantee, Head, ProducerEpoch, ReserveConflict};
use crate::machine::channel::{Pressure, Step};
use thiserror::Error;

/// Limit of the partitions and consumer groups of a transaction.
pub const PARTICIPANTS_MAX: usize = 1_000;
/// Limit of the batches that a coordinator holds for one transaction, bytes.
pub const STAGED_BYTES_MAX: usize = 8 << 20;
/// Longest duration of a transaction that Kafka's protocol can state, ms. Settings allow less.
pub const TIMEOUT_MS_MAX: u64 = i32::MAX as u64;
/// Longest time between two checks of a half message, ms.
pub const CHECK_INTERVAL_MS_MAX: u64 = 10 * 60_000;
/// Highest epoch of a producer of Kafka's protocol. After it, the producer gets another id.
pub const KAFKA_EPOCH_MAX: u64 = i16::MAX as u64 - 1;
/// Limit of the transactions in the answer to [`TransactionCall::List`].
pub const LISTED_MAX: usize = 1_000;

/// Returns the part of a name that chooses its coordinator and that grants name: the transactional
/// id, or the producer group.
pub fn scope_of(name: &str) -> &str {
    name.match_indices('/').nth(1).map_or(name, |(at, _)| &name[..at])
}

impl ProducerEpoch {
    /// Returns the next identity of a Kafka producer.
    pub(super) fn bumped(self, spare_id: u64) -> Self {
        if self.epoch >= KAFKA_EPOCH_MAX {
            return Self { id: spare_id, epoch: 0 };
        }
        Self { epoch: self.epoch + 1, ..self }
    }
}

impl CheckPolicy {
    /// Time until the check that follows a number of them, ms.
    pub(super) fn pause_ms(self, checks: u32) -> u64 {
        let doubled = |times: u32| (self.interval_ms << times.min(20)).min(CHECK_INTERVAL_MS_MAX);
        checks.checked_sub(1).map_or(self.after_ms, doubled)
    }
}

/// A request about the transaction with a name.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum TransactionCall {
    /// Starts a producer, and aborts what its predecessor has left open. Is answered once the
    /// participants have confirmed all earlier decisions.
    #[prost(message, tag = "3")]
    Init(Init),
    /// Begins an attempt to reserve the messages of a commit. The answer has no attempt if the
    /// transaction is committed already. Nothing is written.
    #[prost(message, tag = "4")]
    Begin(Commit),
    /// Decides a transaction of a native producer.
    #[prost(message, tag = "5")]
    Commit(Commit),
    /// Adds participants to the transaction of a Kafka producer. Is answered once they know it.
    #[prost(message, tag = "6")]
    Enlist(Enlist),
    /// Decides that transaction.
    #[prost(message, tag = "7")]
    End(End),
    /// Aborts it, as its deadline would.
    #[prost(message, tag = "8")]
    Abort(()),
    /// Stores a half message.
    #[prost(message, tag = "9")]
    Prepare(Prepare),
    /// Decides a half message, or counts a check. The answer has its former state.
    #[prost(message, tag = "10")]
    Decide(Decide),
    /// Starts the checks of a half message again.
    #[prost(message, tag = "11")]
    Resume(()),
    /// Hands out the half messages of a producer group that are due, each with its first step.
    #[prost(message, tag = "12")]
    TakeChecks(()),
    /// Returns one transaction with its participants.
    #[prost(message, tag = "13")]
    Read(()),
    /// Lists the transactions whose names begin with the request's name.
    #[prost(message, tag = "14")]
    List(List),
    /// Is answered once the participants have confirmed all steps so far. Its name is empty.
    #[prost(message, tag = "15")]
    Flush(()),
}

impl TransactionCall {
    /// Returns true if it changes no transaction.
    pub(crate) fn only_reads(&self) -> bool {
        matches!(self, Self::Read(()) | Self::List(_) | Self::Flush(()))
    }

    /// Returns true if it commits what earlier requests have stored.
    pub fn commits_stored(&self) -> bool {
        matches!(
            self,
            Self::End(End { commits: true, .. }) | Self::Decide(Decide { commits: Some(true), .. })
        )
    }

    /// Removes what a cluster below feature level 11 cannot store.
    pub(crate) fn remove_author(&mut self) {
        if let Self::Enlist(Enlist { author, .. }) | Self::Prepare(Prepare { author, .. }) = self {
            *author = None;
        }
    }

    /// Returns true if the request may add to the replicated state.
    pub(crate) fn needs_space(&self) -> bool {
        matches!(self, Self::Init(_) | Self::Begin(_) | Self::Enlist(_) | Self::Prepare(_))
            || matches!(self, Self::Commit(commit) if commit.attempt == 0)
    }
}

/// See [`TransactionCall::Init`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Init {
    /// An unused producer id, in case one is needed; 0 for a native producer.
    #[prost(uint64, tag = "1")]
    pub spare_id: u64,
    /// See [`Head::owner`].
    #[prost(uint64, tag = "2")]
    pub owner: u64,
    /// See [`Head::timeout_ms`].
    #[prost(uint64, tag = "3")]
    pub timeout_ms: u64,
    /// The producer that wants a new epoch after an error (KIP-360). It is refused if it is fenced.
    #[prost(message, optional, tag = "4")]
    pub current: Option<ProducerEpoch>,
}

/// Identifies a transaction of a native producer.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Numbered {
    /// Epoch of the producer.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// Higher than that of its earlier transactions.
    #[prost(uint64, tag = "2")]
    pub sequence: u64,
}

/// See [`TransactionCall::Commit`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Commit {
    /// The transaction.
    #[prost(message, required, tag = "1")]
    pub numbered: Numbered,
    /// Steps of the kind `Append`.
    #[prost(message, repeated, tag = "2")]
    pub appends: Vec<Step>,
    /// From [`TransactionCall::Begin`]; 0 without acknowledgements.
    #[prost(uint64, tag = "3")]
    pub attempt: u64,
    /// Raft groups of the partitions that were asked for reservations.
    #[prost(uint64, repeated, tag = "4")]
    pub reserved: Vec<u64>,
    /// Set unless all of them have confirmed. The transaction is aborted then.
    #[prost(message, optional, tag = "5")]
    pub conflict: Option<ReserveConflict>,
    /// Whether the answer waits until all participants have confirmed.
    #[prost(bool, tag = "6")]
    pub waits: bool,
}

/// See [`TransactionCall::Enlist`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Enlist {
    /// The producer.
    #[prost(message, required, tag = "1")]
    pub producer: ProducerEpoch,
    /// The participants, as the fields `target` and `group` of steps.
    #[prost(message, repeated, tag = "2")]
    pub participants: Vec<Step>,
    /// See [`Head::author`].
    #[prost(message, optional, boxed, tag = "3")]
    pub author: Option<Box<Grantee>>,
}

/// See [`TransactionCall::End`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct End {
    /// The producer.
    #[prost(message, required, tag = "1")]
    pub producer: ProducerEpoch,
    /// False to abort.
    #[prost(bool, tag = "2")]
    pub commits: bool,
    /// Whether the next transaction has another epoch (KIP-890).
    #[prost(bool, tag = "3")]
    pub bumps: bool,
    /// An unused producer id, if the producer has the highest epoch.
    #[prost(uint64, tag = "4")]
    pub spare_id: u64,
}

/// See [`TransactionCall::Prepare`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Prepare {
    /// Steps of the kind `Append`.
    #[prost(message, repeated, tag = "1")]
    pub appends: Vec<Step>,
    /// Its checks.
    #[prost(message, required, tag = "2")]
    pub policy: CheckPolicy,
    /// See [`Head::author`].
    #[prost(message, optional, boxed, tag = "3")]
    pub author: Option<Box<Grantee>>,
}

/// See [`TransactionCall::Decide`].
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Decide {
    /// True to commit, false to roll back; `None` counts a check.
    #[prost(bool, optional, tag = "1")]
    pub commits: Option<bool>,
    /// As [`Commit::waits`].
    #[prost(bool, tag = "2")]
    pub waits: bool,
}

/// See [`TransactionCall::List`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct List {
    /// Only later names are listed.
    #[prost(string, tag = "1")]
    pub after: String,
    /// Whether those are listed that are neither undecided nor unconfirmed.
    #[prost(bool, tag = "2")]
    pub includes_ended: bool,
}

/// A transaction in an answer.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TransactionSummary {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its state.
    #[prost(message, required, tag = "2")]
    pub head: Head,
    /// Whether a participant has not confirmed one of its steps.
    #[prost(bool, tag = "3")]
    pub is_unconfirmed: bool,
    /// Size of the batches that wait for its decision, bytes.
    #[prost(uint64, tag = "4")]
    pub staged_bytes: u64,
    /// Staged or unconfirmed steps, if the request asks for them.
    #[prost(message, repeated, tag = "5")]
    pub steps: Vec<Step>,
}

/// Result of a [`TransactionCall`]. Each sets the fields that concern it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TransactionAnswer {
    /// The identity with which the producer continues.
    #[prost(message, required, tag = "1")]
    pub producer: ProducerEpoch,
    /// Identifies the reservations of an attempt.
    #[prost(uint64, tag = "2")]
    pub attempt: u64,
    /// Transactions.
    #[prost(message, repeated, tag = "3")]
    pub summaries: Vec<TransactionSummary>,
    /// Number of the last step that a flush has awaited.
    #[prost(uint64, tag = "4")]
    pub last_step: u64,
}

/// Answer to a [`TransactionCall`].
pub type TransactionOutcome = Result<TransactionAnswer, TransactionError>;

/// Reason for which a coordinator refuses a request about a transaction.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum TransactionError {
    /// The leader has not applied all earlier records yet. The request may have taken effect.
    #[error("the coordinator is starting; retry")]
    Starting,
    /// No such name is remembered.
    #[error("the transaction does not exist, or has ended long ago; check its name and its id")]
    Unknown,
    /// The transactional id of a producer is not remembered.
    #[error("the transactional id is unknown, or was forgotten while idle; start a new producer")]
    Forgotten,
    /// Another producer has the transactional id.
    #[error("a newer producer has the transactional id; stop this one, or give each its own id")]
    Fenced,
    /// The coordinator has aborted the transaction.
    #[error("the transaction was aborted at its deadline or by an operator; start a new producer")]
    Expired,
    /// The transaction has the other outcome; true if it is committed.
    #[error("the transaction is already {}, and a decision cannot be changed", outcome(*.0))]
    Decided(bool),
    /// The producer has no transaction to decide.
    #[error("the producer has no open transaction, so there is nothing to decide")]
    NotOpen,
    /// The producer has decided a transaction with a higher number.
    #[error("the producer has decided a later transaction; use a sequence above {0}")]
    Superseded(u64),
    /// A message could not be reserved.
    #[error("the transaction is aborted, because {}; go on with the messages that are delivered next", .0.text)]
    Conflict(ReserveConflict),
    /// Another call of the producer is under way.
    #[error("another commit of the producer is under way; retry")]
    Concurrent,
    /// The request has taken effect, but a participant has not confirmed it in time.
    #[error(
        "the request is stored, but a partition has not confirmed it yet; retry to wait longer"
    )]
    Unconfirmed,
    /// See [`PARTICIPANTS_MAX`].
    #[error("a transaction can have at most {PARTICIPANTS_MAX} partitions; divide it")]
    TooManyParticipants,
    /// The transactions of a namespace are at their limit in this coordinator.
    #[error(
        "the coordinator holds up to 12 MiB for a namespace; decide its half messages, use fewer \
         transactional ids, or retry"
    )]
    Full,
    /// A partition takes no messages.
    #[error("a partition of the transaction takes no messages")]
    Pressure(Pressure),
    /// A partition has left the steps of earlier transactions unconfirmed for long.
    #[error("a partition of the transaction does not answer; retry when it has a leader again")]
    Stalled,
}

fn outcome(is_committed: bool) -> &'static str {
    if is_committed { "committed" } else { "aborted" }
}

/// Numbers about the transactions at a broker. Times are log times in ms, or `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// Open transactions of Kafka's producers.
    pub open: u64,
    /// Half messages that are checked.
    pub pending: u64,
    /// Half messages that are parked.
    pub parked: u64,
    /// Size of the state, bytes.
    pub bytes: u64,
    /// Start of the oldest transaction that is open, or of the oldest half message that is checked.
    pub oldest_ms: Option<u64>,
    /// Time of the oldest step that is not confirmed.
    pub unconfirmed_ms: Option<u64>,
    /// Reservations in partitions.
    pub reservations: u64,
    /// Offsets that open transactions hold back from the readers of partitions.
    pub held_offsets: u64,
}

/// Something that metrics count, or that the log reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionEvent {
    /// A coordinator has decided, after this many ms.
    Decided(super::records::TransactionPhase, u64),
    /// The transaction with this name was aborted without a request of its producer.
    Expired(Box<str>),
    /// A check was answered without a decision.
    Checked,
    /// Steps were sent again.
    Retried,
    /// A partition has appended a batch of a committed transaction.
    Appended {
        /// Raft group of the partition.
        partition: u64,
        /// Records of the batch.
        records: u32,
        /// Size of the batch.
        bytes: usize,
    },
}
