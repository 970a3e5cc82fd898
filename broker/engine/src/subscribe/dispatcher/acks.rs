//! Acknowledgements of a dispatcher, which are written in groups into the log of the partition.

use super::consumers::CONSUMERS_MAX;
use super::{AckOutcome, Dispatcher, Extension, Nack, SeekTo, ToPublish};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::publish::forward::{self, Limit, Origin, Published, Reason};
use crate::quota::{Charge, Usage};
use crate::runtime::driver::{Leadership, Promise};
use crate::subscribe::dead_letter;
use crate::subscribe::outlet::Outlet;
use tokio::sync::oneshot;
use weir_core::delivery::{DeliveryStatus, WAIT_MS_MAX, disjoint};
use weir_core::entry::Control;
use weir_core::ids::SubscriptionId;
use weir_core::machine::partition::cursor::{CursorUpdate, OffsetRange};
use weir_records::Compression;
use weir_security::Session;

/// Outcome of publishing a result, and the caller to answer once the message is acknowledged.
pub(super) struct ResultPublished {
    pub(super) offset: u64,
    published: Result<Option<Published>, Error>,
    pub(super) answer: oneshot::Sender<Result<AckOutcome, Error>>,
}

/// Outcome of each item of a settlement.
pub(super) type Outcomes = Vec<Result<(), Error>>;

/// A caller to answer once its acknowledgements are in the log.
pub(super) enum Confirm {
    Acks(u64, oneshot::Sender<Result<u64, Error>>),
    Settled(Outcomes, oneshot::Sender<Result<Outcomes, Error>>),
    Result(AckOutcome, oneshot::Sender<Result<AckOutcome, Error>>),
    /// A stream that its consumer has closed. Its end is the answer.
    Closed(Box<Outlet>),
}

impl Confirm {
    pub(super) fn send(self, failure: Option<Error>) {
        match self {
            Self::Acks(count, answer) => drop(answer.send(failure.map_or(Ok(count), Err))),
            Self::Settled(each, answer) => drop(answer.send(failure.map_or(Ok(each), Err))),
            Self::Result(outcome, answer) => drop(answer.send(failure.map_or(Ok(outcome), Err))),
            Self::Closed(stream) => failure.into_iter().for_each(|failure| stream.end(failure)),
        }
    }
}

/// Waits for the quotas of a result for the topic `to`, and then reserves its memory.
async fn admit_result(
    engine: &Engine,
    session: &Session,
    to: &str,
    bytes: usize,
) -> Result<tokio::sync::OwnedSemaphorePermit, Error> {
    engine.quotas.admit(Charge::call(session, Usage::Publish(bytes, Some(to)))).await?;
    Ok(engine.budget.publishes.take(bytes).await)
}

impl Dispatcher {
    /// Moves the cursor. No acknowledgement of this dispatcher may follow the seek in the log: the
    /// current control record is waited for, and the others are dropped.
    pub(super) async fn seek(&mut self, to: SeekTo) -> Result<u64, Error> {
        if let Some((written, confirm)) = self.writing.take() {
            let written = written.await.is_ok();
            confirm.into_iter().for_each(|c| c.send((!written).then(Error::stopping)));
        }
        self.unwritten.clear();
        // A new snapshot holds the position before the seek. Every partition creates its part
        // within moments; a partition that is added later starts at its beginning, also in the
        // snapshot.
        let meta = self.engine.view.metadata();
        for snapshot in meta.subscriptions.values().filter(|s| s.snapshot_of == self.subscription.0)
        {
            crate::subscribe::cursor(&self.engine, self.group, SubscriptionId(snapshot.id)).await?;
        }
        let mut update = CursorUpdate { subscription: self.subscription.0, ..Default::default() };
        let offset = match to {
            SeekTo::Offset(offset) => *update.seek.insert(offset),
            SeekTo::Snapshot(snapshot) => {
                update.return_to = snapshot.0;
                0
            }
        };
        self.write(update).await?;
        Ok(offset)
    }

    /// Writes a change of the cursor into the log, unless another term has begun.
    fn write(&self, update: CursorUpdate) -> Promise<()> {
        let control = Control { cursors: vec![update], ..Default::default() };
        self.engine.driver.control(Leadership { group: self.group, term: self.term }, control)
    }

    pub(super) fn ack(&mut self, ranges: &[OffsetRange]) -> u64 {
        let mut count = 0;
        let ranges = ranges.iter().map(|range| (*range, ())).collect();
        for (range, ()) in disjoint(ranges) {
            for acked in self.delivery.ack(range) {
                count += acked.end - acked.start;
                acked.push_to(&mut self.unwritten);
            }
        }
        count
    }

