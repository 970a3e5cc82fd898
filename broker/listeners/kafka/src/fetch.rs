//! Fetch. A request first waits without holding memory, and then reads once. Stored batches are
//! sent as they are, behind 16 new bytes with their offset and leader epoch.

use crate::codec::*;
use crate::context::{NAME_BYTES_MAX, RequestContext};
use crate::fetch_session::{Bounds, FetchSession, Key, Sessions};
use crate::limits::{Close, PARTITIONS_MAX, check_partitions};
use crate::memory::Charge;
use crate::partition::{self, TOPIC_IDS_FROM, code, epoch, leader_hint, throttle_time};
use crate::read_replicas::Redirects;
use crate::transactions::mark_if_emptied;
use bytes::{BufMut as _, BytesMut};
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use weir_engine::facade::log::OpenLog;
use weir_engine::memory::CallerKey;
use weir_engine::memory::budget::Held;
use weir_engine::model::{Isolation, LogBatch};

/// Limit of the batches in one answer, in bytes, unless its only batch is larger.
pub(crate) const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Memory of a partition in an answer beside its batches, in bytes.
pub(crate) const PARTITION_BYTES: usize = 256;
/// Longest wait for records.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
/// Partitions that are opened at the same time. Each may wait briefly for a new leader.
const OPENED_MAX: usize = 1_024;
/// Partitions that one request reads at the same time. Each may take a thread.
const PARALLEL_READS_MAX: usize = 8;
/// Shortest wait for the archive, so that a client which asks for none does not ask without a pause.
const COLD_WAIT_MIN: Duration = Duration::from_millis(100);
/// Bytes of a batch before its magic: base offset, length and leader epoch.
const HEAD_BYTES: usize = 16;

/// What a connection keeps between its fetches.
#[derive(Default)]
pub(crate) struct FetchState {
    kept: Option<FetchSession>,
    pub(crate) redirects: Redirects,
}

/// The reason why a partition is not read.
enum FetchError {
    Error(Code),
    /// The client has records that this log does not have.
    Diverging(DivergingEpoch),
}

/// A partition that a request has examined.
struct Examined<'a> {
    key: Key,
    offset: u64,
    bytes_max: usize,
    isolation: Isolation,
    log: Result<OpenLog<'a>, FetchError>,
    /// The node at which the client should read it instead.
    redirect: Option<i32>,
    /// Its records are left to a later request, because the archive has not sent them yet.
    is_loading: bool,
    batches: Vec<LogBatch>,
}

impl Examined<'_> {
    /// The log, if it has records for the client.
    fn unread(&self) -> Option<&OpenLog<'_>> {
        let log = self.log.as_ref().ok().filter(|_| self.redirect.is_none() && !self.is_loading);
        log.filter(|log| self.offset < log.visible_end())
    }

    fn is_cold(&self) -> bool {
        self.unread().is_some_and(|log| log.is_cold(self.offset))
    }

    /// Reads its batches, for a response in which this many bytes are left.
    async fn read(&self, left: usize) -> Result<Vec<LogBatch>, Code> {
        let Some(log) = self.unread() else { return Ok(Vec::new()) };
        let read = log.read(self.offset, self.bytes_max.min(left)).await;
        let mut batches = read.map_err(|error| code(&error))?;
        // Only an abort empties the last batch of a log. So a client that knows no transactions gets
        // no marker from a topic without them.
        if let Some(last) = batches.last_mut()
            && (self.isolation == Isolation::Committed || last.end_offset() >= log.visible_end())
        {
            mark_if_emptied(last);
        }
        Ok(batches)
    }
}

/// Examined partitions, in the order of reading.
type Partitions<'a> = BTreeMap<u64, Examined<'a>>;

pub(crate) fn size(bytes: i32) -> usize {
    bytes.try_into().unwrap_or(0)
}

pub(crate) async fn fetch(
    cx: &mut RequestContext,
    sessions: &Sessions,
    state: &mut FetchState,
    request: FetchRequest,
) -> Result<FetchResponse, Close> {
    let has_zone = (1..=NAME_BYTES_MAX).contains(&request.rack_id.len());
    cx.session.zone = has_zone.then(|| (&*request.rack_id).into());
    state.redirects.expire(Instant::now());

    let response = fetch_partitions(cx, sessions, state, request).await;
    cx.session.zone = None; // other requests of the connection are only for leaders
    response
}

