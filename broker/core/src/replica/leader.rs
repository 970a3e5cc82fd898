//! Leadership of one replica, whatever its state machine. A leader accepts proposals, assigns their
//! append times, and answers each request once its entry is applied.

use crate::effects::{Effects, Fetch, LeaderAnnouncement, Refusal, Reply};
use crate::entry::{Control, EntryContext, EntryKind, entry_bytes};
use crate::features::Unsupported;
use crate::ids::Ticket;
use crate::machine::channel::{ChannelMessage, Content};
use crate::machine::metadata::command::Command;
use crate::replica::Replica;
use crate::replica::leader_state::{LeaderState, Waiter};
use crate::replica::quiescence::is_of_attachment;
use crate::storage::StoreError;
use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use std::collections::BTreeMap;

/// Limit of the batches of one turn that share a message to a follower, in bytes.
const SHARED_BYTES_MAX: u64 = 64 << 10;

/// Leadership and the progress of followers.
impl Replica {
    /// Returns true if this replica leads and has applied everything that was committed before its
    /// term. Until a new leader's first entry is committed, it may lack acknowledged entries, and
    /// it must not report where the log ends (Raft, §8 of the extended paper,
    /// <https://raft.github.io/raft.pdf>).
    pub fn serves(&self) -> bool {
        self.is_leader()
            && self
                .lead
                .as_ref()
                .is_some_and(|l| l.term == self.term() && l.term_start_index <= self.applied.index)
    }

    /// The state of this leadership, if this replica leads in the current term.
    pub(super) fn current_lead(&self) -> Option<&LeaderState> {
        self.lead.as_ref().filter(|l| l.term == self.raft.raft.term)
    }

    /// Returns true if a replica has nearly all of the leader's log and was active recently.
    pub fn caught_up(&self, replica: u64) -> bool {
        let last = self.last_index();
        let timeout = self.election.backoff.lengthen(self.limits.election_ticks as u64);
        let is_active = self.is_asleep() || self.has_answered(replica, timeout);
        let progress = self.raft.raft.prs().get(replica);
        is_active && progress.is_some_and(|p| p.matched + 64 > last && p.matched > 0)
    }

    /// Returns true for this leader, and for a follower that has answered it within the last
    /// `ticks`. Raft's `recent_active` is false for every follower after each quorum check.
    pub(super) fn has_answered(&self, replica: u64, ticks: u64) -> bool {
        let Some(lead) = self.current_lead() else { return false };
        let is_recent = |tick: &u64| self.election.backoff.now() - tick < ticks;
        replica == self.replica.0 || lead.answered_at.get(&replica).is_some_and(is_recent)
    }

    /// Records the time of a message if it is a follower's answer to this leader.
    pub(super) fn note_answer(&mut self, message: &Message) {
        if let MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse = message.msg_type
            && let Some(lead) = self.lead.as_mut().filter(|lead| lead.term == message.term)
        {
            lead.answered_at.insert(message.from, self.election.backoff.now());
        }
    }

    /// Number of entries that a replica lacks, as far as the leader knows.
    pub fn lag(&self, replica: u64) -> Option<u64> {
        let last = self.last_index();
        self.raft.raft.prs().get(replica).map(|p| last.saturating_sub(p.matched))
    }

    /// Reports a change of the leader or of the term, and begins or ends this replica's leadership.
    ///
    /// # Errors
    /// [`Unsupported`] if the log has a record that this version cannot apply.
    pub(super) fn update_role(&mut self, out: &mut Effects) -> Result<(), Unsupported> {
        let term = self.term();
        let leads = self.is_leader();
        if self.leader() != self.known_leader {
            self.known_leader = self.leader();
            self.remember_leader();
            out.leaders.push(self.id);
        }
        if let Some(ended) = self.lead.as_ref().map(|l| l.term).filter(|led| !leads || *led != term)
        {
            self.report_step_down(ended, out);
            self.fail_waiters(out);
            self.lead = None;
            self.log().forget_fetches();
            out.leaders.push(self.id);
        }
        if leads && self.lead.is_none() {
            self.lead = Some(self.build_leader_state(term)?);
            self.leader_since_ms = 0;
            self.report_election(out);
            // Brokers without a replica of the group direct clients to the announced leader.
            out.announce.push(LeaderAnnouncement { group: self.id, term, ..Default::default() });
            out.leaders.push(self.id);
        }
        let serves = self.serves();
        if let Some(lead) = self.lead.as_mut().filter(|l| l.serves != serves) {
            lead.serves = serves;
            out.leaders.push(self.id);
        }
        Ok(())
    }

    /// Builds a new leader's view of the end of its log from the applied state and from the entries
    /// that are not applied yet.
    fn build_leader_state(&self, term: u64) -> Result<LeaderState, Unsupported> {
        let applied = self.applied.index;
        let last = self.last_index();
        let pending =
            (last > applied).then(|| self.log().tail().entries(applied + 1, last + 1, u64::MAX));
        let pending = pending.flatten().unwrap_or_default();
        let stamps = pending.iter().filter_map(EntryContext::of).map(|c| c.append_time_ms);
        Ok(LeaderState {
            term,
            term_start_index: last,
            append_time_ms: stamps.fold(self.applied.log_totals.append_time_ms, u64::max),
            serves: false,
            membership_barrier: 0,
            unsent_bytes: 0,
            answered_at: BTreeMap::new(),
            transfer_begun_at: self.election.backoff.now(),
            aborted_transfers: 0,
            partition: self.build_partition_leader(&pending)?,
            coordinator: None,
        })
    }
}

