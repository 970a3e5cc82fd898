//! Repeats requests. A backup cannot resume, so it has to outlast an outage of its store.
//!
//! The retries of `object_store` are off: they skip `400 RequestTimeout`, and reuse a signature that
//! expires.

use crate::failure::{Failure, FailureKind};
use crate::url::Cloud;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Time for which a request is repeated after its first failure.
const RETRY_WITHIN: Duration = Duration::from_secs(10 * 60);
/// The same while the store has never answered, which mostly means that a setting is wrong.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// Time for one attempt while the store has never answered. A first request must be a small one.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Time for a response, beside that for the transfer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Slowest transfer that succeeds. TCP notices a dead link much sooner.
const BYTES_PER_SECOND_MIN: u64 = 8 << 10;
/// Least time for a response. No attempt is added if the patience leaves less.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// The part of the patience that is kept back, so that a timeout is reported within the patience.
const PATIENCE_RESERVE: Duration = Duration::from_millis(100);
/// A file system has no outages that are worth a long wait.
const FILE_ATTEMPTS_MAX: u32 = 3;

/// Returns the time for one attempt of a request that transfers `bytes`.
pub(crate) fn timeout_for(bytes: u64) -> Duration {
    RESPONSE_TIMEOUT + transfer_time(bytes)
}

pub(crate) fn transfer_time(bytes: u64) -> Duration {
    Duration::from_secs(bytes / BYTES_PER_SECOND_MIN)
}

/// The failed attempts of one request.
#[derive(Clone, Copy)]
struct Attempts {
    count: u32,
    since_start: Duration,
    since_first_failure: Duration,
    has_store_answered: bool,
}

#[derive(Clone)]
pub(crate) struct Retries {
    /// `None` for the file system.
    pub(crate) cloud: Option<Cloud>,
    pub(crate) attempts_max: Option<u32>,
    /// Limits the time from the start of a request's first attempt to the end of its last.
    pub(crate) patience: Option<Duration>,
    /// Whether the store has ever answered, for any of its buckets.
    pub(crate) has_answered: Arc<AtomicBool>,
}

impl Retries {
    pub(crate) fn for_files() -> Self {
        let has_answered = Arc::new(AtomicBool::new(true));
        Self { cloud: None, attempts_max: Some(FILE_ATTEMPTS_MAX), patience: None, has_answered }
    }

    fn patience_left(&self, since_start: Duration) -> Duration {
        self.patience.unwrap_or(Duration::MAX).saturating_sub(since_start + PATIENCE_RESERVE)
    }

    /// Returns the time for a response to an attempt that begins `since_start` after the first.
    pub(crate) fn response_timeout(&self, since_start: Duration) -> Duration {
        self.patience_left(since_start).clamp(RESPONSE_TIMEOUT_MIN, RESPONSE_TIMEOUT)
    }

    /// Returns the longest pause before the next attempt, or `None` if the request has failed.
    fn backoff(&self, kind: FailureKind, attempts: Attempts) -> Option<Duration> {
        let within = match kind {
            FailureKind::Unanswered if !attempts.has_store_answered => FIRST_ANSWER_WITHIN,
            FailureKind::Unanswered | FailureKind::Transient => RETRY_WITHIN,
            FailureKind::NotFound
            | FailureKind::NoBucket
            | FailureKind::Unauthenticated
            | FailureKind::Forbidden
            | FailureKind::Permanent => return None,
        };
        let pause_max =
            self.patience_left(attempts.since_start).saturating_sub(RESPONSE_TIMEOUT_MIN);
        let time_left = within.saturating_sub(attempts.since_first_failure).min(pause_max);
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
        self.repeat_steps(|_| self.attempt(timeout, request())).await
    }

    /// Repeats a sequence of calls of [`Self::attempt`]. `steps` is given the time for a response.
    pub(crate) async fn repeat_steps<T, R>(
        &self,
        steps: impl Fn(Duration) -> R,
    ) -> Result<T, Failure>
    where
        R: Future<Output = Result<T, Failure>>,
    {
        let start = Instant::now();
        // The first attempt at a silent address counts towards the time for a first answer.
        let mut first_failure = (!self.has_answered()).then(Instant::now);
        let mut count = 0;
        loop {
            let mut failure = match steps(self.response_timeout(start.elapsed())).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };

            count += 1;
            let attempts = Attempts {
                count,
                since_start: start.elapsed(),
                since_first_failure: first_failure.get_or_insert_with(Instant::now).elapsed(),
                has_store_answered: self.has_answered(),
            };
            let Some(backoff) = self.backoff(failure.kind, attempts) else {
                if count > 1 {
                    failure.text += &format!(" (after {count} attempts)");
                }
                return Err(failure.with_remedy(self.cloud));
            };

            tokio::time::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
        }
    }

    /// Makes a request once.
    pub(crate) async fn attempt<T>(
        &self,
        timeout: Duration,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Failure> {
        let timeout = if self.has_answered() { timeout } else { timeout.min(FIRST_ANSWER_TIMEOUT) };
        let Ok(outcome) = tokio::time::timeout(timeout, request).await else {
            let store = self.cloud.map_or("the file system", Cloud::name);
            let text = format!("{store} has not answered within {:.0} s", timeout.as_secs_f64());
            return Err(Failure::new(FailureKind::Unanswered, text));
        };

        let outcome = outcome.map_err(Failure::from);
        let is_unanswered =
            |failure: &Failure| failure.kind == FailureKind::Unanswered || failure.is_from_issuer;
        if !outcome.as_ref().is_err_and(is_unanswered) {
            self.has_answered.store(true, Ordering::Relaxed);
        }
        outcome
    }

    pub(crate) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_retried(kind: FailureKind, seconds: u64, has_store_answered: bool) -> bool {
        let since_first_failure = Duration::from_secs(seconds);
        let attempts = Attempts {
            count: 100,
            since_start: since_first_failure,
            since_first_failure,
            has_store_answered,
        };
        let retries = Retries {
            cloud: Some(Cloud::S3),
            attempts_max: None,
            patience: None,
            has_answered: Arc::default(),
        };
        let backoff = retries.backoff(kind, attempts);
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
