//! The latest record of a key in a partition of a compacted topic.
//!
//! An index in memory maps the hashes of keys to their last offsets. Only lookups build it: each
//! first adds the records that were committed since the previous one. Committed records never
//! change, so the index remains true under any leader. Retention and compaction only remove
//! records, and a lookup notices that when it reads the indexed offset.

use crate::broker::Broker;
use crate::error::{Error, ErrorKind};
use crate::fetch::{LogRecord, Position};
use crate::login::lock;
use crate::quota::{Charge, Usage};
use crate::subscribe::dispatcher::owned;
use crate::unpack::{Unpacked, Unpacker};
use crate::view::PartitionReader;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use weir_core::ids::RaftGroupId;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::StoreError;
use weir_security::{Action, Resource, Session};

/// Limit of the keys in all indexes of a broker. Each takes about 30 bytes.
const KEYS_MAX: usize = 2 << 20;
/// Time without a lookup after which an index gives way to another one.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Bytes of a log that are read at a time, but at least one batch.
const STEP_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };
/// Limit of the steps that all lookups have in memory.
const STEPS_MAX: usize = 4;

/// The indexes of the partitions in which keys were looked up.
pub(crate) struct KeyIndexes {
    partitions: Mutex<HashMap<RaftGroupId, Arc<tokio::sync::Mutex<KeyIndex>>>>,
    /// a permit for each key
    room: Arc<Semaphore>,
    /// a permit for each step
    steps: Semaphore,
    /// SipHash with a secret key, so that publishers cannot make two keys collide
    hasher: RandomState,
}

/// The last offset of each key among the records before `end`.
#[derive(Default)]
struct KeyIndex {
    offsets: BTreeMap<u64, u64>,
    end: u64,
    room: Option<OwnedSemaphorePermit>,
    used: Option<Instant>,
}

/// The search for one key in the records that an index lacks.
struct Search {
    indexes: Arc<KeyIndexes>,
    /// `None` once the keys have not fitted
    index: Option<OwnedMutexGuard<KeyIndex>>,
    hash: u64,
    found: Option<u64>,
}

impl Broker {
    /// Returns the last record with a key in a partition led here, which may be a tombstone. The
    /// offset of the position is not used. Fails unless the topic is compacted.
    pub fn latest<'a>(
        &'a self,
        session: &'a Session,
        of: &'a Position,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<LogRecord>, Error>> {
        Box::pin(async move {
            let (engine, generation) = (&self.engine, self.engine.access.generation());
            let (found, log) = self.open(session, of).await?;
            if !found.needs_keys {
                let text = format!("topic {} is not compacted; set its cleanup policy", of.topic);
                return Err(Error::new(ErrorKind::NotCompacted, text));
            }
            engine.quotas.admit(Charge::call(session, Usage::Read(0))).await?;
            let (term, charge) =
                (log.serving(), |bytes| engine.quotas.settle(&session.principal, bytes, 0));
            let latest = engine.key_indexes.latest(&log, &engine.unpacker, key, &charge).await;
            // The replica of a former leader may have been replaced while it was read.
            if term.is_none() || log.serving() != term {
                return Err(engine.view.not_leader(log.group));
            }
            if generation != engine.access.generation() {
                engine.authorize(session, Action::Read, Resource::Topic(&of.topic))?;
            }
            let latest = latest?;
            if let Some(LogRecord { record, .. }) = &latest {
                let bytes = weir_records::encoded_bytes_max(record);
                charge(bytes);
                engine.metrics.delivered(&found.topic, 1, bytes as u64);
            }
            Ok(latest)
        })
    }
}

impl Default for KeyIndexes {
    fn default() -> Self {
        Self {
            partitions: Mutex::default(),
            room: Arc::new(Semaphore::new(KEYS_MAX)),
            steps: Semaphore::new(STEPS_MAX),
            hasher: RandomState::new(),
        }
    }
}

impl KeyIndexes {
    /// Finds the last record with a key. `charge` receives the bytes that are read for this lookup
    /// alone, because the keys do not fit into the index.
    async fn latest(
        self: &Arc<Self>,
        log: &PartitionReader,
        unpacker: &Unpacker,
        key: &[u8],
        charge: &(dyn Fn(usize) + Sync),
    ) -> Result<Option<LogRecord>, StoreError> {
        let mut removed = None;
        loop {
            let found = self.last_offset(log, unpacker, key, charge).await?;
            let Some(offset) = found.filter(|_| found != removed) else { return Ok(None) };
            if let Some(found) = self.record_at(log, unpacker, offset).await? {
                return Ok((found.record.key.as_deref() == Some(key)).then_some(found));
            }
            // The key is gone, unless a record that was committed meanwhile has superseded it.
            removed = found;
        }
    }

