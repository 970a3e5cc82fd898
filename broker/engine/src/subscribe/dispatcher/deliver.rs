//! Delivery of messages to consumers, and announcements of batches that cannot be decoded.

use super::consumers::{Consumer, Out};
use super::read_ahead::Ahead;
use super::{Dispatcher, KEPT_BYTES_MAX, READ_BYTES, Release, TURN_MESSAGES};
use crate::error::Error;
use crate::memory::budget::ANSWER_BYTES_MAX;
use crate::runtime::view::PartitionReader;
use crate::subscribe::outlet::Unsent;
use crate::subscribe::response::{BatchResponses, Content, Message, PassedOver, Response, split};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::batch::HEADER_BYTES;
use weir_core::delivery::{Cause, ConsumerId, DeliveryStatus, Grant, NEVER, Return};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::pattern;
use weir_records::{Compression, Record};

/// Time limit of one delivery to one consumer.
const DELIVERY_TIME_MAX: Duration = Duration::from_millis(2);
/// Limit of bytes that are read again for one delivery; the other messages wait for the next.
const RELOADED_BYTES_MAX: usize = 8 << 20;

/// Messages that are about to be sent.
#[derive(Default)]
pub(super) struct Outgoing {
    pub(super) messages: Vec<Message>,
    /// grants of messages whose batch cannot be decoded
    pub(super) unreadable: Vec<Grant>,
    /// offsets of messages that have expired
    expired: Vec<u64>,
    /// offsets of messages that compaction has removed since they were first read
    superseded: Vec<u64>,
    /// bytes of the batches that the messages keep in memory
    pub(super) pinned: usize,
    pub(super) last_batch: Option<u64>,
    pub(super) partition: Option<(u32, String)>,
}

impl Outgoing {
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

impl Dispatcher {
    /// Skips the whole batch at `offset` if its records cannot be decoded. Returns the announcement
    /// for consumers, unless the batch was skipped before.
    pub(super) fn pass_over(&mut self, offset: u64) -> Option<PassedOver> {
        let source = self.source();
        let ahead = &self.ahead[self.find(offset)?];
        let Some(Err(why)) = ahead.records() else { return None };
        let range = OffsetRange { start: ahead.batch.base_offset, end: ahead.batch.end_offset() };
        let acked = self.delivery.skip(range);
        let offsets = OffsetRange { start: acked.first()?.start, end: acked.last()?.end };
        let passed_over = PassedOver { offsets, why: why.to_owned() };
        let acked = self.unreadable.pass_over(&self.engine, &source, &ahead.batch, why, acked);
        self.unwritten.extend(acked);
        Some(passed_over)
    }

    /// Announces skipped batches to all streams. Streams without space miss the announcement;
    /// skipped batches are counted and logged in any case.
    pub(super) fn announce(&mut self, high_watermark: u64) {
        if self.passed_over.is_empty() {
            return;
        }
        let passed_over = std::mem::take(&mut self.passed_over);
        let streams = self.consumers.iter().filter(|(_, m)| matches!(m.out, Out::Stream { .. }));
        for id in streams.map(|(id, _)| *id).collect::<Vec<_>>() {
            let content = Content::PassedOver(passed_over.clone());
            self.send(id, vec![Response::new(high_watermark, content)]);
        }
    }

    /// Examines batches that consumers could not decode; redelivers those that this broker can.
    pub(super) async fn examine_reported(
        &mut self,
        partition: &PartitionReader,
    ) -> Result<(), Error> {
        while let Some(offset) = self.reported.first() {
            if self.permit_request.is_some() {
                break;
            }
            let is_delivered = self.delivery.status(offset) == DeliveryStatus::Delivered;
            if is_delivered && !self.ensure_unpacked(offset, partition).await? {
                break; // retried when there is memory to decode it
            }
            self.reported.remove(offset);
            if !is_delivered {
                continue;
            }
            let Some(at) = self.find(offset) else { continue };
            if self.ahead[at].is_unreadable() {
                // the consumer that reported the batch needs no announcement
                self.pass_over(offset);
            } else {
                let range = OffsetRange { start: offset, end: self.ahead[at].batch.end_offset() };
                let subscription = self.name_text();
                if let Some(left_out) =
                    self.engine.metrics.log_limiter.admit("reported", &subscription)
                {
                    let text = "a consumer cannot decode a batch that this broker can decode";
                    tracing::warn!(subscription, topic = self.topic, offset, left_out, "{text}");
                }
                let failed = Return::Failed { delay_ms: None };
                self.delivery.give_back(vec![(range, failed)], self.now_ms());
            }
        }
        Ok(())
    }

