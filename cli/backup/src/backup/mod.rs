//! Takes a backup of a running cluster. It reads all positions before any record, so a message that
//! is acknowledged meanwhile is repeated after a restore, and none is skipped.

mod exchanges;
mod left_out;
mod log;
mod positions;
mod scheduled;

use crate::cut::Cut;
use crate::format::{Catalog, Header, Item, LogId, Mark, Subscription, Topic, Writer};
use crate::inspect::{Contents, inspect};
use crate::{SharedObserver, Summary, calls};
use anyhow::{Context as _, anyhow, ensure};
use futures::future::BoxFuture;
use log::{Copied, Copier, Source, available_cut};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use weir_backup_file::{Location, Output, UNWRITTEN, complete_or_absent, left_out_text, overwrite};
use weir_client::{Client, Error};
use weir_proto::v1;

/// Default of a topic's `deleteRetention`, in ms.
const DELETE_RETENTION_MS: u64 = weir_proto::limits::DELETE_RETENTION.default;

/// What a backup lacks if the cut cannot be made.
const UNCUT: &str = "any part of a transaction that was under way, because a coordinator or a partition was unavailable";
/// What a backup lacks if transactions commit between its positions and its cut.
const LATE_POSITIONS: &str = "acknowledgements and group offsets of transactions that committed during the backup; their input may be processed again after a restore";
/// Passes over volatile logs before the cut. Each copies what was written during the previous one.
const PASSES_BEFORE_CUT: usize = 2;

/// What a backup contains.
#[derive(Clone, Debug, Default)]
pub struct BackupOptions {
    /// Names or patterns of topics; empty for all.
    pub topics: Vec<String>,
    /// An earlier backup, whose records are left out.
    pub since: Option<Location>,
    /// Leaves out the partitions without a leader, instead of failing.
    pub skips_unavailable: bool,
    /// Fails if the positions have more acknowledged ranges than a backup keeps.
    pub needs_all_ranges: bool,
}

/// Writes a backup, unless `stop` ends first. After an error, no file or object has changed.
pub async fn backup(
    client: &Client,
    to: &Location,
    options: &BackupOptions,
    observer: SharedObserver,
    stop: impl Future<Output = ()>,
) -> anyhow::Result<Summary> {
    complete_or_absent(to, stop, async |output| write(client, to, output, options, observer).await)
        .await
}

