//! The log with which the first replicas of a recovered group begin. Each builds the same one from
//! the archive, or receives it from another that already leads.
//!
//! Until its last two entries, the founders are learners, and the only voter does not exist. So no
//! replica with a part of the log can lead, also after a restart.

use super::data_loss::membership_entries;
use super::takeover::RecoveredGroup;
use crate::archive::uploads::ArchivedBatch;
use crate::batch::{emptied, without_producer};
use crate::entry::{EntryContext, EntryKind};
use crate::ids::RaftGroupId;
use crate::machine::metadata::state::Recovery;
use crate::replica::tail::LogBatch;
use crate::storage::Checkpoint;
use raft::eraftpb::{Entry, EntryType};
use std::ops::Range;

/// A replica that waits for the log of its group.
#[derive(Clone, Debug)]
pub struct Seed {
    /// The group.
    pub group: RaftGroupId,
    /// The recovery, with the point that has the log.
    pub recovery: Recovery,
    pub(crate) founders: Vec<u64>,
}

/// What a replica is given next.
pub enum SeedPart {
    /// The start of the log.
    Base(Box<Checkpoint>),
    /// Consecutive entries. It skips those that it has.
    Entries(Vec<Entry>),
}

/// What a replica has made of a [`SeedPart`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seeded {
    /// It has taken it.
    Taken,
    /// It must be offered again, because the replica or its disk is busy.
    Later,
    /// It has the whole log, or is gone.
    Done,
}

impl Seed {
    /// Returns the offsets before the base that must be on the disk. Their batches are read from the
    /// segments. The range is empty unless the topic must stay on the disks.
    pub fn downloads(group: &RecoveredGroup) -> Range<u64> {
        let end = group.base.next_offset;
        match group.machine.partition() {
            Some(state) if state.segments.cold_offset() < end => state.cut.offset.min(end)..end,
            _ => end..end,
        }
    }

    /// Returns the offsets after the base whose batches are taken from the segments too. A journal
    /// may lack a tombstone there, while an earlier segment has the record that it deletes.
    pub fn replacements(group: &RecoveredGroup) -> Range<u64> {
        let start = group.base.next_offset;
        let end = group.machine.partition().map_or(0, |at| at.compaction.tombstones.next_offset);
        start..end.max(start)
    }

    /// Gives a journaled entry the records of the same batch in a segment. Its effect on the state
    /// remains, so an entry that was itself a download still names no producer.
    pub fn replace(entry: &mut Entry, archived: &ArchivedBatch) {
        if archived.is_aborted {
            return;
        }

        let data = &archived.batch.data;
        let is_anonymous = without_producer(&entry.data) == entry.data;
        let data = if is_anonymous { without_producer(data) } else { data.clone() };
        if data != entry.data {
            entry.data = data;
        }
    }

    /// Returns the first checkpoint. If there are downloads, it is given the first of their batches
    /// and their number. These take the indexes just before the base, so that no later cut, which
    /// names an index of the original log, removes a record too early.
    pub fn base(&self, base: &Checkpoint, downloads: Option<(&LogBatch, u64)>) -> Checkpoint {
        let mut first = Checkpoint {
            index: base.index,
            term: base.term,
            voters: vec![self.recovery.last_id],
            learners: self.founders.clone(),
            next_offset: base.next_offset,
            log_bytes: base.log_bytes,
            append_time_ms: base.append_time_ms,
            state: base.state.clone(),
            kind: base.kind,
            ..Default::default()
        };

        if let Some((batch, count)) = downloads {
            first.index -= count;
            first.term = batch.term;
            first.next_offset = batch.base_offset;
            first.append_time_ms = 0;
        }
        first
    }

    /// Returns the entry of a downloaded batch. The state of the base already has its effects, so
    /// the batch names no producer, and thus has none.
    pub fn download(index: u64, archived: ArchivedBatch) -> Entry {
        let LogBatch { base_offset, count, term, append_time_ms, data } = archived.batch;
        let data = if archived.is_aborted { emptied(count) } else { without_producer(&data) };
        let context = EntryContext { kind: EntryKind::Batch, base_offset, count, append_time_ms };
        Entry { index, term, context: context.encode(), data, ..Default::default() }
    }

    /// Returns an entry of the journals as the new log has it: without a former change of members.
    pub fn journaled(entry: Entry) -> Entry {
        match entry.entry_type {
            EntryType::EntryNormal => entry,
            _ => Entry { index: entry.index, term: entry.term, ..Default::default() },
        }
    }

    /// Returns the last entries, which follow `index`, and must be given together.
    pub fn last_entries(&self, first: &Checkpoint, index: u64) -> Vec<Entry> {
        let entries = membership_entries(&first.conf_state(), &self.founders);
        let placed = |(index, entry)| Entry { index, term: self.recovery.term, ..entry };
        (index + 1..).zip(entries).map(placed).collect()
    }
}
