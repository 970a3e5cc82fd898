//! Connection limits: a maximum for each listener and for each client address, and a deadline for
//! every connection. At a limit, a new connection gets the place of the one that has been without a
//! call for the longest time. So idle and unfinished connections keep out neither clients nor
//! probes. If all others have calls, the new connection is closed. Accepting pauses while the
//! system has no free file descriptor.
//!
//! A gRPC connection must send the beginning of HTTP/2 by its first deadline, in any number of
//! parts. After that, HTTP/2 pings it, and closes it if it cannot answer because it is in the
//! middle of a frame or of request headers. A connection whose client neither reads nor answers is
//! closed here, because HTTP/2 could not write its closing frame. A connection to the metrics port
//! has one deadline for its whole duration.
//!
//! A client that answers pings but reads its answers slowly, or not at all, keeps its connection
//! until others need the memory of these answers. HTTP/2 cannot end a single call whose window is
//! closed, so the whole connection is closed.

use futures::Stream;
use futures::task::AtomicWaker;
use std::collections::{BTreeMap, HashMap};
use std::io::{Error, ErrorKind, Result};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep};
use tonic::transport::server::Connected;
use weir_engine::budget::{self, Connection};
use weir_engine::metrics::Metrics;
use weir_security::{Channel, Origin};

/// First bytes that every HTTP/2 client sends: the preface and the header of its first frame.
const BEGINNING_BYTES: usize = 24 + 9;
/// Pause of accepting after an error, such as too many open files.
const PAUSE: Duration = Duration::from_millis(200);
/// Longest wait for a connection that is closed for another one.
const CLOSING_MAX: Duration = Duration::from_millis(200);
/// One address may have 1/4 of all connections.
const ADDRESS_SHARE: usize = 4;

/// Deadlines after which inactive connections are closed.
#[derive(Clone, Copy, Debug)]
pub struct Deadlines {
    /// Time for the beginning of HTTP/2.
    pub beginning: Duration,
    /// Idle time before a client is pinged.
    pub ping_after: Duration,
    /// Time to answer a ping.
    pub answer_within: Duration,
    /// Time for a client to take an answer while the memory for answers is scarce.
    pub unread: Duration,
    /// Longest duration of a connection to the metrics port.
    pub metrics: Duration,
}

impl Default for Deadlines {
    fn default() -> Self {
        Self {
            beginning: Duration::from_secs(5),
            ping_after: Duration::from_secs(10),
            answer_within: Duration::from_secs(20),
            unread: budget::STALLED_AFTER,
            metrics: Duration::from_secs(15),
        }
    }
}

impl Deadlines {
    /// Time without any received bytes after which a client has missed two pings.
    fn silence(&self) -> Duration {
        2 * (self.ping_after + self.answer_within)
    }
}

/// Open connections of one listener.
#[derive(Default)]
struct Places {
    /// number of connections accepted so far
    accepted: u64,
    /// by the number of the connection
    open: BTreeMap<u64, ConnectionSlot>,
    each: HashMap<IpAddr, usize>,
}

struct ConnectionSlot {
    address: IpAddr,
    connection: Arc<Connection>,
    closing: Arc<Closing>,
}

impl Places {
    fn count(&self, address: IpAddr) -> usize {
        self.each.get(&address).copied().unwrap_or(0)
    }

    /// Finds the connection that has been without a call for the longest time, among all or those
    /// from one address.
    fn longest_idle(&self, address: Option<IpAddr>) -> Option<Arc<Closing>> {
        let open = self.open.values().filter(|place| {
            address.is_none_or(|address| place.address == address) && !place.closing.is_requested()
        });
        let idle = open.filter_map(|place| Some((place.connection.calls.idle_since()?, place)));
        idle.min_by_key(|(since, _)| *since).map(|(_, place)| place.closing.clone())
    }
}

/// Request to close a connection whose place another one gets.
#[derive(Default)]
struct Closing {
    requested: AtomicBool,
    /// wakes the connection
    waker: AtomicWaker,
    /// notified when the place is free
    closed: Notify,
}

impl Closing {
    fn request(&self) {
        self.requested.store(true, Ordering::SeqCst);
        self.waker.wake();
    }

    fn is_requested(&self) -> bool {
        self.requested.load(Ordering::SeqCst)
    }
}

/// Limits and open connections of one listener.
#[derive(Clone)]
struct Guard {
    max: usize,
    /// limit for one address
    each: usize,
    deadlines: Deadlines,
    /// whether a connection serves a single request
    is_brief: bool,
    places: Arc<Mutex<Places>>,
    metrics: Arc<Metrics>,
}

