//! Routes and assignments. They name leaders only to save a hop: every broker serves every queue.

use crate::call::MqCall;
use crate::refusal::{MqError, ok};
use crate::v2::{self, AddressScheme, Code, MessageType};
use std::net::IpAddr;
use std::ops::Bound;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::cluster::ClusterView;
use weir_engine::model::{RaftGroupId, Topic};
use weir_security::Action;

const MESSAGE_TYPES: [MessageType; 5] = [
    MessageType::Normal,
    MessageType::Fifo,
    MessageType::Delay,
    MessageType::Priority,
    MessageType::Transaction,
];

fn endpoints(address: &str) -> Option<v2::Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_matches(['[', ']']).to_owned();
    let scheme = match host.parse() {
        Ok(IpAddr::V4(_)) => AddressScheme::IPv4,
        Ok(IpAddr::V6(_)) => AddressScheme::IPv6,
        Err(_) => AddressScheme::DomainName,
    };
    let addresses = vec![v2::Address { host, port: port.parse().ok()? }];
    Some(v2::Endpoints { scheme: scheme.into(), addresses })
}

fn is_loopback(endpoints: &v2::Endpoints) -> bool {
    let [v2::Address { host, .. }] = &endpoints.addresses[..] else { return false };
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Returns where a client reaches a broker. A client that has `called` a loopback address of a
/// remote cluster uses a port-forward, and reaches no other address.
fn reachable(advertised: &str, called: &Option<v2::Endpoints>) -> Option<v2::Endpoints> {
    let advertised = endpoints(advertised)?;
    let tunnel = called.as_ref().filter(|called| is_loopback(called) && !is_loopback(&advertised));
    Some(tunnel.cloned().unwrap_or(advertised))
}

impl MqCall {
    /// Finds a topic. One that the caller may not see is reported as missing.
    pub(crate) fn find_topic(&self, view: &ClusterView<'_>, name: &str) -> Result<Topic, MqError> {
        // The view also has the topics that the caller sees only through a subscription.
        let found = view.topics(Bound::Included(name.to_owned())).next().filter(|t| t.name == name);
        let or_reason = || self.broker().visible_topic(&self.session, Action::Describe, name);
        found.cloned().map_or_else(or_reason, Ok).map_err(|error| match error.kind {
            ErrorKind::NotFound => MqError { code: Code::TopicNotFound, error },
            _ => error.into(),
        })
    }

    fn queues(&self, request: v2::QueryRouteRequest) -> Result<Vec<v2::MessageQueue>, MqError> {
        let view = self.broker().cluster(&self.session)?;
        let topic = self.find_topic(&view, &self.topic(&request.topic)?)?;
        let queue = |(id, group): (i32, &u64)| {
            let leader = view.leader(RaftGroupId(*group)).unwrap_or(view.this_broker());
            let broker = view.brokers().find(|at| at.id == leader.0 && view.shows_addresses(at))?;
            let address = broker.address_of(&self.session.origin.listener);
            let endpoints = Some(reachable(address, &request.endpoints)?);
            Some(v2::MessageQueue {
                topic: request.topic.clone(),
                id,
                permission: v2::Permission::ReadWrite.into(),
                broker: Some(v2::Broker { name: broker.name.clone(), endpoints }),
                accept_message_types: MESSAGE_TYPES.map(i32::from).into(),
            })
        };
        let queues: Option<_> = (0..).zip(&topic.groups).map(queue).collect();
        let text = "the address of a leader is not known yet; retry";
        queues.ok_or_else(|| Error::new(ErrorKind::NotReady, text).into())
    }

    pub(crate) async fn route(
        &self,
        request: v2::QueryRouteRequest,
    ) -> Result<v2::QueryRouteResponse, MqError> {
        self.admit().await?;
        Ok(v2::QueryRouteResponse { status: ok(), message_queues: self.queues(request)? })
    }

    /// Assigns one queue, through which the consumer receives from all partitions.
    pub(crate) async fn assignment(
        &self,
        v2::QueryAssignmentRequest { topic, group, endpoints }: v2::QueryAssignmentRequest,
    ) -> Result<v2::QueryAssignmentResponse, MqError> {
        self.admit().await?;
        self.group(&group, &topic)?;
        let queues = self.queues(v2::QueryRouteRequest { topic, endpoints })?;
        let chosen = self.client().id as usize % queues.len().max(1);
        let assignments = vec![v2::Assignment { message_queue: queues.into_iter().nth(chosen) }];
        Ok(v2::QueryAssignmentResponse { status: ok(), assignments })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_behind_a_port_forward_keeps_its_address() {
        for (advertised, called, expected) in [
            ("weir-0.weir:7420", "localhost:9", "localhost:9"),
            ("weir-0.weir:7420", "[::1]:9", "[::1]:9"),
            ("weir-0.weir:7420", "weir:7420", "weir-0.weir:7420"),
            ("127.0.0.1:7421", "localhost:7420", "127.0.0.1:7421"),
        ] {
            let found = reachable(advertised, &endpoints(called));
            assert_eq!(found.unwrap(), endpoints(expected).unwrap());
        }
    }
}
