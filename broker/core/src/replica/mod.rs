//! One replica of one Raft group. This file drives raft-rs: it turns [`Ready`](raft::Ready)s into
//! writes and messages, and applies committed entries. It performs no I/O.
//!
//! | file | owns |
//! |---|---|
//! | `leader.rs`, `leader_state.rs` | what only a leader knows: proposals, answers, followers |
//! | `partition.rs`, `coordinator.rs` | what only the leader of such a machine knows |
//! | `participant.rs` | the steps of transactions at the leader of a partition |
//! | `deliveries.rs` | what the leader of a queue has delivered |
//! | `election.rs`, `backoff.rs` | who stands for election, and when |
//! | `transfer.rs`, `hand_back.rs` | transfers of leadership, and their times |
//! | `events.rs` | changes of leadership and membership, for the broker's log |
//! | `applied.rs`, `checkpoint.rs` | the applied state and its checkpoints |
//! | `log.rs`, `tail.rs` | the log, and its recent entries in memory |
//! | `retention.rs`, `compaction.rs` | removal of old entries, and of superseded records |
//! | `archive.rs` | the segments that are due, and the pieces of journals |
//! | `rewrite.rs` | the replacement of segments after compaction or damage |
//! | `tiering.rs` | records that are only in the archive |
//! | `seed.rs` | the log that it takes from the archive after a recovery |
//! | `membership.rs`, `conf_change.rs` | steps to a new membership, and how each is applied |
//! | `succession.rs` | when a replica may be deleted for a new one on its broker |
//! | `follower_reads.rs`, `read_gate.rs` | when a follower may be read |
//! | `quiescence.rs` | idle groups without heartbeats |
//! | `timers.rs` | what elections, quiescence, checkpoints and producers count |

mod applied;
mod archive;
mod backlog;
mod backoff;
mod checkpoint;
mod compaction;
mod conf_change;
mod coordinator;
pub mod decisions;
pub mod deliveries;
mod election;
mod events;
mod follower_reads;
mod hand_back;
mod leader;
mod leader_state;
pub mod log;
pub mod membership;
mod participant;
mod partition;
pub mod quiescence;
pub mod read_gate;
pub mod restore;
pub mod retention;
mod rewrite;
mod seed;
pub(crate) mod succession;
pub mod tail;
mod tiering;
pub(crate) mod timers;
mod transfer;

use crate::effects::{Effects, ElectionCause, Envelope, ReplicaEvent, Reply};
use crate::entry::disk_bytes;
use crate::features::{UnknownRecord, Unsupported};
use crate::ids::{BrokerId, RaftGroupId, ReplicaId};
use crate::limits::Limits;
use crate::machine::channel::ChannelMessage;
use crate::machine::coordinator::eviction::Eviction;
use crate::machine::coordinator::transactions::requests::TransactionEvent;
use crate::machine::partition::transactions::needs_sync;
use crate::machine::{Machine, MachineProfile};
use crate::replica::applied::AppliedState;
use crate::replica::archive::ArchiveProgress;
use crate::replica::follower_reads::FollowerReads;
use crate::replica::hand_back::HandBacks;
use crate::replica::leader_state::{LeaderState, Waiters};
use crate::replica::log::GroupLog;
use crate::replica::rewrite::Rewrite;
use crate::replica::tiering::Tiering;
use crate::replica::timers::{AgeMarks, Election, LeaderHistory, Sleep, UnansweredCheckpoints};
use crate::storage::{HardState, Store, StoreError, StoredGroup, WriteOp};
use raft::eraftpb::{ConfState, Entry, EntryType, Message, MessageType};
use raft::{Config, RawNode, StateRole};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bytes of committed entries that Raft hands out at one time.
const COMMITTED_BYTES_MAX: u64 = 16 << 20;

