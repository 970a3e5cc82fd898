//! The log of one Raft group as raft-rs reads it: recent entries from the tail in memory, older
//! ones from the store.

use crate::entry::entry_bytes;
use crate::ids::RaftGroupId;
use crate::replica::tail::Tail;
use crate::storage::{Checkpoint, Fingerprint, HardState, Store, StoreError};
use raft::eraftpb::{ConfState, Entry, HardState as RaftHardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Result as RaftResult, Storage, StorageError};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The fields of a checkpoint that are kept in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointInfo {
    /// Raft index.
    pub index: u64,
    /// Term of the entry at that index.
    pub term: u64,
    /// High watermark at that index.
    pub next_offset: u64,
    /// Bytes of log up to and including that index.
    pub log_bytes: u64,
    /// Append time of the last entry up to that index, ms since the epoch.
    pub append_time_ms: u64,
    /// Size of the encoded state; 0 if the store has encoded it, until it is read back.
    pub state_bytes: u64,
}

impl From<&Checkpoint> for CheckpointInfo {
    fn from(c: &Checkpoint) -> Self {
        Self {
            index: c.index,
            term: c.term,
            next_offset: c.next_offset,
            log_bytes: c.log_bytes,
            append_time_ms: c.append_time_ms,
            state_bytes: c.state.len() as u64,
        }
    }
}

/// Reads of old entries for followers that need more than the tail holds. The core does not wait
/// for a disk, so its caller reads the store.
#[derive(Default)]
struct Fetching {
    /// Requested reads by first index: the followers that wait for each, and whether the read was
    /// handed out.
    wanted: BTreeMap<u64, (Vec<GetEntriesContext>, bool)>,
    /// Entries that were read, by first index.
    here: BTreeMap<u64, Vec<Entry>>,
    /// Terms of entries outside the tail, by index.
    terms: BTreeMap<u64, u64>,
}

impl Fetching {
    /// Entries from index `low` that were read, up to `bytes_max` but at least one. One read serves
    /// several messages.
    fn read_from(&self, low: u64, bytes_max: u64) -> Option<Vec<Entry>> {
        let (first, entries) = self.here.range(..=low).next_back()?;
        let from = usize::try_from(low - first).ok().filter(|from| *from < entries.len())?;
        let mut bytes = 0;
        let fits = |e: &&Entry| {
            bytes += entry_bytes(e);
            bytes <= bytes_max
        };
        let count = entries[from..].iter().take_while(fits).count().max(1);
        Some(entries[from..from + count].to_vec())
    }

    /// Term of an entry that was read or recorded.
    fn term(&self, index: u64) -> Option<u64> {
        let here = || {
            let (first, entries) = self.here.range(..=index).next_back()?;
            entries.get(usize::try_from(index - first).ok()?).map(|e| e.term)
        };
        self.terms.get(&index).copied().or_else(here)
    }
}

/// Unfinished reads of one group. A follower that needs another one is served after its next
/// heartbeat.
const FETCHES_MAX: usize = 8;

/// Divides the weight of short gaps near the end of the log, so that about half of the checkpoints
/// of a long log remain for retention.
const NEAR_END_DIVISOR: u128 = 4;

/// The log of one Raft group.
pub struct GroupLog {
    group: RaftGroupId,
    store: Arc<dyn Store>,
    tail: Arc<Tail>,
    hard: HardState,
    conf: ConfState,
    /// The truncation point; `None` for a replica that waits for its first checkpoint.
    oldest: Option<Checkpoint>,
    checkpoints: VecDeque<CheckpointInfo>,
    last_index: u64,
    fetching: RefCell<Fetching>,
    /// A failed read, until [`Self::take_failed`].
    failed: RefCell<Option<StoreError>>,
    /// Whether a new replica also gets the records that it could leave to the archive.
    pub(crate) sends_whole_log: bool,
}

impl GroupLog {
    /// The store that holds it.
    pub fn store(&self) -> &Arc<dyn Store> {
        &self.store
    }

