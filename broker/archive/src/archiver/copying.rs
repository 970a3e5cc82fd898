//! A standby's copy of a point: its journals and segments under the same names, and the point last.
//! Every frame that the point needs is checked on the way.

use super::checks::Sizes;
use super::{Archiver, Event, ObjectKind};
use crate::format::{
    Footer, JournalName, ObjectWriter, Piece, PiecePlace, Point, SEGMENTS, StoredEntry, frame_in,
    point_key, segment_key,
};
use crate::{Archive, ArchiveError};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use weir_core::archive::segments::{Segment, SegmentName};
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::recovery::takeover::NamedSegments;

/// Limit of the objects that are copied at one time.
const COPIES_MAX: usize = 8;

/// Segments that the own bucket is known to have, by group. A base names all of them again.
#[derive(Default)]
pub(super) struct Copied {
    /// Number of the point that was copied last. The names hold only while it is the newest.
    point: u64,
    names: BTreeMap<u64, BTreeMap<SegmentName, Segment>>,
    /// False while a point of another generation is copied. Its logs may start earlier, and so need
    /// more of an index's segments.
    are_indexes_whole: bool,
    /// During a repair, the sizes of the own segments. One with a wrong size is copied again.
    sizes: Option<BTreeMap<RaftGroupId, Sizes>>,
}

impl Copied {
    fn in_turn(&self, turn: u32) -> Option<(RaftGroupId, Segment)> {
        let count: usize = self.names.values().map(BTreeMap::len).sum();
        let groups = self.names.iter();
        let mut all = groups.flat_map(|(id, of)| of.values().map(|at| (RaftGroupId(*id), *at)));
        all.nth((turn as usize).checked_rem(count)?)
    }
}

/// Names the segments of the groups.
type Named = BTreeMap<u64, NamedSegments>;

impl Archiver {
    /// Copies a point of the source. The own bucket has all objects of the `earlier` one.
    pub(super) async fn copy_point(
        &self,
        source: &Archive,
        point: &Point,
        earlier: Option<&Point>,
        copied: &mut Copied,
    ) -> Result<(), ArchiveError> {
        copied.are_indexes_whole = earlier.is_none_or(|at| at.generations == point.generations);
        if !copied.are_indexes_whole || earlier.is_none_or(|at| at.number != copied.point) {
            copied.names.clear();
        }

        let (named, rebased) = self.copy_journals(source, point, earlier).await?;
        self.copy_segments(source, point, &named, copied).await?;

        copied
            .names
            .retain(|group, _| point.groups.contains_key(group) && !rebased.contains(group));
        for (group, named) in named {
            let segments = named.segments.iter().map(|at| (at.name, *at));
            copied.names.entry(group).or_default().extend(segments);
        }

        copied.point = point.number;
        let object = ObjectWriter::of(point_key(point.number), point);
        self.upload(ObjectKind::Point, object).await
    }

    /// Reads one of the copied segments in turn, or one below that index. Returns true if it is missing.
    pub(super) async fn lacks_copy(
        &self,
        source: &Archive,
        copied: &Copied,
        turn: u32,
    ) -> Result<bool, ArchiveError> {
        let Some((group, mut segment)) = copied.in_turn(turn) else { return Ok(false) };
        if !self.mend_copy(source, group, &segment).await? {
            return Ok(true);
        }

        // Retention may have removed the first segments of an index.
        while segment.level > 0 {
            let Ok(Footer { segments: below, .. }) = self.archive.footer(group, &segment).await
            else {
                break;
            };
            let Some(at) = (self.host.random() as usize).checked_rem(below.len()) else { break };
            segment = below[at];
            if !self.mend_copy(source, group, &segment).await? {
                break;
            }
        }
        Ok(false)
    }