/// The part of a round that belongs to one replica, and the messages that must not leave before it
/// is persisted.
pub(crate) struct PendingPersist {
    pub(crate) group: RaftGroupId,
    /// The replica, which a successor may replace before the round is confirmed.
    pub(crate) replica: ReplicaId,
    /// Number of the `Ready`.
    pub(crate) number: u64,
    /// Whether the messages wait for the sync. Otherwise they wait only for the write.
    pub(crate) sync: bool,
    /// Term of the hard state in the round, or in an earlier one.
    term: u64,
    pub(crate) messages: Vec<Message>,
}

/// What a leader has to say about transactions and consumer groups, until the node takes it.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The node sets the source of steps.
    pub(crate) messages: Vec<ChannelMessage>,
    pub(crate) events: Vec<TransactionEvent>,
    pub(crate) evictions: Vec<Eviction>,
}

impl Outbox {
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.events.is_empty() && self.evictions.is_empty()
    }
}

/// One replica of one Raft group.
pub struct Replica {
    id: RaftGroupId,
    replica: ReplicaId,
    limits: Limits,
    pub(crate) raft: RawNode<GroupLog>,
    applied: AppliedState,
    /// Brokers of the group's replicas, from the metadata and from received messages.
    pub(crate) brokers: BTreeMap<u64, BrokerId>,

    /// Parts of rounds that are not persisted yet.
    outstanding: u32,
    /// Those of them that wait for a sync.
    outstanding_sync: u32,
    /// Term and vote of the last hard state that was handed to the store.
    vote_written: (u64, u64),
    /// Commit index of that hard state.
    commit_written: u64,
    /// Term of the last hard state that is synced.
    term_synced: u64,
    /// Index of an installed checkpoint. Raft may count it as applied once it is persisted.
    installed: Option<u64>,
    /// Whether entries are acknowledged after the write, before the sync.
    pub(crate) ack_on_write: bool,
    /// Whether it belongs to a memory topic.
    pub(crate) is_volatile: bool,

    lead: Option<LeaderState>,
    waiters: Waiters,
    pub(crate) outbox: Outbox,
    unanswered_checkpoints: UnansweredCheckpoints,
    /// Start of this leadership, ms by the node's monotonic clock.
    pub(crate) leader_since_ms: u64,
    pub(crate) hand_backs: HandBacks,
    /// The leader that was last reported to the node.
    known_leader: Option<ReplicaId>,
    election: Election,
    history: LeaderHistory,
    reads: FollowerReads,

    /// Index of the newest cut, and offset of the newest local cut, that were carried out.
    cut_seen: (u64, u64),
    /// Bytes of log that cuts have removed since the node last reported them.
    pub(crate) deleted_bytes: u64,
    /// Size limit of the topic's retention; 0 for no limit.
    pub(crate) retention_bytes: u64,
    /// Whether the timestamps of the topic's records are their append times.
    pub(crate) sets_append_time: bool,
    age_marks: AgeMarks,
    pub(crate) archive: ArchiveProgress,
    pub(crate) rewrite: Option<Rewrite>,
    pub(crate) tiering: Tiering,
    pub(crate) sleep: Sleep,
}

fn raft_config(stored: &StoredGroup, limits: &Limits, applied: &AppliedState) -> Config {
    Config {
        id: stored.replica.0,
        election_tick: limits.election_ticks,
        heartbeat_tick: limits.heartbeat_ticks,
        min_election_tick: limits.election_ticks,
        max_election_tick: limits.election_ticks * 2,
        applied: applied.index,
        max_size_per_msg: limits.message_bytes_max,
        max_inflight_msgs: 64,
        check_quorum: true,
        pre_vote: true,
        max_uncommitted_size: limits.uncommitted_bytes_max,
        max_committed_size_per_ready: COMMITTED_BYTES_MAX,
        skip_bcast_commit: !applied.machine.kind().profile().broadcasts_commits,
        ..Default::default()
    }
}

