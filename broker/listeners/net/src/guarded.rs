//! The deadlines of a connection after its handshake.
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

use crate::limits::Limits;
use std::io::{Error, ErrorKind, Result};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use weir_engine::memory::budget::Connection;
use weir_tls::dial::Stream;

/// The first bytes of HTTP/2.
const HTTP2_PREFACE: &[u8] = b"PRI ";
/// First byte of every TLS connection, and of no other protocol of a broker.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;

/// How long the connections of a protocol stay open.
#[derive(Clone, Copy, Debug)]
pub enum Lifetime {
    /// For one short request.
    Brief,
    /// While the client sends anything, at least answers to pings.
    Lasting {
        /// Size of the beginning that every client sends at once.
        beginning_bytes: usize,
    },
    /// As `Lasting`, and also while the client takes bytes, because its protocol has no pings.
    Answering {
        /// Size of the beginning that every client sends at once.
        beginning_bytes: usize,
    },
    /// While a call is open, and for a long time before and after it, because clients wait in
    /// silence.
    Quiet {
        /// Longest time without a call and without bytes.
        idle_max: Duration,
    },
}

/// Meaning of the current deadline of a connection.
enum Stage {
    /// The whole connection must end.
    Brief,
    /// The beginning of the protocol must arrive; `missing` bytes are left.
    Beginning { missing: usize },
    /// More bytes must arrive after those at `read_at`.
    Begun { read_at: Instant },
}

/// The decrypted bytes of a connection. Reads and writes fail after its deadline.
pub struct Guarded {
    stream: Box<dyn Stream>,
    stage: Stage,
    counts_writes: bool,
    has_received: bool,
    is_http2: bool,
    /// Time of the last received bytes, also if writes extend the deadline.
    received_at: Instant,
    idle_max: Option<Duration>,
    deadline: Pin<Box<Sleep>>,
    connection: Arc<Connection>,
    limits: Arc<Limits>,
}

impl Guarded {
    pub(crate) fn new(
        stream: Box<dyn Stream>,
        start: Instant,
        lifetime: Lifetime,
        connection: Arc<Connection>,
        limits: Arc<Limits>,
    ) -> Self {
        let (stage, within) = match lifetime {
            Lifetime::Brief => (Stage::Brief, limits.deadlines.metrics),
            Lifetime::Lasting { beginning_bytes: missing }
            | Lifetime::Answering { beginning_bytes: missing } => {
                (Stage::Beginning { missing }, limits.deadlines.beginning)
            }
            Lifetime::Quiet { idle_max } => {
                (Stage::Begun { read_at: start }, idle_max.min(limits.deadlines.ping_after))
            }
        };
        let deadline = Box::pin(tokio::time::sleep_until(start + within));
        let counts_writes = matches!(lifetime, Lifetime::Answering { .. } | Lifetime::Quiet { .. });
        let idle_max =
            if let Lifetime::Quiet { idle_max } = lifetime { Some(idle_max) } else { None };
        Self {
            stream,
            stage,
            counts_writes,
            has_received: false,
            is_http2: false,
            received_at: start,
            idle_max,
            deadline,
            connection,
            limits,
        }
    }

    /// Passes on the result of a read or write; fails if it is pending and the deadline has passed.
    fn unless_late<T>(&mut self, polled: Poll<T>, cx: &mut Context<'_>) -> Poll<Result<T>> {
        if polled.is_pending() || matches!(self.stage, Stage::Brief) {
            self.check(cx)?;
        }
        polled.map(Ok)
    }

    fn check(&mut self, cx: &mut Context<'_>) -> Result<()> {
        if self.connection.is_stalled(self.limits.deadlines.unread) {
            self.limits.metrics.rejected.with_label_values(&["READS_NOTHING"]).inc();
            let text = "the client reads its answers too slowly, and others need their memory";
            self.connection.disconnect.fault(text);
            return Err(Error::new(ErrorKind::TimedOut, text));
        }
        while self.deadline.as_mut().poll(cx).is_ready() {
            // the deadline is extended here and not with each read
            let until = match self.stage {
                Stage::Begun { read_at } => Some(self.next_check(read_at)),
                Stage::Brief | Stage::Beginning { .. } => None,
            };
            match until.filter(|until| *until > Instant::now()) {
                Some(until) => self.deadline.as_mut().reset(until),
                None => {
                    self.record_timeout();
                    return Err(Error::new(ErrorKind::TimedOut, "connection deadline exceeded"));
                }
            }
        }
        Ok(())
    }

    fn record_timeout(&self) {
        let disconnect = &self.connection.disconnect;
        match self.stage {
            Stage::Brief => {}
            Stage::Beginning { .. } => disconnect.notice("the client sent no request in time"),
            Stage::Begun { .. } if self.idle_max.is_some() => disconnect.notice("idle timeout"),
            Stage::Begun { .. } => disconnect.fault("the client stopped responding"),
        }
    }

    /// Records an error of the socket or of TLS, unless it only means that the client has left.
    #[cold]
    fn failed(&self, error: Error) -> Error {
        use ErrorKind::{BrokenPipe, ConnectionReset, NotConnected, UnexpectedEof};
        if !matches!(error.kind(), BrokenPipe | ConnectionReset | NotConnected | UnexpectedEof) {
            self.connection.disconnect.fault_of_kind("network", format!("network error: {error}"));
        }
        error
    }

    /// Returns the next deadline of a connection that was active at `read_at`. A quiet one has no
    /// pings that wake it, so it checks in their interval whether it is stalled.
    fn next_check(&self, read_at: Instant) -> Instant {
        let deadlines = &self.limits.deadlines;
        let Some(idle_max) = self.idle_max else { return read_at + deadlines.silence() };
        let soon = Instant::now() + deadlines.ping_after;
        self.connection.calls.idle_since().map_or(soon, |_| soon.min(read_at + idle_max))
    }

