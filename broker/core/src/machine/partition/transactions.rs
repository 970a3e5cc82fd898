//! The part of a partition in transactions: the batches of Kafka's open and aborted ones, and the
//! messages that others have reserved. Only a step of a coordinator ends either of them.

use super::cursor::{CursorUpdate, Cursors, OffsetRange};
use super::recent_aborts::RecentAborts;
use crate::batch::{BatchHeader, HEADER_BYTES, is_transactional};
use crate::entry::{Control, EntryContext, EntryKind, Reservation};
use crate::machine::channel::{Step, StepKind, Taken, TakenStep};
use prost::Message as _;
use raft::eraftpb::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// Number of ranges of open and aborted batches from which a partition refuses transactional
/// batches. Its checkpoint has them, and must fit into one message.
const RANGES_MAX: usize = 1_000_000;

/// Returns true if an entry must be synced whatever the topic asks for. The other participants of
/// its transaction keep their parts, and a coordinator does not repeat a step that is confirmed.
/// The records of the archive are synced, too, because deletions rely on them.
pub(crate) fn needs_sync(entry: &Entry) -> bool {
    match EntryContext::of(entry).map(|context| context.kind) {
        Some(EntryKind::Batch) => {
            let stamp =
                entry.data.get(..HEADER_BYTES).and_then(|h| BatchHeader::producer(h).ok()?);
            is_transactional(&entry.data) || stamp.is_some_and(|stamp| stamp.step().is_some())
        }
        Some(EntryKind::Control) => Control::decode(&entry.data[..]).is_ok_and(|control| {
            control.step.is_some()
                || control.reserve.is_some()
                || control.archived.is_some()
                || control.local_cut.is_some()
        }),
        _ => false,
    }
}

/// The offsets of aborted batches. A clone shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedRanges {
    /// Ends by starts.
    ranges: imbl::OrdMap<u64, u64>,
    /// Start of the log. Nothing is known about the batches that end there or before.
    start: u64,
}

impl AbortedRanges {
    #[cfg(test)]
    pub(crate) fn of(start: u64, end: u64) -> Self {
        Self { ranges: imbl::OrdMap::unit(start, end), start: 0 }
    }

    /// Returns true if readers must not see the transactional batch with these offsets.
    pub fn hides(&self, base_offset: u64, end_offset: u64) -> bool {
        end_offset <= self.start
            || self.ranges.get_prev(&base_offset).is_some_and(|(_, end)| base_offset < *end)
    }

    /// Returns the first aborted offset if there are more than `kept` ranges.
    pub fn first_if_more_than(&self, kept: usize) -> Option<u64> {
        self.ranges.get_min().filter(|_| self.ranges.len() > kept).map(|(start, _)| *start)
    }

    /// Counts the aborted offsets in a range.
    pub(crate) fn count(&self, OffsetRange { start, end }: OffsetRange) -> u64 {
        let first = self.ranges.get_prev(&start).map_or(start, |(first, _)| *first);
        let ranges = self.ranges.range(first..end.max(first));
        ranges.map(|(from, to)| end.min(*to).saturating_sub(start.max(*from))).sum()
    }
}

/// A producer that may write transactional batches.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct Enlisted {
    #[prost(uint32, tag = "1")]
    epoch: u32,
    /// Offsets of its batches.
    #[prost(message, repeated, tag = "2")]
    ranges: Vec<OffsetRange>,
}

/// A partition's open and aborted batches, and its reserved messages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionTransactions {
    /// Steps that were taken.
    pub taken: Taken,
    /// By producer id.
    enlisted: BTreeMap<u64, Enlisted>,
    /// First offsets of those that have batches.
    open: BTreeSet<u64>,
    /// Number of their ranges.
    open_ranges: usize,
    aborted: AbortedRanges,
    recent_aborts: RecentAborts,
    /// By coordinator and attempt.
    reservations: BTreeMap<(u32, u64), Vec<Reservation>>,
    /// Number of the steps without a batch that were taken.
    steps: u64,
}

/// Encoding of [`PartitionTransactions`].
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct StoredTransactions {
    #[prost(message, required, tag = "1")]
    taken: Taken,
    #[prost(btree_map = "uint64, message", tag = "2")]
    enlisted: BTreeMap<u64, Enlisted>,
    #[prost(message, repeated, tag = "3")]
    aborted: Vec<OffsetRange>,
    #[prost(message, repeated, tag = "4")]
    reservations: Vec<Reservation>,
    #[prost(uint64, tag = "5")]
    steps: u64,
}

impl PartitionTransactions {
    /// Offset of the first batch whose transaction is not decided here.
    pub fn first_open(&self) -> Option<u64> {
        self.open.first().copied()
    }

    /// As [`Self::first_open`], for one producer.
    pub fn first_open_of(&self, producer: u64) -> Option<u64> {
        Some(self.enlisted.get(&producer)?.ranges.first()?.start)
    }

    /// The aborted batches.
    pub fn aborted(&self) -> &AbortedRanges {
        &self.aborted
    }

    /// Returns true if a producer may write transactional batches in an epoch.
    pub fn is_enlisted(&self, producer: u64, epoch: u16) -> bool {
        self.enlisted.get(&producer).is_some_and(|enlisted| enlisted.epoch == u32::from(epoch))
    }

