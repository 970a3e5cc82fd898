//! Reading of partitions by offset, of compacted topics by key ([`latest`]), and of single
//! partitions of a subscription ([`Pull`]).

mod pull;
mod source;

pub use self::pull::Pull;

use self::source::Source;
use crate::transport::response_of;
use crate::{BACKOFF_MAX, Client, Error, backoff, is_transient};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use weir_proto::v1;
use weir_records::{self as records, Record};

/// Size of one answer in bytes. The allocator returns larger buffers to the system and requests
/// them again for each answer.
const ANSWER_BYTES: u32 = 1 << 20;
/// Time within which a broker must answer a lookup. It waits ten seconds for a leader.
const LATEST_WITHIN: Duration = Duration::from_secs(15);
/// Time within which a broker must answer a fetch, in addition to its wait for records.
const FETCH_WITHIN: Duration = Duration::from_secs(30);

/// A message with its position.
#[derive(Clone, Debug)]
pub struct Message {
    /// Full name of the topic.
    pub topic: Arc<str>,
    /// Id of the topic. It is needed to use a stored offset safely ([`From::OffsetOf`]).
    pub topic_id: u64,
    /// Partition.
    pub partition: u32,
    /// Offset.
    pub offset: u64,
    /// Time at which the leader appended the message, in ms since the epoch.
    pub append_time_ms: u64,
    /// Number of the delivery attempt, 1 for the first.
    pub delivery_attempt: u32,
    /// The record.
    pub record: Record,
}

/// Position at which reading starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// The oldest retained record.
    Earliest,
    /// The end of the log: only new records are read.
    Latest,
    /// An offset.
    Offset(u64),
    /// An offset of the topic with this id. It is refused if the topic was re-created since.
    OffsetOf {
        /// Id that the topic had when the offset was read.
        topic_id: u64,
        /// Offset of the first record to read.
        offset: u64,
    },
    /// The first record that was appended at or after this time, in ms since the epoch.
    Time(u64),
}

/// Converts a message that was delivered singly.
pub(crate) fn received(topic: &Arc<str>, topic_id: u64, m: v1::ReceivedMessage) -> Message {
    let record = m.message.unwrap_or_default().into();
    let v1::ReceivedMessage { partition, offset, append_time_ms, delivery_attempt, .. } = m;
    Message {
        topic: topic.clone(),
        topic_id,
        partition,
        offset,
        append_time_ms,
        delivery_attempt,
        record,
    }
}

/// A batch that is skipped because its records cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassedOver {
    /// Full name of the topic.
    pub topic: Arc<str>,
    /// Partition.
    pub partition: u32,
    /// First skipped offset: that of the batch, or the position inside the batch at which reading
    /// started.
    pub first: u64,
    /// Offset after the last one of the batch.
    pub next: u64,
    /// Reason for which the records cannot be decoded.
    pub why: String,
}

impl PassedOver {
    fn log(&self) {
        let Self { topic, partition, first, next, why } = self;
        tracing::warn!(
            %topic, partition, first, next, why,
            "skipped records that cannot be decoded"
        );
    }
}

/// A result of [`read_partition_with_gaps`].
#[derive(Clone, Debug)]
pub enum Read {
    /// The messages of a batch.
    Messages(Vec<Message>),
    /// A skipped batch.
    PassedOver(PassedOver),
}

/// Returns the messages of a batch, starting at offset `from`. `topic` is a full name.
pub fn unpack(
    topic: &Arc<str>,
    topic_id: u64,
    partition: u32,
    batch: &v1::Batch,
    from: u64,
) -> Result<Vec<Message>, PassedOver> {
    let message = |at, record| Message {
        topic: topic.clone(),
        topic_id,
        partition,
        offset: batch.base_offset + at as u64,
        append_time_ms: batch.append_time_ms,
        delivery_attempt: 1,
        record,
    };
    match records::decode_as(&batch.batch, message) {
        Ok(mut messages) => {
            if from > batch.base_offset {
                messages.retain(|m| m.offset >= from);
            }
            Ok(messages)
        }
        Err(why) => {
            let next = end_of(batch);
            Err(PassedOver {
                topic: topic.clone(),
                partition,
                first: batch.base_offset.max(from),
                next,
                why: why.to_string(),
            })
        }
    }
}

/// Returns the offset after the last one of a batch.
fn end_of(batch: &v1::Batch) -> u64 {
    batch.base_offset.saturating_add(batch.count.into())
}

/// Returns the start and the end of a partition's log, and the offset for a time in ms since the
/// epoch.
pub async fn offsets(
    client: &Client,
    topic: &str,
    partition: u32,
    time_ms: Option<u64>,
) -> Result<v1::ListOffsetsResponse, Error> {
    offsets_of(client, topic, 0, partition, time_ms).await
}

/// Returns the same as [`offsets`], and fails if the topic has another id than `topic_id`; 0
/// accepts any id.
pub(crate) async fn offsets_of(
    client: &Client,
    topic: &str,
    topic_id: u64,
    partition: u32,
    time_ms: Option<u64>,
) -> Result<v1::ListOffsetsResponse, Error> {
    client
        .at_leader(topic, partition, Duration::from_secs(10), |address| async move {
            let channel = client.call_channel(&address)?;
            let request = v1::ListOffsetsRequest {
                topic: topic.to_owned(),
                partition: Some(partition),
                time_ms,
                topic_id,
            };
            Ok(v1::log_client::LogClient::new(channel).list_offsets(request).await?.into_inner())
        })
        .await
}

