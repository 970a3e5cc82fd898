//! A broker's core: all its replicas behind one interface of inputs and outputs. A method takes an
//! input; [`Node::take_effects`] then returns the [`Effects`]. This file passes time, and the
//! results of writes and reads, to the replicas and to the parts below, each of which owns its
//! state.
//!
//! | file | owns |
//! |---|---|
//! | `rounds.rs`, `progress.rs` | group commit, and groups that commit nothing |
//! | `liveness.rs`, `clocks.rs`, `sync_times.rs` | the other brokers: contact, clocks, disks |
//! | `neighbours.rs`, `pulses.rs` | which brokers of a large cluster get a pulse when |
//! | `leaders.rs`, `announcements.rs` | what each broker says that it leads |
//! | `quiescence.rs` | which replicas take part in ticks |
//! | `disk_pressure.rs` | free space |
//! | `catch_up.rs`, `pace.rs` | followers that are behind |
//! | `cleaner.rs`, `compaction.rs` | compaction of topics |
//! | `aborted.rs` | aborted batches that neither retention nor compaction removes |
//! | `archive.rs` | segments that are due, and the logs that a point holds |
//! | `tiering.rs` | records that leave the disks for the archive |
//! | `standby.rs` | the refusal of clients, and replicas that wait for a recovered log |
//! | `repair_state.rs`, `repair.rs` | damaged entries, and the search for their copies |
//! | `controller.rs` | what the metadata leader proposes on its own |
//! | `balancing.rs` | reports of bytes and load, and the controller's planner |
//! | `coordinators.rs` | requests and deadlines of consumer groups |
//! | `transactions.rs` | requests about transactions, and the messages of their channels |
//! | `volatile.rs`, `memory_topics.rs` | the replicas of memory topics, and their memory |
//! | `incarnation.rs`, `lineage.rs`, `outgrown.rs` | the guard against rolled-back volumes |
//! | `replacement.rs` | whether the cluster can give up the data of a broker |
//! | `shards.rs`, `handoffs.rs`, `vitals.rs`, `held_rounds.rs` | several nodes as one broker |
//!
//! The other files route inputs: `messages.rs` those of other brokers, `requests.rs` those of
//! clients. `replicas.rs` opens and removes replicas, `maintenance.rs` runs what is due as time
//! passes, `outages.rs` observes which brokers get no new replicas, and `status.rs` reports.

mod aborted;
mod announcements;
pub mod archive;
mod balancing;
mod catch_up;
mod cleaner;
mod clocks;
mod compaction;
mod controller;
mod coordinators;
mod disk_pressure;
mod handoffs;
mod held_rounds;
pub mod incarnation;
mod leaders;
mod lineage;
mod liveness;
mod maintenance;
mod memory_topics;
mod messages;
mod neighbours;
mod outages;
pub mod outgrown;
mod pace;
mod progress;
mod pulses;
mod quiescence;
mod repair;
mod repair_state;
pub mod replacement;
mod replicas;
mod requests;
mod restore;
mod rounds;
mod seals;
pub mod shards;
mod standby;
pub mod status;
mod sync_times;
pub mod tiering;
mod transactions;
mod vitals;
mod volatile;

use crate::effects::{Effects, Envelope, Fetch, HandoffKind, Now};
use crate::entry::entry_bytes;
use crate::hash::{avalanche, mix};
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use crate::limits::Limits;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::outages::Outages;
use crate::node::archive::Archiving;
use crate::node::balancing::Balancing;
use crate::node::catch_up::CatchUp;
use crate::node::cleaner::Cleaner;
use crate::node::clocks::Clocks;
use crate::node::controller::Controller;
use crate::node::disk_pressure::DiskPressure;
use crate::node::handoffs::{FirstShard, FurtherShard};
use crate::node::incarnation::{Guard, IdOrigin};
use crate::node::leaders::{Claims, KnownLeaders};
use crate::node::liveness::Liveness;
use crate::node::neighbours::Neighbours;
use crate::node::progress::Progress;
use crate::node::quiescence::Quiescence;
use crate::node::repair_state::Repairs;
use crate::node::rounds::Rounds;
use crate::node::shards::{FIRST_SHARD, Shards};
use crate::node::sync_times::Syncs;
use crate::node::tiering::ColdStart;
use crate::node::vitals::Board;
use crate::node::volatile::Volatile;
use crate::replica::{PendingPersist, Replica};
use crate::storage::{Store, StoreError, WriteOp};
use raft::eraftpb::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Limit of the ticks that are made up for at one time.
const TICKS_AT_ONCE_MAX: u64 = 4;

