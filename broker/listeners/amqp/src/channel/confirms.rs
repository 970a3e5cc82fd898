//! The outcomes of a channel's publishes, in their order. With confirms, each is acknowledged or
//! refused. Without them, a failure closes the connection, because nothing else would tell the
//! client that a message is lost.

use crate::client::Client;
use crate::codec::methods::{BasicAck, BasicNack};
use crate::errors::{Code, Exception};
use crate::output::Output;
use futures::poll;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use tokio::sync::{mpsc, oneshot};
use weir_engine::error::{Error, ErrorKind};
use weir_gateway::Gateway;
use weir_gateway::queues::Copies;

/// Limit of the publishes of a channel that wait for their outcome.
const PENDING_MAX: usize = 8_192;
/// Number of them that are taken at a time.
const TAKEN_MAX: usize = 256;

enum Pending {
    /// The number of the message is 0 without confirms.
    Publish(u64, Copies),
    /// Dropped once all earlier ones have ended.
    Mark(#[expect(dead_code, reason = "dropping it is the signal")] oneshot::Sender<()>),
}

/// See the module.
pub(super) struct Confirms {
    channel: u16,
    /// `None` without confirms
    last_number: Option<u64>,
    /// to a task that lives from a publish until the next [`Self::sync`]
    pending: Option<mpsc::Sender<Pending>>,
}

impl Confirms {
    pub(super) fn new(channel: u16) -> Self {
        Self { channel, last_number: None, pending: None }
    }

    pub(super) fn select(&mut self) {
        self.last_number.get_or_insert(0);
    }

    pub(super) fn is_selected(&self) -> bool {
        self.last_number.is_some()
    }

    /// Adds the next publish. Waits while there are too many.
    pub(super) async fn add(&mut self, client: &Client, outcome: Copies) {
        self.last_number = self.last_number.map(|last| last + 1);
        let pending = self.pending.get_or_insert_with(|| {
            let (pending, queue) = mpsc::channel(PENDING_MAX);
            let reporter = Reporter {
                output: client.output.clone(),
                channel: self.channel,
                stored: 0,
                last_stored: 0,
            };
            tokio::spawn(reporter.run(client.gateway.clone(), queue));
            pending
        });
        let _ = pending.send(Pending::Publish(self.last_number.unwrap_or(0), outcome)).await;
    }

    /// Waits until all outcomes are reported.
    pub(super) async fn sync(&mut self) {
        let Some(pending) = &self.pending else { return };
        let (mark, reached) = oneshot::channel();
        let _ = pending.send(Pending::Mark(mark)).await;
        let _ = reached.await;
        self.pending = None;
    }
}

struct Reporter {
    output: Arc<Output>,
    channel: u16,
    /// Number of the stored messages that are not confirmed yet.
    stored: u64,
    last_stored: u64,
}

impl Reporter {
    async fn run(mut self, gateway: Gateway, mut queue: mpsc::Receiver<Pending>) {
        let mut taken = Vec::new();
        while queue.recv_many(&mut taken, TAKEN_MAX).await > 0 {
            for pending in taken.drain(..) {
                let Pending::Publish(number, outcome) = pending else {
                    self.confirm();
                    continue;
                };
                let mut outcome = pin!(outcome.wait(&gateway));
                let outcome = match poll!(&mut outcome) {
                    Poll::Ready(outcome) => outcome,
                    Poll::Pending => {
                        self.confirm();
                        outcome.await
                    }
                };
                gateway.broker().metrics().requests.count_publish(outcome.as_ref().err());
                self.report(number, outcome);
            }
            self.confirm();
        }
    }

    fn report(&mut self, number: u64, outcome: Result<(), Error>) {
        match outcome {
            Ok(()) if number == 0 => {}
            Ok(()) => {
                self.stored += 1;
                self.last_stored = number;
            }
            Err(_) if number > 0 => {
                self.confirm();
                self.output.send(
                    self.channel,
                    BasicNack { delivery_tag: number, multiple: false, requeue: false },
                );
            }
            // the declaration of the queue asks for that
            Err(error) if error.kind == ErrorKind::BacklogFull => {}
            Err(error) => {
                let text = format!("a message without a confirm may be lost: {}", error.message);
                self.output.fail(Exception { code: Code::InternalError, text, ..error.into() });
            }
        }
    }

    fn confirm(&mut self) {
        if let count @ 1.. = std::mem::take(&mut self.stored) {
            self.output.send(
                self.channel,
                BasicAck { delivery_tag: self.last_stored, multiple: count > 1 },
            );
        }
    }
}
