//! Compares what the archive gives back with the entries that were committed.

use crate::World;
use crate::compaction::key_of;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_archive::RecoveredGroup;
use weir_archive::format::{GroupRecord, Point};
use weir_core::archive::points::verdict::{self, End};
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::eraftpb::{Entry, EntryType};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::RaftGroupId;
use weir_core::machine::partition::PartitionState;
use weir_core::machine::{Machine, StateMachine as _};
use weir_core::recovery::seed::Seed;
use weir_core::replica::tail::LogBatch;
use weir_records::is_emptied;

/// A group as it was read from a point.
pub(super) struct Recovery {
    /// Number of the point.
    pub(super) number: u64,
    pub(super) id: RaftGroupId,
    pub(super) record: GroupRecord,
    pub(super) group: RecoveredGroup,
    /// The batches of each listed segment.
    pub(super) segments: Vec<Arc<[ArchivedBatch]>>,
}

impl World {
    /// Checks all points so far, except what they have from before an accepted loss. The cluster must
    /// have applied their entries since.
    pub(super) fn check_recoveries(&mut self, points: &[Point], recoveries: &[Recovery]) {
        let has_lost_history = |point: &Point| {
            point.groups.iter().any(|(id, record)| self.precedes_loss(RaftGroupId(*id), record))
        };
        // The first point of a promoted cluster has the metadata of its predecessor.
        for point in points.iter().filter(|at| at.recovery_term == 0 && !has_lost_history(at)) {
            self.oracle().check(&noted(point), 0);
        }

        let mut replayed = BTreeMap::new();
        for recovery @ Recovery { number, id, record, group, .. } in recoveries {
            // A group may be deleted before any replica has applied its last committed entries.
            let is_unknown = self.oracle().entry(*id, record.chain.index).is_none();
            if is_unknown || self.precedes_loss(*id, record) {
                continue;
            }

            let (index, machine) = replayed.entry(*id).or_insert_with(|| self.oracle().origin(*id));
            self.replay(*id, machine, *index + 1..=record.chain.index);
            *index = record.chain.index;
            assert!(is_same(machine, &group.machine), "point {number} has another state of {id}");

            group.entries.iter().for_each(|entry| self.check_entry(*id, entry));
            if let Some(state) = group.machine.partition() {
                self.check_records(recovery, state);
            }
        }
    }

    /// Returns true if the record is from before the last accepted loss.
    pub(super) fn precedes_loss(&self, group: RaftGroupId, record: &GroupRecord) -> bool {
        record.leader_term < self.oracle().kept_term(group)
    }

    pub(super) fn replay(
        &self,
        group: RaftGroupId,
        machine: &mut Machine,
        indexes: impl Iterator<Item = u64>,
    ) {
        let entries = indexes.map(|index| self.oracle().entry(group, index).expect("committed"));
        for entry in entries.filter(|entry| entry.entry_type == EntryType::EntryNormal) {
            machine.apply(entry, LEVEL_MAX).expect("a broker has applied it");
        }
    }

    fn check_entry(&self, group: RaftGroupId, entry: &Entry) {
        let committed = self.oracle().entry(group, entry.index).expect("a later one is committed");
        let is_removed = |batch: LogBatch| {
            let decided = self.oracle().decided(group, batch.base_offset).first();
            decided.is_some_and(|decided| self.may_be_emptied(decided)) && is_emptied(&batch.data)
        };

        let is_same = (entry.term, &entry.context) == (committed.term, &committed.context)
            && (entry.data == committed.data || LogBatch::of(entry).is_some_and(is_removed));
        let is_inherited = self.oracle().inherited_index(group) >= Some(entry.index);
        let is_same = is_same || is_inherited && self.is_seeded(group, entry, committed);
        assert!(is_same, "a journal has another entry {} of {group}", entry.index);
    }

    /// A recovered log has no former changes of members, and its downloads have other indexes.
    fn is_seeded(&self, group: RaftGroupId, entry: &Entry, committed: &Entry) -> bool {
        let Some(batch) = LogBatch::of(entry) else {
            return *entry == Seed::journaled(committed.clone());
        };
        self.oracle().decided(group, batch.base_offset).first().is_some_and(|decided| {
            let download = Seed::download(entry.index, decided.clone());
            let is_removed = self.may_be_emptied(decided) && is_emptied(&batch.data);
            entry.context == download.context && (entry.data == download.data || is_removed)
        })
    }

