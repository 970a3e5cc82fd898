//! The replicas that this broker holds. The metadata and the leaders of the groups decide which are
//! created and removed; those that no repair helps are replaced.

use crate::effects::Damage;
use crate::features::LEVEL_SAFEGUARDS;
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId, TopicId};
use crate::machine::Machine;
use crate::machine::metadata::index::Metadata;
use crate::machine::metadata::state::{Assignment, MetadataState};
use crate::node::Node;
use crate::node::volatile::Volatile;
use crate::replica::Replica;
use crate::storage::{Checkpoint, HardState, StoreError, StoredGroup, WriteOp};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;

impl Node {
    /// Creates the replica of the metadata group on an empty disk. `formed` is the initial state of
    /// a new cluster. A broker that joins a cluster has none, and waits for its first checkpoint.
    pub fn create_metadata_replica(&mut self, replica: ReplicaId, formed: Option<&MetadataState>) {
        let checkpoint = formed.map(|state| {
            let assignment = state.assignment(METADATA_GROUP).expect("formed with one");
            initial_checkpoint(assignment, state.encode_to_vec().into())
        });
        self.create_group(METADATA_GROUP, replica, checkpoint);
        if let Some(state) = formed {
            self.set_metadata(Arc::new(state.clone()));
        }
    }

    /// As [`Self::create_metadata_replica`], for a simulation that has no room for a copy of the
    /// metadata in each broker. `encoded` is the encoding of `formed`.
    pub fn share_first_metadata(
        &mut self,
        replica: ReplicaId,
        formed: Arc<Metadata>,
        encoded: Bytes,
    ) {
        let group = METADATA_GROUP;
        let assignment = formed.assignment(group).expect("formed with one");
        self.create_group(group, replica, Some(initial_checkpoint(assignment, Bytes::new())));

        let checkpoint = initial_checkpoint(assignment, encoded);
        self.ops.push(WriteOp::PutCheckpoint { group, checkpoint });
        let machine = Machine::Metadata(formed.state().clone());
        self.groups.get_mut(&group).expect("just created").set_first_state(machine);

        self.meta = formed.clone();
        self.out.metadata = Some(formed.state().clone());
        self.configure(group);
        for id in formed.groups_at(self.broker) {
            if self.owns(id)
                && let Some(assignment) = formed.assignment(id)
                && let Some(own) = assignment.replica_on(self.broker)
            {
                self.ensure_replica(id, ReplicaId(own.id), assignment);
            }
        }
    }

    pub(super) fn create_group(
        &mut self,
        group: RaftGroupId,
        replica: ReplicaId,
        checkpoint: Option<Checkpoint>,
    ) {
        if self.meta.assignment(group).is_some_and(|assignment| assignment.is_volatile) {
            self.volatile.groups.insert(group);
        }
        let from = self.ops.len();
        self.ops.push(WriteOp::Create { group, replica, checkpoint: checkpoint.clone() });
        let term = self.meta.assignment(group).map_or(0, |assignment| assignment.first_term);
        let hard = HardState { term, ..Default::default() };
        if term > 0 {
            self.ops.push(WriteOp::SetHardState { group, hard });
        }
        self.volatile.write(&mut self.ops, from);
        let last_index = checkpoint.as_ref().map_or(0, |c| c.index);
        let checkpoints = checkpoint.into_iter().collect();
        let stored = StoredGroup {
            group,
            replica,
            quarantined: false,
            destroyed: false,
            hard,
            checkpoints,
            last_index,
        };
        self.open_group(&stored, u64::MAX);
        self.configure(group);
    }

    /// Keeps at most `tail_bytes_max` of the replica's committed entries in memory.
    pub(super) fn open_group(&mut self, stored: &StoredGroup, tail_bytes_max: u64) {
        let is_volatile = self.volatile.groups.contains(&stored.group);
        let opened = if is_volatile {
            Replica::open(stored, self.volatile.store.clone(), &Volatile::limits(&self.limits))
        } else if stored.quarantined {
            let what = "quarantined before".to_owned();
            Err(StoreError::Damaged { group: stored.group, index: 0, what })
        } else {
            Replica::open(stored, self.store.clone(), &self.limits)
        };
        match opened.and_then(|group| self.replay(group, tail_bytes_max)) {
            Ok(mut group) => {
                group.is_volatile = is_volatile;
                if group.conf().voters == [stored.replica.0] && self.takes_part() {
                    group.campaign(); // no other replica could lead
                }
                self.groups.insert(stored.group, group);
                self.dirty.insert(stored.group);
                self.out.opened.push(stored.group);
            }
            Err(StoreError::Unsupported(record)) => self.out.fatal = Some(Box::new(record)),
            Err(error) => self.keep_closed(stored, error),
        }
    }

