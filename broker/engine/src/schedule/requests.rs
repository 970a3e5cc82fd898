//! The schedules of a broker: it starts their tasks, and takes requests to schedule messages and to
//! cancel them.

use super::{CHECK_EVERY, Cancel, RETRY, Target, log, message, never_scheduled, run};
use crate::engine::{Appended, Engine, Found, check_bytes, no_key};
use crate::error::{Error, ErrorKind};
use crate::publish::forward::{self, Limit};
use crate::quota::{Charge, Usage};
use crate::runtime::tasks::Tasks;
use backon::{ConstantBuilder, Retryable as _};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};
use weir_core::ids::{RaftGroupId, SubscriptionId, TopicId};
use weir_core::machine::metadata::names;
use weir_records::{self as records, Record, Stamp};
use weir_security::{Action, Resource, Session};

/// Limit of schedulers that read their logs at one time. Each may read a batch of the largest size.
pub(super) const READERS_MAX: usize = 2;
/// Capacity of the queue of cancellations.
const CANCELS_MAX: usize = 64;
/// Retries while a new log of scheduled messages elects its leaders.
const ELECTION_RETRIES: ConstantBuilder =
    ConstantBuilder::new().with_delay(RETRY).with_max_times(20);

/// Scheduled messages in the partitions that this broker leads.
#[derive(Clone)]
pub struct Schedules {
    pub(super) engine: Engine,
    /// running schedulers, by Raft group
    tasks: Tasks<RaftGroupId, Cancel>,
    /// permits to read a log
    readers: Arc<Semaphore>,
}

impl Schedules {
    /// Creates the state of the schedulers of a broker.
    pub(crate) fn new(engine: Engine) -> Self {
        let readers = Arc::new(Semaphore::new(READERS_MAX));
        Self { engine, tasks: Tasks::default(), readers }
    }

