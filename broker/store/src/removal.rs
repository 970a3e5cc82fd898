//! Frees the disk space of large deleted files in small steps. On a file system that discards freed
//! blocks, the deletion of a file of 16 MiB delays other disk operations, including syncs of the
//! write-ahead log, by 10 to 40 ms. This module therefore keeps the large files of a database open.
//! The blocks of an open file remain allocated when RocksDB deletes it, and the file is then
//! truncated step by step. The kernel frees files that are not open at once, for example after a
//! kill.

use crate::open_files::{deleted_open_max, files_limit, held_max};
use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

/// Number of bytes by which a file is truncated in one step.
const PIECE_BYTES: u64 = 1 << 20;
/// Longest pause between two steps.
const PAUSE_MAX: Duration = Duration::from_millis(8);
/// Time in which all deleted files should be freed; the pauses are shortened accordingly.
const GONE_AFTER: Duration = Duration::from_secs(2);
/// Number of written bytes after which the folder is scanned again.
const LOOK_BYTES: u64 = 4 << 20;
/// Interval of checks for deleted files while the database is written.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Interval of these checks while it is idle.
const LOOK_IDLE: Duration = Duration::from_secs(1);
/// Names that are listed for each scan, on average. A larger folder is listed less often.
const LISTED_NAMES: usize = 1_000;
/// Between listings, the search for new files ends after this many numbers without one.
const GAP_MAX: u64 = 32;
/// With less free disk space than this, deleted files are freed at once.
const FREE_BYTES_MIN: u64 = 2 << 30;

/// Suffixes of the files that grow large.
const KINDS: [&str; 3] = ["log", "blob", "sst"];
/// Index of blob files in [`KINDS`].
const BLOB: usize = 1;
/// Index of tables in [`KINDS`].
const TABLE: usize = 2;

/// Kind of a file, as its index in [`KINDS`], and its number, which RocksDB never reuses.
type Name = (usize, u64);

/// The thread that frees deleted files in steps. It ends when this value is dropped.
pub(crate) struct Removal {
    written: Arc<AtomicU64>,
    ended: Arc<AtomicBool>,
    deleted: SyncSender<File>,
    thread: Option<JoinHandle<()>>,
}

impl Removal {
    /// Starts to watch a database's folder.
    pub(crate) fn of(folder: &Path) -> std::io::Result<Self> {
        let written = Arc::new(AtomicU64::new(LOOK_BYTES));
        let ended = Arc::new(AtomicBool::new(false));
        let mut files = Files { folder: folder.to_owned(), ..Files::default() };
        let deleted_max = deleted_open_max(files_limit()) / 2;
        let (deleted, to_free) = sync_channel(deleted_max);
        let counted = written.clone();
        let over = ended.clone();
        let thread = std::thread::Builder::new().name("weir-removal".into()).spawn(move || {
            while !over.load(Ordering::Relaxed) {
                let busy = counted.load(Ordering::Relaxed) >= LOOK_BYTES;
                if busy {
                    counted.store(0, Ordering::Relaxed);
                    files.hold();
                }
                files.take(&to_free, deleted_max);
                files.find_removed();
                let next = Instant::now() + LOOK_EVERY;
                if files.removed.is_empty() {
                    std::thread::park_timeout(if busy { LOOK_EVERY } else { LOOK_IDLE });
                }
                while Instant::now() < next && files.cut() && !over.load(Ordering::Relaxed) {}
            }
        })?;
        Ok(Self { written, ended, deleted, thread: Some(thread) })
    }

    /// Frees a file that its owner has deleted. If many others wait, it is freed at once.
    pub(crate) fn free(&self, file: File) {
        let _ = self.deleted.try_send(file);
        self.thread.iter().for_each(|thread| thread.thread().unpark());
    }

    /// Counts bytes that were written to the database.
    pub(crate) fn wrote(&self, bytes: u64) {
        let before = self.written.fetch_add(bytes, Ordering::Relaxed);
        if let Some(thread) =
            self.thread.as_ref().filter(|_| before < LOOK_BYTES && before + bytes >= LOOK_BYTES)
        {
            thread.thread().unpark();
        }
    }
}

