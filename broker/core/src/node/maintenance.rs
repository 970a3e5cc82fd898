//! Work that a node does on its own as time passes. [`Node::run_maintenance`] lists it with its
//! intervals; it concerns the replicas that lead their groups, and what all brokers must know.

use crate::effects::{
    DamagedReplica, LeaderAnnouncement, PeerMessage, Pulse, Refusal, Reply, TransferCause,
};
use crate::entry::{Control, Cut};
use crate::features::LEVEL_SAFEGUARDS;
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, SubscriptionId, Ticket, TopicId};
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::plan;
use crate::machine::metadata::state::{Assignment, Start, Subscription, Topic};
use crate::machine::partition::PartitionState;
use crate::machine::partition::cursor::{CursorUpdate, STAGED_IDS, staged_id};
use crate::node::Node;
use crate::node::catch_up::Lag;
use crate::node::incarnation::members;
use crate::node::leaders::ANNOUNCE_TICKS;
use crate::node::tiering::ColdStart;
use crate::replica::Replica;
use crate::replica::log::CheckpointInfo;
use crate::replica::membership::Step;
use crate::replica::retention;
use crate::replica::succession::Succession;
use std::collections::BTreeSet;

/// Ticks between two checks of membership, leadership and plan.
const MEMBERSHIP_TICKS: u64 = 4;
/// Ticks between two checks of replicas that are behind, of logs without readers, and of
/// reservations.
const PACE_TICKS: u64 = 20;
/// Ticks between two checks of retention.
const RETENTION_TICKS: u64 = 100;
/// Replicas whose retention one tick checks, unless that is too slow for [`RETENTION_TICKS`].
const RETENTION_STEP: usize = 256;
/// Time between the checkpoints of a queue with few messages, ms. Each lets it free their space.
const QUEUE_CUT_MS: u64 = 60_000;
/// A cut that removes no record is made only if it frees this many bytes of other entries.
const CUT_BYTES_MIN: u64 = 1 << 20;

/// Schedule and announcements.
impl Node {
    /// Does what is due in this tick.
    pub(super) fn run_maintenance(&mut self) {
        let is_due = |interval: u64, tick: u64| tick.is_multiple_of(interval);
        let tick = self.ticks;
        if is_due(self.limits.heartbeat_ticks as u64, tick) {
            self.out.pulse = Some(self.pulse());
            if self.is_first_shard() {
                self.ask_about_incarnation();
                self.guard.write_overdue(tick, &mut self.ops);
            }
        }
        self.run_coordinators();
        self.run_repairs();
        self.quiescence.trim_memory(&mut self.groups, &mut self.ops);
        if is_due(MEMBERSHIP_TICKS, tick) {
            self.compare_with_others();
            self.maintain_leaders();
            self.observe_outages();
            self.ask_for_reports();
            self.run_controller();
            self.progress.observe(self.quiescence.due(&self.groups, tick), self.now.mono_ms);
            self.enforce_size_limits();
            self.relieve_memory();
        }
        if is_due(ANNOUNCE_TICKS, tick) {
            self.review_known_leaders();
            self.review_claims();
            if !self.neighbours.is_large() {
                self.out.disk_full = Some(self.disk.is_low()); // otherwise each pulse says it
            }
            // A group may have become quiescent while no follower was fit to take it over.
            self.recheck_all |= self.disk.is_low() || self.holds_back();
        }
        if is_due(PACE_TICKS, tick) {
            self.adjust_paces();
            self.expire_hold();
            self.truncate_logs_without_readers();
            self.doubt_reservations();
            self.free_acknowledged();
        }
        if is_due(RETENTION_TICKS, tick) {
            self.retention_next.get_or_insert_default();
            self.forget_idle_producers();
        }
        self.continue_retention();
        if is_due(self.limits.compaction_ticks, tick) {
            self.maintain_compaction();
            self.maintain_aborted();
        }
    }

    /// What this broker reports of itself with each heartbeat.
    pub(super) fn pulse(&self) -> Pulse {
        let sync_ms = self.syncs.median_ms(self.now.mono_ms).max(self.board.others.sync_ms);
        Pulse {
            incarnation: if self.takes_part() { self.incarnation() } else { Default::default() },
            log_ms: self.now.log_ms,
            sync_ms: sync_ms.map_or(0, |ms| ms.max(1)),
            slow: self.is_slow(),
            is_damaged: self.has_damaged_store(self.broker),
        }
    }

