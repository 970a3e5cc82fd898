//! Serves a request that acquires messages in their stored batches. A message is leased only after
//! its batch is in the response, because Kafka's clients acknowledge a missing record as a gap.

use super::acks::AckWriter;
use super::command::{Acquire, AcquireLimits, AcquireOutcome, Acquired, Probe};
use super::consumers::Consumers;
use super::read_ahead::{Ahead, ReadAhead};
use super::scope::Scope;
use super::unreadable::Unreadable;
use crate::error::Error;
use crate::memory::budget::{Answers, Held};
use crate::runtime::view::PartitionReader;
use crate::subscribe::rate_limit::Throttle;
use crate::subscribe::response::{Delivered, batch_bytes_max};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use weir_core::delivery::{Acquisition, ConsumerId, Delivery};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::LogBatch;
use weir_records::{Framing, framing, repacked_bytes_max};

/// Limit of the messages of one acquisition, and of its steps.
const MESSAGES_MAX: u64 = 10_000;
/// Limit of the slow steps of one acquisition: whole turns of reading, and batches that are read again.
const SLOW_STEPS_MAX: u32 = 64;
/// Time after which an empty partition is asked again, so that dispatchers can forget a consumer
/// that has stopped asking.
const PROBE_LIFETIME: Duration = Duration::from_secs(30);

/// The parts of a dispatcher that an acquisition uses.
pub(super) struct Acquiring<'a> {
    pub(super) scope: &'a Scope,
    pub(super) delivery: &'a mut Delivery,
    pub(super) consumers: &'a mut Consumers,
    pub(super) ahead: &'a mut ReadAhead,
    pub(super) acks: &'a mut AckWriter,
    pub(super) unreadable: &'a mut Unreadable,
    pub(super) throttle: &'a Throttle,
    pub(super) partition: &'a PartitionReader,
}

/// A response that is being collected.
struct Collected {
    acquisition: Acquisition,
    batches: Vec<LogBatch>,
    held: Held,
    delivered: Delivered,
    slow_steps: u32,
}

impl Collected {
    /// Adds a batch, unless it is the last one already. Returns false if there is no room for it.
    fn add(&mut self, batch: &LogBatch, limits: AcquireLimits, answers: &Answers) -> bool {
        if self.has_last(batch.base_offset) {
            return true;
        }

        let mut bytes = batch_bytes_max(batch);
        if framing(&batch.data) != Framing::Common {
            bytes = bytes.max(repacked_bytes_max(&batch.data));
        }
        let fits = self.held.bytes() + bytes <= limits.bytes
            || self.batches.is_empty() && limits.is_first_batch_exempt;
        let Some(held) = fits.then(|| answers.try_take(bytes)).flatten() else { return false };

        self.held += held;
        self.delivered.bytes += batch.data.len() as u64;
        self.batches.push(batch.clone());
        true
    }

    /// Returns true if the last batch contains an offset.
    fn has_last(&self, offset: u64) -> bool {
        self.batches
            .last()
            .is_some_and(|last| (last.base_offset..last.end_offset()).contains(&offset))
    }
}

