//! Cluster metadata and the status of partitions.

use crate::GrpcContext;
use crate::pages::{self, Behind, PageSpace, StatusPosition};
use std::collections::{BTreeSet, HashSet};
use std::ops::Bound::{self, Unbounded};
use tonic::Request;
use weir_engine::facade::cluster::ClusterView;
use weir_engine::memory::budget::ANSWER_BYTES_MAX;
use weir_engine::model::{self, METADATA_GROUP, RaftGroupId, ReplicaStatus};
use weir_engine::{ArchivePoint, ArchiveRole, ArchiveState, ArchiveStatus, PartitionStatus};
use weir_proto::v1::metadata_server::Metadata;
use weir_proto::{digests, v1};
use weir_rpc::api::RpcResult;
use weir_rpc::bounds;
use weir_rpc::declare;
use weir_rpc::names::Names;
use weir_rpc::response::{self, EncodedResponse};
use weir_rpc::status::OrStatus as _;

/// Limit of the error about settings in a status, which may quote the file.
const RELOAD_ERROR_CHARS_MAX: usize = 1_000;

fn archive(status: ArchiveStatus) -> v1::ArchiveStatus {
    let state = match status.state {
        ArchiveState::Unknown => v1::ArchiveState::Unspecified,
        ArchiveState::Current => v1::ArchiveState::Current,
        ArchiveState::Behind => v1::ArchiveState::Behind,
        ArchiveState::Inexact => v1::ArchiveState::Inexact,
        ArchiveState::BucketUnreachable => v1::ArchiveState::BucketUnreachable,
        ArchiveState::BucketUnsuitable => v1::ArchiveState::BucketUnsuitable,
        ArchiveState::ArchiveInUse => v1::ArchiveState::ArchiveInUse,
        ArchiveState::Fenced => v1::ArchiveState::Fenced,
        ArchiveState::PromotionRefused => v1::ArchiveState::PromotionRefused,
        ArchiveState::SourceNotFenced => v1::ArchiveState::SourceNotFenced,
    };
    let role = match status.role {
        ArchiveRole::Primary if status.state == ArchiveState::Unknown => {
            v1::ArchiveRole::Unspecified
        }
        ArchiveRole::Primary => v1::ArchiveRole::Primary,
        ArchiveRole::Standby => v1::ArchiveRole::Standby,
        ArchiveRole::Demoted => v1::ArchiveRole::Demoted,
        ArchiveRole::Fenced => v1::ArchiveRole::Fenced,
    };

    let point = |ArchivePoint { number, time_ms }| v1::ArchivePoint { number, time_ms };
    v1::ArchiveStatus {
        url: status.url,
        state: state.into(),
        message: status.message,
        newest: status.newest.map(point),
        newest_exact: status.newest_exact.map(point),
        role: role.into(),
        source_cluster_id: status.source_cluster_id,
        is_final: status.is_final,
        recovery: status.recovery.map(|recovery| v1::ArchiveRecovery {
            point: Some(point(recovery.point)),
            partitions: recovery.partitions,
            recovered_partitions: recovery.recovered,
            missed_point: recovery.missed_point,
        }),
    }
}

fn partition(cluster: &ClusterView<'_>, partition: u32, group: u64) -> v1::Partition {
    let assignment = cluster.assignment(RaftGroupId(group));
    let leader = cluster.leader_with_epoch(RaftGroupId(group));
    v1::Partition {
        partition,
        group,
        leader: leader.map_or(0, |(broker, _)| broker.0),
        leader_epoch: leader.map_or(0, |(_, epoch)| epoch),
        replicas: assignment
            .map(|a| a.replicas.iter().map(|r| r.broker).collect())
            .unwrap_or_default(),
        settled: assignment.is_some_and(|a| a.is_settled()),
        leaving: assignment.iter().flat_map(|a| &a.leaving).map(|r| r.broker).collect(),
    }
}

fn topic(cluster: &ClusterView<'_>, topic: &model::Topic) -> v1::Topic {
    v1::Topic {
        temporary: topic.is_temporary,
        name: topic.name.clone(),
        id: topic.id,
        spec: Some(declare::topic_declared(&topic.spec)),
        partitions: (0..).zip(&topic.groups).map(|(at, g)| partition(cluster, at, *g)).collect(),
        owner_uid: topic.owner_uid.clone(),
        generation: topic.generation,
        internal: topic.is_internal(),
        scheduled_for: topic.spec.schedule_for.clone(),
    }
}

