//! Batches that a dispatcher reads ahead of its consumers, decodes and filters.

use super::acks::AckWriter;
use super::choice::ChoiceWait;
use super::cold_load::ColdLoad;
use super::scope::{KEPT_BYTES_MAX, READ_BYTES, Scope, TURN, TURN_MESSAGES};
use super::unreadable::Unreadable;
use crate::error::Error;
use crate::memory::Reservation;
use crate::memory::budget::{Answers, Held};
use crate::memory::unpack::{Need, Unpacked, Unpacker};
use crate::runtime::view::PartitionReader;
use crate::subscribe::dead_letter::EXPIRES;
use crate::subscribe::selection::{self, Stopped};
use futures::future::BoxFuture;
use regex::bytes::Regex;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::delivery::{Arrival, Delivery, Grant, NEVER};
use weir_core::entry::OffsetRange;
use weir_core::replica::tail::LogBatch;
use weir_records::{self as records, Compression, Record};

/// Header with the priority of a message, one digit; 9 is the most urgent.
pub const PRIORITY: &str = "weir-priority";
/// Header with a priority of AMQP above 9. [`PRIORITY`] is then 9.
pub const AMQP_PRIORITY: &str = "weir-amqp-priority";
/// Time limit of filtering on a separate thread before another subscription has its turn.
const LONG_TURN: Duration = Duration::from_millis(5);
/// Limit of bytes that are read ahead in one turn.
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// Number of batches that are kept in memory once their messages are passed to the delivery.
const KEPT_MAX: usize = 16;
/// Number of turns for which messages wait until selectors have judged more urgent ones.
const VERDICT_TURNS_MAX: u32 = 100;
/// Messages are read again together if they are at most this far apart on average.
const DISTANCE_MAX: u64 = 16;
/// Pause after a failed read.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// A batch in memory; its records are decoded if the subscription needs them.
pub(super) struct Ahead {
    pub(super) batch: LogBatch,
    /// log time at which the lifetime of its messages starts
    pub(super) visible_ms: u64,
    unpacked: Option<Unpacked>,
    /// results of the filter for the first records
    judged: Vec<bool>,
    /// memory needed to decode it, once that is known
    need: Option<Need>,
    /// earliest expiry of its records, once that is known
    first_expiry_ms: Option<u64>,
    _held: Option<Held>,
}

impl Ahead {
    /// The decoded records, or the decoding error; `None` if the batch is not decoded yet.
    fn records(&self) -> Option<Result<&[Record], &str>> {
        Some(self.unpacked.as_ref()?.records.as_deref().map_err(String::as_str))
    }

    pub(super) fn is_decoded(&self) -> bool {
        self.unpacked.is_some()
    }

    /// Why its records cannot be decoded, if that was tried and has failed.
    pub(super) fn failure(&self) -> Option<&str> {
        self.records()?.err()
    }

    /// The decoded record at an offset.
    pub(super) fn record(&self, offset: u64) -> Option<&Record> {
        let unpacked = self.unpacked.as_ref()?;
        let delta = offset.checked_sub(self.batch.base_offset)?;
        unpacked.records.as_ref().ok()?.get(unpacked.index(delta).ok()?)
    }

    /// Index of the record at an offset of the batch. If the batch is decoded and compaction has
    /// removed that record, the error is the index of the next one.
    pub(super) fn index(&self, offset: u64) -> Result<usize, usize> {
        let delta = offset - self.batch.base_offset;
        self.unpacked.as_ref().map_or(Ok(delta as usize), |unpacked| unpacked.index(delta))
    }

    /// Offset of the decoded record at an index, or the end of the batch.
    fn offset(&self, index: usize) -> u64 {
        let delta = self.unpacked.as_ref().and_then(|unpacked| unpacked.delta(index));
        delta.map_or(self.batch.end_offset(), |delta| self.batch.base_offset + delta)
    }

