//! What a handler knows about its caller, and how it replies. Names, ids and addresses are
//! translated here, because they depend on the caller's namespace and listener.

use crate::codec::{NodeEndpoint, Text, Uuid};
use crate::memory::Charge;
use futures::future::BoxFuture;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;
use weir_engine::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::cluster::ClusterView;
use weir_engine::memory::CallerKey;
use weir_engine::memory::budget::{Answers, Connection};
use weir_engine::model::{BrokerId, Topic};
use weir_engine::names::check_not_internal;
use weir_security::Session;

/// Longest name of a topic in Kafka, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 249;
/// Answers up to this size in bytes are not charged to a budget.
const UNCHARGED_BYTES_MAX: usize = 8 << 10;

/// A connection and its current request.
pub(crate) struct RequestContext {
    pub(crate) broker: Broker,
    pub(crate) connection: Arc<Connection>,
    /// The caller. It also names the namespace and the listener.
    pub(crate) session: Session,
    /// Version of the request.
    pub(crate) version: i16,
    /// Size of the request's frame.
    pub(crate) frame_bytes: usize,
    /// Client id in the header of the request.
    pub(crate) client_id: Text,
    /// Cancelled when the connection is about to be closed. A request that waits should answer.
    pub(crate) stop: CancellationToken,
    /// Memory that is returned once the answer is written. If a handler adds nothing, a large
    /// answer is charged as metadata.
    pub(crate) held: Vec<Charge>,
    id_prefix: OnceLock<[u8; 8]>,
}

/// The result of a handler. A response converts into [`Reply::Now`].
pub(crate) enum Reply<T> {
    Now(T),
    /// The reply follows, in the order of the requests. Meanwhile further Produce requests are
    /// handled. The future is polled only after all earlier replies are ready.
    Later(BoxFuture<'static, Reply<T>>),
    /// The request has no response.
    Nothing,
    /// The connection is closed after this response.
    Last(T),
    /// The connection is closed without a response.
    Close,
}

impl<T> From<T> for Reply<T> {
    fn from(response: T) -> Self {
        Self::Now(response)
    }
}

impl<T: 'static> Reply<T> {
    pub(crate) fn map<U>(self, convert: impl FnOnce(T) -> U + Send + 'static) -> Reply<U> {
        use futures::FutureExt as _;
        match self {
            Self::Now(response) => Reply::Now(convert(response)),
            Self::Later(later) => Reply::Later(Box::pin(later.map(|reply| reply.map(convert)))),
            Self::Nothing => Reply::Nothing,
            Self::Last(response) => Reply::Last(convert(response)),
            Self::Close => Reply::Close,
        }
    }
}

/// Returns Kafka's id of a broker. Java numbers its connections to coordinators from the largest
/// 32-bit number downwards, so only the lower half can be used.
pub(crate) fn node_id(broker: u64) -> Option<i32> {
    i32::try_from(broker).ok().filter(|id| *id <= i32::MAX / 2)
}

/// Returns true if Kafka allows a name for a topic.
pub(crate) fn is_topic_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

impl RequestContext {
    /// Creates the context of a caller that has not proved its identity yet.
    pub(crate) fn new(
        broker: Broker,
        connection: Arc<Connection>,
        stop: CancellationToken,
    ) -> Self {
        let session = Session::anonymous(connection.origin.clone());
        Self::of(broker, connection, session, stop)
    }

    fn of(
        broker: Broker,
        connection: Arc<Connection>,
        session: Session,
        stop: CancellationToken,
    ) -> Self {
        Self {
            broker,
            connection,
            session,
            version: 0,
            frame_bytes: 0,
            client_id: Text::default(),
            stop,
            held: Vec::new(),
            id_prefix: OnceLock::new(),
        }
    }

    /// Returns a context with the same caller, for a reply that follows later.
    pub(crate) fn detached(&self) -> Self {
        let Self { broker, connection, session, stop, .. } = self;
        Self::of(broker.clone(), connection.clone(), session.clone(), stop.clone())
    }

    /// Returns the full name of a topic. Fails unless Kafka allows the name.
    pub(crate) fn topic_name(&self, name: &str) -> Result<String, Error> {
        if !is_topic_name(name) {
            let rule = "use 1 to 249 ASCII letters, digits, '.', '_' and '-'";
            return Err(Error::new(ErrorKind::InvalidName, format!("invalid topic name; {rule}")));
        }
        let full = [&self.session.namespace, name].join("/");
        check_not_internal(&full).map(|()| full)
    }

