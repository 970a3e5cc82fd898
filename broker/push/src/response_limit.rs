//! Limit of the bytes that an endpoint may send in response to one request. The HTTP client skips
//! interim responses such as `100 Continue` without a limit of its own, so an endpoint that never
//! stops would take a thread of the broker.

use super::targets::Addresses;
use http::Request;
use hyper::ext::on_informational;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tower::BoxError;
use tower::util::BoxCloneSyncService;

/// Timeout of connecting to an endpoint; the time for its response is added.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(2);

/// Bytes that an endpoint may send for one request, with the TLS handshake. Headers of responses
/// usually have less than 8 KiB, and the body is not read.
pub(super) const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Bytes for which an interim response counts, since handling it costs more than reading it.
const INTERIM_RESPONSE_BYTES: usize = 1 << 10;

/// Opens connections with a limit.
pub(super) type Limited = BoxCloneSyncService<http::Uri, TokioIo<LimitedStream>, BoxError>;

/// Bytes that the endpoint may still send, shared by a client and its connection.
#[derive(Clone, Default)]
pub(super) struct BytesLeft(Arc<AtomicUsize>);

impl BytesLeft {
    /// Permits the response to a new request.
    pub(super) fn renew<B>(&self, request: &mut Request<B>) {
        self.0.store(RESPONSE_BYTES_MAX, Ordering::Relaxed);
        let allowance = self.clone();
        on_informational(request, move |_| allowance.spend(INTERIM_RESPONSE_BYTES));
    }

    fn spend(&self, bytes: usize) {
        let left = self.0.load(Ordering::Relaxed); // only the task of the connection spends
        self.0.store(left.saturating_sub(bytes), Ordering::Relaxed);
    }
}

/// Returns a connector whose connections fail once the allowance is used up. It connects to one of
/// the addresses, whichever host a request names.
pub(super) fn connector(addresses: Addresses, allowance: BytesLeft) -> Limited {
    BoxCloneSyncService::new(tower::service_fn(move |_| {
        let addresses = addresses.clone();
        let allowance = allowance.clone();
        async move {
            let tcp = connect(&addresses).await?;
            Ok(TokioIo::new(LimitedStream { tcp, allowance }))
        }
    }))
}

/// Tries one address after the other, within [`CONNECT_MAX`] in all. Connections begin with
/// different addresses, so that all servers of a name receive requests.
async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    static ROTATION: AtomicUsize = AtomicUsize::new(0);
    let first = ROTATION.fetch_add(1, Ordering::Relaxed) % addresses.len().max(1);
    let mut error = io::Error::other("the host of the endpoint cannot be resolved");
    for address in addresses[first..].iter().chain(&addresses[..first]) {
        let within = CONNECT_MAX / addresses.len() as u32;
        error = match tokio::time::timeout(within, TcpStream::connect(address)).await {
            Ok(Ok(tcp)) => return tcp.set_nodelay(true).map(|()| tcp),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(error)
}

/// A connection to an endpoint.
pub(super) struct LimitedStream {
    tcp: TcpStream,
    allowance: BytesLeft,
}

impl Connection for LimitedStream {
    fn connected(&self) -> Connected {
        self.tcp.connected()
    }
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.allowance.0.load(Ordering::Relaxed) == 0 {
            let why = "the response is larger than 64 KiB or has too many interim responses";
            return Poll::Ready(Err(io::Error::other(why)));
        }
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.tcp).poll_read(context, buffer);
        self.allowance.spend(buffer.filled().len() - before);
        read
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.tcp).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.tcp.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use crate::connections::Connections;
    use http::Request;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// Starts an endpoint for one connection. It answers each request with `response`, `times`
    /// times.
    async fn endpoint(response: String, times: usize) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            while stream.read(&mut [0; 4096]).await.is_ok_and(|bytes| bytes > 0) {
                for _ in 0..times {
                    if stream.write_all(response.as_bytes()).await.is_err() {
                        return;
                    }
                }
            }
        });
        format!("http://{address}")
    }

    fn addresses(endpoint: &str) -> super::Addresses {
        [endpoint.split('/').nth(2).unwrap().parse().unwrap()].into()
    }

    #[tokio::test]
    async fn an_endpoint_that_never_ends_its_response_is_disconnected() {
        let connections = Connections::new(1);
        for piece in ["HTTP/1.1 100 Continue\r\n\r\n", "HTTP/1.1 103 Early Hints\r\na: b\r\n\r\n"] {
            let endpoint = endpoint(piece.to_owned(), usize::MAX).await;
            let request = Request::post(&endpoint).body(Default::default()).unwrap();
            let answer = connections.client(&endpoint, &addresses(&endpoint)).request(request);
            let answer = tokio::time::timeout(Duration::from_secs(30), answer).await;
            let refused = answer.expect("the request ends").unwrap_err();
            assert!(format!("{refused:?}").contains("too many interim responses"), "{refused:?}");
        }
    }

    #[tokio::test]
    async fn each_response_on_a_connection_may_have_the_largest_size() {
        let header = "x".repeat(40_000);
        let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 0\r\nx: {header}\r\n\r\n");
        let endpoint = endpoint(response, 1).await;
        let http = Connections::new(1).client(&endpoint, &addresses(&endpoint));
        for _ in 0..3 {
            let request = Request::post(&endpoint).body(Default::default()).unwrap();
            assert!(http.request(request).await.unwrap().status().is_success());
        }
    }
}
