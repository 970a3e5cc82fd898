//! A read buffer between a socket and rustls, which reads only 4 KiB with each system call.

use std::io::{IoSlice, Result};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};

const BUFFER_BYTES: usize = 64 << 10;

/// A stream that reads ahead while much data arrives. It has no buffer while it waits, so an idle
/// connection stays small.
pub struct ReadAhead<S> {
    stream: S,
    buffer: Vec<u8>,
    /// bytes of the buffer that were passed on
    taken: usize,
    /// whether a read has filled the caller's buffer since the last wait
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Self {
        Self { stream, buffer: Vec::new(), taken: 0, is_busy: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<Result<()>> {
        let Self { stream, buffer, taken, is_busy } = self.get_mut();
        if !*is_busy {
            ready!(Pin::new(stream).poll_read(cx, out))?;
            *is_busy = out.remaining() == 0;
            return Poll::Ready(Ok(()));
        }
        if *taken == buffer.len() {
            *taken = 0;
            buffer.clear();
            buffer.reserve(BUFFER_BYTES);
            if pin!(stream.read_buf(buffer)).poll(cx)?.is_pending() {
                *buffer = Vec::new();
                *is_busy = false;
                return Poll::Pending;
            }
        }
        let end = buffer.len().min(*taken + out.remaining());
        out.put_slice(&buffer[*taken..end]);
        *taken = end;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bytes)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn bytes_arrive_in_order_and_a_waiting_stream_has_no_buffer() {
        let (mut near, far) = tokio::io::duplex(1 << 20);
        let mut far = ReadAhead::new(far);
        let sent: Vec<u8> = (0..200_000).map(|at| (at % 251) as u8).collect();
        for _ in 0..2 {
            near.write_all(&sent).await.unwrap();
            for expected in sent.chunks(4_000) {
                let mut part = [0; 4_000];
                far.read_exact(&mut part).await.unwrap();
                assert_eq!(part, expected);
            }
            assert_eq!(far.buffer.capacity(), BUFFER_BYTES);
            assert!(pin!(far.read_u8()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(far.buffer.capacity(), 0);
        }
    }
}
