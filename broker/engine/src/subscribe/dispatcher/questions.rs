//! What the protocols of queues ask of a dispatcher beyond messages: counts, single messages,
//! drains, browsing, purges, and the leases that a consumer had under an earlier leader.

use super::acks::{AckWriter, Confirm};
use super::command::Question;
use super::consumers::Consumers;
use super::scope::Scope;
use crate::error::Error;
use crate::subscribe::response::{Content, Counts, Response};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;
use weir_core::delivery::{ConsumerId, Delivery, disjoint};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_security::{Action, Resource};

/// Time for which the new leader of a queue delivers nothing, so that consumers can reclaim.
const RECLAIMS_WITHIN: Duration = Duration::from_millis(500);

struct Open {
    question: Question,
    purged: u64,
    /// whether its answer must include the consumers of an earlier leader
    counts_consumers: bool,
    /// completes when the acknowledgements before the question are in the log
    stored: Option<oneshot::Receiver<Result<u64, Error>>>,
}

/// What a turn has found out about the messages that are not read yet.
#[derive(Clone, Copy)]
pub(super) struct Outlook {
    /// Offset after the last message.
    pub(super) end: u64,
    /// Whether expired and surplus messages at the head are removed, as far as it can be read.
    pub(super) is_head_known: bool,
    /// Whether the rate limit allows a delivery.
    pub(super) may_deliver: bool,
}

/// The open questions and reclaims of one dispatcher.
#[derive(Default)]
pub(super) struct Questions {
    open: BTreeMap<ConsumerId, Open>,
    /// in ascending order
    reclaims: BTreeMap<ConsumerId, Vec<OffsetRange>>,
    awaits_reclaims_until: Option<Instant>,
}

impl Questions {
    /// `is_successor` is true if consumers may hold messages of an earlier leader.
    pub(super) fn new(is_successor: bool) -> Self {
        let awaits_reclaims_until = is_successor.then(|| Instant::now() + RECLAIMS_WITHIN);
        Self { awaits_reclaims_until, ..Self::default() }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty() && self.reclaims.is_empty() && self.awaits_reclaims_until.is_none()
    }

    /// Returns true if a consumer waits for an answer that needs further messages from the log.
    pub(super) fn need_reading(&self, delivery: &Delivery) -> bool {
        self.has_unread_reclaims(delivery) || !self.open.is_empty() && !delivery.has_ready()
    }

    pub(super) fn has_unread_reclaims(&self, delivery: &Delivery) -> bool {
        delivery.next() < self.reclaims_end()
    }

    pub(super) fn asks_for_messages(&self, id: ConsumerId) -> bool {
        self.open.get(&id).is_some_and(|open| open.question.get || open.question.drain)
    }

    pub(super) fn add_reclaims(
        &mut self,
        delivery: &mut Delivery,
        id: ConsumerId,
        ranges: Vec<OffsetRange>,
    ) {
        let ranges = disjoint(ranges.into_iter().map(|range| (range, ())).collect());
        self.reclaims.insert(id, ranges.into_iter().map(|(range, ())| range).collect());
        delivery.expect_reclaims(self.reclaims_end());
    }

    fn reclaims_end(&self) -> u64 {
        self.reclaims.values().filter_map(|all| Some(all.last()?.end)).max().unwrap_or(0)
    }

    /// Leases the reclaimed messages once they are read. Returns true while nothing may be
    /// delivered.
    pub(super) fn reclaim(&mut self, scope: &Scope, delivery: &mut Delivery, end: u64) -> bool {
        self.awaits_reclaims_until.take_if(|until| *until <= Instant::now());
        if !self.reclaims.is_empty() {
            if delivery.next() < self.reclaims_end().min(end) && delivery.wants() > 0 {
                return true;
            }
            delivery.unpark_for_reclaims(self.reclaims.values().flatten().copied());
            for (id, ranges) in std::mem::take(&mut self.reclaims) {
                ranges
                    .into_iter()
                    .for_each(|range| delivery.reclaim_all(id, range, scope.now_ms()));
            }
            delivery.expect_reclaims(0);
        }
        self.awaits_reclaims_until.is_some()
    }

    /// Takes a question, after the settlements that came with it. `end` is the end of the log.
    pub(super) fn ask(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        id: ConsumerId,
        question: Question,
        end: u64,
    ) {
        if self.open.remove(&id).is_some_and(|earlier| earlier.question.get) {
            delivery.cancel(id);
        }
        let mut open =
            Open { question, purged: 0, counts_consumers: scope.deletes_itself(), stored: None };
        if question.purge {
            let purged = delivery.purge(end);
            open.purged = purged.messages;
            acks.extend(purged.acked);
        }
        acks.write(scope, delivery);
        if question.get {
            delivery.begin_get(id);
        } else if acks.is_writing() && !question.drain {
            let (reply, stored) = oneshot::channel();
            acks.confirm(Confirm::Acks(0, reply));
            open.stored = Some(stored);
        }
        if !scope.queue.as_ref().is_some_and(|queue| queue.waits_for_consumer) {
            scope.report_use();
        }
        self.open.insert(id, open);
    }

    /// Answers the questions that wait for nothing any more. It follows the deliveries of a turn.
    pub(super) fn answer(
        &mut self,
        delivery: &mut Delivery,
        consumers: &mut Consumers,
        Outlook { end, is_head_known, may_deliver }: Outlook,
    ) {
        let is_holding = self.awaits_reclaims_until.is_some();
        self.open.retain(|id, Open { question, purged, counts_consumers, stored }| {
            stored.take_if(|stored| !matches!(stored.try_recv(), Err(TryRecvError::Empty)));
            let waits = if question.get || question.drain {
                delivery.may_receive(*id, end) && (may_deliver || is_holding)
            } else {
                !is_head_known || *counts_consumers && is_holding
            };
            if waits || stored.is_some() || self.reclaims.contains_key(id) {
                return true;
            }
            if std::mem::take(&mut question.get) {
                delivery.cancel(*id);
            }
            let answer = Counts {
                number: question.number,
                available: delivery.available(end),
                consumers: delivery.consumer_count() as u64,
                purged: *purged,
                pending: question
                    .browse_from
                    .and_then(|start| delivery.first_pending(OffsetRange { start, end })),
            };
            !consumers.try_send(*id, Response::new(end, Content::Answer(answer)))
        });
    }
}

/// Refuses a purge by a consumer that may not seek.
pub(super) fn check(
    scope: &Scope,
    of: &Consumers,
    id: ConsumerId,
    question: Question,
) -> Result<(), Error> {
    let Some(session) = of.session(id).filter(|_| question.purge) else { return Ok(()) };
    scope.engine.authorize(session, Action::Seek, Resource::Subscription(&scope.name))
}
