//! Messages and batches on their way to a consumer, independent of the protocol. Their sizes are
//! upper bounds for every protocol, so that memory can be reserved before they are encoded.

use bytes::Bytes;
use weir_core::delivery::Outstanding;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::LogBatch;
use weir_records::Record;

/// Bytes of a batch in an answer beside its data.
const BATCH_BYTES: usize = 64;
/// Bytes of a response beside its content.
const ENVELOPE_BYTES: usize = 64;
/// Bytes of a message or of a skipped range beside its data.
const ITEM_BYTES: usize = 64;
/// Bytes of a header beside its name and value.
const HEADER_BYTES: usize = 18;
/// Bytes of a redelivered offset with the number of its delivery.
const REDELIVERED_BYTES: usize = 24;

/// A message for a consumer.
#[derive(Clone, Debug, Default)]
pub struct Message {
    /// Full name of the topic; empty unless the subscription reads several.
    pub topic: String,
    /// Partition of the topic.
    pub partition: u32,
    /// Offset in the partition.
    pub offset: u64,
    /// Number of the delivery attempt, 1 for the first.
    pub delivery_attempt: u32,
    /// Whether it may have been delivered before.
    pub is_redelivered: bool,
    /// Whether an earlier consumer may have processed it without settling it.
    pub is_in_doubt: bool,
    /// Whether it is in a run of consecutive messages for which a gateway may read their batch.
    pub is_in_run: bool,
    /// Time at which the leader appended the message, in ms since the epoch.
    pub append_time_ms: u64,
    /// Id of the subscription.
    pub subscription_id: u64,
    /// Identifies this lease of the message, see [`Settle`](super::Settle).
    pub lease: u64,
    /// The message.
    pub record: Record,
}

/// Copies all parts of a record, so that it does not share the memory of its batch.
pub fn owned(record: Record) -> Record {
    let part = |bytes: Option<Bytes>| bytes.map(|b| Bytes::copy_from_slice(&b));
    let headers = record.headers.into_iter().map(|(name, value)| (name, part(value))).collect();
    Record {
        key: part(record.key),
        value: part(record.value),
        headers,
        timestamp_ms: record.timestamp_ms,
    }
}

/// A skipped range of records that cannot be decoded.
#[derive(Clone, Debug)]
pub struct PassedOver {
    /// Its offsets.
    pub offsets: OffsetRange,
    /// Reason for which the records cannot be decoded.
    pub why: String,
}

/// Content of a [`Response`].
#[derive(Clone, Debug)]
pub enum Content {
    /// A range of records in their batches.
    Batches {
        /// Batches as they are stored.
        batches: Vec<LogBatch>,
        /// Offsets within the batches that are delivered.
        offsets: OffsetRange,
        /// Offset and delivery attempt of each message that was delivered before.
        redelivered: Vec<(u64, u32)>,
    },
    /// Single messages.
    Messages(Vec<Message>),
    /// Ranges that were skipped since the previous response.
    PassedOver(Vec<PassedOver>),
    /// The leases of the consumer.
    Report(Report),
    /// The answer to a question.
    Answer(Counts),
}

/// The leases of a consumer, after the earlier requests of its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// The last number that the consumer has asked for.
    pub number: u64,
    /// The messages that it holds.
    pub leased: Outstanding,
    /// Whether its credit floats, and a further message is ready for it.
    pub needs_credit: bool,
}

/// The counts of a partition, after the earlier requests of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Number of the question.
    pub number: u64,
    /// Messages that are neither acknowledged nor leased.
    pub available: u64,
    /// Consumers that are not passive.
    pub consumers: u64,
    /// Messages that the question has purged.
    pub purged: u64,
    /// For a browser, the first unacknowledged messages, if there are any.
    pub pending: Option<OffsetRange>,
}

/// A response to a consumer with a stream.
#[derive(Clone, Debug)]
pub struct Response {
    /// Offset after the last committed record.
    pub high_watermark: u64,
    /// Messages, batches or skipped ranges.
    pub content: Content,
    /// Whether a handler must wait until its start with one of the messages is recorded.
    pub confirm_starts: bool,
}

fn length(part: &Option<Bytes>) -> usize {
    part.as_ref().map_or(0, Bytes::len)
}

impl Message {
    /// Largest encoded size, in bytes.
    pub fn bytes_max(&self) -> usize {
        let Record { key, value, headers, .. } = &self.record;
        let headers = headers.iter().map(|(name, value)| HEADER_BYTES + name.len() + length(value));
        2 * ITEM_BYTES + self.topic.len() + length(key) + length(value) + headers.sum::<usize>()
    }
}

impl Response {
    /// A response whose messages need no confirmed starts.
    pub fn new(high_watermark: u64, content: Content) -> Self {
        Self { high_watermark, content, confirm_starts: false }
    }

    /// Largest encoded size, in bytes.
    pub fn bytes_max(&self) -> usize {
        let content = match &self.content {
            Content::Batches { batches, redelivered, .. } => {
                let batches = batches.iter().map(batch_bytes_max).sum::<usize>();
                batches + redelivered.len() * REDELIVERED_BYTES
            }
            Content::Messages(messages) => messages.iter().map(Message::bytes_max).sum(),
            Content::Report(..) | Content::Answer(_) => ITEM_BYTES,
            Content::PassedOver(ranges) => ranges.iter().map(|r| ITEM_BYTES + r.why.len()).sum(),
        };
        ENVELOPE_BYTES + content
    }

