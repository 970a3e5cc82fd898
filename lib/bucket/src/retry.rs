//! Repeats requests. A backup cannot resume, so it has to outlast an outage of its store.
//!
//! The retries of `object_store` are off: they skip `400 RequestTimeout`, and reuse a signature that
//! expires.

use super::failure::{Failure, FailureKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Time for which a request is repeated after its first failure.
const RETRY_WITHIN: Duration = Duration::from_secs(10 * 60);
/// The same while the store has never answered, which mostly means that a setting is wrong.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Time for a response, beside that for the transfer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Slowest transfer that succeeds. TCP notices a dead link much sooner.
const BYTES_PER_SECOND_MIN: u64 = 8 << 10;

/// Whether the store has answered this process. The environment names only one store.
static HAS_ANSWERED: AtomicBool = AtomicBool::new(false);

/// Returns the time for one attempt of a request that transfers `bytes`.
pub(crate) fn timeout_for(bytes: u64) -> Duration {
    RESPONSE_TIMEOUT + Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// The failed attempts of one request.
#[derive(Clone, Copy)]
struct Attempts {
    count: u32,
    since_first_failure: Duration,
    has_store_answered: bool,
}

pub(crate) struct Retries {
    pub(crate) attempts_max: Option<u32>,
}

impl Retries {
    /// Returns the longest pause before the next attempt, or `None` if the request has failed.
    fn backoff(&self, kind: FailureKind, attempts: Attempts) -> Option<Duration> {
        let within = match kind {
            FailureKind::Unanswered if !attempts.has_store_answered => FIRST_ANSWER_WITHIN,
            FailureKind::Unanswered | FailureKind::Transient => RETRY_WITHIN,
            FailureKind::NotFound | FailureKind::Forbidden | FailureKind::Permanent => return None,
        };
        let time_left = within.saturating_sub(attempts.since_first_failure);
        if time_left.is_zero() || self.attempts_max.is_some_and(|max| attempts.count >= max) {
            return None;
        }

        let doubled = BACKOFF_MIN.saturating_mul(2u32.saturating_pow(attempts.count));
        Some(doubled.min(BACKOFF_MAX).min(time_left))
    }

    /// Makes a request until it succeeds or fails for good. `timeout` limits each attempt.
    pub(crate) async fn repeat<T, R>(
        &self,
        timeout: Duration,
        request: impl Fn() -> R,
    ) -> Result<T, Failure>
    where
        R: Future<Output = object_store::Result<T>>,
    {
        let mut first_failure = None;
        let mut count = 0;
        loop {
            let mut failure = match attempt(timeout, request()).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };

            count += 1;
            let attempts = Attempts {
                count,
                since_first_failure: first_failure.get_or_insert_with(Instant::now).elapsed(),
                has_store_answered: HAS_ANSWERED.load(Ordering::Relaxed),
            };
            let Some(backoff) = self.backoff(failure.kind, attempts) else {
                if count > 1 {
                    failure.text += &format!(" (after {count} attempts)");
                }
                return Err(failure);
            };

            tokio::time::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        }
    }
}

async fn attempt<T>(
    timeout: Duration,
    request: impl Future<Output = object_store::Result<T>>,
) -> Result<T, Failure> {
    let Ok(outcome) = tokio::time::timeout(timeout, request).await else {
        let text = format!("S3 has not answered within {} s", timeout.as_secs());
        return Err(Failure { kind: FailureKind::Unanswered, text });
    };

    let outcome = outcome.map_err(Failure::from);
    if !outcome.as_ref().is_err_and(|failure| failure.kind == FailureKind::Unanswered) {
        HAS_ANSWERED.store(true, Ordering::Relaxed);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_retried(kind: FailureKind, seconds: u64, has_store_answered: bool) -> bool {
        let since_first_failure = Duration::from_secs(seconds);
        let attempts = Attempts { count: 100, since_first_failure, has_store_answered };
        let backoff = Retries { attempts_max: None }.backoff(kind, attempts);
        assert!(backoff.is_none_or(|pause| pause <= BACKOFF_MAX));
        backoff.is_some()
    }

    #[test]
    fn an_outage_is_outlasted_for_minutes_and_a_wrong_address_is_not() {
        for kind in [FailureKind::Transient, FailureKind::Unanswered] {
            assert!(is_retried(kind, 9 * 60, true));
            assert!(!is_retried(kind, 10 * 60, true));
        }
        assert!(is_retried(FailureKind::Unanswered, 5, false));
        assert!(!is_retried(FailureKind::Unanswered, 30, false));
    }

    #[test]
    fn a_refusal_is_not_retried() {
        for kind in [FailureKind::NotFound, FailureKind::Forbidden, FailureKind::Permanent] {
            assert!(!is_retried(kind, 0, true));
        }
    }
}
