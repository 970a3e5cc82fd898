//! The latest record of a key in a partition of a compacted topic.
//!
//! An index in memory maps the hashes of keys to their last offsets. Only lookups build it: each
//! first adds the records that were committed since the previous one. Committed records never
//! change, so the index remains true under any leader. Retention and compaction only remove
//! records, and a lookup notices that when it reads the indexed offset.

use crate::error::{Error, ErrorKind};
use crate::memory::unpack::{LogRecord, Unpacked, Unpacker};
use crate::memory::{Pool, Reservation};
use crate::runtime::view::PartitionReader;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio::time::Instant;
use weir_core::ids::RaftGroupId;
use weir_core::replica::tail::LogBatch;
use weir_records::Keyed;

/// Time without a lookup after which an index gives way to another one.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// Time after which an index that did not fit is built again, even without more memory.
const REBUILD_AFTER: Duration = Duration::from_secs(600);
/// Bytes of a log that are read at a time, but at least one batch.
const STEP_BYTES: usize = if cfg!(test) { 256 } else { 1 << 20 };
/// Limit of the steps that all lookups have in memory.
const STEPS_MAX: usize = 4;

/// The indexes of the partitions in which keys were looked up.
pub(crate) struct KeyIndexes {
    partitions: Mutex<HashMap<RaftGroupId, Arc<tokio::sync::Mutex<KeyIndex>>>>,
    /// an item for each key
    keys: Pool,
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
    reservation: Option<Reservation>,
    used: Option<Instant>,
    /// the number of keys that did not fit, and when
    overflow: Option<(usize, Instant)>,
}

/// The search for one key in the records that an index lacks.
struct Search {
    indexes: Arc<KeyIndexes>,
    /// `None` once the keys have not fitted
    index: Option<OwnedMutexGuard<KeyIndex>>,
    hash: u64,
    found: Option<u64>,
}

impl KeyIndexes {
    /// Creates indexes whose keys come from a pool.
    pub(crate) fn new(keys: Pool) -> Self {
        Self {
            partitions: Mutex::default(),
            keys,
            steps: Semaphore::new(STEPS_MAX),
            hasher: RandomState::new(),
        }
    }
}

