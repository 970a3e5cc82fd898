//! Moves messages that are not delivered again to the dead-letter topic. [`Delivery`] keeps them
//! until then. They are tried in turn. After a failure all of them wait, because a topic that is
//! missing or not available refuses them all.

use super::acks::AckWriter;
use super::read_ahead::ReadAhead;
use super::results::Results;
use super::scope::Scope;
use crate::error::{Class, Error};
use crate::runtime::tasks::next_ended;
use crate::runtime::view::PartitionReader;
use crate::subscribe::dead_letter::{self, DeadLetter, Handover, Source};
use crate::subscribe::response::owned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_core::delivery::Delivery;
use weir_core::machine::partition::cursor::Failed;
use weir_records::Compression;

/// Limits of messages that are moved at one time. Each success allows one more, and a failure
/// returns to the minimum, so that an overloaded cluster gets no bursts.
const MOVING_MIN: usize = 16;
const MOVING_MAX: usize = 128;
/// A dead-letter exchange gets messages in order, one at a time, unless more than these wait.
const IN_ORDER_MAX: usize = 256;
/// Backoff after a message could not be moved; it doubles until one is moved.
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The same for a dead-letter exchange, whose next message may have other queues.
const EXCHANGE_RETRY_MAX: Duration = Duration::from_millis(400);

/// A message, and the outcome of moving it.
type Moved = (Failed, Result<(), Error>);

/// Messages that are being moved, and the backoff after a failure.
#[derive(Default)]
pub(super) struct DeadLetters {
    moving: JoinSet<Moved>,
    /// offsets of the messages in `moving`
    offsets: BTreeSet<u64>,
    /// offset from which the next message is chosen
    next: u64,
    /// A move has failed since the last time that no message waited.
    has_failed: bool,
    retry_at: Option<Instant>,
    backoff: Duration,
    /// successful moves since the last failure
    successes: usize,
    handover: Handover,
}

