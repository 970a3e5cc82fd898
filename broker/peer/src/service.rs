//! Calls between brokers. Before a call changes anything, its sender is verified: it must name this
//! cluster, itself as a member, and this broker. With TLS, its certificate must have the name of
//! that member.

use crate::dial::{self, Target};
use crate::doubles::Doubles;
use crate::formation::Formation;
use crate::introductions::{Introductions, members};
use crate::peers::Arrivals;
use crate::remote::RemoteBrokers;
use prost::Message as _;
use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use weir_core::ids::{BrokerId, SubscriptionId};
use weir_core::machine::metadata::command::{Command, CommandKind};
use weir_core::machine::metadata::state::{Broker, Phase};
use weir_core::node::Node;
use weir_core::node::outgrown::{has_removed, is_outgrown_by};
use weir_core::recovery::data_loss::History;
use weir_engine::Engine;
use weir_engine::Inboxes;
use weir_engine::auth::audit::{Event, Kind, Outcome};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{Budget, Connection};
use weir_engine::metrics::Metrics;
use weir_engine::publish::forward::{self, Limit};
use weir_engine::runtime::driver::Applied;
use weir_engine::subscribe::filter::Filters;
use weir_proto::v1;
use weir_proto::v1::peer_server::{Peer, PeerServer};
use weir_rpc::api::RpcResult;
use weir_rpc::call_layer::CallLayer;
use weir_rpc::declare;
use weir_rpc::status::{self, OrStatus as _};
use weir_security::{Channel, Origin, Session};

/// Longest stored reason why a broker starts with an empty disk, in characters.
const REASON_CHARS_MAX: usize = 500;

/// A running broker, as its peers use it.
#[derive(Clone)]
pub struct PeerContext {
    /// The broker.
    pub engine: Engine,
    /// Filters of subscriptions.
    pub filters: Filters,
    /// Confirmed brokers that the metadata does not name yet.
    pub introductions: Arc<Introductions>,
    /// What has arrived on the streams of other brokers.
    pub arrivals: Arc<Arrivals>,
    /// Which of these streams are alive.
    pub doubles: Arc<Doubles>,
    /// Connections to other brokers.
    pub remote: Arc<RemoteBrokers>,
    /// Inboxes of requesters.
    pub inboxes: Arc<Inboxes>,
    /// Transactions, whose requests other brokers pass on.
    pub transactions: weir_engine::transactions::Transactions,
    /// Counts of queues, and connections.
    pub survey: weir_engine::survey::Survey,
    /// Called with a member that has joined after this volume was copied, if nobody else is known.
    pub on_outgrown: Arc<dyn Fn(BrokerId) + Send + Sync>,
}

impl Deref for PeerContext {
    type Target = Engine;

    fn deref(&self) -> &Engine {
        &self.engine
    }
}

/// Serves peers, also before this broker has an identity.
#[derive(Clone)]
pub struct PeerService {
    /// Identity of this broker.
    pub formation: Arc<Formation>,
    /// Set once the core is running.
    pub context: Arc<OnceLock<PeerContext>>,
}

