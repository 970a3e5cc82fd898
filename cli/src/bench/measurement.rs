//! What all benchmarks share: their result, their progress bar and their limit of memory.

use crate::usage;
use hdrhistogram::Histogram;
use indicatif::{ProgressBar, ProgressStyle};

pub(super) struct Measurement {
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) seconds: f64,
    pub(super) latency_us: Histogram<u64>,
    /// Number of offsets between the acknowledged ones that were not acknowledged. They belong to
    /// records of other producers, or to records that were stored twice.
    pub(super) gaps: Option<u64>,
}

pub(super) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 600_000_000, 3).expect("right bounds")
}

pub(super) fn bar(records: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {per_sec} {eta}")
        .expect("a right template");
    ProgressBar::new(records).with_style(style) // draws on standard error, and only on a terminal
}

/// Limit for the size of all unacknowledged records of a benchmark, in bytes.
pub(super) const MEMORY_BYTES_MAX: usize = 1 << 30;

/// Divides the memory for unacknowledged records among `count` senders. Returns the bytes of each.
///
/// # Errors
/// Wrong usage if a record of `size` bytes does not fit. `flag` is the argument with the count.
pub(crate) fn memory_of_each(flag: &str, count: usize, size: usize) -> anyhow::Result<usize> {
    let each = MEMORY_BYTES_MAX / count;
    if size <= each {
        return Ok(each);
    }
    Err(usage(format!(
        "{flag} {count} with --size {size} takes too much memory; use {flag} {} or less",
        MEMORY_BYTES_MAX / size
    )))
}
