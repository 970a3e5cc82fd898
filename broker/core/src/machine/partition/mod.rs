//! State machine of a partition: its producers, the cursors of its subscriptions, its part in
//! transactions, and the start of its log.

mod compaction;
pub mod cursor;
pub mod message_ids;
pub mod numbered;
pub mod origins;
pub mod producer;
mod recent_aborts;
pub mod transactions;
pub mod visibility;

use crate::archive::segments::{Archived, LocalCut, SegmentList};
use crate::batch::{BatchHeader, ProducerStamp};
use crate::entry::{CompactionLimits, Control, Cut, EntryContext, EntryKind, entry_bytes};
use crate::features::{FeatureLevel, LEVEL_REACH, LEVEL_TRANSACTIONS, UnknownRecord};
use crate::ids::RaftGroupId;
use crate::machine::StateMachine;
use crate::machine::channel::{ReusedStamps, Source, SourceTail};
use crate::machine::loss::Remains;
use crate::machine::partition::cursor::{CursorRecord, Cursors, OffsetRange};
use crate::machine::partition::origins::{Origin, Origins, SourceRecord};
use crate::machine::partition::producer::{ProducerRecord, ProducerTable};
use crate::machine::partition::transactions::{PartitionTransactions, StoredTransactions};
use crate::machine::partition::visibility::{RevealedSpan, VisibleTimes};
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Entry;
use std::sync::Arc;

/// Applied state of a partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PartitionState {
    /// Offset after the last applied record: the high watermark.
    pub next_offset: u64,
    /// The last batches of each producer.
    pub producers: ProducerTable,
    /// Cursors of the subscriptions.
    pub cursors: Cursors,
    /// Start of the log.
    pub cut: Cut,
    /// Offsets before which compaction may remove records.
    pub compaction: CompactionLimits,
    /// Id of the restore for which publishes are refused; 0 for none.
    pub sealed_by: u64,
    /// Open and aborted batches, and reservations.
    pub transactions: PartitionTransactions,
    /// When records behind open transactions became visible.
    pub visible_times: VisibleTimes,
    /// All replicas have emptied the aborted batches before this offset; feature level 11.
    pub emptied_offset: u64,
    /// Its segments in the archive; feature level 11.
    pub segments: Arc<SegmentList>,
    /// Highest feature level of the records applied; 0 for the first level.
    pub level: u32,
}

/// A client's producer that a partition remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionProducer {
    /// Its id.
    pub id: u64,
    /// Epoch of its last batch.
    pub epoch: u16,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// First offset of its open transaction.
    pub open_from: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Encoded {
    #[prost(message, repeated, tag = "1")]
    producers: Vec<ProducerRecord>,
    #[prost(message, repeated, tag = "2")]
    cursors: Vec<CursorRecord>,
    #[prost(message, optional, tag = "3")]
    cut: Option<Cut>,
    #[prost(message, optional, tag = "30")]
    compaction: Option<CompactionLimits>,
    #[prost(message, repeated, tag = "50")]
    message_ids: Vec<message_ids::Remembered>,
    #[prost(uint64, tag = "60")]
    sealed_by: u64,
    #[prost(message, optional, tag = "70")]
    transactions: Option<StoredTransactions>,
    #[prost(message, repeated, tag = "71")]
    origins: Vec<SourceRecord>,
    #[prost(message, repeated, tag = "72")]
    visible_times: Vec<RevealedSpan>,
    #[prost(uint64, tag = "73")]
    emptied_offset: u64,
    #[prost(message, optional, tag = "90")]
    segments: Option<SegmentList>,
    #[prost(uint32, tag = "15")]
    level: u32,
}

impl StateMachine for PartitionState {
    type Answer = ();

