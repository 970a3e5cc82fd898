//! Starts and stops the consumers that push the partitions led here. A subscription whose endpoint
//! is refused has no consumers, so its messages wait without using delivery attempts.

use super::connections::Connections;
use super::consumers::Consumers;
use super::partition::{CHECK_EVERY, PAUSE_MIN, PushedPartition};
use super::targets::{Addresses, Targets};
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use std::ops::Bound::Unbounded;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use weir_engine::Broker;
use weir_engine::facade::cluster::ClusterView;
use weir_engine::memory::budget::Answers;
use weir_engine::model::{Push, RaftGroupId, Subscription, SubscriptionId, Topic};
use weir_security::Session;

/// The consumers of one partition; dropping this ends them.
struct Pusher {
    pushed: Arc<PushedPartition>,
    task: JoinSet<()>,
}

struct Supervisor {
    broker: Broker,
    requests_max: usize,
    /// created for the first endpoint
    connections: Option<Arc<Connections>>,
    targets: Targets,
    /// host of the Kubernetes API
    api_server: Option<String>,
    /// by the ids of the Raft group and the subscription
    pushers: HashMap<(u64, u64), Pusher>,
    /// permits and memory budget, by the id of the subscription
    shares: HashMap<u64, (Arc<Semaphore>, Answers)>,
}

/// Runs the push requests of all subscriptions with an endpoint, for the partitions led here, at
/// most `requests_max` at a time.
pub async fn supervise(broker: Broker, requests_max: usize) {
    let session = Session::broker();
    let mut supervisor = Supervisor {
        broker: broker.clone(),
        requests_max,
        connections: None,
        targets: Targets::new(),
        api_server: std::env::var("KUBERNETES_SERVICE_HOST").ok(),
        pushers: HashMap::new(),
        shares: HashMap::new(),
    };
    loop {
        match broker.cluster(&session) {
            Ok(cluster) => supervisor.update(&cluster),
            Err(_) => supervisor.pushers.clear(), // the broker may not see any subscription
        }
        weir_engine::runtime::clock::pause(CHECK_EVERY).await;
    }
}

/// Returns the host of `HOST:PORT`.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Returns the partitions of a subscription that are led here.
fn led<'a>(cluster: &'a ClusterView<'_>, of: &'a Subscription) -> Vec<(&'a Topic, usize)> {
    let all = cluster.topics_of(of).flat_map(|t| (0..t.groups.len()).map(move |at| (t, at)));
    let here = Some(cluster.this_broker());
    all.filter(|(topic, at)| cluster.leader(RaftGroupId(topic.groups[*at])) == here).collect()
}

impl Supervisor {
    fn update(&mut self, cluster: &ClusterView<'_>) {
        let settings = self.broker.settings().borrow().clone();
        let api_server = self.api_server.clone();
        let brokers = cluster.brokers().map(|broker| host(&broker.peer_address));
        let own: Vec<&str> = brokers.chain(api_server.as_deref()).collect();
        let mut before = std::mem::take(&mut self.pushers);
        // the task ends only after a panic of a consumer: all consumers of the partition restart
        before.retain(|_, pusher| pusher.task.try_join_next().is_none());
        let mut refusals = HashMap::new();
        let mut existing = HashSet::new();
        for subscription in cluster.subscriptions(Unbounded).filter(|s| s.snapshot_of == 0) {
            let Some(push) = &subscription.spec.push else { continue };
            existing.insert(subscription.id);
            let partitions = led(cluster, subscription);
            if partitions.is_empty() {
                continue;
            }
            if cluster.may_be_rehearsal() {
                refusals.insert(subscription.name.clone(), crate::rules::REHEARSAL);
                continue;
            }

            let namespace = subscription.name.split('/').next().unwrap_or_default();
            let addresses =
                match self.targets.check(&settings.push, &own, namespace, &push.endpoint) {
                    Ok(addresses) => addresses,
                    Err(refusal) => {
                        refusals.insert(subscription.name.clone(), refusal);
                        continue;
                    }
                };
            for (topic, partition) in partitions {
                let key = (topic.groups[partition], subscription.id);
                let running = before.remove(&key).filter(|pusher| pusher.pushed.push == *push);
                let start =
                    || Some(self.start(subscription, push, topic, partition, addresses.clone()?));
                let Some(pusher) = running.or_else(start) else { continue };
                if let Some(addresses) = addresses.clone() {
                    *pusher.pushed.addresses.lock() = addresses;
                }
                self.pushers.insert(key, pusher);
            }
        }
        drop(before); // requests end before their refusal is reported
        self.shares.retain(|id, _| existing.contains(id));
        self.targets.forget_unused();
        self.broker.metrics().limits.set_push_refusals(refusals);
    }

    fn start(
        &mut self,
        subscription: &Subscription,
        push: &Push,
        topic: &Topic,
        partition: usize,
        addresses: Addresses,
    ) -> Pusher {
        let connections =
            self.connections.get_or_insert_with(|| Arc::new(Connections::new(self.requests_max)));
        let new_share = || (connections.share(), self.broker.budget().answers(Default::default()));
        let (share, answers) = self.shares.entry(subscription.id).or_insert_with(new_share).clone();
        let pushed = Arc::new(PushedPartition {
            broker: self.broker.clone(),
            connections: connections.clone(),
            share,
            answers,
            push: push.clone(),
            addresses: Mutex::new(addresses),
            subscription: subscription.name.clone(),
            topic: topic.name.clone(),
            partition: partition as u32,
            ack_deadline_ms: subscription.spec.ack_deadline_ms,
            consumers: Consumers::default(),
            pause_ms: AtomicU64::new(PAUSE_MIN.as_millis() as u64),
            group: RaftGroupId(topic.groups[partition]),
            subscription_id: SubscriptionId(subscription.id),
            is_healthy: AtomicBool::new(false),
        });
        let mut pusher = Pusher { pushed: pushed.clone(), task: JoinSet::new() };
        pusher.task.spawn(async move {
            let consume = |number| pushed.clone().consume(number);
            pushed.consumers.run(pushed.push.concurrency, consume).await;
        });
        pusher
    }
}
