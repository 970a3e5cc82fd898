//! Access to the core. A [`Driver`] is a cheap handle with one method for each request. The calling
//! thread runs the core if it is idle (flat combining); otherwise the core's own thread does. A
//! single message therefore crosses no thread, and many messages are handled in one turn.
//!
//! The core never waits for the disk: one thread writes and syncs rounds, taking all pending ones
//! at once; another reads old entries for repairs and lagging followers. Only a small round that
//! needs no sync is written inline, and only if the store does not block. The process exits after a
//! failed write or sync, so that nothing is acknowledged after it.

use super::exit::{EndOnPanic, fail_stop, too_old};
use super::view::BrokerView;
use crate::error::{Error, ErrorKind};
use crate::memory::Reservation;
use crate::metrics::Metrics;
use crate::quota::core_time::Turn;
use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, TryLockError};
use std::task::{Context, Poll};
use std::thread::{JoinHandle, Thread};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use weir_core::batch::BatchHeader;
use weir_core::effects::{DiskSpace, Effects, Fetch, PeerMessage, Refusal, Reply, Round};
use weir_core::entry::Control;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId, Ticket};
use weir_core::machine::coordinator::requests::{GroupOutcome, GroupRequest};
use weir_core::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionOutcome,
};
use weir_core::machine::metadata::command::{Answer, Command};
use weir_core::node::Node;
use weir_core::node::incarnation::Startup;
use weir_core::repair::reads::{RepairOutcome, RepairRead};
use weir_core::replica::Replica;
use weir_core::replica::restore::RestoredPart;
use weir_core::storage::{Store, StoreError, WriteOp};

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

type ReplyTo<T> = oneshot::Sender<Result<T, Error>>;

/// Input of the core.
enum Event {
    /// Messages from an authenticated peer.
    Peer(BrokerId, Vec<PeerMessage>),
    /// The connection from a peer broke.
    LostContact(BrokerId),
    Append(Append),
    Control(Leadership, Control, ReplyTo<()>),
    DeleteRecords(RaftGroupId, u64, ReplyTo<()>),
    Restore(RaftGroupId, Box<(RestoredPart, Permit)>, ReplyTo<Committed>),
    Seal(RaftGroupId, u64, ReplyTo<()>),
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
    inbox: parking_lot::Mutex<Inbox>,
    /// `None` before the core starts and after it has ended; poisoned if it has panicked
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

    /// Appends to a staged partition; see [`Node::restore`].
    pub(crate) fn restore(
        &self,
        group: RaftGroupId,
        part: RestoredPart,
        permit: Permit,
    ) -> Promise<Committed> {
        self.request(|to| Event::Restore(group, Box::new((part, permit)), to))
    }