fn broker(cluster: &ClusterView<'_>, broker: &model::Broker, listener: &str) -> v1::Broker {
    let shown =
        |address: &str| if cluster.shows_addresses(broker) { address } else { "" }.to_owned();
    v1::Broker {
        id: broker.id,
        name: broker.name.clone(),
        client_address: shown(broker.address_of(listener)),
        admin_address: shown(&broker.admin_address),
        rack: broker.rack.clone(),
        phase: format!("{:?}", broker.phase()).to_lowercase(),
        rebuilt_because: broker.rebuilt_because.clone(),
        version: broker.version.clone(),
        feature_level_max: broker.supported_level().number(),
    }
}

fn subscription(cluster: &ClusterView<'_>, s: &model::Subscription) -> v1::Subscription {
    let mut topics: Vec<String> = cluster.topics_of(s).map(|t| t.name.clone()).collect();
    topics.sort_unstable(); // a page that ends within the topics continues after the last name
    let mut spec = declare::subscription_declared(s.declared_spec());
    if spec.push.is_some() && !cluster.shows_endpoint(s) {
        spec.push = Some(v1::Push::default());
    }
    if let Some(push) = spec.push.as_mut().filter(|_| !cluster.shows_secrets()) {
        push.headers.iter_mut().for_each(|header| header.value.clear());
    }

    let policy = s.policy().map(|name| v1::PolicyEffect {
        name: name.to_owned(),
        spec: Some(v1::SubscriptionSpec {
            push: spec.push.clone(),
            ..declare::subscription_declared(&s.spec)
        }),
        queue: s.queue.as_deref().map(declare::queues::queue_declared),
    });
    v1::Subscription {
        name: s.name.clone(),
        id: s.id,
        spec: Some(spec),
        owner_uid: s.owner_uid.clone(),
        generation: s.generation,
        snapshot_of: s.snapshot_of,
        topics,
        internal: cluster.is_internal(&s.name),
        snapshot: s.snapshot().to_owned(),
        redrive_of: s.redrive_of,
        policy,
        queue: s.declared_queue().map(declare::queues::queue_declared),
        used_ms: Some(s.used_ms).filter(|ms| *ms > 0),
        access_denied: cluster.access_denied(s).map(|error| error.message).unwrap_or_default(),
    }
}

/// Lists the wanted topics by name, starting at `from`. An empty set selects all.
fn wanted_topics<'a>(
    cluster: &'a ClusterView<'_>,
    wanted: &'a BTreeSet<String>,
    from: Bound<String>,
) -> impl Iterator<Item = &'a model::Topic> {
    let all = wanted.is_empty().then(|| cluster.topics(from.clone()));
    let named = wanted.range((from, Unbounded)).filter_map(move |name| cluster.topic(name));
    all.into_iter().flatten().chain(named)
}

/// Returns the ids of this broker and of the leaders of the wanted topics.
fn brokers_of_routes(cluster: &ClusterView<'_>, wanted: &BTreeSet<String>) -> HashSet<u64> {
    let groups = wanted_topics(cluster, wanted, Unbounded).flat_map(|topic| &topic.groups);
    let leaders = groups.filter_map(|group| cluster.leader(RaftGroupId(*group)));
    leaders.chain([cluster.this_broker()]).map(|broker| broker.0).collect()
}

/// Returns [`digests::metadata`] of the answer with this content, without building it.
fn digest<'a>(
    cluster: &ClusterView<'_>,
    topics: impl Iterator<Item = &'a model::Topic>,
    subscriptions: impl Iterator<Item = &'a model::Subscription>,
) -> u64 {
    let leaders = topics.flat_map(|topic| &topic.groups).map(|group| {
        let (broker, epoch) = cluster.leader_with_epoch(RaftGroupId(*group)).unwrap_or_default();
        digests::leader(*group, broker.0, epoch)
    });
    let subscriptions = subscriptions.map(|s| {
        let denied = cluster.access_denied(s).map(|error| error.message).unwrap_or_default();
        digests::subscription(s.id, cluster.topics_of(s).map(|t| t.name.as_str()), &denied)
    });

    digests::sum([digests::text(cluster.id()), digests::sum(leaders), digests::sum(subscriptions)])
}

fn replica(r: &ReplicaStatus) -> v1::ReplicaStatus {
    v1::ReplicaStatus {
        broker: r.broker.0,
        in_sync: r.in_sync,
        voter: r.voter,
        entries_behind: r.entries_behind,
        bytes_behind: r.bytes_behind,
    }
}

