//! Passes the messages of a subscription to concurrent handlers, and keeps their leases. It follows
//! the rules of the libraries for other languages, in docs/internals/clients.md.

mod calls;
mod delivery;
mod leases;

pub(crate) use self::delivery::Settler;
pub use self::delivery::{Delivery, HandlerError, Kept, Reject};

use self::delivery::{Event, Outcome};
use self::leases::{Leases, Partition, Reported};
use crate::{Client, Error};
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use weir_proto::v1;

/// Interval at which leases are examined, and a stream that has ended is replaced.
const TICK: Duration = Duration::from_millis(100);
/// Bounds of the prefetch, unless the options set one.
const PREFETCH_MIN: u32 = 32;
const PREFETCH_MAX: u32 = 10_000;

/// Options of [`Client::subscribe`].
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Number of handlers that run at the same time, 1 to 10,000. Default: 1.
    pub concurrency: u32,
    /// Limit of the messages that are received and not settled. By default it follows the speed of
    /// the handlers.
    pub prefetch: Option<u32>,
    /// Time after which a handler loses its message. Default: one hour.
    pub lease_max: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { concurrency: 1, prefetch: None, lease_max: Duration::from_secs(3_600) }
    }
}

type Handler<'a> = Box<dyn FnMut(Delivery) -> Handling + Send + 'a>;
type Handling = BoxFuture<'static, Result<(), HandlerError>>;
type ReportCall = BoxFuture<'static, (Partition, Result<Reported, Error>)>;

impl Client {
    /// Runs `handler` in a task for each message. `Ok` acknowledges the message, [`Reject`] makes
    /// it a dead letter, and any other error or a panic has it redelivered after a backoff.
    /// Messages with the same key never run together.
    ///
    /// Once `stop` completes, it waits for the running handlers and settles their messages. If the
    /// future is dropped instead, they are cancelled.
    ///
    /// # Errors
    /// It outlasts failures of brokers, and returns only a permanent error.
    pub fn subscribe<'a, F>(
        &self,
        subscription: &str,
        options: Options,
        stop: impl Future + Send + 'a,
        mut handler: impl FnMut(Delivery) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<(), Error>>
    where
        F: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        if !(1..=PREFETCH_MAX).contains(&options.concurrency) {
            let text = format!("the concurrency must be from 1 to {PREFETCH_MAX}");
            return std::future::ready(Err(Error::Setup(text))).boxed();
        }

        let (events, receiver) = mpsc::unbounded_channel();
        let dispatcher = Dispatcher {
            client: self.clone(),
            subscription: subscription.into(),
            request: receive_request(subscription, self.consumer_name(), options),
            handler: Box::new(move |delivery| handler(delivery).boxed()),
            leases: Leases::new(options),
            events,
            tasks: JoinSet::new(),
            stream: None,
            reports: FuturesUnordered::new(),
            logged_cause: None,
            error: None,
        };
        dispatcher.run(receiver, stop.map(drop).boxed()).boxed()
    }
}

fn receive_request(subscription: &str, consumer: String, options: Options) -> v1::ReceiveRequest {
    let prefetch = options.prefetch.unwrap_or(PREFETCH_MIN.max(2 * options.concurrency));
    v1::ReceiveRequest {
        subscription: subscription.to_owned(),
        // With the same name, a new stream replaces one whose end the broker has not noticed.
        consumer,
        max_outstanding_messages: Some(prefetch),
        outstanding_grows_to: options.prefetch.map_or(PREFETCH_MAX.max(prefetch), |_| 0),
        confirms_starts: true,
        keep_alive_ms: Some(1_000),
        ..Default::default()
    }
}

/// Carries out what [`Leases`] decides.
struct Dispatcher<'a> {
    client: Client,
    subscription: Arc<str>,
    request: v1::ReceiveRequest,
    handler: Handler<'a>,
    leases: Leases,
    /// The prefetch limits these, because each message causes only a few.
    events: mpsc::UnboundedSender<(u64, Event)>,
    tasks: JoinSet<()>,
    stream: Option<BoxStream<'static, Result<v1::ReceiveResponse, Error>>>,
    reports: FuturesUnordered<ReportCall>,
    /// The cause that was logged for the last attempts to open a stream.
    logged_cause: Option<String>,
    /// The first permanent error.
    error: Option<Error>,
}

