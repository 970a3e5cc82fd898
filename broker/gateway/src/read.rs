//! Reading the logs of a topic by offset, at any broker.

use crate::gateway::{CALLS_MAX, Gateway};
use crate::isolation::Isolation;
use crate::leader::{Leader, record_bytes};
use crate::links::Caller;
use crate::nearby::LastTimeout;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use std::fmt::{self, Display, Formatter};
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;
use tokio::task::JoinSet;
use weir_engine::TopicRoute;
use weir_engine::error::{Error, ErrorKind};
use weir_engine::facade::fetch::{Offsets, Position, TopicPartition};
use weir_engine::memory::Reservation;
use weir_engine::memory::budget::{Answers, Held};
use weir_engine::memory::unpack::{LogRecord, Unpacker};
use weir_engine::model::LogBatch;
use weir_engine::subscribe::response::owned;
use weir_security::{Action, Session};

/// Memory of decoded records after which a fetch ends, in bytes.
const DECODED_BYTES: usize = 1 << 20;
/// Longest wait of a fetch.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Interval at which an idle reader looks for new partitions.
const GROWTH_INTERVAL: Duration = Duration::from_secs(1);

/// Start of a reader.
#[derive(Clone, Debug)]
pub enum ReadFrom {
    /// The oldest retained records.
    Earliest,
    /// The ends of the logs.
    Latest,
    /// The first records that were appended at or after this time, in ms since the epoch.
    Time(u64),
    /// The position of an earlier reader. Partitions that it lacks are read from offset 0.
    Position(ReadPosition),
    /// An offset in the only partition that is read.
    Offset(u64),
}

/// Restricts a reader. By default it follows all partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadScope {
    /// The only partition to read.
    pub partition: Option<u32>,
    /// Whether it ends after the records that exist when it is opened. Its last fetch may also
    /// return later ones.
    pub stops_at_end: bool,
}

/// A position in all partitions of a topic. Its text is `TOPICID-OFFSET.OFFSET.OFFSET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadPosition {
    /// Id of the topic.
    pub topic_id: u64,
    /// Next offset of each partition.
    pub offsets: Vec<u64>,
}

impl ReadPosition {
    fn offset(&self, partition: u32) -> u64 {
        self.offsets.get(partition as usize).copied().unwrap_or(0)
    }

    /// Sets the next offset of a partition, which may be new.
    pub fn advance(&mut self, partition: u32, next_offset: u64) {
        self.offsets.resize(self.offsets.len().max(partition as usize + 1), 0);
        self.offsets[partition as usize] = next_offset;
    }
}

impl Display for ReadPosition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.topic_id)?;
        let separators = std::iter::once('-').chain(std::iter::repeat('.'));
        separators.zip(&self.offsets).try_for_each(|(before, at)| write!(f, "{before}{at}"))
    }
}

impl FromStr for ReadPosition {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let position = text.split_once('-').and_then(|(id, offsets)| {
            let offsets = offsets.split('.').map(|at| at.parse().ok()).collect::<Option<_>>()?;
            Some(Self { topic_id: id.parse().ok()?, offsets })
        });
        let text = "the position is invalid; pass it on exactly as it was received";
        position.ok_or_else(|| Error::new(ErrorKind::InvalidOffsets, text))
    }
}

/// Records of one partition. Batches that cannot be decoded are left out.
#[derive(Debug)]
pub struct Records {
    /// Partition of the topic.
    pub partition: u32,
    /// The records in order.
    pub records: Vec<LogRecord>,
    /// Offset at which reading continues.
    pub next_offset: u64,
    /// Offset after the last committed record. For a session with a zone, it may be a follower's.
    pub high_watermark: u64,
    /// Memory of the records in the budget.
    pub held: Held,
}

/// Reads all partitions of a topic, through failovers. It is one fetch ahead in each partition.
pub struct Reader {
    caller: Caller,
    answers: Answers,
    topic: String,
    position: ReadPosition,
    /// partitions that it has yet to start, once they exist
    unstarted: Range<u32>,
    /// where it stops, unless it follows the topic
    end: Option<ReadPosition>,
    fetches: JoinSet<Result<Records, Error>>,
    partitions: Reservation,
    last_timeout: LastTimeout,
    isolation: Isolation,
}

impl Reader {
    /// The position after all records that were returned.
    pub fn position(&self) -> &ReadPosition {
        &self.position
    }

    /// Waits for at least one record. The call may be cancelled. An error is final.
    pub async fn next(&mut self) -> Result<Records, Error> {
        self.next_within().await?.ok_or_else(Error::stopping)
    }

