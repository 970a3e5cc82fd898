//! Searches in the log of a partition, by term and by record timestamp. Neither needs replicated
//! state. Terms never fall along the log, so they are found by bisection. Record timestamps have no
//! order. A search reads the largest timestamp of each batch from the index of offsets, up to its
//! answer, and keeps the largest of each [`Span`]. Later searches there read one span and one batch.
//! A stored header may leave its largest timestamp unset; the records of that batch are read instead.
//! For cold records, the extents of the archive's blocks take the place of the spans.

use crate::error::Error;
use crate::memory::unpack::Unpacker;
use crate::runtime::blocking::run_blocking;
use crate::runtime::view::{PartitionReader, Span};
use std::collections::VecDeque;
use weir_core::archive::segments::Extent;
use weir_core::batch::max_timestamp_ms;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{BatchTime, StoreError};

/// Batches of a span. A billion batches need 6 MB of spans.
const SPAN_BATCHES: usize = if cfg!(test) { 4 } else { 4_096 };

/// Limit of the batches that a search decodes without finding the record that their headers
/// promise. It then answers with the next such batch, so a reader still skips nothing.
const MISSES_MAX: usize = 64;

/// The largest timestamp of a batch whose publisher has not set it, and of an emptied batch.
const UNSET: i64 = -1;
/// Size of a read of such batches, in bytes. It is small, because others may lie between them.
const UNSET_READ_BYTES: usize = 16 << 10;

/// A record that was found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timed {
    /// Its offset.
    pub offset: u64,
    /// Its timestamp, ms since the epoch.
    pub timestamp_ms: i64,
    /// Term in which it was appended.
    pub term: u64,
}

/// Reads the first committed batch that ends after `offset`.
pub(crate) async fn batch_at(
    log: &PartitionReader,
    offset: u64,
) -> Result<Option<LogBatch>, Error> {
    Ok(log.read(offset, 0).await?.into_iter().next())
}

/// Returns the offset of the first batch of a later term, or the high watermark.
pub(crate) async fn end_of_term(log: &PartitionReader, term: u64) -> Result<u64, Error> {
    let mut low = log.tail.start_offset();
    let mut high = log.tail.high_watermark();

    // Readers of warm records must not need the bucket.
    let warm_start = log.warm_start();
    if low < warm_start && batch_at(log, warm_start).await?.is_some_and(|at| at.term <= term) {
        low = warm_start;
    } else if log.is_cold(low) {
        let is_later = |extent: &Extent| extent.last_term > term && extent.start < warm_start;
        match Box::pin(log.find_cold_block(low, &is_later)).await? {
            Some(block) => (low, high) = (low.max(block.start), high.min(block.end)),
            None if log.is_cold(low) => low = warm_start,
            None => {}
        }
    }

    // Most readers ask for the term before the current one, so the search begins at the end.
    let mut step = 1u64;
    while low < high {
        let probe = high.saturating_sub(step).max(low + (high - low) / 2);
        match batch_at(log, probe).await? {
            Some(batch) if batch.term <= term => low = batch.end_offset().max(probe + 1),
            later => high = later.map_or(probe, |batch| batch.base_offset.min(probe)),
        }
        step = step.saturating_mul(16);
    }
    Ok(low)
}

/// Returns the largest timestamps of the batches of one span.
async fn batch_times(
    log: &PartitionReader,
    unpacker: &Unpacker,
    offset: u64,
) -> Result<Vec<BatchTime>, Error> {
    let mut times = declared_times(log, offset).await?;
    let mut ahead = VecDeque::<LogBatch>::new();
    for time in times.iter_mut().filter(|time| time.max_timestamp_ms == UNSET) {
        ahead.drain(..ahead.partition_point(|batch| batch.end_offset() < time.end_offset));
        if ahead.is_empty() {
            ahead = log.read(time.end_offset - 1, UNSET_READ_BYTES).await?.into();
        }
        // retention may have removed it meanwhile
        let batch = ahead.front().filter(|batch| batch.end_offset() == time.end_offset);
        if let Some(batch) = batch.filter(|batch| !weir_records::is_emptied(&batch.data)) {
            let decoded = unpacker.decode(&batch.data).await;
            let timestamps = decoded.records.iter().flatten().map(|record| record.timestamp_ms);
            time.max_timestamp_ms = timestamps.max().unwrap_or(UNSET);
        }
    }
    Ok(times)
}

