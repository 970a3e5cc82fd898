//! Access to the core. A [`Driver`] is a cheap handle with one method for each request. The calling
//! thread runs the core if it is idle (flat combining); otherwise the core's own thread does. A
//! single message therefore crosses no thread, and many messages are handled in one turn.

mod core_loop;

#[cfg(test)]
pub(crate) use core_loop::Unthreaded;
pub use core_loop::{PeerSender, start};

use crate::error::Error;
use crate::memory::Reservation;
use crate::quota::core_time::Turn;
use crate::runtime::exit::fail_stop;
use core_loop::CoreLoop;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError};
use std::task::{Context, Poll};
use std::thread::Thread;
use tokio::sync::oneshot;
use weir_core::batch::BatchHeader;
use weir_core::effects::{DiskSpace, Fetch, PeerMessage};
use weir_core::entry::Control;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::machine::coordinator::requests::{GroupOutcome, GroupRequest};
use weir_core::machine::metadata::command::Command;
use weir_core::node::Node;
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
    /// A function that runs in the turn of the core, and so must not block.
    Callback(Box<dyn FnOnce(Result<Committed, Error>) + Send>),
}

impl AckTo {
    /// Returns a destination, and the promise of what it receives.
    pub(crate) fn promise() -> (Self, Promise<Committed>) {
        let (to, outcome) = oneshot::channel();
        (Self::Promise(to), Promise(outcome))
    }

    fn send(self, outcome: Result<Committed, Error>) {
        match self {
            Self::Promise(to) => drop(to.send(outcome)), // the caller may have stopped waiting
            Self::Callback(call) => call(outcome),
        }
    }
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
pub struct Promise<T>(oneshot::Receiver<Result<T, Error>>);

impl<T> Future for Promise<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = Pin::new(&mut self.0).poll(cx);
        outcome.map(|outcome| outcome.unwrap_or_else(|_| Err(Error::stopping())))
    }
}

type AnswerTo<T> = oneshot::Sender<Result<T, Error>>;

/// Input of the core.
enum Event {
    /// Messages from an authenticated peer.
    Peer(BrokerId, Vec<PeerMessage>),
    /// The connection from a peer broke.
    LostContact(BrokerId),
    Append(Append),
    Control(Leadership, Control, AnswerTo<()>),
    DeleteRecords(RaftGroupId, u64, AnswerTo<()>),
    Command(Box<Command>, AnswerTo<Applied>),
    /// A coordinator, and a request with the full name of its consumer group and with its turn.
    Coordinate(RaftGroupId, Box<(String, GroupRequest, Option<Turn>)>, AnswerTo<GroupOutcome>),
    /// All rounds up to this one are written.
    Written(u64),
    /// All rounds up to this one are synced.
    Synced(u64),
    /// Old entries were read, or could not be.
    Fetched(Fetch, Result<Vec<Entry>, StoreError>),
    /// A reader found damaged data in a Raft group.
    Damage(RaftGroupId, StoreError),
    /// Arguments of [`Node::set_disk`].
    DiskSpace(DiskSpace, u64, u64),
    Resign,
    Transfer(RaftGroupId, BrokerId),
    Inspect(Box<dyn FnOnce(&mut Node) + Send>),
    /// Stops the node: writes checkpoints, then ends the disk threads.
    Stop(oneshot::Sender<()>),
}

/// With more pending events than this, the core's own thread handles them.
const INLINE_EVENTS_MAX: usize = 4;

#[derive(Default)]
struct Inbox {
    events: VecDeque<Event>,
    ended: bool,
}

#[derive(Default)]
struct Mailbox {
    inbox: Mutex<Inbox>,
    /// `None` before the core starts and after it has ended
    core: Mutex<Option<CoreLoop>>,
    thread: OnceLock<Thread>,
}

/// Sends requests to the core, and runs it on the calling thread if it is idle.
#[derive(Clone, Default)]
pub struct Driver(Arc<Mailbox>);

impl Driver {
    /// Appends batches to partitions that are led here, in one turn and so in one round of writes.
    pub fn append(&self, batches: impl IntoIterator<Item = Append>) {
        self.send(batches.into_iter().map(Event::Append));
    }

    /// Proposes a control record, which is refused in another term. Returns once it is committed.
    pub fn control(&self, at: Leadership, record: Control) -> Promise<()> {
        self.request(|to| Event::Control(at, record, to))
    }

    /// Moves the start of a partition's log; see [`Node::delete_records`].
    pub fn delete_records(&self, group: RaftGroupId, offset: u64) -> Promise<()> {
        self.request(|to| Event::DeleteRecords(group, offset, to))
    }

    /// Proposes a metadata command. Returns once it is applied here; this broker must lead the
    /// metadata group.
    pub fn propose(&self, command: Command) -> Promise<Applied> {
        self.request(|to| Event::Command(Box::new(command), to))
    }

    /// Passes a request about a consumer group to its coordinator `at`, which is led here.
    pub(crate) fn coordinate(
        &self,
        at: RaftGroupId,
        group: String,
        request: GroupRequest,
        turn: Option<Turn>,
    ) -> Promise<GroupOutcome> {
        self.request(|to| Event::Coordinate(at, Box::new((group, request, turn)), to))
    }

    /// Reads the state of the core.
    pub fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Promise<T> {
        self.update(|node| read(node))
    }

