//! Memory budget of messages and answers in flight: published and not yet committed, or read and
//! not yet written to a socket. Each use that must not wait for another one has its own part. The
//! memory of an answer is returned when its last byte is written, however slowly an HTTP/2 window
//! opens. Requests have memory from their first bytes until they are handled ([`Requests`]).
//!
//! A connection gets a share of what is free, so that slow readers use less the more of them there
//! are. A connection that holds nothing may take whatever is free. While memory is scarce, holders
//! must return theirs within a bounded time, whatever else they take meanwhile
//! ([`Connection::is_stalled`]). So there is always an answer for another reader.

use crate::auth::login::LastLogin;
use crate::runtime::calls::Calls;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weir_security::Origin;

/// Limit of published messages in flight in one broker, in bytes.
pub const PUBLISHES_BYTES_MAX: usize = 128 << 20;
/// Limit of the batches in flight in one partition, in bytes; a larger batch is in flight alone.
/// The rest of [`weir_core::limits::Limits::uncommitted_bytes_max`] is for control records.
pub(crate) const WINDOW_BYTES: usize = 32 << 20;
/// Limit of messages in answers, in bytes.
pub const ANSWERS_BYTES_MAX: usize = 128 << 20;
/// Limit of each part for requests, in bytes.
pub const REQUESTS_BYTES_MAX: usize = 96 << 20;
/// Limit of each other part, in bytes.
pub const PART_BYTES_MAX: usize = 32 << 20;
/// Limit of one answer, in bytes; a larger message has an answer of its own. gRPC clients accept 4
/// MiB by default.
pub const ANSWER_BYTES_MAX: usize = 3 << 20;
/// An answer may always have this size, in bytes, if anything is free.
const ANSWER_BYTES_MIN: usize = 64 << 10;
/// The answers of one connection may take 1/4 of what is free.
const CONNECTION_SHARE: usize = 4;
/// One answer may take 1/16 of what is free.
const ANSWER_SHARE: usize = 16;
/// A request leaves 1/4 of what is free.
const REQUEST_RESERVE: usize = 4;
/// Requests up to this size in bytes, such as acknowledgements, have a share of their own.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// Limit of a principal's open calls, each of which takes memory even if it sends nothing.
const CALLS_MAX: usize = 16_384;
/// Memory is scarce while less than 1/3 is free. The largest answer needs less than that.
const SCARCE_SHARE: usize = 3;
/// Time within which the memory of an answer must be returned while memory is scarce.
pub const STALLED_AFTER: Duration = Duration::from_secs(20);
/// Interval of retrying to reserve memory for an answer.
const RETRY: Duration = Duration::from_millis(10);

fn kib(bytes: usize) -> usize {
    bytes.div_ceil(1024).max(1)
}

/// Returns the memory of a permit that exceeds `bytes`, and its size.
pub fn shrink(permit: &mut OwnedSemaphorePermit, bytes: usize) -> usize {
    let surplus = permit.num_permits().saturating_sub(kib(bytes));
    drop(permit.split(surplus));
    surplus * 1024
}

/// One part of the budget.
#[derive(Clone, Debug)]
pub struct Memory {
    free_kib: Arc<Semaphore>,
    bytes_max: usize,
}

impl Memory {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { free_kib: Arc::new(Semaphore::new(bytes_max / 1024)), bytes_max }
    }

    fn free(&self) -> usize {
        self.free_kib.available_permits() * 1024
    }

    fn is_scarce(&self) -> bool {
        self.free() < self.bytes_max / SCARCE_SHARE
    }

    /// Number of permits for `bytes`. A request above the limit takes the whole part.
    fn permits(&self, bytes: usize) -> u32 {
        kib(bytes.min(self.bytes_max)) as u32
    }

    /// Reserves memory; waits until it is free.
    pub async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = self.free_kib.clone().acquire_many_owned(self.permits(bytes));
        permit.await.expect("never closed")
    }

    /// Reserves memory if it is free now.
    pub fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.free_kib.clone().try_acquire_many_owned(self.permits(bytes)).ok()
    }
}

/// Memory of requests that arrive or are handled.
#[derive(Clone, Debug)]
pub struct RequestMemory {
    memory: Memory,
    /// a request found no memory since the last [`Self::is_wanted`]
    is_wanted: Arc<AtomicBool>,
    by_principal: Arc<Mutex<HashMap<Arc<str>, Holder>>>,
    /// limit of the open calls of each principal
    calls_max: usize,
}