/// A broker's core, or one of its shards.
pub struct Node {
    broker: BrokerId,
    store: Arc<dyn Store>,
    limits: Limits,
    seed: u64,

    shard: usize,
    shards: Shards,
    board: Board,
    first: FirstShard,
    further: FurtherShard,

    now: Now,
    /// Number of the last tick.
    ticks: u64,
    /// Time of the last tick, monotonic ms.
    last_tick_ms: u64,

    meta: Arc<Metadata>,
    /// See [`Self::has_outdated_metadata`].
    is_outdated: bool,
    /// Whether the metadata is proved to contain all changes from before this broker's start.
    has_caught_up: bool,
    /// Messages of groups that the metadata does not contain yet.
    early: VecDeque<(BrokerId, Envelope)>,

    groups: BTreeMap<RaftGroupId, Replica>,
    /// Replicas that take no part, because they are quarantined or could not be opened.
    damaged: BTreeMap<RaftGroupId, ReplicaId>,
    /// Those of them that are not replaced, and the reason for which they could not be opened.
    not_opened: BTreeMap<RaftGroupId, StoreError>,
    /// The newest replica that was removed of each group. It is never created again.
    tombstones: BTreeMap<RaftGroupId, ReplicaId>,
    /// Damage that was reported and left the replica in service.
    reported_damage: BTreeSet<(RaftGroupId, String)>,
    /// Groups for which [`Alarm::CommittedLogLost`](crate::effects::Alarm) was raised, each with the
    /// monotonic time of the last such message.
    contradicted: BTreeMap<RaftGroupId, u64>,

    /// Groups whose replicas may have work.
    dirty: BTreeSet<RaftGroupId>,
    /// Whether a tick may have produced heartbeats since they were last sent during a long write.
    has_ticked: bool,
    /// Whether the next check of leaders includes quiescent groups.
    recheck_all: bool,
    /// Groups that it includes in any case.
    rechecks: BTreeSet<RaftGroupId>,
    /// The group with which the check of retention continues, while one is under way.
    retention_next: Option<RaftGroupId>,
    /// Whether a planned stop has begun.
    resigning: bool,

    archiving: Archiving,
    balancing: Balancing,
    catch_up: CatchUp,
    cleaner: Cleaner,
    clocks: Clocks,
    /// Starts of subscriptions that wait for a search in the archive, and their results.
    cold_starts: BTreeMap<ColdStart, Option<u64>>,
    controller: Controller,
    outages: Outages,
    /// The tick at which each broker was first in the metadata. A new one needs time to answer.
    known_since: BTreeMap<BrokerId, u64>,
    disk: DiskPressure,
    guard: Guard,
    /// What this broker has announced to lead.
    claims: Claims,
    known_leaders: KnownLeaders,
    liveness: Liveness,
    neighbours: Neighbours,
    progress: Progress,
    quiescence: Quiescence,
    repairs: Repairs,
    rounds: Rounds,
    syncs: Syncs,
    volatile: Volatile,

    /// Writes of the next round that replicas do not wait for.
    ops: Vec<WriteOp>,
    out: Effects,
}

/// Start.
impl Node {
    /// Opens the replicas that the store holds. A damaged replica does not affect the others. An
    /// empty store counts as that of a new broker.
    ///
    /// # Errors
    /// [`StoreError::Unsupported`] if the data has records of a newer version; errors of the store.
    pub fn open(
        broker: BrokerId,
        store: Arc<dyn Store>,
        limits: Limits,
        seed: u64,
        now: Now,
    ) -> Result<Self, StoreError> {
        let origin = IdOrigin::ThisProcess;
        let mut nodes = Self::open_shards(broker, origin, store, limits, seed, now, Shards::ONE)?;
        Ok(nodes.remove(FIRST_SHARD))
    }