pub(crate) fn write<'a>(
    client: &'a Client,
    to: &'a Location,
    output: &'a mut Output,
    options: &'a BackupOptions,
    observer: SharedObserver,
) -> BoxFuture<'a, anyhow::Result<Summary>> {
    Box::pin(async move {
        let previous = match &options.since {
            Some(location) => Some(inspect(location).await?),
            None => None,
        };
        overwrite::check(to, previous.as_ref().map(|contents| &contents.catalog), &observer)
            .await?;
        let is_supported = positions::is_supported(client).await?;
        let cluster = client.connect(calls::WITHIN).await?;
        let role = cluster.metadata.archive.as_ref().map(v1::ArchiveStatus::role);
        anyhow::ensure!(
            role != Some(v1::ArchiveRole::Standby),
            "the cluster is a standby, and has no topics yet; back up its primary"
        );
        let mut catalog = catalog(&cluster.metadata, previous.as_ref())?;
        if cluster.metadata.feature_level >= weir_proto::levels::QUEUES {
            exchanges::add(client, &mut catalog).await.context("cannot read the exchanges")?;
        }
        if cluster.metadata.feature_level >= weir_proto::levels::SAFEGUARDS {
            catalog.add_policies(
                client.queue_policies().await.context("cannot read the queue policies")?,
            );
        }
        let wanted: Vec<String> =
            options.topics.iter().map(|name| client.full_name(name)).collect();
        select(&mut catalog, &wanted, &observer)?;
        let mut sources = sources(&cluster.metadata, &catalog, previous.as_ref())?;
        let skipped_coordinators = left_out::skip_leaderless(
            client,
            &mut catalog,
            &mut sources,
            options.skips_unavailable,
        )
        .await?;
        let objects = left_out::objects(client, &catalog).await;
        catalog.header.left_out.extend(objects);
        if let Some(upload) = output.upload() {
            upload.expect_bytes(expected_bytes(client, &sources).await?)?;
        }

        // The positions must have the acknowledgements of all transactions that are committed by now.
        let before_positions =
            if is_supported { next_cut(client, options).await? } else { Some(Cut::default()) };
        catalog.groups =
            positions::groups(client, &catalog, &skipped_coordinators, is_supported, &observer)
                .await?;
        catalog.retain(|_| true);
        let mut positions =
            positions::read(client, &cluster.metadata, &sources, is_supported, options, &observer)
                .await?;
        if let Some(previous) = &previous {
            positions::keep_skipped_schedules(&mut positions, &catalog.header.skipped, previous);
        }
        catalog.header.positions_ms = weir_proto::now_ms();

        // The messages of a transaction must be copied if its acknowledgements are.
        let may_cut = is_supported && before_positions.is_some();
        let cut = if may_cut { next_cut(client, options).await? } else { before_positions.clone() };
        if cut.is_none() {
            catalog.header.left_out.push(UNCUT.to_owned());
        }
        let cut = cut.unwrap_or_default();
        for text in &catalog.header.left_out {
            observer.note(format!("not in the backup: {}", left_out_text(text)));
        }

        let mut writer = Writer::open(output, &catalog).await.context(UNWRITTEN)?;
        let had_cut = !cut.0.is_empty();
        let cut =
            copy_volatile(client, &catalog, &mut sources, cut, options, &mut writer, &observer)
                .await?;
        let new_schedules =
            scheduled::left_out(&catalog, &client.connect(calls::WITHIN).await?.metadata);

        let mut copied = BTreeMap::new();
        for sources in in_order(sources.clone(), &catalog) {
            copied.extend(Copier::copy(client, sources, &cut, &mut writer, &observer).await?);
        }
        let queues = redrive_targets(sources, &cluster.metadata, &copied);
        copied.extend(Copier::copy(client, queues, &cut, &mut writer, &observer).await?);

        let deleted: BTreeSet<u64> =
            copied.iter().filter(|(_, log)| log.is_none()).map(|(id, _)| id.topic).collect();
        let copied: BTreeMap<LogId, Copied> =
            copied.into_iter().filter_map(|(id, log)| Some((id, log?))).collect();
        for topic in
            catalog.topics.iter().filter(|topic| deleted.contains(&topic.id)).collect::<Vec<_>>()
        {
            observer.note(format!("topic {} was deleted meanwhile, and is left out", topic.name));
            writer.item(Item::Deleted(topic.id), &[]).await?;
        }
        catalog.retain(|topic| !deleted.contains(&topic.id));
        check_tombstones(&catalog, &copied, previous.as_ref(), &observer)?;
        for (log, Copied { end, .. }) in &copied {
            let earlier = previous.as_ref().and_then(|contents| contents.logs.get(log));
            let earlier_append_ms = earlier.and_then(|extent| extent.last_append_ms);
            writer
                .item(Item::End(Mark { log: *log, offset: *end, earlier_append_ms }), &[])
                .await?;
        }
        for mut position in positions {
            let Some(log) = copied.get(&position.log) else { continue };
            position.clamp(log.start, log.end);
            writer.item(Item::Position(position), &[]).await?;
        }

        let mut left_out = left_out::records(&catalog, &copied);
        left_out.extend(new_schedules);
        let has_readers = !catalog.subscriptions.is_empty() || !catalog.groups.is_empty();
        if had_cut && cut.0.is_empty() {
            left_out.push(UNCUT.to_owned());
        } else if has_readers && before_positions.is_some_and(|before| before.0 != cut.0) {
            left_out.push(LATE_POSITIONS.to_owned());
        }
        for text in &left_out {
            observer.note(format!("not in the backup: {text}"));
        }
        let counts = writer.finish_with(weir_proto::now_ms(), left_out).await.context(UNWRITTEN)?;
        Ok(Summary {
            topics: catalog.topics.len() as u64,
            subscriptions: catalog.subscriptions.len() as u64,
            groups: catalog.groups.len() as u64,
            exchanges: catalog.exchanges.len() as u64,
            bindings: catalog.bindings.len() as u64,
            queue_policies: catalog.queue_policies.len() as u64,
            records: counts.records,
            bytes: counts.bytes,
        })
    })
}

/// Returns `None` if the backup goes on without a cut.
async fn next_cut(client: &Client, options: &BackupOptions) -> anyhow::Result<Option<Cut>> {
    available_cut(calls::await_transactions(client).await, options.skips_unavailable)
}

