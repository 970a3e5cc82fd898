//! Reading by offset and by key.

use super::broker::Broker;
use super::zones::{Role, count_cross_zone};
pub use crate::engine::TopicPartition;
use crate::engine::{Engine, Found};
use crate::error::{Error, ErrorKind};
use crate::memory::budget::{Answers, Held};
use crate::memory::unpack::LogRecord;
use crate::quota::{Charge, Usage};
use crate::runtime::view::PartitionReader;
use crate::subscribe::response::{batch_bytes_max, owned};
use futures::future::BoxFuture;
use std::time::Duration;
use weir_core::replica::tail::LogBatch;
use weir_security::{Action, Resource, Session};

/// Bytes of an answer beside its batches.
const ENVELOPE_BYTES: usize = 64;

/// An offset in a partition.
#[derive(Clone, Debug)]
pub struct Position {
    /// Full name of the topic.
    pub topic: String,
    /// Expected id of the topic; 0 for any.
    pub topic_id: u64,
    /// Partition of the topic.
    pub partition: u32,
    /// Offset of a record, or the end of the partition.
    pub offset: u64,
}

/// Limits of one fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    /// Size of its batches, unless the first one is larger.
    pub bytes_max: usize,
    /// Time to wait for the first record.
    pub wait: Duration,
}

/// Batches of one partition.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// Id of the topic.
    pub topic_id: u64,
    /// Offset of the first record that is kept.
    pub start_offset: u64,
    /// Offset after the last committed record, or the start of an open transaction.
    pub high_watermark: u64,
    /// Batches in order; the first one may begin before the requested offset.
    pub batches: Vec<LogBatch>,
}

/// Offsets of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offsets {
    /// Id of the topic.
    pub topic_id: u64,
    /// Offset of the first record that is kept.
    pub start: u64,
    /// Offset after the last committed record, or the start of an open transaction.
    pub high_watermark: u64,
    /// Number of the offsets from there on that this transaction holds back.
    pub held_back: u64,
    /// The requested offset.
    pub found: u64,
}

impl Fetched {
    /// Largest encoded size, in bytes.
    pub fn bytes_max(&self) -> usize {
        ENVELOPE_BYTES + self.batches.iter().map(batch_bytes_max).sum::<usize>()
    }
}

impl Broker {
    pub(super) async fn open(
        &self,
        session: &Session,
        topic: &str,
        topic_id: u64,
        partition: u32,
    ) -> Result<(Found, PartitionReader), Error> {
        let found = self.engine.resolve_partition(session, Action::Read, topic, partition)?;
        let found = found.of_topic(topic_id)?;
        let partition = self.engine.led_partition(found.group).await?;
        Ok((found, partition))
    }

    /// Checks that a position can be read here. Returns the id of the topic.
    pub async fn check_position(&self, session: &Session, at: &Position) -> Result<u64, Error> {
        let (found, mut partition, role) =
            self.open_replica(session, &at.topic, at.topic_id, at.partition).await?;
        role.check_offset(&self.engine, &mut partition, at.offset).await?;
        Ok(found.topic_id)
    }

    /// Reads batches. Waits for the first record, then for memory, and up to 5 s for quotas. It
    /// fails at once if the grant ends meanwhile.
    pub async fn fetch(
        &self,
        session: &Session,
        from: &Position,
        limits: FetchLimits,
        answers: &Answers,
    ) -> Result<(Fetched, Held), Error> {
        self.fetch_for(session, from, limits, answers, true).await
    }

    /// As [`Self::fetch`], for the next answer of a stream. It does not count as a request, and
    /// waits for quotas as long as necessary.
    pub async fn fetch_next(
        &self,
        session: &Session,
        from: &Position,
        limits: FetchLimits,
        answers: &Answers,
    ) -> Result<(Fetched, Held), Error> {
        self.fetch_for(session, from, limits, answers, false).await
    }

    async fn fetch_for(
        &self,
        session: &Session,
        from: &Position,
        limits: FetchLimits,
        answers: &Answers,
        is_call: bool,
    ) -> Result<(Fetched, Held), Error> {
        let access = &self.engine.access;
        let on = Resource::Topic(&from.topic);
        let generation = access.generation();
        tokio::select! {
            biased;
            fetched = self.wait_and_read(session, from, limits, answers, is_call) => {
                // both branches may have become ready since the last poll
                if generation != access.generation() {
                    access.check(session, Action::Read, on)?;
                }
                fetched
            }
            error = access.revocation(generation, session, Action::Read, on) => Err(error),
        }
    }

