//! The frames that wait for the client. Its requests, its consumers and its confirms add to one
//! buffer, and wait while the client does not read.

use crate::codec::{FRAME_BYTES_MIN, Frame, Method, Payload};
use crate::errors::Exception;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, SetOnce};
use tokio::time::timeout;
use weir_engine::memory::budget::Held;

/// Size of the buffer from which consumers wait, in bytes.
const DELIVERIES_BYTES_MAX: usize = 256 << 10;
/// Size of the frames outside of the budget from which no requests are read, in bytes.
const UNHELD_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    held: Vec<Held>,
    unheld_bytes: usize,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Stage {
    #[default]
    Open,
    /// Nothing is added any more.
    Finishing,
    Ended,
}

#[derive(Default)]
struct State {
    buffer: Buffer,
    stage: Stage,
    frame_max: u32,
    heartbeat: Option<Duration>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Output {
    state: Mutex<State>,
    filled: Notify,
    emptied: Notify,
    fault: SetOnce<Exception>,
}

impl Output {
    /// Applies what the peers have agreed.
    pub(crate) fn tune(&self, frame_max: u32, heartbeat: Option<Duration>) {
        let state = &mut *self.state.lock();
        state.frame_max = frame_max;
        state.heartbeat = heartbeat;
        self.filled.notify_one();
    }

    pub(crate) fn frame_max(&self) -> u32 {
        self.state.lock().frame_max.max(FRAME_BYTES_MIN)
    }

    /// Adds frames with their memory, if they have any in the budget.
    pub(crate) fn push(&self, held: Option<Held>, encode: impl FnOnce(&mut Vec<u8>)) {
        let State { buffer, stage: Stage::Open, .. } = &mut *self.state.lock() else { return };
        let before = buffer.bytes.len();
        encode(&mut buffer.bytes);
        match held {
            Some(held) => buffer.held.push(held),
            None => buffer.unheld_bytes += buffer.bytes.len() - before,
        }
        if before == 0 {
            self.filled.notify_one();
        }
    }

    /// As [`Self::push`], for frames that are encoded already.
    pub(crate) fn append(&self, held: Option<Held>, frames: Vec<u8>) {
        self.push(held, |out| if out.is_empty() { *out = frames } else { out.extend(frames) });
    }

    pub(crate) fn send<'a>(&self, channel: u16, method: impl Into<Method<'a>>) {
        self.push(None, |out| {
            Frame { channel, payload: Payload::Method(method.into()) }.encode(out)
        });
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        while !holds(&self.state.lock()) {
            let emptied = self.emptied.notified();
            if !holds(&self.state.lock()) {
                emptied.await;
            }
        }
    }

    /// Also ends once `is_over` holds, whose change [`Self::wake`] must follow.
    pub(crate) async fn room_for_deliveries(&self, is_over: impl Fn() -> bool) {
        self.until(|state| state.buffer.bytes.len() < DELIVERIES_BYTES_MAX || is_over()).await;
    }

    pub(crate) fn wake(&self) {
        self.emptied.notify_waiters();
    }

    /// Deliveries do not count, because a client may read on only once it has written.
    pub(crate) async fn room_for_answers(&self) {
        self.until(|state| state.buffer.unheld_bytes < UNHELD_BYTES_MAX).await;
    }

    /// Returns true once nothing reaches the client.
    pub(crate) fn has_ended(&self) -> bool {
        self.state.lock().stage == Stage::Ended
    }

    /// Takes no further frames, and waits until the others are written.
    pub(crate) async fn finish(&self) {
        if let stage @ Stage::Open = &mut self.state.lock().stage {
            *stage = Stage::Finishing;
        }
        self.filled.notify_one();
        self.until(|state| state.stage == Stage::Ended).await;
    }

    /// Asks for the end of the connection, from another task than its own.
    pub(crate) fn fail(&self, why: Exception) {
        let _ = self.fault.set(why); // the first cause remains
    }

    /// Fails after [`Self::fail`], so that no later answer claims a success.
    pub(crate) fn check(&self) -> Result<(), Exception> {
        self.fault.get().cloned().map_or(Ok(()), Err)
    }

    /// Waits for [`Self::fail`].
    pub(crate) async fn fault(&self) -> Exception {
        self.fault.wait().await.clone()
    }

    /// Writes frames until the end.
    pub(crate) async fn write_to(&self, to: impl AsyncWrite + Unpin) {
        let _ = self.write_all(to).await;
        *self.state.lock() = State { stage: Stage::Ended, ..State::default() };
        self.emptied.notify_waiters();
    }

    async fn write_all(&self, mut to: impl AsyncWrite + Unpin) -> std::io::Result<()> {
        loop {
            let (buffer, stage, heartbeat) = {
                let state = &mut *self.state.lock();
                (std::mem::take(&mut state.buffer), state.stage, state.heartbeat)
            };
            if !buffer.bytes.is_empty() {
                self.emptied.notify_waiters();
                to.write_all(&buffer.bytes).await?;
                to.flush().await?;
                continue;
            }
            drop(buffer);
            match heartbeat {
                _ if stage != Stage::Open => return to.shutdown().await,
                None => self.filled.notified().await,
                Some(interval) => {
                    if timeout(interval / 2, self.filled.notified()).await.is_err() {
                        let beat = Frame { channel: 0, payload: Payload::Heartbeat };
                        self.push(None, |out| beat.encode(out));
                    }
                }
            }
        }
    }
}
