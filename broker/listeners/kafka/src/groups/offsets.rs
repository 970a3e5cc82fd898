//! OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete.

use super::members::caller;
use super::{RESPONSE_BYTES_MAX, ask, code, collect, each, name_once, outcome, topic_code};
use crate::codec::*;
use crate::context::RequestContext;
use crate::limits::{Close, check_elements, check_partitions};
use crate::transactions;
use futures::StreamExt as _;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use weir_engine::groups::GroupFailure;
use weir_engine::groups::records::{Group, Offset};
use weir_engine::groups::requests::*;

/// Bytes of an offset in a response, beside its metadata.
const OFFSET_BYTES: usize = 64;

/// Returns the id of a topic whose offsets the caller may change, and its number of partitions.
fn resolve(cx: &RequestContext, topic: &str) -> Result<(u64, u32), Code> {
    let found = cx.topic_name(topic).and_then(|full| cx.broker.groups.topic_id(&cx.session, &full));
    found.map_err(|error| topic_code(cx, &error))
}

/// Returns the id of the topic and the number of the partition, if that exists.
fn place(topic: Result<(u64, u32), Code>, index: i32) -> Result<(u64, u32), Code> {
    let (id, count) = topic?;
    let partition = u32::try_from(index).ok().filter(|partition| *partition < count);
    Ok((id, partition.ok_or(Code::UNKNOWN_TOPIC_OR_PARTITION)?))
}

/// Returns the valid offsets of a commit, and a response with the codes of the others.
fn check_offsets(
    cx: &RequestContext,
    topics: impl Iterator<Item = OffsetCommitRequestTopic>,
) -> (Vec<Offset>, Vec<OffsetCommitResponseTopic>) {
    let mut offsets = BTreeMap::new();
    let check = |topic: OffsetCommitRequestTopic| {
        let found = resolve(cx, &topic.name);
        let check = |wanted: &OffsetCommitRequestPartition| {
            let metadata = wanted.committed_metadata.as_deref().unwrap_or_default();
            let error_code = match place(found, wanted.partition_index) {
                Err(code) => code,
                Ok(_) if metadata.len() > OFFSET_METADATA_BYTES_MAX => {
                    Code::OFFSET_METADATA_TOO_LARGE
                }
                Ok(key @ (topic, partition)) => {
                    let offset = Offset {
                        topic,
                        partition,
                        offset: wanted.committed_offset,
                        leader_epoch: wanted.committed_leader_epoch,
                        metadata: metadata.to_owned(),
                        committed_ms: 0,
                    };
                    offsets.insert(key, offset);
                    Code::NONE
                }
            };
            OffsetCommitResponsePartition { partition_index: wanted.partition_index, error_code }
        };
        OffsetCommitResponseTopic {
            partitions: topic.partitions.iter().map(check).collect(),
            name: topic.name,
        }
    };
    let topics = topics.map(check).collect();
    (offsets.into_values().collect(), topics)
}

/// Gives the valid offsets of a commit its outcome.
fn complete(topics: &mut [OffsetCommitResponseTopic], error_code: Code) {
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions.filter(|p| p.error_code == Code::NONE).for_each(|p| p.error_code = error_code);
}

/// Answers OffsetCommit, once the offsets are replicated.
pub(crate) async fn commit(
    cx: &RequestContext,
    request: OffsetCommitRequest,
) -> Result<OffsetCommitResponse, Close> {
    check_elements(cx, request.topics.len())?;
    let (offsets, mut topics) = check_offsets(cx, request.topics.into_iter());
    let generation = request.generation_id_or_member_epoch;
    let by = caller(&request.member_id, request.group_instance_id.as_deref(), generation);
    let committed = ask(cx, &request.group_id, GroupRequest::Commit(by, offsets)).await;
    complete(&mut topics, outcome(cx, &committed));
    Ok(OffsetCommitResponse { topics, ..Default::default() })
}