    /// As [`Self::open`], with a node for each shard. `limits` are those of the whole broker.
    /// `origin` tells whether an empty store may be an old copy.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub fn open_shards(
        broker: BrokerId,
        origin: IdOrigin,
        store: Arc<dyn Store>,
        mut limits: Limits,
        seed: u64,
        now: Now,
        shards: Shards,
    ) -> Result<Vec<Self>, StoreError> {
        let stored = store.load_for_start()?;
        let incarnations = store.incarnations()?;
        let held = stored.iter().filter(|stored| !stored.destroyed).count();
        let tail_bytes_max = limits.tail_bytes_max / held.max(1) as u64;
        limits.tail_bytes_max /= shards.count() as u64;

        let empty_shard = |shard: usize| {
            let guard = Guard::open(broker, &incarnations, stored.is_empty(), origin, seed);
            let seed = seed ^ avalanche(shard as u64);
            Self::without_replicas(broker, store.clone(), limits.clone(), seed, now, guard, shards)
        };
        let mut nodes = vec![empty_shard(FIRST_SHARD)];
        for shard in 1..shards.count() {
            nodes.push(empty_shard(shard).beside(&nodes[FIRST_SHARD], shard));
        }

        for stored in stored {
            let node = &mut nodes[shards.of(stored.group)];
            if stored.destroyed {
                node.tombstones.insert(stored.group, stored.replica);
            } else {
                node.open_group(&stored, tail_bytes_max);
            }
        }

        let node = &mut nodes[FIRST_SHARD];
        if let Some(meta) = node.stored_metadata() {
            node.set_metadata(meta);
        }
        if node.takes_part() {
            node.guard.record_start(&mut node.ops);
        } else {
            node.guard.decide(&node.meta, node.ticks, &mut node.ops, &mut node.out);
            node.ask_about_incarnation();
        }

        let summary = node.summarize();
        nodes[1..].iter_mut().for_each(|node| node.take_summary(&summary));
        match nodes.iter_mut().find_map(|node| node.out.fatal.take()) {
            Some(unsupported) => Err((*unsupported).into()),
            None => Ok(nodes),
        }
    }

    /// Makes this a further shard, which shares the first one's budgets.
    fn beside(mut self, first: &Self, shard: usize) -> Self {
        self.shard = shard;
        self.board = first.board.clone();
        self.disk = first.disk.for_shard(shard);
        self.syncs = first.syncs.for_shard();
        self.volatile.store = first.volatile.store.clone();
        self
    }

    fn without_replicas(
        broker: BrokerId,
        store: Arc<dyn Store>,
        limits: Limits,
        seed: u64,
        now: Now,
        guard: Guard,
        shards: Shards,
    ) -> Self {
        Self {
            broker,
            store,
            seed,
            shard: FIRST_SHARD,
            shards,
            board: Board::new(shards.count()),
            first: FirstShard::default(),
            further: FurtherShard::default(),
            now,
            ticks: 0,
            last_tick_ms: now.mono_ms,
            meta: Arc::default(),
            is_outdated: false,
            has_caught_up: false,
            early: VecDeque::new(),
            groups: BTreeMap::new(),
            damaged: BTreeMap::new(),
            not_opened: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            reported_damage: BTreeSet::new(),
            contradicted: BTreeMap::new(),
            dirty: BTreeSet::new(),
            has_ticked: false,
            recheck_all: false,
            rechecks: BTreeSet::new(),
            retention_next: None,
            resigning: false,
            archiving: Archiving::default(),
            balancing: Balancing::new(seed),
            catch_up: CatchUp::new(&limits, now.mono_ms),
            cleaner: Cleaner::default(),
            clocks: Clocks::new(limits.clock_offset_ms_max),
            cold_starts: BTreeMap::new(),
            controller: Controller::default(),
            outages: Outages::default(),
            known_since: BTreeMap::new(),
            disk: DiskPressure::new(broker, shards.count()),
            guard,
            claims: Claims::default(),
            known_leaders: KnownLeaders::default(),
            liveness: Liveness::new(&limits),
            neighbours: Neighbours::new(broker),
            progress: Progress::default(),
            quiescence: Quiescence::new(&limits),
            repairs: Repairs::new(&limits, seed, now.mono_ms),
            rounds: Rounds::default(),
            syncs: Syncs::default(),
            volatile: Volatile::default(),
            ops: Vec::new(),
            out: Effects::default(),
            limits,
        }
    }
}

/// Time.
impl Node {
    /// Sets the time for inputs that follow before the next [`Self::tick`].
    pub fn set_now(&mut self, now: Now) {
        self.now = now;
    }

    /// Returns the time at which [`Self::tick`] is due without another input, in monotonic ms.
    pub fn next_tick_ms(&self) -> u64 {
        let next_ms = self.last_tick_ms + self.limits.tick_ms;
        // Smaller steps of the budget for old entries disturb live traffic less.
        let soon_ms = self.now.mono_ms + self.limits.tick_ms / 2;
        if self.catch_up.is_waiting() { next_ms.min(soon_ms) } else { next_ms }
    }

