//! Publishes the records that brokers create themselves (dead letters, results and scheduled
//! messages) to the leader of their partition. Each has a producer id that is derived from its
//! origin, so that a repetition after a failover is recognized as a duplicate.

use super::check::{Batch, Checked};
use super::commit::{self, Memory};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::runtime::remote::Forwarded;
pub use crate::runtime::remote::Limit;
use bytes::Bytes;
use std::time::Duration;
use weir_core::hash::mix;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::partition::producer::OWN_PRODUCERS;
use weir_records::{self as records, Compression, Record, Stamp};

/// Timeout of a publish at another broker; the caller retries.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Origin of a message that a broker publishes.
#[derive(Clone, Copy, Debug)]
pub struct Origin {
    /// Subscription that caused it.
    pub subscription: SubscriptionId,
    /// Raft group of the original message.
    pub group: RaftGroupId,
    /// Offset of the original message.
    pub offset: u64,
    /// Number of seeks of the subscription so far: a message that fails again after a seek is
    /// another dead letter.
    pub seeks: u64,
    /// Reason for publishing it.
    pub reason: Reason,
}

/// Reason for publishing a message. One message can have a result and become a dead letter, so the
/// reason is part of the producer id.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    /// The message is a dead letter.
    Dead = 0,
    /// The message is a result, published with an acknowledgement.
    Result = 1,
}

/// Position of published records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Published {
    /// Partition of the topic.
    pub partition: u32,
    /// Offset of the first record, from the first successful attempt.
    pub base_offset: u64,
}

impl Origin {
    fn producer_id(&self) -> i64 {
        let place = mix(self.group.0 ^ mix(self.offset ^ mix(self.seeks)));
        own_producer(self.subscription.0 ^ place ^ ((self.reason as u64) << 63)) as i64
    }
}

/// Derives a producer id in the range that is reserved for brokers.
pub fn own_producer(seed: u64) -> u64 {
    OWN_PRODUCERS | (mix(seed) >> 2)
}

/// Publishes records to a topic, in the partition of the first record's key. A repetition does not
/// store them again as long as the partition remembers the producer and the topic does not grow.
/// Returns `None` if different records were published for the same origin before; those remain.
pub async fn publish(
    engine: &Engine,
    topic: &str,
    records: Vec<Record>,
    compression: Compression,
    origin: Origin,
    limit: Limit,
) -> Result<Option<Published>, Error> {
    let partitions = engine.view.metadata().topics.get(topic).map_or(0, |t| t.groups.len() as u32);
    if partitions == 0 {
        return Err(Error::new(ErrorKind::UnknownTopic, format!("topic {topic} does not exist")));
    }
    let partition = match records.first().and_then(|r| r.key.as_ref()) {
        Some(key) => records::partition_of(key, partitions),
        None => (mix(origin.offset) % u64::from(partitions)) as u32,
    };
    let stamp = Stamp { id: origin.producer_id(), epoch: 0, sequence: 0 };
    let bytes = records::batch_bytes_max(&records);
    let encode = move || records::encode(&records, compression, Some(stamp));
    let batch = engine.unpacker.run_encoding(bytes, encode).await;
    let batch = batch.map_err(|e| Error::new(ErrorKind::InvalidRecords, e))?;
    match send(engine, topic, partition, batch, limit).await {
        Ok(base_offset) => Ok(Some(Published { partition, base_offset })),
        // the producer of this origin has published another number of records
        Err(failure) if failure.kind.is_sequence() => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Appends a batch to a partition led here; returns its base offset. A broker has encoded it, and
/// has no session to authorize or charge. The caller holds the memory.
pub async fn append(
    engine: &Engine,
    topic: &str,
    partition: u32,
    batch: Bytes,
    limit: Limit,
) -> Result<u64, Error> {
    let batch = Batch { topic: topic.to_owned(), topic_id: 0, partition, data: batch };
    let batch = Checked::new(engine, batch, limit)?;
    Ok(commit::one(engine, batch, Memory::Held).await?.base_offset)
}

/// Publishes a batch at the leader of a partition; returns its base offset. Does not retry.
pub async fn send(
    engine: &Engine,
    topic: &str,
    partition: u32,
    batch: Bytes,
    limit: Limit,
) -> Result<u64, Error> {
    let late = || Error::new(ErrorKind::NoAnswer, "the partition's leader does not answer");
    let sent = try_send(engine, topic, partition, batch, limit);
    tokio::time::timeout(FORWARD_TIMEOUT, sent).await.unwrap_or_else(|_| Err(late()))
}

async fn try_send(
    engine: &Engine,
    topic: &str,
    partition: u32,
    batch: Bytes,
    limit: Limit,
) -> Result<u64, Error> {
    let group = engine.find_partition(topic, partition)?.group;
    if engine.view.leads(group) {
        return append(engine, topic, partition, batch, limit).await;
    }
    let meta = engine.view.metadata();
    let leader = engine.view.leader(group).and_then(|leader| meta.broker(leader));
    let leader = leader.ok_or_else(|| engine.view.not_leader(group))?;
    let forwarded = Forwarded { topic: topic.to_owned(), partition, batch, limit };
    engine.remote.forward(leader, forwarded).await.map_err(|error| {
        use ErrorKind::{InvalidBatch, TooLarge, UnknownPartition, UnknownTopic};
        // refusals that a repetition would meet again
        let is_final =
            matches!(error.kind, TooLarge | InvalidBatch | UnknownTopic | UnknownPartition)
                || error.kind.is_sequence();
        let kind = if is_final { error.kind } else { ErrorKind::LeaderUnreachable };
        Error::new(kind, error.message)
    })
}
