//! Long runs of offsets whose batches compaction has emptied. A reader that gives up within a run
//! leaves its progress here, so that a client that repeats its request gets further each time.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;

/// The runs of one partition: their ends by their starts. They do not touch each other, and each
/// stands for many MiB of the log. An emptied batch stays empty, so a run stays valid.
#[derive(Default)]
pub(crate) struct EmptiedRuns(Mutex<BTreeMap<u64, u64>>);

impl EmptiedRuns {
    /// Returns the first offset from `offset` on that may have a record.
    pub(crate) fn skip(&self, offset: u64) -> u64 {
        self.0.lock().range(..=offset).next_back().map_or(offset, |(_, end)| offset.max(*end))
    }

    /// Adds a run, and forgets those that retention has removed.
    pub(crate) fn add(&self, mut run: Range<u64>, start_offset: u64) {
        let mut runs = self.0.lock();
        runs.retain(|&start, &mut end| {
            let touches = start <= run.end && run.start <= end;
            if touches {
                run = run.start.min(start)..run.end.max(end);
            }
            !touches && end > start_offset
        });
        runs.insert(run.start, run.end);
    }
}
