//! The life of a connection: it is admitted within the limits, completes its handshake, and is
//! served until it ends, another one needs its place, or the port no longer admits it.

use crate::guarded::{Guarded, Lifetime, TLS_HANDSHAKE};
use crate::handshakes::Handshake;
use crate::limits::{ConnectionPermit, Limits, NotAdmitted};
use crate::socket::{self, Incoming, Socket};
use crate::transport::{Callers, Proof, Transport};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rustls::pki_types::UnixTime;
use socket2::{SockRef, TcpKeepalive};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use weir_engine::auth::audit::{Event, Kind, Outcome};
use weir_engine::memory::budget::Connection;
use weir_engine::runtime::disconnect_log::log_disconnect;
use weir_security::{Channel, Origin};
use weir_tls::ReadAhead;
use weir_tls::dial::Stream;

/// Limit of encrypted bytes that wait for the socket. A piece of an answer fits with its frame
/// header, so that it needs one system call.
const SEND_BUFFER_BYTES: usize = 128 << 10;
/// Time for a refused client to read the TLS alert, which a reset could overtake.
const ALERT_WITHIN: Duration = Duration::from_millis(200);
/// Time for the open calls of a connection that is no longer trusted.
const DISTRUSTED_WITHIN: Duration = Duration::from_secs(1);
/// Time for the open calls of a connection once the drain of its broker has reached it.
const DRAINED_WITHIN: Duration = Duration::from_secs(1);

/// Silence after which TCP probes a connection whose protocol may have no pings.
const PROBED_AFTER: Duration = Duration::from_secs(60);

/// The server of a protocol.
pub trait Listener: Send + Sync + 'static {
    /// Name of the protocol, as in [`Origin`].
    fn protocol(&self) -> &'static str;

    /// How long its connections stay open.
    fn lifetime(&self) -> Lifetime;

    /// Serves one connection. The future is dropped to close the connection, so it must not pass
    /// the stream to another task.
    fn connection(&self, accepted: Accepted) -> BoxFuture<'_, ()>;
}

/// A connection after its handshake.
pub struct Accepted {
    /// Its bytes.
    pub stream: Guarded,
    /// Its origin, its calls and its share of the memory budget.
    pub connection: Arc<Connection>,
    /// Cancelled when the connection is about to be closed, and should only finish its calls.
    pub stop: CancellationToken,
}

/// The rules for the connections of a socket.
#[derive(Clone)]
pub struct Port {
    /// Name in sessions, metrics and the audit log.
    pub name: Arc<str>,
    /// Limits of its connections.
    pub limits: Arc<Limits>,
    /// Which connections are admitted. A change also applies to open ones. Dropping the sender
    /// removes the port.
    pub transport: watch::Receiver<Arc<Transport>>,
}

/// Accepts connections until the port is removed. Each is served in a task of its own.
pub fn serve(socket: Socket, port: Port, listener: Arc<dyn Listener>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = port.transport.clone();
        let metrics = &port.limits.metrics;
        metrics.tls.handshake_failures.with_label_values(&[&port.name]);
        loop {
            let (incoming, address) = tokio::select! {
                biased;
                _ = changes.wait_for(|_| false) => return,
                accepted = socket::next(|| socket.accept(), metrics) => accepted,
            };
            let per_address = port.transport.borrow().per_address;
            match port.limits.admit(address, per_address).await {
                Ok(permit) => {
                    tokio::spawn(port.clone().serve_admitted(incoming, permit, listener.clone()));
                }
                Err(NotAdmitted::Draining) => {}
                Err(NotAdmitted::Limit(limit)) => {
                    let mut connection = port.unestablished(address, &*listener);
                    connection.source_port = incoming.source_port();
                    connection.disconnect.fault(limit);
                    log_disconnect(&connection, &metrics.log_limiter);
                }
            }
        }
    })
}

/// Polls a future only after it was woken, and not with each message of its connection.
async fn when_woken(future: impl Future<Output = ()>) {
    FuturesUnordered::from_iter([future]).next().await;
}