    /// Replaces the own copy of a segment if it is damaged. Returns false if there is none.
    async fn mend_copy(
        &self,
        source: &Archive,
        group: RaftGroupId,
        segment: &Segment,
    ) -> Result<bool, ArchiveError> {
        let _memory = self.host.reserve(segment.object_bytes()).await;
        let damage = match self.archive.checked_segment(group, segment).await {
            Err(error) if error.is_damage() => error,
            checked => return checked.map(|_| true),
        };

        let key = segment_key(group, segment.name);
        if !self.archive.has(&key).await? {
            return Ok(false);
        }
        self.host.report(Event::Failed("read a copied segment", damage));
        match source.checked_segment(group, segment).await {
            Ok(object) => self.store_copy(ObjectKind::Segment, key, object).await?,
            Err(error) => self.host.report(Event::Failed("replace a damaged copy", error)),
        }
        Ok(true)
    }

    /// Copies again what the own bucket has lost of a point.
    pub(super) async fn complete_copy(
        &self,
        source: &Archive,
        point: &Point,
    ) -> Result<(), ArchiveError> {
        match self.find_all_segments(&self.bulk_reader(), point).await {
            Err(error) if error.is_damage() => {
                self.host.report(Event::Failed("find a copied object", error));
            }
            found => return found,
        }

        let (named, _) = self.copy_journals(source, point, None).await?;
        let own = Copied { sizes: Some(self.archive.sizes(SEGMENTS).await?), ..Default::default() };
        self.copy_segments(source, point, &named, &own).await?;
        self.find_all_segments(&self.bulk_reader(), point).await
    }

    /// Follows the pieces of each group back to a base, or to the earlier point. Also returns the
    /// groups of the first kind.
    async fn copy_journals(
        &self,
        source: &Archive,
        point: &Point,
        earlier: Option<&Point>,
    ) -> Result<(Named, BTreeSet<u64>), ArchiveError> {
        let mut wanted = BTreeMap::<JournalName, Vec<(u64, PiecePlace)>>::new();
        let want = |wanted: &mut BTreeMap<_, Vec<_>>, group, place: PiecePlace| {
            let known = earlier.and_then(|earlier| earlier.groups.get(&group));
            if known.is_none_or(|record| record.last != place) {
                wanted.entry(place.journal).or_default().push((group, place));
            }
        };
        point.groups.iter().for_each(|(group, record)| want(&mut wanted, *group, record.last));

        let (mut named, mut rebased) = (Named::new(), BTreeSet::new());
        while let Some(newest) = wanted.last_key_value().map(|(name, _)| name.point) {
            let journals = wanted.split_off(&JournalName { point: newest, random: 0 });
            let copies = journals.into_iter().map(|(name, at)| self.copy_journal(source, name, at));
            let mut copies = stream::iter(copies).buffer_unordered(COPIES_MAX);

            while let Some((pieces, _memory)) = copies.try_next().await? {
                for Piece { group, base, previous, entries } in pieces {
                    let entries: Vec<Entry> =
                        entries.into_iter().filter_map(StoredEntry::into_entry).collect();
                    named.entry(group).or_default().add(point.archive, base.as_ref(), &entries);
                    match previous.filter(|_| base.is_none()) {
                        Some(place) => want(&mut wanted, group, place),
                        None => _ = rebased.insert(group),
                    }
                }
            }
        }
        Ok((named, rebased))
    }

    /// Returns the pieces at these places, and those before them in the same journal.
    async fn copy_journal(
        &self,
        source: &Archive,
        name: JournalName,
        mut places: Vec<(u64, PiecePlace)>,
    ) -> Result<(Vec<Piece>, Box<dyn Send>), ArchiveError> {
        let known_bytes = places.iter().map(|(_, place)| place.range().end).max();
        let memory = self.host.reserve(known_bytes.unwrap_or(0)).await;
        let key = name.key();
        let object = source.whole(&key).await?;

        let mut pieces = Vec::new();
        while let Some((group, place)) = places.pop() {
            let mut piece: Piece = frame_in(&key, &object, place.range())?;
            if piece.group != group {
                return Err(ArchiveError::damaged(&key, "a piece is of another group"));
            }
            let is_here = |previous: &mut PiecePlace| previous.journal == name;
            places.extend(piece.previous.take_if(is_here).map(|previous| (group, previous)));
            pieces.push(piece);
        }

        let bytes = object.len() as u64;
        self.store_copy(ObjectKind::Journal, key, object).await?;
        self.shared.lock().seen_journals.insert(name, bytes);
        Ok((pieces, memory))
    }

