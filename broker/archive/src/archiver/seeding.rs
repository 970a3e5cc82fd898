//! Gives the first replicas of recovered groups their logs.

use super::messages::Obstacle;
use super::{Archiver, Event};
use crate::format::{BlockPlace, GroupRecord, Point, point_key};
use crate::{Archive, ArchiveError};
use futures::{StreamExt as _, stream};
use std::ops::Range;
use std::sync::Arc;
use weir_core::archive::segments::Segment;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::entry::entry_bytes;
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::recovery::seed::{Seed, SeedPart, Seeded};
use weir_core::recovery::takeover::RecoveredGroup;
use weir_core::replica::tail::LogBatch;

/// Time between two searches for replicas that wait.
const SEARCH_MS: u64 = 1_000;
/// Shortest and longest wait for a replica that is busy. After the longest, the memory goes to the
/// uploads, which a full disk needs. The next search continues.
const BUSY_MS: Range<u64> = 2..4_000;
/// Limit of the groups that are read at one time.
const GROUPS_MAX: usize = 8;
/// Blocks of a segment that one request downloads.
const BLOCKS_AT_ONCE: usize = 2;

impl Archiver {
    pub(super) async fn seed_replicas(&self) {
        loop {
            self.host.sleep(SEARCH_MS).await;
            let error = self.seed_all().await.err();
            self.shared.lock().seeding_obstacle = error.as_ref().map(obstacle_of);
            if let Some(error) = error {
                self.host.report(Event::Failed("recover a partition", error));
            }
        }
    }

    /// A damaged group does not keep the others from being recovered.
    async fn seed_all(&self) -> Result<(), ArchiveError> {
        let seeds = self.in_all_shards(|node| node.seeds()).await;
        let Some(number) = seeds.first().map(|seed| seed.recovery.point) else { return Ok(()) };

        let point = self.archive.point(number).await?;
        let reader = self.bulk_reader();
        let mut outcomes = stream::iter(seeds)
            .map(|seed| self.seed(&reader, seed, &point))
            .buffer_unordered(GROUPS_MAX);
        let mut all = Ok(());
        while let Some(outcome) = outcomes.next().await {
            all = all.and(outcome);
        }
        all
    }

    /// Reads a group, with the memory for it and for a download.
    pub(super) async fn read_group(
        &self,
        reader: &Archive,
        group: RaftGroupId,
        record: &GroupRecord,
    ) -> Result<(RecoveredGroup, Box<dyn Send>), ArchiveError> {
        let blocks = BLOCKS_AT_ONCE as u64 * self.settings.limits.block_bytes;
        let memory = self.host.reserve(record.chain.bytes + blocks).await;
        Ok((reader.group(group, record).await?, memory))
    }

    async fn seed(&self, reader: &Archive, seed: Seed, point: &Point) -> Result<(), ArchiveError> {
        let missing = || ArchiveError::damaged(&point_key(point.number), "it lacks a partition");
        let record = point.groups.get(&seed.group.0).ok_or_else(missing)?;
        let (mut group, _memory) = self.read_group(reader, seed.group, record).await?;
        self.restore_tombstones(point, seed.group, &mut group).await?;
        let seed = Arc::new(seed);

        // Only a first pass finds the number of the batches, and thus their indexes.
        let (mut first, mut count) = (None, 0);
        let mut downloads =
            Downloads::of(self, point, seed.group, &group, Seed::downloads(&group)).await?;
        while let Some(batches) = downloads.next().await? {
            count += batches.len() as u64;
            first = first.or_else(|| batches.into_iter().next().map(|archived| archived.batch));
        }
        let base = seed.base(&group.base, first.as_ref().map(|batch| (batch, count)));
        let last_entries = seed.last_entries(&base, record.chain.index);

        let mut indexes = base.index + 1..;
        if !self.give(&seed, SeedPart::Base(base.into())).await? {
            return Ok(());
        }

        let mut downloads =
            Downloads::of(self, point, seed.group, &group, Seed::downloads(&group)).await?;
        while let Some(batches) = downloads.next().await? {
            let placed = batches.into_iter().zip(&mut indexes);
            let entries = placed.map(|(batch, index)| Seed::download(index, batch)).collect();
            if !self.give(&seed, SeedPart::Entries(entries)).await? {
                return Ok(());
            }
        }

        let journaled = group.entries.into_iter().map(Seed::journaled);
        for entries in in_parts(journaled, self.settings.limits.block_bytes) {
            self.give(&seed, SeedPart::Entries(entries)).await?;
        }
        self.give(&seed, SeedPart::Entries(last_entries)).await.map(drop)
    }