    async fn wait_and_read(
        &self,
        session: &Session,
        from: &Position,
        FetchLimits { bytes_max, wait }: FetchLimits,
        answers: &Answers,
        is_call: bool,
    ) -> Result<(Fetched, Held), Error> {
        let (found, mut partition, role) =
            self.open_replica(session, &from.topic, from.topic_id, from.partition).await?;
        role.check_offset(&self.engine, &mut partition, from.offset).await?;
        role.wait_for_records(&mut partition, from.offset, wait).await;
        partition.preload(from.offset).await?;

        let quotas = &self.engine.quotas;
        let principal = &session.principal;
        let bytes_max = bytes_max.min(quotas.response_bytes_max(principal));
        let charge = |usage| {
            if is_call { Charge::call(session, usage) } else { Charge::bytes(principal, usage) }
        };
        let mut prepaid = None;
        let mut held = answers.take(bytes_max.min(answers.answer_bytes_max())).await;
        loop {
            let reserved = held.bytes().min(bytes_max);
            let fetched =
                read(&self.engine, role, &partition, &found, from.offset, reserved).await?;
            let bytes = fetched.bytes_max();
            let read_bytes = fetched.batches.iter().map(|batch| batch.data.len()).sum();
            let charge = charge(Usage::Read(read_bytes));
            if bytes <= held.bytes() && (prepaid.is_some() || quotas.try_admit(charge)) {
                if let Some(prepaid) = prepaid {
                    quotas.settle(principal, read_bytes, prepaid);
                }
                let now_ms = self.engine.view.stamp_ms();
                self.engine.metrics.fetched(&found.topic, &fetched.batches, now_ms);
                count_cross_zone(&self.engine, session, read_bytes);
                return Ok((fetched, held));
            }
            drop((fetched, held)); // no memory is held while waiting
            if prepaid.is_none() {
                quotas.admit(charge).await?;
                prepaid = Some(read_bytes);
            }
            held = answers.take(bytes).await;
        }
    }

    /// Returns the last record with a key in a partition led here, which may be a tombstone.
    /// Fails unless the topic is compacted.
    pub fn latest<'a>(
        &'a self,
        session: &'a Session,
        of: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<LogRecord>, Error>> {
        Box::pin(async move {
            let engine = &self.engine;
            let generation = self.engine.access.generation();
            let (found, log) = self.open(session, &of.topic, of.topic_id, of.partition).await?;
            if !found.needs_keys {
                let text = format!("topic {} is not compacted; set its cleanup policy", of.topic);
                return Err(Error::new(ErrorKind::NotCompacted, text));
            }
            engine.quotas.admit(Charge::call(session, Usage::Read(0))).await?;
            let term = log.serving();
            let charge = |bytes| engine.quotas.settle(&session.principal, bytes, 0);
            let latest = engine.key_indexes.latest(&log, &engine.unpacker, key, &charge).await;
            // The replica of a former leader may have been replaced while it was read.
            if term.is_none() || log.serving() != term {
                return Err(engine.view.not_leader(log.group));
            }
            if generation != engine.access.generation() {
                engine.authorize(session, Action::Read, Resource::Topic(&of.topic))?;
            }
            let latest = latest?.map(|found| LogRecord { record: owned(found.record), ..found });
            if let Some(LogRecord { record, .. }) = &latest {
                let bytes = weir_records::encoded_bytes_max(record);
                charge(bytes);
                engine.metrics.delivered(&found.topic, 1, bytes as u64);
            }
            Ok(latest)
        })
    }

    /// Returns the first offset at or after `time_ms`, or the end without a time.
    pub async fn offsets(
        &self,
        session: &Session,
        of: &TopicPartition,
        time_ms: Option<u64>,
    ) -> Result<Offsets, Error> {
        let (Found { topic_id, .. }, partition) =
            self.open(session, &of.topic, of.topic_id, of.partition).await?;
        let (high_watermark, held_back) = partition.tail.ends();
        let found = match time_ms {
            None => high_watermark,
            Some(time) => partition.offset_at(time).await?,
        };
        Ok(Offsets {
            topic_id,
            start: partition.tail.start_offset(),
            high_watermark,
            held_back,
            found,
        })
    }
}

/// Reads batches that fit into `bytes_max`, at least one.
async fn read(
    engine: &Engine,
    role: Role,
    partition: &PartitionReader,
    found: &Found,
    offset: u64,
    bytes_max: usize,
) -> Result<Fetched, Error> {
    let most = bytes_max.saturating_sub(ENVELOPE_BYTES);
    let mut bytes = 0;
    let mut batches = Vec::new();
    for batch in role.read(engine, partition, offset, most).await? {
        bytes += batch_bytes_max(&batch);
        if !batches.is_empty() && bytes > most {
            break;
        }
        batches.push(batch);
    }
    Ok(Fetched {
        topic_id: found.topic_id,
        start_offset: partition.tail.start_offset(),
        high_watermark: partition.tail.stable_offset(),
        batches,
    })
}
