//! The calls that read the log of one partition.

use super::gap::{Cause, Gap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use weir_client::consumer::{self, Message};
use weir_client::{Client, Error};
use weir_proto::v1;

/// Size of the answers of all partitions together, in bytes. An answer has at least one batch.
pub(super) const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// Limit of the partitions that are asked for offsets or stored batches at one time.
pub(super) const CONCURRENT_MAX: usize = 16;

/// A partition of the topic with this id.
#[derive(Clone, Debug)]
pub(super) struct Log {
    pub(super) topic: Arc<str>,
    pub(super) topic_id: u64,
    pub(super) partition: u32,
}

/// The answer to a fetch.
pub(super) enum Fetched {
    /// Batches in order, and the high watermark. The first may begin before the requested offset.
    Batches(Vec<v1::Batch>, u64),
    /// The requested offset is deleted, and the log starts at this one.
    StartsAt(u64),
}

/// Returns the size of an answer, in bytes, if this number of partitions is read.
pub(super) fn answer_bytes(partitions: usize) -> u32 {
    (BUFFERED_BYTES_MAX / partitions.max(1)).clamp(1 << 10, 1 << 20) as u32
}

/// Returns the offset after the last one of a batch.
pub(super) fn end_of(batch: &v1::Batch) -> u64 {
    batch.base_offset.saturating_add(batch.count.into())
}

impl Log {
    pub(super) async fn fetch(
        &self,
        client: &Client,
        offset: u64,
        bytes_max: u32,
        wait: Duration,
    ) -> Result<Fetched, Error> {
        let request = v1::FetchRequest {
            topic: self.topic.to_string(),
            partition: Some(self.partition),
            offset,
            bytes_max: Some(bytes_max),
            wait_ms: wait.as_millis() as u32,
            topic_id: self.topic_id,
        };
        match consumer::fetch(client, &request).await {
            Ok(answer) => Ok(Fetched::Batches(answer.batches, answer.high_watermark)),
            Err(error @ Error::Refused { code: tonic::Code::OutOfRange, .. }) => {
                let now = consumer::offsets(client, &self.topic, self.partition, None).await?;
                let is_deleted = now.topic_id == self.topic_id && offset < now.start_offset;
                if is_deleted { Ok(Fetched::StartsAt(now.start_offset)) } else { Err(error) }
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the messages of a batch that have these offsets.
    pub(super) fn decode(
        &self,
        batch: &v1::Batch,
        offsets: &Range<u64>,
    ) -> Result<Vec<Message>, Gap> {
        let all = consumer::unpack(&self.topic, self.topic_id, self.partition, batch, 0);
        let mut all = all.map_err(|bad| self.gap(offsets.clone(), Cause::Undecodable(bad.why)))?;
        all.retain(|message| offsets.contains(&message.offset));
        Ok(all)
    }

    pub(super) fn gap(&self, offsets: Range<u64>, cause: Cause) -> Gap {
        Gap { topic: self.topic.clone(), partition: self.partition, offsets, cause }
    }
}
