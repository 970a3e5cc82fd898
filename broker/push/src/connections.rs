//! HTTP clients for push requests. Each sends one request at a time and keeps its connection for
//! the next one to the same endpoint, so that the number of sockets is bounded.

use super::response_limit::{self, BytesLeft, Limited, RESPONSE_BYTES_MAX};
use super::targets::Addresses;
use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::TokioExecutor;
use parking_lot::{Mutex, MutexGuard};
use rustls::{ClientConfig, RootCertStore};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// One subscription may have 1/4 of the requests at a time, so that an endpoint that does not
/// respond leaves some for other subscriptions.
const SUBSCRIPTION_SHARE: usize = 4;

/// HTTP client for one request at a time, with at most one connection.
pub(super) struct Http {
    client: Client<HttpsConnector<Limited>, Full<Bytes>>,
    allowance: BytesLeft,
    /// the only addresses to which it connects
    addresses: Addresses,
}

impl Http {
    /// Sends a request. It fails if the response is larger than [`RESPONSE_BYTES_MAX`].
    pub(super) fn request(&self, mut request: Request<Full<Bytes>>) -> ResponseFuture {
        self.allowance.renew(&mut request);
        self.client.request(request)
    }
}

/// Permit for one request, from its subscription and from the broker.
pub(super) type Permit<'a> = (SemaphorePermit<'a>, SemaphorePermit<'a>);

/// The clients of a broker.
pub(super) struct Connections {
    tls: Arc<ClientConfig>,
    requests_max: usize,
    permits: Semaphore,
    /// clients without a request, by endpoint; those used last are at the end
    idle: Mutex<Vec<(String, Http)>>,
}

impl Connections {
    /// Allows `requests_max` requests at a time.
    pub(super) fn new(requests_max: usize) -> Self {
        let _ = rustls::crypto::ring::default_provider().install_default();
        let roots = ClientConfig::builder().with_native_roots().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot load root certificates; https endpoints will fail");
            ClientConfig::builder().with_root_certificates(RootCertStore::empty())
        });
        let tls = roots.with_no_client_auth().into();
        let permits = Semaphore::new(requests_max);
        Self { tls, requests_max, permits, idle: Mutex::default() }
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(String, Http)>> {
        self.idle.lock()
    }

    /// Creates the permits of one subscription.
    pub(super) fn share(&self) -> Arc<Semaphore> {
        Arc::new(Semaphore::new((self.requests_max / SUBSCRIPTION_SHARE).max(1)))
    }

    /// Waits until another request of the subscription with this share is allowed.
    pub(super) async fn permit<'a>(&'a self, share: &'a Semaphore) -> Permit<'a> {
        let from_subscription = share.acquire().await.expect("never closed");
        (from_subscription, self.permits.acquire().await.expect("never closed"))
    }

    /// Returns a client for a request that has a permit. The oldest idle connection is closed if
    /// there are too many with that of this request. A connection is only used again for the same
    /// checked addresses.
    pub(super) fn client(&self, endpoint: &str, addresses: &Addresses) -> Http {
        let mut idle = self.idle();
        let known =
            idle.iter().rposition(|(to, http)| to == endpoint && http.addresses == *addresses);
        let http = known.map(|at| idle.remove(at).1);
        let running = self.requests_max - self.permits.available_permits();
        let excess = (idle.len() + running).saturating_sub(self.requests_max);
        idle.drain(..excess);
        drop(idle);
        let new = || {
            let allowance = BytesLeft::default();
            let tcp = response_limit::connector(addresses.clone(), allowance.clone());
            let client = Client::builder(TokioExecutor::new())
                .pool_idle_timeout(Duration::from_secs(30))
                .pool_max_idle_per_host(1)
                .http1_max_buf_size(RESPONSE_BYTES_MAX)
                .build(HttpsConnector::from((tcp, self.tls.clone())));
            Http { client, allowance, addresses: addresses.clone() }
        };
        http.unwrap_or_else(new)
    }

    /// Keeps the connection of a client whose request has ended.
    pub(super) fn keep(&self, endpoint: &str, http: Http) {
        self.idle().push((endpoint.to_owned(), http));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn a_request_connects_to_the_checked_address_although_an_older_connection_is_open() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let (connections, endpoint) = (Connections::new(8), "http://mail.shop.svc/");
        let mut open = Vec::new();
        for _ in 0..2 {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let http = connections.client(endpoint, &[listener.local_addr().unwrap()].into());
            let serve = async {
                let (mut tcp, mut request) = (listener.accept().await.unwrap().0, Vec::new());
                while !request.ends_with(b"\r\n\r\n") {
                    request.push(tcp.read_u8().await.unwrap());
                }
                assert!(String::from_utf8_lossy(&request).contains("host: mail.shop.svc\r\n"));
                let moved = b"HTTP/1.1 307 Moved\r\nlocation: /b\r\ncontent-length: 0\r\n\r\n";
                tcp.write_all(moved).await.unwrap();
                open.push(tcp);
            };
            let request = http.request(Request::post(endpoint).body(Full::default()).unwrap());
            let both = futures::future::join(request, serve);
            let (response, ()) = tokio::time::timeout(Duration::from_secs(60), both).await.unwrap();
            assert_eq!(response.unwrap().status(), 307, "a redirect is not followed");
            connections.keep(endpoint, http);
        }
    }

    #[test]
    fn idle_connections_are_closed_for_requests_to_other_endpoints() {
        let connections = Connections::new(2);
        let shares = [(); 3].map(|()| connections.share());
        let permit = |at: usize| connections.permit(&shares[at]).now_or_never();
        let first = permit(0).expect("the first request");
        let http = connections.client("http://a", &Addresses::default());
        let _second = permit(1).expect("the second request");
        assert!(permit(2).is_none(), "two requests are running");
        connections.keep("http://a", http);
        drop(first);
        assert_eq!(connections.idle().len(), 1);
        let _third = permit(2).expect("a request has ended");
        connections.client("http://c", &Addresses::default());
        assert_eq!(connections.idle().len(), 0, "one connection for each running request");
    }

    #[test]
    fn an_endpoint_that_does_not_respond_leaves_requests_for_other_subscriptions() {
        let connections = Connections::new(8);
        let (hanging, other) = (connections.share(), connections.share());
        let permit = || connections.permit(&hanging).now_or_never();
        let running: Vec<_> = std::iter::from_fn(permit).collect();
        assert_eq!(running.len(), 8 / SUBSCRIPTION_SHARE);
        assert!(connections.permit(&other).now_or_never().is_some());
    }
}
