//! Status of a node, for the broker, its metrics, and the operator. Nothing here changes the node.

use crate::entry::Losses;
use crate::ids::{BrokerId, RaftGroupId, ReplicaId, SubscriptionId};
use crate::machine::metadata::index::Metadata;
use crate::machine::partition::cursor::OffsetRange;
use crate::node::Node;
use crate::node::incarnation::{Incarnation, Startup};
use crate::replica::Replica;
use crate::storage::StoreError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Time after which a broker that has sent nothing counts as silent, ms.
pub const SILENCE_MS: u64 = 2_000;
/// Time for which a message proves that two logs have diverged, ms. Such messages are repeated.
const DIVERGED_MS: u64 = 10_000;

/// Status of a group, as its leader knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupStatus {
    /// Raft group.
    pub group: RaftGroupId,
    /// Raft term.
    pub term: u64,
    /// Offset of the first record that is kept.
    pub start_offset: u64,
    /// Offset of the first record that is kept on the leader's disk.
    pub local_start_offset: u64,
    /// Offset from which every replica keeps the records on its disk.
    pub cold_end_offset: u64,
    /// Offset after the last record in a segment of the archive; 0 without segments.
    pub archived_offset: u64,
    /// Bytes of the batches in those segments.
    pub archived_bytes: u64,
    /// Offset after the last committed record.
    pub high_watermark: u64,
    /// Number of the offsets before it that an open transaction holds back from readers.
    pub held_back: u64,
    /// Bytes of log that are kept.
    pub log_bytes: u64,
    /// Members: voters and learners.
    pub replicas: Vec<ReplicaStatus>,
    /// Percent by which publishers are slowed so that a replica can catch up.
    pub slowed_percent: u64,
    /// Damaged entries of the leader that could not be repaired so far.
    pub unrepaired_entries: u64,
    /// Cursors of the subscriptions, by id.
    pub cursors: Vec<CursorStatus>,
}

/// Status of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ReplicaStatus {
    /// Its broker; 0 if that is not known.
    pub broker: BrokerId,
    /// Whether it has nearly all of the log and was active recently.
    pub in_sync: bool,
    /// Whether it votes; otherwise it is a learner.
    pub voter: bool,
    /// Number of entries that it lacks.
    pub entries_behind: u64,
    /// Estimated bytes of these entries, from the average size of an entry.
    pub bytes_behind: u64,
}

/// Cursor of a subscription.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CursorStatus {
    /// Id of the subscription.
    pub subscription: u64,
    /// Smallest offset that is neither acknowledged nor removed by retention.
    pub position: u64,
    /// Number of acknowledged messages after it.
    pub acked_above: u64,
    /// Estimated bytes of log from the position on. If they nearly reach the quota of a queue, only
    /// its unacknowledged messages count.
    pub held_bytes: u64,
    /// Offset from which the log fits into the quota of bytes.
    pub quota_start: Option<u64>,
    /// Records of aborted transactions from the position on, if the subscription has a quota.
    pub aborted: Option<u64>,
    /// Messages that limits have removed.
    pub losses: Losses,
    /// Failed deliveries of the message at the position.
    pub oldest_failures: u32,
}

/// Replicas and metadata.
impl Node {
    /// Bytes of log that are kept of all groups.
    pub fn kept_bytes(&self) -> u64 {
        self.groups.values().map(Replica::kept_bytes).sum()
    }

    /// Id of this broker.
    pub fn broker(&self) -> BrokerId {
        self.broker
    }

    /// The metadata that is applied here.
    pub fn metadata(&self) -> &Arc<Metadata> {
        &self.meta
    }

    /// This broker's replica of a group.
    pub fn group(&self, id: RaftGroupId) -> Option<&Replica> {
        self.groups.get(&id)
    }

    /// All replicas of this broker that take part.
    pub fn groups(&self) -> impl Iterator<Item = &Replica> {
        self.groups.values()
    }

    /// Replicas of this broker that take no part: quarantined ones, and those that could not be
    /// opened.
    pub fn damaged(&self) -> &BTreeMap<RaftGroupId, ReplicaId> {
        &self.damaged
    }

    /// Number of the damaged entries of all replicas that could not be repaired so far.
    pub fn unrepaired_entries(&self) -> u64 {
        self.repairs.worklists.values().map(|list| list.failed().len()).sum()
    }

    /// The first replica from this group on that has its log in the store.
    pub fn stored_replica_from(&self, id: RaftGroupId) -> Option<&Replica> {
        self.groups.range(id..).map(|(_, group)| group).find(|group| !group.is_volatile)
    }

