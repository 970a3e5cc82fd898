//! Conversions of protobuf's times and durations.

use prost_types::Timestamp;
use std::time::Duration;

/// Converts ms since the epoch. Clients fail on times after the year 9999, so that is the limit.
pub(crate) fn timestamp(ms: impl TryInto<u64>) -> Timestamp {
    let ms = ms.try_into().unwrap_or(0).min(253_402_300_799_999);
    let prost_types::Duration { seconds, nanos } = duration(ms);
    Timestamp { seconds, nanos }
}

/// Returns ms since the epoch; 0 for an earlier time.
pub(crate) fn ms_of(time: Timestamp) -> u64 {
    let ms = time.seconds.saturating_mul(1_000).saturating_add((time.nanos / 1_000_000).into());
    ms.try_into().unwrap_or(0)
}

pub(crate) fn duration(ms: u64) -> prost_types::Duration {
    prost_types::Duration { seconds: (ms / 1_000) as i64, nanos: (ms % 1_000) as i32 * 1_000_000 }
}

/// Returns zero for a missing duration, and `None` for a negative one.
pub(crate) fn span(duration: Option<prost_types::Duration>) -> Option<Duration> {
    let prost_types::Duration { seconds, nanos } = duration.unwrap_or_default();
    Some(Duration::new(seconds.try_into().ok()?, nanos.try_into().ok()?))
}