    fn on_write(&mut self, polled: Poll<usize>, cx: &mut Context<'_>) -> Poll<Result<usize>> {
        if self.counts_writes
            && let (Poll::Ready(1..), Stage::Begun { read_at }) = (polled, &mut self.stage)
        {
            *read_at = Instant::now();
        }
        self.unless_late(polled, cx)
    }

    /// Recognizes HTTP/2, and TLS, which each protocol would report as another syntax error.
    #[cold]
    fn on_first_read(&mut self, received: &[u8]) {
        self.has_received = true;
        self.is_http2 = received.starts_with(HTTP2_PREFACE);

        if received.starts_with(&[TLS_HANDSHAKE]) {
            self.connection.disconnect.fault(
                "the client sent TLS to a plaintext port; check its TLS setting, unless it is a \
                 probe such as `weir doctor`",
            );
        }
    }

    /// Records received bytes.
    fn on_read(&mut self, received: &[u8]) {
        let bytes = received.len();
        if bytes == 0 {
            return;
        }

        let now = Instant::now();
        self.received_at = now;
        if !self.has_received {
            self.on_first_read(received);
        }

        match &mut self.stage {
            Stage::Brief => {}
            Stage::Beginning { missing } if *missing > bytes => *missing -= bytes,
            Stage::Beginning { .. } => {
                self.stage = Stage::Begun { read_at: now };
                let until = self.next_check(now);
                self.deadline.as_mut().reset(until);
            }
            Stage::Begun { read_at } => *read_at = now,
        }
    }
}

impl Drop for Guarded {
    /// hyper reports an unanswered ping as an orderly end, so only the silence before reveals it.
    fn drop(&mut self) {
        let deadlines = &self.limits.deadlines;
        let answer_expected = deadlines.ping_after + deadlines.answer_within / 2;
        if self.is_http2 && self.received_at.elapsed() > answer_expected {
            self.connection.disconnect.fault("the client did not answer a ping");
        }
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        let before = buffer.filled().len();
        let polled =
            Pin::new(&mut self.stream).poll_read(cx, buffer).map_err(|e| self.failed(e))?;
        self.on_read(&buffer.filled()[before..]);
        self.unless_late(polled, cx)
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize>> {
        let polled =
            Pin::new(&mut self.stream).poll_write(cx, bytes).map_err(|e| self.failed(e))?;
        self.on_write(polled, cx)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[std::io::IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        let polled = Pin::new(&mut self.stream)
            .poll_write_vectored(cx, bytes)
            .map_err(|e| self.failed(e))?;
        self.on_write(polled, cx)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx).map_err(|e| self.failed(e))?;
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
    use crate::limits::Deadlines;
    use futures::FutureExt as _;
    use tokio::io::AsyncReadExt as _;
    use weir_engine::memory::budget::{ANSWER_BYTES_MAX, Budget};

    #[tokio::test]
    async fn a_connection_that_reads_no_responses_is_closed_once_others_need_the_memory() {
        let deadlines = Deadlines { unread: Duration::ZERO, ..Default::default() };
        let limits = Limits::new(10_000, deadlines, Arc::default());
        let budget = Budget::default();
        let mut paused = Vec::new();
        loop {
            let (client, server) = tokio::io::duplex(64);
            let life = Lifetime::Brief;
            let mut connection = Guarded::new(
                Box::new(server),
                Instant::now(),
                life,
                Arc::default(),
                limits.clone(),
            );
            let answers = budget.answers(connection.connection.clone());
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

    #[tokio::test(start_paused = true)]
    async fn a_quiet_connection_is_closed_only_after_its_idle_time_and_without_a_call() {
        use tokio::io::AsyncWriteExt as _;
        let limits = Limits::new(10, Deadlines::default(), Arc::default());
        let ((mut client, server), idle_max) = (tokio::io::duplex(64), Duration::from_secs(600));
        let life = Lifetime::Quiet { idle_max };
        let mut quiet =
            Guarded::new(Box::new(server), Instant::now(), life, Arc::default(), limits);
        let is_kept = tokio::time::timeout(idle_max / 2, quiet.read_u8()).await.is_err();
        assert!(is_kept, "also before its first byte");
        client.write_u8(0).await.unwrap();
        quiet.read_u8().await.unwrap();
        assert!(tokio::time::timeout(idle_max / 2, quiet.read_u8()).await.is_err());
        let call = quiet.connection.calls.begin();
        assert!(tokio::time::timeout(idle_max * 2, quiet.read_u8()).await.is_err());
        drop(call);
        assert_eq!(quiet.read_u8().await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(quiet.connection.disconnect.take().unwrap().text, "idle timeout");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_silence_in_http2_counts_as_an_unanswered_ping() {
        use tokio::io::AsyncWriteExt as _;
        for (first, seconds, is_fault) in
            [(b"PRI ", 30, true), (b"PRI ", 11, false), (b"GET ", 30, false)]
        {
            let limits = Limits::new(10, Deadlines::default(), Arc::default());
            let (mut client, server) = tokio::io::duplex(64);
            let life = Lifetime::Answering { beginning_bytes: 4 };
            let connection = Arc::<Connection>::default();
            let mut guarded =
                Guarded::new(Box::new(server), Instant::now(), life, connection.clone(), limits);

            client.write_all(first).await.unwrap();
            guarded.read_u32().await.unwrap();
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            drop(guarded);

            assert_eq!(connection.disconnect.take().is_some(), is_fault);
        }
    }
}