    /// Returns the name by which the caller knows a topic; `None` if it cannot use the topic.
    pub(crate) fn short_name<'a>(&self, full: &'a str) -> Option<&'a str> {
        let name = full.strip_prefix(&*self.session.namespace)?.strip_prefix('/')?;
        (is_topic_name(name) && !weir_engine::names::is_internal(full)).then_some(name)
    }

    /// Returns the topics that the caller can use, with their short names, starting at `first`.
    pub(crate) fn topics<'a>(
        &'a self,
        cluster: &'a ClusterView<'_>,
        first: &str,
    ) -> impl Iterator<Item = (&'a str, &'a Topic)> {
        let prefix = format!("{}/", self.session.namespace);
        let all = cluster.topics(Bound::Included(format!("{prefix}{first}")));
        let own = all.take_while(move |topic| topic.name.starts_with(&prefix));
        let own = own.filter(|topic| !topic.is_internal());
        own.filter_map(|topic| Some((self.short_name(&topic.name)?, topic)))
    }

    /// Returns Kafka's id of a topic: 8 bytes of the hash of the cluster's id, then its own id.
    pub(crate) fn topic_uuid(&self, id: u64) -> Uuid {
        let prefix = self.id_prefix.get().copied().unwrap_or_else(|| {
            let cluster = self.broker.cluster_id();
            let hash = ring::digest::digest(&ring::digest::SHA256, cluster.as_bytes());
            let prefix = *hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
            if cluster.is_empty() { prefix } else { *self.id_prefix.get_or_init(|| prefix) }
        });
        Uuid((u128::from(u64::from_be_bytes(prefix)) << 64 | u128::from(id)).to_be_bytes())
    }

    /// Returns the full name and the id of a topic in the caller's namespace. That is not
    /// authorized, so the name must not be shown before a request of the facade has succeeded.
    pub(crate) fn topic_by_uuid(&self, uuid: Uuid) -> Option<(String, u64)> {
        let id = u128::from_be_bytes(uuid.0) as u64;
        let name = self.broker.topic_name(id).filter(|_| self.topic_uuid(id) == uuid)?;
        self.short_name(&name).is_some().then_some((name, id))
    }

    /// Returns the address of a broker at the caller's listener, if the broker has that listener.
    pub(crate) fn endpoint(&self, broker: BrokerId) -> Option<NodeEndpoint> {
        let (address, rack) = self.broker.address(broker, &self.session.origin.listener)?;
        let (host, port) = address.rsplit_once(':')?;
        Some(NodeEndpoint {
            node_id: node_id(broker.0)?,
            host: host.trim_matches(['[', ']']).into(),
            port: port.parse().ok()?,
            rack: (!rack.is_empty()).then(|| rack.into()),
        })
    }

    /// Takes the memory of a response, if the common pool or the caller's share has it now.
    fn try_charge(&self, spare: &Answers, bytes: usize) -> Option<Charge> {
        spare.try_take(bytes).map(Charge::Common).or_else(|| {
            let requests = &self.broker.budget().client_streams;
            requests.take_for(CallerKey::of(&self.session), bytes).ok().map(Charge::Own)
        })
    }

    /// Waits for the memory of outcomes, in the common pool or in the caller's share.
    pub(crate) async fn charge_outcomes(&self, bytes: usize) -> Charge {
        let budget = self.broker.budget();
        let spare = budget.outcomes(self.connection.clone()).spare();
        let own = || budget.client_streams.empty(Some(CallerKey::of(&self.session)));
        // the frame may hold two thirds of that pool, and the request must not wait for itself
        let own_bytes = bytes.min(budget.client_streams.limit() / 4);
        tokio::select! {
            biased;
            held = spare.take(bytes) => Charge::Common(held),
            reservation = async { own().grown_to(own_bytes).await } => Charge::Own(reservation),
        }
    }

    /// Replaces `held` by the memory of an answer that has grown to `bytes`. Returns false if
    /// there is not that much now.
    pub(crate) fn charge(&self, held: &mut Option<Charge>, bytes: usize) -> bool {
        if bytes <= UNCHARGED_BYTES_MAX {
            return true;
        }
        *held = None; // only a connection that holds nothing can have any size
        let spare = self.broker.budget().metadata(self.connection.clone()).spare();
        *held = self.try_charge(&spare, bytes);
        held.is_some()
    }

    /// Counts a refusal in `weir_rejected_total`.
    pub(crate) fn count_refusal(&self, reason: &str) {
        self.broker.metrics().rejected.with_label_values(&[reason]).inc();
    }
}
