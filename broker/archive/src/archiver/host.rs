//! What an archiver needs of its broker.

use crate::ArchiveError;
use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Either, select};
use std::pin::pin;
use std::sync::Arc;
use weir_core::archive::points::{Answer, CallId, Request};
use weir_core::entry::Control;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::state::MetadataState;
use weir_core::node::Node;
use weir_core::node::archive::ArchiveBytes;
use weir_core::shards::Shards;

/// A kind of object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// A segment, or an index of segments.
    Segment,
    /// A journal.
    Journal,
    /// A point.
    Point,
}

/// Something to count or to log.
#[derive(Clone, Debug)]
pub enum Event {
    /// An object of this size was created.
    Uploaded(ObjectKind, u64),
    /// The present sizes of the partitions that are led here.
    Measured(ArchiveBytes),
    /// A sweep has deleted this many objects.
    Swept(u64),
    /// The standby has become the owner of its archive, and has the topics of this point.
    Promoted(u64),
    /// Work has failed, and is repeated later. The text completes "cannot".
    Failed(&'static str, ArchiveError),
}

/// A broker, real or simulated. Errors are sentences for its log.
pub trait Host: Send + Sync {
    /// Id of the broker.
    fn broker(&self) -> BrokerId;

    /// The division of its groups.
    fn shards(&self) -> Shards;

    /// Monotonic time, ms.
    fn now_ms(&self) -> u64;

    /// Returns a number that no other process draws.
    fn random(&self) -> u64;

    /// Waits.
    fn sleep(&self, ms: u64) -> BoxFuture<'_, ()>;

    /// Runs a function in a turn of a shard. A core that has stopped drops it.
    fn call_shard(&self, shard: usize, call: Box<dyn FnOnce(&mut Node) + Send>);

    /// Runs a function that may wait for the disk.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Waits for memory for an upload, which is held until the result is dropped.
    fn reserve(&self, bytes: u64) -> BoxFuture<'_, Box<dyn Send>>;

    /// Proposes a record in a term in which this broker leads the group, and waits until it is
    /// applied here.
    fn control(
        &self,
        group: RaftGroupId,
        term: u64,
        record: Control,
    ) -> BoxFuture<'_, Result<(), String>>;

    /// Proposes a command, and waits until it is applied here. It fails unless this broker is the
    /// controller.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), String>>;

    /// Passes a question to [`Archiver::answer`](super::Archiver::answer) at another broker.
    fn ask(&self, broker: BrokerId, question: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;

    /// Passes a request to the gate of this broker. The answer to a release is the report of that
    /// call, once all shards have made their notes with [`Node::note_for_point`].
    fn ask_gate(
        &self,
        controller: BrokerId,
        call: CallId,
        request: Request,
    ) -> BoxFuture<'_, Option<Answer>>;

    /// Counts or logs an event.
    fn report(&self, event: Event);
}

impl dyn Host {
    pub(super) async fn in_shard<T: Send + 'static>(
        &self,
        shard: usize,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let (to, outcome) = oneshot::channel();
        self.call_shard(shard, Box::new(move |node| drop(to.send(call(node)))));
        outcome.await.map_err(|_| stopping())
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ArchiveError> {
        let (to, outcome) = oneshot::channel();
        self.spawn_blocking(Box::new(move || drop(to.send(work()))));
        outcome.await.map_err(|_| stopping())
    }

    /// Returns `None` if the work takes longer than `ms`.
    pub(super) async fn within<T>(&self, ms: u64, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), self.sleep(ms)).await {
            Either::Left((outcome, _)) => Some(outcome),
            Either::Right(_) => None,
        }
    }
}

/// What the controller knows before it asks the bucket.
pub(super) struct Office {
    pub(super) term: u64,
    pub(super) meta: Arc<MetadataState>,
}

impl Office {
    pub(super) fn of(node: &Node) -> Option<Self> {
        let replica = node.group(METADATA_GROUP).filter(|replica| replica.serves())?;
        Some(Self { term: replica.term(), meta: replica.machine().metadata()?.clone() })
    }
}

fn stopping() -> ArchiveError {
    ArchiveError::Interrupted("the broker is stopping".to_owned())
}
