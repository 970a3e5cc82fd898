//! Reads an archive. It needs no cluster, and checks all that it returns.

use crate::format::{
    Block, BlockPlace, Footer, GroupRecord, ObjectWriter, POINTS, Piece, Point, ROOT, Root,
    decode_frame, decode_object, frame_in, point_key, point_number, segment_key,
};
use crate::journal_cache::JournalCache;
use crate::{ArchiveError, Objects};
use bytes::Bytes;
use prost::Message;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use weir_core::archive::segments::Segment;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::batch::{is_transactional, without_records};
use weir_core::eraftpb::{Entry, EntryType};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::RaftGroupId;
use weir_core::machine::Machine;
use weir_core::recovery::takeover::RecoveredGroup;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{Checkpoint, StoreError};

/// The objects of one archive. Clones share the connection.
#[derive(Clone)]
pub struct Archive {
    pub(crate) objects: Arc<dyn Objects>,
}

/// A segment that cannot be read.
pub(crate) struct Unreadable {
    pub(crate) segment: Segment,
    pub(crate) error: ArchiveError,
}

/// Points and journals.
impl Archive {
    /// Makes no request.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects }
    }

    /// Returns a reader of many groups, which keeps up to `bytes_max` of their journals.
    pub fn with_journal_cache(&self, bytes_max: u64) -> Self {
        Self::new(Arc::new(JournalCache::new(self.objects.clone(), bytes_max)))
    }

    /// Returns the root; `None` if the folder is no archive.
    pub async fn root(&self) -> Result<Option<Root>, ArchiveError> {
        self.object(ROOT).await
    }

    /// Lists the numbers of all points, in ascending order. Those before the horizon of the newest
    /// one cannot be recovered.
    pub async fn point_numbers(&self) -> Result<Vec<u64>, ArchiveError> {
        let listed = self.list(POINTS).await?;
        Ok(listed.iter().filter_map(|(key, _)| point_number(key)).collect())
    }

    /// Reads a point that must exist.
    pub async fn point(&self, number: u64) -> Result<Point, ArchiveError> {
        self.find_point(number).await?.ok_or_else(|| ArchiveError::missing(&point_key(number)))
    }

    /// Reads a point if it exists.
    pub async fn find_point(&self, number: u64) -> Result<Option<Point>, ArchiveError> {
        self.object(&point_key(number)).await
    }

    /// Reads the pieces of a group, and applies their entries.
    pub async fn group(
        &self,
        group: RaftGroupId,
        record: &GroupRecord,
    ) -> Result<RecoveredGroup, ArchiveError> {
        let mut place = record.last;
        let mut pieces = Vec::new();
        let base = loop {
            let key = place.journal.key();
            let piece: Piece = self.frame(&key, place.range()).await?;
            pieces.push(piece.entries);

            match (piece.base, piece.previous) {
                (Some(base), _) if piece.group == group.0 => break base,
                (None, Some(previous)) if piece.group == group.0 => place = previous,
                _ => return Err(ArchiveError::damaged(&key, "a piece has no predecessor")),
            }
        };

        let damaged = |what: &str| ArchiveError::damaged(&record.last.journal.key(), what);
        let entries = pieces.into_iter().rev().flatten().map(|stored| stored.into_entry());
        let mut entries: Vec<Entry> =
            entries.collect::<Option<_>>().ok_or_else(|| damaged("an entry has no type"))?;
        if !entries.iter().map(|entry| entry.index).eq(base.index + 1..=record.chain.index) {
            return Err(damaged(&format!("the entries of group {group} have a gap")));
        }

        let machine = replay(group, &base, &mut entries).map_err(|error| match error {
            StoreError::Unsupported(record) => {
                ArchiveError::Unsupported(format!("group {group}: {}", record.reason))
            }
            error => damaged(&error.to_string()),
        })?;
        Ok(RecoveredGroup { base, entries, machine })
    }
}

/// Also empties the aborted batches that the state has forgotten. The replicas have emptied them,
/// but an earlier journal has their records.
fn replay(
    group: RaftGroupId,
    base: &Checkpoint,
    entries: &mut [Entry],
) -> Result<Machine, StoreError> {
    let mut machine = Machine::decode(group, Some(base), LEVEL_MAX)?;
    let mut undecided = VecDeque::<(LogBatch, &mut Entry)>::new();
    let mut aborted = Vec::new();
    for entry in entries.iter_mut().filter(|entry| entry.entry_type == EntryType::EntryNormal) {
        let index = entry.index;
        let unsupported = |reason| weir_core::features::Unsupported { group, index, reason };
        machine.apply(entry, LEVEL_MAX).map_err(unsupported)?;

        let Some(state) = machine.partition() else { continue };
        if let Some(batch) = LogBatch::of(entry).filter(|batch| is_transactional(&batch.data)) {
            undecided.push_back((batch, entry));
        }
        let stable_offset = state.stable_offset();
        while let Some(decided) = undecided.pop_front_if(|(at, _)| at.end_offset() <= stable_offset)
        {
            if is_hidden(&machine, &decided.0) {
                aborted.push(decided);
            }
        }
    }

    for (batch, entry) in aborted.into_iter().filter(|(batch, _)| !is_hidden(&machine, batch)) {
        entry.data = without_records(&batch.data).unwrap_or(batch.data);
    }
    Ok(machine)
}

fn is_hidden(machine: &Machine, batch: &LogBatch) -> bool {
    let aborted = machine.partition().map(|state| state.transactions.aborted());
    aborted.is_some_and(|ranges| ranges.hides(batch.base_offset, batch.end_offset()))
}