    /// Advances time. After a long stop, only some of the missed ticks are made up for.
    pub fn tick(&mut self, now: Now) {
        self.now = now;
        let due = now.mono_ms.saturating_sub(self.last_tick_ms) / self.limits.tick_ms;
        if due == 0 {
            return;
        }
        self.last_tick_ms = if due > TICKS_AT_ONCE_MAX {
            now.mono_ms
        } else {
            self.last_tick_ms + due * self.limits.tick_ms
        };
        self.has_ticked = true;
        for _ in 0..due.min(TICKS_AT_ONCE_MAX) {
            self.ticks += 1;
            if self.is_sharded() {
                self.exchange_vitals();
            }
            self.tick_replicas();
            self.react_to_silence();
            // Each tick has its maintenance: intervals are multiples of ticks.
            self.run_maintenance();
        }
        // Once, also after several ticks: the node may be late because of the last starts.
        self.quiescence.allow_starts();
        self.start_replicas();
    }

    /// The silence of one broker wakes all groups. If thousands of them kept the usual pace, their
    /// heartbeats would be late and cause elections, and they would never be quiescent again. So
    /// time passes more slowly for the unused ones, by as much as there are too many.
    fn tick_replicas(&mut self) {
        let salt = self.salt();
        let holds_back = self.holds_back();
        if !self.takes_part() {
            return;
        }
        let now_ms = self.clocks.stamp_ms(self.now.log_ms);
        self.quiescence.tick(&mut self.groups, self.ticks, now_ms, |group| {
            group.tick(salt, holds_back);
            if group.has_work() {
                self.dirty.insert(group.id());
            }
        });
    }

    /// Makes followers quiescent whose leaders' brokers run; wakes groups, and forgets leaders,
    /// whose brokers are silent.
    fn react_to_silence(&mut self) {
        let tick = self.ticks;
        let silence = self.limits.silence_ticks;
        let runs = |broker| self.liveness.has_recent_contact(broker, tick);
        self.quiescence.follow_leaders(&mut self.groups, tick, runs, &mut self.ops);
        for broker in self.liveness.silent_for(silence, tick) {
            self.quiescence.wake_with(&mut self.groups, broker, silence as usize);
        }
        for broker in self.liveness.silent_for(self.limits.gone_ticks, tick) {
            self.out.leaders.extend(self.known_leaders.forget(broker));
        }
    }

    /// Salt of the replicas' election timeouts.
    fn salt(&self) -> u64 {
        mix(self.seed ^ (self.ticks >> 4))
    }

    fn wake(&mut self, id: RaftGroupId) {
        if let Some(group) = self.groups.get_mut(&id) {
            self.quiescence.wake(group, 0);
        }
    }
}

/// The disk, and what the node wants done.
impl Node {
    /// Confirms that rounds up to `round` are written, but not synced yet.
    pub fn written(&mut self, round: u64) {
        let parts = self.rounds.written(round);
        self.confirm(parts);
    }

    /// Confirms that rounds up to `round` are synced.
    pub fn synced(&mut self, round: u64) {
        let parts = self.rounds.synced(round, self.now.mono_ms);
        self.syncs.ended(round, self.now.mono_ms);
        self.confirm(parts);

        let before = self.incarnation();
        if self.guard.synced(round, &mut self.out) {
            self.take_part();
        }
        if !self.is_first_shard() && self.incarnation() > before {
            self.hand(FIRST_SHARD, HandoffKind::Marked(self.incarnation()));
        }
    }

    /// Starts to vote and append.
    fn take_part(&mut self) {
        // The others know the incarnation before they receive an acknowledgement.
        self.out.pulse = Some(self.pulse());
        let is_alone = |g: &&mut Replica| g.conf().voters == [g.replica().0];
        self.groups.values_mut().filter(is_alone).for_each(Replica::campaign);
        self.dirty.extend(self.groups.keys());
    }

    fn confirm(&mut self, parts: Vec<PendingPersist>) {
        for part in parts {
            let id = part.group;
            if let Some(group) = self.groups.get_mut(&id).filter(|g| g.replica() == part.replica) {
                group.persisted(part, &mut self.out);
                self.dirty.insert(id);
            }
        }
    }

    /// Handles the result of a [`Fetch`].
    pub fn fetched(&mut self, fetch: Fetch, read: Result<Vec<Entry>, StoreError>) {
        self.catch_up.finished(&fetch, read.iter().flatten().map(entry_bytes).sum());
        let Some(group) = self.groups.get_mut(&fetch.group) else { return };
        match group.fetched(fetch.low, read) {
            Ok(()) => {
                self.dirty.insert(fetch.group);
            }
            // A follower that still needs the entries requests them again.
            Err(error) => self.found_damage(fetch.group, error),
        }
    }

