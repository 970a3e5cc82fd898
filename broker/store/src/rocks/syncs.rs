//! Lets one sync of the write-ahead log serve all writers that wait for one. RocksDB would run a
//! sync for each of them, one after the other.

use parking_lot::{Condvar, Mutex, MutexGuard};
use weir_core::storage::StoreError;

#[derive(Default)]
struct Progress {
    /// Number of the last sync that has begun. The first has number 1.
    begun: u64,
    /// Number of the last sync that has succeeded.
    ended: u64,
    /// The kernel may drop the pages of a failed sync, so a later success would prove nothing.
    failure: Option<StoreError>,
}

/// The syncs of a store, of which one runs at a time.
#[derive(Default)]
pub(super) struct Syncs {
    progress: Mutex<Progress>,
    changed: Condvar,
}

impl Syncs {
    /// Returns the number of the first sync that covers all writes so far. A running sync may have
    /// begun before the last of them.
    pub(super) fn next(&self) -> u64 {
        self.progress.lock().begun + 1
    }

    /// Returns once the sync with this number has ended. Runs it, unless another caller does.
    pub(super) fn complete(
        &self,
        number: u64,
        sync: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut progress = self.progress.lock();
        while progress.ended < number {
            if let Some(failure) = &progress.failure {
                return Err(failure.clone());
            }
            if progress.begun > progress.ended {
                self.changed.wait(&mut progress);
                continue;
            }

            progress.begun += 1;
            match MutexGuard::unlocked(&mut progress, &sync) {
                Ok(()) => progress.ended += 1,
                Err(failure) => progress.failure = Some(failure),
            }
            self.changed.notify_all();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

    /// Lets eight writers arrive during a sync with this outcome. Returns for each of them how many
    /// further syncs had run when it was answered.
    fn arrive_during_a_sync(outcome: &Result<(), StoreError>) -> Vec<Result<u64, StoreError>> {
        let syncs = Syncs::default();
        let further = AtomicU64::new(0);
        let count = || {
            further.fetch_add(1, SeqCst);
            Ok(())
        };
        let wait = |number| syncs.complete(number, count).map(|()| further.load(SeqCst));

        std::thread::scope(|scope| {
            let writers = Mutex::new(Vec::new());
            let first = syncs.complete(1, || {
                for _ in 0..8 {
                    let number = syncs.next();
                    writers.lock().push(scope.spawn(move || wait(number)));
                }
                outcome.clone()
            });

            assert_eq!(&first, outcome);
            writers.into_inner().into_iter().map(|writer| writer.join().unwrap()).collect()
        })
    }

    #[test]
    fn writers_that_arrive_during_a_sync_share_the_next_one() {
        assert_eq!(arrive_during_a_sync(&Ok(())), vec![Ok(1); 8]);
    }

    #[test]
    fn no_sync_succeeds_after_a_failed_one() {
        let failure = StoreError::Io("a bad sector".into());
        assert_eq!(arrive_during_a_sync(&Err(failure.clone())), vec![Err(failure); 8]);
    }
}