    /// Applies the committed entries of a replica that was just opened, if they exceed its share of
    /// the memory. Otherwise a start after a crash would hold those of all replicas at once.
    ///
    /// Those of the metadata are always applied before the broker takes part. Its checkpoint may
    /// lack the members that know whether this volume is an old copy.
    fn replay(&mut self, mut group: Replica, tail_bytes_max: u64) -> Result<Replica, StoreError> {
        let is_metadata = group.id() == METADATA_GROUP;
        let is_large = !is_metadata && group.log().tail().bytes() > tail_bytes_max;
        if is_large || is_metadata && !self.takes_part() {
            let mut parts = Vec::new();
            group.process_ready(&mut self.ops, &mut parts, &mut self.out)?;
            assert!(parts.is_empty(), "Raft has had no input, so it waits for no write");
        }
        if is_large {
            group.evict(tail_bytes_max, &mut self.ops);
        }
        Ok(group)
    }

    /// Opens a replica whose entries after its newest checkpoint were repaired.
    pub(super) fn open_repaired(&mut self, stored: &StoredGroup) {
        let id = stored.group;
        self.damaged.remove(&id);
        self.not_opened.remove(&id);
        self.repairs.closed.remove(&id);
        self.repairs.to_replace.remove(&id);

        self.open_group(stored, self.limits.tail_bytes_max / (self.groups.len() as u64 + 1));
        self.configure(id);
    }

    /// The committed metadata on the disk. A replica that waits for a repair has only that of its
    /// newest checkpoint, which it needs in order to find the other brokers.
    pub(super) fn stored_metadata(&self) -> Option<Arc<MetadataState>> {
        let Some(stored) = self.repairs.to_open.get(&METADATA_GROUP) else {
            return self.groups.get(&METADATA_GROUP)?.machine().metadata().cloned();
        };
        let newest = stored.checkpoints.last();
        let machine = Machine::decode(METADATA_GROUP, newest, self.limits.feature_level_max);
        machine.ok()?.metadata().cloned()
    }

    /// Keeps a replica out of service that could not be opened. Nothing is written about it, so it
    /// takes part again once it can be read. Damaged entries are repaired. After other damage it is
    /// replaced, if the group has other replicas.
    fn keep_closed(&mut self, stored: &StoredGroup, error: StoreError) {
        let newest = stored.checkpoints.last();
        // Id 0: the id of the replica was unreadable, too, so no successor of it can be requested.
        let is_only = stored.replica == ReplicaId(0)
            || newest
                .is_some_and(|c| c.voters == [stored.replica.0] && c.voters_outgoing.is_empty());
        self.damaged.insert(stored.group, stored.replica);
        self.out.opened.push(stored.group);
        self.repairs.closed.insert(stored.group, stored.into());

        let replayed = newest.map_or(0, |c| c.index) + 1..stored.last_index + 1;
        let is_repairable = stored.hard.commit <= stored.last_index
            && matches!(&error, StoreError::Damaged { index, .. } if replayed.contains(index));
        if is_repairable {
            self.repairs.to_open.insert(stored.group, stored.clone());
            self.repairs.worklists.entry(stored.group).or_default().add(replayed);
        }

        if is_only || !error.is_damage() {
            self.not_opened.insert(stored.group, error.clone());
            self.report(stored.group, Damage::NotOpened(error));
        } else if !is_repairable {
            self.request_successor(stored.group, error);
        }
    }

    /// Asks the controller to replace a replica. It stays as it is until the leader of its group
    /// calls the successor, see [`crate::replica::succession`].
    pub(super) fn request_successor(&mut self, id: RaftGroupId, error: StoreError) {
        let Some(replica) = self.held_replica(id) else { return };
        // One of two voters is never spared, and a leader of an earlier version checks nothing.
        let is_unchecked = self.meta.feature_level() < LEVEL_SAFEGUARDS;
        if self.groups.get(&id).is_some_and(|group| is_unchecked || group.conf().voters.len() < 3) {
            self.report(id, Damage::KeptInService(error));
        } else if self.repairs.to_replace.insert(id, replica).is_none() {
            self.out.damage.push(Damage::Quarantined(error));
        }
    }

    /// Reports damage that leaves the replica in service, each error once.
    pub(super) fn report(&mut self, group: RaftGroupId, damage: Damage) {
        if self.reported_damage.insert((group, damage.error().to_string())) {
            self.out.damage.push(damage);
        }
    }

    /// Quarantines a replica: it neither votes nor answers until it is replaced. This is recorded
    /// on disk, because the replica has lost entries that it once acknowledged.
    pub(super) fn quarantine(&mut self, group: RaftGroupId, replica: ReplicaId, error: StoreError) {
        self.quiescence.remove(group);
        self.repairs.forget(group);
        if let Some(mut gone) = self.groups.remove(&group) {
            self.repairs.closed.insert(group, (&gone).into());
            gone.fail_waiters(&mut self.out);
        }
        self.damaged.insert(group, replica);
        self.ops.push(WriteOp::Quarantine { group, replica });
        self.request_successor(group, error);
        self.out.opened.push(group);
    }

