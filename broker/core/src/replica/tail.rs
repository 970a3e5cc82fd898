//! The recent entries of one Raft group in memory. The core appends to them while other threads
//! read them for consumers, but only up to the high watermark. Payloads are shared `Bytes`.

use crate::archive::segments::SegmentList;
use crate::batch::{emptied, is_transactional};
use crate::entry::{EntryContext, EntryKind, entry_bytes};
use crate::ids::RaftGroupId;
use crate::machine::partition::cursor::OffsetRange;
use crate::machine::partition::transactions::AbortedRanges;
use crate::machine::partition::visibility::VisibleTimes;
use crate::repair::reads::readable_entries;
use crate::replica::deliveries::QueueDeliveries;
use crate::replica::read_gate::ReadGate;
use crate::storage::{BatchTime, Store, StoreError};
use bytes::Bytes;
use raft::eraftpb::Entry;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Terms that are remembered of evicted entries. A follower that returns is rarely further behind.
const EVICTED_TERMS_MAX: usize = 8;

/// Load of an entry beside its bytes, since small entries cost more than their size.
const ENTRY_LOAD: u64 = 256;

/// A record batch from the log, with its offset, term and append time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBatch {
    /// Offset of the first record.
    pub base_offset: u64,
    /// Number of offsets. After compaction, the batch has fewer records.
    pub count: u32,
    /// Raft term in which the batch was appended: Kafka's leader epoch.
    pub term: u64,
    /// Time at which the leader appended the batch, ms since the epoch.
    pub append_time_ms: u64,
    /// The batch as it was published, or as compaction has left it.
    pub data: Bytes,
}

impl LogBatch {
    /// The batch of an entry; `None` for any other kind of entry.
    pub fn of(entry: &Entry) -> Option<Self> {
        let context = EntryContext::of(entry).filter(|c| c.kind == EntryKind::Batch)?;
        Some(Self {
            base_offset: context.base_offset,
            count: context.count,
            term: entry.term,
            append_time_ms: context.append_time_ms,
            data: entry.data.clone(),
        })
    }

    /// One past the last offset.
    pub fn end_offset(&self) -> u64 {
        self.base_offset + u64::from(self.count)
    }

    /// Removes its records if its transaction is aborted.
    fn unless_aborted(self, aborted: &AbortedRanges) -> Self {
        if is_transactional(&self.data) && aborted.hides(self.base_offset, self.end_offset()) {
            return Self { data: emptied(self.count), ..self };
        }
        self
    }
}

/// What a reader sees of the transactions of Kafka's producers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// The log up to its stable offset. Aborted batches have no records.
    #[default]
    Committed,
    /// All records up to the high watermark.
    Uncommitted,
}

#[derive(Clone)]
struct TailEntry {
    entry: Entry,
    /// Next offset before this entry.
    base_offset: u64,
    /// Next offset after this entry.
    end_offset: u64,
}

#[derive(Default)]
struct Inner {
    /// Index of the first entry, or of the next one if none is held.
    first: u64,
    /// First known index and term of the last terms before `first`, without gaps.
    evicted_terms: Vec<(u64, u64)>,
    held: VecDeque<TailEntry>,
    end_offset: u64,
    bytes: u64,
    written_load: u64,
}

/// The recent entries of one Raft group.
#[derive(Default)]
pub struct Tail {
    inner: RwLock<Inner>,
    high_watermark: AtomicU64,
    /// One more than the first offset of an open transaction; 0 if there is none.
    first_open: AtomicU64,
    aborted: RwLock<AbortedRanges>,
    visible_times: RwLock<VisibleTimes>,
    start_offset: AtomicU64,
    local_start: AtomicU64,
    /// `None` until records are cold.
    segments: RwLock<Option<Arc<SegmentList>>>,
    /// Index of the first damaged entry whose repair has failed; 0 if there is none.
    first_unrepaired: AtomicU64,
    deliveries: Mutex<QueueDeliveries>,
    read_bytes: AtomicU64,
    gate: ReadGate,
}