/// Answers TxnOffsetCommit, once the offsets are replicated. They await their transaction's end.
pub(crate) async fn commit_pending(
    cx: &RequestContext,
    mut request: TxnOffsetCommitRequest,
) -> Result<TxnOffsetCommitResponse, Close> {
    check_elements(cx, request.topics.len())?;
    let partition = |wanted: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: wanted.partition_index,
        committed_offset: wanted.committed_offset,
        committed_leader_epoch: wanted.committed_leader_epoch,
        committed_metadata: wanted.committed_metadata,
    };
    let wanted = request.topics.drain(..).map(|topic| OffsetCommitRequestTopic {
        name: topic.name,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    });
    let (offsets, mut topics) = check_offsets(cx, wanted);
    let error_code = match transactions::committer(cx, &request).await {
        Ok(producer) => {
            let instance_id = request.group_instance_id.as_deref();
            let by = caller(&request.member_id, instance_id, request.generation_id);
            let commit = GroupRequest::CommitPending(by, offsets, producer);
            match outcome(cx, &ask(cx, &request.group_id, commit).await) {
                // producers know only the codes of the classic protocol
                Code::STALE_MEMBER_EPOCH | Code::FENCED_MEMBER_EPOCH | Code::GROUP_ID_NOT_FOUND => {
                    Code::ILLEGAL_GENERATION
                }
                code => code,
            }
        }
        Err(code) => code,
    };
    complete(&mut topics, error_code);
    Ok(TxnOffsetCommitResponse { topics, throttle_time_ms: 0 })
}

/// Answers OffsetFetch.
pub(crate) async fn fetch_offsets(
    cx: &RequestContext,
    request: OffsetFetchRequest,
) -> Result<OffsetFetchResponse, Close> {
    let OffsetFetchRequest { group_id, topics, mut groups, require_stable } = request;
    if cx.version < 8 {
        groups.push(OffsetFetchRequestGroup { group_id, topics, ..Default::default() });
    }
    let topics = groups.iter().flat_map(|group| group.topics.iter().flatten());
    let partitions = topics.map(|topic| topic.partition_indexes.len().max(1));
    check_elements(cx, groups.len())?;
    check_partitions(cx, partitions)?;
    let mut seen = HashSet::new();
    let read = |group: OffsetFetchRequestGroup| {
        let name = name_once(cx, &group.group_id, &mut seen);
        async move { (group, async { cx.broker.groups.stored(&cx.session, &name?).await }.await) }
    };
    let mut bytes = 0;
    let part = |(group, stored)| (fetched(cx, group, stored, require_stable, &mut bytes), bytes);
    let mut groups = collect(cx, each(groups, read).map(part)).await?;
    Ok(match groups.pop_if(|_| cx.version < 8) {
        Some(OffsetFetchResponseGroup { topics, error_code, .. }) => {
            OffsetFetchResponse { topics, error_code, ..Default::default() }
        }
        None => OffsetFetchResponse { groups, ..Default::default() },
    })
}

