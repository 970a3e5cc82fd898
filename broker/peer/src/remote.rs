//! Requests of the engine to other brokers, as calls to their peer ports.

use crate::dial::{self, Target};
use crate::formation::Formation;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use parking_lot::Mutex;
use prost::bytes::Bytes;
use std::collections::HashMap;
use std::sync::Arc;
use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_core::ids::{BrokerId, RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::Command;
use weir_core::machine::metadata::state::Broker;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::publish::forward::Limit;
use weir_engine::quota::Demand;
use weir_engine::runtime::driver::Applied;
use weir_engine::runtime::remote::{Forwarded, GroupPositions, Remote};
use weir_proto::v1;
use weir_proto::v1::peer_client::PeerClient;
use weir_records::Record;
use weir_rpc::status;

/// Limit of open connections to other brokers.
const CHANNELS_MAX: usize = 64;

/// Connections to other brokers.
pub struct RemoteBrokers {
    pub(crate) formation: Arc<Formation>,
    clients: Arc<Mutex<Clients>>,
}

/// Clients by the id and the address of their broker.
type Clients = HashMap<(u64, String), PeerClient<Channel>>;

impl RemoteBrokers {
    /// Creates the connections of the broker with this identity; each is opened on first use.
    /// When the certificates change, each is closed after its open calls.
    pub fn new(formation: Arc<Formation>) -> Self {
        let clients = Arc::<Mutex<Clients>>::default();
        let mut changes = formation.dialer.changes();
        let open = clients.clone();
        tokio::spawn(async move {
            while changes.changed().await.is_ok() {
                open.lock().clear();
            }
        });
        Self { formation, clients }
    }

    /// First message of a call to a peer.
    pub fn hello_to(&self, to: BrokerId) -> v1::PeerHello {
        let identity = self.formation.identity();
        v1::PeerHello {
            cluster_id: identity.cluster_id,
            broker_id: identity.broker_id,
            to_broker_id: to.0,
            ..Default::default()
        }
    }

    /// Returns a client of a broker's peer port.
    fn client(&self, broker: &Broker) -> Result<PeerClient<Channel>, Error> {
        let mut all = self.clients.lock();
        let Broker { id, name, .. } = broker;
        let peer_address = &self.formation.addresses.of(broker);
        let key = (*id, peer_address.clone());
        if let Some(client) = all.get(&key) {
            return Ok(client.clone());
        }
        if all.len() >= CHANNELS_MAX {
            all.clear(); // brokers come and go; connections in use are opened again
        }
        let target = Target::named(name, peer_address);
        let client = dial::connect_lazily(&self.formation.dialer, target).map_err(|error| {
            let text = format!("cannot reach the broker at {peer_address}: {error}");
            Error::new(ErrorKind::LeaderUnreachable, text)
        })?;
        Ok(all.entry(key).or_insert(client).clone())
    }
}

/// Error of a broker, or of the connection to it. A refusal with a reason that this version does
/// not know is final, unless its code says that a repetition can succeed.
fn refusal(status: &Status) -> Error {
    use Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable, Unknown};
    status::read(status).unwrap_or_else(|| {
        let kind = match status.code() {
            Aborted | Cancelled | DeadlineExceeded | ResourceExhausted | Unavailable | Unknown => {
                ErrorKind::LeaderUnreachable
            }
            Code::Internal if status.details().is_empty() => ErrorKind::LeaderUnreachable, // a reset
            _ => ErrorKind::Invalid,
        };
        Error::new(kind, status.message())
    })
}

/// Calls a method at a broker. The request is built with its hello and the fields given.
macro_rules! call {
    ($brokers:ident, $to:ident.$method:ident($request:ident { $($fields:tt)* })) => {{
        let client = $brokers.client($to);
        let hello = Some($brokers.hello_to(BrokerId($to.id)));
        let request = v1::$request { hello, $($fields)* };
        async move {
            let response = client?.$method(request).await;
            response.map(tonic::Response::into_inner).map_err(|status| refusal(&status))
        }
    }};
}