async fn fetch_partitions(
    cx: &mut RequestContext,
    sessions: &Sessions,
    FetchState { kept, redirects }: &mut FetchState,
    request: FetchRequest,
) -> Result<FetchResponse, Close> {
    let fetched = request.topics.iter().map(|t| (&t.topic, t.partitions.len()));
    let forgotten = request.forgotten_topics_data.iter().map(|t| (&t.topic, t.partitions.len()));
    // A session keeps names, and hashes them for each partition.
    let count = |(name, count): (&Text, _)| {
        if name.len() > NAME_BYTES_MAX { PARTITIONS_MAX + 1 } else { count }
    };
    check_partitions(cx, fetched.chain(forgotten).map(count))?;
    let wait = Duration::from_millis(size(request.max_wait_ms) as u64).min(WAIT_MAX);
    let deadline = Instant::now() + wait;
    let quota_bytes_max = cx.broker.admit_reads(&cx.session).await;
    let has_topic_ids = cx.version >= TOPIC_IDS_FROM;
    let reserve =
        |count| cx.broker.budget().fetch_sessions.take_for(CallerKey::of(&cx.session), count).ok();
    let mut session = match sessions.resume(reserve, kept, &request, has_topic_ids) {
        Ok(session) => session,
        Err(error_code) => return Ok(FetchResponse { error_code, ..Default::default() }),
    };
    let bytes_max = size(request.max_bytes).min(RESPONSE_BYTES_MAX).min(quota_bytes_max);
    let bytes_min = size(request.min_bytes).min(bytes_max.max(1));
    let isolation = partition::isolation(request.isolation_level);
    let mut partitions =
        wait_for(cx, &mut session, redirects, isolation, bytes_min, deadline).await;
    if request.session_epoch == 0 && partitions.values().all(|partition| partition.log.is_err()) {
        session.id = 0; // a caller without grants takes no capacity from others
    }
    if partitions.values().any(Examined::is_cold) {
        Box::pin(preload(&mut partitions, deadline)).await;
    }
    let held = read(cx, &mut partitions, bytes_max).await;
    let response = respond(cx, &mut session, redirects, partitions);
    cx.held.extend(held.map(Charge::Common));
    if session.id != 0 {
        *kept = Some(session);
    }
    Ok(response)
}

/// Examines partitions as they change, until there is enough to answer or the time is over.
async fn wait_for<'a>(
    cx: &'a RequestContext,
    session: &mut FetchSession,
    redirects: &mut Redirects,
    isolation: Isolation,
    bytes_min: usize,
    deadline: Instant,
) -> Partitions<'a> {
    let mut partitions = Partitions::new();
    loop {
        for some in session.take_dirty().chunks(OPENED_MAX) {
            let logs = join_all(some.iter().map(|(_, key, wanted)| open(cx, key, wanted))).await;
            for ((rank, key, wanted), log) in some.iter().cloned().zip(logs) {
                let log = log.map(|log| log.with_isolation(isolation));
                log.iter().for_each(|log| session.watch(&key, log.changed()));
                let offset = wanted.fetch_offset as u64;
                let bytes_max = size(wanted.partition_max_bytes);
                let find = || partition::find(cx, &key.topic, id_of(cx, &key), key.partition).ok();
                let redirect =
                    log.as_ref().ok().and_then(|log| redirects.choose_follower(cx, log, find));
                let (is_loading, batches) = (false, Vec::new());
                partitions.insert(
                    rank,
                    Examined {
                        key,
                        offset,
                        bytes_max,
                        isolation,
                        log,
                        redirect,
                        is_loading,
                        batches,
                    },
                );
            }
        }
        if session.is_empty() || has_enough(&partitions, bytes_min) {
            return partitions;
        }
        tokio::select! {
            biased;
            () = sleep_until(deadline) => return partitions,
            () = cx.stop.cancelled() => return partitions,
            () = session.changed() => {}
        }
    }
}

fn id_of(cx: &RequestContext, key: &Key) -> Option<Uuid> {
    (cx.version >= TOPIC_IDS_FROM).then_some(key.topic_id)
}

