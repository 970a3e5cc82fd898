//! DescribeLogDirs, ListPartitionReassignments, AlterPartitionReassignments and ElectLeaders. The
//! brokers place replicas and elect leaders themselves, so none of these requests changes anything.

use crate::codec::*;
use crate::context::{RequestContext, node_id};
use crate::errors::{self, AdminError, outcome, visible_cluster};
use crate::limits::{Close, check_elements, check_partitions};
use std::collections::{BTreeMap, BTreeSet};
use weir_engine::facade::cluster::ClusterView;
use weir_engine::model::{Assignment, RaftGroupId, ReplicaRecord, Topic};
use weir_security::Action;

/// Name of the one log directory. Its path is not shown to clients.
const LOG_DIR: &str = "/data";
/// Types of elections.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// A broker that has a replica of a partition, or is getting one.
pub(crate) struct Placed {
    pub(crate) node_id: i32,
    pub(crate) is_joining: bool,
    is_leaving: bool,
}

/// Returns the brokers of a partition, each once: the assigned ones, then those that are leaving.
pub(crate) fn of(assignment: &Assignment) -> impl Iterator<Item = Placed> {
    let all = || assignment.replicas.iter().chain(&assignment.leaving);
    all().enumerate().filter_map(move |(at, replica)| {
        let is_leaving = at >= assignment.replicas.len();
        let is_joining = !is_leaving && assignment.is_joining(replica);
        let is_first = all().take(at).all(|earlier| earlier.broker != replica.broker);
        Some(Placed {
            node_id: node_id(replica.broker).filter(|_| is_first)?,
            is_joining,
            is_leaving,
        })
    })
}

fn check_size(
    cx: &RequestContext,
    counts: impl ExactSizeIterator<Item = usize>,
) -> Result<(), Close> {
    check_elements(cx, counts.len())?;
    check_partitions(cx, counts)
}

fn counts(asked: &Option<Vec<AskedPartitions>>) -> impl ExactSizeIterator<Item = usize> {
    asked.as_deref().unwrap_or_default().iter().map(|topic| topic.partitions.len())
}

/// Converts the visible partitions that a request names, or else all. Unknown partitions are left
/// out, as are those for which `convert` returns `None`, and topics without any result.
fn select<T>(
    cx: &RequestContext,
    cluster: &ClusterView<'_>,
    asked: Option<&[AskedPartitions]>,
    convert: impl Fn(i32, RaftGroupId) -> Option<T>,
) -> Vec<(Text, Vec<T>)> {
    let of_topic = |name: &str, topic: &Topic, indexes: &mut dyn Iterator<Item = i32>| {
        let group = |index| Some(RaftGroupId(*topic.groups.get(usize::try_from(index).ok()?)?));
        let found: Vec<T> = indexes.filter_map(|index| convert(index, group(index)?)).collect();
        (!found.is_empty()).then(|| (Text::from(name), found))
    };
    let Some(asked) = asked else {
        let whole = |(name, t): (&str, &Topic)| of_topic(name, t, &mut (0..t.groups.len() as i32));
        return cx.topics(cluster, "").filter_map(whole).collect();
    };
    let mut merged: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
    asked.iter().for_each(|t| merged.entry(&t.topic).or_default().extend(&t.partitions));
    let some = |(name, indexes): (&str, BTreeSet<i32>)| {
        of_topic(name, cluster.topic(&cx.topic_name(name).ok()?)?, &mut indexes.into_iter())
    };
    merged.into_iter().filter_map(some).collect()
}

async fn log_dir(
    cx: &RequestContext,
    asked: Option<&[AskedPartitions]>,
) -> Result<DescribeLogDirsResult, AdminError> {
    let cluster = visible_cluster(cx)?;
    let sizes = cluster.log_bytes().await?;
    let topics = select(cx, &cluster, asked, |partition_index, group| {
        let partition_size = *sizes.get(&group)? as i64;
        Some(DescribeLogDirsPartition { partition_index, partition_size, ..Default::default() })
    });
    let topics =
        topics.into_iter().map(|(name, partitions)| DescribeLogDirsTopic { name, partitions });
    let (total_bytes, usable_bytes) =
        cluster.volume_bytes().map_or((-1, -1), |(size, free)| (size as i64, free as i64));
    let topics = topics.collect();
    let log_dir = LOG_DIR.into();
    Ok(DescribeLogDirsResult { error_code: Code::NONE, log_dir, topics, total_bytes, usable_bytes })
}

