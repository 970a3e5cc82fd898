//! Reads entries: first their rows, which state their lengths, and then their payloads.

use super::{LOG, RocksStore};
use crate::keys::log;
use crate::keys::payloads::Place;
use crate::payloads::read::is_damage;
use bytes::Bytes;
use rocksdb::ReadOptions;
use std::ops::Range;
use weir_core::entry::entry_bytes;
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::storage::StoreError;

/// Size of a row that takes longer to read than to find, in bytes.
const LARGE_BYTES_MIN: u64 = 16 << 10;

/// An entry, which lacks its data if that has a place.
pub(super) type LogRow = (Entry, Option<Place>);

fn places(rows: &[LogRow]) -> impl DoubleEndedIterator<Item = Place> {
    rows.iter().filter_map(|(_, place)| *place)
}

impl RocksStore {
    pub(super) fn read_entries(
        &self,
        group: RaftGroupId,
        indexes: Range<u64>,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StoreError> {
        'rows: loop {
            let rows = self.read_rows(group, indexes.clone(), bytes_max)?;
            self.read_ahead(group, &rows, indexes.end, bytes_max);
            let mut entries = Vec::with_capacity(rows.len());
            for (mut entry, place) in rows {
                if let Some(place) = place {
                    match self.read_payload(group, entry.index, place) {
                        Ok(data) => entry.data = data,
                        // Its file may have been deleted after the row was read.
                        Err(_) if self.row_with(group, entry.index, place)?.is_none() => {
                            continue 'rows;
                        }
                        Err(error) => return Err(error),
                    }
                }
                entries.push(entry);
            }
            return Ok(entries);
        }
    }

    /// If the payloads of `rows` are not in the page cache, requests them all at once, and also
    /// those that the reader will want next.
    fn read_ahead(&self, group: RaftGroupId, rows: &[LogRow], high: u64, bytes_max: u64) {
        let reader = &self.payloads.reader;
        // Most reads are of the last two files, and save the test of the cache.
        let recent = self.payloads.next_file().saturating_sub(2).max(self.first_new_file);
        let is_complete = |file| file < self.first_new_file || self.payloads.is_full(file);
        let is_cold = |place: Place| place.file < recent && reader.is_cold(place, is_complete);
        if !places(rows).next_back().is_some_and(is_cold) {
            return;
        }
        places(rows).for_each(|place| reader.request(place));
        let low = rows.last().map_or(high, |(entry, _)| entry.index + 1);
        if low < high {
            // The read that needs these rows reports their errors.
            let next = self.read_rows(group, low..high, bytes_max).unwrap_or_default();
            let cold = places(&next).filter(|place| is_cold(*place));
            cold.for_each(|place| reader.request(place));
        }
    }

    pub(super) fn read_payload(
        &self,
        group: RaftGroupId,
        index: u64,
        place: Place,
    ) -> Result<Bytes, StoreError> {
        self.payloads.reader.read(place).map_err(|error| {
            let file = self.payloads.path(place.file);
            let what = format!("{} at byte {}: {error}", file.display(), place.position);
            if is_damage(&error) {
                // The repaired payload needs a sound file.
                self.appenders.seal(|file| file == place.file);
                StoreError::Damaged { group, index, what }
            } else {
                StoreError::Io(what)
            }
        })
    }

    /// Returns an entry without its data, if the log has it and its data is at `place`.
    pub(super) fn row_with(
        &self,
        group: RaftGroupId,
        index: u64,
        place: Place,
    ) -> Result<Option<Entry>, StoreError> {
        let key = log::key(group.0, index);
        let value = match self.db.get_cf(self.family(LOG), key) {
            Ok(Some(value)) => value,
            Ok(None) => return Ok(None),
            Err(error) => match self.failed_at(group, index, error) {
                StoreError::Damaged { .. } => return Ok(None), // a place is too small for a blob file
                error => return Err(error),
            },
        };
        let (entry, found) = decode(group, index, value.into())?;
        Ok((found == Some(place)).then_some(entry))
    }

    /// Reads consecutive rows, whose entries have at most `bytes_max` with their data, or one row.
    pub(super) fn read_rows(
        &self,
        group: RaftGroupId,
        Range { start: low, end: high }: Range<u64>,
        bytes_max: u64,
    ) -> Result<Vec<LogRow>, StoreError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(log::key(group.0, high).to_vec());
        let mut iterator = self.db.raw_iterator_cf_opt(self.family(LOG), options);
        iterator.seek(log::key(group.0, low));
        let mut out = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = iterator.item() {
            let index = low + out.len() as u64;
            if key != log::key(group.0, index) {
                let what = "the entry is missing, but a later one exists".to_owned();
                return Err(StoreError::Damaged { group, index, what });
            }
            let (entry, place) = decode(group, index, Bytes::copy_from_slice(value))?;
            let size = entry_bytes(&entry);
            bytes += size + place.map_or(0, |place| u64::from(place.length));
            if !out.is_empty() && bytes > bytes_max {
                break;
            }
            out.push((entry, place));
            // The iterator would read the whole next row, which is probably too large as well.
            if bytes >= bytes_max || size >= LARGE_BYTES_MIN && bytes + size > bytes_max {
                break;
            }
            iterator.next();
        }
        iterator.status().map_err(|e| self.failed_at(group, low + out.len() as u64, e))?;
        if out.is_empty() {
            let what = "the entry is missing".to_owned();
            return Err(StoreError::Damaged { group, index: low, what });
        }
        Ok(out)
    }
}

fn decode(group: RaftGroupId, index: u64, value: Bytes) -> Result<LogRow, StoreError> {
    log::decode(&log::key(group.0, index), value).map_err(|what| StoreError::Damaged {
        group,
        index,
        what: what.to_owned(),
    })
}