impl PeerService {
    /// Returns the routes of its calls.
    pub fn routes(&self, metrics: &Arc<Metrics>, budget: &Budget) -> Routes {
        let service = PeerServer::new(self.clone())
            .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX)
            .max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
        Routes::new(CallLayer::new(service, metrics, &budget.peer_requests()))
    }

    fn running(&self) -> Result<&PeerContext, Error> {
        let starting = || Error::new(ErrorKind::Starting, "the broker is starting");
        self.context.get().ok_or_else(starting)
    }

    /// Returns the sender of a hello that names this cluster and this broker.
    fn named(&self, hello: Option<v1::PeerHello>) -> Result<BrokerId, Error> {
        let hello = hello.ok_or_else(|| {
            Error::new(ErrorKind::InvalidHello, "the call must begin with a hello")
        })?;
        let identity = self.formation.identity();
        if hello.cluster_id != identity.cluster_id
            || hello.broker_id == identity.broker_id
            || hello.broker_id == 0
        {
            let text = format!(
                "broker {} of cluster '{}' is not a peer of this broker",
                hello.broker_id, hello.cluster_id
            );
            return Err(Error::new(ErrorKind::NotAPeer, text));
        }
        if !hello.history.is_empty() && self.history().contradicts(&hello.history) {
            let text = format!("broker {} has accepted another loss of data", hello.broker_id);
            return Err(Error::new(ErrorKind::NotAPeer, text));
        }
        if hello.to_broker_id != identity.broker_id && self.is_fenced(&hello) {
            let text = format!("broker {} is not a member of the cluster", hello.broker_id);
            return Err(Error::new(ErrorKind::Removed, text));
        }
        if hello.to_broker_id != identity.broker_id {
            // otherwise a broker on an empty disk could answer and vote as the one that it replaced
            let text = format!("this is broker {}, not {}", identity.broker_id, hello.to_broker_id);
            return Err(Error::new(ErrorKind::OtherBroker, text));
        }
        Ok(BrokerId(hello.broker_id))
    }

    fn history(&self) -> History {
        self.context.get().map(|context| History::of(&context.view.metadata())).unwrap_or_default()
    }

    /// Returns true for a caller from before an accepted loss of data that is no member any more.
    /// It may form a majority with others of its kind, so it is told even if it calls a predecessor
    /// of this broker.
    fn is_fenced(&self, hello: &v1::PeerHello) -> bool {
        let Some(context) = self.context.get() else { return false };
        let meta = context.view.metadata();
        let newest_id = hello.broker_id.max(hello.to_broker_id);
        meta.losses.last().is_some_and(|loss| newest_id <= loss.last_id)
            && meta.broker(BrokerId(hello.broker_id)).is_none()
    }

    /// Returns the name of the member that forwards a client's call on a connection. Fails with
    /// `NotAPeer` for an impostor, and with `NotReady` while the two disagree about the members.
    pub fn forwarder(&self, on: &Arc<Origin>, hello: v1::PeerHello) -> Result<Arc<str>, Error> {
        let outdated = || Error::new(ErrorKind::NotReady, "the brokers have changed; retry");
        let context = self.running()?;
        let from = self.named(Some(hello)).map_err(|error| {
            if error.kind == ErrorKind::OtherBroker { outdated() } else { error }
        })?;
        let meta = context.view.metadata();
        let member = meta.broker(from).filter(|b| b.phase() != Phase::Lost).ok_or_else(outdated)?;
        Caller(on.clone()).check_name(&context.metrics, &member.name)?;
        Ok(member.name.as_str().into())
    }

    /// Returns the running broker and the sender of a call, if that is a member.
    async fn called_by(
        &self,
        caller: &Caller,
        hello: Option<v1::PeerHello>,
    ) -> Result<(&PeerContext, BrokerId), Status> {
        let context = self.running().or_status()?;
        let from = self.named(hello).or_status()?;
        check_member(context, caller, from).await.or_status()?;
        Ok((context, from))
    }
}

/// The connection of a call.
pub(crate) struct Caller(Arc<Origin>);

impl Caller {
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let connection = request.extensions().get::<Arc<Connection>>();
        let unknown = || Error::new(ErrorKind::NotAPeer, "the call has no connection");
        connection.map(|connection| Self(connection.origin.clone())).ok_or_else(unknown).or_status()
    }

    fn has_certificate(&self) -> bool {
        matches!(&self.0.channel, Channel::Internal(Some(of)) if of.name.starts_with("broker:"))
    }

    /// Refuses a caller whose certificate is not that of the broker `name`. The port decides
    /// whether callers need a certificate.
    pub(crate) fn check_name(&self, metrics: &Metrics, name: &str) -> Result<(), Error> {
        let Channel::Internal(Some(principal)) = &self.0.channel else { return Ok(()) };
        if principal.name.strip_prefix("broker:") == Some(name) {
            return Ok(());
        }
        let reason = format!("{principal} cannot act as broker {name}");
        let error = Error::new(ErrorKind::NotAPeer, reason.clone());
        let event = Event::new(Kind::Peer, Outcome::Deny).at(&self.0);
        metrics.audit.record(Event { principal: principal.to_string(), reason, ..event });
        Err(error)
    }
}

