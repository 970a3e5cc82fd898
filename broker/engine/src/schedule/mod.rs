//! Scheduled messages. They are stored in an internal topic with the partitions of their topic. The
//! leader of each partition runs a task that publishes them when they are due. The task first
//! writes its publish plan, so that after a failover the same messages are published under the same
//! producer and sequence, and are stored once. However many are due and however large they are, a
//! task holds a few MiB of them at a time, and none while it waits for their topic. Messages are
//! due by the log time, so a wall clock that is set while the broker runs publishes none early.

pub(crate) mod log;
pub(crate) mod message;
mod portion;
mod publish;
mod requests;

pub use log::OVERHEAD_BYTES;
pub use message::{HEADERS_BYTES_MAX, due_of, requested_delay_ms};
pub use requests::Schedules;

use crate::engine::{Engine, Found};
use crate::error::{Error, ErrorKind};
use crate::runtime::driver::Leadership;
use crate::runtime::view::PartitionReader;
use crate::subscribe;
use message::first_offset;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use weir_core::batch::own_producer;
use weir_core::entry::Control;
use weir_core::hash::mix;
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::partition::cursor::{Cursor, CursorUpdate, OffsetRange, PublishIntent};
use weir_core::node::Node;
use weir_core::schedule::{Schedule, Scheduled};
use weir_records as records;
use weir_security::{Action, Resource, Session};

/// Minimum size of a log, in bytes, for rewriting its oldest messages at the end once most of the
/// others are published. Otherwise one message that is due in a year would keep everything that was
/// scheduled after it.
const RENEW_BYTES_MIN: u64 = 48 << 20;
/// Interval of checking whether messages must be rewritten.
const RENEW_CHECK_EVERY: Duration = Duration::from_secs(5);
/// Limit of offsets that are examined in one check.
const RENEW_SCAN_MAX: usize = 1_000_000;
/// Limit of rewritten messages whose first offsets are remembered.
const RENEWED_MAX: usize = 1_000_000;
/// Limit of messages whose times are in memory for one partition; each takes some 40 bytes.
const HELD_MAX: usize = 200_000;
/// Limit of due messages that are taken from the schedule at one time.
const TAKEN_MAX: usize = 10_000;
/// Limit of messages in one batch.
const BATCH_MAX: usize = 1_000;
/// Limit of one read from the log, in bytes.
const READ_BYTES: usize = 1 << 20;
/// Interval of checking which partitions are led here, and longest sleep of a task.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Interval between two attempts to publish; it doubles while the topic of the messages is not
/// available.
const RETRY: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Request to cancel a scheduled message; the response is an error if it is no longer scheduled.
pub struct Cancel {
    offset: u64,
    /// `None` if the caller may cancel the messages of every owner
    caller: Option<Session>,
    respond_to: oneshot::Sender<Result<(), Error>>,
}

/// The partition to which messages are published.
struct Target {
    topic: String,
    /// nothing is published to a topic that was re-created under its name
    topic_id: u64,
    partition: u32,
}

/// Messages that are being published.
#[derive(Default)]
struct Work {
    /// offsets of the remaining messages, in the order of publishing
    offsets: VecDeque<u64>,
    /// number of first messages that are the batch of a written plan
    planned: usize,
    /// the messages are rewritten at the end of their log instead
    renews: bool,
}

/// Error for an offset at which no message was scheduled; `end` is the end of the log.
fn never_scheduled(topic: &str, partition: u32, offset: u64, end: u64) -> Error {
    let there = match end.checked_sub(1) {
        None => "nothing was scheduled there".to_owned(),
        Some(last) => format!("use an offset from 0 to {last}"),
    };
    let text = format!(
        "no message was scheduled at offset {offset} of partition {partition} of {topic}: {there}"
    );
    Error::new(ErrorKind::NeverScheduled, text)
}

