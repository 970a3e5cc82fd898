//! The last synced write, recorded beside the log. RocksDB knows how far its closed logs were
//! synced, but not the current one: if that log is truncated or deleted, the database opens without
//! an error. This file is written after each sync and is not synced itself, so it never names an
//! unsynced write. After a power loss it may be outdated.
//!
//! | bytes | content |
//! |---|---|
//! | 0..4 | `WSYN` |
//! | 4..12 | RocksDB's sequence number of the last synced write, big-endian |
//! | 12..20 | sum of the partitions' end offsets at that write, big-endian; all ones if unknown |
//! | 20..24 | CRC-32C of the preceding bytes, big-endian |

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::Result;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use weir_core::ids::RaftGroupId;

/// Name of the file in a database's folder.
const NAME: &str = "SYNCED";
const BYTES: usize = 24;

/// The partitions' end offsets as written, and their sum.
#[derive(Default)]
pub(crate) struct Ends {
    each: HashMap<RaftGroupId, u64>,
    pub(crate) sum: u64,
    /// Writes that have begun and are not counted yet.
    pub(crate) writing: u32,
}

impl Ends {
    pub(crate) fn of(&self, group: RaftGroupId) -> u64 {
        self.each.get(&group).copied().unwrap_or(0)
    }

    pub(crate) fn set(&mut self, group: RaftGroupId, end: u64) {
        let before = if end == 0 { self.each.remove(&group) } else { self.each.insert(group, end) };
        self.sum = self.sum.saturating_add(end).saturating_sub(before.unwrap_or(0));
    }
}

/// Position of the last sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// RocksDB's sequence number of the last synced write.
    pub sequence: u64,
    /// Sum of the partitions' end offsets at that write, or `None` if another write was in
    /// progress.
    pub records: Option<u64>,
}

fn encode(mark: Mark) -> [u8; BYTES] {
    let mut out = [0; BYTES];
    out[..4].copy_from_slice(b"WSYN");
    out[4..12].copy_from_slice(&mark.sequence.to_be_bytes());
    out[12..20].copy_from_slice(&mark.records.unwrap_or(u64::MAX).to_be_bytes());
    let crc = crc32c::crc32c(&out[..20]);
    out[20..].copy_from_slice(&crc.to_be_bytes());
    out
}

fn decode(bytes: &[u8]) -> Option<Mark> {
    let records = Some(crate::keys::u64_at(bytes, 12)?).filter(|sum| *sum != u64::MAX);
    let mark = Mark { sequence: crate::keys::u64_at(bytes, 4)?, records };
    (bytes == encode(mark)).then_some(mark)
}

/// Reads the mark in a database's folder. Returns `None` if it does not exist or was torn by a
/// power loss.
pub fn read(folder: &Path) -> Option<Mark> {
    decode(&std::fs::read(folder.join(NAME)).ok()?)
}

/// File with the mark of an open database.
pub(crate) struct Synced(File);

impl Synced {
    /// Creates the file with this mark, and syncs it.
    pub(crate) fn create(folder: &Path, mark: Mark) -> Result<Self> {
        let file =
            OpenOptions::new().write(true).create(true).truncate(false).open(folder.join(NAME))?;
        file.set_len(BYTES as u64)?;
        file.write_all_at(&encode(mark), 0)?;
        file.sync_all()?;
        File::open(folder)?.sync_all()?;
        Ok(Self(file))
    }

    /// Replaces the mark. If this fails, the previous mark remains, which is a valid lower bound.
    pub(crate) fn move_to(&self, mark: Mark) {
        let _ = self.0.write_all_at(&encode(mark), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_survives_encoding_and_a_torn_mark_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(read(folder.path()), None);
        let mark = Mark { sequence: 7, records: Some(3) };
        let synced = Synced::create(folder.path(), Mark::default()).unwrap();
        assert_eq!(read(folder.path()), Some(Mark::default()));
        synced.move_to(mark);
        assert_eq!(read(folder.path()), Some(mark));
        let bytes = encode(mark);
        for at in 0..BYTES * 8 {
            let mut flipped = bytes;
            flipped[at / 8] ^= 1 << (at % 8);
            assert_eq!(decode(&flipped), None);
        }
        assert_eq!(decode(&bytes[..BYTES - 1]), None);
    }
}