impl Guard {
    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Requests to close a connection if there is no place for one from `address`. Returns `None`
    /// if there is a place, and an error if every connection has calls.
    fn make_place(&self, address: IpAddr) -> std::result::Result<Option<Arc<Closing>>, ()> {
        let places = self.places();
        let is_share_used = places.count(address) >= self.each;
        if places.open.len() < self.max && !is_share_used {
            return Ok(None);
        }
        self.metrics.rejected.with_label_values(&["CONNECTIONS"]).inc();
        let closing = places.longest_idle(is_share_used.then_some(address)).ok_or(())?;
        closing.request();
        Ok(Some(closing))
    }

    /// Admits a connection within the limits, or closes it. Waits until the connection whose place
    /// it gets is closed, so that no more files are open than the limit allows.
    async fn admit<S>(&self, stream: S, address: IpAddr) -> Option<Guarded<S>> {
        while let Some(closing) = self.make_place(address).ok()? {
            let _ = tokio::time::timeout(CLOSING_MAX, closing.closed.notified()).await;
        }
        let peer = (!address.is_unspecified()).then_some(address);
        let channel = if peer.is_some() { Channel::Plain } else { Channel::Unix(None) };
        let origin = Origin { protocol: "grpc", peer, channel, ..Origin::default() };
        let (connection, closing) = (Arc::new(Connection::of(origin)), Arc::<Closing>::default());
        let mut places = self.places();
        places.accepted += 1;
        let number = places.accepted;
        let place =
            ConnectionSlot { address, connection: connection.clone(), closing: closing.clone() };
        places.open.insert(number, place);
        *places.each.entry(address).or_default() += 1;
        drop(places);
        self.metrics.connections.inc();
        let permit = ConnectionPermit { guard: self.clone(), address, number, closing };
        let (stage, within) = match self.is_brief {
            true => (Stage::Brief, self.deadlines.metrics),
            false => (Stage::Beginning { missing: BEGINNING_BYTES }, self.deadlines.beginning),
        };
        let deadline = Box::pin(tokio::time::sleep(within));
        Some(Guarded { stream, stage, deadline, connection, permit })
    }
}

/// Slot of a connection within the limits; dropping it frees the slot.
struct ConnectionPermit {
    guard: Guard,
    address: IpAddr,
    number: u64,
    closing: Arc<Closing>,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut places = self.guard.places();
        places.open.remove(&self.number);
        if let Some(count) = places.each.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                places.each.remove(&self.address);
            }
        }
        drop(places);
        self.guard.metrics.connections.dec();
        self.closing.closed.notify_one();
    }
}

/// Meaning of the current deadline of a connection.
enum Stage {
    /// The whole connection must end.
    Brief,
    /// The beginning of HTTP/2 must arrive; `missing` bytes are left.
    Beginning { missing: usize },
    /// More bytes must arrive after those at `read_at`.
    Begun { read_at: Instant },
}

/// An accepted connection.
pub struct Guarded<S> {
    stream: S,
    stage: Stage,
    deadline: Pin<Box<Sleep>>,
    /// its answers and calls, passed on to its requests
    connection: Arc<Connection>,
    permit: ConnectionPermit,
}

impl<S> Guarded<S> {
    /// Passes on the result of a read or write; fails if it is pending and the deadline has passed.
    fn unless_late<T>(&mut self, polled: Poll<T>, cx: &mut Context<'_>) -> Poll<Result<T>> {
        if polled.is_pending() || matches!(self.stage, Stage::Brief) {
            self.check(cx)?;
        }
        polled.map(Ok)
    }

    fn check(&mut self, cx: &mut Context<'_>) -> Result<()> {
        let ConnectionPermit { guard, address, closing, .. } = &self.permit;
        closing.waker.register(cx.waker()); // before the check, so that no request is missed
        if closing.is_requested() {
            return Err(Error::new(ErrorKind::ConnectionAborted, "closed for another connection"));
        }
        if self.connection.is_stalled(guard.deadlines.unread) {
            guard.metrics.rejected.with_label_values(&["READS_NOTHING"]).inc();
            let text = "the client reads its answers too slowly, and others need their memory";
            if let Some(left_out) = guard.metrics.seldom.now("unread", "") {
                tracing::warn!(%address, left_out, "closing a connection: {text}");
            }
            return Err(Error::new(ErrorKind::TimedOut, text));
        }
        while self.deadline.as_mut().poll(cx).is_ready() {
            // the deadline is extended here and not with each read
            let until = match self.stage {
                Stage::Begun { read_at } => Some(read_at + self.permit.guard.deadlines.silence()),
                Stage::Brief | Stage::Beginning { .. } => None,
            };
            match until.filter(|until| *until > Instant::now()) {
                Some(until) => self.deadline.as_mut().reset(until),
                None => {
                    return Err(Error::new(ErrorKind::TimedOut, "connection deadline exceeded"));
                }
            }
        }
        Ok(())
    }