    /// Delivers messages to consumers; returns their number.
    pub(super) async fn dispatch(&mut self, partition: &PartitionReader) -> Result<usize, Error> {
        self.announce(partition.tail.high_watermark());
        let allowed = self.throttle.available().min(TURN_MESSAGES);
        let grants =
            if allowed > 0 { self.delivery.grants(self.now_ms(), allowed) } else { Vec::new() };
        let count = grants.len();
        if let Some(last) = grants.last() {
            self.turns.delivered = last.offset;
            let mut each: BTreeMap<ConsumerId, Vec<Grant>> = BTreeMap::new();
            for grant in grants {
                each.entry(grant.consumer).or_default().push(grant);
            }
            for (id, grants) in each {
                self.deliver_to(id, &grants, partition).await?;
            }
        }
        Ok(count)
    }

    pub(super) async fn deliver_to(
        &mut self,
        id: ConsumerId,
        grants: &[Grant],
        partition: &PartitionReader,
    ) -> Result<(), Error> {
        let by_message = match self.consumers.get(&id).map(|m| &m.out) {
            // whole batches only if no message needs a decision or fields of its own
            Some(Out::Stream { messages, .. }) => *messages || self.wants_records(),
            Some(Out::Calls { .. }) => true,
            None => return Ok(()),
        };
        let (count, by_message, outgoing) = self.load(grants, by_message, partition).await?;
        self.withdraw(id, &grants[count..]);
        let grants = &grants[..count];
        self.charge(grants);
        let high_watermark = partition.tail.high_watermark();
        if !by_message {
            let responses = self.batches(grants, high_watermark, self.response_bytes(id));
            self.send(id, responses);
            return Ok(());
        }
        for offset in &outgoing.expired {
            self.delivery.remove_leased(OffsetRange::one(*offset), &Cause::Expired);
            self.delivery.credit(id, 1);
            self.taken.notify_one(); // another turn uses the credit
        }
        for offset in &outgoing.superseded {
            self.unwritten.extend(self.delivery.skip(OffsetRange::one(*offset)));
            self.delivery.credit(id, 1);
            self.taken.notify_one();
        }
        let passed_over = self.pass_over_leased(&outgoing.unreadable);
        if !passed_over.is_empty() {
            let content = Content::PassedOver(passed_over);
            self.send(id, vec![Response::new(high_watermark, content)]);
        }
        let messages = outgoing.into_messages();
        if messages.is_empty() {
            // none of the leased messages can be decoded: a pull call continues to wait
            return Ok(());
        }
        if matches!(self.consumers.get(&id), Some(Consumer { out: Out::Calls { .. }, .. })) {
            self.answer_call(id, messages);
        } else {
            let response = |messages| Response::new(high_watermark, Content::Messages(messages));
            let responses =
                split(messages, self.response_bytes(id)).into_iter().map(response).collect();
            self.send(id, responses);
        }
        Ok(())
    }

    /// Reads the batches of as many grants as one delivery may have. Returns their number, whether
    /// they are delivered as single messages, and those messages. A compacted batch is not
    /// delivered whole, because a response would repeat it after each gap.
    async fn load(
        &mut self,
        grants: &[Grant],
        mut by_message: bool,
        partition: &PartitionReader,
    ) -> Result<(usize, bool, Outgoing), Error> {
        let (begun, before) = (Instant::now(), self.bytes_ahead());
        let (mut count, mut outgoing) = (0, Outgoing::default());
        // the offsets of the last batch that was found to be whole
        let mut whole = 0..0;
        while let Some(grant) = grants.get(count) {
            if by_message {
                if !self.ensure_unpacked(grant.offset, partition).await? {
                    break; // retried when there is memory to decode it
                }
                self.add_message(grant, &mut outgoing);
            } else if !whole.contains(&grant.offset) {
                self.ensure_loaded(grant.offset, partition).await?;
                let ahead = self.find(grant.offset).map(|at| &self.ahead[at]);
                if ahead.is_some_and(Ahead::is_compacted) {
                    (count, by_message) = (0, true);
                    continue;
                }
                whole = ahead.map_or(0..0, |a| a.batch.base_offset..a.batch.end_offset());
            }
            count += 1;
            // redelivered messages may each be in another batch: the rest waits for a turn
            if count % 16 == 0
                && (self.bytes_ahead() > before + RELOADED_BYTES_MAX
                    || begun.elapsed() > DELIVERY_TIME_MAX)
            {
                break;
            }
        }
        Ok((count, by_message, outgoing))
    }

