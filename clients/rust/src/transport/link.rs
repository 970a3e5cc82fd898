//! The connection to one broker. It adds the credential to each call and renews the sessions of
//! open streams. Messages of a stream do not pass through this code.

use super::reach::{CONNECT_WITHIN, Reach};
use super::{Scheme, diagnosis, login, name};
use crate::credentials::Credential;
use crate::error::Error;
use crate::keyring::{Keyring, Keys};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use http_body_util::BodyExt as _;
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::codegen::StdError;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderName, HeaderValue, Request, Response};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tower::ServiceExt as _;
use weir_proto::v1;

/// Metadata with the name of the client.
const CLIENT_NAME: HeaderName = HeaderName::from_static(weir_proto::CLIENT_NAME);
/// Open calls of a connection from which another one is used. A broker allows 1,024, and each
/// partition needs a stream.
const CALLS_MAX: usize = 1_000;
/// Limit of the connections to one broker. Further calls wait.
const CONNECTIONS_MAX: usize = 64;
/// Silence after which a broker is pinged, and the time for its answer.
const PING_AFTER: Duration = Duration::from_secs(1);
const PONG_WITHIN: Duration = Duration::from_secs(2);
/// Number of sessions from which all are renewed, to learn which of them have ended.
const SESSIONS_MAX: usize = 512;
/// Time within which a broker must answer a renewal.
const RENEW_WITHIN: Duration = Duration::from_secs(5);
/// Shortest interval between reloads that failed connections cause.
const RELOAD_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// The exchange of a password for the header of later calls. Concurrent calls share it.
type Login = Shared<BoxFuture<'static, Result<HeaderValue, Status>>>;

/// Extension of a request that must outlast a silent broker. It gets a connection of its own,
/// because an unanswered ping ends all calls of a shared one.
#[derive(Clone, Copy)]
pub(crate) struct WithoutPings;

pub(super) struct Link {
    scheme: Scheme,
    endpoint: Endpoint,
    client_name: HeaderValue,
    pub(super) reach: Reach,
    detour_reported: Once,
    /// Why the credential must not be sent to this address.
    exposure: Option<String>,
    keyring: Arc<Keyring>,
    state: Mutex<State>,
    /// Notified when a call has begun a session that needs a renewal.
    due: Arc<Notify>,
}

#[derive(Default)]
struct State {
    /// The keys to which the channels and the login belong.
    keys: Arc<Keys>,
    /// Each open call holds a reference to its channel.
    channels: Vec<Arc<Channel>>,
    login: Option<Login>,
    /// Ids of the sessions that may have open streams, with the generation of their credential.
    sessions: HashMap<String, u64>,
}