impl Dispatcher<'_> {
    async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<(u64, Event)>,
        mut stop: BoxFuture<'_, ()>,
    ) -> Result<(), Error> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        while !self.reports.is_empty() || !self.leases.has_stopped(Instant::now()) {
            let needs_ticks =
                self.stream.is_none() || !self.leases.is_empty() || !self.reports.is_empty();
            let response = OptionFuture::from(self.stream.as_mut().map(|stream| stream.next()));
            tokio::select! {
                biased;
                () = &mut stop, if !self.leases.is_stopping() => self.leases.stop(Instant::now()),
                _ = ticks.tick(), if needs_ticks => self.tick(),
                Some((partition, result)) = self.reports.next() => self.reported(partition, result),
                Some((id, event)) = events.recv() => self.note(id, event),
                Some(Some(response)) = response => match response {
                    Ok(response) => {
                        self.logged_cause = None;
                        self.leases.receive(response, Instant::now());
                    }
                    Err(error) => self.end_stream(error),
                },
            }
            self.start_handlers();
            self.start_reports();
        }
        self.error.map_or(Ok(()), Err)
    }

    fn tick(&mut self) {
        let now = Instant::now();
        self.leases.renew_due(now);
        self.leases.detect_stalls(now);

        if self.leases.has_overdue(now) {
            // While it is attached, a stuck consumer would get the message again.
            if self.stream.take().is_some() {
                let subscription = &*self.subscription;
                tracing::warn!(subscription, "a handler takes too long; returning its messages");
            }
            self.leases.end_stream(now);
        } else if self.stream.is_none() && !self.leases.is_stopping() {
            self.stream = Some(calls::receive(self.client.clone(), self.request.clone()));
        }
    }

    fn reported(&mut self, partition: Partition, result: Result<Reported, Error>) {
        if let Err(error) = &result {
            self.end_stream(error.clone());
        }
        self.leases.reported(partition, result.ok());
    }

    fn note(&mut self, id: u64, mut event: Event) {
        if matches!(event, Event::Returned(Outcome::Ack))
            && let Some(failure) = self.leases.take_commit_failure(id)
        {
            event = Event::Returned(failure);
        }

        if let Event::Returned(Outcome::Fenced(error)) = &event {
            self.fail(error.clone());
        }
        self.leases.note(id, event);
    }

    fn end_stream(&mut self, error: Error) {
        self.stream = None;
        self.leases.end_stream(Instant::now());

        match error {
            Error::Deadline { last, .. } if self.logged_cause.as_ref() == Some(&last) => {}
            Error::Deadline { last, .. } => {
                tracing::warn!(subscription = &*self.subscription, last, "reopening the stream");
                self.logged_cause = Some(last);
            }
            permanent => self.fail(permanent),
        }
    }

    fn fail(&mut self, error: Error) {
        self.error.get_or_insert(error);
        self.leases.stop(Instant::now());
    }

    fn start_handlers(&mut self) {
        while self.tasks.try_join_next().is_some() {}

        while let Some((id, received)) = self.leases.next_start(Instant::now()) {
            let settler = Settler { id, events: self.events.clone() };
            let delivery =
                Delivery::new(&self.client, &self.subscription, received, settler.clone());
            let handled = catch_panics(|| (self.handler)(delivery));
            self.tasks.spawn(handled.map(move |outcome| settler.send(Event::Returned(outcome))));
        }
    }

    fn start_reports(&mut self) {
        for (partition, report) in self.leases.next_reports(Instant::now()) {
            let call = calls::report(self.client.clone(), self.subscription.clone(), report);
            self.reports.push(call.map(move |result| (partition, result)).boxed());
        }
    }
}

/// Calls a handler. A panic is a failure, whether it happens in the call or in its future.
fn catch_panics(call: impl FnOnce() -> Handling) -> BoxFuture<'static, Outcome> {
    let panicked = || Outcome::Fail("the handler panicked".to_owned());
    let Ok(handling) = std::panic::catch_unwind(AssertUnwindSafe(call)) else {
        return std::future::ready(panicked()).boxed();
    };

    let caught = AssertUnwindSafe(handling.map(Outcome::from)).catch_unwind();
    caught.map(move |outcome| outcome.unwrap_or_else(|_| panicked())).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn panic_after(awaits: u32) -> Result<(), HandlerError> {
        for _ in 0..awaits {
            tokio::task::yield_now().await;
        }
        panic!("in the future")
    }

    #[tokio::test]
    async fn a_panic_at_any_point_of_a_handler_fails_its_message() {
        for handled in [
            catch_panics(|| panic!("before there is a future")),
            catch_panics(|| panic_after(0).boxed()),
            catch_panics(|| panic_after(1).boxed()),
        ] {
            assert!(matches!(handled.await, Outcome::Fail(text) if text == "the handler panicked"));
        }
    }
}
