//! Memory of responses that are not written to a socket yet. It is returned when the last byte is
//! written, however slowly an HTTP/2 window opens.
//!
//! A connection gets a share of what is free, so that slow readers use less the more of them there
//! are. A connection that holds nothing may take whatever is free. While memory is scarce, holders
//! must return theirs within a bounded time, whatever else they take meanwhile
//! ([`Connection::is_stalled`]). So there is always a response for another reader.

use super::pool::{Account, CONNECTION_SHARE, Pool, Reservation};
use crate::auth::login::LastLogin;
use crate::runtime::calls::Calls;
use crate::runtime::disconnect::DisconnectCause;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use weir_security::{ClientInfo, ClientName, Origin};

/// Limit of one response, in bytes; a larger message has one of its own. gRPC clients accept 4 MiB
/// by default.
pub const ANSWER_BYTES_MAX: usize = 3 << 20;
/// A response may always have this size, in bytes, if anything is free.
const ANSWER_BYTES_MIN: usize = 64 << 10;
/// One response may take 1/16 of what is free.
const ANSWER_SHARE: usize = 16;
/// Time within which a client must return memory that others need.
pub const STALLED_AFTER: Duration = Duration::from_secs(20);

/// A connection: its origin, its calls, and its answers that are not written yet.
#[derive(Debug, Default)]
pub struct Connection {
    /// Its listener and transport. Each call on it may have another session.
    pub origin: Arc<Origin>,
    /// Open calls.
    pub calls: Calls,
    /// Why it ends, for the log.
    pub disconnect: DisconnectCause,
    /// The client's TCP port, for the log.
    pub source_port: Option<u16>,
    client_name: ClientName,
    pub(crate) last_login: LastLogin,
    /// Its places in the quotas of connections, by the id of the quota.
    pub(crate) counted: Mutex<HashMap<u64, Arc<()>>>,
    pub(super) outcomes: Arc<Unwritten>,
    pub(super) messages: Arc<Unwritten>,
    pub(super) metadata: Arc<Unwritten>,
    pub(super) status: Arc<Unwritten>,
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
        Self {
            origin,
            calls: self.calls.clone(),
            disconnect: DisconnectCause::default(),
            source_port: None,
            client_name: ClientName::default(),
            last_login: LastLogin::default(),
            counted: Mutex::default(),
            outcomes: within(&self.outcomes),
            messages: within(&self.messages),
            metadata: self.metadata.clone(),
            status: self.status.clone(),
        }
    }

    /// The principal that last authenticated on it.
    pub fn principal_name(&self) -> Option<Arc<str>> {
        self.last_login.principal_name()
    }

    /// Keeps the first name that the client gives itself, for the log and for later sessions.
    pub fn set_client_name(&self, name: &str) {
        self.client_name.set(name);
    }

    pub(crate) fn client_info(&self) -> ClientInfo {
        ClientInfo {
            name: self.client_name.clone(),
            protocol: self.origin.protocol.into(),
            port: self.source_port,
            ..Default::default()
        }
    }

    /// Identifies the client in the limits of the log. Its name and its port are no part of this,
    /// because a client can change them at will.
    pub fn log_subject(&self) -> String {
        let listener = Some(self.origin.listener.to_string());
        let address = self.origin.peer.map(|address| address.to_string());
        let principal = self.principal_name().map(|name| name.to_string());
        Vec::from_iter([listener, address, principal].into_iter().flatten()).join(" ")
    }

    /// Returns the span for log lines about it. Only the code that logs enters the span, so that
    /// messages do not pay for it. Its level keeps it in the lines of every filter.
    pub fn span(&self) -> tracing::Span {
        let Origin { protocol, listener, peer, .. } = &*self.origin;
        let address = peer.map(tracing::field::display);
        let principal = self.principal_name().map(tracing::field::display);
        let port = self.source_port;
        let client = self.client_name.get();
        tracing::error_span!("connection", %protocol, %listener, address, port, principal, client)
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

/// Unwritten answers to one connection that belong to one pool.
#[derive(Debug, Default)]
pub(super) struct Unwritten {
    account: Arc<Account>,
    reservations: Arc<Mutex<Reservations>>,
    /// whether the reservations include those of forwarded calls, which `account` does not count
    is_shared: AtomicBool,
}

/// Reservations that were not returned yet.
#[derive(Debug, Default)]
struct Reservations {
    pool: Option<Pool>,
    /// times of the reservations, in order
    since: VecDeque<Instant>,
    /// last progress of a holder that is not a connection
    progressed: Option<Instant>,
}

impl Unwritten {
    fn add(&self, pool: &Pool, since: Instant) {
        let mut all = self.reservations.lock();
        all.pool.get_or_insert_with(|| pool.clone());
        let place = all.since.partition_point(|earlier| *earlier <= since);
        all.since.insert(place, since);
    }

    fn remove(&self, since: Instant) {
        let mut all = self.reservations.lock();
        let place = all.since.partition_point(|earlier| *earlier < since);
        all.since.remove(place);
    }

    fn is_stalled(&self, now: Instant, so_long: Duration) -> bool {
        if self.account.held() == 0 && !self.is_shared.load(Ordering::Relaxed) {
            return false;
        }
        let all = self.reservations.lock();
        let since = all.since.front().and_then(|oldest| Some(*oldest).max(all.progressed));
        since.is_some_and(|since| now.saturating_duration_since(since) >= so_long)
            && all.pool.as_ref().is_some_and(Pool::is_scarce)
    }
}

/// Budget for the answers to one connection.
#[derive(Clone)]
pub struct Answers {
    pool: Pool,
    unwritten: Arc<Unwritten>,
    is_spare: bool,
}

impl Answers {
    pub(super) fn new(pool: &Pool, unwritten: &Arc<Unwritten>) -> Self {
        Self { pool: pool.clone(), unwritten: unwritten.clone(), is_spare: false }
    }

    /// Limit of the connection's next answer, in bytes. What is free is divided so that something
    /// always remains.
    pub fn answer_bytes_max(&self) -> usize {
        let free = self.pool.free();
        let of_connection = (free / CONNECTION_SHARE).saturating_sub(self.unwritten.account.held());
        of_connection.min(free / ANSWER_SHARE).max(ANSWER_BYTES_MIN)
    }

    /// Limit of one read ahead of consumers, in bytes. It is small once half of the pool is in use.
    pub(crate) fn read_ahead_bytes_max(&self) -> usize {
        let spare = self.pool.free().saturating_sub(self.pool.limit() / 2);
        self.answer_bytes_max().min((spare / ANSWER_SHARE).max(ANSWER_BYTES_MIN))
    }

    /// Returns true if whatever can be read again must give way.
    pub(crate) fn is_scarce(&self) -> bool {
        self.pool.is_scarce()
    }

    /// Reserves memory for an answer if it is free now. A connection without answers in flight can
    /// have one of any size.
    pub fn try_take(&self, bytes: usize) -> Option<Held> {
        let mut reservation = self.empty();
        reservation.try_grow_to(bytes.max(1)).ok().map(|()| self.hold(reservation))
    }

    /// Returns a budget that leaves half of the pool to callers that have no other memory.
    pub fn spare(self) -> Self {
        Self { is_spare: true, ..self }
    }

    /// As [`Self::try_take`], but waits until memory is free.
    pub async fn take(&self, bytes: usize) -> Held {
        self.hold(self.empty().grown_to(bytes.max(1)).await)
    }

    /// Holds no memory, for a small answer that must not wait.
    pub(crate) fn nothing(&self) -> Held {
        self.hold(self.empty())
    }

    fn empty(&self) -> Reservation {
        let mut empty = self.pool.empty_in(Some(self.unwritten.account.clone()));
        empty.is_spare = self.is_spare;
        empty
    }

    fn hold(&self, reservation: Reservation) -> Held {
        let since = Instant::now();
        self.unwritten.add(&self.pool, since);
        Held { reservation, unwritten: self.unwritten.clone(), since }
    }

    /// Records progress of a holder that is not a connection; its time to return memory begins
    /// again.
    pub fn progressed(&self) {
        self.unwritten.reservations.lock().progressed = Some(Instant::now());
    }

    /// As [`Connection::is_stalled`], for a holder that is not a connection.
    pub fn is_stalled(&self, so_long: Duration) -> bool {
        self.unwritten.is_stalled(Instant::now(), so_long)
    }
}

/// The reservation of a response, whose age is watched.
#[derive(Debug)]
pub struct Held {
    reservation: Reservation,
    unwritten: Arc<Unwritten>,
    since: Instant,
}

impl Held {
    /// Reserved bytes.
    pub fn bytes(&self) -> usize {
        self.reservation.amount()
    }

    /// Returns what exceeds `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.reservation.shrink_to(bytes.max(1));
    }
}