    /// The reason for which a replica could not be opened, if it is not replaced.
    pub fn not_opened(&self, id: RaftGroupId) -> Option<&StoreError> {
        self.not_opened.get(&id)
    }

    /// The leader of a group and its term: the newest that this broker's replica follows or that
    /// was announced by a broker that runs.
    pub fn leader_of(&self, group: RaftGroupId) -> Option<(u64, BrokerId)> {
        let here = self.groups.get(&group);
        let own = here.and_then(|g| {
            let leader = g.leader()?;
            let broker = if leader == g.replica() {
                Some(self.broker)
            } else {
                g.brokers.get(&leader.0).copied()
            };
            broker.map(|b| (g.term(), b))
        });
        // An announcement of an earlier term than the replica's is outdated.
        let newest = here.map_or(0, |g| g.term());
        let announced = self.known_leaders.leader_of(group).filter(|l| l.term >= newest);
        own.into_iter().chain(announced.map(|l| (l.term, l.broker))).max()
    }

    /// Time of a broker's last message, monotonic ms.
    pub fn last_contact_ms(&self, broker: BrokerId) -> Option<u64> {
        self.liveness.last_contact_ms(broker)
    }
}

/// Status of this broker.
impl Node {
    /// Bytes of entries that were written since this broker started.
    pub fn stored_bytes(&self) -> u64 {
        self.rounds.stored_bytes() + self.disk.stored_by_other_shards()
    }

    /// The longest time for which something that this broker attempts has not succeeded, ms: a
    /// write or sync of its disk, a commit in a group that it leads, or a tick of another shard.
    /// Returns 0 if nothing is pending.
    pub fn stalled_for_ms(&self) -> u64 {
        let now = self.now.mono_ms;
        let shard_ms = self.board.stalled_ticks * self.limits.tick_ms;
        self.rounds.waiting_ms(now).max(self.progress.stalled_ms(now)).max(shard_ms)
    }

    pub(super) fn has_recent_contact(&self, broker: BrokerId) -> bool {
        self.liveness.has_recent_contact(broker, self.ticks)
    }

    /// Status of the groups that this broker leads, by id, starting with `from`. A new leader that
    /// has not applied all earlier entries yet is left out.
    pub fn observe(&self, from: RaftGroupId) -> Vec<GroupStatus> {
        let status = |group: &Replica| {
            let damaged = self.repairs.worklists.get(&group.id());
            GroupStatus {
                slowed_percent: self.catch_up.slowed_percent(group.id()),
                unrepaired_entries: damaged.map_or(0, |list| list.failed().len()),
                ..observe(group, &self.meta)
            }
        };
        let serving = self.groups.range(from..).map(|(_, group)| group).filter(|g| g.serves());
        serving.map(status).collect()
    }

    /// Groups that this broker leads and in which the replica of `broker` is the member that the
    /// metadata assigns, each with the index of its last committed entry. The broker is in sync
    /// once it has applied these entries.
    pub fn committed_for(&self, broker: BrokerId) -> Vec<(RaftGroupId, u64)> {
        let of = |group: &Replica| {
            let replica = self.metadata().assignment(group.id())?.replica_on(broker)?;
            let members =
                if replica.learner { &group.conf().learners } else { &group.conf().voters };
            (group.serves() && members.contains(&replica.id)).then(|| (group.id(), group.applied()))
        };
        self.groups.values().filter_map(of).collect()
    }

    /// Partitions that this broker leads and in which a subscription has a position.
    pub fn positioned(&self, subscription: SubscriptionId) -> Vec<RaftGroupId> {
        let knows = |g: &&Replica| {
            let state = g.machine().partition().filter(|_| g.serves());
            state.is_some_and(|state| state.cursors.get(subscription.0).is_some())
        };
        self.groups.values().filter(knows).map(Replica::id).collect()
    }

    /// Whether this broker votes and appends, and the reason if it does not.
    pub fn startup(&self) -> Startup {
        self.guard.startup()
    }

    pub(super) fn takes_part(&self) -> bool {
        self.guard.takes_part()
    }

    /// Incarnation of this broker's data, on its disk.
    pub fn incarnation(&self) -> Incarnation {
        self.guard.incarnation()
    }

    /// Brokers whose volumes are known to be rolled back.
    pub fn rolled_back(&self) -> &BTreeSet<BrokerId> {
        self.guard.rolled_back()
    }

    /// Returns true if this broker's clock is far from the median of all.
    pub fn is_skewed(&self) -> bool {
        self.clocks.is_skewed()
    }