/// Start, identity and state.
impl Replica {
    /// Opens a replica as the store holds it. An error means that its data is damaged.
    pub fn open(
        stored: &StoredGroup,
        store: Arc<dyn Store>,
        limits: &Limits,
    ) -> Result<Self, StoreError> {
        let newest = stored.checkpoints.last();
        let mut hard = stored.hard;
        if hard.commit > stored.last_index {
            let what = format!("index {} was committed, the log ends before", hard.commit);
            return Err(StoreError::Damaged {
                group: stored.group,
                index: stored.last_index,
                what,
            });
        }
        hard.commit = hard.commit.max(newest.map_or(0, |c| c.index));
        hard.term = hard.term.max(newest.map_or(0, |c| c.term));
        let log = GroupLog::new(stored.group, store, hard, &stored.checkpoints, stored.last_index);
        log.load_tail()?;
        let applied = AppliedState::restore(stored.group, newest, limits.feature_level_max)?;
        let reads = FollowerReads::new(log.tail().clone());
        let config = raft_config(stored, limits, &applied);
        let raft = RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!()))
            .expect("raft accepts its own configuration");
        let replica = Self {
            id: stored.group,
            replica: stored.replica,
            limits: limits.clone(),
            raft,
            applied,
            brokers: BTreeMap::new(),
            outstanding: 0,
            outstanding_sync: 0,
            vote_written: (hard.term, hard.vote),
            commit_written: hard.commit,
            term_synced: stored.hard.term,
            installed: None,
            ack_on_write: false,
            is_volatile: false,
            lead: None,
            waiters: Waiters::default(),
            outbox: Outbox::default(),
            unanswered_checkpoints: UnansweredCheckpoints::default(),
            leader_since_ms: 0,
            hand_backs: HandBacks::default(),
            known_leader: None,
            election: Election::default(),
            history: LeaderHistory::default(),
            reads,
            cut_seen: (0, 0),
            deleted_bytes: 0,
            retention_bytes: 0,
            sets_append_time: false,
            age_marks: Default::default(),
            archive: ArchiveProgress::default(),
            rewrite: None,
            tiering: Tiering::default(),
            sleep: Sleep::default(),
        };
        replica.publish_transactions();
        replica.publish_start();
        Ok(replica)
    }

    /// Raft group.
    pub fn id(&self) -> RaftGroupId {
        self.id
    }

    /// Gives a new replica the state of its first checkpoint, which was not decoded.
    pub(crate) fn set_first_state(&mut self, machine: Machine) {
        self.applied.machine = machine;
    }

    /// Id of this replica within the group.
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// Append time of the last applied entry, ms since the epoch.
    pub fn applied_time_ms(&self) -> u64 {
        self.applied.log_totals.append_time_ms
    }

    /// Applied state.
    pub fn machine(&self) -> &Machine {
        &self.applied.machine
    }

    /// Behaviour of this group, which depends on the kind of its state machine.
    pub fn profile(&self) -> MachineProfile {
        self.machine().kind().profile()
    }

    /// The log.
    pub fn log(&self) -> &GroupLog {
        self.raft.store()
    }

    /// Applied membership.
    pub fn conf(&self) -> &ConfState {
        &self.applied.conf
    }

    /// Returns true if this replica leads and accepts proposals.
    pub fn is_leader(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Raft term.
    pub fn term(&self) -> u64 {
        self.raft.raft.term
    }

    /// The leader that this replica follows.
    pub fn leader(&self) -> Option<ReplicaId> {
        (self.raft.raft.leader_id != 0).then_some(ReplicaId(self.raft.raft.leader_id))
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.applied.index
    }

    /// Index of the last entry that is known to be committed.
    pub fn committed(&self) -> u64 {
        self.raft.raft.raft_log.committed
    }

    /// Index of the last entry of the log.
    pub fn last_index(&self) -> u64 {
        self.raft.raft.raft_log.last_index()
    }

    /// Indexes of the entries that are in the store.
    pub fn stored_indexes(&self) -> std::ops::Range<u64> {
        self.first_index()..self.raft.raft.raft_log.persisted + 1
    }

    /// Number of entries that are not applied yet, committed or not.
    pub fn unapplied(&self) -> u64 {
        self.last_index() - self.applied.index
    }

    /// Size of the entries that this leader has proposed and not committed yet.
    pub fn uncommitted_bytes(&self) -> usize {
        self.raft.raft.uncommitted_size()
    }

    /// Bytes of log since the group was created.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.applied.log_totals.bytes
    }

    /// Estimated bytes of `entries` entries, from the average size of an entry.
    pub(crate) fn bytes_of(&self, entries: u64) -> u64 {
        let first = self.log().oldest().map_or(0, |c| c.index);
        let last = self.last_index();
        let average = self.kept_bytes() / last.saturating_sub(first).max(1);
        entries.saturating_mul(average).min(self.kept_bytes())
    }

    /// Bytes of entries that no round contains yet.
    pub(crate) fn undrained_bytes(&self) -> u64 {
        disk_bytes(&self.raft.raft.raft_log.unstable.entries)
    }

    /// Drops applied and persisted entries from memory until at most `bytes_max` remain.
    ///
    /// A start must hold the entries after the stored commit index, which an append leaves before
    /// its own entries. So that index is raised beyond the dropped ones.
    pub(crate) fn evict(&mut self, bytes_max: u64, ops: &mut Vec<WriteOp>) {
        let commit = self.applied.index.min(self.raft.raft.raft_log.persisted);
        self.log().tail().evict(commit, bytes_max);

        let last_dropped = commit.min(self.log().tail().first_index() - 1);
        if last_dropped > self.commit_written && !self.is_volatile {
            let (term, vote) = self.vote_written;
            let hard = HardState { term, vote, commit };
            ops.push(WriteOp::SetHardState { group: self.id, hard });
            self.commit_written = commit;
        }
    }

    pub(crate) fn has_nothing_under_way(&self) -> bool {
        self.outstanding == 0
            && self.installed.is_none()
            && self.waiters.is_empty()
            && !self.election.is_fast
    }

    /// Returns true if [`Self::process_ready`] has something to do.
    pub fn has_work(&self) -> bool {
        self.raft.has_ready()
            || self.waiters.has_answerable(self.applied.index)
            || !self.outbox.is_empty()
    }
}