    /// A log as the store holds it. Membership and high watermark come from the newest checkpoint.
    pub fn new(
        group: RaftGroupId,
        store: Arc<dyn Store>,
        hard: HardState,
        checkpoints: &[Checkpoint],
        last_index: u64,
    ) -> Self {
        let newest = checkpoints.last();
        let tail = Arc::new(Tail::default());
        tail.reset(newest.map_or(0, |c| c.index) + 1, newest.map_or(0, |c| c.next_offset));
        // Raft panics if it cannot read the term of its last entry, which may be damaged.
        tail.set_term_before(newest.map(|c| c.term));
        tail.set_high_watermark(newest.map_or(0, |c| c.next_offset));
        tail.set_start_offset(checkpoints.first().map_or(0, |c| c.next_offset));
        tail.set_local_start(tail.start_offset());
        Self {
            group,
            store,
            tail,
            hard,
            conf: newest.map(Checkpoint::conf_state).unwrap_or_default(),
            oldest: checkpoints.first().cloned(),
            checkpoints: checkpoints.iter().map(CheckpointInfo::from).collect(),
            last_index: last_index.max(newest.map_or(0, |c| c.index)),
            fetching: RefCell::default(),
            failed: RefCell::default(),
            sends_whole_log: false,
        }
    }

    /// First indexes of the reads that were not handed out yet. Each is returned once.
    pub(crate) fn take_wanted(&self) -> Vec<u64> {
        let wanted = &mut self.fetching.borrow_mut().wanted;
        let new = wanted.iter_mut().filter(|(_, (_, out))| !out);
        new.map(|(low, (_, out))| {
            *out = true;
            *low
        })
        .collect()
    }

    /// Returns true if a follower still waits for the read from index `low`.
    pub(crate) fn awaits(&self, low: u64) -> bool {
        self.fetching.borrow().wanted.contains_key(&low)
    }

    /// Takes the entries that were read from index `low`; returns the followers that wait for them.
    pub(crate) fn fetched(&self, low: u64, entries: Vec<Entry>) -> Vec<GetEntriesContext> {
        let mut fetching = self.fetching.borrow_mut();
        let Some((contexts, _)) = fetching.wanted.remove(&low) else { return Vec::new() };
        if let Some(last) = entries.last() {
            fetching.terms.insert(last.index, last.term);
            while fetching.terms.len() > 2 * FETCHES_MAX {
                fetching.terms.pop_first();
            }
            fetching.here.insert(low, entries);
        }
        contexts
    }

    /// A failed read since the last call. Raft was answered that retention removed the entry,
    /// because it panics at any other error.
    pub(crate) fn take_failed(&self) -> Option<StoreError> {
        self.failed.borrow_mut().take()
    }

    /// Keeps a read that has failed outside Raft, so that it is reported and repaired, too.
    pub(crate) fn note_failed(&self, error: StoreError) {
        *self.failed.borrow_mut() = Some(error);
    }

    /// Drops all requested reads and their results, because leadership was lost or the log was
    /// replaced.
    pub(crate) fn forget_fetches(&self) {
        *self.fetching.borrow_mut() = Fetching::default();
    }

    /// Drops the entries that were read, after all waiting followers were served.
    pub(crate) fn drop_fetched(&self) {
        self.fetching.borrow_mut().here.clear();
    }

