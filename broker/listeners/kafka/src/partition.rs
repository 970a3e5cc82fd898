//! What the APIs about partitions share: finding a partition, comparing leader epochs, and naming
//! the leader in a refusal (KIP-951). A leader epoch is a Raft term. Nothing is forwarded.

use crate::codec::{Code, LeaderIdAndEpoch, NodeEndpoint, Text, Uuid};
use crate::context::{NAME_BYTES_MAX, RequestContext};
use crate::errors;
use std::cmp::Ordering;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::facade::log::OpenLog;
use weir_engine::model::Isolation;
use weir_security::{Action, Resource};

/// First version of Produce and of Fetch that names topics by their ids.
pub(crate) const TOPIC_IDS_FROM: i16 = 13;

/// A term as a leader epoch, or -1 for "unknown" if it does not fit.
pub(crate) fn epoch(term: u64) -> i32 {
    term.try_into().unwrap_or(-1)
}

/// A pause for a quota as `throttle_time_ms`, short enough for a member to stay in its group.
pub(crate) fn throttle_time(pause_ms: u64) -> i32 {
    pause_ms.min(5_000) as i32
}

/// Converts the `isolation_level` of a request. Only 0 shows open and aborted transactions.
pub(crate) fn isolation(level: i8) -> Isolation {
    if level == 0 { Isolation::Uncommitted } else { Isolation::Committed }
}

/// Returns the code of an error about a partition.
pub(crate) fn code(error: &Error) -> Code {
    match errors::code(error.kind) {
        // Java's consumer fails at this code.
        Code::LEADER_NOT_AVAILABLE => Code::NOT_LEADER_OR_FOLLOWER,
        code => code,
    }
}

/// Finds a partition by the id of its topic if the version has one, and otherwise by its name.
pub(crate) fn find(
    cx: &RequestContext,
    name: &Text,
    id: Option<Uuid>,
    partition: i32,
) -> Result<TopicPartition, Code> {
    let (topic, topic_id) = match id {
        Some(id) => visible_by_id(cx, id)?,
        None if name.byte_count() > NAME_BYTES_MAX => return Err(Code::UNKNOWN_TOPIC_OR_PARTITION),
        None => (cx.topic_name(name).map_err(|_| Code::UNKNOWN_TOPIC_OR_PARTITION)?, 0),
    };
    let partition = partition.try_into().map_err(|_| Code::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(TopicPartition { topic, topic_id, partition })
}

/// A caller that may not describe a topic learns neither its name nor that its id exists.
fn visible_by_id(cx: &RequestContext, id: Uuid) -> Result<(String, u64), Code> {
    let (name, id) = cx.topic_by_uuid(id).ok_or(Code::UNKNOWN_TOPIC_ID)?;
    match cx.broker.check_visible(&cx.session, Action::Describe, Resource::Topic(&name)) {
        Ok(()) => Ok((name, id)),
        Err(error) if error.kind == ErrorKind::NotFound => Err(Code::UNKNOWN_TOPIC_ID),
        Err(error) => Err(code(&error)),
    }
}

/// Opens a partition that is led here in the epoch that the client expects; -1 accepts any.
pub(crate) async fn open<'a>(
    cx: &'a RequestContext,
    at: &TopicPartition,
    expected_epoch: i32,
) -> Result<OpenLog<'a>, Code> {
    tokio::task::coop::consume_budget().await; // a request may have thousands of partitions
    let log = cx.broker.open_log(&cx.session, at).await.map_err(|error| code(&error))?;
    match u64::try_from(expected_epoch).map_or(Ordering::Equal, |epoch| epoch.cmp(&log.term)) {
        Ordering::Less => Err(Code::FENCED_LEADER_EPOCH),
        Ordering::Equal => Ok(log),
        Ordering::Greater => Err(Code::UNKNOWN_LEADER_EPOCH),
    }
}

/// Returns the leader that a refusal names, and adds its address to `endpoints`.
pub(crate) fn leader_hint(
    cx: &RequestContext,
    refusal: Code,
    at: &TopicPartition,
    endpoints: &mut Vec<NodeEndpoint>,
) -> LeaderIdAndEpoch {
    let mut hint = || {
        matches!(refusal, Code::NOT_LEADER_OR_FOLLOWER | Code::FENCED_LEADER_EPOCH).then_some(())?;
        cx.broker.topic_route(&cx.session, Action::Describe, &at.topic).ok()?;
        let (leader, term) = cx.broker.partition_route(&at.topic, at.partition)?.leader?;
        let endpoint = cx.endpoint(leader)?;
        let hint = LeaderIdAndEpoch { leader_id: endpoint.node_id, leader_epoch: epoch(term) };
        if !endpoints.contains(&endpoint) {
            endpoints.push(endpoint);
        }
        Some(hint)
    };
    hint().unwrap_or_default()
}
