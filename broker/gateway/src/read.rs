//! Reading the logs of a topic by offset, at any broker.

use crate::gateway::{CALLS_MAX, Gateway};
use crate::leader::{Leader, record_bytes};
use crate::links::Caller;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use std::fmt::{self, Display, Formatter};
use std::str::FromStr;
use std::time::Duration;
use tokio::task::JoinSet;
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
    /// Offset after the last committed record.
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
    /// number of partitions that are being read
    started: u32,
    fetches: JoinSet<Result<Records, Error>>,
    partitions: Reservation,
}

impl Reader {
    /// The position after all records that were returned.
    pub fn position(&self) -> &ReadPosition {
        &self.position
    }

    /// Waits for at least one record. The call may be cancelled. An error is final.
    pub async fn next(&mut self) -> Result<Records, Error> {
        loop {
            // the fetch of the first partition reports a deleted topic
            while self.started == 0
                || self.caller.broker().partition_route(&self.topic, self.started).is_some()
            {
                self.caller.enlarge(&mut self.partitions, self.started as usize + 1)?;
                self.start(self.started);
                self.started += 1;
            }
            let next = tokio::time::timeout(GROWTH_INTERVAL, self.fetches.join_next()).await;
            let Ok(next) = next else { continue };
            let next = next.and_then(Result::ok).ok_or_else(Error::stopping)??;
            self.position.advance(next.partition, next.next_offset);
            self.start(next.partition);
            if !next.records.is_empty() {
                return Ok(next);
            }
        }
    }

    fn start(&mut self, partition: u32) {
        let offset = self.position.offsets.get(partition as usize).copied().unwrap_or(0);
        let topic_id = self.position.topic_id;
        let from = Position { topic: self.topic.clone(), topic_id, partition, offset };
        let caller = self.caller.clone();
        let answers = self.answers.clone();
        self.fetches.spawn(async move {
            loop {
                match fetch(&caller, &from, WAIT_MAX, &answers).await {
                    Err(error) if error.is_transient() => {}
                    Err(Error { kind: ErrorKind::Throttled | ErrorKind::Overloaded, .. }) => {}
                    fetched => return fetched,
                }
                tokio::time::sleep(weir_client::follow::BACKOFF_MAX).await;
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
        Box::pin(async move {
            let route = self
                .broker()
                .once_known(|| self.broker().topic_route(session, Action::Read, topic))
                .await?;
            let caller = self.admit(session).await?;
            let partitions = caller.reserve(route.partitions as usize)?;
            let offsets = if let ReadFrom::Position(ReadPosition { topic_id, offsets }) = from {
                route.check(topic, topic_id, (offsets.len() as u32).checked_sub(1))?;
                self.check_retained(session, topic, &offsets).await?;
                offsets
            } else {
                let time_ms = if let ReadFrom::Time(time_ms) = from { Some(time_ms) } else { None };
                let is_earliest = matches!(from, ReadFrom::Earliest);
                futures::stream::iter(0..route.partitions)
                    .map(|partition| self.offsets(session, topic, partition, time_ms))
                    .buffered(CALLS_MAX)
                    .map_ok(|offsets| if is_earliest { offsets.start } else { offsets.found })
                    .try_collect()
                    .await?
            };
            Ok(Reader {
                caller,
                answers: answers.clone(),
                topic: topic.to_owned(),
                position: ReadPosition { topic_id: route.id, offsets },
                started: 0,
                fetches: JoinSet::new(),
                partitions,
            })
        })
    }

    /// Refuses offsets that retention has removed. A reader reports all other failures later.
    async fn check_retained(
        &self,
        session: &Session,
        topic: &str,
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
        futures::stream::iter(0..offsets.len()).map(check).buffered(CALLS_MAX).try_collect().await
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
            fetch(&self.admit(session).await?, from, wait.min(WAIT_MAX), answers).await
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
) -> Result<Records, Error> {
    let mut reserved: Option<Held> = None;
    loop {
        // a local leader reserves for the same connection, and must not wait for `reserved`
        let own = reserved.is_some().then(|| caller.broker().budget().answers(Default::default()));
        let fetch =
            |leader: Leader| leader.fetch(caller, from, wait, own.as_ref().unwrap_or(answers));
        let (batches, high_watermark) =
            caller.at_leader((&from.topic, from.partition), wait, fetch).await?;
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
