//! The leader of a coordinator: proposes the records that [`Coordinator`] decides, and holds its
//! answers until they are committed.

use crate::effects::{Now, Refusal, Reply};
use crate::entry::{Control, EntryKind};
use crate::hash::mix;
use crate::ids::Ticket;
use crate::limits::GroupLimits;
use crate::machine::channel::{ChannelMessage, Content, Receipt, Step, Steps};
use crate::machine::coordinator::leader::{Coordinator, GroupSummary, Output};
use crate::machine::coordinator::records::{Change, Record};
use crate::machine::coordinator::requests::{GroupAnswer, GroupError, GroupOutcome, GroupRequest};
use crate::machine::coordinator::transactions::leader::TransactionOutput;
use crate::machine::coordinator::transactions::requests::{
    TransactionCall, TransactionError, TransactionEvent, TransactionOutcome,
};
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
            self.answer_after(0, group_replies(out.answers));
        } else {
            self.execute(out, now);
        }
        Ok(())
    }

    /// Handles a request about the transaction with a name.
    pub(crate) fn transact(
        &mut self,
        ticket: Ticket,
        name: &str,
        call: TransactionCall,
        now: Now,
        seed: u64,
    ) -> Result<(), Refusal> {
        if !self.may_coordinate() {
            return Err(Refusal::NotLeader);
        }
        let Some(leader) = self.coordinator(now, seed).map(|c| &mut c.transactions) else {
            let starting = Reply::Transaction(Box::new(Err(TransactionError::Starting)));
            self.answer_after(0, vec![(ticket, starting)]);
            return Ok(());
        };
        let is_begin = matches!(call, TransactionCall::Begin(_));
        let is_poll = matches!(call, TransactionCall::TakeChecks(()) | TransactionCall::List(_));
        leader.handle(ticket, name, call, now);
        let mut out = leader.take_output();
        let begins = |(_, outcome): &(_, TransactionOutcome)| {
            is_begin && outcome.as_ref().is_ok_and(|answer| answer.attempt != 0)
        };
        if out.answers.iter().any(begins) {
            // It promises nothing, and the reservations need not wait for the log.
            self.answer_after(0, transaction_replies(std::mem::take(&mut out.answers)));
        } else if out.updates.is_empty() && !is_poll {
            // A leader that was replaced without its knowledge cannot commit this record, and so
            // never calls a producer fenced, or a half message unknown, by an outdated state.
            out.updates.push(Default::default());
        }
        self.execute_with(Output::default(), out, now);
        Ok(())
    }

    /// Takes the steps of a coordinator for the consumer groups of this one.
    pub(crate) fn take_group_steps(&mut self, source: u32, steps: Vec<Step>, now: Now, seed: u64) {
        let mut out = Output::default();
        let Some(coordinator) = self.coordinator(now, seed) else { return };
        let number = coordinator.take_steps(source, steps, &mut out);
        self.execute(out, now);
        // Otherwise a record was not proposed.
        if self.started().is_some() {
            self.send_receipt(source, Receipt { number, ..Default::default() });
        }
    }

    /// Sends the steps that are committed and due, if this replica leads a coordinator.
    pub(super) fn send_steps(&mut self) {
        let Some(state) = self.machine().coordinator() else { return };
        let committed = state.transactions.last_number();
        let Some(coordinator) = self.started() else { return };
        for mut due in coordinator.transactions.due_messages(committed) {
            if let Some(state) = self.machine().coordinator() {
                let steps = due.steps.iter_mut().chain(&mut due.later_ends);
                steps.for_each(|step| state.transactions.date(step));
            }
            self.outbox.events.extend(due.is_repeated.then_some(TransactionEvent::Retried));
            let content =
                Some(Content::Steps(Steps { steps: due.steps, later_ends: due.later_ends }));
            self.outbox.messages.push(ChannelMessage { source: 0, target: due.target, content });
        }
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

    /// Returns true if all entries are committed, and no request waits to propose one.
    pub(crate) fn has_nothing_in_flight(&self) -> bool {
        let coordinator = self.current_lead().and_then(|lead| lead.coordinator.as_ref());
        // A successor would append these steps in another order than readers have seen here.
        let state = self.machine().coordinator();
        self.committed() == self.last_index()
            && state.is_none_or(|state| {
                self.applied() == self.committed() && !state.transactions.has_unconfirmed_steps()
            })
            && coordinator.is_none_or(|leader| leader.transactions.waiting().next().is_none())
    }

    /// Changes the times of consumer groups, also in a running coordinator.
    pub(crate) fn set_group_limits(&mut self, limits: GroupLimits) {
        self.limits.groups = limits;
        if let Some(coordinator) = self.started() {
            coordinator.limits = limits;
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

    fn started(&mut self) -> Option<&mut Coordinator> {
        self.lead.as_mut()?.coordinator.as_deref_mut()
    }

    fn execute(&mut self, of_groups: Output, now: Now) {
        let of_transactions = self.started().map(|leader| leader.transactions.take_output());
        self.execute_with(of_groups, of_transactions.unwrap_or_default(), now);
    }

    fn execute_with(&mut self, of_groups: Output, of_transactions: TransactionOutput, now: Now) {
        let TransactionOutput { updates, answers, events } = of_transactions;
        let record = |(group, update)| {
            let change = Change::Transaction(Box::new(update));
            Record { group, level: change.level().stored(), change: Some(change) }
        };
        let records = of_groups.records.into_iter().chain(updates.into_iter().map(record));
        let mut records = records.map(|record| record.encode_to_vec().into());
        let evictions = of_groups.evictions;
        let mut of_groups = of_groups.answers;
        let mut answers = answers;
        if records.any(|data| self.propose_in_order(EntryKind::Coordinator, data, now).is_err()) {
            // The coordinator is ahead of the log now, so it starts again as in a new term.
            let ended = self.lead.as_mut().and_then(|lead| lead.coordinator.take());
            let tickets = of_groups.into_iter().map(|(ticket, _)| ticket);
            let tickets = tickets.chain(ended.iter().flat_map(|ended| ended.waiting()));
            of_groups = tickets.map(|ticket| (ticket, Err(GroupError::Starting))).collect();
            let tickets = answers.into_iter().map(|(ticket, _)| ticket);
            let tickets =
                tickets.chain(ended.iter().flat_map(|ended| ended.transactions.waiting()));
            answers = tickets.map(|ticket| (ticket, Err(TransactionError::Starting))).collect();
        } else {
            self.outbox.events.extend(events);
            self.outbox.evictions.extend(evictions);
        }
        self.answer_after(self.last_index(), group_replies(of_groups));
        self.answer_after(self.last_index(), transaction_replies(answers));
        self.send_steps();
    }

    pub(super) fn answer_after(
        &mut self,
        index: u64,
        replies: impl IntoIterator<Item = (Ticket, Reply)>,
    ) {
        for (ticket, reply) in replies {
            self.waiters.add(index, Waiter::Coordinator { ticket, reply });
        }
    }

    /// Drops the coordinator, and returns the requests that it has not answered.
    pub(super) fn end_coordinator(&mut self) -> Vec<Ticket> {
        let ended = self.lead.as_mut().and_then(|lead| lead.coordinator.take());
        ended.map_or_else(Vec::new, |c| c.waiting().chain(c.transactions.waiting()).collect())
    }
}

fn group_replies(answers: Vec<(Ticket, GroupOutcome)>) -> impl Iterator<Item = (Ticket, Reply)> {
    answers.into_iter().map(|(ticket, outcome)| (ticket, Reply::Group(Box::new(outcome))))
}

fn transaction_replies(
    answers: Vec<(Ticket, TransactionOutcome)>,
) -> impl Iterator<Item = (Ticket, Reply)> {
    answers.into_iter().map(|(ticket, outcome)| (ticket, Reply::Transaction(Box::new(outcome))))
}
