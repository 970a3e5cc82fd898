//! Batches whose records cannot be decoded. Clients can store such batches, because publishing
//! checks only the header and the checksum. A subscription skips them, so that later messages are
//! delivered. If it has a dead-letter topic, the unchanged batch is first moved there as one dead
//! letter, and its offsets are acknowledged afterwards. After a failover, the new leader finds
//! batches that were not moved yet.

use super::dead_letter::{self, Source};
use crate::engine::Engine;
use crate::error::{Error, ErrorKind};
use crate::memory::budget::Budget;
use crate::runtime::view::PartitionReader;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::LogBatch;

/// Limit of batches that wait to be moved. Further ones stay unacknowledged and are moved by the
/// next leader of the partition.
const WAITING_MAX: usize = 10_000;
/// Limit of reported batches that are not examined yet. Further ones are redelivered after their
/// deadline and reported again.
const REPORTED_MAX: usize = 10_000;
/// Limit of batches that are moved at one time.
const MOVING_MAX: usize = 4;
/// Shortest and longest backoff after a move failed.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

/// A batch to move, and the offsets to acknowledge afterwards.
struct Waiting {
    base_offset: u64,
    bytes: usize,
    acked: Vec<OffsetRange>,
}

impl Waiting {
    /// Waits for memory for the batch and for its encoding as a dead letter.
    async fn reserve(&self, budget: &Budget) -> OwnedSemaphorePermit {
        budget.publishes.take(2 * self.bytes).await
    }
}

/// Outcome of moving a batch.
pub(crate) struct Moved(Waiting, Result<(), Error>);

/// The unreadable batches of one subscription in one partition.
#[derive(Default)]
pub(crate) struct Unreadable {
    waiting: VecDeque<Waiting>,
    moving: JoinSet<Moved>,
    /// base offset of the last batch that was counted, so that a batch found in parts is counted
    /// once
    counted: Option<u64>,
    retry_at: Option<Instant>,
    pause: Duration,
}

