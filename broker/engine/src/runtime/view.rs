//! State that the core publishes for the rest of the broker: metadata, leaders, and the tails and
//! high watermarks of partitions.

use super::blocking::run_blocking;
use super::clock::Clock;
use crate::error::{Error, ErrorKind};
use crate::memory::budget::WINDOW_BYTES;
use crate::memory::{Pool, Rule};
use crate::read::cold_store::ColdStore;
use crate::read::emptied::EmptiedRuns;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use weir_core::effects::Now;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::outages::Outages;
use weir_core::node::incarnation::Startup;
use weir_core::rate::Bucket;
use weir_core::replica::log::GroupLog;
use weir_core::replica::tail::{Isolation, LogBatch, Tail};
use weir_core::storage::{Store, StoreError};
use weir_records::{is_compacted, is_emptied};

/// Limit of the reads of one request that find only batches without records. They pass about half a
/// million batches.
const EMPTIED_READS_MAX: usize = if cfg!(test) { 2 } else { 256 };
/// Size of such a read after the first one, in bytes.
const EMPTIED_READ_BYTES: usize = if cfg!(test) { 128 } else { 256 << 10 };

/// Pauses after which a reader tries a damaged entry again while it is being repaired, in ms.
const REPAIR_PAUSES_MS: [u64; 9] = [10, 20, 40, 80, 160, 320, 640, 1_280, 2_560];

/// Reports damaged data that a reader found in a Raft group.
pub type ReportDamage = Arc<dyn Fn(RaftGroupId, StoreError) + Send + Sync>;

/// Progress of a partition with a replica here.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    /// One past the last record that is known to be committed.
    pub high_watermark: u64,
    /// The term in which this broker leads the partition and has applied everything that was
    /// committed before it; see [`weir_core::replica::Replica::serves`].
    pub serving: Option<u64>,
}

/// Reads a partition with a replica here.
#[derive(Clone)]
pub struct PartitionReader {
    /// Raft group of the partition.
    pub group: RaftGroupId,
    /// Recent entries in memory.
    pub tail: Arc<Tail>,
    /// Changes with the high watermark and with leadership.
    pub progress: watch::Receiver<Progress>,
    /// What it sees of open and aborted transactions.
    pub isolation: Isolation,
    /// Summaries of the record timestamps, which `search.rs` adds on demand.
    pub(crate) spans: Spans,
    emptied: Arc<EmptiedRuns>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) shared: Arc<Shared>,
}

/// What the readers of all partitions share.
pub(crate) struct Shared {
    pub(crate) cold: OnceLock<Box<dyn ColdStore>>,
    report_damage: ReportDamage,
    /// bytes of the batches that they have read, by [`Source`]
    read_bytes: [AtomicU64; 3],
}

#[derive(Clone, Copy)]
enum Source {
    Memory,
    Store,
    Archive,
}

/// Consecutive committed batches, and their largest record timestamp.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) offsets: std::ops::Range<u64>,
    pub(crate) max_timestamp_ms: i64,
}

/// Adjacent spans of a partition, in order.
pub(crate) type Spans = Arc<tokio::sync::Mutex<Vec<Span>>>;

impl PartitionReader {
    /// The term in which this broker serves the partition; `None` if it does not.
    pub fn serving(&self) -> Option<u64> {
        self.progress.borrow().serving
    }

    /// Returns a reader of the same partition that sees all records.
    pub(crate) fn uncommitted(&self) -> Self {
        Self { isolation: Isolation::Uncommitted, ..self.clone() }
    }

    /// Reads committed batches from `offset` on: recent ones from memory, others from the store or
    /// the archive.
    pub async fn read(&self, offset: u64, bytes_max: usize) -> Result<Vec<LogBatch>, Error> {
        let (batches, source) = match self.read_recent(offset, bytes_max) {
            Some(batches) => (batches, Source::Memory),
            None => self.read_older(offset, bytes_max).await?,
        };

        let bytes = batches.iter().map(|batch| batch.data.len() as u64).sum();
        self.shared.read_bytes[source as usize].fetch_add(bytes, Ordering::Relaxed);
        self.tail.count_read(&batches);
        Ok(batches)
    }