    /// Offsets of the delivered messages.
    pub fn offsets(&self) -> Vec<OffsetRange> {
        match &self.content {
            Content::Batches { offsets, .. } => vec![*offsets],
            Content::Messages(messages) => offsets_of(messages),
            Content::PassedOver(_) | Content::Report(..) | Content::Answer(_) => Vec::new(),
        }
    }

    /// Summarizes its messages for the metrics.
    pub(super) fn delivered(&self) -> Delivered {
        match &self.content {
            Content::Batches { batches, offsets, redelivered } => {
                let first = |batch: &LogBatch| {
                    let start = batch.base_offset.max(offsets.start);
                    let end = batch.end_offset().min(offsets.end);
                    let before = |offset: u64| redelivered.partition_point(|(at, _)| *at < offset);
                    let repeated = before(end).saturating_sub(before(start)) as u64;
                    (batch.append_time_ms, end.saturating_sub(start + repeated))
                };
                Delivered {
                    records: offsets.end - offsets.start,
                    bytes: batches.iter().map(|batch| batch.data.len() as u64).sum(),
                    first: batches.iter().map(first).collect(),
                }
            }
            Content::Messages(messages) => Delivered::of(messages),
            Content::PassedOver(_) | Content::Report(..) | Content::Answer(_) => {
                Delivered::default()
            }
        }
    }
}

/// What the metrics count of messages that are sent together.
#[derive(Default)]
pub(super) struct Delivered {
    pub(super) records: u64,
    /// of their keys and values, or of their batches
    pub(super) bytes: u64,
    /// append times in ms since the epoch, each with a number of first deliveries
    pub(super) first: Vec<(u64, u64)>,
}

impl Delivered {
    pub(super) fn of(messages: &[Message]) -> Self {
        let mut all = Self { records: messages.len() as u64, ..Self::default() };
        for message in messages {
            all.bytes += (length(&message.record.key) + length(&message.record.value)) as u64;
            match all.first.last_mut() {
                _ if message.delivery_attempt > 1 => {}
                Some((time_ms, count)) if *time_ms == message.append_time_ms => *count += 1,
                _ => all.first.push((message.append_time_ms, 1)),
            }
        }
        all
    }
}

/// Joins the offsets of messages to ranges.
fn offsets_of(messages: &[Message]) -> Vec<OffsetRange> {
    let mut ranges = Vec::new();
    messages.iter().for_each(|message| OffsetRange::one(message.offset).push_to(&mut ranges));
    ranges
}

/// Splits messages into parts of at most `bytes_max`; a larger message is a part of its own.
pub(super) fn split(messages: Vec<Message>, bytes_max: usize) -> Vec<Vec<Message>> {
    let bytes_max = bytes_max.saturating_sub(ENVELOPE_BYTES);
    let mut out: Vec<Vec<Message>> = Vec::new();
    let mut bytes = 0;
    for message in messages {
        let size = message.bytes_max();
        match out.last_mut().filter(|_| bytes + size <= bytes_max) {
            Some(last) => last.push(message),
            None => {
                bytes = 0;
                out.push(vec![message]);
            }
        }
        bytes += size;
    }
    out
}

/// Groups batches into responses of at most `bytes_max`; each covers consecutive offsets.
pub(super) struct BatchResponses {
    high_watermark: u64,
    bytes_max: usize,
    /// size of the last response
    bytes: usize,
    responses: Vec<Response>,
}

impl BatchResponses {
    /// Creates an empty list of responses.
    pub(super) fn new(high_watermark: u64, bytes_max: usize) -> Self {
        let bytes_max = bytes_max.saturating_sub(ENVELOPE_BYTES);
        Self { high_watermark, bytes_max, bytes: 0, responses: Vec::new() }
    }

    /// Adds the record of `batch` at `offset`, with the number of its delivery. The offsets must
    /// grow.
    pub(super) fn add(&mut self, batch: &LogBatch, offset: u64, delivery_attempt: u32) {
        let more = batch_bytes_max(batch);
        let next = self.responses.last_mut().and_then(|response| match &mut response.content {
            Content::Batches { batches, offsets, redelivered } if offsets.end == offset => {
                Some((batches, offsets, redelivered))
            }
            _ => None,
        });
        let is_repeated = delivery_attempt > 1;
        let repeated = is_repeated.then_some((offset, delivery_attempt));
        match next {
            Some((batches, offsets, redelivered))
                if batches.last().is_some_and(|last| last.base_offset == batch.base_offset) =>
            {
                offsets.end += 1;
                redelivered.extend(repeated);
            }
            Some((batches, offsets, redelivered)) if self.bytes + more <= self.bytes_max => {
                self.bytes += more;
                batches.push(batch.clone());
                offsets.end += 1;
                redelivered.extend(repeated);
            }
            _ => {
                self.bytes = more;
                let content = Content::Batches {
                    batches: vec![batch.clone()],
                    offsets: OffsetRange::one(offset),
                    redelivered: repeated.into_iter().collect(),
                };
                self.responses.push(Response::new(self.high_watermark, content));
            }
        }
        self.bytes += if is_repeated { REDELIVERED_BYTES } else { 0 };
    }

    /// The responses, in the order of their offsets.
    pub(super) fn into_responses(self) -> Vec<Response> {
        self.responses
    }
}

/// Largest encoded size of a batch, in bytes.
pub(crate) fn batch_bytes_max(batch: &LogBatch) -> usize {
    BATCH_BYTES + batch.data.len()
}
