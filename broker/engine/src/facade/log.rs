//! The logs of partitions, for readers of many partitions at once. Such a reader decides
//! itself how long it waits and how it divides an answer.

use super::broker::Broker;
use super::fetch::{Position, TopicPartition};
use super::zones::{FOLLOWER_CHECK_INTERVAL, Role, count_cross_zone, follower_in_zone};
use crate::engine::{Engine, check_range};
use crate::error::{Error, ErrorKind};
use crate::names::check_not_internal;
use crate::quota::{Charge, Usage};
use crate::read::search;
use crate::runtime::view::PartitionReader;
use crate::subscribe;
use tokio::time::timeout;
use weir_core::ids::{BrokerId, SubscriptionId};
use weir_core::machine::partition::cursor::OffsetRange;
use weir_core::replica::tail::{Isolation, LogBatch};
use weir_records::{Framing, READ_BYTES_MAX, framing, repacked_bytes_max};
use weir_security::{Action, Resource, Session};

pub use crate::read::search::Timed;

/// The log of a partition that this broker leads, or follows in the reader's zone. It is authorized
/// for one request, and must be opened again for the next.
pub struct OpenLog<'a> {
    /// Term of the leader, which is Kafka's leader epoch.
    pub term: u64,
    /// Size of the largest batch that its topic accepts now, in bytes.
    pub batch_bytes_max: usize,
    engine: &'a Engine,
    session: &'a Session,
    topic: String,
    /// generation of the grants that allowed it
    generation: u64,
    partition: PartitionReader,
    role: Role,
}

impl Broker {
    /// Opens a partition for reading. Waits briefly for a new leader to apply the entries of
    /// earlier terms.
    pub async fn open_log<'a>(
        &'a self,
        session: &'a Session,
        at: &TopicPartition,
    ) -> Result<OpenLog<'a>, Error> {
        let engine = &self.engine;
        let generation = self.engine.access.generation();
        let (found, mut partition, role) =
            self.open_replica(session, &at.topic, at.topic_id, at.partition).await?;
        let serving = partition.progress.borrow_and_update().serving;
        let term = match role {
            Role::Leader => serving,
            Role::Follower => partition.tail.gate().last_leader().map(|(_, term)| term),
        };
        let term = term.ok_or_else(|| engine.view.not_leader(found.group))?;
        let batch_bytes_max = found.batch_bytes_max as usize;
        Ok(OpenLog {
            term,
            batch_bytes_max,
            engine,
            session,
            topic: found.topic,
            generation,
            partition,
            role,
        })
    }

    /// Counts a request that reads logs, and waits until earlier reads are within the quotas.
    /// Returns the limit of its answer in bytes.
    pub async fn admit_reads(&self, session: &Session) -> usize {
        let quotas = &self.engine.quotas;
        let principal = &session.principal;
        let _ = quotas.admit(Charge::request(principal, Usage::Read(0))).await;
        quotas.response_bytes_max(principal)
    }

    /// Returns the time for which a reader should pause in order to stay within its quotas, in ms.
    pub fn read_pause_ms(&self, session: &Session) -> u64 {
        self.engine.quotas.pause_ms(Charge::request(&session.principal, Usage::Read(0)))
    }

    /// Returns the first ranges from an offset on that a subscription has not acknowledged, at most
    /// `ranges_max`.
    pub async fn pending(
        &self,
        session: &Session,
        subscription: &str,
        from: &Position,
        ranges_max: usize,
    ) -> Result<Vec<OffsetRange>, Error> {
        self.engine.authorize(session, Action::Describe, Resource::Subscription(subscription))?;
        let (found, partition) =
            self.open(session, &from.topic, from.topic_id, from.partition).await?;
        self.engine.quotas.admit(Charge::call(session, Usage::Read(0))).await?;
        let meta = self.engine.view.metadata();
        let of = meta.subscriptions.get(subscription).ok_or_else(|| {
            let text = format!("subscription {subscription} does not exist");
            self.engine.not_found(ErrorKind::UnknownSubscription, text)
        })?;
        subscribe::check_reads(&meta, of, &found.topic)?;
        let id = SubscriptionId(of.id);
        let (_, cursor) = subscribe::cursor(&self.engine, found.group, id).await?;
        let start = from.offset.max(partition.tail.start_offset());
        let log = OffsetRange { start, end: partition.tail.stable_offset() };
        Ok(cursor.pending(log).take(ranges_max).collect())
    }

    /// Deletes the records of a partition before an offset, or all of them. Returns the new start
    /// of the log. Fails with a conflict if a subscription has not acknowledged them, or if the
    /// topic is only compacted.
    pub async fn delete_records(
        &self,
        session: &Session,
        of: &TopicPartition,
        before: Option<u64>,
    ) -> Result<u64, Error> {
        check_not_internal(&of.topic)?;
        let found =
            self.engine.resolve_partition(session, Action::Manage, &of.topic, of.partition)?;
        let group = found.of_topic(of.topic_id)?.group;
        if self.engine.view.metadata().topic_of(group).is_some_and(|t| !t.spec.has_retention()) {
            let text = "a topic with the cleanup policy compact keeps the last record of each key";
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        let mut partition = self.engine.led_partition(group).await?;
        let offset = before.unwrap_or_else(|| partition.tail.stable_offset());
        if offset > partition.tail.start_offset() {
            check_range(&self.engine, &mut partition, offset).await?;
            let resource = format!("{} partition {} before {offset}", of.topic, of.partition);
            let act = self.engine.metrics.audit.act(session, "DeleteRecords", &resource);
            act.end(self.engine.driver.delete_records(group, offset).await)?;
        }
        Ok(partition.tail.start_offset())
    }
}

