//! Writes the acknowledgements of a dispatcher into the log of the partition, one control record at
//! a time. Those that arrive during a write are batched into the next record.

use super::command::{AckOutcome, SeekTo};
use super::consumers::CONSUMERS_MAX;
use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use crate::runtime::driver::{Leadership, Promise};
use crate::subscribe::outlet::Outlet;
use crate::subscribe::{dead_letter, positions};
use tokio::sync::oneshot;
use weir_core::delivery::{Cause, Delivery, disjoint};
use weir_core::entry::Control;
use weir_core::ids::SubscriptionId;
use weir_core::machine::partition::cursor::{CursorUpdate, Losses, OffsetRange};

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
    fn send(self, failure: Option<Error>) {
        match self {
            Self::Acks(count, reply) => drop(reply.send(failure.map_or(Ok(count), Err))),
            Self::Settled(each, reply) => drop(reply.send(failure.map_or(Ok(each), Err))),
            Self::Result(outcome, reply) => drop(reply.send(failure.map_or(Ok(outcome), Err))),
            Self::Closed(stream) => failure.into_iter().for_each(|failure| stream.end(failure)),
        }
    }
}

/// Changes of the cursor that the log does not contain yet, and the callers that wait for them.
#[derive(Default)]
pub(super) struct AckWriter {
    /// acknowledgements for the next control record, and their callers
    unwritten: Vec<OffsetRange>,
    confirm: Vec<Confirm>,
    /// content of the control record that is being written, or that must be repeated
    in_flight: CursorUpdate,
    /// outcome and callers of that record
    writing: Option<(Promise<()>, Vec<Confirm>)>,
    losses: Losses,
    /// totals that were last passed to the log
    written_losses: Losses,
}

/// Writes a change of the cursor into the log, unless another term has begun.
pub(super) fn propose(scope: &Scope, update: CursorUpdate) -> Promise<()> {
    let update = CursorUpdate { subscription: scope.subscription.0, ..update };
    let control = Control { cursors: vec![update], ..Default::default() };
    scope.engine.driver.control(Leadership { group: scope.group, term: scope.term }, control)
}

impl AckWriter {
    pub(super) fn new(losses: Losses) -> Self {
        Self { losses, written_losses: losses, ..Self::default() }
    }

    /// Acknowledges messages; returns the number of those that were not acknowledged before.
    pub(super) fn ack(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        ranges: &[OffsetRange],
    ) -> u64 {
        let mut count = 0;
        let ranges = ranges.iter().map(|range| (*range, ())).collect();
        for (range, ()) in disjoint(ranges) {
            for acked in delivery.ack(range) {
                count += acked.end - acked.start;
                acked.push_to(&mut self.unwritten);
            }
        }
        scope.count_acknowledged(count);
        count
    }

    /// Adds messages that the delivery has removed, joined to the previous range if they follow.
    pub(super) fn push(&mut self, acked: OffsetRange) {
        acked.push_to(&mut self.unwritten);
    }

    pub(super) fn extend(&mut self, acked: impl IntoIterator<Item = OffsetRange>) {
        self.unwritten.extend(acked);
    }

    /// Skips the messages before the start of the log. A memory topic has dropped them.
    pub(super) fn skip_removed(&mut self, scope: &Scope, delivery: &mut Delivery, start: u64) {
        let position = delivery.cursor().position();
        let is_in_memory =
            || scope.engine.view.metadata().assignment(scope.group).is_some_and(|a| a.is_volatile);
        if position < start && is_in_memory() {
            let dropped = delivery.cursor().unacked_in(OffsetRange { start: position, end: start });
            self.count_dropped(scope, &Cause::Overflowed, dropped);
        }
        self.extend(delivery.advance_to(start));
    }

    /// Adds a caller that waits for the next control record.
    pub(super) fn confirm(&mut self, caller: Confirm) {
        self.confirm.push(caller);
    }

    /// Returns what answers once the cause of a dead letter is in the log, unless it is.
    pub(super) fn await_causes(
        &mut self,
        scope: &Scope,
        delivery: &Delivery,
        offset: u64,
    ) -> Option<oneshot::Receiver<Result<u64, Error>>> {
        let CursorUpdate { failed, rejected, removed, .. } = &self.in_flight;
        let is_unwritten = delivery.has_new_causes()
            || delivery.is_newly_removed(offset) && scope.has_safeguards();
        let is_in_flight = !failed.is_empty()
            || !rejected.is_empty()
            || removed.iter().any(|one| one.offset == offset);
        let callers = match &mut self.writing {
            _ if is_unwritten => &mut self.confirm,
            _ if !is_in_flight => return None,
            Some((_, callers)) => callers,
            None => &mut self.confirm,
        };
        let (reply, written) = oneshot::channel();
        callers.push(Confirm::Acks(0, reply));
        Some(written)
    }