impl Tail {
    fn read(&self) -> RwLockReadGuard<'_, Inner> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes all entries. The next one has index `next` and begins at offset `end_offset`.
    pub fn reset(&self, next: u64, end_offset: u64) {
        *self.write() = Inner { first: next, end_offset, ..Default::default() };
    }

    /// Sets the term of the entry before the first one.
    pub(crate) fn set_term_before(&self, term: Option<u64>) {
        let mut inner = self.write();
        inner.evicted_terms = Vec::from_iter(term.map(|term| (inner.first - 1, term)));
    }

    /// Returns true unless the repair of this entry, or of an earlier one, has failed.
    pub fn expects_repair(&self, index: u64) -> bool {
        !(1..=index).contains(&self.first_unrepaired.load(Ordering::Relaxed))
    }

    pub(crate) fn set_first_unrepaired(&self, index: Option<u64>) {
        self.first_unrepaired.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    /// One past the last committed record.
    pub fn high_watermark(&self) -> u64 {
        self.high_watermark.load(Ordering::Acquire)
    }

    /// The last stable offset: the start of the oldest open transaction, or the high watermark.
    pub fn stable_offset(&self) -> u64 {
        self.ends().0
    }

    /// Offset before which a reader sees records.
    pub fn visible_end(&self, isolation: Isolation) -> u64 {
        match isolation {
            Isolation::Committed => self.stable_offset(),
            Isolation::Uncommitted => self.high_watermark(),
        }
    }

    /// Returns [`Self::stable_offset`], and the number of the offsets after it.
    pub fn ends(&self) -> (u64, u64) {
        // in the reverse order of their writes
        let high_watermark = self.high_watermark();
        let stable = high_watermark.min(self.first_open.load(Ordering::Acquire).wrapping_sub(1));
        (stable, high_watermark - stable)
    }

    /// Counts the offsets of aborted batches in a range.
    pub fn aborted_in(&self, range: OffsetRange) -> u64 {
        self.aborted().count(range)
    }

    /// Log time from which readers could see a batch.
    pub fn visible_since_ms(&self, batch: &LogBatch) -> u64 {
        let times = self.visible_times.read().unwrap_or_else(PoisonError::into_inner);
        times.of(batch.base_offset).unwrap_or(batch.append_time_ms)
    }

    /// Precedes [`Self::set_transactions`], which makes the records visible.
    pub(crate) fn set_visible_times(&self, times: &VisibleTimes) {
        self.visible_times.write().unwrap_or_else(PoisonError::into_inner).clone_from(times);
    }

    /// Sets what transactions hide. The high watermark must move only afterwards.
    pub(crate) fn set_transactions(&self, first_open: Option<u64>, aborted: &AbortedRanges) {
        self.aborted.write().unwrap_or_else(PoisonError::into_inner).clone_from(aborted);
        self.first_open.store(first_open.map_or(0, |offset| offset + 1), Ordering::Release);
    }

    fn aborted(&self) -> RwLockReadGuard<'_, AbortedRanges> {
        self.aborted.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// What was delivered here, if the partition is a queue.
    pub fn deliveries(&self) -> MutexGuard<'_, QueueDeliveries> {
        self.deliveries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Says whether and where followers may be read.
    pub fn gate(&self) -> &ReadGate {
        &self.gate
    }

    /// Moves the high watermark.
    pub fn set_high_watermark(&self, offset: u64) {
        self.high_watermark.store(offset, Ordering::Release);
    }

    /// Offset of the first record that retention keeps.
    pub fn start_offset(&self) -> u64 {
        self.start_offset.load(Ordering::Acquire)
    }

    /// Moves the start of the log forward to `offset`, never back.
    pub fn raise_start_offset(&self, offset: u64) {
        self.start_offset.fetch_max(offset, Ordering::AcqRel);
    }

    /// Sets the start of the log.
    pub fn set_start_offset(&self, offset: u64) {
        self.start_offset.store(offset, Ordering::Release);
    }

    /// Offset of the first record after the oldest checkpoint. Kept records before it are cold.
    pub fn local_start(&self) -> u64 {
        self.local_start.load(Ordering::Acquire)
    }

    /// Must precede the removal of entries, and follow what accounts for their records.
    pub(crate) fn set_local_start(&self, offset: u64) {
        self.local_start.store(offset, Ordering::Release);
    }

    pub(crate) fn set_segments(&self, segments: &Arc<SegmentList>) {
        *self.segments.write().unwrap_or_else(PoisonError::into_inner) = Some(segments.clone());
    }

    /// The segments, once records have been left to them.
    pub fn segments(&self) -> Option<Arc<SegmentList>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// If the first kept record from `offset` on is cold, returns its offset and the segments. A
    /// read of the store that fails must ask again, because a local cut may have overtaken it.
    pub fn cold_at(&self, offset: u64) -> Option<(u64, Arc<SegmentList>)> {
        // in the reverse order of their writes
        let local_start = self.local_start();
        if offset >= local_start {
            return None;
        }
        let segments = self.segments()?;
        let from = offset.max(self.start_offset());
        (from < local_start).then_some((from, segments))
    }

    /// One past the last record in the log, committed or not.
    pub fn end_offset(&self) -> u64 {
        self.read().end_offset
    }

    /// Bytes of the entries held.
    pub fn bytes(&self) -> u64 {
        self.read().bytes
    }

    /// Bytes that were appended since the last reset, with a charge for each entry. The entries of
    /// elections and membership changes do not count, or each move would be a reason for the next.
    pub(crate) fn written_load(&self) -> u64 {
        self.read().written_load
    }

    /// Adds batches that were read for a consumer to the load of this replica.
    pub fn count_read(&self, batches: &[LogBatch]) {
        let bytes = batches.iter().map(|batch| batch.data.len() as u64).sum();
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The total of [`Self::count_read`].
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes.load(Ordering::Relaxed)
    }

    /// Appends entries. If they overlap held ones, these are removed from the first new index on;
    /// returns the index and the offset from which old entries were replaced.
    pub fn append(&self, entries: &[Entry]) -> Option<(u64, u64)> {
        let mut inner = self.write();
        let first_new = entries.first()?.index;
        let mut replaced = None;
        while inner.first + inner.held.len() as u64 > first_new {
            let old = inner.held.pop_back().expect("uncommitted entries are never evicted");
            inner.bytes -= entry_bytes(&old.entry);
            inner.end_offset = old.base_offset;
            replaced = Some((first_new, old.base_offset));
        }
        assert_eq!(inner.first + inner.held.len() as u64, first_new, "a gap in the log");
        for entry in entries {
            let base_offset = inner.end_offset;
            if let Some(context) = EntryContext::of(entry) {
                assert_eq!(context.base_offset, base_offset, "offsets run on without gaps");
                inner.end_offset = context.end_offset();
                if !entry.data.is_empty() {
                    inner.written_load += entry.data.len() as u64 + ENTRY_LOAD;
                }
            }
            inner.bytes += entry_bytes(entry);
            let end_offset = inner.end_offset;
            inner.held.push_back(TailEntry { entry: entry.clone(), base_offset, end_offset });
        }
        replaced
    }

    /// Drops the oldest entries until at most `bytes_max` remain, but none after index `upto`.
    pub fn evict(&self, upto: u64, bytes_max: u64) {
        let mut inner = self.write();
        while inner.bytes > bytes_max && inner.first <= upto {
            let Some(old) = inner.held.pop_front() else { return };
            inner.bytes -= entry_bytes(&old.entry);
            inner.first += 1;

            let terms = &mut inner.evicted_terms;
            if terms.last().is_none_or(|(_, term)| *term != old.entry.term) {
                if terms.len() == EVICTED_TERMS_MAX {
                    terms.remove(0);
                }
                terms.push((old.entry.index, old.entry.term));
            }
        }
    }

    /// Index of the first entry held, or of the next one if none is held.
    pub fn first_index(&self) -> u64 {
        self.read().first
    }

    /// Entries `low..high` up to `bytes_max`, at least one; `None` if `low` is not held.
    pub fn entries(&self, low: u64, high: u64, bytes_max: u64) -> Option<Vec<Entry>> {
        let inner = self.read();
        let from = usize::try_from(low.checked_sub(inner.first)?).ok()?;
        let mut bytes = 0;
        let mut out = Vec::new();
        for held in inner.held.iter().skip(from).take((high - low) as usize) {
            bytes += entry_bytes(&held.entry);
            if !out.is_empty() && bytes > bytes_max {
                break;
            }
            out.push(held.entry.clone());
        }
        (!out.is_empty()).then_some(out)
    }

    /// Term of the entry at `index`, if that is held or was the last one evicted.
    pub fn term(&self, index: u64) -> Option<u64> {
        let inner = self.read();
        if index + 1 == inner.first {
            return inner.evicted_terms.last().map(|(_, term)| *term);
        }
        let at = usize::try_from(index.checked_sub(inner.first)?).ok()?;
        inner.held.get(at).map(|h| h.entry.term)
    }

    /// Term of an evicted entry, if it is remembered. Such entries are committed, and never change.
    pub(super) fn evicted_term(&self, index: u64) -> Option<u64> {
        let inner = self.read();
        let (_, term) = inner.evicted_terms.iter().rfind(|(first, _)| *first <= index)?;
        (index < inner.first).then_some(*term)
    }

    /// Index of the entry that contains `offset`, if that is held, committed or not.
    pub fn index_of(&self, offset: u64) -> Option<u64> {
        let inner = self.read();
        let at = inner.held.partition_point(|h| h.end_offset <= offset);
        inner.held.get(at).filter(|h| h.base_offset <= offset).map(|h| h.entry.index)
    }

    /// Offset of the first record, committed or not, that was appended at or after `time_ms`. Reads
    /// both memory and the store.
    pub fn offset_at(
        &self,
        store: &dyn Store,
        group: RaftGroupId,
        time_ms: u64,
    ) -> Result<Option<u64>, StoreError> {
        // Memory is read first: an entry that is evicted after that is already in the store.
        let recent = self.recent_at(time_ms);
        let stored = store.offset_at(group, time_ms)?;
        Ok(recent.into_iter().chain(stored).min())
    }

    /// Up to `count` committed batches from the one that contains `offset`. Reads both memory and
    /// the store.
    pub fn batch_times(
        &self,
        store: &dyn Store,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError> {
        let limit = self.high_watermark();
        let inner = self.read();
        let held_from = inner.held.front().map_or(inner.end_offset, |h| h.base_offset);
        let at = inner.held.partition_point(|h| h.end_offset <= offset);
        let committed = inner.held.range(at..).take_while(|h| h.end_offset <= limit);
        let recent: Vec<_> =
            committed.filter_map(|h| BatchTime::of(&h.entry)).take(count).collect();
        drop(inner);
        let mut times = Vec::new();
        if offset < held_from {
            times = store.batch_times(group, offset, count)?;
            // For entries that are held, the store may still have those that they replaced.
            times.retain(|time| time.end_offset <= held_from);
        }
        times.extend(recent);
        times.truncate(count);
        Ok(times)
    }

    fn recent_at(&self, time_ms: u64) -> Option<u64> {
        let inner = self.read();
        let batches = inner.held.iter().filter_map(|h| LogBatch::of(&h.entry));
        batches.filter(|b| b.append_time_ms >= time_ms).map(|b| b.base_offset).next()
    }

    /// Committed batches from the one that contains `offset`, up to `bytes_max` but at least one;
    /// `None` if `offset` lies before the entries held.
    pub fn batches(&self, offset: u64, bytes_max: usize) -> Option<Vec<LogBatch>> {
        self.batches_for(Isolation::Committed, offset, bytes_max)
    }

    /// As [`Self::batches`], for any reader.
    pub fn batches_for(
        &self,
        isolation: Isolation,
        offset: u64,
        bytes_max: usize,
    ) -> Option<Vec<LogBatch>> {
        let limit = self.visible_end(isolation);
        let inner = self.read();
        if inner.held.front().map_or(inner.end_offset, |h| h.base_offset) > offset {
            return None;
        }
        let at = inner.held.partition_point(|h| h.end_offset <= offset);
        let mut out: Vec<LogBatch> = Vec::new();
        let mut bytes = 0;
        for held in inner.held.range(at..) {
            if held.end_offset > limit {
                break;
            }
            if let Some(batch) = LogBatch::of(&held.entry) {
                bytes += batch.data.len();
                if !out.is_empty() && bytes > bytes_max {
                    break;
                }
                let may_hide = isolation == Isolation::Committed && is_transactional(&batch.data);
                out.push(if may_hide { batch.unless_aborted(&self.aborted()) } else { batch });
            }
        }
        Some(out)
    }

    /// Bytes of the committed batches from the one that contains `offset`, but at most `bytes_max`.
    /// Batches before the entries held count as `bytes_max`.
    pub fn bytes_from(&self, isolation: Isolation, offset: u64, bytes_max: usize) -> usize {
        let limit = self.visible_end(isolation);
        let inner = self.read();
        if inner.held.front().map_or(inner.end_offset, |h| h.base_offset) > offset {
            return bytes_max;
        }
        let at = inner.held.partition_point(|h| h.end_offset <= offset);
        let committed = inner.held.range(at..).take_while(|h| h.end_offset <= limit);
        let mut batches = committed.filter(|h| h.base_offset < h.end_offset);
        let add =
            |sum, h: &TailEntry| Some(sum + h.entry.data.len()).filter(|sum| *sum < bytes_max);
        batches.try_fold(0, add).unwrap_or(bytes_max)
    }

    /// Committed batches as [`Self::batches`], but read from the store, for an `offset` that memory
    /// does not hold. If retention removed `offset`, returns the first batches that it kept.
    ///
    /// # Errors
    /// Any error of the store; [`StoreError::Inconsistent`] if records are missing that retention did
    /// not remove, for example because the index of offsets lacks their row.
    pub fn read_stored(
        &self,
        store: &dyn Store,
        group: RaftGroupId,
        isolation: Isolation,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, StoreError> {
        loop {
            let from = offset.max(self.start_offset());
            match self.read_kept(store, group, isolation, from, bytes_max) {
                // A full memory topic drops records while they are read.
                Err(error) if error.is_damage() && from < self.start_offset() => {}
                read => return read,
            }
        }
    }

    /// As [`Self::read_stored`], for an `offset` that was in the log when the call began.
    fn read_kept(
        &self,
        store: &dyn Store,
        group: RaftGroupId,
        isolation: Isolation,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, StoreError> {
        let high = self.first_index();
        let limit = self.visible_end(isolation);
        // Before the store, because a range is forgotten once compaction has emptied its batches.
        let aborted = (isolation == Isolation::Committed).then(|| self.aborted().clone());
        let visible = |batch: LogBatch| match &aborted {
            Some(aborted) => batch.unless_aborted(aborted),
            None => batch,
        };
        let low = store.locate_offset(group, offset)?.filter(|low| *low < high);
        let batches = match low {
            Some(low) => {
                // A reader gets the batches before a damaged one, and the error with its next read.
                let entries = readable_entries(store, group, low..high, bytes_max as u64);
                let entries = entries.map_err(|error| with_next_offset(error, store, offset))?;
                let batches = entries.iter().filter_map(LogBatch::of);
                batches.filter(|b| b.end_offset() <= limit).map(visible).collect()
            }
            None => self.batches_for(isolation, offset, bytes_max).unwrap_or_default(),
        };
        // Read after the store, because retention moves the start before it removes entries.
        let wanted = offset.max(self.start_offset());
        let found = batches.first().map_or(limit, |batch| batch.base_offset);
        if wanted < found {
            let what = format!("offset {wanted} is not found, {found} is the next one");
            return Err(StoreError::Inconsistent { group, what });
        }
        Ok(batches)
    }
}

/// Tells the reader of a damaged batch where it can continue.
fn with_next_offset(mut error: StoreError, store: &dyn Store, offset: u64) -> StoreError {
    if let StoreError::Damaged { group, what, .. } = &mut error
        && let Ok([batch]) = store.batch_times(*group, offset, 1).as_deref()
    {
        *what = format!("{what}; the next batch begins at offset {}", batch.end_offset);
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, base_offset: u64, count: u32) -> Entry {
        let context =
            EntryContext { kind: EntryKind::Batch, base_offset, count, append_time_ms: 5 }.encode();
        Entry { index, term: 1, context, data: Bytes::from(vec![0; 10]), ..Default::default() }
    }

    #[test]
    fn the_last_terms_of_evicted_entries_are_remembered_until_the_log_is_replaced() {
        let tail = Tail::default();
        tail.reset(4, 0);
        tail.set_term_before(Some(1));
        assert_eq!([2, 3, 4].map(|index| tail.evicted_term(index)), [None, Some(1), None]);

        let entries = (4..40).map(|index| Entry { index, term: index / 3, ..Default::default() });
        tail.append(&Vec::from_iter(entries));
        tail.evict(31, 0);
        for index in 0..40 {
            assert_eq!(tail.evicted_term(index), (9..=31).contains(&index).then_some(index / 3));
        }

        tail.reset(50, 0);
        assert_eq!(tail.evicted_term(31), None);
    }

    #[test]
    fn the_entries_of_a_move_are_no_load() {
        let tail = Tail::default();
        tail.reset(2, 0);
        let election = Entry { index: 2, ..Default::default() };
        let entry_type = raft::eraftpb::EntryType::EntryConfChangeV2;
        let barrier = Entry { data: crate::entry::Control::default().to_bytes(), ..entry(4, 0, 0) };
        tail.append(&[election, Entry { entry_type, ..entry(3, 0, 0) }, barrier]);
        assert_eq!(tail.written_load(), 0);

        tail.append(&[entry(5, 0, 1)]);
        assert_eq!(tail.written_load(), 10 + ENTRY_LOAD);
    }

    #[test]
    fn readers_see_committed_batches_only_and_conflicts_replace_the_end() {
        let tail = Tail::default();
        tail.reset(2, 0);
        assert_eq!(tail.append(&[entry(2, 0, 3), entry(3, 3, 2), entry(4, 5, 1)]), None);
        assert_eq!(tail.batches(0, 1000), Some(vec![]));
        tail.set_high_watermark(5);
        assert_eq!(tail.batches(1, 1000).unwrap().len(), 2);
        assert_eq!(tail.batches(4, 1000).unwrap()[0].base_offset, 3);
        assert_eq!(tail.append(&[entry(4, 5, 7)]), Some((4, 5)));
        assert_eq!(tail.end_offset(), 12);
        assert_eq!(tail.index_of(11), Some(4));
        assert_eq!((tail.recent_at(5), tail.recent_at(6)), (Some(0), None));
        tail.evict(2, 0);
        assert_eq!(tail.recent_at(0), Some(3));
        assert_eq!((tail.term(1), tail.term(2), tail.term(3)), (None, Some(1), Some(1)));
        assert_eq!(tail.batches(1, 1000), None);
        assert_eq!(tail.first_index(), 3);
    }
}
