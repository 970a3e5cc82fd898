//! Batches whose records cannot be decoded, which a log may hold although publishing checks every
//! record: earlier versions checked only the header and the checksum. A subscription skips them, so
//! that later messages are delivered. If it has a dead-letter topic, the unchanged batch is first
//! moved there as one dead letter, and its offsets are acknowledged afterwards. After a failover,
//! the new leader finds batches that were not moved yet.

use super::acks::AckWriter;
use super::scope::Scope;
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::Reservation;
use crate::memory::budget::Budget;
use crate::runtime::tasks::next_ended;
use crate::runtime::view::PartitionReader;
use crate::subscribe::dead_letter::{self, Source};
use crate::subscribe::response::PassedOver;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_core::delivery::Delivery;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::LogBatch;

/// Limit of batches that wait to be moved. Further ones stay unacknowledged and are moved by the
/// next leader of the partition.
const WAITING_MAX: usize = 10_000;
/// Limit of reported batches that are not examined yet. Further ones are redelivered after their
/// deadline and reported again.
const REPORTED_MAX: usize = 10_000;
/// Limit of skipped batches that are announced to consumers at one time.
const ANNOUNCED_MAX: usize = 1_000;
/// Limit of batches that are moved at one time.
const MOVING_MAX: usize = 4;
/// Shortest and longest backoff after a move failed.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// A batch to move, and the offsets to acknowledge afterwards.
struct Skipped {
    base_offset: u64,
    bytes: usize,
    acked: Vec<OffsetRange>,
}

impl Skipped {
    /// Waits for memory for the batch and for its encoding as a dead letter.
    async fn reserve(&self, budget: &Budget) -> Reservation {
        budget.publishes.take(2 * self.bytes).await
    }
}

/// Outcome of moving a batch.
pub(super) struct Moved(Skipped, Result<(), Error>);

/// The unreadable batches of one subscription in one partition.
#[derive(Default)]
pub(super) struct Unreadable {
    waiting: VecDeque<Skipped>,
    moving: JoinSet<Moved>,
    /// base offset of the last batch that was counted, so that a batch found in parts is counted
    /// once
    counted: Option<u64>,
    retry_at: Option<Instant>,
    backoff: Duration,
    /// skipped batches to announce to consumers
    unannounced: Vec<PassedOver>,
    /// offsets of batches that consumers could not decode and that are not examined yet
    reported: BTreeSet<u64>,
}

