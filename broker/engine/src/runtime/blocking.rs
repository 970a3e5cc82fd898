//! Work that blocks its thread: reads from the disk, and long computations.

#[cfg(test)]
use std::cell::Cell;
use tokio::task::JoinError;

#[cfg(test)]
thread_local! {
    /// Seed for the duration of the next work in the simulation that runs on this thread.
    pub(crate) static SIMULATED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Runs work on a thread that no other task needs. In a simulation it takes simulated time instead.
pub(crate) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(test)]
    if let Some(seed) = SIMULATED.get() {
        SIMULATED.set(Some(weir_core::hash::mix(seed)));
        tokio::time::sleep(std::time::Duration::from_millis(seed % 3)).await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}
