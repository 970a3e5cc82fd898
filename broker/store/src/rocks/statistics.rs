//! Figures that RocksDB keeps about its own work.

use super::RocksStore;
use super::options::{LOG, META, OFFSETS, STATE};
use std::time::Duration;

/// Figures of all column families together.
#[derive(Clone, Copy, Debug)]
pub struct Statistics {
    /// Estimated bytes that compactions have yet to rewrite.
    pub pending_compaction_bytes: u64,
    /// Estimated bytes of live data in tables, blob files and payload files.
    pub live_bytes: u64,
    /// Time for which writes were delayed or stopped since the database was opened.
    pub stalled: Option<Duration>,
}

impl RocksStore {
    /// Reads RocksDB's figures.
    pub fn statistics(&self) -> Statistics {
        let sum = |property: &str| -> u64 {
            let of = |name| self.db.property_int_value_cf(self.family(name), property).ok()?;
            [LOG, OFFSETS, STATE, META].into_iter().filter_map(of).sum()
        };
        let report = self.db.property_value("rocksdb.dbstats").ok().flatten();
        Statistics {
            pending_compaction_bytes: sum("rocksdb.estimate-pending-compaction-bytes"),
            live_bytes: sum("rocksdb.estimate-live-data-size") + self.payload_bytes().live,
            stalled: report.as_deref().and_then(stalled),
        }
    }
}

/// Finds the time of all stalls in RocksDB's report. As a number, it is available only with
/// statistics that slow every operation.
fn stalled(report: &str) -> Option<Duration> {
    let time = report.split_once("Cumulative stall: ")?.1.split_once(" H:M:S")?.0;
    let add = |sum: f64, part: &str| Some(60.0 * sum + part.parse::<f64>().ok()?);
    Duration::try_from_secs_f64(time.split(':').try_fold(0.0, add)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_of_stalls_is_read_from_the_report_of_this_rocksdb() {
        let folder = tempfile::tempdir().unwrap();
        let store = RocksStore::open(folder.path()).unwrap();
        assert_eq!(store.statistics().stalled, Some(Duration::ZERO));
        let line = "Cumulative stall: 01:02:3.500 H:M:S, 0.1 percent";
        assert_eq!(stalled(line), Some(Duration::from_millis(3_723_500)));
    }
}