async fn open<'a>(
    cx: &'a RequestContext,
    key: &Key,
    wanted: &FetchPartition,
) -> Result<OpenLog<'a>, FetchError> {
    let at = partition::find(cx, &key.topic, id_of(cx, key), key.partition)
        .map_err(FetchError::Error)?;
    let log =
        partition::open(cx, &at, wanted.current_leader_epoch).await.map_err(FetchError::Error)?;
    match check_position(&log, wanted).await {
        Ok(()) => Ok(log),
        // Only the leader makes a client reset or truncate its position.
        Err(_) if log.is_follower() => Err(FetchError::Error(Code::NOT_LEADER_OR_FOLLOWER)),
        Err(error) => Err(error),
    }
}

async fn check_position(log: &OpenLog<'_>, wanted: &FetchPartition) -> Result<(), FetchError> {
    let out_of_range = || FetchError::Error(Code::OFFSET_OUT_OF_RANGE);
    let offset = u64::try_from(wanted.fetch_offset).map_err(|_| out_of_range())?;
    if let Ok(term) = u64::try_from(wanted.last_fetched_epoch)
        && term != log.term
    {
        if term > log.term {
            return Err(out_of_range());
        }
        let end = log.end_of_term(term).await.map_err(|error| FetchError::Error(code(&error)))?;
        if end < offset {
            let diverging = DivergingEpoch { epoch: epoch(term), end_offset: end as i64 };
            return Err(FetchError::Diverging(diverging));
        }
    }
    log.check_offset(offset).await.map_err(|error| FetchError::Error(code(&error)))
}

/// Returns true if there are `bytes_min`, or if a partition is refused or has all that it may send.
fn has_enough(partitions: &Partitions<'_>, bytes_min: usize) -> bool {
    let mut bytes = 0;
    let mut ends_wait = |partition: &Examined<'_>| {
        let Some(log) = partition.unread() else {
            return partition.log.is_err() || partition.redirect.is_some();
        };
        let available = log.bytes_from(partition.offset, bytes_min);
        bytes += available;
        bytes >= bytes_min || available >= partition.bytes_max
    };
    bytes_min == 0 || partitions.values().any(&mut ends_wait)
}

/// Requests the first cold partitions from the archive, and leaves out those that have not arrived.
/// It waits for one of them only if no other partition has records.
async fn preload(partitions: &mut Partitions<'_>, deadline: Instant) {
    let unread = partitions.values_mut().filter(|partition| partition.unread().is_some());
    let (mut cold, warm): (Vec<_>, Vec<_>) = unread.partition(|partition| partition.is_cold());

    let mut loads = FuturesUnordered::new();
    for (at, partition) in cold.iter().enumerate().take(PARALLEL_READS_MAX) {
        loads.extend(
            partition
                .log
                .iter()
                .map(|log| log.preload(partition.offset).map(move |outcome| (at, outcome))),
        );
    }

    let mut loaded = Vec::new();
    if warm.is_empty() {
        let deadline = deadline.max(Instant::now() + COLD_WAIT_MIN);
        loaded.extend(timeout_at(deadline, loads.next()).await.ok().flatten());
    }
    loaded.extend(std::iter::from_fn(|| loads.next().now_or_never().flatten()));
    drop(loads);

    cold.iter_mut().for_each(|partition| partition.is_loading = true);
    for (at, outcome) in loaded {
        cold[at].is_loading = false;
        if let Err(error) = outcome {
            cold[at].log = Err(FetchError::Error(code(&error)));
        }
    }
}

/// Reads batches within memory that it reserves, and returns that memory.
async fn read(
    cx: &RequestContext,
    partitions: &mut Partitions<'_>,
    bytes_max: usize,
) -> Option<Held> {
    partitions.values().find_map(Examined::unread)?;
    let answers = cx.broker.budget().answers(cx.connection.clone());
    let bytes_max = bytes_max.min(answers.answer_bytes_max());
    let envelope = partitions.len() * PARTITION_BYTES;
    let mut reserved = bytes_max;
    loop {
        let mut held = answers.take(envelope + reserved).await;
        let bytes = read_within(partitions, bytes_max).await;
        if bytes <= reserved {
            held.shrink_to(envelope + bytes);
            return Some(held);
        }
        // The first batch is larger. No memory is held while waiting for more.
        partitions.values_mut().for_each(|partition| partition.batches.clear());
        reserved = bytes;
    }
}

