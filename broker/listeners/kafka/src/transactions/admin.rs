//! What Kafka's tools ask about transactions and producers. They see only the transactional ids of
//! this protocol's producers.

use super::codes::{at_participant, code};
use super::name;
use crate::codec::*;
use crate::context::RequestContext;
use crate::groups::{RESPONSE_BYTES_MAX, collect, each};
use crate::limits::{Close, check_elements, check_partitions, close};
use crate::{errors, partition};
use futures::StreamExt as _;
use std::collections::{HashMap, HashSet};
use weir_engine::error::Error;
use weir_engine::groups::GroupName;
use weir_engine::transactions::{
    ListScope, Participant, PartitionProducer, TransactionInfo, TransactionName, TransactionState,
};

/// Memory of an element of a response beside its text, in bytes.
const ELEMENT_BYTES: usize = 64;
/// The states that Kafka has.
const STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

fn state_name(state: TransactionState) -> &'static str {
    match state {
        TransactionState::Idle => "Empty",
        TransactionState::Open | TransactionState::Parked => "Ongoing",
        TransactionState::Committing => "PrepareCommit",
        TransactionState::Aborting => "PrepareAbort",
        TransactionState::Committed => "CompleteCommit",
        TransactionState::Aborted => "CompleteAbort",
    }
}

fn is_kafka(info: &TransactionInfo) -> bool {
    info.producer.id != 0
}

/// The transactions that a listing includes.
#[derive(Clone, Copy, PartialEq)]
enum Listing {
    /// All that this broker coordinates.
    Here,
    /// Those of the whole cluster that have not ended.
    Unfinished,
}

/// Passes each transaction that the caller may describe to `visit`, until that returns false.
async fn visit_all(
    cx: &RequestContext,
    listing: Listing,
    mut visit: impl FnMut(TransactionInfo) -> bool,
) -> Result<(), Error> {
    let is_here = listing == Listing::Here;
    let scope = ListScope { includes_ended: is_here, only_here: is_here, ..Default::default() };
    let mut after = None;
    loop {
        let page = cx.broker.transactions.list(&cx.session, after.as_ref(), scope);
        let page = page.await?;
        after = page.last().map(|last| last.name.clone());
        if after.is_none() || !page.into_iter().filter(is_kafka).all(&mut visit) {
            return Ok(());
        }
    }
}

/// Answers ListTransactions with those that this broker coordinates. Clients ask every broker.
pub(crate) async fn list(
    cx: &RequestContext,
    request: ListTransactionsRequest,
) -> Result<ListTransactionsResponse, Close> {
    let ListTransactionsRequest { state_filters, producer_id_filters, duration_filter, .. } =
        request;
    check_elements(cx, state_filters.len() + producer_id_filters.len())?;
    let is_wanted = |state: &&str| state_filters.iter().any(|wanted| **wanted == **state);
    let states: Vec<_> = STATES.into_iter().filter(is_wanted).collect();
    let producers: HashSet<_> = producer_id_filters.into_iter().collect();
    let now_ms = weir_records::now_ms();
    let passes = |info: &TransactionInfo| {
        let age_ms = now_ms.saturating_sub(info.started_ms) as i64;
        (state_filters.is_empty() || states.contains(&state_name(info.state)))
            && (producers.is_empty() || producers.contains(&(info.producer.id as i64)))
            && age_ms > duration_filter
    };
    let mut transaction_states = Vec::new();
    let mut bytes = 0;
    let mut held = None;
    let mut fits = true;
    let visit = |info: TransactionInfo| {
        if passes(&info) {
            bytes += ELEMENT_BYTES + info.name.scope().len();
            fits = cx.charge(&mut held, bytes);
            transaction_states.push(ListedTransaction {
                transactional_id: GroupName::id_of(info.name.scope()).into(),
                producer_id: info.producer.id as i64,
                transaction_state: state_name(info.state).into(),
            });
        }
        fits
    };
    if let Err(error) = visit_all(cx, Listing::Here, visit).await {
        return Ok(ListTransactionsResponse { error_code: code(cx, &error), ..Default::default() });
    }
    if !fits {
        return Err(close(cx, "KAFKA_FRAME"));
    }
    let unknown = state_filters.into_iter().filter(|wanted| !STATES.contains(&&**wanted));
    let unknown_state_filters = unknown.collect();
    Ok(ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() })
}