    /// Returns everything to do now. While too many rounds are in flight, stored replicas write
    /// nothing and send only heartbeats. If this disk is slower than the others, they do not send
    /// them either, because another broker should lead.
    pub fn take_effects(&mut self) -> Effects {
        let may_write = self.rounds.len() < self.limits.rounds_max;
        if self.is_sharded() {
            self.take_shard_effects(may_write)
        } else {
            self.collect_effects(may_write)
        }
    }

    fn collect_effects(&mut self, may_write: bool) -> Effects {
        let parts = self.process_replicas(may_write);
        if may_write {
            self.begin_round(parts);
        } else if std::mem::take(&mut self.has_ticked) && !self.syncs.is_slow() {
            for id in &self.dirty {
                if let Some(group) = self.groups.get_mut(id) {
                    group.send_heartbeats(&mut self.out);
                }
            }
        }
        while let Some(fetch) = self.catch_up.next_read(self.now.mono_ms) {
            self.out.fetches.push(fetch);
        }
        if self.out.pulse.is_some() || !self.out.announce.is_empty() {
            self.hash_announcements();
            self.pace_pulse();
        }
        if may_write && self.out.fatal.is_none() {
            return std::mem::take(&mut self.out); // without a second copy of the large value
        }
        let mut out = std::mem::take(&mut self.out);
        if out.fatal.is_some() {
            return Effects { fatal: out.fatal, ..Default::default() };
        }
        // Other messages have not been sent. If they followed the announcement that their group
        // is quiescent, they would wake its followers.
        self.out.asleep = std::mem::take(&mut out.asleep);
        out
    }

    /// Takes the next replica with work. Those of memory topics do not wait for the disk.
    fn next_dirty(&mut self, may_write: bool) -> Option<RaftGroupId> {
        if may_write {
            return self.dirty.pop_first();
        }
        let id = *self.dirty.intersection(&self.volatile.groups).next()?;
        self.dirty.take(&id)
    }

    /// Lets all replicas with work write, send, apply and answer. Returns what waits for the
    /// writes.
    fn process_replicas(&mut self, may_write: bool) -> Vec<PendingPersist> {
        let mut parts = Vec::new();
        self.volatile.write(&mut self.ops, 0);
        // Applied metadata may open replicas, which are then processed in the same call.
        while let Some(id) = self.next_dirty(may_write) {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            let replica = group.replica();
            let is_volatile = group.is_volatile;
            let (ops, waiting, leaders) = (self.ops.len(), parts.len(), self.out.leaders.len());
            match group.process_ready(&mut self.ops, &mut parts, &mut self.out) {
                Ok(()) => {
                    self.catch_up.request(group.take_fetches());
                    let failed = group.log().take_failed();
                    self.quiescence.keep_awake(group);
                    if !group.outbox.is_empty() {
                        let outbox = std::mem::take(&mut group.outbox);
                        self.send_outbox(id, outbox);
                    }
                    failed.into_iter().for_each(|error| self.found_damage(id, error));
                    if is_volatile {
                        self.complete_volatile(id, ops, parts.split_off(waiting));
                    }
                    if self.out.leaders.len() > leaders {
                        self.start_queue(id);
                        self.rechecks.insert(id);
                    }
                }
                Err(StoreError::Unsupported(record)) => {
                    self.out.fatal = Some(Box::new(record));
                    break;
                }
                Err(error) => self.quarantine(id, replica, error),
            }
            if let Some(meta) = self.out.metadata.clone()
                && !Arc::ptr_eq(&meta, self.meta.state())
            {
                self.set_metadata(meta);
            }
            if id == METADATA_GROUP && !self.has_caught_up {
                self.check_caught_up();
            }
        }
        parts
    }

    fn begin_round(&mut self, parts: Vec<PendingPersist>) {
        let ops = std::mem::take(&mut self.ops);
        if ops.is_empty() && parts.is_empty() {
            return;
        }
        let mut round = self.rounds.begin(ops, parts, self.now.mono_ms);
        // In every shard, because its acknowledgements wait for no round of another one.
        self.guard.mark_round(&mut round, self.now.mono_ms);
        if round.sync {
            self.syncs.begun(round.id, self.now.mono_ms);
        }
        self.out.round = Some(round);
    }
}
