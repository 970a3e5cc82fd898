//! Produce and InitProducerId. `acks=1` is served as `acks=all`.

use crate::codec::*;
use crate::context::{Reply, RequestContext};
use crate::limits::check_partitions;
use crate::partition::{self, TOPIC_IDS_FROM, leader_hint, throttle_time};
use crate::transactions::{self, Enlisted, Sent};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use weir_engine::error::{Error, ErrorKind, Retry};
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::model::{BatchError, BatchHeader};
use weir_engine::publish::{Batch, RequestAppender, Stored};

/// Earlier versions have the old message formats. They are advertised nevertheless, because old
/// versions of librdkafka would not compress otherwise.
const VERSION_MIN: i16 = 3;
/// Memory of a partition's outcome until it is written, in bytes.
const OUTCOME_BYTES: usize = 1_024;
/// Longest wait for quotas, memory and slow partitions. By then the client has repeated the request
/// elsewhere. A request with `acks=0` is never repeated, so it waits as long as necessary.
const SUBMITTED_WITHIN: Duration = Duration::from_secs(60);
/// Position of the magic byte in all message formats.
const MAGIC_AT: usize = 16;

/// Submits the batches of a request. The reply follows once all of them are committed or refused.
pub(crate) async fn produce(
    cx: &mut RequestContext,
    appender: &mut Option<RequestAppender>,
    enlisted: &mut Enlisted,
    request: ProduceRequest,
) -> Reply<ProduceResponse> {
    if check_partitions(cx, request.topic_data.iter().map(|t| t.partition_data.len())).is_err() {
        return Reply::Close;
    }
    let refusal = match request.acks {
        _ if cx.version < VERSION_MIN => Some(Code::UNSUPPORTED_VERSION),
        -1..=1 => None,
        _ => Some(Code::INVALID_REQUIRED_ACKS),
    };
    let count: usize = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    let deadline = Instant::now() + SUBMITTED_WITHIN;
    let may_expire = request.acks != 0;
    let charge = tokio::select! {
        biased;
        charge = cx.charge_outcomes(count * OUTCOME_BYTES) => charge,
        () = sleep_until(deadline), if may_expire => return overdue(cx),
    };
    cx.held.push(charge);
    let mut sent: Vec<Sent> = Vec::with_capacity(count);
    for topic in &request.topic_data {
        let id = (cx.version >= TOPIC_IDS_FROM).then_some(topic.topic_id);
        sent.extend(topic.partition_data.iter().map(|data| {
            let at =
                refusal.map_or_else(|| partition::find(cx, &topic.name, id, data.index), Err)?;
            Ok((at, data.records.clone().unwrap_or_default()))
        }));
    }
    tokio::select! {
        biased;
        () = enlisted.add(cx, request.transactional_id.as_ref(), &mut sent) => {}
        () = sleep_until(deadline), if may_expire => return overdue(cx),
    }
    let batches = sent.iter().flatten().map(|(at, data)| batch(at, data, cx.frame_bytes)).collect();
    let appender = appender.get_or_insert_with(|| cx.broker.appender(&cx.session));
    let submitted = tokio::select! {
        biased;
        submitted = appender.submit(&cx.session, batches) => submitted,
        () = sleep_until(deadline), if may_expire => return overdue(cx),
    };
    let cx = cx.detached();
    Reply::Later(Box::pin(async move {
        let throttle_time_ms = throttle_time(submitted.pause_ms);
        let acks = request.acks;
        let outcomes = submitted.outcomes().await;
        let mut if_fenced = Code::INVALID_PRODUCER_EPOCH;
        if let Some(id) = &request.transactional_id
            && let Some(batch) = first_fenced(&sent, &outcomes)
        {
            // boxed, so that other requests do not pay for the size of the future
            if_fenced = Box::pin(transactions::code_of_fenced(&cx, id, batch)).await;
        }

        let response = respond(&cx, request, sent, outcomes, if_fenced);
        let mut partitions = response.responses.iter().flat_map(|t| &t.partition_responses);
        match acks {
            // Only the end of its connection makes such a client refresh its metadata.
            0 if partitions.any(|partition| partition.error_code != Code::NONE) => {
                cx.connection.disconnect.fault("a Produce request with acks=0 failed");
                Reply::Close
            }
            0 => Reply::Nothing,
            _ => Reply::Now(ProduceResponse { throttle_time_ms, ..response }),
        }
    }))
}

