//! The latest record of a key, at any broker. All partitions are asked, because a key moves when
//! its topic grows, and because clients have different partitioners.

use crate::gateway::Gateway;
use crate::leader::{Leader, record_bytes};
use crate::links::Caller;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::memory::Reservation;
use weir_engine::memory::unpack::LogRecord;
use weir_security::{Action, Session};

/// Limit of a key in bytes, since the call to each partition has a copy.
const KEY_BYTES_MAX: usize = 16 << 10;
/// Number of partitions that one lookup calls at a time. Each may answer with a large record.
const CALLS_MAX: usize = 16;

/// The latest record of a key, which may be a tombstone.
pub struct Latest {
    /// Partition of the topic.
    pub partition: u32,
    /// The record with its offset.
    pub found: LogRecord,
    /// Memory of the record.
    pub taken: Reservation,
}

impl Gateway {
    /// Finds the record with a key that was appended last, in one partition of a compacted topic or
    /// in all. `topic_id` is the expected id; 0 accepts any. Also returns the actual id.
    pub fn latest<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a str,
        topic_id: u64,
        partition: Option<u32>,
        key: Bytes,
    ) -> BoxFuture<'a, Result<(u64, Option<Latest>), Error>> {
        Box::pin(async move {
            let route = self
                .broker()
                .once_known(|| self.broker().topic_route(session, Action::Read, topic))
                .await?;
            route.check(topic, topic_id, partition)?;
            if key.len() > KEY_BYTES_MAX {
                let text = format!("the key has {} bytes; use at most {KEY_BYTES_MAX}", key.len());
                return Err(Error::new(ErrorKind::TooLarge, text));
            }
            let partitions = partition.map_or(0..route.partitions, |only| only..only + 1);
            let caller = self.admit(session).await?;
            let _reserved = caller.reserve(partitions.len().min(CALLS_MAX))?;
            // Within one millisecond, the key has more likely moved to its partition than from it.
            let usual = weir_records::partition_of(&key, route.partitions);
            let order = |l: &Latest| (l.found.append_time_ms, l.partition == usual, l.partition);
            let mut latest = None;
            let at =
                |partition| TopicPartition { topic: topic.into(), topic_id: route.id, partition };
            let mut responses = futures::stream::iter(partitions)
                .map(|partition| in_partition(&caller, at(partition), &key))
                .buffer_unordered(CALLS_MAX);
            while let Some(found) = responses.try_next().await? {
                latest = latest.into_iter().chain(found).max_by_key(order);
            }
            Ok((route.id, latest))
        })
    }
}

async fn in_partition(
    caller: &Caller,
    at: TopicPartition,
    key: &Bytes,
) -> Result<Option<Latest>, Error> {
    let latest = |leader: Leader| leader.latest(caller, at.clone(), key.clone());
    let found = caller.at_leader((&at.topic, at.partition), Duration::ZERO, latest).await?;
    let Some(found) = found else { return Ok(None) };
    let bytes = record_bytes(&found.record);
    let taken = caller.reserve_undecoded(bytes)?;
    Ok(Some(Latest { partition: at.partition, found, taken }))
}