impl Port {
    /// Serves a connection, and logs why it ended.
    async fn serve_admitted(
        mut self,
        incoming: Incoming,
        permit: ConnectionPermit,
        listener: Arc<dyn Listener>,
    ) {
        let mut established = None;
        let overdue = permit.drained().then(|()| tokio::time::sleep(DRAINED_WITHIN));
        let is_displaced = tokio::select! {
            biased;
            () = when_woken(permit.displaced()) => true,
            () = when_woken(overdue) => false,
            _ = self.connection(incoming, &permit, &*listener, &mut established) => false,
        };

        let connection = match established {
            Some(connection) => connection,
            None if is_displaced => Arc::new(self.unestablished(permit.address, &*listener)),
            None => return, // a probe, or a failed handshake that the audit log reports
        };
        if is_displaced {
            connection.disconnect.fault("it was idle when the connection limit was reached");
        }
        log_disconnect(&connection, &self.limits.metrics.log_limiter);
    }

    /// Describes a connection that ended before its handshake, for the log.
    fn unestablished(&self, peer: Option<IpAddr>, listener: &dyn Listener) -> Connection {
        let protocol = listener.protocol();
        Connection::of(Origin {
            protocol,
            listener: self.name.clone(),
            peer,
            channel: Channel::Plain,
        })
    }

    /// Sets `established` after the handshake. Returns `None` if the connection was refused.
    async fn connection(
        &mut self,
        incoming: Incoming,
        permit: &ConnectionPermit,
        listener: &dyn Listener,
        established: &mut Option<Arc<Connection>>,
    ) -> Option<()> {
        if let (Incoming::Tcp(stream), Lifetime::Quiet { idle_max }) =
            (&incoming, listener.lifetime())
            && self.has_optional_tls()
        {
            // a silent client has not chosen yet, and may be one without a handshake
            timeout(idle_max, stream.peek(&mut [0])).await.ok()?.ok()?;
        }
        if let (Incoming::Tcp(stream), Lifetime::Quiet { .. }) = (&incoming, listener.lifetime()) {
            // without pings, only this notices that the client's machine is gone
            let probes =
                TcpKeepalive::new().with_time(PROBED_AFTER).with_interval(PROBED_AFTER / 6);
            let _ = SockRef::from(stream).set_tcp_keepalive(&probes);
        }
        let transport = self.transport.borrow_and_update().clone();
        let peer = permit.address;
        let source_port = incoming.source_port();
        let mut open = self.limits.handshakes.begin(self.limits.deadlines.beginning);
        let (stream, proof) = match incoming {
            Incoming::Unix(stream, user) => (Box::new(stream) as _, Proof::Unix(user)),
            // boxed, so that an open connection does not keep the memory of its handshake
            Incoming::Tcp(stream) => {
                Box::pin(self.handshake(stream, peer, &transport, &mut open)).await?
            }
        };
        let start = open.start();
        drop(open);
        if self.transport.has_changed().ok()? && !self.still_admits(&proof, peer) {
            return None;
        }
        let Some((channel, authority)) = transport.identify(&proof) else {
            self.refuse(peer, "the certificate names no caller".to_owned());
            return None;
        };
        drop(transport);
        permit.establish(authority);
        let protocol = listener.protocol();
        let origin = Origin { protocol, listener: self.name.clone(), peer, channel };
        let mut connection = Connection::of(origin);
        connection.calls = permit.calls.clone();
        connection.source_port = source_port;
        let connection = Arc::new(connection);
        *established = Some(connection.clone());
        let stop = CancellationToken::new();
        let accepted = &self.limits.metrics.listeners.accepted;
        accepted.with_label_values(&[&self.name, protocol]).inc();
        let stream = Guarded::new(
            stream,
            start,
            listener.lifetime(),
            connection.clone(),
            self.limits.clone(),
        );
        let accepted = Accepted { stream, connection: connection.clone(), stop: stop.clone() };
        let serving = listener.connection(accepted);
        let ending = async {
            let grace = tokio::select! {
                grace = self.excludes(&proof, &connection) => grace,
                () = permit.drained() => {
                    connection.disconnect.notice("the broker is stopping");
                    connection.end_sessions();
                    DRAINED_WITHIN
                }
            };
            stop.cancel();
            tokio::time::sleep(grace).await;
        };
        tokio::select! {
            biased;
            () = when_woken(ending) => {}
            () = serving => {}
        }
        Some(())
    }

