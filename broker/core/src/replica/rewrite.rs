//! Replaces a partition's segments by its log, the oldest first: after compaction, and if one of
//! them is damaged.
//!
//! A tombstone leaves the log only after it was announced, and by then the records that it deletes
//! have left. No tombstone is announced during a rewrite, so a new segment lacks one only if all
//! segments before it lack its key.

use crate::archive::ArchiveLimits;
use crate::archive::segments::{Extent, Segment};
use crate::replica::Replica;
use std::ops::Range;

/// The last rewrite that this replica has begun.
#[derive(Clone)]
pub(crate) struct Rewrite {
    /// A rewrite ends with its archive, and with the term of its leader.
    office: (u64, u64),
    /// How far the log was compacted at its beginning.
    cleaned_offset: u64,
    /// Offsets that are left.
    offsets: Range<u64>,
    /// Counter in the name of the segment that was planned last.
    planned: u64,
}

impl Replica {
    /// Returns true if this leader has replaced only a part of its segments.
    pub(crate) fn is_rewriting(&self) -> bool {
        self.current_rewrite().is_some_and(|rewrite| !rewrite.offsets.is_empty())
    }

    /// Returns true while this replica leads in order to upload lost records that the others lack.
    pub(crate) fn replaces_lost_segments(&self, now_ms: u64) -> bool {
        let (term, until_ms) = self.tiering.called;
        term == self.term() && (now_ms < until_ms || self.is_rewriting())
    }

    fn current_rewrite(&self) -> Option<&Rewrite> {
        let archive = self.machine().partition()?.segments.archive();
        self.rewrite.as_ref().filter(|rewrite| rewrite.office == (archive, self.term()))
    }

    /// Begins to replace all segments whose records are local, if one of them has this offset.
    pub(crate) fn replace_segments(&mut self, offset: u64) {
        // Each sweep repeats the request, and a rewrite that began anew each time might never end.
        if self.current_rewrite().is_some_and(|rewrite| rewrite.offsets.contains(&offset)) {
            return;
        }

        let rewrite = self.new_rewrite().filter(|rewrite| rewrite.offsets.contains(&offset));
        if rewrite.is_some() && self.serves() {
            self.rewrite = rewrite;
        }
    }

    /// Uploads the records of a `damaged` segment again, which is `listed` or below that index.
    /// Returns its offsets that are not local. It is replaced only if there are none.
    pub(crate) fn replace_damaged(&mut self, listed: &Segment, damaged: &Segment) -> Range<u64> {
        let Extent { start, end, .. } = damaged.extent;
        self.tiering.trusted_until_ms = 0;
        self.tiering.before_deletion.withdraw(&(start..end));
        if self
            .first_local_bound()
            .is_some_and(|bound| bound <= start.max(self.machine().start_offset()))
        {
            self.replace_segments(end - 1);
            return start..start;
        }

        let cold = start..self.log().tail().local_start().clamp(start, end);
        if cold.is_empty() {
            self.archive.patch = Some((*listed, start..end));
        }
        cold
    }

    fn new_rewrite(&self) -> Option<Rewrite> {
        let segments = &self.machine().partition()?.segments;
        Some(Rewrite {
            office: (segments.archive(), self.term()),
            cleaned_offset: self.cleaned_offset(),
            offsets: self.first_local_bound()?..segments.end(),
            planned: 0,
        })
    }

    /// The first offset at which a segment may begin, and from which the records are local here.
    fn first_local_bound(&self) -> Option<u64> {
        let state = self.machine().partition()?;
        let ends = state.segments.segments().iter().map(|segment| segment.extent.end);
        let local_start = self.log().tail().local_start();
        let mut bounds = std::iter::once(state.cut.offset).chain(ends);
        Some(bounds.find(|bound| *bound >= local_start).unwrap_or(local_start))
    }

    /// Notes whether the segment that was planned last is listed.
    pub(super) fn advance_rewrite(&mut self) -> Option<()> {
        let mut rewrite = self.current_rewrite()?.clone();
        let state = self.machine().partition()?;
        let is_planned =
            |at: &&Segment| (at.name.term, at.name.counter) == (self.term(), rewrite.planned);
        let done = state.segments.segments().iter().find(is_planned).map_or(0, |at| at.extent.end);

        rewrite.offsets.start = rewrite.offsets.start.max(done).max(self.first_local_bound()?);
        rewrite.planned = 0;
        self.rewrite = Some(rewrite);
        Some(())
    }

    /// Returns the offsets of the listed segments that should be replaced next.
    pub(super) fn next_rewrite(
        &mut self,
        archive: u64,
        limits: &ArchiveLimits,
    ) -> Option<Range<u64>> {
        let state = self.machine().partition()?;
        let listed = state.segments.segments_in(archive);
        let mut rewrite = match self.current_rewrite().filter(|rewrite| !rewrite.offsets.is_empty())
        {
            Some(rewrite) => rewrite.clone(),
            None if self.has_stale_segments(listed, limits) => self.new_rewrite()?,
            None => return None,
        };

        let Range { start, end } = rewrite.offsets;
        let is_enough = |at: &u64| {
            *at >= end
                || self.bytes_from(start).saturating_sub(self.bytes_from(*at))
                    >= limits.object_bytes / 2
        };
        let bound =
            listed.iter().map(|at| at.extent.end).filter(|at| *at > start).find(is_enough)?;

        rewrite.planned = self.last_index();
        self.rewrite = Some(rewrite);
        Some(start..bound)
    }

    /// Returns true if compaction has made the segments half as large again as the log.
    fn has_stale_segments(&self, listed: &[Segment], limits: &ArchiveLimits) -> bool {
        let is_cleaner =
            self.cleaned_offset() > self.current_rewrite().map_or(0, |last| last.cleaned_offset);
        let Some(last) = listed.last().filter(|_| is_cleaner && !self.has_cold_records()) else {
            return false;
        };

        let local = self.kept_bytes().saturating_sub(self.bytes_from(last.extent.end));
        let archived: u64 = listed.iter().map(|segment| segment.extent.bytes).sum();
        archived > local + (local / 2).max(limits.merge_bytes)
    }
}
