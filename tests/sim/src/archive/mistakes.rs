//! A person deletes or replaces objects. The checks of single requests then end, because points are
//! no longer whole, and the archive is judged by what it can restore.

use super::bucket::{Bucket, Inspection, at_once};
use crate::{Faults, World};
use std::collections::BTreeSet;
use weir_archive::archiver::State;
use weir_archive::format::{POINTS, Point, segment_key};
use weir_archive::{Archive, ArchiveError};
use weir_core::ids::{METADATA_GROUP, RaftGroupId};

/// Time within which the reported state follows the bucket, ms.
const NOTICED_WITHIN_MS: u64 = 60_000;
/// Time within which an archive is whole again, ms.
const REPAIRED_WITHIN_MS: u64 = 240_000;

/// What the person can put back.
pub(crate) struct LostObjects {
    /// The bucket before the mistake, without the segments whose records were on a disk.
    kept: Bucket,
}

/// Mistakes.
impl World {
    /// Deletes all objects for good.
    pub fn delete_all_objects(&mut self) {
        self.delete_objects(100);
    }

    /// Replaces the objects for good by those of a copy.
    pub fn restore_bucket(&mut self, copy: &Bucket) {
        self.replace_objects(copy);
    }

    /// Deletes a share of the objects.
    pub(crate) fn delete_objects(&mut self, percent: u64) -> LostObjects {
        let lost = self.prepare_loss();
        for (key, _) in self.bucket().list("") {
            if self.dice.chance(percent) {
                self.bucket().remove(&key);
            }
        }
        lost
    }

    /// Lets the bucket have the objects of a copy, and no others.
    pub(crate) fn replace_objects(&mut self, copy: &Bucket) -> LostObjects {
        let lost = self.delete_objects(100);
        self.bucket().add_missing(copy);
        lost
    }

    /// Lets the URL lead to the archive of another cluster. Returns its objects, and the own ones.
    pub(crate) fn use_foreign_bucket(&mut self) -> (Bucket, Bucket) {
        let other = World::new(self.seed, 1, 1).with_metadata(|meta| meta.cluster_id = "x".into());
        let mut other = other.with_archive(self.archiving().settings.clone());
        other.run(4_000, Faults::None);

        self.prepare_loss();
        let (foreign, own) = (other.bucket().copy(), self.bucket().copy());
        self.replace_objects(&foreign);
        (foreign, own)
    }

    /// Corrects the URL. Fails if the other cluster has lost an object, or has got a point.
    pub(crate) fn leave_foreign_bucket(&mut self, foreign: &Bucket, own: &Bucket) {
        assert_eq!(self.bucket().list(POINTS), foreign.list(POINTS));
        for (key, _) in foreign.list("") {
            assert!(self.bucket().agrees_with(foreign, &key), "{key} of the other cluster");
        }
        self.count("foreign bucket");
        self.replace_objects(own);
    }

    /// No cut may be under way: a person could not know which records it takes from the disks.
    fn prepare_loss(&mut self) -> LostObjects {
        self.cut_bucket(3_000);
        self.run(2_000, Faults::None);
        self.archiving().audit.has_ended = true;

        let kept = self.bucket().copy();
        let archive = Archive::new(Inspection::of(&kept));
        let mut local = BTreeSet::new();
        for group in self.groups.clone() {
            let Some(state) = self.oracle().partition(group) else { continue };
            let replicas = self.hosts.keys().filter_map(|at| self.group_at(*at, group));
            let starts = replicas.filter_map(|at| Some(at.log().oldest()?.next_offset));
            let oldest = starts.max().unwrap_or(u64::MAX).max(state.segments.cold_offset());

            for entry in state.segments.segments() {
                let all = at_once(archive.expand(group, &[*entry], state.cut.offset));
                let on_disks = all.into_iter().flatten().filter(|at| at.extent.start >= oldest);
                local.extend(on_disks.map(|segment| segment_key(group, segment.name)));
            }
        }

        local.iter().for_each(|key| kept.remove(key));
        LostObjects { kept }
    }

    /// Puts objects back.
    pub(crate) fn put_back(&mut self, lost: &LostObjects) {
        self.count("returned objects");
        self.bucket().add_missing(&lost.kept);
    }

    /// A replica with the last copy of archived records stays while the bucket is away. Its move
    /// says so, and an administrator then repairs the bucket.
    pub(crate) fn repair_awaited_bucket(&mut self) {
        let now = self.now;
        let is_away = self.archiving.as_ref().is_some_and(|at| at.weather.away_until > now);
        let archive = self.metadata().and_then(|meta| Some(meta.archive()?.archive));
        let is_awaited = |id| self.nodes().any(|node| !node.wanted_read_backs(id).is_empty());
        if is_away && archive.is_some_and(is_awaited) {
            self.count("replica that waits for the bucket");
            self.archiving().weather.away_until = 0;
        }
    }
}

/// Checks.
impl World {
    /// Reads the newest point as a restore would.
    fn restorable_point(&self) -> Result<Point, ArchiveError> {
        let archive = Archive::new(Inspection::of(&self.bucket()));
        let newest = at_once(archive.point_numbers())?.pop().unwrap_or(0);
        let point = at_once(archive.point(newest))?;

        let read = |group: RaftGroupId| at_once(archive.group(group, &point.groups[&group.0]));
        let meta = read(METADATA_GROUP)?.machine.metadata().expect("its kind").clone();
        for group in
            point.groups.keys().copied().map(RaftGroupId).filter(|id| !meta.is_deleted(*id))
        {
            let machine = read(group)?.machine;
            let Some(state) = machine.partition() else { continue };
            let listed = state.segments.segments_in(point.archive);
            for segment in at_once(archive.expand(group, listed, state.cut.offset))? {
                at_once(archive.footer(group, &segment))?;
            }
        }
        Ok(point)
    }

    /// Fails unless the bucket has all objects of its newest point.
    pub fn check_restorable(&self) {
        self.restorable_point().expect("a restore of the newest point");
    }

    /// Fails if the archive keeps saying that it is current while it could not restore.
    pub fn check_archive_state(&mut self) {
        let deadline = self.now + NOTICED_WITHIN_MS;
        while self.archive_state() == Some(State::Current) {
            let Err(error) = self.restorable_point() else { return };
            assert!(self.now < deadline, "the archive is reported as current, but {error}");
            self.run(500, Faults::None);
        }
        self.count("reported trouble of the archive");
    }

    /// Waits until the archive is current, and can restore all records that are committed now.
    pub fn await_whole_archive(&mut self) {
        let end_of = |group| Some((group, self.oracle().partition(group)?.stable_offset()));
        let ends = Vec::from_iter(self.groups.iter().copied().filter_map(end_of));
        let has_all = |point: &Point| {
            ends.iter().all(|(group, end)| {
                point.groups.get(&group.0).is_some_and(|at| at.covered_offset >= *end)
            })
        };

        let deadline = self.now + REPAIRED_WITHIN_MS;
        loop {
            let status = self.archive_status().map(|status| (status.state, status.message));
            let is_current = status.as_ref().is_some_and(|(state, _)| *state == State::Current);
            let found = is_current.then(|| self.restorable_point().map(|point| has_all(&point)));
            if found == Some(Ok(true)) {
                return;
            }

            let failure = self.archiving().failures.last().cloned();
            assert!(self.now < deadline, "{status:?}, {found:?}; the last failure is {failure:?}");
            self.lull(1_000);
            self.run(1_000, Faults::None);
        }
    }
}