/// All transactional batches of a request have one producer, so the first stands for the others.
fn first_fenced<'a>(sent: &'a [Sent], outcomes: &[Result<Stored, Error>]) -> Option<&'a Bytes> {
    let is_fenced = |outcome: &Result<Stored, Error>| {
        outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Fenced)
    };
    let (_, batch) = sent.iter().flatten().nth(outcomes.iter().position(is_fenced)?)?;
    Some(batch)
}

fn overdue(cx: &RequestContext) -> Reply<ProduceResponse> {
    cx.count_refusal(ErrorKind::Throttled.reason());
    cx.connection.disconnect.fault("a Produce request waited too long to be admitted");
    Reply::Close
}

/// A slice keeps its whole frame in memory for as long as the log does, so a small one is copied.
fn batch(at: &TopicPartition, data: &Bytes, frame_bytes: usize) -> Batch {
    let is_small = data.len() < frame_bytes / 2;
    let data = if is_small { Bytes::copy_from_slice(data) } else { data.clone() };
    Batch { topic: at.topic.clone(), topic_id: at.topic_id, partition: at.partition, data }
}

fn respond(
    cx: &RequestContext,
    request: ProduceRequest,
    sent: Vec<Sent>,
    outcomes: Vec<Result<Stored, Error>>,
    if_fenced: Code,
) -> ProduceResponse {
    let mut sent = sent.into_iter();
    let mut outcomes = outcomes.into_iter();
    let mut node_endpoints = Vec::new();
    let mut of_partition = |index| {
        let mut response =
            PartitionProduceResponse { index, base_offset: -1, ..Default::default() };
        match sent.next().expect("one for each partition") {
            Err(code) => response.error_code = code,
            Ok((at, data)) => match outcomes.next().expect("one for each submitted batch") {
                Ok(Stored { base_offset, start_offset, timestamp_ms }) => {
                    response.base_offset = base_offset as i64;
                    response.log_start_offset = start_offset as i64;
                    response.log_append_time_ms = timestamp_ms.map_or(-1, |ms| ms as i64);
                }
                Err(error) => {
                    response.error_code = code(&error, &data, if_fenced);
                    response.error_message = Some(error.message.into());
                    response.current_leader =
                        leader_hint(cx, response.error_code, &at, &mut node_endpoints);
                }
            },
        }
        response
    };
    let responses = request.topic_data.into_iter().map(|topic| TopicProduceResponse {
        partition_responses: topic.partition_data.iter().map(|p| of_partition(p.index)).collect(),
        name: topic.name,
        topic_id: topic.topic_id,
    });
    ProduceResponse { responses: responses.collect(), node_endpoints, throttle_time_ms: 0 }
}

fn code(error: &Error, batch: &[u8], if_fenced: Code) -> Code {
    match error.kind {
        ErrorKind::Fenced => if_fenced,
        // The batch must be repeated as it is. Clients do that after this code; after
        // UNKNOWN_PRODUCER_ID, librdkafka can fail permanently.
        ErrorKind::UnknownProducer => Code::NOT_ENOUGH_REPLICAS,
        ErrorKind::InvalidBatch if matches!(batch.get(MAGIC_AT), Some(0 | 1)) => {
            Code::UNSUPPORTED_FOR_MESSAGE_FORMAT
        }
        ErrorKind::InvalidBatch => match BatchHeader::validate(batch) {
            Err(BatchError::Checksum { .. }) => Code::CORRUPT_MESSAGE,
            Err(BatchError::Length { declared, found }) if i64::from(declared) > found as i64 => {
                Code::CORRUPT_MESSAGE
            }
            Err(BatchError::Codec(_)) => Code::UNSUPPORTED_COMPRESSION_TYPE,
            _ => Code::INVALID_RECORD,
        },
        _ => partition::code(error),
    }
}

/// Gives an idempotent producer a new id, also if it names its previous one, as Kafka does.
pub(crate) async fn init_producer_id(
    cx: &RequestContext,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refused = |error_code| InitProducerIdResponse {
        error_code,
        producer_epoch: -1,
        ..Default::default()
    };
    if let Some(id) = &request.transactional_id {
        return transactions::init(cx, id, &request).await;
    }
    match cx.broker.next_producer_id(&cx.session).await {
        Ok(id) => InitProducerIdResponse { producer_id: id as i64, ..Default::default() },
        Err(error) if error.kind == ErrorKind::Denied => {
            refused(Code::CLUSTER_AUTHORIZATION_FAILED)
        }
        Err(error) if error.kind.retry() == Retry::Never => refused(Code::UNKNOWN_SERVER_ERROR),
        Err(_) => refused(Code::COORDINATOR_LOAD_IN_PROGRESS),
    }
}
