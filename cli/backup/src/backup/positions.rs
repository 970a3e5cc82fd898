//! Reads the positions of subscriptions and the offsets of consumer groups.

use super::BackupOptions;
use super::log::Source;
use crate::format::{Catalog, LogId, POSITION_RANGES_MAX, Position};
use crate::{Contents, SharedObserver, calls};
use anyhow::ensure;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use weir_client::{Client, Error};
use weir_proto::v1;

/// Limit of the acknowledged ranges of all positions, which are held in memory.
const RANGES_MAX: usize = 500_000;
/// The consequence of ranges that a backup lacks.
const REPEATED: &str = "after a restore, acknowledged messages may be delivered again, and scheduled \
    ones that were published or cancelled may be published";
/// Interval at which brokers of version 0.1.0 are asked for positions that are missing.
const DESCRIBE_EVERY: Duration = Duration::from_millis(200);

/// Returns true if all brokers have the service Backup. Fails unless the caller may use it.
pub(super) async fn is_supported(client: &Client) -> Result<bool, Error> {
    let cluster = client.connect(calls::WITHIN).await?;
    let level = weir_proto::common_feature_level(&cluster.metadata);
    let page = Some(v1::ListGroupsRequest { coordinator: u32::MAX, ..Default::default() });
    let request = v1::ReadGroupsRequest { namespace: "default".to_owned(), page };
    let asked = calls::anywhere(client, |channel| {
        let request = request.clone();
        async move { calls::service(channel).read_groups(request).await }
    });
    match asked.await {
        Err(error) if !calls::is_unknown_call(&error) => Err(error),
        _ => Ok(level >= weir_proto::levels::RESTORE),
    }
}

/// Returns the groups in the namespaces of the topics, with their names and offsets only.
pub(super) async fn groups(
    client: &Client,
    catalog: &Catalog,
    skipped_coordinators: &[u32],
    is_supported: bool,
    observer: &SharedObserver,
) -> Result<Vec<v1::Group>, Error> {
    let mut groups = Vec::new();
    if is_supported {
        for namespace in calls::namespaces(catalog.topics.iter().map(|topic| &topic.name)) {
            groups.extend(calls::groups(client, &namespace, skipped_coordinators).await?);
        }
    } else {
        observer.note(format!(
            "brokers of version 0.1.0 report only the topics that the caller may see, the groups of \
             its namespace, and no acknowledgements beyond a position; {REPEATED}"
        ));
        groups = weir_admin::groups::list(client).await?;
    }
    let offsets = |v1::Group { name, topics, .. }| v1::Group { name, topics, ..Default::default() };
    Ok(groups.into_iter().map(offsets).collect())
}

/// Returns a position for each subscription in each log that it reads, ordered by log. One that is
/// not known is the beginning.
pub(super) async fn read(
    client: &Client,
    metadata: &v1::GetMetadataResponse,
    sources: &[Source],
    is_supported: bool,
    options: &BackupOptions,
    observer: &SharedObserver,
) -> anyhow::Result<Vec<Position>> {
    let mut readers = HashMap::<&str, Vec<&str>>::new();
    for subscription in metadata.subscriptions.iter().filter(|s| !s.internal) {
        for topic in &subscription.topics {
            readers.entry(topic).or_default().push(&subscription.name);
        }
    }
    let names_of = |source: &Source| match source.log.is_schedule {
        true => vec![""],
        false => readers.get(&*source.at.topic).cloned().unwrap_or_default(),
    };
    let read: Vec<Source> = sources.iter().filter(|s| !names_of(s).is_empty()).cloned().collect();
    let available = Vec::from_iter(read.iter().filter(|source| !source.is_skipped).cloned());
    let mut found = match is_supported {
        true => with_ranges(client, available, options, observer).await?,
        false => without_ranges(client, &available).await?,
    };
    let mut positions = Vec::new();
    for source in &read {
        let known = found.remove(&source.log).unwrap_or_default().into_iter();
        let mut known: HashMap<_, _> = known.map(|p| (p.subscription.clone(), p)).collect();
        for name in names_of(source) {
            let beginning =
                || v1::SavedPosition { subscription: name.to_owned(), ..Default::default() };
            positions.push(Position {
                log: source.log,
                saved: known.remove(name).unwrap_or_else(beginning),
            });
        }
    }
    Ok(positions)
}

/// Gives skipped schedules their previous positions. From its beginning, a schedule would publish the
/// messages that were cancelled or already published.
pub(super) fn keep_skipped_schedules(
    positions: &mut [Position],
    skipped: &[LogId],
    previous: &Contents,
) {
    for position in positions {
        if let Some(earlier) = previous.schedule_positions.get(&position.log)
            && skipped.contains(&position.log)
        {
            position.clone_from(earlier);
        }
    }
}

type Found = HashMap<LogId, Vec<v1::SavedPosition>>;

