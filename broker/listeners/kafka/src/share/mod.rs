//! ShareFetch and ShareAcknowledge, with which the members of share groups (KIP-932) consume. An
//! acquisition lock is a lease of the group's subscription. A request acquires its records while
//! its acknowledgements are being replicated, and is answered after both.

mod acknowledgements;
mod outcomes;
mod partitions;
mod session;
mod sessions;

pub(crate) use sessions::{OwnedSessions, Sessions};

use crate::codec::*;
use crate::context::RequestContext;
use crate::fetch::{RESPONSE_BYTES_MAX, WAIT_MAX, size};
use crate::groups;
use crate::limits::{Close, check_partitions};
use crate::partition::throttle_time;
use outcomes::{Outcomes, Refusal};
use partitions::Key;
use session::{CLOSE, OPEN, ShareSession};
use sessions::SessionKey;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use weir_engine::groups::{GroupFailure, GroupName};
use weir_engine::subscribe::acquirer::{AcquireLimits, Stored};

/// Longest member id, in bytes: a UUID as text.
const MEMBER_BYTES_MAX: usize = 36;
/// Value of `share_acquire_mode` that lets the rest of a batch exceed `max_records`.
const BATCH_OPTIMIZED: i8 = 0;
/// Value of `share_acquire_mode` that does not.
const RECORD_LIMIT: i8 = 1;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Api {
    Fetch,
    /// It neither opens a session nor changes its partitions.
    Acknowledge,
}

/// The partitions that a request names, with their acknowledgements.
type Named<'a> = BTreeMap<Key, &'a [AcknowledgementBatch]>;

pub(crate) async fn fetch(
    cx: &mut RequestContext,
    sessions: &Sessions,
    owned: &mut OwnedSessions,
    request: ShareFetchRequest,
) -> Result<ShareFetchResponse, Close> {
    let mut response = handle(cx, sessions, owned, Api::Fetch, &request).await?;
    response.throttle_time_ms = throttle_time(cx.broker.read_pause_ms(&cx.session));
    Ok(response)
}

pub(crate) async fn acknowledge(
    cx: &mut RequestContext,
    sessions: &Sessions,
    owned: &mut OwnedSessions,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, Close> {
    let without_records = ShareFetchRequest {
        group_id: request.group_id,
        member_id: request.member_id,
        share_session_epoch: request.share_session_epoch,
        is_renew_ack: request.is_renew_ack,
        topics: request.topics,
        max_bytes: 0,
        ..Default::default()
    };
    handle(cx, sessions, owned, Api::Acknowledge, &without_records)
        .await
        .map(outcomes::acknowledged)
}

async fn handle(
    cx: &mut RequestContext,
    sessions: &Sessions,
    owned: &mut OwnedSessions,
    api: Api,
    request: &ShareFetchRequest,
) -> Result<ShareFetchResponse, Close> {
    check_partitions(cx, request.topics.iter().map(|topic| topic.partitions.len()))?;
    check_partitions(cx, request.forgotten_topics_data.iter().map(|topic| topic.partitions.len()))?;
    let wait = Duration::from_millis(size(request.max_wait_ms) as u64).min(WAIT_MAX);
    let deadline = Instant::now() + wait;

    match in_session(cx, sessions, owned, api, request, deadline).await {
        Ok(outcomes) => outcomes.respond(cx),
        Err(Refusal { code, message }) => {
            // the client repeats such a request at once
            if code == Code::SHARE_SESSION_LIMIT_REACHED {
                cx.stop.run_until_cancelled(sleep_until(deadline)).await;
            }
            Ok(ShareFetchResponse {
                error_code: code,
                error_message: message,
                ..Default::default()
            })
        }
    }
}

/// Opens, continues or closes the session of a request, and serves the request in it.
async fn in_session(
    cx: &RequestContext,
    sessions: &Sessions,
    owned: &mut OwnedSessions,
    api: Api,
    request: &ShareFetchRequest,
    deadline: Instant,
) -> Result<Outcomes, Refusal> {
    let group = authorize(cx, &request.group_id)
        .map_err(|failure| Refusal::new(groups::code(cx, &failure), &failure.to_string()))?;
    let epoch = request.share_session_epoch;
    if epoch == OPEN && api == Api::Acknowledge {
        return Err(Code::INVALID_SHARE_SESSION_EPOCH.into());
    }
    let named = check(request).map_err(|why| Refusal::invalid(cx, why))?;

    let key = SessionKey {
        principal: cx.session.principal.name.clone(),
        group: group.full().to_owned(),
        member: request.member_id.to_string(),
    };
    let slot = if epoch == OPEN { sessions.find_or_add(cx, &key)? } else { sessions.find(&key)? };
    let mut open = slot.session.lock().await;
    if epoch == OPEN {
        open.get_or_insert_with(|| ShareSession::new(cx, group, &key.member));
        owned.0.insert(key.clone(), slot.clone());
    }

    let session = open.as_mut().ok_or(Code::SHARE_SESSION_NOT_FOUND)?;
    session.advance(epoch)?;
    if api == Api::Fetch && epoch != CLOSE {
        session.update(cx, named.keys().copied(), forgotten(request))?;
    }
    let outcomes = serve(cx, session, request, named, deadline).await;

    if epoch == CLOSE {
        *open = None;
        owned.0.remove(&key);
    }
    Ok(outcomes)
}

fn authorize(cx: &RequestContext, id: &str) -> Result<GroupName, GroupFailure> {
    let group = GroupName::new(&cx.session.namespace, id)?;
    cx.broker.groups.check_consume(&cx.session, &group)?;
    Ok(group)
}

/// Returns the partitions of a request, or why it is invalid.
fn check(request: &ShareFetchRequest) -> Result<Named<'_>, &'static str> {
    if !(1..=MEMBER_BYTES_MAX).contains(&request.member_id.byte_count()) {
        return Err("a member id must have 1 to 36 bytes");
    }
    if ![BATCH_OPTIMIZED, RECORD_LIMIT].contains(&request.share_acquire_mode) {
        return Err("ShareAcquireMode must be 0 or 1");
    }
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    if request.is_renew_ack && limits != [0; 4] {
        return Err("with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0");
    }

    let mut named = Named::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let known = named.entry((topic.topic_id, partition.partition_index)).or_default();
            match &partition.acknowledgement_batches[..] {
                [] => {}
                _ if request.share_session_epoch == OPEN => {
                    return Err("the request that opens a session cannot acknowledge records");
                }
                batches if known.is_empty() => *known = batches,
                _ => return Err("a partition has two lists of acknowledgements; join them"),
            }
        }
    }
    Ok(named)
}

