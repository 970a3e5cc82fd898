//! Deliveries within a zone. A leader *offers* leases without their records to a gateway in another
//! zone, which adds the records from its own replica.

use super::response::{Message, owned};
use super::{Permitted, Subscriptions};
use crate::engine::Engine;
use crate::memory::unpack::{Unpacked, Unpacker};
use crate::metrics::zone_of;
use crate::runtime::view::PartitionReader;
use bytes::Bytes;
use std::time::Duration;
use tokio::time::timeout;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::replica::tail::LogBatch;

/// A broker in another zone, through which a consumer receives a partition that is led here.
pub struct DistantGateway {
    engine: Engine,
    group: RaftGroupId,
    broker: BrokerId,
}

impl DistantGateway {
    /// Returns true if it has a follower that is in sync.
    pub fn has_replica(&self) -> bool {
        let partition = self.engine.view.partition(self.group);
        partition.is_some_and(|led| led.tail.gate().followers_in_sync().contains(&self.broker))
    }

    /// Counts the bytes of a response to it.
    pub fn count_sent(&self, bytes: usize) {
        self.engine.metrics.zones.delivered(bytes);
    }

    /// Counts its reply to an offer.
    pub fn count_reply(&self, is_accepted: bool) {
        self.engine.metrics.zones.offered(is_accepted);
    }
}

impl Subscriptions {
    /// Returns the broker that has forwarded a request, if it is in another zone.
    pub fn distant_gateway(&self, place: &Permitted) -> Option<DistantGateway> {
        let meta = self.engine.view.metadata();
        let broker = BrokerId(meta.broker_named(place.session().via.as_deref()?)?.id);
        if zone_of(&meta, broker)? == zone_of(&meta, self.engine.view.broker)? {
            return None;
        }

        let group = self.locate(place).ok()?.group;
        Some(DistantGateway { engine: self.engine.clone(), group, broker })
    }

    /// Completes the messages of an offer from the follower here, which may catch up for `wait`.
    /// Those in runs lack their records, and have about `bytes` with them. Returns `None` if any
    /// record is missing, or if there is no memory for it now.
    pub async fn add_records(
        &self,
        place: &Permitted,
        mut messages: Vec<Message>,
        bytes: usize,
        wait: Duration,
    ) -> Option<Vec<Message>> {
        let last_offset = messages.iter().map(|message| message.offset).max()?;
        let omitted = messages.iter().filter(|message| message.is_in_run).count();
        let average_bytes = bytes.checked_div(omitted)?;
        let follower = self.follower_with(place, last_offset, wait).await?;

        // Half of the pool remains for readers, which would fail without it.
        let pool = &self.engine.budget.undecoded;
        let reserve = |bytes: usize| {
            (pool.free() >= bytes + pool.limit() / 2).then(|| pool.try_take(bytes))?
        };
        let _records = reserve(bytes)?;

        for mut run in messages.chunk_by_mut(continues_run) {
            while run.first().is_some_and(|first| first.is_in_run) {
                let batches = read(&follower, run[0].offset, run.len() * average_bytes).await?;
                let _batches = reserve(batches.iter().map(|batch| batch.data.len()).sum())?;

                for batch in &batches {
                    if run.is_empty() {
                        break;
                    }
                    let unpacked = try_unpack(&self.engine.unpacker, &batch.data).await?;
                    let count = copy_records(batch, &unpacked, run)?;
                    run = &mut run[count..];
                }
            }
        }
        Some(messages)
    }

    /// Returns the follower here, once it shows the record at `offset`.
    async fn follower_with(
        &self,
        place: &Permitted,
        offset: u64,
        wait: Duration,
    ) -> Option<PartitionReader> {
        let mut follower = self.engine.view.partition(self.locate(place).ok()?.group)?;
        let PartitionReader { tail, progress, .. } = &mut follower;
        tail.gate().note_reader();

        let is_applied = progress.wait_for(|_| tail.stable_offset() > offset);
        drop(timeout(wait, is_applied).await.ok()?.ok()?);
        Some(follower)
    }
}

