//! What the archiver asks of a node: the segments that are due, and notes and pieces for a point.

use crate::archive::ArchiveLimits;
use crate::archive::eviction::Listed;
use crate::archive::pieces::{PieceOrder, PiecePlan};
use crate::archive::points::verdict::{End, LeaderNote, ShardNote, TermNote};
use crate::archive::segments::Segment;
use crate::archive::uploads::Upload;
use crate::hash::mix;
use crate::ids::{BrokerId, RaftGroupId};
use crate::node::Node;
use crate::replica::Replica;
use std::collections::BTreeSet;
use std::ops::{Bound, Range};

/// The state of a node about the archive.
#[derive(Default)]
pub(super) struct Archiving {
    /// `None` without an archive.
    limits: Option<ArchiveLimits>,
    /// See [`Node::set_standby`].
    pub(super) is_standby: bool,
    /// The id of the hold on the noted logs, and its end in monotonic ms.
    hold: Option<(u64, u64)>,
    /// Number of the notes so far.
    notes: u64,
    /// Group of the last upload; they take turns.
    last_upload: RaftGroupId,
}

/// Sizes of the partitions that a node leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArchiveBytes {
    /// Estimated bytes that are in no segment.
    pub pending: u64,
    /// Bytes of the segments.
    pub stored: u64,
}

/// Segments.
impl Node {
    /// Says whether this broker has an archive. If so, tombstones wait for their segments.
    pub fn set_archiving(&mut self, limits: Option<ArchiveLimits>) {
        self.archiving.limits = limits;
        self.groups.values_mut().for_each(|group| group.rewrite = None);
        self.release_logs();
    }

    pub(super) fn is_archiving(&self) -> bool {
        self.archiving.limits.is_some()
    }

    /// Returns the next segment that is due in `archive`, except for the `busy` groups.
    pub fn plan_upload(&mut self, archive: u64, busy: &BTreeSet<RaftGroupId>) -> Option<Upload> {
        let limits = self.archiving.limits?;
        let claim = self.meta.archive().filter(|c| c.archive == archive && !c.is_fenced)?;

        let last = self.archiving.last_upload;
        let turns =
            [(Bound::Excluded(last), Bound::Unbounded), (Bound::Unbounded, Bound::Included(last))];
        let upload = turns.into_iter().find_map(|turn| {
            let groups = self.groups.range_mut(turn).map(|(_, group)| group);
            let mut led =
                groups.filter(|g| g.serves() && !g.is_volatile && !busy.contains(&g.id()));
            led.find_map(|group| {
                // Records must be in segments before they can leave the disks.
                let spec = &self.meta.topic_of(group.id())?.spec;
                let local_ms =
                    Some(spec.local_retention_ms).filter(|ms| *ms > 0 && spec.may_leave_disks());
                let segment_ms = limits.segment_ms.min(local_ms.unwrap_or(u64::MAX));
                let limits = ArchiveLimits { segment_ms, ..limits };
                group.plan_upload(claim, &limits, self.now.mono_ms, &mut self.ops)
            })
        })?;

        self.archiving.last_upload = upload.group;
        Some(upload)
    }

    /// Uploads a partition that is led here again, because the segment with this offset is damaged.
    pub fn replace_segments(&mut self, id: RaftGroupId, offset: u64) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.replace_segments(offset);
        }
    }

    /// Uploads the records of a `damaged` segment again, which is `listed` or below that index.
    /// Returns the offsets that are not local; `None` unless a leader here still needs that segment.
    pub fn replace_damaged(
        &mut self,
        id: RaftGroupId,
        listed: &Segment,
        damaged: &Segment,
    ) -> Option<Range<u64>> {
        let group = self.groups.get_mut(&id).filter(|group| group.serves())?;
        let state = group.machine().partition()?;
        let is_needed =
            state.segments.segments().contains(listed) && damaged.extent.end > state.cut.offset;
        is_needed.then(|| group.replace_damaged(listed, damaged))
    }

    /// Lists the partitions that are led here and have segments in `archive`, with their terms.
    pub fn archived_groups(&self, archive: u64) -> Vec<(RaftGroupId, u64)> {
        let has_segments = |group: &&Replica| {
            let state = group.machine().partition().filter(|_| group.serves());
            state.is_some_and(|state| !state.segments.segments_in(archive).is_empty())
        };
        self.groups.values().filter(has_segments).map(|group| (group.id(), group.term())).collect()
    }

    /// Returns all that a partition lists in `archive`.
    pub fn listed_segments(&self, id: RaftGroupId, archive: u64) -> Option<Listed> {
        let group = self.groups.get(&id)?;
        group.listed(archive, group.machine().start_offset()..u64::MAX)
    }

    /// Adds up the partitions that are led here.
    pub fn archive_bytes(&self) -> ArchiveBytes {
        let archive = self.meta.archive().map_or(0, |claim| claim.archive);
        let mut bytes = ArchiveBytes::default();
        for group in self.groups.values().filter(|group| group.serves() && !group.is_volatile) {
            let Some(state) = group.machine().partition() else { continue };
            let segments = state.segments.segments_in(archive).iter();
            bytes.stored += segments.map(|segment| segment.extent.bytes).sum::<u64>();
            bytes.pending += group.unarchived_bytes(archive);
        }
        bytes
    }

    /// Offset from which a partition keeps its tombstones for the archive, which may have the
    /// records that they delete.
    pub(super) fn tombstones_needed_from(&self, group: &Replica) -> Option<u64> {
        if group.has_cold_records() || group.is_rewriting() {
            return Some(0);
        }
        self.archiving.limits?;
        Some(group.covered_offset(self.meta.archive().map_or(0, |claim| claim.archive)))
    }
}