/// Refuses a sender that is not, or no longer, a member of the cluster.
async fn check_member(context: &PeerContext, caller: &Caller, from: BrokerId) -> Result<(), Error> {
    let meta = context.view.metadata();
    let refused = match meta.broker(from) {
        Some(broker) => {
            caller.check_name(&context.metrics, &broker.name)?;
            (broker.phase() == Phase::Lost).then_some(ErrorKind::Removed)
        }
        // a broker without metadata must accept its leader
        None if meta.brokers.is_empty() => None,
        None if has_removed(&meta, context.view.broker, from) => Some(ErrorKind::Removed),
        None => {
            let is_confirmed = context.introductions.confirm_with_members(from, &meta).await;
            // Without such a proof, whoever reaches the port could stop a single broker.
            let is_proven = is_confirmed || caller.has_certificate();
            let may_be_outgrown = is_outgrown_by(&meta, context.view.broker, from);
            if may_be_outgrown && is_proven && is_core_outgrown_by(context, from).await {
                (context.on_outgrown)(from);
            }
            (!is_confirmed).then_some(ErrorKind::NotAMember)
        }
    };
    let Some(kind) = refused else { return Ok(()) };
    Err(Error::new(kind, format!("broker {from} is not a member of the cluster")))
}

/// Refuses a second process with the id of a member.
async fn check_single(context: &PeerContext, from: BrokerId, address: &str) -> Result<(), Error> {
    let Some(member) = context.view.metadata().broker(from).cloned() else { return Ok(()) };
    if !context.doubles.is_double(&member, address).await {
        return Ok(());
    }

    let Broker { name, peer_address, .. } = member;
    let text =
        format!("{name} runs at {peer_address}, so the data at {address} is a copy of its volume");
    Err(Error::new(ErrorKind::NotAPeer, text))
}

/// The view, or the metadata just after a start, may lack a broker that has joined.
async fn is_core_outgrown_by(context: &PeerContext, caller: BrokerId) -> bool {
    let check = move |node: &Node| {
        node.has_current_metadata() && is_outgrown_by(node.metadata(), node.broker(), caller)
    };
    context.driver.inspect(check).await.unwrap_or(false)
}

/// Passes the messages of a peer to the core until the stream ends or the peer is removed. Returns
/// true if the stream continues on another connection.
async fn receive_frames(
    context: &PeerContext,
    caller: &Caller,
    from: BrokerId,
    first: &v1::PeerFrame,
    frames: &mut Streaming<v1::PeerFrame>,
) -> Result<bool, Status> {
    let mut incarnation = first.hello.as_ref().map_or(0, |hello| hello.incarnation);
    let received = context.doubles.counter(from, &first.peer_address);
    while let Some(mut frame) = frames.message().await? {
        received.fetch_add(1, Ordering::Relaxed);
        if frame.hello.is_some() {
            let again = Error::new(
                ErrorKind::InvalidHello,
                "only the first frame of a stream may contain a hello",
            );
            return Err(status::of(again));
        }
        if frame.continued {
            return Ok(true);
        }
        check_member(context, caller, from).await.or_status()?;

        frame.incarnation = frame.incarnation.max(std::mem::take(&mut incarnation));
        let deliver = |messages| context.driver.receive(from, messages);
        context.arrivals.receive(from, first.process, frame, deliver);
    }
    Ok(false)
}

/// Returns the broker to which a request to join must be passed; `None` if it is this one, `here`.
/// A request is passed on only once: while the leader changes, two brokers may name each other.
fn next_for_join(
    controller: Option<BrokerId>,
    here: BrokerId,
    is_passed_on: bool,
) -> Result<Option<BrokerId>, Error> {
    match controller {
        Some(controller) if controller == here => Ok(None),
        Some(controller) if !is_passed_on => Ok(Some(controller)),
        _ => Err(no_controller("the metadata group has no leader; retry")),
    }
}

