//! Uploads the segments of the partitions that are led here. An uploader never deletes, because it
//! may not learn whether its record was committed.

use super::{Archiver, Event, ObjectKind};
use crate::ArchiveError;
use crate::format::SegmentWriter;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use weir_core::archive::segments::{Archived, Segment, SegmentName};
use weir_core::archive::uploads::{ArchivedBatch, Batches, Material, Upload};
use weir_core::entry::Control;
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::node::archive::ArchiveBytes;
use weir_core::shards::FIRST_SHARD;
use weir_core::storage::StoreError;

/// Limit of the uploads at one time, each of another partition.
const UPLOADS_MAX: usize = 8;
/// Time between two searches for due segments while none is found.
const SEARCH_MS: u64 = 250;
/// Time for which a failed upload keeps its place, so that the next attempts wait.
const RETRY_MS: u64 = 2_000;
/// Time between two measurements of the sizes.
const MEASURE_MS: u64 = 5_000;

impl Archiver {
    pub(super) async fn upload_segments(&self) {
        let mut uploads = FuturesUnordered::new();
        let mut busy = BTreeSet::new();
        let mut shard = FIRST_SHARD;

        loop {
            while busy.len() < UPLOADS_MAX
                && let Some((archive, upload)) = self.next_upload(&mut shard, &busy).await
            {
                busy.insert(upload.group);
                uploads.push(self.upload_or_wait(archive, upload));
            }

            if uploads.is_empty() {
                self.host.sleep(SEARCH_MS).await;
            } else if let Some(Some(group)) = self.host.within(SEARCH_MS, uploads.next()).await {
                busy.remove(&group);
            }
        }
    }

    /// Asks one shard after the other, beginning behind the last one.
    async fn next_upload(
        &self,
        shard: &mut usize,
        busy: &BTreeSet<RaftGroupId>,
    ) -> Option<(u64, Upload)> {
        let archive = Some(self.shared.lock().seen_archive).filter(|id| *id != 0)?;

        let shards = self.host.shards().count();
        for _ in 0..shards {
            *shard = (*shard + 1) % shards;
            let busy = busy.clone();
            let planned = self.host.in_shard(*shard, move |node| node.plan_upload(archive, &busy));
            if let Some(upload) = planned.await.ok()? {
                return Some((archive, upload));
            }
        }
        None
    }

    async fn upload_or_wait(&self, archive: u64, upload: Upload) -> RaftGroupId {
        let group = upload.group;
        let outcome = self.upload_segment(archive, upload).await;
        self.shared.lock().failing_uploads.record(&outcome, self.host.now_ms());

        if let Err(error) = outcome {
            self.host.report(Event::Failed("upload a segment", error));
            self.host.sleep(RETRY_MS).await;
        }
        group
    }

    async fn upload_segment(&self, archive: u64, upload: Upload) -> Result<(), ArchiveError> {
        let Upload { group, name, material, bytes } = upload;
        let writer =
            || SegmentWriter::new(group, SegmentName { random: self.host.random(), ..name });

        let only_appends = matches!(material, Material::Batches { merged: None, .. });
        let memory = self.host.reserve(bytes.min(self.segment_bytes_max())).await;
        let segment = match material {
            Material::Index(segments) => self.store(writer().with_segments(segments)).await?,
            Material::Batches { merged, batches } => {
                let earlier = self.merged_batches(group, merged).await?;
                self.store(self.encode_batches(group, writer(), earlier, batches).await?.0).await?
            }
            Material::Replacement(batches) => {
                let segments = self.store_all(group, &writer, batches).await?;
                self.unite(&writer, segments).await?
            }
            Material::Patch { index, batches } => {
                self.patch(group, &writer, index, batches).await?
            }
        };
        drop(memory);

        // The segments that this one replaces may be the only copy of their records.
        if !only_appends {
            self.confirm_archive(archive).await?;
        }

        let archived = Some(Archived { archive, segment: Some(segment) }.into());
        let record = Control { archived, ..Default::default() };
        self.host.control(group, name.term, record).await.map_err(ArchiveError::Interrupted)
    }

    /// Uploads batches as one segment or several.
    async fn store_all(
        &self,
        group: RaftGroupId,
        writer: &(dyn Fn() -> SegmentWriter + Sync),
        mut batches: Batches,
    ) -> Result<Vec<Segment>, ArchiveError> {
        let mut segments = Vec::new();
        while !batches.is_read() {
            let encoded;
            (encoded, batches) = self.encode_batches(group, writer(), Vec::new(), batches).await?;
            segments.push(self.store(encoded).await?);
        }
        Ok(segments)
    }

