//! Segments: consecutive batches of one partition, or the descriptors of other segments.

use super::ObjectWriter;
use bytes::Bytes;
use std::ops::Range;
use weir_core::archive::segments::{Extent, Segment, SegmentName};
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::batch::{HEADER_BYTES, max_timestamp_ms};
use weir_core::ids::RaftGroupId;
use weir_core::replica::tail::LogBatch;

/// Folder of the segments.
pub const SEGMENTS: &str = "segments";

/// Key of a segment.
pub fn segment_key(group: RaftGroupId, name: SegmentName) -> String {
    format!("{SEGMENTS}/{group}/{name}")
}

/// Group and name of the segment with this key; `None` for another object.
pub fn segment_of(key: &str) -> Option<(RaftGroupId, SegmentName)> {
    let (group, name) = key.split_once('/')?.1.split_once('/')?;
    let (group, name) = (RaftGroupId(group.parse().ok()?), name.parse().ok()?);
    (segment_key(group, name) == key).then_some((group, name))
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct StoredBatch {
    #[prost(uint64, tag = "1")]
    base_offset: u64,
    #[prost(uint32, tag = "2")]
    count: u32,
    #[prost(uint64, tag = "3")]
    term: u64,
    #[prost(uint64, tag = "4")]
    append_time_ms: u64,
    #[prost(bool, tag = "5")]
    is_aborted: bool,
    #[prost(bytes = "bytes", tag = "6")]
    data: Bytes,
}

/// Consecutive batches with one checksum.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Block {
    #[prost(message, repeated, tag = "1")]
    batches: Vec<StoredBatch>,
}

impl Block {
    pub(crate) fn into_batches(self) -> impl Iterator<Item = ArchivedBatch> {
        self.batches.into_iter().map(|stored| {
            let StoredBatch { base_offset, count, term, append_time_ms, is_aborted, data } = stored;
            let batch = LogBatch { base_offset, count, term, append_time_ms, data };
            ArchivedBatch { batch, is_aborted }
        })
    }
}

/// Where a block is, and what it has.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BlockPlace {
    /// Position of its frame.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// Its batches, with the size of its frame.
    #[prost(message, required, tag = "2")]
    pub extent: Extent,
}

impl BlockPlace {
    pub(crate) fn range(&self) -> Range<u64> {
        self.position..self.position.saturating_add(self.extent.bytes)
    }
}

/// The last frame of a segment.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Footer {
    /// The blocks of a segment of batches.
    #[prost(message, repeated, tag = "1")]
    pub blocks: Vec<BlockPlace>,
    /// The descriptors of an index segment.
    #[prost(message, repeated, tag = "2")]
    pub segments: Vec<Segment>,
}

/// Encodes one segment.
pub struct SegmentWriter {
    name: SegmentName,
    object: ObjectWriter,
    footer: Footer,
}

impl SegmentWriter {
    /// Begins an empty segment.
    pub fn new(group: RaftGroupId, name: SegmentName) -> Self {
        Self {
            name,
            object: ObjectWriter::new(segment_key(group, name)),
            footer: Footer::default(),
        }
    }

    /// Size of the object so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.object.bytes
    }

    /// Adds the next batches as one block.
    pub fn add_block(&mut self, batches: Vec<ArchivedBatch>) {
        let extents = batches.iter().map(|archived| extent_of(&archived.batch));
        let Some(extent) = extents.reduce(Extent::followed_by) else { return };

        let stored = |ArchivedBatch { batch, is_aborted }| {
            let LogBatch { base_offset, count, term, append_time_ms, data } = batch;
            StoredBatch { base_offset, count, term, append_time_ms, is_aborted, data }
        };
        let place = self.object.add(&Block { batches: batches.into_iter().map(stored).collect() });

        let extent = Extent { bytes: place.end - place.start, ..extent };
        self.footer.blocks.push(BlockPlace { position: place.start, extent });
    }

    /// Makes this the index of other segments.
    pub fn with_segments(mut self, segments: Vec<Segment>) -> Self {
        self.footer.segments = segments;
        self
    }

    /// Returns the object and its descriptor; `None` if it is empty.
    pub fn finish(self) -> Option<(ObjectWriter, Segment)> {
        let Self { name, mut object, footer } = self;
        let blocks = footer.blocks.iter().map(|block| block.extent);
        let segments = footer.segments.iter().map(|segment| segment.extent);
        let extent = blocks.chain(segments).reduce(Extent::followed_by)?;
        let level = footer.segments.first().map_or(0, |first| first.level + 1);

        let place = object.add(&footer);
        let (footer_position, footer_bytes) = (place.start, place.end - place.start);
        Some((object, Segment { name, extent, level, footer_position, footer_bytes }))
    }
}

fn extent_of(batch: &LogBatch) -> Extent {
    Extent {
        start: batch.base_offset,
        end: batch.end_offset(),
        bytes: 0,
        first_time_ms: batch.append_time_ms,
        last_time_ms: batch.append_time_ms,
        max_timestamp_ms: max_timestamp_ms(&batch.data),
        last_term: batch.term,
        has_undated: max_timestamp_ms(&batch.data) == -1 && batch.data.len() > HEADER_BYTES,
    }
}
