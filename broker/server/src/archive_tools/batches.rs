//! The batches of a partition at a point: those of its segments, and then those of its journals.

use super::{Fault, OpenPoint, error_of};
use std::collections::VecDeque;
use weir_archive::{Archive, ArchiveError, RecoveredGroup};
use weir_core::archive::segments::Segment;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::batch::{emptied, is_transactional};
use weir_core::eraftpb::Entry;
use weir_core::ids::RaftGroupId;
use weir_core::machine::Machine;
use weir_core::machine::partition::PartitionState;
use weir_core::replica::tail::LogBatch;

/// Reads one segment at a time, and empties aborted batches. It continues after a [`Fault`].
pub(super) struct Batches {
    archive: Archive,
    group: RaftGroupId,
    name: String,
    /// The unread segments, the oldest last.
    segments: Vec<Segment>,
    /// The rest of the current segment.
    read: VecDeque<LogBatch>,
    journaled: VecDeque<LogBatch>,
    /// The offset that the next batch must have.
    next_offset: u64,
    end_offset: u64,
    pub(super) segments_read: u64,
}

impl Batches {
    /// Returns the state and the batches of a group; `None` unless it is a partition.
    pub(super) fn of(
        at: &OpenPoint,
        group: RaftGroupId,
        name: &str,
        RecoveredGroup { entries, machine, .. }: RecoveredGroup,
    ) -> Option<(PartitionState, Self)> {
        let Machine::Partition(state) = machine else { return None };
        let archive = at.point.archive;
        let mut journaled = journaled(&state, &entries);
        journaled.retain(|batch| batch.end_offset() > state.covered_offset(archive));

        let batches = Self {
            archive: at.archive.clone(),
            group,
            name: name.to_owned(),
            segments: state.segments.segments_in(archive).iter().rev().copied().collect(),
            read: VecDeque::new(),
            journaled,
            next_offset: state.cut.offset,
            end_offset: state.next_offset,
            segments_read: 0,
        };
        Some((state, batches))
    }

    /// Adds a batch to the end of the log.
    pub(super) fn append(&mut self, batch: LogBatch) {
        self.end_offset = batch.end_offset();
        self.journaled.push_back(batch);
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Option<LogBatch>> {
        while self.read.is_empty() {
            let Some(segment) = self.segments.pop() else {
                self.read = std::mem::take(&mut self.journaled);
                break;
            };
            if let Err(error) = self.open(&segment).await {
                self.next_offset = segment.extent.end;
                return Err(error_of(&self.name, error));
            }
        }

        let found = self.read.front().map_or(self.end_offset, |batch| batch.base_offset);
        if found > self.next_offset {
            let first = std::mem::replace(&mut self.next_offset, found);
            let message = format!("no object has the offsets {first} to {}", found - 1);
            return Err(Fault { subject: self.name.clone(), object: None, message }.into());
        }

        let Some(batch) = self.read.pop_front() else { return Ok(None) };
        self.next_offset = batch.end_offset();
        Ok(Some(batch))
    }

    /// Unlike [`Archive::expand`], this loses only the segments below a damaged index.
    async fn open(&mut self, segment: &Segment) -> Result<(), ArchiveError> {
        if segment.extent.end <= self.next_offset {
            return Ok(());
        }

        if segment.level > 0 {
            let footer = self.archive.footer(self.group, segment).await?;
            self.segments.extend(footer.segments.into_iter().rev());
        } else {
            let batches = self.archive.batches(self.group, segment).await?;
            for ArchivedBatch { mut batch, is_aborted } in batches {
                if is_aborted {
                    batch.data = emptied(batch.count);
                }
                if batch.end_offset() > self.next_offset {
                    self.read.push_back(batch);
                }
            }
        }
        self.segments_read += 1;
        Ok(())
    }
}

/// Returns the batches of entries, and empties the aborted ones.
fn journaled(state: &PartitionState, entries: &[Entry]) -> VecDeque<LogBatch> {
    let aborted = state.transactions.aborted();
    let mut batches = VecDeque::from_iter(entries.iter().filter_map(LogBatch::of));

    for batch in &mut batches {
        if is_transactional(&batch.data) && aborted.hides(batch.base_offset, batch.end_offset()) {
            batch.data = emptied(batch.count);
        }
    }
    batches
}
