//! Passes a call on to the leader that its client cannot reach. The client names that broker in the
//! metadata [`RELAY_TO`]. Requests and responses are not decoded here, and the leader authorizes
//! the call and charges its quotas.

use axum::body::{Bytes, HttpBody};
use axum::http::header::{CONTENT_TYPE, TE};
use axum::http::{HeaderValue, Request, Response, Version};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use http_body_util::BodyExt as _;
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::{Service, ServiceExt as _};
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::{CallerKey, Pool, Rule};
use weir_engine::model::BrokerId;
use weir_proto::{RELAY_TO, REPORT_THROTTLING};
use weir_rpc::forwarded::Connector;
use weir_rpc::status::{self, OrStatus as _};
use weir_security::Session;

/// Limit of the open calls. Their unread responses fill at most half the window of the connection
/// to a leader, which they share with the gateway.
const CALLS_MAX: usize = 1_024;
/// The methods that only a leader serves. The gateway serves all others.
const OF_LEADERS: &[&str] = &[
    "PublishStream",
    "StreamingPull",
    "Settle",
    "GetPosition",
    "ListConsumers",
    "Fetch",
    "FetchStream",
    "ListPending",
    "DeleteRecords",
];

/// The ways of a broker to the others.
#[derive(Clone)]
pub(crate) struct Relay {
    /// The router clones its services several times for each call, and a broker has many parts.
    broker: Arc<Broker>,
    connector: Connector,
    calls: Pool,
}

impl Relay {
    pub(crate) fn new(broker: Broker, connector: Connector) -> Self {
        let refusal = "this broker relays too many calls; retry, or connect to the leader";
        let calls = Pool::of_items(CALLS_MAX, Rule::Shared(refusal));
        Self { broker: Arc::new(broker), connector, calls }
    }

    async fn call(
        self,
        named: HeaderValue,
        request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (mut parts, body) = request.into_parts();
        let to = broker_id(&named).or_status()?;
        let missing = || Error::new(ErrorKind::Unauthenticated, "the call has no session");
        let session: Session = parts.extensions.remove().ok_or_else(missing).or_status()?;
        let place = self.calls.take_for(CallerKey::of(&session), 1).or_status()?;
        let leader = (self.connector)(to, &session).or_status()?;
        let mut relayed = Request::new(body);
        *relayed.uri_mut() = parts.uri;
        *relayed.version_mut() = Version::HTTP_2;
        let headers = relayed.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(RELAY_TO, named); // the leader counts the publishes of a relayed stream
        if let Some(value) = parts.headers.remove(REPORT_THROTTLING) {
            headers.insert(REPORT_THROTTLING, value);
        }
        self.broker.metrics().gateway.forwarded(session.origin.protocol);
        let response = leader.oneshot(relayed).await?;
        Ok(response.map(|body| {
            let body = body.map_frame(move |frame| {
                let _until_the_end = &place;
                frame
            });
            Body::new(body.map_err(lost))
        }))
    }
}

fn broker_id(value: &HeaderValue) -> Result<BrokerId, Error> {
    let id = value.to_str().ok().and_then(|text| text.parse().ok());
    let text = || format!("the metadata {RELAY_TO} is not a number; use the id of a broker");
    id.map(BrokerId).ok_or_else(|| Error::new(ErrorKind::Invalid, text()))
}

/// Reports the loss of the connection to the leader with a code at which clients repeat the call.
fn lost(cause: Status) -> Status {
    let text = format!("the connection to the leader has ended: {}; retry", cause.message());
    status::of(Error::new(ErrorKind::LeaderUnreachable, text))
}

/// A service whose calls for another leader are relayed.
#[derive(Clone)]
pub(crate) struct Relaying<S> {
    pub(crate) service: S,
    pub(crate) relay: Option<Relay>,
}

impl<S: NamedService> NamedService for Relaying<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<Request<B>> for Relaying<S>
where
    S: Service<Request<B>, Response = Response<Body>, Error = Infallible>,
    B: HttpBody<Data = Bytes, Error = Status> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        if let Some(to) = request.headers().get(RELAY_TO).cloned()
            && let Some(relay) = &self.relay
            && request.uri().path().rsplit('/').next().is_some_and(|m| OF_LEADERS.contains(&m))
            && broker_id(&to).ok() != Some(relay.broker.id())
        {
            let relayed = relay.clone().call(to, request.map(Body::new));
            let response = relayed.map(|result| Ok(result.unwrap_or_else(Status::into_http)));
            return Either::Right(response.boxed());
        }
        Either::Left(self.service.call(request))
    }
}