async fn declared_times(log: &PartitionReader, offset: u64) -> Result<Vec<BatchTime>, Error> {
    let log = log.clone();
    let read = move || log.tail.batch_times(&*log.store, log.group, offset, SPAN_BATCHES);
    Ok(run_blocking(read).await.map_err(|error| StoreError::Io(error.to_string()))??)
}

fn span_of(start: u64, times: &[BatchTime]) -> Option<Span> {
    let max_timestamp_ms = times.iter().map(|time| time.max_timestamp_ms).max()?;
    Some(Span { offsets: start..times.last()?.end_offset, max_timestamp_ms })
}

/// Returns the next spans that end after offset `after`, and keeps the complete ones. They reach to
/// the end of the log, or at least to the first span with a timestamp from `wanted` on.
async fn spans(
    log: &PartitionReader,
    unpacker: &Unpacker,
    after: u64,
    wanted: Option<i64>,
) -> Result<Vec<Span>, Error> {
    let mut kept = log.spans.lock().await;
    let start = log.warm_start();
    kept.retain(|span| span.offsets.end > start);
    if let Some(first) = kept.first_mut().filter(|span| span.offsets.start < start) {
        let mut times = batch_times(log, unpacker, start).await?;
        times.retain(|time| time.end_offset <= first.offsets.end);
        let empty = Span { offsets: start..first.offsets.end, max_timestamp_ms: i64::MIN };
        *first = span_of(start, &times).unwrap_or(empty);
    }

    let is_next = |span: &Span| span.offsets.end > after;
    let matches =
        |span: &Span| is_next(span) && wanted.is_some_and(|wanted| span.max_timestamp_ms >= wanted);
    let mut is_found = kept.iter().any(matches);
    let mut incomplete = None;
    while !is_found {
        let from = kept.last().map_or(start, |span| span.offsets.end);
        let times = batch_times(log, unpacker, from).await?;
        let span = span_of(from, &times);
        if times.len() < SPAN_BATCHES {
            incomplete = span;
            break;
        }
        is_found = span.as_ref().is_some_and(matches);
        kept.extend(span);
    }
    Ok(kept.iter().cloned().chain(incomplete).filter(is_next).collect())
}

/// Finds the first record whose timestamp is at least `wanted`, by default the largest one.
pub(crate) async fn timestamp(
    log: &PartitionReader,
    unpacker: &Unpacker,
    wanted: Option<i64>,
) -> Result<Option<Timed>, Error> {
    // As in Kafka, the largest timestamp may be that of an aborted record.
    let all = log.uncommitted();
    let searched = if wanted.is_some() { log } else { &all };
    loop {
        let warm_start = log.warm_start();
        let least = match wanted {
            Some(wanted) => Some(wanted),
            None => largest_timestamp(&all, unpacker).await?,
        };
        let end = log.tail.visible_end(log.isolation);
        let Some(least) = least else { return Ok(None) };

        let mut found = Box::pin(first_cold(searched, unpacker, least)).await?;
        if found.is_none() {
            found = first_warm(searched, unpacker, least, end).await?;
            if log.is_cold(warm_start) {
                continue; // the record may have left the disk meanwhile
            }
        }
        return Ok(found.filter(|found| found.offset < end));
    }
}

