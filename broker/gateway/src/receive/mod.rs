//! One consumer of all partitions of a subscription. A single task keeps it attached to each
//! leader, adds new partitions, and divides its credit each second.

mod attachment;
mod ledger;
mod retries;
mod shares;

pub use attachment::{OfQueue, ReceiveSpec};
pub use ledger::Ledger;
pub use shares::Credit;

use crate::gateway::Gateway;
use crate::isolation::Isolation;
use crate::links::{Caller, is_awaited, unreachable};
use crate::received::{Received, Source, is_gone};
use attachment::{Attachment, Event, Events, Requests};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use shares::{Key, Order, Shares};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use weir_engine::error::{Error, ErrorKind};
use weir_engine::memory::Reservation;
use weir_engine::memory::budget::Answers;
use weir_engine::model::Lease;
use weir_engine::subscribe::response::Counts;
use weir_engine::subscribe::{Standing, SubscriptionPartition};
use weir_follow as follow;
use weir_security::{Action, Session};

/// Interval at which credit is divided and new partitions are added.
const INTERVAL: Duration = Duration::from_secs(1);
/// The same for a queue of one partition. It has nothing to divide, and a broker has thousands.
const QUEUE_INTERVAL: Duration = Duration::from_secs(10);
/// Responses of one partition that may wait for their handover.
const TURNS: u32 = 2;
/// Time within which a leader must end a stream that is closed.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);
/// Number of the report that a closing stream waits for.
const LAST_REPORT: u64 = u64::MAX;

/// What the task of a consumer passes to its receiver.
enum Item {
    Messages(Box<Received>),
    Answer(Key, Counts),
}

/// Changes the credit of a [`Receiver`] that another task has.
#[derive(Clone)]
pub struct CreditSetter(Arc<Shared>);

impl CreditSetter {
    /// Leaders apply it before any later settlement in the consumer's [`Ledger`].
    pub fn set(&self, credit: Credit) {
        self.0.divide_after(|shares| shares.credit = credit);
    }
}

/// Receives the messages of a subscription. Dropping it detaches the consumer.
pub struct Receiver {
    /// has at most [`TURNS`] responses of each partition
    received: mpsc::UnboundedReceiver<Result<Item, Error>>,
    failure: Option<Error>,
    consumer: Arc<Shared>,
    task: JoinHandle<()>,
}

impl Receiver {
    /// Waits for messages of one partition: about 1 MiB at most, or a single one. The call may be
    /// cancelled. An error is final; a failover causes no error.
    pub async fn next(&mut self) -> Result<Received, Error> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        loop {
            match self.received.recv().await.unwrap_or_else(|| Err(Error::stopping())) {
                Ok(Item::Messages(received)) => return Ok(*received),
                Ok(Item::Answer(key, answer)) => self.consumer.ledger.answered(key, answer),
                Err(failure) => {
                    self.set_clean(true); // the consumer has not failed
                    self.received.close();
                    self.consumer.ledger.close(failure.clone());
                    return Err(self.failure.insert(failure).clone());
                }
            }
        }
    }

    /// The deliveries of a consumer of a queue.
    pub fn ledger(&self) -> &Arc<Ledger> {
        &self.consumer.ledger
    }

    /// Changes the credit from another task.
    pub fn credit_setter(&self) -> CreditSetter {
        CreditSetter(self.consumer.clone())
    }

    /// Changes the credit. Messages that are leased already remain so.
    pub fn set_credit(&self, credit: Credit) {
        self.credit_setter().set(credit);
    }

    /// Sets whether the end releases unsettled messages without counting their deliveries. By
    /// default they count, as for a lost connection.
    pub fn set_clean(&self, is_clean: bool) {
        self.consumer.is_clean.store(is_clean, Ordering::Release);
    }

    /// Detaches cleanly, and waits for the leaders, at most 5 s.
    pub async fn close(self) {
        self.set_clean(true);
        self.detach().await;
    }

    /// As [`Self::close`], with the choice of [`Self::set_clean`].
    pub async fn detach(self) {
        self.consumer.ledger.close(Error::stopping());
        drop(self.received);
        let _ = timeout(CLOSE_WITHIN, self.task).await;
    }
}

impl Gateway {
    /// Attaches a consumer to all partitions of a subscription, including those that are added
    /// later. Partitions without a leader are attached as soon as they have one.
    pub fn receive<'a>(
        &'a self,
        session: &'a Session,
        subscription: &'a str,
        spec: ReceiveSpec,
        answers: &'a Answers,
    ) -> BoxFuture<'a, Result<Receiver, Error>> {
        Box::pin(async move {
            weir_rpc::bounds::consumer(&spec.consumer)?;
            if let Some(Lease::Deadline { ms } | Lease::Lasting { ms }) = spec.lease {
                weir_rpc::bounds::deadline(ms)?;
            }
            let (out, received) = mpsc::unbounded_channel();
            let consumer = Arc::new(Shared {
                caller: self.caller(session.clone()),
                subscription: subscription.to_owned(),
                spec,
                answers: answers.clone(),
                shares: watch::Sender::default(),
                is_clean: AtomicBool::new(false),
                ledger: Arc::default(),
                out,
            });
            let places = self.broker().once_known(|| consumer.partitions()).await?;
            let reserved = consumer.caller.reserve(places.len())?;
            // In order, so that one of two exclusive consumers gets all partitions.
            let mut first = Vec::new();
            for place in places {
                let source = consumer.source(place);
                match attachment::open(&source, &consumer.spec, consumer.standing()).await {
                    Err(error) if !is_awaited(&error) && !is_gone(&error) => return Err(error),
                    attached => first.push((source, attached.ok())),
                }
            }
            consumer.divide_after(|shares| {
                shares.credit = consumer.spec.credit;
                let attached = first.iter().filter(|(_, attached)| attached.is_some());
                attached.for_each(|(source, _)| shares.open(key(&source.place)));
            });
            let task = tokio::spawn(consumer.clone().run(first, reserved));
            Ok(Receiver { received, failure: None, consumer, task })
        })
    }
}