/// Handles DescribeLogDirs, which is about the replicas at this broker.
pub(crate) async fn describe_log_dirs(
    cx: &RequestContext,
    DescribeLogDirsRequest { topics }: DescribeLogDirsRequest,
) -> Result<DescribeLogDirsResponse, Close> {
    check_size(cx, counts(&topics))?;
    let found = log_dir(cx, topics.as_deref()).await;
    let (error_code, _) = outcome(cx, &found).await;
    let results = found.into_iter().collect();
    Ok(DescribeLogDirsResponse { throttle_time_ms: 0, error_code, results })
}

/// Describes the move of a partition; `None` unless it gains or loses a broker.
fn ongoing(partition_index: i32, assignment: &Assignment) -> Option<OngoingPartitionReassignment> {
    let those = |is: fn(&Placed) -> bool| of(assignment).filter(is).map(|p| p.node_id).collect();
    of(assignment).any(|p| p.is_joining || p.is_leaving).then(|| OngoingPartitionReassignment {
        partition_index,
        replicas: those(|_| true),
        adding_replicas: those(|p| p.is_joining),
        removing_replicas: those(|p| p.is_leaving),
    })
}

/// Handles ListPartitionReassignments with the moves that the brokers have begun.
pub(crate) async fn list_moves(
    cx: &RequestContext,
    ListPartitionReassignmentsRequest { topics: asked, .. }: ListPartitionReassignmentsRequest,
) -> Result<ListPartitionReassignmentsResponse, Close> {
    check_size(cx, counts(&asked))?;
    let found = visible_cluster(cx).map(|cluster| {
        let moving = |index, group| ongoing(index, cluster.assignment(group)?);
        select(cx, &cluster, asked.as_deref(), moving)
    });
    let (error_code, error_message) = outcome(cx, &found).await;
    let topic = |(name, partitions)| OngoingTopicReassignment { name, partitions };
    let topics = found.into_iter().flatten().map(topic).collect();
    Ok(ListPartitionReassignmentsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        topics,
    })
}

/// Returns the Raft groups of a topic that the caller may describe.
fn groups_of<'a>(
    cx: &RequestContext,
    cluster: &'a ClusterView<'_>,
    name: &str,
) -> Result<&'a [u64], AdminError> {
    let name = cx.topic_name(name)?;
    let Some(topic) = cluster.topic(&name) else {
        let found = cx.broker.listed_topic(&cx.session, Action::Describe, &name);
        // It may have been created a moment ago; its partitions are unknown then.
        return found
            .map(|_| &[][..])
            .map_err(|e| AdminError::new(errors::of_lookup(e.kind), e.message));
    };
    Ok(&topic.groups)
}

fn group_in(groups: &Result<&[u64], AdminError>, index: i32) -> Result<RaftGroupId, AdminError> {
    let groups = groups.as_ref().map_err(AdminError::clone)?;
    let group = usize::try_from(index).ok().and_then(|index| groups.get(index));
    let unknown =
        || AdminError::new(Code::UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist");
    group.map(|id| RaftGroupId(*id)).ok_or_else(unknown)
}

/// Accepts only the replicas that are assigned already. `None` asks to cancel a move.
fn check_reassignment(assignment: &Assignment, wanted: Option<&[i32]>) -> Result<(), AdminError> {
    let assigned = of(assignment).filter(|p| !p.is_leaving).map(|p| p.node_id);
    match wanted {
        Some(wanted) if assigned.eq(wanted.iter().copied()) => Ok(()),
        None if ongoing(0, assignment).is_none() => {
            Err(AdminError::new(Code::NO_REASSIGNMENT_IN_PROGRESS, "the partition is not moving"))
        }
        _ => {
            let text = "the brokers place and balance replicas themselves; \
                        scale the cluster, change the replicas of the topic, \
                        or use `weir cluster move-replica` and `cancel-move`";
            Err(AdminError::new(Code::INVALID_REPLICA_ASSIGNMENT, text))
        }
    }
}

/// Handles AlterPartitionReassignments.
pub(crate) async fn reassign(
    cx: &RequestContext,
    request: AlterPartitionReassignmentsRequest,
) -> Result<AlterPartitionReassignmentsResponse, Close> {
    check_size(cx, request.topics.iter().map(|topic| topic.partitions.len()))?;
    let cluster = cx.broker.cluster(&cx.session).map_err(|_| Close)?;
    let mut responses = Vec::new();
    for ReassignableTopic { name, partitions: wanted } in request.topics {
        let groups = groups_of(cx, &cluster, &name);
        let mut partitions = Vec::new();
        for ReassignablePartition { partition_index, replicas } in wanted {
            let checked = group_in(&groups, partition_index).and_then(|group| {
                let assignment = cluster.assignment(group).expect("each partition has one");
                check_reassignment(assignment, replicas.as_deref())
            });
            let (error_code, error_message) = outcome(cx, &checked).await;
            partitions.push(ReassignablePartitionResponse {
                partition_index,
                error_code,
                error_message,
            });
        }
        responses.push(ReassignableTopicResponse { name, partitions });
    }
    Ok(AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        responses,
        ..Default::default()
    })
}