/// Time and messages.
impl Replica {
    /// Advances time by one tick. `salt` determines this replica's election timeout. With
    /// `holds_back` it postpones elections in favour of the other replicas.
    pub fn tick(&mut self, salt: u64, holds_back: bool) {
        self.forget_outdated_causes();
        self.tick_follower_reads();
        self.count_idle(); // before Raft's tick, which may produce heartbeats
        self.tick_raft(holds_back);
        self.choose_election_timeout(salt);
        if self.is_leader() {
            self.abort_late_transfer();
            self.repeat_lost_checkpoints();
        }
    }

    /// Returns the index up to which a follower's log is committed if a message proves that the
    /// leader's log differs there or ends earlier. Raft ignores what such a follower rejects. This
    /// cannot happen while all disks are intact.
    pub(crate) fn committed_beyond(&self, message: &Message) -> Option<u64> {
        match message.msg_type {
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
                if self.is_leader() =>
            {
                let is_append = message.msg_type == MessageType::MsgAppendResponse;
                let matched = if is_append && !message.reject { message.index } else { 0 };
                let committed = message.commit.max(matched);
                (message.term == self.term() && committed > self.last_index()).then_some(committed)
            }
            MessageType::MsgAppend
                if message.term >= self.term()
                    && message.index < self.raft.raft.raft_log.committed =>
            {
                let log = &self.raft.raft.raft_log;
                let committed = log.committed;
                // Raft's log, because the stored one lacks entries that no round contains yet. Raft
                // answers 0 for an index that the log does not contain.
                let differs = |index: u64, term: u64| {
                    log.term(index).is_ok_and(|here| here != 0 && here != term)
                };
                let mut entries = message.entries.iter().filter(|e| e.index <= committed);
                let contradicts = differs(message.index, message.log_term)
                    || entries.any(|e| differs(e.index, e.term));
                contradicts.then_some(committed)
            }
            _ => None,
        }
    }