    /// Returns the append time of the first kept record from `offset` on, for measurements. It
    /// does not count as a read, and is an estimate for a cold record.
    pub(crate) async fn append_time_ms(&self, offset: u64) -> Option<u64> {
        let offset = offset.max(self.tail.start_offset());
        if let Some(time_ms) = self.cold_time_ms(offset) {
            return Some(time_ms);
        }

        let batches = match self.read_recent(offset, 1) {
            Some(batches) => batches,
            None => self.read_older(offset, 1).await.ok()?.0,
        };
        batches.first().map(|batch| batch.append_time_ms)
    }

    /// A local cut voids a read that it overtakes.
    fn read_recent(&self, offset: u64, bytes_max: usize) -> Option<Vec<LogBatch>> {
        self.tail.batches_for(self.isolation, offset, bytes_max).filter(|_| !self.is_cold(offset))
    }

    /// Waits for the repair of a damaged entry, so that clients do not notice it.
    async fn read_older(
        &self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<(Vec<LogBatch>, Source), Error> {
        let mut pauses = REPAIR_PAUSES_MS.iter();
        loop {
            if self.is_cold(offset)
                && let Some(batches) = Box::pin(self.read_cold(offset, bytes_max)).await?
            {
                return Ok((batches, Source::Archive));
            }

            let read = self.read_stored(offset, bytes_max).await;
            if self.is_cold(offset) {
                continue; // a local cut has overtaken the read
            }
            if let Err(error) = &read
                && error.is_damage()
            {
                (self.shared.report_damage)(self.group, error.clone());
            }

            match (read, pauses.next()) {
                (Err(StoreError::Damaged { index, .. }), Some(ms))
                    if self.tail.expects_repair(index) =>
                {
                    Box::pin(tokio::time::sleep(Duration::from_millis(*ms))).await;
                }
                (read, _) => return Ok((read?, Source::Store)),
            }
        }
    }

    async fn read_stored(
        &self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, StoreError> {
        let this = self.clone();
        let read = run_blocking(move || {
            this.tail.read_stored(&*this.store, this.group, this.isolation, offset, bytes_max)
        });
        read.await.map_err(|e| StoreError::Io(e.to_string()))?
    }

    /// As [`Self::read`], for clients, some of which move on only if they receive a record at or
    /// after `offset`. Batches that compaction or an abort has emptied are left out. A compacted
    /// batch that begins before `offset` is followed by the next one, even beyond `bytes_max`.
    pub async fn read_records(
        &self,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, Error> {
        let mut batches = self.read(offset, bytes_max).await?;
        if batches.iter().any(|batch| is_compacted(&batch.data)) {
            batches = Box::pin(self.skip_emptied(batches, bytes_max)).await?;
            if let [only] = &batches[..]
                && only.base_offset < offset
                && is_compacted(&only.data)
            {
                let next = Box::pin(self.read(only.end_offset(), 0)).await?;
                batches.extend(Box::pin(self.skip_emptied(next, 0)).await?);
            }
        }
        Ok(batches)
    }

    /// Removes emptied batches, and reads on while there are no others. At the end of the log, or
    /// after a bounded number of reads, it returns the last emptied one. The next request for these
    /// offsets continues behind that.
    async fn skip_emptied(
        &self,
        mut batches: Vec<LogBatch>,
        bytes_max: usize,
    ) -> Result<Vec<LogBatch>, Error> {
        let start = batches.first().map_or(0, |batch| batch.base_offset);
        for reads in 0.. {
            let last = batches.pop_if(|batch| is_emptied(&batch.data));
            batches.retain(|batch| !is_emptied(&batch.data));
            let Some(last) = last.filter(|_| batches.is_empty()) else { break };
            let next = self.emptied.skip(last.end_offset());
            if reads == EMPTIED_READS_MAX {
                self.emptied.add(start..next, self.tail.start_offset());
                return Ok(vec![last]);
            }
            batches = self.read(next, EMPTIED_READ_BYTES).await?;
            if batches.is_empty() {
                return Ok(vec![last]);
            }
        }
        let mut bytes = 0;
        let fits = |batch: &&LogBatch| {
            bytes += batch.data.len();
            bytes <= bytes_max
        };
        batches.truncate(batches.iter().take_while(fits).count().max(1));
        Ok(batches)
    }
}

struct Slot {
    tail: Arc<Tail>,
    progress: watch::Sender<Progress>,
    spans: Spans,
    emptied: Arc<EmptiedRuns>,
    store: Arc<dyn Store>,
    window: Pool,
}

/// Current state of this broker, as its core has applied it.
pub struct BrokerView {
    /// Id of this broker; 0 before it has joined a cluster.
    pub broker: BrokerId,
    /// Time without progress although work is pending, in ms; see
    /// [`weir_core::node::Node::stalled_for_ms`].
    pub stalled_ms: AtomicU64,
    /// See [`weir_core::node::Node::clock_correction_ms`].
    pub(crate) clock_correction_ms: AtomicI64,
    pub(crate) doubts_controller: AtomicBool,
    /// Number of replicas here that have not yet applied everything that was committed before this
    /// broker started; see `catch_up.rs`.
    pub lacking: AtomicUsize,
    /// Incarnation of this broker's data, as stored on its disk; 0 while it does not take part.
    pub incarnation: AtomicU64,
    /// whether this broker takes part, and the brokers whose volumes are known to be rolled back
    startup: RwLock<(Startup, BTreeSet<BrokerId>)>,
    outages: RwLock<Outages>,
    /// rate limits of partitions led here whose publishers are slowed
    paces: RwLock<HashMap<RaftGroupId, Arc<Mutex<Bucket>>>>,
    /// number of entries in `paces`
    slowed: AtomicUsize,
    /// The metadata as applied here.
    pub metadata: watch::Sender<Arc<Metadata>>,
    /// Whether the metadata is known to be outdated. The lock of `metadata` covers it.
    is_outdated: AtomicBool,
    is_current: AtomicBool,
    /// Replicas here that could not be opened and that no other broker replaces; the broker serves
    /// without them.
    pub not_opened: HashSet<RaftGroupId>,
    /// The strays that this broker has found last.
    pub strays: RwLock<Vec<Stray>>,
    hides_addresses: OnceLock<BrokerTest>,
    leaders: RwLock<HashMap<RaftGroupId, (u64, BrokerId)>>,
    /// Changes when any existing group loses its leader.
    pub(crate) leader_losses: watch::Sender<()>,
    /// Changes with the leader of any group.
    pub(super) leader_changes: watch::Sender<()>,
    /// When the metadata group last lost its leader without a known successor.
    pub(super) controller_lost_at: Mutex<Option<Instant>>,
    /// Highest term of any leader since this broker's start.
    pub(crate) term_max: AtomicU64,
    partitions: RwLock<HashMap<RaftGroupId, Slot>>,
    store: Arc<dyn Store>,
    shared: Arc<Shared>,
    clock: Clock,
}

type BrokerTest = Box<dyn Fn(&crate::model::Broker) -> bool + Send + Sync>;

/// A configured peer or a lost member that serves clients without this broker's cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stray {
    /// Its name.
    pub name: String,
    /// The cluster that it serves. With the same id, it has another history.
    pub cluster_id: String,
}

/// A slowed publisher checks its limit at least this often, in ms.
const PACE_WAIT_MS_MAX: u64 = 200;

impl BrokerView {
    /// Creates the view of a broker before its core starts.
    pub fn new(
        broker: BrokerId,
        store: Arc<dyn Store>,
        report_damage: ReportDamage,
        clock: Clock,
        not_opened: HashSet<RaftGroupId>,
    ) -> Self {
        let (metadata, _) = watch::channel(Arc::default());
        Self {
            broker,
            stalled_ms: AtomicU64::new(0),
            clock_correction_ms: AtomicI64::new(0),
            doubts_controller: AtomicBool::new(false),
            lacking: AtomicUsize::new(usize::MAX),
            incarnation: AtomicU64::new(0),
            startup: RwLock::default(),
            outages: RwLock::default(),
            paces: RwLock::default(),
            slowed: AtomicUsize::new(0),
            metadata,
            is_outdated: AtomicBool::new(false),
            is_current: AtomicBool::new(false),
            not_opened,
            strays: RwLock::default(),
            hides_addresses: OnceLock::new(),
            leaders: RwLock::default(),
            leader_losses: Default::default(),
            leader_changes: Default::default(),
            controller_lost_at: Mutex::default(),
            term_max: AtomicU64::new(0),
            partitions: RwLock::default(),
            store,
            shared: Arc::new(Shared {
                cold: OnceLock::new(),
                report_damage,
                read_bytes: Default::default(),
            }),
            clock,
        }
    }

    /// Whether this broker takes part in the cluster, or why not.
    pub fn startup(&self) -> Startup {
        self.startup.read().0
    }

    /// Brokers whose volumes are known to be rolled back.
    pub fn rolled_back(&self) -> BTreeSet<BrokerId> {
        self.startup.read().1.clone()
    }

    /// Publishes the values that have changed; `None` keeps the current one.
    pub fn set_startup(&self, startup: Option<Startup>, rolled_back: Option<BTreeSet<BrokerId>>) {
        let mut held = self.startup.write();
        held.0 = startup.unwrap_or(held.0);
        if let Some(rolled_back) = rolled_back {
            held.1 = rolled_back;
        }
    }

    /// Brokers that are silent or have a full disk.
    pub fn outages(&self) -> Outages {
        self.outages.read().clone()
    }

    pub(crate) fn set_outages(&self, outages: Outages) {
        *self.outages.write() = outages;
    }

    pub(crate) fn set_pace(&self, group: RaftGroupId, limit: Option<u64>, now_ms: u64) {
        let mut paces = self.paces.write();
        match limit {
            // the burst is 50 ms of the rate
            Some(limit) => {
                paces.insert(group, Arc::new(Mutex::new(Bucket::new(limit, limit / 20, now_ms))))
            }
            None => paces.remove(&group),
        };
        self.slowed.store(paces.len(), Ordering::Release);
    }

    /// Waits until `bytes` may be published to a partition whose publishers are slowed; returns at
    /// once for other partitions.
    pub async fn keep_pace(&self, group: RaftGroupId, bytes: usize) {
        while self.slowed.load(Ordering::Acquire) > 0 {
            let pace = self.paces.read().get(&group).cloned();
            let Some(pace) = pace else { return };
            let wait_ms = {
                let mut bucket = pace.lock();
                if bucket.available(self.now().mono_ms) > 0 {
                    bucket.take(bytes as u64);
                    return;
                }
                bucket.wait_ms().unwrap_or(0).clamp(1, PACE_WAIT_MS_MAX)
            };
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
        }
    }

    /// Current time of the core. Its log time does not follow a wall clock that is set meanwhile.
    pub fn now(&self) -> Now {
        self.clock.now()
    }

    /// The append time that a record would get now, in ms since the epoch. If this broker's clock
    /// is wrong, it is the time of the others.
    pub(crate) fn stamp_ms(&self) -> u64 {
        self.now().log_ms.saturating_add_signed(self.clock_correction_ms.load(Ordering::Relaxed))
    }

    /// The store of this broker, for reading.
    pub(crate) fn store(&self) -> Arc<dyn Store> {
        self.store.clone()
    }

    /// Current metadata.
    pub fn metadata(&self) -> Arc<Metadata> {
        self.metadata.borrow().clone()
    }

    /// Metadata by which messages may be filtered, and so acknowledged without a delivery.
    pub(crate) fn recent_metadata(&self) -> Result<Arc<Metadata>, Error> {
        let metadata = self.metadata.borrow();
        if self.is_outdated.load(Ordering::Relaxed) {
            let text = "broker not ready: its metadata has not caught up; retry";
            return Err(Error::new(ErrorKind::NotReady, text));
        }
        Ok(metadata.clone())
    }

    /// Returns true if metadata that is read from now on contains every change from before this
    /// broker's start, so that its policies and credentials may be trusted. Receivers of
    /// `metadata` are notified when the result changes.
    pub fn is_metadata_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    #[cfg(test)]
    pub(crate) fn set_metadata(
        &self,
        metadata: Arc<Metadata>,
        is_outdated: bool,
        is_current: bool,
    ) {
        self.set_metadata_with(metadata, is_outdated, is_current, || {});
    }

    /// Publishes metadata. Its readers wait while `meanwhile` runs.
    pub(crate) fn set_metadata_with(
        &self,
        metadata: Arc<Metadata>,
        is_outdated: bool,
        is_current: bool,
        meanwhile: impl FnOnce(),
    ) {
        self.metadata.send_modify(|current| {
            meanwhile();
            self.is_outdated.store(is_outdated, Ordering::Relaxed);
            *current = metadata;
            self.is_current.store(is_current, Ordering::Release);
        });
    }

    /// Reader of a partition; `None` if it has no replica here.
    pub fn partition(&self, group: RaftGroupId) -> Option<PartitionReader> {
        let partitions = self.partitions.read();
        let slot = partitions.get(&group)?;
        let tail = slot.tail.clone();
        let progress = slot.progress.subscribe();
        Some(PartitionReader {
            group,
            tail,
            progress,
            isolation: Isolation::Committed,
            spans: slot.spans.clone(),
            emptied: slot.emptied.clone(),
            store: slot.store.clone(),
            shared: self.shared.clone(),
        })
    }

    /// Recent entries of all replicas here.
    pub(crate) fn tails(&self) -> Vec<(RaftGroupId, Arc<Tail>)> {
        self.partitions.read().iter().map(|(id, slot)| (*id, slot.tail.clone())).collect()
    }

    /// Bytes of batches that were read since the start, from memory, the store and the archive.
    pub(crate) fn read_bytes(&self) -> [u64; 3] {
        self.shared.read_bytes.each_ref().map(|total| total.load(Ordering::Relaxed))
    }

    /// Lets readers read cold records. Only the first call has an effect.
    pub fn set_cold_store(&self, store: Box<dyn ColdStore>) {
        let _ = self.shared.cold.set(store);
    }

    /// The window of a partition; see `admission.rs`. Without a replica here it is a new one,
    /// because the core refuses the batch anyway.
    pub(crate) fn window(&self, group: RaftGroupId) -> Pool {
        let partitions = self.partitions.read();
        partitions
            .get(&group)
            .map_or_else(|| Pool::of_bytes(WINDOW_BYTES, Rule::InOrder), |slot| slot.window.clone())
    }

    /// Start of the log of a partition; 0 if it has no replica here.
    pub(crate) fn start_offset(&self, group: RaftGroupId) -> u64 {
        let partitions = self.partitions.read();
        partitions.get(&group).map_or(0, |slot| slot.tail.start_offset())
    }

    /// Leader of a Raft group, if it is known.
    pub fn leader(&self, group: RaftGroupId) -> Option<BrokerId> {
        self.leader_with_epoch(group).map(|(broker, _)| broker)
    }

    /// Leader of a Raft group and its epoch, which is its Raft term. Both come from one read, so a
    /// change of leaders cannot separate them.
    pub fn leader_with_epoch(&self, group: RaftGroupId) -> Option<(BrokerId, u64)> {
        let leaders = self.leaders.read();
        leaders.get(&group).map(|(term, broker)| (*broker, *term))
    }

    /// Keeps the addresses of some members from clients. On a copy of a volume, they would lead to
    /// the original cluster. Only the first call has an effect.
    pub fn hide_addresses_if(&self, is_outdated: BrokerTest) {
        let _ = self.hides_addresses.set(is_outdated);
    }

    /// Returns true if clients may get the addresses of a member.
    pub fn shows_addresses(&self, member: &crate::model::Broker) -> bool {
        !self.hides_addresses.get().is_some_and(|hides| hides(member))
    }

    /// Error that names the leader of a Raft group to a client.
    pub fn not_leader(&self, group: RaftGroupId) -> Error {
        let metadata = self.metadata();
        let leader = self.leader(group).filter(|b| *b != self.broker);
        let leader = leader.and_then(|b| metadata.broker(b)).filter(|b| self.shows_addresses(b));
        Error::not_leader(leader.map(|b| b.client_address.clone()))
    }

    /// Returns true if this broker leads a Raft group and accepts publishes. What it reports about
    /// the log is complete only once it [serves](Progress::serving) the group.
    pub fn leads(&self, group: RaftGroupId) -> bool {
        self.leader(group) == Some(self.broker)
    }

    /// Returns true if this broker leads a Raft group and has applied everything that was committed
    /// before its term.
    pub fn serves(&self, group: RaftGroupId) -> bool {
        let partitions = self.partitions.read();
        partitions.get(&group).is_some_and(|slot| slot.progress.borrow().serving.is_some())
    }

    /// Leader of the metadata group, if it is known.
    pub fn controller(&self) -> Option<BrokerId> {
        self.leader(METADATA_GROUP)
    }

    /// See [`weir_core::replica::Replica::doubts_leader`], for the metadata group.
    pub fn doubts_controller(&self) -> bool {
        self.doubts_controller.load(Ordering::Acquire)
    }

    pub(crate) fn set_leader(
        &self,
        group: RaftGroupId,
        leader: Option<(u64, BrokerId)>,
        serving: Option<u64>,
    ) {
        let mut leaders = self.leaders.write();
        let before = match leader {
            Some(leader) => leaders.insert(group, leader),
            None => leaders.remove(&group),
        };
        if group == METADATA_GROUP && before.is_some() && leader.is_none() {
            // under the lock, so that a task that finds no leader also finds this time
            *self.controller_lost_at.lock() = Some(Instant::now());
        }
        drop(leaders);

        if before.is_some() && before != leader && self.metadata().assignment(group).is_some() {
            self.leader_losses.send_replace(());
        }
        self.term_max.fetch_max(leader.map_or(0, |(term, _)| term), Ordering::Relaxed);
        self.progressed(group, |progress| progress.serving = serving);
        if before != leader {
            self.leader_changes.send_replace(());
        }
    }

    pub(crate) fn set_partition(&self, group: RaftGroupId, log: Option<&GroupLog>) {
        let mut partitions = self.partitions.write();
        let gone = match log {
            Some(log) => {
                let tail = log.tail().clone();
                let (progress, _) = watch::channel(Progress {
                    high_watermark: tail.high_watermark(),
                    serving: None,
                });
                let slot = Slot {
                    tail,
                    progress,
                    spans: Spans::default(),
                    emptied: Arc::default(),
                    store: log.store().clone(),
                    window: Pool::of_bytes(WINDOW_BYTES, Rule::InOrder),
                };
                partitions.insert(group, slot)
            }
            None => partitions.remove(&group),
        };
        if let Some(gone) = gone {
            // remaining readers must not mistake this replica for a leader's
            gone.progress.send_modify(|progress| progress.serving = None);
        }
    }

    pub(crate) fn advanced(&self, group: RaftGroupId, offset: u64) {
        self.progressed(group, |progress| progress.high_watermark = offset);
    }

    fn progressed(&self, group: RaftGroupId, change: impl FnOnce(&mut Progress)) {
        let partitions = self.partitions.read();
        if let Some(slot) = partitions.get(&group) {
            slot.progress.send_modify(change);
        }
    }
}