/// Status of the partitions that this broker leads, by group, starting at `from`. An empty list
/// of `topics` (full names) selects all. Stops at `bytes_max` on the wire and then returns the
/// next position. With a `healthy_digest`, healthy partitions are only added to that.
async fn describe_page(
    cluster: &ClusterView<'_>,
    topics: &HashSet<String>,
    from: StatusPosition,
    bytes_max: usize,
    healthy_digest: &mut Option<u64>,
) -> (Vec<v1::PartitionStatus>, Option<StatusPosition>) {
    let mut out = Vec::new();
    let mut space = PageSpace::beside(
        &v1::DescribeResponse {
            broker: u64::MAX,
            healthy_digest: *healthy_digest,
            diverged_partitions: u32::MAX,
            ..Default::default()
        },
        bytes_max,
    );
    let first = RaftGroupId(from.group);
    for PartitionStatus { topic, partition: number, group: status } in cluster.describe(first).await
    {
        if !topics.is_empty() && !topics.contains(&topic) {
            continue;
        }
        let mut partition = v1::PartitionStatus {
            topic,
            partition: number,
            group: status.group.0,
            term: status.term,
            start_offset: status.start_offset,
            high_watermark: status.high_watermark,
            held_back: status.held_back,
            log_bytes: status.log_bytes,
            replicas: status.replicas.iter().map(replica).collect(),
            subscriptions: Vec::new(),
            slowed_percent: status.slowed_percent,
            unrepaired_entries: status.unrepaired_entries,
            local_start_offset: status.local_start_offset,
            cold_end_offset: Some(status.cold_end_offset),
            archived_offset: status.archived_offset,
            archived_bytes: status.archived_bytes,
        };
        if let Some(digest) = healthy_digest
            && partition.replicas.iter().all(|replica| replica.voter && replica.in_sync)
        {
            *digest = digest.wrapping_add(digests::members(&partition));
            continue;
        }

        let behind = if status.group == first { from.subscription } else { 0 };
        let mut place = StatusPosition { group: status.group.0, subscription: behind };
        if !space.take(&partition) {
            return (out, Some(place));
        }
        for cursor in status.cursors.iter().filter(|c| c.subscription > behind) {
            let Some(backlog) = cluster.backlog(&status, cursor).await else { continue };
            let filter = cluster.filter_status(status.group, &backlog.subscription);
            let push_failure = backlog.activity.push_failure.as_ref();
            let position = v1::SubscriptionStatus {
                push_error: push_failure.map(|last| last.why.clone()).unwrap_or_default(),
                push_error_ms: push_failure.map(|last| last.at_ms),
                push_failing: push_failure
                    .is_some_and(|last| last.persists && backlog.messages > 0),
                skipped: backlog.activity.skipped,
                undecodable: backlog.activity.undecodable,
                in_flight: backlog.activity.in_flight,
                oldest_failures: cursor.oldest_failures,
                paused: backlog.is_paused,
                filter_warning: filter.warning.unwrap_or_default(),
                filter_failures: filter.failures,
                push_refusal: cluster
                    .push_refusal(&backlog.subscription)
                    .unwrap_or_default()
                    .to_owned(),
                subscription: backlog.subscription,
                position: cursor.position,
                backlog: backlog.messages,
                backlog_bytes: backlog.bytes,
                acked_above: cursor.acked_above,
                oldest_ms: backlog.oldest_ms,
                consumers: backlog.consumers as u32,
                backlog_full: backlog.is_full,
                quota_start_offset: cursor.quota_start,
                aborted: cursor.aborted,
                stalled_by: match backlog.stall {
                    Some(weir_engine::model::Stall::Waiting) => "waiting".to_owned(),
                    Some(weir_engine::model::Stall::DeadLetters) => "deadLetters".to_owned(),
                    Some(weir_engine::model::Stall::Archive) => "archive".to_owned(),
                    Some(weir_engine::model::Stall::Damage) => "damage".to_owned(),
                    None => String::new(),
                },
                expired: cursor.losses.expired,
                overflowed: cursor.losses.overflowed,
            };
            if !space.take(&position) {
                out.push(partition);
                return (out, Some(place));
            }
            place.subscription = cursor.subscription;
            partition.subscriptions.push(position);
        }
        out.push(partition);
    }
    (out, None)
}

