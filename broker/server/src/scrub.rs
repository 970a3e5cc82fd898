//! Reads all logs slowly, so that damage is repaired while other replicas still have a copy.

use crate::{data_dir, output};
use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::{Duration, Instant};
use tokio::task::spawn_blocking;
use weir_core::entry::disk_bytes;
use weir_core::ids::RaftGroupId;
use weir_core::node::Node;
use weir_core::repair::reads::readable_entries;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{Store, StoreError};
use weir_engine::Engine;
use weir_engine::runtime::clock::pause;
use weir_store::rocks::RocksStore;

const DAY: Duration = Duration::from_secs(86_400);
/// Shortest time between the beginnings of two passes.
const PASS_INTERVAL: Duration = DAY;
/// Time for a pass over a large store. A record that a pass has just missed is read by the next
/// one, so two passes must fit into a week.
const PASS_SECONDS: u64 = 3 * DAY.as_secs();
/// Rate for a small store.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;
/// Rate of a pass that an administrator has requested, or that looks for the entries of missing files.
const URGENT_BYTES_PER_SECOND: u64 = 64 << 20;
/// Entries that one step reads, bytes.
const STEP_BYTES: u64 = 1 << 20;
/// The least that a step counts for the rate, bytes.
const STEP_BYTES_MIN: u64 = 16 << 10;
/// Pause after a read that may succeed later.
const RETRY_AFTER: Duration = Duration::from_secs(15);
/// Interval of saving the progress, and of measuring the store.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// File in the data folder with the [`Progress`]. Without it, a pass begins.
const FILE: &str = "scrub";
/// File in the data folder that requests a quick pass.
const REQUEST: &str = "scrub-now";

/// Makes a broker read all its data now, and repair any damage. A stopped broker does so after its
/// next start.
#[derive(clap::Parser, Clone, Debug)]
pub struct Scrub {
    /// The broker's folder, as given to --data.
    pub data: PathBuf,
}

/// Leaves the request in the broker's folder.
pub fn request(Scrub { data }: &Scrub) -> anyhow::Result<()> {
    let is_broker = data_dir::database(data).try_exists().unwrap_or(true);
    ensure!(is_broker, "{} is not the folder of a broker", data.display());

    leave_request(data)?;
    output::note("requested; the broker's log says when the scrub has read all logs");
    Ok(())
}

pub(crate) fn leave_request(data: &Path) -> anyhow::Result<()> {
    let file = data.join(REQUEST);
    std::fs::write(&file, "").with_context(|| format!("cannot create {}", file.display()))
}

/// What a restart continues with. Times count while the broker runs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Progress {
    /// The group that is being read, or from which the next one is sought.
    group: u64,
    /// Its unread entries. The end is fixed, because a log may grow faster than it is read.
    unread: Option<Range<u64>>,
    is_complete: bool,
    is_urgent: bool,
    /// Time since the beginning of this pass.
    pass_age: Duration,
    /// Time since the beginning of the last complete pass.
    age: Duration,
}