    /// Calls the core; the effects are executed in the same turn.
    pub(crate) fn update<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Promise<T> {
        let call = |to: AnswerTo<T>| move |node: &mut Node| drop(to.send(Ok(call(node))));
        self.request(|to| Event::Inspect(Box::new(call(to))))
    }

    /// Transfers the leadership of all groups, and accepts none again.
    pub fn resign(&self) {
        self.send([Event::Resign]);
    }

    /// Begins to transfer the leadership of one group.
    pub fn transfer_leadership(&self, group: RaftGroupId, to: BrokerId) {
        self.send([Event::Transfer(group, to)]);
    }

    /// Reports the state of the disk, and the bytes that batches may take until the next report;
    /// see [`Node::set_disk`].
    pub fn set_disk_space(&self, space: DiskSpace, batch_bytes_max: u64, stored_before: u64) {
        self.send([Event::DiskSpace(space, batch_bytes_max, stored_before)]);
    }

    /// Reports damaged data that a reader found in a Raft group.
    pub fn report_damage(&self, group: RaftGroupId, error: StoreError) {
        self.send([Event::Damage(group, error)]);
    }

    /// Passes on messages from an authenticated peer.
    pub fn receive(&self, from: BrokerId, messages: Vec<PeerMessage>) {
        self.send([Event::Peer(from, messages)]);
    }

    /// Reports that the connection from a peer broke.
    pub fn lost_contact(&self, with: BrokerId) {
        self.send([Event::LostContact(with)]);
    }

    /// Stops the core once it has written checkpoints. The receiver is notified at the end.
    pub fn stop(&self) -> oneshot::Receiver<()> {
        let (stopped, wait) = oneshot::channel();
        self.send([Event::Stop(stopped)]);
        wait
    }

    /// Panics in the core, on its own thread or on the calling thread.
    #[cfg(test)]
    pub(crate) fn panic(&self, on_its_own_thread: bool) {
        let event = Event::Inspect(Box::new(|_| panic!("injected fault")));
        if on_its_own_thread {
            self.send_and_wake(event);
        } else {
            let driver = self.clone();
            drop(std::thread::spawn(move || driver.send([event])).join());
        }
    }

    fn request<T>(&self, event: impl FnOnce(AnswerTo<T>) -> Event) -> Promise<T> {
        let (to, outcome) = oneshot::channel();
        self.send([event(to)]);
        Promise(outcome)
    }

    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.0.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds events. Returns the number of pending events, or 0 if the core has ended.
    fn enqueue(&self, events: impl IntoIterator<Item = Event>) -> usize {
        let mut inbox = self.inbox();
        if inbox.ended {
            return 0;
        }
        inbox.events.extend(events);
        inbox.events.len()
    }

    /// Adds an event for the core's own thread.
    fn send_and_wake(&self, event: Event) {
        if self.enqueue([event]) > 0 {
            self.wake();
        }
    }

    /// Sends events. A core that has stopped drops them together with the senders of their answers.
    fn send(&self, events: impl IntoIterator<Item = Event>) {
        match self.enqueue(events) {
            0 => return,
            1..=INLINE_EVENTS_MAX => {}
            _ => return self.wake(),
        }
        match self.0.core.try_lock() {
            Ok(mut core) => {
                if let Some(core) = core.as_mut() {
                    core.turn(self);
                }
            }
            // the holder of the lock handles this event, or wakes the thread
            Err(TryLockError::WouldBlock) => return,
            Err(TryLockError::Poisoned(_)) => fail_stop("the core panicked"),
        }
        self.wake_if_pending();
    }

    /// Wakes the core's thread for events that arrived while the core was running here.
    fn wake_if_pending(&self) {
        if !self.inbox().events.is_empty() {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(thread) = self.0.thread.get() {
            thread.unpark();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;
    use crate::testing;
    use weir_records::{self as records, Record};

    #[tokio::test(flavor = "multi_thread")]
    async fn a_record_of_another_term_is_refused() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let driver = &engine.driver;
        let term = driver.inspect(move |node| node.group(group).unwrap().term()).await.unwrap();
        let write = |term| driver.control(Leadership { group, term }, Control::default());
        write(term).await.unwrap();
        assert_eq!(write(term - 1).await.unwrap_err().kind, ErrorKind::NotLeader);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn batches_of_one_call_are_appended_in_their_order() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let data = records::encode(&[Record::default()], Default::default(), None).unwrap();
        let header = BatchHeader::validate(&data).unwrap();
        let (batches, outcomes): (Vec<_>, Vec<_>) = (0..2 * INLINE_EVENTS_MAX)
            .map(|_| {
                let (to, outcome) = AckTo::promise();
                let permit = engine.try_reserve(group, data.len()).unwrap();
                (Append { group, data: data.clone(), header, to, permit }, outcome)
            })
            .unzip();
        engine.driver.append(batches);
        for (base_offset, outcome) in (0..).zip(outcomes) {
            assert_eq!(outcome.await.unwrap().base_offset, base_offset);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_core_that_has_stopped_refuses_requests() {
        let driver = testing::start().await.driver;
        driver.stop().await.unwrap();
        assert_eq!(driver.inspect(|_| ()).await.unwrap_err().kind, ErrorKind::Stopping);
    }
}
