//! Metrics of the compaction of topics.

use super::series::table;
use prometheus::{IntCounter, IntCounterVec};
use weir_core::compaction::Counts;

const DIRECTIONS: [&str; 2] = ["read", "written"];
const REMOVED: [&str; 2] = ["superseded", "tombstone"];
const SKIPPED: [&str; 2] = ["keyless", "unreadable"];

table! {
    /// Metrics of the compaction of topics.
    pub(crate) struct CompactionMetrics {
        /// Compaction passes completed on the replicas of this broker
        passes: IntCounter = "weir_compaction_passes_total",
        /// Bytes of entries that compaction has read or written
        bytes: IntCounterVec = "weir_compaction_bytes_total" ["direction"] with DIRECTIONS,
        /// Records that compaction has removed on this broker: superseded or tombstone
        removed: IntCounterVec = "weir_compaction_removed_records_total" ["reason"] with REMOVED,
        /// Records without a key (keyless) and batches (unreadable) that compaction has skipped;
        /// each pass counts them again
        skipped: IntCounterVec = "weir_compaction_skipped_total" ["reason"] with SKIPPED,
    }
}

impl CompactionMetrics {
    /// Counts one step of a pass.
    pub(crate) fn add(&self, counts: &Counts, is_last: bool) {
        for (metric, labels, values) in [
            (&self.bytes, DIRECTIONS, [counts.read_bytes, counts.written_bytes]),
            (&self.removed, REMOVED, [counts.superseded, counts.tombstones]),
            (&self.skipped, SKIPPED, [counts.keyless, counts.unreadable]),
        ] {
            for (label, value) in labels.into_iter().zip(values) {
                metric.with_label_values(&[label]).inc_by(value);
            }
        }
        self.passes.inc_by(is_last.into());
    }
}