    /// Compares this broker's disk and clock with those of the others.
    fn compare_with_others(&mut self) {
        let before = self.holds_back();
        self.syncs.round_waiting_ms = self.rounds.waiting_ms(self.now.mono_ms);
        self.syncs.compare(self.now.mono_ms);
        if self.neighbours.is_survey_due(self.ticks) {
            self.find_skew();
        }
        self.recheck_all |= before != self.holds_back();
    }

    /// Compares this broker's clock with those of the brokers that have sent messages lately.
    pub(super) fn find_skew(&mut self) {
        let offsets: Vec<i64> = self.clock_offsets().into_iter().map(|(_, ms)| ms).collect();
        self.clocks.compare(&offsets, members(&self.meta).count());
    }

    /// Names the configured peers, before the first input. A single broker has decided by then; see
    /// `outgrown.rs`.
    pub fn set_peers<'a>(&mut self, mut names: impl Iterator<Item = &'a str>) {
        let is_member = |name| self.meta.running_brokers().any(|broker| broker.name == name);
        self.guard.has_unknown_peer = !names.all(is_member);
    }

    /// Asks all known brokers which incarnation of this one they know, until it takes part.
    pub(super) fn ask_about_incarnation(&mut self) {
        let Some(query) = self.guard.query() else { return };
        self.guard.decide(&self.meta, self.ticks, &mut self.ops, &mut self.out);
        let known = members(&self.meta).chain(self.liveness.known_brokers());
        // Brokers without metadata do not contact each other, but may need each other's answers.
        let known = known.chain(self.guard.newer_members(&self.meta));
        let known = known.filter(|b| self.guard.asks(*b, self.ticks));
        let others: BTreeSet<BrokerId> = known.filter(|b| *b != self.broker).collect();
        let queries = others.into_iter().map(|to| (to, PeerMessage::IncarnationQuery(query)));
        self.out.direct.extend(queries);
    }

    /// Slows publishers of groups led here that have a replica far behind.
    fn adjust_paces(&mut self) {
        let led = self.quiescence.awake(&self.groups);
        let led = led.filter(|g| g.is_leader() && g.profile().has_readers);
        let lag = |group: &Replica| {
            let runs = |id: &u64| {
                group.brokers.get(id).is_some_and(|broker| self.has_recent_contact(*broker))
            };
            let members = group.conf().voters.iter().chain(&group.conf().learners);
            let others = members.filter(|id| **id != group.replica().0 && runs(id));
            let behind = others.map(|id| group.bytes_of(group.lag(*id).unwrap_or(0))).max();
            Lag {
                group: group.id(),
                total_bytes: group.total_bytes(),
                behind_bytes: behind.unwrap_or(0),
            }
        };
        let led: Vec<Lag> = led.map(lag).collect();
        let changed = self.catch_up.adjust_paces(&led, self.limits.behind_bytes_min);
        self.out.paces.extend(changed);
    }

    /// Proposes the controller's commands if this broker leads the metadata group.
    fn run_controller(&mut self) {
        let Some(group) = self.groups.get(&METADATA_GROUP) else { return };
        if !group.is_leader() || group.unapplied() > 0 || self.resigning {
            return;
        }
        let starts = self.guard.unrecorded_starts(&self.meta);
        let mut commands = self.controller.commands(&self.meta, starts);
        if commands.is_empty() {
            commands = self.plan_moves();
        }
        if self.ticks.is_multiple_of(PACE_TICKS) {
            let silence =
                |b| if b == self.broker { 0 } else { self.liveness.silence(b, self.ticks) };
            let is_silent = |broker| silence(broker) >= self.limits.memory_lost_ticks;
            let runs = |broker| silence(broker) < self.limits.silence_ticks;
            commands.extend(plan::lose_memory(&self.meta, is_silent, runs));
        }
        for command in commands {
            self.command(Ticket::NO_REPLY, &command);
        }
    }

    /// Writes a checkpoint of every group, so that the next start replays only the last record of
    /// each queue, which says what it has delivered.
    pub fn checkpoint_all(&mut self) {
        for (id, group) in &mut self.groups {
            if group.close_deliveries() {
                self.dirty.insert(*id);
            }
        }
        self.groups.values_mut().for_each(|g| g.checkpoint(&mut self.ops));
    }
}