/// Returns why an election changes nothing now.
fn election(
    cluster: &ClusterView<'_>,
    election_type: i8,
    group: RaftGroupId,
) -> (Code, &'static str) {
    let preferred = cluster.assignment(group).and_then(|assignment| assignment.replicas.first());
    let is_preferred = |id| preferred.is_some_and(|ReplicaRecord { broker, .. }| *broker == id);
    match (election_type, cluster.leader(group)) {
        (PREFERRED, Some(leader)) if is_preferred(leader.0) => {
            (Code::ELECTION_NOT_NEEDED, "the preferred replica leads")
        }
        (PREFERRED, _) => (
            Code::PREFERRED_LEADER_NOT_AVAILABLE,
            "the preferred replica takes over by itself once it is healthy and in sync; wait",
        ),
        (UNCLEAN, Some(_)) => (Code::ELECTION_NOT_NEEDED, "the partition has a leader"),
        (UNCLEAN, None) => (
            Code::ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "there are no unclean elections; start a majority of the replicas",
        ),
        _ => (Code::INVALID_REQUEST, "the type of the election is unknown"),
    }
}

/// Handles ElectLeaders.
pub(crate) async fn elect_leaders(
    cx: &RequestContext,
    ElectLeadersRequest { election_type, topic_partitions, .. }: ElectLeadersRequest,
) -> Result<ElectLeadersResponse, Close> {
    check_size(cx, counts(&topic_partitions))?;
    let cluster = cx.broker.cluster(&cx.session).map_err(|_| Close)?;
    let result = |partition_id, group| {
        let (error_code, text) = election(&cluster, election_type, group);
        PartitionResult { partition_id, error_code, error_message: Some(text.into()) }
    };
    let mut response = ElectLeadersResponse::default();
    let mut topics = Vec::new();
    if topic_partitions.is_none() {
        (response.error_code, _) = outcome(cx, &visible_cluster(cx)).await;
        let is_needed = |result: &PartitionResult| result.error_code != Code::ELECTION_NOT_NEEDED;
        topics = select(cx, &cluster, None, |id, group| Some(result(id, group)).filter(is_needed));
    }
    for AskedPartitions { topic, partitions } in topic_partitions.into_iter().flatten() {
        let groups = groups_of(cx, &cluster, &topic);
        let mut results = Vec::new();
        for partition_id in partitions {
            let group = group_in(&groups, partition_id);
            let (error_code, error_message) = outcome(cx, &group).await;
            let refused = PartitionResult { partition_id, error_code, error_message };
            results.push(group.map_or(refused, |group| result(partition_id, group)));
        }
        topics.push((topic, results));
    }
    let topic = |(topic, partition_result)| ReplicaElectionResult { topic, partition_result };
    response.replica_election_results = topics.into_iter().map(topic).collect();
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_lists_each_broker_once_and_cannot_be_cancelled() {
        let replica = |(id, broker)| ReplicaRecord { id, broker, learner: false };
        // Broker 4 replaces broker 1, and the replica of broker 3 is rebuilt.
        let moving = Assignment {
            replicas: [(20, 4), (12, 2), (21, 3)].map(replica).into(),
            leaving: [(11, 1), (13, 3)].map(replica).into(),
            joining_from: 20,
            ..Default::default()
        };
        let shown = ongoing(0, &moving).unwrap();
        assert_eq!(shown.replicas, [4, 2, 3, 1]);
        assert_eq!((shown.adding_replicas, shown.removing_replicas), (vec![4, 3], vec![1]));
        let code = |wanted| check_reassignment(&moving, wanted).err().map(|refusal| refusal.code.0);
        assert_eq!(
            [None, Some(&[4, 2, 3][..]), Some(&[2, 4, 3])].map(code),
            [Some(39), None, Some(39)]
        );
    }

    #[test]
    fn a_broker_whose_id_clients_cannot_use_is_left_out() {
        let replica = |broker| ReplicaRecord { broker, ..Default::default() };
        let replicas = [1, 1 << 30, (1 << 32) + 2].map(replica).into();
        assert!(of(&Assignment { replicas, ..Default::default() }).map(|p| p.node_id).eq([1]));
    }
}