    pub(super) fn acknowledge_with_publish(
        &mut self,
        session: Session,
        offset: u64,
        what: ToPublish,
        mut answer: oneshot::Sender<Result<AckOutcome, Error>>,
    ) {
        match self.delivery.status(offset) {
            DeliveryStatus::Acked => return drop(answer.send(Ok(AckOutcome::Already))),
            DeliveryStatus::Other => {
                let text = "the message is not outstanding at this leader; it will be redelivered";
                return drop(answer.send(Err(Error::new(ErrorKind::NotDelivered, text))));
            }
            DeliveryStatus::Delivered => {}
        }
        if !self.result_pending.insert(offset) {
            let text = "a result of the message is already being published";
            return drop(answer.send(Err(Error::new(ErrorKind::UnderWay, text))));
        }
        // the lease lasts until the result is published, however long it must wait
        self.delivery.extend(OffsetRange::one(offset), WAIT_MS_MAX, self.now_ms());
        let seeks = self.delivery.cursor().seeks();
        let origin = Origin {
            subscription: self.subscription,
            group: self.group,
            offset,
            seeks,
            reason: Reason::Result,
        };
        let engine = self.engine.clone();
        self.results.spawn(async move {
            let bytes = what.batch_bytes();
            let published = match what {
                ToPublish::Result { to, records } => tokio::select! {
                    reserved = admit_result(&engine, &session, &to, bytes) => match reserved {
                        Ok(_budget) => {
                            let (codec, limit) = (Compression::None, Limit::Topic);
                            forward::publish(&engine, &to, records, codec, origin, limit).await
                        }
                        Err(throttled) => Err(throttled),
                    },
                    () = answer.closed() => Err(Error::stopping()), // its caller has left
                },
                ToPublish::GiveBack => dead_letter::give_back(&engine, &session, origin).await,
            };
            ResultPublished { offset, published, answer }
        });
    }

    /// Acknowledges a message whose result is published.
    pub(super) fn on_result_published(
        &mut self,
        done: Result<ResultPublished, tokio::task::JoinError>,
    ) {
        let Ok(ResultPublished { offset, published, answer }) = done else { return };
        self.result_pending.remove(&offset);
        match published {
            Ok(at) => {
                self.ack(&[OffsetRange::one(offset)]);
                // if the lease expired in the meantime after the last allowed attempt, the message
                // must not become a dead letter
                self.unwritten.extend(self.delivery.dead_letter(offset));
                let outcome = at.map_or(AckOutcome::Already, AckOutcome::Published);
                self.confirm.push(Confirm::Result(outcome, answer));
                self.write_acks();
            }
            Err(failure) => {
                // The position of a redrive declares no deadline. A letter that cannot return stays
                // leased until the redrive ends, or its redelivery would revoke all later leases.
                let deadline_ms = match self.spec.ack_deadline_ms {
                    0 => WAIT_MS_MAX,
                    ms => ms,
                };
                self.delivery.extend(OffsetRange::one(offset), deadline_ms, self.now_ms());
                drop(answer.send(Err(failure)));
            }
        }
    }

    pub(super) fn adjust(&mut self, mut nacks: Vec<Nack>, extensions: Vec<Extension>, now_ms: u64) {
        // a message whose result is being published will be acknowledged or redelivered
        nacks.retain(|(range, _)| {
            let offsets = range.start..range.end.max(range.start);
            self.result_pending.range(offsets).next().is_none()
        });
        self.delivery.give_back(nacks, now_ms);
        self.note_work(&extensions);
        for (range, deadline_ms) in disjoint(extensions) {
            self.delivery.start(range, now_ms);
            self.delivery.extend(range, deadline_ms, now_ms);
        }
    }

    /// Ends a stream that its consumer has closed, once earlier acknowledgements are in the log.
    pub(super) fn end_after_acks(&mut self, stream: Box<Outlet>) {
        self.write_acks();
        let waiting = match &mut self.writing {
            None => return,
            Some((_, waiting)) if self.unwritten.is_empty() => waiting,
            Some(_) => &mut self.confirm,
        };
        if waiting.len() < CONSUMERS_MAX {
            waiting.push(Confirm::Closed(stream));
        } else {
            let text = "acknowledgements are not stored yet, so messages may be redelivered";
            stream.end(Error::new(ErrorKind::Overloaded, text));
        }
    }

    /// Writes one control record at a time; acknowledgements that arrive during a write are batched
    /// into the next.
    pub(super) fn write_acks(&mut self) {
        if self.writing.is_some() {
            return;
        }
        let update = &mut self.in_flight;
        update.acked.append(&mut self.unwritten);
        // newer counts of the same messages are higher and must come last
        update.failed.extend(self.delivery.take_failed());
        update.rejected.extend(self.delivery.take_rejected());
        update.losses = self.limits.take_losses().or(update.losses);
        if *update == CursorUpdate::default() && self.confirm.is_empty() {
            return;
        }
        let update = CursorUpdate { subscription: self.subscription.0, ..update.clone() };
        self.writing = Some((self.write(update), std::mem::take(&mut self.confirm)));
    }

    pub(super) fn written(&mut self, outcome: Result<(), Error>) -> Result<(), Error> {
        let (_, confirm) = self.writing.take().expect("a control record is being written");
        if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Overloaded) {
            // the leader is overloaded by publishers: retry with the next control record
            self.confirm.extend(confirm);
            return Ok(());
        }
        self.in_flight = CursorUpdate::default();
        confirm.into_iter().for_each(|c| c.send(outcome.clone().err()));
        self.write_acks();
        outcome
    }
}