impl RequestMemory {
    fn new(calls_max: usize) -> Self {
        Self {
            calls_max,
            memory: Memory::new(REQUESTS_BYTES_MAX),
            is_wanted: Arc::default(),
            by_principal: Arc::default(),
        }
    }

    /// Reserves memory if enough is free now. Part of what is free remains for smaller requests.
    pub fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let free = self.memory.free();
        let is_free = bytes <= free - free / REQUEST_RESERVE;
        let permit = if is_free { self.memory.try_take(bytes) } else { None };
        if permit.is_none() {
            self.want();
        }
        permit
    }

    /// Records that a request has found no memory.
    pub fn want(&self) {
        self.is_wanted.store(true, Ordering::Relaxed);
    }

    /// Returns true if a request found no memory since the last call. It tries again if it waits.
    pub fn is_wanted(&self) -> bool {
        self.is_wanted.swap(false, Ordering::Relaxed)
    }
}

/// The open calls of a principal.
#[derive(Debug, Default)]
struct Holder {
    calls: usize,
    /// bytes of their small and of their large requests
    held: Arc<[AtomicUsize; 2]>,
}

/// The part of a [`RequestMemory`] that one call holds for its principal. In large requests, a
/// principal may hold twice as much as is free: 64 MiB if it is alone, and less the more others
/// hold. Beside them, its small requests may hold half as much as is free.
#[derive(Debug)]
pub struct Share {
    memory: RequestMemory,
    principal: Arc<str>,
    held: Arc<[AtomicUsize; 2]>,
    bytes: usize,
    is_surplus: bool,
}

impl Share {
    /// Creates the empty share of a call of the principal with this name.
    pub fn new(memory: RequestMemory, principal: Arc<str>) -> Self {
        let mut all = memory.by_principal.lock();
        let holder = all.entry(principal.clone()).or_default();
        holder.calls += 1;
        let (held, is_surplus) = (holder.held.clone(), holder.calls > memory.calls_max);
        drop(all);
        Self { memory, principal, held, bytes: 0, is_surplus }
    }

    /// Returns true if the principal had too many open calls when this one began.
    pub fn is_surplus(&self) -> bool {
        self.is_surplus
    }

    /// Returns true if the principal's other requests leave room for this one to have `bytes`.
    pub fn has_room(&self, bytes: usize) -> bool {
        let (held, free) = (self.of_size(bytes).load(Ordering::Relaxed), self.memory.memory.free());
        let held_max = if bytes > SMALL_BYTES_MAX { 2 * free } else { free / 2 };
        !self.is_surplus && held.saturating_sub(self.bytes) <= held_max
    }

    /// Records the memory that the request holds.
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        if before != bytes {
            self.of_size(before).fetch_sub(before, Ordering::Relaxed);
            self.of_size(bytes).fetch_add(bytes, Ordering::Relaxed);
        }
    }

    fn of_size(&self, bytes: usize) -> &AtomicUsize {
        &self.held[usize::from(bytes > SMALL_BYTES_MAX)]
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
        let mut all = self.memory.by_principal.lock();
        let holder = all.get_mut(&self.principal).expect("this call is counted");
        holder.calls -= 1;
        if holder.calls == 0 {
            all.remove(&self.principal);
        }
    }
}

/// Memory budget for the requests to a listener. Streams do not wait for calls: `Peer.Forward` is
/// answered after a replication, which needs `Peer.Exchange`.
#[derive(Clone, Debug)]
pub struct Requests {
    /// Requests of calls with a single one.
    pub calls: RequestMemory,
    /// Requests of streams.
    pub streams: RequestMemory,
}

impl Default for Requests {
    fn default() -> Self {
        // a quota limits the number of streams
        Self { calls: RequestMemory::new(CALLS_MAX), streams: RequestMemory::new(usize::MAX) }
    }
}