/// Leadership and membership of the groups led here.
impl Node {
    /// Begins to transfer the leadership of a group to the replica of another broker.
    pub fn transfer_leadership(&mut self, id: RaftGroupId, to: BrokerId) {
        self.wake(id); // only an awake group sends the request, and gives it up in time
        let replicas = self.meta.assignment(id).map_or(&[][..], |assignment| &assignment.replicas);
        let replica = replicas.iter().find(|replica| replica.broker == to.0);
        if let Some((group, replica)) = self.groups.get_mut(&id).zip(replica) {
            group.transfer(replica.id, TransferCause::Requested);
        }
    }

    /// Begins a planned stop: transfers leadership, and accepts none.
    pub fn resign(&mut self) {
        self.resigning = true;
        self.recheck_all = true;
        self.maintain_leaders();
    }

    /// Number of groups led here that another replica could lead.
    pub fn led_with_others(&self) -> usize {
        self.groups.values().filter(|g| g.is_leader() && g.conf().voters.len() > 1).count()
    }

    /// Returns true if this broker should lead only groups that no other broker can lead: its disk
    /// is slow, its clock is wrong, or its store is damaged.
    pub(super) fn holds_back(&self) -> bool {
        self.is_slow() || self.clocks.is_skewed() || self.has_damaged_store(self.broker)
    }

    /// Returns true if leadership must not be transferred to a broker.
    fn is_avoided(&self, broker: BrokerId) -> bool {
        let is_unfit = if broker == self.broker {
            self.holds_back()
        } else {
            self.syncs.is_slow_at(broker) || self.clocks.is_skewed_at(broker)
        };
        is_unfit || self.disk.is_low_at(broker) || self.has_damaged_store(broker)
    }

    /// Checks the groups that this broker leads: those that are awake and due, those whose metadata
    /// has changed, and all after a change of disks or clocks and during a stop.
    pub(super) fn maintain_leaders(&mut self) {
        let led = |g: &&Replica| g.is_leader();
        let changed = std::mem::take(&mut self.rechecks);
        let led: BTreeSet<RaftGroupId> = if std::mem::take(&mut self.recheck_all) || self.resigning
        {
            self.groups.values().filter(led).map(Replica::id).collect()
        } else {
            let changed = changed.iter().filter_map(|id| self.groups.get(id));
            let due = self.quiescence.due(&self.groups, self.ticks / MEMBERSHIP_TICKS);
            due.chain(changed).filter(led).map(Replica::id).collect()
        };
        led.into_iter().for_each(|id| self.maintain_leader(id));
        for (group, replica) in &self.repairs.to_replace {
            self.controller.replace(*group, *replica);
            self.out.damaged_replicas.push(DamagedReplica { group: *group, replica: *replica });
        }
    }

    fn maintain_leader(&mut self, id: RaftGroupId) {
        let Some(assignment) = self.meta.assignment(id).cloned() else { return };
        let avoided = assignment.replicas.iter().filter(|r| self.is_avoided(BrokerId(r.broker)));
        let avoided: Vec<u64> = avoided.map(|r| r.id).collect();
        let holds_back = self.holds_back();
        let lacks_space =
            self.disk.is_low() && self.groups.get(&id).is_some_and(|g| g.profile().needs_space);
        let cause = self.resignation_cause(lacks_space);
        self.shorten_copy(id, &assignment);
        let may_delete = self.may_delete_replicas(id, &assignment);
        let Some(group) = self.groups.get_mut(&id) else { return };
        let term = group.term();
        // The successor of this replica starts here without data. Until it has caught up, a replica
        // on another broker must lead.
        let is_replaced =
            assignment.replica_on(self.broker).is_some_and(|r| r.id != group.replica().0);
        let stays = group.replaces_lost_segments(self.now.mono_ms);
        let resigns = (self.resigning || !stays && (lacks_space || holds_back || is_replaced)) && {
            // A replica that leaves the group would transfer leadership back at once.
            let leaving = assignment.leaving.iter().map(|r| r.id).filter(|_| !self.resigning);
            let full =
                assignment.replicas.iter().filter(|r| self.disk.is_low_at(BrokerId(r.broker)));
            // A leader that holds back still accepts publishes and rebuilds replicas.
            resign(group, &Vec::from_iter(avoided.iter().copied().chain(leaving.clone())), cause)
                || (lacks_space || is_replaced)
                    && resign(group, &Vec::from_iter(full.map(|r| r.id).chain(leaving)), cause)
        };
        // An earlier leader may have known members, or a cancellation, that the metadata here lacks.
        let is_known = |id: &u64| *id <= self.meta.last_id;
        let is_current = !self.is_outdated
            && is_known(&group.membership_fence())
            && group.conf().voters.iter().chain(&group.conf().learners).all(is_known);
        let is_reached = !resigns
            && !self.resigning
            && !stays
            && is_current
            && step_membership(group, &assignment, may_delete);
        if is_reached {
            let after_ms = self.limits.balance_after_ms;
            balance(group, &assignment, &avoided, self.now.mono_ms, after_ms);
        }
        if group.has_work() {
            self.dirty.insert(id);
        }
        if group.unapplied() > 0 {
            self.rechecks.insert(id); // new subscriptions must not wait for an unused group's turn
        }
        self.lift_seal(id);
        self.reconcile_cursors(id, TopicId(assignment.topic));
        if is_reached && !assignment.is_settled() && self.membership_is_on_disk(id, &assignment) {
            let epoch = assignment.epoch;
            self.controller.settled(id, epoch);
            self.out.announce.push(LeaderAnnouncement {
                group: id,
                term,
                settled_epoch: Some(epoch),
                ..Default::default()
            });
        }
        let is_preferred = assignment.replicas.first().is_some_and(|r| r.broker == self.broker.0);
        if is_reached && assignment.is_settled() && is_preferred {
            self.begin_quiescence(id);
        } else {
            self.wake(id); // the next checks have to continue the change
        }
    }

