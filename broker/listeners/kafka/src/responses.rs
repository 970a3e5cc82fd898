//! The writing half of a connection. Responses are written in the order of their requests, and those
//! that are ready together share one system call.

use crate::codec::{Code, Frame};
use crate::context::Reply;
use crate::memory::{self, Charge, RequestMemory};
use std::io::{self, IoSlice};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::timeout;
use weir_engine::Broker;
use weir_engine::metrics::OpenRequest;
use weir_engine::runtime::calls::OpenCall;

/// Limit of the parts in one write.
const PARTS_MAX: usize = 256;
/// Time within which a client must take further bytes of a response.
const PROGRESS_WITHIN: Duration = Duration::from_secs(60);

/// What a request holds until its response is written.
pub(crate) struct Holdings {
    pub(crate) measured: OpenRequest,
    pub(crate) _turn: OwnedSemaphorePermit,
    pub(crate) _call: Option<OpenCall>,
    pub(crate) _request: RequestMemory,
    pub(crate) _response: Vec<Charge>,
}

/// The reply to a request. The turns of the connection bound the queue of them.
pub(crate) type QueuedResponse = (Reply<Frame>, Holdings);

/// Writes responses until the queue ends, a reply closes the connection, or the client fails.
pub(crate) async fn write_all(
    broker: &Broker,
    output: &mut (impl AsyncWrite + Unpin),
    mut queue: mpsc::UnboundedReceiver<QueuedResponse>,
) -> io::Result<()> {
    let mut ready = Vec::new();
    loop {
        let mut next = queue.try_recv().ok();
        if next.is_none() {
            flush(broker, output, &mut ready).await?;
            next = queue.recv().await;
        }
        let Some((mut reply, mut holdings)) = next else { return Ok(()) };
        while let Reply::Later(later) = &mut reply {
            reply = match futures::poll!(&mut *later) {
                Poll::Ready(reply) => reply,
                Poll::Pending => {
                    flush(broker, output, &mut ready).await?;
                    later.await
                }
            };
        }
        match &reply {
            Reply::Now(frame) | Reply::Last(frame) => holdings.measured.answer(frame.code.name()),
            Reply::Nothing => holdings.measured.answer(Code::NONE.name()),
            Reply::Later(_) | Reply::Close => {}
        }
        let is_last = matches!(reply, Reply::Last(_) | Reply::Close);
        if let Reply::Now(frame) | Reply::Last(frame) = reply {
            ready.push((frame, holdings));
        }
        if is_last {
            return flush(broker, output, &mut ready).await;
        }
    }
}

async fn flush(
    broker: &Broker,
    output: &mut (impl AsyncWrite + Unpin),
    ready: &mut Vec<(Frame, Holdings)>,
) -> io::Result<()> {
    if ready.is_empty() {
        return Ok(());
    }
    let mut parts: Vec<_> = ready.iter().flat_map(|(f, _)| f.parts()).map(IoSlice::new).collect();
    tokio::select! {
        biased;
        written = write_parts(output, &mut parts) => written?,
        () = memory::overdue(broker) => return Err(io::ErrorKind::TimedOut.into()),
    }
    drop(parts);
    ready.clear();
    Ok(())
}

async fn write_parts(
    output: &mut (impl AsyncWrite + Unpin),
    mut parts: &mut [IoSlice<'_>],
) -> io::Result<()> {
    while !parts.is_empty() {
        let some = &parts[..parts.len().min(PARTS_MAX)];
        match timeout(PROGRESS_WITHIN, output.write_vectored(some)).await?? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut parts, written),
        }
    }
    timeout(PROGRESS_WITHIN, output.flush()).await?
}
