//! Metrics of the archive. A broker shows them only while it has one.

use super::histogram::Histogram;
use super::sampled::SampledGauge;
use super::series::table;
use crate::runtime::archive::ArchiveStatus;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge};

table! {
    /// Metrics of the archive.
    pub struct ArchiveMetrics {
        /// Age of the newest exact point (true) and of the newest point of any kind (false), or
        /// without one the time since the controller began; 0 after a final point; at the controller
        point_age: SampledGauge = "weir_archive_point_age_seconds" ["exact"],
        /// Configured time between two points. Without an archive, its metrics are absent
        interval: Gauge = "weir_archive_interval_seconds",
        /// Estimated bytes of the partitions led here that are in no segment yet
        pub pending_bytes: IntGauge = "weir_archive_pending_bytes",
        /// Bytes of the segments of the partitions led here
        pub stored_bytes: IntGauge = "weir_archive_stored_bytes",
        /// Requests to the bucket, each with its retries: create, get, list or delete; ok or failed
        requests: IntCounterVec = "weir_archive_requests_total" ["operation", "outcome"],
        /// Bytes of the objects that this broker has created: segment, journal or point
        pub uploaded_bytes: IntCounterVec = "weir_archive_uploaded_bytes_total" ["kind"]
            with ["segment", "journal", "point"],
        /// Histogram of the time for which a shard takes no turn because of a point
        pub(crate) pause_seconds: Histogram = "weir_archive_pause_seconds",
        /// Reads that have found an object of the archive damaged or missing
        pub damaged: IntCounter = "weir_archive_damaged_total",
    }
}

impl ArchiveMetrics {
    /// Shows the metrics, or hides them with `None`.
    pub fn set_interval(&self, interval_ms: Option<u64>) {
        self.interval.set(interval_ms.unwrap_or(0) as f64 / 1_000.0);
        for operation in ["create", "get", "list", "delete"] {
            for outcome in ["ok", "failed"] {
                self.requests.with_label_values(&[operation, outcome]);
            }
        }
    }

    /// Counts a request to the bucket.
    pub fn count_request(&self, operation: &str, is_ok: bool) {
        self.requests.with_label_values(&[operation, if is_ok { "ok" } else { "failed" }]).inc();
    }

    /// Sets the ages for one scrape, at a time since the epoch and a monotonic one.
    pub(crate) fn set_ages(&self, status: &ArchiveStatus, time_ms: u64, mono_ms: u64) {
        for (exact, point) in [("true", status.newest_exact), ("false", status.newest)] {
            let age_ms = match point {
                // A final point lacks nothing, however old it is.
                _ if status.is_final => 0,
                Some(point) => time_ms.saturating_sub(point.time_ms),
                None => mono_ms.saturating_sub(status.since_ms),
            };
            self.point_age.raise(&[exact], age_ms as f64 / 1_000.0);
        }
    }

    pub(super) fn hide_if_unused(&self, families: &mut Vec<MetricFamily>) {
        if self.interval.get() == 0.0 {
            families.retain(|family| !family.name().starts_with("weir_archive_"));
        }
    }
}