    /// Returns false while a leaving replica may have the last good copy of an entry. A replica
    /// that moves is deleted after a new one has received every entry. Without such a new one, or
    /// if it takes the place of the old one, the leader has to read its log first. In any case, it
    /// first repairs the damage that it knows, and reads back what only the archive would keep.
    fn may_delete_replicas(&mut self, id: RaftGroupId, assignment: &Assignment) -> bool {
        let group = self.groups.get(&id).filter(|_| !assignment.leaving.is_empty());
        let Some(group) = group else { return true };

        let shrinks = group.profile().has_readers
            && assignment.replica_on(self.broker).is_some()
            && !assignment.replicas.iter().any(|replica| assignment.is_joining(replica));
        let is_uncopied = shrinks || succession(group, assignment).is_pending();
        if is_uncopied {
            self.verify_log(id, assignment.epoch);
        }
        if self.repairs.worklists.contains_key(&id) {
            return false;
        }

        // The archive is asked just before the deletion, because a copy may take hours.
        let group = &self.groups[&id];
        let succession = succession(group, assignment);
        let step = succession.next_step(true, |id| group.caught_up(id));
        !succession.deletes(&step) || self.may_leave_to_archive(id, assignment.epoch)
    }

    fn begin_quiescence(&mut self, id: RaftGroupId) {
        let runs = |broker| self.liveness.has_recent_contact(broker, self.ticks);
        if let Some((asleep, brokers)) =
            self.quiescence.begin(&mut self.groups, id, runs, &mut self.ops)
        {
            self.out.asleep.extend(brokers.into_iter().map(|broker| (broker, asleep)));
        }
    }

    fn membership_is_on_disk(&mut self, id: RaftGroupId, assignment: &Assignment) -> bool {
        let log_ms = self.now.log_ms;
        let Some(group) = self.groups.get_mut(&id) else { return false };
        // A new replica counts as caught up while it still lacks a few entries.
        let is_copy = group.profile().has_readers && !assignment.leaving.is_empty();
        let copies = assignment.replicas.iter().filter(|r| is_copy && assignment.is_joining(r));
        let is_on_disk = group.membership_is_on_disk(copies.map(|replica| replica.id), log_ms);
        if group.has_work() {
            self.dirty.insert(id);
        }
        is_on_disk
    }
}

/// Subscriptions and retention of the partitions led here.
impl Node {
    /// Gives a new queue its position at once, because its client is about to consume.
    pub(super) fn start_queue(&mut self, id: RaftGroupId) {
        let queue = self.meta.topic_of(id).filter(|topic| topic.spec.until_acknowledged);
        if let Some(topic) = queue.map(|topic| TopicId(topic.id)) {
            self.reconcile_cursors(id, topic);
        }
    }

