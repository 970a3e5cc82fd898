//! Reads the stored batches of several partitions in the order of their append times.

use super::gap::{Cause, Gap};
use super::log::{BUFFERED_BYTES_MAX, CONCURRENT_MAX, Fetched, answer_bytes, end_of};
use super::query::Span;
use futures::{StreamExt as _, stream};
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::ops::Range;
use std::time::Duration;
use weir_client::consumer::Message;
use weir_client::{Client, Error};
use weir_proto::v1;

/// Offsets by which the first fetch of a partition goes back. Each further one goes back twice as
/// far as the last one has read.
const WINDOW_FIRST: u64 = 64;
/// Time that a new leader gets to learn that stored records are committed.
const WAIT: Duration = Duration::from_secs(1);

/// Order of reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Oldest first.
    Forward,
    /// Newest first.
    Backward,
}

/// Successive offsets of one partition.
pub(super) struct Chunk {
    /// Index of the partition's span.
    pub(super) span: usize,
    pub(super) offsets: Range<u64>,
    /// Size of their batch.
    pub(super) bytes: usize,
    /// In the order of reading.
    pub(super) messages: Result<Vec<Message>, Gap>,
}

struct Lane {
    /// Offsets that were not returned yet.
    unread: Span,
    /// The next batches, in the order of reading.
    batches: VecDeque<v1::Batch>,
    /// Offsets by which the next backward fetch goes back.
    window: u64,
}

pub(super) struct Merge {
    client: Client,
    direction: Direction,
    lanes: Vec<Lane>,
    /// The lanes whose next batch has a known time; the greatest is read next.
    ranked: BinaryHeap<(i128, usize)>,
    /// The other lanes that have unread offsets.
    unranked: BTreeSet<usize>,
    /// The lane that is read next, if its batches were dropped to save memory.
    due: Option<usize>,
    buffered_bytes: usize,
}

impl Merge {
    pub(super) fn new(client: &Client, spans: &[Span], direction: Direction) -> Self {
        let lane = |span: &Span| Lane {
            unread: span.clone(),
            batches: VecDeque::new(),
            window: WINDOW_FIRST,
        };
        Self {
            client: client.clone(),
            direction,
            lanes: spans.iter().map(lane).collect(),
            ranked: BinaryHeap::new(),
            unranked: (0..spans.len()).filter(|at| !spans[*at].offsets.is_empty()).collect(),
            due: None,
            buffered_bytes: 0,
        }
    }

    /// Returns true if all offsets were returned.
    pub(super) fn is_done(&self) -> bool {
        self.ranked.is_empty() && self.unranked.is_empty()
    }

    /// Returns the next offsets. This function is cancellation-safe.
    pub(super) async fn next(&mut self) -> Result<Option<Chunk>, Error> {
        loop {
            if let Some(absent) = self.fetch_unranked().await? {
                return Ok(Some(absent));
            }
            let Some((_, at)) = self.ranked.pop() else { return Ok(None) };
            let Some(batch) = self.lanes[at].batches.pop_front() else {
                self.due = Some(at);
                self.unranked.insert(at);
                continue;
            };
            self.buffered_bytes -= batch.batch.len();
            let Span { log, offsets: unread, .. } = &self.lanes[at].unread;
            let offsets = match self.direction {
                Direction::Forward => unread.start..end_of(&batch).min(unread.end),
                Direction::Backward => batch.base_offset.max(unread.start)..unread.end,
            };
            let mut messages = log.decode(&batch, &offsets);
            if let (Ok(messages), Direction::Backward) = (&mut messages, self.direction) {
                messages.reverse();
            }
            self.advance(at, &offsets);
            return Ok(Some(Chunk { span: at, offsets, bytes: batch.batch.len(), messages }));
        }
    }

