//! Determines the decompressed size of a batch from its compressed form, without decompressing it.
//! The blocks of Snappy and the trailer of gzip state the exact size. If an LZ4 or Zstandard frame
//! does not state it, the headers of its blocks give an upper bound.

use crate::snappy::{SNAPPY_HEADER, SNAPPY_RATIO_MAX, snappy_blocks};

/// Decompressed size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecompressedSize {
    /// Exact size; data that decompress to another size cannot be decoded.
    Exactly(usize),
    /// Upper bound.
    AtMost(usize),
}

impl DecompressedSize {
    /// Upper bound in bytes.
    pub fn bytes_max(self) -> usize {
        match self {
            Self::Exactly(bytes) | Self::AtMost(bytes) => bytes,
        }
    }
}

/// Largest number of bytes that gzip decompresses one byte to: <https://zlib.net/zlib_tech.html>
pub(super) const GZIP_RATIO_MAX: usize = 1_032;
/// Largest number of bytes that LZ4 decompresses one byte to: lengths are encoded in bytes that
/// count up to 255.
const LZ4_RATIO_MAX: usize = 255;
/// Largest block of Zstandard.
const ZSTD_BLOCK_BYTES: usize = 128 << 10;

/// Returns the decompressed size of `bytes` for the codec number of a batch's attributes, or `None`
/// if the bytes are not in the format of that codec, or declare a size that they cannot hold.
pub(super) fn of(bytes: &[u8], codec: u8) -> Option<DecompressedSize> {
    match codec {
        0 => Some(DecompressedSize::Exactly(bytes.len())),
        1 => gzip(bytes),
        2 => snappy(bytes),
        3 => lz4(bytes),
        4 => zstd(bytes),
        _ => None,
    }
}

fn little_endian(bytes: &[u8]) -> usize {
    bytes.iter().rev().fold(0, |n, b| (n << 8) | usize::from(*b))
}

/// The trailer holds the length modulo 2^32 (RFC 1952). Data of 4 GiB or more appear smaller, and
/// decoding them then fails.
fn gzip(bytes: &[u8]) -> Option<DecompressedSize> {
    let rest = bytes.strip_prefix(&[0x1f, 0x8b, 8])?;
    let length = little_endian(rest.get(7..)?.last_chunk::<4>()?);
    (length / GZIP_RATIO_MAX <= bytes.len()).then_some(DecompressedSize::Exactly(length))
}

fn snappy(bytes: &[u8]) -> Option<DecompressedSize> {
    if !bytes.starts_with(&SNAPPY_HEADER[..8]) {
        return snappy_block(bytes).map(DecompressedSize::Exactly);
    }
    let mut sum: usize = 0;
    for block in snappy_blocks(bytes) {
        sum = sum.saturating_add(snappy_block(block.ok()?)?);
    }
    Some(DecompressedSize::Exactly(sum))
}

/// Returns `None` for a block that declares more than its bytes can hold.
fn snappy_block(bytes: &[u8]) -> Option<usize> {
    snap::raw::decompress_len(bytes).ok().filter(|length| length / SNAPPY_RATIO_MAX <= bytes.len())
}

/// <https://github.com/lz4/lz4/blob/dev/doc/lz4_Frame_format.md>
fn lz4(bytes: &[u8]) -> Option<DecompressedSize> {
    let (magic, rest) = bytes.split_first_chunk::<4>()?;
    if *magic != [0x04, 0x22, 0x4d, 0x18] {
        return None;
    }
    let (&[flags, block], _) = rest.split_first_chunk::<2>()?;
    let block_max = match (block >> 4) & 7 {
        4 => 64 << 10,
        5 => 256 << 10,
        6 => 1 << 20,
        7 => 4 << 20,
        _ => return None,
    };
    let has_size = flags & 8 != 0;
    let has_dictionary = flags & 1 != 0;
    let has_block_checksums = flags & 16 != 0;
    if has_size {
        let size = little_endian(rest.get(2..10)?);
        return (size / LZ4_RATIO_MAX <= bytes.len()).then_some(DecompressedSize::Exactly(size));
    }
    let mut at = 4 + 2 + if has_dictionary { 4 } else { 0 } + 1;
    let mut sum: usize = 0;
    loop {
        let size = little_endian(bytes.get(at..at + 4)?);
        at += 4;
        let is_plain = size >> 31 == 1;
        let size = size & 0x7fff_ffff;
        if size == 0 {
            return Some(DecompressedSize::AtMost(sum));
        }
        let decompressed =
            if is_plain { size } else { block_max.min(size.saturating_mul(LZ4_RATIO_MAX)) };
        sum = sum.saturating_add(decompressed);
        at = at.checked_add(size + if has_block_checksums { 4 } else { 0 })?;
        if at > bytes.len() {
            return None;
        }
    }
}

/// RFC 8878, section 3.1.
fn zstd(bytes: &[u8]) -> Option<DecompressedSize> {
    let mut at = 0;
    let mut sum = 0usize;
    let mut exact = true;
    while at < bytes.len() {
        let magic = little_endian(bytes.get(at..at + 4)?);
        at += 4;
        if (0x184d_2a50..=0x184d_2a5f).contains(&magic) {
            at = at.checked_add(4 + little_endian(bytes.get(at..at + 4)?))?; // skippable frame
            continue;
        }
        if magic != 0xfd2f_b528 {
            return None;
        }
        let descriptor = *bytes.get(at)?;
        let single = descriptor & 0x20 != 0;
        at += 1 + usize::from(!single) + [0, 1, 2, 4][usize::from(descriptor & 3)];
        let size_bytes = [usize::from(single), 2, 4, 8][usize::from(descriptor >> 6)];
        let declared = little_endian(bytes.get(at..at + size_bytes)?)
            .saturating_add(if size_bytes == 2 { 256 } else { 0 });
        at += size_bytes;
        let mut blocks: usize = 0;
        loop {
            let header = little_endian(bytes.get(at..at + 3)?);
            at += 3;
            let last = header & 1 == 1;
            let kind = (header >> 1) & 3;
            let size = header >> 3;
            let (taken, decompressed) = match kind {
                0 => (size, size),
                1 => (1, size),
                2 => (size, ZSTD_BLOCK_BYTES),
                _ => return None,
            };
            at = at.checked_add(taken).filter(|at| *at <= bytes.len())?;
            blocks = blocks.saturating_add(decompressed);
            if last {
                break;
            }
        }
        if declared > blocks {
            return None;
        }
        at += if descriptor & 4 != 0 { 4 } else { 0 };
        exact &= size_bytes > 0;
        sum = sum.saturating_add(if size_bytes > 0 { declared } else { blocks });
    }
    Some(if exact { DecompressedSize::Exactly(sum) } else { DecompressedSize::AtMost(sum) })
}