    /// Gives new subscriptions their start position, and removes the cursors of deleted ones.
    fn reconcile_cursors(&mut self, id: RaftGroupId, topic: TopicId) {
        let Some(group) = self.groups.get(&id).filter(|g| g.knows_cursors()) else { return };
        let Some(state) = group.machine().partition() else { return };
        let meta = self.meta.clone();
        let Some(found) = meta.topic(topic).filter(|found| found.staged.is_none()) else { return };
        let tail = group.log().tail();
        let cold_starts = &mut self.cold_starts;
        let begin = |s: &Subscription| {
            let restored = staged_id(if found.spec.schedule_for.is_empty() { &s.name } else { "" });
            if state.cursors.get(restored).is_some() {
                let snapshot_of = restored;
                return Some(CursorUpdate {
                    subscription: s.id,
                    snapshot_of,
                    ..Default::default()
                });
            }
            // A subscription misses nothing of a partition that was created after it. A snapshot
            // counts as old as its subscription.
            let since = if s.snapshot_of == 0 { s.id } else { s.snapshot_of };
            let all = s.spec.start() == Start::Earliest || id.0 > since;
            let known = s.snapshot_of != 0 && state.cursors.get(s.snapshot_of).is_some();
            let start = if let Some(time_ms) = s.spec.start_ms.filter(|_| !known) {
                let start = ColdStart { group: id, subscription: SubscriptionId(s.id), time_ms };
                let found = match group.is_cold_at(time_ms) {
                    true => (*cold_starts.entry(start).or_default())?,
                    false => group.log().offset_at(time_ms),
                };
                found.min(state.stable_offset()).max(tail.start_offset())
            } else if all {
                tail.start_offset()
            } else {
                state.stable_offset()
            };
            let seek = (!known).then_some(start);
            let snapshot_of = if known { s.snapshot_of } else { 0 };
            let has_mark = s.queue.is_some() && meta.feature_level() >= LEVEL_SAFEGUARDS;
            let delivered = has_mark.then(Default::default);
            Some(CursorUpdate {
                subscription: s.id,
                seek,
                snapshot_of,
                delivered,
                ..Default::default()
            })
        };
        let new = meta.subscriptions_of(topic).filter(|s| state.cursors.get(s.0).is_none());
        let mut cursors: Vec<CursorUpdate> =
            new.filter_map(|s| meta.subscription_by_id(s)).filter_map(begin).collect();
        // An earlier leader may have known subscriptions that the metadata here lacks yet.
        let is_known = |id: &u64| *id <= meta.last_id || *id >= STAGED_IDS;
        if !state.cursors.iter().all(|(id, _)| is_known(&id)) {
            self.rechecks.insert(id);
        }
        let ids = state.cursors.iter().map(|(id, _)| id).filter(is_known);
        let deleted = ids.filter(|id| meta.subscription_by_id(SubscriptionId(*id)).is_none());
        cursors.extend(deleted.map(|subscription| CursorUpdate {
            subscription,
            delete: true,
            ..Default::default()
        }));
        if !cursors.is_empty() {
            self.control(Ticket::NO_REPLY, id, &Control { cursors, ..Default::default() });
            if let Some(group) = self.groups.get_mut(&id) {
                group.proposed_cursors();
            }
        }
    }

    /// Checks the next replicas, if a check is under way. Thousands in one tick would delay clients.
    fn continue_retention(&mut self) {
        let Some(first) = self.retention_next else { return };
        let step = self.groups.len().div_ceil(RETENTION_TICKS as usize).max(RETENTION_STEP);
        let mut remaining = self.groups.range(first..).map(|(id, _)| *id);
        let due = Vec::from_iter(remaining.by_ref().take(step));
        self.retention_next = remaining.next();

        let meta = self.meta.clone();
        for id in due {
            if let Some(topic) = meta.topic_of(id) {
                self.enforce_retention(id, topic);
            }
        }
    }

