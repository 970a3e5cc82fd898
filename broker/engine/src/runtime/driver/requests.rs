//! The requests that the core takes, and the types of their outcomes.

use super::comparer::Comparer;
use crate::error::Error;
use crate::memory::Reservation;
use crate::quota::core_time::Turn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use weir_core::batch::BatchHeader;
use weir_core::effects::{DiskSpace, Fetch, PeerMessage};
use weir_core::entry::Control;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::coordinator::requests::{GroupOutcome, GroupRequest};
use weir_core::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionOutcome,
};
use weir_core::machine::metadata::command::Command;
use weir_core::node::Node;
use weir_core::repair::reads::RepairOutcome;
use weir_core::replica::restore::RestoredPart;
use weir_core::shards::Handoff;
use weir_core::storage::StoreError;

/// A batch to append to a partition.
pub struct Append {
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// The batch.
    pub data: bytes::Bytes,
    /// Header of the batch, which was validated.
    pub header: BatchHeader,
    /// Destination of the outcome.
    pub to: AckTo,
    /// Held until the core answers, also if the publisher has stopped waiting.
    pub permit: Permit,
}

/// The right of a batch to be in flight: a part of its partition's window, and its memory.
pub struct Permit {
    _window: Reservation,
    _memory: Option<Reservation>,
}

impl Permit {
    pub(crate) fn new(window: Reservation, memory: Option<Reservation>) -> Self {
        Self { _window: window, _memory: memory }
    }
}

/// A batch that is committed.
#[derive(Clone, Copy, Debug)]
pub struct Committed {
    /// Offset of its first record.
    pub base_offset: u64,
    /// Its append time, in ms since the epoch.
    pub append_time_ms: u64,
}

/// Destination of the outcome of an [`Append`].
pub enum AckTo {
    /// A publisher that waits for this batch.
    Promise(oneshot::Sender<Result<Committed, Error>>),
    /// The same for a transactional batch, which may have to be compared with a stored one.
    Transactional(Box<TransactionalAck>),
    /// A function that runs in the turn of the core, and so must not block.
    Callback(Box<dyn FnOnce(Result<Committed, Error>) + Send>),
}

impl AckTo {
    /// Returns a destination, and the promise of what it receives.
    pub(crate) fn promise() -> (Self, Promise<Committed>) {
        let (to, outcome) = oneshot::channel();
        (Self::Promise(to), Promise(outcome))
    }

    /// Like [`Self::promise`], for a transactional batch.
    pub(crate) fn transactional(comparer: Arc<Comparer>) -> (Self, Promise<Committed>) {
        let (to, outcome) = oneshot::channel();
        let ack = TransactionalAck { to, comparer, runtime: Handle::current() };
        (Self::Transactional(Box::new(ack)), Promise(outcome))
    }

    pub(super) fn send(self, outcome: Result<Committed, Error>) {
        match self {
            Self::Promise(to) => drop(to.send(outcome)), // the caller may have stopped waiting
            Self::Transactional(ack) => drop(ack.to.send(outcome)),
            Self::Callback(call) => call(outcome),
        }
    }
}

/// A publisher that waits for a transactional batch.
pub struct TransactionalAck {
    pub(super) to: oneshot::Sender<Result<Committed, Error>>,
    pub(super) comparer: Arc<Comparer>,
    /// for the comparison, because the core may answer on its own thread
    pub(super) runtime: Handle,
}

/// A term in which this broker leads a Raft group. A request for another term is refused (fencing).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The Raft group.
    pub group: RaftGroupId,
    /// Its term.
    pub term: u64,
}

/// Outcome of a metadata command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Id of the new broker, or the first new producer id; 0 for other commands.
    pub number: u64,
    /// A version of the metadata that contains the change.
    pub version: u64,
}

/// Outcome of a request to the core. The request takes effect even if this is dropped.
pub struct Promise<T>(pub(super) oneshot::Receiver<Result<T, Error>>);

impl<T> Future for Promise<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = Pin::new(&mut self.0).poll(cx);
        outcome.map(|outcome| outcome.unwrap_or_else(|_| Err(Error::stopping())))
    }
}

pub(super) type ReplyTo<T> = oneshot::Sender<Result<T, Error>>;

/// Input of the core.
pub(super) enum Event {
    /// Messages from an authenticated peer.
    Peer(BrokerId, Vec<PeerMessage>),
    /// The connection from a peer broke.
    LostContact(BrokerId),
    /// A message from a shard of this broker.
    Handoff(Box<Handoff>),
    Append(Append),
    Control(Leadership, Control, ReplyTo<()>),
    DeleteRecords(RaftGroupId, u64, ReplyTo<()>),
    Restore(RaftGroupId, Box<(RestoredPart, Permit)>, ReplyTo<Committed>),
    Seal {
        group: RaftGroupId,
        holder: u64,
        copied_end: u64,
        to: ReplyTo<()>,
    },
    Command(Box<Command>, ReplyTo<Applied>),
    /// A coordinator, and a request with the full name of its consumer group and with its turn.
    Coordinate(RaftGroupId, Box<(String, GroupRequest, Option<Turn>)>, ReplyTo<GroupOutcome>),
    /// A coordinator, and a request with the name of its transaction.
    Transact(RaftGroupId, Box<(String, TransactionCall)>, ReplyTo<TransactionOutcome>),
    /// All rounds up to this one are written.
    Written(u64),
    /// All rounds up to this one are synced.
    Synced(u64),
    /// Old entries were read, or could not be.
    Fetched(Fetch, Result<Vec<Entry>, StoreError>),
    /// The same for a repair.
    RepairRead(Box<RepairOutcome>),
    /// A reader found damaged data in a Raft group.
    Damage(RaftGroupId, StoreError),
    /// Arguments of [`Node::set_disk`].
    DiskSpace(DiskSpace, u64, u64),
    Resign,
    Transfer(RaftGroupId, BrokerId),
    Inspect(Box<dyn FnOnce(&mut Node) + Send>),
    /// The gate has closed. The shard ends its turn, and begins none until the gate admits it.
    Pause,
    /// Stops the node: writes checkpoints, then ends the disk threads.
    Stop(Arc<Stopping>),
}

/// Notifies its receiver once the last shard has dropped it.
pub(super) struct Stopping(pub(super) Option<oneshot::Sender<()>>);

impl Drop for Stopping {
    fn drop(&mut self) {
        if let Some(stopped) = self.0.take() {
            let _ = stopped.send(()); // the caller may have stopped waiting
        }
    }
}

/// A request without an answer.
pub(super) enum PendingRequest {
    Append(RaftGroupId, AckTo, Permit),
    Control(RaftGroupId, ReplyTo<()>),
    Command(ReplyTo<Applied>),
    Coordinate(RaftGroupId, ReplyTo<GroupOutcome>),
    Transact(RaftGroupId, ReplyTo<TransactionOutcome>),
}
