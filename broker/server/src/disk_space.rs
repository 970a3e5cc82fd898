//! Disk-space reserve. A file of some MiB is allocated beside the data. It is deleted when the disk
//! is low, so that the store can still be opened and small writes succeed (votes, acknowledgements,
//! metadata, deletions by retention), while the core refuses batches. It is allocated again once
//! enough space is free.

use crate::data_dir;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use weir_core::effects::DiskSpace;
use weir_core::node::Node;
use weir_engine::metrics::Metrics;
use weir_engine::runtime::driver::Driver;
use weir_store::rocks::RocksStore;
use weir_store::space::{DISK_BYTES_MIN, of, reserve_of};

/// Interval between two measurements of a disk with enough free space.
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// Fastest rate at which a disk is assumed to fill; it shortens the interval when little is free.
const BYTES_PER_SECOND: u64 = 2 << 30;
/// Shortest interval between two measurements.
const CHECK_EVERY_MIN: Duration = Duration::from_millis(10);

/// The reserve file of a data folder and the last measurement of its disk.
pub struct DiskReserve {
    folder: PathBuf,
    file: PathBuf,
    bytes: u64,
    disk: DiskSpace,
    /// bytes of batches that may be accepted until the next measurement
    batch_bytes_max: u64,
    /// further bytes that compaction and repairs may write until then
    rewrite_bytes_max: u64,
    /// the file system does not support allocating space
    without: bool,
}

/// Refuses a disk that is too small for a broker. A disk that cannot be measured is accepted.
pub fn check(data: &Path) -> Result<(), String> {
    match of(data) {
        Some((_, whole)) if whole < DISK_BYTES_MIN => Err(format!(
            "the disk of {} has {} MiB, a broker needs at least {} MiB: \
             a smaller disk has no space for compaction beside the data. \
             Use a larger volume or another folder",
            data.display(),
            whole >> 20,
            DISK_BYTES_MIN >> 20
        )),
        _ => Ok(()),
    }
}

impl DiskReserve {
    /// Measures the disk of `data`; called before the store is opened.
    pub fn open(data: &Path) -> Self {
        let bytes = of(data).map_or(0, |(_, whole)| reserve_of(whole));
        let file = data.join(data_dir::RESERVE);
        let mut reserve = Self {
            folder: data.to_owned(),
            file,
            bytes,
            disk: DiskSpace::Available,
            batch_bytes_max: u64::MAX,
            rewrite_bytes_max: 0,
            without: false,
        };
        reserve.update(0);
        reserve
    }

    /// Measures the disk, and deletes or allocates the reserve. `unflushed` are the bytes that the
    /// store holds in memory and still has to write. If the disk cannot be measured, nothing
    /// changes. Returns the free bytes and the size of the disk.
    fn update(&mut self, unflushed: u64) -> Option<(u64, u64)> {
        let (free, size) = of(&self.folder)?;
        let there = std::fs::metadata(&self.file).is_ok_and(|file| file.len() == self.bytes);
        let usable = (free + if there { self.bytes } else { 0 }).saturating_sub(unflushed);
        self.disk = next_state(self.disk, usable, self.bytes, there);
        // A small batch is written twice, to the log and when it is flushed. Half of the reserve is
        // for small writes and for freeing garbage, and a quarter for compaction.
        let kept_back = self.bytes / 4 * 3;
        self.batch_bytes_max = usable.saturating_sub(kept_back) / 2;
        self.rewrite_bytes_max = usable.min(kept_back).saturating_sub(self.bytes / 2) / 2;
        if self.disk != DiskSpace::Available {
            let _ = std::fs::remove_file(&self.file);
        } else if !there && !self.without && free > 2 * self.bytes && self.put_back().is_err() {
            self.without = true;
            let _ = std::fs::remove_file(&self.file);
        }
        Some((free, size))
    }

