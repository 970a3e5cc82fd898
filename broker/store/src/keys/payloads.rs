//! Payload files, and the rows of column family `meta` that account for them; format 2.
//!
//! A file `NNNNNN.payload` is a sequence of records. Its end may be torn, and no row refers to that
//! part. A record has these fields:
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | CRC-32C of bytes 4..28 |
//! | 4..20 | key of its entry in the log: group u64 ‖ index u64 |
//! | 20..24 | length of the payload, n |
//! | 24..28 | CRC-32C of the payload |
//! | 28..28+n | payload |
//!
//! The values of these rows begin with a CRC-32C u32 of key and rest:
//!
//! | key | value | meaning |
//! |---|---|---|
//! | `payload/n` | file u64 | This number and all higher ones were never used by a row. |
//! | `payload/r` ‖ group u64 ‖ index u64 ‖ [`Place`] | | A reference: that entry has used the record, and may still do so. |
//! | `payload/s` ‖ number u64 | group u64 ‖ first u64 ‖ last u64 | A sweep: the references of these indexes may be stale. |

use super::state::{seal, unseal};
use super::{key16, u32_at, u64_at};

/// Prefix of all these keys.
pub const PREFIX: &[u8] = b"payload/";
/// Key of the number of the next file.
pub const NEXT_FILE: &[u8] = b"payload/n";
/// Prefix of the keys of references.
pub const REFERENCES: &[u8] = b"payload/r";
/// Prefix of the keys of sweeps. It follows all references.
pub const SWEEPS: &[u8] = b"payload/s";
/// A key that follows all sweeps.
pub const END: &[u8] = b"payload/t";

/// Length of a record's fields before its payload, in bytes.
pub const HEADER_BYTES: usize = 28;
/// Length of an encoded [`Place`], in bytes.
pub const PLACE_BYTES: usize = 24;

/// The record of a payload: file u64 ‖ position u64 ‖ length u32 ‖ checksum u32.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Number of the file.
    pub file: u64,
    /// Position of the record in the file, in bytes.
    pub position: u64,
    /// Length of the payload, in bytes.
    pub length: u32,
    /// CRC-32C of the payload.
    pub checksum: u32,
}

impl Place {
    /// Length of the whole record, in bytes.
    pub fn record_bytes(self) -> u64 {
        HEADER_BYTES as u64 + u64::from(self.length)
    }

    /// Encodes the place.
    pub fn encode(self) -> [u8; PLACE_BYTES] {
        let mut out = [0; PLACE_BYTES];
        out[..16].copy_from_slice(&key16(self.file, self.position));
        out[16..20].copy_from_slice(&self.length.to_be_bytes());
        out[20..].copy_from_slice(&self.checksum.to_be_bytes());
        out
    }

    /// Decodes a place; `None` if it has another length.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let checksum = u32_at(bytes, 20).filter(|_| bytes.len() == PLACE_BYTES)?;
        let length = u32_at(bytes, 16)?;
        Some(Self { file: u64_at(bytes, 0)?, position: u64_at(bytes, 8)?, length, checksum })
    }
}

/// A record, and the entry for which it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    /// Raft group of the entry.
    pub group: u64,
    /// Index of the entry.
    pub index: u64,
    /// The record.
    pub place: Place,
}

impl Reference {
    /// Returns a key that precedes the references of an entry, and follows those of earlier ones.
    pub fn first_key(group: u64, index: u64) -> Vec<u8> {
        [REFERENCES, &key16(group, index)].concat()
    }

    /// Key of its row.
    pub fn key(&self) -> Vec<u8> {
        [REFERENCES, &key16(self.group, self.index), &self.place.encode()].concat()
    }

    /// Key and value of its row.
    pub fn row(&self) -> (Vec<u8>, Vec<u8>) {
        let key = self.key();
        let value = seal(&key, &[]);
        (key, value)
    }