impl DeadLetters {
    /// Returns true if another message may be moved now.
    fn may_start(&self) -> bool {
        let limit = (MOVING_MIN + self.successes).min(MOVING_MAX);
        self.moving.len() < limit && self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    /// Chooses the next exhausted message. A message whose result is being published is left out,
    /// because the outcome of its result decides.
    fn choose(&mut self, delivery: &Delivery, has_result: impl Fn(u64) -> bool) -> Option<Failed> {
        let is_free =
            |failed: &Failed| !self.offsets.contains(&failed.offset) && !has_result(failed.offset);
        let later = delivery.exhausted(self.next).find(is_free);
        let chosen = later.or_else(|| delivery.exhausted(0).find(is_free))?;
        self.next = chosen.offset + 1;
        Some(chosen)
    }

    fn spawn(&mut self, failed: Failed, moves: impl Future<Output = Moved> + Send + 'static) {
        self.offsets.insert(failed.offset);
        self.moving.spawn(moves);
    }

    /// Waits for the next finished move; pending if none is running.
    pub(super) async fn next(&mut self) -> Moved {
        let moved = next_ended(&mut self.moving, "moving a dead letter").await;
        self.offsets.remove(&moved.0.offset);
        moved
    }

    /// Starts the backoff. Moves that fail during it do not prolong it.
    fn back_off(&mut self) {
        self.successes = 0;
        let now = Instant::now();
        if self.retry_at.is_none_or(|at| at <= now) {
            self.backoff = (self.backoff * 2).clamp(RETRY_MIN, RETRY_MAX);
            self.retry_at = Some(now + self.backoff);
        }
    }

    /// Returns true if none can be moved, or if the last move has failed.
    pub(super) fn are_stuck(&self, scope: &Scope) -> bool {
        are_held(scope) || !self.backoff.is_zero()
    }

    pub(super) fn is_moving(&self, offset: u64) -> bool {
        self.offsets.contains(&offset)
    }

    /// Ends the backoff, after a successful move or a change of the topic.
    pub(super) fn resume(&mut self) {
        self.successes += 1;
        self.retry_at = None;
        self.backoff = Duration::ZERO;
    }

    /// Offset of the exhausted message that is tried next.
    pub(super) fn upcoming(&self, delivery: &Delivery) -> Option<u64> {
        delivery.exhausted(self.next).next().map(|dead| dead.offset)
    }

    /// Moves exhausted messages to the dead-letter topic, a limited number at a time. Without a
    /// dead-letter topic they are dropped.
    pub(super) async fn start(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        ahead: &mut ReadAhead,
        results: &Results,
        partition: &PartitionReader,
    ) -> Result<(), Error> {
        let is_idle = delivery.exhausted(0).next().is_none();
        self.has_failed &= !is_idle;
        if is_idle || are_held(scope) {
            return Ok(());
        }
        let keeps_order = scope.dead_letter_exchange().is_some()
            && delivery.exhausted(0).nth(IN_ORDER_MAX).is_none();
        // They take turns only so that a refused message does not block the others.
        if keeps_order && !self.has_failed {
            self.next = 0;
        }
        while self.may_start()
            && (!keeps_order || self.moving.is_empty())
            && let Some(failed) = self.choose(delivery, |offset| results.is_pending(offset))
        {
            if !scope.has_dead_letters() {
                drop_message(scope, delivery, acks, failed.offset);
                continue;
            }
            if !ahead.ensure_unpacked(failed.offset, partition).await? {
                self.next = failed.offset; // retried when there is memory to decode it
                break;
            }
            let engine = scope.engine.clone();
            let source = scope.source(delivery);
            let Some(letter) = build(scope, delivery, ahead, &source, failed) else {
                if partition.tail.start_offset() > failed.offset
                    || ahead.is_superseded(failed.offset)
                {
                    // removed by retention or by compaction
                    acks.extend(delivery.dead_letter(failed.offset));
                } else {
                    self.back_off(); // it could not be read just now
                }
                continue;
            };
            let topics =
                dead_letter::route(&engine, scope.dead_letter_exchange(), &source, &letter);
            if letter.is_circling() || topics.is_empty() {
                drop_message(scope, delivery, acks, failed.offset);
                continue;
            }
            // For the copy and its encoding. A single dead letter waits in the queue of the budget,
            // so that publishers cannot keep it out forever.
            let bytes = 2 * letter.bytes();
            let permit = scope.engine.budget.publishes.try_take(bytes);
            if permit.is_none() && !self.moving.is_empty() {
                self.next = failed.offset;
                break;
            }
            // Without its cause, the next leader would deliver a message that is a dead letter.
            let causes = acks.await_causes(scope, delivery, failed.offset);
            self.handover.is_ending = is_ending(scope);
            let handover = self.handover.clone();
            self.spawn(failed, async move {
                if let Some(written) = causes
                    && let Err(why) = written.await.unwrap_or_else(|_| Err(Error::stopping()))
                {
                    return (failed, Err(why));
                }
                let _permit = match permit {
                    Some(permit) => permit,
                    None => engine.budget.publishes.take(bytes).await,
                };
                let offset = failed.offset;
                let moved = dead_letter::publish_to_all(
                    &engine, &topics, &source, &letter, offset, &handover,
                );
                (failed, moved.await)
            });
        }
        acks.write(scope, delivery);
        Ok(())
    }

    /// Acknowledges a message that was moved, or reports the failure.
    pub(super) fn ended(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        moved: Moved,
    ) {
        let (failed, outcome) = moved;
        let metrics = &scope.engine.metrics;
        let count =
            |outcome| metrics.dead_letters.with_label_values(&[&*scope.topic, outcome]).inc();
        let Err(failure) = outcome else {
            self.resume();
            count("moved");
            if let Some(cause) = delivery.cause(failed.offset) {
                acks.count_lost(cause, 1);
            }
            acks.extend(delivery.dead_letter(failed.offset));
            return acks.write(scope, delivery);
        };
        if scope.dead_letter_exchange().is_some() {
            self.backoff = self.backoff.min(EXCHANGE_RETRY_MAX / 2);
            // it keeps its place through a change of leaders
            if failure.kind.class() == Class::Unavailable {
                self.next = self.next.min(failed.offset);
            }
        }
        self.has_failed = true;
        self.back_off();
        count("failed");
        if metrics.log_limiter.admit("dead letter", &scope.name) {
            let exchange = scope.dead_letter_exchange();
            tracing::warn!(
                subscription = scope.name,
                topic = scope.topic,
                offset = failed.offset,
                to = exchange.map_or(&scope.spec.dead_letter_topic, |to| &to.exchange),
                key = exchange.and_then(|to| to.key.as_deref()),
                why = failure.message,
                "cannot move a message to the dead-letter topic; retrying"
            );
        }
    }
}

/// A restore pauses a queue until the bindings of its exchange exist.
fn are_held(scope: &Scope) -> bool {
    scope.spec.paused && scope.dead_letter_exchange().is_some()
}

/// Returns true for a temporary queue that is being deleted, whether or not it owes dead letters.
fn is_ending(scope: &Scope) -> bool {
    let meta = scope.engine.view.metadata();
    meta.subscription_by_id(scope.subscription).is_some_and(|queue| queue.is_ending)
}

fn drop_message(scope: &Scope, delivery: &mut Delivery, acks: &mut AckWriter, offset: u64) {
    let cause = delivery.cause(offset).cloned();
    if let Some((cause, range)) = cause.zip(delivery.dead_letter(offset)) {
        acks.count_dropped(scope, &cause, 1);
        acks.push(range);
    }
}

/// Builds the dead letter of a message whose batch is in memory. If the batch cannot be
/// decoded, the dead letter contains all of it.
fn build(
    scope: &Scope,
    delivery: &Delivery,
    ahead: &ReadAhead,
    source: &Source,
    failed: Failed,
) -> Option<DeadLetter> {
    let ahead = ahead.get(failed.offset)?;
    let compression = Compression::of_batch(&ahead.batch.data).unwrap_or_default();
    if ahead.failure().is_some() {
        return Some(dead_letter::of_batch(source, &ahead.batch));
    }
    let mut record = owned(ahead.record(failed.offset)?.clone());
    dead_letter::forget_copied_path(&mut record, &ahead.batch.data);
    let cause = delivery.cause(failed.offset)?;
    Some(match scope.dead_letter_exchange() {
        Some(exchange) => dead_letter::for_exchange(exchange, source, record, failed, cause),
        None => dead_letter::of_message(source, record, failed, cause, compression),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::delivery::{Mode, Policy, Return};
    use weir_core::machine::partition::cursor::{Cursor, OffsetRange};

    /// Messages 0 to 3, whose only delivery failed.
    fn exhausted() -> Delivery {
        let policy = Policy { mode: Mode::Shared, deliveries_max: 1, ..Default::default() };
        let mut delivery = Delivery::new(policy, Cursor::at(0));
        delivery.attach(1, "a").unwrap();
        delivery.credit(1, 4);
        (0..4).for_each(|_| delivery.feed(0, 0));
        assert_eq!(delivery.grants(0, 4).len(), 4);
        let failed = Return::Failed { delay_ms: None };
        delivery.give_back(vec![(OffsetRange { start: 0, end: 4 }, failed)], 0);
        delivery
    }

    #[tokio::test]
    async fn exhausted_messages_are_tried_in_turn_and_not_while_they_are_moved() {
        let (delivery, mut letters) = (exhausted(), DeadLetters::default());
        let choose = |letters: &mut DeadLetters| {
            letters.choose(&delivery, |offset| offset == 1).map(|failed| failed.offset)
        };
        assert_eq!([0; 4].map(|_| choose(&mut letters)), [Some(0), Some(2), Some(3), Some(0)]);
        for failed in delivery.exhausted(2) {
            letters.spawn(failed, async move { (failed, Ok(())) });
        }
        assert_eq!([0; 2].map(|_| choose(&mut letters)), [Some(0), Some(0)]);
        drop(letters.next().await);
        drop(letters.next().await);
        assert_eq!(choose(&mut letters), Some(2));
    }

    /// Otherwise a missing topic costs a read of a batch for each of many messages, without end.
    #[test]
    fn after_a_failure_all_messages_wait_until_the_backoff_ends() {
        let mut letters = DeadLetters::default();
        assert!(letters.may_start());
        (0..MOVING_MAX).for_each(|_| letters.back_off());
        assert!(!letters.may_start());
        assert_eq!(letters.backoff, RETRY_MIN, "failures at one time count once");
        letters.retry_at = Some(Instant::now());
        assert!(letters.may_start());
        letters.back_off();
        assert_eq!(letters.backoff, 2 * RETRY_MIN);
        letters.resume();
        assert!(letters.may_start());
    }
}
