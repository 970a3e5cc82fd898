//! ListOffsets, OffsetForLeaderEpoch and DeleteRecords: the positions in a partition's log.

use crate::codec::*;
use crate::context::RequestContext;
use crate::limits::{Close, check_partitions};
use crate::partition::{self, code, epoch, throttle_time};
use futures::future::join_all;
use std::collections::HashSet;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::facade::log::OpenLog;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
/// Partitions of a topic whose records are deleted at the same time, so that they share a sync.
const DELETIONS_MAX: usize = 256;
/// Longest wait of a request for the end of transactions whose records it deletes.
const STABLE_WITHIN: Duration = Duration::from_secs(5);

pub(crate) async fn list_offsets(
    cx: &RequestContext,
    request: ListOffsetsRequest,
) -> Result<ListOffsetsResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len()))?;
    cx.broker.admit_reads(&cx.session).await;
    let mut topics = Vec::new();
    let mut searched = HashSet::new();
    for ListOffsetsTopic { name, partitions: wanted } in request.topics {
        let mut partitions = Vec::with_capacity(wanted.len());
        for wanted in &wanted {
            let refused =
                |error_code| ListOffsetsPartitionResponse { error_code, ..Default::default() };
            let found = list_offset(cx, &name, wanted, request.isolation_level, &mut searched);
            let found = found.await.unwrap_or_else(refused);
            let partition_index = wanted.partition_index;
            partitions.push(ListOffsetsPartitionResponse { partition_index, ..found });
        }
        topics.push(ListOffsetsTopicResponse { name, partitions });
    }
    let throttle_time_ms = throttle_time(cx.broker.read_pause_ms(&cx.session));
    Ok(ListOffsetsResponse { throttle_time_ms, topics })
}

/// Opens a partition unless the request has named it before. A search is too expensive for that.
async fn open_once<'a>(
    cx: &'a RequestContext,
    topic: &Text,
    index: i32,
    expected_epoch: i32,
    searched: &mut HashSet<(String, u32)>,
) -> Result<OpenLog<'a>, Code> {
    let at = partition::find(cx, topic, None, index)?;
    let log = partition::open(cx, &at, expected_epoch).await?;
    searched.insert((at.topic, at.partition)).then_some(log).ok_or(Code::INVALID_REQUEST)
}

async fn list_offset(
    cx: &RequestContext,
    topic: &Text,
    wanted: &ListOffsetsPartition,
    isolation_level: i8,
    searched: &mut HashSet<(String, u32)>,
) -> Result<ListOffsetsPartitionResponse, Code> {
    let log =
        open_once(cx, topic, wanted.partition_index, wanted.current_leader_epoch, searched).await?;
    let log = log.with_isolation(partition::isolation(isolation_level));
    let with_term = async |offset: u64| {
        log.term_at(offset).await.map(|term| Some((offset, -1, term))).map_err(|error| code(&error))
    };

    let found = match wanted.timestamp {
        LATEST => Some((log.visible_end(), -1, Some(log.term))),
        EARLIEST => with_term(log.start_offset()).await?,
        EARLIEST_LOCAL => with_term(log.local_start_offset()).await?,
        LATEST_TIERED => match log.last_archived_offset().await.map_err(|error| code(&error))? {
            Some(offset) => with_term(offset).await?,
            None => None,
        },
        MAX_TIMESTAMP | 0.. => {
            let found = log.find_timestamp(Some(wanted.timestamp).filter(|ms| *ms >= 0)).await;
            found.map_err(|error| code(&error))?.map(|f| (f.offset, f.timestamp_ms, Some(f.term)))
        }
        _ => return Err(Code::UNSUPPORTED_VERSION),
    };
    Ok(found.map_or_else(Default::default, |(offset, timestamp, term)| {
        let offset = offset as i64;
        let leader_epoch = term.map_or(-1, epoch);
        ListOffsetsPartitionResponse { offset, timestamp, leader_epoch, ..Default::default() }
    }))
}