/// Reads whole batches within the limits. The first one may exceed them, so that the client makes
/// progress (KIP-74). Returns their bytes. A read may exceed its limit by a batch, so partitions
/// are read in parallel only while the largest batches of their topics fit.
async fn read_within(partitions: &mut Partitions<'_>, bytes_max: usize) -> usize {
    let mut unread = Vec::from_iter(partitions.values_mut().filter(|p| p.unread().is_some()));
    let mut unread = &mut unread[..];
    let mut total = 0;
    let mut dropped = 0;
    while !unread.is_empty() {
        let left = bytes_max.saturating_sub(total);
        let mut needed = 0;
        let fits = |partition: &&&mut Examined<'_>| {
            let batch_bytes_max = partition.unread().map_or(0, |log| log.batch_bytes_max);
            needed += partition.bytes_max.max(batch_bytes_max);
            needed <= left
        };
        let count = unread.iter().take(PARALLEL_READS_MAX).take_while(fits).count().max(1);
        let together;
        (together, unread) = unread.split_at_mut(count);
        let reads = join_all(together.iter().map(|partition| partition.read(left))).await;
        for (partition, read) in together.iter_mut().zip(reads) {
            let left = bytes_max.saturating_sub(total);
            match read {
                Ok(batches) => {
                    let bytes: usize = batches.iter().map(|batch| batch.data.len()).sum();
                    if total == 0 || bytes <= partition.bytes_max.min(left) {
                        partition.batches = batches;
                        total += bytes;
                    } else {
                        dropped += bytes;
                    }
                    if total > 0 && (bytes >= left || dropped >= bytes_max) {
                        return total;
                    }
                }
                Err(code) => partition.log = Err(FetchError::Error(code)),
            }
        }
    }
    total
}

/// Converts stored batches to those of a response, without copying their records.
pub fn fetched_records(batches: Vec<LogBatch>) -> Records {
    let mut heads = BytesMut::with_capacity(batches.len() * HEAD_BYTES);
    let parts = batches.into_iter().flat_map(|LogBatch { base_offset, term, mut data, .. }| {
        heads.put_u64(base_offset);
        heads.put_slice(&data[8..12]);
        heads.put_i32(epoch(term));
        [heads.split().freeze(), data.split_off(HEAD_BYTES)]
    });
    Records(parts.collect())
}

/// Answers for the partitions about which the client learns something.
fn respond(
    cx: &RequestContext,
    session: &mut FetchSession,
    redirects: &mut Redirects,
    partitions: Partitions<'_>,
) -> FetchResponse {
    let mut response = FetchResponse { session_id: session.id, ..Default::default() };
    for Examined { key, log, redirect, batches, .. } in partitions.into_values() {
        // They are read in this order, so that none exceeds the next.
        let bounds = log.as_ref().ok().map(|log| Bounds {
            start: log.start_offset() as i64,
            stable: log.stable_offset() as i64,
            end: log.high_watermark() as i64,
        });
        if !session.report(&key, bounds.filter(|_| redirect.is_none()), !batches.is_empty()) {
            continue;
        }
        let bounds = bounds.unwrap_or(Bounds { start: -1, stable: -1, end: -1 });
        let mut data = PartitionData {
            partition_index: key.partition,
            high_watermark: bounds.end,
            last_stable_offset: bounds.stable,
            log_start_offset: bounds.start,
            preferred_read_replica: redirect.unwrap_or(-1),
            ..Default::default()
        };
        match log {
            Ok(_) if batches.is_empty() => {}
            Ok(log) => {
                log.count_delivered(&batches);
                data.records = fetched_records(batches);
            }
            Err(FetchError::Diverging(diverging)) => data.diverging_epoch = diverging,
            Err(FetchError::Error(code)) => {
                data.error_code = code;
                if let Ok(at) = partition::find(cx, &key.topic, id_of(cx, &key), key.partition) {
                    if code == Code::NOT_LEADER_OR_FOLLOWER
                        && let Some(leader) = redirects.choose_leader(cx, &at)
                    {
                        data.error_code = Code::NONE;
                        data.preferred_read_replica = leader;
                    } else {
                        data.current_leader =
                            leader_hint(cx, code, &at, &mut response.node_endpoints);
                    }
                }
            }
        }
        let Key { topic, topic_id, .. } = key;
        match response.responses.last_mut() {
            Some(last) if (&last.topic, last.topic_id) == (&topic, topic_id) => {
                last.partitions.push(data)
            }
            _ => response.responses.push(FetchableTopicResponse {
                topic,
                topic_id,
                partitions: vec![data],
            }),
        }
    }
    response.throttle_time_ms = throttle_time(cx.broker.read_pause_ms(&cx.session));
    response
}
