//! The received bytes of a connection. Its buffer is small, except while the client sends much.
//! A large one is in the budget, and is given up when others need that memory.

use crate::codec::{Frame, Malformed};
use crate::errors::{Code, Exception};
use bytes::BufMut as _;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, ReadHalf};
use weir_engine::memory::budget::STALLED_AFTER;
use weir_engine::memory::{Pool, Reservation};
use weir_net::Guarded;

/// Largest frame before the login, in bytes.
pub(crate) const LOGIN_FRAME_MAX: u32 = 16 << 10;
/// Largest frame after it, in bytes.
pub(crate) const FRAME_MAX: u32 = 128 << 10;
/// Size of a buffer for a frame whose payload has the whole limit, in bytes.
const SMALL_BYTES: usize = LOGIN_FRAME_MAX as usize + 8;
const LARGE_BYTES: usize = FRAME_MAX as usize + 8;

/// The reason why a connection is no longer read.
pub(crate) enum End {
    /// The client has sent `connection.close`.
    Asked,
    /// The client cannot be told anything.
    Lost,
    Refused(Exception),
}

impl<E: Into<Exception>> From<E> for End {
    fn from(why: E) -> Self {
        Self::Refused(why.into())
    }
}

/// See the module.
pub(crate) struct Input {
    from: ReadHalf<Guarded>,
    pool: Pool,
    bytes: Vec<u8>,
    /// Number of the bytes that are handled.
    used: usize,
    large: Option<Reservation>,
    frame_max: u32,
    silence_max: Option<Duration>,
}

impl Input {
    pub(crate) fn new(from: ReadHalf<Guarded>, pool: Pool) -> Self {
        let frame_max = LOGIN_FRAME_MAX;
        Self { from, pool, bytes: Vec::new(), used: 0, large: None, frame_max, silence_max: None }
    }

    /// Applies what the peers have agreed.
    pub(crate) fn tune(&mut self, frame_max: u32, heartbeat: Option<Duration>) {
        self.frame_max = frame_max;
        self.silence_max = heartbeat.map(|interval| 2 * interval + interval / 2);
    }

    /// Reads the bytes before the first frame.
    pub(crate) async fn protocol_header(&mut self) -> Result<[u8; 8], End> {
        let mut header = [0; 8];
        self.from.read_exact(&mut header).await.map(|_| header).map_err(|_| End::Lost)
    }

    /// Takes the next frame if it is complete.
    pub(crate) fn received(&mut self) -> Result<Option<Frame<'_>>, Malformed> {
        let next = Frame::decode(&self.bytes[self.used..], self.frame_max)?;
        Ok(next.map(|(frame, bytes)| {
            self.used += bytes;
            frame
        }))
    }

    /// Waits for the next frame.
    pub(crate) async fn next(&mut self) -> Result<Frame<'_>, End> {
        while Frame::decode(&self.bytes[self.used..], self.frame_max)?.is_none() {
            self.fill(None).await?;
        }
        self.received()?.ok_or(End::Lost)
    }

    /// Reads further bytes, once all complete frames are taken. `holds_since` is the time since which
    /// an incomplete message has memory in the budget.
    pub(crate) async fn fill(&mut self, holds_since: Option<Instant>) -> Result<(), End> {
        let holds_memory = holds_since.is_some();
        let patience = STALLED_AFTER
            .saturating_sub(holds_since.map(|since| since.elapsed()).unwrap_or_default());
        let was_busy = self.bytes.len() >= SMALL_BYTES;
        self.bytes.drain(..std::mem::take(&mut self.used));
        if !was_busy {
            self.shrink();
        } else if self.large.is_none() && self.bytes.len() == SMALL_BYTES {
            self.large = Some(self.pool.take(LARGE_BYTES).await);
        } else if self.large.is_none() && self.frame_max > LOGIN_FRAME_MAX {
            self.large = self.pool.try_take(LARGE_BYTES);
        }
        let silence_max = self.silence_max;
        let mut silence = std::pin::pin!(async move {
            match silence_max {
                Some(time) => tokio::time::sleep(time).await,
                None => std::future::pending().await,
            }
        });
        loop {
            let size = if self.large.is_some() { LARGE_BYTES } else { SMALL_BYTES };
            let room = size - self.bytes.len();
            self.bytes.reserve_exact(room);
            let mut limited = (&mut self.bytes).limit(room);
            tokio::select! {
                biased;
                read = self.from.read_buf(&mut limited) => {
                    return if matches!(read, Ok(1..)) { Ok(()) } else { Err(End::Lost) };
                }
                () = &mut silence => return Err(End::Lost),
                () = self.pool.overdue(patience), if holds_memory || self.large.is_some() => {}
            }
            if holds_memory || self.bytes.len() >= SMALL_BYTES {
                let text = "a message arrives too slowly, and others need its memory";
                return Err(Code::ResourceError.because(text).into());
            }
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        if self.large.take().is_some() {
            self.bytes.shrink_to(SMALL_BYTES);
        }
    }

    /// Drops all bytes until the client closes the connection.
    pub(crate) async fn discard(mut self) {
        drop((self.bytes, self.large));
        let _ = tokio::io::copy(&mut self.from, &mut tokio::io::sink()).await;
    }
}