/// Returns the requested offsets of one group. `bytes` counts the offsets of the response.
fn fetched(
    cx: &RequestContext,
    OffsetFetchRequestGroup { group_id, topics, .. }: OffsetFetchRequestGroup,
    stored: Result<Option<Arc<Group>>, GroupFailure>,
    requires_stable: bool,
    bytes: &mut usize,
) -> OffsetFetchResponseGroup {
    let error_code =
        if *bytes < RESPONSE_BYTES_MAX { outcome(cx, &stored) } else { Code::INVALID_REQUEST };
    // Version 1 has no code for the group, so each partition carries it.
    if error_code != Code::NONE && cx.version >= 2 {
        return OffsetFetchResponseGroup { group_id, error_code, topics: Vec::new() };
    }
    let group = stored.ok().flatten();
    let visible = |group: &Group| cx.broker.groups.visible_offsets(&cx.session, group);
    let stored = group.as_deref().map_or_else(Vec::new, visible);
    let stored: BTreeMap<&str, &[Offset]> =
        stored.iter().filter_map(|of| Some((cx.short_name(&of.topic)?, &of.offsets[..]))).collect();
    let whole = |(name, offsets): (&&str, &&[Offset])| OffsetFetchRequestTopic {
        name: (*name).into(),
        partition_indexes: offsets.iter().map(|offset| offset.partition as i32).collect(),
    };
    let topic = |OffsetFetchRequestTopic { name, partition_indexes }| {
        let offsets = stored.get(&*name).copied().unwrap_or_default();
        let full = cx.topic_name(&name).ok();
        let denial = full.as_ref().and_then(|t| cx.broker.groups.check_topic(&cx.session, t).err());
        let error_code = denial.map_or(error_code, |error| topic_code(cx, &error));
        let checked = full.filter(|_| requires_stable && error_code == Code::NONE);
        let route = checked.and_then(|full| cx.broker.partition_route(&full, 0));
        let is_unstable = |index: i32| {
            let of = group.as_ref().zip(route);
            of.is_some_and(|(group, route)| group.is_pending(route.topic_id, index as u32))
        };
        let partition = |partition_index: i32| {
            let is_unstable = is_unstable(partition_index);
            let error_code = if is_unstable { Code::UNSTABLE_OFFSET_COMMIT } else { error_code };
            let at =
                offsets.binary_search_by_key(&i64::from(partition_index), |o| o.partition.into());
            let fits = *bytes < RESPONSE_BYTES_MAX;
            let found = at.ok().filter(|_| fits && !is_unstable).map(|at| &offsets[at]);
            *bytes += OFFSET_BYTES + found.map_or(0, |offset| offset.metadata.len());
            OffsetFetchResponsePartition {
                partition_index,
                committed_offset: found.map_or(-1, |offset| offset.offset),
                committed_leader_epoch: found.map_or(-1, |offset| offset.leader_epoch),
                metadata: Some(
                    found.map(|offset| offset.metadata.as_str().into()).unwrap_or_default(),
                ),
                error_code: if fits { error_code } else { Code::INVALID_REQUEST },
            }
        };
        OffsetFetchResponseTopic {
            name,
            partitions: partition_indexes.into_iter().map(partition).collect(),
        }
    };
    let wanted = topics.unwrap_or_else(|| stored.iter().map(whole).collect());
    OffsetFetchResponseGroup {
        group_id,
        error_code,
        topics: wanted.into_iter().map(topic).collect(),
    }
}

/// Answers OffsetDelete.
pub(crate) async fn delete_offsets(
    cx: &RequestContext,
    request: OffsetDeleteRequest,
) -> Result<OffsetDeleteResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len().max(1)))?;
    let mut wanted = Vec::new();
    let mut topics = Vec::new();
    for OffsetDeleteRequestTopic { name, partitions } in request.topics {
        let found = resolve(cx, &name);
        let places =
            || partitions.iter().map(|p| (p.partition_index, place(found, p.partition_index)));
        let existing = places().filter_map(|(_, place)| Some(place.ok()?.1)).collect();
        let topic = found.map_or(0, |(id, _)| id);
        wanted.push(NamedPartitions { topic, name: name.to_string(), partitions: existing });
        let answer =
            |(partition_index, place): (i32, Result<_, Code>)| OffsetCommitResponsePartition {
                partition_index,
                error_code: place.err().unwrap_or_default(),
            };
        topics.push(OffsetCommitResponseTopic { name, partitions: places().map(answer).collect() });
    }
    let results = match ask(cx, &request.group_id, GroupRequest::DeleteOffsets(wanted)).await {
        Ok(GroupAnswer::Each(results)) => results,
        other => {
            let error_code = outcome(cx, &other);
            return Ok(OffsetDeleteResponse { error_code, ..Default::default() });
        }
    };
    for (topic, result) in topics.iter_mut().zip(results) {
        let error_code = result.err().map_or(Code::NONE, |error| code(cx, &error.into()));
        complete(std::slice::from_mut(topic), error_code);
    }
    Ok(OffsetDeleteResponse { topics, ..Default::default() })
}
