//! Reads a frame within bounds. No length or count is believed beyond the bytes that are left, and
//! all arrays of a frame share one limit of memory.

use bytes::{Buf as _, Bytes};

/// Decoded arrays may take this multiple of their frame's size.
const EXPANSION_MAX: usize = 32;
/// Limit of the decoded arrays of one frame, in bytes.
const DECODED_BYTES_MAX: usize = 16 << 20;

/// The reason why a frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

const TRUNCATED: Malformed = Malformed("a field exceeds the frame");

/// The unread part of a frame.
pub struct Reader {
    pub(super) version: i16,
    /// whether lengths are compact, and structures end with tagged fields
    pub(super) is_flexible: bool,
    rest: Bytes,
    allocated_bytes: usize,
    allocated_bytes_max: usize,
}

/// A tagged field that is being read.
pub(super) struct Tagged {
    pub(super) tag: u32,
    bytes_after: usize,
}

impl Reader {
    pub(super) fn new(frame: Bytes, version: i16) -> Self {
        let allocated_bytes_max = frame.len().saturating_mul(EXPANSION_MAX).min(DECODED_BYTES_MAX);
        Self { version, is_flexible: false, rest: frame, allocated_bytes: 0, allocated_bytes_max }
    }

    pub(super) fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    pub(super) fn fixed<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let bytes = *self.rest.first_chunk().ok_or(TRUNCATED)?;
        self.rest.advance(N);
        Ok(bytes)
    }

    pub(super) fn slice(&mut self, bytes: usize) -> Result<Bytes, Malformed> {
        if bytes <= self.rest.len() { Ok(self.rest.split_to(bytes)) } else { Err(TRUNCATED) }
    }

    fn varint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return value.try_into().map_err(|_| Malformed("a varint exceeds 32 bits"));
            }
        }
        Err(Malformed("a varint has more than five bytes"))
    }

    /// Reads the length of a string, or else that of bytes or of an array; `None` means null.
    pub(super) fn length(&mut self, of_string: bool) -> Result<Option<usize>, Malformed> {
        let length = match (self.is_flexible, of_string) {
            (true, _) => i64::from(self.varint()?) - 1,
            (false, true) => i16::from_be_bytes(self.fixed()?).into(),
            (false, false) => i32::from_be_bytes(self.fixed()?).into(),
        };
        match usize::try_from(length) {
            Ok(length) if length > self.rest.len() => Err(TRUNCATED),
            length => Ok(length.ok()),
        }
    }

    /// Counts the memory of an array against that limit.
    pub(super) fn allocate(&mut self, count: usize, each_bytes: usize) -> Result<(), Malformed> {
        let total = self.allocated_bytes.saturating_add(count.saturating_mul(each_bytes));
        if total > self.allocated_bytes_max {
            return Err(Malformed("the arrays have too many elements"));
        }
        self.allocated_bytes = total;
        Ok(())
    }

    pub(super) fn tag_count(&mut self) -> Result<u32, Malformed> {
        if self.is_flexible { self.varint() } else { Ok(0) }
    }

    pub(super) fn begin_tag(&mut self) -> Result<Tagged, Malformed> {
        let tag = self.varint()?;
        let bytes = self.varint()? as usize;
        Ok(Tagged { tag, bytes_after: self.rest.len().checked_sub(bytes).ok_or(TRUNCATED)? })
    }

    /// Skips what was not read of a tagged field.
    pub(super) fn end_tag(&mut self, tagged: Tagged) -> Result<(), Malformed> {
        let unread = self.rest.len().checked_sub(tagged.bytes_after);
        self.rest.advance(unread.ok_or(Malformed("a tagged field exceeds its size"))?);
        Ok(())
    }

    pub(super) fn skip_tags(&mut self) -> Result<(), Malformed> {
        (0..self.tag_count()?).try_for_each(|_| self.begin_tag().and_then(|tag| self.end_tag(tag)))
    }
}
