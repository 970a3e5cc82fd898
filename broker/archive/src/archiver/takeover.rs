//! A promotion: the first point of a new generation, and then the metadata that continues it. Each
//! step can be repeated, also by another controller.

use super::{Archiver, ObjectKind};
use crate::format::{
    GroupRecord, JournalName, ObjectWriter, Piece, PiecePlace, Point, PointMark, point_key,
};
use crate::{Archive, ArchiveError};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_core::archive::pieces::Chain;
use weir_core::features::{LEVEL_ARCHIVE, LEVEL_MAX};
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::Machine;
use weir_core::machine::metadata::command::CommandKind;
use weir_core::machine::metadata::state::{ArchiveClaim, MetadataState};
use weir_core::recovery::takeover::{RecoveredGroup, Takeover};
use weir_core::shards::FIRST_SHARD;
use weir_core::storage::Checkpoint;

/// Limit of the groups that are read at one time.
const GROUPS_MAX: usize = 16;

/// A group, with the memory that it takes.
type Read = (RaftGroupId, RecoveredGroup, Box<dyn Send>);

async fn metadata_of(archive: &Archive, point: &Point) -> Result<Arc<MetadataState>, ArchiveError> {
    let lacks = || ArchiveError::damaged(&point_key(point.number), "it lacks the metadata");
    let record = point.groups.get(&METADATA_GROUP.0).ok_or_else(lacks)?;
    archive.group(METADATA_GROUP, record).await?.machine.metadata().cloned().ok_or_else(lacks)
}

fn check_level(own: &MetadataState, point: &Point) -> Result<(), ArchiveError> {
    let level = point.feature_level.max(LEVEL_ARCHIVE.number());
    if own.feature_level().number() < level {
        let text = format!("the point needs feature level {level}; upgrade this cluster first");
        return Err(ArchiveError::Refused(text));
    }
    Ok(())
}

/// Reads the metadata of a point, unless this cluster is too old to understand it.
pub(super) async fn read_source(
    reader: &Archive,
    own: &MetadataState,
    point: &Point,
) -> Result<Arc<MetadataState>, ArchiveError> {
    check_level(own, point)?;
    metadata_of(reader, point).await
}

impl Archiver {
    /// Fails unless this cluster can continue a point with the metadata `source`.
    pub(super) fn check_recovery(
        &self,
        own: &MetadataState,
        source: &MetadataState,
        point: &Point,
    ) -> Result<(), ArchiveError> {
        check_level(own, point)?;
        self.plan_import(own, source, point).map(drop)
    }

    fn plan_import(
        &self,
        own: &MetadataState,
        source: &MetadataState,
        first: &Point,
    ) -> Result<CommandKind, ArchiveError> {
        let claim = ArchiveClaim {
            archive: first.archive,
            url: self.settings.url.clone(),
            generation: first.generation(),
            number: first.number,
            token: first.token,
            ..Default::default()
        };
        let planned = own.plan_recovery(source, claim, first.recovery_term);
        planned.map_err(|error| ArchiveError::Refused(error.to_string()))
    }

    /// Creates the point `number`, which continues the `chosen` one. It keeps the horizon of the
    /// `newest`, so that another recovery can still choose differently.
    pub(super) async fn take_over(
        &self,
        reader: &Archive,
        own: &MetadataState,
        chosen: &Point,
        newest: &Point,
        number: u64,
    ) -> Result<Point, ArchiveError> {
        let source = read_source(reader, own, chosen).await?;
        self.check_recovery(own, &source, chosen)?;

        let now_ms = self.host.in_shard(FIRST_SHARD, |node| node.confirmed_ms()).await?;
        let unconfirmed = || ArchiveError::Interrupted("no majority confirms the time".to_owned());
        let mark =
            PointMark { number, time_ms: now_ms.ok_or_else(unconfirmed)?.max(newest.time_ms) };

        let mut takeover = Takeover::new(source, own, chosen.generation()..newest.generation() + 1);
        let mut groups =
            std::pin::pin!(self.read_groups(reader, chosen, takeover.groups(), "has read"));
        while let Some((id, group, _memory)) = groups.try_next().await? {
            let record = chosen.groups.get(&id.0);
            let is_unproven = |group: RaftGroupId| chosen.unproven.contains(&group.0);
            let is_proven = record.is_some() && !is_unproven(id) && !is_unproven(METADATA_GROUP);
            takeover.add(id, &group.machine, record.map_or(0, |at| at.leader_term), is_proven);
        }

        let mut groups = self.continue_groups(reader, chosen, &takeover, mark).await?;
        groups.insert(METADATA_GROUP.0, chosen.groups[&METADATA_GROUP.0]);
        let earlier_exact = chosen.newest_exact.filter(|exact| exact.number >= newest.horizon);
        let first = Point {
            number,
            time_ms: mark.time_ms,
            parent: chosen.number,
            cluster_id: own.cluster_id.clone(),
            token: self.host.random(),
            feature_level: own.feature_level().number(),
            losses: own.losses.len() as u64,
            generations: newest.generations.iter().copied().chain([number]).collect(),
            horizon: newest.horizon,
            horizon_moved_ms: mark.time_ms,
            newest_exact: if chosen.is_exact() { Some(mark) } else { earlier_exact },
            groups,
            is_final: false,
            replaced_by: String::new(),
            recovery_term: takeover.term(),
            replaces: self.standby.as_ref().and_then(|at| at.replaces.clone()).unwrap_or_default(),
            ..chosen.clone()
        };

        self.upload(ObjectKind::Point, ObjectWriter::of(point_key(number), &first)).await?;
        self.archive.confirm_creation(&first).await?;
        Ok(first)
    }

