//! What must be true whenever an object is created or deleted, or a record leaves a disk.

use super::bucket::{Inspection, at_once};
use super::recovery::Recovery;
use crate::World;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use weir_archive::Archive;
use weir_archive::format::{GroupRecord, Point, point_key, point_number, segment_key, segment_of};
use weir_core::archive::segments::Segment;
use weir_core::archive::uploads::ArchivedBatch;
use weir_core::ids::{BrokerId, METADATA_GROUP, RaftGroupId};
use weir_core::storage::WriteOp;

/// What the checks remember of the points that this cluster has created.
#[derive(Default)]
pub(super) struct Audit {
    /// All points, including the swept ones.
    pub(super) points: Vec<Point>,
    /// For each key, the newest point that needs its object.
    pub(super) needed_by: BTreeMap<String, u64>,
    /// The highest horizon of the points of other clusters.
    pub(super) copied_horizon: u64,
    /// Whether the bucket has been full, so that points may be swept before one records that.
    pub(super) was_full: bool,
    /// Whether a person has changed the bucket, after which nothing is checked here.
    pub(super) has_ended: bool,
    /// The newest record of each group, with the keys that it needs.
    pub(super) newest: BTreeMap<RaftGroupId, (GroupRecord, BTreeSet<String>)>,
    /// The batches of the segments that were checked, by key.
    segments: BTreeMap<String, Arc<[ArchivedBatch]>>,
    /// The groups as they were read. No replica may have applied their last entries by then.
    pub(super) recoveries: Vec<Recovery>,
}

impl Audit {
    fn horizon(&self) -> u64 {
        self.points.last().map_or(self.copied_horizon, |point| point.horizon)
    }
}

/// Points.
impl World {
    /// Reads a new point whole.
    pub(super) fn check_creation(&mut self, key: &str) {
        let Some(number) = point_number(key) else { return };
        let archive = Archive::new(Inspection::of(&self.bucket()));
        let read = |number| at_once(archive.point(number)).expect("it exists");
        if self.archiving().audit.has_ended {
            let point = read(number);
            if point.recovery_term > 0 && point.cluster_id == self.cluster_id() {
                self.inherit_logs(&point);
            }
            return;
        }

        // A very late request, or a suspended owner, may create a swept point again.
        let newest = at_once(archive.point_numbers()).expect("memory").pop().unwrap_or(number);
        if number < read(newest).horizon {
            return self.count("point before the horizon");
        }
        let point = read(number);
        if point.cluster_id != self.cluster_id() {
            return self.check_copy(&point);
        }
        if point.recovery_term > 0 {
            return self.inherit(point);
        }
        self.check_succession(&point);

        // The metadata says which of the other groups count.
        self.check_group(&point, METADATA_GROUP);
        let read = at_once(archive.group(METADATA_GROUP, &point.groups[&METADATA_GROUP.0]));
        let meta = read.expect("it was checked").machine.metadata().expect("its kind").clone();

        let groups = point.groups.keys().copied().map(RaftGroupId);
        for group in groups.filter(|group| *group != METADATA_GROUP && !meta.is_deleted(*group)) {
            self.check_group(&point, group);
        }

        self.count(if point.is_exact() { "exact point" } else { "inexact point" });
        let audit = &mut self.archiving().audit;
        let is_first = point.generations.contains(&number);
        audit.needed_by.insert(point_key(number), if is_first { u64::MAX } else { number });
        audit.points.push(point);
    }

    /// The points form one line, whose horizon passes neither the history nor the last exact point.
    fn check_succession(&mut self, point: &Point) {
        let archiving = self.archiving();
        let points = &archiving.audit.points;
        let Point { number, horizon, .. } = *point;
        let parent = points.last().map_or(0, |parent| parent.number);
        assert_eq!((point.parent, number), (parent, parent + 1), "the archive has two owners");
        assert!(horizon >= archiving.audit.horizon(), "point {number} moves the horizon back");

        if let Some(passed) = points.iter().rfind(|earlier| earlier.number < horizon) {
            let age_ms = point.time_ms - passed.time_ms;
            assert!(age_ms > archiving.settings.history_ms, "point {number} shortens the history");

            let is_kept = |exact: &Point| exact.is_exact() && exact.number >= horizon;
            assert!(points.iter().chain([point]).any(is_kept), "no exact point is left");
        }
    }

    pub(super) fn check_group(&mut self, point: &Point, group: RaftGroupId) {
        let record = point.groups[&group.0];
        let known = self.archiving().audit.newest.remove(&group);
        let follows_loss =
            known.as_ref().is_some_and(|(known, _)| self.precedes_loss(group, known));
        let keys = match known {
            Some((known, keys)) if known == record => keys,
            _ => {
                let index = known.map_or(0, |(known, _)| known.chain.index);
                let is_ahead = record.chain.index >= index;
                assert!(is_ahead || follows_loss, "point {} takes {group} back", point.number);
                self.recover(point, group, &record)
            }
        };

        let archiving = self.archiving();
        for key in &keys {
            let exists = archiving.bucket.get(key, None).is_some();
            assert!(exists, "point {} lacks {key}", point.number);
            archiving.audit.needed_by.insert(key.clone(), point.number);
        }
        archiving.audit.newest.insert(group, (record, keys));
    }

