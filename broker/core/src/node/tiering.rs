//! When records leave the disks for the archive, and what the core needs to know about cold ones.

use crate::archive::eviction::{Listed, Stretch, UPLOAD_BYTES_MIN};
use crate::archive::segments::{LocalCut, Segment};
use crate::effects::TransferCause;
use crate::ids::{BrokerId, RaftGroupId, ReplicaId, SubscriptionId};
use crate::machine::metadata::state::{Assignment, ReplicaRecord, TopicSpec};
use crate::node::Node;
use crate::replica::Replica;
use std::ops::Range;

/// Silence after which a broker's replicas no longer count as copies, in `Limits::absent_ticks`.
const GIVEN_UP_ABSENCES: u64 = 10;

/// Why records are to leave a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Removal {
    /// They leave all disks.
    Cut,
    /// A replica is deleted for the assignment with this epoch.
    Deletion { epoch: u64 },
    /// A replica gives them up for a damaged entry.
    Damage,
}

/// A replica that may have records which the others have left to the archive.
#[derive(Clone, Copy, Debug)]
pub struct Holder {
    /// Its broker.
    pub broker: BrokerId,
    /// Its id.
    pub replica: ReplicaId,
    /// Whether it is to be deleted.
    pub is_leaving: bool,
}

/// A subscription that begins at a time whose records may be cold. It gets its position in a
/// partition only after [`Node::set_cold_start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColdStart {
    /// The partition.
    pub group: RaftGroupId,
    /// The subscription.
    pub subscription: SubscriptionId,
    /// The time, ms since the epoch.
    pub time_ms: u64,
}

/// Local cuts.
impl Node {
    /// Takes the offsets before which a point of `archive` has all segments of these groups. New
    /// replicas rely on that for `valid_ms`.
    pub fn set_recorded(&mut self, archive: u64, offsets: &[(RaftGroupId, u64)], valid_ms: u64) {
        for (id, offset) in offsets {
            if let Some(group) = self.groups.get_mut(id) {
                group.tiering.recorded = (archive, *offset);
                group.tiering.trusted_until_ms = self.now.mono_ms + valid_ms;
            }
        }
    }

    /// Asks that the records of a partition that is led here leave all disks, up to `offset`. They
    /// are uploaded at once, and leave when a point has them and their segments are verified.
    pub fn evict(&mut self, id: RaftGroupId, offset: u64) {
        let may_leave = self.meta.topic_of(id).is_some_and(|topic| topic.spec.may_leave_disks());
        if let Some(group) = self.groups.get_mut(&id).filter(|group| may_leave && group.serves()) {
            group.want_cut(offset);
        }
    }

    /// Lists the records that leave the disks once their segments in `archive` are verified.
    pub fn wanted_cuts(&self, archive: u64) -> Vec<Listed> {
        let wanting = self.groups.values().filter(|group| !group.wanted_offsets().is_empty());
        let cuts = wanting.filter_map(|group| {
            let (group, spec) = self.tiered(group.id())?;
            let wanted = group.wanted_offsets();
            group.listed(archive, wanted.start..wanted.end.min(group.recorded_offset(spec)))
        });
        cuts.collect()
    }

    /// Lets the records before `offset` leave all disks. `archive` has just returned them intact.
    /// Returns true if a cut is proposed.
    fn cut_verified(&mut self, id: RaftGroupId, archive: u64, offset: u64) -> bool {
        let is_same = |(group, _): &(&Replica, _)| group.tiering.recorded.0 == archive;
        let Some((group, spec)) = self.tiered(id).filter(is_same) else { return false };
        let offset = offset.min(group.recorded_offset(spec));
        self.propose_local_cut(id, LocalCut { removed_offset: offset, cold_offset: offset })
    }

    /// Applies the local limits of a topic.
    pub(super) fn enforce_local_retention(&mut self, id: RaftGroupId) {
        let now_ms = self.confirmed_ms();
        if let Some(offset) = self.tiered(id).map(|(group, spec)| group.due_offset(spec, now_ms)) {
            self.evict(id, offset);
        }
    }

    /// Lets a replica that is about to join begin with the newest checkpoint that a recent point covers.
    /// Without an archive, it gets all that the leader has.
    pub(super) fn shorten_copy(&mut self, id: RaftGroupId, assignment: &Assignment) {
        let is_archiving = self.is_archiving();
        if let Some(leader) = self.groups.get_mut(&id) {
            leader.raft.mut_store().sends_whole_log = !is_archiving;
        }

        let Some((group, _)) = self.tiered(id) else { return };
        let members = group.raft.raft.prs();
        let has_all = assignment.replicas.iter().all(|replica| members.get(replica.id).is_some());
        if !has_all && let Some(cold_offset) = self.first_copied_offset(id) {
            self.propose_local_cut(id, LocalCut { removed_offset: 0, cold_offset });
        }
    }