    fn has_optional_tls(&self) -> bool {
        let transport = self.transport.borrow();
        transport.admits_plain && transport.tls.is_some()
    }

    async fn handshake(
        &self,
        stream: TcpStream,
        peer: Option<IpAddr>,
        transport: &Transport,
        open: &mut Handshake<'_>,
    ) -> Option<(Box<dyn Stream>, Proof)> {
        let Some(config) = transport.tls.clone() else {
            return transport.admits_plain.then(|| (Box::new(stream) as _, Proof::Plain));
        };
        let mut first = [0];
        // probes of load balancers send nothing, and are not failures
        let Some(Ok(1)) = open.in_time(stream.peek(&mut first)).await else { return None };
        let is_tls = first == [TLS_HANDSHAKE];
        if !is_tls && transport.admits_plain {
            return Some((Box::new(stream), Proof::Plain));
        }
        when_woken(tokio::task::yield_now()).await; // until the runtime has polled the new socket
        let handshake = async {
            // a client that has left while it waited for its turn is not worth a signature
            let state = stream.ready(Interest::READABLE).await;
            let has_left = state.is_ok_and(|state| state.is_read_closed());
            let stream = ReadAhead::new(stream);
            if has_left {
                let error = std::io::Error::other("the client has closed the connection");
                return Err((error, stream));
            }
            TlsAcceptor::from(config).accept(stream).into_fallible().await
        };
        match open.in_time(self.limits.in_turns(handshake)).await {
            Some(Ok(mut stream)) => {
                let (_, tls) = stream.get_mut();
                tls.set_buffer_limit(Some(SEND_BUFFER_BYTES));
                let chain = tls.peer_certificates().unwrap_or_default().to_vec();
                let proof = Proof::Tls { chain, verified_at: UnixTime::now() };
                return Some((Box::new(stream), proof));
            }
            Some(Err((error, mut stream))) => {
                let reason = if is_tls { error.to_string() } else { "TLS is required".into() };
                self.refuse(peer, reason);
                let _ = stream.shutdown().await;
                let mut ignored = tokio::io::sink();
                let _ = timeout(ALERT_WITHIN, tokio::io::copy(&mut stream, &mut ignored)).await;
            }
            None => self.refuse(peer, "the handshake timed out".to_owned()),
        }
        None
    }

    /// Waits until the port no longer admits a connection. Returns the time left for its calls.
    async fn excludes(&mut self, proof: &Proof, connection: &Connection) -> Duration {
        let peer = connection.origin.peer;
        while self.transport.changed().await.is_ok() {
            if !self.limits.in_turns(async { self.still_admits(proof, peer) }).await {
                connection.disconnect.fault("the listener's new TLS settings do not admit it");
                return DISTRUSTED_WITHIN;
            }
        }

        connection.disconnect.notice("the listener was closed");
        self.limits.deadlines.drain
    }

    fn still_admits(&self, proof: &Proof, peer: Option<IpAddr>) -> bool {
        let transport = self.transport.borrow().clone();
        transport.check_again(proof).map_err(|why| self.audit("stay connected", peer, why)).is_ok()
    }

    fn refuse(&self, peer: Option<IpAddr>, reason: String) {
        self.audit("connect", peer, reason);
        self.limits.metrics.tls.handshake_failures.with_label_values(&[&self.name]).inc();
    }

    fn audit(&self, action: &str, remote: Option<IpAddr>, reason: String) {
        let kind = match self.transport.borrow().callers {
            Callers::Clients => Kind::Authn,
            Callers::Members { .. } => Kind::Peer,
        };
        let listener = self.name.to_string();
        let action = action.to_owned();
        let event = Event { listener, remote, action, reason, ..Event::new(kind, Outcome::Deny) };
        self.limits.metrics.audit.record(event);
    }
}