impl Unreadable {
    /// Returns true if no batch is being moved or waits to be moved.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.moving.is_empty()
    }

    /// Counts a batch and schedules its move. `acked` are its offsets that were not acknowledged
    /// before. Returns the ranges that can be acknowledged at once: all of them if there is no
    /// dead-letter topic.
    pub(crate) fn pass_over(
        &mut self,
        engine: &Engine,
        source: &Source,
        batch: &LogBatch,
        why: &str,
        acked: Vec<OffsetRange>,
    ) -> Vec<OffsetRange> {
        if acked.is_empty() {
            return acked;
        }
        if self.counted.replace(batch.base_offset) != Some(batch.base_offset) {
            let outcome = if source.dead_letter_topic.is_empty() { "skipped" } else { "found" };
            engine.metrics.undecodable.with_label_values(&[outcome]).inc();
            if let Some(left_out) =
                engine.metrics.log_limiter.admit("passed over", &source.subscription_name)
            {
                tracing::warn!(
                    topic = source.topic,
                    partition = source.partition,
                    first = batch.base_offset,
                    last = batch.end_offset() - 1,
                    subscription = source.subscription_name,
                    dead_letter_topic = source.dead_letter_topic,
                    why,
                    left_out,
                    "skipping a batch whose records cannot be decoded"
                );
            }
        }
        if source.dead_letter_topic.is_empty() {
            return acked;
        }
        if self.waiting.len() < WAITING_MAX {
            let (base_offset, bytes) = (batch.base_offset, batch.data.len());
            self.waiting.push_back(Waiting { base_offset, bytes, acked });
        }
        Vec::new()
    }

    /// Ends the backoff.
    pub(crate) fn resume(&mut self) {
        (self.retry_at, self.pause) = (None, Duration::ZERO);
    }

    /// Starts moving batches, up to the limit.
    pub(crate) fn start(&mut self, engine: &Engine, source: &Source, partition: &PartitionReader) {
        if self.retry_at.is_some_and(|at| at > Instant::now()) {
            return;
        }
        while self.moving.len() < MOVING_MAX {
            let Some(next) = self.waiting.pop_front() else { return };
            let (engine, source, partition) = (engine.clone(), source.clone(), partition.clone());
            self.moving.spawn(async move {
                let _permit = next.reserve(&engine.budget).await;
                let moved = move_batch(&engine, &source, &partition, next.base_offset).await;
                Moved(next, moved)
            });
        }
    }

    /// Waits for the next finished move; pending if none is running.
    pub(crate) async fn next(&mut self) -> Moved {
        loop {
            match self.moving.join_next().await {
                Some(Ok(moved)) => return moved,
                Some(Err(error)) => tracing::error!(%error, "moving an undecodable batch failed"),
                None => std::future::pending().await,
            }
        }
    }

    /// Returns the offsets to acknowledge after a move; a failed move is retried later.
    pub(crate) fn ended(
        &mut self,
        engine: &Engine,
        source: &Source,
        moved: Moved,
    ) -> Vec<OffsetRange> {
        let Moved(batch, outcome) = moved;
        let count = |outcome: &str| engine.metrics.undecodable.with_label_values(&[outcome]).inc();
        match outcome {
            Ok(()) => {
                self.resume();
                count(if source.dead_letter_topic.is_empty() { "skipped" } else { "moved" });
                batch.acked
            }
            Err(failure) => {
                self.pause = (self.pause * 2).clamp(RETRY_MIN, RETRY_MAX);
                self.retry_at = Some(Instant::now() + self.pause);
                count("failed");
                if let Some(left_out) =
                    engine.metrics.log_limiter.admit("unreadable", &source.subscription_name)
                {
                    tracing::warn!(
                        subscription = source.subscription_name,
                        topic = source.topic,
                        partition = source.partition,
                        offset = batch.base_offset,
                        to = source.dead_letter_topic,
                        why = failure.message,
                        left_out,
                        "cannot move an undecodable batch to the dead-letter topic; retrying"
                    );
                }
                self.waiting.push_front(batch);
                Vec::new()
            }
        }
    }
}

/// Offsets of batches that consumers could not decode and that are not examined yet.
#[derive(Default)]
pub(crate) struct Reported(BTreeSet<u64>);

impl Reported {
    /// Adds reported batches, up to the limit.
    pub(crate) fn add(&mut self, offsets: &[u64]) {
        for offset in offsets {
            if self.0.len() >= REPORTED_MAX {
                return;
            }
            self.0.insert(*offset);
        }
    }

    /// Next offset to examine.
    pub(crate) fn first(&self) -> Option<u64> {
        self.0.first().copied()
    }

    /// Removes an examined offset.
    pub(crate) fn remove(&mut self, offset: u64) {
        self.0.remove(&offset);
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
    use crate::memory::budget::PUBLISHES_BYTES_MAX;

    #[test]
    fn reports_are_bounded_however_many_come_before_they_are_examined() {
        let mut reported = Reported::default();
        for from in (0..5).map(|report| report * REPORTED_MAX as u64) {
            let offsets: Vec<u64> = (from..from + REPORTED_MAX as u64).collect();
            reported.add(&offsets);
        }
        let mut examined = 0;
        while let Some(offset) = reported.first() {
            assert_eq!(offset, examined);
            reported.remove(offset);
            examined += 1;
        }
        assert_eq!(examined, REPORTED_MAX as u64);
        reported.add(&[7]);
        assert_eq!(reported.first(), Some(7), "space for reports again");
    }

    #[tokio::test]
    async fn a_batch_that_is_moved_is_in_the_budget_with_its_copy() {
        let (budget, bytes) = (Budget::default(), PUBLISHES_BYTES_MAX / 4);
        let waiting = Waiting { base_offset: 0, bytes, acked: Vec::new() };
        let _moving = waiting.reserve(&budget).await;
        assert!(budget.publishes.try_take(2 * bytes + 1).is_none());
        assert!(budget.publishes.try_take(2 * bytes).is_some());
    }
}