/// Copies compacted topics, queues and schedules, and returns a later cut. What follows the cut is not
/// restored, but lets brokers remove the records that it supersedes or acknowledges. Few of them
/// must therefore remain to be copied when the cut is made.
async fn copy_volatile(
    client: &Client,
    catalog: &Catalog,
    sources: &mut [Source],
    first_cut: Cut,
    options: &BackupOptions,
    writer: &mut Writer<'_, Output>,
    observer: &SharedObserver,
) -> anyhow::Result<Cut> {
    let topics = catalog.topics.iter().filter(|t| t.is_compacted() || t.spec.until_acknowledged);
    let topics: HashMap<u64, &Topic> = topics.map(|topic| (topic.id, topic)).collect();
    let is_volatile = |log: LogId| log.is_schedule || topics.contains_key(&log.topic);
    if first_cut.0.is_empty() {
        return Ok(first_cut);
    }

    let mut cut = first_cut.postponed();
    for pass in 0..=PASSES_BEFORE_CUT {
        if pass == PASSES_BEFORE_CUT {
            scheduled::defer_from_now(client, sources).await?;
            cut = next_cut(client, options).await?.unwrap_or_default();
        }

        let logs = sources.iter().filter(|source| is_volatile(source.log)).cloned().collect();
        let copied = BTreeMap::from_iter(Copier::copy(client, logs, &cut, writer, observer).await?);
        for source in &mut *sources {
            source.copied = copied.get(&source.log).copied().flatten();
        }
    }

    for source in sources.iter().filter(|source| !source.log.is_schedule) {
        let Some(topic) = topics.get(&source.log.topic) else { continue };
        if topic.is_compacted()
            && source.copied.is_some_and(|c| c.met_removal && c.met_later_commit)
        {
            observer.note(format!(
                "compaction may have overtaken the copy of {}; a key that a transaction wrote \
                 meanwhile may lack its value until the next increment",
                topic.name_of(source.log)
            ));
        }
    }
    Ok(cut)
}

/// Estimates the size of the batches to copy.
async fn expected_bytes(client: &Client, sources: &[Source]) -> Result<u64, Error> {
    let starts: HashMap<_, _> = sources
        .iter()
        .map(|source| ((&source.at.topic, source.at.partition), source.from))
        .collect();
    let new_bytes = |log: &v1::PartitionStatus| {
        let from = log.start_offset.max(*starts.get(&(&log.topic, log.partition))?);
        let new = u128::from(log.high_watermark.saturating_sub(from));
        let all = u128::from(log.high_watermark.saturating_sub(log.start_offset));
        Some((u128::from(retained_bytes(log)) * new).checked_div(all)? as u64)
    };
    Ok(client.describe(&[]).await?.iter().filter_map(new_bytes).sum())
}

/// Estimates the size of a log, with the records that are only in the archive.
pub(crate) fn retained_bytes(log: &v1::PartitionStatus) -> u64 {
    let from_start = |offset: u64| u128::from(offset.saturating_sub(log.start_offset));
    let cold = u128::from(log.archived_bytes) * from_start(log.local_start_offset);
    log.log_bytes + cold.checked_div(from_start(log.archived_offset)).unwrap_or(0) as u64
}

/// The topics with the scheduled messages of a topic. A topic from before 0.1.0 may have two.
fn schedules(metadata: &v1::GetMetadataResponse) -> HashMap<&str, Vec<&v1::Topic>> {
    let mut schedules = HashMap::<&str, Vec<_>>::new();
    for schedule in metadata.topics.iter().filter(|topic| !topic.scheduled_for.is_empty()) {
        schedules.entry(&schedule.scheduled_for).or_default().push(schedule);
    }
    schedules
}

