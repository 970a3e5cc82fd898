//! The message that a handler gets, and the ways to settle it.

use crate::consumer::{self, Message};
use crate::transaction::CommitError;
use crate::{Client, Error, Record, requester};
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_proto::v1;

/// Bytes of an error that a dead letter keeps.
const DETAIL_BYTES_MAX: usize = 255;

/// The error of a handler. A dead letter has its text in the header `weir-dead-detail`.
pub type HandlerError = Box<dyn std::error::Error + Send + Sync>;

/// An error that moves the message to the dead-letter topic without further attempts.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Reject(pub String);

#[derive(Debug)]
pub(super) enum Outcome {
    Ack,
    /// A transaction has acknowledged the message.
    Committed,
    Fail(String),
    Reject(String),
    /// The handler's transactional producer is fenced, so every further message would fail, too.
    Fenced(Error),
}

impl From<Result<(), HandlerError>> for Outcome {
    fn from(result: Result<(), HandlerError>) -> Self {
        let Err(error) = result else { return Self::Ack };
        if let Some(CommitError::Fenced(cause)) = error.downcast_ref() {
            return Self::Fenced(cause.clone());
        }

        tracing::warn!(%error, "a handler has failed");
        let text = detail(&error);
        if error.is::<Reject>() { Self::Reject(text) } else { Self::Fail(text) }
    }
}

fn detail(error: &impl std::fmt::Display) -> String {
    let mut text = error.to_string();
    text.truncate(text.floor_char_boundary(DETAIL_BYTES_MAX));
    text
}

/// What has happened to a message that a handler has started with.
#[derive(Debug)]
pub(super) enum Event {
    Kept,
    /// A commit has not acknowledged it. This outcome replaces its handler's `Ok`.
    Uncommitted(Outcome),
    Settled(Outcome),
    Returned(Outcome),
}

/// Tells the subscription about one message.
#[derive(Clone, Debug)]
pub(crate) struct Settler {
    pub(super) id: u64,
    pub(super) events: mpsc::UnboundedSender<(u64, Event)>,
}

impl Settler {
    pub(super) fn send(&self, event: Event) {
        let _ = self.events.send((self.id, event)); // after the end, the message is redelivered
    }

    pub(crate) fn end_commit(&self, result: &Result<(), CommitError>) {
        self.send(match result {
            Ok(()) => Event::Settled(Outcome::Committed),
            Err(CommitError::Fenced(cause)) => Event::Uncommitted(Outcome::Fenced(cause.clone())),
            Err(error) => Event::Uncommitted(Outcome::Fail(detail(error))),
        });
    }

    /// Only the first outcome of a message counts.
    fn settle(&self, outcome: Outcome) {
        self.send(Event::Settled(outcome));
    }
}

/// A message in its handler.
#[derive(Debug)]
pub struct Delivery {
    /// The message.
    pub message: Message,
    client: Client,
    subscription: Arc<str>,
    ack_id: String,
    settler: Settler,
}

impl Delivery {
    pub(super) fn new(
        client: &Client,
        subscription: &Arc<str>,
        mut received: v1::ReceivedMessage,
        settler: Settler,
    ) -> Self {
        let ack_id = std::mem::take(&mut received.ack_id);
        let topic = Arc::from(received.topic.as_str());
        let message = consumer::received(&topic, received.topic_id, received);
        Self {
            message,
            client: client.clone(),
            subscription: subscription.clone(),
            ack_id,
            settler,
        }
    }

    /// Keeps the message and its key after the handler has returned `Ok`, until it is settled.
    pub fn keep(&self) -> Kept {
        self.settler.send(Event::Kept);
        Kept(self.settler.clone())
    }

    /// Replies to a request. It also succeeds if the requester has left, or cannot be reached for
    /// ten seconds.
    pub async fn reply(&self, reply: Record) -> Result<(), Error> {
        match requester::reply(&self.client, &self.message.record, reply).await {
            Err(Error::Refused { code: tonic::Code::NotFound, .. } | Error::Deadline { .. }) => {
                Ok(())
            }
            result => result,
        }
    }

    pub(crate) fn transaction_ack(&self) -> (v1::TransactionAck, Settler) {
        let text = "the handler has returned before its transaction was committed";
        self.settler.send(Event::Uncommitted(Outcome::Fail(text.to_owned())));

        let ack = v1::TransactionAck {
            subscription: self.subscription.to_string(),
            ack_ids: vec![self.ack_id.clone()],
            ..Default::default()
        };
        (ack, self.settler.clone())
    }
}

/// A message that is settled after its handler has returned.
#[derive(Debug)]
#[must_use = "dropping a kept message counts as a failed delivery"]
pub struct Kept(Settler);

impl Kept {
    /// Settles the message as the same result of its handler would.
    pub fn settle(self, result: Result<(), HandlerError>) {
        self.0.settle(result.into());
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.0.settle(Outcome::Fail("the kept message was dropped".to_owned()));
    }
}
