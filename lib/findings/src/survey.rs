//! The state of a cluster at one time: its metadata, and what the leaders of partitions report.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use weir_proto::v1;

/// Raft group of the metadata.
const METADATA_GROUP: u64 = 0;

/// The state of a cluster, as far as the caller may see it.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    pub metadata: v1::GetMetadataResponse,
    /// Errors of the brokers that did not answer at their advertised address, by id.
    pub silent: BTreeMap<u64, String>,
    /// Why brokers cannot use their changed settings, by id. Only administrators see that.
    pub reload_errors: BTreeMap<u64, String>,
    /// Brokers that see a replica with committed records which its leader lacks.
    pub diverged: BTreeSet<u64>,
    /// Brokers that serve without this cluster, by name, with the id of the one that they serve.
    pub strays: BTreeMap<String, String>,
    /// Size of the earlier stores on the disk of each broker that has some, by id.
    pub renamed_bytes: BTreeMap<u64, u64>,
    /// Reports of the leaders, by Raft group. Only administrators see that of the metadata.
    pub partitions: BTreeMap<u64, v1::PartitionStatus>,
    /// Report of the controller, if it has answered. Only administrators see it.
    pub balance: Option<v1::Balance>,
    /// Time at which the brokers were asked, ms since the epoch.
    pub taken_ms: u64,
}

/// A broker with its share of the partitions.
#[derive(Clone, Debug)]
pub struct BrokerSummary<'a> {
    pub broker: &'a v1::Broker,
    pub answers: bool,
    pub leads: usize,
    pub replicas: usize,
    /// Size of the logs of its replicas.
    pub bytes: u64,
    /// What it has reported to the controller.
    pub usage: Option<&'a v1::BrokerUsage>,
}

/// A topic with the sums over its partitions.
#[derive(Clone, Debug)]
pub struct TopicSummary<'a> {
    pub topic: &'a v1::Topic,
    /// Retained offsets. A compacted topic has fewer messages.
    pub messages: u64,
    /// Size of one replica of each partition.
    pub bytes: u64,
    pub leaderless: usize,
    pub under_replicated: usize,
    /// Partitions without a report, which the sums lack.
    pub unreported: usize,
}

/// A subscription with the sums over its partitions.
#[derive(Clone, Debug)]
pub struct SubscriptionSummary<'a> {
    pub subscription: &'a v1::Subscription,
    /// Ordered by topic and partition.
    pub positions: Vec<(&'a v1::PartitionStatus, &'a v1::SubscriptionStatus)>,
    pub backlog: u64,
    pub backlog_bytes: u64,
    /// Age of the oldest unacknowledged message.
    pub oldest_age_ms: Option<u64>,
    /// Largest number of consumers in one partition.
    pub consumers: u32,
    /// Share of its partitions, and so of a rate limit, at the brokers that have some of its backlog.
    pub lagging_share: f64,
    /// Partitions without a report, which the sums lack.
    pub unreported: usize,
}

/// Returns the partitions that report a subscription, with its status in each.
pub fn positions_of<'a>(
    subscription: &str,
    logs: &'a [v1::PartitionStatus],
) -> Vec<(&'a v1::PartitionStatus, &'a v1::SubscriptionStatus)> {
    let with_status = |log: &'a v1::PartitionStatus| {
        Some((log, log.subscriptions.iter().find(|status| status.subscription == subscription)?))
    };
    logs.iter().filter_map(with_status).collect()
}

impl Survey {
    /// Adds the report of a broker.
    pub fn add_answer(&mut self, answer: v1::DescribeResponse) {
        if !answer.reload_error.is_empty() {
            self.reload_errors.insert(answer.broker, answer.reload_error);
        }
        if answer.diverged_partitions > 0 {
            self.diverged.insert(answer.broker);
        }
        if answer.renamed_store_bytes > 0 {
            self.renamed_bytes.insert(answer.broker, answer.renamed_store_bytes);
        }
        self.strays.extend(answer.stray_brokers.into_iter().map(|at| (at.name, at.cluster_id)));
        for status in answer.partitions {
            self.add(status);
        }
    }

    /// Adds a report. Two brokers may report a partition while its leadership moves, and the one
    /// with the higher term is its leader.
    pub fn add(&mut self, status: v1::PartitionStatus) {
        if self.partitions.get(&status.group).is_none_or(|known| known.term < status.term) {
            self.partitions.insert(status.group, status);
        }
    }

    /// Returns true if a broker has returned the metadata or its partitions.
    pub fn answers(&self, broker: u64) -> bool {
        // The brokers are listed by id, and this is asked for each replica.
        let brokers = &self.metadata.brokers;
        let found = brokers.binary_search_by_key(&broker, |known| known.id);
        let was_asked = found.is_ok_and(|at| !brokers[at].client_address.is_empty());
        broker == self.metadata.answered_by || was_asked && !self.silent.contains_key(&broker)
    }

    pub fn status(&self, partition: &v1::Partition) -> Option<&v1::PartitionStatus> {
        self.partitions.get(&partition.group)
    }