    /// Cuts the log of a partition if it is led here, and removes the entries before its cut.
    fn enforce_retention(&mut self, id: RaftGroupId, topic: &Topic) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let newest = group.log().checkpoints().back().copied();
        let interval = match topic.spec.retention_ms {
            _ if topic.spec.until_acknowledged && group.has_new_records() => QUEUE_CUT_MS,
            0 => u64::MAX,
            ms => (ms / 16).max(1_000),
        };
        let interval = match topic.spec.local_retention_ms {
            ms if ms > 0 && group.has_new_records() => interval.min((ms / 16).max(1_000)),
            _ => interval,
        };
        let due = |c: CheckpointInfo| c.append_time_ms.saturating_add(interval) <= self.now.log_ms;
        if newest.is_some_and(due) {
            group.checkpoint(&mut self.ops);
        }
        self.decide_cut(id, topic, None);
        self.enforce_local_retention(id);
        self.remove_cut(id);
    }

    /// Does the same for partitions that exceed their size limit. At full load they grow by
    /// gigabytes between two calls of [`Self::enforce_retention`].
    fn enforce_size_limits(&mut self) {
        let awake = self.quiescence.due(&self.groups, self.ticks / MEMBERSHIP_TICKS);
        let large = awake.filter(|g| g.retention_bytes > 0 && g.kept_bytes() > g.retention_bytes);
        let large: Vec<RaftGroupId> = large.map(Replica::id).collect();
        if large.is_empty() {
            return;
        }
        let meta = self.meta.clone();
        for id in large {
            if let Some(topic) = meta.topic_of(id) {
                self.decide_cut(id, topic, None);
            }
            self.remove_cut(id);
        }
    }

    /// Proposes a cut of a partition's log, if this broker leads the partition. Records expire only
    /// while a majority of the cluster's clocks confirms the one here. `forced` is the index of a
    /// checkpoint before which all is removed in any case. Returns true if a cut is under way.
    pub(super) fn decide_cut(
        &mut self,
        id: RaftGroupId,
        topic: &Topic,
        forced: Option<u64>,
    ) -> bool {
        let stamp_ms = self.clocks.stamp_ms(self.now.log_ms);
        let now_ms = self.clocks.confirmed_ms(self.now.log_ms);
        let decides = |g: &&mut Replica| g.serves() && g.knows_cursors() && !self.is_outdated;
        let Some(group) = self.groups.get_mut(&id).filter(decides) else { return false };
        let Some(state) = group.machine().partition() else { return false };
        let keep = needed_from(&self.meta, TopicId(topic.id), state);
        let points = group.log().checkpoints();
        let sized = group.sized_checkpoints();
        let found = retention::cut(sized, &topic.spec, group.total_bytes(), now_ms, keep);
        // Records before the start of the log were deleted on request, and still take space.
        let deleted = points.iter().rfind(|c| c.next_offset <= state.cut.offset);
        let found =
            found.max(forced).max(deleted.filter(|_| state.cut.offset > 0).map(|c| c.index));
        let Some(point) = points.iter().find(|c| Some(c.index) == found).copied() else {
            let cold = group.cold_points().into_iter().skip(1);
            let found = retention::cut(cold, &topic.spec, group.total_bytes(), now_ms, keep);
            if let Some(offset) = found {
                group.propose_cut(Cut { index: 0, offset }, stamp_ms);
                self.dirty.insert(id);
            }
            return found.is_some();
        };
        let freed = point.log_bytes.saturating_sub(group.log().oldest().map_or(0, |c| c.log_bytes));
        let removes_damage = !group.log().tail().expects_repair(point.index);
        // Without a minimum, the record of each cut would be a reason for the next one.
        let is_useful =
            point.next_offset > state.cut.offset || freed >= CUT_BYTES_MIN || removes_damage;
        let is_new = point.index > state.cut.index || point.next_offset > state.cut.offset;
        let cuts = is_useful && is_new;
        if cuts {
            group.propose_cut(Cut { index: point.index, offset: point.next_offset }, stamp_ms);
            self.dirty.insert(id);
        }
        cuts
    }

    /// Moves the start of a partition's log to `offset`, unless a subscription needs a record
    /// before it. Retention frees the space later.
    pub fn delete_records(&mut self, ticket: Ticket, id: RaftGroupId, offset: u64) {
        let decides = |g: &&Replica| g.serves() && g.knows_cursors() && !self.is_outdated;
        let state = self.groups.get(&id).filter(decides).and_then(|g| g.machine().partition());
        let needed = state.zip(self.meta.topic_of(id)).map(|(state, topic)| {
            let from = needed_from(&self.meta, TopicId(topic.id), state);
            from.map(|from| from.max(state.cut.offset)).filter(|from| *from < offset)
        });
        let refusal = match needed {
            None => Refusal::NotLeader,
            Some(Some(offset)) => Refusal::Unacknowledged { offset },
            Some(None) => {
                let control = Control { cut: Some(Cut { index: 0, offset }), ..Default::default() };
                return self.control(ticket, id, &control);
            }
        };
        self.out.replies.push((ticket, Reply::Refused(refusal)));
    }

    /// Returns the groups whose logs were shortened here since the last call, with the bytes.
    pub fn take_deleted_bytes(&mut self) -> Vec<(RaftGroupId, u64)> {
        let shortened = self.groups.values_mut().filter(|group| group.deleted_bytes > 0);
        shortened.map(|group| (group.id(), std::mem::take(&mut group.deleted_bytes))).collect()
    }

    fn truncate_logs_without_readers(&mut self) {
        let logs = self.quiescence.awake(&self.groups).filter(|g| !g.profile().has_readers);
        let logs: Vec<RaftGroupId> = logs.map(Replica::id).collect();
        logs.into_iter().for_each(|id| self.remove_cut(id));
    }

    pub(super) fn remove_cut(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        if let Err(error) = group.remove_cut(&mut self.ops) {
            self.found_damage(id, error);
        }
    }
}