    /// Handles a message of another replica. A message whose term is far above this replica's is
    /// ignored. An error means that this replica has lost entries that it once acknowledged.
    pub fn step(&mut self, mut message: Message, salt: u64) -> Result<(), StoreError> {
        let is_transfer = message.msg_type == MessageType::MsgTimeoutNow;
        let is_early = is_transfer && !self.may_campaign();
        if is_early || message.term > self.term() + self.limits.term_jump_max {
            return Ok(());
        }
        if is_transfer && message.term >= self.term() {
            self.history.election = Some(ElectionCause::Transfer);
        }
        let last = self.last_index();
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= self.term()
            && message.commit > last
        {
            let what = format!("the leader saw index {} acknowledged here", message.commit);
            return Err(StoreError::Damaged { group: self.id, index: last, what });
        }
        if !self.is_acknowledgement(&message) {
            self.wake(0);
        }
        self.take_read_state(&mut message);
        self.note_answer(&message);
        self.step_raft(message);
        self.choose_election_timeout(salt);
        Ok(())
    }

    /// Sends heartbeats and the responses to them, which need not wait for the disk: neither says
    /// anything about entries, and the term is synced. Otherwise a busy disk would cause elections.
    pub(crate) fn send_heartbeats(&mut self, out: &mut Effects) {
        let is_ready = |message: &mut Message| match message.msg_type {
            MessageType::MsgHeartbeat => true,
            MessageType::MsgHeartbeatResponse => message.term <= self.term_synced,
            _ => false,
        };
        let messages = self.raft.raft.msgs.extract_if(.., is_ready).collect();
        self.send(messages, out);
    }

    fn send(&self, messages: Vec<Message>, out: &mut Effects) {
        for mut message in messages {
            self.add_read_state(&mut message);
            if let Some(broker) = self.brokers.get(&message.to) {
                let envelope = Envelope { group: self.id, message };
                out.messages.push((*broker, envelope));
            }
        }
    }
}

/// Writing and applying.
impl Replica {
    /// Does everything that Raft requests: adds writes to `ops`, and to `parts` what must wait for
    /// them; sends messages, applies committed entries and answers requests.
    pub(crate) fn process_ready(
        &mut self,
        ops: &mut Vec<WriteOp>,
        parts: &mut Vec<PendingPersist>,
        out: &mut Effects,
    ) -> Result<(), StoreError> {
        if self.outstanding > 0 && !self.is_leader() {
            self.send_heartbeats(out); // a leader's messages wait for nothing
        }
        while self.raft.has_ready() {
            self.send_proposed();
            let mut ready = self.raft.ready();
            let number = ready.number();
            self.send(ready.take_messages(), out);
            let mut sync = false;
            if !ready.snapshot().is_empty() {
                self.install(&ready.snapshot().data.clone(), ops, out)?;
                sync = true;
            }
            let entries = ready.take_entries();
            let writes = !entries.is_empty() || ready.must_sync();
            if writes {
                let hs = self.raft.raft.hard_state();
                let hard = HardState { term: hs.term, vote: hs.vote, commit: hs.commit };
                ops.push(WriteOp::SetHardState { group: self.id, hard });
                let vote = (hard.term, hard.vote);
                sync |= !self.ack_on_write || vote != self.vote_written;
                sync = sync || entries.iter().any(needs_sync);
                self.vote_written = vote;
                self.commit_written = hard.commit;
            }
            if !entries.is_empty() {
                let replace_from = self.raft.mut_store().append(&entries);
                if let Some((_, offset)) = replace_from {
                    out.events.push((self.id, ReplicaEvent::Truncated { offset }));
                }
                ops.push(WriteOp::Append { group: self.id, entries, replace_from });
            }
            let messages = ready.take_persisted_messages();
            let committed = ready.take_committed_entries();
            self.raft.advance_append_async(ready);
            if !writes && self.outstanding == 0 {
                // Everything that the messages depend on is persisted already.
                self.raft.on_persist_ready(number);
                self.send(messages, out);
            } else {
                let sync = sync || self.outstanding_sync > 0;
                self.outstanding += 1;
                self.outstanding_sync += u32::from(sync);
                let term = self.vote_written.0;
                parts.push(PendingPersist {
                    group: self.id,
                    replica: self.replica,
                    number,
                    sync,
                    term,
                    messages,
                });
            }
            self.apply(committed, out)?;
            self.after_apply(ops);
        }
        self.update_role(out)?;
        self.answer(out);
        self.send_steps();
        Ok(())
    }

