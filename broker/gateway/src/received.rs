//! Leased messages on their way from a leader to a listener.

use crate::ack_id::AckId;
use crate::links::Caller;
use crate::settle::{SETTLEMENTS_MAX, settle_partition};
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::budget::{Answers, Held};
use weir_engine::subscribe::outlet::Receipt;
use weir_engine::subscribe::response::Message;
use weir_engine::subscribe::{Permitted, Settle, Settlement, SubscriptionPartition};
use weir_proto::v1;
use weir_records::Record;
use weir_rpc::response::EncodedResponse;

/// A delivery of a message.
#[derive(Clone, Debug)]
pub struct ReceivedMessage {
    /// Settles the delivery at any broker.
    pub ack_id: AckId,
    /// Full name of the topic.
    pub topic: Arc<str>,
    /// Partition of the topic.
    pub partition: u32,
    /// Offset in the partition.
    pub offset: u64,
    /// Number of the delivery attempt, 1 for the first.
    pub delivery_attempt: u32,
    /// Whether it may have been delivered before.
    pub is_redelivered: bool,
    /// Whether an earlier consumer may have processed it without settling it.
    pub is_in_doubt: bool,
    /// Whether a handler must wait until its start is recorded, if the consumer reports starts.
    pub needs_confirmed_start: bool,
    /// Time at which the leader appended the message, in ms since the epoch.
    pub append_time_ms: u64,
    /// The message.
    pub record: Record,
}

/// Messages for one answer to a consumer.
pub struct Received {
    /// The messages, in order within each partition.
    pub messages: Vec<ReceivedMessage>,
    /// Their memory in the budget.
    pub held: Held,
    /// Must be completed when they are given to the connection.
    pub handover: Handover,
}

/// Releases messages when it is dropped, without counting their deliveries.
#[derive(Default)]
#[must_use]
pub struct Handover(pub(crate) Vec<Leases>);

impl Handover {
    /// Keeps the leases, because the messages were handed out.
    pub fn complete(self) {
        for mut leases in self.0 {
            leases.list.clear();
            if let Some(receipt) = leases.receipt.take() {
                receipt.complete();
            }
        }
    }

    /// Keeps the leases once the connection has taken all of a response.
    pub fn complete_with(self, response: EncodedResponse) -> EncodedResponse {
        response.on_end(move |is_handed_out| {
            if is_handed_out {
                self.complete();
            }
        })
    }

    /// As dropping it, but waits for the leaders.
    pub(crate) async fn release(self) {
        for task in Vec::from_iter(self.0.into_iter().filter_map(|mut leases| leases.release())) {
            let _ = task.await;
        }
    }
}

/// Leases in one partition that are not handed out yet.
pub(crate) struct Leases {
    source: Arc<Source>,
    /// offsets with the numbers of their leases
    list: Vec<(u64, u64)>,
    /// A local leader extends the leases until this is completed.
    pub(crate) receipt: Option<Receipt>,
    /// Returned once the leases are handed out or released.
    pub(crate) turn: Option<OwnedSemaphorePermit>,
}

impl Drop for Leases {
    fn drop(&mut self) {
        self.release();
    }
}

impl Leases {
    /// Starts a task that releases the remaining leases.
    fn release(&mut self) -> Option<JoinHandle<()>> {
        let list = std::mem::take(&mut self.list);
        if list.is_empty() {
            return None;
        }
        let runtime = Handle::try_current().ok()?;
        let source = self.source.clone();
        let receipt = self.receipt.take();
        let turn = self.turn.take();
        Some(runtime.spawn(async move {
            let release = |(offset, lease)| Settle { offset, lease, how: Settlement::Release };
            let list: Vec<Settle> = list.into_iter().map(release).collect();
            for part in list.chunks(SETTLEMENTS_MAX) {
                // after a failure the leases end with their leader or at their deadline
                let _ = settle_partition(&source.caller, &source.place, part).await;
            }
            drop((receipt.map(Receipt::complete), turn));
        }))
    }
}

/// A partition from which a consumer receives.
pub(crate) struct Source {
    pub(crate) caller: Caller,
    pub(crate) place: SubscriptionPartition,
    pub(crate) consumer: String,
    pub(crate) answers: Answers,
}

/// Returns true if a partition has left its subscription, which may have others.
pub(crate) fn is_gone(error: &Error) -> bool {
    matches!(error.kind, ErrorKind::UnknownTopic | ErrorKind::TopicRecreated)
}

impl Source {
    pub(crate) fn new(
        by: &Caller,
        place: SubscriptionPartition,
        name: &str,
        answers: &Answers,
    ) -> Arc<Self> {
        Arc::new(Self {
            caller: by.clone(),
            place,
            consumer: name.into(),
            answers: answers.clone(),
        })
    }

    pub(crate) fn at(&self) -> (&str, u32) {
        (&self.place.topic, self.place.partition)
    }

    pub(crate) fn permit(&self) -> Result<Permitted, Error> {
        self.caller.permit(self.place.clone())
    }

    /// Takes the responsibility for the leases of messages.
    pub(crate) fn leases(self: &Arc<Self>, messages: &[Message]) -> Leases {
        let list = messages.iter().map(|message| (message.offset, message.lease)).collect();
        Leases { source: self.clone(), list, receipt: None, turn: None }
    }

    /// Converts and counts the messages of another broker. Returns them with their size in bytes.
    pub(crate) fn decode(&self, messages: Vec<v1::ReceivedMessage>) -> (Vec<Message>, usize) {
        let message = |message: v1::ReceivedMessage| Message {
            offset: message.offset,
            lease: message.lease,
            delivery_attempt: message.delivery_attempt,
            is_redelivered: message.redelivered,
            is_in_doubt: message.in_doubt,
            is_in_run: message.message.is_none(),
            append_time_ms: message.append_time_ms,
            record: message.message.unwrap_or_default().into(),
            ..Default::default()
        };
        let messages: Vec<Message> = messages.into_iter().map(message).collect();
        let bytes = messages.iter().map(Message::bytes_max).sum();
        self.caller.count_bytes(bytes);
        (messages, bytes)
    }

    pub(crate) fn received(&self, messages: Vec<Message>, held: Held, leases: Leases) -> Received {
        let SubscriptionPartition { subscription_id, topic_id, partition, .. } = self.place;
        let topic = Arc::<str>::from(self.place.topic.as_str());
        let convert = |message: Message| {
            let Message { offset, lease, delivery_attempt, append_time_ms, record, .. } = message;
            ReceivedMessage {
                ack_id: AckId { subscription_id, topic_id, partition, offset, lease },
                topic: topic.clone(),
                partition,
                offset,
                delivery_attempt,
                is_redelivered: message.is_redelivered,
                is_in_doubt: message.is_in_doubt,
                needs_confirmed_start: false,
                append_time_ms,
                record,
            }
        };
        let messages = messages.into_iter().map(convert).collect();
        Received { messages, held, handover: Handover(vec![leases]) }
    }
}