/// Segments.
impl Archive {
    /// Reads the footer of a segment.
    pub async fn footer(
        &self,
        group: RaftGroupId,
        segment: &Segment,
    ) -> Result<Footer, ArchiveError> {
        let range = segment.footer_position..segment.object_bytes();
        let read = self.frame(&segment_key(group, segment.name), range).await;
        read.map_err(|error| error.with_offsets(&segment.extent))
    }

    /// Returns the `listed` segments and all below their indexes, except those that end at or before
    /// `start`. Each index precedes its segments, which are in the order of their offsets.
    pub async fn expand(
        &self,
        group: RaftGroupId,
        listed: &[Segment],
        start: u64,
    ) -> Result<Vec<Segment>, ArchiveError> {
        let all = self.expand_within(group, listed, start..u64::MAX, usize::MAX).await;
        all.map_err(|unreadable| unreadable.error)
    }

    /// As [`Self::expand`], for some offsets. It ends after `count_max` segments of batches.
    pub(crate) async fn expand_within(
        &self,
        group: RaftGroupId,
        listed: &[Segment],
        offsets: Range<u64>,
        mut count_max: usize,
    ) -> Result<Vec<Segment>, Unreadable> {
        let mut expanded = Vec::new();
        let mut waiting = Vec::from_iter(listed.iter().rev().copied());
        while let Some(segment) = waiting.pop().filter(|_| count_max > 0) {
            if !segment.extent.overlaps(&offsets) {
                continue;
            }
            if segment.level > 0 {
                let footer = self.footer(group, &segment).await;
                let below = footer.map_err(|error| Unreadable { segment, error })?.segments;
                waiting.extend(below.into_iter().rev());
            } else {
                count_max -= 1;
            }
            expanded.push(segment);
        }
        Ok(expanded)
    }

    /// Returns the object of a segment, after checking each of its frames.
    pub(crate) async fn checked_segment(
        &self,
        group: RaftGroupId,
        segment: &Segment,
    ) -> Result<Bytes, ArchiveError> {
        let key = segment_key(group, segment.name);
        let check = |object: Bytes| {
            let footer = segment.footer_position..segment.object_bytes();
            for place in frame_in::<Footer>(&key, &object, footer)?.blocks {
                frame_in::<Block>(&key, &object, place.range())?;
            }
            Ok(object)
        };
        self.whole(&key).await.and_then(check).map_err(|error| error.with_offsets(&segment.extent))
    }

    /// Reads all batches of a segment. An index has none.
    pub async fn batches(
        &self,
        group: RaftGroupId,
        segment: &Segment,
    ) -> Result<Vec<ArchivedBatch>, ArchiveError> {
        let footer = self.footer(group, segment).await?;
        let blocks = self.blocks(group, segment, &footer.blocks).await?;
        Ok(blocks.into_iter().flatten().collect())
    }

    /// Reads adjacent blocks of a segment in one request.
    pub(crate) async fn blocks(
        &self,
        group: RaftGroupId,
        segment: &Segment,
        places: &[BlockPlace],
    ) -> Result<Vec<Vec<ArchivedBatch>>, ArchiveError> {
        let (Some(first), Some(last)) = (places.first(), places.last()) else {
            return Ok(Vec::new());
        };
        let key = segment_key(group, segment.name);
        let read = self.range(&key, first.position..last.range().end).await;
        let mut frames = read.map_err(|error| error.with_offsets(&segment.extent))?;

        let decode = |place: &BlockPlace| {
            let frame = frames.split_to(frames.len().min(place.extent.bytes as usize));
            let block = decode_frame::<Block>(&key, frame);
            Ok(block.map_err(|error| error.with_offsets(&place.extent))?.into_batches().collect())
        };
        places.iter().map(decode).collect()
    }
}

/// Requests.
impl Archive {
    /// Returns the keys and sizes of all objects below a folder, such as [`POINTS`].
    pub async fn list(&self, folder: &str) -> Result<Vec<(String, u64)>, ArchiveError> {
        self.objects.list(folder).await.map_err(ArchiveError::Bucket)
    }

    /// Returns false if the key has another content.
    pub(crate) async fn create(&self, object: ObjectWriter) -> Result<bool, ArchiveError> {
        let ObjectWriter { key, parts, .. } = object;
        self.objects.create(&key, parts).await.map_err(ArchiveError::Bucket)
    }

    pub(crate) async fn has(&self, key: &str) -> Result<bool, ArchiveError> {
        Ok(self.objects.get(key, Some(0..1)).await.map_err(ArchiveError::Bucket)?.is_some())
    }

    /// Reads an object that must exist, without checking it.
    pub(crate) async fn whole(&self, key: &str) -> Result<Bytes, ArchiveError> {
        let object = self.objects.get(key, None).await.map_err(ArchiveError::Bucket)?;
        object.ok_or_else(|| ArchiveError::missing(key))
    }

    async fn object<M: Message + Default>(&self, key: &str) -> Result<Option<M>, ArchiveError> {
        let object = self.objects.get(key, None).await.map_err(ArchiveError::Bucket)?;
        object.map(|object| decode_object(key, &object)).transpose()
    }

    async fn frame<M: Message + Default>(
        &self,
        key: &str,
        range: Range<u64>,
    ) -> Result<M, ArchiveError> {
        decode_frame(key, self.range(key, range).await?)
    }

    async fn range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ArchiveError> {
        let bytes = self.objects.get(key, Some(range)).await.map_err(ArchiveError::Bucket)?;
        bytes.ok_or_else(|| ArchiveError::missing(key))
    }
}
