//! The segments that the leader of a partition uploads, one after the other.

use super::segments::{Segment, SegmentName};
use super::{ArchiveLimits, LogSource};
use crate::batch::{emptied, is_transactional};
use crate::ids::RaftGroupId;
use crate::machine::partition::transactions::AbortedRanges;
use crate::replica::tail::{Isolation, LogBatch};
use crate::storage::StoreError;
use std::ops::Range;

/// A segment that is due.
pub struct Upload {
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// Its name, without the random part. The record must be proposed in the name's term.
    pub name: SegmentName,
    /// What it is made of.
    pub material: Material,
    /// Estimated size.
    pub bytes: u64,
}

/// What a segment is made of.
pub enum Material {
    /// Batches of the log.
    Batches {
        /// A small segment that goes before them. It is read from the bucket, because compaction
        /// may have removed its tombstones from the log.
        merged: Option<Segment>,
        /// The segment may end before the last of them.
        batches: Batches,
    },
    /// Batches that replace whole segments. If they need several, an index of these is listed.
    Replacement(Batches),
    /// Batches that replace one damaged segment below a listed index, which also has cold records.
    Patch {
        /// The index, which is listed again under a new name.
        index: Segment,
        /// The batches of the damaged segment.
        batches: Batches,
    },
    /// The descriptors of other segments.
    Index(Vec<Segment>),
}

/// A batch as a segment has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedBatch {
    /// The batch, with all its records.
    pub batch: LogBatch,
    /// Whether its transaction is aborted.
    pub is_aborted: bool,
}

impl ArchivedBatch {
    /// Returns the batch as a reader sees it.
    pub fn seen_with(self, isolation: Isolation) -> LogBatch {
        let Self { batch, is_aborted } = self;
        if is_aborted && isolation == Isolation::Committed {
            return LogBatch { data: emptied(batch.count), ..batch };
        }
        batch
    }
}

/// Reads decided batches of a log.
pub struct Batches {
    pub(crate) group: RaftGroupId,
    pub(crate) log: LogSource,
    pub(crate) offsets: Range<u64>,
    /// From before the reads, because a range is forgotten once its batches are emptied.
    pub(crate) aborted: AbortedRanges,
}

impl Batches {
    /// Offsets of the batches that are not read yet.
    pub fn offsets(&self) -> Range<u64> {
        self.offsets.clone()
    }

    /// Returns true if the last batch was read.
    pub fn is_read(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Returns the next batches, which may wait for the disk. There are none at the end, and after
    /// a cut has overtaken the reads.
    pub fn read(&mut self, bytes_max: usize) -> Result<Vec<ArchivedBatch>, StoreError> {
        let Range { start, end } = self.offsets;
        if start >= end {
            return Ok(Vec::new());
        }

        let LogSource { tail, store } = &self.log;
        let read = tail.batches_for(Isolation::Uncommitted, start, bytes_max).map_or_else(
            || tail.read_stored(&**store, self.group, Isolation::Uncommitted, start, bytes_max),
            Ok,
        );
        let mut batches = match read {
            Err(_) if start < tail.local_start() => Vec::new(),
            read => read?,
        };
        batches.retain(|batch| batch.end_offset() <= end);
        if batches.first().is_none_or(|first| first.base_offset > start) {
            return Ok(Vec::new());
        }

        // A restore may have skipped offsets, and has then moved the start behind them.
        let is_adjacent = |pair: &&[LogBatch]| pair[0].end_offset() == pair[1].base_offset;
        batches.truncate(1 + batches.windows(2).take_while(is_adjacent).count());
        self.offsets.start = batches.last().map_or(start, LogBatch::end_offset);

        let flagged = |batch: LogBatch| ArchivedBatch {
            is_aborted: is_transactional(&batch.data)
                && self.aborted.hides(batch.base_offset, batch.end_offset()),
            batch,
        };
        Ok(batches.into_iter().map(flagged).collect())
    }
}

/// Returns the oldest run of segments of one level that fills an index. The last segment stays out,
/// because it may still be merged.
pub(crate) fn full_index<'a>(
    listed: &'a [Segment],
    limits: &ArchiveLimits,
) -> Option<&'a [Segment]> {
    let (_, earlier) = listed.split_last()?;
    let mut runs = earlier.chunk_by(|one, next| one.level == next.level);
    runs.find_map(|run| run.get(..limits.index_segments))
}