/// Points.
impl Node {
    /// Makes the note that a pause asks for. The noted logs are then held: they are neither
    /// truncated nor compacted until [`Self::end_hold`], the next note, or the end of their time.
    pub fn note_for_point(&mut self) -> ShardNote {
        self.release_logs();
        self.archiving.notes += 1;
        let hold = mix(self.seed).wrapping_add(self.archiving.notes);

        if let Some(limits) = self.archiving.limits {
            self.archiving.hold = Some((hold, self.now.mono_ms + limits.hold_ms));
            let noted = self.groups.values_mut().filter(|g| g.serves() && !g.is_volatile);
            noted.for_each(|group| group.archive.is_held = true);
        }
        self.note(hold)
    }

    /// Notes all stored replicas, and wakes none. A group that is unchanged here may have changed
    /// under another leader.
    pub fn note(&self, hold: u64) -> ShardNote {
        // A volume that was rolled back has forgotten its votes.
        if !self.takes_part() {
            return ShardNote { hold, ..Default::default() };
        }

        let stored = || self.groups.values().filter(|replica| !replica.is_volatile);
        let term = |replica: &Replica| TermNote {
            group: replica.id().0,
            replica: replica.replica().0,
            term: replica.term(),
        };
        // Until it serves, a new leader does not know what its predecessor has committed.
        let leaders = stored().filter(|replica| replica.serves());
        ShardNote {
            terms: stored().map(term).collect(),
            leaders: leaders.map(|leader| leader_note(leader, self.broker)).collect(),
            hold,
            quiet_since: self.quiet_since(),
        }
    }

    /// Returns what a journal gets of a group that was noted with this `hold`.
    pub fn plan_piece(&self, hold: u64, order: &PieceOrder) -> Option<PiecePlan> {
        let group = self.groups.get(&order.group).filter(|_| self.is_holding(hold))?;
        group.archive.is_held.then_some(group)?.plan_piece(order, &self.archiving.limits?)
    }

    /// Ends a hold. Returns false if it has ended before, so that the pieces may lack records.
    pub fn end_hold(&mut self, hold: u64) -> bool {
        let has_lasted = self.is_holding(hold);
        if has_lasted {
            self.release_logs();
        }
        has_lasted
    }

    fn is_holding(&self, hold: u64) -> bool {
        self.archiving.hold.is_some_and(|(id, _)| id == hold)
    }

    /// Ends a hold whose point was abandoned.
    pub(super) fn expire_hold(&mut self) {
        if self.archiving.hold.is_some_and(|(_, until_ms)| until_ms <= self.now.mono_ms) {
            self.release_logs();
        }
    }

    fn release_logs(&mut self) {
        if self.archiving.hold.take().is_none() {
            return;
        }

        let groups = self.groups.iter_mut();
        let held =
            groups.filter_map(|(id, g)| std::mem::take(&mut g.archive.is_held).then_some(*id));
        Vec::from_iter(held).into_iter().for_each(|id| self.remove_cut(id));
    }
}

fn leader_note(leader: &Replica, broker: BrokerId) -> LeaderNote {
    // Followers, and so their readers, can be ahead of what the leader has applied.
    let commit = leader.committed();
    let state = leader.machine().partition();
    let end = End {
        broker: broker.0,
        term: leader.term(),
        index: commit,
        start_offset: leader.machine().start_offset(),
        archive: state.map_or(0, |state| state.segments.archive()),
        archived_offset: state.map_or(0, |state| state.segments.end()),
    };

    let metadata = leader.machine().metadata().filter(|_| leader.applied() == commit);
    let groups = metadata.into_iter().flat_map(|metadata| &metadata.groups);
    let stored = groups.filter(|(_, assignment)| !assignment.is_volatile);
    LeaderNote {
        group: leader.id().0,
        end,
        voters: leader.conf().voters.clone(),
        outgoing: leader.conf().voters_outgoing.clone(),
        stored_groups: stored.map(|(group, _)| *group).collect(),
    }
}