struct Scheduler {
    engine: Engine,
    /// permits to read a log, which all schedulers share
    readers: Arc<Semaphore>,
    group: RaftGroupId,
    /// term of the leadership that this task belongs to; nothing is written in another term
    term: u64,
    position: SubscriptionId,
    target: Target,
    cursor: Cursor,
    schedule: Schedule,
    /// next offset to read
    next: u64,
    /// producer of the next plan
    producer: u64,
    sequence: i32,
    /// messages that the target topic refuses; they stay in the log without acknowledgement
    refused: BTreeSet<u64>,
    /// current offsets of rewritten messages, by their first offsets
    renewed: HashMap<u64, u64>,
    work: Work,
    /// limit of messages that are read for the next portion
    examined_max: usize,
    /// time of the next attempt to publish, and the pause before it
    retry_at: Instant,
    pause: Duration,
    /// time of the last check whether messages must be rewritten
    checked_at: Instant,
}

async fn run(
    engine: Engine,
    readers: Arc<Semaphore>,
    group: RaftGroupId,
    position: SubscriptionId,
    target: Target,
    mut cancels: mpsc::Receiver<Cancel>,
) -> Result<(), Error> {
    let (term, cursor) = subscribe::cursor(&engine, group, position).await?;
    let mut log = engine.led_partition(group).await?;
    let mut this = Scheduler {
        engine,
        readers,
        group,
        term,
        position,
        target,
        next: cursor.position(),
        // after a seek there is no plan: previous publishes cannot be recognized as duplicates
        producer: own_producer(group.0 ^ mix(cursor.seeks())),
        sequence: 0,
        cursor,
        schedule: Schedule::new(HELD_MAX),
        refused: BTreeSet::new(),
        renewed: HashMap::new(),
        work: Work::default(),
        examined_max: TAKEN_MAX,
        retry_at: Instant::now(),
        pause: Duration::ZERO,
        checked_at: Instant::now(),
    };
    this.resume();
    loop {
        if log.serving() != Some(term) {
            return Err(this.engine.view.not_leader(group));
        }
        let Some(wait) = this.advance(&log).await? else { continue };
        tokio::select! {
            cancel = cancels.recv() => {
                let Some(Cancel { offset, caller, respond_to }) = cancel else { return Ok(()) };
                let _ = respond_to.send(this.cancel(&log, offset, caller).await);
            }
            moved = log.progress.changed() => {
                moved.map_err(|_| this.engine.view.not_leader(group))?;
            }
            () = tokio::time::sleep(wait.min(CHECK_EVERY)) => {}
        }
    }
}

impl Scheduler {
    /// Does the next part of the work. Returns the time until there is more to do; `None` if there
    /// is more now.
    async fn advance(&mut self, log: &PartitionReader) -> Result<Option<Duration>, Error> {
        if !self.work.offsets.is_empty() {
            let wait = self.retry_at.saturating_duration_since(Instant::now());
            if !wait.is_zero() {
                return Ok(Some(wait));
            }
            let longer = (2 * self.pause).clamp(RETRY, RETRY_MAX);
            self.pause = if self.publish_portion(log).await? { Duration::ZERO } else { longer };
            self.retry_at = Instant::now() + self.pause;
            return Ok(None);
        }
        if self.checked_at.elapsed() >= RENEW_CHECK_EVERY {
            self.checked_at = Instant::now();
            self.renew().await;
            return Ok(None);
        }
        let now_ms = self.engine.view.now().log_ms;
        if self.schedule.is_exhausted(now_ms) {
            self.schedule.begin_again(now_ms);
            self.next = self.cursor.position();
        }
        self.read(log).await?;
        let now_ms = self.engine.view.now().log_ms;
        let offsets = self.schedule.take_due(now_ms, TAKEN_MAX).into();
        self.work = Work { offsets, ..Default::default() };
        if !self.work.offsets.is_empty() || self.schedule.is_exhausted(now_ms) {
            return Ok(None);
        }
        let until = |due_ms: u64| Duration::from_millis(due_ms.saturating_sub(now_ms));
        Ok(Some(self.schedule.next_due_ms().map_or(CHECK_EVERY, until)))
    }

    /// Waits until this task may read its log.
    async fn reader(&self) -> OwnedSemaphorePermit {
        self.readers.clone().acquire_owned().await.expect("never closed")
    }

