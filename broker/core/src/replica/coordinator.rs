//! The leader of a coordinator: proposes the records that [`Coordinator`] decides, and holds its
//! answers until they are committed.

use crate::effects::{Now, Refusal};
use crate::entry::{Control, EntryKind};
use crate::hash::mix;
use crate::ids::Ticket;
use crate::machine::coordinator::leader::{Coordinator, GroupSummary, Output};
use crate::machine::coordinator::requests::{GroupAnswer, GroupError, GroupOutcome, GroupRequest};
use crate::replica::Replica;
use crate::replica::leader_state::Waiter;
use bytes::Bytes;
use prost::Message as _;

impl Replica {
    /// Handles a request about the consumer group with a full name. `seed` is for member ids.
    pub(crate) fn coordinate(
        &mut self,
        ticket: Ticket,
        name: &str,
        request: GroupRequest,
        now: Now,
        seed: u64,
    ) -> Result<(), Refusal> {
        if !self.may_coordinate() {
            return Err(Refusal::NotLeader);
        }
        let is_heartbeat = matches!(request, GroupRequest::Heartbeat(_));
        if matches!(request, GroupRequest::Read) && self.coordinator(now, seed).is_some() {
            // A leader that was replaced without its knowledge cannot commit this record, and so
            // never answers with outdated offsets.
            self.propose_in_order(EntryKind::Control, Control::default().to_bytes(), now)?;
        }
        let mut out = Output::default();
        match self.coordinator(now, seed) {
            Some(coordinator) => coordinator.handle(ticket, name, request, now, &mut out),
            None => out.answers.push((ticket, Err(GroupError::Starting))),
        }
        let assigns = |(_, outcome): &(_, GroupOutcome)| match outcome {
            Ok(GroupAnswer::Beaten(beaten)) => beaten.assignment.is_some(),
            _ => false,
        };
        if out.records.is_empty() && out.answers.iter().any(assigns) {
            // As for a read: its successor may have given these partitions to another member.
            self.propose_in_order(EntryKind::Control, Control::default().to_bytes(), now)?;
        }
        if is_heartbeat {
            // It promises nothing that the log must keep, and must not wait for a slow disk.
            self.answer_after(0, out.answers);
        } else {
            self.execute(out, now);
        }
        Ok(())
    }

    /// Lets the coordinator act without a request, if this replica leads one.
    pub(crate) fn run_coordinator(
        &mut self,
        now: Now,
        seed: u64,
        act: impl FnOnce(&mut Coordinator, &mut Output),
    ) {
        if let Some(coordinator) = self.coordinator(now, seed) {
            let mut out = Output::default();
            act(coordinator, &mut out);
            self.execute(out, now);
        }
    }

    /// Lists the consumer groups whose full names begin with `prefix`. Returns `None` unless this
    /// replica leads a coordinator and serves.
    pub fn consumer_groups(&self, prefix: &str) -> Option<Vec<GroupSummary>> {
        if let Some(coordinator) = &self.current_lead()?.coordinator {
            return Some(coordinator.list(prefix).collect());
        }
        // It starts with the next tick or request.
        let state = self.machine().coordinator().filter(|_| self.serves())?.clone();
        Some(Coordinator::new(state, self.limits.groups, 0, Now::default()).list(prefix).collect())
    }

    /// Returns the number of members of the consumer group with a full name. Returns `None` as
    /// [`Self::consumer_groups`] does.
    pub fn member_count(&self, name: &str) -> Option<usize> {
        if let Some(coordinator) = &self.current_lead()?.coordinator {
            return Some(coordinator.member_count(name));
        }
        let state = self.machine().coordinator().filter(|_| self.serves())?;
        Some(state.group(name).map_or(0, |group| group.membership.members.len()))
    }

    /// Returns true if a request about a group may add to the replicated state.
    pub(crate) fn needs_space_for(&self, name: &str, ask: &GroupRequest) -> bool {
        let applied = || self.machine().coordinator()?.group(name).map(|group| &**group);
        let started = self.current_lead().and_then(|lead| lead.coordinator.as_ref());
        ask.needs_space(started.map_or_else(applied, |leader| leader.proposed(name)))
    }

    fn may_coordinate(&self) -> bool {
        self.is_leader()
            && self.current_lead().is_some()
            && self.raft.raft.lead_transferee.is_none()
    }

    /// Returns the coordinator of this term. It starts once the applied state has the whole log.
    fn coordinator(&mut self, now: Now, seed: u64) -> Option<&mut Coordinator> {
        if !self.may_coordinate() {
            return None;
        }
        let has_whole_log = self.unapplied() == 0;
        let seed = mix(mix(seed ^ self.id.0) ^ self.last_index());
        let state = self.applied.machine.coordinator()?;
        let lead = self.lead.as_mut()?;
        if lead.coordinator.is_none() && has_whole_log {
            let started = Coordinator::new(state.clone(), self.limits.groups, seed, now);
            lead.coordinator = Some(Box::new(started));
        }
        lead.coordinator.as_deref_mut()
    }

    fn propose_in_order(&mut self, kind: EntryKind, data: Bytes, now: Now) -> Result<u64, Refusal> {
        let context = self.current_lead().ok_or(Refusal::NotLeader)?.context(kind, 0, now.log_ms);
        self.propose(&context, data)
    }

    fn execute(&mut self, Output { records, mut answers }: Output, now: Now) {
        let mut records = records.into_iter().map(|record| record.encode_to_vec().into());
        if records.any(|data| self.propose_in_order(EntryKind::Coordinator, data, now).is_err()) {
            // The coordinator is ahead of the log now, so it starts again as in a new term.
            let tickets =
                answers.into_iter().map(|(ticket, _)| ticket).chain(self.end_coordinator());
            answers = tickets.map(|ticket| (ticket, Err(GroupError::Starting))).collect();
        }
        self.answer_after(self.last_index(), answers);
    }

    fn answer_after(&mut self, index: u64, answers: Vec<(Ticket, GroupOutcome)>) {
        for (ticket, outcome) in answers {
            self.waiters.add(index, Waiter::Group { ticket, outcome: Box::new(outcome) });
        }
    }

    /// Drops the coordinator, and returns the requests that it has not answered.
    pub(super) fn end_coordinator(&mut self) -> Vec<Ticket> {
        let ended = self.lead.as_mut().and_then(|lead| lead.coordinator.take());
        ended.map_or_else(Vec::new, |coordinator| coordinator.waiting().collect())
    }
}