    /// As [`Self::next`], but returns `None` at the end of its [`ReadScope`].
    pub async fn next_within(&mut self) -> Result<Option<Records>, Error> {
        loop {
            self.start_new_partitions()?;
            let started = self.unstarted.start.saturating_sub(self.fetches.len() as u32);
            let partitions = (started..self.unstarted.start).map(|at| (self.topic.as_str(), at));
            self.isolation.check(self.caller.broker(), partitions)?;

            let next = tokio::time::timeout(GROWTH_INTERVAL, self.fetches.join_next()).await;
            let Ok(next) = next else { continue };
            let Some(next) = next else { return Ok(None) };
            let next = next.map_err(|_| Error::stopping())??;

            let Records { partition, next_offset, .. } = next;
            let unread = self.position.offset(partition) + 1;
            self.position.advance(partition, next_offset);
            let has_more =
                |end: &ReadPosition| (unread..end.offset(partition)).contains(&next_offset);
            if self.end.as_ref().is_none_or(has_more) {
                self.start(partition);
            }
            if !next.records.is_empty() {
                return Ok(Some(next));
            }
        }
    }

    fn start_new_partitions(&mut self) -> Result<(), Error> {
        for partition in self.unstarted.clone() {
            // the first fetch reports a deleted topic
            let exists = self.caller.broker().partition_route(&self.topic, partition).is_some();
            if !exists && !self.fetches.is_empty() {
                break;
            }
            self.caller.enlarge(&mut self.partitions, self.fetches.len() + 1)?;
            self.start(partition);
            self.unstarted.start += 1;
        }
        Ok(())
    }

    fn start(&mut self, partition: u32) {
        let wait = if self.end.is_some() { Duration::ZERO } else { WAIT_MAX };
        let offset = self.position.offset(partition);
        let topic_id = self.position.topic_id;
        let from = Position { topic: self.topic.clone(), topic_id, partition, offset };
        let caller = self.caller.clone();
        let answers = self.answers.clone();
        let last_timeout = self.last_timeout.clone();
        self.fetches.spawn(async move {
            loop {
                match fetch(&caller, &from, wait, &answers, &last_timeout).await {
                    Err(error) if error.is_transient() => {}
                    Err(Error { kind: ErrorKind::Throttled | ErrorKind::Overloaded, .. }) => {}
                    fetched => return fetched,
                }
                tokio::time::sleep(weir_follow::BACKOFF_MAX).await;
            }
        });
    }
}

impl Gateway {
    /// Opens a reader of all partitions of a topic, including those that are added later.
    pub fn read<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a str,
        from: ReadFrom,
        answers: &'a Answers,
    ) -> BoxFuture<'a, Result<Reader, Error>> {
        self.read_within(session, topic, from, ReadScope::default(), answers)
    }

    /// Opens a reader of a part of a topic.
    pub fn read_within<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a str,
        from: ReadFrom,
        scope: ReadScope,
        answers: &'a Answers,
    ) -> BoxFuture<'a, Result<Reader, Error>> {
        Box::pin(async move {
            let route = self
                .broker()
                .once_known(|| self.broker().topic_route(session, Action::Read, topic))
                .await?;
            route.check(topic, 0, scope.partition)?;
            let read = scope.partition.map_or(0..route.partitions, |only| only..only + 1);
            let caller = self.admit(session).await?;
            let partitions = caller.reserve(read.len())?;

            let locate = |from| self.locate(session, (topic, route), read.clone(), from);
            let position = locate(from).await?;
            let end = if scope.stops_at_end { Some(locate(ReadFrom::Latest).await?) } else { None };
            let may_grow = scope.partition.is_none() && end.is_none();
            Ok(Reader {
                caller,
                answers: answers.clone(),
                topic: topic.to_owned(),
                position,
                unstarted: if may_grow { 0..u32::MAX } else { read },
                end,
                fetches: JoinSet::new(),
                last_timeout: LastTimeout::default(),
                isolation: Isolation::of_stream(),
                partitions,
            })
        })
    }

    /// Finds a start in some partitions.
    async fn locate(
        &self,
        session: &Session,
        (topic, route): (&str, TopicRoute),
        partitions: Range<u32>,
        from: ReadFrom,
    ) -> Result<ReadPosition, Error> {
        let mut position = ReadPosition { topic_id: route.id, offsets: Vec::new() };
        match from {
            ReadFrom::Position(ReadPosition { topic_id, offsets }) => {
                route.check(topic, topic_id, (offsets.len() as u32).checked_sub(1))?;
                self.check_retained(session, topic, partitions, &offsets).await?;
                position.offsets = offsets;
            }
            ReadFrom::Offset(_) if partitions.len() > 1 => {
                let text = format!("{topic} has several partitions; name that of the offset");
                return Err(Error::new(ErrorKind::PartitionNotSet, text));
            }
            ReadFrom::Offset(offset) => position.advance(partitions.start, offset),
            ReadFrom::Earliest | ReadFrom::Latest | ReadFrom::Time(_) => {
                let time_ms = if let ReadFrom::Time(time_ms) = from { Some(time_ms) } else { None };
                let is_earliest = matches!(from, ReadFrom::Earliest);
                let all: Vec<Offsets> = futures::stream::iter(partitions.clone())
                    .map(|partition| self.offsets(session, topic, partition, time_ms))
                    .buffered(CALLS_MAX)
                    .try_collect()
                    .await?;
                for (partition, Offsets { start, found, .. }) in partitions.zip(all) {
                    position.advance(partition, if is_earliest { start } else { found });
                }
            }
        }
        Ok(position)
    }

    /// Refuses offsets that retention has removed. A reader reports all other failures later.
    async fn check_retained(
        &self,
        session: &Session,
        topic: &str,
        partitions: Range<u32>,
        offsets: &[u64],
    ) -> Result<(), Error> {
        let check = |partition: usize| async move {
            match self.offsets(session, topic, partition as u32, None).await {
                Ok(Offsets { start, .. }) if offsets[partition] < start => {
                    let text = format!(
                        "retention has removed the position in partition {partition}; use a new one"
                    );
                    Err(Error::new(ErrorKind::OffsetOutOfRange, text))
                }
                _ => Ok(()),
            }
        };
        let known = partitions.start as usize..offsets.len().min(partitions.end as usize);
        futures::stream::iter(known).map(check).buffered(CALLS_MAX).try_collect().await
    }

    /// Reads about 256 KiB of one partition. Waits for the first record, at most 30 s.
    pub fn fetch<'a>(
        &'a self,
        session: &'a Session,
        from: &'a Position,
        wait: Duration,
        answers: &'a Answers,
    ) -> BoxFuture<'a, Result<Records, Error>> {
        Box::pin(async move {
            self.broker().topic_route(session, Action::Read, &from.topic)?;
            let caller = self.admit(session).await?;
            fetch(&caller, from, wait.min(WAIT_MAX), answers, &LastTimeout::default()).await
        })
    }

    /// Returns the ends of a log, and the first offset at or after a time in ms since the epoch.
    pub fn offsets<'a>(
        &'a self,
        session: &'a Session,
        topic: &'a str,
        partition: u32,
        time_ms: Option<u64>,
    ) -> BoxFuture<'a, Result<Offsets, Error>> {
        Box::pin(async move {
            let topic_id = self.broker().topic_route(session, Action::Read, topic)?.id;
            let of = TopicPartition { topic: topic.to_owned(), topic_id, partition };
            let caller = &self.caller(session.clone());
            let offsets = |leader: Leader| leader.offsets(caller, of.clone(), time_ms);
            caller.at_leader((topic, partition), Duration::ZERO, offsets).await
        })
    }
}

