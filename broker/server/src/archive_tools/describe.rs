//! `weir archive describe`: the offsets and positions that a restore of a point would have.

use super::snapshot::{PartitionStatus, Snapshot};
use super::{Fault, OpenPoint, PointSummary, concurrently};
use crate::export::catalog;
use crate::export::log::Log;
use futures::{FutureExt as _, TryFutureExt as _};
use serde::Serialize;
use weir_core::machine::partition::cursor::{Cursor, OffsetRange};

/// The contents of a point.
#[derive(Serialize)]
#[allow(missing_docs)] // the command line's reference has the fields
pub struct Description {
    #[serde(flatten)]
    pub point: PointSummary,
    pub cluster: String,
    pub topics: Vec<TopicOffsets>,
    pub subscriptions: Vec<SubscriptionPosition>,
    pub groups: Vec<GroupOffset>,
}

#[derive(Serialize)]
pub struct TopicOffsets {
    pub name: String,
    /// Empty for a memory topic.
    pub partitions: Vec<PartitionOffsets>,
}

#[derive(Serialize)]
pub struct PartitionOffsets {
    pub partition: u32,
    pub scheduled: bool,
    pub state: PartitionStatus,
    pub start: Option<u64>,
    pub end: Option<u64>,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriptionPosition {
    pub name: String,
    pub topic: String,
    pub partition: u32,
    pub position: u64,
    pub backlog: u64,
}

#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupOffset {
    pub name: String,
    pub topic: String,
    pub partition: u32,
    pub offset: i64,
}

/// Reads the journals of a point, and no segment.
pub async fn describe(at: OpenPoint) -> anyhow::Result<Description> {
    let snapshot = Snapshot::read(at).await?;
    let Snapshot { at, meta, coordinators, .. } = &snapshot;
    let catalog = catalog::of(meta, coordinators, &*at.notes);
    at.note_exactness();

    let mut topics = Vec::new();
    let mut reads = Vec::new();
    for (index, topic) in catalog.topics.iter().enumerate() {
        topics.push(TopicOffsets { name: topic.name.clone(), partitions: Vec::new() });
        for log in Log::all_of(meta, topic) {
            let read = describe_log(&snapshot, &topic.name, log);
            reads.push(read.map_ok(move |described| (index, described)).boxed());
        }
    }

    let mut subscriptions = Vec::new();
    for (index, (offsets, positions)) in concurrently(reads).await? {
        topics[index].partitions.push(offsets);
        subscriptions.extend(positions);
    }
    for topic in &mut topics {
        topic.partitions.sort_by_key(|log| log.scheduled);
    }
    subscriptions.sort();

    let mut groups = Vec::new();
    for group in &catalog.groups {
        for topic in &group.topics {
            groups.extend(topic.offsets.iter().map(|stored| GroupOffset {
                name: group.name.clone(),
                topic: topic.name.clone(),
                partition: stored.partition,
                offset: stored.offset,
            }));
        }
    }
    groups.sort();

    let cluster = at.point.cluster_id.clone();
    Ok(Description { point: at.summary(), cluster, topics, subscriptions, groups })
}

async fn describe_log(
    snapshot: &Snapshot,
    topic: &str,
    log: Log<'_>,
) -> anyhow::Result<(PartitionOffsets, Vec<SubscriptionPosition>)> {
    let partition = log.id.partition;
    let mut offsets = PartitionOffsets {
        partition,
        scheduled: log.id.is_schedule,
        state: snapshot.at.status_of(log.group()),
        start: None,
        end: None,
    };
    let state = match snapshot.read_partition(log.group(), &log.name).await {
        Ok(Some((state, _))) => state,
        Ok(None) => return Ok((offsets, Vec::new())),
        Err(error) => {
            snapshot.at.notes.note(error.downcast::<Fault>()?.to_string());
            offsets.state = PartitionStatus::Damaged;
            return Ok((offsets, Vec::new()));
        }
    };

    let kept = OffsetRange { start: state.cut.offset, end: state.next_offset };
    offsets.start = Some(kept.start);
    offsets.end = Some(kept.end);

    let at_start = Cursor::at(kept.start);
    let readers = if log.id.is_schedule { Vec::new() } else { log.readers(&snapshot.meta) };
    let positions = readers.into_iter().map(|reader| {
        let cursor = state.cursors.get(reader.id).unwrap_or(&at_start);
        SubscriptionPosition {
            name: reader.name.clone(),
            topic: topic.to_owned(),
            partition,
            position: cursor.position().max(kept.start),
            backlog: cursor.unacked_in(kept),
        }
    });
    Ok((offsets, positions.collect()))
}
