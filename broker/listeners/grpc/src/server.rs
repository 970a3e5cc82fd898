//! Serves gRPC services on one connection. tonic's own server cannot end a single connection
//! gracefully, or give each its own windows.

use crate::authentication::CallsWithoutSession;
use crate::methods::{self, Needs};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::Service as _;
use tonic::service::Routes;
use tonic::{Status, TimeoutExpired};
use weir_net::{Accepted, Deadlines, Lifetime, Listener};
use weir_security::Channel;

/// Malformed streams after which a client must reconnect. Each is kept until the client reads its
/// reset (RUSTSEC-2024-0003).
const STREAM_ERRORS_MAX: usize = 1_024;
/// Limit of the open calls of a connection. The Rust client has a stream for each partition.
const STREAMS_MAX: u32 = 1_024;
/// Limit of the headers of a call, in bytes.
const HEADERS_BYTES_MAX: u32 = 16 << 10;
/// Bounds of a connection's window, in bytes. The window limits the bytes that a connection holds
/// outside the memory budget: those that no call has read yet.
const WINDOW_BYTES_MIN: usize = 64 << 10;
const WINDOW_BYTES_MAX: usize = 8 << 20;
/// A new connection's window is this size, in bytes, divided by the number of open connections.
const WINDOW_BUDGET_BYTES: usize = 96 << 20;
/// One stream has 1/4 of the window, so that a stream that is not read does not block the others.
const STREAM_SHARE: u32 = 4;

/// Limits of one connection.
struct Sizes {
    window_bytes: u32,
    stream_window_bytes: u32,
    streams: u32,
    headers_bytes: u32,
}

/// A broker forwards the calls of all its clients on one connection. Its budget for publishes is
/// below this window, so streams that wait for a quota do not block the others. A forwarded session
/// lists the full names of its groups.
const OF_PEER: Sizes = Sizes {
    window_bytes: 512 << 20,
    stream_window_bytes: WINDOW_BYTES_MAX as u32 / STREAM_SHARE,
    streams: 1 << 17,
    headers_bytes: 256 << 10,
};

/// The gRPC server of one or several ports.
pub struct GrpcServer {
    routes: Routes,
    deadlines: Deadlines,
    /// each open connection holds a clone
    open: Arc<()>,
}

impl GrpcServer {
    /// Creates a server for these services.
    pub fn new(routes: Routes, deadlines: Deadlines) -> Arc<Self> {
        Arc::new(Self { routes: routes.prepare(), deadlines, open: Arc::default() })
    }
}

impl Listener for GrpcServer {
    fn protocol(&self) -> &'static str {
        "grpc"
    }

    fn lifetime(&self) -> Lifetime {
        // the preface of HTTP/2 and the header of the first frame
        Lifetime::Lasting { beginning_bytes: 24 + 9 }
    }

    fn connection(&self, Accepted { stream, connection, stop }: Accepted) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let counted = self.open.clone();
            let is_member = matches!(connection.origin.channel, Channel::Internal(Some(_)));
            let window = window_bytes(if is_member { 1 } else { Arc::strong_count(&counted) - 1 });
            let sizes = match connection.origin.channel {
                Channel::Internal(_) if *connection.origin.listener == *"peer" => OF_PEER,
                _ => Sizes {
                    window_bytes: window,
                    stream_window_bytes: window / STREAM_SHARE,
                    streams: STREAMS_MAX,
                    headers_bytes: HEADERS_BYTES_MAX,
                },
            };
            let routes = self.routes.clone();
            let without_session = CallsWithoutSession::default();
            let for_calls = connection.clone();
            let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
                request.extensions_mut().insert(for_calls.clone());
                if methods::needs(request.uri().path()) == Some(Needs::Nothing) {
                    request.extensions_mut().insert(without_session.clone());
                }
                let limit = request.headers().get("grpc-timeout");
                let limit = limit.and_then(|value| parse_timeout(value.to_str().ok()?));
                within(limit, routes.clone().call(request))
            });
            let serving = Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .initial_connection_window_size(sizes.window_bytes)
                .initial_stream_window_size(sizes.stream_window_bytes)
                // a frame is buffered as a whole before its window is checked
                .max_frame_size(weir_proto::FRAME_BYTES.min(sizes.stream_window_bytes))
                .max_concurrent_streams(sizes.streams)
                .max_header_list_size(sizes.headers_bytes)
                .max_local_error_reset_streams((!is_member).then_some(STREAM_ERRORS_MAX))
                // all calls of a connection may time out while this broker stalls
                .max_pending_accept_reset_streams(sizes.streams as usize)
                .keep_alive_interval(self.deadlines.ping_after)
                .keep_alive_timeout(self.deadlines.answer_within)
                .serve_connection(TokioIo::new(stream), service);
            let mut serving = pin!(serving);
            match stop.run_until_cancelled(serving.as_mut()).await {
                Some(Ok(())) => {}
                Some(Err(error)) if error.is_timeout() => {
                    connection.disconnect.fault("the client did not answer a ping");
                }
                Some(Err(error)) => connection.disconnect.protocol_error(&error),
                None => {
                    serving.as_mut().graceful_shutdown();
                    let _ = serving.await;
                }
            }
        })
    }
}

/// Window of a connection with which `open` connections are open. The n-th oldest connection always
/// has at most the window for n, so the sum is bounded in whatever order connections end.
fn window_bytes(open: usize) -> u32 {
    (WINDOW_BUDGET_BYTES / open).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX) as u32
}

/// Ends a call whose response has not begun within the caller's limit.
async fn within(
    limit: Option<Duration>,
    call: impl Future<Output = Result<Response<Body>, Infallible>>,
) -> Result<Response<Body>, Infallible> {
    let Some(limit) = limit else { return call.await };
    let expired = |_| Ok(Status::deadline_exceeded(TimeoutExpired(()).to_string()).into_http());
    tokio::time::timeout(limit, call).await.unwrap_or_else(expired)
}

/// Reads the header `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1).filter(|n| *n <= 8)?)?;
    let unit = match unit {
        "H" => Duration::from_hours,
        "M" => Duration::from_mins,
        "S" => Duration::from_secs,
        "m" => Duration::from_millis,
        "u" => Duration::from_micros,
        "n" => Duration::from_nanos,
        _ => return None,
    };
    count.parse().ok().map(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_windows_of_8192_connections_hold_at_most_a_gibibyte() {
        assert!((1..=8_192).map(|open| u64::from(window_bytes(open))).sum::<u64>() <= 1 << 30);
        assert_eq!(window_bytes(12), 8 << 20);
    }

    #[tokio::test]
    async fn a_call_exceeds_its_deadline_at_its_timeout_and_an_invalid_timeout_is_ignored() {
        let response = within(parse_timeout("5u"), std::future::pending()).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "4");
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_hours(99_999_999)));
        for invalid in ["", "S", "5", "-5S", "999999999H", "5µ"] {
            assert_eq!(parse_timeout(invalid), None, "{invalid}");
        }
    }
}