    /// Limit of the next response to a consumer, in bytes.
    pub(super) fn response_bytes(&self, id: ConsumerId) -> usize {
        match self.consumers.get(&id).map(|m| &m.out) {
            Some(Out::Stream { to, .. }) => to.response_bytes().min(READ_BYTES),
            _ => READ_BYTES,
        }
    }

    /// Adds the message of a grant whose batch is decoded.
    pub(super) fn add_message(&self, grant: &Grant, outgoing: &mut Outgoing) {
        let Some(at) = self.find(grant.offset) else { return };
        let ahead = &self.ahead[at];
        if ahead.is_unreadable() {
            return outgoing.unreadable.push(*grant);
        }
        let Some(record) = ahead.record(grant.offset) else {
            return outgoing
                .superseded
                .extend(ahead.index(grant.offset).err().map(|_| grant.offset));
        };
        // the exclusive and failover modes may lease a message before they decode it
        let expiry_ms = self.expiry_ms(record, ahead.batch.append_time_ms);
        if expiry_ms != NEVER && expiry_ms <= self.engine.view.stamp_ms() {
            return outgoing.expired.push(grant.offset);
        }
        if outgoing.last_batch != Some(ahead.batch.base_offset) {
            outgoing.last_batch = Some(ahead.batch.base_offset);
            outgoing.pinned += ahead.batch.data.len();
        }
        // a copy does not keep the whole decompressed batch in memory
        let is_compressed = Compression::of_batch(&ahead.batch.data) != Some(Compression::None);
        let record = if is_compressed { owned(record.clone()) } else { record.clone() };
        let meta = outgoing.partition.get_or_insert_with(|| {
            let meta = self.engine.view.metadata();
            // the topic is sent only if the consumer reads several
            let topic = if pattern::is_pattern(&self.spec.topic) {
                self.topic.clone()
            } else {
                String::new()
            };
            (meta.assignment(self.group).map_or(0, |a| a.partition), topic)
        });
        let (partition, topic) = meta.clone();
        outgoing.messages.push(Message {
            topic,
            partition,
            offset: grant.offset,
            delivery_attempt: grant.delivery_attempt,
            append_time_ms: ahead.batch.append_time_ms,
            subscription_id: self.subscription.0,
            lease: self.lease_of(grant.offset).unwrap_or(0),
            record,
        });
    }

    /// Skips leased messages of batches that cannot be decoded. This concerns modes in which
    /// batches are not decoded before they are leased, and consumers that take single messages.
    pub(super) fn pass_over_leased(&mut self, unreadable: &[Grant]) -> Vec<PassedOver> {
        let mut passed_over = Vec::new();
        for grant in unreadable {
            passed_over.extend(self.pass_over(grant.offset));
            self.delivery.credit(grant.consumer, 1);
        }
        passed_over
    }

    /// Returns messages that were leased but not sent, with the credit they used.
    pub(super) fn withdraw(&mut self, id: ConsumerId, grants: &[Grant]) {
        let ranges: Vec<OffsetRange> = grants.iter().map(|g| OffsetRange::one(g.offset)).collect();
        self.delivery.take_back(id, &ranges);
        self.delivery.credit(id, ranges.len() as u64);
    }