    fn apply(&mut self, entry: &Entry, supported: FeatureLevel) -> Result<(), UnknownRecord> {
        let Some(context) = EntryContext::decode(&entry.context)? else { return Ok(()) };
        match context.kind {
            EntryKind::Batch if context.base_offset != self.next_offset => {
                let what =
                    format!("offset {} instead of {}", context.base_offset, self.next_offset);
                return Err(UnknownRecord::Malformed(what));
            }
            EntryKind::Batch => self.record_batch(&context, &entry.data, supported)?,
            EntryKind::Control => {
                let control = Control::read(&entry.data, supported)?;
                self.level = self.level.max(control.required_level().stored());
                if control.skip > 0 {
                    self.next_offset = self.next_offset.saturating_add(control.skip.into());
                    self.cut.offset = self.next_offset;
                }
                self.sealed_by = control.seal.unwrap_or(self.sealed_by);
                control.cursors.iter().for_each(|update| self.cursors.apply(update));
                control.cut.iter().for_each(|cut| self.move_start(cut, entry.index));
                self.producers.forget_before(control.forget_producers_before);
                if let Some(limits) = &control.compaction {
                    self.advance_compaction(limits);
                }
                control.reserve.into_iter().for_each(|one| self.transactions.reserve(*one));
                let hidden_from = self.stable_offset();
                if let Some(step) = &control.step {
                    self.transactions.take(step, &mut self.cursors, context.append_time_ms);
                }
                if control.dates_visibility {
                    let offsets = OffsetRange { start: hidden_from, end: self.stable_offset() };
                    self.visible_times.reveal(offsets, context.append_time_ms, self.cut.offset);
                }
                control.settled.iter().for_each(|settled| self.producers.origins.settle(settled));
                if let Some(reused) = &control.forget_stamps {
                    self.producers.forget_reused(reused);
                }
                self.emptied_offset = self.emptied_offset.max(control.forget_aborted_before);
                let cleaned = self.compaction.tombstones.offset.max(control.forget_aborted_before);
                self.transactions.forget_aborted(self.cut.offset, cleaned);
                self.update_segments(control.archived.as_deref(), control.local_cut);
            }
            EntryKind::Metadata | EntryKind::Coordinator => return Err(UnknownRecord::Kind),
        }
        Ok(())
    }

    fn level(&self) -> FeatureLevel {
        FeatureLevel::new(self.level)
    }

    fn encode(&self) -> Bytes {
        let encoded = Encoded {
            producers: self.producers.to_records(),
            message_ids: self.producers.message_ids.to_records(),
            origins: self.producers.origins.to_records(),
            cursors: self.cursors.to_records(),
            cut: Some(self.cut),
            compaction: Some(self.compaction).filter(|c| *c != CompactionLimits::default()),
            sealed_by: self.sealed_by,
            transactions: self.transactions.to_stored(),
            visible_times: self.visible_times.0.to_vec(),
            emptied_offset: self.emptied_offset,
            segments: (self.segments.archive() != 0).then(|| SegmentList::clone(&self.segments)),
            level: self.level,
        };
        encoded.encode_to_vec().into()
    }

    fn decode(state: &Bytes, next_offset: u64) -> Result<Self, prost::DecodeError> {
        let encoded = Encoded::decode(state.clone())?;
        let mut producers = ProducerTable::from_records(&encoded.producers);
        encoded.message_ids.into_iter().for_each(|id| producers.message_ids.add(id));
        producers.origins = Origins::from_records(&encoded.origins);
        let cut = encoded.cut.unwrap_or_default();
        let transactions = encoded.transactions.unwrap_or_default();
        Ok(Self {
            next_offset,
            producers,
            cursors: Cursors::from_records(&encoded.cursors),
            cut,
            transactions: PartitionTransactions::from_stored(transactions, cut.offset),
            compaction: encoded.compaction.unwrap_or_default(),
            sealed_by: encoded.sealed_by,
            visible_times: VisibleTimes(encoded.visible_times.into()),
            emptied_offset: encoded.emptied_offset,
            segments: Arc::new(encoded.segments.unwrap_or_default()),
            level: encoded.level,
        })
    }
}

impl PartitionState {
    /// Offset before which every transaction is decided: Kafka's last stable offset.
    pub fn stable_offset(&self) -> u64 {
        self.transactions.first_open().unwrap_or(self.next_offset)
    }

    /// Offset before which all kept records are in segments of an archive.
    pub fn covered_offset(&self, archive: u64) -> u64 {
        let listed = self.segments.segments_in(archive).last();
        listed.map_or(0, |last| last.extent.end).max(self.cut.offset)
    }

    /// Returns true if kept records may be only in the archive.
    pub fn has_cold_records(&self) -> bool {
        self.segments.cold_offset() > self.cut.offset
    }

    /// Returns false if the log may lack tombstones whose keys the segments have.
    pub(crate) fn may_have_cold_records(&self) -> bool {
        self.compaction.tombstones.next_offset <= self.cut.offset
    }

    /// Returns false if it has never taken part in a transaction.
    pub(crate) fn has_transactions(&self) -> bool {
        self.level() >= LEVEL_TRANSACTIONS
    }

