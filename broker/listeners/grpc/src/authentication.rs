//! The layer around all services for clients and administrators. It turns the connection and the
//! metadata `authorization` into a session before the body of a request is read. When the session
//! ends, the requests and the responses of its calls end independently of each other. So a client
//! cannot keep a consumer attached by not reading.

use crate::GrpcContext;
use crate::apis::{Method, Mounted};
use crate::measured::Measured;
use crate::methods::Needs;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName};
use axum::response::Response;
use axum::routing::Route;
use http_body::Frame;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tonic::Status;
use tonic::service::Routes;
use tower::ServiceExt as _;
use weir_engine::Broker;
use weir_engine::auth::audit::{Event, Kind, Outcome};
use weir_engine::auth::login::{End, Login};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::Connection;
use weir_engine::quota::Counted;
use weir_rpc::status;
use weir_security::Origin;

/// Metadata of responses with the id of the session.
const SESSION: HeaderName = HeaderName::from_static("weir-session");
/// Metadata with which the clients of Weir and of RocketMQ name themselves.
static CLIENT_NAMES: [HeaderName; 2] =
    [HeaderName::from_static(weir_proto::CLIENT_NAME), HeaderName::from_static("x-mq-client-id")];

/// Limit of open calls without a session on one connection. They are outside of all budgets.
const WITHOUT_SESSION_MAX: usize = 4;

/// Free places of a connection for calls that need no session.
#[derive(Clone)]
pub(crate) struct CallsWithoutSession(Arc<Semaphore>);

impl Default for CallsWithoutSession {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WITHOUT_SESSION_MAX)))
    }
}

impl GrpcContext {
    /// Makes all callers of these services the principal `local`. Only for calls in this process.
    pub fn in_process(services: Routes) -> Routes {
        services.into_axum_router().layer(axum::Extension(Arc::<Connection>::default())).into()
    }

    /// Puts the layer around services. Their requests get the extensions `Session` and
    /// `Arc<Login>`.
    pub(crate) fn authenticated(&self, services: Routes) -> Routes {
        let broker = Arc::new(self.broker.clone());
        let mounted = self.mounted.clone();
        let layer = tower::layer::layer_fn(move |route: Route| {
            let broker = broker.clone();
            let mounted = mounted.clone();
            tower::service_fn(move |mut request: Request| {
                let broker = broker.clone();
                let mounted = mounted.clone();
                let route = route.clone();
                async move {
                    let measured = Measured::begin(&broker, &mounted, &mut request);
                    let response = call(&broker, &mounted, route, request).await;
                    let response = response.unwrap_or_else(|e| refuse(&broker, e).into_http());
                    Ok::<_, Infallible>(measured.until_end(response))
                }
            })
        });
        services.into_axum_router().layer(layer).into()
    }
}

/// Counts and converts an error that does not pass the layer of `weir_rpc`.
pub(crate) fn refuse(broker: &Broker, error: Error) -> Status {
    broker.metrics().rejected.with_label_values(&[error.kind.reason()]).inc();
    status::of(error)
}

/// Writes the refusal of a forwarded session to the audit log.
pub(crate) fn refuse_forwarded(broker: &Broker, from: &Origin, error: Error) -> Error {
    let reason = error.message.clone();
    let event = Event::new(Kind::Peer, Outcome::Deny).at(from);
    broker.metrics().audit.record(Event { action: "forward".to_owned(), reason, ..event });
    error
}

