//! A delivered message and the answers to it.

use crate::consumer::Message;
use crate::{Client, Error, Record};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_proto::v1;

/// Answer to a message.
#[derive(Debug)]
pub(super) enum Action {
    /// No answer, but the message no longer uses credit.
    Drop,
    /// No answer: the caller takes the message. The sender is dropped when the broker has confirmed
    /// that, or when the stream ends.
    Start(u64, Option<oneshot::Sender<()>>),
    Ack(u64),
    Nack(u64, Option<Duration>),
    Extend(u64, Duration),
    Release(u64),
    Reject(u64, Box<str>),
}

/// A message that must be answered with [`Delivered::ack`] or [`Delivered::nack`]. If it is
/// dropped, it is redelivered after its deadline.
#[derive(Debug)]
pub struct Delivered {
    /// The message.
    pub message: Message,
    actions: mpsc::UnboundedSender<Action>,
    is_answered: bool,
    /// The broker wants to know of the start before the caller has the message.
    confirm_start: bool,
    source: Arc<Source>,
}

/// The subscription that delivered a message.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) subscription: String,
    pub(super) subscription_id: u64,
}

impl Drop for Delivered {
    fn drop(&mut self) {
        if !self.is_answered {
            let _ = self.actions.send(Action::Drop); // the broker may send another message
        }
    }
}

impl Delivered {
    pub(super) fn new(
        message: Message,
        confirm_start: bool,
        actions: mpsc::UnboundedSender<Action>,
        source: Arc<Source>,
    ) -> Self {
        Self { message, actions, is_answered: false, confirm_start, source }
    }

    /// Reports that the caller takes the message. If the caller must wait for a confirmation,
    /// returns a channel that is closed then.
    pub(super) fn start(&self) -> Option<oneshot::Receiver<()>> {
        let (sender, receiver) = self.confirm_start.then(oneshot::channel).unzip();
        let _ = self.actions.send(Action::Start(self.message.offset, sender));
        receiver
    }

    /// Names the subscription and the partition of the message for a transaction, without offsets.
    pub(crate) fn partition_ack(&self) -> v1::TransactionAck {
        v1::TransactionAck {
            subscription: self.source.subscription.clone(),
            subscription_id: self.source.subscription_id,
            topic: self.message.topic.to_string(),
            topic_id: self.message.topic_id,
            partition: Some(self.message.partition),
            ..Default::default()
        }
    }

    /// Acknowledges the message. If the broker fails before it has received the acknowledgement,
    /// the message is redelivered.
    pub fn ack(mut self) {
        self.is_answered = true;
        let _ = self.actions.send(Action::Ack(self.message.offset));
    }

    /// Publishes the results of processing the message to `topic`, and then acknowledges the
    /// message. The key of the first record selects the partition of all records. Returns
    /// partition and first offset of the results, or `None` if the message was already
    /// acknowledged or has an earlier result.
    ///
    /// # Errors
    /// After an error, the message is redelivered when its deadline has passed. Repeated calls
    /// with the same topic and first key publish the results only once.
    pub async fn ack_with_publish(
        self,
        topic: &str,
        records: Vec<Record>,
    ) -> Result<Option<(u32, u64)>, Error> {
        let messages = records.into_iter().map(v1::Message::from).collect();
        let result = v1::AcknowledgeWithPublishRequest {
            to: topic.to_owned(),
            messages,
            ..Default::default()
        };
        self.ack_publishing(result).await
    }

    /// Returns a dead letter, unchanged, to the topic from which it came. Only the subscription
    /// that failed to process it receives it there. The dead letter is acknowledged atomically.
    /// Returns the new partition and offset, or `None` if it was already returned. After an error
    /// it remains a dead letter.
    pub async fn give_back(self) -> Result<Option<(u32, u64)>, Error> {
        self.ack_publishing(v1::AcknowledgeWithPublishRequest {
            give_back: true,
            ..Default::default()
        })
        .await
    }

    async fn ack_publishing(
        mut self,
        result: v1::AcknowledgeWithPublishRequest,
    ) -> Result<Option<(u32, u64)>, Error> {
        let client = &self.source.client;
        let message = &self.message;
        let request = v1::AcknowledgeWithPublishRequest {
            subscription: self.source.subscription.clone(),
            subscription_id: self.source.subscription_id,
            topic: message.topic.to_string(),
            topic_id: message.topic_id,
            partition: Some(message.partition),
            offset: Some(message.offset),
            ..result
        };
        let call = |address: String| {
            let request = request.clone();
            async move {
                let channel = client.call_channel(&address)?;
                let mut subscriber = v1::subscriber_client::SubscriberClient::new(channel)
                    .max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
                Ok(subscriber.acknowledge_with_publish(request).await?.into_inner())
            }
        };
        let answer = client
            .at_leader(&message.topic, message.partition, Duration::from_secs(30), call)
            .await?;
        self.is_answered = true;
        let _ = self.actions.send(Action::Drop); // the broker may send another message
        Ok((!answer.already).then_some((answer.partition, answer.base_offset)))
    }

    /// Negatively acknowledges the message. It is redelivered after `delay`, at most a day, or by
    /// default after the subscription's backoff.
    pub fn nack(mut self, delay: Option<Duration>) {
        self.is_answered = true;
        let _ = self.actions.send(Action::Nack(self.message.offset, delay));
    }

    /// Makes the message available again immediately, without counting a failed delivery.
    pub fn release(mut self) {
        self.is_answered = true;
        let _ = self.actions.send(Action::Release(self.message.offset));
    }

    /// Moves the message to the dead-letter topic now, or drops it if the subscription has none.
    /// The first 255 bytes of `reason` become the header `weir-dead-detail`.
    pub fn reject(mut self, reason: &str) {
        self.is_answered = true;
        let _ = self.actions.send(Action::Reject(self.message.offset, reason.into()));
    }

    /// Extends the lease of the message. `deadline` is counted from now, and is at most a day.
    pub fn extend(&self, deadline: Duration) {
        let _ = self.actions.send(Action::Extend(self.message.offset, deadline));
    }
}
