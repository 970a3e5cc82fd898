//! Metrics of the compaction of topics.

use super::series::{Series, counter, counters, create_series};
use prometheus::{IntCounter, IntCounterVec};
use weir_core::compaction::Counts;

const DIRECTIONS: [&str; 2] = ["read", "written"];
const REMOVED: [&str; 2] = ["superseded", "tombstone"];
const SKIPPED: [&str; 2] = ["keyless", "unreadable"];

/// Metrics of the compaction of topics.
pub(crate) struct CompactionMetrics {
    passes: IntCounter,
    bytes: IntCounterVec,
    removed: IntCounterVec,
    skipped: IntCounterVec,
}

impl CompactionMetrics {
    pub(super) fn new(r: &Series) -> Self {
        let with_series = |name, help, label, values: [&str; 2]| {
            let metric = counters(r, name, help, &[label]);
            create_series(&metric, &values);
            metric
        };
        Self {
            passes: counter(
                r,
                "weir_compaction_passes_total",
                "Compaction passes completed on the replicas of this broker",
            ),
            bytes: with_series(
                "weir_compaction_bytes_total",
                "Bytes of entries that compaction has read or written",
                "direction",
                DIRECTIONS,
            ),
            removed: with_series(
                "weir_compaction_removed_records_total",
                "Records that compaction has removed on this broker: superseded or tombstone",
                "reason",
                REMOVED,
            ),
            skipped: with_series(
                "weir_compaction_skipped_total",
                "Records without a key (keyless) and batches (unreadable) that compaction has \
                 skipped; each pass counts them again",
                "reason",
                SKIPPED,
            ),
        }
    }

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
