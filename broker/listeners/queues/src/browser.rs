//! Reads the unacknowledged messages of a queue, and leases none. The leader tells which those are,
//! and the log has their records.

use crate::getter::Getter;
use std::collections::VecDeque;
use std::time::Duration;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::Position;
use weir_engine::memory::budget::{Answers, Held};
use weir_engine::memory::unpack::LogRecord;
use weir_engine::queues::FoundQueue;
use weir_engine::subscribe::selection::is_routed_to;
use weir_engine::subscribe::selector::Selector;
use weir_gateway::message::{EXPIRES_MS, instant_ms};
use weir_gateway::{Gateway, Records};
use weir_records::Record;

/// Longest wait for records, during which a listener may not read its connection.
const FETCH_WITHIN: Duration = Duration::from_secs(30);

/// Reads a queue's messages without leasing them, in log order and regardless of their priorities.
pub struct Browser {
    gateway: Gateway,
    getter: Getter,
    queue: FoundQueue,
    answers: Answers,
    /// that of the subscription, and its own
    selectors: Vec<Selector>,
    /// The partitions that are left, by topic id and number. The last one is being read.
    partitions: Vec<(u64, u32)>,
    next_offset: u64,
    /// End of the offsets from `next_offset` on that are known to be unacknowledged.
    pending_end: u64,
    fetched: VecDeque<LogRecord>,
    _held: Option<Held>,
}

impl Browser {
    /// Begins at the oldest message of a queue that was found for `Consume`.
    pub async fn open(
        gateway: &Gateway,
        queue: FoundQueue,
        selector: &str,
        answers: &Answers,
    ) -> Result<Self, Error> {
        let spec = &queue.subscription.spec;
        if !spec.filter.is_empty() {
            let text = "a subscription with a filter cannot be browsed; use weir subscription peek";
            return Err(Error::new(ErrorKind::InvalidMode, text));
        }
        Selector::check(selector)?;
        let selectors = [Selector::parse(&spec.selector)?, Selector::parse(selector)?];
        let getter = Getter::open(gateway, &queue, answers).await?;
        Ok(Self {
            gateway: gateway.clone(),
            partitions: getter.ledger().in_turn().into_iter().rev().collect(),
            getter,
            queue,
            answers: answers.clone(),
            selectors: selectors.into_iter().flatten().collect(),
            next_offset: 0,
            pending_end: 0,
            fetched: VecDeque::new(),
            _held: None,
        })
    }

    /// Returns the next message, or `None` from the first time that there is none.
    pub async fn next(&mut self) -> Result<Option<Record>, Error> {
        while let Some(&partition) = self.partitions.last() {
            tokio::task::coop::consume_budget().await;
            if self.next_offset >= self.pending_end {
                match self.getter.pending(partition, self.next_offset).await? {
                    Some(range) => (self.next_offset, self.pending_end) = (range.start, range.end),
                    None => self.end_partition(),
                }
            } else if let Some(first) = self.fetched.front() {
                if first.offset >= self.pending_end {
                    self.next_offset = self.pending_end;
                } else if let Some(LogRecord { offset, record, .. }) = self.fetched.pop_front()
                    && offset >= self.next_offset
                {
                    self.next_offset = offset + 1;
                    if self.shows(partition.0, &record) {
                        return Ok(Some(record));
                    }
                }
            } else {
                self.fetch(partition).await?;
            }
        }
        Ok(None)
    }

    /// Frees its memory. What it had read ahead is read again.
    pub fn rest(&mut self) {
        (self.fetched, self._held) = (VecDeque::new(), None);
    }

    fn end_partition(&mut self) {
        self.partitions.pop();
        self.fetched.clear();
        (self.next_offset, self.pending_end, self._held) = (0, 0, None);
    }

    async fn fetch(&mut self, (topic_id, partition): (u64, u32)) -> Result<(), Error> {
        self._held = None;
        let topic = self.gateway.broker().topic_name(topic_id).unwrap_or_default();
        let from = Position { topic, topic_id, partition, offset: self.next_offset };
        // each question to the leader checks the grant to consume
        let session = self.gateway.broker().queues.authorize_browsing(&self.queue, &from.topic)?;
        let fetch = self.gateway.fetch(&session, &from, Duration::ZERO, &self.answers);
        let text = "the connection has no memory for browsing; receive its other messages first";
        let fetched = tokio::time::timeout(FETCH_WITHIN, fetch).await;
        match fetched.map_err(|_| Error::new(ErrorKind::Overloaded, text))? {
            Ok(Records { records, next_offset, held, .. }) => {
                match records.first() {
                    Some(_) => (self.fetched, self._held) = (records.into(), Some(held)),
                    None if next_offset > from.offset => self.next_offset = next_offset,
                    None => self.end_partition(),
                }
                Ok(())
            }
            // consumers have acknowledged it meanwhile
            Err(error) if error.kind == ErrorKind::OffsetOutOfRange => {
                (self.next_offset, self.pending_end) = (from.offset + 1, 0);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn shows(&self, topic_id: u64, record: &Record) -> bool {
        let topic = self.gateway.broker().topic_name(topic_id).unwrap_or_default();
        let of = &self.queue.subscription;
        let expires_ms = record.header(EXPIRES_MS).and_then(|text| instant_ms(text));
        expires_ms.is_none_or(|ms| ms > weir_records::now_ms())
            && is_routed_to(record, &topic, of.name.as_bytes(), &of.spec.routing_keys)
            && self.selectors.iter().all(|selector| selector.selects(record))
    }
}