impl Drop for Removal {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// A file with a further name, such as that in a copy of hard links, must not be truncated.
fn has_no_name(file: &File) -> bool {
    file.metadata().is_ok_and(|m| m.nlink() == 0)
}

#[derive(Default)]
struct Files {
    folder: PathBuf,
    held: BTreeMap<Name, File>,
    /// Deleted files, with the number of bytes that each still has.
    removed: VecDeque<(File, u64)>,
    scans_until_listing: usize,
    /// Highest number of a file that was found.
    newest: u64,
}

impl Files {
    fn path(&self, (kind, number): Name) -> PathBuf {
        self.folder.join(format!("{number:06}.{}", KINDS[kind]))
    }

    /// Returns all large files, or between the listings of a large folder the recent ones.
    fn names(&mut self) -> Vec<Name> {
        if self.scans_until_listing > 0 {
            self.scans_until_listing -= 1;
            return self.recent_names();
        }

        let Ok(folder) = std::fs::read_dir(&self.folder) else { return Vec::new() };
        let name = |file: std::fs::DirEntry| {
            let name = file.file_name();
            let (number, kind) = name.to_str()?.split_once('.')?;
            Some((KINDS.iter().position(|k| *k == kind)?, number.parse().ok()?))
        };
        let mut listed = 0;
        let files = folder.inspect(|_| listed += 1);
        let names: Vec<Name> = files.filter_map(|file| name(file.ok()?)).collect();

        self.scans_until_listing = listed / LISTED_NAMES;
        self.newest = names.iter().map(|(_, number)| *number).max().unwrap_or(0);
        names
    }

    /// Finds recent logs and tables by their numbers, which RocksDB gives out in order. Recent blob
    /// files are deleted last.
    fn recent_names(&mut self) -> Vec<Name> {
        let mut names = Vec::new();
        let mut number = self.newest.saturating_sub(GAP_MAX);
        while number < self.newest.saturating_add(GAP_MAX) {
            number += 1;
            if let Some(kind) = (0..KINDS.len()).find(|kind| self.path((*kind, number)).exists()) {
                self.newest = self.newest.max(number);
                names.push((kind, number));
            }
        }

        names.retain(|(kind, _)| *kind != BLOB);
        names
    }

    /// Opens the files that will probably be deleted next: the oldest logs and blob files, and the
    /// newest large tables, because tables are deleted once they are merged. A file that is missed
    /// is only freed at once.
    fn hold(&mut self) {
        let mut names = self.names();
        names.sort_unstable_by_key(|&(kind, number)| {
            (kind, if kind == TABLE { u64::MAX - number } else { number })
        });
        let mut left = [held_max(files_limit()); KINDS.len()];
        self.held.keys().for_each(|(kind, _)| left[*kind] = left[*kind].saturating_sub(1));
        for name in names {
            let path = self.path(name);
            let large = || name.0 != TABLE || path.metadata().is_ok_and(|m| m.len() > PIECE_BYTES);
            if left[name.0] > 0 && !self.held.contains_key(&name) && large() {
                let Ok(file) = OpenOptions::new().write(true).open(&path) else { continue };
                if file.metadata().is_ok_and(|m| m.nlink() == 1) {
                    left[name.0] -= 1;
                    self.held.insert(name, file);
                }
            }
        }
    }

    /// Takes files that their owner has deleted, until `count_max` files wait to be freed.
    fn take(&mut self, deleted: &Receiver<File>, count_max: usize) {
        let more = deleted.try_iter().take(count_max.saturating_sub(self.removed.len()));
        for file in more.filter(has_no_name) {
            self.removed.extend(file.metadata().map(|m| (file, m.len())));
        }
    }

    /// Finds open files that were deleted.
    fn find_removed(&mut self) {
        let unlinked = self.held.iter().filter(|(_, file)| has_no_name(file));
        let unlinked = unlinked.map(|(name, _)| *name);
        let removed: Vec<Name> = unlinked.filter(|name| !self.path(*name).exists()).collect();
        for file in removed.iter().filter_map(|name| self.held.remove(name)) {
            self.removed.extend(file.metadata().map(|m| (file, m.len())));
        }
        let is_low = || {
            rustix::fs::statvfs(&self.folder)
                .is_ok_and(|disk| disk.f_bavail * disk.f_frsize < FREE_BYTES_MIN)
        };
        if !self.removed.is_empty() && is_low() {
            self.removed.clear();
        }
    }

