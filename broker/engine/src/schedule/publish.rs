//! Publishing of due messages. They are read in portions that fit in memory. Each portion is
//! acknowledged before the next one is read, so that another leader continues there. A scheduler
//! holds no messages while their topic is not available.

use super::message::Message;
use super::portion::{Batch, Portion, pack};
use super::{BATCH_MAX, READ_BYTES, Scheduler, TAKEN_MAX, Work};
use crate::engine::Found;
use crate::error::{Error, ErrorKind};
use crate::memory::Reservation;
use crate::publish::forward::{self, Limit};
use crate::runtime::view::PartitionReader;
use std::collections::VecDeque;
use std::time::Duration;
use weir_core::batch::own_producer;
use weir_core::machine::partition::cursor::{OffsetRange, PublishIntent};
use weir_core::machine::partition::producer::sequence_add;
use weir_core::schedule::Scheduled;
use weir_records::{self as records, Compression, Stamp};

/// Limit of messages that one scheduler holds in memory, in bytes. A larger message is published
/// alone.
const PORTION_BYTES_MAX: usize = 4 << 20;

fn ranges(mut offsets: Vec<u64>) -> Vec<OffsetRange> {
    offsets.sort_unstable();
    let mut out: Vec<OffsetRange> = Vec::new();
    offsets.into_iter().for_each(|offset| OffsetRange::one(offset).push_to(&mut out));
    out
}

/// Outcome of publishing a batch.
enum PublishOutcome {
    Published,
    /// The topic does not accept the batch; nothing was stored.
    Refused(Error),
    /// The topic is not available now; the batch may have been stored.
    Unavailable,
}

impl Scheduler {
    /// Continues with the last plan of the log unless its messages are published.
    pub(super) fn resume(&mut self) {
        let Some(plan) = self.cursor.plan().cloned() else { return };
        let PublishIntent { producer, sequence, offsets, renews } = plan;
        self.producer = producer;
        self.sequence = sequence;
        if offsets.iter().all(|offset| self.cursor.is_acked(*offset)) {
            self.sequence = sequence_add(sequence, offsets.len() as u32);
        } else {
            self.work = Work { planned: offsets.len(), offsets: offsets.into(), renews };
        }
    }

    /// Publishes the next messages that fit in memory together, in order, and acknowledges them.
    /// Returns false if their topic is not available now.
    pub(super) async fn publish_portion(&mut self, log: &PartitionReader) -> Result<bool, Error> {
        // fails if the topic was deleted
        let Found { group, batch_bytes_max, .. } = self.find_target()?;
        if self.engine.view.leader(group).is_none() {
            return Ok(false);
        }
        let (portion, _memory) = self.read_portion(log).await?;
        let mut is_planned = std::mem::take(&mut self.work.planned) > 0;
        // messages that are not found were removed by retention or cannot be decoded
        let taken = self.work.offsets.drain(..portion.end()).zip(0..);
        let mut done: Vec<u64> =
            taken.filter(|(_, at)| !portion.contains(*at)).map(|(offset, _)| offset).collect();
        let messages = portion.into_messages().map(|mut message| {
            if self.work.renews {
                let Message { due_ms, first_offset, offset, .. } = message;
                self.schedule.forget(Scheduled { due_ms, first_offset, offset });
                message.set_first_offset();
            }
            message
        });
        let mut batches = if is_planned {
            pack(messages, usize::MAX, usize::MAX)
        } else {
            pack(messages, BATCH_MAX, batch_bytes_max as usize)
        };
        while let Some(mut batch) = batches.pop_front() {
            if !std::mem::take(&mut is_planned) {
                self.write(ranges(std::mem::take(&mut done)), Some(self.plan(&batch))).await?;
            }
            match self.publish_batch(&mut batch).await? {
                PublishOutcome::Published => {
                    if !self.work.renews {
                        let late_ms = self.engine.view.now().log_ms.saturating_sub(batch.ready_ms);
                        let lateness = &self.engine.metrics.deliveries.lateness_seconds;
                        lateness.observe(Duration::from_millis(late_ms));
                    }
                    done.extend(batch.offsets);
                }
                PublishOutcome::Refused(_) if batch.offsets.len() > 1 => {
                    let (first, second) = batch.split();
                    batches.push_front(second);
                    batches.push_front(first);
                }
                PublishOutcome::Refused(failure) => self.keep_refused(batch.offsets[0], &failure),
                PublishOutcome::Unavailable => {
                    self.work.planned = batch.offsets.len();
                    batches.push_front(batch);
                    break;
                }
            }
        }
        for offset in batches.into_iter().flat_map(|batch| batch.offsets).rev() {
            self.work.offsets.push_front(offset);
        }
        self.write(ranges(done), None).await?;
        Ok(self.work.planned == 0)
    }

    /// Reads the next messages that fit in memory together. Memory for them and for their encoding
    /// is reserved before they are read.
    async fn read_portion(
        &mut self,
        log: &PartitionReader,
    ) -> Result<(Portion, Reservation), Error> {
        let (count, bytes_max) = match self.work.planned {
            0 => (self.examined_max.min(self.work.offsets.len()), PORTION_BYTES_MAX),
            planned => (planned, usize::MAX), // one batch, which must be repeated as a whole
        };
        let mut offsets: Vec<u64> = self.work.offsets.range(..count).copied().collect();
        let mut reserved = 2 * PORTION_BYTES_MAX;
        loop {
            let mut memory = self.engine.budget.scheduled.take(reserved).await;
            let portion = self.fetch(log, &offsets, bytes_max).await?;
            let bytes = 2 * portion.bytes();
            if bytes <= reserved {
                memory.shrink_to(bytes);
                // the next portion is probably of a similar size; the rest would be read in vain
                self.examined_max =
                    if portion.end() < count { 2 * portion.end() } else { TAKEN_MAX };
                return Ok((portion, memory));
            }
            // a large message is read again once there is memory for it
            reserved = bytes;
            offsets.truncate(portion.end());
        }
    }