    /// Lists the producers of clients.
    pub fn clients(&self) -> Vec<PartitionProducer> {
        let producer = |ProducerStamp { id, epoch, sequence }| PartitionProducer {
            id,
            epoch,
            last_sequence: sequence,
            open_from: self.transactions.first_open_of(id),
        };
        self.producers.last_of_clients().map(producer).collect()
    }

    /// Returns the records with which the partition continues after an accepted loss of data. They
    /// abort open transactions, and forget the stamps that other partitions are going to use again.
    pub(crate) fn after_loss(&self, id: RaftGroupId, remains: &Remains) -> Vec<Control> {
        let abort = |producer| {
            let step = remains.abort(id, "", producer, &self.transactions.taken)?;
            Some(Control { step: Some(step.into()), dates_visibility: true, ..Default::default() })
        };
        let mut records = Vec::from_iter(self.transactions.enlisted().filter_map(abort));

        let tail =
            |&source: &Source| Some(SourceTail { source, start: remains.reused_from(&source)? });
        let origins = self.producers.origins.sources().filter_map(tail).collect();
        let forget_stamps = Some(ReusedStamps { origins }.into());
        records.push(Control { forget_stamps, ..Default::default() });
        records
    }

    /// A leader without the archive may remove tombstones that no segment has. The segments would
    /// bring the deleted keys back, so they are forgotten. Cold records would do the same, and
    /// cannot be forgotten, so all tombstones after them stay.
    fn advance_compaction(&mut self, limits: &CompactionLimits) {
        let before = self.compaction.tombstones.next_offset;
        let mut limits = *limits;
        if self.has_cold_records() {
            limits.tombstones.offset = limits.tombstones.offset.min(before);
            limits.tombstones.next_offset = before;
        }
        self.compaction.advance(&limits, self.next_offset);

        let end = self.segments.end();
        if end > 0 && self.compaction.tombstones.next_offset > before.max(end) {
            Arc::make_mut(&mut self.segments).clear();
        }
    }

    fn update_segments(&mut self, archived: Option<&Archived>, local_cut: Option<LocalCut>) {
        let log = self.cut.offset..self.stable_offset();
        if self.segments.has_before(log.start) {
            Arc::make_mut(&mut self.segments).forget_before(log.start);
        }
        if let Some(record) = archived {
            Arc::make_mut(&mut self.segments).apply(record, log);
        }
        if let Some(cut) = local_cut.filter(|_| self.may_have_cold_records()) {
            Arc::make_mut(&mut self.segments).cut_locally(cut);
        }
    }

    /// Moves the start of the log. It never moves back, nor past the end that the log had when the
    /// record was written.
    fn move_start(&mut self, cut: &Cut, at: u64) {
        self.cut.index = self.cut.index.max(cut.index.min(at));
        self.cut.offset = self.cut.offset.max(cut.offset.min(self.next_offset));
    }

    fn record_batch(
        &mut self,
        context: &EntryContext,
        data: &[u8],
        supported: FeatureLevel,
    ) -> Result<(), UnknownRecord> {
        if let Ok(BatchHeader { producer: Some(stamp), count, is_transactional, .. }) =
            BatchHeader::check_stored(data)
        {
            let step = stamp.step();
            if is_transactional || step.is_some() || Origin::of(&stamp).is_some() {
                LEVEL_TRANSACTIONS.check(supported)?;
                self.level = self.level.max(LEVEL_TRANSACTIONS.stored());
            }
            if is_transactional {
                let offsets = OffsetRange { start: context.base_offset, end: context.end_offset() };
                self.transactions.record_batch(stamp.id, offsets);
            }
            if stamp.is_message_id() {
                LEVEL_REACH.check(supported)?;
                self.level = self.level.max(LEVEL_REACH.stored());
            }
            match step {
                Some((source, number)) => self.transactions.taken.record(source, number),
                None => self.producers.record(&stamp, count, context.base_offset),
            }
        }
        self.next_offset = context.end_offset();
        Ok(())
    }
}

/// Totals of a log, which checkpoints contain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTotals {
    /// Bytes of all entries since the group was created.
    pub bytes: u64,
    /// Latest append time of an entry, ms since the epoch.
    pub append_time_ms: u64,
}

