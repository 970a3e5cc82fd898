//! Reads text as editors and shells save it.

use anyhow::{Context as _, Result};
use std::path::Path;

/// Converts UTF-8 with or without a byte order mark, and UTF-16 with one.
pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| bytes.len().is_multiple_of(2))
    };

    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    text.context("it is not text in UTF-8")
}

pub(crate) fn read(path: &Path) -> Result<String> {
    decode(&std::fs::read(path)?)
}
