//! Checks points against what happened. It sees the turns of all shards in their true order, and
//! nothing of pauses, terms or leaders.
//!
//! Any entry that was visible before another one was proposed counts as its cause. That covers all
//! that clients could tell each other.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_core::archive::points::verdict::Point;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::batch::is_transactional;
use weir_core::effects::Round;
use weir_core::entry::EntryContext;
use weir_core::eraftpb::{Entry, EntryType};
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::Machine;
use weir_core::machine::channel::Taken;
use weir_core::machine::coordinator::transactions::requests::TransactionCounts;
use weir_core::machine::metadata::state::MetadataState;
use weir_core::machine::partition::PartitionState;
use weir_core::node::Node;
use weir_core::replica::tail::LogBatch;
use weir_core::storage::{Checkpoint, WriteOp};

/// A group begins with a checkpoint at this index.
const ORIGIN_INDEX: u64 = 1;

/// A committed entry, and parts of the state after it.
#[derive(Default)]
struct Committed {
    entry: Entry,
    /// The turn in which a replica first wrote it. Its proposal was no later.
    written: u64,
    /// The turn in which a leader or follower first applied it. No client saw it earlier.
    visible: u64,
    append_time_ms: Option<u64>,
    metadata: Option<Arc<MetadataState>>,
    /// The steps of transactions that a partition has taken.
    taken: Taken,
    /// The last step that a coordinator has decided.
    decided: u64,
    /// A coordinator repeats no step up to this one.
    forgotten: u64,
}

/// The committed entries of a group, replayed on a machine of its own.
struct Log {
    /// The state before the first entry.
    origin: Checkpoint,
    machine: Machine,
    entries: Vec<Committed>,
    /// The batches of a partition. The flags are those of their transactions' ends.
    batches: Vec<ArchivedBatch>,
    /// Number of the batches before the stable offset.
    decided: usize,
    /// The last index that a promoted cluster has from the archive.
    inherited_index: Option<u64>,
}

impl Log {
    fn empty(group: RaftGroupId, like: &Machine) -> Self {
        let first = Checkpoint { kind: like.kind().stored(), ..Default::default() };
        let machine = Machine::decode(group, Some(&first), LEVEL_MAX).expect("it is empty");
        Self::of(machine)
    }

    fn of(machine: Machine) -> Self {
        let origin = Checkpoint {
            index: ORIGIN_INDEX,
            kind: machine.kind().stored(),
            state: machine.encode(),
            ..Default::default()
        };
        Self::after(origin, machine)
    }

    fn after(origin: Checkpoint, machine: Machine) -> Self {
        Self {
            origin,
            machine,
            entries: Vec::new(),
            batches: Vec::new(),
            decided: 0,
            inherited_index: None,
        }
    }

    fn next_index(&self) -> u64 {
        self.origin.index + 1 + self.entries.len() as u64
    }

    fn push(&mut self, entry: &Entry, written: u64, visible: u64) {
        if entry.get_entry_type() == EntryType::EntryNormal {
            self.machine.apply(entry, LEVEL_MAX).expect("a broker has applied it");
        }

        let append_time_ms = EntryContext::of(entry).map(|context| context.append_time_ms);
        let mut committed = Committed {
            entry: entry.clone(),
            written,
            visible,
            append_time_ms,
            ..Default::default()
        };
        match &self.machine {
            Machine::Metadata(state) => committed.metadata = Some(state.clone()),
            Machine::Partition(state) => committed.taken = state.transactions.taken.clone(),
            Machine::Coordinator(state) => {
                let mut counts = TransactionCounts::default();
                state.transactions.count(&mut counts);
                committed.decided = state.transactions.last_number();
                committed.forgotten =
                    counts.unconfirmed_ms.map_or(committed.decided, |ms| self.decided_before(ms));
            }
        }
        self.entries.push(committed);
        self.add_batch(entry);
    }

    /// The state forgets aborted batches later, so each is judged as soon as it is decided.
    fn add_batch(&mut self, entry: &Entry) {
        let Some(state) = self.machine.partition() else { return };
        self.batches
            .extend(LogBatch::of(entry).map(|batch| ArchivedBatch { batch, is_aborted: false }));

        while let Some(ArchivedBatch { batch, is_aborted }) = self.batches.get_mut(self.decided)
            && batch.end_offset() <= state.stable_offset()
        {
            *is_aborted = is_transactional(&batch.data)
                && state.transactions.aborted().hides(batch.base_offset, batch.end_offset());
            self.decided += 1;
        }
    }

