//! A partition whose oldest records are *cold*: they have left its disks, and are read from the
//! archive. Its log then starts before its oldest checkpoint.

use crate::archive::eviction::Listed;
use crate::archive::read_back::ReadBack;
use crate::archive::segments::{Extent, LocalCut, Segment};
use crate::entry::Control;
use crate::ids::Ticket;
use crate::machine::metadata::state::TopicSpec;
use crate::replica::Replica;
use crate::replica::log::CheckpointInfo;
use std::ops::Range;

/// What a replica remembers about tiering beside its replicated state.
#[derive(Default)]
pub(crate) struct Tiering {
    /// The id of an archive, and the offset before which one of its points has all segments.
    pub(crate) recorded: (u64, u64),
    /// Monotonic time until which a new replica need not copy those records.
    pub(crate) trusted_until_ms: u64,
    /// A term of this leader, and the offset before which records should leave the disks.
    wanted: (u64, u64),
    /// The last cut that was proposed here, with its term.
    proposed: (u64, LocalCut),
    /// The segments below the first listed index, so that retention need not wait for all of them.
    finer: Vec<Segment>,
    /// Offset before which only this replica removes its records, because an entry is damaged.
    pub(super) abandoned_offset: u64,
    /// The records that it would remove for that reason.
    pub(crate) before_abandoning: ReadBack,
    /// At a leader, the records that only a leaving replica may have.
    pub(crate) before_deletion: ReadBack,
    /// A term for which this replica was called to upload lost segments, and the monotonic time by
    /// which it has found them.
    pub(crate) called: (u64, u64),
}

/// The start of the log, and its cold part.
impl Replica {
    /// Returns true if records may be only in the archive.
    pub fn has_cold_records(&self) -> bool {
        self.machine().partition().is_some_and(|state| state.has_cold_records())
    }

    /// Tells readers where the log starts. A replica that has not applied a local cut yet does not
    /// know of the records before its oldest checkpoint, so its start may move back.
    pub(super) fn publish_start(&self) {
        let tail = self.log().tail();
        match self.machine().partition().filter(|state| state.segments.cold_offset() > 0) {
            Some(state) if state.segments.cold_offset() >= tail.local_start() => {
                tail.set_segments(&state.segments);
                tail.set_start_offset(state.cut.offset);
            }
            _ => tail.raise_start_offset(self.machine().start_offset()),
        }
    }

    /// The listed segments from the start of the log on, with the finer ones in place of the first.
    fn known_segments(&self) -> impl Iterator<Item = &Segment> + Clone {
        let state = self.machine().partition().filter(|state| state.has_cold_records());
        let listed = state.map_or(&[][..], |state| state.segments.segments());
        let end = |segment: Option<&Segment>| segment.map(|segment| segment.extent.end);

        let is_current =
            !listed.is_empty() && end(self.tiering.finer.last()) == end(listed.first());
        let (finer, rest) =
            if is_current { (&self.tiering.finer[..], &listed[1..]) } else { (&[][..], listed) };
        let start = self.machine().start_offset();
        finer.iter().chain(rest).filter(move |segment| segment.extent.end > start)
    }

    /// Returns the segment at the start of the log if it is an index.
    pub(crate) fn coarse_segment(&self) -> Option<Segment> {
        self.known_segments().next().filter(|first| first.level > 0).copied()
    }

    /// Takes the segments of that index.
    pub(crate) fn refine(&mut self, index: &Segment, segments: Vec<Segment>) {
        let first = self.machine().partition().and_then(|state| state.segments.segments().first());
        let Some(first) = first.filter(|_| self.coarse_segment() == Some(*index)) else { return };

        let others =
            self.known_segments().skip(1).take_while(|at| at.extent.end <= first.extent.end);
        self.tiering.finer = segments.into_iter().chain(others.copied()).collect();
    }

    /// The bounds of the segments before the oldest checkpoint, as if they were checkpoints. They
    /// have no index, so their offsets stand in for one.
    pub(crate) fn cold_points(&self) -> Vec<CheckpointInfo> {
        let oldest = self.sized_checkpoints().next().filter(|_| self.has_cold_records());
        let Some(CheckpointInfo { next_offset: end, log_bytes, .. }) = oldest else {
            return Vec::new();
        };

        let extents =
            self.known_segments().map(|segment| segment.extent).filter(|at| at.start < end);
        let cold_bytes = |extent: Extent| extent.bytes_within(0..end);
        let mut log_bytes = log_bytes.saturating_sub(extents.clone().map(cold_bytes).sum());
        let mut append_time_ms = 0;

        let start_of = |extent: Extent| {
            let (index, next_offset) = (extent.start, extent.start);
            let point = CheckpointInfo {
                index,
                term: 0,
                next_offset,
                log_bytes,
                append_time_ms,
                state_bytes: 0,
            };
            log_bytes += cold_bytes(extent);
            append_time_ms = append_time_ms.max(extent.last_time_ms);
            point
        };
        extents.map(start_of).collect()
    }

    /// Returns true if the first record from a time on may be cold here.
    pub(crate) fn is_cold_at(&self, time_ms: u64) -> bool {
        let tail = self.log().tail();
        tail.cold_at(tail.start_offset()).is_some()
            && self.log().oldest().is_some_and(|oldest| time_ms <= oldest.append_time_ms)
    }
}