fn forgotten(request: &ShareFetchRequest) -> impl Iterator<Item = Key> {
    let topics = request.forgotten_topics_data.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
}

async fn serve(
    cx: &RequestContext,
    session: &mut ShareSession,
    request: &ShareFetchRequest,
    named: Named<'_>,
    deadline: Instant,
) -> Outcomes {
    let mut outcomes = Outcomes::default();
    let mut writes = Vec::new();
    for (key, batches) in named {
        outcomes.list(key);
        if !batches.is_empty() {
            match session.acknowledge(cx, key, batches, request.is_renew_ack).await {
                Ok(stored) => writes.push((key, stored)),
                Err(refusal) => outcomes.refuse_acknowledgements(key, refusal),
            }
        }
    }

    let wants_records = request.max_records > 0 && request.share_session_epoch != CLOSE;
    if wants_records && request.max_bytes <= 0 {
        // As in Kafka, not even the first batch exceeds this limit. The client fetches again at once.
        cx.stop.run_until_cancelled(sleep_until(deadline)).await;
    } else if wants_records {
        // Only records wait for the read quota. Locks could expire while acknowledgements waited.
        let quota_bytes_max = cx.broker.admit_reads(&cx.session).await;
        let limits = AcquireLimits {
            messages: request.max_records as u64,
            completes_batch: request.share_acquire_mode == BATCH_OPTIMIZED,
            bytes: size(request.max_bytes).min(RESPONSE_BYTES_MAX).min(quota_bytes_max),
            is_first_batch_exempt: true,
        };
        session.acquire(cx, limits, deadline, &mut outcomes).await;
    }

    await_writes(cx, writes, &mut outcomes).await;
    outcomes.lock_ms.get_or_insert(session.lock_ms);
    outcomes
}

/// Waits until acknowledgements are replicated. Acquired records wait for at most half of their
/// lock, or a stalled partition would use up the delivery attempts of healthy ones.
async fn await_writes(cx: &RequestContext, writes: Vec<(Key, Stored)>, outcomes: &mut Outcomes) {
    let wait = outcomes.lock_ms.map_or(WAIT_MAX, |ms| Duration::from_millis(ms / 2));
    let deadline = Instant::now() + wait;

    for (key, stored) in writes {
        let refusal = match timeout_at(deadline, stored).await {
            Ok(Ok(())) => continue,
            Ok(Err(error)) => Refusal::of(cx, error),
            Err(_) => {
                let text = "acknowledgements are not stored yet, so records may be redelivered";
                Refusal::new(Code::REQUEST_TIMED_OUT, text)
            }
        };
        outcomes.refuse_acknowledgements(key, refusal);
    }
}