    fn decided_before(&self, time_ms: u64) -> u64 {
        let is_older = |entry: &&Committed| entry.append_time_ms.is_some_and(|ms| ms < time_ms);
        self.entries.iter().rfind(is_older).map_or(0, |entry| entry.decided)
    }
}

pub(crate) struct Oracle {
    /// Number of the turns of all shards so far.
    pub(super) turn: u64,
    /// See [`Committed::written`]; by group, index and term.
    written: BTreeMap<(RaftGroupId, u64, u64), u64>,
    logs: BTreeMap<RaftGroupId, Log>,
}

impl Oracle {
    pub(super) fn new(first: Arc<MetadataState>) -> Self {
        let log = Log::of(Machine::Metadata(first));
        Self { turn: 0, written: BTreeMap::new(), logs: [(METADATA_GROUP, log)].into() }
    }

    /// Records what a shard has written and applied in a turn.
    pub(crate) fn observe(&mut self, node: &Node, round: Option<&Round>) {
        self.turn += 1;
        for op in round.iter().flat_map(|round| &round.ops) {
            let WriteOp::Append { group, entries, .. } = op else { continue };
            for entry in entries {
                self.written.entry((*group, entry.index, entry.term)).or_insert(self.turn);
            }
        }

        for replica in node.groups().filter(|replica| replica.applied() > ORIGIN_INDEX) {
            let group = replica.id();
            let log =
                self.logs.entry(group).or_insert_with(|| Log::empty(group, replica.machine()));
            let is_whole = log.inherited_index.is_none_or(|index| index <= replica.last_index());
            assert!(is_whole || !replica.is_leader(), "{group} is led with a part of its log");

            for index in log.next_index()..=replica.applied() {
                let entries = replica.log().tail().entries(index, index + 1, u64::MAX);
                let entry = &entries.expect("it was applied in this turn")[0];
                // The entries of memory topics are in no round.
                let written = self.written.remove(&(group, index, entry.term));
                log.push(entry, written.unwrap_or(self.turn), self.turn);
            }
        }
    }

