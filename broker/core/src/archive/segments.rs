//! The segments that hold a partition's records in the archive, as its replicated state lists them.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// The name of a segment within its group. A list takes only a name above its last one, so a
/// segment that is not listed at or below that name will never be.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Message)]
pub struct SegmentName {
    /// Counts the clusters that have owned the archive.
    #[prost(uint64, tag = "1")]
    pub generation: u64,
    /// Term of the leader that has uploaded it.
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Last index of that leader's log when the upload began.
    #[prost(uint64, tag = "3")]
    pub counter: u64,
    /// Separates repeated uploads.
    #[prost(fixed64, tag = "4")]
    pub random: u64,
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { generation, term, counter, random } = self;
        write!(f, "{generation}-{term}-{counter}-{random:016x}")
    }
}

impl FromStr for SegmentName {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let [generation, term, counter, random] = text.split('-').collect::<Vec<_>>()[..] else {
            return Err(());
        };

        let number = |digits, radix| u64::from_str_radix(digits, radix).map_err(drop);
        Ok(Self {
            generation: number(generation, 10)?,
            term: number(term, 10)?,
            counter: number(counter, 10)?,
            random: number(random, 16)?,
        })
    }
}

/// What is known of consecutive batches without reading them.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Extent {
    /// First offset.
    #[prost(uint64, tag = "1")]
    pub start: u64,
    /// One past the last offset.
    #[prost(uint64, tag = "2")]
    pub end: u64,
    /// Size of the batches in the bucket.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// Append time of the first batch, ms since the epoch.
    #[prost(uint64, tag = "4")]
    pub first_time_ms: u64,
    /// Latest append time.
    #[prost(uint64, tag = "5")]
    pub last_time_ms: u64,
    /// Largest timestamp that a batch declares.
    #[prost(int64, tag = "6")]
    pub max_timestamp_ms: i64,
    /// Term of the last batch.
    #[prost(uint64, tag = "7")]
    pub last_term: u64,
    /// Whether a batch has records, and does not declare their largest timestamp.
    #[prost(bool, tag = "8")]
    pub has_undated: bool,
}

impl Extent {
    /// Estimates the size of the batches that are among `offsets`.
    pub fn bytes_within(&self, offsets: Range<u64>) -> u64 {
        let count = self.end.min(offsets.end).saturating_sub(self.start.max(offsets.start));
        (u128::from(self.bytes) * u128::from(count) / u128::from(self.end - self.start)) as u64
    }

    /// Returns true if a batch has one of these offsets.
    pub fn overlaps(&self, offsets: &Range<u64>) -> bool {
        self.start.max(offsets.start) < self.end.min(offsets.end)
    }

    /// Returns the extent of these batches and the following ones.
    pub fn followed_by(self, next: Self) -> Self {
        Self {
            start: self.start,
            end: next.end,
            bytes: self.bytes + next.bytes,
            first_time_ms: self.first_time_ms,
            last_time_ms: self.last_time_ms.max(next.last_time_ms),
            max_timestamp_ms: self.max_timestamp_ms.max(next.max_timestamp_ms),
            last_term: next.last_term,
            has_undated: self.has_undated || next.has_undated,
        }
    }
}

/// The descriptor of a segment.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Segment {
    /// Name of its object.
    #[prost(message, required, tag = "1")]
    pub name: SegmentName,
    /// Its batches, or those of all segments below an index.
    #[prost(message, required, tag = "2")]
    pub extent: Extent,
    /// 0 for a segment of batches. An index segment has the descriptors of the level below.
    #[prost(uint32, tag = "3")]
    pub level: u32,
    /// Position of the footer in the object.
    #[prost(uint64, tag = "4")]
    pub footer_position: u64,
    /// Size of the footer.
    #[prost(uint64, tag = "5")]
    pub footer_bytes: u64,
}

impl Segment {
    /// Size of the object, which ends with the footer.
    pub fn object_bytes(&self) -> u64 {
        self.footer_position + self.footer_bytes
    }
}

/// The record that a segment is in the bucket; feature level 11.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Archived {
    /// Id of the archive.
    #[prost(fixed64, tag = "1")]
    pub archive: u64,
    /// Without a segment, the record empties the list.
    #[prost(message, optional, tag = "2")]
    pub segment: Option<Segment>,
}

/// The offsets before which records are left to the archive; feature level 11. They never fall.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LocalCut {
    /// Each replica removes the records before this offset, up to a checkpoint of its own.
    #[prost(uint64, tag = "1")]
    pub removed_offset: u64,
    /// A new replica need not copy the records before this offset. It is at least the other one.
    #[prost(uint64, tag = "2")]
    pub cold_offset: u64,
}