    /// Time that is added to this broker's clock for append times, ms; 0 unless it is wrong.
    pub fn clock_correction_ms(&self) -> i64 {
        self.clocks.stamp_ms(self.now.log_ms).wrapping_sub(self.now.log_ms) as i64
    }

    /// Log time in ms since the epoch; `None` while no majority of the brokers confirms it.
    pub fn confirmed_ms(&self) -> Option<u64> {
        self.clocks.confirmed_ms(self.now.log_ms)
    }

    /// Offsets of other brokers' clocks from this one, ms, of those that have sent messages lately.
    pub fn clock_offsets(&self) -> Vec<(BrokerId, i64)> {
        self.clocks.offsets().filter(|(b, _)| self.liveness.is_punctual(*b, self.ticks)).collect()
    }

    /// Returns true if this broker's syncs are an order of magnitude slower than the others'.
    pub fn is_slow(&self) -> bool {
        self.syncs.is_slow() || self.board.others.is_slow
    }

    /// Number of the groups in which a replica has committed entries that its leader lacks.
    pub fn diverged_groups(&self) -> usize {
        self.contradicted.values().filter(|at_ms| self.now.mono_ms - **at_ms < DIVERGED_MS).count()
    }

    /// Number of replicas that are quiescent.
    pub fn asleep(&self) -> usize {
        self.groups.values().filter(|g| g.is_asleep()).count()
    }

    /// Returns true if a broker has sent nothing for `silence_ms` beyond its announced pause.
    pub fn is_silent(&self, broker: BrokerId, silence_ms: u64) -> bool {
        self.liveness.silence_ms(broker, self.now.mono_ms).is_none_or(|ms| ms >= silence_ms)
    }
}

fn observe(group: &Replica, meta: &Metadata) -> GroupStatus {
    let last = group.last_index();
    let conf = group.conf();
    let replica = |id: &u64| {
        let me = *id == group.replica().0;
        let behind = if me { 0 } else { group.lag(*id).unwrap_or(last) };
        ReplicaStatus {
            broker: group.brokers.get(id).copied().unwrap_or_default(),
            in_sync: me || group.caught_up(*id),
            voter: conf.voters.contains(id),
            entries_behind: behind,
            bytes_behind: group.bytes_of(behind),
        }
    };
    let tail = group.log().tail();
    let cursors = group.machine().partition().into_iter().flat_map(|state| state.cursors.iter());
    let cursors = cursors.map(|(subscription, cursor)| {
        let (position, acked_above) = cursor.within(tail.start_offset());
        let found = meta.subscription_by_id(SubscriptionId(subscription));
        let quota = found.and_then(|found| found.spec.backlog_quota);
        let is_queue = found.is_some_and(|found| found.queue.is_some());
        let range = OffsetRange { start: position, end: tail.high_watermark() };

        // Walking the gaps between a queue's acknowledgements is slow, and mostly not needed.
        let mut held_bytes = group.bytes_from(position);
        if is_queue && quota.is_some_and(|quota| quota.is_nearly_reached(0, held_bytes)) {
            held_bytes = group.bytes_of_ranges(cursor.pending(range));
        }

        CursorStatus {
            subscription,
            position,
            acked_above,
            held_bytes,
            quota_start: quota
                .filter(|quota| quota.bytes > 0)
                .map(|quota| group.offset_of_last(quota.bytes)),
            aborted: quota.map(|_| tail.aborted_in(range)),
            losses: cursor.losses(),
            oldest_failures: cursor.deliveries(position),
        }
    });

    let oldest_stored = group.log().checkpoints().front().map_or(0, |c| c.next_offset);
    let segments = group.machine().partition().map_or(&[][..], |state| state.segments.segments());
    let cold_offset = group.machine().partition().map_or(0, |state| state.segments.cold_offset());
    GroupStatus {
        group: group.id(),
        term: group.term(),
        start_offset: tail.start_offset(),
        local_start_offset: tail.start_offset().max(oldest_stored),
        cold_end_offset: tail.start_offset().max(cold_offset),
        archived_offset: segments.last().map_or(0, |segment| segment.extent.end),
        archived_bytes: segments.iter().map(|segment| segment.extent.bytes).sum(),
        high_watermark: tail.high_watermark(),
        held_back: tail.ends().1,
        log_bytes: group.kept_bytes(),
        slowed_percent: 0,
        unrepaired_entries: 0,
        replicas: conf.voters.iter().chain(&conf.learners).map(replica).collect(),
        cursors: cursors.collect(),
    }
}