fn continues_run(message: &Message, next: &Message) -> bool {
    message.is_in_run == next.is_in_run && message.offset + 1 == next.offset
}

/// Reads at least one batch.
async fn read(follower: &PartitionReader, offset: u64, bytes_max: usize) -> Option<Vec<LogBatch>> {
    let is_readable = || follower.tail.gate().is_open() && follower.tail.start_offset() <= offset;
    if !is_readable() {
        return None;
    }

    let batches = follower.read(offset, bytes_max).await.ok()?;
    // A checkpoint may have replaced the log meanwhile.
    (is_readable() && !batches.is_empty()).then_some(batches)
}

/// Decodes a batch if there is memory for that now.
async fn try_unpack(unpacker: &Unpacker, batch: &Bytes) -> Option<Unpacked> {
    let mut need = Unpacker::need(batch);
    loop {
        match unpacker.unpack(batch, need, unpacker.try_reserve(need)?).await {
            Ok(unpacked) => return Some(unpacked),
            Err(larger) => need = larger,
        }
    }
}

/// Gives the first messages of a run their records from a batch. Returns their number, which is
/// at least 1.
fn copy_records(batch: &LogBatch, unpacked: &Unpacked, run: &mut [Message]) -> Option<usize> {
    let records = unpacked.records.as_ref().ok()?;
    let count = run.partition_point(|message| message.offset < batch.end_offset());

    for message in &mut run[..count] {
        // After an accepted loss of data, an outdated replica has other records at these offsets.
        if message.append_time_ms != batch.append_time_ms {
            return None;
        }
        let delta = message.offset.checked_sub(batch.base_offset)?;
        let index = unpacked.index(delta).ok()?;
        message.record = owned(records.get(index)?.clone());
    }
    (count > 0).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::budget::Budget;
    use std::ops::Range;
    use weir_records::{Compression, Record, encode};

    fn record(offset: u64) -> Record {
        Record { key: Some(offset.to_string().into()), ..Default::default() }
    }

    fn batch() -> LogBatch {
        let records = Vec::from_iter((10..14).map(record));
        let data = encode(&records, Compression::Lz4, None).unwrap();
        LogBatch { base_offset: 10, count: 4, term: 1, append_time_ms: 7, data }
    }

    async fn copied(batch: &LogBatch, offsets: Range<u64>) -> Option<Vec<Record>> {
        let lease = |offset| Message { offset, append_time_ms: 7, ..Default::default() };
        let mut run = Vec::from_iter(offsets.map(lease));
        let unpacked = try_unpack(&Unpacker::new(&Budget::default()), &batch.data).await.unwrap();

        let count = copy_records(batch, &unpacked, &mut run)?;
        Some(run.into_iter().take(count).map(|message| message.record).collect())
    }

    #[tokio::test]
    async fn a_lease_gets_its_own_record_or_none() {
        assert_eq!(copied(&batch(), 12..16).await, Some(vec![record(12), record(13)]));
        assert_eq!(copied(&batch(), 9..12).await, None);
        assert_eq!(copied(&batch(), 14..16).await, None);

        let outdated = LogBatch { append_time_ms: 6, ..batch() };
        assert_eq!(copied(&outdated, 10..14).await, None);

        let aborted = LogBatch { data: weir_core::batch::emptied(4), ..batch() };
        assert_eq!(copied(&aborted, 10..14).await, None);

        let data = weir_records::retain(&batch().data, &mut |delta, _, _| delta != 1);
        let compacted = LogBatch { data: data.unwrap().unwrap(), ..batch() };
        assert_eq!(copied(&compacted, 10..12).await, None);
        assert_eq!(copied(&compacted, 12..13).await, Some(vec![record(12)]));
    }
}