impl Remote for RemoteBrokers {
    fn forward(&self, leader: &Broker, batch: Forwarded) -> BoxFuture<'_, Result<u64, Error>> {
        let Forwarded { topic, partition, batch, limit } = batch;
        let carried = limit == Limit::Carried;
        let call = call!(self, leader.forward(ForwardRequest { topic, partition, batch, carried }));
        call.map_ok(|response| response.base_offset).boxed()
    }

    fn propose(
        &self,
        controller: &Broker,
        command: Command,
    ) -> BoxFuture<'_, Result<Applied, Error>> {
        let command = command.to_bytes();
        let call = call!(self, controller.propose(ProposeRequest { command }));
        call.map_ok(|v1::ProposeResponse { number, version }| Applied { number, version }).boxed()
    }

    fn pass_reply(
        &self,
        to: &Broker,
        address: String,
        reply: Record,
    ) -> BoxFuture<'_, Result<(), Error>> {
        let message = Some(reply.into());
        call!(self, to.pass_reply(PassReplyRequest { address, message })).map_ok(drop).boxed()
    }

    fn committed(&self, leader: &Broker) -> BoxFuture<'_, Result<Vec<(RaftGroupId, u64)>, Error>> {
        let group = |v1::CommittedGroup { group, index }| (RaftGroupId(group), index);
        let call = call!(self, leader.committed(CommittedRequest {}));
        call.map_ok(move |response| response.groups.into_iter().map(group).collect()).boxed()
    }

    fn transact(&self, leader: &Broker, errand: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        let call = call!(self, leader.transact(TransactRequest { errand }));
        call.map_ok(|response| response.answer).boxed()
    }

    fn survey(&self, broker: &Broker, question: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        let call = call!(self, broker.survey(SurveyRequest { question }));
        call.map_ok(|response| response.answer).boxed()
    }

    fn archive(&self, broker: &Broker, question: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        let call = call!(self, broker.archive(ArchiveRequest { question }));
        call.map_ok(|response| response.answer).boxed()
    }

    fn await_version(&self, at: &Broker, version: u64) -> BoxFuture<'_, Result<u64, Error>> {
        let call = call!(self, at.await_version(AwaitVersionRequest { version }));
        call.map_ok(|response| response.version).boxed()
    }

    fn report_demand(&self, to: &Broker, demands: &[Demand]) -> BoxFuture<'_, Result<(), Error>> {
        let demand = |&(quota, per_second): &Demand| v1::QuotaDemand { quota, per_second };
        let demands = demands.iter().map(demand).collect();
        call!(self, to.report_demand(ReportDemandRequest { demands })).map_ok(drop).boxed()
    }

    fn group_positions(
        &self,
        coordinator: &Broker,
        names: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<GroupPositions>, Error>> {
        let group = |v1::GroupPositions { name, members, offsets }| GroupPositions {
            name,
            members: members as usize,
            offsets: offsets.into_iter().map(|(id, offset)| (RaftGroupId(id), offset)).collect(),
        };
        let call = call!(self, coordinator.group_positions(GroupPositionsRequest { names }));
        call.map_ok(move |response| response.groups.into_iter().map(group).collect()).boxed()
    }

    fn positioned(
        &self,
        leader: &Broker,
        SubscriptionId(subscription): SubscriptionId,
    ) -> BoxFuture<'_, Result<Vec<RaftGroupId>, Error>> {
        let call = call!(self, leader.positioned(PositionedRequest { subscription }));
        call.map_ok(|response| response.groups.into_iter().map(RaftGroupId).collect()).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_whose_stream_is_reset_can_be_repeated() {
        let reset = Status::internal("h2 protocol error: error reading a body from connection");
        assert_eq!(refusal(&reset).kind, ErrorKind::LeaderUnreachable);
        let of_newer_broker = Status::with_details(Code::Internal, "failed", "reason".into());
        assert_eq!(refusal(&of_newer_broker).kind, ErrorKind::Invalid);
    }
}
