//! Connections for the calls that this broker forwards for its clients. They are separate from
//! those of Raft and of the broker's own requests, so that clients cannot delay these.

use crate::addresses::PeerAddresses;
use crate::dial;
use crate::remote::RemoteBrokers;
use crate::unread::OpenResponses;
use futures::StreamExt as _;
use http::{Request, Response};
use http_body_util::{BodyStream, StreamBody};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::BinaryMetadataValue;
use tonic::transport::Channel;
use tower::ServiceExt as _;
use weir_core::ids::BrokerId;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::CallerKey;
use weir_engine::runtime::view::BrokerView;
use weir_rpc::forwarded::{self, Connector, ForwardChannel};
use weir_rpc::status::{self, OrStatus as _};
use weir_tls::dial::Dialer;
use weir_tls::internal::MemberIdentity;

/// Limit of the unread answers from one broker, in bytes.
const CONNECTION_WINDOW_BYTES: u32 = 256 << 20;
/// Limit of the unread answers of one call, in bytes. Many slow readers fit into one connection.
const STREAM_WINDOW_BYTES: u32 = 128 << 10;
/// Time for which a client must be behind before its response counts as unread.
const UNREAD_AFTER: Duration = Duration::from_secs(1);

/// Creates the connector of the gateway. Each connection is opened on first use.
pub fn connector(
    broker: &Broker,
    view: Arc<BrokerView>,
    remote: Arc<RemoteBrokers>,
    dialer: Dialer,
) -> Connector {
    let responses = OpenResponses::default();
    let addresses = remote.formation.addresses.clone();
    let pool = Arc::new(Pool { view, dialer, addresses, open: Mutex::default(), responses });
    tokio::spawn(pool.clone().limit_unread(broker.clone()));
    tokio::spawn(pool.clone().follow_certificates());
    Arc::new(move |to, session| {
        if session.via.is_some() {
            return Err(Error::not_leader(None));
        }
        let header =
            BinaryMetadataValue::from_bytes(&forwarded::encode(session, remote.hello_to(to)));
        let header = http::HeaderValue::from_bytes(header.as_encoded_bytes());
        let header = header.expect("base64 is a valid value");
        let pool = pool.clone();
        let caller = CallerKey::of(session);
        Ok(ForwardChannel::new(tower::service_fn(move |mut request: Request<Body>| {
            request.headers_mut().insert(forwarded::HEADER, header.clone());
            pool.clone().call(to, caller.clone(), request)
        })))
    })
}

struct Pool {
    view: Arc<BrokerView>,
    dialer: Dialer,
    addresses: PeerAddresses,
    open: Mutex<Open>,
    responses: OpenResponses,
}

#[derive(Default)]
struct Open {
    /// with the address of each broker
    channels: HashMap<BrokerId, (String, Channel)>,
    /// cancelled when the streams of these channels must move to new ones
    retired: CancellationToken,
}

impl Pool {
    fn channel(&self, to: BrokerId) -> Result<(Channel, CancellationToken), Error> {
        let meta = self.view.metadata();
        let mut open = self.open.lock();
        let broker = meta.broker(to).ok_or_else(|| unreachable("it is not a member"))?;
        let address = self.addresses.of(broker);
        if open.channels.get(&to).is_none_or(|(opened, _)| *opened != address) {
            let channel = (dial::endpoint(&address).map_err(unreachable)?)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .connect_with_connector_lazy(self.dialer.connector(Some(&broker.name)));
            open.channels.retain(|id, _| meta.broker(*id).is_some());
            open.channels.insert(to, (address, channel));
        }
        Ok((open.channels[&to].1.clone(), open.retired.clone()))
    }

    /// Makes a call. A stream ends when its channel is retired, if possible by ending its requests:
    /// the leader then answers the batches in flight, or releases the leases without counting them.
    async fn call(
        self: Arc<Self>,
        to: BrokerId,
        caller: CallerKey,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Status> {
        let (channel, retired) = self.channel(to).or_status()?;
        let method = request.uri().path().rsplit('/').next();
        let is_fetch = method == Some("FetchStream");
        let streams_requests = matches!(method, Some("PublishStream" | "StreamingPull"));
        let end_requests = streams_requests.then(|| retired.child_token());
        if let Some(end_requests) = &end_requests {
            request = request.map(|body| until(body, end_requests.clone(), None));
        }

        let mut response = channel.oneshot(request).await.map_err(unreachable).or_status()?;
        match response.headers().get("grpc-status") {
            Some(code) if code == "12" => {
                return Err(status::of(unreachable("its version does not accept forwarded calls")));
            }
            Some(_) => return Ok(response), // it has no body
            None => {}
        }

        if is_fetch {
            let moved = status::of(unreachable("the certificates have changed"));
            response = response.map(|body| until(body, retired, Some(moved)));
        }
        Ok(response.map(|body| self.responses.watch(body, caller, end_requests)))
    }

    /// Keeps the windows of unread responses within the size of the pool `responses`, and within
    /// three quarters of a connection.
    async fn limit_unread(self: Arc<Self>, broker: Broker) {
        let bytes_max =
            broker.budget().responses.limit().min(CONNECTION_WINDOW_BYTES as usize / 4 * 3);
        loop {
            tokio::time::sleep(UNREAD_AFTER).await;
            if let closed @ 1.. = self.responses.check(bytes_max / STREAM_WINDOW_BYTES as usize) {
                broker
                    .metrics()
                    .rejected
                    .with_label_values(&["READS_NOTHING"])
                    .inc_by(closed as u64);
            }
        }
    }

    /// Replaces all connections when this broker's certificate has another CA. The old CA is only
    /// removed once no connection uses it. A mere renewal does not interrupt consumers.
    async fn follow_certificates(self: Arc<Self>) {
        let authority = |member: Option<&MemberIdentity>| {
            Some(member?.identity.check_issuer(&member?.bundle).ok()?.fingerprint)
        };
        let mut changes = self.dialer.changes();
        let mut used = authority(changes.borrow_and_update().as_ref());
        while changes.changed().await.is_ok() {
            let current = authority(changes.borrow_and_update().as_ref());
            if std::mem::replace(&mut used, current) != used {
                std::mem::take(&mut *self.open.lock()).retired.cancel();
            }
        }
    }
}

fn unreachable(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::LeaderUnreachable, format!("cannot reach the leader: {why}; retry"))
}

/// Ends a body once `retired` is cancelled, but not before the frame that opens its stream.
fn until(body: Body, retired: CancellationToken, error: Option<Status>) -> Body {
    let frames = futures::stream::once(BodyStream::new(body).into_future());
    let frames = frames.flat_map(move |(first, rest)| {
        futures::stream::iter(first).chain(rest.take_until(retired.clone().cancelled_owned()))
    });
    Body::new(StreamBody::new(frames.chain(futures::stream::iter(error.map(Err)))))
}
