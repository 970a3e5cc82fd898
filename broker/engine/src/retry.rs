//! Retries a call until a deadline.

use crate::error::Error;
use backon::{ExponentialBuilder, Retryable as _};
use std::time::Duration;
use tokio::time::Instant;

/// The pauses stay much shorter than an election. They have no jitter, so that a simulation
/// depends only on its seed.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(10))
    .with_max_delay(Duration::from_millis(50))
    .without_max_times();

/// Repeats a call while `is_retriable` accepts its error, usually [`Error::is_transient`]. After
/// the deadline it returns the last error. It never cancels an attempt.
pub async fn retry_until<T, F: Future<Output = Result<T, Error>>>(
    deadline: Instant,
    mut is_retriable: impl FnMut(&Error) -> bool,
    call: impl FnMut() -> F,
) -> Result<T, Error> {
    call.retry(BACKOFF).when(move |error| Instant::now() < deadline && is_retriable(error)).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind::{self, *};
    use std::future::ready;
    use std::iter::repeat_n;

    /// Retries a call that succeeds after some failures.
    async fn outcome(failures: impl IntoIterator<Item = ErrorKind>) -> Result<(), ErrorKind> {
        let mut failures = failures.into_iter();
        let call = || ready(failures.next().map_or(Ok(()), |kind| Err(Error::new(kind, ""))));
        let deadline = Instant::now() + Duration::from_secs(10);
        retry_until(deadline, Error::is_transient, call).await.map_err(|error| error.kind)
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_repeated_until_its_success_a_final_error_or_the_deadline() {
        assert_eq!(outcome(repeat_n(NotLeader, 20)).await, Ok(()));
        assert_eq!(outcome([NotLeader, Denied]).await, Err(Denied));
        assert_eq!(outcome(repeat_n(NotLeader, 10_000)).await, Err(NotLeader));
    }

    #[test]
    fn a_failover_is_waited_for_and_an_exhausted_resource_is_reported_at_once() {
        let passes = |kind| Error::new(kind, "").is_transient();
        assert!([NotLeader, NoAnswer, Restarted, LeadershipLost, Stopping].into_iter().all(passes));
        assert!(![Overloaded, Throttled, DiskFull, BacklogFull, Replaced].into_iter().any(passes));
    }
}
