//! Repairs the damaged entries of this broker's replicas, and lends entries to other brokers. See
//! [`crate::repair`].

use crate::effects::{Damage, PeerMessage};
use crate::entry::entry_bytes;
use crate::ids::{BrokerId, METADATA_GROUP, RaftGroupId, ReplicaId};
use crate::machine::metadata::state::Assignment;
use crate::node::Node;
use crate::node::repair_state::{Attempt, HeldLog, Search, UnsyncedRepair};
use crate::repair::choice::{Cleaning, Unfit, Wanted};
use crate::repair::message::{EntryCopy, RepairMessage};
use crate::repair::reads::{Readable, RepairOutcome, RepairRead, Unreadable};
use crate::replica::Replica;
use crate::storage::{StoreError, WriteOp};
use raft::eraftpb::Entry;
use std::collections::BTreeSet;

/// Replicas that are checked or repaired at the same time, each with one entry.
const ATTEMPTS_MAX: usize = 4;
/// Requests of other brokers that wait for the disk. Further ones get no answer.
const LENDING_MAX: usize = 64;
/// Ticks for which a lender's answer is awaited.
const ANSWER_TICKS: u64 = 40;
/// What an attempt takes from the budget beside its entries, bytes.
const ATTEMPT_BYTES: u64 = 16 << 10;
/// Repaired entries that may wait for their sync before further attempts begin, bytes.
const UNSYNCED_BYTES_MAX: u64 = 4 << 20;
/// Entries that are checked after a damaged one, because damage often has neighbours.
const NEIGHBOURS: u64 = 16;

/// Finding damage.
impl Node {
    /// Handles a failed read. The replica stays in service, because it may have the last copy of
    /// other entries.
    pub fn found_damage(&mut self, id: RaftGroupId, error: StoreError) {
        if !error.is_damage() {
            return self.report(id, Damage::ReadFailed(error));
        }
        if matches!(error, StoreError::Corrupt(_)) {
            self.set_store_damage(self.broker, true);
            return self.report(id, Damage::KeptInService(error));
        }

        // Memory has no damage: its records were removed during the read.
        let is_open = self.groups.get(&id).is_some_and(|group| !group.is_volatile);
        if !is_open && !self.repairs.to_open.contains_key(&id) {
            return;
        }

        match error {
            StoreError::Damaged { index, .. } => {
                self.repairs.worklists.entry(id).or_default().suspect(index);
                if !self.repairs.attempts.contains_key(&id) {
                    self.continue_repair(id);
                }
            }
            StoreError::Inconsistent { .. } => self.request_successor(id, error),
            _ => self.report(id, Damage::KeptInService(error)),
        }
    }

    pub(super) fn set_store_damage(&mut self, at: BrokerId, is_damaged: bool) {
        let damaged = &mut self.repairs.damaged_stores;
        self.recheck_all |= if is_damaged { damaged.insert(at) } else { damaged.remove(&at) };
    }

    pub(super) fn has_damaged_store(&self, at: BrokerId) -> bool {
        self.repairs.damaged_stores.contains(&at)
    }

    /// Returns true if the log of a replica cannot be copied completely.
    pub(super) fn has_lasting_damage(&self, id: RaftGroupId) -> bool {
        let has_failed_reads = || self.reported_damage.iter().any(|(group, _)| *group == id);
        self.repairs.worklists.get(&id).is_some_and(|list| list.has_lasting_failure)
            || self.has_damaged_store(self.broker) && has_failed_reads()
    }

    /// Makes the leader here read its whole log, once in each term and `epoch` of the assignment.
    pub(super) fn verify_log(&mut self, id: RaftGroupId, epoch: u64) {
        let Some(leader) = self.groups.get(&id) else { return };
        let occasion = (leader.term(), epoch);
        if self.repairs.verified.insert(id, occasion) != Some(occasion) {
            self.repairs.worklists.entry(id).or_default().add(leader.stored_indexes());
        }
    }

    /// Passes over lenders that do not answer, and begins the attempts that are due.
    pub(super) fn run_repairs(&mut self) {
        let is_late = |search: &Search| search.deadline <= self.ticks;
        let late =
            self.repairs.attempts.iter().filter(|(_, a)| a.search.as_ref().is_some_and(is_late));
        for id in Vec::from_iter(late.map(|(id, _)| *id)) {
            self.ask_next_lender(id);
        }

        let last = self.repairs.last_group;
        let lists = &self.repairs.worklists;
        let in_turn = lists.range(RaftGroupId(last.0 + 1)..).chain(lists.range(..=last));
        for id in Vec::from_iter(in_turn.map(|(id, _)| *id)) {
            if self.repairs.attempts.len() == ATTEMPTS_MAX {
                break;
            }
            if !self.repairs.attempts.contains_key(&id) {
                self.continue_repair(id);
            }
        }
    }