    /// Segments go first, because the journaled entries may lack tombstones that they have.
    fn check_records(&self, recovery: &Recovery, state: &PartitionState) {
        let Recovery { number, id, record, group, segments } = recovery;
        let start = state.cut.offset;
        let archived =
            segments.iter().flat_map(|batches| batches.iter().map(|at| at.batch.clone()));
        let mut batches = Vec::from_iter(archived.filter(|batch| batch.end_offset() > start));

        let covered = batches.last().map_or(start, LogBatch::end_offset);
        assert!(record.covered_offset <= covered, "point {number} overstates the segments of {id}");
        let journaled = group.entries.iter().filter_map(LogBatch::of);
        batches.extend(journaled.filter(|batch| batch.end_offset() > covered));

        let mut next = batches.first().map_or(start, |first| first.base_offset.min(start));
        for batch in &batches {
            assert_eq!(batch.base_offset, next, "point {number} has a gap in {id}");
            next = batch.end_offset();
        }
        assert_eq!(next, state.next_offset, "point {number} lacks the end of {id}");

        if self.compaction.is_some() && self.groups.contains(id) {
            let decided = self.oracle().decided(*id, start).iter().map(|at| &at.batch);
            let expected = self.live_values(decided.take_while(|at| at.base_offset < next));
            let found = self.live_values(batches.iter());

            let risen = found.keys().find(|key| !expected.contains_key(key));
            assert_eq!(risen, None, "a deleted key of {id} returns in point {number}");
            assert_eq!(found, expected, "a key of {id} lacks its value in point {number}");
        }
    }

    /// The last value of each key that is not deleted.
    fn live_values<'a>(&self, batches: impl Iterator<Item = &'a LogBatch>) -> BTreeMap<u64, u64> {
        let mut values = BTreeMap::new();
        for value in batches.filter_map(|batch| self.value_in(&batch.data)) {
            match key_of(&value) {
                (key, true) => values.remove(&key),
                (key, false) => values.insert(key, value),
            };
        }
        values
    }

    /// Adjacent batches from the bucket must be those that were committed.
    pub(super) fn check_batches(&self, group: RaftGroupId, batches: &[ArchivedBatch]) {
        let Some(first) = batches.first() else { return };
        let decided = self.oracle().decided(group, first.batch.base_offset);
        assert!(batches.len() <= decided.len(), "a segment of {group} has undecided batches");

        for (found, decided) in batches.iter().zip(decided) {
            let mut expected = decided.clone();
            if self.may_be_emptied(decided) && is_emptied(&found.batch.data) {
                expected.batch.data = found.batch.data.clone();
                expected.is_aborted = found.is_aborted;
            }
            if self.oracle().inherited_index(group).is_some()
                && found.batch.data == Seed::download(0, decided.clone()).data
            {
                expected.batch.data = found.batch.data.clone();
            }
            assert_eq!(*found, expected, "the bucket has another batch of {group}");
        }
    }

    fn may_be_emptied(&self, decided: &ArchivedBatch) -> bool {
        decided.is_aborted || self.compaction.is_some()
    }
}

/// The ends of a point, as the oracle of pauses takes them.
fn noted(point: &Point) -> verdict::Point {
    let end = |(group, record): (&u64, &GroupRecord)| {
        let mut end = End::default();
        end.index = record.chain.index;
        (RaftGroupId(*group), end)
    };
    verdict::Point {
        ends: point.groups.iter().map(end).collect(),
        unproven: point.unproven.iter().copied().map(RaftGroupId).collect(),
        quiet: Default::default(),
        holds: BTreeMap::new(),
    }
}

/// A partition's state may have two encodings.
pub(super) fn is_same(one: &Machine, other: &Machine) -> bool {
    let decoded = |machine: &Machine| {
        let state = machine.partition()?;
        PartitionState::decode(&state.encode(), state.next_offset).ok()
    };
    one.encode() == other.encode() || decoded(one).is_some_and(|one| Some(one) == decoded(other))
}