/// Memory budget of a broker.
#[derive(Clone)]
pub struct Budget {
    /// Messages that are published here.
    pub publishes: Memory,
    /// Batches that other brokers forward to this one. Brokers that wait for each other hold memory
    /// for publishes.
    pub forwarded: Memory,
    /// Messages of clients on their way to another broker, which needs memory for publishes.
    pub relayed: Memory,
    /// Scheduled messages that are due. Publishers do not wait for the many that can be due at one
    /// time.
    pub scheduled: Memory,
    /// Large commands in the queues of dispatchers, which handle them at once. Consumers do not
    /// wait for publishers.
    pub commands: Memory,
    /// Requests of clients and administrators.
    pub requests: Requests,
    outcomes: Memory,
    answers: Memory,
    metadata: Memory,
    status: Memory,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            publishes: Memory::new(PUBLISHES_BYTES_MAX),
            relayed: Memory::new(PUBLISHES_BYTES_MAX),
            forwarded: Memory::new(PART_BYTES_MAX),
            scheduled: Memory::new(PART_BYTES_MAX),
            commands: Memory::new(PART_BYTES_MAX),
            requests: Requests::default(),
            outcomes: Memory::new(PART_BYTES_MAX),
            answers: Memory::new(ANSWERS_BYTES_MAX),
            metadata: Memory::new(PART_BYTES_MAX),
            status: Memory::new(PART_BYTES_MAX),
        }
    }
}

impl Budget {
    /// Budget for the messages in answers to one connection.
    pub fn answers(&self, connection: Arc<Connection>) -> Answers {
        Answers { memory: self.answers.clone(), unwritten: connection.messages.clone() }
    }

    /// Budget for the outcomes of batches that one connection publishes on streams, from the
    /// receipt of the batch until the outcome is read.
    pub fn outcomes(&self, connection: Arc<Connection>) -> Answers {
        Answers { memory: self.outcomes.clone(), unwritten: connection.outcomes.clone() }
    }

    /// Budget for the metadata in answers to one connection. Clients need it to find the leaders of
    /// partitions, so no other answers can use it up.
    pub fn metadata(&self, connection: Arc<Connection>) -> Answers {
        Answers { memory: self.metadata.clone(), unwritten: connection.metadata.clone() }
    }

    /// Budget for answers to one connection about the status of partitions and about services.
    pub fn status(&self, connection: Arc<Connection>) -> Answers {
        Answers { memory: self.status.clone(), unwritten: connection.status.clone() }
    }
}

/// A connection: its origin, its calls, and its answers that are not written yet.
#[derive(Debug, Default)]
pub struct Connection {
    /// Its listener and transport. Each call on it may have another session.
    pub origin: Arc<Origin>,
    /// Open calls.
    pub calls: Calls,
    pub(crate) last_login: LastLogin,
    /// Its places in the quotas of connections, by the id of the quota.
    pub(crate) counted: Mutex<HashMap<u64, Arc<()>>>,
    outcomes: Arc<Unwritten>,
    messages: Arc<Unwritten>,
    metadata: Arc<Unwritten>,
    status: Arc<Unwritten>,
}

impl Connection {
    /// Creates the state of a caller's connection.
    pub fn of(origin: Origin) -> Self {
        Self { origin: Arc::new(origin), ..Self::default() }
    }

    /// Creates the state of a client's call that another broker forwards on this connection. It has
    /// its own share of the memory, so that one slow reader does not stop the others. Its unread
    /// answers make this connection stalled.
    pub fn forwarding(&self, origin: Arc<Origin>) -> Self {
        let within = |part: &Arc<Unwritten>| {
            part.is_shared.store(true, Ordering::Relaxed);
            Arc::new(Unwritten { reservations: part.reservations.clone(), ..Default::default() })
        };
        let (outcomes, messages) = (within(&self.outcomes), within(&self.messages));
        let (metadata, status) = (self.metadata.clone(), self.status.clone());
        let (calls, (last_login, counted)) = (self.calls.clone(), Default::default());
        Self { origin, calls, last_login, counted, outcomes, messages, metadata, status }
    }

    /// Ends its sessions, and with them its streams, because the broker stops.
    pub fn end_sessions(&self) {
        self.last_login.end_sessions();
    }

    /// Returns true if the connection has held the memory of an answer for `so_long`, and this
    /// memory is scarce. A client that reads only a little of its answers is stalled, too.
    pub fn is_stalled(&self, so_long: Duration) -> bool {
        let now = Instant::now();
        let parts = [&self.outcomes, &self.messages, &self.metadata, &self.status];
        parts.iter().any(|part| part.is_stalled(now, so_long))
    }
}

/// Unwritten answers to one connection that belong to one part of the budget.
#[derive(Debug, Default)]
struct Unwritten {
    bytes: AtomicUsize,
    reservations: Arc<Mutex<Reservations>>,
    /// whether the reservations include those of forwarded calls, which `bytes` does not count
    is_shared: AtomicBool,
}

