//! The index of offsets, compared with the log. Both are in the same order, so that one pass over
//! them needs no more memory than a piece of the log.

use super::findings::{Remedy, ReplicaReport, Report, remedy_of};
use std::iter::Peekable;
use weir_core::entry::{EntryContext, EntryKind};
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::storage::StoreError;
use weir_store::keys::offsets::OffsetRow;
use weir_store::rocks::RocksStore;

/// The index of a partition's offsets, while its log is read.
pub(super) struct Offsets<'a> {
    places: Peekable<Box<dyn Iterator<Item = Result<OffsetRow, StoreError>> + 'a>>,
    /// a part of it cannot be read
    is_broken: bool,
}

impl<'a> Offsets<'a> {
    pub(super) fn of(store: &'a RocksStore, group: RaftGroupId) -> Self {
        let places: Box<dyn Iterator<Item = _> + 'a> =
            Box::new(store.offset_rows(group.0..group.0 + 1));
        Self { places: places.peekable(), is_broken: false }
    }

    /// The next row up to an offset.
    fn next(&mut self, offset: u64, found: &mut ReplicaReport) -> Option<OffsetRow> {
        let is_due =
            |row: &Result<OffsetRow, _>| row.as_ref().map_or(true, |p| p.last_offset <= offset);
        match self.places.next_if(is_due)? {
            Ok(place) => Some(place),
            Err(error) => {
                self.is_broken = true;
                found.add(&error, remedy_of(&error, found.other_replicas > 0));
                None
            }
        }
    }

    /// Compares the rows up to that of an entry with it.
    pub(super) fn compare(&mut self, entry: &Entry, found: &mut ReplicaReport) {
        let Some(batch) = EntryContext::of(entry).filter(|c| c.kind == EntryKind::Batch) else {
            return;
        };
        let last_offset = batch.end_offset().saturating_sub(1);
        let group = found.group;
        let append_time_ms = batch.append_time_ms;
        let right = OffsetRow { group, last_offset, index: entry.index, append_time_ms };
        let mut is_there = false;
        while let Some(place) = self.next(last_offset, found) {
            is_there |= place.last_offset == last_offset;
            if place != right {
                misplaced(place.last_offset, found);
            }
        }
        if !is_there && !self.is_broken {
            misplaced(last_offset, found);
        }
    }

    /// Leaves out the rows of entries that cannot be read, up to this one.
    pub(super) fn pass(&mut self, index: u64) {
        while self.places.next_if(|p| p.as_ref().is_ok_and(|p| p.index <= index)).is_some() {}
    }

    /// The log has ended: rows that are left lead to no batch.
    pub(super) fn end(&mut self, found: &mut ReplicaReport) {
        while let Some(place) = self.next(u64::MAX, found) {
            misplaced(place.last_offset, found);
        }
    }
}

fn misplaced(offset: u64, found: &mut ReplicaReport) {
    found.wrong_offsets += 1;
    let helps = if found.other_replicas > 0 { Remedy::Mark } else { Remedy::Restore };
    found.add(format_args!("offset {offset} does not lead to its batch"), helps);
}

/// Looks for offsets of groups that are not here.
pub(super) fn find_strays(store: &RocksStore, report: &mut Report) {
    let held: Vec<u64> = report.partitions.iter().map(|p| p.group).collect();
    let mut from = 0;
    for group in held.into_iter().chain([u64::MAX]) {
        match store.offset_rows(from..group).next() {
            None => {}
            Some(Ok(place)) => {
                let what = format!("offsets of group {} are left, which is not here", place.group);
                report.add(what, Remedy::Mark);
            }
            Some(Err(error)) => report.fail(&error),
        }
        from = group.saturating_add(1);
    }
}