    /// Handles the confirmation that a part of a round is persisted.
    pub(crate) fn persisted(&mut self, part: PendingPersist, out: &mut Effects) {
        self.outstanding -= 1;
        self.outstanding_sync -= u32::from(part.sync);
        if part.sync {
            self.term_synced = part.term;
        }
        self.raft.on_persist_ready(part.number);
        if let Some(index) = self.installed.filter(|_| self.outstanding == 0) {
            self.installed = None;
            if index > self.raft.raft.raft_log.applied {
                self.raft.advance_apply_to(index);
            }
        }
        self.send(part.messages, out);
    }

    /// Applies committed entries, then moves the high watermark.
    fn apply(&mut self, committed: Vec<Entry>, out: &mut Effects) -> Result<(), Unsupported> {
        let Some(last) = committed.last().map(|e| e.index) else { return Ok(()) };
        let before = self.progress();
        let version = self.machine().metadata().map(|state| state.version);
        for entry in committed {
            let applied = match entry.get_entry_type() {
                EntryType::EntryNormal => self.apply_normal(&entry, out),
                _ => self.apply_membership(&entry).map(|()| self.report_members(out)),
            };
            applied.map_err(|reason| self.unsupported(entry.index, reason))?;
            self.applied.log_totals.add(&entry);
            self.applied.index = entry.index;
        }
        self.raft.advance_apply_to(last);
        let next = self.machine().next_offset();
        self.publish_transactions();
        self.log().tail().set_high_watermark(next);
        self.publish_start();
        self.reads.applied(last);
        if self.progress() != before {
            out.advanced.push((self.id, next));
        }
        // Not after each command: the next one would copy a state that is shared.
        let metadata = self.machine().metadata();
        if let Some(state) = metadata.filter(|state| Some(state.version) != version) {
            out.metadata = Some(state.clone());
        }
        Ok(())
    }

    /// Changes when readers must wake: with a record, or with the end of a transaction.
    fn progress(&self) -> Option<(u64, u64)> {
        self.machine().partition().map(|state| (state.next_offset, state.transactions.steps()))
    }

    /// Applies one entry to the state machine, and answers it if it is a metadata command that this
    /// leader proposed.
    fn apply_normal(&mut self, entry: &Entry, out: &mut Effects) -> Result<(), UnknownRecord> {
        let answer = self.applied.machine.apply(entry, self.limits.feature_level_max)?;
        let Some(answer) = answer else { return Ok(()) };
        if self.lead.as_ref().is_some_and(|l| l.term == entry.term) {
            self.waiters.answer_command(entry.index, &Reply::Metadata(answer), out);
        }
        Ok(())
    }

    fn unsupported(&self, index: u64, reason: UnknownRecord) -> Unsupported {
        Unsupported { group: self.id, index, reason }
    }

    fn after_apply(&mut self, ops: &mut Vec<WriteOp>) {
        let applied = self.applied.index;
        if let Some(lead) = self.partition_lead_mut() {
            lead.remove_applied(applied);
        }
        self.follow_cut(ops);
        self.checkpoint_if_due(ops);
    }
}