/// Answers DescribeTransactions.
pub(crate) async fn describe(
    cx: &RequestContext,
    request: DescribeTransactionsRequest,
) -> Result<DescribeTransactionsResponse, Close> {
    check_elements(cx, request.transactional_ids.len())?;
    let mut seen = HashSet::new();
    let read = |id: Text| {
        let is_first = seen.insert(id.clone());
        async move {
            let found = if is_first { read(cx, &id).await } else { Err(Code::INVALID_REQUEST) };
            (id, found)
        }
    };
    let mut bytes = 0;
    let part = |(transactional_id, found): (Text, Result<TransactionInfo, Code>)| {
        let one = match found {
            Ok(_) if bytes >= RESPONSE_BYTES_MAX => Err(Code::INVALID_REQUEST),
            found => found.map(|info| described(cx, &info)),
        };
        let one = one
            .unwrap_or_else(|error_code| DescribedTransaction { error_code, ..Default::default() });
        let size = |t: &TxnTopic| ELEMENT_BYTES + t.name.byte_count() + size_of_val(&*t.partitions);
        bytes += one.topics.iter().map(size).sum::<usize>();
        (DescribedTransaction { transactional_id, ..one }, bytes)
    };
    let transaction_states = collect(cx, each(request.transactional_ids, read).map(part)).await?;
    Ok(DescribeTransactionsResponse { transaction_states, throttle_time_ms: 0 })
}

async fn read(cx: &RequestContext, id: &Text) -> Result<TransactionInfo, Code> {
    let found = async { cx.broker.transactions.describe(&cx.session, &name(cx, id)?).await };
    let found = found.await.map_err(|error| code(cx, &error))?;
    Some(found).filter(is_kafka).ok_or(Code::TRANSACTIONAL_ID_NOT_FOUND)
}

fn described(cx: &RequestContext, info: &TransactionInfo) -> DescribedTransaction {
    let topic = |all: &[Participant]| {
        let partitions = all.iter().map(|one| one.partition as i32).collect();
        Some(TxnTopic { name: cx.short_name(&all[0].topic)?.into(), partitions })
    };
    DescribedTransaction {
        transaction_state: state_name(info.state).into(),
        transaction_timeout_ms: info.timeout_ms as i32,
        transaction_start_time_ms: if info.started_ms == 0 { -1 } else { info.started_ms as i64 },
        producer_id: info.producer.id as i64,
        producer_epoch: info.producer.epoch as i16,
        topics: info.participants.chunk_by(|a, b| a.topic == b.topic).filter_map(topic).collect(),
        ..Default::default()
    }
}

/// Answers DescribeProducers for partitions that are led here.
pub(crate) async fn describe_producers(
    cx: &RequestContext,
    request: DescribeProducersRequest,
) -> Result<DescribeProducersResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len().max(1)))?;
    cx.broker.admit_reads(&cx.session).await;
    let mut topics = Vec::new();
    let mut seen = HashSet::new();
    let mut bytes = 0;
    let mut held = None;
    for TxnTopic { name, partitions: wanted } in request.topics {
        let mut partitions = Vec::with_capacity(wanted.len());
        for partition_index in wanted {
            tokio::task::coop::consume_budget().await;
            let found = async {
                let at = partition::find(cx, &name, None, partition_index)?;
                if bytes >= RESPONSE_BYTES_MAX || !seen.insert((at.topic.clone(), at.partition)) {
                    return Err(Code::INVALID_REQUEST);
                }
                let found = cx.broker.transactions.producers(&cx.session, &at).await;
                found.map_err(|error| partition::code(&error))
            };
            let found = found.await;
            let error_code = found.as_ref().err().copied().unwrap_or_default();
            let active_producers = Vec::from_iter(found.into_iter().flatten().map(producer_state));
            bytes += size_of_val(&*active_producers);
            if !cx.charge(&mut held, bytes) {
                return Err(close(cx, "KAFKA_FRAME"));
            }
            partitions.push(DescribeProducersPartition {
                partition_index,
                error_code,
                error_message: None,
                active_producers,
            });
        }
        topics.push(DescribeProducersTopic { name, partitions });
    }
    Ok(DescribeProducersResponse { topics, throttle_time_ms: 0 })
}

