//! The memory for a client's unacknowledged records. Its partitions share most of it, and each has
//! a reserve, so that one without a leader does not delay the others.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Memory that all partitions of a client share, in bytes.
const CLIENT_BYTES_MAX: usize = 8 << 20;
/// The reserve of one partition, in bytes.
const RESERVE_BYTES: usize = 256 << 10;
/// Limit of all reserves of a client, in bytes. One client must not fill the smallest budget.
const RESERVES_BYTES_MAX: usize = 2 << 20;

/// The memory of one partition.
pub(crate) struct PublishMemory {
    pub(crate) shared: Arc<Semaphore>,
    reserves: Arc<Semaphore>,
    own_reserve: Arc<Semaphore>,
}

/// The memory of some records. Dropping it frees the memory.
pub struct MemoryShare<'a> {
    /// Empty if the records are in the reserve.
    pub(crate) shared: SemaphorePermit<'a>,
    pub(crate) reserve: Option<[OwnedSemaphorePermit; 2]>,
}

impl PublishMemory {
    pub(crate) fn of_new_client() -> Self {
        Self {
            shared: Arc::new(Semaphore::new(CLIENT_BYTES_MAX)),
            reserves: Arc::new(Semaphore::new(RESERVES_BYTES_MAX)),
            own_reserve: Arc::new(Semaphore::new(RESERVE_BYTES)),
        }
    }

    /// The memory of a further partition of the same client.
    pub(crate) fn sibling(&self) -> Self {
        let own_reserve = Arc::new(Semaphore::new(RESERVE_BYTES));
        Self { shared: self.shared.clone(), reserves: self.reserves.clone(), own_reserve }
    }

    /// Waits until there is memory for `bytes`.
    pub(crate) async fn take(&self, bytes: usize) -> MemoryShare<'_> {
        let permits = bytes.min(CLIENT_BYTES_MAX) as u32;
        let share = tokio::select! {
            biased;
            shared = self.shared.acquire_many(permits) => {
                shared.ok().map(|shared| MemoryShare { shared, reserve: None })
            }
            share = self.take_reserve(permits), if bytes <= RESERVE_BYTES => share,
        };
        share.expect("the semaphores are never closed")
    }

    async fn take_reserve(&self, permits: u32) -> Option<MemoryShare<'_>> {
        let own = self.own_reserve.clone().acquire_many_owned(permits).await.ok()?;
        let total = self.reserves.clone().acquire_many_owned(permits).await.ok()?;
        Some(MemoryShare {
            shared: self.shared.try_acquire_many(0).ok()?,
            reserve: Some([own, total]),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    const RECORD_BYTES: usize = 64 << 10;

    fn fill(memory: &PublishMemory) -> Vec<MemoryShare<'_>> {
        std::iter::from_fn(|| memory.take(RECORD_BYTES).now_or_never()).collect()
    }

    #[test]
    fn a_stalled_partition_leaves_memory_to_the_others_within_one_bound() {
        let client = PublishMemory::of_new_client();
        let partitions = [(); 20].map(|()| client.sibling());
        let stalled = fill(&partitions[0]);
        for _ in 0..2 {
            assert_eq!(fill(&partitions[1]).len() * RECORD_BYTES, RESERVE_BYTES);
        }

        let others = Vec::from_iter(partitions.iter().flat_map(fill));
        assert_eq!(
            (stalled.len() + others.len()) * RECORD_BYTES,
            CLIENT_BYTES_MAX + RESERVES_BYTES_MAX
        );
    }
}
