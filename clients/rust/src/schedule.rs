//! Scheduling of messages for later publication, and cancellation.

use crate::transport::Transport;
use crate::{Client, Error, check_partition};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use weir_proto::v1;
use weir_proto::v1::publisher_client::PublisherClient;
use weir_records::{self as records, Record};

/// Time within which a call must succeed, including its repetitions.
const ANSWER_WITHIN: Duration = Duration::from_secs(15);

/// Identifies a scheduled message, for [`cancel`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scheduled {
    /// Topic to which the message will be published.
    pub topic: String,
    /// Partition.
    pub partition: u32,
    /// Offset among the scheduled messages of the partition.
    pub offset: u64,
    /// Id of the topic at the time of the call, or 0 if it is unknown. A re-created topic has
    /// another id and no scheduled messages of the earlier one.
    pub topic_id: u64,
}

fn message(mut record: Record, at: SystemTime) -> v1::Message {
    crate::trace::add_current(&mut record);
    // Like the epoch, times before it are in the past, and the message is published immediately.
    let ms = at
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX));
    v1::Message { deliver_at_ms: Some(ms), ..record.into() }
}

fn publisher(client: &Client, address: &str) -> Result<PublisherClient<Transport>, tonic::Status> {
    let channel = client.call_channel(address)?;
    Ok(PublisherClient::new(channel).max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX))
}

/// Schedules records for publication to a topic, each at its time, or immediately if that time has
/// passed. Records with the same key keep their order if their times have the same order. When this
/// function returns, the records are stored exactly once, even if calls had to be repeated.
///
/// # Errors
/// After an error, the records may or may not be stored.
pub async fn schedule(
    client: &Client,
    topic: &str,
    list: Vec<(Record, SystemTime)>,
) -> Result<Vec<Scheduled>, Error> {
    client.connect(ANSWER_WITHIN).await?;
    let found = client.topic(topic, v1::Action::Publish).await?;
    let partitions = found.partitions.len() as u32;
    let topic_id = found.id;
    let mut calls: std::collections::BTreeMap<u32, Vec<(usize, v1::Message)>> = Default::default();
    for (at, (record, when)) in list.into_iter().enumerate() {
        let partition = record.key.as_ref().map_or(0, |key| records::partition_of(key, partitions));
        calls.entry(partition).or_default().push((at, message(record, when)));
    }
    // A producer id for this call alone makes repeated requests idempotent.
    let id = client
        .anywhere(|address| async move {
            let mut publisher = publisher(client, &address)?;
            Ok(publisher
                .allocate_producer_ids(v1::AllocateProducerIdsRequest { count: 1 })
                .await?
                .into_inner())
        })
        .await?
        .first_id;
    let producer = Some(v1::ProducerStamp { id, sequence: 0 });
    let mut out = Vec::new();
    for (partition, messages) in calls {
        let (places, messages): (Vec<usize>, Vec<v1::Message>) = messages.into_iter().unzip();
        let topic_name = topic.to_owned();
        let partition_wanted = Some(partition);
        let request = v1::PublishRequest {
            topic: topic_name,
            partition: partition_wanted,
            messages,
            producer,
            topic_id,
            ..Default::default()
        };
        // Any broker accepts the request and forwards it.
        let answer = client
            .anywhere(|address| {
                let request = request.clone();
                async move { Ok(publisher(client, &address)?.publish(request).await?.into_inner()) }
            })
            .await?;
        for (at, place) in places.into_iter().enumerate() {
            let offset = answer.base_offset + at as u64;
            out.push((place, Scheduled { topic: topic.to_owned(), partition, offset, topic_id }));
        }
    }
    out.sort_by_key(|(place, _)| *place);
    Ok(out.into_iter().map(|(_, scheduled)| scheduled).collect())
}

/// Cancels a scheduled message.
///
/// # Errors
/// `NOT_FOUND` with the reason `NOT_SCHEDULED` if the message was already published or cancelled,
/// or with the reason `NEVER_SCHEDULED` if no message was ever scheduled at this offset.
pub async fn cancel(client: &Client, scheduled: &Scheduled) -> Result<(), Error> {
    let Scheduled { topic, partition, offset, topic_id } = scheduled.clone();
    let request = v1::CancelScheduledRequest {
        topic: topic.clone(),
        partition: Some(partition),
        offset: Some(offset),
        topic_id,
    };
    let call = |address: String| {
        let request = request.clone();
        async move {
            let mut publisher = publisher(client, &address)?;
            Ok(publisher.cancel_scheduled(request).await?.into_inner())
        }
    };
    let cluster = client.connect(ANSWER_WITHIN).await?;
    check_partition(&client.topic(&topic, v1::Action::Publish).await?, partition)?;

    let full = cluster.full_name(&topic);
    let held = cluster
        .metadata
        .topics
        .iter()
        .find(|t| t.scheduled_for == full)
        .filter(|t| t.partitions.len() > partition as usize);
    // Without a log of scheduled messages, any broker returns the right error.
    let Some(held) = held.map(|t| t.name.clone()) else {
        return client.anywhere(call).await.map(drop);
    };
    client.at_leader(&held, partition, ANSWER_WITHIN, call).await.map(drop)
}
