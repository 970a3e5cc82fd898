//! The store for tests and the simulation. It separates synced from unsynced writes:
//! [`MemStore::crash`] discards the unsynced ones.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use weir_core::eraftpb::Entry;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::memory_store::MemoryStore;
use weir_core::node::incarnation::Incarnation;
use weir_core::storage::{
    BatchTime, Checkpoint, Fingerprint, Store, StoreError, StoredGroup, WriteOp,
};

/// The damaged part of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Its row still has its term and its checksum.
    Payload,
    /// Nothing of it can be read.
    Row,
}

#[derive(Clone, Default)]
struct Contents {
    store: MemoryStore,
    /// Entries that cannot be read.
    damaged: BTreeMap<(RaftGroupId, u64), Part>,
}

impl Contents {
    fn apply(&mut self, op: &WriteOp) {
        self.store.apply(op);
        self.damaged
            .retain(|(group, index), _| op.group() != Some(*group) || !replaces(op, *index));
    }
}

/// Returns true if an operation removes the entry at an index of its group, or writes it again.
fn replaces(op: &WriteOp, index: u64) -> bool {
    match op {
        WriteOp::Create { .. } | WriteOp::Destroy { .. } | WriteOp::Install { .. } => true,
        WriteOp::Append { replace_from, .. } => replace_from.is_some_and(|(from, _)| from <= index),
        WriteOp::Rewrite { entries, .. } => entries.iter().any(|entry| entry.index == index),
        WriteOp::Truncate { index: last, .. } => index <= *last,
        _ => false,
    }
}

fn flipped(group: RaftGroupId, index: u64) -> StoreError {
    StoreError::Damaged { group, index, what: "a bit has flipped".to_owned() }
}

#[derive(Default)]
struct Inner {
    written: Contents,
    synced: Contents,
    /// Unsynced rounds, in order.
    unsynced: Vec<Vec<WriteOp>>,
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

    /// Returns a copy of the synced state, like a copy of a volume, without its damage.
    pub fn copy(&self) -> Self {
        let synced = Contents { store: self.inner().synced.store.clone(), ..Default::default() };
        Self(Mutex::new(Inner { written: synced.clone(), synced, ..Default::default() }))
    }

    /// Returns the damaged entries, including those whose repair is not synced.
    pub fn damaged(&self) -> Vec<(RaftGroupId, u64)> {
        self.inner().synced.damaged.keys().copied().collect()
    }

    /// Makes every read of entries fail with this error, or succeed again with `None`.
    pub fn fail_reads(&self, error: Option<StoreError>) {
        self.inner().failing = error;
    }

    /// Repairs all damaged entries, as if their file had been restored.
    pub fn repair(&self) {
        let mut inner = self.inner();
        inner.written.damaged.clear();
        inner.synced.damaged.clear();
    }

    /// Damages a synced entry. It cannot be read until it is removed or written again.
    pub fn damage(&self, group: RaftGroupId, index: u64, part: Part) {
        let Inner { written, synced, unsynced, .. } = &mut *self.inner();
        synced.damaged.insert((group, index), part);
        if !unsynced.iter().flatten().any(|op| op.group() == Some(group) && replaces(op, index)) {
            written.damaged.insert((group, index), part);
        }
    }
}

impl Store for MemStore {
    fn load(&self) -> Result<Vec<StoredGroup>, StoreError> {
        self.inner().written.store.load()
    }

    fn load_for_start(&self) -> Result<Vec<StoredGroup>, StoreError> {
        let mut groups = self.load()?;
        groups.iter_mut().for_each(StoredGroup::drop_unused_states);
        Ok(groups)
    }

    fn incarnations(&self) -> Result<Vec<(BrokerId, Incarnation)>, StoreError> {
        self.inner().written.store.incarnations()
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
        let Contents { store, damaged } = &inner.written;
        let entries = store.entries(group, low, high, bytes_max)?;
        match damaged.range((group, low)..(group, low + entries.len() as u64)).next() {
            Some((&(_, index), _)) => Err(flipped(group, index)),
            None => Ok(entries),
        }
    }

    fn fingerprint(&self, group: RaftGroupId, index: u64) -> Result<Fingerprint, StoreError> {
        let Contents { store, damaged } = &self.inner().written;
        match damaged.get(&(group, index)) {
            Some(Part::Row) => Err(flipped(group, index)),
            _ => store.fingerprint(group, index),
        }
    }

    fn locate_offset(&self, group: RaftGroupId, offset: u64) -> Result<Option<u64>, StoreError> {
        self.inner().written.store.locate_offset(group, offset)
    }

    fn locate_time(&self, group: RaftGroupId, time_ms: u64) -> Result<Option<u64>, StoreError> {
        self.inner().written.store.locate_time(group, time_ms)
    }

    fn batch_times(
        &self,
        group: RaftGroupId,
        offset: u64,
        count: usize,
    ) -> Result<Vec<BatchTime>, StoreError> {
        self.inner().written.store.batch_times(group, offset, count)
    }

    fn checkpoint(&self, group: RaftGroupId, index: u64) -> Result<Option<Checkpoint>, StoreError> {
        self.inner().written.store.checkpoint(group, index)
    }

    fn write(&self, ops: &[WriteOp]) -> Result<(), StoreError> {
        let mut inner = self.inner();
        ops.iter().for_each(|op| inner.written.apply(op));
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