/// Reservations that were not returned yet.
#[derive(Debug, Default)]
struct Reservations {
    /// that part of the budget
    memory: Option<Memory>,
    /// times of the reservations, in order
    since: VecDeque<Instant>,
    /// last progress of a holder that is not a connection
    progressed: Option<Instant>,
}

impl Unwritten {
    fn reservations(&self) -> MutexGuard<'_, Reservations> {
        self.reservations.lock()
    }

    fn add(&self, memory: &Memory, bytes: usize, since: Instant) {
        let mut all = self.reservations();
        all.memory.get_or_insert_with(|| memory.clone());
        let place = all.since.partition_point(|earlier| *earlier <= since);
        all.since.insert(place, since);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn remove(&self, bytes: usize, since: Instant) {
        let mut all = self.reservations();
        let place = all.since.partition_point(|earlier| *earlier < since);
        all.since.remove(place);
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn is_stalled(&self, now: Instant, so_long: Duration) -> bool {
        if self.bytes.load(Ordering::Relaxed) == 0 && !self.is_shared.load(Ordering::Relaxed) {
            return false;
        }
        let all = self.reservations();
        let since = all.since.front().and_then(|oldest| Some(*oldest).max(all.progressed));
        all.memory.as_ref().is_some_and(Memory::is_scarce)
            && since.is_some_and(|since| now.saturating_duration_since(since) >= so_long)
    }
}

/// Budget for the answers to one connection.
#[derive(Clone)]
pub struct Answers {
    memory: Memory,
    unwritten: Arc<Unwritten>,
}

impl Answers {
    /// Limit of the connection's next answer, in bytes. What is free is divided so that something
    /// always remains.
    pub fn answer_bytes_max(&self) -> usize {
        let free = self.memory.free();
        let of_connection =
            (free / CONNECTION_SHARE).saturating_sub(self.unwritten.bytes.load(Ordering::Relaxed));
        of_connection.min(free / ANSWER_SHARE).max(ANSWER_BYTES_MIN)
    }

    /// Reserves memory for an answer if it is free now. A connection without answers in flight can
    /// have one of any size.
    pub fn try_take(&self, bytes: usize) -> Option<Held> {
        let held = self.unwritten.bytes.load(Ordering::Relaxed);
        let share = self.memory.free() / CONNECTION_SHARE;
        if held > 0 && held.saturating_add(bytes) > share {
            return None;
        }
        let (permit, since) = (self.memory.try_take(bytes)?, Instant::now());
        let held = Held { permit, unwritten: self.unwritten.clone(), since };
        self.unwritten.add(&self.memory, held.bytes(), since);
        Some(held)
    }

    /// As [`Self::try_take`], but leaves half of this part to callers that have no other memory.
    pub fn try_take_spare(&self, bytes: usize) -> Option<Held> {
        let is_spare = bytes + self.memory.bytes_max / 2 <= self.memory.free();
        is_spare.then(|| self.try_take(bytes))?
    }

    /// As [`Self::try_take`], but waits until memory is free.
    pub async fn take(&self, bytes: usize) -> Held {
        loop {
            if let Some(held) = self.try_take(bytes) {
                return held;
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Records progress of a holder that is not a connection; its time to return memory begins
    /// again.
    pub fn progressed(&self) {
        self.unwritten.reservations().progressed = Some(Instant::now());
    }

    /// As [`Connection::is_stalled`], for a holder that is not a connection.
    pub fn is_stalled(&self, so_long: Duration) -> bool {
        self.unwritten.is_stalled(Instant::now(), so_long)
    }
}

/// Memory reserved from the budget; dropping it returns the memory.
#[derive(Debug)]
pub struct Held {
    permit: OwnedSemaphorePermit,
    unwritten: Arc<Unwritten>,
    since: Instant,
}

impl Held {
    /// Reserved bytes.
    pub fn bytes(&self) -> usize {
        self.permit.num_permits() * 1024
    }

    /// Returns what exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        let returned = shrink(&mut self.permit, bytes);
        self.unwritten.bytes.fetch_sub(returned, Ordering::Relaxed);
    }
}

impl std::ops::AddAssign for Held {
    /// Takes over another reservation of the same connection.
    fn add_assign(&mut self, mut other: Self) {
        assert!(Arc::ptr_eq(&self.unwritten, &other.unwritten));
        self.permit.merge(other.permit.split(other.permit.num_permits()).expect("it has these"));
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.unwritten.remove(self.bytes(), self.since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn slow_readers_leave_memory_for_others_and_for_publishers() {
        let budget = Budget::default();
        let mut held = Vec::new();
        for _ in 0..16 {
            let slow = budget.answers(Default::default());
            while let Some(more) = slow.try_take(slow.answer_bytes_max().min(ANSWER_BYTES_MAX)) {
                held.push(more);
            }
        }
        let taken: usize = held.iter().map(Held::bytes).sum();
        assert!(taken < ANSWERS_BYTES_MAX, "{taken}");
        let other = budget.answers(Default::default());
        assert!(
            other.try_take(ANSWER_BYTES_MIN).is_some(),
            "another connection still has its share"
        );
        assert!(budget.publishes.try_take(PUBLISHES_BYTES_MAX).is_some());
        assert!(budget.metadata(Default::default()).try_take(PART_BYTES_MAX).is_some());
        held.clear();
        assert_eq!(budget.answers.free(), ANSWERS_BYTES_MAX);
    }

    #[test]
    fn another_reader_gets_an_answer_however_many_connections_read_nothing() {
        let budget = Budget::default();
        let mut paused = Vec::new();
        loop {
            let connection = Arc::<Connection>::default();
            let answers = budget.answers(connection.clone());
            let bytes = answers.answer_bytes_max().min(ANSWER_BYTES_MAX);
            let Some(held) = answers.try_take(bytes) else { break };
            paused.push((connection, held));
        }
        let other = budget.answers(Default::default());
        assert!(
            other.try_take(ANSWER_BYTES_MIN).is_none(),
            "{} connections hold everything",
            paused.len()
        );
        assert!(paused.iter().all(|(connection, _)| !connection.is_stalled(Duration::MAX)));
        // the guard closes stalled connections one by one
        paused.retain(|(connection, _)| !connection.is_stalled(Duration::ZERO));
        assert!(other.try_take(34 << 20).is_some(), "the largest answer has memory");
        assert!(!paused.is_empty(), "no more connections are closed than necessary");
    }

    #[test]
    fn a_reader_of_scarce_memory_is_stalled_whatever_it_takes_beside_its_oldest_answer() {
        let (memory, begun, connection) =
            (Memory::new(1 << 20), Instant::now(), Unwritten::default());
        let at = |seconds| begun + Duration::from_secs(seconds);
        let is_stalled = |seconds| connection.is_stalled(at(seconds), STALLED_AFTER);
        let others = memory.try_take(1 << 20);
        connection.add(&memory, 1024, at(0));
        for seconds in 1..20 {
            connection.add(&memory, 1024, at(seconds));
            assert!(!is_stalled(seconds));
            connection.remove(1024, at(seconds));
        }
        assert!(is_stalled(20));
        connection.add(&memory, 1024, at(20));
        connection.remove(1024, at(0));
        assert!(!is_stalled(39), "each answer has the same time");
        assert!(is_stalled(40));
        drop(others);
        assert!(!is_stalled(40), "nobody needs the memory");
    }

    #[tokio::test]
    async fn brokers_whose_publishes_wait_for_each_other_do_not_block_each_other() {
        let budget = Budget::default();
        let _waiting = budget.publishes.take(PUBLISHES_BYTES_MAX).await;
        assert!(budget.publishes.try_take(1).is_none());
        assert!(budget.forwarded.take(34 << 20).now_or_never().is_some());
    }

    #[test]
    fn returned_memory_is_free_and_a_large_message_fits_alone() {
        let budget = Budget::default();
        let answers = budget.answers(Default::default());
        let bytes = || answers.unwritten.bytes.load(Ordering::Relaxed);
        let mut held = answers.try_take(34 << 20).unwrap();
        assert!(answers.try_take(34 << 20).is_none(), "the second one waits");
        held.shrink_to(1000);
        assert_eq!((held.bytes(), bytes()), (1024, 1024));
        drop(held);
        assert_eq!((budget.answers.free(), bytes()), (ANSWERS_BYTES_MAX, 0));
        assert!(
            answers.try_take(usize::MAX).is_some(),
            "a request above the limit takes the whole budget"
        );
    }
}