    /// Records received bytes.
    fn on_read(&mut self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let now = Instant::now();
        match &mut self.stage {
            Stage::Brief => {}
            Stage::Beginning { missing } if *missing > bytes => *missing -= bytes,
            Stage::Beginning { .. } => {
                self.stage = Stage::Begun { read_at: now };
                self.deadline.as_mut().reset(now + self.permit.guard.deadlines.silence());
            }
            Stage::Begun { read_at } => *read_at = now,
        }
    }
}

/// A TCP or Unix listener.
trait Accept {
    type Stream;
    fn accept(&self) -> impl Future<Output = Result<(Self::Stream, IpAddr)>> + Send;
}

impl Accept for TcpListener {
    type Stream = TcpStream;
    async fn accept(&self) -> Result<(TcpStream, IpAddr)> {
        let (stream, address) = Self::accept(self).await?;
        // answers are small and must not wait for more data
        let _ = stream.set_nodelay(true);
        Ok((stream, address.ip()))
    }
}

impl Accept for UnixListener {
    type Stream = UnixStream;
    /// All clients are on this machine and count as one address.
    async fn accept(&self) -> Result<(UnixStream, IpAddr)> {
        let (stream, _) = Self::accept(self).await?;
        Ok((stream, Ipv6Addr::UNSPECIFIED.into()))
    }
}

