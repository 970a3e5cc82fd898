//! Reads payloads. Recent ones are copied once, from the page cache.
//!
//! A file counts as cold once a read has missed that cache. The kernel's read-ahead would fetch the
//! payloads of all groups in it, so its readers request their own instead. They drop them from the
//! cache afterwards, so that a reader far behind does not evict the recent payloads.

use super::format::{checksum, path};
use crate::keys::payloads::{HEADER_BYTES, Place, Reference};
use crate::open_files::{files_limit, payloads_open_max};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::buffer::spare_capacity;
use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, pread, preadv2};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Open files that share a lock. Opening a file may wait for the disk, and delays only their readers.
const STRIPE_FILES: usize = 8;

/// Open files with their numbers, in the order of their last use.
type Stripe = Mutex<VecDeque<(u64, Arc<Open>)>>;

struct Open {
    file: File,
    is_cold: AtomicBool,
}

impl Open {
    /// Advice only changes the speed, so its errors are ignored.
    fn advise(&self, place: Place, advice: Advice) {
        let _ = fadvise(&self.file, place.position, NonZeroU64::new(place.record_bytes()), advice);
    }
}

/// Reads the payload files of a folder, and keeps some of them open.
pub(crate) struct Reader {
    folder: PathBuf,
    stripes: Vec<Stripe>,
}

/// Returns true for an error which means that synced bytes are missing, changed or in a bad
/// sector.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    matches!(error.kind(), NotFound | UnexpectedEof | InvalidData)
        || matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG))
}

impl Reader {
    pub(super) fn new(folder: &Path) -> Self {
        let stripes = (payloads_open_max(files_limit()) / STRIPE_FILES).max(1);
        let stripes = (0..stripes).map(|_| Stripe::default()).collect();
        Self { folder: folder.to_owned(), stripes }
    }

    fn stripe(&self, file: u64) -> &Stripe {
        &self.stripes[file as usize % self.stripes.len()]
    }

    /// Opens under the lock, so that no deleted file is added after [`Self::close`].
    fn open(&self, number: u64) -> io::Result<Arc<Open>> {
        let mut files = self.stripe(number).lock();
        let known = files.iter().rposition(|(file, _)| *file == number);
        let open = match known.and_then(|at| files.remove(at)) {
            Some((_, open)) => open,
            None => {
                let file = File::open(path(&self.folder, number))?;
                Arc::new(Open { file, is_cold: false.into() })
            }
        };
        if files.len() >= STRIPE_FILES {
            files.pop_front();
        }
        files.push_back((number, open.clone()));
        Ok(open)
    }

    pub(super) fn close(&self, file: u64) {
        self.stripe(file).lock().retain(|(number, _)| *number != file);
    }

    /// Returns true if the file of a place is cold, which this may find out. A file that may
    /// still grow is not, because its next payloads belong in the cache.
    pub(crate) fn is_cold(&self, place: Place, is_complete: impl Fn(u64) -> bool) -> bool {
        let Ok(open) = self.open(place.file) else { return false };
        let mut byte = [0];
        let buffers = &mut [IoSliceMut::new(&mut byte)];
        let last = place.position.saturating_add(place.record_bytes() - 1);
        let mut misses =
            || preadv2(&open.file, buffers, last, ReadWriteFlags::NOWAIT) == Err(Errno::AGAIN);
        if !open.is_cold.load(Ordering::Relaxed) && misses() && is_complete(place.file) {
            open.is_cold.store(true, Ordering::Relaxed);
            let _ = fadvise(&open.file, 0, None, Advice::Random);
        }
        open.is_cold.load(Ordering::Relaxed)
    }

    /// Makes the kernel read a payload in the background.
    pub(crate) fn request(&self, place: Place) {
        self.open(place.file).iter().for_each(|open| open.advise(place, Advice::WillNeed));
    }

    /// Reads a payload, and verifies its checksum.
    pub(crate) fn read(&self, place: Place) -> io::Result<Bytes> {
        let open = self.open(place.file)?;
        let length = place.length as usize;
        let start = place.position.saturating_add(HEADER_BYTES as u64);
        let mut data = Vec::with_capacity(length);
        while data.len() < length {
            let position = start + data.len() as u64;
            match pread(&open.file, spare_capacity(&mut data), position) {
                Ok(0) => {
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it ends early"));
                }
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        data.truncate(length);
        if open.is_cold.load(Ordering::Relaxed) {
            open.advise(place, Advice::DontNeed);
        }
        if checksum(&data) != place.checksum {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "its checksum differs"));
        }
        Ok(data.into())
    }

    /// Reads the header of a record; `None` if it is damaged, or if the file ends before it.
    pub(crate) fn header(&self, file: u64, position: u64) -> io::Result<Option<Reference>> {
        let mut header = [0; HEADER_BYTES];
        match self.open(file).and_then(|open| open.file.read_exact_at(&mut header, position)) {
            Ok(()) => Ok(Reference::of_header(file, position, &header)),
            Err(error) if is_damage(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_opens_while_another_stripe_is_locked_and_each_stripe_keeps_its_last_files() {
        let folder = tempfile::tempdir().unwrap();
        let stripes = vec![Stripe::default(), Stripe::default()];
        let reader = Reader { folder: folder.path().to_owned(), stripes };

        let _opening = reader.stripe(1).lock();
        for file in (2..=20).step_by(2) {
            File::create(path(folder.path(), file)).unwrap();
            reader.open(file).unwrap();
        }
        reader.close(10);

        let open = Vec::from_iter(reader.stripe(2).lock().iter().map(|(file, _)| *file));
        assert_eq!(open, [6, 8, 12, 14, 16, 18, 20]);
    }
}