impl LocalCut {
    /// Returns the larger of each offset.
    pub(crate) fn max_with(self, other: Self) -> Self {
        let removed_offset = self.removed_offset.max(other.removed_offset);
        Self {
            removed_offset,
            cold_offset: self.cold_offset.max(other.cold_offset).max(removed_offset),
        }
    }
}

/// Adjacent segments of one archive. If there are any, the first one contains the start of the log.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SegmentList {
    #[prost(fixed64, tag = "1")]
    archive: u64,
    #[prost(message, required, tag = "2")]
    last_name: SegmentName,
    #[prost(message, repeated, tag = "3")]
    segments: Vec<Segment>,
    #[prost(message, required, tag = "4")]
    local_cut: LocalCut,
}

impl SegmentList {
    /// Id of the archive; 0 before the first segment.
    pub fn archive(&self) -> u64 {
        self.archive
    }

    /// The highest name that was ever listed in this archive.
    pub fn last_name(&self) -> SegmentName {
        self.last_name
    }

    /// Returns the name for the next segment, without its random part. An archive that has lost
    /// its points counts generations anew, so the list's own may be the higher one.
    pub(crate) fn next_name(&self, generation: u64, term: u64, counter: u64) -> SegmentName {
        let generation = generation.max(self.last_name.generation);
        SegmentName { generation, term, counter, random: 0 }
    }

    /// The segments, in the order of their offsets.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// The segments if they are in `archive`, and otherwise none.
    pub fn segments_in(&self, archive: u64) -> &[Segment] {
        if archive == self.archive { &self.segments } else { &[] }
    }

    /// One past the last offset; 0 without segments.
    pub fn end(&self) -> u64 {
        self.segments.last().map_or(0, |last| last.extent.end)
    }

    /// What is left to the archive.
    pub fn local_cut(&self) -> LocalCut {
        self.local_cut
    }

    /// Offset before which records may be on no disk.
    pub fn cold_offset(&self) -> u64 {
        self.local_cut.cold_offset
    }

    /// Applies a local cut, unless it passes the segments.
    pub(crate) fn cut_locally(&mut self, cut: LocalCut) {
        if cut.cold_offset.max(cut.removed_offset) <= self.end() {
            self.local_cut = self.local_cut.max_with(cut);
        }
    }

    /// Applies a record to the list of a log whose kept and decided offsets are `log`. A list with
    /// cold records is neither emptied nor moved to another archive.
    pub(crate) fn apply(&mut self, record: &Archived, log: Range<u64>) {
        if self.cold_offset() > log.start
            && record.segment.and(Some(record.archive)) != Some(self.archive)
        {
            return;
        }

        let Some(segment) = record.segment else { return self.clear() };
        let Some(replaced) = self.place_of(record.archive, &segment, log) else { return };

        if record.archive != self.archive {
            self.clear();
        }
        self.archive = record.archive;
        self.last_name = segment.name;
        self.segments.splice(replaced, [segment]);
    }

    /// Returns the positions that a segment replaces; `None` unless it continues the list, begins
    /// at the start of the log, or replaces whole segments.
    fn place_of(&self, archive: u64, segment: &Segment, log: Range<u64>) -> Option<Range<usize>> {
        let Extent { start, end, .. } = segment.extent;
        let is_outdated = archive == self.archive && segment.name <= self.last_name;
        if is_outdated || end <= start.max(log.start) || end > log.end {
            return None;
        }

        let listed = self.segments_in(archive);
        let after = |offset| Some(listed.iter().position(|at| at.extent.end == offset)? + 1);
        let from = if start <= log.start { 0 } else { after(start)? };
        let is_last = listed.last().is_none_or(|last| last.extent.end <= end);
        let to = if is_last { listed.len() } else { after(end)? };
        Some(from..to)
    }

    /// Returns true if a segment ends at or before the start of the log.
    pub(crate) fn has_before(&self, start: u64) -> bool {
        self.segments.first().is_some_and(|first| first.extent.end <= start)
    }

    /// Forgets the segments that end at or before the start of the log.
    pub(crate) fn forget_before(&mut self, start: u64) {
        self.segments.retain(|segment| segment.extent.end > start);
    }

