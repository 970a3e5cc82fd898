//! Examines the write-ahead logs of a database without opening it. After a power loss, the newest
//! log may end with a torn record. RocksDB silently skips it, which is safe, because the record was
//! neither synced nor acknowledged. This module counts its bytes. The sequence number of the last
//! write shows whether all synced writes still exist. Logs are read block by block.
//!
//! The format: <https://github.com/facebook/rocksdb/wiki/Write-Ahead-Log-File-Format>.

use std::fs::File;
use std::io::{Read, Result, SeekFrom};
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 7;
/// Types of fragments: a whole record, and the first, middle and last fragments of a record.
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
/// Positions in a record of the number of its writes and of the first write. Before them is the
/// sequence number of the first write.
const COUNT_AT: usize = 8;
const WRITES_AT: usize = 12;

/// Contents of the write-ahead logs in a folder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// Bytes after the last whole record of the newest log.
    pub torn_bytes: u64,
    /// RocksDB's sequence number of the last write before the first fragment whose checksum
    /// differs; 0 without such a write.
    pub last_sequence: u64,
    /// Number of writes in the record that ends with `last_sequence`.
    pub last_writes: u64,
}

/// Examines the write-ahead logs in `folder`.
pub fn find(folder: &Path) -> Result<Found> {
    let mut newest_first = logs(folder)?.into_iter().rev();
    let Some(newest) = newest_first.next() else { return Ok(Found::default()) };
    let mut found = look_into(File::open(newest)?)?;
    for older in newest_first {
        if found.last_sequence > 0 {
            break; // a later log holds later writes
        }
        found = Found { torn_bytes: found.torn_bytes, ..look_into(File::open(older)?)? };
    }
    Ok(found)
}

/// Returns the first write-ahead log of `folder` that has a fragment whose checksum differs.
pub fn damaged_log(folder: &Path) -> Option<PathBuf> {
    logs(folder)
        .ok()?
        .into_iter()
        .find(|file| File::open(file).and_then(checksums_match).is_ok_and(|match_| !match_))
}

/// Returns true if the checksums of all whole fragments match.
fn checksums_match(log: impl Read) -> Result<bool> {
    let mut match_ = true;
    let ends = each_fragment(log, |fragment, _| {
        match_ = fragment.checksum_matches();
        match_
    })?;
    Ok(ends && match_)
}

fn look_into(mut log: impl Read + std::io::Seek) -> Result<Found> {
    let mut found = Found::default();
    let mut whole = 0;
    let mut matches = true;
    let mut record = Vec::with_capacity(WRITES_AT);
    each_fragment(&mut log, |fragment, end| {
        matches &= fragment.checksum_matches();
        let Fragment { kind, content, .. } = *fragment;
        if matches!(kind, WHOLE | FIRST) {
            record.clear();
        }
        let wanted = (WRITES_AT - record.len()).min(content.len());
        record.extend_from_slice(&content[..wanted]);
        if !matches!(kind, FIRST | MIDDLE) {
            whole = end;
        }
        if matches && matches!(kind, WHOLE | LAST) {
            found = ending_with(&record).unwrap_or(found);
        }
        true
    })?;
    log.seek(SeekFrom::Start(whole))?;
    Ok(Found { torn_bytes: rest_bytes(log)?, ..found })
}

/// Describes a log that ends with the record that begins with these bytes.
fn ending_with(record: &[u8]) -> Option<Found> {
    let first = u64::from_le_bytes(record.get(..COUNT_AT)?.try_into().ok()?);
    let count = u32::from_le_bytes(record.get(COUNT_AT..WRITES_AT)?.try_into().ok()?);
    let last_sequence = first.checked_add(count.into())?.checked_sub(1)?;
    Some(Found { torn_bytes: 0, last_sequence, last_writes: count.into() })
}

/// Returns the number of bytes up to the end, or 0 if all of them are zero, as in preallocated
/// space.
fn rest_bytes(mut log: impl Read) -> Result<u64> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut bytes = 0;
    let mut is_zero = true;
    loop {
        let length = log.read(&mut block)?;
        if length == 0 {
            return Ok(if is_zero { 0 } else { bytes });
        }
        bytes += length as u64;
        is_zero &= block[..length].iter().all(|b| *b == 0);
    }
}

/// Masks a CRC as RocksDB stores it, because the CRC of data that contains CRCs is weak.
pub(crate) fn masked(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(0xa282_ead8)
}

/// A fragment of a record.
struct Fragment<'a> {
    kind: u8,
    content: &'a [u8],
    crc: u32,
}

impl Fragment<'_> {
    /// Returns true if the CRC-32C of type and content, masked as in RocksDB, matches.
    fn checksum_matches(&self) -> bool {
        masked(crc32c::crc32c_append(crc32c::crc32c(&[self.kind]), self.content)) == self.crc
    }
}