impl Acquiring<'_> {
    /// Answers a request with the messages that are available now. Returns the offset after the
    /// last of them, or 0.
    pub(super) async fn serve(&mut self, id: ConsumerId, request: Acquire) -> Result<u64, Error> {
        let Acquire { limits, answers, is_away, reply } = request;
        let collected = self.collect(id, limits, &answers).await;
        self.consumers.count_probes(self.delivery);
        let Collected { acquisition, mut batches, held, mut delivered, .. } = match collected {
            Ok(collected) => collected,
            Err(failure) => {
                let _ = reply.send(Err(failure.clone()));
                return Err(failure);
            }
        };

        if acquisition.messages == 0 {
            let outcome = if self.delivery.is_ready_for(id) && self.throttle.available() > 0 {
                Ok(AcquireOutcome::NoRoom)
            } else {
                let (wake, woken) = oneshot::channel();
                let until = Instant::now() + PROBE_LIFETIME;
                let probe = Probe { until, reply: wake, is_away: Some(is_away) };
                self.consumers
                    .add_probe(self.delivery, id, probe)
                    .map(|()| AcquireOutcome::Empty(woken))
            };
            let _ = reply.send(outcome.map(|outcome| (id, outcome)));
            return Ok(0);
        }

        let messages = acquisition.messages;
        delivered.records = messages;
        self.throttle.take(messages, delivered.bytes);
        self.scope.count(delivered);

        // priorities can return to an earlier batch
        batches.sort_by_key(|batch| batch.base_offset);
        batches.dedup_by_key(|batch| batch.base_offset);
        let ranges = acquisition.into_ranges();
        let end = ranges.last().map_or(0, |last| last.offsets.end);
        self.ahead.set_delivered(end.saturating_sub(1));

        let outcome = AcquireOutcome::Messages(Acquired { messages, ranges, batches, held });
        if let Err(Ok((_, AcquireOutcome::Messages(unsent)))) = reply.send(Ok((id, outcome))) {
            let offsets = Vec::from_iter(unsent.ranges.iter().map(|range| range.offsets));
            self.delivery.take_back_unsent(id, &offsets);
        }
        Ok(end)
    }

    async fn collect(
        &mut self,
        id: ConsumerId,
        limits: AcquireLimits,
        answers: &Answers,
    ) -> Result<Collected, Error> {
        let allowed = MESSAGES_MAX.min(self.throttle.available() as u64);
        let wanted = limits.messages.min(allowed);
        let messages_max = if limits.completes_batch { allowed } else { wanted };
        let mut out = Collected {
            acquisition: Acquisition::default(),
            batches: Vec::new(),
            held: answers.nothing(),
            delivered: Delivered::default(),
            slow_steps: 0,
        };

        for _ in 0..MESSAGES_MAX {
            let Acquisition { messages, first_attempts, is_closed, .. } = out.acquisition;
            if is_closed || messages >= messages_max || out.slow_steps >= SLOW_STEPS_MAX {
                break;
            }
            if messages < wanted {
                self.make_ready(1, &mut out.slow_steps).await;
            }
            let next = self.delivery.next_to_acquire(id);
            let Some(offset) = next.filter(|next| messages < wanted || out.has_last(*next)) else {
                break;
            };

            if !self.load(offset, &mut out.slow_steps).await? {
                break;
            }
            if self.ahead.is_superseded(offset) {
                self.acks.extend(self.delivery.skip(OffsetRange::one(offset)));
                continue;
            }
            // The next tick skips a message that retention has removed.
            let Some(ahead) = self.ahead.get(offset) else { break };
            if !out.add(&ahead.batch, limits, answers) {
                break;
            }

            let batch_end = ahead.batch.end_offset();
            let append_time_ms = ahead.batch.append_time_ms;
            // compaction may have removed any of the following messages since they became ready
            let end = if ahead.is_compacted() { offset + 1 } else { batch_end };
            let unread = batch_end.saturating_sub(self.delivery.next());
            if unread > 0 {
                let ready = (self.delivery.ready() + unread).min(messages_max - messages);
                self.make_ready(ready, &mut out.slow_steps).await;
            }

            let within = OffsetRange { start: offset, end };
            self.delivery.acquire(
                id,
                &mut out.acquisition,
                within,
                messages_max,
                self.scope.now_ms(),
            );
            out.delivered
                .first
                .push((append_time_ms, out.acquisition.first_attempts - first_attempts));
        }

        // A follower's log grows too, by messages that the new leader delivers.
        if self.partition.serving() != Some(self.scope.term) {
            return Err(self.scope.engine.view.not_leader(self.scope.group));
        }
        Ok(out)
    }

    /// Reads until a number of messages is ready. Reading further would drop their batches from
    /// memory before the next request.
    async fn make_ready(&mut self, messages: u64, slow_steps: &mut u32) {
        let Self { scope, delivery, ahead, acks, unreadable, partition, .. } = self;
        delivery.set_probes(messages);

        // The dispatcher's next turn meets a failed read again, and decides about it.
        while *slow_steps < SLOW_STEPS_MAX
            && let Ok(true) = ahead.fill(scope, delivery, acks, unreadable, partition).await
        {
            *slow_steps += 1;
            tokio::task::yield_now().await;
        }
        if delivery.has_expiring() {
            delivery.expire(scope.engine.view.stamp_ms());
        }
    }

    /// Loads the batch of a message, and decodes it if it is compacted. Returns false if that must
    /// wait for memory or the archive.
    async fn load(&mut self, offset: u64, slow_steps: &mut u32) -> Result<bool, Error> {
        if self.ahead.get(offset).is_none() {
            *slow_steps += 1;
            if !self.ahead.ensure_loaded(offset, self.partition).await? {
                return Ok(false);
            }
        }
        if self.ahead.get(offset).is_some_and(Ahead::is_compacted) {
            return self.ahead.ensure_unpacked(offset, self.partition).await;
        }
        Ok(true)
    }
}