/// The smallest position of a subscription in a partition, or the start of an open transaction; no
/// record from there on is removed.
pub(super) fn needed_from(meta: &Metadata, topic: TopicId, state: &PartitionState) -> Option<u64> {
    let readers = meta.subscriptions_of(topic).map(|s| s.0);
    let declared = readers.map(|id| (id, state.cursors.get(id).map_or(0, |c| c.position())));
    // The metadata here may be outdated, so the cursors in the log count, too.
    let positions = declared.chain(state.cursors.iter().map(|(id, c)| (id, c.position())));
    let holds = |id| match meta.subscription_by_id(SubscriptionId(id)) {
        Some(subscription) => !is_exempt(subscription),
        // Ids are never used again, so an earlier one is that of a deleted subscription.
        None => id > meta.last_id,
    };
    let held = positions.filter(|(id, _)| holds(*id)).map(|(_, position)| position);
    held.chain(state.transactions.first_open()).min()
}

/// Redrives do not hold back retention, nor do adopted groups that do not ask to.
fn is_exempt(s: &Subscription) -> bool {
    s.redrive_of != 0 || s.spec.group.as_ref().is_some_and(|group| !group.holds_retention)
}

fn succession<'a>(leader: &'a Replica, assignment: &'a Assignment) -> Succession<'a> {
    Succession { leader: leader.replica().0, conf: leader.conf(), assignment }
}

/// Takes one step to the assigned membership. Returns true if it is reached.
fn step_membership(group: &mut Replica, assignment: &Assignment, may_delete: bool) -> bool {
    match succession(group, assignment).next_step(may_delete, |id| group.caught_up(id)) {
        Step::Settled => match assignment.cancellation_id() {
            // A leader with older metadata would resume the move, whose target deletes its copy.
            Some(id) if group.membership_fence() < id => group.fence_membership(id),
            _ => return true,
        },
        Step::Wait => {}
        Step::Change(change) => group.change_membership(&change),
        Step::Transfer(to) => group.transfer(to, TransferCause::Reassigned),
    }
    false
}

/// Transfers leadership to the preferred replica after this one has led for `after_ms`, or for a
/// multiple of that in a group whose leaders do not last.
fn balance(
    group: &mut Replica,
    assignment: &Assignment,
    avoided: &[u64],
    now_ms: u64,
    after_ms: u64,
) {
    if group.leader_since_ms == 0 {
        group.leader_since_ms = now_ms.max(1);
    }
    let preferred = assignment.replicas.first().filter(|r| r.id != group.replica().0);
    let Some(preferred) = preferred.filter(|r| !avoided.contains(&r.id)) else { return };

    let broker = BrokerId(preferred.broker);
    let factor = group.hand_backs.factor(broker, now_ms).max(group.timeout_factor());
    let is_due = now_ms - group.leader_since_ms >= after_ms.saturating_mul(factor.into());
    if is_due && group.caught_up(preferred.id) {
        group.leader_since_ms = 0;
        group.hand_backs.add(broker, now_ms);
        group.transfer(preferred.id, TransferCause::PreferredLeader);
    }
}

/// Transfers leadership to the replica that has most of the log, except to those in `avoided`.
/// Returns false if no replica can lead.
fn resign(group: &mut Replica, avoided: &[u64], cause: TransferCause) -> bool {
    group.best_successor(avoided).inspect(|to| group.transfer(*to, cause)).is_some()
}
