//! Batches that a dispatcher reads ahead of its consumers, decodes and filters.

use super::{
    ANNOUNCED_MAX, Dispatcher, KEPT_BYTES_MAX, READ_BYTES, TURN, TURN_MESSAGES, has_limits,
};
use crate::error::Error;
use crate::memory::budget::Held;
use crate::memory::unpack::{Need, Unpacked, Unpacker};
use crate::runtime::view::PartitionReader;
use crate::subscribe::selection::{self, Stopped};
use std::time::Duration;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use weir_core::delivery::{Arrival, NEVER};
use weir_core::entry::OffsetRange;
use weir_core::replica::tail::LogBatch;
use weir_records as records;
use weir_records::Record;

/// Header with the priority of a message, one digit.
const PRIORITY: &str = "weir-priority";
/// Time limit of filtering on a separate thread before another subscription has its turn.
const LONG_TURN: Duration = Duration::from_millis(5);
/// Limit of bytes that are read ahead in one turn.
const AHEAD_BYTES_MAX: usize = 4 << 20;
/// Number of batches that are kept in memory once their messages are passed to the delivery.
const KEPT_MAX: usize = 16;
/// Number of turns for which messages wait until more urgent ones behind them are read. It bounds
/// the delay of a costly filter.
const CHOICE_TURNS_MAX: u32 = 100;

/// A batch in memory; its records are decoded if the subscription needs them.
pub(super) struct Ahead {
    pub(super) batch: LogBatch,
    pub(super) unpacked: Option<Unpacked>,
    /// results of the filter for the first records
    pub(super) judged: Vec<bool>,
    /// memory needed to decode it, once that is known
    pub(super) need: Option<Need>,
    pub(super) _held: Option<Held>,
}

impl Ahead {
    pub(super) fn of(batch: LogBatch, held: Option<Held>) -> Self {
        Self { batch, unpacked: None, judged: Vec::new(), need: None, _held: held }
    }

    /// The decoded records, or the decoding error; `None` if the batch is not decoded yet.
    pub(super) fn records(&self) -> Option<Result<&[Record], &str>> {
        Some(self.unpacked.as_ref()?.records.as_deref().map_err(String::as_str))
    }

    pub(super) fn is_unreadable(&self) -> bool {
        matches!(self.records(), Some(Err(_)))
    }

    /// The decoded record at an offset.
    pub(super) fn record(&self, offset: u64) -> Option<&Record> {
        let (unpacked, delta) =
            (self.unpacked.as_ref()?, offset.checked_sub(self.batch.base_offset)?);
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
    pub(super) fn bytes(&self) -> usize {
        self.batch.data.len() + self.unpacked.as_ref().map_or(0, Unpacked::bytes)
    }
}

/// Turns of reading.
#[derive(Default)]
pub(super) struct Turns {
    /// filtering used up the last turn
    is_busy: bool,
    /// turns since the last delivery in which messages waited for more urgent ones
    waited: u32,
    /// offset of the message that was delivered last
    pub(super) delivered: u64,
}

impl Dispatcher {
    /// Reads and delivers for one turn. Returns whether there is more to read at once, and the
    /// number of delivered messages.
    pub(super) async fn read_and_dispatch(
        &mut self,
        at: &PartitionReader,
    ) -> Result<(bool, usize), Error> {
        if self.permit_request.is_some() {
            return Ok((false, 0)); // nothing can be decoded without a permit
        }
        let more = self.read_ahead(at).await?;
        let scans = self.apply_limits(at).await?;
        let outgoing = if self.awaits_choice(more) { 0 } else { self.dispatch(at).await? };
        self.answer_probes();
        self.drop_batches();
        // a consumer may have credit left after the last message that was ready for it
        let is_drained = outgoing > 0
            && self.delivery.next() < at.tail.stable_offset()
            && self.delivery.wants() > 0;
        Ok(((more || scans || is_drained) && self.permit_request.is_none(), outgoing))
    }