impl LogTotals {
    /// Adds an entry.
    pub fn add(&mut self, entry: &Entry) {
        self.bytes += entry_bytes(entry);
        if let Some(context) = EntryContext::of(entry) {
            self.append_time_ms = self.append_time_ms.max(context.append_time_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{OWN_PRODUCERS, synthetic};
    use crate::features::LEVEL_SECURITY;
    use crate::features::{LEVEL_BASE, LEVEL_MAX};
    use message_ids::MESSAGE_IDS_MAX;
    use producer::{SequenceError, Verdict};
    use proptest::prelude::*;

    fn batch(stamp: ProducerStamp, base_offset: u64) -> Entry {
        let context =
            EntryContext { kind: EntryKind::Batch, base_offset, count: 1, append_time_ms: 0 };
        let data = synthetic(1, Some(stamp), &[]).into();
        Entry { context: context.encode(), data, ..Default::default() }
    }

    /// The model forgets nothing, and compares the age of an id with the window.
    #[test]
    fn exactly_the_last_message_ids_are_remembered_through_checkpoints_and_displace_no_producer() {
        let (mut state, window) = (PartitionState::default(), MESSAGE_IDS_MAX as u64);
        for id in [1, OWN_PRODUCERS] {
            let stamp = ProducerStamp { id, epoch: 0, sequence: 0 };
            state.apply(&batch(stamp, state.next_offset), LEVEL_BASE).unwrap();
        }
        let (producers, mut model) =
            (state.producers.to_records(), std::collections::BTreeMap::new());
        for step in 0..4 * window {
            let id = u128::from(crate::hash::mix(step) % (2 * window));
            let (stamp, end) =
                (ProducerStamp::of_message_id((id % 7) << 64 | (id / 7)), state.next_offset);
            let verdict = state.producers.check(&stamp, 1);
            if let Some(&base_offset) = model.get(&id).filter(|first| end - **first <= window) {
                assert_eq!(verdict, Ok(Verdict::Duplicate { base_offset }));
                let reused = SequenceError::ReusedId { first: 1, found: 2 };
                assert_eq!(state.producers.check(&stamp, 2), Err(reused));
            } else {
                assert_eq!(verdict, Ok(Verdict::Fresh));
                state.apply(&batch(stamp, end), LEVEL_MAX).unwrap();
                model.insert(id, end);
            }
            if step % window == 0 {
                state = PartitionState::decode(&state.encode(), state.next_offset).unwrap();
            }
        }
        assert_eq!((state.producers.to_records(), state.level()), (producers, LEVEL_REACH));
    }

    /// The model is the offset of each producer's last batch.
    #[test]
    fn exactly_the_clients_producers_before_an_offset_are_forgotten_and_only_from_level_6_on() {
        let (mut state, mut model) = (PartitionState::default(), std::collections::BTreeMap::new());
        let ids = || (1..20).chain([OWN_PRODUCERS]);
        for step in 0..500 {
            let (roll, end) = (crate::hash::mix(step), state.next_offset);
            let id = ids().nth(roll as usize % 20).unwrap();
            state
                .apply(&batch(ProducerStamp { id, epoch: 0, sequence: 0 }, end), LEVEL_MAX)
                .unwrap();
            model.insert(id, end);
            if step % 7 == 6 {
                let before = end.saturating_sub((roll >> 8) % 30).max(1);
                let control = Control { forget_producers_before: before, ..Default::default() };
                let (kind, base_offset) = (EntryKind::Control, end + 1);
                let context = EntryContext { kind, base_offset, count: 0, append_time_ms: 0 };
                let (context, data) = (context.encode(), control.to_bytes());
                let entry = Entry { context, data, ..Default::default() };
                let refusal = state.apply(&entry, crate::features::LEVEL_KAFKA);
                assert_eq!(refusal, Err(UnknownRecord::Level { needed: 6, supported: 5 }));
                state.apply(&entry, LEVEL_MAX).unwrap();
                model.retain(|id, last| *last >= before || *id == OWN_PRODUCERS);
            }
            assert!(ids().all(|id| state.producers.contains(id) == model.contains_key(&id)));
            assert_eq!(PartitionState::decode(&state.encode(), end + 1).unwrap(), state);
        }
    }

    #[test]
    fn hidden_records_become_visible_when_the_last_earlier_transaction_ends() {
        use crate::machine::channel::{Step, StepKind, TakenStep};
        let step = |kind: StepKind, key, append_time_ms| {
            let step = Step { kind: kind.into(), key, commits: true, ..Default::default() };
            let step = Some(Box::new(TakenStep { source: 0, step }));
            let data = Control { step, dates_visibility: true, ..Default::default() }.to_bytes();
            let context =
                EntryContext { kind: EntryKind::Control, base_offset: 4, count: 0, append_time_ms };
            Entry { context: context.encode(), data, ..Default::default() }
        };
        let mut state = PartitionState { next_offset: 4, ..Default::default() };
        for producer in 1..=3 {
            state.apply(&step(StepKind::Join, producer, 0), LEVEL_MAX).unwrap();
            state.transactions.record_batch(producer, OffsetRange::one(producer));
        }

        for (producer, at_ms) in [(2, 1_000), (1, 2_000), (3, 3_000)] {
            let end = step(StepKind::End, producer, at_ms);
            assert!(state.apply(&end, crate::features::LEVEL_QUEUES).is_err());
            state.apply(&end, LEVEL_MAX).unwrap();
        }

        let times = PartitionState::decode(&state.encode(), 4).unwrap().visible_times;
        assert_eq!(
            [0, 1, 2, 3].map(|at| times.of(at)),
            [None, Some(2_000), Some(2_000), Some(3_000)]
        );
    }

    #[test]
    fn a_broker_of_an_earlier_level_refuses_a_message_id() {
        let mut state = PartitionState::default();
        let refusal = state.apply(&batch(ProducerStamp::of_message_id(1), 0), LEVEL_SECURITY);
        assert_eq!(refusal, Err(UnknownRecord::Level { needed: 4, supported: 3 }));
        assert_eq!(state, PartitionState::default());
    }

    proptest! {
        /// Cuts may be arbitrary and in any order.
        #[test]
        fn the_start_of_a_log_never_moves_back_or_past_its_end_and_survives_a_checkpoint(
            cuts in proptest::collection::vec((any::<u64>(), any::<u64>()), 1..40),
            end in 0u64..1_000
        ) {
            let mut state = PartitionState { next_offset: end, ..Default::default() };
            for (at, (index, offset)) in (1u64..).zip(cuts) {
                let before = state.cut;
                let control = Control { cut: Some(Cut { index, offset }), ..Default::default() };
                let kind = EntryKind::Control;
                let context = EntryContext { kind, base_offset: end, count: 0, append_time_ms: 0 };
                let (context, data) = (context.encode(), control.to_bytes());
                let entry = Entry { index: at, context, data, ..Default::default() };
                prop_assert_eq!(state.apply(&entry, LEVEL_MAX), Ok(()));
                prop_assert!(state.cut.index >= before.index && state.cut.offset >= before.offset);
                prop_assert!(state.cut.index <= at && state.cut.offset <= end);
                prop_assert_eq!(&PartitionState::decode(&state.encode(), end).unwrap(), &state);
            }
        }
    }

    #[test]
    fn a_record_that_is_not_known_is_refused_and_changes_nothing() {
        let context =
            |kind| EntryContext { kind, base_offset: 0, count: 0, append_time_ms: 0 }.encode();
        let entry = |context, data| Entry { index: 7, context, data, ..Default::default() };
        let newer =
            Control { cut: Some(Cut { index: 5, offset: 0 }), level: 2, ..Default::default() };
        let mut state = PartitionState::default();
        let level = UnknownRecord::Level { needed: 2, supported: 1 };
        let control = entry(context(EntryKind::Control), newer.to_bytes());
        assert_eq!(state.apply(&control, LEVEL_BASE), Err(level));
        let metadata = entry(context(EntryKind::Metadata), Bytes::new());
        assert_eq!(state.apply(&metadata, LEVEL_BASE), Err(UnknownRecord::Kind));
        let cut_off = entry(context(EntryKind::Control), newer.to_bytes().slice(..2));
        let refused = state.apply(&cut_off, LEVEL_BASE);
        assert!(matches!(refused, Err(UnknownRecord::Malformed(_))), "{refused:?}");
        let unknown = entry(Bytes::from_static(&[9; 21]), Bytes::new());
        assert_eq!(state.apply(&unknown, LEVEL_BASE), Err(UnknownRecord::Kind));
        assert_eq!(state, PartitionState::default());
        // A broker that supports the level applies the record, and its checkpoint has that level.
        assert_eq!(state.apply(&control, FeatureLevel::new(2)), Ok(()));
        assert_eq!((state.cut.index, state.level), (5, 2));
        assert_eq!(PartitionState::decode(&state.encode(), 0).unwrap().level, 2);
    }
}