impl Link {
    /// Creates a link that connects when it is first used.
    pub(super) fn open(
        scheme: Scheme,
        address: &str,
        keyring: &Arc<Keyring>,
    ) -> Result<Arc<Self>, Error> {
        let prefix = if scheme == Scheme::Unix { "unix:" } else { "http://" };
        let endpoint = Endpoint::from_shared(format!("{prefix}{address}"))
            .map_err(|_| Error::Address(address.to_owned()))?
            .connect_timeout(CONNECT_WITHIN)
            .initial_stream_window_size(weir_proto::STREAM_WINDOW_BYTES)
            .initial_connection_window_size(weir_proto::CONNECTION_WINDOW_BYTES)
            // with the default of 16 KiB, each frame needs a system call and two TLS records
            .max_frame_size(weir_proto::FRAME_BYTES);
        let keys = keyring.changes();
        let config = move || match scheme {
            Scheme::Https => Ok(Some(Arc::new(keys.borrow().tls()?))),
            _ => Ok(None),
        };
        let connector = weir_tls::dial::connector(keyring.sources.server_name.clone(), config);
        let client_name = name::of_client(keyring.sources.client_name.as_deref());
        let link = Arc::new(Self {
            client_name: client_name.try_into().expect("the name is printable"),
            scheme,
            reach: Reach::new(endpoint.uri().clone(), connector),
            detour_reported: Once::new(),
            endpoint,
            exposure: diagnosis::exposure(scheme, address, &keyring.sources),
            keyring: keyring.clone(),
            state: Mutex::default(),
            due: Arc::default(),
        });
        keyring.follow();
        if keyring.sources.has_identity() {
            tokio::spawn(keep_sessions(Arc::downgrade(&link)));
        }
        Ok(link)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn connect(&self, endpoint: &Endpoint) -> Channel {
        if self.scheme == Scheme::Unix {
            return endpoint.connect_lazy();
        }
        endpoint.connect_with_connector_lazy(self.reach.connector())
    }

    fn least_used(&self, channels: &mut Vec<Arc<Channel>>) -> Arc<Channel> {
        let are_full = channels.iter().all(|channel| Arc::strong_count(channel) > CALLS_MAX);
        if are_full && channels.len() < CONNECTIONS_MAX {
            let endpoint = self.endpoint.clone().http2_keep_alive_interval(PING_AFTER);
            channels.push(Arc::new(self.connect(&endpoint.keep_alive_timeout(PONG_WITHIN))));
        }
        channels
            .iter()
            .min_by_key(|channel| Arc::strong_count(channel))
            .expect("there is one")
            .clone()
    }

    /// Logs the first time that another broker has served a call in place of this link.
    pub(super) fn report_detour(&self) {
        self.detour_reported.call_once(|| {
            let address = self.endpoint.uri().authority().map(|at| at.as_str());
            tracing::warn!(address, "cannot connect to a broker; calling it through another one");
        });
    }

    /// Returns the current keys, with the channel and the login that belong to them.
    fn current(&self) -> (Arc<Keys>, Arc<Channel>, Option<Login>) {
        let mut state = self.state();
        let keys = self.keyring.keys();
        if keys.generation != state.keys.generation {
            state.login = None;
            if keys.identity != state.keys.identity {
                // A new certificate needs a new connection. Open streams keep the old one.
                state.channels.clear();
            }
        }
        state.keys = keys.clone();
        let channel = self.least_used(&mut state.channels);
        if let (None, Some((basic, Credential::Password { user, password }))) =
            (&state.login, &keys.credential)
        {
            let login = login::log_in(
                Channel::clone(&channel),
                user.clone(),
                password.clone(),
                basic.clone(),
            );
            // A task completes the exchange even if this call is cancelled.
            let ended = |_| Err(Status::cancelled("the runtime has ended"));
            let task = tokio::spawn(login).map(move |done| done.unwrap_or_else(ended));
            state.login = Some(task.boxed().shared());
        }
        (keys, channel, state.login.clone())
    }

    /// Makes a call. If a credential is refused and there is a newer one, the error is UNAVAILABLE,
    /// so that the caller repeats the call.
    pub(super) async fn call(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<Body>, StdError> {
        if let Some(exposure) = &self.exposure {
            return Err(diagnosis::wrong_setup(Code::Unauthenticated, exposure).into());
        }
        let (keys, mut channel, login) = self.current();
        if request.extensions().get::<WithoutPings>().is_some() {
            channel = Arc::new(self.connect(&self.endpoint));
        }

        // A broker forgets the result of a login when it restarts.
        let was_logged_in = login.as_ref().and_then(Shared::peek).is_some_and(Result::is_ok);
        let status = match self.send(&keys, channel, login.clone(), request).await {
            Ok(response) => return Ok(response),
            Err(status) => status,
        };
        self.state().login.take_if(|current| login.is_some_and(|used| used.ptr_eq(current)));
        if status.code() != Code::Unauthenticated {
            if self.scheme != Scheme::Https {
                return Err(status.into());
            }
            tokio::spawn(self.keyring.clone().reload(RELOAD_AFTER_FAILURE));
            return Err(diagnosis::of_handshake(status).into());
        }
        self.keyring.clone().reload(Duration::ZERO).await;
        if was_logged_in || self.keyring.keys().generation > keys.generation {
            return Err(Status::unavailable("the credential was outdated; retry").into());
        }
        Err(diagnosis::of_refusal(&status, &keys).into())
    }

    /// Fails if the connection fails or the credential is refused.
    async fn send(
        &self,
        keys: &Keys,
        channel: Arc<Channel>,
        login: Option<Login>,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        request.headers_mut().insert(CLIENT_NAME, self.client_name.clone());
        if let Some(login) = login {
            request.headers_mut().insert(AUTHORIZATION, login.await?);
        } else if let Some((header, _)) = &keys.credential {
            request.headers_mut().insert(AUTHORIZATION, header.clone());
        }
        let response = Channel::clone(&channel).oneshot(request).await;
        let response = response.map_err(|e| Status::from_error(e.into()))?;
        let status = Status::from_header_map(response.headers());
        if let Some(refusal) = status.filter(|status| status.code() == Code::Unauthenticated) {
            return Err(refusal);
        }
        if let Some(id) = response.headers().get("weir-session").and_then(|id| id.to_str().ok())
            && self.keyring.sources.has_identity()
        {
            self.remember(id, keys.generation);
        }

        // The call is open until its body is dropped.
        let hold_channel = move |status: Status| {
            let _held = &channel;
            status
        };
        Ok(response.map(|body| Body::new(body.map_err(hold_channel))))
    }

    fn remember(&self, id: &str, generation: u64) {
        let sessions = &mut self.state().sessions;
        if !sessions.contains_key(id) {
            sessions.insert(id.to_owned(), generation);
            // The credential may have changed while the call was in flight.
            if generation < self.keyring.keys().generation || sessions.len() > SESSIONS_MAX {
                self.due.notify_one();
            }
        }
    }

    /// Renews the sessions of earlier credentials, and forgets those that have ended.
    async fn renew(self: Arc<Self>) -> Result<(), Status> {
        let generation = self.keyring.keys().generation;
        // They are removed first, so that a call answered meanwhile enters its session anew.
        let mut due: Vec<(String, u64)> = {
            let sessions = &mut self.state().sessions;
            let is_full = sessions.len() > SESSIONS_MAX;
            sessions.extract_if(|_, of| is_full || *of < generation).collect()
        };
        let calls = tower::service_fn(|request| self.clone().call(request));
        let mut client = v1::session_client::SessionClient::new(calls);
        while !due.is_empty() {
            let part = due.split_off(due.len().saturating_sub(SESSIONS_MAX));
            let sessions = part.iter().map(|(id, _)| id.clone()).collect();
            let renew = client.renew(v1::RenewRequest { sessions });
            match super::response_of(renew, RENEW_WITHIN).await {
                Ok(v1::RenewResponse { renewed }) => {
                    self.state().sessions.extend(renewed.into_iter().map(|id| (id, generation)));
                }
                Err(status) if status.code() == Code::FailedPrecondition => {
                    let error = status.message();
                    tracing::warn!(error, "open streams will end with their previous credential");
                }
                Err(status) => {
                    self.state().sessions.extend(due.into_iter().chain(part));
                    return Err(status);
                }
            }
        }
        Ok(())
    }
}

/// Renews the sessions of a link after each change of the credential, until the link is dropped.
async fn keep_sessions(link: Weak<Link>) {
    let parts =
        |link: Arc<Link>| (link.keyring.changes(), link.keyring.interval(), link.due.clone());
    let Some((mut changes, interval, due)) = link.upgrade().map(parts) else { return };
    loop {
        let mut pause = interval / 30;
        loop {
            // Many pods get new tokens at the same time.
            tokio::time::sleep(pause.mul_f64(fastrand::f64())).await;
            let Some(link) = link.upgrade() else { return };
            let Err(status) = link.renew().await else { break };
            tracing::debug!(error = status.message(), "sessions were not renewed; retrying");
            pause = pause.saturating_mul(2).min(interval);
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = due.notified() => {}
        }
    }
}
