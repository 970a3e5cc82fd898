//! The layer around all calls of the gRPC services. It counts refusals, whichever method they come
//! from, puts the bodies of [`response::stream`] in the place of tonic's, and records which calls
//! of a connection are open. Requests arrive within the memory budget ([`RequestBody`]).

use crate::request_body::{RequestBody, RequestMemory};
use crate::request_size::{self, METHODS, Methods, RequestReader};
use crate::response;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::NamedService;
use tonic_types::StatusExt as _;
use weir_engine::memory::CallerKey;
use weir_engine::memory::budget::{Connection, Requests};
use weir_engine::metrics::Metrics;
use weir_engine::runtime::calls::OpenCall;
use weir_security::Session;

/// The methods that publish, in the APIs of Weir, Pub/Sub and RocketMQ.
const PUBLISHING: [&str; 5] =
    ["/Publish", "/PublishToExchange", "/PublishStream", "/PublishMessages", "/SendMessage"];

/// A service with this layer.
#[derive(Clone)]
pub struct CallLayer<S> {
    service: S,
    metrics: Arc<Metrics>,
    requests: Requests,
    methods: &'static Methods,
}

impl<S> CallLayer<S> {
    /// Puts the layer around a service, whose requests belong to the budget `requests`.
    pub fn new(service: S, metrics: &Arc<Metrics>, requests: &Requests) -> Self {
        Self { service, metrics: metrics.clone(), requests: requests.clone(), methods: &METHODS }
    }

    /// Sets the encoded `FileDescriptorSet` of a service that is not part of `weir.v1`. The table
    /// of its methods is never freed.
    pub fn described_by(self, descriptors: &[u8]) -> Self {
        Self { methods: Box::leak(Box::new(request_size::methods(descriptors))), ..self }
    }

    /// Returns true if the API has a method at this path.
    pub fn has_method(&self, path: &str) -> bool {
        self.methods.contains_key(path)
    }
}

impl<S: NamedService> NamedService for CallLayer<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for CallLayer<S>
where
    S: Service<http::Request<RequestBody>, Response = http::Response<Body>, Error = Infallible>,
    S::Future: Unpin,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = LayeredCall<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let connection = request.extensions().get::<Arc<Connection>>();
        let open = connection.map(|connection| connection.calls.begin());
        let (parts, body) = request.into_parts();
        let reader = RequestReader::new(self.methods, parts.uri.path());
        // a broker or the operator acts for many, and has no share
        let session = parts.extensions.get::<Session>().filter(|s| !s.principal.is_internal());
        let mut body = RequestBody::new(body, reader, &self.requests, session.map(CallerKey::of));
        let publishes = PUBLISHING.iter().any(|method| parts.uri.path().ends_with(method));
        body.publish_metrics = publishes.then(|| self.metrics.clone());
        let reservation = body.memory.clone();
        let call = self.service.call(http::Request::from_parts(parts, body));
        LayeredCall { call, metrics: self.metrics.clone(), open, reservation: Some(reservation) }
    }
}

/// A call within the layer.
pub struct LayeredCall<F> {
    call: F,
    metrics: Arc<Metrics>,
    /// `None` for a call within this process
    open: Option<OpenCall>,
    /// memory of the request; `None` once it is answered
    reservation: Option<RequestMemory>,
}

impl<F> Future for LayeredCall<F>
where
    F: Future<Output = Result<http::Response<Body>, Infallible>> + Unpin,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { call, metrics, open, reservation } = self.get_mut();
        Pin::new(call).poll(cx).map_ok(|response| {
            drop(reservation.take());
            finish(response, metrics, open.take())
        })
    }
}

/// Completes a response; its call is open until its body is dropped.
fn finish(
    mut response: http::Response<Body>,
    metrics: &Arc<Metrics>,
    open: Option<OpenCall>,
) -> http::Response<Body> {
    count(response.headers(), metrics);
    let replacement = response::take_body(&mut response);
    let metrics = metrics.clone();
    response.map(|body| {
        Body::new(replacement.unwrap_or(body).map_frame(move |frame| {
            let _ = &open;
            frame.trailers_ref().into_iter().for_each(|trailers| count(trailers, &metrics));
            frame
        }))
    })
}

/// Counts the refusal in the headers or trailers of an answer. Errors without a reason are those of
/// a connection.
fn count(headers: &HeaderMap, metrics: &Metrics) {
    let status = Status::from_header_map(headers);
    if let Some(error) = status.and_then(|status| status.get_details_error_info()) {
        metrics.rejected.with_label_values(&[&error.reason]).inc();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status;
    use weir_engine::error::{Error, ErrorKind};
    use weir_engine::runtime::calls::Calls;

    #[test]
    fn a_call_is_open_until_its_answer_ends() {
        let (calls, metrics) = (Calls::default(), Arc::new(Metrics::default()));
        let page = Body::new(http_body_util::Full::new(bytes::Bytes::from_static(b"page")));
        let response = finish(http::Response::new(page), &metrics, Some(calls.begin()));
        assert!(calls.idle_since().is_none());
        drop(response);
        assert!(calls.idle_since().is_some());
    }

    #[tokio::test]
    async fn a_refusal_that_ends_a_stream_is_counted() {
        let metrics = Arc::new(Metrics::default());
        let refusal = status::of(Error::new(ErrorKind::Restarted, "reopen the stream"));
        let response = response::stream((), futures::stream::iter([Err(refusal)]));
        let mut http = http::Response::new(Body::empty());
        *http.extensions_mut() = response.into_parts().2;
        let body = finish(http, &metrics, None).into_body();
        let counter = metrics.rejected.with_label_values(&["AGAIN"]);
        assert_eq!(counter.get(), 0);
        let trailers = body.collect().await.unwrap().trailers().cloned();
        assert_eq!(trailers.unwrap()["grpc-status"], "10");
        assert_eq!(counter.get(), 1);
    }
}