    /// Takes the next step for a replica that has no attempt.
    fn continue_repair(&mut self, id: RaftGroupId) -> Option<()> {
        let log = self.held_log(id)?;
        self.repairs.unsynced.retain(|repair| !self.rounds.is_synced(repair.round));
        let may_begin = self.may_begin_attempt(id);

        let list = self.repairs.worklists.get_mut(&id)?;
        list.keep_within(&log.indexes);
        if let Some(group) = self.groups.get(&id) {
            let first = list.failed().min().filter(|_| list.has_lasting_failure);
            group.log().tail().set_first_unrepaired(first);
        }

        // The older entries of a closed replica wait, since its state decides which copies fit.
        let newest = self.repairs.to_open.get(&id).and_then(|stored| stored.checkpoints.last());
        let low = newest.map_or(0, |checkpoint| checkpoint.index) + 1;
        if list.is_done_from(low) {
            let round = list.last_round;
            return self.rounds.is_synced(round).then(|| self.finish_repair(id));
        }

        let indexes = may_begin.then(|| list.next(low, self.ticks))??;
        let index = indexes.start;
        if self.repairs.unsynced.iter().any(|repair| repair.group == id && repair.index == index) {
            return None; // a check could still read the damaged entry
        }

        self.repairs.budget.take(ATTEMPT_BYTES);
        self.repairs.last_group = id;
        self.repairs.last_attempt += 1;

        let attempt = self.repairs.last_attempt;
        let is_committed = index <= log.commit;
        self.repairs
            .attempts
            .insert(id, Attempt { id: attempt, index, is_committed, search: None });
        let check = RepairRead::Check { group: id, attempt, indexes, term_max: log.term };
        self.out.repair_reads.push(check);
        Some(())
    }

    fn may_begin_attempt(&mut self, id: RaftGroupId) -> bool {
        let unsynced: u64 = self.repairs.unsynced.iter().map(|repair| repair.bytes).sum();
        self.takes_part()
            && self.repairs.attempts.len() < ATTEMPTS_MAX
            && unsynced < UNSYNCED_BYTES_MAX
            && self.repairs.budget.available(self.now.mono_ms) > 0
            // A check would find the checksum of an entry that a pass is replacing.
            && !(self.awaits_rewrites() && self.cleaner.rewritten_group == id)
    }

    fn finish_repair(&mut self, id: RaftGroupId) {
        match self.repairs.to_open.remove(&id) {
            Some(stored) => self.open_repaired(&stored),
            None => drop(self.repairs.worklists.remove(&id)),
        }
    }

    fn held_log(&self, id: RaftGroupId) -> Option<HeldLog> {
        let open = self.groups.get(&id).filter(|group| !group.is_volatile);
        open.map(HeldLog::from).or_else(|| self.repairs.closed.get(&id).cloned())
    }

    /// Handles the outcome of a [`RepairRead`].
    pub fn repair_read(&mut self, outcome: RepairOutcome) {
        match outcome {
            RepairOutcome::Checked { group, attempt, found } => {
                if self.repairs.attempts.get(&group).is_some_and(|current| current.id == attempt) {
                    self.checked(group, found);
                }
            }
            RepairOutcome::Lent { to, answer, error } => self.lent(to, answer, error),
        }
        self.run_repairs();
    }

    fn checked(&mut self, id: RaftGroupId, found: Result<Readable, Unreadable>) -> Option<()> {
        let attempt = self.repairs.attempts.remove(&id)?;
        let index = attempt.index;
        // Retention may have removed the entry during the read.
        self.held_log(id).filter(|log| log.indexes.contains(&index))?;
        let list = self.repairs.worklists.get_mut(&id)?;

        match found {
            Ok(Readable { count, bytes }) => {
                list.remove(index..index + count);
                self.repairs.budget.take(bytes);
            }
            Err(damaged @ Unreadable { error: StoreError::Damaged { .. }, .. }) => {
                if !list.failed().contains(index) {
                    list.add(index + 1..index + 1 + NEIGHBOURS);
                }
                self.find_copy(id, attempt, damaged);
            }
            Err(Unreadable { error, .. }) => {
                list.fail(index, false);
                self.found_damage(id, error);
            }
        }
        Some(())
    }
}