    /// At a leader, the offset of that checkpoint. `None` if a new replica must copy all it can.
    pub(super) fn first_copied_offset(&self, id: RaftGroupId) -> Option<u64> {
        let (group, spec) = self.tiered(id)?;
        let is_trusted = self.now.mono_ms < group.tiering.trusted_until_ms;
        let recorded = is_trusted.then(|| group.recorded_offset(spec))?;

        let covered = group.log().checkpoints().iter().rfind(|c| c.next_offset <= recorded);
        Some(covered.map_or(0, |c| c.next_offset))
    }

    /// Returns a leader whose records may leave for the archive that the cluster owns.
    fn tiered(&self, id: RaftGroupId) -> Option<(&Replica, &TopicSpec)> {
        let claim = self.meta.archive().filter(|claim| !claim.is_fenced && !self.is_outdated)?;
        let is_current =
            |group: &&Replica| group.serves() && group.tiering.recorded.0 == claim.archive;
        let group = self.groups.get(&id).filter(is_current).filter(|_| self.is_archiving())?;
        Some((group, &self.meta.topic_of(id)?.spec))
    }

    fn propose_local_cut(&mut self, id: RaftGroupId, cut: LocalCut) -> bool {
        let now_ms = self.clocks.stamp_ms(self.now.log_ms);
        let group = self.groups.get_mut(&id);
        let is_proposed = group.is_some_and(|group| group.propose_local_cut(cut, now_ms));
        if is_proposed {
            self.dirty.insert(id);
        }
        is_proposed
    }

    /// Lists the records of the replicas here that may leave for the archive.
    pub fn stretches(&self) -> Vec<Stretch> {
        let mut stretches = Vec::new();
        for (&group, replica) in self.groups.iter().filter(|(_, replica)| !replica.is_volatile) {
            let spec = self.meta.topic_of(group).map(|topic| &topic.spec);
            let state = replica.machine().partition().filter(|state| state.may_have_cold_records());
            let Some((_, state)) = spec.filter(|spec| spec.may_leave_disks()).zip(state) else {
                continue;
            };

            let stored = replica.sized_checkpoints();
            let mut bounds =
                Vec::from_iter(stored.map(|c| (c.next_offset, c.log_bytes, c.append_time_ms)));
            let last_bytes = bounds.last().map_or(0, |(_, log_bytes, _)| *log_bytes);
            if replica.total_bytes().saturating_sub(last_bytes) >= UPLOAD_BYTES_MIN {
                bounds.push((state.next_offset, replica.total_bytes(), replica.applied_time_ms()));
            }

            let archived = state.segments.end();
            let is_worth_an_upload = replica.bytes_from(archived) >= UPLOAD_BYTES_MIN;
            let last = if is_worth_an_upload { state.stable_offset() } else { archived };
            let possible = bounds.windows(2).filter(|pair| last > 0 && pair[1].0 <= last);
            stretches.extend(possible.map(|pair| {
                let (end, log_bytes, time_ms) = pair[1];
                let bytes = log_bytes.saturating_sub(pair[0].1);
                Stretch { needs_upload: end > archived, time_ms, group, end, bytes }
            }));
        }
        stretches
    }

    /// Lets the replica here remove its records before `offset`, which it can only up to a checkpoint.
    /// Returns the offset of that checkpoint.
    pub fn prepare_eviction(&mut self, id: RaftGroupId, offset: u64) -> u64 {
        let Some(group) = self.groups.get_mut(&id) else { return offset };
        if group.log().checkpoints().back().is_some_and(|newest| newest.next_offset >= offset) {
            return offset;
        }

        group.checkpoint(&mut self.ops);
        group.machine().next_offset()
    }
}

/// Records that only some replicas have.
impl Node {
    /// Lists the voters of a group.
    pub fn holders(&self, id: RaftGroupId) -> Vec<Holder> {
        let Some((group, assignment)) = self.groups.get(&id).zip(self.meta.assignment(id)) else {
            return Vec::new();
        };

        let staying = assignment.replicas.iter().map(|replica| (replica, false));
        let all = staying.chain(assignment.leaving.iter().map(|replica| (replica, true)));
        let voters = all.filter(|(replica, _)| group.conf().voters.contains(&replica.id));
        let holder = |(replica, is_leaving): (&ReplicaRecord, bool)| Holder {
            broker: BrokerId(replica.broker),
            replica: ReplicaId(replica.id),
            is_leaving,
        };
        voters.map(holder).filter(|holder| !self.is_given_up(holder.broker)).collect()
    }

    /// A group must regain its replicas without the bucket, so it does not wait for such a broker's.
    fn is_given_up(&self, broker: BrokerId) -> bool {
        let silence = self.liveness.silence(broker, self.ticks);
        self.meta.is_lost(broker.0)
            || broker != self.broker && silence >= GIVEN_UP_ABSENCES * self.limits.absent_ticks
    }

    /// Returns false while a leaving replica may have the last copy of records that the new ones
    /// have left to the archive.
    pub(super) fn may_leave_to_archive(&mut self, id: RaftGroupId, epoch: u64) -> bool {
        let is_needed = self.holders(id).iter().any(|at| at.is_leaving);
        let Some(leader) = self.groups.get_mut(&id).filter(|_| is_needed) else { return true };

        // A leader is never deleted.
        let Range { start, end } = leader.uncopied_offsets();
        let end = end.min(leader.log().tail().local_start());
        leader.tiering.before_deletion.in_epoch(epoch).ask(start..end, self.now.mono_ms)
    }

