//! The objects of an archive.
//!
//! Each begins with `WEIRARC` and one byte with the number of its format. Frames follow: a protobuf
//! message, and the CRC-32C of the object's key and that message, in big-endian. A frame can be read
//! alone, by the position and size that another frame records. Tags are stable.
//!
//! | key | frames |
//! |---|---|
//! | `archive` | [`Root`] |
//! | `standbys/CLUSTER` | the same, from the standby that has begun this copy; version 0.3.0 writes none |
//! | `copies/CLUSTER` | the same, from each standby that copies points of that cluster; version 0.3.0 writes none |
//! | `departures/TOKEN` | the same, from a cluster that has left after the point with this token; version 0.3.0 writes none |
//! | `points/NUMBER` | [`Point`] |
//! | `journals/NUMBER-RANDOM` | [`Piece`]s |
//! | `segments/GROUP/NAME` | [`Block`]s, then a [`Footer`] |

mod journal;
mod point;
mod segment;

pub use journal::{JOURNALS, JournalName, Piece, PiecePlace, StoredEntry};
pub use point::{
    GroupRecord, POINTS, Point, PointMark, ROOT, Root, STANDBYS, copies_key, departure_key,
    point_key, point_number, standby_key,
};
pub use segment::{Block, BlockPlace, Footer, SEGMENTS, SegmentWriter, segment_key, segment_of};

use crate::ArchiveError;
use bytes::Bytes;
use prost::Message;
use std::ops::Range;

/// The number of the format that this version writes.
pub const FORMAT: u8 = 1;

const MAGIC: &[u8] = b"WEIRARC";
const CHECKSUM_BYTES: usize = 4;

/// The key is part of a checksum, so that an object under another key counts as damaged.
fn checksum(key: &str, message: &[u8]) -> [u8; CHECKSUM_BYTES] {
    crc32c::crc32c_append(crc32c::crc32c(key.as_bytes()), message).to_be_bytes()
}

/// Collects the frames of one object.
pub struct ObjectWriter {
    /// Its key.
    pub key: String,
    /// Its content so far.
    pub parts: Vec<Bytes>,
    pub(crate) bytes: u64,
}

impl ObjectWriter {
    pub(crate) fn new(key: String) -> Self {
        let header = Bytes::from([MAGIC, &[FORMAT]].concat());
        Self { key, bytes: header.len() as u64, parts: vec![header] }
    }

    /// Returns an object with a single frame.
    pub(crate) fn of(key: String, message: &impl Message) -> Self {
        let mut object = Self::new(key);
        object.add(message);
        object
    }

    /// Returns an object with the bytes of another one.
    pub(crate) fn copy_of(key: String, object: Bytes) -> Self {
        Self { key, bytes: object.len() as u64, parts: vec![object] }
    }

    /// Adds a frame, and returns its place in the object.
    pub(crate) fn add(&mut self, message: &impl Message) -> Range<u64> {
        let mut frame = Vec::with_capacity(message.encoded_len() + CHECKSUM_BYTES);
        message.encode(&mut frame).expect("a vector grows");
        frame.extend(checksum(&self.key, &frame));

        let position = self.bytes;
        self.bytes += frame.len() as u64;
        self.parts.push(frame.into());
        position..self.bytes
    }
}

/// Checks and decodes one frame of the object `key`.
pub(crate) fn decode_frame<M: Message + Default>(
    key: &str,
    frame: Bytes,
) -> Result<M, ArchiveError> {
    let Some((message, stored)) = frame.split_last_chunk() else {
        return Err(ArchiveError::damaged(key, "it ends too early"));
    };
    if checksum(key, message) != *stored {
        return Err(ArchiveError::damaged(key, "a checksum does not match"));
    }

    M::decode(frame.slice_ref(message)).map_err(|error| ArchiveError::damaged(key, error))
}

/// Checks and decodes the frame at a place of a whole object.
pub(crate) fn frame_in<M: Message + Default>(
    key: &str,
    object: &Bytes,
    range: Range<u64>,
) -> Result<M, ArchiveError> {
    let frame = object.get(range.start as usize..range.end as usize);
    let frame = frame.ok_or_else(|| ArchiveError::damaged(key, "it ends too early"))?;
    decode_frame(key, object.slice_ref(frame))
}

/// Checks and decodes an object with a single frame.
pub(crate) fn decode_object<M: Message + Default>(
    key: &str,
    object: &Bytes,
) -> Result<M, ArchiveError> {
    match object.strip_prefix(MAGIC).and_then(<[u8]>::split_first) {
        Some((&FORMAT, frame)) => decode_frame(key, object.slice_ref(frame)),
        Some((format, _)) => Err(ArchiveError::Unsupported(format!(
            "the object {key} has format {format}, and this version reads format {FORMAT}"
        ))),
        None => Err(ArchiveError::damaged(key, "it is not an object of an archive")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> (Root, Vec<u8>) {
        let root = Root { id: 7, cluster_id: "c".to_owned() };
        let object = ObjectWriter::of(ROOT.to_owned(), &root).parts.concat();
        (root, object)
    }

    fn decode(key: &str, object: &[u8]) -> Result<Root, ArchiveError> {
        decode_object(key, &Bytes::copy_from_slice(object))
    }

    #[test]
    fn every_changed_bit_every_shorter_length_and_another_key_are_refused() {
        let (root, object) = root();
        assert_eq!(decode(ROOT, &object), Ok(root));
        assert!(decode("points/1", &object).unwrap_err().is_damage());

        for bit in 0..8 * object.len() {
            let mut changed = object.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(ROOT, &changed).is_err(), "bit {bit}");
            assert!(decode(ROOT, &object[..bit / 8]).unwrap_err().is_damage());
        }
    }

    /// Readers only look whether these objects exist.
    #[test]
    fn the_keys_of_marks_are_stable() {
        let last = Point { token: 0xabc, ..Default::default() };
        assert_eq!(departure_key(&last), "departures/0000000000000abc");
        assert_eq!(standby_key("c"), "standbys/c");
        assert_eq!(copies_key("c"), "copies/c");
    }

    #[test]
    fn a_newer_format_is_named() {
        let (_, mut object) = root();
        object[MAGIC.len()] = FORMAT + 1;
        assert!(matches!(decode(ROOT, &object), Err(ArchiveError::Unsupported(_))));
    }
}