/// Borrowing.
impl Node {
    fn find_copy(&mut self, id: RaftGroupId, attempt: Attempt, damaged: Unreadable) {
        let Attempt { index, is_committed, .. } = attempt;
        let Unreadable { error, term, checksum } = damaged;
        let open = self.groups.get(&id);
        let in_memory =
            open.and_then(|group| group.log().tail().entries(index, index + 1, 0)?.pop());
        if let Some(entry) = in_memory {
            return self.write_repair(id, entry, error);
        }
        if open.is_some() && !is_committed {
            return; // the check may have seen an earlier entry at this index, and is repeated
        }

        let state = open.and_then(|group| group.machine().partition());
        let aborted = state.map(|state| state.transactions.aborted().clone()).unwrap_or_default();
        let search = Search {
            wanted: Wanted { index, term, checksum, is_committed, aborted },
            error,
            lenders: self.lenders(id),
            deadline: 0,
            // The group continues, perhaps with another entry at this index, or with a shorter log.
            needs_new_replica: open.is_none() && self.leader_of(id).is_some(),
        };
        self.repairs.attempts.insert(id, Attempt { search: Some(search), ..attempt });
        self.ask_lender(id);
    }

    /// The running brokers that may have a replica of a group.
    fn lenders(&self, id: RaftGroupId) -> Vec<BrokerId> {
        let assigned = self.meta.assignment(id).into_iter();
        let replicas = assigned.flat_map(|group| group.replicas.iter().chain(&group.leaving));
        let mut brokers = BTreeSet::from_iter(replicas.map(|replica| BrokerId(replica.broker)));
        // The metadata here may be too old to name it.
        brokers.extend(self.leader_of(id).map(|(_, leader)| leader));

        brokers
            .into_iter()
            .filter(|at| *at != self.broker && self.has_recent_contact(*at))
            .collect()
    }

    fn ask_next_lender(&mut self, id: RaftGroupId) -> Option<()> {
        self.repairs.attempts.get_mut(&id)?.search.as_mut()?.lenders.pop();
        self.ask_lender(id)
    }

    fn ask_lender(&mut self, id: RaftGroupId) -> Option<()> {
        let Attempt { id: attempt, index, search, .. } = self.repairs.attempts.get_mut(&id)?;
        let search = search.as_mut()?;
        let Some(lender) = search.lenders.last() else {
            let search = self.repairs.attempts.remove(&id)?.search?;
            return self.postpone(id, search.wanted.index, search.error, search.needs_new_replica);
        };

        search.deadline = self.ticks + ANSWER_TICKS;
        let request =
            RepairMessage { group: id.0, index: *index, attempt: *attempt, ..Default::default() };
        self.out.direct.push((*lender, PeerMessage::Repair(request)));
        Some(())
    }

    /// Handles a request or an answer of another broker.
    pub(super) fn take_repair(&mut self, from: BrokerId, message: RepairMessage) {
        if message.is_answer {
            self.take_copy(from, &message);
            self.run_repairs();
        } else {
            self.lend(from, message);
        }
    }

    fn take_copy(&mut self, from: BrokerId, answer: &RepairMessage) -> Option<()> {
        let id = RaftGroupId(answer.group);
        let copy =
            answer.copy.as_ref().map(|copy| (copy, self.cleaning(id, ReplicaId(copy.replica))));
        let attempt = self.repairs.attempts.get_mut(&id).filter(|a| a.id == answer.attempt)?;
        let search = attempt.search.as_mut()?;

        let verdict = copy.map(|(copy, cleaning)| search.wanted.accept(copy, cleaning));
        if let Some(Ok(entry)) = verdict {
            let error = self.repairs.attempts.remove(&id)?.search?.error;
            self.write_repair(id, entry, error);
            return Some(());
        }

        search.needs_new_replica |= verdict == Some(Err(Unfit::LessCompacted));
        search.lenders.last().filter(|asked| **asked == from)?;
        self.ask_next_lender(id)
    }