async fn call(
    broker: &Arc<Broker>,
    mounted: &[Mounted],
    route: Route,
    request: Request,
) -> Result<Response, Error> {
    let (mut parts, body) = request.into_parts();
    let method @ Method { needs, .. } = Method::find(mounted, parts.uri.path())
        .ok_or_else(|| Error::new(ErrorKind::Denied, "this port does not have the method"))?;
    let connection = (parts.extensions.get::<Arc<Connection>>())
        .ok_or_else(|| Error::new(ErrorKind::Unauthenticated, "the call has no connection"))?;
    if parts.headers.contains_key(weir_rpc::forwarded::HEADER) {
        let error = Error::new(ErrorKind::NotAPeer, "only brokers forward sessions");
        return Err(refuse_forwarded(broker, &connection.origin, error));
    }
    if let Some(refusal) = method.refusal(broker, &connection.origin) {
        return Ok(refusal);
    }
    if needs == Needs::Nothing {
        let CallsWithoutSession(places) = parts.extensions.remove().unwrap_or_default();
        let text = "the connection has too many open calls without a credential; retry";
        let place = places.try_acquire_owned().map_err(|_| Error::new(ErrorKind::Overloaded, text));
        // the request holds it too, because a task may go on after the client has cancelled
        let place = Arc::new(place?);
        let request = Request::from_parts(parts, holding(body, place.clone()));
        let Ok(response) = route.oneshot(request).await;
        return Ok(response.map(|body| holding(body, place)));
    }
    // removed, so that no service can log it
    let header = method.take_credential(&mut parts.headers);
    let presented = header.as_ref().map_or(&[][..], |header| header.as_bytes());
    let login = broker.authenticator.login(connection, presented).await?;
    let _counted = count(broker, &login, connection, parts.uri.path(), method.is_stream)?;
    let name = CLIENT_NAMES.iter().find_map(|header| parts.headers.get(header));
    parts.extensions.insert(login.session.named(name.map_or(&[], |name| name.as_bytes())));
    parts.extensions.insert(login.clone());
    let body = Body::new(Requests { body, end: login.end() });
    let mut response = pin!(method.call(route, Request::from_parts(parts, body)));
    let Ok(mut response) = if needs == Needs::SessionAtStart {
        response.await
    } else {
        let mut end = login.end();
        let broker = broker.clone();
        let guarded = std::future::poll_fn(|cx| end.guard(cx, |cx| response.as_mut().poll(cx)));
        let can_renew = method.can_renew();
        let Ok(response) = guarded.await.map_err(|error| reported(error, can_renew))?;
        Ok(response.map(|body| {
            // the streams of weir.v1 have tasks of their own, which end with the session
            let is_unguarded = method.is_stream && !can_renew && !body.is_end_stream();
            let body = if is_unguarded { Revocable::until(body, login.end()) } else { body };
            Body::new(Responses { body: Some(body), end, broker, can_renew, _counted })
        }))
    };
    if let Some(id) = login.id().and_then(|id| id.parse().ok()) {
        response.headers_mut().insert(SESSION, id);
    }
    Ok(crate::redirect::apply(broker, &login.session.origin, response))
}

/// The error with which an open call ends. Clients of other systems give up at UNAUTHENTICATED, so
/// they get a code at which they repeat the call with their current token.
fn reported(error: Error, can_renew: bool) -> Error {
    if can_renew || error.kind != ErrorKind::Expired {
        return error;
    }
    Error::new(ErrorKind::Reauthenticate, "the credential has expired; retry with a new one")
}

/// Returns a body that keeps a value until it is dropped.
fn holding(body: Body, held: impl Send + 'static) -> Body {
    Body::new(body.map_frame(move |frame| {
        let _ = &held;
        frame
    }))
}

/// Counts a call for the quotas of connections and streams. A renewal is exempt, because a new
/// certificate needs one more connection.
fn count(
    broker: &Broker,
    login: &Login,
    on: &Connection,
    path: &str,
    is_stream: bool,
) -> Result<Counted, Error> {
    if path != "/weir.v1.Session/Renew" {
        broker.quotas().count_connection(&login.session, on)?;
    }
    if !is_stream {
        return Ok(Counted::default());
    }
    broker.quotas().count_stream(&login.session)
}

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

fn poll(body: &mut Body, cx: &mut Context<'_>) -> Polled {
    Pin::new(body).poll_frame(cx).map_err(|error| Status::from_error(error.into_inner()))
}

/// The body of a request, which fails once its session has ended.
struct Requests {
    body: Body,
    end: End,
}

impl HttpBody for Requests {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let Self { body, end } = self.get_mut();
        let frame = ready!(end.guard(cx, |cx| poll(body, cx)));
        Poll::Ready(frame.unwrap_or_else(|error| Some(Err(status::of(error)))))
    }
}

/// The body of a response, which ends with the status of its session.
struct Responses {
    /// `None` after that status
    body: Option<Body>,
    end: End,
    broker: Arc<Broker>,
    can_renew: bool,
    _counted: Counted,
}

impl HttpBody for Responses {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        let Some(body) = &mut this.body else { return Poll::Ready(None) };
        Poll::Ready(ready!(this.end.guard(cx, |cx| poll(body, cx))).unwrap_or_else(|error| {
            this.body = None;
            let mut trailers = HeaderMap::new();
            let error = reported(error, this.can_renew);
            let added = refuse(&this.broker, error).add_header(&mut trailers);
            Some(added.map(|()| Frame::trailers(trailers)))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}

/// A body that is dropped at the end of its session, with the consumer that it holds. A connection
/// does not poll a body while its client reads nothing, so a task does that.
struct Revocable {
    body: Arc<Mutex<Option<Body>>>,
    task: AbortHandle,
}

impl Revocable {
    fn until(body: Body, mut end: End) -> Body {
        let body = Arc::new(Mutex::new(Some(body)));
        let shared = Arc::downgrade(&body);
        let task = tokio::spawn(async move {
            let _ = std::future::poll_fn(|cx| end.guard(cx, |_| Poll::<()>::Pending)).await;
            if let Some(body) = shared.upgrade() {
                *body.lock() = None;
            }
        });
        Body::new(Self { body, task: task.abort_handle() })
    }
}

impl Drop for Revocable {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = Status;

    /// Remains pending after the end of the session, which [`Responses`] reports.
    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Polled {
        let mut body = self.body.lock();
        body.as_mut().map_or(Poll::Pending, |body| poll(body, cx))
    }
}