    /// Reads messages until the credit of all consumers is covered or the turn is over. Returns
    /// true if there is more to do at once.
    async fn read_ahead(&mut self, partition: &PartitionReader) -> Result<bool, Error> {
        let (mut bytes, begun) = (0, Instant::now());
        while self.delivery.wants() > 0 && self.delivery.next() < partition.tail.stable_offset() {
            if bytes >= AHEAD_BYTES_MAX || begun.elapsed() > TURN {
                return Ok(true);
            }
            let next = self.delivery.next();
            let Some(at) = self.find(next) else {
                let read = self.read(next, partition).await?;
                let Some(first_offset) = read else { return Ok(false) };
                if first_offset > next {
                    self.advance_to(first_offset); // removed by retention
                }
                bytes += self.ahead.back().map_or(0, |a| a.batch.data.len());
                continue;
            };
            if !self.wants_records() && !self.ahead[at].is_compacted() {
                self.feed(at);
                continue;
            }
            if !self.unpack(at).await {
                return Ok(false);
            }
            let (Ok(inside) | Err(inside)) = self.ahead[at].index(next);
            let is_open = self.wants_records() && self.ahead[at].judged.len() <= inside;
            let is_over = is_open && self.judge(at).await;
            self.reads.progressed(); // a costly filter may need longer for a batch than `IDLE`
            self.feed(at);
            if is_over {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// With priorities, returns true while no message is delivered because more urgent ones may
    /// follow. `more` is the result of [`Self::read_ahead`].
    fn awaits_choice(&mut self, more: bool) -> bool {
        let waits = more && self.policy.priorities && self.turns.waited < CHOICE_TURNS_MAX;
        self.turns.waited = if waits { self.turns.waited + 1 } else { 0 };
        waits
    }

    /// Drops the batches that are acknowledged. Of the others, a limited number is kept, and the
    /// rest is read again when it is needed.
    fn drop_batches(&mut self) {
        let (position, next) = (self.delivery.cursor().position(), self.delivery.next());
        let mut kept = self.bytes_ahead();
        // Far behind the reading, each message would otherwise cost the decoding of its batch.
        let dead = self.delivery.exhausted(self.dead_letters.next).next().map(|dead| dead.offset);
        let is_behind = has_limits(&self.spec) && !self.consumers.is_empty();
        let needed = [dead, is_behind.then_some(self.turns.delivered + 1)];
        let mut spared = Vec::new();
        while let Some(first) = self.ahead.front().filter(|a| {
            let end = a.batch.end_offset();
            let many = self.ahead.len() > KEPT_MAX || kept > KEPT_BYTES_MAX;
            end <= position || (end <= next && many)
        }) {
            kept -= first.bytes();
            let offsets = first.batch.base_offset.max(position)..first.batch.end_offset();
            let is_needed = needed.iter().flatten().any(|offset| offsets.contains(offset));
            spared.extend(self.ahead.pop_front().filter(|_| is_needed));
        }
        spared.into_iter().rev().for_each(|ahead| self.ahead.push_front(ahead));
    }

    /// Reads at least one batch from an offset on, within the budget; returns the first offset.
    pub(super) async fn read(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<Option<u64>, Error> {
        let most = self.reads.answer_bytes_max().min(READ_BYTES);
        // retried with the next turn
        let Some(reserved) = self.reads.try_take(most) else { return Ok(None) };
        let batches = partition.read(offset, most).await?;
        drop(reserved);
        let first_offset = batches.first().map(|b| b.base_offset.max(offset));
        for (at, batch) in batches.into_iter().enumerate() {
            let held = self.reads.try_take(batch.data.len());
            if held.is_none() && at > 0 {
                break;
            }
            self.put_ahead(Ahead::of(batch, held));
        }
        Ok(first_offset)
    }

    pub(super) fn put_ahead(&mut self, ahead: Ahead) {
        let at = self.ahead.partition_point(|a| a.batch.base_offset < ahead.batch.base_offset);
        if self.ahead.get(at).is_none_or(|a| a.batch.base_offset != ahead.batch.base_offset) {
            self.ahead.insert(at, ahead);
        }
    }

    /// Returns a permit to decode a batch. If none is available, the dispatcher requests one and
    /// releases its own permit while it waits.
    pub(super) fn permit_for(&mut self, need: Need) -> Option<OwnedSemaphorePermit> {
        if self.permit_request.is_some() {
            return None;
        }
        if let Some(permit) = self.permit.take().filter(|permit| need.fits(permit)) {
            return Some(permit);
        }
        let unpacker = self.engine.unpacker.clone();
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

    pub(super) fn release_permit(&mut self) {
        self.permit = None;
        self.ahead.iter_mut().filter_map(|ahead| ahead.unpacked.take()).for_each(Unpacked::free);
    }

    /// Decodes a batch; returns false if it must wait for memory.
    pub(super) async fn unpack(&mut self, at: usize) -> bool {
        if self.ahead[at].unpacked.is_some() {
            return true;
        }
        let data = self.ahead[at].batch.data.clone();
        let mut need = self.ahead[at].need.unwrap_or_else(|| Unpacker::need(&data));
        loop {
            let Some(permit) = self.permit_for(need) else { return false };
            match self.engine.unpacker.clone().unpack(&data, need, permit).await {
                Ok(unpacked) => {
                    self.ahead[at].unpacked = Some(unpacked);
                    return true;
                }
                Err(more) => {
                    need = more;
                    self.ahead[at].need = Some(more);
                }
            }
        }
    }

    /// Filters the records of a batch until enough are selected; returns true if the turn is over.
    /// Costly filters run on a separate thread. A dispatcher that used up its turn waits for a
    /// permit, so that no number of subscriptions blocks the threads of others.
    pub(super) async fn judge(&mut self, at: usize) -> bool {
        let limit = selection::Limit { wanted: self.delivery.wants(), time: TURN, costly: false };
        let unpacker = self.engine.unpacker.clone();
        let selection = self.selection.clone();
        let ahead = &mut self.ahead[at];
        let Some(Unpacked { records: Ok(records), .. }) = &mut ahead.unpacked else { return false };
        let before = ahead.judged.len();
        let stopped = {
            let _turn = if self.turns.is_busy { Some(unpacker.turn().await) } else { None };
            selection.judge(records, &mut ahead.judged, limit)
        };
        self.turns.is_busy = stopped == Stopped::Time;
        if stopped != Stopped::Costly || ahead.judged.len() > before {
            return stopped != Stopped::Done;
        }
        let (list, mut judged) = (std::mem::take(records), std::mem::take(&mut ahead.judged));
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
    pub(super) fn feed(&mut self, at: usize) {
        let mut wants = self.delivery.wants();
        let ahead = &self.ahead[at];
        let base = ahead.batch.base_offset;
        let end = ahead.batch.end_offset().min(self.delivery.next() + TURN_MESSAGES as u64);
        if ahead.is_unreadable() {
            let passed_over = self.pass_over(base);
            self.passed_over.extend(passed_over.filter(|_| self.passed_over.len() < ANNOUNCED_MAX));
            return;
        }
        let by_record = self.wants_records();
        let average = ahead.batch.data.len() / ahead.batch.count.max(1) as usize;
        while wants > 0 {
            let next = self.delivery.next();
            if next >= end {
                return;
            }
            let inside = match ahead.index(next) {
                Ok(inside) => inside,
                Err(following) => {
                    let gap = OffsetRange { start: next, end: ahead.offset(following) };
                    self.delivery
                        .skip(gap)
                        .into_iter()
                        .for_each(|r| r.push_to(&mut self.unwritten));
                    continue;
                }
            };
            let record = ahead.records().and_then(|records| records.ok()?.get(inside));
            let judged = if by_record { ahead.judged.get(inside) } else { Some(&true) };
            let Some(is_wanted) = judged else { return };
            if !is_wanted {
                if let Some(passed) = self.delivery.skip_next() {
                    passed.push_to(&mut self.unwritten);
                }
                continue;
            }
            let key = record.and_then(|r| r.key.as_ref());
            let urgency = if self.policy.priorities { record.map_or(0, priority) } else { 0 };
            self.delivery.feed_with(Arrival {
                key_hash: key.map_or(0, |k| records::hash_of(k)),
                priority: urgency,
                bytes: record.map_or(average, size) as u32,
                expires_ms: record.map_or(NEVER, |r| self.expiry_ms(r, ahead.batch.append_time_ms)),
            });
            wants -= 1;
        }
    }

    /// Reads the batch that contains an offset, unless it is in memory.
    pub(super) async fn ensure_loaded(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<(), Error> {
        if self.find(offset).is_some() {
            return Ok(());
        }
        let batches = partition.read(offset, 1).await?;
        if let Some(batch) = batches.into_iter().next().filter(|b| b.base_offset <= offset) {
            let held = self.reads.try_take(batch.data.len());
            self.put_ahead(Ahead::of(batch, held));
        }
        Ok(())
    }

    /// As [`Self::ensure_loaded`], and decodes the batch; returns false if it must wait for memory.
    pub(super) async fn ensure_unpacked(
        &mut self,
        offset: u64,
        partition: &PartitionReader,
    ) -> Result<bool, Error> {
        self.ensure_loaded(offset, partition).await?;
        match self.find(offset) {
            Some(at) => Ok(self.unpack(at).await),
            None => Ok(true), // removed by retention
        }
    }

    /// Returns true if the batch of an offset is decoded, and compaction has removed the message.
    pub(super) fn is_superseded(&self, offset: u64) -> bool {
        self.find(offset).is_some_and(|at| self.ahead[at].index(offset).is_err())
    }

    /// Size of the batches in memory, in bytes.
    pub(super) fn bytes_ahead(&self) -> usize {
        self.ahead.iter().map(Ahead::bytes).sum()
    }

    pub(super) fn find(&self, offset: u64) -> Option<usize> {
        let at = self.ahead.partition_point(|a| a.batch.base_offset <= offset).checked_sub(1)?;
        (self.ahead[at].batch.end_offset() > offset).then_some(at)
    }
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