    /// Starts a task for each partition of scheduled messages that is led here.
    pub fn supervise(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let engine = &self.engine;
            loop {
                let meta = engine.view.metadata();
                for (topic, partition, group) in meta.schedules().flat_map(|t| {
                    t.groups.iter().enumerate().map(move |(at, g)| (t, at as u32, RaftGroupId(*g)))
                }) {
                    let position =
                        meta.subscriptions.get(&topic.name).map(|s| SubscriptionId(s.id));
                    let target = meta.topics.get(&topic.spec.schedule_for);
                    let target = target.filter(|target| topic.schedules_for(target));
                    let (Some(position), Some(target)) = (position, target) else { continue };
                    if !engine.view.leads(group) {
                        continue;
                    }
                    self.tasks.find_or_start(group, CANCELS_MAX, |cancels| {
                        let target =
                            Target { topic: target.name.clone(), topic_id: target.id, partition };
                        let readers = self.readers.clone();
                        let task = run(engine.clone(), readers, group, position, target, cancels);
                        async move {
                            if let Err(failure) = task.await {
                                tracing::debug!(%group, why = failure.message, "scheduler ended");
                            }
                        }
                    });
                }
                crate::runtime::clock::pause(CHECK_EVERY).await;
            }
        })
    }

    /// Name of the internal topic to which the offsets of a topic's scheduled messages refer. It
    /// does not exist before the first message.
    pub fn log_of(&self, topic_id: u64) -> String {
        let meta = self.engine.view.metadata();
        let schedule = meta.topic(TopicId(topic_id)).and_then(|topic| meta.schedule_of(topic));
        schedule.map_or_else(|| names::scheduled(topic_id), |schedule| schedule.name.clone())
    }

    /// Stores messages with their delivery times. With a stamp, a repetition does not store them
    /// again. `topic_id` is the expected id, or 0 for any. The returned offset identifies the first
    /// message among the scheduled ones. The caller has authorized the topic and the stamp.
    pub(crate) async fn add(
        &self,
        session: &Session,
        topic: &str,
        topic_id: u64,
        partition: u32,
        list: Vec<(Record, u64)>,
        stamp: Option<Stamp>,
    ) -> Result<Appended, Error> {
        // checks the topic's limit now: later the messages are published whatever the limit is then
        let found = self.engine.find_partition(topic, partition)?;
        let Found { topic_id, batch_bytes_max, needs_keys, .. } = found.of_topic(topic_id)?;
        if needs_keys && let Some(at) = list.iter().position(|(record, _)| record.key.is_none()) {
            return Err(no_key(topic, at));
        }
        let records: usize =
            list.iter().map(|(record, _)| records::encoded_bytes_max(record)).sum();
        let bytes = weir_core::batch::HEADER_BYTES + records;
        check_bytes(topic, bytes, batch_bytes_max as usize)?;
        let usage = Usage::Publish(bytes, Some(topic));
        self.engine.quotas.admit(Charge::call(session, usage)).await?;
        let name = log::prepare(&self.engine, topic, topic_id).await?;
        let owner = message::owner_for(&self.engine, session);
        let encode = move || message::encode(list, owner, stamp);
        let batch = self.engine.unpacker.run_encoding(bytes, encode).await;
        let batch = batch.map_err(|e| Error::new(ErrorKind::InvalidRecords, e))?;
        let _budget = self.engine.budget.publishes.take(batch.len()).await;

        let send = || forward::send(&self.engine, &name, partition, batch.clone(), Limit::Carried);
        let lacks_leader = |error: &Error| {
            matches!(error.kind, ErrorKind::NotLeader | ErrorKind::LeaderUnreachable)
        };
        let base_offset = send.retry(ELECTION_RETRIES).when(lacks_leader).await?;
        Ok(Appended { topic_id, base_offset })
    }

    /// Refuses an offset that may also refer to a log with a legacy name beside `schedule`. The end
    /// of that log is unknown if this broker has no replica of it.
    fn check_unambiguous(
        &self,
        topic: &str,
        schedule: &str,
        partition: u32,
        offset: u64,
    ) -> Result<(), Error> {
        let meta = self.engine.view.metadata();
        let legacy = meta.topics.get(topic).and_then(|topic| meta.legacy_schedule_of(topic));
        let Some(legacy) = legacy.filter(|legacy| legacy.name != schedule) else { return Ok(()) };
        let Some(group) = meta.group_of(&legacy.name, partition) else { return Ok(()) };
        let log = self.engine.view.partition(group);
        if log.is_some_and(|log| offset >= log.tail.high_watermark()) {
            return Ok(());
        }
        let text = format!(
            "offset {offset} may refer to a message in {0} or in {schedule}; \
             delete the topic {0} once its messages are published",
            legacy.name
        );
        Err(Error::new(ErrorKind::Invalid, text))
    }

    /// Cancels a scheduled message if this broker leads its partition. That of another principal
    /// needs Manage on the topic besides Publish.
    pub async fn cancel(
        &self,
        session: &Session,
        topic: &str,
        topic_id: u64,
        partition: u32,
        offset: u64,
    ) -> Result<(), Error> {
        let target = self.engine.resolve_partition(session, Action::Publish, topic, partition)?;
        let target = target.of_topic(topic_id)?;
        let schedule = self.log_of(target.topic_id);
        if !self.engine.view.metadata().topics.contains_key(&schedule) {
            let Error { kind, message, .. } = never_scheduled(&target.topic, partition, offset, 0);
            return Err(self.engine.not_found(kind, message));
        }
        let Found { group, .. } = self.engine.find_partition(&schedule, partition)?;
        if !self.engine.view.leads(group) {
            return Err(self.engine.view.not_leader(group));
        }
        self.check_unambiguous(topic, &schedule, partition, offset)?;
        let starting =
            || Error::new(ErrorKind::Starting, "the scheduler of the partition is starting; retry");
        let task = self.tasks.find(group).ok_or_else(starting)?;
        let (respond_to, cancelled) = oneshot::channel();
        let manages = self.engine.access.shows(session, Action::Manage, Resource::Topic(topic));
        let caller = (!manages).then(|| session.clone());
        let resource = format!("{} partition {partition} offset {offset}", target.topic);
        let act = self.engine.metrics.audit.act(session, "CancelScheduled", &resource);
        let result = async {
            task.send(Cancel { offset, caller, respond_to }).await.map_err(|_| starting())?;
            cancelled.await.map_err(|_| starting())?
        };
        act.end(result.await)
    }
}
