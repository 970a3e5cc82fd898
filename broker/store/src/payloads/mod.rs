//! Append-only files that hold the large payloads of all groups. [`crate::keys::payloads`] has their
//! format. These modules know nothing of RocksDB, whose rows decide which records are in use.

mod append;
pub(crate) mod format;
pub(crate) mod read;
pub(crate) mod usage;

pub(crate) use append::{Appender, Appenders, Payload};

use format::{SUFFIX, path};
use parking_lot::Mutex;
use read::Reader;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use usage::Usage;

/// The payload files in one folder.
pub(crate) struct Payloads {
    folder: PathBuf,
    /// Size at which a file is complete, in bytes.
    file_bytes: u64,
    next_file: AtomicU64,
    /// Bytes that were appended since opening.
    appended_bytes: AtomicU64,
    pub(crate) usage: Mutex<Usage>,
    pub(crate) reader: Reader,
}

impl Payloads {
    /// Lists the files of a folder. Their live bytes are not counted yet.
    pub(crate) fn open(folder: &Path, file_bytes: u64) -> io::Result<Self> {
        let mut usage = Usage::default();
        let mut next_file = 1;
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let number = name.and_then(|name| name.strip_suffix(SUFFIX)?.parse::<u64>().ok());
            if let Some(file) = number.filter(|file| self::path(folder, *file) == path) {
                usage.add_old_file(file, path.metadata()?.len());
                next_file = next_file.max(file.saturating_add(1));
            }
        }
        Ok(Self {
            folder: folder.to_owned(),
            file_bytes,
            next_file: next_file.into(),
            appended_bytes: AtomicU64::new(0),
            usage: Mutex::new(usage),
            reader: Reader::new(folder),
        })
    }

    pub(crate) fn path(&self, file: u64) -> PathBuf {
        path(&self.folder, file)
    }

    /// Number of the next file; 1 if there has never been one.
    pub(crate) fn next_file(&self) -> u64 {
        self.next_file.load(Ordering::Relaxed)
    }

    /// Returns how many files the bytes would fill that were appended since opening.
    pub(crate) fn filled_files(&self) -> u64 {
        self.appended_bytes.load(Ordering::Relaxed) / self.file_bytes
    }

    /// Returns true if a file is too large to be continued.
    pub(crate) fn is_full(&self, file: u64) -> bool {
        self.usage.lock().of(file).held >= self.file_bytes
    }

    /// Gives no file a number below `file`. A missing file may be put back under its number.
    pub(crate) fn skip_to(&self, file: u64) {
        self.next_file.fetch_max(file, Ordering::Relaxed);
    }

    /// Lets the next read open a file again.
    pub(crate) fn close(&self, file: u64) {
        self.reader.close(file);
    }

    /// Deletes a file. Returns it if it keeps its blocks until it is truncated or dropped.
    pub(crate) fn delete(&self, file: u64) -> io::Result<Option<std::fs::File>> {
        let path = self.path(file);
        let open = std::fs::OpenOptions::new().write(true).open(&path).ok();
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.reader.close(file);
        self.usage.lock().remove(file);
        Ok(open)
    }
}
