//! The cluster as a session may see it: metadata, leaders, status and metrics.

use super::broker::Broker;
use crate::auth::access::{Needs, Visible};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::metrics::status::{Backlog, FilterStatus, PartitionStatus};
use crate::model::{
    self, Assignment, BrokerId, CursorStatus, GroupStatus, RaftGroupId, Subscription, Topic,
};
use crate::runtime::archive::ArchiveStatus;
use crate::runtime::view::Stray;
use crate::subscribe::filter::Filters;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Unbounded};
use std::sync::Arc;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::outages::Outage;
use weir_security::{Action, Origin, Resource, Session};

/// Time after which a broker that has sent nothing counts as stopped, in ms.
const SILENCE_MS: u64 = 2_000;

/// One version of the metadata, with the current leaders. It leaves out the topics and
/// subscriptions that the session may not describe.
pub struct ClusterView<'a> {
    engine: &'a Engine,
    filters: &'a Filters,
    session: &'a Session,
    meta: Arc<Metadata>,
    /// `None` if the session sees everything
    visible: Option<Visible>,
    is_hidden: bool,
}

impl Broker {
    /// Returns the cluster as this broker knows it now.
    pub fn cluster<'a>(&'a self, session: &'a Session) -> Result<ClusterView<'a>, Error> {
        let is_hidden = self.engine.access.lacks_grants(session)?;
        let access = &self.engine.access;
        let meta = self.engine.view.metadata();
        let visible = (!access.shows(session, Action::Administer, Resource::Cluster)).then(|| {
            let may_read = |of: &Subscription, topic: &Topic| access.may_read(&meta, of, topic);
            Visible::new(&meta, access.in_force().authorizer.scopes(&session.principal), may_read)
        });
        let filters = &self.subscriptions.filters;
        Ok(ClusterView { engine: &self.engine, filters, session, meta, visible, is_hidden })
    }

    /// Makes an error that names a leader name its address at the caller's listener.
    pub fn redirect(&self, caller: &Origin, error: Error) -> Error {
        let meta = self.engine.view.metadata();
        // the newest, since a rebuilt broker has the address of its predecessor
        match meta.brokers.values().rfind(|b| Some(&b.client_address) == error.leader.as_ref()) {
            Some(leader) => Error::not_leader(Some(leader.address_of(&caller.listener).to_owned())),
            None => error,
        }
    }

    /// Returns all metrics in Prometheus' text format. They name topics and subscriptions.
    pub async fn render_metrics(&self, session: &Session) -> Result<String, Error> {
        self.engine.authorize(session, Action::Read, Resource::Metrics)?;
        let status = self.engine.measure().await;
        let archive = self.engine.own_archive_status();
        let Engine { metrics, view, .. } = self.engine.clone();
        // with thousands of topics, it would keep a worker from its connections for too long
        let turn = metrics.rendering.clone().lock_owned().await;
        let render = move || {
            let _turn = turn;
            if let Some(archive) = &archive {
                metrics.archive.set_ages(archive, view.stamp_ms(), view.now().mono_ms);
            }
            metrics.render(&status, view.now().mono_ms, &|| view.metadata())
        };
        crate::runtime::blocking::run_blocking(render).await.map_err(|_| Error::stopping())
    }
}

