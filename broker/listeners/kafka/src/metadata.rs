//! Metadata and DescribeCluster: the brokers that run, and the leaders of the caller's topics.

use crate::codec::*;
use crate::context::{RequestContext, node_id};
use crate::limits::{Close, close};
use crate::partition::epoch;
use crate::{errors, replicas, topics};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::error::ErrorKind;
use weir_engine::facade::cluster::ClusterView;
use weir_engine::model::{BrokerId, RaftGroupId, Topic};
use weir_proto::limits::TOPICS_ASKED_MAX;
use weir_security::{Action, Resource};

/// Longest delay of an answer that lacks a topic or a leader. Another broker may have created the
/// topic a moment ago, and an election ends before a client's backoff would.
const DELAY_MAX: Duration = Duration::from_millis(250);
/// Time after a delayed answer in which the answers of its connection are not delayed.
const DELAY_EVERY: Duration = Duration::from_secs(2);
/// Longest wait of a new listener until the metadata has its address.
const REGISTERED_WITHIN: Duration = Duration::from_secs(2);
/// Limit of the topics that one request creates. Clients ask again for the others.
const CREATED_MAX: usize = 100;
/// Value of `endpoint_type` that asks for brokers, and not for controllers.
const BROKERS: i8 = 1;

/// The time of a connection's last delayed answer.
#[derive(Default)]
pub(crate) struct Delayed(Option<Instant>);

/// Returns the addresses of the brokers that run. There are none for a caller without any grant.
async fn endpoints(cx: &RequestContext, cluster: &ClusterView<'_>) -> Vec<NodeEndpoint> {
    let end = Instant::now() + REGISTERED_WITHIN;
    cx.broker.wait_for_metadata(end, || cx.endpoint(cluster.this_broker()).is_some()).await;
    cluster.running_brokers().await.into_iter().filter_map(|id| cx.endpoint(id)).collect()
}

/// Every broker accepts administrative requests, so each names itself as the controller.
fn controller(cluster: &ClusterView<'_>, brokers: &[NodeEndpoint]) -> i32 {
    let this = brokers.iter().find(|broker| broker.node_id as u64 == cluster.this_broker().0);
    this.or(brokers.first()).map_or(-1, |broker| broker.node_id)
}

/// Handles Metadata.
pub(crate) async fn handle(
    cx: &RequestContext,
    delayed: &mut Delayed,
    request: MetadataRequest,
) -> Result<MetadataResponse, Close> {
    let mut asked = request.topics.filter(|topics| cx.version > 0 || !topics.is_empty());
    if let Some(asked) = &mut asked {
        if asked.len() > TOPICS_ASKED_MAX {
            return Err(close(cx, ErrorKind::TooManyTopics.reason()));
        }
        // An id decides alone, so that different names cannot repeat its topic.
        asked.iter_mut().filter(|t| t.topic_id != Uuid::default()).for_each(|t| t.name = None);
        asked.sort_unstable_by(|a, b| (&a.name, a.topic_id).cmp(&(&b.name, b.topic_id)));
        asked.dedup();
    }
    let mut response = describe(cx, asked.as_deref()).await?;
    let is_missing = |topic: &MetadataResponseTopic| {
        matches!(topic.error_code, Code::UNKNOWN_TOPIC_OR_PARTITION | Code::LEADER_NOT_AVAILABLE)
    };
    let mut refusals = Vec::new();
    let mut is_outdated = false;
    if request.allow_auto_topic_creation && topics::creates_automatically(cx) {
        let missing = response.topics.iter().filter(|topic| is_missing(topic));
        for name in missing.filter_map(|topic| topic.name.clone()).take(CREATED_MAX) {
            match topics::create_automatically(cx, &name).await {
                Ok(()) => is_outdated = true,
                Err(code) => refusals.push((name, code)),
            }
        }
    }
    let lacks_leader = |t: &MetadataResponseTopic| t.partitions.iter().any(|p| p.leader_id < 0);
    let is_incomplete = response.topics.iter().any(|t| is_missing(t) || lacks_leader(t));
    if is_outdated || is_incomplete && delayed.0.is_none_or(|at| at.elapsed() >= DELAY_EVERY) {
        let awaited = response.topics.iter().filter(|t| is_missing(t) || lacks_leader(t));
        let names = awaited.filter_map(|topic| cx.topic_name(topic.name.as_ref()?).ok());
        let names = Vec::from_iter(names);
        let end = Instant::now() + DELAY_MAX;
        for name in names {
            cx.broker.wait_for_leaders(&name, end).await;
        }
        delayed.0 = Some(Instant::now());
        response = describe(cx, asked.as_deref()).await?;
    }
    for topic in response.topics.iter_mut().filter(|topic| is_missing(topic)) {
        let refusal = refusals.iter().find(|(name, _)| topic.name.as_ref() == Some(name));
        topic.error_code = refusal.map_or(topic.error_code, |(_, code)| *code);
    }
    Ok(response)
}

/// Describes the named topics, or else all. While this broker cannot, it closes the connection, so
/// that the client asks another one.
async fn describe(
    cx: &RequestContext,
    asked: Option<&[MetadataRequestTopic]>,
) -> Result<MetadataResponse, Close> {
    let cluster = cx.broker.cluster(&cx.session).map_err(|_| Close)?;
    let brokers = endpoints(cx, &cluster).await;
    if brokers.is_empty() && !cluster.is_hidden() {
        return Err(Close);
    }
    let running = brokers.iter().map(|broker| broker.node_id).collect();
    let mut lookup = Lookup { cx, cluster: &cluster, running, missing: None };
    let topics = match asked {
        Some(asked) => {
            let mut found = Vec::with_capacity(asked.len());
            for asked in asked {
                tokio::task::coop::consume_budget().await;
                found.push(lookup.find(asked));
            }
            found
        }
        None => cx.topics(&cluster, "").filter_map(|(_, topic)| lookup.topic(topic)).collect(),
    };
    Ok(MetadataResponse {
        cluster_id: (!cluster.is_hidden()).then(|| cluster.id().into()),
        controller_id: controller(&cluster, &brokers),
        brokers,
        topics,
        ..Default::default()
    })
}

