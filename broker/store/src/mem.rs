//! The store for tests and the simulation. It separates synced from unsynced writes:
//! [`MemStore::crash`] discards the unsynced ones.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::memory_store::MemoryStore;
use weir_core::node::incarnation::Incarnation;
use weir_core::storage::{BatchTime, Checkpoint, Store, StoreError, StoredGroup, WriteOp};

#[derive(Default)]
struct Inner {
    written: MemoryStore,
    synced: MemoryStore,
    /// Unsynced rounds, in order.
    unsynced: Vec<Vec<WriteOp>>,
    /// Entries that cannot be read.
    damaged: BTreeSet<(RaftGroupId, u64)>,
    /// Error that every read of entries returns, if set.
    failing: Option<StoreError>,
}

/// A store in memory.
#[derive(Default)]
pub struct MemStore(Mutex<Inner>);

impl MemStore {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Simulates a power loss: unsynced rounds are lost, except the first `kept` of them.
    pub fn crash(&self, kept: usize) {
        let mut inner = self.inner();
        let unsynced = std::mem::take(&mut inner.unsynced);
        unsynced.iter().take(kept).flatten().for_each(|op| inner.synced.apply(op));
        inner.written = inner.synced.clone();
    }

    /// Returns a copy of the synced state, like a copy of a volume.
    pub fn copy(&self) -> Self {
        let synced = self.inner().synced.clone();
        Self(Mutex::new(Inner { written: synced.clone(), synced, ..Default::default() }))
    }

    /// Returns the damaged entries.
    pub fn damaged(&self) -> Vec<(RaftGroupId, u64)> {
        self.inner().damaged.iter().copied().collect()
    }

    /// Makes every read of entries fail with this error, or succeed again with `None`.
    pub fn fail_reads(&self, error: Option<StoreError>) {
        self.inner().failing = error;
    }

    /// Repairs all damaged entries, as if their file had been restored.
    pub fn repair(&self) {
        self.inner().damaged.clear();
    }

    /// Damages an entry. It cannot be read until its group's data is removed or replaced.
    pub fn damage(&self, group: RaftGroupId, index: u64) {
        self.inner().damaged.insert((group, index));
    }
}

impl Store for MemStore {
    fn load(&self) -> Result<Vec<StoredGroup>, StoreError> {
        self.inner().written.load()
    }

    fn incarnations(&self) -> Result<Vec<(BrokerId, Incarnation)>, StoreError> {
        self.inner().written.incarnations()
    }

    fn entries(
        &self,
        group: RaftGroupId,
        low: u64,
        high: u64,
        bytes_max: u64,
    ) -> Result<Vec<Entry>, StoreError> {
        let inner = self.inner();
        if let Some(error) = &inner.failing {
            return Err(error.clone());
        }
        let entries = inner.written.entries(group, low, high, bytes_max)?;
        match inner.damaged.range((group, low)..(group, low + entries.len() as u64)).next() {
            Some(&(_, index)) => {
                Err(StoreError::Damaged { group, index, what: "a bit has flipped".to_owned() })
            }
            None => Ok(entries),
        }
    }

    fn locate_offset(&self, group: RaftGroupId, offset: u64) -> Result<Option<u64>, StoreError> {
        self.inner().written.locate_offset(group, offset)
    }

    fn locate_time(&self, group: RaftGroupId, time_ms: u64) -> Result<Option<u64>, StoreError> {
        self.inner().written.locate_time(group, time_ms)
    }

    fn batch_times(
        &self,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError> {
        self.inner().written.batch_times(group, offset, count)
    }

    fn checkpoint(&self, group: RaftGroupId, index: u64) -> Result<Option<Checkpoint>, StoreError> {
        self.inner().written.checkpoint(group, index)
    }

    fn write(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        let mut inner = self.inner();
        for op in ops {
            inner.written.apply(op);
            if let WriteOp::Create { group, .. }
            | WriteOp::Destroy { group, .. }
            | WriteOp::Install { group, .. } = op
            {
                inner.damaged.retain(|(g, _)| g != group);
            }
        }
        inner.unsynced.push(ops.to_vec());
        Ok(())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let mut inner = self.inner();
        let unsynced = std::mem::take(&mut inner.unsynced);
        unsynced.iter().flatten().for_each(|op| inner.synced.apply(op));
        Ok(())
    }
}
