//! Column family `log`: one Raft entry.
//!
//! Key: group u64 ‖ index u64. Value:
//!
//! | bytes | field |
//! |---|---|
//! | 0..4 | CRC-32C of the key and of bytes 4.. |
//! | 4..12 | term |
//! | 12 | entry type: 0 normal, 1 membership change, 2 membership change v2; format 2 adds 128 if the data is in a payload file |
//! | 13 | length of the context, n |
//! | 14..14+n | context (see `weir_core::entry`) |
//! | 14+n.. | data: the record batch as it was published, or as compaction has left it; or else its [`Place`] |

use super::payloads::Place;
use super::{key16, u64_at};
use bytes::Bytes;
use weir_core::eraftpb::{Entry, EntryType};

/// Length of the fields before the context, in bytes.
pub const PREFIX_BYTES: usize = 14;

/// Bit of the entry type of a row whose data is a [`Place`].
const IN_FILE: u8 = 0x80;

/// The key of an entry.
pub fn key(group: u64, index: u64) -> [u8; 16] {
    key16(group, index)
}

/// Appends the value of an entry to `out`, with a `place` instead of its data if there is one.
pub fn encode(key: &[u8; 16], entry: &Entry, place: Option<Place>, out: &mut Vec<u8>) {
    let place = place.map(Place::encode);
    let data = place.as_ref().map_or(&entry.data[..], |place| place);
    let kind = match entry.get_entry_type() {
        EntryType::EntryNormal => 0,
        EntryType::EntryConfChange => 1,
        EntryType::EntryConfChangeV2 => 2,
    };
    let context_len = u8::try_from(entry.context.len()).expect("a context is 21 bytes or none");
    let start = out.len();
    out.reserve(PREFIX_BYTES + entry.context.len() + data.len());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&entry.term.to_be_bytes());
    out.extend_from_slice(&[if place.is_some() { kind | IN_FILE } else { kind }, context_len]);
    out.extend_from_slice(&entry.context);
    out.extend_from_slice(data);
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), &out[start + 4..]);
    out[start..start + 4].copy_from_slice(&crc.to_be_bytes());
}

/// Decodes an entry. It has no data if it has a place. The error describes the damage.
pub fn decode(key: &[u8], value: Bytes) -> Result<(Entry, Option<Place>), &'static str> {
    let index = u64_at(key, 8).ok_or("a key of the wrong length")?;
    if value.len() < PREFIX_BYTES {
        return Err("shorter than its fixed fields");
    }
    let declared = u32::from_be_bytes(value[..4].try_into().expect("four bytes"));
    if crc32c::crc32c_append(crc32c::crc32c(key), &value[4..]) != declared {
        return Err("its checksum differs");
    }
    let context_end = PREFIX_BYTES + value[13] as usize;
    if value.len() < context_end {
        return Err("its context ends early");
    }
    let mut entry =
        Entry { index, term: u64_at(&value, 4).expect("length checked"), ..Default::default() };
    entry.set_entry_type(match value[12] & !IN_FILE {
        0 => EntryType::EntryNormal,
        1 => EntryType::EntryConfChange,
        2 => EntryType::EntryConfChangeV2,
        _ => return Err("an unknown entry type"),
    });
    entry.context = value.slice(PREFIX_BYTES..context_end);
    if value[12] & IN_FILE != 0 {
        let place = Place::decode(&value[context_end..]).ok_or("a place of the wrong length")?;
        return Ok((entry, Some(place)));
    }
    entry.data = value.slice(context_end..);
    Ok((entry, None))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_entry_survives_encoding_and_any_flipped_bit_is_detected(
            index in any::<u64>(), term in any::<u64>(), context in proptest::collection::vec(any::<u8>(), 0..22),
            data in proptest::collection::vec(any::<u8>(), 0..200), flip in any::<u64>(),
            place in any::<Option<[u8; 24]>>(),
        ) {
            let place = place.and_then(|bytes| Place::decode(&bytes));
            let data = if place.is_some() { Vec::new() } else { data };
            let entry = Entry { index, term, context: context.into(), data: data.into(), ..Default::default() };
            let key = key(7, index);
            let mut value = Vec::new();
            encode(&key, &entry, place, &mut value);
            prop_assert_eq!(decode(&key, value.clone().into()), Ok((entry, place)));
            let at = flip as usize % (value.len() * 8);
            value[at / 8] ^= 1 << (at % 8);
            prop_assert!(decode(&key, value.into()).is_err());
        }

        #[test]
        fn keys_are_ordered_by_group_and_index(a in any::<(u64, u64)>(), b in any::<(u64, u64)>()) {
            prop_assert_eq!(key(a.0, a.1).cmp(&key(b.0, b.1)), a.cmp(&b));
        }
    }
}