impl ClusterView<'_> {
    /// Id of the cluster.
    pub fn id(&self) -> &str {
        &self.meta.cluster_id
    }

    /// Version of the metadata.
    pub fn version(&self) -> u64 {
        self.meta.version
    }

    /// Feature level of the cluster.
    pub fn feature_level(&self) -> u32 {
        self.meta.feature_level().number()
    }

    /// Id of the broker that answers.
    pub fn this_broker(&self) -> BrokerId {
        self.engine.view.broker
    }

    /// Returns true if the session has no grant at all. It must learn nothing about the brokers.
    pub fn is_hidden(&self) -> bool {
        self.is_hidden
    }

    /// All brokers, by id; none if the cluster [is hidden](Self::is_hidden).
    pub fn brokers(&self) -> impl Iterator<Item = &model::Broker> {
        self.meta.brokers.values().filter(|_| !self.is_hidden)
    }

    /// See [`BrokerView::shows_addresses`](crate::runtime::view::BrokerView::shows_addresses).
    pub fn shows_addresses(&self, member: &model::Broker) -> bool {
        self.engine.view.shows_addresses(member)
    }

    /// The brokers with which this one has contact, and itself. Without a leader of the metadata,
    /// this broker may be the one that is cut off, and so it returns all [brokers](Self::brokers).
    pub async fn running_brokers(&self) -> Vec<BrokerId> {
        let all: Vec<_> = self.brokers().map(|broker| BrokerId(broker.id)).collect();
        if all.len() <= 1 || self.engine.view.controller().is_none() {
            return all;
        }
        let asked = all.clone();
        let running = self.engine.driver.inspect(move |node| {
            let runs = |id: &BrokerId| *id == node.broker() || !node.is_silent(*id, SILENCE_MS);
            asked.into_iter().filter(runs).collect()
        });
        running.await.unwrap_or(all)
    }

    /// Brokers whose volumes are known to be rolled back.
    pub fn rolled_back(&self) -> BTreeSet<BrokerId> {
        self.engine.view.rolled_back()
    }

    /// Running brokers whose disks are too full for batches.
    pub fn full_brokers(&self) -> Vec<BrokerId> {
        self.engine.view.outages().brokers_with(Outage::DiskFull).collect()
    }

    /// Running brokers whose stores are damaged.
    pub fn damaged_brokers(&self) -> Vec<BrokerId> {
        self.engine.view.outages().brokers_with(Outage::StoreDamaged).collect()
    }

    /// Leader of a Raft group, if it is known.
    pub fn leader(&self, group: RaftGroupId) -> Option<BrokerId> {
        self.engine.view.leader(group)
    }

    /// Leader of a Raft group and its epoch (the Raft term), from one read.
    pub fn leader_with_epoch(&self, group: RaftGroupId) -> Option<(BrokerId, u64)> {
        self.engine.view.leader_with_epoch(group)
    }

    /// Replicas of a Raft group.
    pub fn assignment(&self, group: RaftGroupId) -> Option<&Assignment> {
        self.meta.assignment(group)
    }

    /// The topic with a full name.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        let is_visible = self.visible.as_ref().is_none_or(|visible| visible.topics.contains(name));
        self.meta.topics.get(name).filter(|_| is_visible)
    }

    /// Returns true if brokers keep the topic or the subscription with a full name for themselves.
    pub fn is_internal(&self, name: &str) -> bool {
        self.meta.is_internal(name)
    }

    /// Topics by full name, starting at `from`.
    pub fn topics(&self, from: Bound<String>) -> impl Iterator<Item = &Topic> {
        let topics = &self.meta.topics;
        let range = (from, Unbounded);
        let all = self.visible.is_none().then(|| topics.range(range.clone()).map(|(_, t)| t));
        let names = self.visible.as_ref().map(|visible| visible.topics.range(range));
        all.into_iter().flatten().chain(names.into_iter().flatten().filter_map(|n| topics.get(n)))
    }

    /// Subscriptions by full name, starting at `from`.
    pub fn subscriptions(&self, from: Bound<String>) -> impl Iterator<Item = &Subscription> {
        let stored = &self.meta.subscriptions;
        let range = (from, Unbounded);
        let all = self.visible.is_none().then(|| stored.range(range.clone()).map(|(_, s)| s));
        let names = self.visible.as_ref().map(|visible| visible.subscriptions.range(range));
        all.into_iter().flatten().chain(names.into_iter().flatten().filter_map(|n| stored.get(n)))
    }

    /// Topics that a subscription selects and may read.
    pub fn topics_of<'a>(&'a self, of: &'a Subscription) -> impl Iterator<Item = &'a Topic> {
        self.meta
            .topics_of(&of.spec)
            .filter(move |topic| self.engine.access.may_read(&self.meta, of, topic))
    }

    /// Returns why a subscription may not read all its topics or publish its dead letters.
    pub fn access_denied(&self, of: &Subscription) -> Option<Error> {
        let checked =
            self.engine.access.check_subscription(Needs::of(&self.meta, of, &of.spec.topic));
        checked.err().filter(|error| error.kind == ErrorKind::Denied)
    }

    /// Returns true if the session may see where a subscription pushes. The URL may hold a secret.
    pub fn shows_endpoint(&self, of: &Subscription) -> bool {
        self.engine.access.shows(self.session, Action::Manage, Resource::Subscription(&of.name))
    }

    /// Returns the status of the archive, if there is one and the session is an administrator's.
    pub fn archive(&self) -> Option<ArchiveStatus> {
        if self.visible.is_some() || self.is_hidden { None } else { self.engine.archive_status() }
    }

    /// Returns true if the session may see the addresses of the admin ports and peer ports.
    pub fn shows_internal_addresses(&self) -> bool {
        self.visible.is_none()
    }

    /// Returns the status of the groups that this broker leads, by id, starting at `first`.
    pub async fn describe(&self, first: RaftGroupId) -> Vec<PartitionStatus> {
        let mut led = self.engine.describe(first).await;
        led.retain(|status| self.visible.as_ref().is_none_or(|v| v.topics.contains(&status.topic)));
        led
    }

    /// Returns true if the cluster has begun from the archive of one that may still run, and keeps
    /// its section `standby`.
    pub fn may_be_rehearsal(&self) -> bool {
        self.meta.recovery.is_some()
            && self.engine.settings.borrow().is_standby
            && !self.engine.archive.is_successor()
    }

    /// See [`Node::diverged_groups`](weir_core::node::Node::diverged_groups). Only administrators
    /// see them.
    pub async fn diverged_partitions(&self) -> u32 {
        if self.visible.is_some() {
            return 0;
        }
        self.engine.driver.sum(|node| node.diverged_groups() as u32).await.unwrap_or(0)
    }

    /// Returns the brokers that serve without this cluster. Only administrators see them.
    pub fn strays(&self) -> Vec<Stray> {
        if self.visible.is_some() { Vec::new() } else { self.engine.view.strays.read().clone() }
    }

    /// Returns the bytes of log of each partition that has a replica here.
    pub async fn log_bytes(&self) -> Result<BTreeMap<RaftGroupId, u64>, Error> {
        let sizes = self.engine.driver.collect(|node| {
            node.groups().map(|replica| (replica.id(), replica.kept_bytes())).collect()
        });
        let mut sizes = BTreeMap::from_iter(sizes.await?);
        sizes
            .retain(|id, _| self.meta.topic_of(*id).is_some_and(|t| self.topic(&t.name).is_some()));
        Ok(sizes)
    }

    /// Returns the size of this broker's volume and its free bytes. Only administrators see them.
    pub fn volume_bytes(&self) -> Option<(u64, u64)> {
        Some(self.engine.metrics.disk()).filter(|(size, _)| *size > 0 && self.visible.is_none())
    }

    /// Returns why this broker does not connect to the push endpoint of a subscription.
    pub fn push_refusal(&self, subscription: &str) -> Option<&'static str> {
        self.engine.metrics.limits.push_refusal(subscription).map(|refusal| refusal.message)
    }

    /// Returns the status of the filter of a subscription that [`Self::backlog`] has named.
    pub fn filter_status(&self, group: RaftGroupId, subscription: &str) -> FilterStatus {
        let found = self.meta.subscriptions.get(subscription);
        let warning = found.and_then(|found| self.filters.stored_mistake(&found.spec.filter));
        let failures = self.engine.filter_failures(group, subscription);
        FilterStatus { warning, failures: failures.map_or(0, |counter| counter.get()) }
    }

    /// Returns true if the session may see the values of secret push headers. Only the operator
    /// may, because it compares them with their Secret.
    pub fn shows_secrets(&self) -> bool {
        self.session.principal.kind == weir_security::PrincipalKind::Operator
    }

    /// Returns the backlog behind a cursor; `None` if its subscription was deleted or is left out.
    pub async fn backlog(&self, group: &GroupStatus, cursor: &CursorStatus) -> Option<Backlog> {
        let mut backlog = self.engine.backlog(group, cursor).await.filter(|b| {
            self.visible.as_ref().is_none_or(|v| v.subscriptions.contains(&b.subscription))
        })?;
        let on = Resource::Subscription(&backlog.subscription);
        if let Some(failure) = &mut backlog.activity.push_failure
            && !self.engine.access.shows(self.session, Action::Manage, on)
        {
            failure.why = "the request failed; seeing the cause needs Manage".to_owned();
        }
        Some(backlog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;
    use weir_core::machine::metadata::security::RuleAction;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_session_sees_only_the_topics_and_subscriptions_that_it_may_describe() {
        let engine = testing::start_enforcing().await;
        engine.grant(&[(RuleAction::Describe, "t")]).await;
        engine.create_topic(1).await;
        engine.create_topic_named("default/secret", 1).await;
        let place = engine.subscribe(Default::default()).await;
        engine.await_positions(&place.subscription).await.unwrap();
        let (broker, session) = (Broker::new(engine), testing::client());
        let cluster = broker.cluster(&session).unwrap();
        assert!(cluster.topics(Unbounded).map(|topic| &topic.name).eq(["default/t"]));
        assert_eq!(cluster.subscriptions(Unbounded).count(), 0);
        let led = cluster.describe(RaftGroupId::default()).await;
        let [PartitionStatus { group, .. }] = &led[..] else { panic!("{led:?}") };
        assert!(cluster.backlog(group, &group.cursors[0]).await.is_none());
        assert!(broker.render_metrics(&session).await.is_err());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_epoch_of_a_leader_is_the_term_in_which_it_serves() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let term = engine.view.partition(group).unwrap().serving().unwrap();
        let (broker, session) = (Broker::new(engine.clone()), Session::default());
        let cluster = broker.cluster(&session).unwrap();
        assert_eq!(cluster.leader_with_epoch(group), Some((cluster.this_broker(), term)));
        engine.view.set_leader(group, Some((term + 1, BrokerId(9))), None);
        assert_eq!(cluster.leader_with_epoch(group), Some((BrokerId(9), term + 1)));
    }
}
