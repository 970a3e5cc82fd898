//! A batch as compaction needs it: the key and the offset of each record, without its headers.

use crate::{READ_BYTES_MAX, Reader};
use bytes::Bytes;
use std::ops::Range;

/// A batch whose records are all well formed up to their values, and have increasing offsets
/// within those of the batch. It takes no memory beside the decompressed records.
pub struct Keyed {
    records: Bytes,
    count: usize,
}

/// A record of a [`Keyed`] batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// Distance of its offset from the base offset of the batch.
    pub offset_delta: u32,
    /// Key. An empty key differs from `None`.
    pub key: Option<&'a [u8]>,
    /// Whether it has no value.
    pub is_tombstone: bool,
    /// The whole record as it is encoded.
    pub encoded: &'a [u8],
}

impl Keyed {
    /// Checks a batch, and decompresses it within [`crate::decompression_bytes_max`].
    pub fn open(batch: &Bytes) -> Result<Self, String> {
        let bytes_max = crate::decompression_bytes_max(batch).min(READ_BYTES_MAX);
        let (records, count) = crate::open(batch, bytes_max).map_err(|e| e.to_string())?;
        let keyed = Self { records, count };
        let last_delta = i32::from_be_bytes(batch[23..27].try_into().expect("four bytes"));
        let (mut found, mut next) = (0, 0);
        for record in keyed.records() {
            if !(next..=i64::from(last_delta)).contains(&record.offset_delta.into()) {
                return Err(format!("record {found} has the offset delta {}", record.offset_delta));
            }
            (found, next) = (found + 1, i64::from(record.offset_delta) + 1);
        }
        if found < count {
            return Err(format!("record {found} of {count} is malformed or cut off"));
        }
        Ok(keyed)
    }

    /// The records, in order.
    pub fn records(&self) -> impl Iterator<Item = KeyedRecord<'_>> {
        let (bytes, end) = (&self.records, self.records.len());
        let mut reader = Reader { bytes, at: 0, end, headers_left: 0, is_full: false };
        (0..self.count).map_while(move |_| reader.keyed_record())
    }
}

impl<'a> Reader<'a> {
    fn keyed_record(&mut self) -> Option<KeyedRecord<'a>> {
        let start = self.at;
        let length = self.length()??;
        let end = std::mem::replace(&mut self.end, self.at + length);
        self.at += 1; // attributes
        self.varint()?; // timestamp
        let offset_delta = u32::try_from(self.varint()?).ok()?;
        let (key, value) = (self.part_range()?, self.part_range()?);
        self.at = std::mem::replace(&mut self.end, end);
        let (key, encoded) = (key.map(|key| &self.bytes[key]), &self.bytes[start..self.at]);
        Some(KeyedRecord { offset_delta, key, is_tombstone: value.is_none(), encoded })
    }

    fn part_range(&mut self) -> Option<Option<Range<usize>>> {
        let Some(length) = self.length()? else { return Some(None) };
        self.at += length;
        Some(Some(self.at - length..self.at))
    }
}