impl KeyIndexes {
    /// Finds the last record with a key. `charge` receives the bytes that are read for this lookup
    /// alone, because the keys do not fit into the index. The record shares the memory of its
    /// batch.
    pub(crate) async fn latest(
        self: &Arc<Self>,
        log: &PartitionReader,
        unpacker: &Unpacker,
        key: &[u8],
        charge: &(dyn Fn(usize) + Sync),
    ) -> Result<Option<LogRecord>, Error> {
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
    ) -> Result<Option<u64>, Error> {
        let mut index = self.of(log.group).lock_owned().await;
        let hash = self.hasher.hash_one(key);
        index.used = Some(Instant::now());
        let found = index.offsets.get(&hash).copied();
        let mut next = index.end;
        index.overflow = index.overflow.filter(|(keys, at)| !self.may_fit(*keys, *at));
        let index = index.overflow.is_none().then_some(index);
        let mut search = Search { indexes: self.clone(), index, hash, found };
        let mut end = log.tail.stable_offset();
        let mut uncharged_bytes = 0;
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
                uncharged_bytes += batch.data.len();
                next = batch.end_offset();
                let data = batch.data.clone();
                let unpacked = unpacker.decode(&batch.data).await;
                search = unpacker.run_decoding(&data, move || search.add(&batch, &unpacked)).await;
                if search.index.is_none() {
                    charge(std::mem::take(&mut uncharged_bytes));
                }
            }
        }
        Ok(search.found)
    }

    /// Reads the record at an offset, unless retention or compaction has removed it. Fails if
    /// its batch cannot be decoded.
    async fn record_at(
        &self,
        log: &PartitionReader,
        unpacker: &Unpacker,
        offset: u64,
    ) -> Result<Option<LogRecord>, Error> {
        let _step = self.steps.acquire().await;
        let batch = read_kept(log, offset, 0).await?.into_iter().next();
        let is_kept = |batch: &LogBatch| offset >= batch.base_offset.max(log.tail.start_offset());
        let Some(LogBatch { base_offset, append_time_ms, data, .. }) = batch.filter(is_kept) else {
            return Ok(None);
        };
        let unpacked = unpacker.decode(&data).await;
        let delta = offset - base_offset;
        if let Err(why) = &unpacked.records {
            let text = format!(
                "the batch with the key's record at offset {offset} cannot be decoded: {why}; \
                 publish the key again"
            );
            let batch = data.clone();
            let is_removed = move || {
                let _reserved = unpacked;
                let keyed = Keyed::open(&batch);
                keyed.is_ok_and(|all| all.records().all(|r| u64::from(r.offset_delta) != delta))
            };
            let is_removed = unpacker.run_decoding(&data, is_removed).await;
            return if is_removed {
                Ok(None)
            } else {
                Err(Error::new(ErrorKind::Undecodable, text))
            };
        }
        let at = unpacked.index(delta).ok();
        let record = at.and_then(|at| unpacked.records.as_ref().ok()?.get(at).cloned());
        Ok(record.map(|record| LogRecord { offset, append_time_ms, record }))
    }

    fn of(&self, group: RaftGroupId) -> Arc<tokio::sync::Mutex<KeyIndex>> {
        let known = self.partitions.lock().get(&group).cloned();
        known.unwrap_or_else(|| {
            self.evict_idle(|index| index.offsets.is_empty());
            self.partitions.lock().entry(group).or_default().clone()
        })
    }

    /// Returns false if an index has recently overflowed, and would do so again.
    fn may_fit(&self, keys: usize, overflowed: Instant) -> bool {
        self.evict_idle(|_| true);
        keys <= self.keys.free() || overflowed.elapsed() >= REBUILD_AFTER
    }

    /// Reserves one key, if necessary from idle indexes.
    fn reserve_key(&self) -> Option<Reservation> {
        let take = || self.keys.try_take(1);
        take().or_else(|| {
            self.evict_idle(|_| true);
            take()
        })
    }

    /// Drops the selected ones among the idle indexes, which include those of deleted topics.
    fn evict_idle(&self, is_selected: impl Fn(&KeyIndex) -> bool) {
        let is_idle = |index: &KeyIndex| index.used.is_none_or(|used| used.elapsed() >= IDLE_MAX);
        let mut partitions = self.partitions.lock();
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
    /// Sets the offset of a key. Returns false if the key is new and the pool is full.
    fn insert(&mut self, hash: u64, offset: u64, indexes: &KeyIndexes) -> bool {
        if self.offsets.insert(hash, offset).is_some() {
            return true;
        }
        let Some(mut more) = indexes.reserve_key() else { return false };
        match &mut self.reservation {
            Some(held) => held.merge(&mut more),
            empty => *empty = Some(more),
        }
        true
    }
}

impl Search {
    /// Takes the records of the next batch. It skips only one that compaction cannot read either.
    fn add(mut self, batch: &LogBatch, unpacked: &Unpacked) -> Self {
        if let Ok(records) = &unpacked.records {
            for (delta, record) in (0..).map_while(|at| unpacked.delta(at)).zip(records) {
                self.add_key(record.key.as_deref(), batch.base_offset + delta);
            }
        } else if let Ok(keyed) = Keyed::open(&batch.data) {
            // These supersede earlier records, although their headers cannot be decoded.
            for record in keyed.records() {
                self.add_key(record.key, batch.base_offset + u64::from(record.offset_delta));
            }
        }
        if let Some(index) = &mut self.index {
            index.end = batch.end_offset();
            index.used = Some(Instant::now());
        }
        self
    }

    fn add_key(&mut self, key: Option<&[u8]>, offset: u64) {
        let Some(key) = key else { return };
        let hash = self.indexes.hasher.hash_one(key);
        if hash == self.hash {
            self.found = Some(offset);
        }
        // An index that is full begins again later, without the keys that are gone by then.
        let full = self.index.take_if(|index| !index.insert(hash, offset, &self.indexes));
        if let Some(mut index) = full {
            let overflow = Some((index.offsets.len(), Instant::now()));
            *index = KeyIndex { used: index.used, overflow, ..Default::default() };
        }
    }
}

/// Reads batches from an offset on, or from the start of the log if that is later.
async fn read_kept(
    log: &PartitionReader,
    offset: u64,
    bytes_max: usize,
) -> Result<Vec<LogBatch>, Error> {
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
