//! Readers of cold records.

use super::bucket::{Inspection, at_once};
use crate::World;
use futures::FutureExt as _;
use std::sync::Arc;
use weir_archive::{Archive, ArchiveError, ColdLog, ColdReader};
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::ids::{BrokerId, RaftGroupId};
use weir_core::replica::tail::{Isolation, LogBatch};

/// Size of a read, which is that of the other simulated readers.
const READ_BYTES: usize = 2_000;

impl World {
    /// Begins a read through a broker's cache and the faulty bucket, and passes its batches to
    /// `then`. Returns false if the offset is not cold at that broker.
    pub(crate) fn read_cold(
        &mut self,
        at: BrokerId,
        group: RaftGroupId,
        offset: u64,
        then: impl FnOnce(&mut World, Vec<LogBatch>) + Send + 'static,
    ) -> bool {
        let cold = self.group_at(at, group).and_then(|found| found.log().tail().cold_at(offset));
        let Some((from, list)) = cold else { return false };
        let bytes_max = if self.dice.chance(20) { 100 } else { READ_BYTES };
        let Some(process) = self.process(at) else { return true };

        let (reader, archive) = (process.reader.clone(), process.archive.clone());
        let link = process.tasks.link.clone();
        process.tasks.link.spawn(Box::pin(async move {
            let log = ColdLog { archive: &archive, group, segments: list.segments(), from };
            let read = reader.read(log, bytes_max).await;
            link.send(move |world| {
                if let Some(batches) = world.check_cold_read(group, from, read) {
                    world.count("cold read");
                    then(world, batches);
                }
            });
        }));
        true
    }

    /// Now and then reads any cold offset at any replica.
    pub(crate) fn browse_cold_records(&mut self) {
        if self.archiving.is_none() || self.groups.is_empty() || !self.dice.chance(5) {
            return;
        }

        let at = self.any();
        let ranges = self.hosts[&at].replicas().map(|replica| {
            let tail = replica.log().tail();
            (replica.id(), tail.start_offset()..tail.local_start())
        });
        let cold = Vec::from_iter(ranges.filter(|(_, offsets)| !offsets.is_empty()));
        if let Some((group, offsets)) = self.dice.pick(&cold) {
            let offset = offsets.start + self.dice.roll(offsets.end - offsets.start);
            let is_cold = self.read_cold(at, group, offset, |_, _| {});
            assert!(is_cold, "{at} has offset {offset} of {group} neither on disk nor in segments");
        }
    }

    /// Reads a replica's cold batches from an offset on, at once and without faults. It stops at a
    /// segment that was swept since the replica's state.
    pub(crate) fn cold_batches(
        &self,
        at: BrokerId,
        group: RaftGroupId,
        from: u64,
    ) -> Vec<LogBatch> {
        let mut all = Vec::new();
        let Some((archiving, replica)) = self.archiving.as_ref().zip(self.group_at(at, group))
        else {
            return all;
        };
        let tail = replica.log().tail();
        let archive = Archive::new(Inspection::of(&archiving.bucket));
        let reader = ColdReader::new(1 << 20, Arc::new(|task| _ = task.now_or_never()));

        while let Some((from, list)) = tail.cold_at(all.last().map_or(from, LogBatch::end_offset)) {
            let log = ColdLog { archive: &archive, group, segments: list.segments(), from };
            let read = at_once(reader.read(log, usize::MAX));
            let Some(batches) = self.check_cold_read(group, from, read) else { break };
            all.extend(batches.into_iter().filter(|batch| batch.base_offset < tail.local_start()));
        }
        all
    }

    /// Returns what a reader of committed records gets. A replica that is behind may still list a
    /// segment that is swept, so only the checks of deletions can tell whether one is missing.
    fn check_cold_read(
        &self,
        group: RaftGroupId,
        from: u64,
        read: Result<Vec<ArchivedBatch>, ArchiveError>,
    ) -> Option<Vec<LogBatch>> {
        let batches = match read {
            Ok(batches) => batches,
            Err(ArchiveError::Bucket(_)) => return None,
            Err(ArchiveError::Damaged { what, .. }) if what.starts_with("is missing") => {
                return None;
            }
            Err(error) => panic!("offset {from} of {group} cannot be read: {error}"),
        };

        let first = batches.first().map(|at| at.batch.base_offset..at.batch.end_offset());
        let has_offset = first.as_ref().is_some_and(|offsets| offsets.contains(&from));
        assert!(has_offset, "a reader of offset {from} of {group} gets {first:?}");
        self.check_batches(group, &batches);

        Some(batches.into_iter().map(|batch| batch.seen_with(Isolation::Committed)).collect())
    }
}
