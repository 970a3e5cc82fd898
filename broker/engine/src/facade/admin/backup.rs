//! Backups and restores, for administrators. A backup reads records as any client does; only the
//! cursors and the ends of transactions need requests of their own.
//! `docs/internals/backups.md` explains a restore.

use crate::engine::{Engine, check_range, placements};
use crate::error::{Error, ErrorKind};
use crate::facade::broker::Broker;
use crate::facade::fetch::TopicPartition;
use crate::runtime::blocking::run_blocking;
use crate::runtime::view::PartitionReader;
use std::time::Duration;
use weir_core::batch::{self, BatchHeader, RECORDS_MAX};
use weir_core::entry::{CursorUpdate, OffsetRange};
use weir_core::ids::{RaftGroupId, SubscriptionId};
use weir_core::machine::metadata::command::{
    ApplyTopic, Command, CommandKind, Restore, RestoreCommit, RestoreStage, RestoreStep,
};
use weir_core::machine::metadata::names;
use weir_core::machine::metadata::state::TopicSpec;
use weir_core::machine::partition::cursor::{Cursor, staged_id};
use weir_core::node::Node;
use weir_core::replica::decisions::TransactionEnds;
use weir_core::replica::restore::RestoredPart;
use weir_core::replica::tail::LogBatch;
use weir_security::{Action, Resource, Session};

/// Limit of the acknowledged ranges of one position.
const RANGES_MAX: usize = 50_000;
/// Limit of the positions that are read at once.
const POSITIONS_MAX: usize = 1_000;
/// Limit of the log entries of one request, which the core appends in one turn.
const ENTRIES_MAX: usize = 8_192;
/// Limit of a restored offset. One entry skips up to 2³² offsets.
const OFFSET_MAX: u64 = 1 << 48;
/// Time for which a part of a log waits for the one before it.
const PREDECESSOR_WITHIN: Duration = Duration::from_secs(2);

/// What a subscription has acknowledged in one partition.
#[derive(Clone, Debug)]
pub struct SavedPosition {
    /// Full name of the subscription; empty for the position of scheduled messages.
    pub subscription: String,
    /// All offsets before this one are acknowledged.
    pub offset: u64,
    /// Acknowledged ranges after it, in order.
    pub acked: Vec<OffsetRange>,
}

/// A part of the log of a partition in a backup.
#[derive(Clone, Debug)]
pub struct SavedPart {
    /// End of the log before this part.
    pub offset: u64,
    /// See [`RestoredPart::start`].
    pub start: u64,
    /// Batches in order. Those that compaction has emptied may be missing.
    pub batches: Vec<LogBatch>,
    /// Positions within the log before this part.
    pub positions: Vec<SavedPosition>,
}

fn invalid(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, text)
}

fn command(id: u64, step: RestoreStep) -> Command {
    CommandKind::Restore(Restore { id, step: Some(step) }).into()
}

impl SavedPart {
    /// Checks the part, and converts it to what a log stores: batches without gaps between them,
    /// and without the producers of another cluster, whose ids this one allocates again.
    fn restored(self) -> Result<RestoredPart, Error> {
        let mut end = self.offset.max(self.start);
        if self.batches.iter().map(|batch| batch.base_offset).fold(end, u64::max) > OFFSET_MAX {
            return Err(invalid(format!("an offset is above {OFFSET_MAX}")));
        }
        let mut batches = Vec::new();
        for saved in self.batches {
            let (base_offset, append_time_ms) = (saved.base_offset, saved.append_time_ms);
            if base_offset < end || BatchHeader::validate_stored(&saved.data)?.count != saved.count
            {
                return Err(invalid(format!(
                    "the batch at offset {base_offset} has other offsets"
                )));
            }
            while end < base_offset && batches.len() < ENTRIES_MAX {
                let count = (base_offset - end).min(RECORDS_MAX as u64) as u32;
                let data = batch::emptied(count);
                batches.push(LogBatch { base_offset: end, count, term: 0, append_time_ms, data });
                end += u64::from(count);
            }
            if batches.len() >= ENTRIES_MAX {
                let text = format!("the request needs more than {ENTRIES_MAX} batches; divide it");
                return Err(Error::new(ErrorKind::TooLarge, text));
            }
            end = saved.end_offset();
            batches.push(LogBatch { data: batch::without_producer(&saved.data), ..saved });
        }
        let cursor = |SavedPosition { subscription, offset, acked }| {
            if acked.iter().map(|range| range.end).fold(offset, u64::max) > end {
                return Err(invalid(format!(
                    "the position of {subscription} is beyond offset {end}"
                )));
            }
            let subscription = staged_id(&subscription);
            Ok(CursorUpdate { subscription, seek: Some(offset), acked, ..Default::default() })
        };
        let cursors = self.positions.into_iter().map(cursor).collect::<Result<_, _>>()?;
        Ok(RestoredPart { start: self.start, batches, cursors })
    }
}

