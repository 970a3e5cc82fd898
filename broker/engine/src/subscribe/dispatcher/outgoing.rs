//! The messages of one delivery to one consumer, taken from the batches in memory.

use super::read_ahead::{Ahead, ReadAhead};
use super::scope::{KEPT_BYTES_MAX, Scope};
use crate::error::Error;
use crate::runtime::view::PartitionReader;
use crate::subscribe::response::{Message, owned};
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::{Delivery, Grant, NEVER};
use weir_core::pattern;
use weir_records::Compression;

/// Time after which one delivery to one consumer reads or decodes no further batch.
const DELIVERY_TIME_MAX: Duration = Duration::from_millis(2);
/// Limit of bytes that are read again for one delivery; the other messages wait for the next.
const RELOADED_BYTES_MAX: usize = 8 << 20;
/// Number of messages that a delivery may have despite these limits.
const MESSAGES_MIN: usize = 16;
/// A run has at least one such part of its batch, since a gateway decodes the whole batch for it.
const RUN_SHARE: u32 = 8;

/// Messages that are about to be sent.
#[derive(Default)]
pub(super) struct Outgoing {
    /// number of the grants that it covers
    pub(super) count: usize,
    /// false if they are delivered in whole batches; the other fields are then empty
    pub(super) by_message: bool,
    messages: Vec<Message>,
    /// offsets of messages whose batch cannot be decoded
    pub(super) unreadable: Vec<u64>,
    /// offsets of messages that have expired
    pub(super) expired: Vec<u64>,
    /// offsets of messages that compaction has removed since they were first read
    pub(super) superseded: Vec<u64>,
    /// bytes of the batches that the messages keep in memory
    pinned: usize,
    last_batch: Option<u64>,
    /// number of the last messages that are consecutive in that batch
    consecutive: usize,
    /// number of the partition, and the topic if the consumer reads several
    origin: Option<(u32, String)>,
}

impl Outgoing {
    /// Reads the batches of as many grants as one delivery may have. A compacted batch is not
    /// delivered whole, because a response would repeat it after each gap. Neither is a batch
    /// with an expired message.
    pub(super) async fn load(
        scope: &Scope,
        delivery: &Delivery,
        batches: &mut ReadAhead,
        partition: &PartitionReader,
        grants: &[Grant],
        by_message: bool,
    ) -> Result<Self, Error> {
        let begun = Instant::now();
        let before = batches.bytes();
        let mut outgoing = Self { by_message, ..Self::default() };
        // the offsets of the last batch that was found to be whole
        let mut whole = 0..0;
        // those that were read together, and would be dropped unless they are decoded in this turn
        let mut read = 0..0;
        while let Some(grant) = grants.get(outgoing.count) {
            // redelivered messages may each be in another batch: the rest waits for a turn
            let is_late = || outgoing.count >= MESSAGES_MIN && begun.elapsed() > DELIVERY_TIME_MAX;
            match (!whole.contains(&grant.offset)).then(|| batches.get(grant.offset)) {
                Some(Some(ahead)) if read.contains(&grant.offset) => {
                    read.start = ahead.batch.end_offset()
                }
                Some(Some(ahead)) if outgoing.by_message && !ahead.is_decoded() && is_late() => {
                    break;
                }
                Some(None) if is_late() => break,
                Some(None) => {
                    read =
                        Box::pin(batches.read_again(&grants[outgoing.count..], partition)).await?
                }
                _ => {}
            }
            if outgoing.by_message {
                if !batches.ensure_unpacked(grant.offset, partition).await? {
                    break; // retried when there is memory to decode it
                }
                outgoing.add(scope, delivery, batches, grant);
            } else if !whole.contains(&grant.offset) {
                if !batches.ensure_loaded(grant.offset, partition).await? {
                    break; // retried when the archive has answered
                }
                let Some(has_expired) = batches.has_expired(scope, grant.offset).await else {
                    break; // retried when there is memory to decode it
                };
                let ahead = batches.get(grant.offset);
                if has_expired || ahead.is_some_and(Ahead::is_compacted) {
                    outgoing.count = 0;
                    outgoing.by_message = true;
                    continue;
                }
                whole = ahead.map_or(0..0, |a| a.batch.base_offset..a.batch.end_offset());
            }
            outgoing.count += 1;
            if outgoing.count.is_multiple_of(MESSAGES_MIN)
                && batches.bytes() > before + RELOADED_BYTES_MAX
            {
                break;
            }
        }
        Ok(outgoing)
    }