    /// Answers the pull call of a consumer with as many messages as one answer and the budget
    /// allow; the others are returned.
    pub(super) fn answer_call(&mut self, id: ConsumerId, messages: Vec<Message>) {
        self.delivery.revoke_credit(id);
        let Some(Consumer { out: Out::Calls { waiting, .. }, .. }) = self.consumers.get_mut(&id)
        else {
            return;
        };
        let offsets = |messages: &[Message]| -> Vec<OffsetRange> {
            messages.iter().map(|m| OffsetRange::one(m.offset)).collect()
        };
        let Some(call) = waiting.take() else {
            return self.delivery.take_back(id, &offsets(&messages));
        };
        let all = offsets(&messages);
        let mut parts =
            split(messages, call.answers.answer_bytes_max().min(ANSWER_BYTES_MAX)).into_iter();
        let messages = parts.next().unwrap_or_default();
        let kept = messages.len();
        let bytes = messages.iter().map(Message::bytes_max).sum();
        let permit = call.answers.try_take(bytes);
        let Some(held) = permit else {
            // retried with the next turn
            let credit = all.len() as u64;
            self.delivery.take_back(id, &all);
            self.delivery.credit(id, credit);
            self.delivery.pause(id, true);
            *waiting = Some(call);
            return;
        };
        self.delivery.take_back(id, &all[kept..]);
        let dispatcher = self.subscriptions.running.find((self.group, self.subscription));
        let release = Release::new(dispatcher, id, all[..kept].to_vec());
        // if the caller has left, other consumers can have the messages
        let _ = call.answer.send(Ok((messages, Some((held, release)))));
    }

    pub(super) fn send(&mut self, id: ConsumerId, responses: Vec<Response>) {
        let Some(Consumer { out: Out::Stream { to, .. }, .. }) = self.consumers.get_mut(&id) else {
            return;
        };
        let mut full = false;
        let mut returned = Vec::new();
        for mut response in responses {
            let ranges = response.offsets();
            response.confirm_starts =
                ranges.iter().any(|range| self.delivery.needs_confirmed_start(*range));
            // after a message was returned, those behind it must not overtake it
            if full {
                returned.extend(ranges);
                continue;
            }
            let (records, bytes) = response.delivered();
            match to.send(response, &ranges) {
                Ok(()) => self.engine.metrics.delivered(&self.topic, records, bytes),
                Err(Unsent::Full) => {
                    full = true; // slow reader or no budget: the rest is returned with its credit
                    returned.extend(ranges);
                }
                Err(Unsent::Closed) => {
                    full = true; // the consumer is about to be removed
                    returned.extend(ranges);
                }
            }
        }
        let full = to.is_full() || full;
        self.delivery.take_back(id, &returned);
        self.delivery.credit(id, returned.iter().map(|r| r.end - r.start).sum());
        self.delivery.pause(id, full);
    }

    /// Deducts delivered messages from the declared rate. Their bytes are estimated by the average
    /// size of the records in each batch.
    pub(super) fn charge(&mut self, grants: &[Grant]) {
        let mut bytes = 0;
        if self.spec.bytes_per_second > 0 {
            for grant in grants {
                let batch = self.find(grant.offset).map(|at| &self.ahead[at].batch);
                bytes += batch.map_or(0, |b| {
                    let records = b.data.len().saturating_sub(HEADER_BYTES);
                    records as u64 / u64::from(b.count.max(1))
                });
            }
        }
        self.throttle.take(grants.len() as u64, bytes);
    }

    /// Groups consecutive offsets into responses with whole batches.
    pub(super) fn batches(
        &self,
        grants: &[Grant],
        high_watermark: u64,
        bytes_max: usize,
    ) -> Vec<Response> {
        let mut responses = BatchResponses::new(high_watermark, bytes_max);
        for grant in grants {
            if let Some(at) = self.find(grant.offset) {
                responses.add(&self.ahead[at].batch, grant.offset, grant.delivery_attempt);
            }
        }
        responses.into_responses()
    }
}

/// Copies all parts of a record, so that it does not share the memory of its batch.
pub fn owned(record: Record) -> Record {
    let part = |bytes: Option<Bytes>| bytes.map(|b| Bytes::copy_from_slice(&b));
    let headers = record.headers.into_iter().map(|(name, value)| (name, part(value))).collect();
    Record {
        key: part(record.key),
        value: part(record.value),
        headers,
        timestamp_ms: record.timestamp_ms,
    }
}