async fn largest_timestamp(
    log: &PartitionReader,
    unpacker: &Unpacker,
) -> Result<Option<i64>, Error> {
    let spans = spans(log, unpacker, 0, None).await?;
    let warm = spans.iter().map(|span| span.max_timestamp_ms).max();
    let Some((start, segments)) = log.tail.cold_at(0) else { return Ok(warm) };

    // The first segment may begin with deleted records.
    let whole = segments.segments().iter().filter(|segment| segment.extent.start >= start);
    let mut largest = whole.map(|segment| segment.extent.max_timestamp_ms).chain(warm).max();

    let mut from = start;
    loop {
        let least = largest.map_or(i64::MIN, |largest| largest.saturating_add(1));
        let Some(batches) = cold_candidates(log, &mut from, least).await? else { break };
        for batch in batches {
            let decoded = unpacker.decode(&batch.data).await;
            let timestamps = decoded.records.iter().flatten().map(|record| record.timestamp_ms);
            largest = largest.max(timestamps.max());
        }
    }
    Ok(largest)
}

/// Returns the batches that may have a timestamp from `least` on, of the next cold block that has
/// any, and moves `from` behind that block.
async fn cold_candidates(
    log: &PartitionReader,
    from: &mut u64,
    least: i64,
) -> Result<Option<Vec<LogBatch>>, Error> {
    let warm_start = log.warm_start();
    let may_match = |extent: &Extent| {
        extent.start < warm_start && (extent.max_timestamp_ms >= least || extent.has_undated)
    };
    let Some(block) = log.find_cold_block(*from, &may_match).await? else { return Ok(None) };
    let read = log.read_cold(block.start.max(*from), usize::MAX).await?;
    let Some(mut batches) = read else { return Ok(None) };

    *from = batches.last().map_or(block.end, LogBatch::end_offset);
    batches.retain(|batch| {
        let declared = max_timestamp_ms(&batch.data);
        (declared >= least || declared == UNSET) && !weir_records::is_emptied(&batch.data)
    });
    Ok(Some(batches))
}

/// Finds the first cold record whose timestamp is at least `wanted`.
async fn first_cold(
    log: &PartitionReader,
    unpacker: &Unpacker,
    wanted: i64,
) -> Result<Option<Timed>, Error> {
    let mut from = 0;
    let mut misses = 0;
    while let Some(batches) = cold_candidates(log, &mut from, wanted).await? {
        for batch in batches {
            let timestamp_ms = max_timestamp_ms(&batch.data);
            if timestamp_ms != UNSET && misses == MISSES_MAX {
                return Ok(Some(Timed {
                    offset: batch.base_offset,
                    timestamp_ms,
                    term: batch.term,
                }));
            }

            misses += usize::from(timestamp_ms != UNSET);
            let found = first_in(batch, unpacker, log.tail.start_offset(), wanted).await;
            if found.is_some() {
                return Ok(found);
            }
        }
    }
    Ok(None)
}

/// Finds the first record on the disk whose timestamp is at least `wanted`, unless it lies far
/// beyond `end`.
async fn first_warm(
    log: &PartitionReader,
    unpacker: &Unpacker,
    wanted: i64,
    end: u64,
) -> Result<Option<Timed>, Error> {
    // All readers share the spans.
    let all = log.uncommitted();
    let mut unsearched = VecDeque::new();
    let mut misses = 0;
    let mut searched = 0;
    while searched < end {
        if unsearched.is_empty() {
            unsearched = spans(&all, unpacker, searched, Some(wanted)).await?.into();
        }
        let Some(span) = unsearched.pop_front() else { break };
        searched = span.offsets.end;
        if span.max_timestamp_ms < wanted {
            continue;
        }

        let times = batch_times(log, unpacker, span.offsets.start).await?;
        for time in times.iter().filter(|time| time.max_timestamp_ms >= wanted) {
            let Some(batch) = batch_at(log, time.end_offset - 1).await? else { continue };
            if weir_records::is_emptied(&batch.data) {
                continue; // its transaction is aborted
            }
            if misses == MISSES_MAX {
                let offset = batch.base_offset;
                let timestamp_ms = time.max_timestamp_ms;
                return Ok(Some(Timed { offset, timestamp_ms, term: batch.term }));
            }
            misses += 1;
            let found = first_in(batch, unpacker, log.tail.start_offset(), wanted).await;
            if found.is_some() {
                return Ok(found);
            }
        }
    }
    Ok(None)
}