/// Passes all whole fragments of a log to `take`, in order and with the position of their end,
/// until it returns false. Returns false if the length of a fragment exceeds its block, which is
/// damage.
fn each_fragment(
    mut log: impl Read,
    mut take: impl FnMut(&Fragment<'_>, u64) -> bool,
) -> Result<bool> {
    let mut block = Vec::with_capacity(BLOCK_BYTES);
    for number in 0u64.. {
        block.clear();
        (&mut log).take(BLOCK_BYTES as u64).read_to_end(&mut block)?;
        let mut at = 0;
        // (the end of a block is padding if it is too small for a header)
        while let Some(header) = block.get(at..at + HEADER_BYTES) {
            let length = usize::from(u16::from_le_bytes([header[4], header[5]]));
            let kind = header[6];
            if kind == 0 && length == 0 {
                return Ok(true); // preallocated space
            }
            let crc = u32::from_le_bytes([header[0], header[1], header[2], header[3]]);
            let Some(content) = block.get(at + HEADER_BYTES..at + HEADER_BYTES + length) else {
                return Ok(block.len() < BLOCK_BYTES); // the log ends within the fragment
            };
            at += HEADER_BYTES + length;
            if !take(&Fragment { kind, content, crc }, number * BLOCK_BYTES as u64 + at as u64) {
                return Ok(true);
            }
        }
        if block.len() < BLOCK_BYTES {
            break;
        }
    }
    Ok(true)
}

fn logs(folder: &Path) -> Result<Vec<PathBuf>> {
    let files = std::fs::read_dir(folder)?.filter_map(|f| f.ok().map(|f| f.path()));
    let mut logs: Vec<PathBuf> =
        files.filter(|f| f.extension().is_some_and(|e| e == "log")).collect();
    logs.sort_unstable_by_key(|f| f.file_stem()?.to_str()?.parse::<u64>().ok());
    Ok(logs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Cursor;

    fn fragment(kind: u8, bytes: usize) -> Vec<u8> {
        fragment_of(kind, &vec![7; bytes])
    }

    fn fragment_of(kind: u8, content: &[u8]) -> Vec<u8> {
        let crc = masked(crc32c::crc32c_append(crc32c::crc32c(&[kind]), content));
        let mut out = crc.to_le_bytes().to_vec();
        out.extend((content.len() as u16).to_le_bytes());
        out.push(kind);
        out.extend_from_slice(content);
        out
    }

    fn torn(log: &[u8]) -> u64 {
        look_into(Cursor::new(log)).unwrap().torn_bytes
    }

    #[test]
    fn whole_records_are_not_torn_and_the_rest_is_counted() {
        let two = [fragment(1, 100), fragment(1, 50)].concat();
        assert_eq!(torn(&two), 0);
        assert_eq!(torn(&two[..two.len() - 1]), 56);
        assert_eq!(torn(&[two.clone(), vec![0; 300]].concat()), 0, "preallocated space");
        // a record in two blocks, of which the second is missing
        let first = fragment(2, BLOCK_BYTES - two.len() - HEADER_BYTES);
        assert_eq!(torn(&[two.clone(), first.clone()].concat()), first.len() as u64);
        assert_eq!(torn(&[two, first, fragment(4, 10)].concat()), 0);
    }

    #[test]
    fn the_last_sequence_is_that_of_the_last_whole_record_with_a_valid_checksum() {
        let record = |sequence: u64, count: u32, bytes: usize| {
            [&sequence.to_le_bytes()[..], &count.to_le_bytes(), &vec![5; bytes]].concat()
        };
        let last = |log: &[u8]| look_into(Cursor::new(log)).unwrap().last_sequence;
        let one = fragment_of(WHOLE, &record(40, 3, 100));
        assert_eq!((last(&[]), last(&one)), (0, 42));
        // the next record begins so close to the end of a block that the number of its writes is in
        // the second block
        let filler = fragment_of(
            WHOLE,
            &record(43, 1, BLOCK_BYTES - one.len() - 2 * HEADER_BYTES - 10 - WRITES_AT),
        );
        let next = record(44, 7, 500);
        let whole =
            [&one[..], &filler, &fragment_of(FIRST, &next[..10]), &fragment_of(LAST, &next[10..])]
                .concat();
        assert_eq!(last(&whole), 50);
        assert_eq!(last(&whole[..whole.len() - 1]), 43, "the last record is incomplete");
        let mut flipped = whole.clone();
        flipped[one.len() + 50] ^= 1;
        assert_eq!(last(&flipped), 42, "records after damage do not count");
        assert!(checksums_match(&whole[..]).unwrap() && !checksums_match(&flipped[..]).unwrap());
        flipped = whole;
        flipped[one.len() + 5] = 0xff; // longer than its block
        assert!(!checksums_match(&flipped[..]).unwrap());
    }
}