    /// Its key has a random part, so an own object with other content is damaged, and is replaced.
    async fn store_copy(
        &self,
        kind: ObjectKind,
        key: String,
        object: Bytes,
    ) -> Result<(), ArchiveError> {
        let copy = || ObjectWriter::copy_of(key.clone(), object.clone());
        let stored = self.upload(kind, copy()).await;
        if !matches!(stored, Err(ArchiveError::Interrupted(_))) {
            return stored;
        }

        let _replacing = self.replacing.lock().await;
        match self.upload(kind, copy()).await {
            Err(ArchiveError::Interrupted(_)) => {
                self.delete(vec![key.clone()]).await?;
                self.upload(kind, copy()).await
            }
            stored => stored,
        }
    }

    /// A named segment may be gone because the point no longer lists it. Only then is the state of
    /// its partition needed.
    async fn copy_segments(
        &self,
        source: &Archive,
        point: &Point,
        named: &Named,
        copied: &Copied,
    ) -> Result<(), ArchiveError> {
        let mut wanted = Vec::new();
        for (&group, NamedSegments { segments, start }) in named {
            let known = copied.names.get(&group);
            let is_new = |at: &&Segment| known.is_none_or(|known| !known.contains_key(&at.name));
            wanted.extend(segments.iter().filter(is_new).map(|at| (group, *at, *start)));
        }

        let copy = |(group, segment, start)| async move {
            match self.copy_segment(source, RaftGroupId(group), segment, start, copied).await {
                Err(error) if error.is_damage() => Ok(Some(group)),
                outcome => outcome.map(|()| None),
            }
        };
        let copies = stream::iter(wanted).map(copy).buffer_unordered(COPIES_MAX);
        let doubtful: BTreeSet<Option<u64>> = copies.try_collect().await?;

        for id in doubtful.into_iter().flatten() {
            let group = RaftGroupId(id);
            let machine = source.group(group, &point.groups[&id]).await?.machine;
            let Some(state) = machine.partition() else { continue };
            for segment in state.segments.segments_in(point.archive) {
                self.copy_segment(source, group, *segment, state.cut.offset, copied).await?;
            }
        }
        Ok(())
    }

    /// An index is copied after its segments, so they are present if it is.
    fn copy_segment<'a>(
        &'a self,
        source: &'a Archive,
        group: RaftGroupId,
        segment: Segment,
        start: u64,
        copied: &'a Copied,
    ) -> BoxFuture<'a, Result<(), ArchiveError>> {
        Box::pin(async move {
            let key = segment_key(group, segment.name);
            if segment.extent.end <= start {
                return Ok(());
            }

            let is_present = match &copied.sizes {
                Some(sizes) => {
                    let size = sizes.get(&group).and_then(|sizes| sizes.get(&segment.name));
                    size == Some(&segment.object_bytes())
                }
                None => self.archive.has(&key).await?,
            };
            if segment.level > 0 && !(is_present && copied.are_indexes_whole) {
                for below in source.footer(group, &segment).await?.segments {
                    self.copy_segment(source, group, below, start, copied).await?;
                }
            }

            if is_present {
                return Ok(());
            }

            let _memory = self.host.reserve(segment.object_bytes()).await;
            let object = source.checked_segment(group, &segment).await?;
            self.store_copy(ObjectKind::Segment, key, object).await
        })
    }
}
