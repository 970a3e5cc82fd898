//! The entries with which a new cluster continues the groups of a point. They are those that follow
//! an accepted loss of data, and the first point of the new generation has them.

use crate::archive::segments::{LocalCut, Segment};
use crate::entry::{Control, EntryContext, EntryKind};
use crate::ids::RaftGroupId;
use crate::machine::channel::TakenStep;
use crate::machine::loss::{KeptEnd, Remains};
use crate::machine::metadata::state::MetadataState;
use crate::machine::partition::PartitionState;
use crate::machine::{Machine, MachineKind, StateMachine as _};
use crate::recovery::skips::{STEPS_SKIPPED, TERMS_SKIPPED};
use crate::storage::Checkpoint;
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// A group as a point has it.
pub struct RecoveredGroup {
    /// The checkpoint with which the journals begin. A partition's kept records before it are in
    /// the segments that `machine` lists, which may also have later ones.
    pub base: Checkpoint,
    /// All entries after it.
    pub entries: Vec<Entry>,
    /// The state after them.
    pub machine: Machine,
}

/// Learns about all groups of a point, and then continues each.
pub struct Takeover {
    meta: Arc<MetadataState>,
    /// The partitions of the topics that must stay on the disks.
    local_groups: BTreeSet<u64>,
    remains: Remains,
    terms_skipped: u64,
    steps_skipped: u64,
    highest_term: u64,
}

impl Takeover {
    /// Begins with the metadata of the point and of the new cluster. `generations` reach from the
    /// one to the other; those in between may have continued the same point.
    pub fn new(meta: Arc<MetadataState>, own: &MetadataState, generations: Range<u64>) -> Self {
        let highest_term = meta.first_term.max(own.first_term);
        let terms_skipped = (generations.end - generations.start).max(1) * TERMS_SKIPPED;
        let steps_skipped = generations.end * STEPS_SKIPPED;
        let remains = Remains { last_step: steps_skipped, ..Default::default() };

        let local = meta.topics.values().filter(|topic| !topic.spec.may_leave_disks());
        let local_groups = local.flat_map(|topic| &topic.groups).copied().collect();
        Self { meta, local_groups, remains, terms_skipped, steps_skipped, highest_term }
    }

    /// Lists the groups to continue, each with the checkpoint for a point that lacks it.
    pub fn groups(&self) -> Vec<(RaftGroupId, Checkpoint)> {
        let stored = self.meta.groups.iter().filter(|(_, assignment)| assignment.is_stored());
        let empty = |kind| Checkpoint { index: 1, term: 1, kind, ..Default::default() };
        stored.map(|(id, assignment)| (RaftGroupId(*id), empty(assignment.kind))).collect()
    }

    /// Learns about one group. Unless it `is_proven`, others may know of entries that it lacks.
    pub fn add(&mut self, id: RaftGroupId, machine: &Machine, leader_term: u64, is_proven: bool) {
        self.highest_term = self.highest_term.max(leader_term);

        let mut end = KeptEnd { offset: machine.next_offset(), ..Default::default() };
        let mut step = 0;
        if let Some(state) = machine.partition() {
            end.seeks = state.cursors.iter().map(|(id, cursor)| (id, cursor.seeks())).collect();
            step = state.transactions.taken.highest();
        }
        if let Some(state) = machine.coordinator() {
            let source = self.meta.groups[&id.0].partition;
            let commits = state.transactions.unconfirmed_commits().into_iter();
            self.remains.commits.extend(commits.map(|step| TakenStep { source, step }));
            step = state.highest_step();
        }
        self.remains.last_step = self.remains.last_step.max(step + self.steps_skipped);

        if !is_proven {
            let assignment = &self.meta.groups[&id.0];
            self.remains.partitions.insert((assignment.topic, assignment.partition), end.offset);
            self.remains.ends.insert(id.0, end);
        }
    }

    /// The term in which the groups begin. The added entries have the one before it.
    pub fn term(&self) -> u64 {
        self.highest_term + self.terms_skipped
    }

    /// Returns the entries that follow a group, at least one. `now_ms` is the time since the epoch.
    pub fn entries(&self, id: RaftGroupId, group: &RecoveredGroup, now_ms: u64) -> Vec<Entry> {
        let RecoveredGroup { base, entries, machine } = group;
        let times = entries.iter().filter_map(EntryContext::of).map(|at| at.append_time_ms);
        let append_time_ms = times.fold(now_ms.max(base.append_time_ms), u64::max);

        let mut records = Vec::<(EntryKind, Bytes)>::new();
        if let Some(state) = machine.partition() {
            let mut controls = state.after_loss(id, &self.remains);
            controls.extend(self.local_cut(id, state, base.next_offset));
            records.extend(controls.iter().map(|record| (EntryKind::Control, record.to_bytes())));
        }
        if let Some(state) = machine.coordinator() {
            let changes = state.after_loss(id, &self.remains, append_time_ms);
            let encoded = changes.iter().map(|record| record.encode_to_vec().into());
            records.extend(encoded.map(|data| (EntryKind::Coordinator, data)));
        }

        let first = base.index + entries.len() as u64 + 1;
        let entry = |(index, (kind, data))| {
            let base_offset = machine.next_offset();
            let context = EntryContext { kind, base_offset, count: 0, append_time_ms }.encode();
            Entry { index, term: self.term() - 1, context, data, ..Default::default() }
        };
        (first..).zip(records).map(entry).collect()
    }

    /// Leaves the records before `cold_offset` in the archive, unless the topic must be on the disks.
    fn local_cut(
        &self,
        id: RaftGroupId,
        state: &PartitionState,
        cold_offset: u64,
    ) -> Option<Control> {
        let may_leave = !self.local_groups.contains(&id.0);
        let is_cold = state.may_have_cold_records() && (may_leave || state.has_cold_records());

        let local_cut = Some(LocalCut { removed_offset: 0, cold_offset });
        let record = Control { local_cut, ..Default::default() };
        (is_cold && state.cut.offset < cold_offset).then_some(record)
    }
}

/// What a piece of a journal says about the segments of a partition, without its earlier pieces.
#[derive(Default)]
pub struct NamedSegments {
    /// They include all that the partition lists in the end.
    pub segments: Vec<Segment>,
    /// The log starts at or after this offset.
    pub start: u64,
}

impl NamedSegments {
    /// Adds the segments of `archive` that a piece names. It checks no feature level.
    pub fn add(&mut self, archive: u64, base: Option<&Checkpoint>, entries: &[Entry]) {
        let base = base.filter(|base| base.kind == MachineKind::Partition.stored());
        if let Some(Ok(state)) = base.map(|at| PartitionState::decode(&at.state, at.next_offset)) {
            self.segments.extend(state.segments.segments_in(archive));
            self.start = self.start.max(state.cut.offset);
        }

        let is_control = |entry: &&Entry| {
            entry.entry_type == EntryType::EntryNormal
                && EntryContext::of(entry).is_some_and(|at| at.kind == EntryKind::Control)
        };
        let controls = entries.iter().filter(is_control);
        let records =
            controls.filter_map(|entry| Control::decode(entry.data.clone()).ok()?.archived);
        self.segments
            .extend(records.filter(|at| at.archive == archive).filter_map(|at| at.segment));
    }
}
