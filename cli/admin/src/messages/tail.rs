//! Follows the ends of partitions. Each has one fetch or one unread answer at a time.

use super::gap::{Cause, Event};
use super::log::{Fetched, Log, answer_bytes, end_of};
use super::query::{Query, Span};
use super::sampler::Sampler;
use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use weir_client::{Client, Error};
use weir_proto::v1;

/// Fetches that wait at one time: half of the calls that a broker allows a connection.
const WAITING_MAX: usize = 512;
/// Time for which a fetch waits for messages.
const WAIT: Duration = Duration::from_secs(10);
/// The same if partitions must take turns.
const WAIT_IN_TURN: Duration = Duration::from_millis(200);
/// Interval at which new topics and partitions are looked for.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(5);

/// The result of a task.
enum Finished {
    /// A fetch at an offset.
    Fetch(Log, u64, Result<Fetched, Error>),
    /// A refresh of the client's metadata.
    Refresh,
}

/// The unread part of an answer.
struct Answer {
    log: Log,
    offset: u64,
    high_watermark: u64,
    batches: VecDeque<v1::Batch>,
    shown: u32,
}

pub(super) struct Tail {
    client: Client,
    query: Query,
    sampler: Option<Sampler>,
    /// Partitions and offsets for which no fetch was started yet.
    new: Vec<(Log, u64)>,
    /// All partitions that were followed, by topic id and number.
    known: HashSet<(u64, u32)>,
    /// Those that were found later and have not answered yet. Their logs may start anywhere.
    found: HashSet<(u64, u32)>,
    tasks: JoinSet<Finished>,
    turns: Arc<Semaphore>,
    answer: Option<Answer>,
}

impl Tail {
    /// Prepares to read what follows the spans. Nothing is fetched before [`Self::next`].
    pub(super) fn new(client: &Client, query: &Query, spans: &[Span], rate: Option<u32>) -> Self {
        let after = |span: &Span| (span.log.clone(), span.offsets.end.max(span.offsets.start));
        let mut tail = Self {
            client: client.clone(),
            query: query.clone(),
            sampler: rate.map(|rate| Sampler::new(rate, Instant::now())),
            new: spans.iter().map(after).collect(),
            known: spans.iter().map(|span| (span.log.topic_id, span.log.partition)).collect(),
            found: HashSet::new(),
            tasks: JoinSet::new(),
            turns: Arc::new(Semaphore::new(WAITING_MAX)),
            answer: None,
        };
        tail.refresh_later();
        tail
    }

    /// Returns the events of the next batch, which may be none. This function is cancellation-safe.
    pub(super) async fn next(&mut self) -> Result<Vec<Event>, Error> {
        for (log, offset) in std::mem::take(&mut self.new) {
            self.fetch(log, offset, None);
        }
        self.load_schemas().await;
        if let Some(answer) = self.answer.take() {
            return Ok(self.read(answer));
        }
        match self.tasks.join_next().await.and_then(Result::ok).ok_or(Error::Closed)? {
            Finished::Fetch(log, offset, Ok(Fetched::Batches(batches, high_watermark))) => {
                self.found.remove(&(log.topic_id, log.partition));
                let batches = batches.into();
                self.answer = Some(Answer { log, offset, high_watermark, batches, shown: 0 });
            }
            Finished::Fetch(log, offset, Ok(Fetched::StartsAt(start))) => {
                let gap = log.gap(offset..start, Cause::Deleted);
                let is_first = self.found.remove(&(log.topic_id, log.partition));
                self.fetch(log, start, None);
                return Ok(Vec::from_iter((!is_first).then_some(Event::Gap(gap))));
            }
            // A pattern outlives its topics.
            Finished::Fetch(_, _, Err(Error::Refused { reason, .. }))
                if weir_pattern::is_pattern(&self.query.topic)
                    && matches!(reason.as_str(), "NO_TOPIC" | "TOPIC_RECREATED") => {}
            Finished::Fetch(_, _, Err(error)) => return Err(error),
            Finished::Refresh => {
                for log in self.query.logs(&self.client.cluster()) {
                    if self.known.insert((log.topic_id, log.partition)) {
                        self.found.insert((log.topic_id, log.partition));
                        self.new.push((log, 0));
                    }
                }
                self.refresh_later();
            }
        }
        Ok(Vec::new())
    }

    /// Loads the schemas of the next batch, which stays in place in case the caller is cancelled.
    async fn load_schemas(&self) {
        let schemas = &self.query.filter.schemas;
        if schemas.registry().is_some()
            && let Some(answer) = &self.answer
            && let Some(batch) = answer.batches.front()
            && let Ok(messages) = answer.log.decode(batch, &(answer.offset..end_of(batch)))
        {
            schemas.load(&messages).await;
        }
    }

    /// Reads the next batch of an answer, or fetches the next answer.
    fn read(&mut self, mut answer: Answer) -> Vec<Event> {
        let Some(batch) = answer.batches.pop_front() else {
            self.fetch(answer.log, answer.offset, None);
            return Vec::new();
        };
        let offsets = answer.offset..end_of(&batch);
        let now = Instant::now();
        if self.sampler.as_mut().is_some_and(|s| !s.admits_batch(batch.batch.len(), now)) {
            return vec![self.skip(answer, offsets.start, offsets.end)];
        }
        let mut events = Vec::new();
        let messages = answer.log.decode(&batch, &offsets).unwrap_or_else(|gap| {
            events.push(Event::Gap(gap));
            Vec::new()
        });
        for message in messages {
            if !self.query.filter.matches(&message) {
                continue;
            }
            if self.sampler.as_mut().is_some_and(|s| !s.admits_message(answer.shown)) {
                events.push(self.skip(answer, message.offset, offsets.end));
                return events;
            }
            answer.shown += 1;
            events.push(Event::Message(message));
        }
        self.answer = Some(Answer { offset: offsets.end, ..answer });
        events
    }

    /// Skips from an offset to the end of the log, which is at least `batch_end`.
    fn skip(&mut self, answer: Answer, from: u64, batch_end: u64) -> Event {
        let end = answer.high_watermark.max(batch_end);
        let gap = answer.log.gap(from..end, Cause::Sampled);
        let resumes = self.sampler.as_mut().map(Sampler::skip);
        self.fetch(answer.log, end, resumes);
        Event::Gap(gap)
    }

    fn fetch(&mut self, log: Log, offset: u64, not_before: Option<Instant>) {
        let client = self.client.clone();
        let turns = self.turns.clone();
        let bytes = answer_bytes(self.known.len());
        let wait = if self.known.len() > WAITING_MAX { WAIT_IN_TURN } else { WAIT };
        self.tasks.spawn(async move {
            if let Some(time) = not_before {
                tokio::time::sleep_until(time).await;
            }
            let _turn = turns.acquire().await;
            let fetched = log.fetch(&client, offset, bytes, wait).await;
            Finished::Fetch(log, offset, fetched)
        });
    }

    fn refresh_later(&mut self) {
        let client = self.client.clone();
        self.tasks.spawn(async move {
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
            let _ = client.refresh().await; // the fetches report a cluster that is away
            Finished::Refresh
        });
    }
}