    /// Returns true if a partition has no leader, or if too few replicas answer to keep one.
    pub fn is_leaderless(&self, partition: &v1::Partition) -> bool {
        let answering = || partition.replicas.iter().filter(|id| self.answers(**id)).count();
        self.status(partition).is_none()
            && (partition.leader == 0
                || !self.answers(partition.leader) && answering() * 2 <= partition.replicas.len())
    }

    /// Returns true if a partition or the metadata group lacks a replica: one that is not in sync,
    /// or whose broker does not answer.
    pub fn is_under_replicated(&self, partition: &v1::Partition) -> bool {
        let is_metadata = partition.group == METADATA_GROUP;
        let status = self.status(partition);
        if is_metadata && status.is_none() {
            let mut brokers = partition.replicas.iter().chain([&self.metadata.controller]);
            return !brokers.all(|id| self.answers(*id));
        }
        // Only the metadata has replicas that do not vote permanently.
        let is_complete = |r: &&v1::ReplicaStatus| {
            r.in_sync && (r.voter || is_metadata) && self.answers(r.broker)
        };
        // A leaving replica stands in for the target of its move, but not for a voter that stays.
        let is_missing = |r: &v1::ReplicaStatus| {
            r.voter && partition.replicas.contains(&r.broker) && !self.answers(r.broker)
        };
        let replicas = status.map_or(&[][..], |status| &status.replicas);
        replicas.iter().filter(is_complete).count() < partition.replicas.len()
            || replicas.iter().any(is_missing)
    }

    /// Returns the partitions of all topics.
    pub fn assignments(&self) -> impl Iterator<Item = &v1::Partition> {
        self.metadata.topics.iter().flat_map(|topic| &topic.partitions)
    }

    pub fn brokers(&self) -> Vec<BrokerSummary<'_>> {
        let mut all = Vec::new();
        for broker in &self.metadata.brokers {
            let is_held =
                |p: &&v1::Partition| p.replicas.iter().chain(&p.leaving).any(|id| *id == broker.id);
            let held = || self.assignments().filter(is_held);
            let mut reports = self.balance.iter().flat_map(|balance| &balance.brokers);
            all.push(BrokerSummary {
                broker,
                answers: self.answers(broker.id),
                leads: self.assignments().filter(|p| p.leader == broker.id).count(),
                replicas: held().count(),
                usage: reports.find(|usage| usage.broker == broker.id),
                bytes: held().filter_map(|p| self.status(p)).map(|s| s.log_bytes).sum(),
            });
        }
        all
    }

    /// Returns all topics by name, also internal ones.
    pub fn topics(&self) -> Vec<TopicSummary<'_>> {
        let mut all = Vec::new();
        for topic in &self.metadata.topics {
            let partitions = || topic.partitions.iter();
            let reports = || partitions().filter_map(|p| self.status(p));
            all.push(TopicSummary {
                topic,
                messages: reports().map(|s| s.high_watermark.saturating_sub(s.start_offset)).sum(),
                bytes: reports().map(|s| s.log_bytes).sum(),
                leaderless: partitions().filter(|p| self.is_leaderless(p)).count(),
                under_replicated: partitions().filter(|p| self.is_under_replicated(p)).count(),
                unreported: topic.partitions.len() - reports().count(),
            });
        }
        all
    }

    /// Returns all subscriptions by name, also internal ones.
    pub fn subscriptions(&self) -> Vec<SubscriptionSummary<'_>> {
        let mut reported: HashMap<&str, Vec<_>> = HashMap::new();
        for partition in self.partitions.values() {
            for position in &partition.subscriptions {
                reported.entry(&position.subscription).or_default().push((partition, position));
            }
        }
        let topics = self.metadata.topics.iter();
        let sizes: HashMap<&str, usize> =
            topics.map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
        let leaders: HashMap<u64, u64> = self.assignments().map(|p| (p.group, p.leader)).collect();
        let mut all = Vec::new();
        for subscription in &self.metadata.subscriptions {
            let mut positions = reported.remove(subscription.name.as_str()).unwrap_or_default();
            positions
                .sort_by(|(a, _), (b, _)| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
            let read = subscription.topics.iter().filter_map(|topic| sizes.get(topic.as_str()));
            let oldest_ms = positions.iter().filter_map(|(_, s)| s.oldest_ms).min();
            let behind = positions.iter().filter(|(_, status)| status.backlog > 0);
            let lagging: HashSet<_> = behind.map(|(log, _)| leaders.get(&log.group)).collect();
            let led =
                positions.iter().filter(|(log, _)| lagging.contains(&leaders.get(&log.group)));
            all.push(SubscriptionSummary {
                subscription,
                lagging_share: led.count() as f64 / positions.len().max(1) as f64,
                backlog: positions.iter().map(|(_, s)| s.backlog).sum(),
                backlog_bytes: positions.iter().map(|(_, s)| s.backlog_bytes).sum(),
                oldest_age_ms: oldest_ms.map(|ms| self.taken_ms.saturating_sub(ms)),
                consumers: positions.iter().map(|(_, s)| s.consumers).max().unwrap_or(0),
                unreported: read.sum::<usize>().saturating_sub(positions.len()),
                positions,
            });
        }
        all
    }
}
