//! The patterns of messaging: queues, topics, and request and reply.

use crate::connection::Connection;
use crate::declare::Object;
use crate::message::{Message, record};
use crate::receiver::{Receiver, Subscription};
use crate::sender::Sender;
use bytes::Bytes;
use parking_lot::RwLock;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex, OnceCell};
use weir_client::requester::{self, Requester};
use weir_client::{Client, Error};

/// One value for each name that was used.
struct ByName<T>(RwLock<HashMap<String, Arc<T>>>);

impl<T> ByName<T> {
    fn new() -> Self {
        Self(RwLock::default())
    }

    fn get(&self, name: &str, create: impl FnOnce() -> Arc<T>) -> Arc<T> {
        if let Some(known) = self.0.read().get(name) {
            return known.clone();
        }
        self.0.write().entry(name.to_owned()).or_insert_with(create).clone()
    }

    fn all(&self) -> Vec<Arc<T>> {
        self.0.read().values().cloned().collect()
    }
}

struct Inner {
    queues: ByName<OnceCell<Sender>>,
    topics: ByName<OnceCell<Sender>>,
    receivers: ByName<Mutex<Receiver>>,
    requester: OnceLock<Requester>,
    connection: Connection,
}

/// A connection to a broker in this process or in another one. Clones share their buffers.
///
/// Its tasks, and those of a broker that it starts, run on the Tokio runtime of the caller.
#[derive(Clone)]
pub struct Bus(Arc<Inner>);

impl std::fmt::Debug for Bus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Bus")
    }
}

impl Bus {
    /// `inproc:NAME` starts a broker in this process, unless one has that name. That broker ends,
    /// with its messages, when its last bus and [`Subscription`] are dropped. `unix:PATH` and
    /// `host:port` connect to another process, and wait for it for ten seconds.
    pub async fn open(address: &str) -> Result<Self, Error> {
        Ok(Self(Arc::new(Inner {
            queues: ByName::new(),
            topics: ByName::new(),
            receivers: ByName::new(),
            requester: OnceLock::new(),
            connection: Box::pin(Connection::open(address)).await?,
        })))
    }

    /// Serves other processes at `unix:PATH` or `host:port` until the broker ends, without TLS or
    /// authentication. Returns the address for them, in which port 0 is replaced by a free one.
    ///
    /// # Errors
    /// [`Error::Setup`] if the address cannot be used, or if no bus has started the broker.
    pub async fn listen(&self, address: &str) -> Result<String, Error> {
        let Some(embedded) = &self.0.connection.embedded else {
            let text = "only an embedded broker can listen; open the bus with inproc:NAME";
            return Err(Error::Setup(text.to_owned()));
        };
        embedded.listeners.lock().await.add(address).await
    }

    /// Sends a message to one of the receivers of a queue. It returns once the message is buffered,
    /// and waits while the queue and the buffer are full. [`Self::flush`] reports later failures.
    /// A call that is cancelled has sent nothing.
    pub async fn send(&self, queue: &str, body: impl Into<Bytes>) -> Result<(), Error> {
        self.send_through(&self.0.queues, Object::Queue, queue, body.into()).await
    }

    /// Waits for the next message of a queue, and acknowledges it. Cancelling the call loses none.
    pub async fn receive(&self, queue: &str) -> Result<Message, Error> {
        let create = || Receiver::of_queue(self.client(), queue);
        self.0.receivers.get(queue, create).lock().await.receive().await
    }

    /// Sends a message to all current subscribers of a topic, as [`Self::send`] does, but never
    /// waits for them. One that is far behind loses the oldest messages.
    pub async fn publish(&self, topic: &str, body: impl Into<Bytes>) -> Result<(), Error> {
        self.send_through(&self.0.topics, Object::Topic, topic, body.into()).await
    }

    /// Subscribes to everything that is published to a topic after this call has returned.
    pub async fn subscribe(&self, topic: &str) -> Result<Subscription, Error> {
        Subscription::open(self.0.connection.clone(), topic).await
    }

    /// Sends a message to a queue, and waits for its receiver's [reply](Self::reply).
    ///
    /// # Errors
    /// [`Error::Deadline`] after `within`; the request may still be processed. `BACKLOG_FULL` if
    /// the queue is full.
    pub async fn request(
        &self,
        queue: &str,
        body: impl Into<Bytes>,
        within: Duration,
    ) -> Result<Message, Error> {
        let request = record(body.into());
        let object = Object::Queue(queue.to_owned());
        if !object.is_known(self.client()) {
            Box::pin(object.declare(self.client())).await?;
        }
        let requester = self.0.requester.get_or_init(|| Requester::open(self.client()));
        Box::pin(requester.request(queue, request, within)).await.map(Message)
    }

    /// Answers a received request. Fails if the bus of the requester is gone.
    pub async fn reply(&self, request: &Message, body: impl Into<Bytes>) -> Result<(), Error> {
        Box::pin(requester::reply(self.client(), &request.0, record(body.into()))).await
    }

    /// Waits until the broker has all messages of earlier calls of `send` and `publish`.
    ///
    /// # Errors
    /// The first failure of such a message since the last flush.
    pub async fn flush(&self) -> Result<(), Error> {
        let mut outcome = Ok(());
        for sender in self.0.queues.all().into_iter().chain(self.0.topics.all()) {
            if let Some(sender) = sender.get() {
                outcome = outcome.and(sender.flush().await);
            }
        }
        outcome
    }

    /// Flushes. The last clone also waits until the broker knows which messages were received.
    /// Call it before the process ends. If the broker ends with it, its addresses are free then.
    pub async fn close(self) -> Result<(), Error> {
        let flushed = self.flush().await;
        let Some(inner) = Arc::into_inner(self.0) else { return flushed };
        for receiver in inner.receivers.all() {
            receiver.lock().await.close().await;
        }
        if let Some(mut embedded) = inner.connection.embedded.and_then(Arc::into_inner) {
            embedded.listeners.get_mut().close().await;
        }
        flushed
    }

    /// The full client of the same broker. It does not keep an embedded broker running.
    pub fn client(&self) -> &Client {
        &self.0.connection.client
    }

    async fn send_through(
        &self,
        senders: &ByName<OnceCell<Sender>>,
        object: fn(String) -> Object,
        name: &str,
        body: Bytes,
    ) -> Result<(), Error> {
        let sender = senders.get(name, Arc::default);
        let open = || Box::pin(Sender::open(self.client(), object(name.to_owned())));
        sender.get_or_try_init(open).await?.send(body).await
    }
}