    /// Reads new messages from the log; batches that cannot be decoded are skipped and counted.
    async fn read(&mut self, log: &PartitionReader) -> Result<(), Error> {
        while self.next < log.tail.stable_offset() {
            let reader = self.reader().await;
            let batches = log.read(self.next, READ_BYTES).await?;
            if batches.is_empty() {
                return Ok(());
            }
            let mut skipped = Vec::new();
            for batch in batches {
                let start = batch.base_offset.max(self.next);
                let end = batch.end_offset();
                let data = batch.data.clone();
                let decode = move || {
                    records::decode_as(&data, |_, record| (due_of(&record), first_offset(&record)))
                };
                match self.engine.unpacker.run_decoding(&batch.data, decode).await {
                    // A restore has left out its transaction. The position must pass the gap.
                    Ok(list) if list.is_empty() && self.cursor.next_unacked(start) < end => {
                        skipped.push(OffsetRange { start, end });
                    }
                    Ok(list) => {
                        for ((due_ms, first), offset) in list.into_iter().zip(batch.base_offset..) {
                            let taken =
                                self.cursor.is_acked(offset) || self.refused.contains(&offset);
                            if offset >= start && !taken {
                                let first_offset = first.unwrap_or(offset);
                                self.schedule.add(Scheduled { due_ms, first_offset, offset });
                                if let Some(first) = first {
                                    self.renewed.insert(first, offset);
                                }
                            }
                        }
                    }
                    Err(why) if !self.cursor.is_acked(start) => {
                        self.engine.metrics.undecodable.with_label_values(&["skipped"]).inc();
                        if self.engine.metrics.log_limiter.admit("scheduled", &self.target.topic) {
                            tracing::warn!(
                                scheduled_for = self.target.topic,
                                partition = self.target.partition,
                                first = start,
                                last = end - 1,
                                why,
                                "skipping scheduled records that cannot be decoded"
                            );
                        }
                        skipped.push(OffsetRange { start, end });
                    }
                    Err(_) => {}
                }
                self.next = self.next.max(end);
            }
            drop(reader); // a log that accepts nothing now must not delay other schedulers
            self.write(skipped, None).await?;
        }
        Ok(())
    }

    fn find_target(&self) -> Result<Found, Error> {
        let Target { topic, topic_id, partition } = &self.target;
        self.engine.find_partition(topic, *partition)?.of_topic(*topic_id)
    }

    /// Begins to rewrite the oldest messages at the end if they prevent the deletion of published
    /// ones.
    async fn renew(&mut self) {
        self.renewed.retain(|_, offset| !self.cursor.is_acked(*offset));
        let group = self.group;
        let start = self.cursor.position();
        let span = self.next.saturating_sub(start);
        if self.cursor.acked_above() * 2 < span || self.renewed.len() >= RENEWED_MAX {
            return;
        }
        let read = move |node: &Node| node.group(group).map_or(0, |g| g.kept_bytes());
        let kept = self.engine.driver.inspect_group(group, read).await;
        if kept.unwrap_or(0) < RENEW_BYTES_MIN {
            return;
        }
        let left = |offset: &u64| !self.cursor.is_acked(*offset) && !self.refused.contains(offset);
        let offsets =
            (start..self.next).take(RENEW_SCAN_MAX).filter(left).take(BATCH_MAX).collect();
        self.work = Work { offsets, planned: 0, renews: true };
    }

    /// Writes acknowledgements and the next plan; returns once they are committed.
    async fn write(
        &mut self,
        acked: Vec<OffsetRange>,
        plan: Option<PublishIntent>,
    ) -> Result<(), Error> {
        if acked.is_empty() && plan.is_none() {
            return Ok(());
        }
        let update = CursorUpdate {
            subscription: self.position.0,
            acked: acked.clone(),
            plan,
            ..Default::default()
        };
        let control = Control { cursors: vec![update], ..Default::default() };
        let at = Leadership { group: self.group, term: self.term };
        loop {
            match self.engine.driver.control(at, control.clone()).await {
                Err(error) if error.kind == ErrorKind::Overloaded => {
                    tokio::time::sleep(RETRY).await
                }
                written => break written?,
            }
        }
        acked.iter().for_each(|range| self.cursor.ack(*range));
        Ok(())
    }

