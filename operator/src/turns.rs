//! Keeps the changes of a namespace's queues and policies apart, and notices when resources have
//! stopped arriving.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// kubectl sends resources one by one, and nothing marks the last.
pub(crate) const QUIET: Duration = Duration::from_secs(5);
/// Time after which a set of versions is forgotten.
const AGE_MAX: Duration = Duration::from_secs(600);
/// Queues of a namespace that may change at the same time.
const SHARES: u32 = 16;

/// The right to make a change. Two changes that are each safe need not be safe together.
pub type Turn = OwnedSemaphorePermit;

/// The turns of all clusters.
pub struct Turns {
    quiet: Duration,
    namespaces: Mutex<HashMap<String, Arc<Semaphore>>>,
    first_seen: Mutex<HashMap<u64, Instant>>,
}

impl Default for Turns {
    fn default() -> Self {
        Self::new(QUIET)
    }
}

impl Turns {
    /// Resources count as complete once they have been unchanged for the time `quiet`.
    pub fn new(quiet: Duration) -> Self {
        Self { quiet, namespaces: Mutex::default(), first_seen: Mutex::default() }
    }

    pub(crate) async fn take(&self, address: &str, namespace: &str, is_shared: bool) -> Turn {
        let semaphore = {
            let mut all = self.namespaces.lock();
            all.retain(|_, semaphore| Arc::strong_count(semaphore) > 1);
            let entry = all.entry(format!("{address}/{namespace}"));
            entry.or_insert_with(|| Semaphore::new(SHARES as usize).into()).clone()
        };

        let shares = if is_shared { 1 } else { SHARES };
        semaphore.acquire_many_owned(shares).await.expect("never closed")
    }

    /// Returns true if the same versions were seen at least the quiet time ago.
    pub(crate) fn is_quiet(&self, versions: &impl Hash, now: Instant) -> bool {
        let mut all = self.first_seen.lock();
        all.retain(|_, since| now - *since < AGE_MAX);

        let hash = all.hasher().hash_one(versions);
        now - *all.entry(hash).or_insert(now) >= self.quiet
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn each_arrival_starts_the_quiet_time_anew() {
        let turns = Turns::default();
        let start = Instant::now();
        assert!(!turns.is_quiet(&"low", start));
        assert!(!turns.is_quiet(&"low high", start + QUIET));
        assert!(turns.is_quiet(&"low high", start + 2 * QUIET));
    }

    #[tokio::test]
    async fn a_policy_waits_only_for_the_changes_of_its_namespace() {
        let turns = Turns::default();
        let _queue = turns.take("c", "shop", true).await;
        assert!(turns.take("c", "shop", true).now_or_never().is_some());
        assert!(turns.take("c", "bank", false).now_or_never().is_some());
        assert!(turns.take("c", "shop", false).now_or_never().is_none());
    }
}
