//! Receiving from a queue or a topic. A message is acknowledged when the caller takes it.

use crate::connection::Connection;
use crate::declare::Object;
use crate::message::Message;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Mutex;
use weir_client::subscriber::{Options, Subscriber};
use weir_client::{Client, Error, proto as v1};

/// Time without a call after which a queue's prefetched messages return to it, at the earliest.
const UNUSED_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct Receiver {
    client: Client,
    object: Object,
    subscriber: Option<Subscriber>,
    /// whether it was called since the last check of [`rest_when_unused`]
    is_used: bool,
}

/// Returns true if the broker no longer has what was declared, as after its restart.
fn is_gone(error: &Error) -> bool {
    matches!(error, Error::Refused { code: tonic::Code::NotFound, .. })
        || error.reason().ends_with("_RECREATED")
}

impl Receiver {
    fn new(client: Client, object: Object) -> Self {
        Self { client, object, subscriber: None, is_used: false }
    }

    pub(crate) fn of_queue(client: &Client, name: &str) -> Arc<Mutex<Self>> {
        let receiver = Self::new(client.clone(), Object::Queue(name.to_owned()));
        let receiver = Arc::new(Mutex::new(receiver));
        tokio::spawn(rest_when_unused(Arc::downgrade(&receiver)));
        receiver
    }

    async fn open(&mut self) -> Result<(), Error> {
        self.object.declare(&self.client).await?;
        let opened = Subscriber::open(&self.client, self.object.subscription(), Options::default());
        self.subscriber = Some(opened.await?);
        Ok(())
    }

    pub(crate) async fn receive(&mut self) -> Result<Message, Error> {
        self.is_used = true;
        loop {
            let Some(subscriber) = &mut self.subscriber else {
                Box::pin(self.open()).await?;
                continue;
            };
            let ended = match subscriber.next().await {
                Some(Ok(mut delivered)) => {
                    let record = std::mem::take(&mut delivered.message.record);
                    delivered.ack();
                    return Ok(Message(record));
                }
                Some(Err(error)) => Some(error).filter(|error| !is_gone(error)),
                None => None,
            };
            self.subscriber = None;
            if let Some(error) = ended {
                return Err(error);
            }
        }
    }

    /// Sends the acknowledgements, and returns the prefetched messages to their queue.
    pub(crate) async fn close(&mut self) {
        if let Some(subscriber) = self.subscriber.take() {
            subscriber.close().await;
        }
    }
}

/// A message that is held takes the space of all later ones, so senders would wait without end.
async fn rest_when_unused(receiver: Weak<Mutex<Receiver>>) {
    loop {
        tokio::time::sleep(UNUSED_AFTER).await;
        let Some(receiver) = receiver.upgrade() else { return };
        if let Ok(mut receiver) = receiver.try_lock()
            && !std::mem::take(&mut receiver.is_used)
        {
            Box::pin(receiver.close()).await;
        }
    }
}

/// Receives a copy of everything that is published to a topic while it exists.
pub struct Subscription {
    receiver: Receiver,
    _connection: Connection,
}

impl Subscription {
    pub(crate) async fn open(connection: Connection, topic: &str) -> Result<Self, Error> {
        let namespace = &topic[..topic.find('/').map_or(0, |slash| slash + 1)];
        let subscription = format!("{namespace}subscriber-{}", uuid::Uuid::new_v4().simple());
        let object = Object::Subscriber { topic: topic.to_owned(), subscription };
        let mut receiver = Receiver::new(connection.client.clone(), object);
        Box::pin(receiver.open()).await?;
        Ok(Self { receiver, _connection: connection })
    }

    /// Waits for the next message. Cancelling the call loses none.
    pub async fn receive(&mut self) -> Result<Message, Error> {
        self.receiver.receive().await
    }
}

impl Drop for Subscription {
    /// Deletes the subscription, which otherwise holds messages until it expires.
    fn drop(&mut self) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let client = self.receiver.client.clone();
        let name = self.receiver.object.subscription().to_owned();
        runtime.spawn(async move {
            let request = v1::DeleteRequest { name, ..Default::default() };
            client.admin().await.ok()?.delete_subscription(request).await.ok()
        });
    }
}