fn no_controller(why: impl ToString) -> Error {
    Error::new(ErrorKind::NoController, why.to_string())
}

/// Verifies a request to join: the broker at the given address must answer with the given name, and
/// must not belong to a cluster.
async fn check_joiner(own: &Formation, request: &v1::JoinRequest) -> Result<(), Error> {
    let joiner = Target::named(&request.name, &request.peer_address);
    let hello = dial::hello(&own.dialer, joiner, &own.me.name, &request.cluster_id).await;
    if hello.is_ok_and(|hello| hello.name == request.name && !hello.active) {
        return Ok(());
    }
    let text = format!(
        "no broker with the name '{}' is waiting to join at {}",
        request.name, request.peer_address
    );
    Err(Error::new(ErrorKind::NotAPeer, text))
}

#[weir_rpc::async_service]
impl Peer for PeerService {
    async fn hello(&self, request: Request<v1::HelloRequest>) -> RpcResult<v1::HelloResponse> {
        let identity = self.formation.identity();
        let caller_is_replaceable = match self.context.get() {
            Some(context) => {
                let name = request.into_inner().name;
                context.driver.inspect(move |n| n.can_replace(&name)).await.unwrap_or(false)
            }
            None => false,
        };
        Ok(Response::new(v1::HelloResponse {
            name: self.formation.me.name.clone(),
            cluster_id: identity.cluster_id,
            broker_id: identity.broker_id,
            active: identity.active,
            caller_is_replaceable,
            version: self.formation.me.version.clone(),
            feature_level_max: self.formation.me.supported_level().number(),
            members: self.context.get().map(|c| members(&c.view.metadata())).unwrap_or_default(),
            history: self.history().0,
        }))
    }

    async fn prepare(&self, request: Request<v1::FormRequest>) -> RpcResult<v1::FormResponse> {
        let request = request.into_inner();
        self.formation.prepare(&request.cluster_id, request.state).or_status()?;
        Ok(Response::new(v1::FormResponse {}))
    }

