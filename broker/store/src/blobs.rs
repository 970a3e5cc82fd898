//! Lists and checks blob files. RocksDB reads them one payload at a time, and its errors do not name the
//! file.
//!
//! A file has a header of 30 bytes, records, and, once it is complete, a footer of 32 bytes. A
//! record has these fields, in little-endian order: key length, value length and expiration (8
//! bytes each); a masked CRC-32C of those three; a masked CRC-32C of key and value; key; value.

use crate::torn::masked;
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read as _, Result};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

const HEADER_BYTES: u64 = 30;
const FOOTER_BYTES: u64 = 32;
const RECORD_BYTES: u64 = 32;
/// The first bytes of a footer.
const MAGIC: [u8; 4] = 0x0024_8f37_u32.to_le_bytes();

/// A damaged record of a blob file or a payload file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// Path of the file.
    pub file: PathBuf,
    /// Position at which the damaged record begins, in bytes.
    pub at: u64,
}

/// The damaged records of blob files.
#[derive(Debug, Default)]
pub struct Flaws {
    /// Those in files that end with a footer.
    pub in_complete: Vec<Flaw>,
    /// Those in other files: their flush was interrupted, or they were cut off.
    pub in_unfinished: Vec<Flaw>,
}

/// Returns the damaged records of all blob files in a folder. If the lengths of one are damaged,
/// the rest of its file is not checked.
pub fn flaws(folder: &Path) -> Result<Flaws> {
    let mut found = Flaws::default();
    for file in files(folder)? {
        check(&file.path, &mut found)?;
    }
    Ok(found)
}

/// A blob file.
pub(crate) struct BlobFile {
    pub(crate) path: PathBuf,
    /// RocksDB numbers its files in the order of their creation.
    pub(crate) number: u64,
    pub(crate) bytes: u64,
}

impl BlobFile {
    /// Returns true if a record is damaged. A file that RocksDB has deleted meanwhile has none.
    pub(crate) fn has_flaws(&self) -> Result<bool> {
        let mut found = Flaws::default();
        match check(&self.path, &mut found) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(!found.in_complete.is_empty() || !found.in_unfinished.is_empty()),
        }
    }
}

/// Lists the blob files in a folder, the oldest first.
pub(crate) fn files(folder: &Path) -> Result<Vec<BlobFile>> {
    let of_entry = |entry: std::fs::DirEntry| {
        let number = entry.file_name().to_str()?.strip_suffix(".blob")?.parse().ok()?;
        Some(BlobFile { number, bytes: entry.metadata().ok()?.len(), path: entry.path() })
    };
    let mut files = Vec::from_iter(std::fs::read_dir(folder)?.flatten().filter_map(of_entry));
    files.sort_by_key(|file| file.number);
    Ok(files)
}

fn check(path: &Path, found: &mut Flaws) -> Result<()> {
    let file = File::open(path)?;
    let end = file.metadata()?.len().saturating_sub(FOOTER_BYTES);
    let mut footer = [0; MAGIC.len()];
    let is_complete = file.read_exact_at(&mut footer, end).is_ok() && footer == MAGIC;
    let found = if is_complete { &mut found.in_complete } else { &mut found.in_unfinished };
    let mut file = BufReader::new(file);
    let mut header = [0; HEADER_BYTES as usize];
    let flaw = |at| Flaw { file: path.to_owned(), at };
    if end < HEADER_BYTES || file.read_exact(&mut header).is_err() {
        found.push(flaw(0));
        return Ok(());
    }
    let mut at = HEADER_BYTES;
    let mut payload = Vec::new();
    while at + RECORD_BYTES <= end {
        let mut record = [0; RECORD_BYTES as usize];
        file.read_exact(&mut record)?;
        let number = |from: usize| {
            u64::from_le_bytes(record[from..from + 8].try_into().expect("eight bytes"))
        };
        let crc = |from: usize| {
            u32::from_le_bytes(record[from..from + 4].try_into().expect("four bytes"))
        };
        let bytes = number(0).saturating_add(number(8));
        if masked(crc32c::crc32c(&record[..24])) != crc(24) || bytes > end - at - RECORD_BYTES {
            found.push(flaw(at)); // the start of the next record is unknown
            return Ok(());
        }
        payload.resize(bytes as usize, 0);
        file.read_exact(&mut payload)?;
        if masked(crc32c::crc32c(&payload)) != crc(28) {
            found.push(flaw(at));
        }
        at += RECORD_BYTES + bytes;
    }
    Ok(())
}
