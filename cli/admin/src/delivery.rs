//! Single messages of a subscription: who holds one, and skipping or redriving it.

use crate::clients::address_of;
use crate::versions::or_too_old;
use crate::words::{age, counted, listed};
use std::time::Duration;
use tonic::Status;
use weir_client::transport::Transport;
use weir_client::{Client, Error};
use weir_proto::v1::{self, subscriber_client::SubscriberClient};

/// Time within which the leader of a partition must answer.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

/// A message as a user names it. The topic and the partition may be omitted if there is only one.
#[derive(Clone, Debug)]
pub struct Place {
    pub topic: Option<String>,
    pub partition: Option<u32>,
    pub offset: u64,
}

impl Place {
    /// Returns its topic, which must be one of `topics`, and its partition.
    pub(crate) fn among(
        &self,
        client: &Client,
        topics: &[String],
    ) -> anyhow::Result<(v1::Topic, u32)> {
        let name = match (&self.topic, topics) {
            (_, []) => anyhow::bail!("the subscription reads no topic that you may see"),
            (Some(name), _) => client.full_name(name),
            (None, [only]) => only.clone(),
            (None, _) => anyhow::bail!("name the topic of the message: {}", listed(topics)),
        };
        let topic = client.cluster().topic(&name).filter(|_| topics.contains(&name)).cloned();
        let Some(topic) = topic else {
            anyhow::bail!("the message cannot be in topic {name}; use {}", listed(topics));
        };

        let last = topic.partitions.len().saturating_sub(1) as u32;
        match self.partition {
            None if last == 0 => Ok((topic, 0)),
            Some(partition) if partition <= last => Ok((topic, partition)),
            _ => anyhow::bail!("name the partition of the message; topic {name} has 0 to {last}"),
        }
    }

    /// Names the message with ids, so that a request cannot affect a re-created object.
    pub fn request(
        &self,
        client: &Client,
        subscription: &v1::Subscription,
    ) -> anyhow::Result<v1::MessageRequest> {
        let (topic, partition) = self.among(client, &subscription.topics)?;
        Ok(v1::MessageRequest {
            subscription: subscription.name.clone(),
            subscription_id: subscription.id,
            topic: topic.name,
            topic_id: topic.id,
            partition: Some(partition),
            offset: self.offset,
        })
    }
}

/// Names the oldest unacknowledged message among the positions of a subscription.
pub fn oldest(
    positions: &[(&v1::PartitionStatus, &v1::SubscriptionStatus)],
) -> Option<v1::MessageRequest> {
    let waiting =
        positions.iter().filter(|(_, status)| status.backlog > 0 && status.oldest_ms.is_some());
    let (log, status) = waiting.min_by_key(|(_, status)| status.oldest_ms)?;
    Some(v1::MessageRequest {
        subscription: status.subscription.clone(),
        topic: log.topic.clone(),
        partition: Some(log.partition),
        offset: status.position,
        ..Default::default()
    })
}

async fn at_leader<T, R>(
    client: &Client,
    message: &v1::MessageRequest,
    call: impl Fn(SubscriberClient<Transport>) -> R,
) -> Result<T, Error>
where
    R: Future<Output = Result<tonic::Response<T>, Status>>,
{
    let call = |address: String| {
        let called = client.channel(&address).map(SubscriberClient::new).map(&call);
        async move { called.map_err(|error| Status::internal(error.to_string()))?.await }
    };
    let response =
        client.at_leader(&message.topic, message.partition(), LEADER_TIMEOUT, call).await;
    Ok(response.map_err(or_too_old)?.into_inner())
}

/// Returns the state of a message, and its holder.
pub async fn describe(
    client: &Client,
    message: &v1::MessageRequest,
) -> Result<v1::DescribeMessageResponse, Error> {
    at_leader(client, message, |mut leader| async move {
        leader.describe_message(message.clone()).await
    })
    .await
}

/// Skips up to 1,000 messages of one partition. Returns the number of those that were pending.
pub async fn skip(client: &Client, messages: &[v1::MessageRequest]) -> Result<u64, Error> {
    let Some(first) = messages.first() else { return Ok(0) };
    let v1::MessageRequest { subscription, partition, topic, topic_id, subscription_id, .. } =
        first.clone();
    let offsets = messages.iter().map(|message| message.offset).collect();
    let request =
        &v1::SkipRequest { subscription, partition, offsets, topic, topic_id, subscription_id };
    let response =
        at_leader(client, first, |mut leader| async move { leader.skip(request.clone()).await });
    Ok(response.await?.skipped)
}

/// Returns a dead letter to its topic. The subscription is the position of a redrive, or a queue.
pub(crate) async fn redrive(client: &Client, letter: &v1::MessageRequest) -> Result<(), Error> {
    at_leader(client, letter, |mut leader| async move { leader.redrive(letter.clone()).await })
        .await
        .map(drop)
}

/// Names a message in a sentence.
pub fn place_text(message: &v1::MessageRequest) -> String {
    format!("partition {} offset {} of {}", message.partition(), message.offset, message.topic)
}

/// Says what a message waits for, such as `waits for its redelivery, 5s left`.
pub fn state_text(status: &v1::DescribeMessageResponse) -> String {
    let held = status.holder.as_ref().map(|holder| format!("is held by {}", holder_text(holder)));
    let mut text = match (status.state(), held.as_deref()) {
        (_, Some(held)) => held,
        (v1::MessageState::Leased, _) => "is held by a consumer that is not listed",
        (v1::MessageState::Pending, _) => "waits to be delivered",
        (v1::MessageState::Backoff, _) => "waits for its redelivery",
        (v1::MessageState::Reserved, _) => "waits for a transaction that acknowledges it",
        (v1::MessageState::Dead, _) => "waits to be moved to the dead-letter topic",
        (v1::MessageState::Acknowledged, _) => "is acknowledged",
    }
    .to_owned();

    if let Some(ms) = status.remaining_ms {
        text += &format!(", {} left", age(ms));
    }
    if status.failures > 0 {
        text += &format!(", and has failed {}", counted(status.failures.into(), "time"));
    }
    text
}

fn holder_text(holder: &v1::ConsumerStatus) -> String {
    let connection = holder.connection.clone().unwrap_or_default();
    let mut details = vec![
        connection.client.escape_debug().to_string(),
        connection.principal.escape_debug().to_string(),
        address_of(&connection),
    ];
    details.retain(|detail| !detail.is_empty());

    let name = if holder.name.is_empty() { "a consumer" } else { &holder.name };
    format!("{name} ({})", details.join(", "))
}
