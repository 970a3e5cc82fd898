//! Metrics of the store, and of reads from logs.

use super::series::table;
use prometheus::{Counter, IntCounter, IntCounterVec, IntGauge};
use std::time::Duration;

table! {
    /// Metrics of the store.
    pub struct StoreMetrics {
        /// Bytes that RocksDB estimates it has yet to compact
        pub pending_compaction_bytes: IntGauge = "weir_store_pending_compaction_bytes",
        /// Estimate of the live data in the store, including blob files and payload files
        pub live_bytes: IntGauge = "weir_store_live_bytes",
        /// Size of the blob files and the payload files, including their garbage
        pub blob_bytes: IntGauge = "weir_store_blob_bytes",
        /// Bytes of payloads that were written again to free the space between them
        pub moved_bytes: IntCounter = "weir_store_moved_bytes_total",
        /// Time for which RocksDB has delayed or stopped writes
        stall_seconds: Counter = "weir_store_stall_seconds_total",
        /// Bytes of batches read for consumers: from memory, from the archive, or from the store
        /// (disk), which the page cache may serve
        read_bytes: IntCounterVec = "weir_log_read_bytes_total" ["source"] with SOURCES,
        /// Bytes of entries read from the store for replicas that are behind
        pub(crate) catch_up_bytes: IntCounter = "weir_catch_up_bytes_total",
        /// Bytes of damaged entries that were replaced by copies
        pub(crate) repaired_bytes: IntCounter = "weir_repaired_bytes_total",
        /// Damaged entries that could not be repaired so far
        pub(crate) unrepaired_entries: IntGauge = "weir_unrepaired_entries",
        /// 1 while a table of the store is damaged, and the other brokers cannot replace it
        pub(crate) is_damaged: IntGauge = "weir_store_damaged",
        /// Bytes of entries that the scrub has read
        pub scrubbed_bytes: IntCounter = "weir_scrubbed_bytes_total",
        /// Time for which the broker has run since the beginning of its last complete scrub
        pub scrub_age_seconds: IntGauge = "weir_scrub_age_seconds",
    }
}

const SOURCES: [&str; 3] = ["memory", "disk", "archive"];

impl StoreMetrics {
    /// Sets the time of all stalls since the start. Only one task may call this.
    pub fn set_stalled(&self, total: Duration) {
        self.stall_seconds.inc_by((total.as_secs_f64() - self.stall_seconds.get()).max(0.0));
    }

    /// Sets the bytes that were read since the start, from memory, the store and the archive.
    pub(super) fn set_read_bytes(&self, totals: [u64; 3]) {
        for (source, total) in SOURCES.into_iter().zip(totals) {
            let counter = self.read_bytes.with_label_values(&[source]);
            counter.inc_by(total.saturating_sub(counter.get()));
        }
    }
}