impl Engine {
    /// Finds a partition led here that an open restore concerns.
    async fn partition_in_restore(
        &self,
        restore: u64,
        of: &TopicPartition,
    ) -> Result<PartitionReader, Error> {
        let meta = self.view.metadata();
        let behind = || Error::new(ErrorKind::NotReady, "the metadata here is behind; retry");
        if restore.max(of.topic_id) > meta.last_id {
            return Err(behind());
        }
        meta.check_restore(restore)?;
        let found = self.find_partition(&of.topic, of.partition)?.of_topic(of.topic_id)?;
        self.led_partition(found.group).await
    }
}

/// What a log says about the ends of Kafka's transactions.
pub enum EndsPage {
    /// Some of them.
    Read(TransactionEnds),
    /// Nothing, because the records before this offset are only in the archive.
    ColdBefore(u64),
}

impl Broker {
    /// Refuses a session that may not back up or restore. A backup by any other could silently
    /// lack the objects that are hidden from it.
    pub fn authorize_backup(&self, session: &Session) -> Result<(), Error> {
        self.engine.authorize(session, Action::Administer, Resource::Cluster)
    }

    /// Reads the positions in a partition led here, of the subscriptions with ids above `after`.
    /// Also returns the argument for the next call if there are more.
    pub async fn saved_positions(
        &self,
        session: &Session,
        of: &TopicPartition,
        after: u64,
    ) -> Result<(Vec<SavedPosition>, Option<u64>), Error> {
        self.authorize_backup(session)?;
        let engine = &self.engine;
        let group = engine.find_partition(&of.topic, of.partition)?.of_topic(of.topic_id)?.group;
        engine.led_partition(group).await?;
        let read = engine
            .driver
            .inspect_group(group, move |node| cursors_after(node, group, after))
            .await?;
        let (cursors, has_more) = read.ok_or_else(|| engine.view.not_leader(group))?;
        let next = cursors.last().map(|(id, _)| *id).filter(|_| has_more);
        let meta = engine.view.metadata();
        let is_schedule = meta.topic_of(group).is_some_and(|t| !t.spec.schedule_for.is_empty());
        let saved = |(id, cursor): (u64, Cursor)| {
            let name = &meta.subscription_by_id(SubscriptionId(id))?.name;
            let subscription = if is_schedule { String::new() } else { name.clone() };
            let acked = cursor.acked_ranges().take(RANGES_MAX).collect();
            Some(SavedPosition { subscription, offset: cursor.position(), acked })
        };
        Ok((cursors.into_iter().filter_map(saved).collect(), next))
    }

    /// Reads a page of the ends of Kafka's transactions that follow `offset` in a partition led here.
    /// `index` is 0, or continues the previous page.
    pub async fn transaction_ends(
        &self,
        session: &Session,
        of: &TopicPartition,
        offset: u64,
        index: u64,
    ) -> Result<EndsPage, Error> {
        self.authorize_backup(session)?;
        let engine = &self.engine;
        let group = engine.find_partition(&of.topic, of.partition)?.of_topic(of.topic_id)?.group;
        let mut partition = engine.led_partition(group).await?;
        let applied =
            engine.driver.inspect_group(group, move |node| Some(node.group(group)?.applied()));
        let applied = applied.await?.ok_or_else(|| engine.view.not_leader(group))?;

        let PartitionReader { tail, store, .. } = partition.clone();
        let read = move || TransactionEnds::read(&tail, &*store, group, offset, index, applied);
        let page = run_blocking(read).await.map_err(|_| Error::stopping())?;
        // Afterwards, because retention may remove the first end while the page is read.
        check_range(engine, &mut partition, offset).await?;
        if partition.is_cold(offset) {
            return Ok(EndsPage::ColdBefore(partition.warm_start()));
        }

        let text = "the log here ends earlier; retry";
        page?.map(EndsPage::Read).ok_or_else(|| Error::new(ErrorKind::NotReady, text))
    }

    /// Opens a restore, and aborts an earlier one that is still open. Returns its id.
    pub async fn begin_restore(&self, session: &Session) -> Result<u64, Error> {
        self.authorize_backup(session)?;
        let act = self.act(session, "BeginRestore", "cluster");
        act.end(self.engine.propose(command(0, RestoreStep::Begin(()))).await)
    }