    /// Learns the time of each lane's next batch. Returns early with offsets that have no batch.
    async fn fetch_unranked(&mut self) -> Result<Option<Chunk>, Error> {
        let bytes = answer_bytes(self.lanes.len());
        let mut calls = Vec::new();
        for &at in &self.unranked {
            let client = self.client.clone();
            let unread = self.lanes[at].unread.clone();
            let window = (self.direction == Direction::Backward).then_some(self.lanes[at].window);
            calls.push(async move { (at, next_batches(&client, &unread, window, bytes).await) });
        }
        let mut calls = stream::iter(calls).buffer_unordered(CONCURRENT_MAX);
        while let Some((at, fetched)) = calls.next().await {
            let fetched = fetched?;
            self.unranked.remove(&at);
            match fetched {
                Fetched::Batches(batches, _) if batches.is_empty() => {
                    let offsets = self.lanes[at].unread.offsets.clone();
                    self.advance(at, &offsets);
                    return Ok(Some(Chunk { span: at, offsets, bytes: 0, messages: Ok(vec![]) }));
                }
                Fetched::Batches(batches, _) => self.buffer(at, batches),
                Fetched::StartsAt(start) => {
                    let Span { log, offsets: unread, .. } = &self.lanes[at].unread;
                    let offsets = unread.start..start.min(unread.end);
                    let messages = Err(log.gap(offsets.clone(), Cause::Deleted));
                    self.advance(at, &offsets);
                    return Ok(Some(Chunk { span: at, offsets, bytes: 0, messages }));
                }
            }
        }
        Ok(None)
    }

    fn buffer(&mut self, at: usize, mut batches: Vec<v1::Batch>) {
        let lane = &mut self.lanes[at];
        lane.window = 2 * batches.iter().map(|batch| u64::from(batch.count)).sum::<u64>();
        if self.direction == Direction::Backward {
            batches.reverse();
        }
        let bytes: usize = batches.iter().map(|batch| batch.batch.len()).sum();
        lane.batches = batches.into();
        self.rank(at);
        if self.due.take() == Some(at) || self.buffered_bytes + bytes <= BUFFERED_BYTES_MAX {
            self.buffered_bytes += bytes;
        } else {
            self.lanes[at].batches.clear();
        }
    }

    fn advance(&mut self, at: usize, read: &Range<u64>) {
        let unread = &mut self.lanes[at].unread.offsets;
        match self.direction {
            Direction::Forward => unread.start = read.end,
            Direction::Backward => unread.end = read.start,
        }
        if !unread.is_empty() {
            self.rank(at);
        }
    }

    fn rank(&mut self, at: usize) {
        let Some(next) = self.lanes[at].batches.front() else {
            self.unranked.insert(at);
            return;
        };
        // Equal times are ordered by lane, so that one direction is the reverse of the other.
        let rank = (i128::from(next.append_time_ms) << 32) + at as i128;
        self.ranked.push((if self.direction == Direction::Forward { -rank } else { rank }, at));
    }
}

/// Returns the first batches of a span or, with a window, its last ones. Brokers leave out batches
/// that compaction has emptied; if the span has no others, none is returned.
async fn next_batches(
    client: &Client,
    span: &Span,
    window: Option<u64>,
    bytes: u32,
) -> Result<Fetched, Error> {
    let Range { start, mut end } = span.offsets;
    let before = |end: u64, count: u64| end.saturating_sub(count.max(1)).max(start);
    let mut from = window.map_or(start, |window| before(end, window));
    loop {
        let (mut batches, high_watermark) = match span.log.fetch(client, from, bytes, WAIT).await? {
            Fetched::StartsAt(first) if window.is_some() && first < end => {
                from = first;
                continue;
            }
            deleted @ Fetched::StartsAt(_) => return Ok(deleted),
            Fetched::Batches(batches, high_watermark) => (batches, high_watermark),
        };
        let reached = batches.last().map_or(from, end_of);
        batches.retain(|batch| batch.base_offset < end);
        if reached < end && batches.is_empty() {
            tokio::time::sleep(WAIT).await;
        } else if reached < end && window.is_some() {
            // The window is larger than an answer; the next one has as many offsets as fit.
            from = before(end, reached.saturating_sub(from)).max(reached);
        } else if batches.is_empty() && from > start {
            (from, end) = (before(from, 2 * (end - from)), from);
        } else {
            return Ok(Fetched::Batches(batches, high_watermark));
        }
    }
}
