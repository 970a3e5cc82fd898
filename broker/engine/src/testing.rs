//! An engine for tests: a broker without others, over the memory store.

mod simulated;

use crate::Engine;
use crate::engine::placements;
use crate::error::{Error, ErrorKind};
use crate::metrics::Metrics;
use crate::quota::Demand;
use crate::runtime::clock::Clock;
use crate::runtime::driver::{self, Applied, Driver, PeerSender};
use crate::runtime::readiness::why_not_ready;
use crate::runtime::remote::{Forwarded, Remote};
use crate::runtime::view::BrokerView;
use crate::subscribe::SubscriptionPartition;
use bytes::Bytes;
use futures::future::{BoxFuture, ready};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_core::delivery::Mode;
use weir_core::effects::Effects;
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId, SubscriptionId};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{ApplySubscription, ApplyTopic, Command, CommandKind};
use weir_core::machine::metadata::security::{Policy, Rule, RuleAction};
use weir_core::machine::metadata::state::{
    Broker, MetadataState, Start, SubscriptionSpec, TopicSpec,
};
use weir_core::node::Node;
use weir_core::storage::Store;
use weir_records::{self as records, Compression, Record};
use weir_security::settings::Settings;
use weir_security::{Principal, Session};
use weir_store::mem::MemStore;

pub(crate) use simulated::{Dice, simulate};

/// There are no other brokers.
pub(crate) struct Alone;

fn unreachable<T>() -> Result<T, Error> {
    Err(Error::new(ErrorKind::LeaderUnreachable, "there are no other brokers"))
}

/// Other brokers that cannot be reached, except that a function takes the forwarded batches.
pub(crate) struct Others<F>(pub(crate) F);

impl<F: Fn(Forwarded) -> Result<u64, Error> + Send + Sync + 'static> Remote for Others<F> {
    fn forward(&self, _: &Broker, batch: Forwarded) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(ready(self.0(batch)))
    }

    fn propose(&self, _: &Broker, _: Command) -> BoxFuture<'_, Result<Applied, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn pass_reply(&self, _: &Broker, _: String, _: Record) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(unreachable()))
    }

    fn transact(&self, _: &Broker, _: Bytes) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn await_version(&self, _: &Broker, _: u64) -> BoxFuture<'_, Result<u64, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn report_demand(&self, _: &Broker, _: &[Demand]) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(ready(unreachable()))
    }

    fn committed(&self, _: &Broker) -> BoxFuture<'_, Result<Vec<(RaftGroupId, u64)>, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn group_positions(
        &self,
        _: &Broker,
        _: Vec<String>,
    ) -> BoxFuture<'_, Result<Vec<crate::runtime::remote::GroupPositions>, Error>> {
        Box::pin(ready(unreachable()))
    }

    fn positioned(
        &self,
        _: &Broker,
        _: SubscriptionId,
    ) -> BoxFuture<'_, Result<Vec<RaftGroupId>, Error>> {
        Box::pin(ready(unreachable()))
    }
}

impl PeerSender for Alone {
    fn send(&mut self, effects: &mut Effects) {
        effects.messages.clear();
    }
}

/// Starts an engine that permits everything; returns it once it is ready.
pub(crate) async fn start() -> Engine {
    let engine = start_with(open_settings()).await;
    tokio::spawn(crate::auth::grants::follow(engine.clone()));
    engine
}

/// Starts an engine that enforces grants and has none; returns it once it is ready.
pub(crate) async fn start_enforcing() -> Engine {
    let engine = start_with(watch::channel(Arc::default()).1).await;
    tokio::spawn(crate::auth::grants::follow(engine.clone()));
    engine.policies_in_force().await;
    engine
}

/// Session of the principal `user:other/client`.
pub(crate) fn client() -> Session {
    Session::new(Principal::user("other", "client"), Arc::default())
}

/// Starts an engine that does not load its policies; returns it once its core is ready.
pub(crate) async fn start_with(settings: watch::Receiver<Arc<Settings>>) -> Engine {
    let store: Arc<dyn Store> = Arc::new(MemStore::default());
    let (node, view) = open(&store, Limits::default(), 7, Clock::new());
    let (driver, metrics) = (Driver::default(), Arc::new(Metrics::default()));
    driver::start(&driver, node, store, view.clone(), metrics.clone(), Alone).unwrap();
    let others = Arc::new(Others(|_| unreachable()));
    when_ready(Engine::new(view, driver, metrics, others, settings, Default::default())).await
}