    /// Lists the records for which replicas here wait, with their segments in `archive`.
    pub fn wanted_read_backs(&self, archive: u64) -> Vec<(Listed, Removal)> {
        let wanted = |group: &Replica| {
            let now_ms = self.now.mono_ms;
            let abandoned = group.tiering.before_abandoning.unread(now_ms);
            let removal = match abandoned {
                Some(_) => Removal::Damage,
                None => Removal::Deletion { epoch: group.tiering.before_deletion.epoch },
            };
            let offsets = abandoned.or_else(|| group.awaited_offsets(now_ms))?;

            let unlisted =
                Listed { group: group.id(), offsets: offsets.clone(), segments: Vec::new() };
            Some((group.listed(archive, offsets).unwrap_or(unlisted), removal))
        };
        self.groups.values().filter_map(wanted).collect()
    }

    /// Lets records go: `archive` has just returned them intact, or a deletion does not take their
    /// last copy. Returns true if that is progress.
    pub fn allow_removal(
        &mut self,
        id: RaftGroupId,
        archive: u64,
        offsets: Range<u64>,
        removal: Removal,
    ) -> bool {
        let Some(Replica { tiering, .. }) = self.groups.get_mut(&id) else { return false };
        match removal {
            Removal::Cut => return self.cut_verified(id, archive, offsets.end),
            Removal::Damage => tiering.before_abandoning.advance(&offsets),
            Removal::Deletion { epoch } if epoch == tiering.before_deletion.epoch => {
                tiering.before_deletion.advance(&offsets);
            }
            Removal::Deletion { .. } => return false,
        }
        !offsets.is_empty()
    }

    /// Prepares the replica here to lead the next term for at least `ms`, and until it has uploaded
    /// the segments that it finds lost by then.
    pub fn expect_lost_segments(&mut self, id: RaftGroupId, ms: u64) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.tiering.called = (group.term() + 1, self.now.mono_ms + ms);
        }
    }

    /// Passes the leadership to such a replica.
    pub fn hand_to_holder(&mut self, id: RaftGroupId, holder: ReplicaId) {
        self.wake(id);
        if let Some(group) = self.groups.get_mut(&id).filter(|group| group.serves()) {
            group.transfer(holder.0, TransferCause::Requested);
        }
    }
}

/// Cold records.
impl Node {
    /// Lists the groups here with cold records and their archives, unless that is `except`. The flag
    /// is set if the replica here has all records, and will keep them.
    pub fn cold_groups(&self, except: u64) -> Vec<(RaftGroupId, u64, bool)> {
        let describe = |group: &Replica| {
            let state = group.machine().partition().filter(|state| state.has_cold_records())?;
            let removed = state.segments.local_cut().removed_offset;
            let is_whole = removed.max(group.log().tail().local_start()) <= state.cut.offset;
            Some((group.id(), state.segments.archive(), is_whole))
        };
        // A recovered log that is not seeded yet is all in the archive.
        let archive = self.meta.archive().map_or(0, |claim| claim.archive);
        let unseeded = self.seeds().into_iter().map(|seed| (seed.group, archive, false));
        self.groups
            .values()
            .filter_map(describe)
            .chain(unseeded)
            .filter(|(_, archive, _)| *archive != except)
            .collect()
    }

    /// Lists the indexes of `archive` at which logs start that are led here.
    pub fn coarse_segments(&self, archive: u64) -> Vec<(RaftGroupId, Segment)> {
        let is_in_archive = |group: &&Replica| {
            group.machine().partition().is_some_and(|state| state.segments.archive() == archive)
        };
        let led = self.groups.values().filter(|group| group.serves()).filter(is_in_archive);
        led.filter_map(|group| Some((group.id(), group.coarse_segment()?))).collect()
    }

    /// Takes the segments of such an index, at which retention can then cut.
    pub fn refine(&mut self, id: RaftGroupId, index: &Segment, segments: Vec<Segment>) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.refine(index, segments);
        }
    }

    /// Lists the starts that the caller should find, because the core reads no bucket.
    pub fn cold_starts(&mut self) -> Vec<ColdStart> {
        self.cold_starts.retain(|start, _| {
            let leader = self.groups.get(&start.group).filter(|group| group.is_leader());
            let state = leader.and_then(|group| group.machine().partition());
            state.is_some_and(|state| state.cursors.get(start.subscription.0).is_none())
                && self.meta.subscription_by_id(start.subscription).is_some()
        });

        let unknown = self.cold_starts.iter().filter(|(_, offset)| offset.is_none());
        unknown.map(|(start, _)| *start).collect()
    }

    /// Takes the offset of the first record that was appended at or after the time of a start.
    pub fn set_cold_start(&mut self, start: ColdStart, offset: u64) {
        if let Some(found) = self.cold_starts.get_mut(&start) {
            *found = Some(offset);
            self.rechecks.insert(start.group);
        }
    }
}