    fn fetch(
        &self,
        low: u64,
        bytes_max: u64,
        context: GetEntriesContext,
    ) -> RaftResult<Vec<Entry>> {
        let mut fetching = self.fetching.borrow_mut();
        if let Some(entries) = fetching.read_from(low, bytes_max) {
            return Ok(entries);
        }
        if let Some((contexts, _)) = fetching.wanted.get_mut(&low) {
            if contexts.len() < FETCHES_MAX {
                contexts.push(context);
            }
        } else if fetching.wanted.len() < FETCHES_MAX {
            fetching.wanted.insert(low, (vec![context], false));
        }
        Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable))
    }

    /// Reads the entries after the newest checkpoint into the tail. Must be called once, before
    /// Raft starts.
    pub fn load_tail(&self) -> Result<(), StoreError> {
        let mut next = self.tail.first_index();
        while next <= self.last_index {
            let entries = self.store.entries(self.group, next, self.last_index + 1, 4 << 20)?;
            next += entries.len() as u64;
            self.tail.append(&entries);
        }
        Ok(())
    }

    /// The shared tail.
    pub fn tail(&self) -> &Arc<Tail> {
        &self.tail
    }

    /// The truncation point. A follower that needs older entries receives this checkpoint instead.
    pub fn oldest(&self) -> Option<&Checkpoint> {
        self.oldest.as_ref()
    }

    /// All checkpoints, oldest first.
    pub fn checkpoints(&self) -> &VecDeque<CheckpointInfo> {
        &self.checkpoints
    }

    /// Appends entries to the tail; see [`Tail::append`].
    pub fn append(&mut self, entries: &[Entry]) -> Option<(u64, u64)> {
        let replaced = self.tail.append(entries);
        if let Some(last) = entries.last() {
            self.last_index = last.index;
        }
        replaced
    }

    /// Replaces the whole log by a checkpoint from the leader.
    pub fn install(&mut self, checkpoint: Checkpoint) {
        self.forget_fetches();
        self.tail.reset(checkpoint.index + 1, checkpoint.next_offset);
        self.tail.set_high_watermark(checkpoint.next_offset);
        self.tail.set_start_offset(checkpoint.next_offset);
        self.tail.set_local_start(checkpoint.next_offset);
        self.last_index = checkpoint.index;
        self.conf = checkpoint.conf_state();
        self.checkpoints = VecDeque::from([CheckpointInfo::from(&checkpoint)]);
        self.oldest = Some(checkpoint);
    }

    /// Adds a new checkpoint.
    pub fn add_checkpoint(&mut self, checkpoint: CheckpointInfo) {
        self.checkpoints.push_back(checkpoint);
    }

    /// Forgets the checkpoint between the oldest and the newest that leaves the smallest gap, and
    /// returns its index. Retention cuts only at checkpoints, so it needs them evenly spaced in
    /// bytes and in time. Backlogs and the dirty part of a compacted log are measured from the end
    /// of the log, so they need gaps that are small beside their distance from it.
    pub fn thin_checkpoints(&mut self) -> Option<u64> {
        let all = &self.checkpoints;
        let last = all.len().checked_sub(1)?;
        // A checkpoint before the first record has the time 0.
        let start_ms = all.iter().map(|c| c.append_time_ms).find(|ms| *ms > 0).unwrap_or(0);
        let time_ms = |at: usize| all[at].append_time_ms.max(start_ms);
        let ms = |from: usize, to: usize| time_ms(to).abs_diff(time_ms(from));
        let bytes = |from: usize, to: usize| all[to].log_bytes.abs_diff(all[from].log_bytes);
        let millionths = |part, of: u64| u128::from(part) * 1_000_000 / u128::from(of.max(1));
        let gap = |at: &usize| -> u128 {
            let span = bytes(at - 1, at + 1);
            millionths(span, bytes(0, last))
                + millionths(ms(at - 1, at + 1), ms(0, last))
                + millionths(span, bytes(at - 1, last)) / NEAR_END_DIVISOR
        };
        let at = (1..last).min_by_key(gap)?;
        self.checkpoints.remove(at).map(|dropped| dropped.index)
    }

    /// Offset of the first record that was appended at or after `time_ms`, or the start of the log
    /// if the store cannot be read.
    pub fn offset_at(&self, time_ms: u64) -> u64 {
        match self.tail.offset_at(&*self.store, self.group, time_ms) {
            Ok(found) => found.unwrap_or(self.tail.end_offset()),
            Err(_) => self.tail.start_offset(),
        }
    }

    /// Moves the truncation point to the checkpoint at `index`; `None` if the store does not hold
    /// it yet, or if its state turns out to exceed `state_bytes_max`.
    pub fn truncate(
        &mut self,
        index: u64,
        state_bytes_max: u64,
    ) -> Result<Option<CheckpointInfo>, StoreError> {
        let Some(checkpoint) = self.store.checkpoint(self.group, index)? else { return Ok(None) };
        let info = CheckpointInfo::from(&checkpoint);
        if info.state_bytes > state_bytes_max {
            if let Some(known) = self.checkpoints.iter_mut().find(|c| c.index == index) {
                *known = info; // so that it is not read again
            }
            return Ok(None);
        }

        self.checkpoints.retain(|c| c.index >= index);
        self.oldest = Some(checkpoint);
        self.tail.set_local_start(info.next_offset);
        self.tail.evict(index, 0);
        Ok(Some(info))
    }

    /// The newest checkpoint whose earlier records are left to the archive, if it can be read.
    fn covered_checkpoint(&self) -> Option<Checkpoint> {
        let cold_offset = self.tail.segments().filter(|_| !self.sends_whole_log)?.cold_offset();
        let later = self.checkpoints.iter().skip(1).rev();
        let mut covered =
            later.filter(|c| (self.tail.start_offset() + 1..=cold_offset).contains(&c.next_offset));
        covered.find_map(|c| self.store.checkpoint(self.group, c.index).ok()?)
    }

    fn first(&self) -> u64 {
        self.oldest.as_ref().map_or(0, |c| c.index) + 1
    }
}

