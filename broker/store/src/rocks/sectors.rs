//! Tells a bad sector in one of RocksDB's tables from an error that passes. A damaged table costs
//! the whole store, so one failed read does not count as damage.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A read that fails again after this time, and within six times as long, has met a bad sector.
const LASTING: Duration = Duration::from_secs(10);
/// Failed reads that are remembered.
const READS_MAX: usize = 64;

/// Returns true if an error of RocksDB is the disk's `EIO` during a read.
pub(super) fn is_unreadable(what: &str) -> bool {
    what.contains("While pread") && what.contains("Input/output error")
}

/// The first failure of each read, by its error, which names file and position.
#[derive(Default)]
pub(super) struct FailedReads(HashMap<String, Instant>);

impl FailedReads {
    /// Records a failure. Returns true if the same read has failed long enough before.
    pub(super) fn is_lasting(&mut self, what: &str, now: Instant) -> bool {
        self.0.retain(|_, first| now - *first < 6 * LASTING);
        if self.0.len() == READS_MAX && !self.0.contains_key(what) {
            return false;
        }
        now - *self.0.entry(what.to_owned()).or_insert(now) >= LASTING
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_read_that_fails_again_later_has_met_a_bad_sector() {
        let begun = Instant::now();
        let mut reads = FailedReads::default();
        let failures = [("a", 0), ("a", 1), ("b", 20), ("a", 20), ("b", 99)];
        let lasting =
            failures.map(|(read, s)| reads.is_lasting(read, begun + Duration::from_secs(s)));
        assert_eq!(lasting, [false, false, false, true, false]);
    }
}