    /// Creates the staged topic with a number, and `schedule_partitions` for its scheduled messages.
    /// Returns the names of both topics, and the version of the metadata.
    pub async fn stage_topic(
        &self,
        session: &Session,
        restore: u64,
        number: u32,
        topic: ApplyTopic,
        schedule_partitions: u32,
    ) -> Result<([String; 2], u64), Error> {
        self.authorize_backup(session)?;
        self.check_not_legacy(&topic.name)?;
        let name = names::staged(restore, number);
        let schedule = names::staged_schedule(&name);
        let act = self.act(session, "StageTopic", &topic.name);
        let staged = async {
            self.engine.raise_first_term(&topic.name).await?;
            let stage = self.decide_change(|meta| {
                let spec = TopicSpec { partitions: schedule_partitions, ..topic.spec.clone() };
                let outages = self.engine.view.outages();
                let schedule = placements(meta, &outages, &schedule, &spec)?;
                let placements = placements(meta, &outages, &name, &topic.spec)?;
                let topic = ApplyTopic { placements, ..topic.clone() };
                Ok(command(restore, RestoreStep::Stage(RestoreStage { number, topic, schedule })))
            });
            stage.await
        };
        let version = act.end(staged.await)?;
        Ok(([name, schedule], version))
    }

    /// Appends a part of a backup to a staged partition led here. Returns the end of its log.
    pub async fn restore_part(
        &self,
        session: &Session,
        restore: u64,
        to: &TopicPartition,
        part: SavedPart,
    ) -> Result<u64, Error> {
        self.authorize_backup(session)?;
        let engine = &self.engine;
        let mut partition = engine.partition_in_restore(restore, to).await?;
        let group = partition.group;
        if engine.view.metadata().topic_of(group).is_none_or(|topic| topic.staged.is_none()) {
            return Err(invalid(format!("{} is not a topic of the restore", to.topic)));
        }
        let offset = part.offset;
        let bytes: usize = part.batches.iter().map(|batch| batch.data.len()).sum();
        if partition.tail.end_offset() < offset {
            let follows = partition.progress.wait_for(|p| p.high_watermark >= offset);
            let _ = tokio::time::timeout(PREDECESSOR_WITHIN, follows).await;
        }
        if partition.tail.end_offset() < offset {
            let text = format!("the restored log does not reach offset {offset} yet; retry");
            return Err(Error::new(ErrorKind::UnderWay, text));
        }
        engine.view.keep_pace(group, bytes).await;
        let permit = engine.reserve(group, bytes).await;
        // a copy takes a fraction of the time of encoding
        let part = engine.unpacker.run_encoding(bytes / 8, move || part.restored()).await?;
        Ok(engine.driver.restore(group, part, permit).await?.base_offset)
    }

    /// Makes a partition led here refuse publishes until the restore has ended. It must have no
    /// record from `copied_end` on.
    pub async fn seal_partition(
        &self,
        session: &Session,
        restore: u64,
        of: &TopicPartition,
        copied_end: u64,
    ) -> Result<(), Error> {
        self.authorize_backup(session)?;
        let group = self.engine.partition_in_restore(restore, of).await?.group;
        let act = self.act(session, "SealPartition", &format!("{} {}", of.topic, of.partition));
        act.end(self.engine.driver.seal(group, restore, copied_end).await)
    }

    /// Makes the staged topics and their subscriptions visible, all or none.
    pub async fn commit_restore(
        &self,
        session: &Session,
        restore: u64,
        commit: RestoreCommit,
    ) -> Result<u64, Error> {
        self.authorize_backup(session)?;
        for change in &commit.subscriptions {
            self.compile_filter(&change.spec.filter).await?;
            crate::subscribe::selector::Selector::parse(&change.spec.selector)?;
        }
        let act = self.act(session, "CommitRestore", &format!("restore {restore}"));
        act.end(self.change(command(restore, RestoreStep::Commit(commit))).await)
    }

    /// Deletes what a restore has staged; that of the open one if `restore` is 0. Returns the id of
    /// the restore if it was open, and otherwise 0.
    pub async fn abort_restore(&self, session: &Session, restore: u64) -> Result<u64, Error> {
        self.authorize_backup(session)?;
        let open = self.engine.view.metadata().restores.open;
        let restore = if restore == 0 { open } else { restore };
        let act = self.act(session, "AbortRestore", &format!("restore {restore}"));
        act.end(self.change(command(restore, RestoreStep::Abort(()))).await)?;
        Ok(if restore == open { restore } else { 0 })
    }
}

/// Copies as many cursors as fit into one response. Also returns true if more follow.
fn cursors_after(
    node: &Node,
    group: RaftGroupId,
    after: u64,
) -> Option<(Vec<(u64, Cursor)>, bool)> {
    let state = node.group(group).filter(|g| g.serves())?.machine().partition()?;
    let mut following = state.cursors.iter().filter(|(id, _)| *id > after).peekable();
    let mut cursors = Vec::new();
    let mut acked = 0;
    while let Some((id, cursor)) =
        following.next_if(|_| acked < RANGES_MAX as u64 && cursors.len() < POSITIONS_MAX)
    {
        acked += cursor.acked_above();
        cursors.push((id, cursor.clone()));
    }
    Some((cursors, following.peek().is_some()))
}