/// Returns the latest message with a key in a compacted topic; `None` if the key was never
/// published, or is deleted. Without a partition, all are searched.
///
/// # Errors
/// The reason `NOT_COMPACTED` for any other topic. The first lookup at a leader reads its
/// partition. If that takes more than ten seconds, the call may fail; a repetition continues.
pub async fn latest(
    client: &Client,
    topic: &str,
    partition: Option<u32>,
    key: impl Into<bytes::Bytes>,
) -> Result<Option<Message>, Error> {
    let request =
        &v1::GetLatestRequest { topic: topic.to_owned(), key: key.into(), partition, topic_id: 0 };
    let call = |address: String| async move {
        let channel = client.call_channel(&address)?;
        let mut log = v1::log_client::LogClient::new(channel)
            .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
        response_of(log.get_latest(request.clone()), LATEST_WITHIN).await
    };
    let v1::GetLatestResponse { message, partition, offset, append_time_ms, topic_id } =
        client.anywhere(call).await?;
    Ok(message.filter(|message| message.value.is_some()).map(|message| Message {
        topic: client.full_name(topic).into(),
        topic_id,
        partition,
        offset,
        append_time_ms,
        delivery_attempt: 1,
        record: message.into(),
    }))
}

/// Reads a partition and sends the messages of each batch to `out`. Reading continues after a
/// failover. It ends when the receiver is dropped or, with `until_end`, when it reaches the current
/// high watermark. Batches that cannot be decoded are logged and skipped;
/// [`read_partition_with_gaps`] reports them.
///
/// If the topic is deleted and re-created, the last message is an error with the reason
/// `TOPIC_RECREATED`, because the offsets belong to the earlier topic.
pub async fn read_partition(
    client: Client,
    topic: String,
    partition: u32,
    from: From,
    until_end: bool,
    out: mpsc::Sender<Result<Vec<Message>, Error>>,
) {
    let messages = |read| match read {
        Read::Messages(messages) => messages,
        Read::PassedOver(batch) => {
            batch.log();
            Vec::new()
        }
    };
    if let Err(error) = read(&client, &topic, partition, from, until_end, &out, messages).await {
        let _ = out.send(Err(error)).await;
    }
}

/// Reads a partition like [`read_partition`], and also sends the skipped batches, in order with the
/// messages.
pub async fn read_partition_with_gaps(
    client: Client,
    topic: String,
    partition: u32,
    from: From,
    until_end: bool,
    out: mpsc::Sender<Result<Read, Error>>,
) {
    if let Err(error) = read(&client, &topic, partition, from, until_end, &out, |read| read).await {
        let _ = out.send(Err(error)).await;
    }
}

/// Fetches batches from the leader of a partition, also across a failover. [`unpack`] decodes them.
pub async fn fetch(
    client: &Client,
    request: &v1::FetchRequest,
) -> Result<v1::FetchResponse, Error> {
    let within = Duration::from_millis(request.wait_ms.into()) + FETCH_WITHIN;
    let call = |address: String| async move {
        let log = v1::log_client::LogClient::new(client.call_channel(&address)?);
        let mut log = log.max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
        response_of(log.fetch(request.clone()), within).await
    };
    let partition = request.partition.unwrap_or(0);
    let fetched = client.at_leader(&request.topic, partition, within + FETCH_WITHIN, call).await;
    fetched.map_err(|error| error.of_reader(&request.topic))
}

async fn read<T>(
    client: &Client,
    topic: &str,
    partition: u32,
    from: From,
    until_end: bool,
    out: &mpsc::Sender<Result<T, Error>>,
    item: impl Fn(Read) -> T,
) -> Result<(), Error> {
    let time = if let From::Time(time) = from { Some(time) } else { None };
    let known_id = if let From::OffsetOf { topic_id, .. } = from { topic_id } else { 0 };
    let ends = offsets_of(client, topic, known_id, partition, time).await?;
    // The id ensures that the offsets are not applied to a topic that is re-created meanwhile.
    let topic_id = ends.topic_id;
    let offset = match from {
        From::Earliest => ends.start_offset,
        From::Latest => ends.high_watermark,
        From::Offset(offset) | From::OffsetOf { offset, .. } => offset,
        From::Time(_) => ends.offset,
    };
    if until_end && offset >= ends.high_watermark {
        return Ok(());
    }
    let mut backoff = backoff();
    let name = Arc::from(client.full_name(topic));
    let mut request = v1::FetchRequest {
        topic: topic.to_owned(),
        partition: Some(partition),
        offset,
        bytes_max: Some(ANSWER_BYTES),
        wait_ms: 1_000,
        topic_id,
    };
    let mut source = Source::new(client);
    'streams: loop {
        let mut responses = source.open(&request).await.map_err(|error| error.of_reader(topic))?;
        loop {
            let response = match responses.message().await {
                Ok(Some(response)) => response,
                Ok(None) => break,
                Err(status) if source.is_follower() || is_transient(&status) => break,
                Err(status) => return Err(Error::from(status).of_reader(topic)),
            };
            for batch in &response.batches {
                let read = unpack(&name, topic_id, partition, batch, request.offset);
                request.offset = end_of(batch);
                let read = read.map_or_else(Read::PassedOver, Read::Messages);
                if out.send(Ok(item(read))).await.is_err() {
                    return Ok(());
                }
            }
            // A follower may lack records that were acknowledged before the read began.
            let end_min = if client.zone().is_some() { ends.high_watermark } else { 0 };
            let is_at_end = until_end && request.offset >= response.high_watermark.max(end_min);
            if is_at_end || out.is_closed() {
                return Ok(());
            }
            if source.should_move(&request).await {
                continue 'streams;
            }
        }
        tokio::time::sleep(backoff.next().unwrap_or(BACKOFF_MAX)).await;
        let _ = client.refresh_once(Duration::ZERO).await;
    }
}