impl Unreadable {
    /// Returns true if no batch is being moved or waits to be moved.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.moving.is_empty()
    }

    /// Skips and counts a batch, and schedules its move. Returns the announcement for consumers,
    /// unless the batch was skipped before.
    pub(super) fn pass_over(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        batch: &LogBatch,
        why: &str,
    ) -> Option<PassedOver> {
        let LogBatch { base_offset, .. } = *batch;
        let acked = delivery.skip(OffsetRange { start: base_offset, end: batch.end_offset() });
        let offsets = OffsetRange { start: acked.first()?.start, end: acked.last()?.end };
        let metrics = &scope.engine.metrics;
        let dead_letter_topic = &scope.spec.dead_letter_topic;
        if self.counted.replace(base_offset) != Some(base_offset) {
            let outcome = if dead_letter_topic.is_empty() { "skipped" } else { "found" };
            metrics.undecodable.with_label_values(&[outcome]).inc();
            let count: u64 = acked.iter().map(|range| range.end - range.start).sum();
            scope.engine.activities.update(scope.key(), |activity| activity.undecodable += count);
            if metrics.log_limiter.admit("passed over", &scope.name) {
                tracing::warn!(
                    topic = scope.topic,
                    partition = scope.partition(),
                    first = base_offset,
                    last = batch.end_offset() - 1,
                    subscription = scope.name,
                    dead_letter_topic,
                    why,
                    "skipping a batch whose records cannot be decoded"
                );
            }
        }
        if dead_letter_topic.is_empty() {
            acks.extend(acked);
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back(Skipped { base_offset, bytes: batch.data.len(), acked });
        }
        Some(PassedOver { offsets, why: why.to_owned() })
    }

    /// Keeps an announcement for all consumers, up to the limit.
    pub(super) fn announce(&mut self, passed_over: Option<PassedOver>) {
        self.unannounced.extend(passed_over.filter(|_| self.unannounced.len() < ANNOUNCED_MAX));
    }

    pub(super) fn take_announcements(&mut self) -> Vec<PassedOver> {
        std::mem::take(&mut self.unannounced)
    }

    /// Adds reported batches, up to the limit.
    pub(super) fn report(&mut self, offsets: &[u64]) {
        for offset in offsets {
            if self.reported.len() >= REPORTED_MAX {
                return;
            }
            self.reported.insert(*offset);
        }
    }

    /// Next offset to examine.
    pub(super) fn first_reported(&self) -> Option<u64> {
        self.reported.first().copied()
    }

    /// Removes an examined offset.
    pub(super) fn examined(&mut self, offset: u64) {
        self.reported.remove(&offset);
    }

    /// Ends the backoff.
    pub(super) fn resume(&mut self) {
        self.retry_at = None;
        self.backoff = Duration::ZERO;
    }

    /// Starts moving batches, up to the limit.
    pub(super) fn start(
        &mut self,
        scope: &Scope,
        delivery: &Delivery,
        partition: &PartitionReader,
    ) {
        if self.retry_at.is_some_and(|at| at > Instant::now()) {
            return;
        }
        while self.moving.len() < MOVING_MAX {
            let Some(next) = self.waiting.pop_front() else { return };
            let engine = scope.engine.clone();
            let source = scope.source(delivery);
            let partition = partition.clone();
            self.moving.spawn(async move {
                let _permit = next.reserve(&engine.budget).await;
                let moved = move_batch(&engine, &source, &partition, next.base_offset).await;
                Moved(next, moved)
            });
        }
    }

    /// Waits for the next finished move; pending if none is running.
    pub(super) async fn next(&mut self) -> Moved {
        next_ended(&mut self.moving, "moving an undecodable batch").await
    }

    /// Acknowledges a batch that was moved; a failed move is retried later.
    pub(super) fn ended(&mut self, scope: &Scope, acks: &mut AckWriter, moved: Moved) {
        let Moved(batch, outcome) = moved;
        let metrics = &scope.engine.metrics;
        let count = |outcome: &str| metrics.undecodable.with_label_values(&[outcome]).inc();
        let Err(failure) = outcome else {
            self.resume();
            count(if scope.spec.dead_letter_topic.is_empty() { "skipped" } else { "moved" });
            return acks.extend(batch.acked);
        };
        self.backoff = (self.backoff * 2).clamp(RETRY_MIN, RETRY_MAX);
        self.retry_at = Some(Instant::now() + self.backoff);
        count("failed");
        if metrics.log_limiter.admit("unreadable", &scope.name) {
            tracing::warn!(
                subscription = scope.name,
                topic = scope.topic,
                partition = scope.partition(),
                offset = batch.base_offset,
                to = scope.spec.dead_letter_topic,
                why = failure.message,
                "cannot move an undecodable batch to the dead-letter topic; retrying"
            );
        }
        self.waiting.push_front(batch);
    }
}

async fn move_batch(
    engine: &Engine,
    source: &Source,
    partition: &PartitionReader,
    base_offset: u64,
) -> Result<(), Error> {
    if source.dead_letter_topic.is_empty() {
        return Ok(()); // the subscription has given up its dead-letter topic
    }
    let batches = partition.read(base_offset, 1).await?;
    match batches.into_iter().next().filter(|batch| batch.base_offset == base_offset) {
        Some(batch) => {
            dead_letter::publish(engine, source, dead_letter::of_batch(source, &batch), base_offset)
                .await
        }
        None if partition.tail.start_offset() > base_offset => Ok(()), // removed by retention
        None => Err(Error::new(ErrorKind::NotRead, "the batch could not be read")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_are_bounded_however_many_come_before_they_are_examined() {
        let mut batches = Unreadable::default();
        for from in (0..5).map(|report| report * REPORTED_MAX as u64) {
            let offsets: Vec<u64> = (from..from + REPORTED_MAX as u64).collect();
            batches.report(&offsets);
        }
        let mut examined = 0;
        while let Some(offset) = batches.first_reported() {
            assert_eq!(offset, examined);
            batches.examined(offset);
            examined += 1;
        }
        assert_eq!(examined, REPORTED_MAX as u64);
        batches.report(&[7]);
        assert_eq!(batches.first_reported(), Some(7), "space for reports again");
    }

    #[tokio::test]
    async fn a_batch_that_is_moved_is_in_the_budget_with_its_copy() {
        let budget = Budget::default();
        let bytes = budget.publishes.limit() / 4;
        let waiting = Skipped { base_offset: 0, bytes, acked: Vec::new() };
        let _moving = waiting.reserve(&budget).await;
        assert!(budget.publishes.try_take(2 * bytes + 1).is_none());
        assert!(budget.publishes.try_take(2 * bytes).is_some());
    }
}