async fn with_ranges(
    client: &Client,
    sources: Vec<Source>,
    options: &BackupOptions,
    observer: &SharedObserver,
) -> anyhow::Result<Found> {
    let ranges = Arc::new(AtomicUsize::new(0));
    // Schedules come first, because only a range shows that a message was cancelled.
    let (schedules, others): (Vec<_>, Vec<_>) =
        sources.into_iter().partition(|s| s.log.is_schedule);
    let mut found = Found::new();
    for sources in [schedules, others] {
        let read =
            calls::for_each(sources, |source| of_log(client.clone(), source, ranges.clone()));
        found.extend(read.await?);
    }
    let is_full = |position: &v1::SavedPosition| position.acked.len() >= POSITION_RANGES_MAX;
    if ranges.load(Ordering::Relaxed) > RANGES_MAX || found.values().flatten().any(is_full) {
        ensure!(
            !options.needs_all_ranges,
            "too many messages are acknowledged or cancelled out of order to copy that; let the \
             consumers catch up first"
        );
        observer.note(format!(
            "a backup keeps {POSITION_RANGES_MAX} acknowledged ranges of a position, and {RANGES_MAX} \
             in all, which were reached; {REPEATED}"
        ));
    }
    Ok(found)
}

async fn of_log(
    client: Client,
    source: Source,
    ranges: Arc<AtomicUsize>,
) -> anyhow::Result<(LogId, Vec<v1::SavedPosition>)> {
    let mut positions = Vec::new();
    let mut request = v1::ReadPositionsRequest { of: Some(source.at.clone()), page: 0 };
    loop {
        let page = calls::at_leader(&client, &source.at, |channel| {
            let request = request.clone();
            async move { calls::service(channel).read_positions(request).await }
        });
        let page = match page.await {
            Ok(page) => page,
            Err(error) if source.is_deleted(&client, &error).await? => Default::default(),
            Err(error) => return Err(anyhow::Error::from(error).context(source.unread())),
        };
        for mut position in page.positions {
            let before = ranges.fetch_add(position.acked.len(), Ordering::Relaxed);
            position.acked.truncate(RANGES_MAX.saturating_sub(before));
            position.acked.shrink_to_fit();
            positions.push(position);
        }
        if page.next_page == 0 {
            return Ok((source.log, positions));
        }
        request.page = page.next_page;
    }
}

/// Asks until the leaders of all logs have answered. A position that is missing would repeat its
/// whole log.
async fn without_ranges(client: &Client, sources: &[Source]) -> anyhow::Result<Found> {
    let begun = Instant::now();
    let mut found = Found::new();
    loop {
        let described = client.describe(&[]).await?;
        let Some(missing) =
            add_described(&mut found, sources, described, &client.cluster().metadata)
        else {
            return Ok(found);
        };
        ensure!(begun.elapsed() < calls::WITHIN, "{}: no leader reports it", missing.unread());
        tokio::time::sleep(DESCRIBE_EVERY).await;
    }
}

/// Adds the positions that leaders have reported. Returns a log that exists and still has none.
fn add_described<'a>(
    found: &mut Found,
    sources: &'a [Source],
    described: Vec<v1::PartitionStatus>,
    metadata: &v1::GetMetadataResponse,
) -> Option<&'a Source> {
    let logs: HashMap<_, _> =
        sources.iter().map(|s| ((s.at.topic.clone(), s.at.partition), s.log)).collect();
    for status in described {
        let Some(&log) = logs.get(&(status.topic, status.partition)) else { continue };
        let saved = |of: v1::SubscriptionStatus| v1::SavedPosition {
            subscription: if log.is_schedule { String::new() } else { of.subscription },
            offset: of.position,
            acked: Vec::new(),
        };
        found.insert(log, status.subscriptions.into_iter().map(saved).collect());
    }
    let exists = |source: &Source| metadata.topics.iter().any(|t| t.id == source.log.topic);
    sources.iter().find(|source| !found.contains_key(&source.log) && exists(source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_no_leader_reports_is_missing_unless_its_topic_was_deleted() {
        let source = |partition| Source {
            log: LogId { topic: 7, is_schedule: false, partition },
            at: v1::BackupPartition { topic: "a/t".into(), topic_id: 7, partition },
            from: 0,
            earlier_append_ms: None,
            copied: None,
            defers_from: None,
            is_skipped: false,
            may_end_early: false,
            batch_bytes_max: 0,
        };
        let sources = [source(0), source(1)];
        let topics = vec![v1::Topic { id: 7, ..Default::default() }];
        let metadata = v1::GetMetadataResponse { topics, ..Default::default() };
        let report = |partition| {
            vec![v1::PartitionStatus { topic: "a/t".into(), partition, ..Default::default() }]
        };
        let mut found = Found::new();
        let missing = add_described(&mut found, &sources, report(0), &metadata);
        assert_eq!(missing.map(|source| source.log), Some(sources[1].log));
        assert!(add_described(&mut found, &sources, Vec::new(), &Default::default()).is_none());
        assert!(add_described(&mut found, &sources, report(1), &metadata).is_none());
    }

    #[test]
    fn only_a_skipped_schedule_keeps_its_previous_position() {
        let logs = [0, 1].map(|partition| LogId { topic: 7, is_schedule: true, partition });
        let position = |log, offset| Position {
            log,
            saved: v1::SavedPosition { offset, ..Default::default() },
        };
        let schedule_positions = logs.map(|log| (log, position(log, 3))).into();
        let previous = Contents { schedule_positions, ..Default::default() };

        let mut positions = [position(logs[0], 0), position(logs[1], 9)];
        keep_skipped_schedules(&mut positions, &logs[..1], &previous);
        assert_eq!(positions.map(|position| position.saved.offset), [3, 9]);
    }
}
