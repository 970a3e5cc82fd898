//! Routes for the gateway: the partitions of topics, and their leaders.

use super::broker::Broker;
use crate::error::Error;
use crate::publish::TopicRoute;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::effects::Refusal;
use weir_core::features::{LEVEL_SAFEGUARDS, LEVEL_SERVICES};
use weir_core::ids::{BrokerId, RaftGroupId, TopicId};
use weir_security::{Action, Resource, Session};

/// The way to a partition.
#[derive(Clone, Copy, Debug)]
pub struct PartitionRoute {
    /// Id of the topic.
    pub topic_id: u64,
    /// The leader and its term, if it is known.
    pub leader: Option<(BrokerId, u64)>,
}

impl Broker {
    /// Id of this broker.
    pub fn id(&self) -> BrokerId {
        self.engine.view.broker
    }

    /// Id of the cluster; empty until this broker has metadata.
    pub fn cluster_id(&self) -> String {
        self.engine.view.metadata.borrow().cluster_id.clone()
    }

    /// Returns the cluster's feature level once the metadata has caught up, or after `wait_max`.
    pub async fn feature_level_within(&self, wait_max: Duration) -> u32 {
        self.wait_for_metadata(Instant::now() + wait_max, || {
            self.engine.view.is_metadata_current()
        })
        .await;
        self.engine.view.metadata.borrow().feature_level().number()
    }

    /// Returns the full name of the topic with an id. It is not authorized.
    pub fn topic_name(&self, id: u64) -> Option<String> {
        Some(self.engine.view.metadata.borrow().topic(TopicId(id))?.name.clone())
    }

    /// Returns true if a topic has this id. It is not authorized.
    pub fn has_topic(&self, id: u64) -> bool {
        self.engine.view.metadata.borrow().topic(TopicId(id)).is_some()
    }

    /// Returns the address of a broker at one of its further listeners, and its rack. It is not
    /// authorized.
    pub fn address(&self, broker: BrokerId, listener: &str) -> Option<(String, String)> {
        let meta = self.engine.view.metadata.borrow();
        let broker = meta.broker(broker).filter(|at| self.engine.view.shows_addresses(at))?;
        Some((broker.listeners.get(listener)?.clone(), broker.rack.clone()))
    }

    /// Finds a topic on which the session may take an action.
    pub fn topic_route(
        &self,
        session: &Session,
        action: Action,
        topic: &str,
    ) -> Result<TopicRoute, Error> {
        self.engine.authorize_ahead(session, action, Resource::Topic(topic))?;

        let meta = self.engine.view.metadata.borrow();
        // A gateway's producer would repeat the leader's refusal until its deadline.
        if action == Action::Publish && meta.refuses_clients() {
            return Err(Refusal::Standby.into());
        }
        let route = meta.topics.get(topic).map(TopicRoute::of);
        drop(meta);

        route.ok_or_else(|| self.engine.unknown_topic(topic))
    }

    /// Returns the way to a partition that exists. It is not authorized, and must not be shown to
    /// a client.
    pub fn partition_route(&self, topic: &str, partition: u32) -> Option<PartitionRoute> {
        let meta = self.engine.view.metadata();
        let found = meta.topics.get(topic)?;
        let group = RaftGroupId(*found.groups.get(partition as usize)?);
        Some(PartitionRoute {
            topic_id: found.id,
            leader: self.engine.view.leader_with_epoch(group),
        })
    }

    /// Completes when any partition loses its leader after this call.
    pub fn any_leader_lost(&self) -> impl Future<Output = ()> + use<> {
        let mut losses = self.engine.view.leader_losses.subscribe();
        async move { drop(losses.changed().await) }
    }

    /// Returns the address of a partition's leader at the caller's listener, unless this broker
    /// leads it. The caller must be authorized for the topic.
    pub fn other_leader(&self, session: &Session, topic: &str, partition: u32) -> Option<String> {
        let (leader, _) =
            self.partition_route(topic, partition)?.leader.filter(|(id, _)| *id != self.id())?;
        let meta = self.engine.view.metadata();
        let leader = meta.broker(leader).filter(|at| self.engine.view.shows_addresses(at))?;
        Some(leader.address_of(&session.origin.listener).to_owned())
    }

    /// Chooses a partition for messages without a key: one that is led here, or else one that has
    /// a leader. The search begins at partition `first`, and wraps around.
    pub fn nearest_partition(&self, topic: &str, first: usize) -> u32 {
        let view = &self.engine.view;
        let meta = self.engine.view.metadata();
        let groups = meta.topics.get(topic).map_or(&[][..], |topic| &topic.groups);
        let partitions = || (0..groups.len()).map(|step| (first + step) % groups.len());
        let leader = |partition: &usize| view.leader(RaftGroupId(groups[*partition]));

        let here = partitions().find(|at| leader(at) == Some(view.broker));
        here.or_else(|| partitions().find(|at| leader(at).is_some())).unwrap_or(0) as u32
    }

    /// Returns true if a publish depends only on its principal: the principal's own grants allow
    /// it, so the audit log needs no address.
    pub fn publishes_by_grant(&self, session: &Session, topic: &str) -> bool {
        session.proof.is_none() && !self.engine.access.records_publish(&session.principal, topic)
    }

    /// Returns true if every leader accepts the publishes of several clients on one stream.
    pub fn has_shared_streams(&self) -> bool {
        self.engine.view.metadata.borrow().feature_level() >= LEVEL_SERVICES
    }

    /// Changes whenever the partitions that a session may consume can have changed.
    pub fn routes_version(&self) -> (u64, u64) {
        (self.engine.view.metadata.borrow().version, self.engine.access.generation())
    }

    /// Returns true if every leader knows [`CreditMode::Floating`](crate::model::CreditMode).
    pub fn has_floating_credit(&self) -> bool {
        self.engine.view.metadata.borrow().feature_level() >= LEVEL_SAFEGUARDS
    }
}