pub(crate) async fn offset_for_leader_epoch(
    cx: &RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> Result<OffsetForLeaderEpochResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len()))?;
    cx.broker.admit_reads(&cx.session).await;
    let mut topics = Vec::new();
    let mut searched = HashSet::new();
    for OffsetForLeaderTopic { topic, partitions: wanted } in request.topics {
        let mut partitions = Vec::with_capacity(wanted.len());
        for wanted in &wanted {
            let refused = |error_code| EpochEndOffset { error_code, ..Default::default() };
            let found =
                end_of_epoch(cx, &topic, wanted, &mut searched).await.unwrap_or_else(refused);
            partitions.push(EpochEndOffset { partition: wanted.partition, ..found });
        }
        topics.push(OffsetForLeaderTopicResult { topic, partitions });
    }
    Ok(OffsetForLeaderEpochResponse { throttle_time_ms: 0, topics })
}

/// Every term up to the current one counts as an epoch, which may have no records.
async fn end_of_epoch(
    cx: &RequestContext,
    topic: &Text,
    wanted: &OffsetForLeaderPartition,
    searched: &mut HashSet<(String, u32)>,
) -> Result<EpochEndOffset, Code> {
    let log = open_once(cx, topic, wanted.partition, wanted.current_leader_epoch, searched).await?;
    let Some(term) = u64::try_from(wanted.leader_epoch).ok().filter(|term| *term <= log.term)
    else {
        return Ok(EpochEndOffset::default());
    };
    let end_offset = log.end_of_term(term).await.map_err(|error| code(&error))? as i64;
    Ok(EpochEndOffset { leader_epoch: wanted.leader_epoch, end_offset, ..Default::default() })
}

pub(crate) async fn delete_records(
    cx: &RequestContext,
    request: DeleteRecordsRequest,
) -> Result<DeleteRecordsResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len()))?;
    let timeout = Duration::from_millis(request.timeout_ms.try_into().unwrap_or(0));
    let deadline = Instant::now() + timeout.min(STABLE_WITHIN);
    let mut topics = Vec::new();
    for DeleteRecordsTopic { name, partitions: wanted } in request.topics {
        let mut partitions = Vec::with_capacity(wanted.len());
        for some in wanted.chunks(DELETIONS_MAX) {
            let deletions = some.iter().map(|wanted| delete(cx, &name, wanted, deadline));
            partitions.extend(join_all(deletions).await);
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    Ok(DeleteRecordsResponse { throttle_time_ms: 0, topics })
}

async fn delete(
    cx: &RequestContext,
    topic: &Text,
    &DeleteRecordsPartition { partition_index, offset }: &DeleteRecordsPartition,
    deadline: Instant,
) -> DeleteRecordsPartitionResult {
    tokio::task::coop::consume_budget().await;
    let deleted = async {
        let at = partition::find(cx, topic, None, partition_index)?;
        let before = (offset != LATEST).then(|| u64::try_from(offset)).transpose();
        let before = before.map_err(|_| Code::OFFSET_OUT_OF_RANGE)?;
        let delete = || async {
            cx.broker.delete_records(&cx.session, &at, before).await.map_err(|error| code(&error))
        };
        match (delete().await, before) {
            // An open transaction keeps its records, and its producer learns of its end first.
            (Err(Code::POLICY_VIOLATION), Some(before)) if Instant::now() < deadline => {
                let _ = timeout_at(deadline, await_stable(cx, &at, before)).await;
                delete().await
            }
            (deleted, _) => deleted,
        }
    };
    let (low_watermark, error_code) =
        deleted.await.map_or_else(|code| (-1, code), |start| (start as i64, Code::NONE));
    DeleteRecordsPartitionResult { partition_index, low_watermark, error_code }
}

/// Waits until no transaction is open before an offset. A caller that may not read does not wait.
async fn await_stable(cx: &RequestContext, at: &TopicPartition, before: u64) {
    while let Ok(log) = cx.broker.open_log(&cx.session, at).await
        && log.stable_offset() < before.min(log.high_watermark())
    {
        log.changed().await;
    }
}