    /// Reads a group as a recovery would. Returns the keys that it needs.
    fn recover(
        &mut self,
        point: &Point,
        id: RaftGroupId,
        record: &GroupRecord,
    ) -> BTreeSet<String> {
        let inspection = Inspection::of(&self.bucket());
        let archive = Archive::new(inspection.clone());
        let unreadable = format!("group {id} of point {} cannot be read", point.number);
        let group = at_once(archive.group(id, record)).expect(&unreadable);

        let listed = group.machine.partition().map(|state| {
            let segments = state.segments.segments_in(point.archive);
            at_once(archive.expand(id, segments, state.cut.offset)).expect(&unreadable)
        });
        let mut keys = inspection.keys.lock().clone();
        let mut segments = Vec::new();
        for segment in listed.into_iter().flatten() {
            keys.insert(segment_key(id, segment.name));
            // A point that was under way at an accepted loss has batches that the oracle has dropped.
            if !self.precedes_loss(id, record) {
                segments.push(self.checked_segment(&archive, id, &segment));
            }
        }

        if record.base.number < point.number {
            self.count("continued chain");
        } else if record.chain.base_offset > 0 {
            self.count("base after segments");
        }
        let (number, record) = (point.number, *record);
        self.archiving().audit.recoveries.push(Recovery { number, id, record, group, segments });
        keys
    }

    fn checked_segment(
        &mut self,
        archive: &Archive,
        group: RaftGroupId,
        segment: &Segment,
    ) -> Arc<[ArchivedBatch]> {
        let key = segment_key(group, segment.name);
        if let Some(batches) = self.archiving().audit.segments.get(&key) {
            return batches.clone();
        }

        let batches = at_once(archive.batches(group, segment)).expect("a point lists the segment");
        self.check_batches(group, &batches);
        self.count(if segment.level == 0 { "segment" } else { "index" });
        if batches.iter().any(|batch| batch.is_aborted) {
            self.count("segment with aborted batches");
        }
        if batches.iter().any(|archived| weir_records::is_emptied(&archived.batch.data)) {
            self.count("segment with emptied batches");
        }

        let batches = Arc::<[_]>::from(batches);
        self.archiving().audit.segments.insert(key, batches.clone());
        batches
    }
}

/// Deletions.
impl World {
    /// Returns true if no recovery may need a point.
    fn is_expired(&mut self, number: u64) -> bool {
        let now_ms = self.hosts.values().map(|host| host.time(self.now).log_ms).max().unwrap_or(0);
        let archiving = self.archiving();
        let Audit { points, was_full, .. } = &archiving.audit;

        let is_old = |at: &Point| now_ms.saturating_sub(at.time_ms) > archiving.settings.history_ms;
        let source = archiving.succession.as_ref().and_then(|at| at.source.as_ref());
        let is_swept_there = |source| {
            let numbers = at_once(Archive::new(Inspection::of(source)).point_numbers());
            let newest = numbers.expect("memory").pop().expect("it has a point");
            number
                < at_once(Archive::new(Inspection::of(source)).point(newest))
                    .expect("it exists")
                    .horizon
        };
        number < archiving.audit.horizon()
            || *was_full && source.is_some_and(is_swept_there)
            || *was_full
                && points.iter().any(|point| point.number == number && is_old(point))
                && points.iter().any(|point| point.number > number && point.is_exact())
    }

    /// Neither a recoverable point nor the present state may need the object.
    pub(super) fn check_deletion(&mut self, key: &str) {
        if self.archiving().audit.has_ended {
            return;
        }
        if let Some(&point) = self.archiving().audit.needed_by.get(key) {
            assert!(self.is_expired(point), "{key} is deleted, although point {point} needs it");
        }

        let Some((group, name)) = segment_of(key) else {
            return self.count(if key.starts_with("journals") {
                "swept journal"
            } else {
                "swept point"
            });
        };
        if self.oracle().metadata().is_deleted(group) {
            return self.count("swept segment of a deleted group");
        }

        let archive = Archive::new(Inspection::of(&self.bucket()));
        let Some(state) = self.oracle().partition(group) else {
            assert!(self.archiving().succession.is_some(), "{group} has had no records");
            return self.count("swept copy of a segment");
        };
        let id = at_once(archive.root()).expect("it is whole").map_or(0, |root| root.id);
        let listed =
            at_once(archive.expand(group, state.segments.segments_in(id), state.cut.offset));
        let is_listed = listed.expect("its indexes exist").iter().any(|at| at.name == name);
        assert!(!is_listed, "{key} is deleted, although its partition lists it");
        self.count("swept segment");
    }

    /// A retained record leaves a disk only if it is in a segment of a point.
    pub(crate) fn check_removals(&mut self, at: BrokerId, ops: &[WriteOp]) {
        if self.archiving.as_ref().is_none_or(|archiving| archiving.audit.has_ended) {
            return;
        }

        for op in ops {
            let (kind, group, offset) = match op {
                WriteOp::Truncate { group, offset, .. } => ("local cut", *group, *offset),
                WriteOp::Install { group, checkpoint } => {
                    ("copy of only the tail", *group, checkpoint.next_offset)
                }
                _ => continue,
            };
            let Some(state) = self.oracle().partition(group) else { continue };
            if state.cut.offset >= offset {
                continue;
            }

            let newest = self.archiving().audit.newest.get(&group);
            let covered = newest.map_or(0, |(record, _)| record.covered_offset);
            assert!(offset <= covered, "{at} drops {group} up to {offset}; points have {covered}");
            self.count(kind);
        }
    }
}