    /// Seals a partition for a restore; see [`Node::seal`].
    pub(crate) fn seal(&self, group: RaftGroupId, restore: u64) -> Promise<()> {
        self.request(|to| Event::Seal(group, restore, to))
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

    /// Passes a request about a transaction to its coordinator `at`, which is led here.
    pub(crate) fn transact(
        &self,
        at: RaftGroupId,
        name: String,
        call: TransactionCall,
    ) -> Promise<TransactionOutcome> {
        self.request(|to| Event::Transact(at, Box::new((name, call)), to))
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
        let call = |to: ReplyTo<T>| move |node: &mut Node| drop(to.send(Ok(call(node))));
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

    /// See [`Node::set_rewrite_space`].
    pub fn set_rewrite_space(&self, bytes: u64) {
        drop(self.update(move |node| node.set_rewrite_space(bytes)));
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

    fn request<T>(&self, event: impl FnOnce(ReplyTo<T>) -> Event) -> Promise<T> {
        let (to, outcome) = oneshot::channel();
        self.send([event(to)]);
        Promise(outcome)
    }

    fn inbox(&self) -> parking_lot::MutexGuard<'_, Inbox> {
        self.0.inbox.lock()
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

/// Label of the only core and disk thread in their metrics.
const SHARD: [&str; 1] = ["0"];
/// Limit of events handled in one turn.
const TURN_EVENTS_MAX: usize = 4_096;
/// Limit of a round that is written inline, in bytes.
const ROUND_BYTES_MAX: usize = 64 << 10;

/// Sends messages to peers.
pub trait PeerSender: Send + 'static {
    /// Queues messages for other brokers, and drops those that do not fit, as a network may do.
    fn send(&mut self, effects: &mut Effects);
}

/// A request without an answer.
enum PendingRequest {
    Append(RaftGroupId, AckTo, Permit),
    Control(RaftGroupId, ReplyTo<()>),
    Command(ReplyTo<Applied>),
    Coordinate(RaftGroupId, ReplyTo<GroupOutcome>),
    Transact(RaftGroupId, ReplyTo<TransactionOutcome>),
}

/// The core with its connections.
struct CoreLoop {
    node: Node,
    store: Arc<dyn Store>,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    busy_seconds: prometheus::Counter,
    peers: Box<dyn PeerSender>,
    disk: Disk,
    waiting: HashMap<Ticket, PendingRequest>,
    last_ticket: u64,
    stop: Option<oneshot::Sender<()>>,
}

/// Runs the core on its own thread and on those of its callers, until [`Driver::stop`].
pub fn start(
    driver: &Driver,
    node: Node,
    store: Arc<dyn Store>,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    peers: impl PeerSender,
) -> std::io::Result<()> {
    let thread = |name: &str| std::thread::Builder::new().name(name.into());
    let to = store.clone();
    let counted = metrics.clone();
    let (to_write, to_read) = install(driver, node, store.clone(), view, metrics, peers);
    let reader = driver.clone();
    thread("weir-reader").spawn(move || run_reader(&*store, &to_read, &reader))?;
    let writer = driver.clone();
    let disk_thread =
        thread("weir-disk").spawn(move || run_disk(&*to, &to_write, &writer, &counted))?;
    let driver = driver.clone();
    let (ready, is_ready) = channel::<()>();
    thread("weir-node").spawn(move || {
        let _ = driver.0.thread.set(std::thread::current());
        drop(ready);
        run(&driver, disk_thread);
    })?;
    let _ = is_ready.recv(); // the thread can be woken from now on
    Ok(())
}

/// Passes the core to the driver. Returns the rounds to write and the entries to read.
fn install(
    driver: &Driver,
    node: Node,
    store: Arc<dyn Store>,
    view: Arc<BrokerView>,
    metrics: Arc<Metrics>,
    peers: impl PeerSender,
) -> (Receiver<Round>, Receiver<Read>) {
    let (rounds, to_write) = channel();
    let (reads, to_read) = channel();
    let disk = Disk { rounds, reads, handed: 0, synced: 0 };
    let peers = Box::new(peers);
    let waiting = HashMap::new();
    let busy_seconds = metrics.core_busy.with_label_values(&SHARD);
    let core = CoreLoop {
        node,
        store,
        view,
        metrics,
        busy_seconds,
        peers,
        disk,
        waiting,
        last_ticket: 0,
        stop: None,
    };
    *driver.0.core.lock().unwrap_or_else(PoisonError::into_inner) = Some(core);
    (to_write, to_read)
}

/// Main loop of the core's own thread.
fn run(driver: &Driver, disk_thread: JoinHandle<()>) {
    let _end = EndOnPanic("the core's thread");
    let ended = loop {
        let mut place = driver.0.core.lock().unwrap_or_else(|_| fail_stop("the core panicked"));
        let Some(core) = place.as_mut() else { return };
        core.turn(driver);
        if core.stop.is_some() {
            break place.take();
        }
        let pause_ms = core.node.next_tick_ms().saturating_sub(core.view.now().mono_ms);
        drop(place);
        if driver.inbox().events.is_empty() {
            // at least 1 ms, so that other threads can take the lock
            std::thread::park_timeout(Duration::from_millis(pause_ms.max(1)));
        }
    };
    let inbox =
        std::mem::replace(&mut *driver.inbox(), Inbox { ended: true, ..Default::default() });
    drop(inbox); // callers waiting for an answer see that none will come
    if let Some(core) = ended {
        core.end(disk_thread);
    }
}

impl CoreLoop {
    /// Handles all pending events in one round, advances time, and executes the effects.
    fn turn(&mut self, driver: &Driver) {
        if self.stop.is_some() {
            return driver.wake();
        }
        let _end = EndOnPanic("the core");
        let begun = Instant::now();
        let now = self.view.now();
        self.node.set_now(now);
        for _ in 0..TURN_EVENTS_MAX {
            let Some(event) = driver.inbox().events.pop_front() else { break };
            self.last_ticket += 1;
            self.handle(event, Ticket(self.last_ticket));
            if self.stop.is_some() {
                driver.wake();
                break;
            }
        }
        // after the events: if the previous turn was long, peers that sent messages meanwhile were
        // not silent
        self.node.tick(now);
        // before a peer learns of it: see `peers::Link`
        let takes_part = self.node.startup() == Startup::TakingPart;
        let incarnation = if takes_part { self.node.incarnation().0 } else { 0 };
        self.view.incarnation.store(incarnation, Ordering::Release);
        // a round that was written inline has effects of its own
        while self.execute_effects() {}
        self.view.stalled_ms.store(self.node.stalled_for_ms(), Ordering::Relaxed);
        self.view.clock_correction_ms.store(self.node.clock_correction_ms(), Ordering::Relaxed);
        self.busy_seconds.inc_by(begun.elapsed().as_secs_f64());
    }

    /// Writes checkpoints, then ends the disk threads.
    fn end(mut self, disk_thread: JoinHandle<()>) {
        self.node.checkpoint_all();
        if let Some(round) = self.node.take_effects().round {
            let _ = self.disk.rounds.send(round);
        }
        drop(self.disk);
        let _ = disk_thread.join();
        if let Some(stopped) = self.stop {
            let _ = stopped.send(());
        }
    }

    fn handle(&mut self, event: Event, ticket: Ticket) {
        let node = &mut self.node;
        match event {
            Event::Peer(from, messages) => messages.into_iter().for_each(|m| node.peer(from, m)),
            Event::LostContact(with) => node.lost_contact(with),
            Event::Append(Append { group, data, header, to, permit }) => {
                self.waiting.insert(ticket, PendingRequest::Append(group, to, permit));
                node.publish(ticket, group, data, &header);
            }
            Event::Control(at, record, to) => {
                if node.group(at.group).is_none_or(|g| g.term() != at.term) {
                    return drop(to.send(Err(self.view.not_leader(at.group))));
                }
                self.waiting.insert(ticket, PendingRequest::Control(at.group, to));
                node.control(ticket, at.group, &record);
            }
            Event::DeleteRecords(group, offset, to) => {
                self.waiting.insert(ticket, PendingRequest::Control(group, to));
                node.delete_records(ticket, group, offset);
            }
            Event::Restore(group, part, to) => {
                let (part, permit) = *part;
                let pending = PendingRequest::Append(group, AckTo::Promise(to), permit);
                self.waiting.insert(ticket, pending);
                node.restore(ticket, group, part);
            }
            Event::Seal(group, restore, to) => {
                self.waiting.insert(ticket, PendingRequest::Control(group, to));
                node.seal(ticket, group, restore);
            }
            Event::Command(command, to) => {
                self.waiting.insert(ticket, PendingRequest::Command(to));
                node.command(ticket, &command);
            }
            Event::Coordinate(at, request, to) => {
                let (group, request, turn) = *request;
                self.waiting.insert(ticket, PendingRequest::Coordinate(at, to));
                let proposed = |node: &Node| node.group(at).map_or(0, Replica::uncommitted_bytes);
                let coordinate = || {
                    let before = proposed(node);
                    node.coordinate(ticket, at, &group, request);
                    proposed(node).saturating_sub(before)
                };
                match turn {
                    Some(turn) => turn.write(coordinate),
                    None => _ = coordinate(),
                }
            }
            Event::Transact(at, request, to) => {
                let (name, call) = *request;
                self.waiting.insert(ticket, PendingRequest::Transact(at, to));
                node.transact(ticket, at, &name, call);
            }
            Event::Written(round) => node.written(round),
            Event::Synced(round) => {
                self.disk.synced = round;
                node.synced(round);
            }
            Event::Fetched(fetch, read) => {
                let bytes = read.iter().flatten().map(|entry| entry.data.len() as u64).sum();
                self.metrics.store.catch_up_bytes.inc_by(bytes);
                node.fetched(fetch, read);
            }
            Event::RepairRead(outcome) => node.repair_read(*outcome),
            Event::Damage(group, error) => node.found_damage(group, error),
            Event::DiskSpace(space, bytes_max, stored) => node.set_disk(space, bytes_max, stored),
            Event::Resign => node.resign(),
            Event::Transfer(group, to) => node.transfer_leadership(group, to),
            Event::Inspect(read) => read(node),
            Event::Stop(stopped) => self.stop = Some(stopped),
        }
    }

    /// Executes the core's effects. Returns true if a round was written inline.
    fn execute_effects(&mut self) -> bool {
        let mut effects = self.node.take_effects();
        if let Some(unsupported) = effects.fatal {
            too_old(unsupported);
        }
        let mut written = None;
        if let Some(round) = effects.round.take() {
            if self.try_write_inline(&round) {
                written = Some(round.id);
            } else {
                self.disk.handed = round.id;
                let _ = self.disk.rounds.send(round);
            }
        }
        for fetch in effects.fetches.drain(..) {
            let _ = self.disk.reads.send(Read::CatchUp(fetch));
        }
        for read in effects.repair_reads.drain(..) {
            let _ = self.disk.reads.send(Read::Repair(read));
        }
        for damage in effects.damage.drain(..) {
            self.metrics.damaged(&damage);
        }
        for event in &effects.transactions {
            self.metrics.count_transaction(*event, self.node.metadata());
        }
        for alarm in effects.alarms.drain(..) {
            self.metrics.alarm(&alarm);
            tracing::error!("{alarm}");
        }
        if effects.startup.is_some() || effects.rolled_back.is_some() {
            self.view.set_startup(effects.startup, effects.rolled_back.take());
        }
        if let Some(outages) = effects.outages.take() {
            self.view.set_outages(outages);
        }
        for (group, limit) in effects.paces.drain(..) {
            tracing::info!(%group, bytes_per_second = limit, "changed the publish rate limit");
            self.view.set_pace(group, limit, self.view.now().mono_ms);
        }
        for group in effects.opened.drain(..) {
            self.view.set_partition(group, self.node.group(group).map(Replica::log));
        }
        for (group, offset) in effects.advanced.drain(..) {
            self.view.advanced(group, offset);
        }
        for group in effects.leaders.drain(..) {
            let leader = self.node.leader_of(group);
            // another leader may have announced itself in a newer term
            let own = self
                .node
                .group(group)
                .filter(|_| leader.is_some_and(|(_, b)| b == self.view.broker));
            let serving = own.filter(|g| g.serves()).map(Replica::term);
            tracing::debug!(%group, ?leader, ?serving, "leader");
            if serving.is_some() && !self.view.serves(group) {
                self.metrics.leader_changes.inc();
            }
            self.view.set_leader(group, leader, serving);
        }
        if effects.metadata.take().is_some() {
            self.publish_metadata();
        }
        self.peers.send(&mut effects);
        for (ticket, reply) in effects.replies {
            if let Some(waiting) = self.waiting.remove(&ticket) {
                self.respond(waiting, reply);
            }
        }
        let Some(round) = written else { return false };
        self.node.written(round);
        self.node.synced(round);
        true
    }

    fn publish_metadata(&self) {
        let node = &self.node;
        let metadata = self.node.metadata().clone();
        self.view.set_metadata(metadata, node.has_outdated_metadata(), node.has_current_metadata());
    }

    /// Answers a request. The caller may have stopped waiting.
    fn respond(&self, waiting: PendingRequest, reply: Reply) {
        match waiting {
            PendingRequest::Append(group, to, permit) => {
                drop(permit); // before the answer, after which the publisher sends more
                to.send(match reply {
                    Reply::Published { base_offset, append_time_ms } => {
                        Ok(Committed { base_offset, append_time_ms })
                    }
                    other => Err(self.refusal(Some(group), other)),
                });
            }
            PendingRequest::Control(group, to) => drop(to.send(match reply {
                Reply::Done => Ok(()),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Coordinate(group, to) => drop(to.send(match reply {
                Reply::Group(outcome) => Ok(*outcome),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Transact(group, to) => drop(to.send(match reply {
                Reply::Transaction(outcome) => Ok(*outcome),
                other => Err(self.refusal(Some(group), other)),
            })),
            PendingRequest::Command(to) => drop(to.send(match reply {
                Reply::Metadata(Ok(answer)) => {
                    let number = match answer {
                        Answer::Done => 0,
                        Answer::Broker(id)
                        | Answer::Producers(id)
                        | Answer::Restore(id)
                        | Answer::Closing(id) => id,
                    };
                    Ok(Applied { number, version: self.view.metadata().version })
                }
                Reply::Metadata(Err(error)) => Err(error.into()),
                other => Err(self.refusal(None, other)),
            })),
        }
    }

    /// Error for a reply other than the expected one. It names the leader of `group`.
    fn refusal(&self, group: Option<RaftGroupId>, reply: Reply) -> Error {
        match (reply, group) {
            (Reply::Refused(Refusal::NotLeader | Refusal::UnknownGroup), Some(group)) => {
                self.view.not_leader(group)
            }
            (Reply::Refused(refusal), _) => refusal.into(),
            (other, _) => {
                Error::new(ErrorKind::UnexpectedReply, format!("unexpected reply {other:?}"))
            }
        }
    }

    /// Writes a round inline if it needs no sync, is small, no other round is pending, and the
    /// store does not block. Returns true if it was written.
    fn try_write_inline(&self, round: &Round) -> bool {
        let bytes = |op: &WriteOp| match op {
            WriteOp::Append { entries, .. } => entries.iter().map(|e| e.data.len()).sum(),
            _ => 0,
        };
        let apart = self.disk.handed == self.disk.synced;
        if round.sync || !apart || round.ops.iter().map(bytes).sum::<usize>() > ROUND_BYTES_MAX {
            return false;
        }
        self.store
            .try_write(&round.ops)
            .unwrap_or_else(|error| fail_stop(&format!("a write failed: {error}")))
    }
}

/// Work of the thread that reads old entries.
enum Read {
    CatchUp(Fetch),
    Repair(RepairRead),
}

/// Channels to the threads that access the disk.
struct Disk {
    rounds: Sender<Round>,
    reads: Sender<Read>,
    /// the newest round sent to the disk thread, and the newest that it has synced
    handed: u64,
    synced: u64,
}

fn run_disk(store: &dyn Store, rounds: &Receiver<Round>, driver: &Driver, metrics: &Metrics) {
    let _end = EndOnPanic("the disk's thread");
    while let Ok(first) = rounds.recv() {
        write(first, store, rounds, driver, metrics);
    }
}

/// Writes a round together with those that wait behind it, and syncs them if one needs it.
fn write(
    first: Round,
    store: &dyn Store,
    rounds: &Receiver<Round>,
    driver: &Driver,
    metrics: &Metrics,
) {
    let mut last = first.id;
    let mut sync = first.sync;
    let mut ack_on_write = first.ack_on_write;
    let mut ops = first.ops;
    for next in rounds.try_iter().take(64) {
        last = next.id;
        sync |= next.sync;
        ack_on_write |= next.ack_on_write;
        ops.extend(next.ops);
    }
    let started = Instant::now();
    let waits_for_sync = sync && !ack_on_write;
    let written = if waits_for_sync { store.write_for_sync(&ops) } else { store.write(&ops) };
    if let Err(error) = written {
        fail_stop(&format!("a write failed: {error}"));
    }
    if sync && ack_on_write {
        driver.send_and_wake(Event::Written(last)); // the core continues during the sync
    }
    if sync {
        if let Err(error) = store.sync() {
            fail_stop(&format!("a sync failed: {error}"));
        }
        metrics.sync_seconds.observe(started.elapsed());
    }
    metrics.disk_busy.with_label_values(&SHARD).inc_by(started.elapsed().as_secs_f64());
    driver.send([Event::Synced(last)]);
}

fn run_reader(store: &dyn Store, reads: &Receiver<Read>, driver: &Driver) {
    let _end = EndOnPanic("the reader's thread");
    while let Ok(fetch) = reads.recv() {
        read(fetch, store, driver);
    }
}

fn read(read: Read, store: &dyn Store, driver: &Driver) {
    driver.send([match read {
        Read::CatchUp(fetch @ Fetch { group, low, high, bytes_max }) => {
            Event::Fetched(fetch, store.entries(group, low, high, bytes_max))
        }
        Read::Repair(read) => Event::RepairRead(Box::new(read.run(store))),
    }]);
}

/// The core without threads, for simulations.
#[cfg(test)]
pub(crate) struct Unthreaded {
    driver: Driver,
    store: Arc<dyn Store>,
    metrics: Arc<Metrics>,
    to_write: Receiver<Round>,
    to_read: Receiver<Read>,
}

#[cfg(test)]
impl Unthreaded {
    /// Runs the core on the threads of its callers. It advances with [`Self::turn`].
    pub(crate) fn start(
        driver: &Driver,
        node: Node,
        store: Arc<dyn Store>,
        view: Arc<BrokerView>,
        metrics: Arc<Metrics>,
        peers: impl PeerSender,
    ) -> Self {
        let (to_write, to_read) =
            install(driver, node, store.clone(), view, metrics.clone(), peers);
        Self { driver: driver.clone(), store, metrics, to_write, to_read }
    }

    /// Executes what would be done by the threads of a broker.
    pub(crate) fn turn(&self) {
        while let Ok(round) = self.to_write.try_recv() {
            write(round, &*self.store, &self.to_write, &self.driver, &self.metrics);
        }
        while let Ok(fetch) = self.to_read.try_recv() {
            read(fetch, &*self.store, &self.driver);
        }
        let mut core = self.driver.0.core.lock().unwrap_or_else(PoisonError::into_inner);
        core.as_mut().expect("it is never stopped").turn(&self.driver);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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