fn catalog(
    metadata: &v1::GetMetadataResponse,
    previous: Option<&Contents>,
) -> anyhow::Result<Catalog> {
    let continued = previous.iter().flat_map(|contents| &contents.catalog.topics);
    let continued: HashMap<u64, u64> = continued.map(|t| (t.id, t.first_backup)).collect();
    let previous = previous.map(|contents| &contents.catalog.header);
    ensure!(
        previous.is_none_or(|header| header.cluster_id == metadata.cluster_id),
        "the backup of --since is of another cluster; take a full backup"
    );
    let header = Header {
        previous: previous.map_or(0, |header| header.id),
        ancestors: previous.map(overwrite::ancestors_after).unwrap_or_default(),
        ..Header::of_full_backup(&metadata.cluster_id)
    };
    let id = header.id;
    let schedules = schedules(metadata);
    let topic = |topic: &v1::Topic| {
        let schedule = schedules.get(&*topic.name).into_iter().flatten().find(|s| s.id > topic.id);
        Topic {
            id: topic.id,
            name: topic.name.clone(),
            spec: topic.spec.unwrap_or_default(),
            first_backup: continued.get(&topic.id).copied().unwrap_or(id),
            schedule_partitions: schedule.map_or(0, |schedule| schedule.partitions.len() as u32),
        }
    };
    let subscription = |subscription: &v1::Subscription| {
        let v1::Subscription { name, spec, queue, .. } = subscription.clone();
        Subscription::without_secrets(name, spec.unwrap_or_default(), queue)
    };
    Ok(Catalog {
        header,
        topics: metadata.topics.iter().filter(|t| !t.internal && !t.temporary).map(topic).collect(),
        subscriptions: metadata
            .subscriptions
            .iter()
            .filter(|s| !s.internal)
            .map(subscription)
            .collect(),
        ..Default::default()
    })
}

fn sources(
    metadata: &v1::GetMetadataResponse,
    catalog: &Catalog,
    previous: Option<&Contents>,
) -> anyhow::Result<Vec<Source>> {
    let schedules = schedules(metadata);
    let mut sources = Vec::new();
    for topic in &catalog.topics {
        let mut own = schedules.get(&*topic.name).into_iter().flatten().filter(|s| s.id > topic.id);
        let schedule = own.next();
        ensure!(
            own.next().is_none(),
            "topic {0} has two logs of scheduled messages; delete the topic {0}.scheduled once its \
             messages are published",
            topic.name
        );
        for log in topic.logs() {
            let (name, topic_id) = match schedule.filter(|_| log.is_schedule) {
                Some(schedule) => (&schedule.name, schedule.id),
                None => (&topic.name, topic.id),
            };
            let earlier = previous.and_then(|contents| contents.logs.get(&log));
            sources.push(Source {
                log,
                at: v1::BackupPartition { topic: name.clone(), topic_id, partition: log.partition },
                from: earlier.map_or(0, |extent| extent.end),
                earlier_append_ms: earlier.and_then(|extent| extent.last_append_ms),
                copied: None,
                defers_from: None,
                is_skipped: false,
                may_end_early: false,
                batch_bytes_max: topic.spec.message_bytes_max.unwrap_or(0),
            });
        }
    }
    Ok(sources)
}

/// Keeps the wanted topics. A queue whose dead letters would be discarded after a restore is paused.
fn select(
    catalog: &mut Catalog,
    wanted: &[String],
    observer: &SharedObserver,
) -> anyhow::Result<()> {
    let queues = crate::dead_letters::of_running_queues(catalog);
    catalog
        .select(wanted)
        .map_err(|idle| anyhow!("no topic matches {idle}; see `weir topic list`"))?;
    let topics =
        std::collections::BTreeSet::from_iter(catalog.topics.iter().map(|topic| &topic.name));
    for queue in &mut catalog.subscriptions {
        let mut needed = queues.get(&queue.name).into_iter().flatten();
        if let Some(missing) = needed.find(|topic| !topics.contains(topic)) {
            queue.spec.paused = true;
            observer.note(format!(
                "queue {} is paused in the backup, because its dead letters go to {missing}, which \
                 --topic leaves out",
                queue.name
            ));
        }
    }
    Ok(())
}

/// Divides the logs into those that are copied one after the other. Brokers move messages from a
/// schedule to its topic, and from there to a dead-letter topic, and then retention may remove them.
/// In this order, such a message is found in at least one of its places.
fn in_order(sources: Vec<Source>, catalog: &Catalog) -> Vec<Vec<Source>> {
    let depths = crate::dead_letters::depths(catalog);
    let mut turns = BTreeMap::<_, Vec<_>>::new();
    for source in sources {
        let turn = (!source.log.is_schedule, depths.get(&source.at.topic));
        turns.entry(turn).or_default().push(source);
    }
    turns.into_values().collect()
}

