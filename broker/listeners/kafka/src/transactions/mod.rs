//! The APIs of transactions. This file has those that a producer sends to its coordinator, and any
//! broker accepts them. `implicit.rs` adds partitions for Produce, `admin.rs` serves tools,
//! `marker.rs` moves consumers past aborted batches, and `codes.rs` has the codes of errors.

mod admin;
mod codes;
mod implicit;
mod marker;

pub(crate) use admin::{describe, describe_producers, list, write_markers};
pub(crate) use implicit::{Enlisted, Sent, code_of_fenced};
pub(crate) use marker::mark_if_emptied;

use crate::codec::*;
use crate::context::RequestContext;
use crate::limits::{Close, check_partitions};
use crate::{groups, partition};
use codes::{at_participant, code, fenced_from};
use weir_engine::error::Error;
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::groups::GroupName;
use weir_engine::model::BrokerId;
use weir_engine::transactions::{ProducerEpoch, TransactionName};
use weir_security::{Action, Resource};

/// First version of EndTxn and of TxnOffsetCommit with the second version of transactions
/// (KIP-890). It gives each transaction an epoch, and adds participants without being asked.
const BUMPS_FROM: i16 = 5;

fn name(cx: &RequestContext, id: &str) -> Result<TransactionName, Error> {
    let name = GroupName::new(&cx.session.namespace, id).map_err(|error| Error {
        message: error.message.replace("the id of a group", "a transactional id"),
        ..error
    })?;
    Ok(TransactionName::new(name.full()))
}

/// Refuses what no coordinator gives to a producer of this protocol. Native ones have the id 0.
fn identity(id: i64, epoch: i16) -> Result<ProducerEpoch, Code> {
    let id = u64::try_from(id).ok().filter(|id| *id > 0);
    Ok(ProducerEpoch {
        id: id.ok_or(Code::INVALID_PRODUCER_ID_MAPPING)?,
        epoch: epoch.try_into().map_err(|_| Code::PRODUCER_FENCED)?,
    })
}

/// A transactional producer, as a request names it.
struct Producer<'a> {
    cx: &'a RequestContext,
    name: TransactionName,
    identity: ProducerEpoch,
}

impl<'a> Producer<'a> {
    /// Refuses a caller that may not describe the id. The engine authorizes each change.
    fn new(cx: &'a RequestContext, id: &str, producer_id: i64, epoch: i16) -> Result<Self, Code> {
        let name = name(cx, id).map_err(|error| code(cx, &error))?;
        let on = Resource::TransactionalId(name.scope());
        cx.broker.check_visible(&cx.session, Action::Publish, on).map_err(|e| code(cx, &e))?;
        Ok(Self { cx, name, identity: identity(producer_id, epoch)? })
    }

    async fn enlist(&self, all: &[TopicPartition], group: Option<&GroupName>) -> Result<(), Code> {
        let Self { cx, name, identity } = self;
        let enlisted = cx.broker.transactions.enlist(&cx.session, name, *identity, all, group);
        enlisted.await.map_err(|error| code(cx, &error))
    }

    async fn enlist_group(&self, id: &str) -> Result<(), Code> {
        let cx = self.cx;
        let check = |group| cx.broker.transactions.check_group(&cx.session, &group).map(|()| group);
        let group = GroupName::new(&cx.session.namespace, id).and_then(check);
        self.enlist(&[], Some(&group.map_err(|error| groups::code(cx, &error.into()))?)).await
    }
}

/// Returns the coordinator of a transactional id, or the code and the text of a refusal.
pub(crate) async fn find(cx: &RequestContext, id: &str) -> Result<BrokerId, (Code, String)> {
    let leader = async { cx.broker.transactions.find(&cx.session, &name(cx, id)?).await };
    leader.await.map_err(|error| (code(cx, &error), error.message))
}

/// Answers InitProducerId for a transactional id, once the earlier producer's transaction has ended.
pub(crate) async fn init(
    cx: &RequestContext,
    id: &str,
    request: &InitProducerIdRequest,
) -> InitProducerIdResponse {
    let started = async {
        let name = name(cx, id).map_err(|error| code(cx, &error))?;
        let current = match (request.producer_id, request.producer_epoch) {
            (-1, -1) => None,
            (id, epoch) => Some(identity(id, epoch).map_err(|_| Code::INVALID_REQUEST)?),
        };
        let timeout_ms = request.transaction_timeout_ms.try_into().unwrap_or(0);
        let started = cx.broker.transactions.init_producer(&cx.session, &name, timeout_ms, current);
        started.await.map_err(|error| code(cx, &error))
    };
    let (error_code, producer_id, producer_epoch) = match started.await {
        Ok(next) => (Code::NONE, next.id as i64, next.epoch as i16),
        Err(code) => (fenced_from(cx, 4, code), -1, -1),
    };
    InitProducerIdResponse { error_code, producer_id, producer_epoch, throttle_time_ms: 0 }
}