fn key(place: &SubscriptionPartition) -> Key {
    (place.topic_id, place.partition)
}

/// State that a receiver shares with its task.
struct Shared {
    caller: Caller,
    subscription: String,
    spec: ReceiveSpec,
    answers: Answers,
    shares: watch::Sender<Shares>,
    is_clean: AtomicBool,
    /// empty unless it consumes a queue
    ledger: Arc<Ledger>,
    out: mpsc::UnboundedSender<Result<Item, Error>>,
}

impl Shared {
    fn partitions(&self) -> Result<Vec<SubscriptionPartition>, Error> {
        let broker = self.caller.broker();
        if self.spec.queue.is_some_and(|queue| !broker.queues.exists(queue.subscription_id)) {
            let text = format!("queue {} was deleted", self.subscription);
            return Err(Error::new(ErrorKind::UnknownSubscription, text));
        }
        broker.subscriptions.partitions(
            &self.caller.session,
            Action::Consume,
            &self.subscription,
            None,
            None,
        )
    }

    fn standing(&self) -> Standing {
        let mut standing = self.spec.queue.map(|queue| queue.standing).unwrap_or_default();
        standing.is_passive |= self.ledger.is_cancelled();
        standing
    }

    fn source(&self, place: SubscriptionPartition) -> Arc<Source> {
        if self.spec.queue.is_some() {
            self.ledger.add(key(&place));
        }
        Source::new(&self.caller, place, &self.spec.consumer, &self.answers)
    }

    fn divide_after(&self, change: impl FnOnce(&mut Shares)) {
        self.shares.send_if_modified(|shares| {
            change(shares);
            shares.may_float = self.caller.broker().has_floating_credit();
            shares.divide()
        });
    }

    async fn run(
        self: Arc<Self>,
        first: Vec<(Arc<Source>, Option<Attachment>)>,
        mut reserved: Reservation,
    ) {
        let mut open: HashSet<Key> = first.iter().map(|(source, _)| key(&source.place)).collect();
        let mut all: FuturesUnordered<_> =
            first.into_iter().map(|(source, attached)| self.follow(source, attached)).collect();
        let mut seen = None;
        loop {
            let is_resting = self.spec.queue.is_some() && open.len() == 1;
            tokio::select! {
                () = self.out.closed() => break,
                Some((key, error)) = all.next() => {
                    open.remove(&key);
                    seen = None;
                    // otherwise the next interval finds out whether the subscription remains
                    let ended = if is_gone(&error) { self.spec.queue.and_then(|_| self.partitions().err()) } else { Some(error) };
                    match ended.filter(|error| !is_awaited(error) && !is_gone(error)) {
                        Some(error) => drop(self.out.send(Err(error))),
                        None => self.ledger.remove(key),
                    }
                    continue;
                }
                () = sleep(if is_resting { QUEUE_INTERVAL } else { INTERVAL }) => self.divide_after(|_| {}),
            }
            let version = Some(self.caller.broker().routes_version());
            match (seen != version).then(|| self.partitions()) {
                Some(Ok(mut new)) => {
                    seen = version;
                    new.retain(|place| open.insert(key(place)));
                    if let Err(error) = self.caller.enlarge(&mut reserved, open.len()) {
                        let _ = self.out.send(Err(error));
                        continue;
                    }
                    all.extend(new.into_iter().map(|place| self.follow(self.source(place), None)));
                }
                Some(Err(error)) if !is_awaited(&error) => drop(self.out.send(Err(error))),
                _ => {}
            }
        }
        let _ = timeout(CLOSE_WITHIN, all.count()).await;
    }

