//! Sending to one name without waiting for the broker. A task follows the outcomes of the batches,
//! so that a single message costs neither a task nor a channel.

use crate::declare::Object;
use crate::message::record;
use bytes::Bytes;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_client::producer::{Options, Producer, Receipt};
use weir_client::{Client, Error};
use weir_engine::BATCH_BYTES_DEFAULT;

/// Messages that the broker has not stored yet, in bytes. Beyond that, sending waits.
const BUFFER_BYTES: usize = 2 << 20;
/// What a batch of one message has beside its body, at most, in bytes.
const FRAMING_BYTES: usize = 128;
/// Time without an outcome after which the name is declared again. A broker that has restarted has
/// forgotten it.
const DECLARE_AFTER: Duration = Duration::from_millis(500);

enum Event {
    Batch(Receipt),
    Flush(oneshot::Sender<Result<(), Error>>),
}

pub(crate) struct Sender {
    producer: Producer,
    body_bytes_max: usize,
    /// [`BUFFER_BYTES`] limits its batches.
    events: mpsc::UnboundedSender<Event>,
}

impl Sender {
    pub(crate) async fn open(client: &Client, object: Object) -> Result<Self, Error> {
        object.declare(client).await?;
        // Batches fill while earlier ones are in flight, so waiting would only add latency.
        let options =
            Options { linger: Duration::ZERO, memory_bytes: BUFFER_BYTES, ..Default::default() };
        let producer = Producer::open_patient(client, object.topic(), options).await?;
        let cluster = client.cluster();
        let declared =
            cluster.topic(object.topic()).and_then(|t| t.spec.as_ref()?.message_bytes_max);
        let batch_bytes_max = declared.unwrap_or(BATCH_BYTES_DEFAULT) as usize;
        let (events, received) = mpsc::unbounded_channel();
        tokio::spawn(follow(client.clone(), object, received));
        Ok(Self { producer, body_bytes_max: batch_bytes_max.saturating_sub(FRAMING_BYTES), events })
    }

    pub(crate) async fn send(&self, body: Bytes) -> Result<(), Error> {
        if body.len() > self.body_bytes_max {
            let most = self.body_bytes_max;
            return Err(Error::Refused {
                code: tonic::Code::InvalidArgument,
                reason: "TOO_LARGE".to_owned(),
                message: format!("the body has {} bytes, at most {most} are allowed", body.len()),
            });
        }
        let receipt = self.producer.send(record(body)).await?;
        if receipt.begins_batch() {
            self.events.send(Event::Batch(receipt)).map_err(|_| Error::Closed)?;
        }
        Ok(())
    }

    /// Waits for all earlier messages. Returns the first failure since the last call.
    pub(crate) async fn flush(&self) -> Result<(), Error> {
        let (answer, outcome) = oneshot::channel();
        self.events.send(Event::Flush(answer)).map_err(|_| Error::Closed)?;
        outcome.await.map_err(|_| Error::Closed)?
    }
}

async fn follow(client: Client, object: Object, mut events: mpsc::UnboundedReceiver<Event>) {
    let mut outcome = Ok(());
    while let Some(event) = events.recv().await {
        match event {
            Event::Batch(receipt) => {
                let stored = stored(&client, &object, receipt).await;
                if let Err(error) = &stored {
                    tracing::warn!(name = object.topic(), %error, "messages may be lost");
                }
                outcome = outcome.and(stored);
            }
            // a caller that has stopped waiting leaves the failure to the next one
            Event::Flush(answer) => outcome = answer.send(outcome).err().unwrap_or(Ok(())),
        }
    }
}

async fn stored(client: &Client, object: &Object, mut receipt: Receipt) -> Result<(), Error> {
    let mut is_declared = true;
    loop {
        match tokio::time::timeout(DECLARE_AFTER, &mut receipt).await {
            // a topic without its subscription would not keep the messages
            Ok(Ok(_)) if !is_declared => return Box::pin(object.declare(client)).await,
            Ok(position) => return position.map(drop),
            Err(_) => {
                let declared = Box::pin(object.declare(client)).await;
                let name = object.topic();
                is_declared = declared
                    .inspect_err(|error| tracing::debug!(name, %error, "cannot declare; retrying"))
                    .is_ok();
            }
        }
    }
}