    /// Returns true if only decoding shows which offsets of the batch have a record.
    pub(super) fn is_compacted(&self) -> bool {
        records::is_compacted(&self.batch.data)
    }

    /// Size in memory, in bytes.
    fn bytes(&self) -> usize {
        self.batch.data.len() + self.unpacked.as_ref().map_or(0, Unpacked::bytes)
    }
}

/// The batches that one dispatcher has in memory.
pub(super) struct ReadAhead {
    /// by offset
    batches: VecDeque<Ahead>,
    budget: Answers,
    unpacker: Unpacker,
    /// permit to decode a batch; `permit_request` waits for one
    permit: Option<Reservation>,
    permit_request: Option<BoxFuture<'static, Reservation>>,
    cold: ColdLoad,
    /// filtering used up the last turn
    is_busy: bool,
    /// consumers acquire stored batches, so decoded records would only serve decisions
    pub(super) serves_batches: bool,
    choice: ChoiceWait,
    /// turns since the last delivery in which messages waited for the verdicts of selectors
    waited: u32,
    /// offset of the message that was delivered last
    delivered: u64,
    /// messages that were not selected since the last [`Self::take_skipped`]
    skipped: u64,
    /// average size of a message in the last read, in bytes; at least 1
    message_bytes: u64,
    /// offset, time and error of the last failed read of new messages
    failed: Option<Box<(u64, Instant, Error)>>,
}

impl ReadAhead {
    pub(super) fn new(scope: &Scope) -> Self {
        Self {
            batches: VecDeque::new(),
            budget: scope.engine.budget.answers(Default::default()),
            unpacker: scope.engine.unpacker.clone(),
            permit: None,
            permit_request: None,
            cold: ColdLoad::default(),
            is_busy: false,
            serves_batches: false,
            choice: ChoiceWait::default(),
            waited: 0,
            delivered: 0,
            skipped: 0,
            message_bytes: 1,
            failed: None,
        }
    }

    /// The batch that contains an offset, if it is in memory.
    pub(super) fn get(&self, offset: u64) -> Option<&Ahead> {
        self.find(offset).map(|at| &self.batches[at])
    }

    /// Drops all batches; they can be read again.
    pub(super) fn clear(&mut self) {
        self.batches.clear();
    }

    /// Drops all batches if others need their memory, unless a read or a decoding is under way.
    pub(super) fn give_way(&mut self) {
        let is_waiting = self.awaits_permit() || self.awaits_archive();
        if !self.batches.is_empty() && !is_waiting && self.budget.is_scarce() {
            self.clear();
        }
    }

    /// Returns true if others need the memory of batches that were not used for this time.
    pub(super) fn is_stalled(&self, so_long: Duration) -> bool {
        self.budget.is_stalled(so_long)
    }

    /// Returns true while nothing can be decoded.
    pub(super) fn awaits_permit(&self) -> bool {
        self.permit_request.is_some()
    }

    /// Returns true while batches are requested from the archive.
    pub(super) fn awaits_archive(&self) -> bool {
        self.cold.is_pending()
    }

    /// See [`ColdLoad::wait`].
    pub(super) fn archive_wait(&self) -> Duration {
        self.cold.wait()
    }

    /// See [`ColdLoad::tick`].
    pub(super) fn tick(&mut self) {
        self.cold.tick();
    }

    /// Waits for the requested permit, or else for the requested batches; pending if there is no
    /// request.
    pub(super) async fn receive(&mut self) -> Vec<LogBatch> {
        let Some(request) = &mut self.permit_request else { return self.cold.next().await };
        self.permit = Some(request.await);
        self.permit_request = None;
        Vec::new()
    }

