//! Free space on this broker's disk and on the others', and what a broker accepts while little is
//! left. Votes, metadata and records that free space are accepted longest, so that retention can
//! end the shortage.

use crate::effects::{DiskSpace, Refusal};
use crate::entry::{Control, EntryContext, EntryKind, disk_bytes};
use crate::ids::BrokerId;
use raft::eraftpb::{Entry, Message, MessageType};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Bytes of entries that one shard has accepted since the start.
#[derive(Clone, Copy, Default)]
struct DiskUse {
    stored: u64,
    unwritten: u64,
}

/// The free space, from which all shards take. With fixed shares, one busy shard would find the
/// disk full too early.
struct Ledger {
    space: DiskSpace,
    /// Bytes of batches that may be written before the free space is measured again.
    writable: u64,
    /// Further bytes that only compaction and repairs may write until then.
    rewritable: u64,
    by_shard: Vec<DiskUse>,
}

impl Ledger {
    fn raise_if_exceeded(&mut self, bytes: u64, space: DiskSpace) {
        if bytes > self.writable {
            self.space = self.space.max(space);
        }
    }

    fn subtract(&mut self, shard: usize, bytes: u64) {
        self.writable = self.writable.saturating_sub(bytes);
        self.by_shard[shard].unwritten += bytes;
    }
}

/// One shard's knowledge of the disks.
pub(super) struct DiskPressure {
    me: BrokerId,
    shard: usize,
    ledger: Arc<Mutex<Ledger>>,
    /// The ledger's value when this shard last updated the ledger.
    space: DiskSpace,
    /// The value of [`Self::is_low`] that [`Self::take_change`] returned last.
    reported_low: bool,
    /// Other brokers that reported a low disk.
    low_others: BTreeSet<BrokerId>,
}

impl DiskPressure {
    pub(super) fn new(me: BrokerId, shard_count: usize) -> Self {
        let space = DiskSpace::Available;
        let by_shard = vec![DiskUse::default(); shard_count];
        let ledger = Ledger { space, writable: u64::MAX, rewritable: 0, by_shard };
        let ledger = Arc::new(Mutex::new(ledger));
        Self { me, shard: 0, ledger, space, reported_low: false, low_others: BTreeSet::new() }
    }

    /// The same disk for another shard.
    pub(super) fn for_shard(&self, shard: usize) -> Self {
        Self { shard, ledger: self.ledger.clone(), low_others: BTreeSet::new(), ..*self }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&mut self, change: impl FnOnce(&mut Ledger)) {
        self.space = {
            let mut ledger = self.ledger();
            change(&mut ledger);
            ledger.space
        };
    }

    /// Records the bytes of entries that this shard has stored, and those that it has yet to write.
    pub(super) fn post_use(&mut self, stored: u64, unwritten: u64) {
        let shard = self.shard;
        self.update(|ledger| ledger.by_shard[shard] = DiskUse { stored, unwritten });
    }

    pub(super) fn stored_by_other_shards(&self) -> u64 {
        let ledger = self.ledger();
        let all: u64 = ledger.by_shard.iter().map(|used| used.stored).sum();
        all - ledger.by_shard[self.shard].stored
    }

    /// Records a measurement: `writable` bytes of batches may follow the first `stored_before`.
    pub(super) fn measured(&mut self, space: DiskSpace, writable: u64, stored_before: u64) {
        self.update(|ledger| {
            let accepted: u64 =
                ledger.by_shard.iter().map(|used| used.stored + used.unwritten).sum();
            ledger.space = space;
            ledger.writable = writable.saturating_sub(accepted - stored_before);
        });
    }

    pub(super) fn set_rewritable(&mut self, bytes: u64) {
        self.ledger().rewritable = bytes;
    }

    /// Returns true if publishers' batches are refused here.
    pub(super) fn is_low(&self) -> bool {
        self.space >= DiskSpace::Low
    }

    /// Returns true if partitions accept control records, for instance acknowledgements.
    pub(super) fn accepts_control(&self) -> bool {
        self.space < DiskSpace::Spent
    }