    /// Reads the first of these messages that fit into `bytes_max`; each batch is decoded once.
    /// Messages that retention removed or that cannot be decoded are omitted. Fails if a message
    /// cannot be read at the moment.
    pub(super) async fn fetch(
        &self,
        log: &PartitionReader,
        offsets: &[u64],
        bytes_max: usize,
    ) -> Result<Portion, Error> {
        let mut portion = Portion::new(offsets.len(), bytes_max);
        let mut wanted: Vec<(u64, usize)> = offsets.iter().copied().zip(0..).collect();
        wanted.sort_unstable();
        let mut wanted = VecDeque::from(wanted);
        loop {
            while wanted.front().is_some_and(|(_, at)| *at >= portion.end()) {
                wanted.pop_front(); // does not fit
            }
            let Some(&(next, _)) = wanted.front() else { return Ok(portion) };
            let _reader = self.reader().await;
            let batches = log.read(next, READ_BYTES).await?;
            let lost = || Error::new(ErrorKind::NotRead, "scheduled messages could not be read");
            let end = batches
                .last()
                .map(|b| b.end_offset())
                .filter(|end| *end > next)
                .ok_or_else(lost)?;
            let first = batches.first().map_or(end, |b| b.base_offset);
            if first > next && log.tail.start_offset() <= next {
                return Err(lost());
            }
            for batch in batches {
                let count = wanted.partition_point(|(offset, _)| *offset < batch.end_offset());
                let inside: Vec<(u64, usize)> =
                    wanted.drain(..count).filter(|(_, at)| *at < portion.end()).collect();
                if inside.is_empty() {
                    continue;
                }
                let data = batch.data.clone();
                let add = move || {
                    portion.add_batch(&batch, &inside);
                    portion
                };
                portion = self.engine.unpacker.run_decoding(&data, add).await;
            }
        }
    }

    fn plan(&self, batch: &Batch) -> PublishIntent {
        PublishIntent {
            producer: self.producer,
            sequence: self.sequence,
            offsets: batch.offsets.clone(),
            renews: self.work.renews,
        }
    }

    /// Keeps a message that its topic refuses, without acknowledgement. The next leader of the
    /// partition tries to publish it again.
    fn keep_refused(&mut self, offset: u64, failure: &Error) {
        let topic = &self.target.topic;
        if self.engine.metrics.log_limiter.admit("refused", topic) {
            tracing::warn!(
                topic,
                partition = self.target.partition,
                offset,
                why = failure.message,
                "the topic refuses a scheduled message; it stays unpublished"
            );
        }
        self.engine.metrics.scheduled_refused.inc();
        self.refused.insert(offset);
    }

    /// Name of the internal topic that this scheduler reads.
    fn own_topic(&self) -> Result<String, Error> {
        let name = self.engine.view.metadata().topic_of(self.group).map(|t| t.name.clone());
        name.ok_or_else(|| self.engine.view.not_leader(self.group))
    }

    /// Publishes the batch of a written plan.
    async fn publish_batch(&mut self, batch: &mut Batch) -> Result<PublishOutcome, Error> {
        let topic = if self.work.renews { self.own_topic()? } else { self.target.topic.clone() };
        let bytes = records::batch_bytes_max(&batch.records);
        loop {
            let stamp = Stamp { id: self.producer as i64, epoch: 0, sequence: self.sequence };
            let list = std::mem::take(&mut batch.records);
            let encode = move || (records::encode(&list, Compression::None, Some(stamp)), list);
            let (encoded, list) = self.engine.unpacker.run_encoding(bytes, encode).await;
            batch.records = list;
            let encoded = match encoded {
                Ok(encoded) => encoded,
                Err(why) => {
                    return Ok(PublishOutcome::Refused(Error::new(ErrorKind::InvalidRecords, why)));
                }
            };
            // accepted messages are published even if the topic's limit was reduced later
            self.find_target()?;
            let sent =
                forward::send(&self.engine, &topic, self.target.partition, encoded, Limit::Carried);
            match sent.await {
                Ok(_) => {
                    self.sequence = sequence_add(self.sequence, batch.offsets.len() as u32);
                    return Ok(PublishOutcome::Published);
                }
                // the partition no longer remembers this producer: continue with another one
                Err(failure) if failure.kind.is_sequence() => {
                    self.producer = own_producer(self.producer);
                    self.sequence = 0;
                    self.write(Vec::new(), Some(self.plan(batch))).await?;
                }
                Err(failure) => match failure.kind {
                    ErrorKind::TooLarge | ErrorKind::InvalidBatch => {
                        return Ok(PublishOutcome::Refused(failure));
                    }
                    ErrorKind::UnknownTopic | ErrorKind::UnknownPartition => return Err(failure),
                    _ => return Ok(PublishOutcome::Unavailable),
                },
            }
        }
    }
}