/// Opens the data of a broker. Forms a cluster if the store is empty.
fn open(
    store: &Arc<dyn Store>,
    limits: Limits,
    seed: u64,
    clock: Clock,
) -> (Node, Arc<BrokerView>) {
    let is_new = store.load().unwrap().is_empty();
    let mut node = Node::open(BrokerId(1), store.clone(), limits, seed, clock.now()).unwrap();
    if is_new {
        let broker = Broker { id: 1, name: "a".to_owned(), ..Default::default() };
        let mut state = MetadataState::form("cluster", &[broker]);
        state.feature_level = weir_core::features::LEVEL_MAX.stored();
        node.create_metadata_replica(ReplicaId(1), Some(&state));
    }
    let view =
        BrokerView::new(BrokerId(1), store.clone(), Arc::new(|_, _| {}), clock, HashSet::new());
    view.set_startup(Some(node.startup()), None);
    (node, Arc::new(view))
}

async fn when_ready(engine: Engine) -> Engine {
    while why_not_ready(&engine.view).is_some() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    engine
}

impl Engine {
    /// Waits until all applied policies are compiled.
    pub(crate) async fn policies_in_force(&self) {
        let version = self.view.metadata().version;
        self.access.policy_version.subscribe().wait_for(|v| *v >= version).await.unwrap();
    }

    /// Replaces the grants of namespace `default` by actions of namespace `other` on some names.
    pub(crate) async fn grant(&self, grants: &[(RuleAction, &str)]) {
        let rule = |&(action, name): &(RuleAction, &str)| Rule {
            subjects: vec!["namespace:other".to_owned()],
            actions: vec![action.into()],
            topics: vec![name.to_owned()],
            subscriptions: vec![name.to_owned()],
        };
        let policy = Policy::new("default/p", grants.iter().map(rule).collect());
        self.propose(CommandKind::ApplyPolicy(policy)).await.unwrap();
        self.policies_in_force().await;
    }

    /// Creates topic `default/t`. Returns the Raft groups of its partitions once they are served.
    pub(crate) async fn create_topic(&self, partitions: u32) -> Vec<RaftGroupId> {
        self.create_topic_named("default/t", partitions).await
    }

    /// As [`Self::create_topic`], with another full name.
    pub(crate) async fn create_topic_named(&self, name: &str, partitions: u32) -> Vec<RaftGroupId> {
        let (name, replicas) = (name.to_owned(), 1);
        let spec = TopicSpec { partitions, replicas, ..Default::default() };
        let placements = placements(&self.view.metadata(), &name, &spec).unwrap();
        let change = ApplyTopic { name: name.clone(), spec, placements, ..Default::default() };
        self.propose(CommandKind::ApplyTopic(change)).await.unwrap();
        let meta = self.view.metadata();
        let groups = meta.topics[&name].groups.iter().map(|group| RaftGroupId(*group));
        while !groups.clone().all(|group| self.view.serves(group)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        groups.collect()
    }

    /// Creates subscription `default/s` of topic `default/t`. Returns its first partition.
    pub(crate) async fn subscribe(&self, spec: SubscriptionSpec) -> SubscriptionPartition {
        let spec = SubscriptionSpec { topic: "default/t".to_owned(), ..spec };
        let name = "default/s".to_owned();
        let change = ApplySubscription { name: name.clone(), spec, ..Default::default() };
        self.propose(CommandKind::ApplySubscription(change)).await.unwrap();
        SubscriptionPartition { subscription: name, ..Default::default() }
    }

    /// As [`Self::subscribe`], for a shared subscription that starts at the earliest message.
    pub(crate) async fn subscribe_shared(&self, ack_deadline_ms: u64) -> SubscriptionPartition {
        let (start, mode) = (Start::Earliest.into(), Mode::Shared.into());
        let spec = SubscriptionSpec { start, mode, ack_deadline_ms, ..Default::default() };
        self.subscribe(SubscriptionSpec { in_flight_max: 1_000, ..spec }).await
    }

    /// Publishes a message to the first partition of `default/t`.
    pub(crate) async fn publish_value(&self, value: &'static str) {
        let record = Record { value: Some(value.into()), ..Default::default() };
        let batch = records::encode(&[record], Compression::None, None).unwrap();
        let limit = crate::publish::forward::Limit::Topic;
        crate::publish::forward::append(self, "default/t", 0, batch, limit).await.unwrap();
    }
}

/// Settings without security that never change.
fn open_settings() -> watch::Receiver<Arc<Settings>> {
    watch::channel(Arc::new(Settings::open())).1
}