    /// Brings the index of a partition up to date, and returns the last offset that a key had.
    /// A cancelled call keeps its progress.
    async fn last_offset(
        self: &Arc<Self>,
        log: &PartitionReader,
        unpacker: &Unpacker,
        key: &[u8],
        charge: &(dyn Fn(usize) + Sync),
    ) -> Result<Option<u64>, StoreError> {
        let (mut index, hash) = (self.of(log.group).lock_owned().await, self.hasher.hash_one(key));
        index.used = Some(Instant::now());
        let (found, mut next) = (index.offsets.get(&hash).copied(), index.end);
        let mut search = Search { indexes: self.clone(), index: Some(index), hash, found };
        let mut end = log.tail.stable_offset();
        while next < end {
            let _step = self.steps.acquire().await;
            let batches = read_kept(log, next, STEP_BYTES).await?;
            if batches.is_empty() {
                break; // retention has removed all records
            }
            for batch in batches {
                // The key may have been removed here for a record beyond the former end.
                if batch.base_offset > next || weir_records::is_compacted(&batch.data) {
                    end = log.tail.stable_offset();
                }
                if search.index.is_none() {
                    charge(batch.data.len());
                }
                next = batch.end_offset();
                let (data, unpacked) = (batch.data.clone(), unpacker.decode(&batch.data).await);
                search = unpacker.run_decoding(&data, move || search.add(&batch, &unpacked)).await;
            }
        }
        Ok(search.found)
    }

    /// Reads the record at an offset, unless retention or compaction has removed it.
    async fn record_at(
        &self,
        log: &PartitionReader,
        unpacker: &Unpacker,
        offset: u64,
    ) -> Result<Option<LogRecord>, StoreError> {
        let _step = self.steps.acquire().await;
        let batch = read_kept(log, offset, 0).await?.into_iter().next();
        let is_kept = |batch: &LogBatch| offset >= batch.base_offset.max(log.tail.start_offset());
        let Some(LogBatch { base_offset, append_time_ms, data, .. }) = batch.filter(is_kept) else {
            return Ok(None);
        };
        let unpacked = unpacker.decode(&data).await;
        let at = unpacked.index(offset - base_offset).ok();
        let record = at.and_then(|at| unpacked.records.as_ref().ok()?.get(at).cloned());
        Ok(record.map(|record| LogRecord { offset, append_time_ms, record: owned(record) }))
    }

    fn of(&self, group: RaftGroupId) -> Arc<tokio::sync::Mutex<KeyIndex>> {
        let known = lock(&self.partitions).get(&group).cloned();
        known.unwrap_or_else(|| {
            self.evict_idle(|index| index.offsets.is_empty());
            lock(&self.partitions).entry(group).or_default().clone()
        })
    }

    /// Takes the room for one key, if necessary from idle indexes.
    fn take_room(&self) -> Option<OwnedSemaphorePermit> {
        let take = || self.room.clone().try_acquire_owned().ok();
        take().or_else(|| {
            self.evict_idle(|_| true);
            take()
        })
    }

    /// Drops the selected ones among the idle indexes, which include those of deleted topics.
    fn evict_idle(&self, is_selected: impl Fn(&KeyIndex) -> bool) {
        let is_idle = |index: &KeyIndex| index.used.is_none_or(|used| used.elapsed() >= IDLE_MAX);
        let mut partitions = lock(&self.partitions);
        let evicted = partitions.extract_if(|_, index| {
            Arc::strong_count(index) == 1
                && index.try_lock().is_ok_and(|index| is_idle(&index) && is_selected(&index))
        });
        let evicted: Vec<_> = evicted.collect();
        drop(partitions);
        drop(evicted); // takes long, and so must not hold the lock
    }
}

impl KeyIndex {
    /// Sets the offset of a key. Returns false if the key is new and there is no room.
    fn insert(&mut self, hash: u64, offset: u64, indexes: &KeyIndexes) -> bool {
        if self.offsets.insert(hash, offset).is_some() {
            return true;
        }
        let Some(more) = indexes.take_room() else { return false };
        match &mut self.room {
            Some(room) => room.merge(more),
            empty => *empty = Some(more),
        }
        true
    }
}

impl Search {
    /// Takes the records of the next batch. As all readers, it skips one that cannot be decoded.
    fn add(mut self, batch: &LogBatch, unpacked: &Unpacked) -> Self {
        let offsets = (0..).map_while(|at| Some(batch.base_offset + unpacked.delta(at)?));
        for (offset, record) in offsets.zip(unpacked.records.iter().flatten()) {
            let Some(key) = record.key.as_deref() else { continue };
            let hash = self.indexes.hasher.hash_one(key);
            if hash == self.hash {
                self.found = Some(offset);
            }
            // An index that is full begins again at the next lookup, without the keys that are
            // gone by then.
            let full = self.index.take_if(|index| !index.insert(hash, offset, &self.indexes));
            if let Some(mut index) = full {
                *index = KeyIndex::default();
            }
        }
        if let Some(index) = &mut self.index {
            (index.end, index.used) = (batch.end_offset(), Some(Instant::now()));
        }
        self
    }
}

/// Reads batches from an offset on, or from the start of the log if that is later.
async fn read_kept(
    log: &PartitionReader,
    offset: u64,
    bytes_max: usize,
) -> Result<Vec<LogBatch>, StoreError> {
    loop {
        let from = offset.max(log.tail.start_offset());
        let batches = log.read(from, bytes_max).await;
        if batches.is_ok() || from >= log.tail.start_offset() {
            return batches;
        }
    }
}

#[cfg(test)]
mod tests;
