//! Tells lasting failures of background requests from passing ones.

use crate::ArchiveError;

/// Time for which the bucket must have refused every request of a kind before the status says so.
const FAILING_MS: u64 = 10_000;

/// The failures of the bucket since the last request of one kind has succeeded.
#[derive(Default)]
pub(super) struct Failures {
    /// Monotonic times of the first and the last one.
    during_ms: (u64, u64),
    cause: Option<String>,
}

impl Failures {
    pub(super) fn record<T>(&mut self, outcome: &Result<T, ArchiveError>, now_ms: u64) {
        match outcome {
            Ok(_) => self.cause = None,
            Err(ArchiveError::Bucket(cause)) => {
                let first_ms = if self.is_recent(now_ms) { self.during_ms.0 } else { now_ms };
                *self = Self { during_ms: (first_ms, now_ms), cause: Some(cause.clone()) };
            }
            Err(_) => {}
        }
    }

    /// An attempt may take a minute. Without a further one, the partition is led elsewhere.
    fn is_recent(&self, now_ms: u64) -> bool {
        self.cause.is_some() && now_ms.saturating_sub(self.during_ms.1) < 6 * FAILING_MS
    }

    pub(super) fn lasting(&self, effect: &str, now_ms: u64) -> Option<ArchiveError> {
        let (first_ms, last_ms) = self.during_ms;
        let has_lasted = self.is_recent(now_ms) && last_ms - first_ms >= FAILING_MS;
        let cause = self.cause.as_ref().filter(|_| has_lasted)?;
        Some(ArchiveError::Bucket(format!("{effect}: {cause}")))
    }
}