    /// Truncates the first deleted file by one step, and pauses. Returns false if no file is left.
    fn cut(&mut self) -> bool {
        let waiting: u64 = self.removed.iter().map(|(_, bytes)| bytes).sum();
        let Some((file, bytes)) = self.removed.front_mut() else { return false };
        *bytes = bytes.saturating_sub(PIECE_BYTES);
        if *bytes == 0 || file.set_len(*bytes).is_err() {
            self.removed.pop_front();
        }
        sleep(PAUSE_MAX.min(GONE_AFTER.mul_f64(PIECE_BYTES as f64 / waiting as f64)));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_files_are_freed_in_steps_and_other_files_are_not_truncated() {
        let folder = tempfile::tempdir().unwrap();
        let mut files = Files { folder: folder.path().to_owned(), ..Files::default() };
        let names =
            ["000007.log", "000008.log", "000009.blob", "000010.sst", "000011.sst", "CURRENT"];
        for name in names {
            let small = name == "000011.sst";
            let file = File::create(folder.path().join(name)).unwrap();
            file.set_len(if small { 100 } else { 3 * PIECE_BYTES }).unwrap();
        }
        files.hold();
        assert_eq!(
            files.held.keys().copied().collect::<Vec<_>>(),
            [(0, 7), (0, 8), (1, 9), (2, 10)]
        );
        files.find_removed();
        assert!(files.removed.is_empty() && !files.cut());

        std::fs::remove_file(folder.path().join("000007.log")).unwrap();
        // a file with a second name is not deleted
        std::fs::hard_link(folder.path().join("000009.blob"), folder.path().join("copy")).unwrap();
        std::fs::remove_file(folder.path().join("000009.blob")).unwrap();
        files.find_removed();
        let left = |files: &Files| {
            files.removed.iter().map(|(f, _)| f.metadata().unwrap().len()).collect::<Vec<_>>()
        };
        // on a disk with little free space, files are freed at once
        if !files.removed.is_empty() {
            assert_eq!(left(&files), [3 * PIECE_BYTES]);
            assert!(files.cut());
            assert_eq!(left(&files), [2 * PIECE_BYTES]);
            assert!(files.cut() && files.cut() && !files.cut());
        }
        for name in ["000008.log", "copy", "000010.sst"] {
            assert_eq!(
                folder.path().join(name).metadata().unwrap().len(),
                3 * PIECE_BYTES,
                "{name}"
            );
        }
    }

    #[test]
    fn a_file_that_its_owner_has_deleted_is_truncated_only_if_it_has_no_other_name() {
        let (deleted, to_free) = sync_channel(3);
        let named = tempfile::NamedTempFile::new().unwrap();
        let unnamed = || tempfile::tempfile().unwrap();
        for file in [named.reopen().unwrap(), unnamed(), unnamed()] {
            deleted.send(file).unwrap();
        }
        let mut files = Files::default();
        files.take(&to_free, 2);
        assert_eq!(files.removed.len(), 1);
        files.take(&to_free, 2);
        assert_eq!(files.removed.len(), 2);
    }

    #[test]
    fn a_large_folder_is_listed_less_often_and_its_new_logs_are_still_found() {
        let folder = tempfile::tempdir().unwrap();
        let create = |name: &str| drop(File::create(folder.path().join(name)).unwrap());
        (0..2 * LISTED_NAMES).for_each(|number| create(&format!("{number:06}.payload")));
        create("000100.blob");
        let mut files = Files { folder: folder.path().to_owned(), ..Files::default() };

        let listed = [(); 4].map(|()| !files.names().is_empty());
        assert_eq!(listed, [true, false, false, true]);

        ["000120.log", "000140.blob", "000160.sst"].into_iter().for_each(create);
        assert_eq!(files.names(), [(0, 120), (TABLE, 160)]);
    }
}