    /// Counts messages that no consumer has decided about.
    pub(super) fn count_lost(&mut self, cause: &Cause, messages: u64) {
        match cause {
            Cause::Expired => self.losses.expired += messages,
            Cause::Overflowed => self.losses.overflowed += messages,
            Cause::Exhausted | Cause::Failed(_) | Cause::Rejected(_) => {}
        }
    }

    /// Counts messages that are lost without a dead letter.
    pub(super) fn count_dropped(&mut self, scope: &Scope, cause: &Cause, messages: u64) {
        self.count_lost(cause, messages);
        let metrics = &scope.engine.metrics;
        metrics.dead_letters.with_label_values(&[&*scope.topic, "dropped"]).inc_by(messages);
        let labels = [&*scope.name, dead_letter::label(cause)];
        metrics.backlogs.dropped.with_label_values(&labels).inc_by(messages);
    }

    /// Ends a stream that its consumer has closed, once earlier acknowledgements are in the log.
    pub(super) fn close(&mut self, scope: &Scope, delivery: &mut Delivery, stream: Box<Outlet>) {
        self.write(scope, delivery);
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

    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Starts the next control record, unless one is being written or nothing has changed.
    pub(super) fn write(&mut self, scope: &Scope, delivery: &mut Delivery) {
        if self.is_writing() {
            return;
        }
        let update = &mut self.in_flight;
        update.acked.append(&mut self.unwritten);
        // newer counts of the same messages are higher and must come last
        update.failed.extend(delivery.take_failed());
        update.rejected.extend(delivery.take_rejected());
        let removed = delivery.take_removed();
        if !removed.is_empty() && scope.has_safeguards() {
            update.removed.extend(removed);
        }
        if std::mem::replace(&mut self.written_losses, self.losses) != self.losses {
            update.losses = Some(self.losses);
        }
        if *update == CursorUpdate::default() && self.confirm.is_empty() {
            return;
        }
        self.writing = Some((propose(scope, update.clone()), std::mem::take(&mut self.confirm)));
    }

    /// Waits for the outcome of the current control record; pending if there is none.
    pub(super) async fn next(&mut self) -> Result<(), Error> {
        match &mut self.writing {
            Some((outcome, _)) => outcome.await,
            None => std::future::pending().await,
        }
    }

    /// Passes the outcome of a control record to its callers, and starts the next one.
    pub(super) fn ended(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        outcome: Result<(), Error>,
    ) -> Result<(), Error> {
        let (_, confirm) = self.writing.take().expect("a control record is being written");
        if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Overloaded) {
            // the leader is overloaded by publishers: retry with the next control record
            self.confirm.extend(confirm);
            return Ok(());
        }
        self.in_flight = CursorUpdate::default();
        confirm.into_iter().for_each(|c| c.send(outcome.clone().err()));
        self.write(scope, delivery);
        outcome
    }

    /// Moves the cursor. No acknowledgement of this dispatcher may follow the seek in the log: the
    /// current control record is waited for, and the others are dropped.
    pub(super) async fn seek(&mut self, scope: &Scope, to: SeekTo) -> Result<u64, Error> {
        if let Some((written, confirm)) = self.writing.take() {
            let written = written.await.is_ok();
            confirm.into_iter().for_each(|c| c.send((!written).then(Error::stopping)));
        }
        self.unwritten.clear();
        // A new snapshot holds the position before the seek. Every partition creates its part
        // within moments; a partition that is added later starts at its beginning, also in the
        // snapshot.
        let meta = scope.engine.view.metadata();
        for snapshot in
            meta.subscriptions.dependents(scope.subscription.0).filter(|s| s.snapshot_of != 0)
        {
            positions::cursor(&scope.engine, scope.group, SubscriptionId(snapshot.id)).await?;
        }
        let mut update = CursorUpdate::default();
        let offset = match to {
            SeekTo::Offset(offset) => *update.seek.insert(offset),
            SeekTo::Snapshot(snapshot) => {
                update.return_to = snapshot.0;
                0
            }
        };
        propose(scope, update).await?;
        Ok(offset)
    }

    /// Fails all waiting callers, because the dispatcher ends.
    pub(super) fn fail(&mut self, failure: &Error) {
        let in_flight = self.writing.take().map(|(_, confirm)| confirm).unwrap_or_default();
        for confirm in self.confirm.drain(..).chain(in_flight) {
            confirm.send(Some(failure.clone()));
        }
    }
}
