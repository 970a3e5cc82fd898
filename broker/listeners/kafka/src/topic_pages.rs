//! DescribeTopicPartitions: the topics of a Metadata answer, by name and in pages.

use crate::codec::*;
use crate::context::RequestContext;
use crate::limits::{Close, check_elements};
use crate::metadata::{self, Delayed};
use std::ops::Range;

/// Limit of the partitions in a page, as Kafka's `max.request.partition.size.limit`.
const PAGE_PARTITIONS_MAX: i32 = 2_000;

/// The topics of a page, each with a range of partitions, and the beginning of the next page.
type Page = (Vec<(Text, Range<i32>)>, Option<Cursor>);

/// Takes up to `limit` partitions of topics, which are given with their numbers of partitions.
fn page<'a>(topics: impl Iterator<Item = (&'a str, i32)>, from: &Cursor, mut limit: i32) -> Page {
    let mut taken = Vec::new();
    let first = &*from.topic_name;
    for (name, count) in topics {
        let start = if name == first { from.partition_index } else { 0 };
        let next = |partition_index| Some(Cursor { topic_name: name.into(), partition_index });
        if limit == 0 {
            return (taken, next(start));
        }
        let end = start.saturating_add(limit);
        taken.push((name.into(), start..end));
        if end < count {
            return (taken, next(end));
        }
        limit -= (count - start).max(0);
    }
    (taken, None)
}

fn plan(cx: &RequestContext, names: &[Text], from: &Cursor, limit: i32) -> Option<Page> {
    let cluster = cx.broker.cluster(&cx.session).ok()?;
    if names.is_empty() {
        let all = cx.topics(&cluster, &from.topic_name);
        return Some(page(all.map(|(name, topic)| (name, topic.groups.len() as i32)), from, limit));
    }
    let count = |name: &str| Some(cluster.topic(&cx.topic_name(name).ok()?)?.groups.len() as i32);
    let left = names.iter().filter(|name| **name >= from.topic_name);
    Some(page(left.map(|name| (&**name, count(name).unwrap_or(0))), from, limit))
}

fn convert(of: MetadataResponsePartition) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        error_code: Code::NONE,
        partition_index: of.partition_index,
        leader_id: of.leader_id,
        leader_epoch: of.leader_epoch,
        replica_nodes: of.replica_nodes,
        isr_nodes: of.isr_nodes,
        // Java's client fails at null
        eligible_leader_replicas: Some(Vec::new()),
        last_known_elr: Some(Vec::new()),
        offline_replicas: of.offline_replicas,
    }
}

/// Handles DescribeTopicPartitions.
pub(crate) async fn describe(
    cx: &RequestContext,
    delayed: &mut Delayed,
    request: DescribeTopicPartitionsRequest,
) -> Result<DescribeTopicPartitionsResponse, Close> {
    check_elements(cx, request.topics.len())?;
    let mut names: Vec<Text> = request.topics.into_iter().map(|topic| topic.name).collect();
    names.sort_unstable();
    names.dedup();
    let is_named = |at: &Cursor| names.is_empty() || names.contains(&at.topic_name);
    if request.cursor.as_ref().is_some_and(|at| at.partition_index < 0 || !is_named(at)) {
        let refused = |name| DescribeTopicPartitionsResponseTopic {
            error_code: Code::INVALID_REQUEST,
            name: Some(name),
            ..Default::default()
        };
        let topics = names.into_iter().map(refused).collect();
        return Ok(DescribeTopicPartitionsResponse { topics, ..Default::default() });
    }
    let limit = request.response_partition_limit.clamp(1, PAGE_PARTITIONS_MAX);
    let from = request.cursor.unwrap_or_default();
    let (taken, next_cursor) = plan(cx, &names, &from, limit).ok_or(Close)?;
    // Metadata waits briefly for new topics and leaders, and keeps the order of sorted names.
    let mut asked = MetadataRequest { allow_auto_topic_creation: false, ..Default::default() };
    let named =
        |name: &Text| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
    asked.topics = Some(taken.iter().map(|(name, _)| named(name)).collect());
    if taken.is_empty() {
        return Ok(DescribeTopicPartitionsResponse::default());
    }
    let response = metadata::handle(cx, delayed, asked).await?;
    let topics = response.topics.into_iter().zip(taken).map(|(topic, (name, range))| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.filter(|p| range.contains(&p.partition_index));
        DescribeTopicPartitionsResponseTopic {
            error_code: topic.error_code,
            name: Some(name),
            topic_id: topic.topic_id,
            partitions: partitions.map(convert).collect(),
            ..Default::default()
        }
    });
    let topics = topics.collect();
    Ok(DescribeTopicPartitionsResponse { throttle_time_ms: 0, topics, next_cursor })
}