    /// Reads messages until the credit of all consumers is covered or the turn is over. Returns
    /// true if there is more to do at once.
    pub(super) async fn fill(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        unreadable: &mut Unreadable,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        let begun = Instant::now();
        let mut bytes = 0;
        while delivery.wants() > 0 && delivery.next() < partition.tail.stable_offset() {
            if bytes >= AHEAD_BYTES_MAX || begun.elapsed() > TURN {
                return Ok(true);
            }
            let next = delivery.next();
            let Some(at) = self.find(next) else {
                let read = self.read_new(next, partition).await?;
                let Some(first_offset) = read else { return Ok(false) };
                if first_offset > next {
                    acks.skip_removed(scope, delivery, first_offset);
                }
                bytes += self.batches.back().map_or(0, |a| a.batch.data.len());
                continue;
            };
            let by_record = scope.wants_records() && !self.is_plain(at, scope);
            if !by_record && !self.batches[at].is_compacted() {
                self.feed(at, by_record, scope, delivery, acks, unreadable);
                continue;
            }
            if !self.unpack(at).await {
                return Ok(false);
            }
            let (Ok(inside) | Err(inside)) = self.batches[at].index(next);
            let is_open = by_record && self.batches[at].judged.len() <= inside;
            let is_over = is_open && self.judge(at, scope, delivery.wants()).await;
            self.budget.progressed(); // a costly filter must not count as a stall
            self.feed(at, by_record, scope, delivery, acks, unreadable);
            if is_over {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns true if a batch is acquired as it is stored, and no decision depends on its records.
    fn is_plain(&mut self, at: usize, scope: &Scope) -> bool {
        if !self.serves_batches
            || scope.selection.is_selective()
            || scope.policy.priorities
            || scope.spec.message_ttl_ms > 0
        {
            return false;
        }

        let ahead = &mut self.batches[at];
        if ahead.first_expiry_ms.is_none() && !ahead.is_decoded() && !may_expire(&ahead.batch) {
            ahead.first_expiry_ms = Some(NEVER);
        }
        ahead.first_expiry_ms == Some(NEVER)
    }

    /// Applies the filter to the messages from `sifted_end` on, which the window has no space for,
    /// and skips those that it does not select. Returns true if there is more to do at once.
    pub(super) async fn sift(
        &mut self,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        sifted_end: &mut u64,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        let begun = Instant::now();
        while begun.elapsed() <= TURN {
            let from = delivery.next().max(*sifted_end);
            if from >= partition.tail.stable_offset() {
                return Ok(false);
            }
            if self.find(from).is_none() {
                // `fill` reports a failure, once the consumers have come that far.
                let _ = self.read_new(from, partition).await;
            }
            let Some(at) = self.find(from) else { return Ok(false) };
            if !self.unpack(at).await {
                return Ok(false);
            }

            self.judge(at, scope, u64::MAX).await;
            self.budget.progressed();
            let ahead = &self.batches[at];
            let records = ahead.records().and_then(Result::ok);
            if records.is_some_and(|records| ahead.judged.len() < records.len()) {
                break;
            }

            *sifted_end = ahead.batch.end_offset();
            // a batch that cannot be decoded stays until it is passed over
            for offset in (from..*sifted_end).filter(|_| records.is_some()) {
                let verdict = ahead.index(offset).ok().map(|index| ahead.judged[index]);
                if verdict != Some(true)
                    && let Some(skipped) = delivery.skip_unread(offset)
                {
                    acks.push(skipped);
                    self.skipped += u64::from(verdict.is_some());
                }
            }
            if ahead.batch.base_offset > delivery.next() {
                self.batches.remove(at);
            }
        }
        Ok(true)
    }

    /// With priorities, returns true while no message is delivered because more urgent ones may
    /// be among the `unread` ones. `is_reading` is true if [`Self::fill`] goes on for a consumer
    /// with room.
    pub(super) fn awaits_choice(
        &mut self,
        scope: &Scope,
        is_reading: bool,
        unread: Range<u64>,
    ) -> bool {
        scope.policy.priorities && self.choice.lasts(is_reading, unread, Instant::now())
    }

    /// As [`Self::awaits_choice`], while selectors have more to judge.
    pub(super) fn awaits_verdicts(&mut self, scope: &Scope, is_judging: bool) -> bool {
        let waits = is_judging && scope.policy.priorities && self.waited < VERDICT_TURNS_MAX;
        self.waited = if waits { self.waited + 1 } else { 0 };
        waits
    }

    pub(super) fn take_skipped(&mut self) -> u64 {
        std::mem::take(&mut self.skipped)
    }

    pub(super) fn set_delivered(&mut self, offset: u64) {
        self.delivered = offset;
    }

    /// Drops the batches that are acknowledged. Of the others, a limited number is kept, and the
    /// rest is read again when it is needed. `dead` is the next message to become a dead letter;
    /// `is_behind` is true if limits read the log far ahead of the consumers.
    pub(super) fn trim(&mut self, delivery: &Delivery, dead: Option<u64>, is_behind: bool) {
        let position = delivery.cursor().position();
        let next = delivery.next();
        let mut kept = self.bytes();
        // Far behind the reading, each message would otherwise cost the decoding of its batch.
        let needed = [dead, is_behind.then_some(self.delivered + 1)];
        let mut spared = Vec::new();
        while let Some(first) = self.batches.front().filter(|a| {
            let end = a.batch.end_offset();
            let many = self.batches.len() > KEPT_MAX || kept > KEPT_BYTES_MAX;
            end <= position || (end <= next && many)
        }) {
            kept -= first.bytes();
            let offsets = first.batch.base_offset.max(position)..first.batch.end_offset();
            let is_needed = needed.iter().flatten().any(|offset| offsets.contains(offset));
            spared.extend(self.batches.pop_front().filter(|_| is_needed));
        }
        spared.into_iter().rev().for_each(|ahead| self.batches.push_front(ahead));
    }

    /// As [`Self::read`]. A failure is repeated for a while, because each turn would read again.
    async fn read_new(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<Option<u64>, Error> {
        if let Some((at, time, error)) = self.failed.as_deref()
            && *at == offset
            && time.elapsed() < READ_AGAIN_AFTER
        {
            return Err(error.clone());
        }

        let read = self.read(offset, READ_BYTES, partition).await;
        read.inspect_err(|error| {
            self.failed = Some(Box::new((offset, Instant::now(), error.clone())))
        })
    }

    /// Reads at least one batch from an offset on, within the budget; returns the first offset.
    async fn read(
        &mut self,
        offset: u64,
        bytes_max: usize,
        partition: &PartitionReader,
    ) -> Result<Option<u64>, Error> {
        let most = self.budget.read_ahead_bytes_max().min(bytes_max);
        // retried with the next turn
        let Some(reserved) = self.budget.try_take(most) else { return Ok(None) };
        let batches = if partition.is_cold(offset) {
            self.cold.read(partition, offset, most)?.unwrap_or_default()
        } else {
            partition.read(offset, most).await?
        };
        drop(reserved);

        let first_offset = batches.first().map(|b| b.base_offset.max(offset));
        self.keep(batches, partition);
        Ok(first_offset)
    }

    /// Keeps the first batch, and as many others as the budget allows.
    pub(super) fn keep(&mut self, batches: Vec<LogBatch>, partition: &PartitionReader) {
        let (mut bytes, mut messages) = (0, 0);
        for (at, batch) in batches.into_iter().enumerate() {
            let held = self.budget.try_take(batch.data.len());
            if held.is_none() && at > 0 {
                break;
            }
            bytes += batch.data.len() as u64;
            messages += u64::from(batch.count);
            self.insert(batch, held, partition);
        }
        if messages > 0 {
            self.message_bytes = bytes.div_ceil(messages).max(1);
        }
    }

    /// Reads the batches of the first grant and of those near it with one call, if they are dense.
    /// With priorities, the reading is so far ahead that each batch is dropped before its delivery.
    /// Returns their offsets.
    pub(super) async fn read_again(
        &mut self,
        grants: &[Grant],
        partition: &PartitionReader,
    ) -> Result<Range<u64>, Error> {
        let offsets = grants.iter().map(|grant| grant.offset);
        let Some(run) = dense_run(offsets, READ_BYTES as u64 / self.message_bytes) else {
            return Ok(0..0);
        };
        let bytes = (run.end - run.start) * self.message_bytes;
        self.read(run.start, bytes as usize, partition).await?;
        Ok(run)
    }

    fn insert(&mut self, batch: LogBatch, _held: Option<Held>, partition: &PartitionReader) {
        let at = self.batches.partition_point(|a| a.batch.base_offset < batch.base_offset);
        if self.batches.get(at).is_none_or(|a| a.batch.base_offset != batch.base_offset) {
            let ahead = Ahead {
                visible_ms: partition.tail.visible_since_ms(&batch),
                batch,
                unpacked: None,
                judged: Vec::new(),
                need: None,
                first_expiry_ms: None,
                _held,
            };
            self.batches.insert(at, ahead);
        }
    }

    /// Returns a permit to decode a batch. If none is available, the dispatcher requests one and
    /// releases its own permit while it waits.
    fn permit_for(&mut self, need: Need) -> Option<Reservation> {
        if self.permit_request.is_some() {
            return None;
        }
        if let Some(permit) = self.permit.take().filter(|permit| need.fits(permit)) {
            return Some(permit);
        }
        let unpacker = self.unpacker.clone();
        if let Some(permit) = unpacker.try_reserve(need) {
            return Some(permit);
        }
        self.release_permit();
        let permit = unpacker.try_reserve(need);
        if permit.is_none() {
            self.permit_request = Some(Box::pin(async move { unpacker.reserve(need).await }));
        }
        permit
    }

    /// Frees the decoded records for others; they can be decoded again.
    pub(super) fn release_permit(&mut self) {
        self.permit = None;
        self.batches.iter_mut().filter_map(|ahead| ahead.unpacked.take()).for_each(Unpacked::free);
    }

    /// Decodes a batch; returns false if it must wait for memory.
    async fn unpack(&mut self, at: usize) -> bool {
        if self.batches[at].unpacked.is_some() {
            return true;
        }
        let data = self.batches[at].batch.data.clone();
        let mut need = self.batches[at].need.unwrap_or_else(|| Unpacker::need(&data));
        loop {
            let Some(permit) = self.permit_for(need) else { return false };
            match self.unpacker.unpack(&data, need, permit).await {
                Ok(unpacked) => {
                    self.batches[at].unpacked = Some(unpacked);
                    return true;
                }
                Err(more) => {
                    need = more;
                    self.batches[at].need = Some(more);
                }
            }
        }
    }

    /// Filters the records of a batch until enough are selected; returns true if the turn is over.
    /// Costly filters run on a separate thread. A dispatcher that used up its turn waits for a
    /// permit, so that no number of subscriptions blocks the threads of others.
    async fn judge(&mut self, at: usize, scope: &Scope, wanted: u64) -> bool {
        let limit = selection::Limit { wanted, time: TURN, costly: false };
        let unpacker = self.unpacker.clone();
        let selection = scope.selection.clone();
        let ahead = &mut self.batches[at];
        let Some(Unpacked { records: Ok(records), .. }) = &mut ahead.unpacked else { return false };
        let before = ahead.judged.len();
        let stopped = {
            let _turn = if self.is_busy { Some(unpacker.turn().await) } else { None };
            selection.judge(records, &mut ahead.judged, limit)
        };
        self.is_busy = stopped == Stopped::Time;
        if stopped != Stopped::Costly || ahead.judged.len() > before {
            return stopped != Stopped::Done;
        }
        let list = std::mem::take(records);
        let mut judged = std::mem::take(&mut ahead.judged);
        let limit = selection::Limit { time: LONG_TURN, costly: true, ..limit };
        let judge = move || {
            selection.judge(&list, &mut judged, limit);
            (list, judged)
        };
        (*records, ahead.judged) = unpacker.at_length(judge).await;
        true
    }

    /// Passes the selected records of a batch to [`Delivery`], from the next offset on, as far as
    /// there is credit. At most [`TURN_MESSAGES`] are passed, so that the caller can end its turn.
    fn feed(
        &mut self,
        at: usize,
        by_record: bool,
        scope: &Scope,
        delivery: &mut Delivery,
        acks: &mut AckWriter,
        unreadable: &mut Unreadable,
    ) {
        let mut wants = delivery.wants();
        let ahead = &self.batches[at];
        let end = ahead.batch.end_offset().min(delivery.next() + TURN_MESSAGES as u64);
        if let Some(why) = ahead.failure() {
            let passed_over = unreadable.pass_over(scope, delivery, acks, &ahead.batch, why);
            return unreadable.announce(passed_over);
        }
        let average = ahead.batch.data.len() / ahead.batch.count.max(1) as usize;
        while wants > 0 {
            let next = delivery.next();
            if next >= end {
                return;
            }
            let inside = match ahead.index(next) {
                Ok(inside) => inside,
                Err(following) => {
                    let gap = OffsetRange { start: next, end: ahead.offset(following) };
                    delivery.skip(gap).into_iter().for_each(|r| acks.push(r));
                    continue;
                }
            };
            let record = ahead.records().and_then(|records| records.ok()?.get(inside));
            let judged = if by_record { ahead.judged.get(inside) } else { Some(&true) };
            let Some(is_wanted) = judged else { return };
            if !is_wanted {
                if let Some(passed) = delivery.skip_next() {
                    acks.push(passed);
                    self.skipped += 1;
                }
                continue;
            }
            let key = record.and_then(|r| r.key.as_ref());
            let urgency = match record.filter(|_| scope.policy.priorities) {
                Some(record) => priority_up_to(record, scope.priority_max()),
                None => 0,
            };
            delivery.feed_with(Arrival {
                key_hash: key.map_or(0, |k| records::hash_of(k)),
                priority: urgency,
                bytes: record.map_or(average, size) as u32,
                expires_ms: record.map_or(NEVER, |r| scope.expiry_ms(r, ahead.visible_ms)),
            });
            wants -= 1;
        }
    }

    /// Reads the batch that contains an offset, unless it is in memory. Returns false if it must
    /// wait for the archive.
    pub(super) async fn ensure_loaded(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        if self.find(offset).is_some() {
            return Ok(true);
        }

        let batches = if partition.is_cold(offset) && offset >= partition.tail.start_offset() {
            let Some(batches) = self.cold.read(partition, offset, 1)? else { return Ok(false) };
            batches
        } else if partition.is_cold(offset) {
            Vec::new() // removed by retention
        } else {
            partition.read(offset, 1).await?
        };
        if let Some(batch) = batches.into_iter().next().filter(|b| b.base_offset <= offset) {
            let held = self.budget.try_take(batch.data.len());
            self.insert(batch, held, partition);
        }
        Ok(true)
    }

    /// As [`Self::ensure_loaded`], and decodes the batch; returns false if it must wait.
    pub(super) async fn ensure_unpacked(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        if !self.ensure_loaded(offset, partition).await? {
            return Ok(false);
        }
        match self.find(offset) {
            Some(at) => Ok(self.unpack(at).await),
            None => Ok(true), // removed by retention
        }
    }

    /// Returns whether the loaded batch at an offset has an expired record, and thus cannot be
    /// delivered whole; `None` if it must wait for memory.
    pub(super) async fn has_expired(&mut self, scope: &Scope, offset: u64) -> Option<bool> {
        let Some(at) = self.find(offset) else { return Some(false) };
        if self.batches[at].first_expiry_ms.is_none() {
            if may_expire(&self.batches[at].batch) && !Box::pin(self.unpack(at)).await {
                return None;
            }
            let ahead = &mut self.batches[at];
            let records = ahead.records().and_then(Result::ok).unwrap_or_default();
            let first = records.iter().map(|record| scope.expiry_ms(record, NEVER)).min();
            ahead.first_expiry_ms = Some(first.unwrap_or(NEVER));

            // one delivery can have more batches than there is memory for their records
            if let Some(unpacked) = ahead.unpacked.take() {
                unpacked.free();
            }
        }
        let first_ms = self.batches[at].first_expiry_ms?;
        Some(first_ms != NEVER && first_ms <= scope.engine.view.stamp_ms())
    }

    /// Returns true if the batch of an offset is decoded, and compaction has removed the message.
    pub(super) fn is_superseded(&self, offset: u64) -> bool {
        self.find(offset).is_some_and(|at| self.batches[at].index(offset).is_err())
    }

    /// Size of the batches in memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.batches.iter().map(Ahead::bytes).sum()
    }

    fn find(&self, offset: u64) -> Option<usize> {
        let at = self.batches.partition_point(|a| a.batch.base_offset <= offset).checked_sub(1)?;
        (self.batches[at].batch.end_offset() > offset).then_some(at)
    }
}

/// Returns false if no record of a batch has a time of expiry. A search costs less than decoding.
fn may_expire(batch: &LogBatch) -> bool {
    static NAME: LazyLock<Regex> = LazyLock::new(|| Regex::new(EXPIRES).expect("it is a literal"));
    Compression::of_batch(&batch.data) != Some(Compression::None) || NAME.is_match(&batch.data)
}

/// The range from the first offset to the last one within `span` of it, if it has several of them
/// and no more than [`DISTANCE_MAX`] times as many others.
fn dense_run(mut offsets: impl Iterator<Item = u64>, span: u64) -> Option<Range<u64>> {
    let start = offsets.next()?;
    let near = offsets.filter(|offset| (start..start + span).contains(offset));
    let (further, last) = near.fold((0, start), |(count, last), at| (count + 1, last.max(at)));
    (further > 0 && last - start <= DISTANCE_MAX * further).then_some(start..last + 1)
}

/// Bytes of the key, the value and the headers of a message.
fn size(record: &Record) -> usize {
    let length = |part: &Option<bytes::Bytes>| part.as_ref().map_or(0, |part| part.len());
    let headers = record.headers.iter().map(|(name, value)| name.len() + length(value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Returns the priority of a message: the digit in its header, or 0 without a valid header.
pub fn priority(record: &Record) -> u8 {
    match record.header(PRIORITY).map(|value| &value[..]) {
        Some([digit @ b'0'..=b'9']) => digit - b'0',
        _ => 0,
    }
}

/// As [`priority`], but at most `max`. Above 9, the priority that AMQP has stored counts too.
fn priority_up_to(record: &Record, max: u8) -> u8 {
    let digit = priority(record);
    if digit < 9 || max <= 9 {
        return digit.min(max);
    }

    let text = record.header(AMQP_PRIORITY).and_then(|value| str::from_utf8(value).ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(digit).clamp(digit, max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_priority_above_9_needs_both_headers_and_a_queue_that_allows_it() {
        for (digit, amqp, max, expected) in [
            ("9", "10", 10, 10),
            ("9", "200", 10, 10),
            ("9", "10", 9, 9),
            ("9", "10", 5, 5),
            ("3", "10", 10, 3),
            ("9", "2", 10, 9),
            ("9", "high", 10, 9),
            ("10", "10", 10, 0),
        ] {
            let mut record = Record::default();
            record.set_header(PRIORITY, digit);
            record.set_header(AMQP_PRIORITY, amqp);
            assert_eq!(priority_up_to(&record, max), expected, "{digit} and {amqp}, up to {max}");
        }
    }

    #[test]
    fn only_messages_that_are_near_each_other_are_read_together() {
        let run = |offsets: &[u64]| dense_run(offsets.iter().copied(), 100);
        assert_eq!(run(&[50, 51, 3, 60, 150, 55]), Some(50..61));
        assert_eq!([run(&[]), run(&[50]), run(&[50, 3]), run(&[50, 90])], [None, None, None, None]);
    }
}