    /// Forgets all segments, so that the log is uploaded again.
    pub(crate) fn clear(&mut self) {
        self.segments.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn record(archive: u64, counter: u64, start: u64, end: u64) -> Archived {
        let name = SegmentName { counter, ..Default::default() };
        let extent = Extent { start, end, ..Default::default() };
        Archived { archive, segment: Some(Segment { name, extent, ..Default::default() }) }
    }

    #[test]
    fn the_next_name_is_taken_although_the_archive_has_forgotten_its_generations() {
        let mut list = SegmentList::default();
        for (generation, end) in [(3, 10), (1, 20)] {
            let mut next = record(7, 0, end - 10, end);
            next.segment.as_mut().unwrap().name = list.next_name(generation, 5, end);
            list.apply(&next, 0..20);
        }
        assert_eq!(offsets(&list), [(0, 10), (10, 20)]);
    }

    fn offsets(list: &SegmentList) -> Vec<(u64, u64)> {
        list.segments().iter().map(|segment| (segment.extent.start, segment.extent.end)).collect()
    }

    #[test]
    fn a_name_is_read_back_and_others_are_refused() {
        let name = SegmentName { generation: 1, term: 20, counter: 300, random: 0xab };
        assert_eq!(name.to_string(), "1-20-300-00000000000000ab");
        assert_eq!(name.to_string().parse(), Ok(name));

        for other in ["", "1-2-3", "1-2-3-4-5", "1-2-x-4", "notes.txt"] {
            assert_eq!(other.parse::<SegmentName>(), Err(()));
        }
    }

    #[test]
    fn a_segment_continues_the_list_or_replaces_whole_segments() {
        let mut list = SegmentList::default();
        let mut add = |archive, counter, start, end| {
            list.apply(&record(archive, counter, start, end), 5..100);
            offsets(&list)
        };

        assert_eq!(add(7, 1, 6, 10), [], "the start is missing");
        assert_eq!(add(7, 2, 3, 10), [(3, 10)]);
        assert_eq!(add(7, 2, 10, 20), [(3, 10)], "the name is not new");
        assert_eq!(add(7, 3, 10, 101), [(3, 10)], "the end is not decided");
        assert_eq!(add(7, 4, 10, 20), [(3, 10), (10, 20)]);
        assert_eq!(add(7, 5, 10, 30), [(3, 10), (10, 30)]);
        assert_eq!(add(7, 6, 30, 40), [(3, 10), (10, 30), (30, 40)]);
        assert_eq!(add(7, 7, 3, 20).len(), 3, "it ends within a segment");
        assert_eq!(add(7, 8, 3, 30), [(3, 30), (30, 40)]);
        assert_eq!(add(8, 9, 40, 50).len(), 2, "another archive lacks the start");
        assert_eq!(add(8, 1, 5, 9), [(5, 9)]);
    }

    #[test]
    fn segments_with_cold_records_stay_until_the_start_has_passed_these() {
        let mut list = SegmentList::default();
        list.apply(&record(7, 1, 0, 10), 0..100);
        list.cut_locally(LocalCut { removed_offset: 11, cold_offset: 0 });
        assert_eq!(list.cold_offset(), 0, "no segment has offset 10");
        list.cut_locally(LocalCut { removed_offset: 8, cold_offset: 0 });
        list.cut_locally(LocalCut { removed_offset: 2, cold_offset: 3 });
        assert_eq!(list.local_cut(), LocalCut { removed_offset: 8, cold_offset: 8 });

        for other in [record(8, 2, 0, 20), Archived { archive: 7, segment: None }] {
            list.apply(&other, 7..100);
            assert_eq!(offsets(&list), [(0, 10)]);
        }
        list.apply(&record(8, 2, 0, 20), 8..100);
        assert_eq!(offsets(&list), [(0, 20)]);
    }

    proptest! {
        /// The model is the set of the names that a sweep may have deleted.
        #[test]
        fn a_list_has_no_gap_and_never_takes_a_name_that_it_has_passed(
            steps in proptest::collection::vec((0u64..4, 0u64..12, 1u64..4, 0u64..12), 1..200)
        ) {
            let (mut list, mut start, mut swept) = (SegmentList::default(), 0, BTreeSet::new());
            for (at, (lag, from, length, roll)) in (4u64..).zip(steps) {
                if roll == 0 {
                    start += length;
                    list.forget_before(start);
                }
                let from = (start + from).saturating_sub(2);
                list.apply(&record(1, at - lag, from, from + length), start..start + 11);

                let listed = BTreeSet::from_iter(list.segments().iter().map(|s| s.name.counter));
                prop_assert!(listed.is_disjoint(&swept));
                swept.extend((0..=list.last_name().counter).filter(|name| !listed.contains(name)));

                let offsets = offsets(&list);
                prop_assert!(offsets.windows(2).all(|pair| pair[0].1 == pair[1].0));
                prop_assert!(offsets.first().is_none_or(|(a, b)| (*a..*b).contains(&start)));
            }
        }
    }
}
