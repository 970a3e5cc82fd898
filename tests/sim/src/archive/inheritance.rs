//! What must be true of a standby's copies, and of the logs with which a promoted cluster begins.

use super::bucket::{Inspection, at_once};
use super::recovery::is_same;
use crate::World;
use crate::points::oracle::Oracle;
use std::collections::BTreeMap;
use weir_archive::Archive;
use weir_archive::format::{Point, point_key, segment_key};
use weir_core::eraftpb::Entry;
use weir_core::ids::{METADATA_GROUP, RaftGroupId};
use weir_core::machine::metadata::state::TopicSpec;

/// The entries that the predecessor of a cluster has committed, by group and index.
#[derive(Default)]
pub(super) struct Ancestry(BTreeMap<RaftGroupId, BTreeMap<u64, Entry>>);

impl Ancestry {
    pub(super) fn learn(&mut self, predecessor: &Oracle) {
        for group in predecessor.groups() {
            let known = self.0.entry(group).or_default();
            let last = known.last_key_value().map_or(1, |(index, _)| *index);
            let entries = (last + 1..).map_while(|index| predecessor.entry(group, index));
            known.extend(entries.map(|entry| (entry.index, entry.clone())));
        }
    }
}

impl World {
    /// Reads a point of another cluster whole, and keeps its objects from being swept too early.
    pub(super) fn check_copy(&mut self, point: &Point) {
        let bucket = self.bucket();
        let inspection = Inspection::of(&bucket);
        let archive = Archive::new(inspection.clone());
        let unreadable = format!("the copy of point {} cannot be read", point.number);
        let read = |id: RaftGroupId| at_once(archive.group(id, &point.groups[&id.0]));

        let meta = read(METADATA_GROUP).expect(&unreadable).machine;
        let meta = meta.metadata().expect("it is the metadata");
        let mut keys = vec![point_key(point.number)];
        for id in point.groups.keys().copied().map(RaftGroupId).filter(|id| !meta.is_deleted(*id)) {
            let machine = read(id).expect(&unreadable).machine;
            let Some(state) = machine.partition() else { continue };
            let listed = state.segments.segments_in(point.archive);
            let listed = at_once(archive.expand(id, listed, state.cut.offset)).expect(&unreadable);
            keys.extend(listed.iter().map(|segment| segment_key(id, segment.name)));
        }
        keys.extend(inspection.keys.lock().iter().cloned());

        let audit = &mut self.archiving().audit;
        audit.copied_horizon = audit.copied_horizon.max(point.horizon);
        for key in keys {
            assert!(bucket.get(&key, None).is_some(), "point {} lacks {key}", point.number);
            let needed_by = audit.needed_by.entry(key).or_default();
            *needed_by = point.number.max(*needed_by);
        }
        self.count("copied point");
    }

    /// Tells the oracle what the predecessor had committed at the chosen point. The first point of
    /// this cluster is then checked like any other.
    pub(super) fn inherit(&mut self, first: Point) {
        assert!(self.archived_points().is_empty(), "the cluster is promoted twice");
        let archive = Archive::new(Inspection::of(&self.bucket()));
        for number in at_once(archive.point_numbers()).expect("memory") {
            if number >= first.horizon {
                self.check_copy(&at_once(archive.point(number)).expect("it is listed"));
            }
        }

        self.inherit_logs(&first);
        for id in first.groups.keys().filter(|id| **id != METADATA_GROUP.0) {
            self.check_group(&first, RaftGroupId(*id));
        }

        self.count(if first.is_exact() { "exact promotion" } else { "inexact promotion" });
        let audit = &mut self.archiving().audit;
        audit.needed_by.insert(point_key(first.number), u64::MAX);
        audit.points.push(first);
    }

    /// The oracle needs these logs even if no point is checked any more.
    pub(super) fn inherit_logs(&mut self, first: &Point) {
        let archive = Archive::new(Inspection::of(&self.bucket()));
        let chosen = at_once(archive.point(first.parent)).expect("the chosen point exists");
        let mut ancestry = std::mem::take(&mut self.succession().ancestry);
        for (id, record) in first.groups.iter().filter(|(id, _)| **id != METADATA_GROUP.0) {
            let group = RaftGroupId(*id);
            let recovered = at_once(archive.group(group, record)).expect("it was just read");
            let end = chosen.groups.get(id).map_or(0, |record| record.chain.index);

            // The predecessor may have ended before any replica applied its last committed entries.
            let mut entries = ancestry.0.remove(&group).unwrap_or_default();
            entries.retain(|index, _| *index <= end);
            for entry in recovered.entries {
                entries.entry(entry.index).or_insert(entry);
            }

            self.points().oracle.inherit(group, &recovered.machine, entries.values());
        }
    }

    /// Checks that each replica has the state that follows from the committed entries, and that a
    /// topic which must be on the disks has no new cold records.
    pub fn check_recovered_replicas(&self) {
        let meta = self.oracle().metadata();
        for replica in self.hosts.values().flat_map(|host| host.replicas()) {
            let group = replica.id();
            if replica.applied() < self.oracle().inherited_index(group).unwrap_or(u64::MAX) {
                continue;
            }

            let (index, mut machine) = self.oracle().origin(group);
            self.replay(group, &mut machine, index + 1..=replica.applied());
            assert!(is_same(&machine, replica.machine()), "a replica has another state of {group}");

            // A topic with a local retention had cold records before it was compacted.
            let is_local =
                |spec: &TopicSpec| !spec.may_leave_disks() && spec.local_retention_bytes == 0;
            let topic = meta.topics.values().find(|topic| topic.groups.contains(&group.0));
            if topic.is_some_and(|topic| is_local(&topic.spec)) {
                let tail = replica.log().tail();
                assert!(tail.local_start() <= tail.start_offset(), "{group} is not on the disk");
            }
        }
    }
}