/// Local cuts.
impl Replica {
    pub(crate) fn want_cut(&mut self, offset: u64) {
        let end = offset.min(self.machine().next_offset()).max(self.wanted_offsets().end);
        self.tiering.wanted = (self.term(), end);
    }

    /// The records that should leave the disks, and that no cut covers yet.
    pub(crate) fn wanted_offsets(&self) -> Range<u64> {
        let (term, end) = self.tiering.wanted;
        if end == 0 || term != self.term() {
            return 0..0;
        }
        self.known_cut().removed_offset.max(self.machine().start_offset())..end
    }

    /// Returns the listed segments of `archive` that have some of these offsets, if any does.
    pub(crate) fn listed(&self, archive: u64, offsets: Range<u64>) -> Option<Listed> {
        let all = self.machine().partition()?.segments.segments_in(archive).iter();
        let segments = Vec::from_iter(all.filter(|at| at.extent.overlaps(&offsets)).copied());
        (!segments.is_empty()).then_some(Listed { group: self.id, offsets, segments })
    }

    /// The applied cut, or a later one that this leader has proposed.
    fn known_cut(&self) -> LocalCut {
        let applied = self.machine().partition().map(|state| state.segments.local_cut());
        let (term, proposed) = self.tiering.proposed;
        let applied = applied.unwrap_or_default();
        if term == self.term() { applied.max_with(proposed) } else { applied }
    }

    /// Offset before which records may leave the disks, as far as this replica knows.
    fn archived_offset(&self, spec: &TopicSpec) -> u64 {
        let state = self.machine().partition().filter(|state| state.may_have_cold_records());
        state.filter(|_| spec.may_leave_disks()).map_or(0, |state| state.segments.end())
    }

    /// As [`Self::archived_offset`], for the leader. The new owner of an archive deletes the
    /// segments that no point has.
    pub(crate) fn recorded_offset(&self, spec: &TopicSpec) -> u64 {
        let (archive, offset) = self.tiering.recorded;
        let is_listed = self.machine().partition().is_some_and(|s| s.segments.archive() == archive);
        if is_listed { offset.min(self.archived_offset(spec)) } else { 0 }
    }

    /// Offset of the newest checkpoint before which the topic's limits let the records leave.
    pub(crate) fn due_offset(&self, spec: &TopicSpec, now_ms: Option<u64>) -> u64 {
        let is_old = |c: &CheckpointInfo| {
            let age_ms = now_ms.and_then(|now_ms| now_ms.checked_sub(c.append_time_ms));
            spec.local_retention_ms > 0 && age_ms.is_some_and(|ms| ms >= spec.local_retention_ms)
        };
        let is_excess = |c: &CheckpointInfo| {
            let later = self.total_bytes().saturating_sub(c.log_bytes);
            spec.local_retention_bytes > 0 && later >= spec.local_retention_bytes
        };

        let recorded = self.recorded_offset(spec);
        let is_due = |c: &CheckpointInfo| c.next_offset <= recorded && (is_old(c) || is_excess(c));
        self.sized_checkpoints().rfind(is_due).map_or(0, |c| c.next_offset)
    }

    /// The records that new replicas have left to the archive, and that no cut has verified.
    pub(crate) fn uncopied_offsets(&self) -> Range<u64> {
        let LocalCut { removed_offset, cold_offset } = self.known_cut();
        removed_offset.max(self.machine().start_offset())..cold_offset
    }

    /// The records that this leader needs read back before it deletes a replica.
    pub(crate) fn awaited_offsets(&self, now_ms: u64) -> Option<Range<u64>> {
        self.tiering.before_deletion.unread(now_ms).filter(|_| self.is_leader())
    }

    /// Lets the log begin behind a damaged entry once the archive has returned the records before
    /// it, because replicas that have joined since cannot lend it. Returns true if it may be cold,
    /// and no checkpoint here fits.
    pub(crate) fn abandon_if_cold(&mut self, index: u64, now_ms: u64) -> bool {
        let cold_offset = self.machine().partition().map_or(0, |at| at.segments.cold_offset());
        let checkpoints = self.log().checkpoints();
        let before = checkpoints.iter().rfind(|c| c.index < index).map(|c| c.next_offset);
        let behind = checkpoints.iter().find(|c| c.index >= index).map(|c| c.next_offset);

        let Some(offset) = behind.filter(|offset| *offset <= cold_offset) else {
            return before.is_some_and(|offset| offset < cold_offset);
        };

        let start = self.uncopied_offsets().start.max(self.log().tail().local_start());
        if self.tiering.before_abandoning.ask(start..offset, now_ms) {
            self.tiering.abandoned_offset = self.tiering.abandoned_offset.max(offset);
        }
        false
    }

    /// Proposes a cut, unless it changes nothing or is under way. Returns true if it has done so.
    pub(crate) fn propose_local_cut(&mut self, cut: LocalCut, now_ms: u64) -> bool {
        let Some(state) = self.machine().partition().filter(|_| self.serves()) else {
            return false;
        };
        let known = self.known_cut();

        let start = state.cut.offset;
        let is_new = cut.removed_offset > known.removed_offset.max(start)
            || cut.cold_offset > known.cold_offset.max(start);
        let control = Control { local_cut: Some(cut), ..Default::default() };
        let is_proposed = is_new && self.control(Ticket::NO_REPLY, &control, now_ms).is_ok();
        if is_proposed {
            self.tiering.proposed = (self.term(), known.max_with(cut));
        }
        is_proposed
    }
}