    /// Decodes a row; `None` if it is damaged.
    pub fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        unseal(key, value)?;
        let key = key.strip_prefix(REFERENCES)?;
        let place = Place::decode(key.get(16..)?)?;
        Some(Self { group: u64_at(key, 0)?, index: u64_at(key, 8)?, place })
    }

    /// The fields of its record before the payload.
    pub fn header(&self) -> [u8; HEADER_BYTES] {
        let mut out = [0; HEADER_BYTES];
        out[4..20].copy_from_slice(&key16(self.group, self.index));
        out[20..].copy_from_slice(&self.place.encode()[16..]);
        let checksum = crc32c::crc32c(&out[4..]);
        out[..4].copy_from_slice(&checksum.to_be_bytes());
        out
    }

    /// Decodes the header at a position of a file; `None` if it is damaged.
    pub fn of_header(file: u64, position: u64, header: &[u8]) -> Option<Self> {
        let place =
            Place { file, position, length: u32_at(header, 20)?, checksum: u32_at(header, 24)? };
        let reference = Self { group: u64_at(header, 4)?, index: u64_at(header, 12)?, place };
        (reference.header() == header).then_some(reference)
    }
}

/// Entries of one group that were removed or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sweep {
    /// Raft group.
    pub group: u64,
    /// First index.
    pub first: u64,
    /// Last index.
    pub last: u64,
}

impl Sweep {
    /// Key and value of its row. Numbers rise in the order of writing.
    pub fn row(&self, number: u64) -> (Vec<u8>, Vec<u8>) {
        let key = [SWEEPS, &number.to_be_bytes()].concat();
        let value = seal(&key, &[self.group, self.first, self.last].map(u64::to_be_bytes).concat());
        (key, value)
    }

    /// Decodes a row; `None` if it is damaged.
    pub fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let body = unseal(key, value).filter(|_| key.starts_with(SWEEPS))?;
        Some(Self { group: u64_at(body, 0)?, first: u64_at(body, 8)?, last: u64_at(body, 16)? })
    }

    /// Returns true if it is due to a replica that was deleted or replaced.
    pub fn is_of_whole_log(&self) -> bool {
        self.first == 0 && self.last == u64::MAX
    }

    /// Returns a key that follows its references.
    pub fn end_key(&self) -> Vec<u8> {
        [REFERENCES, &key16(self.group, self.last), &[0xff; PLACE_BYTES + 1]].concat()
    }
}

/// Value of [`NEXT_FILE`].
pub fn encode_next_file(file: u64) -> Vec<u8> {
    seal(NEXT_FILE, &file.to_be_bytes())
}

/// Decodes the value of [`NEXT_FILE`]; `None` if it is damaged.
pub fn decode_next_file(value: &[u8]) -> Option<u64> {
    u64_at(unseal(NEXT_FILE, value)?, 0)
}

/// Returns true for an undamaged row of this module.
pub fn is_row(key: &[u8], value: &[u8]) -> bool {
    key.starts_with(PREFIX) && unseal(key, value).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_reference_survives_encoding_and_any_flipped_bit_of_its_header_is_detected(
            [group, index, file, position] in any::<[u64; 4]>(),
            [length, checksum] in any::<[u32; 2]>(),
            flip in 0..HEADER_BYTES * 8,
        ) {
            let reference = Reference { group, index, place: Place { file, position, length, checksum } };
            let (key, value) = reference.row();
            prop_assert_eq!(Reference::decode(&key, &value), Some(reference));
            let sweep = Sweep { group, first: index, last: index };
            prop_assert!(Reference::first_key(group, index) < key && key < sweep.end_key());
            let (key, value) = sweep.row(file);
            prop_assert_eq!(Sweep::decode(&key, &value), Some(sweep));
            let mut header = reference.header();
            prop_assert_eq!(Reference::of_header(file, position, &header), Some(reference));
            header[flip / 8] ^= 1 << (flip % 8);
            prop_assert_eq!(Reference::of_header(file, position, &header), None);
        }
    }
}
