//! Messages that transactions have reserved. The dispatcher writes a reservation into the log, and
//! the coordinator's decision removes it from there.

use super::command::ToReserve;
use super::results::Results;
use super::scope::Scope;
use crate::error::{Error, ErrorKind};
use crate::runtime::driver::{Leadership, Promise};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_core::delivery::{Delivery, Return, disjoint};
use weir_core::entry::{Control, Reservation};
use weir_core::machine::coordinator::transactions::records::ConflictKind;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::node::Node;

type ReplyTo = oneshot::Sender<Result<(), Error>>;

/// Time for which a request waits for the decision about an earlier message of its key. Two
/// transactions can wait for each other in different partitions.
const DECIDED_WITHIN: Duration = Duration::from_secs(2);

/// A request that has no answer yet.
struct Request {
    what: ToReserve,
    reply: ReplyTo,
    deadline: Instant,
}

/// The reservations of one dispatcher.
pub(super) struct Reservations {
    /// those whose records are not committed yet, in the order of the log
    writing: VecDeque<(Promise<()>, Reservation, ReplyTo)>,
    /// those that the log had when it was last read
    recorded: Vec<Reservation>,
    /// requests for messages behind reserved ones, in the order of their arrival
    waiting: Vec<Request>,
}

fn refusal(scope: &Scope, (offset, conflict): (u64, ConflictKind)) -> Error {
    let (kind, why) = match conflict {
        ConflictKind::NotLeased => (ErrorKind::NotLeased, "is not leased"),
        ConflictKind::Reserved => (ErrorKind::Reserved, "is reserved by another one"),
        ConflictKind::Acknowledged => (ErrorKind::AlreadyAcknowledged, "is acknowledged"),
    };
    let Scope { name, topic, .. } = scope;
    let partition = scope.partition();
    Error::new(kind, format!("offset {offset} of {topic} partition {partition} {why} in {name}"))
}

impl Reservations {
    /// Continues with the reservations that the log has for the cursor of `delivery`.
    pub(super) fn new(recorded: Vec<Reservation>, delivery: &mut Delivery) -> Self {
        recorded.iter().for_each(|reservation| delivery.restore_reserved(&reservation.offsets));
        Self { writing: VecDeque::new(), recorded, waiting: Vec::new() }
    }

    /// Returns true if a decision can end one.
    pub(super) fn has_recorded(&self) -> bool {
        !self.recorded.is_empty()
    }

    /// Reserves messages, all or none. The reply follows once the log contains that.
    pub(super) fn start(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        results: &Results,
        what: ToReserve,
        reply: ReplyTo,
    ) {
        let request = Request { what, reply, deadline: Instant::now() + DECIDED_WITHIN };
        self.attempt(scope, delivery, results, request);
    }

    /// Returns true if a request waits for an earlier transaction.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Tries the waiting requests again. After an abort, this must precede the next delivery, whose
    /// new leases would make them valid again.
    pub(super) fn resume(&mut self, scope: &Scope, delivery: &mut Delivery, results: &Results) {
        for request in std::mem::take(&mut self.waiting) {
            self.attempt(scope, delivery, results, request);
        }
    }

    fn attempt(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        results: &Results,
        request: Request,
    ) {
        let ToReserve { source, attempt, ref offsets, ref leases } = request.what;
        let is_other = |at, lease| scope.lease_of(delivery, at).is_some_and(|now| now != lease);
        let outdated = leases.iter().find(|(at, lease)| is_other(**at, **lease));
        let outdated = outdated.map(|(at, _)| (*at, ConflictKind::NotLeased));
        let leased = leases.keys().map(|at| OffsetRange { start: *at, end: at.saturating_add(1) });
        let ranges = disjoint(offsets.iter().copied().chain(leased).map(|r| (r, ())).collect());
        let mut offsets = Vec::new();
        ranges.into_iter().for_each(|(range, ())| range.push_to(&mut offsets));
        let published = offsets.iter().find(|range| results.has_pending_in(**range));
        let mut conflict =
            outdated.or(published.map(|range| (range.start, ConflictKind::Reserved)));

        if conflict.is_none()
            && let Some(offset) = delivery.behind_reserved(&offsets)
        {
            if Instant::now() < request.deadline {
                return self.waiting.push(request);
            }
            // Its handler has not failed. The message returns once the earlier one is decided.
            delivery.give_back(vec![(OffsetRange::one(offset), Return::Uncounted)], scope.now_ms());
            conflict = Some((offset, ConflictKind::NotLeased));
        }

        let reply = request.reply;
        if let Err(conflict) = conflict.map_or_else(|| delivery.reserve(&offsets), Err) {
            return drop(reply.send(Err(refusal(scope, conflict))));
        }
        let subscription = scope.subscription.0;
        let seeks = delivery.cursor().seeks();
        let reservation = Reservation { source, attempt, subscription, seeks, offsets };
        let control =
            Control { reserve: Some(Box::new(reservation.clone())), ..Default::default() };
        let at = Leadership { group: scope.group, term: scope.term };
        self.writing.push_back((scope.engine.driver.control(at, control), reservation, reply));
    }

    /// Waits for the outcome of the oldest record; pending if there is none.
    pub(super) async fn next(&mut self) -> Result<(), Error> {
        match self.writing.front_mut() {
            Some((outcome, ..)) => outcome.await,
            None => std::future::pending().await,
        }
    }

    /// Passes the outcome of the oldest record to its caller. Fails if the log may have it or not.
    pub(super) fn ended(
        &mut self,
        delivery: &mut Delivery,
        outcome: Result<(), Error>,
    ) -> Result<(), Error> {
        let (_, reservation, reply) = self.writing.pop_front().expect("a record is being written");
        let _ = reply.send(outcome.clone());
        match outcome {
            Ok(()) => self.recorded.push(reservation),
            Err(error) if error.kind == ErrorKind::Overloaded => {
                delivery.release(&reservation.offsets, |_| false);
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Ends the reservations that the log no longer has.
    pub(super) async fn refresh(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
    ) -> Result<(), Error> {
        if self.recorded.is_empty() {
            return Ok(());
        }
        let Scope { group, term, subscription, .. } = *scope;
        let mut recorded = std::mem::take(&mut self.recorded);
        let read = move |node: &Node| {
            let state = node.group(group).filter(|g| g.term() == term)?.machine().partition()?;
            let cursor = state.cursors.get(subscription.0)?;
            let all = state.transactions.reservations();
            let all = all.filter(|one| one.subscription == subscription.0);
            let remaining = BTreeSet::from_iter(all.map(|one| (one.source, one.attempt)));
            let is_ended = |one: &mut Reservation| !remaining.contains(&(one.source, one.attempt));
            let ended = Vec::from_iter(recorded.extract_if(.., is_ended).flat_map(|r| r.offsets));
            let pending = ended.iter().flat_map(|range| cursor.pending(*range));
            let pending = BTreeSet::from_iter(pending.flat_map(|range| range.start..range.end));
            Some((recorded, ended, pending))
        };
        let found = scope.engine.driver.inspect_group(group, read).await?;
        let (recorded, ended, pending) =
            found.ok_or_else(|| scope.engine.view.not_leader(group))?;
        self.recorded = recorded;
        delivery.release(&ended, |offset| !pending.contains(&offset));
        let count: u64 = ended.iter().map(|range| range.end - range.start).sum();
        scope.count_acknowledged(count - pending.len() as u64);
        Ok(())
    }
}