/// Proposals and their answers.
impl Replica {
    /// Proposes a control record.
    pub fn control(
        &mut self,
        ticket: Ticket,
        control: &Control,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        // With the time of the entry before it, a record leaves its partition unused.
        let now_ms = if is_of_attachment(control) { 0 } else { now_ms };
        self.propose_record(ticket, EntryKind::Control, control.to_bytes(), now_ms)
    }

    /// Proposes a command to the metadata group.
    pub fn command(
        &mut self,
        ticket: Ticket,
        command: &Command,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        self.propose_record(ticket, EntryKind::Metadata, command.to_bytes(), now_ms)
    }

    fn propose_record(
        &mut self,
        ticket: Ticket,
        kind: EntryKind,
        data: Bytes,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        let lead = self.current_lead().ok_or(Refusal::NotLeader)?;
        let context = lead.context(kind, 0, now_ms);
        let index = self.propose(&context, data)?;
        self.waiters.add(index, Waiter::Done { ticket });
        Ok(())
    }

    /// Appends an entry to the leader's log; returns its index. Small batches are sent together at
    /// the end of the turn. Other entries are sent at once, since a follower with a full disk
    /// refuses every message that has a batch.
    pub(super) fn propose(&mut self, context: &EntryContext, data: Bytes) -> Result<u64, Refusal> {
        if self.raft.raft.lead_transferee.is_some() {
            return Err(Refusal::NotLeader);
        }
        self.wake(0);
        // Raft's conditions for `MsgPropose`, which would send a message for each entry.
        if !self.is_leader() || self.raft.raft.prs().get(self.replica.0).is_none() {
            return Err(Refusal::Overloaded);
        }

        let entry = Entry { data, context: context.encode(), ..Default::default() };
        let bytes = entry_bytes(&entry);
        let may_wait = context.kind == EntryKind::Batch
            && self.lead.as_ref().is_some_and(|l| l.unsent_bytes + bytes <= SHARED_BYTES_MAX);
        if !may_wait {
            self.send_proposed();
        }
        if !self.raft.raft.append_entry(&mut [entry]) {
            return Err(Refusal::Overloaded);
        }

        if let Some(lead) = &mut self.lead {
            lead.append_time_ms = context.append_time_ms;
            lead.unsent_bytes += if may_wait { bytes } else { 0 };
        }
        if !may_wait {
            self.raft.raft.bcast_append();
        }
        Ok(self.last_index())
    }

    /// Sends the batches that [`Self::propose`] has held back, unless leadership was lost since.
    pub(super) fn send_proposed(&mut self) {
        let unsent = self.lead.as_mut().map_or(0, |lead| std::mem::take(&mut lead.unsent_bytes));
        if unsent > 0 && self.is_leader() {
            self.raft.raft.bcast_append();
        }
    }

    /// Answers all requests whose entries are applied.
    pub(super) fn answer(&mut self, out: &mut Effects) {
        while let Some(waiters) = self.waiters.take_answerable(self.applied.index) {
            for waiter in waiters {
                out.replies.push(match waiter {
                    Waiter::Publish { ticket, base_offset, append_time_ms } => {
                        (ticket, Reply::Published { base_offset, append_time_ms })
                    }
                    Waiter::Done { ticket } => (ticket, Reply::Done),
                    Waiter::Coordinator { ticket, reply } => (ticket, reply),
                    Waiter::Receipt { source, receipt } => {
                        let content = Some(Content::Receipt(receipt));
                        let target = self.id.0;
                        self.outbox.messages.push(ChannelMessage { source, target, content });
                        continue;
                    }
                });
            }
        }
    }

    /// Refuses all unanswered requests, because leadership was lost.
    pub(crate) fn fail_waiters(&mut self, out: &mut Effects) {
        for ticket in self.waiters.take_all().chain(self.end_coordinator()) {
            out.replies.push((ticket, Reply::Refused(Refusal::LeadershipLost)));
        }
    }
}

/// Old entries for followers that are behind.
impl Replica {
    /// Removes and returns the reads that followers wait for.
    pub(crate) fn take_fetches(&self) -> impl Iterator<Item = Fetch> + '_ {
        let high = self.log().tail().first_index();
        let group = self.id;
        let bytes_max = self.limits.fetch_bytes;
        self.log().take_wanted().into_iter().filter(move |low| *low < high).map(move |low| Fetch {
            group,
            low,
            high,
            bytes_max,
        })
    }

    /// Sends the entries that were read from index `low` to the followers that wait for them. An
    /// error means that this replica is damaged.
    pub(crate) fn fetched(
        &mut self,
        low: u64,
        read: Result<Vec<Entry>, StoreError>,
    ) -> Result<(), StoreError> {
        if !self.log().awaits(low) {
            return Ok(()); // leadership was lost, or the log was replaced, during the read
        }
        let truncated = low <= self.log().oldest().map_or(0, |c| c.index);
        let entries = match read {
            Ok(entries) => entries,
            // Retention removed the entries during the read: Raft sends a checkpoint instead.
            Err(_) if truncated => Vec::new(),
            Err(error) => {
                // Ends the wait; a follower that still needs the entries requests them again.
                self.log().fetched(low, Vec::new());
                return Err(error);
            }
        };
        for context in self.log().fetched(low, entries) {
            self.raft.on_entries_fetched(context);
        }
        self.log().drop_fetched();
        Ok(())
    }
}