/// A partition remembers no time of a producer, so one with an open transaction counts as active
/// now. Otherwise `kafka-transactions find-hanging` reports transactions that end while it runs.
fn producer_state(producer: PartitionProducer) -> ProducerState {
    ProducerState {
        producer_id: producer.id as i64,
        producer_epoch: producer.epoch.into(),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.open_from.map_or(-1, |_| weir_records::now_ms() as i64),
        current_txn_start_offset: producer.open_from.map_or(-1, |offset| offset as i64),
        ..Default::default()
    }
}

/// Answers WriteTxnMarkers, with which `kafka-transactions` aborts a transaction. The coordinator
/// aborts it in all its partitions, whichever the marker names.
pub(crate) async fn write_markers(
    cx: &RequestContext,
    WriteTxnMarkersRequest { markers }: WriteTxnMarkersRequest,
) -> Result<WriteTxnMarkersResponse, Close> {
    check_elements(cx, markers.len())?;
    let topics = markers.iter().flat_map(|marker| &marker.topics);
    check_partitions(cx, topics.map(|topic| topic.partitions.len().max(1)))?;
    let mut open = open_transactions(cx, &markers).await;
    let mut results = Vec::new();
    for marker in markers {
        let aborted = match &mut open {
            Ok(open) => abort(cx, &marker, open).await,
            Err(code) => Err(*code),
        };
        // administrative clients repeat this request only after the codes of a partition's leader
        let error_code =
            at_participant(aborted.err().unwrap_or_default(), Code::NOT_LEADER_OR_FOLLOWER);
        let result =
            |partition_index| OffsetCommitResponsePartition { partition_index, error_code };
        let topics = marker.topics.into_iter().map(|topic| WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(result).collect(),
        });
        let producer_id = marker.producer_id;
        results.push(WritableTxnMarkerResult { producer_id, topics: topics.collect() });
    }
    Ok(WriteTxnMarkersResponse { markers: results })
}

/// The name and the epoch of open transactions, by their producer ids.
type Open = HashMap<i64, (TransactionName, i16)>;

async fn open_transactions(
    cx: &RequestContext,
    markers: &[WritableTxnMarker],
) -> Result<Open, Code> {
    errors::visible_cluster(cx).map_err(|refusal| refusal.code)?;
    let wanted: HashSet<_> = markers.iter().map(|marker| marker.producer_id).collect();
    let mut open = Open::new();
    let visit = |TransactionInfo { name, state, producer, .. }| {
        if state == TransactionState::Open && wanted.contains(&(producer.id as i64)) {
            open.insert(producer.id as i64, (name, producer.epoch as i16));
        }
        open.len() < wanted.len()
    };
    visit_all(cx, Listing::Unfinished, visit).await.map_err(|error| code(cx, &error))?;
    Ok(open)
}

async fn abort(
    cx: &RequestContext,
    marker: &WritableTxnMarker,
    open: &mut Open,
) -> Result<(), Code> {
    if marker.transaction_result {
        return Err(Code::INVALID_REQUEST);
    }
    let (name, epoch) = open.remove(&marker.producer_id).ok_or(Code::INVALID_TXN_STATE)?;
    if epoch != marker.producer_epoch {
        return Err(Code::INVALID_PRODUCER_EPOCH);
    }
    cx.broker.transactions.abort(&cx.session, &name).await.map_err(|error| code(cx, &error))
}