    async fn activate(&self, request: Request<v1::FormRequest>) -> RpcResult<v1::FormResponse> {
        self.formation.activate(&request.into_inner().cluster_id).or_status()?;
        Ok(Response::new(v1::FormResponse {}))
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> RpcResult<v1::JoinResponse> {
        let context = self.running().or_status()?;
        let caller = Caller::of(&request)?;
        let mut request = request.into_inner();
        let is_passed_on = request.passed_on.is_some();
        if is_passed_on {
            self.called_by(&caller, request.passed_on.take()).await?;
        } else {
            caller.check_name(&context.metrics, &request.name).or_status()?;
        }
        let cluster_id = self.formation.identity().cluster_id;
        if request.cluster_id != cluster_id {
            let text = format!("this broker does not belong to cluster '{}'", request.cluster_id);
            return Err(status::of(Error::new(ErrorKind::NotAPeer, text)));
        }
        request.rack = declare::rack(request.rack).or_status()?;
        let next = next_for_join(context.view.controller(), context.view.broker, is_passed_on);
        let meta = context.view.metadata();
        if let Some(controller) = next.or_status()? {
            let member = meta
                .broker(controller)
                .ok_or_else(|| no_controller("the metadata group has no leader; retry"))
                .or_status()?;
            let address = self.formation.addresses.of(member);
            let target = Target::named(&member.name, &address);
            let peer = dial::connect(&self.formation.dialer, target).await;
            let mut peer = peer.map_err(no_controller).or_status()?;
            request.passed_on = Some(context.remote.hello_to(controller));
            return peer.join(request).await;
        }
        check_joiner(&self.formation, &request).await.or_status()?;
        let name = request.name.clone();
        let checked =
            context.driver.inspect(move |node| node.check_join(&name)).await.or_status()?;
        checked.map_err(|why| Error::new(ErrorKind::NameInUse, why.to_string())).or_status()?;

        let broker = Broker {
            name: request.name,
            client_address: request.client_address,
            peer_address: request.peer_address,
            admin_address: request.admin_address,
            rack: request.rack,
            rebuilt_because: request.rebuilt_because.chars().take(REASON_CHARS_MAX).collect(),
            version: request.version,
            feature_level_max: request.feature_level_max,
            ..Default::default()
        };
        let joined =
            context.driver.propose(CommandKind::Register(broker).into()).await.or_status()?;
        Ok(Response::new(v1::JoinResponse {
            cluster_id: meta.cluster_id.clone(),
            broker_id: joined.number,
        }))
    }

    async fn propose(
        &self,
        request: Request<v1::ProposeRequest>,
    ) -> RpcResult<v1::ProposeResponse> {
        let caller = Caller::of(&request)?;
        let v1::ProposeRequest { command, hello } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let command = Command::decode(command)
            .map_err(|e| Error::new(ErrorKind::InvalidCommand, e.to_string()))
            .or_status()?;
        declare::check_forwarded(&command, &context.filters).await.or_status()?;
        let Applied { number, version } = context.driver.propose(command).await.or_status()?;
        Ok(Response::new(v1::ProposeResponse { number, version }))
    }

    async fn exchange(
        &self,
        request: Request<Streaming<v1::PeerFrame>>,
    ) -> RpcResult<v1::PeerDone> {
        let context = self.running().or_status()?.clone();
        let caller = Caller::of(&request)?;
        let mut frames = request.into_inner();
        let first = frames.message().await?.unwrap_or_default();
        let from = self.named(first.hello.clone()).or_status()?;
        // the end of an impostor's stream must not cause elections
        check_member(&context, &caller, from).await.or_status()?;
        check_single(&context, from, &first.peer_address).await.or_status()?;
        self.formation.addresses.announce(from, &first.peer_address, &context.view.metadata());
        let received = receive_frames(&context, &caller, from, &first, &mut frames).await;
        if !matches!(received, Ok(true)) {
            // after each stream, because a late frame of another one cancels the elections
            context.driver.lost_contact(from);
        }
        received?;
        Ok(Response::new(v1::PeerDone {}))
    }

    async fn forward(
        &self,
        request: Request<v1::ForwardRequest>,
    ) -> RpcResult<v1::ForwardResponse> {
        let caller = Caller::of(&request)?;
        let v1::ForwardRequest { hello, topic, partition, batch, carried } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let _budget = context.budget.forwarded.take(batch.len()).await;
        let limit = if carried { Limit::Carried } else { Limit::Topic };
        let base_offset =
            forward::append(context, &topic, partition, batch, limit).await.or_status()?;
        Ok(Response::new(v1::ForwardResponse { base_offset }))
    }

    async fn transact(
        &self,
        request: Request<v1::TransactRequest>,
    ) -> RpcResult<v1::TransactResponse> {
        let caller = Caller::of(&request)?;
        let v1::TransactRequest { hello, errand } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let answer = context.transactions.serve_peer(errand).await.or_status()?;
        Ok(Response::new(v1::TransactResponse { answer }))
    }

    async fn survey(&self, request: Request<v1::SurveyRequest>) -> RpcResult<v1::SurveyResponse> {
        let caller = Caller::of(&request)?;
        let v1::SurveyRequest { hello, question } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let answer = context.survey.serve_peer(question).await.or_status()?;
        Ok(Response::new(v1::SurveyResponse { answer }))
    }

    async fn archive(
        &self,
        request: Request<v1::ArchiveRequest>,
    ) -> RpcResult<v1::ArchiveResponse> {
        let caller = Caller::of(&request)?;
        let v1::ArchiveRequest { hello, question } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let answer = context.archive.serve_peer(question).await.or_status()?;
        Ok(Response::new(v1::ArchiveResponse { answer }))
    }

    async fn pass_reply(
        &self,
        request: Request<v1::PassReplyRequest>,
    ) -> RpcResult<v1::ReplyResponse> {
        let caller = Caller::of(&request)?;
        let v1::PassReplyRequest { hello, address, message } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let missing = || Error::new(ErrorKind::Empty, "the message is missing");
        let reply = message.ok_or_else(missing).or_status()?.into();
        context.inboxes.take_reply(&Session::broker(), &address, reply).or_status()?;
        Ok(Response::new(v1::ReplyResponse {}))
    }

    async fn committed(
        &self,
        request: Request<v1::CommittedRequest>,
    ) -> RpcResult<v1::CommittedResponse> {
        let caller = Caller::of(&request)?;
        let hello = request.into_inner().hello;
        let (context, from) = self.called_by(&caller, hello).await?;
        let committed =
            context.driver.collect(move |node| node.committed_for(from)).await.or_status()?;
        let groups = committed
            .into_iter()
            .map(|(group, index)| v1::CommittedGroup { group: group.0, index })
            .collect();
        Ok(Response::new(v1::CommittedResponse { groups }))
    }

    async fn await_version(
        &self,
        request: Request<v1::AwaitVersionRequest>,
    ) -> RpcResult<v1::AwaitVersionResponse> {
        let caller = Caller::of(&request)?;
        let v1::AwaitVersionRequest { hello, version } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let version = context.engine.version_for_peer(version).await.or_status()?;
        Ok(Response::new(v1::AwaitVersionResponse { version }))
    }

    async fn report_demand(
        &self,
        request: Request<v1::ReportDemandRequest>,
    ) -> RpcResult<v1::ReportDemandResponse> {
        let caller = Caller::of(&request)?;
        let v1::ReportDemandRequest { hello, demands } = request.into_inner();
        let (context, from) = self.called_by(&caller, hello).await?;
        let demands: Vec<_> = demands.iter().map(|d| (d.quota, d.per_second)).collect();
        context.quotas.receive(from, &demands);
        Ok(Response::new(v1::ReportDemandResponse {}))
    }

    async fn positioned(
        &self,
        request: Request<v1::PositionedRequest>,
    ) -> RpcResult<v1::PositionedResponse> {
        let caller = Caller::of(&request)?;
        let v1::PositionedRequest { hello, subscription } = request.into_inner();
        let (context, _) = self.called_by(&caller, hello).await?;
        let groups = context.positioned_here(SubscriptionId(subscription)).await.or_status()?;
        let groups = groups.into_iter().map(|group| group.0).collect();
        Ok(Response::new(v1::PositionedResponse { groups }))
    }

    async fn group_positions(
        &self,
        request: Request<v1::GroupPositionsRequest>,
    ) -> RpcResult<v1::GroupPositionsResponse> {
        let caller = Caller::of(&request)?;
        let v1::GroupPositionsRequest { hello, names } = request.into_inner();
        let (context, leader) = self.called_by(&caller, hello).await?;
        let groups = context.engine.group_positions(names, leader).await.or_status()?;
        let groups = groups.into_iter().map(|group| v1::GroupPositions {
            name: group.name,
            members: group.members as u32,
            offsets: group.offsets.into_iter().map(|(id, offset)| (id.0, offset)).collect(),
        });
        Ok(Response::new(v1::GroupPositionsResponse { groups: groups.collect() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_to_join_is_passed_on_once() {
        let (here, other) = (BrokerId(1), BrokerId(2));
        let next = |controller, is_passed_on| {
            next_for_join(controller, here, is_passed_on).map_err(|error| error.kind)
        };
        for is_passed_on in [false, true] {
            assert_eq!(next(Some(here), is_passed_on), Ok(None));
            assert_eq!(next(None, is_passed_on), Err(ErrorKind::NoController));
        }
        assert_eq!(next(Some(other), false), Ok(Some(other)));
        assert_eq!(next(Some(other), true), Err(ErrorKind::NoController));
    }
}