    /// Applies new metadata in the first shard.
    pub(super) fn set_metadata(&mut self, meta: Arc<MetadataState>) {
        if meta.version < self.meta.version {
            // A replica that is being rebuilt begins with an old checkpoint.
            self.out.metadata = Some(self.meta.state().clone());
            return;
        }
        let (after, with_other_readers) = self.meta.after(meta.clone());
        let before = std::mem::replace(&mut self.meta, Arc::new(after));
        self.out.metadata = Some(meta.clone());
        self.check_metadata_age();
        self.volatile.may_create |= self.guard.is_start_recorded(&meta);

        self.follow_metadata(&before, &with_other_readers);
        if self.is_sharded() {
            self.first.with_other_readers.extend(with_other_readers);
        }
    }

    /// Creates, replaces and removes this shard's replicas after the metadata has changed.
    pub(super) fn follow_metadata(
        &mut self,
        before: &Metadata,
        with_other_readers: &BTreeSet<RaftGroupId>,
    ) {
        let meta = self.meta.state().clone();
        self.guard.forget_removed(&meta, &mut self.out);
        self.controller.forget_recorded(&meta);

        let mut changed = meta.changed_groups(before);
        changed.retain(|id| self.owns(*id));
        for ids in meta.changed_ranges(before) {
            changed.extend(self.groups.range(ids.clone()).map(|(id, _)| id));
            changed.extend(self.damaged.range(ids).map(|(id, _)| id));
        }
        self.recheck_all |= meta.restores != before.restores;
        self.rechecks.extend(changed.iter().chain(with_other_readers));
        for id in &changed {
            if let Some(assignment) = meta.assignment(*id) {
                // An initial replica is needed even if it is leaving: the group may wait for it.
                let all = assignment.initial_replicas().iter();
                let broker = self.broker.0;
                for mine in all.chain(&assignment.replicas).filter(|r| r.broker == broker) {
                    self.ensure_replica(*id, ReplicaId(mine.id), assignment);
                }
            }
            self.configure(*id);
        }
        self.start_replicas();
        // subscriptions of memory queues get their positions without waiting for a tick
        for &id in with_other_readers {
            if self.volatile.groups.contains(&id) {
                self.start_queue(id);
            }
        }
        for id in changed {
            // Data is removed only by a recorded decision: the topic was deleted, or the group has
            // settled without this broker. Metadata that is older than the replica decides nothing
            // about it; each start replays such metadata.
            let left = meta
                .assignment(id)
                .is_some_and(|a| a.is_settled() && a.replica_on(self.broker).is_none());
            let known = self.held_replica(id).is_some_and(|r| r.0 <= meta.last_id);
            if id != METADATA_GROUP && known && (meta.is_deleted(id) || left) {
                self.destroy(id);
            }
        }
        for (from, envelope) in std::mem::take(&mut self.early) {
            self.raft_message(from, envelope); // keeps those that are still too early
        }
    }

    /// Returns true while the metadata lacks changes from before this broker's start, or its
    /// replica is being rebuilt. Former settings must not remove or acknowledge messages then.
    pub fn has_outdated_metadata(&self) -> bool {
        self.is_outdated
    }

    /// Returns true if the metadata contains every change that was committed before this broker's
    /// start. Until then it may have grants that were withdrawn, even if it is not known to be
    /// [outdated](Self::has_outdated_metadata).
    pub fn has_current_metadata(&self) -> bool {
        self.has_caught_up && !self.is_outdated
    }

    /// The proof is an applied entry that was proposed after the start: the record of that start,
    /// or this broker's first entry as the leader.
    pub(super) fn check_caught_up(&mut self) {
        let leads = self.groups.get(&METADATA_GROUP).is_some_and(Replica::serves);
        if leads || self.guard.is_start_recorded(&self.meta) {
            self.has_caught_up = true;
            self.out.metadata = Some(self.meta.state().clone());
        }
    }

    pub(super) fn check_metadata_age(&mut self) {
        let is_rebuilt =
            self.held_replica(METADATA_GROUP).is_some_and(|held| held.0 > self.meta.last_id);
        let is_outdated = is_rebuilt || self.meta.version < self.guard.version_at_start;
        if self.is_outdated != is_outdated {
            self.out.metadata = Some(self.meta.state().clone());
        }
        self.set_outdated(is_outdated);
    }

