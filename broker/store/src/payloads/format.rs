//! The names of payload files, and the checksum of a payload.

use std::path::{Path, PathBuf};

/// Suffix of the names of payload files.
pub(crate) const SUFFIX: &str = ".payload";

pub(super) fn path(folder: &Path, file: u64) -> PathBuf {
    folder.join(format!("{file:06}{SUFFIX}"))
}

/// CRC-32C of a payload.
pub(crate) fn checksum(payload: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(payload)
}