impl OpenLog<'_> {
    /// Chooses what reads and searches see. By default, that is only what transactions have committed.
    pub fn with_isolation(mut self, isolation: Isolation) -> Self {
        self.partition.isolation = isolation;
        self
    }

    /// Returns true if the leader may have records that this log lacks.
    pub fn is_follower(&self) -> bool {
        self.role == Role::Follower
    }

    /// Returns a follower that is in sync and in the reader's zone, unless this broker is there.
    pub fn preferred_follower(&self) -> Option<BrokerId> {
        let zone = self.session.zone.as_deref()?;
        let PartitionReader { group, tail, .. } = &self.partition;
        let is_in_sync = |broker| tail.gate().followers_in_sync().contains(&broker);
        follower_in_zone(self.engine, *group, zone, Some(self.engine.view.broker), is_in_sync)
    }

    /// Offset before which this reader sees records.
    pub fn visible_end(&self) -> u64 {
        self.partition.tail.visible_end(self.partition.isolation)
    }

    /// Offset of the first record that is kept.
    pub fn start_offset(&self) -> u64 {
        self.partition.tail.start_offset()
    }

    /// Offset of the first kept record that is on this broker's disk.
    pub fn local_start_offset(&self) -> u64 {
        self.partition.warm_start()
    }

    /// Offset of the last kept record that the archive has.
    pub async fn last_archived_offset(&self) -> Result<Option<u64>, Error> {
        let group = self.partition.group;
        let end = self.engine.driver.inspect_group(group, move |node| {
            Some(node.group(group)?.machine().partition()?.segments.end())
        });
        Ok(end.await?.filter(|end| *end > self.start_offset()).map(|end| end - 1))
    }

    /// Offset after the last committed record.
    pub fn high_watermark(&self) -> u64 {
        self.partition.tail.high_watermark()
    }

    /// Offset before which every transaction is decided: Kafka's last stable offset.
    pub fn stable_offset(&self) -> u64 {
        self.partition.tail.stable_offset()
    }

    /// Refuses an offset outside of the log. For one beyond the end it waits briefly, because a
    /// newer leader may have committed it.
    pub async fn check_offset(&self, offset: u64) -> Result<(), Error> {
        if (self.start_offset()..=self.high_watermark()).contains(&offset) {
            return Ok(());
        }
        self.role.check_offset(self.engine, &mut self.partition.clone(), offset).await
    }

    /// Completes once the high watermark, the stable offset or the leader has changed since the log
    /// was opened. At a follower it also completes when that must be checked again.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut progress = self.partition.progress.clone();
        let role = self.role;
        async move {
            let changed = progress.changed();
            match role {
                Role::Leader => _ = changed.await,
                // boxed, because a fetch session keeps this future for each partition
                Role::Follower => _ = Box::pin(timeout(FOLLOWER_CHECK_INTERVAL, changed)).await,
            }
        }
    }

    /// Returns the bytes of committed batches from `offset` on, but not more than `bytes_max`. Once
    /// they have left memory, they count as `bytes_max`.
    pub fn bytes_from(&self, offset: u64, bytes_max: usize) -> usize {
        self.partition.tail.bytes_from(self.partition.isolation, offset, bytes_max)
    }

    /// Returns true if the record at `offset` must be read from the archive.
    pub fn is_cold(&self, offset: u64) -> bool {
        self.partition.is_cold(offset)
    }

    /// Waits until a read at `offset` is unlikely to wait for the archive. The request continues if
    /// the caller gives up.
    pub async fn preload(&self, offset: u64) -> Result<(), Error> {
        self.partition.preload(offset).await
    }

    /// Reads batches of at most `bytes_max`, or one that is larger. The first one may begin before
    /// `offset`. Batches that are compressed again may exceed the limit together. Call
    /// [`Self::count_delivered`] for those that are sent.
    pub async fn read(&self, offset: u64, bytes_max: usize) -> Result<Vec<LogBatch>, Error> {
        if self.generation != self.engine.access.generation() {
            self.engine.authorize(self.session, Action::Read, Resource::Topic(&self.topic))?;
        }
        let batches = self.role.read(self.engine, &self.partition, offset, bytes_max).await;
        // A reader must learn that retention has removed its records meanwhile.
        self.check_offset(offset).await?;
        let batches = batches?;
        if batches.iter().all(|batch| framing(&batch.data) == Framing::Common) {
            return Ok(batches);
        }
        Ok(Box::pin(self.repack(batches)).await)
    }

    /// Gives stored batches the framing that all consumers read, unless they cannot be
    /// decompressed. Beyond a bounded amount of that work, further batches are left out. Two always
    /// remain, because the first may have no record from the reader's offset on.
    async fn repack(&self, stored: Vec<LogBatch>) -> Vec<LogBatch> {
        let mut served = Vec::new();
        let mut decompressed = 0;
        for mut batch in stored {
            if framing(&batch.data) != Framing::Common {
                decompressed += repacked_bytes_max(&batch.data);
                if decompressed > READ_BYTES_MAX && served.len() >= 2 {
                    break;
                }
                if let Ok(common) = self.engine.unpacker.repack(&batch.data).await {
                    batch.data = common;
                }
            }
            served.push(batch);
        }
        served
    }

    /// Charges batches to the quotas of the reader, and counts them in the metrics.
    pub fn count_delivered(&self, batches: &[LogBatch]) {
        let bytes = batches.iter().map(|batch| batch.data.len()).sum();
        self.engine.quotas.settle(&self.session.principal, bytes, 0);
        count_cross_zone(self.engine, self.session, bytes);
        self.engine.metrics.fetched(&self.topic, batches, self.engine.view.stamp_ms());
    }

    /// Returns the term of the record at `offset`, or the current term at the end of the log.
    /// Returns `None` for a cold record, so that the bounds of a log never need the bucket.
    pub async fn term_at(&self, offset: u64) -> Result<Option<u64>, Error> {
        if self.partition.is_cold(offset) {
            return Ok(None);
        }

        let batch = search::batch_at(&self.partition.uncommitted(), offset).await?;
        Ok(Some(batch.map_or(self.term, |batch| batch.term)))
    }

    /// Returns the offset after the records of all terms up to and including `term`.
    pub async fn end_of_term(&self, term: u64) -> Result<u64, Error> {
        if term >= self.term {
            // A reader of a follower can be ahead of the high watermark, and has not diverged.
            return Ok(self.partition.tail.end_offset());
        }
        search::end_of_term(&self.partition.uncommitted(), term).await
    }

    /// Finds the first record whose own timestamp is at least `timestamp_ms`. Without a timestamp,
    /// it finds the first record with the largest one.
    pub async fn find_timestamp(&self, timestamp_ms: Option<i64>) -> Result<Option<Timed>, Error> {
        search::timestamp(&self.partition, &self.engine.unpacker, timestamp_ms).await
    }
}
