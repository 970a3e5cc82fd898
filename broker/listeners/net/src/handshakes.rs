//! The deadline of a handshake, which grows with the number of open handshakes. They share
//! processors, at the broker and at their clients, so in a burst all of them finish late. A fixed
//! deadline would close them shortly before the end, and their retries would prolong the burst.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Number of open handshakes that get no additional time.
const USUAL_MAX: u32 = 1_000;
/// Additional time for each further one, and its limit.
const DELAY_EACH: Duration = Duration::from_millis(5);
const DELAY_MAX: Duration = Duration::from_secs(25);

/// Counts open handshakes.
#[derive(Default)]
pub(crate) struct OpenHandshakes(AtomicU32);

/// An open handshake.
pub(crate) struct Handshake<'a> {
    open: &'a OpenHandshakes,
    accepted_at: Instant,
    /// time that it has without a burst
    within: Duration,
    /// additional time for the largest burst that it has seen
    delay: Duration,
}

impl OpenHandshakes {
    /// Counts a handshake until the result is dropped.
    pub(crate) fn begin(&self, within: Duration) -> Handshake<'_> {
        self.0.fetch_add(1, Relaxed);
        Handshake { open: self, accepted_at: Instant::now(), within, delay: Duration::ZERO }
    }
}

impl Handshake<'_> {
    /// Returns the time from which the deadlines of the connection count. It never falls.
    pub(crate) fn start(&mut self) -> Instant {
        let delay = DELAY_EACH * self.open.0.load(Relaxed).saturating_sub(USUAL_MAX);
        self.delay = delay.clamp(self.delay, DELAY_MAX);
        self.accepted_at + self.delay
    }

    /// Returns `None` if the deadline passes first.
    pub(crate) async fn in_time<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let start = self.start();
            match timeout_at(start + self.within, &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if self.start() == start => return None,
                Err(_) => {}
            }
        }
    }
}

impl Drop for Handshake<'_> {
    fn drop(&mut self) {
        self.open.0.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_that_arrives_later_extends_the_deadline_up_to_a_limit() {
        let (open, within) = (OpenHandshakes::default(), Duration::from_secs(5));
        for (size, seconds) in [(100_000, 30), (3_000, 15), (1_000, 5), (1, 5)] {
            let (begun, mut first) = (Instant::now(), open.begin(within));
            let stalled = async {
                let _others: Vec<_> = (1..size).map(|_| open.begin(within)).collect();
                std::future::pending::<()>().await;
            };
            assert_eq!(first.in_time(stalled).await, None);
            assert_eq!(begun.elapsed().as_secs(), seconds);
            assert_eq!(first.start() + within, Instant::now(), "also after the burst has ended");
        }
    }
}
