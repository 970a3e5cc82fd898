//! Waits for conditions, within a bound.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// Bound for conditions that usually hold within moments, also on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The result of an attempt: `bool`, `Option` or `Result`.
pub trait Polled {
    type Value;

    /// Returns the value, or what was seen instead.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Polled for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Polled for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "it never held".to_owned())
    }
}

impl<T, E: Debug> Polled for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| format!("{seen:?}"))
    }
}

/// Returns the pause before the next attempt. Long waits leave the processors to other tests.
fn pause(begun: Instant) -> Duration {
    (begun.elapsed() / 4).clamp(Duration::from_millis(10), Duration::from_millis(250))
}

/// Repeats an attempt until it succeeds. After `patience`, returns its last error.
pub async fn try_eventually<T, E>(
    patience: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let begun = Instant::now();
    loop {
        match attempt().await {
            Err(_) if begun.elapsed() < patience => {}
            result => return result,
        }
        tokio::time::sleep(pause(begun)).await;
    }
}

/// [`try_eventually`] for code without a runtime.
pub fn try_eventually_blocking<T, E>(
    patience: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(_) if begun.elapsed() < patience => std::thread::sleep(pause(begun)),
            result => return result,
        }
    }
}

/// Repeats an attempt until it succeeds, and returns its value. Panics after [`PATIENCE`].
pub async fn eventually<O: Polled>(what: &str, mut attempt: impl AsyncFnMut() -> O) -> O::Value {
    let result = try_eventually(PATIENCE, async || attempt().await.into_result()).await;
    result.unwrap_or_else(|seen| panic!("{what}: {seen}"))
}

/// [`eventually`] for code without a runtime.
pub fn eventually_blocking<O: Polled>(what: &str, mut attempt: impl FnMut() -> O) -> O::Value {
    let result = try_eventually_blocking(PATIENCE, || attempt().into_result());
    result.unwrap_or_else(|seen| panic!("{what}: {seen}"))
}

/// Waits until `ask` returns the wanted value.
pub async fn eventually_is<T: Debug + PartialEq>(
    what: &str,
    wanted: T,
    mut ask: impl AsyncFnMut() -> T,
) {
    eventually(what, async || match ask().await {
        seen if seen == wanted => Ok(()),
        seen => Err(seen),
    })
    .await;
}