fn other(error: StoreError) -> raft::Error {
    match error {
        StoreError::Compacted { .. } => raft::Error::Store(StorageError::Compacted),
        error => raft::Error::Store(StorageError::Other(Box::new(error))),
    }
}

impl Storage for GroupLog {
    fn initial_state(&self) -> RaftResult<RaftState> {
        let HardState { term, vote, commit } = self.hard;
        let hard = RaftHardState { term, vote, commit, ..Default::default() };
        Ok(RaftState { hard_state: hard, conf_state: self.conf.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> RaftResult<Vec<Entry>> {
        if low < self.first() {
            return Err(raft::Error::Store(StorageError::Compacted));
        }
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        if let Some(entries) = self.tail.entries(low, high, bytes_max) {
            return Ok(entries);
        }
        if context.can_async() {
            return self.fetch(low, bytes_max, context);
        }
        let high = high.min(self.tail.first_index());
        self.store.entries(self.group, low, high, bytes_max).map_err(other)
    }

    fn term(&self, index: u64) -> RaftResult<u64> {
        if let Some(term) = self.tail.term(index) {
            return Ok(term);
        }
        match &self.oldest {
            Some(oldest) if index == oldest.index => Ok(oldest.term),
            Some(oldest) if index < oldest.index => {
                Err(raft::Error::Store(StorageError::Compacted))
            }
            None if index == 0 => Ok(0),
            _ if index > self.last_index => Err(raft::Error::Store(StorageError::Unavailable)),
            _ => {
                let fetched = self.fetching.borrow().term(index);
                if let Some(term) = self.tail.evicted_term(index).or(fetched) {
                    return Ok(term);
                }
                match self.store.fingerprint(self.group, index) {
                    Ok(Fingerprint { term, .. }) => {
                        self.fetching.borrow_mut().terms.insert(index, term);
                        Ok(term)
                    }
                    Err(error) => {
                        *self.failed.borrow_mut() = Some(error);
                        Err(raft::Error::Store(StorageError::Compacted))
                    }
                }
            }
        }
    }

    fn first_index(&self) -> RaftResult<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> RaftResult<u64> {
        Ok(self.last_index)
    }

    fn snapshot(&self, _request_index: u64, to: u64) -> RaftResult<Snapshot> {
        let Some(oldest) = &self.oldest else {
            return Err(raft::Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        };
        let mut checkpoint = self.covered_checkpoint().unwrap_or_else(|| oldest.clone());
        let conf = [&checkpoint.voters, &checkpoint.voters_outgoing, &checkpoint.learners];
        if !conf.iter().any(|ids| ids.contains(&to)) {
            // Raft accepts a snapshot only on a member of its configuration. A replica that was
            // added later becomes a learner with the entries that follow.
            checkpoint.learners.push(to);
        }
        Ok(to_snapshot(&checkpoint))
    }
}

/// A checkpoint in the form in which Raft sends it.
pub fn to_snapshot(checkpoint: &Checkpoint) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let meta = snapshot.mut_metadata();
    meta.index = checkpoint.index;
    meta.term = checkpoint.term;
    meta.set_conf_state(checkpoint.conf_state());
    snapshot.data = prost::Message::encode_to_vec(checkpoint).into();
    snapshot
}