/// Finds the first record of a batch from offset `start` on whose timestamp is at least `wanted`.
async fn first_in(batch: LogBatch, unpacker: &Unpacker, start: u64, wanted: i64) -> Option<Timed> {
    let LogBatch { base_offset, term, data, .. } = batch;
    let memory = unpacker.reserve(Unpacker::need(&data)).await;
    let batch = data.clone();
    let find = move || {
        let _memory = memory;
        let timed = |offset, timestamp_ms| Timed { offset, timestamp_ms, term };
        let all = weir_records::decode_as(&batch, |delta, record| {
            timed(base_offset + delta as u64, record.timestamp_ms)
        });
        // A reader must not skip records that only this broker cannot decode.
        let all =
            all.unwrap_or_else(|_| vec![timed(base_offset.max(start), max_timestamp_ms(&batch))]);
        all.into_iter().find(|record| record.offset >= start && record.timestamp_ms >= wanted)
    };
    unpacker.run_decoding(&data, find).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{publish::forward, testing};
    use weir_core::hash::mix;
    use weir_records::{Compression, Record};

    #[tokio::test(flavor = "multi_thread")]
    async fn headers_with_false_timestamps_do_not_make_a_search_read_the_whole_log() {
        let engine = testing::start().await;
        let log = engine.view.partition(engine.create_topic(1).await[0]).unwrap();
        let honest = weir_records::encode(&[Record::default()], Compression::None, None);
        let mut batch = honest.unwrap().to_vec();
        batch[35..43].copy_from_slice(&i64::MAX.to_be_bytes());
        weir_records::seal(&mut batch);
        for batch in vec![batch; MISSES_MAX + 2] {
            forward::append(&engine, "default/t", 0, batch.into(), forward::Limit::Topic)
                .await
                .unwrap();
        }
        let found = timestamp(&log, &engine.unpacker, Some(1)).await.unwrap();
        assert_eq!(found.map(|found| found.offset), Some(MISSES_MAX as u64));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn timestamps_without_an_order_are_found_as_by_reading_every_record() {
        let engine = testing::start().await;
        let group = engine.create_topic(1).await[0];
        let (log, mut all) = (engine.view.partition(group).unwrap(), Vec::new());
        for round in 0..30 {
            let record = |at| Record { timestamp_ms: (mix(at) % 500) as i64, ..Default::default() };
            let records: Vec<_> = (3 * round..3 * round + 3).map(record).collect();
            all.extend(records.iter().map(|record| record.timestamp_ms));
            let batch = weir_records::encode(&records, Compression::Lz4, None).unwrap();
            forward::append(&engine, "default/t", 0, batch, forward::Limit::Topic).await.unwrap();
            if round % 7 == 6 {
                engine.driver.delete_records(group, round / 7 * 9).await.unwrap();
                log.tail.evict(round, 0);
            }
            let kept = || (0..).zip(all.iter().copied()).skip(log.tail.start_offset() as usize);
            for wanted in (0..=500).step_by(20).map(Some).chain([None]) {
                let least = wanted.or(kept().map(|(_, timestamp)| timestamp).max()).unwrap();
                let found = timestamp(&log, &engine.unpacker, wanted).await.unwrap();
                let expected = kept().find(|(_, timestamp)| *timestamp >= least);
                assert_eq!(found.map(|f| (f.offset, f.timestamp_ms)), expected, "{wanted:?}");
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_search_reads_the_index_only_up_to_its_answer() {
        let engine = testing::start().await;
        let log = engine.view.partition(engine.create_topic(1).await[0]).unwrap();
        for timestamp_ms in 0..20 {
            let record = Record { timestamp_ms, ..Default::default() };
            let batch = weir_records::encode(&[record], Compression::None, None).unwrap();
            forward::append(&engine, "default/t", 0, batch, forward::Limit::Topic).await.unwrap();
        }

        for (wanted, spans_read) in [(1, 1), (9, 3), (5, 3), (19, 5)] {
            let found = timestamp(&log, &engine.unpacker, Some(wanted)).await.unwrap();
            assert_eq!(found.map(|found| found.timestamp_ms), Some(wanted));
            assert_eq!(log.spans.lock().await.len(), spans_read);
        }
    }
}