/// Returns the queues whose copies continue after those of their dead-letter queues. A redrive moves
/// a message against the order of [`in_order`], and its dead-letter queue keeps no copy.
fn redrive_targets(
    sources: Vec<Source>,
    metadata: &v1::GetMetadataResponse,
    copied: &BTreeMap<LogId, Option<Copied>>,
) -> Vec<Source> {
    let effective = metadata.subscriptions.iter().cloned().map(v1::Subscription::into_effective);
    let queues =
        effective.filter(|found| found.queue.as_ref().is_some_and(|q| q.dead_letters.is_some()));
    let topics = BTreeSet::from_iter(queues.flat_map(|queue| queue.topics));

    let targets = sources.into_iter().filter(|source| topics.contains(&source.at.topic));
    let continued = targets.map(|source| Source { copied: copied[&source.log], ..source });
    continued.filter(|source| source.copied.is_some()).collect()
}

/// A tombstone remains for `deleteRetention`. If the copy of a compacted log spans more time, it may
/// have the value of a key and lack its deletion.
fn check_tombstones(
    catalog: &Catalog,
    copied: &BTreeMap<LogId, Copied>,
    previous: Option<&Contents>,
    observer: &SharedObserver,
) -> anyhow::Result<()> {
    // Aborted transactions leave gaps in other topics, too.
    let earlier = previous.iter().flat_map(|before| &before.catalog.topics);
    let with_tombstones = catalog.topics.iter().chain(earlier).filter(|topic| topic.is_compacted());
    let with_tombstones = BTreeSet::from_iter(with_tombstones.map(|topic| topic.id));
    for topic in catalog.topics.iter().filter(|topic| with_tombstones.contains(&topic.id)) {
        let kept_ms =
            topic.spec.cleanup.and_then(|c| c.delete_retention_ms).unwrap_or(DELETE_RETENTION_MS);
        let is_late =
            |header: &Header| weir_proto::now_ms().saturating_sub(header.started_ms) > kept_ms;
        let compacted: Vec<LogId> = topic
            .logs()
            .filter(|log| copied.get(log).is_some_and(|log| log.is_compacted))
            .collect();
        let continued =
            previous.filter(|before| compacted.iter().any(|log| before.logs.contains_key(log)));
        ensure!(
            continued.is_none_or(|before| !is_late(&before.catalog.header)),
            "the backup of --since is older than the deleteRetention of topic {}, so deleted keys \
             could return; take a full backup",
            topic.name
        );
        // The copy of a log that the previous backup has skipped is older than that backup.
        let has_older_copy = |before: &Contents| {
            let mut skipped =
                compacted.iter().filter(|log| before.catalog.header.skipped.contains(log));
            skipped.any(|log| before.logs.get(log).is_some_and(|extent| extent.end > 0))
        };
        ensure!(
            !continued.is_some_and(has_older_copy),
            "the backup of --since has skipped a partition of topic {}, so deleted keys could \
             return; continue the backup before it, or take a full backup",
            topic.name
        );
        if !compacted.is_empty() && is_late(&catalog.header) {
            observer.note(format!(
                "the backup took longer than the deleteRetention of topic {}; a key that was deleted \
                 meanwhile may have its value in the backup",
                topic.name
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::Extent;
    use v1::CleanupPolicy::{Compact, Delete};

    struct Quiet;

    impl crate::Observer for Quiet {
        fn copied(&self, _: u64) {}
        fn note(&self, _: String) {}
    }

    #[test]
    fn gaps_refuse_an_increment_only_where_a_tombstone_may_have_expired() {
        let log = LogId::default();
        let mut copied = BTreeMap::<LogId, Copied>::new();
        copied.entry(log).or_default().is_compacted = true;
        let observer: SharedObserver = std::sync::Arc::new(Quiet);
        let accepts = |policy: v1::CleanupPolicy, header| {
            let cleanup = Some(v1::Cleanup { policy: policy.into(), ..Default::default() });
            let spec = v1::TopicSpec { partitions: 1, cleanup, ..Default::default() };
            let topics = vec![Topic { spec, ..Default::default() }];
            let catalog = Catalog { header, topics, ..Default::default() };
            let logs = [(log, Extent { end: 1, ..Default::default() })].into();
            let before = Contents { catalog, logs, ..Default::default() };
            check_tombstones(&before.catalog, &copied, Some(&before), &observer).is_ok()
        };

        let recent = Header::of_full_backup("");
        let old = Header { started_ms: 1, ..recent.clone() };
        assert!(accepts(Delete, old.clone()) && accepts(Compact, recent.clone()));
        assert!(!accepts(Compact, old));
        assert!(!accepts(Compact, Header { skipped: vec![log], ..recent }));
    }
}