/// Returns the next connection within the limits. Accepting pauses while the system has no free
/// file descriptor, since it would fail again at once.
async fn next<L: Accept>(listener: &L, guard: &Guard) -> Guarded<L::Stream> {
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                if let Some(admitted) = guard.admit(stream, address).await {
                    return admitted;
                }
            }
            // the client closed the connection before it was accepted
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(error) => {
                guard.metrics.rejected.with_label_values(&["ACCEPT"]).inc();
                if let Some(left_out) = guard.metrics.seldom.now("accept", "") {
                    let text = "cannot accept connections; pausing";
                    tracing::warn!(%error, left_out, pause = ?PAUSE, "{text}");
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

fn stream<L: Accept>(listener: L, guard: Guard) -> impl Stream<Item = Result<Guarded<L::Stream>>> {
    futures::stream::unfold((listener, guard), async |(listener, guard)| {
        let admitted = next(&listener, &guard).await;
        Some((Ok(admitted), (listener, guard)))
    })
}

/// Accepts connections, at most `max` at one time.
pub fn incoming(
    listener: TcpListener,
    max: usize,
    deadlines: Deadlines,
    metrics: Arc<Metrics>,
) -> impl Stream<Item = Result<Guarded<TcpStream>>> {
    let each = (max / ADDRESS_SHARE).max(1);
    stream(
        listener,
        Guard { max, each, deadlines, is_brief: false, places: Arc::default(), metrics },
    )
}

/// As [`incoming`], for a Unix socket. All clients are on this machine, so there is no limit for
/// one address.
pub fn incoming_unix(
    listener: UnixListener,
    max: usize,
    deadlines: Deadlines,
    metrics: Arc<Metrics>,
) -> impl Stream<Item = Result<Guarded<UnixStream>>> {
    stream(
        listener,
        Guard { max, each: max, deadlines, is_brief: false, places: Arc::default(), metrics },
    )
}

/// A listener for [`axum::serve`] whose connections serve one short request each.
pub struct Brief {
    listener: TcpListener,
    guard: Guard,
}

impl Brief {
    /// Accepts at most `max` connections at one time; each is closed by its deadline.
    pub fn new(
        listener: TcpListener,
        max: usize,
        deadlines: Deadlines,
        metrics: Arc<Metrics>,
    ) -> Self {
        let each = (max / ADDRESS_SHARE).max(1);
        Self {
            listener,
            guard: Guard { max, each, deadlines, is_brief: true, places: Arc::default(), metrics },
        }
    }
}

impl axum::serve::Listener for Brief {
    type Io = Guarded<TcpStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let admitted = next(&self.listener, &self.guard).await;
        let address = admitted.stream.peer_addr();
        (admitted, address.unwrap_or_else(|_| (Ipv6Addr::UNSPECIFIED, 0).into()))
    }

    fn local_addr(&self) -> Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl<S> Connected for Guarded<S> {
    type ConnectInfo = Arc<Connection>;
    fn connect_info(&self) -> Arc<Connection> {
        self.connection.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Guarded<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer)?;
        self.on_read(buffer.filled().len() - before);
        self.unless_late(polled, cx)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Guarded<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes)?;
        self.unless_late(polled, cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[std::io::IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)?;
        self.unless_late(polled, cx)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx)?;
        self.unless_late(polled, cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx)?;
        self.unless_late(polled, cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::sync::atomic::AtomicUsize;
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio::task::JoinHandle;
    use weir_engine::budget::{ANSWER_BYTES_MAX, Budget};

    fn guard(max: usize, each: usize, deadlines: Deadlines) -> Guard {
        let (places, metrics) = (Arc::default(), Arc::new(Metrics::default()));
        Guard { max, each, deadlines, is_brief: true, places, metrics }
    }

    /// Connections that say nothing. Each is read in a task of its own until it is closed.
    struct Silent {
        guard: Guard,
        open: Vec<(DuplexStream, Arc<Connection>, JoinHandle<()>)>,
    }

    impl Silent {
        /// Returns false if the connection was not admitted.
        async fn connect(&mut self, from: u8) -> bool {
            let (client, server) = tokio::io::duplex(64);
            let admitted = self.guard.admit(server, [127, 0, 0, from].into()).await;
            let Some(mut connection) = admitted else { return false };
            let info = connection.connect_info();
            let reading = async move { drop(connection.read(&mut [0]).await) };
            self.open.push((client, info, tokio::spawn(reading)));
            true
        }

        /// Waits until the connection at this index is closed; all others must be open.
        async fn closes(&mut self, index: usize) {
            let (_client, _, reading) = self.open.remove(index);
            reading.await.unwrap();
            assert!(self.open.iter().all(|(_, _, reading)| !reading.is_finished()));
        }
    }

    /// A listener that fails as if the process had no file descriptors left, until it is called for
    /// the third time.
    #[derive(Default)]
    struct Exhausted(AtomicUsize);

    impl Accept for Exhausted {
        type Stream = DuplexStream;
        async fn accept(&self) -> Result<(DuplexStream, IpAddr)> {
            const TOO_MANY_OPEN_FILES: i32 = 24;
            match self.0.fetch_add(1, Ordering::SeqCst) {
                0 | 1 => Err(Error::from_raw_os_error(TOO_MANY_OPEN_FILES)),
                _ => Ok((tokio::io::duplex(64).0, [127, 0, 0, 1].into())),
            }
        }
    }

    #[tokio::test]
    async fn accepting_pauses_while_there_is_no_free_file_descriptor() {
        let (listener, guard) = (Exhausted::default(), guard(4, 2, Deadlines::default()));
        let mut connection = Box::pin(next(&listener, &guard));
        assert!(connection.as_mut().now_or_never().is_none());
        assert_eq!(listener.0.load(Ordering::SeqCst), 1, "it must not try again at once");
        connection.await;
        assert_eq!(listener.0.load(Ordering::SeqCst), 3);
        assert_eq!(guard.metrics.rejected.with_label_values(&["ACCEPT"]).get(), 2);
    }

    #[tokio::test]
    async fn idle_connections_make_place_for_others_and_first_for_those_of_their_address() {
        let mut silent = Silent { guard: guard(4, 2, Deadlines::default()), open: Vec::new() };
        for from in [1, 1, 2, 2] {
            assert!(silent.connect(from).await);
        }
        assert!(silent.connect(2).await);
        silent.closes(2).await;
        assert!(silent.connect(3).await);
        silent.closes(0).await;
        assert_eq!(silent.guard.places().open.len(), 4);
    }

    #[tokio::test]
    async fn a_connection_with_a_call_keeps_its_place() {
        let mut silent = Silent { guard: guard(2, 2, Deadlines::default()), open: Vec::new() };
        assert!(silent.connect(1).await && silent.connect(1).await);
        let mut calls: Vec<_> = silent.open.iter().map(|(_, info, _)| info.calls.begin()).collect();
        assert!(!silent.connect(2).await);
        drop(calls.pop());
        assert!(silent.connect(2).await);
        silent.closes(1).await;
    }

    #[tokio::test]
    async fn a_connection_that_reads_no_answers_is_closed_once_others_need_the_memory() {
        let deadlines = Deadlines { unread: Duration::ZERO, ..Default::default() };
        let guard = guard(10_000, 10_000, deadlines);
        let budget = Budget::default();
        let mut paused = Vec::new();
        loop {
            let (client, server) = tokio::io::duplex(64);
            let mut connection = guard.admit(server, Ipv6Addr::LOCALHOST.into()).await.unwrap();
            let answers = budget.answers(connection.connect_info());
            let Some(held) = answers.try_take(ANSWER_BYTES_MAX) else { break };
            if paused.is_empty() {
                assert!(connection.read(&mut [0]).now_or_never().is_none(), "it is kept");
            }
            paused.push((client, connection, held));
        }
        let (_, connection, _) = &mut paused[0];
        let closed = connection.read(&mut [0]).now_or_never().expect("it is closed");
        assert_eq!(closed.unwrap_err().kind(), ErrorKind::TimedOut);
        paused.remove(0);
        assert!(budget.answers(Default::default()).try_take(ANSWER_BYTES_MAX).is_some());
    }
}