    /// See [`Seed::replacements`].
    async fn restore_tombstones(
        &self,
        point: &Point,
        id: RaftGroupId,
        group: &mut RecoveredGroup,
    ) -> Result<(), ArchiveError> {
        let mut downloads =
            Downloads::of(self, point, id, group, Seed::replacements(group)).await?;
        let mut entries = group.entries.iter_mut();
        while let Some(batches) = downloads.next().await? {
            for archived in batches {
                let offset = Some(archived.batch.base_offset);
                let is_same =
                    |entry: &&mut Entry| LogBatch::of(entry).map(|at| at.base_offset) == offset;
                if let Some(entry) = entries.find(is_same) {
                    Seed::replace(entry, &archived);
                }
            }
        }
        Ok(())
    }

    /// Returns false if the replica needs nothing more.
    async fn give(&self, seed: &Arc<Seed>, part: SeedPart) -> Result<bool, ArchiveError> {
        let (shard, part) = (self.host.shards().of(seed.group), Arc::new(part));
        let mut wait_ms = BUSY_MS.start;
        while BUSY_MS.contains(&wait_ms) {
            let (seed, part) = (seed.clone(), part.clone());
            match self.host.in_shard(shard, move |node: &mut Node| node.seed(&seed, &part)).await? {
                Seeded::Taken => return Ok(true),
                Seeded::Done => return Ok(false),
                Seeded::Later => self.host.sleep(wait_ms).await,
            }
            wait_ms *= 2;
        }
        Err(ArchiveError::Interrupted("the disk is full, or slow".to_owned()))
    }
}

fn obstacle_of(error: &ArchiveError) -> Obstacle {
    if !error.is_damage() {
        return error.clone().into();
    }
    Obstacle::Unsuitable(format!(
        "a partition cannot be recovered: {error}; put the object back, or give up its records by \
         deleting the topic that has no leader"
    ))
}

fn in_parts(entries: impl Iterator<Item = Entry>, part_bytes: u64) -> Vec<Vec<Entry>> {
    let (mut parts, mut bytes) = (Vec::<Vec<Entry>>::new(), 0);
    for entry in entries {
        if parts.is_empty() || bytes >= part_bytes {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += entry_bytes(&entry);
        parts.last_mut().expect("there is one").push(entry);
    }
    parts
}

/// Reads a range of a partition's batches from its segments.
struct Downloads<'a> {
    archiver: &'a Archiver,
    group: RaftGroupId,
    offsets: Range<u64>,
    segments: std::vec::IntoIter<Segment>,
    /// The segment that is being read, and its remaining blocks.
    current: Option<(Segment, Vec<BlockPlace>)>,
}

impl<'a> Downloads<'a> {
    async fn of(
        archiver: &'a Archiver,
        point: &Point,
        group: RaftGroupId,
        recovered: &RecoveredGroup,
        offsets: Range<u64>,
    ) -> Result<Self, ArchiveError> {
        let state = recovered.machine.partition().filter(|_| !offsets.is_empty());
        let listed = state.map_or(&[][..], |state| state.segments.segments_in(point.archive));

        let mut segments = archiver.archive.expand(group, listed, offsets.start).await?;
        segments.retain(|segment| segment.level == 0 && segment.extent.start < offsets.end);
        Ok(Self { archiver, group, offsets, segments: segments.into_iter(), current: None })
    }

    async fn next(&mut self) -> Result<Option<Vec<ArchivedBatch>>, ArchiveError> {
        let archive = &self.archiver.archive;
        loop {
            if let Some((segment, blocks)) = self.current.as_mut().filter(|at| !at.1.is_empty()) {
                let places = Vec::from_iter(blocks.drain(..BLOCKS_AT_ONCE.min(blocks.len())));
                let mut batches = archive.blocks(self.group, segment, &places).await?.concat();
                let Range { start, end } = self.offsets;
                batches.retain(|at| at.batch.end_offset() > start && at.batch.base_offset < end);
                return Ok(Some(batches));
            }

            let Some(segment) = self.segments.next() else { return Ok(None) };
            self.current = Some((segment, archive.footer(self.group, &segment).await?.blocks));
        }
    }
}