    fn cleaning(&self, id: RaftGroupId, lender: ReplicaId) -> Cleaning {
        let open = self.groups.get(&id);
        let offset = self.held_log(id).map_or(0, |log| log.cleaned_offset);
        let is_compacted = offset > 0
            || open.is_some_and(|group| group.compaction_limits().records.offset > 0)
            || self.meta.topic_of(id).is_some_and(|topic| topic.spec.compaction().is_some());

        // The group may need the vote of a closed replica while all lenders are leaving. Unless that
        // replica is new, the group has waited for it, and it has not cleaned its last entries yet.
        let is_awaited = |group: &Assignment| {
            let is_new = self.held_replica(id).is_none_or(|own| own.0 >= group.joining_from);
            let leaving = group.leaving.iter().filter(|r| !r.learner && open.is_none() && !is_new);
            group.replicas.iter().chain(leaving).any(|replica| replica.id == lender.0)
        };
        let awaits_lender = self.meta.assignment(id).is_some_and(is_awaited)
            || open.is_some_and(|group| group.serves() && group.lag(lender.0).is_some());
        Cleaning { is_compacted, offset, awaits_lender }
    }

    fn write_repair(&mut self, id: RaftGroupId, entry: Entry, error: StoreError) {
        let index = entry.index;
        if !self.held_log(id).is_some_and(|log| log.indexes.contains(&index)) {
            return; // retention has removed it meanwhile
        }

        let bytes = entry_bytes(&entry);
        self.repairs.budget.take(bytes);
        let is_admitted = id == METADATA_GROUP || self.disk.admit_rewrite(bytes);
        self.react_to_disk();
        if !is_admitted {
            self.postpone(id, index, error, false);
            return;
        }

        self.cleaner.interrupt(id);
        self.ops.push(WriteOp::Rewrite { group: id, entries: vec![entry] });
        let round = self.rounds.next_id();
        self.repairs.unsynced.push_back(UnsyncedRepair { round, group: id, index, bytes });
        self.out.damage.push(Damage::Repaired { error, bytes });

        let list = self.repairs.worklists.entry(id).or_default();
        list.remove(index..index + 1);
        list.last_round = round;
    }

    fn postpone(
        &mut self,
        id: RaftGroupId,
        index: u64,
        error: StoreError,
        mut needs_new_replica: bool,
    ) -> Option<()> {
        let list = self.repairs.worklists.get_mut(&id)?;
        let is_first = list.failed().contains(index) && !list.has_lasting_failure;
        list.has_lasting_failure |= is_first;

        let is_tiered = |group: &&mut Replica| list.has_lasting_failure && group.has_cold_records();
        if let Some(group) = self.groups.get_mut(&id).filter(is_tiered) {
            needs_new_replica |= group.abandon_if_cold(index, self.now.mono_ms);
            // If a read fails, the next turn repeats the removal.
            let _ = group.remove_cut(&mut self.ops);
        }
        list.fail(index, needs_new_replica);

        // With a later checkpoint, a start does not need the entry, and retention can remove it.
        if let Some(group) = self.groups.get_mut(&id)
            && group.log().checkpoints().back().is_some_and(|newest| newest.index < index)
        {
            group.checkpoint(&mut self.ops);
        }

        if list.is_hopeless(self.groups.contains_key(&id)) {
            self.request_successor(id, error);
        } else if is_first && self.groups.contains_key(&id) {
            self.out.damage.push(Damage::KeptInService(error));
        } else if is_first && !self.not_opened.contains_key(&id) {
            self.out.damage.push(Damage::NotOpened(error));
        }
        Some(())
    }
}

/// Lending.
impl Node {
    fn lend(&mut self, to: BrokerId, request: RepairMessage) {
        let index = request.index;
        let log = self.held_log(RaftGroupId(request.group));
        let log = log.filter(|log| self.takes_part() && log.indexes.contains(&index));
        let copy = log.map(|log| EntryCopy {
            replica: log.replica.0,
            is_committed: index <= log.commit,
            cleaned_offset: log.cleaned_offset,
            ..Default::default()
        });

        let answer = RepairMessage { is_answer: true, copy: copy.map(Box::new), ..request };
        if answer.copy.is_none() {
            self.out.direct.push((to, PeerMessage::Repair(answer)));
        } else if self.repairs.lending < LENDING_MAX {
            self.repairs.lending += 1;
            self.out.repair_reads.push(RepairRead::Lend { to, answer });
        }
    }

    fn lent(&mut self, to: BrokerId, mut answer: RepairMessage, error: Option<StoreError>) {
        let id = RaftGroupId(answer.group);
        self.repairs.lending -= 1;
        if let Some(error) = error {
            self.found_damage(id, error);
        }

        // The entry may be that of a successor, which was created during the read.
        answer.copy.take_if(|copy| self.held_replica(id) != Some(ReplicaId(copy.replica)));
        self.out.direct.push((to, PeerMessage::Repair(answer)));
    }
}