    fn put_back(&self) -> std::io::Result<()> {
        let file = std::fs::File::create(&self.file)?;
        Ok(rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, self.bytes)?)
    }

    /// Monitors the disk and reports its state to the core until the core stops.
    pub async fn watch(mut self, driver: Driver, store: Weak<RocksStore>, metrics: Arc<Metrics>) {
        let mut reported = DiskSpace::Available;
        let mut flush: Option<JoinHandle<()>> = None;
        while let Some(store) = store.upgrade() {
            // before the measurement: what is written meanwhile is not missed
            let Ok(stored) = driver.inspect(Node::stored_bytes).await else { return };
            // Kafka's DescribeLogDirs reads these gauges, also if nothing scrapes them.
            if let Some((free, size)) = self.update(store.unflushed_bytes()) {
                let capacity = size.saturating_sub(withheld_bytes(&self.folder));
                metrics.set_disk(free, capacity);
                driver.set_disk_size(capacity, free);
            }
            // flushed data is no longer needed in the log
            let is_idle = flush.as_ref().is_none_or(JoinHandle::is_finished);
            if self.disk != DiskSpace::Available && is_idle && store.log_bytes() > self.bytes / 8 {
                flush = std::thread::Builder::new()
                    .name("weir-flush".into())
                    .spawn(move || flush_all(&store))
                    .ok();
            } else {
                drop(store);
            }
            let disk = self.disk;
            let batch_bytes_max = self.batch_bytes_max;
            if (disk == DiskSpace::Available) != (reported == DiskSpace::Available) {
                metrics.disk_full.set((disk != DiskSpace::Available).into());
                let folder = self.folder.display();
                match disk {
                    DiskSpace::Available => {
                        tracing::info!(%folder, "disk space is available again")
                    }
                    _ => {
                        tracing::error!(
                            %folder,
                            "the disk is full; refusing messages until space is freed"
                        );
                    }
                }
            }
            reported = disk;
            driver.set_disk_space(disk, batch_bytes_max, stored);
            if disk != DiskSpace::Available {
                driver.set_rewrite_space(self.rewrite_bytes_max);
            }
            let filled_in =
                Duration::from_secs_f64(batch_bytes_max as f64 / BYTES_PER_SECOND as f64);
            if filled_in < 2 * CHECK_EVERY {
                tokio::time::sleep(filled_in.clamp(CHECK_EVERY_MIN, CHECK_EVERY)).await;
            } else {
                weir_engine::runtime::clock::pause(CHECK_EVERY).await;
            }
        }
    }
}

/// Free bytes that the file system keeps from this process. As for `df`, they are no capacity.
fn withheld_bytes(folder: &Path) -> u64 {
    let disk = rustix::fs::statvfs(folder);
    disk.map_or(0, |disk| disk.f_bfree.saturating_sub(disk.f_bavail).saturating_mul(disk.f_frsize))
}

/// Next state of a disk with `usable` bytes, which include those of the reserve if it is `there`.
/// The thresholds are higher on the way back than on the way down.
fn next_state(before: DiskSpace, usable: u64, reserve: u64, there: bool) -> DiskSpace {
    let low = if there { 2 * reserve } else { reserve };
    match before {
        _ if usable < reserve / 16 => DiskSpace::Exhausted,
        _ if usable < reserve / 8 => DiskSpace::Spent,
        DiskSpace::Spent | DiskSpace::Exhausted if usable <= reserve / 4 => DiskSpace::Spent,
        _ if usable < reserve / 4 * 3 => DiskSpace::Full,
        DiskSpace::Full | DiskSpace::Spent | DiskSpace::Exhausted if usable <= reserve => {
            DiskSpace::Full
        }
        DiskSpace::Available if usable >= low => DiskSpace::Available,
        // after the reserve is allocated again, half as much is left
        _ if usable > 2 * reserve + reserve / 2 => DiskSpace::Available,
        _ => DiskSpace::Low,
    }
}

fn flush_all(store: &RocksStore) {
    if let Err(error) = store.flush() {
        tracing::warn!(%error, "cannot flush memtables to free space of the write-ahead log");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_core::archive::eviction::Evictor;

    #[test]
    fn a_filling_disk_passes_through_all_states_and_recovers_only_with_more_space() {
        let seen = |usable: &mut dyn Iterator<Item = u64>| {
            let mut disk = DiskSpace::Available;
            let mut seen = Vec::new();
            for usable in usable {
                let next = next_state(disk, usable, 64, disk == DiskSpace::Available);
                if next != disk {
                    seen.push((next, usable));
                }
                disk = next;
            }
            seen
        };
        let mut down_and_up = (0..=400).rev().chain(1..=400);
        let down = [
            (DiskSpace::Low, 127),
            (DiskSpace::Full, 47),
            (DiskSpace::Spent, 7),
            (DiskSpace::Exhausted, 3),
        ];
        let back = [
            (DiskSpace::Spent, 4),
            (DiskSpace::Full, 17),
            (DiskSpace::Low, 65),
            (DiskSpace::Available, 161),
        ];
        assert_eq!(seen(&mut down_and_up), [down, back].concat());
        assert_eq!(
            next_state(DiskSpace::Available, 100, 64, false),
            DiskSpace::Available,
            "without a reserve file"
        );
        assert_eq!(next_state(DiskSpace::Available, 10, 64, false), DiskSpace::Full);
    }

    #[test]
    fn archived_records_leave_a_full_disk_until_it_accepts_publishes_again() {
        for size in [DISK_BYTES_MIN, 640 << 20, 1 << 30, 4 << 30, 1 << 40] {
            let free = Evictor::default().excess(size, size);
            let reserve = reserve_of(size);
            let memtables = reserve / 4 * 3;

            let state = next_state(DiskSpace::Low, free - memtables, reserve, false);
            assert_eq!(state, DiskSpace::Available, "a disk of {size} bytes");
        }
    }

    #[test]
    fn there_is_a_reserve_where_there_is_room() {
        let folder = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::open(folder.path());
        assert_eq!(reserve.disk, DiskSpace::Available);
        let held = std::fs::metadata(folder.path().join("reserve")).unwrap();
        assert!(
            held.len() == reserve.bytes && reserve.bytes > 0,
            "{} of {} bytes",
            held.len(),
            reserve.bytes
        );
    }
}
