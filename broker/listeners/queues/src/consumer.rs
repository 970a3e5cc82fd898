//! A consumer of a queue. A task passes its messages to a listener, and deletes a queue that is
//! declared to end with its last consumer.

use crate::client::{is_deletion, needs_other_broker};
use crate::getter::{ConsumerSpec, Getter, attach};
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use weir_engine::error::Error;
use weir_engine::memory::budget::{Answers, Held};
use weir_engine::queues::FoundQueue;
use weir_gateway::{Credit, CreditSetter, Gateway, Ledger, Received, ReceivedMessage, Receiver};

/// Takes the messages of a consumer.
pub trait Sink: Clone + Send + 'static {
    /// Waits until it has place for more.
    fn ready(&self) -> impl Future<Output = ()> + Send;

    /// Takes messages with their memory. Each must be settled in the consumer's [`Ledger`].
    fn deliver(&mut self, messages: Vec<ReceivedMessage>, held: Held);

    /// Learns that the consumer has ended without being asked to.
    fn fail(&mut self, error: Error);
}

/// Why a consumer leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaving {
    /// Its client has asked for that.
    Asked,
    /// As `Asked`, and its client has only prefetched the messages that it leaves unsettled.
    Released,
    /// Its connection is lost, so its unsettled deliveries count as failed.
    Lost,
    /// The broker stops, or is cut off. Its client is expected at another one, so the queue remains.
    Stopping,
}

/// Receives the messages of a queue for a [`Sink`]. Dropping it is [`Leaving::Lost`].
pub struct Consumer {
    gateway: Gateway,
    queue: Arc<FoundQueue>,
    ledger: Arc<Ledger>,
    credit: CreditSetter,
    leave: oneshot::Sender<Leaving>,
    task: JoinHandle<()>,
}

impl Consumer {
    /// Attaches to a queue. `sink` is created before the first message arrives, and is also returned.
    pub async fn open<S: Sink>(
        gateway: &Gateway,
        queue: FoundQueue,
        spec: ConsumerSpec,
        answers: &Answers,
        sink: impl FnOnce(Arc<Ledger>) -> S,
    ) -> Result<(Self, S), Error> {
        let subscribed = spec.subscribed.clone();
        gateway.broker().queues.authorize_subscriber(&queue, subscribed.as_ref())?;
        let counted = gateway.broker().quotas().count_stream(&queue.session)?;
        let receiver = attach(gateway, &queue, spec, answers).await?;
        let ledger = receiver.ledger().clone();
        let credit = receiver.credit_setter();
        let sink = sink(ledger.clone());
        let (leave, leaving) = oneshot::channel();
        let queue = Arc::new(queue);
        let task = {
            let (gateway, queue, answers) = (gateway.clone(), queue.clone(), answers.clone());
            let sink = sink.clone();
            tokio::spawn(async move {
                let revoked =
                    gateway.broker().queues.subscriber_revocation(&queue, subscribed.as_ref());
                let how = pass_on(receiver, sink, leaving, revoked).await;
                drop(counted);
                if how != Leaving::Stopping
                    && deletes_itself(&queue)
                    && let Err(error) = Box::pin(delete_if_unused(&gateway, &queue, &answers)).await
                {
                    log_failed_deletion(&gateway, &queue, &error);
                }
            })
        };
        Ok((Self { gateway: gateway.clone(), queue, ledger, credit, leave, task }, sink))
    }

    /// Its deliveries.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.ledger
    }

    /// Returns true once it has failed.
    pub fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Changes the limit of its unsettled messages.
    pub fn set_credit(&self, credit: Credit) {
        self.credit.set(credit);
    }

    /// Changes that limit from another task.
    pub fn credit_setter(&self) -> CreditSetter {
        self.credit.clone()
    }

    /// Waits until its settlements have their effect, or cannot have one.
    pub async fn sync(&self) {
        if self.ledger.is_dirty() && !self.has_ended() {
            let _ = self.ledger.ask_all(false).await;
        }
    }

    /// Ends the deliveries, and waits until the sink has those that were under way. The consumer
    /// keeps its messages.
    pub async fn cancel(&self) {
        self.ledger.cancel();
        if !self.has_ended()
            && self.ledger.ask_all(false).await.is_ok_and(|left| left.consumers == 0)
            && let Err(error) = self.gateway.broker().queues.delete_unused(&self.queue).await
        {
            log_failed_deletion(&self.gateway, &self.queue, &error);
        }
    }

    /// Returns the messages that it holds. The result completes once that has its effect.
    pub fn close(self, how: Leaving) -> JoinHandle<()> {
        let _ = self.leave.send(how);
        self.task
    }
}

fn deletes_itself(queue: &FoundQueue) -> bool {
    queue.declared().is_some_and(|declared| declared.auto_delete)
}

/// Logs why an auto-delete queue remains, because no client receives this error.
fn log_failed_deletion(gateway: &Gateway, queue: &FoundQueue, error: &Error) {
    if is_deletion(error) {
        return; // the queue is already gone
    }

    // One outage can affect thousands of queues, so the lines are limited by their cause.
    let limiter = &gateway.broker().metrics().log_limiter;
    if limiter.admit("auto-delete", error.kind.reason()) {
        let queue = &queue.subscription.name;
        tracing::warn!(queue, %error, "cannot delete an auto-delete queue");
    }
}

async fn pass_on(
    mut receiver: Receiver,
    mut sink: impl Sink,
    mut leaving: oneshot::Receiver<Leaving>,
    revoked: impl Future<Output = Error>,
) -> Leaving {
    let mut revoked = std::pin::pin!(revoked);
    let how = loop {
        let ready = sink.ready();
        let next = async {
            ready.await;
            receiver.next().await
        };
        let next = tokio::select! {
            biased;
            how = &mut leaving => break how.unwrap_or(Leaving::Lost),
            error = &mut revoked => Err(error),
            next = next => next,
        };
        match next {
            Ok(Received { messages, held, handover }) => {
                sink.deliver(messages, held);
                handover.complete();
            }
            Err(error) => {
                let how =
                    if needs_other_broker(&error) { Leaving::Stopping } else { Leaving::Asked };
                sink.fail(error);
                break how;
            }
        }
    };
    if how == Leaving::Released {
        receiver.ledger().release_all();
    }
    receiver.set_clean(how != Leaving::Lost);
    receiver.detach().await;
    how
}

/// If this fails, the queue expires.
async fn delete_if_unused(
    gateway: &Gateway,
    queue: &FoundQueue,
    answers: &Answers,
) -> Result<(), Error> {
    let left = Getter::open(gateway, queue, answers).await?.count(false).await?;
    if left.consumers == 0 { gateway.broker().queues.delete_unused(queue).await } else { Ok(()) }
}