async fn fetch(
    caller: &Caller,
    from: &Position,
    wait: Duration,
    answers: &Answers,
    last_timeout: &LastTimeout,
) -> Result<Records, Error> {
    let mut reserved: Option<Held> = None;
    loop {
        // a local leader reserves for the same connection, and must not wait for `reserved`
        let own = reserved.is_some().then(|| caller.broker().budget().answers(Default::default()));
        let (batches, high_watermark) =
            caller.fetch_batches(from, wait, own.as_ref().unwrap_or(answers), last_timeout).await?;
        let fetched = batches.iter().map(|batch| batch.data.len()).sum();
        let undecoded = caller.reserve_undecoded(fetched)?;
        let bytes_max = reserved.as_ref().map_or(DECODED_BYTES, Held::bytes);
        let (records, next_offset, bytes) =
            decode(caller.broker().unpacker(), batches, from.offset, bytes_max).await;
        drop(undecoded);
        let held = reserved.filter(|held| held.bytes() >= bytes);
        if let Some(held) = held.or_else(|| answers.try_take(bytes)) {
            let partition = from.partition;
            return Ok(Records { partition, records, next_offset, high_watermark, held });
        }
        drop(records); // no memory is used while waiting
        reserved = Some(answers.take(bytes).await);
    }
}

/// Decodes records from offset `next` on: those that fit into `bytes_max`, and at least one.
/// Returns them with the following offset and their memory in bytes.
async fn decode(
    unpacker: &Unpacker,
    batches: Vec<LogBatch>,
    mut next: u64,
    bytes_max: usize,
) -> (Vec<LogRecord>, u64, usize) {
    let mut records = Vec::new();
    let mut bytes = 0;
    for batch in batches {
        let unpacked = unpacker.decode(&batch.data).await;
        let offsets = (0..).map_while(|index| Some(batch.base_offset + unpacked.delta(index)?));
        let all = offsets.zip(unpacked.records.iter().flatten());
        for (offset, record) in all.filter(|(offset, _)| *offset >= next) {
            let size = size_of::<LogRecord>() + record_bytes(record);
            if bytes > 0 && bytes + size > bytes_max {
                return (records, offset, bytes);
            }
            bytes += size;
            let record = owned(record.clone());
            records.push(LogRecord { offset, append_time_ms: batch.append_time_ms, record });
        }
        next = batch.end_offset();
    }
    (records, next, bytes)
}