    /// Returns [`Self::is_low`] if it has changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<bool> {
        let low = self.is_low();
        (std::mem::replace(&mut self.reported_low, low) != low).then_some(low)
    }

    /// Records what another broker reports of its disk. Returns true if that is new.
    pub(super) fn peer_reported(&mut self, peer: BrokerId, low: bool) -> bool {
        if low { self.low_others.insert(peer) } else { self.low_others.remove(&peer) }
    }

    /// Returns true if the disk of a broker is low.
    pub(super) fn is_low_at(&self, broker: BrokerId) -> bool {
        if broker == self.me { self.is_low() } else { self.low_others.contains(&broker) }
    }

    /// Returns true if the disk of any broker is low.
    pub(super) fn is_low_anywhere(&self) -> bool {
        self.is_low() || !self.low_others.is_empty()
    }

    /// The reason for which a group that this broker leads accepts no batch, given the brokers of
    /// its voters where they are known.
    pub(super) fn refuse_batch(
        &self,
        voters: impl ExactSizeIterator<Item = Option<BrokerId>>,
    ) -> Option<Refusal> {
        let count = voters.len();
        let with_space = voters.filter(|broker| broker.is_none_or(|b| !self.is_low_at(b))).count();
        if with_space <= count / 2 {
            return Some(Refusal::DiskFull);
        }
        // Leadership is being transferred to a broker that has space.
        self.is_low().then_some(Refusal::NotLeader)
    }

    /// Counts the disk as low if a new batch of `bytes` exceeds `writable`.
    pub(super) fn expect_batch(&mut self, bytes: u64) {
        self.update(|ledger| ledger.raise_if_exceeded(bytes, DiskSpace::Low));
    }

    /// Subtracts a batch that was appended from `writable`.
    pub(super) fn appended_batch(&mut self, bytes: u64) {
        self.ledger().subtract(self.shard, bytes);
    }

    /// Returns true if the disk has space for a message of a partition's leader, and subtracts it
    /// from `writable`. A follower accepts batches longer than a leader, because its leader has
    /// accepted them already.
    pub(super) fn admit(&mut self, message: &Message) -> bool {
        if needs_space(message) && !self.admit_bytes(disk_bytes(&message.entries)) {
            return false;
        }
        self.space < DiskSpace::Exhausted || message.entries.iter().all(frees_space)
    }

    /// Returns true if entries may be written again. Compaction writes before it frees, so it has
    /// space that batches cannot take.
    pub(super) fn may_rewrite(&self, bytes: u64) -> bool {
        let ledger = self.ledger();
        ledger.space < DiskSpace::Full && bytes <= ledger.writable || bytes <= ledger.rewritable
    }

    /// Returns true if the disk has space for entries that replace others, and subtracts them.
    pub(super) fn admit_rewrite(&mut self, bytes: u64) -> bool {
        if self.admit_bytes(bytes) {
            return true;
        }
        let mut ledger = self.ledger();
        ledger.rewritable.checked_sub(bytes).map(|rest| ledger.rewritable = rest).is_some()
    }

    /// Returns true if the disk is not full with further batches, and subtracts them from `writable`.
    pub(super) fn admit_bytes(&mut self, bytes: u64) -> bool {
        let shard = self.shard;
        self.update(|ledger| {
            ledger.raise_if_exceeded(bytes, DiskSpace::Full);
            if ledger.space < DiskSpace::Full {
                ledger.subtract(shard, bytes);
            }
        });
        !self.is_full()
    }

    /// Returns true if only small records are accepted.
    pub(super) fn is_full(&self) -> bool {
        self.space >= DiskSpace::Full
    }
}

/// Returns true for a message with batches. A checkpoint is small, and replaces other data.
fn needs_space(message: &Message) -> bool {
    let batch = |e: &Entry| EntryContext::of(e).is_some_and(|c| c.kind == EntryKind::Batch);
    message.msg_type == MessageType::MsgAppend && message.entries.iter().any(batch)
}

/// Returns true for an entry that starts a term, changes members or cuts a log.
fn frees_space(entry: &Entry) -> bool {
    match EntryContext::of(entry) {
        Some(context) if context.kind == EntryKind::Control => {
            <Control as prost::Message>::decode(&entry.data[..]).is_ok_and(|c| c.cursors.is_empty())
        }
        context => context.is_none_or(|c| c.kind == EntryKind::Metadata),
    }
}
