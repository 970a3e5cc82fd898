//! Confluent's wire format: a zero byte, the id of the schema in four bytes, and the value. For
//! Protobuf, the message indexes precede the value: the path to its type in the schema's file.

use anyhow::{Context as _, Result, ensure};
use prost::encoding::{decode_varint, encode_varint};

/// Limit of nested message types.
const INDEXES_MAX: usize = 64;

/// Returns the id of the schema, if bytes begin as Confluent's wire format does.
pub fn schema_id(bytes: &[u8]) -> Option<u32> {
    split(bytes).map(|(id, _)| id)
}

/// Returns the id of the schema, and the bytes after it.
pub(crate) fn split(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest))
}

pub(crate) fn prefix(id: u32) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes()].concat()
}

/// Removes the message indexes from the beginning of bytes. There is at least one.
pub(crate) fn take_indexes(bytes: &mut &[u8]) -> Result<Vec<usize>> {
    const INVALID: &str = "its message indexes are invalid";
    // in zigzag encoding, where odd numbers are negative
    let mut next = || {
        let zigzag = decode_varint(bytes).ok().filter(|number| number.is_multiple_of(2));
        zigzag.map(|number| (number / 2) as usize).context(INVALID)
    };

    let count = next()?;
    ensure!(count <= INDEXES_MAX, INVALID);
    if count == 0 { Ok(vec![0]) } else { (0..count).map(|_| next()).collect() }
}

pub(crate) fn put_indexes(indexes: &[usize], bytes: &mut Vec<u8>) {
    let indexes = if indexes == [0] { &[] } else { indexes };
    for number in [indexes.len()].iter().chain(indexes) {
        encode_varint(*number as u64 * 2, bytes);
    }
}