impl std::ops::AddAssign for Held {
    /// Takes over another reservation of the same connection.
    fn add_assign(&mut self, mut other: Self) {
        self.reservation.merge(&mut other.reservation);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.unwritten.remove(self.since);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::Rule;
    use crate::memory::budget::{Budget, TOTAL_DEFAULT, TOTAL_MIN};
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
        assert!(taken < budget.responses.limit(), "{taken}");
        let other = budget.answers(Default::default());
        assert!(
            other.try_take(ANSWER_BYTES_MIN).is_some(),
            "another connection still has its share"
        );
        assert!(budget.publishes.try_take(usize::MAX).is_some());
        assert!(budget.metadata(Default::default()).try_take(usize::MAX).is_some());
        held.clear();
        assert_eq!(budget.responses.free(), budget.responses.limit());
    }

    #[test]
    fn another_reader_gets_an_answer_however_many_connections_read_nothing() {
        [TOTAL_MIN, TOTAL_DEFAULT].map(Budget::new).iter().for_each(exhaust_with_paused_readers);
    }

    fn exhaust_with_paused_readers(budget: &Budget) {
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
        let memory = Pool::of_bytes(1 << 20, Rule::Responses(0));
        let (begun, connection) = (Instant::now(), Unwritten::default());
        let at = |seconds| begun + Duration::from_secs(seconds);
        let is_stalled = |seconds| connection.is_stalled(at(seconds), STALLED_AFTER);
        let _own = memory.empty_in(Some(connection.account.clone())).grown_to(1).now_or_never();
        let others = memory.try_take(memory.free());
        connection.add(&memory, at(0));
        for seconds in 1..20 {
            connection.add(&memory, at(seconds));
            assert!(!is_stalled(seconds));
            connection.remove(at(seconds));
        }
        assert!(is_stalled(20));
        connection.add(&memory, at(20));
        connection.remove(at(0));
        assert!(!is_stalled(39), "each answer has the same time");
        assert!(is_stalled(40));
        drop(others);
        assert!(!is_stalled(40), "nobody needs the memory");
    }

    #[tokio::test]
    async fn brokers_whose_publishes_wait_for_each_other_do_not_block_each_other() {
        let budget = Budget::default();
        let _waiting = budget.publishes.take(usize::MAX).await;
        assert!(budget.publishes.try_take(1).is_none());
        assert!(budget.forwarded.take(34 << 20).now_or_never().is_some());
    }

    #[test]
    fn returned_memory_is_free_and_a_large_message_fits_alone() {
        let budget = Budget::default();
        let answers = budget.answers(Default::default());
        let bytes = || answers.unwritten.account.held();
        let mut held = answers.try_take(34 << 20).unwrap();
        assert!(answers.try_take(34 << 20).is_none(), "the second one waits");
        held.shrink_to(1000);
        assert_eq!((held.bytes(), bytes()), (1024, 1024));
        drop(held);
        assert_eq!((budget.responses.free(), bytes()), (budget.responses.limit(), 0));
        assert!(
            answers.try_take(usize::MAX).is_some(),
            "a request above the limit takes the whole budget"
        );
    }
}