/// Answers AddPartitionsToTxn. It adds all partitions or none.
pub(crate) async fn add_partitions(
    cx: &RequestContext,
    request: AddPartitionsToTxnRequest,
) -> Result<AddPartitionsToTxnResponse, Close> {
    let AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id,
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: epoch,
        v3_and_below_topics: topics,
        ..
    } = request;
    check_partitions(cx, topics.iter().map(|topic| topic.partitions.len().max(1)))?;
    let producer = Producer::new(cx, &id, producer_id, epoch);
    let mut found = Vec::new();
    for topic in &topics {
        for &index in &topic.partitions {
            tokio::task::coop::consume_budget().await;
            found.push(match &producer {
                Ok(_) => participant(cx, &topic.name, index),
                Err(code) => Err(*code),
            });
        }
    }
    let valid: Vec<_> = found.iter().flatten().cloned().collect();
    let common = match producer {
        Ok(producer) if valid.len() == found.len() => producer.enlist(&valid, None).await.err(),
        _ => Some(Code::OPERATION_NOT_ATTEMPTED),
    };
    let mut codes = found.into_iter().map(|one| one.err().or(common).unwrap_or_default());
    let mut result = |partition_index| AddPartitionsToTxnPartitionResult {
        partition_index,
        partition_error_code: fenced_from(cx, 2, codes.next().expect("one for each partition")),
    };
    let results = topics.into_iter().map(|topic| AddPartitionsToTxnTopicResult {
        name: topic.name,
        results_by_partition: topic.partitions.into_iter().map(&mut result).collect(),
    });
    let results_by_topic_v3_and_below = results.collect();
    Ok(AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() })
}

fn participant(cx: &RequestContext, topic: &Text, index: i32) -> Result<TopicPartition, Code> {
    let at = partition::find(cx, topic, None, index)?;
    let checked = cx.broker.transactions.check_partition(&cx.session, &at);
    checked.map(|()| at).map_err(|error| groups::topic_code(cx, &error))
}

/// Answers AddOffsetsToTxn.
pub(crate) async fn add_offsets(
    cx: &RequestContext,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id } =
        request;
    let added = async {
        let producer = Producer::new(cx, &transactional_id, producer_id, producer_epoch)?;
        producer.enlist_group(&group_id).await
    };
    let error_code = fenced_from(cx, 2, added.await.err().unwrap_or_default());
    AddOffsetsToTxnResponse { error_code, throttle_time_ms: 0 }
}

/// Returns the producer of a TxnOffsetCommit, and adds the group if the version asks for that.
pub(crate) async fn committer(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
) -> Result<ProducerEpoch, Code> {
    let found = async {
        let id = &request.transactional_id;
        let producer = Producer::new(cx, id, request.producer_id, request.producer_epoch)?;
        if cx.version >= BUMPS_FROM {
            producer.enlist_group(&request.group_id).await?;
        }
        Ok(producer.identity)
    };
    found.await.map_err(|code| at_participant(code, Code::COORDINATOR_NOT_AVAILABLE))
}

/// Answers EndTxn, once the decision is replicated.
pub(crate) async fn end(cx: &RequestContext, request: EndTxnRequest) -> EndTxnResponse {
    let EndTxnRequest { transactional_id, producer_id, producer_epoch, committed } = request;
    let ended = async {
        let Producer { name, identity, .. } =
            Producer::new(cx, &transactional_id, producer_id, producer_epoch)?;
        let bumps = cx.version >= BUMPS_FROM;
        let ended = cx.broker.transactions.end(&cx.session, &name, identity, committed, bumps);
        ended.await.map_err(|error| code(cx, &error))
    };
    match ended.await {
        Ok(ProducerEpoch { id, epoch }) => EndTxnResponse {
            producer_id: id as i64,
            producer_epoch: epoch as i16,
            ..Default::default()
        },
        Err(code) => EndTxnResponse { error_code: fenced_from(cx, 2, code), ..Default::default() },
    }
}