#[weir_rpc::async_service]
impl Metadata for GrpcContext {
    async fn get(
        &self,
        request: Request<v1::GetMetadataRequest>,
    ) -> RpcResult<v1::GetMetadataResponse> {
        let session = self.session(&request);
        let answers = self.budget().metadata(self.connection(&request));
        let v1::GetMetadataRequest { topics, page_token, known_version, known_digest, only_routes } =
            request.into_inner();
        let behind = Behind::parse(&page_token).or_status()?;
        let wanted = bounds::topics(Names(&session.namespace), &topics).or_status()?;
        let wanted = BTreeSet::from_iter(wanted);
        let held = answers.take(ANSWER_BYTES_MAX).await;
        let cluster = &self.cluster(&session).or_status()?;

        let listed = only_routes.then(|| brokers_of_routes(cluster, &wanted));
        let brokers =
            cluster.brokers().filter(|b| listed.as_ref().is_none_or(|ids| ids.contains(&b.id)));
        let mut head = v1::GetMetadataResponse {
            cluster_id: cluster.id().to_owned(),
            version: cluster.version(),
            brokers: brokers.map(|b| broker(cluster, b, &session.origin.listener)).collect(),
            answered_by: cluster.this_broker().0,
            controller: cluster.leader(METADATA_GROUP).map_or(0, |b| b.0),
            metadata_group: Some(partition(cluster, 0, METADATA_GROUP.0)),
            feature_level: cluster.feature_level(),
            namespace: session.namespace.to_string(),
            rolled_back_brokers: cluster.rolled_back().iter().map(|b| b.0).collect(),
            damaged_brokers: cluster.damaged_brokers().iter().map(|b| b.0).collect(),
            full_brokers: cluster.full_brokers().iter().map(|b| b.0).collect(),
            archive: if only_routes { None } else { cluster.archive().map(archive) },
            ..Default::default()
        };
        if cluster.is_hidden() {
            // clients need these fields to recognize the answer of a broker that is behind
            let v1::GetMetadataResponse { cluster_id, version, namespace, .. } = head;
            head = v1::GetMetadataResponse { cluster_id, version, namespace, ..Default::default() };
        }
        if !cluster.shows_internal_addresses() {
            head.brokers.iter_mut().for_each(|broker| broker.admin_address.clear());
        }

        let topics = |from| wanted_topics(cluster, &wanted, from);
        let subscriptions = |from| cluster.subscriptions(from).take_while(move |_| !only_routes);
        head.unchanged = page_token.is_empty()
            && known_version == Some(head.version)
            && known_digest == digest(cluster, topics(Unbounded), subscriptions(Unbounded));

        let topics = |from| topics(from).map(|t| topic(cluster, t));
        let subscriptions = |from| subscriptions(from).map(|s| subscription(cluster, s));
        let page =
            if head.unchanged { head } else { pages::fill(head, behind, topics, subscriptions) };
        Ok(response::once(Default::default(), EncodedResponse::new(&page, held)))
    }

    async fn describe(
        &self,
        request: Request<v1::DescribeRequest>,
    ) -> RpcResult<v1::DescribeResponse> {
        let session = self.session(&request);
        let answers = self.budget().status(self.connection(&request));
        let v1::DescribeRequest { topics, page_token, only_unhealthy } = request.into_inner();
        let from = StatusPosition::parse(&page_token).or_status()?;
        let topics = bounds::topics(Names(&session.namespace), &topics).or_status()?;
        let held = answers.take(ANSWER_BYTES_MAX).await;
        let cluster = &self.cluster(&session).or_status()?;
        let mut healthy_digest = only_unhealthy.then_some(0);

        let (mut reload_error, mut renamed_store_bytes) = (String::new(), 0);
        if cluster.shows_internal_addresses() {
            renamed_store_bytes = self.metrics().renamed_bytes.get().unsigned_abs();
            reload_error.extend((self.report)().reload_error.chars().take(RELOAD_ERROR_CHARS_MAX));
        }

        let strays = cluster.strays().into_iter();
        let own = v1::DescribeResponse {
            reload_error,
            renamed_store_bytes,
            cluster_id: if cluster.is_hidden() { "" } else { cluster.id() }.to_owned(),
            stray_brokers: Vec::from_iter(
                strays.map(|at| v1::StrayBroker { name: at.name, cluster_id: at.cluster_id }),
            ),
            ..Default::default()
        };

        let bytes_max = ANSWER_BYTES_MAX - prost::Message::encoded_len(&own);
        let (partitions, next) =
            describe_page(cluster, &topics, from, bytes_max, &mut healthy_digest).await;
        let next_page_token = next.map_or(String::new(), StatusPosition::token);
        let broker = if cluster.is_hidden() { 0 } else { cluster.this_broker().0 };
        let page = v1::DescribeResponse {
            broker,
            partitions,
            next_page_token,
            healthy_digest,
            diverged_partitions: cluster.diverged_partitions().await,
            ..own
        };
        Ok(response::once(Default::default(), EncodedResponse::new(&page, held)))
    }
}
