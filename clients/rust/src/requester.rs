//! Request and reply. A request is an ordinary message on a topic, and the reply is sent to an
//! inbox at a broker.

use crate::producer::{Options, Producer};
use crate::{BACKOFF_MAX, Client, Error, backoff};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use weir_proto::v1;
use weir_records::Record;

/// Header of a request with the address of the inbox for the reply.
pub const REPLY_TO: &str = "weir-reply-to";
/// Header of a request that the reply repeats, so that it can be assigned to the request.
pub const CORRELATION_ID: &str = "weir-correlation-id";
/// Time for which requests fail at once after an inbox was denied.
const DENIED_PAUSE: Duration = Duration::from_secs(5);

type Pending = Arc<Mutex<HashMap<Bytes, oneshot::Sender<Record>>>>;

/// Sends requests and waits for their replies. Any number of requests may be pending.
pub struct Requester {
    client: Client,
    pending: Pending,
    /// Address of the inbox, an empty text while there is no inbox, or the denial of one.
    address: watch::Receiver<Result<String, Error>>,
    producers: tokio::sync::Mutex<HashMap<String, Producer>>,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for Requester {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Requester {
    /// Opens an inbox at any broker. If that broker fails, another inbox replaces it.
    pub fn open(client: &Client) -> Self {
        let (announced, address) = watch::channel(Ok(String::new()));
        let pending = Pending::default();
        let task = tokio::spawn(keep_inbox(client.clone(), pending.clone(), announced));
        Self { client: client.clone(), pending, address, producers: Default::default(), task }
    }

    /// Publishes a request and returns its first reply; later replies are discarded. Fails if no
    /// reply arrives within `within`. It is then unknown whether the request was processed.
    pub async fn request(
        &self,
        topic: &str,
        request: Record,
        within: Duration,
    ) -> Result<Record, Error> {
        let reply = self.send(topic, request);
        let last = format!("no reply from the consumers of {topic}");
        tokio::time::timeout(within, reply)
            .await
            .unwrap_or(Err(Error::Deadline { after: within, last }))
    }

    async fn send(&self, topic: &str, mut request: Record) -> Result<Record, Error> {
        let mut address = self.address.clone();
        let known = address.wait_for(|a| !a.as_ref().is_ok_and(String::is_empty));
        let address = known.await.map_err(|_| Error::Closed)?.clone()?;
        let id = Bytes::from(format!("{:016x}{:016x}", fastrand::u64(..), fastrand::u64(..)));
        request.set_header(REPLY_TO, address);
        request.set_header(CORRELATION_ID, id.clone());
        let (replied, reply) = oneshot::channel();
        self.pending.lock().insert(id.clone(), replied);
        // Removes the entry also if this future is dropped at its deadline.
        let _entry = PendingEntry(&self.pending, id);
        let producer = self.producer(topic).await?;
        producer.send(request).await?.await?;
        reply.await.map_err(|_| Error::Closed)
    }

    async fn producer(&self, topic: &str) -> Result<Producer, Error> {
        let mut producers = self.producers.lock().await;
        if let Some(producer) = producers.get(topic) {
            return Ok(producer.clone());
        }
        let options = Options { linger: Duration::ZERO, ..Default::default() };
        let producer = Producer::open(&self.client, topic, options).await?;
        producers.insert(topic.to_owned(), producer.clone());
        Ok(producer)
    }
}

/// Removes a pending request when it is dropped.
struct PendingEntry<'a>(&'a Pending, Bytes);

impl Drop for PendingEntry<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

/// Reads an inbox, and opens another one whenever it ends.
async fn keep_inbox(
    client: Client,
    pending: Pending,
    announced: watch::Sender<Result<String, Error>>,
) {
    let mut backoff = backoff();
    loop {
        match read_inbox(&client, &pending, &announced).await {
            Ok(()) => backoff = crate::backoff(),
            Err(error) if error.is_denied() || matches!(error, Error::Setup(_)) => {
                let _ = announced.send(Err(error));
                tokio::time::sleep(DENIED_PAUSE).await;
            }
            Err(error) => tracing::debug!(%error, "the inbox ended; opening another one"),
        }
        let _ = announced.send(Ok(String::new()));
        tokio::time::sleep(backoff.next().unwrap_or(BACKOFF_MAX)).await;
    }
}

/// Passes each reply to the pending request. A reply without a pending request is discarded.
async fn read_inbox(
    client: &Client,
    pending: &Pending,
    announced: &watch::Sender<Result<String, Error>>,
) -> Result<(), Error> {
    client.connect(Duration::from_secs(10)).await?;
    // A broker that has just started has not announced its address yet.
    let Some(address) = client.any_address() else { return Ok(()) };
    let mut requester = v1::requester_client::RequesterClient::new(client.channel(&address)?)
        .max_decoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
    let mut replies = requester.inbox(v1::InboxRequest {}).await?.into_inner();
    while let Some(reply) = replies.message().await? {
        let Some(message) = reply.message else {
            let _ = announced.send(Ok(reply.address));
            continue;
        };
        let record = Record::from(message);
        let waiting = record.header(CORRELATION_ID).and_then(|id| pending.lock().remove(id));
        if let Some(waiting) = waiting {
            let _ = waiting.send(record);
        }
    }
    Ok(())
}

/// Returns true if a message requests a reply.
pub fn is_request(message: &Record) -> bool {
    message.header(REPLY_TO).is_some()
}

/// Sends the reply to a request.
///
/// # Errors
/// `NOT_FOUND` if the inbox is closed, because the requester was closed or restarted.
pub async fn reply(client: &Client, request: &Record, mut reply: Record) -> Result<(), Error> {
    let missing = |name: &str| Error::Refused {
        code: tonic::Code::InvalidArgument,
        reason: "NO_REPLY_TO".to_owned(),
        message: format!("the message has no header {name}, so it does not request a reply"),
    };
    let address = request.header(REPLY_TO).ok_or_else(|| missing(REPLY_TO))?;
    let id = request.header(CORRELATION_ID).ok_or_else(|| missing(CORRELATION_ID))?.clone();
    reply.set_header(CORRELATION_ID, id);
    crate::trace::add_current(&mut reply);
    let request = v1::ReplyRequest {
        address: String::from_utf8_lossy(address).into_owned(),
        message: Some(reply.into()),
    };
    client
        .anywhere(|address| {
            let request = request.clone();
            async move {
                let channel = client.call_channel(&address)?;
                let requester = v1::requester_client::RequesterClient::new(channel);
                let mut requester =
                    requester.max_encoding_message_size(weir_proto::MESSAGE_BYTES_MAX);
                Ok(requester.reply(request).await?.into_inner())
            }
        })
        .await
        .map(drop)
}