    /// Begins a group of a promoted cluster, whose machine is `like` this one, with its entries.
    pub(crate) fn inherit<'a>(
        &mut self,
        group: RaftGroupId,
        like: &Machine,
        entries: impl Iterator<Item = &'a Entry>,
    ) {
        let mut log = Log::empty(group, like);
        for entry in entries {
            assert_eq!(entry.index, log.next_index(), "{group} has uncommitted entries");
            log.push(entry, 0, self.turn);
        }

        log.inherited_index = Some(log.next_index() - 1);
        self.logs.insert(group, log);
    }

    /// Continues the metadata from the checkpoint of an accepted loss.
    pub(crate) fn replace_metadata(&mut self, checkpoint: &Checkpoint) {
        let machine = Machine::decode(METADATA_GROUP, Some(checkpoint), LEVEL_MAX);
        let log = Log::after(checkpoint.clone(), machine.expect("it was encoded"));
        self.logs.insert(METADATA_GROUP, log);
    }

    /// Continues a group from the entries that a disk has `kept` after an accepted loss.
    pub(crate) fn keep(&mut self, group: RaftGroupId, kept: &[Entry]) {
        let (Some(former), Some(first)) = (self.logs.get(&group), kept.first()) else { return };
        let is_kept = |entry: &Entry| match entry.index.checked_sub(first.index) {
            Some(at) => kept.get(at as usize).is_some_and(|stored| stored.term == entry.term),
            None => true,
        };

        let mut log = Log::after(former.origin.clone(), self.origin(group).1);
        log.inherited_index = former.inherited_index;
        for committed in former.entries.iter().take_while(|at| is_kept(&at.entry)) {
            log.push(&committed.entry, committed.written, committed.visible);
        }
        for entry in &kept[(log.next_index() - first.index) as usize..] {
            log.push(entry, self.turn, self.turn);
        }
        self.logs.insert(group, log);
    }

    /// The term with which a group has continued after the last accepted loss; 0 without one.
    pub(crate) fn kept_term(&self, group: RaftGroupId) -> u64 {
        match group {
            METADATA_GROUP => self.logs[&group].origin.term,
            _ => self.metadata().kept_term(group),
        }
    }

    /// See [`Log::inherited_index`].
    pub(crate) fn inherited_index(&self, group: RaftGroupId) -> Option<u64> {
        self.logs.get(&group)?.inherited_index
    }

    /// All groups that have committed an entry.
    pub(crate) fn groups(&self) -> impl Iterator<Item = RaftGroupId> {
        self.logs.keys().copied()
    }

    /// The newest metadata.
    pub(crate) fn metadata(&self) -> &MetadataState {
        self.logs[&METADATA_GROUP].machine.metadata().expect("it is the metadata")
    }

    /// The newest state of a partition.
    pub(crate) fn partition(&self, group: RaftGroupId) -> Option<&PartitionState> {
        self.logs.get(&group)?.machine.partition()
    }

    /// The index and the state before the first entry of a group.
    pub(crate) fn origin(&self, group: RaftGroupId) -> (u64, Machine) {
        let origin = &self.logs[&group].origin;
        (origin.index, Machine::decode(group, Some(origin), LEVEL_MAX).expect("it was encoded"))
    }

    /// A committed entry, as it was proposed.
    pub(crate) fn entry(&self, group: RaftGroupId, index: u64) -> Option<&Entry> {
        let log = self.logs.get(&group)?;
        let at = index.checked_sub(log.origin.index + 1)? as usize;
        Some(&log.entries.get(at)?.entry)
    }

    /// The decided batches of a partition, from the one that contains an offset.
    pub(crate) fn decided(&self, group: RaftGroupId, offset: u64) -> &[ArchivedBatch] {
        let log = &self.logs[&group];
        let decided = &log.batches[..log.decided];
        &decided[decided.partition_point(|at| at.batch.end_offset() <= offset)..]
    }

    /// Checks a point that was begun after the turn `begun`. The cluster must have recovered since.
    pub(crate) fn check(&self, point: &Point, begun: u64) {
        let newest = self.metadata();
        for (group, end) in point.ends.iter().filter(|(group, _)| !newest.is_deleted(**group)) {
            let end = end.index;
            assert!(end < self.logs[group].next_index(), "{end} of {group} was never committed");
        }
        if !point.is_exact() {
            return;
        }

        let last = self.split(point, METADATA_GROUP).0;
        let meta = last.and_then(|entry| entry.metadata.as_ref()).expect("a point has metadata");
        self.check_transactions(point, meta);
        self.check_causes(point, meta, begun);

        let stored = meta.groups.iter().filter(|(_, assignment)| !assignment.is_volatile);
        let stored = BTreeSet::from_iter(stored.map(|(id, _)| RaftGroupId(*id)));
        assert!(point.ends.keys().eq(&stored), "the metadata has other groups than {point:?}");
    }

    /// The last entry of a group in a point, and the entries after it.
    fn split(&self, point: &Point, group: RaftGroupId) -> (Option<&Committed>, &[Committed]) {
        let Some(Log { origin, entries, .. }) = self.logs.get(&group) else { return (None, &[]) };
        let count = point.ends.get(&group).map_or(0, |end| (end.index - origin.index) as usize);
        // A group may be deleted before any replica has applied its last committed entries.
        let (inside, outside) = entries.split_at(count.min(entries.len()));
        (inside.last(), outside)
    }

    fn check_causes(&self, point: &Point, meta: &MetadataState, begun: u64) {
        let lasts = point.ends.keys().filter_map(|group| self.split(point, *group).0);
        let newest = lasts.map(|entry| entry.written).max().unwrap_or(0);

        for group in self.logs.keys().copied().filter(|group| !meta.is_deleted(*group)) {
            let is_volatile = meta.assignment(group).is_some_and(|found| found.is_volatile);
            if let Some(omitted) = self.split(point, group).1.first().filter(|_| !is_volatile) {
                assert!(omitted.visible > newest, "a cause in {group} is not in {point:?}");
                assert!(omitted.visible > begun, "an older entry of {group} is not in {point:?}");
            }
        }
    }

    /// A partition has taken only decided steps, and its coordinators still have all further ones.
    fn check_transactions(&self, point: &Point, meta: &MetadataState) {
        for (source, coordinator) in (0..).zip(meta.coordinators()) {
            let Some(coordinator) = self.split(point, coordinator).0 else { continue };
            for group in point.ends.keys() {
                let (last, later) = self.split(point, *group);
                let taken = last.map_or(0, |entry| entry.taken.last(source));
                assert!(taken <= coordinator.decided, "torn: {group} has an undecided step");

                let mut steps = later.iter().map(|entry| entry.taken.last(source));
                let next = steps.find(|number| *number > taken).unwrap_or(u64::MAX);
                assert!(next > coordinator.forgotten, "torn: {group} would never get step {next}");
            }
        }
    }
}