    /// Serves a partition through failovers, until it fails finally or the receiver is closed.
    async fn follow(&self, source: Arc<Source>, mut first: Option<Attachment>) -> (Key, Error) {
        let key = key(&source.place);
        let turns = Arc::new(Semaphore::new(TURNS as usize));
        let mut backoff = follow::backoff();
        let (topic, partition) = source.at();
        let leader = || Some(self.caller.broker().partition_route(topic, partition)?.leader?.0);
        let mut unreachable_leader = None;
        let new_isolation =
            || self.spec.queue.map_or(Isolation::of_stream(), |_| Isolation::of_queue());
        let mut isolation = new_isolation();
        loop {
            let attach = async {
                if let Some(first) = first.take() {
                    return Ok(first);
                }
                retries::pause(&mut backoff, unreachable_leader.take(), leader).await;
                // a consumer that reads nothing gets no further leases
                drop(turns.acquire().await);

                let called = leader();
                let opened = Box::pin(attachment::open(&source, &self.spec, self.standing())).await;
                let attached = opened.inspect_err(|error| {
                    unreachable_leader =
                        called.filter(|_| error.kind == ErrorKind::LeaderUnreachable);
                })?;
                self.divide_after(|shares| shares.open(key));
                backoff = follow::backoff();
                Ok(attached)
            };
            let attached = tokio::select! {
                biased;
                attached = attach => attached,
                () = self.out.closed() => Err(Error::stopping()),
            };
            let error = match attached {
                Ok(attached) => {
                    isolation = new_isolation();
                    self.serve(&source, attached, &turns).await
                }
                Err(error) => error,
            };
            if self.out.is_closed() || !is_awaited(&error) {
                return (key, error);
            }
            // A passive consumer waits for nothing but its questions, which time out.
            if self.spec.queue.is_none_or(|queue| !queue.standing.is_passive)
                && let Err(error) = isolation.check(self.caller.broker(), [source.at()].into_iter())
            {
                let _ = self.out.send(Err(error));
            }
            self.caller.metrics().retried(error.kind.reason());
        }
    }

    /// Serves one stream, and returns the reason for its end.
    async fn serve(&self, source: &Source, attached: Attachment, turns: &Arc<Semaphore>) -> Error {
        let Attachment { leader, requests, mut events } = attached;
        let is_remote = matches!(requests, Requests::Remote(_));
        let key = key(&source.place);
        let error = tokio::select! {
            biased;
            () = self.out.closed() => Error::stopping(),
            error = self.deliver(key, &mut events, turns) => error,
            error = self.post(key, &requests) => error,
            error = self.caller.replaced(source.at(), leader), if is_remote => error,
        };
        if !self.out.is_closed() {
            self.divide_after(|shares| shares.close(key));
            return error;
        }
        let close = async {
            // Messages that were never handed out are released first, so that they do not count.
            // The report follows the last of them.
            let released = async {
                requests.send(Order::default()).await; // or released messages would return at once
                while let Some(update) = self.ledger.next_update(key) {
                    requests.post(update).await;
                }
                requests.send(Order { report: LAST_REPORT, ..Order::default() }).await;
                self.deliver(key, &mut events, turns).await;
                drop(turns.acquire_many(TURNS).await);
            };
            let _ = timeout(CLOSE_WITHIN / 2, released).await;
            requests.end(self.is_clean.load(Ordering::Acquire)).await;
            while let Some(Ok(_)) = events.next().await {}
        };
        Box::pin(close).await;
        error
    }

    async fn deliver(&self, key: Key, events: &mut Events, turns: &Arc<Semaphore>) -> Error {
        loop {
            let turn = turns.clone().acquire_owned().await.ok();
            match events.next().await.unwrap_or_else(|| Err(unreachable("it ended the stream"))) {
                Ok(Event::Messages(mut received)) => {
                    self.shares.send_if_modified(|shares| {
                        shares.delivered(key, received.messages.len());
                        false
                    });
                    if self.spec.queue.is_some() {
                        self.ledger.delivered(key, received.messages.iter().map(|m| m.offset));
                    }
                    received.handover.0[0].turn = turn;
                    let _ = self.out.send(Ok(Item::Messages(received)));
                }
                Ok(Event::Answer(answer)) if answer.number == ledger::RECLAIMED => {
                    self.ledger.answered(key, answer);
                }
                Ok(Event::Answer(answer)) => drop(self.out.send(Ok(Item::Answer(key, answer)))),
                Ok(Event::Report(report)) if report.number == LAST_REPORT => {
                    return Error::stopping();
                }
                Ok(Event::Report(report)) => {
                    self.shares.send_if_modified(|shares| shares.reported(key, report));
                }
                Err(error) => return error,
            }
        }
    }

    /// Sends each change of a partition's share to its leader, and what the ledger has for it. A
    /// change is sent before the settlements and questions that have followed it.
    async fn post(&self, key: Key, requests: &Requests) -> Error {
        let (first, wake) = self.spec.queue.map(|_| self.ledger.attached(key)).unwrap_or_default();
        if let Some(reclaims) = first {
            Box::pin(requests.post(reclaims)).await;
        }
        let mut shares = self.shares.subscribe();
        let mut last = Order::default();
        loop {
            let update = self.ledger.next_update(key);
            let order = shares.borrow_and_update().order(key);
            if std::mem::replace(&mut last, order) != order {
                requests.send(order).await;
            }
            match update {
                Some(update) => Box::pin(requests.post(update)).await,
                None => tokio::select! {
                    // a message that is settled as it is sent reaches its socket first
                    () = wake.notified() => tokio::task::yield_now().await,

                    changed = shares.changed() => if changed.is_err() {
                        return Error::stopping();
                    },
                },
            }
        }
    }
}
