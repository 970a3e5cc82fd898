//! Writes a frame. Large byte strings are not copied: they become parts of their own.

use super::code::Code;
use bytes::Bytes;

/// Byte strings of this size are shared. Copying a smaller one is cheaper than another part.
const SHARED_BYTES_MIN: usize = 1_024;

/// A frame that is being written.
pub struct Writer {
    pub(super) version: i16,
    pub(super) is_flexible: bool,
    /// the first error code that was written
    pub(super) code: Code,
    own: Vec<u8>,
    /// byte strings, each with the position in `own` at which it belongs
    shared: Vec<(usize, Bytes)>,
}

/// An encoded frame, with its length.
#[derive(Debug)]
pub struct Frame {
    /// Its first error code, of whichever topic or partition.
    pub(crate) code: Code,
    own: Bytes,
    shared: Vec<(usize, Bytes)>,
}

impl Frame {
    /// Creates a frame without a header, as SASL uses them after version 0 of the handshake.
    pub fn raw(body: &[u8]) -> Self {
        let mut writer = Writer::new(0);
        writer.put(body);
        writer.finish()
    }

    /// Size of the memory that was allocated for the frame, in bytes.
    pub fn own_bytes(&self) -> usize {
        self.own.len()
    }

    /// The bytes to send, in order. No part is empty.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let mut from = 0;
        let last = self.shared.last().map_or(0, |(at, _)| *at);
        let pairs = self.shared.iter().flat_map(move |(at, shared)| {
            [&self.own[std::mem::replace(&mut from, *at)..*at], &shared[..]]
        });
        pairs.chain([&self.own[last..]]).filter(|part| !part.is_empty())
    }

    /// Copies all parts into one buffer.
    pub fn to_vec(&self) -> Vec<u8> {
        self.parts().collect::<Vec<_>>().concat()
    }
}

impl Writer {
    pub(super) fn new(version: i16) -> Self {
        let mut own = Vec::with_capacity(128);
        own.extend([0; 4]);
        Self { version, is_flexible: false, code: Code::NONE, own, shared: Vec::new() }
    }

    pub(super) fn finish(mut self) -> Frame {
        let shared: usize = self.shared.iter().map(|(_, bytes)| bytes.len()).sum();
        let length = (self.own.len() - 4 + shared) as u32;
        self.own[..4].copy_from_slice(&length.to_be_bytes());
        Frame { code: self.code, own: self.own.into(), shared: self.shared }
    }

    #[inline]
    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.own.extend_from_slice(bytes);
    }

    pub(super) fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.put(bytes);
        } else {
            self.shared.push((self.own.len(), bytes.clone()));
        }
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.own.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.own.push(value as u8);
    }

    /// Writes the length of a string, or else that of bytes or of an array; `None` means null.
    pub(super) fn length(&mut self, length: Option<usize>, of_string: bool) {
        match (self.is_flexible, of_string) {
            (true, _) => self.varint(length.map_or(0, |length| length + 1)),
            (false, true) => self.put(&length.map_or(-1, |length| length as i16).to_be_bytes()),
            (false, false) => self.put(&length.map_or(-1, |length| length as i32).to_be_bytes()),
        }
    }

    /// Writes the count of a structure's tagged fields as 0, and returns its position.
    pub(super) fn begin_tags(&mut self) -> usize {
        let count_at = self.own.len();
        if self.is_flexible {
            self.own.push(0);
        }
        count_at
    }

    /// Writes a tagged field unless it has its default. A structure has fewer than 128 of them.
    pub(super) fn tagged<T: PartialEq>(
        &mut self,
        count_at: usize,
        tag: usize,
        value: &T,
        default: &T,
        write: fn(&T, &mut Self),
    ) {
        if value != default {
            let mut inner = Self { is_flexible: true, ..Self::new(self.version) };
            write(value, &mut inner);
            let bytes = &inner.finish().to_vec()[4..];
            self.own[count_at] += 1;
            self.varint(tag);
            self.varint(bytes.len());
            self.put(bytes);
        }
    }
}