    /// Refuses a caller if the message at an offset has another owner.
    async fn check_owner(
        &self,
        log: &PartitionReader,
        offset: u64,
        caller: &Session,
    ) -> Result<(), Error> {
        let found = self.fetch(log, &[offset], 0).await?.into_messages().next();
        let by = &caller.principal;
        if found.and_then(|found| found.owner).is_none_or(|owner| owner == message::owner_of(by)) {
            return Ok(());
        }
        let why = "another principal has scheduled the message";
        let on = Resource::Topic(&self.target.topic);
        self.engine.access.record(by, Some(caller), Action::Manage, on, true, why);
        let text = format!("{why}; to cancel it, {by} needs Manage on topic {}", self.target.topic);
        Err(Error::new(ErrorKind::Denied, text))
    }

    async fn cancel(
        &mut self,
        log: &PartitionReader,
        first: u64,
        caller: Option<Session>,
    ) -> Result<(), Error> {
        let end = log.tail.high_watermark();
        if first >= end {
            return Err(never_scheduled(&self.target.topic, self.target.partition, first, end));
        }
        if self.work.offsets.is_empty() {
            self.read(log).await?;
        }
        let offset = self.renewed.get(&first).copied().unwrap_or(first);
        let is_acked = self.cursor.is_acked(offset);
        if is_acked && self.next >= end {
            let text = "the message is no longer scheduled: it was published or cancelled";
            return Err(Error::new(ErrorKind::NotScheduled, text));
        }
        // an acknowledged message may have been rewritten in a part of the log that is not read yet
        if is_acked || self.work.offsets.range(..self.work.planned).any(|at| *at == offset) {
            let text = "the message is being published or rewritten; retry";
            return Err(Error::new(ErrorKind::UnderWay, text));
        }
        if let Some(caller) = caller {
            self.check_owner(log, offset, &caller).await?;
        }
        self.work.offsets.retain(|waiting| *waiting != offset);
        self.schedule.remove(offset);
        self.write(vec![OffsetRange::one(offset)], None).await
    }
}

#[cfg(test)]
mod tests {
    use super::requests::READERS_MAX;
    use super::*;
    use crate::publish::forward::{self, Limit};
    use crate::runtime::remote::Forwarded;
    use crate::testing;
    use bytes::Bytes;
    use std::sync::Mutex;
    use weir_core::ids::BrokerId;
    use weir_core::machine::metadata::command::CommandKind;
    use weir_core::machine::metadata::names;
    use weir_core::machine::metadata::state::Broker;
    use weir_records::Record;

    /// Limit of waiting for an answer.
    const PATIENCE: Duration = Duration::from_secs(120);

    /// Schedules a message and returns its offset.
    async fn schedule(schedules: &Schedules, partition: u32, due_ms: u64) -> u64 {
        let Found { topic, topic_id, .. } =
            schedules.engine.find_partition("default/t", partition).unwrap();
        let list = vec![(Record::default(), due_ms)];
        schedules
            .add(&Session::default(), &topic, topic_id, partition, list, None)
            .await
            .unwrap()
            .base_offset
    }

