//! Moves the position of a subscription in all partitions.

use crate::consumer::{From, offsets_of};
use crate::{Client, Cluster, Error};
use std::time::Duration;
use weir_proto::v1;
use weir_proto::v1::seek_request::To;

/// Moves the position of a subscription in all partitions, for all its consumers. An offset must
/// exist in each partition; otherwise no position is moved. Messages after the new position are
/// redelivered, including those that were leased.
pub async fn seek(client: &Client, subscription: &str, to: From) -> Result<(), Error> {
    let topic_id = if let From::OffsetOf { topic_id, .. } = to { topic_id } else { 0 };
    let to = match to {
        From::Earliest => To::Earliest(true),
        From::Latest => To::Latest(true),
        From::Offset(offset) | From::OffsetOf { offset, .. } => To::Offset(offset),
        From::Time(time) => To::TimeMs(time),
    };
    seek_all(client, subscription, to, topic_id).await
}

/// Restores the position and the acknowledgements of a snapshot in all partitions. Messages that
/// were not acknowledged at the time of the snapshot are redelivered.
pub async fn seek_to_snapshot(
    client: &Client,
    subscription: &str,
    snapshot: &str,
) -> Result<(), Error> {
    seek_all(client, subscription, To::Snapshot(snapshot.to_owned()), 0).await
}

/// Checks that an offset exists in all partitions, before any position is moved.
async fn check_all(
    client: &Client,
    cluster: &Cluster,
    topics: &[String],
    offset: u64,
    topic_id: u64,
) -> Result<(), Error> {
    for topic in topics {
        for partition in 0..cluster.topic(topic).map_or(0, |t| t.partitions.len() as u32) {
            let v1::ListOffsetsResponse { start_offset: start, high_watermark: end, .. } =
                offsets_of(client, topic, topic_id, partition, None).await?;
            if !(start..=end).contains(&offset) {
                let message = format!(
                    "offset {offset} is outside of the log of partition {partition} of {topic}, \
                     which has the offsets {start} to {end}; no partition was moved"
                );
                return Err(Error::Refused {
                    code: tonic::Code::OutOfRange,
                    reason: "OFFSET".to_owned(),
                    message,
                });
            }
        }
    }
    Ok(())
}

async fn seek_all(client: &Client, subscription: &str, to: To, topic_id: u64) -> Result<(), Error> {
    client.connect(Duration::from_secs(10)).await?;
    let v1::Subscription { name: full, topics, access_denied, .. } =
        client.subscription(subscription, v1::Action::Seek).await?;
    if topics.is_empty() && !access_denied.is_empty() {
        return Err(Error::denied(access_denied));
    }
    let cluster = client.cluster();
    if let To::Offset(offset) = to {
        check_all(client, &cluster, &topics, offset, topic_id).await?;
    }
    for topic in &topics {
        let count = cluster.topic(topic).map_or(0, |t| t.partitions.len() as u32);
        for partition in 0..count {
            let request = v1::SeekRequest {
                subscription: full.clone(),
                topic: topic.clone(),
                partition: Some(partition),
                to: Some(to.clone()),
                topic_id,
                subscription_id: 0, // the subscription that has the name now
            };
            let call = |address: String| {
                let request = request.clone();
                async move {
                    let channel = client.call_channel(&address)?;
                    Ok(v1::subscriber_client::SubscriberClient::new(channel)
                        .seek(request)
                        .await?
                        .into_inner())
                }
            };
            client.at_leader(topic, partition, Duration::from_secs(10), call).await?;
        }
    }
    Ok(())
}