    /// Returns true if a batch with this append time may belong to an aborted transaction.
    pub(crate) fn may_be_late(&self, producer: u64, epoch: u16, append_time_ms: u64) -> bool {
        self.recent_aborts.may_be_late(producer, epoch.into(), append_time_ms)
    }

    /// Records the time of the checkpoint that was restored. A checkpoint does not name the aborts.
    pub(crate) fn set_restored(&mut self, time_ms: u64) {
        if self.steps > 0 {
            self.recent_aborts.forget_until(time_ms);
        }
    }

    /// Ids of the producers whose transactions have not ended here.
    pub(super) fn enlisted(&self) -> impl Iterator<Item = u64> {
        self.enlisted.keys().copied()
    }

    /// Returns true if a step would end the transaction of a producer, or a reservation.
    pub(crate) fn is_ended_by(&self, source: u32, step: &Step) -> bool {
        match step.kind() {
            StepKind::End => self.enlisted.contains_key(&step.key),
            StepKind::Release => self.reservations.contains_key(&(source, step.key)),
            StepKind::Append | StepKind::Join => false,
        }
    }

    /// Returns true if it can remember no further transactional batch.
    pub(crate) fn is_full(&self) -> bool {
        self.open_ranges + self.aborted.ranges.len() >= RANGES_MAX
    }

    /// All reservations.
    pub fn reservations(&self) -> impl Iterator<Item = &Reservation> {
        self.reservations.values().flatten()
    }

    /// Changes whenever a transaction may have ended here.
    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    pub(super) fn record_batch(&mut self, producer: u64, offsets: OffsetRange) {
        let Some(Enlisted { ranges, .. }) = self.enlisted.get_mut(&producer) else { return };
        if ranges.is_empty() {
            self.open.insert(offsets.start);
        }
        let before = ranges.len();
        offsets.push_to(ranges);
        self.open_ranges += ranges.len() - before;
    }

    pub(super) fn reserve(&mut self, reservation: Reservation) {
        let key = (reservation.source, reservation.attempt);
        self.reservations.entry(key).or_default().push(reservation);
    }

    /// Applies a step without a batch. A committed release acknowledges its messages in `cursors`.
    pub fn take(
        &mut self,
        TakenStep { source, step }: &TakenStep,
        cursors: &mut Cursors,
        time_ms: u64,
    ) {
        self.taken.record(*source, step.number);
        self.steps += 1;
        match step.kind() {
            StepKind::Append => {}
            StepKind::Join => self.enlisted.entry(step.key).or_default().epoch = step.epoch,
            StepKind::End => {
                let Some(Enlisted { epoch, ranges }) = self.enlisted.remove(&step.key) else {
                    return;
                };
                self.open_ranges -= ranges.len();
                ranges.first().map(|first| self.open.remove(&first.start));
                if !step.commits {
                    self.aborted.ranges.extend(ranges.iter().map(|range| (range.start, range.end)));
                    self.recent_aborts.add(step.key, epoch, time_ms);
                }
            }
            StepKind::Release => {
                let released = self.reservations.remove(&(*source, step.key)).unwrap_or_default();
                for Reservation { subscription, seeks, offsets: acked, .. } in released {
                    // After a seek, the messages are to be delivered again.
                    let is_current = cursors.get(subscription).is_some_and(|c| c.seeks() == seeks);
                    if step.commits && is_current {
                        cursors.apply(&CursorUpdate { subscription, acked, ..Default::default() });
                    }
                }
            }
        }
    }

    /// Forgets the aborted batches before the `start` of the log, and those before `cleaned`, which
    /// compaction has emptied on all replicas.
    pub(super) fn forget_aborted(&mut self, start: u64, cleaned: u64) {
        self.aborted.start = start;
        let ranges = &mut self.aborted.ranges;
        while let Some(&(first, _)) = ranges.get_min().filter(|(_, end)| *end <= start.max(cleaned))
        {
            ranges.remove(&first);
        }
    }

    /// Returns `None` for a partition that was in no transaction.
    pub(super) fn to_stored(&self) -> Option<StoredTransactions> {
        let range = |(start, end): (&u64, &u64)| OffsetRange { start: *start, end: *end };
        let stored = StoredTransactions {
            taken: self.taken.clone(),
            enlisted: self.enlisted.clone(),
            aborted: self.aborted.ranges.iter().map(range).collect(),
            reservations: self.reservations().cloned().collect(),
            steps: self.steps,
        };
        Some(stored).filter(|stored| *stored != StoredTransactions::default())
    }

    pub(super) fn from_stored(stored: StoredTransactions, start: u64) -> Self {
        let StoredTransactions { taken, enlisted, aborted, reservations, steps } = stored;
        let ranges = aborted.iter().map(|range| (range.start, range.end)).collect();
        let mut restored = Self {
            taken,
            open: enlisted.values().filter_map(|one| Some(one.ranges.first()?.start)).collect(),
            open_ranges: enlisted.values().map(|one| one.ranges.len()).sum(),
            enlisted,
            aborted: AbortedRanges { ranges, start },
            recent_aborts: RecentAborts::default(),
            reservations: BTreeMap::new(),
            steps,
        };
        reservations.into_iter().for_each(|reservation| restored.reserve(reservation));
        restored
    }
}