impl Progress {
    fn load(data: &Path) -> Self {
        let file = data.join(FILE);
        let bytes = file.is_file().then(|| std::fs::read(file).ok()).flatten();
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    /// Needs no sync: without the file, the next start only reads more.
    fn save(&self, data: &Path) -> std::io::Result<()> {
        let new = data.join(FILE).with_extension("new");
        std::fs::write(&new, serde_json::to_vec(self)?)?;
        std::fs::rename(new, data.join(FILE))
    }

    fn pass_time(&mut self, elapsed: Duration) {
        self.pass_age = self.pass_age.saturating_add(elapsed);
        self.age = self.age.saturating_add(elapsed);
        if self.is_complete && self.pass_age >= PASS_INTERVAL {
            self.begin_pass(false);
        }
    }

    fn begin_pass(&mut self, is_urgent: bool) {
        *self = Self { age: self.age, is_urgent, ..Self::default() };
    }

    /// Returns the entries to read next, given the first stored log from `self.group` on.
    fn next(&mut self, log: Option<(u64, Range<u64>)>) -> Option<Range<u64>> {
        let Some((group, stored)) = log else {
            self.is_complete = true;
            self.age = self.pass_age;
            return None;
        };

        let planned = self.unread.take().filter(|_| group == self.group).unwrap_or(0..u64::MAX);
        let unread = planned.start.max(stored.start)..planned.end.min(stored.end);
        self.group = group + u64::from(unread.is_empty());
        self.unread = Some(unread).filter(|unread| !unread.is_empty());
        self.unread.clone()
    }

    fn advance(&mut self, entries: u64) {
        if let Some(unread) = &mut self.unread {
            unread.start += entries;
        }
    }
}

/// Runs passes until the core stops.
pub(crate) async fn run(engine: Engine, store: Weak<RocksStore>, data: PathBuf) {
    let mut progress = Progress::load(&data);
    if store.upgrade().is_some_and(|store| store.lacks_blobs()) {
        tracing::error!("a blob file is missing or too short; checking all logs for its entries");
        progress.begin_pass(true);
    }

    let mut counted = Instant::now();
    while let Ok(kept_bytes) = engine.driver.sum(Node::kept_bytes).await {
        if std::fs::remove_file(data.join(REQUEST)).is_ok() {
            tracing::info!("a scrub was requested; reading all logs");
            progress.begin_pass(true);
        }

        let least = if progress.is_urgent { URGENT_BYTES_PER_SECOND } else { BYTES_PER_SECOND_MIN };
        let rate = least.max(kept_bytes / PASS_SECONDS);
        engine.metrics.store.scrub_age_seconds.set(progress.age.as_secs() as i64);

        while !progress.is_complete && counted.elapsed() < SAVE_INTERVAL {
            let begun = Instant::now();
            let Some(bytes) = step(&engine, &store, &mut progress).await else { return };
            let share = Duration::from_micros(bytes.max(STEP_BYTES_MIN) * 1_000_000 / rate);
            tokio::time::sleep(share.saturating_sub(begun.elapsed())).await;
        }
        if progress.is_complete {
            if std::mem::take(&mut progress.is_urgent) {
                tracing::info!("the scrub has read all logs");
            }
            pause(SAVE_INTERVAL).await;
        }

        progress.pass_time(std::mem::replace(&mut counted, Instant::now()).elapsed());
        let saved = progress.clone();
        let data = data.clone();
        if let Ok(Err(error)) = spawn_blocking(move || saved.save(&data)).await {
            tracing::debug!(%error, "cannot save the progress of the scrub");
        }
    }
}

/// Reads the next entries, and returns their size; `None` once the broker stops.
async fn step(engine: &Engine, store: &Weak<RocksStore>, progress: &mut Progress) -> Option<u64> {
    let from = RaftGroupId(progress.group);
    let first_log = move |node: &Node| {
        node.stored_replica_from(from).map(|replica| (replica.id().0, replica.stored_indexes()))
    };
    let logs = engine.driver.inspect_shards(first_log).await.ok()?;
    let log = logs.into_iter().flatten().min_by_key(|(group, _)| *group);
    let Some(unread) = progress.next(log) else { return Some(0) };

    let group = RaftGroupId(progress.group);
    let store = store.upgrade()?;
    let error = match spawn_blocking(move || read(&*store, group, unread)).await.ok()? {
        Ok((entries, bytes)) => {
            progress.advance(entries);
            engine.metrics.store.scrubbed_bytes.inc_by(bytes);
            return Some(bytes);
        }
        Err(error) => error,
    };

    let is_damage = error.is_damage();
    engine.driver.report_damage(group, error);
    if is_damage {
        progress.advance(1);
    } else {
        tokio::time::sleep(RETRY_AFTER).await;
    }
    Some(0)
}

/// Reads the first entries of a range, and their rows in the index of offsets. Returns their number
/// and their size.
fn read(
    store: &dyn Store,
    group: RaftGroupId,
    indexes: Range<u64>,
) -> Result<(u64, u64), StoreError> {
    let entries = readable_entries(store, group, indexes, STEP_BYTES)?;
    let mut batches = entries.iter().filter_map(LogBatch::of);
    if let Some(first) = batches.next() {
        store.batch_times(group, first.base_offset, 1 + batches.count())?;
    }
    Ok((entries.len() as u64, disk_bytes(&entries)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_follows_retention_and_does_not_chase_a_growing_log() {
        let mut progress = Progress::default();
        assert_eq!(progress.next(Some((4, 2..10))), Some(2..10));
        progress.advance(3);
        assert_eq!(progress.next(Some((4, 7..90))), Some(7..10));
        progress.advance(3);
        assert_eq!((progress.next(Some((4, 7..99))), progress.group), (None, 5));

        assert_eq!(progress.next(Some((5, 20..30))), Some(20..30));
        assert_eq!(progress.next(Some((6, 2..50))), Some(2..50), "the other group was deleted");
    }

    #[test]
    fn the_age_counts_from_the_beginning_of_the_last_complete_pass_also_across_restarts() {
        let data = tempfile::tempdir().unwrap();
        let mut progress = Progress::load(data.path());
        progress.next(None);
        progress.pass_time(DAY / 2);
        assert!(progress.is_complete);
        progress.pass_time(DAY / 2);
        progress.next(Some((4, 2..10)));
        progress.pass_time(2 * DAY);

        progress.save(data.path()).unwrap();
        let mut progress = Progress::load(data.path());
        assert_eq!((progress.age, progress.is_complete, progress.group), (3 * DAY, false, 4));
        progress.next(None);
        assert_eq!(progress.age, 2 * DAY);
    }
}