struct Lookup<'a> {
    cx: &'a RequestContext,
    cluster: &'a ClusterView<'a>,
    /// the brokers that the answer lists
    running: BTreeSet<i32>,
    /// the code for topics that do not exist, which depends on the broker's readiness
    missing: Option<Code>,
}

impl Lookup<'_> {
    fn find(&mut self, asked: &MetadataRequestTopic) -> MetadataResponseTopic {
        let Self { cx, cluster, .. } = *self;
        let MetadataRequestTopic { topic_id, name } = asked.clone();
        let found = if topic_id == Uuid::default() {
            self.by_name(name.as_deref().unwrap_or_default())
        } else {
            let topic = cx.topic_by_uuid(topic_id).and_then(|(name, _)| cluster.topic(&name));
            topic.and_then(|topic| self.topic(topic)).ok_or(Code::UNKNOWN_TOPIC_ID)
        };
        // only version 12 allows an answer without a name
        let name = name.or_else(|| (cx.version < 12).then(Text::default));
        found.unwrap_or_else(|error_code| MetadataResponseTopic {
            error_code,
            name,
            topic_id,
            ..Default::default()
        })
    }

    fn by_name(&mut self, name: &str) -> Result<MetadataResponseTopic, Code> {
        let RequestContext { broker, session, .. } = self.cx;
        let name = self.cx.topic_name(name).map_err(|error| errors::code(error.kind))?;
        if let Some(found) = self.cluster.topic(&name).and_then(|topic| self.topic(topic)) {
            return Ok(found);
        }
        let allowed = broker.check_visible(session, Action::Describe, Resource::Topic(&name));
        allowed.map_err(|error| errors::of_lookup(error.kind))?;
        Err(*self.missing.get_or_insert_with(|| {
            match broker.listed_topic(session, Action::Describe, &name) {
                Ok(_) => Code::LEADER_NOT_AVAILABLE, // created a moment ago
                Err(error) => errors::of_lookup(error.kind),
            }
        }))
    }

    fn topic(&self, topic: &Topic) -> Option<MetadataResponseTopic> {
        let partition = |(group, index): (&u64, i32)| self.partition(RaftGroupId(*group), index);
        Some(MetadataResponseTopic {
            name: Some(self.cx.short_name(&topic.name)?.into()),
            topic_id: self.cx.topic_uuid(topic.id),
            partitions: topic.groups.iter().zip(0..).map(partition).collect(),
            ..Default::default()
        })
    }

    /// Only the leader knows how far each replica is, so those that run count as in sync, unless
    /// they are still joining.
    fn partition(&self, group: RaftGroupId, partition_index: i32) -> MetadataResponsePartition {
        let node = |BrokerId(id)| node_id(id).filter(|id| self.running.contains(id));
        let leader = self.cluster.leader_with_epoch(group);
        let leader = leader.and_then(|(id, term)| Some((node(id)?, epoch(term))));
        let (leader_id, leader_epoch) = leader.unwrap_or((-1, -1));
        let error_code = if leader.is_some() { Code::NONE } else { Code::LEADER_NOT_AVAILABLE };
        let mut out = MetadataResponsePartition {
            error_code,
            partition_index,
            leader_id,
            leader_epoch,
            ..Default::default()
        };
        for replica in self.cluster.assignment(group).into_iter().flat_map(replicas::of) {
            out.replica_nodes.push(replica.node_id);
            if !self.running.contains(&replica.node_id) {
                out.offline_replicas.push(replica.node_id);
            } else if replica.node_id == leader_id || !replica.is_joining {
                out.isr_nodes.push(replica.node_id);
            }
        }
        // the leader of an earlier assignment
        if leader.is_some() && !out.replica_nodes.contains(&leader_id) {
            out.replica_nodes.push(leader_id);
            out.isr_nodes.push(leader_id);
        }
        out
    }
}

/// Handles DescribeCluster.
pub(crate) async fn describe_cluster(
    cx: &RequestContext,
    DescribeClusterRequest { endpoint_type, .. }: DescribeClusterRequest,
) -> Result<DescribeClusterResponse, Close> {
    let refuse = |error_code, text: &str| {
        let error_message = Some(text.into());
        Ok(DescribeClusterResponse { error_code, error_message, ..Default::default() })
    };
    let cluster = cx.broker.cluster(&cx.session).map_err(|_| Close)?;
    if cluster.is_hidden() {
        return refuse(Code::CLUSTER_AUTHORIZATION_FAILED, "the caller has no grant");
    }
    if endpoint_type != BROKERS {
        return refuse(Code::MISMATCHED_ENDPOINT_TYPE, "there are no controllers; ask for brokers");
    }
    let brokers = endpoints(cx, &cluster).await;
    let broker = |NodeEndpoint { node_id: broker_id, host, port, rack }| DescribeClusterBroker {
        broker_id,
        host,
        port,
        rack,
        is_fenced: false,
    };
    Ok(DescribeClusterResponse {
        cluster_id: cluster.id().into(),
        controller_id: controller(&cluster, &brokers),
        brokers: brokers.into_iter().map(broker).collect(),
        ..Default::default()
    })
}