    /// A group that the point lacks begins with its empty checkpoint. The status shows the `step`.
    fn read_groups<'a>(
        &'a self,
        reader: &'a Archive,
        point: &'a Point,
        groups: Vec<(RaftGroupId, Checkpoint)>,
        step: &'static str,
    ) -> impl futures::Stream<Item = Result<Read, ArchiveError>> + 'a {
        let read = move |(id, base): (RaftGroupId, Checkpoint)| async move {
            if let Some(record) = point.groups.get(&id.0) {
                let (group, memory) = self.read_group(reader, id, record).await?;
                return Ok((id, group, memory));
            }

            let machine = Machine::decode(id, Some(&base), LEVEL_MAX);
            let machine = machine.map_err(|error| ArchiveError::Unsupported(error.to_string()))?;
            let memory: Box<dyn Send> = Box::new(());
            Ok((id, RecoveredGroup { base, entries: Vec::new(), machine }, memory))
        };

        let all = groups.len();
        let show = move |(earlier, outcome)| {
            if let Some(tracker) = &mut self.shared.lock().status {
                tracker.promotes(point.mark(), step, earlier + 1, all);
            }
            outcome
        };
        stream::iter(groups).map(read).buffer_unordered(GROUPS_MAX).enumerate().map(show)
    }

    /// Journals the entries that follow each group.
    async fn continue_groups(
        &self,
        reader: &Archive,
        chosen: &Point,
        takeover: &Takeover,
        mark: PointMark,
    ) -> Result<BTreeMap<u64, GroupRecord>, ArchiveError> {
        let new_journal = || {
            let name = JournalName { point: mark.number, random: self.host.random() };
            (name, ObjectWriter::new(name.key()))
        };
        let (mut journal, mut object) = new_journal();
        let mut records = BTreeMap::new();

        let mut groups =
            std::pin::pin!(self.read_groups(reader, chosen, takeover.groups(), "has prepared"));
        while let Some((id, group, _memory)) = groups.try_next().await? {
            let entries = takeover.entries(id, &group, mark.time_ms);
            let (index, term) =
                entries.last().map(|last| (last.index, last.term)).expect("it has one");

            let before = chosen.groups.get(&id.0).copied();
            let place = object.add(&Piece {
                group: id.0,
                base: before.is_none().then_some(group.base),
                previous: before.map(|record| record.last),
                entries: entries.into_iter().map(Into::into).collect(),
            });
            let last =
                PiecePlace { journal, position: place.start, bytes: place.end - place.start };

            let before = before.unwrap_or(GroupRecord { base: mark, ..Default::default() });
            let chain =
                Chain { index, term, bytes: before.chain.bytes + last.bytes, ..before.chain };
            records.insert(id.0, GroupRecord { last, chain, leader_term: term, ..before });

            if object.bytes >= self.settings.limits.object_bytes {
                self.upload(ObjectKind::Journal, object).await?;
                (journal, object) = new_journal();
            }
        }

        self.upload(ObjectKind::Journal, object).await?;
        Ok(records)
    }

    /// Gives the cluster the topics of its first point. The brokers then fetch their replicas.
    pub(super) async fn import(&self, first: &Point) -> Result<(), ArchiveError> {
        let source = metadata_of(&self.archive, first).await?;
        let own = self.host.in_shard(FIRST_SHARD, |node| node.metadata().state().clone()).await?;

        let command = self.plan_import(&own, &source, first)?;
        self.host.propose(command.into()).await.map_err(ArchiveError::Interrupted)
    }
}