    /// Cancels a message once the scheduler of its partition is running.
    async fn cancel(schedules: &Schedules, partition: u32, offset: u64) {
        let cancelled = async {
            while let Err(failure) =
                schedules.cancel(&Session::default(), "default/t", 0, partition, offset).await
            {
                assert_eq!(failure.kind, ErrorKind::Starting, "{}", failure.message);
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, cancelled).await.expect("the scheduler answers");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_due_message_can_be_cancelled_while_its_topic_is_not_available() {
        let engine = &testing::start().await;
        let schedules = Schedules::new(engine.clone());
        tokio::spawn(schedules.clone().supervise());
        engine.view.set_leader(engine.create_topic(1).await[0], None, None);
        let offset = schedule(&schedules, 0, 0).await;
        cancel(&schedules, 0, offset).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_message_that_its_topic_refuses_is_kept_and_delays_no_others() {
        let mut engine = testing::start().await;
        let stored = Arc::new(Mutex::new(Vec::new()));
        let at_leader = stored.clone();
        engine.remote = Arc::new(testing::Others(move |sent: Forwarded| {
            let values = records::decode(&sent.batch).unwrap();
            let values: Vec<Bytes> = values.into_iter().filter_map(|r| r.value).collect();
            if values.iter().any(|value| value == "bad") {
                return Err(Error::new(ErrorKind::InvalidBatch, "the topic refuses it"));
            }
            at_leader.lock().unwrap().extend(values);
            Ok(0)
        }));
        let schedules = &Schedules::new(engine.clone());
        let group = engine.create_topic(1).await[0];
        let Found { topic, topic_id, .. } = engine.find_partition("default/t", 0).unwrap();
        let message =
            |value: &'static str| (Record { value: Some(value.into()), ..Default::default() }, 0);
        let list = ["a", "bad", "b", "c"].map(message).to_vec();
        let first = schedules.add(&Session::default(), &topic, topic_id, 0, list, None).await;
        let first = first.map(|added| added.base_offset);
        let feature_level_max = weir_core::features::LEVEL_MAX.number();
        let other = Broker { name: "b".to_owned(), feature_level_max, ..Default::default() };
        engine.propose(CommandKind::Expect(other.clone())).await.unwrap();
        engine.propose(CommandKind::Register(other)).await.unwrap();
        let other = engine.view.metadata().brokers.values().find(|b| b.name == "b").unwrap().id;
        engine.view.set_leader(group, Some((u64::MAX, BrokerId(other))), None);
        tokio::spawn(schedules.clone().supervise());
        let published = || stored.lock().unwrap().len();
        let end = Instant::now() + PATIENCE;
        while published() < 3 || engine.metrics.scheduled_refused.get() < 1 {
            assert!(Instant::now() < end, "{} messages are published", published());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(*stored.lock().unwrap(), ["a", "b", "c"]);
        cancel(schedules, 0, first.unwrap() + 1).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn schedulers_that_wait_for_memory_delay_no_others() {
        let (engine, last) = (&testing::start().await, READERS_MAX as u32);
        let schedules = Schedules::new(engine.clone());
        tokio::spawn(schedules.clone().supervise());
        engine.create_topic(last + 1).await;
        let _others = engine.budget.scheduled.take(usize::MAX).await;
        for partition in 0..last {
            schedule(&schedules, partition, 0).await;
        }
        for _ in 0..20 {
            let offset = schedule(&schedules, last, u64::MAX / 2).await;
            cancel(&schedules, last, offset).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_scheduled_batch_that_cannot_be_decoded_is_counted_and_skipped() {
        let engine = &testing::start().await;
        let schedules = Schedules::new(engine.clone());
        let target = engine.view.partition(engine.create_topic(1).await[0]).unwrap();
        schedule(&schedules, 0, 0).await;
        let topic_id = engine.find_partition("default/t", 0).unwrap().topic_id;
        let name = names::scheduled(topic_id);
        let batch = records::of_encoded(&[0xff; 40], records::Compression::None, 2).unwrap();
        let skipped = forward::append(engine, &name, 0, batch, Limit::Carried).await.unwrap();
        schedule(&schedules, 0, 0).await;
        tokio::spawn(schedules.clone().supervise());
        let mut progress = target.progress;
        let both = progress.wait_for(|progress| progress.high_watermark == 2);
        tokio::time::timeout(PATIENCE, both).await.expect("the others are published").unwrap();
        assert_eq!(engine.metrics.undecodable.with_label_values(&["skipped"]).get(), 1);
        // the records are acknowledged, so they do not prevent the deletion of the log
        for offset in [skipped, skipped + 1] {
            let cancelled = schedules.cancel(&Session::default(), "default/t", 0, 0, offset).await;
            assert_eq!(cancelled.unwrap_err().kind, ErrorKind::NotScheduled);
        }
    }
}