    pub(super) fn set_outdated(&mut self, is_outdated: bool) {
        if std::mem::replace(&mut self.is_outdated, is_outdated) != is_outdated {
            let all: Vec<RaftGroupId> = self.groups.keys().copied().collect();
            all.into_iter().for_each(|id| self.configure(id));
        }
    }

    /// Gives a replica what the metadata contains about its group.
    fn configure(&mut self, id: RaftGroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let Some(assignment) = self.meta.assignment(id) else { return };
        for replica in assignment.replicas.iter().chain(&assignment.leaving) {
            group.brokers.insert(replica.id, BrokerId(replica.broker));
        }
        let spec = self.meta.topic(TopicId(assignment.topic)).map(|topic| &topic.spec);
        self.cleaner.configure(id, spec.is_some_and(|spec| spec.compaction().is_some()));
        group.set_kept_term(self.meta.kept_term(id));
        group.sets_append_time = spec.is_some_and(|spec| spec.log_append_time);
        (group.ack_on_write, group.retention_bytes) = spec
            .map(|spec| (spec.quorum_memory && !self.is_outdated, spec.retention_bytes))
            .unwrap_or_default();
    }

    fn ensure_replica(&mut self, id: RaftGroupId, replica: ReplicaId, assignment: &Assignment) {
        // Replica ids only grow, so an assignment of an older replica than was held here comes from
        // old metadata that is replayed.
        match self.held_replica(id).max(self.tombstones.get(&id).copied()) {
            Some(newest) if newest >= replica => return,
            // Damaged or not, it may be the only copy until the group's leader calls its successor.
            _ if self.held_replica(id).is_some() => return,
            None if assignment.is_volatile && !self.volatile.may_create => return,
            None if id == METADATA_GROUP => return, // see `create_metadata_replica`
            _ => {}
        }
        let first = assignment.initial_replicas().iter().any(|r| r.id == replica.0)
            && !self.meta.is_recovered(id);
        self.create_group(id, replica, first.then(|| initial_checkpoint(assignment, Bytes::new())));
        self.queue_start(id);
    }

    /// Lets a replica wait for its start, unless it may have to lead at once: it has no others, or
    /// its group is never quiescent.
    pub(super) fn queue_start(&mut self, id: RaftGroupId) {
        let others = |g: &&mut Replica| g.conf().voters.iter().any(|v| *v != g.replica().0);
        let group = self.groups.get_mut(&id).filter(|g| g.profile().may_quiesce);
        let Some(group) = group.filter(others) else { return };
        let preferred = self.meta.assignment(id).and_then(|a| a.replicas.first());
        let is_preferred = preferred.is_some_and(|r| r.id == group.replica().0);
        self.quiescence.add_start(group, is_preferred, self.ticks);
    }

    /// Starts waiting replicas, as many as this tick allows. Preferred leaders do not wait for an
    /// election timeout.
    pub(super) fn start_replicas(&mut self) {
        if !self.takes_part() {
            return;
        }
        let may_lead = !self.holds_back();
        while let Some((id, is_preferred)) = self.quiescence.next_start(&self.groups) {
            self.wake(id);
            if let Some(group) = self.groups.get_mut(&id).filter(|_| is_preferred && may_lead) {
                group.campaign();
                self.dirty.insert(id);
            }
        }
    }

    pub(super) fn held_replica(&self, id: RaftGroupId) -> Option<ReplicaId> {
        self.groups.get(&id).map(Replica::replica).or_else(|| self.damaged.get(&id).copied())
    }

    pub(super) fn destroy(&mut self, id: RaftGroupId) {
        let Some(replica) = self.held_replica(id) else { return };
        self.quiescence.remove(id);
        if let Some(mut group) = self.groups.remove(&id) {
            group.fail_waiters(&mut self.out);
            group.log().tail().reset(0, 0);
            group.log().tail().set_first_unrepaired(Some(1)); // readers need not wait
        }
        self.damaged.remove(&id);
        self.not_opened.remove(&id);
        self.repairs.forget(id);
        if !self.volatile.remove(id, &mut self.ops) {
            self.tombstones.insert(id, replica);
            self.ops.push(WriteOp::Destroy { group: id, replica });
        }
        self.out.opened.push(id);
        if self.meta.assignment(id).is_none() {
            self.out.leaders.push(id);
        }
    }
}

/// The first checkpoint of a group. It has index 1, so that a replica without data always needs it,
/// and learns the membership from it.
fn initial_checkpoint(assignment: &Assignment, state: Bytes) -> Checkpoint {
    let ids = |learner: bool| {
        assignment
            .initial_replicas()
            .iter()
            .filter(|r| r.learner == learner)
            .map(|r| r.id)
            .collect()
    };
    Checkpoint {
        index: 1,
        term: 1,
        voters: ids(false),
        learners: ids(true),
        state,
        kind: assignment.kind,
        ..Default::default()
    }
}