    /// Adds the message of a grant whose batch is decoded.
    fn add(&mut self, scope: &Scope, delivery: &Delivery, batches: &ReadAhead, grant: &Grant) {
        let Some(ahead) = batches.get(grant.offset) else { return };
        if ahead.failure().is_some() {
            return self.unreadable.push(grant.offset);
        }
        let Some(record) = ahead.record(grant.offset) else {
            return self.superseded.extend(ahead.index(grant.offset).err().map(|_| grant.offset));
        };
        // the exclusive and failover modes may lease a message before they decode it
        let expiry_ms = scope.expiry_ms(record, ahead.visible_ms);
        if expiry_ms != NEVER && expiry_ms <= scope.engine.view.stamp_ms() {
            return self.expired.push(grant.offset);
        }
        if self.last_batch != Some(ahead.batch.base_offset) {
            self.last_batch = Some(ahead.batch.base_offset);
            self.pinned += ahead.batch.data.len();
            self.consecutive = 0;
        }
        // a copy does not keep the whole decompressed batch in memory
        let is_compressed = Compression::of_batch(&ahead.batch.data) != Some(Compression::None);
        let record = if is_compressed { owned(record.clone()) } else { record.clone() };
        let (partition, topic) = self.origin.get_or_insert_with(|| {
            let has_topic = pattern::is_pattern(&scope.spec.topic);
            (scope.partition(), if has_topic { scope.topic.clone() } else { String::new() })
        });
        let is_inherited = scope.delivered_before.contains(ahead.batch.term, grant.offset);
        self.messages.push(Message {
            topic: topic.clone(),
            partition: *partition,
            offset: grant.offset,
            delivery_attempt: grant.delivery_attempt,
            is_redelivered: is_inherited || delivery.is_redelivered(grant.offset),
            is_in_doubt: is_inherited || delivery.is_in_doubt(grant.offset),
            is_in_run: false,
            append_time_ms: ahead.batch.append_time_ms,
            subscription_id: scope.subscription.0,
            lease: scope.lease_of(delivery, grant.offset).unwrap_or(0),
            record,
        });
        self.mark_run(ahead.batch.count);
    }

    /// Marks the last messages once they are a run. Their batch has `batch_count` offsets.
    fn mark_run(&mut self, batch_count: u32) {
        let follows =
            matches!(&self.messages[..], [.., before, last] if before.offset + 1 == last.offset);
        self.consecutive = if follows { self.consecutive + 1 } else { 1 };

        if self.consecutive >= batch_count.div_ceil(RUN_SHARE) as usize {
            let run = self.messages.iter_mut().rev().take(self.consecutive);
            for message in run.take_while(|message| !message.is_in_run) {
                message.is_in_run = true;
            }
        }
    }

    /// Returns the messages, copied if they would keep much more memory in use than their size.
    pub(super) fn into_messages(self) -> Vec<Message> {
        let bytes: usize = self.messages.iter().map(Message::bytes_max).sum();
        let mut messages = self.messages;
        if self.pinned > 2 * bytes + KEPT_BYTES_MAX {
            for message in &mut messages {
                message.record = owned(std::mem::take(&mut message.record));
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_has_consecutive_offsets_and_an_eighth_of_its_batch() {
        let mut outgoing = Outgoing::default();
        for offset in [0, 1, 3, 4, 5, 6, 9, 8, 7, 20, 21, 22] {
            outgoing.messages.push(Message { offset, ..Default::default() });
            outgoing.mark_run(24);
        }

        let in_runs = outgoing.messages.iter().filter(|message| message.is_in_run);
        assert_eq!(Vec::from_iter(in_runs.map(|message| message.offset)), [3, 4, 5, 6, 20, 21, 22]);
    }
}