    /// Replaces one segment or index below an index, and so each index above it. Returns the highest one.
    async fn patch(
        &self,
        group: RaftGroupId,
        writer: &(dyn Fn() -> SegmentWriter + Sync),
        index: Segment,
        batches: Batches,
    ) -> Result<Segment, ArchiveError> {
        let offsets = batches.offsets();
        let (mut path, mut replaced) = (Vec::new(), index);
        while (replaced.extent.start..replaced.extent.end) != offsets {
            let below = self.archive.footer(group, &replaced).await?.segments;
            let Some(at) = below.iter().position(|at| at.extent.overlaps(&offsets)) else {
                return Err(ArchiveError::Interrupted("its index has changed".to_owned()));
            };
            replaced = below[at];
            path.push((below, at));
        }

        let mut new = self.store_all(group, writer, batches).await?;
        if new[0].extent.start != offsets.start {
            return Err(ArchiveError::Interrupted("compaction has merged its batches".to_owned()));
        }
        if replaced.level > 0 {
            new = vec![self.unite(writer, new).await?];
        }

        for (mut below, at) in path.into_iter().rev() {
            below.splice(at..=at, new);
            new = vec![self.store(writer().with_segments(below)).await?];
        }
        self.unite(writer, new).await
    }

    /// Returns the only segment, or else a new index of them.
    async fn unite(
        &self,
        writer: &(dyn Fn() -> SegmentWriter + Sync),
        segments: Vec<Segment>,
    ) -> Result<Segment, ArchiveError> {
        match segments[..] {
            [only] => Ok(only),
            _ => self.store(writer().with_segments(segments)).await,
        }
    }

    async fn store(&self, writer: SegmentWriter) -> Result<Segment, ArchiveError> {
        let Some((object, segment)) = writer.finish() else {
            return Err(ArchiveError::Interrupted("retention has removed its records".to_owned()));
        };
        self.upload(ObjectKind::Segment, object).await?;
        Ok(segment)
    }

    /// Leaves room for a segment to reach the next checkpoint.
    fn segment_bytes_max(&self) -> u64 {
        self.settings.limits.object_bytes * 5 / 4
    }

    /// A damaged segment does not stop later ones, and is replaced after them.
    async fn merged_batches(
        &self,
        group: RaftGroupId,
        merged: Option<Segment>,
    ) -> Result<Vec<ArchivedBatch>, ArchiveError> {
        let Some(segment) = merged else { return Ok(Vec::new()) };
        match self.archive.batches(group, &segment).await {
            Err(error) if error.is_damage() => {
                self.host.report(Event::Failed("merge a small segment", error));
                let replace =
                    move |node: &mut Node| node.replace_segments(group, segment.extent.end - 1);
                self.host.call_shard(self.host.shards().of(group), Box::new(replace));
                Ok(Vec::new())
            }
            read => read,
        }
    }

    /// Leaves the writer empty if the log has no batch to add to the `earlier` ones.
    async fn encode_batches(
        &self,
        group: RaftGroupId,
        mut writer: SegmentWriter,
        mut earlier: Vec<ArchivedBatch>,
        mut batches: Batches,
    ) -> Result<(SegmentWriter, Batches), ArchiveError> {
        let (block_bytes, bytes_max) = (self.settings.limits.block_bytes, self.segment_bytes_max());
        let encode = move || {
            while writer.bytes() < bytes_max {
                let mut block = batches.read(block_bytes as usize)?;
                if block.is_empty() {
                    break;
                }
                earlier.append(&mut block);
                writer.add_block(std::mem::take(&mut earlier));
            }
            Ok((writer, batches))
        };

        self.host.blocking(encode).await?.map_err(|error| self.failed_read(group, error))
    }

    /// Lets the core repair what is damaged.
    pub(super) fn failed_read(&self, group: RaftGroupId, error: StoreError) -> ArchiveError {
        let text = format!("the log cannot be read: {error}");
        if error.is_damage() {
            let shard = self.host.shards().of(group);
            self.host.call_shard(shard, Box::new(move |node| node.found_damage(group, error)));
        }
        ArchiveError::Interrupted(text)
    }

    /// Reads the root until it is the one that the cluster has claimed, so that uploads can begin.
    pub(super) async fn follow_claim(&self) {
        loop {
            // The next order of the controller reports a failure.
            let _ = self.check_claim().await;
            self.host.sleep(RETRY_MS).await;
        }
    }

    pub(super) async fn check_claim(&self) -> Result<(), ArchiveError> {
        let claim = self.host.in_shard(FIRST_SHARD, |node| node.metadata().archive().cloned());
        match claim.await? {
            Some(claim) => self.check_archive(claim.archive).await,
            None => Ok(()),
        }
    }

    pub(super) async fn measure(&self) {
        loop {
            let mut total = ArchiveBytes::default();
            for shard in 0..self.host.shards().count() {
                let bytes = self.host.in_shard(shard, |node| node.archive_bytes()).await;
                let ArchiveBytes { pending, stored } = bytes.unwrap_or_default();
                total.pending += pending;
                total.stored += stored;
            }

            self.host.report(Event::Measured(total));
            self.host.sleep(MEASURE_MS).await;
        }
    }
}
