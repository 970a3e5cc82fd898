//! The transactions at the leader of a coordinator. It decides by the state that its log will have
//! once all its records are committed, so its answers must wait until they are.

mod attempts;
mod halves;
mod kafka;
mod native;

use super::TransactionTable;
use super::idle::{self, KEPT_MS};
use super::links::{Links, Outgoing};
use super::records::*;
use super::requests::*;
use super::table::{author_bytes, head_bytes, steps_bytes};
use crate::ids::{Now, Ticket};
use crate::machine::channel::{Receipt, Step, StepKind};
use crate::pattern::name::namespace;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Limit of the state of all transactions, of which a namespace can take half, bytes. A checkpoint
/// has it beside the consumer groups, and must fit into one message.
const STATE_BYTES_MAX: usize = 24 << 20;
/// Space that a search for idle ids frees beyond the need, bytes, so that searches are rare.
const SPARE_BYTES: usize = 512 << 10;
/// Age of an unconfirmed step from which its partition gets no new messages, ms. They would take
/// the space of all other transactions.
const STALLED_MS: u64 = 10_000;
/// Longest wait of a request for the confirmations of participants, ms.
const WAIT_MS_MAX: u64 = 5_000;
/// Limit of the deadlines of each kind that one tick handles.
const DUE_MAX: usize = 1_000;

/// What a step of the leader requests.
#[derive(Default)]
pub(crate) struct TransactionOutput {
    /// Updates to propose, in this order, each with the name of its record.
    pub(crate) updates: Vec<(String, TransactionUpdate)>,
    /// Answers to send once all records so far are committed.
    pub(crate) answers: Vec<(Ticket, TransactionOutcome)>,
    pub(crate) events: Vec<TransactionEvent>,
}

/// A request that waits until the steps of its transaction up to a number are confirmed.
struct Waiting {
    ticket: Ticket,
    upto: u64,
    answer: TransactionAnswer,
    /// Monotonic ms.
    until_ms: u64,
}

/// State of the leader. It exists for one term at most.
pub(crate) struct TransactionLeader {
    /// The applied state with all proposed records, and with `unrecorded`.
    table: TransactionTable,
    /// Confirmations for the next tick. Without them, a successor repeats steps to no effect.
    unrecorded: BTreeMap<u64, u64>,
    links: Links,
    /// By the name of their transaction.
    waiting: BTreeMap<String, Vec<Waiting>>,
    attempts: attempts::Attempts,
    /// Half messages that were handed out for a check, each until a time in monotonic ms.
    asked: BTreeMap<String, u64>,
    /// Log time of the last tick; `u64::MAX` before the first.
    ticked_ms: u64,
    /// Time from which it may search for unused ids again, monotonic ms.
    sweep_ms: u64,
    /// What the last futile search could have freed. A smaller need does not wait for `sweep_ms`.
    idle_bytes: usize,
    /// Time of the last input.
    now: Now,
    out: TransactionOutput,
}

impl TransactionLeader {
    /// Continues from a table that contains the whole log. Each leader needs another `seed`.
    pub(crate) fn new(table: TransactionTable, seed: u64, now: Now) -> Self {
        Self {
            table,
            unrecorded: BTreeMap::new(),
            links: Links::default(),
            waiting: BTreeMap::new(),
            attempts: attempts::Attempts::new(seed),
            asked: BTreeMap::new(),
            ticked_ms: u64::MAX,
            sweep_ms: 0,
            idle_bytes: 0,
            now,
            out: TransactionOutput::default(),
        }
    }

    /// Returns what the inputs since the last call request.
    pub(crate) fn take_output(&mut self) -> TransactionOutput {
        std::mem::take(&mut self.out)
    }

    /// Requests that wait for participants.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = Ticket> {
        self.waiting.values().flatten().map(|waiting| waiting.ticket)
    }

    /// Handles a request. Each ticket is answered once.
    pub(crate) fn handle(&mut self, ticket: Ticket, name: &str, call: TransactionCall, now: Now) {
        self.now = now;
        let waits = match &call {
            TransactionCall::Init(_) | TransactionCall::Enlist(_) | TransactionCall::Flush(()) => {
                true
            }
            TransactionCall::Commit(commit) => commit.waits,
            TransactionCall::Decide(decide) => decide.waits,
            _ => false,
        };
        let done = |()| TransactionAnswer::default();
        let of = |producer| TransactionAnswer { producer, ..Default::default() };
        let with = |summaries| TransactionAnswer { summaries, ..Default::default() };
        let outcome = match call {
            TransactionCall::Init(init) => self.init(name, init).map(of),
            TransactionCall::Begin(commit) => self
                .begin(name, &commit)
                .map(|attempt| TransactionAnswer { attempt, ..Default::default() }),
            TransactionCall::Commit(commit) => self.commit(name, commit).map(done),
            TransactionCall::Enlist(enlist) => self.enlist(name, enlist).map(done),
            TransactionCall::End(end) => self.end(name, end).map(of),
            TransactionCall::Abort(()) => self.abort(name).map(done),
            TransactionCall::Prepare(prepare) => self.prepare(name, prepare).map(done),
            TransactionCall::Decide(decide) => self.decide_half(name, decide.commits).map(with),
            TransactionCall::Resume(()) => self.resume(name).map(done),
            TransactionCall::TakeChecks(()) => Ok(with(self.take_checks(name))),
            TransactionCall::Read(()) => self.read(name).map(|one| with(vec![one])),
            TransactionCall::List(list) => Ok(with(self.list(name, &list))),
            TransactionCall::Flush(()) => {
                Ok(TransactionAnswer { last_step: self.table.last_number, ..Default::default() })
            }
        };
        let upto = self.table.last_number;
        match outcome {
            Ok(answer) if waits && self.table.is_unconfirmed(name, upto) => {
                let waiting = Waiting { ticket, upto, answer, until_ms: now.mono_ms + WAIT_MS_MAX };
                self.waiting.entry(name.to_owned()).or_default().push(waiting);
            }
            outcome => self.out.answers.push((ticket, outcome)),
        }
    }

    fn record(&mut self, name: &str, update: TransactionUpdate) {
        self.table.apply(name, &update, self.now.log_ms);
        self.out.updates.push((name.to_owned(), update));
    }

    fn set_head(&mut self, name: &str, head: Head) {
        self.record(name, TransactionUpdate { head: Some(head), ..Default::default() });
    }

    fn count(&mut self, outcome: TransactionPhase, of: &Head) {
        let age_ms = self.now.log_ms.saturating_sub(of.started_ms);
        self.out.events.push(TransactionEvent::Decided(outcome, age_ms));
    }

    /// Records the decision that the phase of `head` states, with further steps.
    fn decide(&mut self, name: &str, head: Head, stage: Vec<Step>) {
        self.count(head.phase(), &head);
        if head.phase() == TransactionPhase::Expired {
            self.out.events.push(TransactionEvent::Expired(name.into()));
        }

        let head = Head { author: None, ..head };
        let decision = Some(head.phase() == TransactionPhase::Committed);
        let update = TransactionUpdate { head: Some(head), stage, decision, ..Default::default() };
        self.record(name, update);
    }

    /// Refuses further steps, and a new name, that the coordinator or a partition cannot take.
    fn admit(
        &mut self,
        name: &str,
        steps: &[Step],
        author: Option<&Grantee>,
    ) -> Result<(), TransactionError> {
        for Step { target, .. } in steps.iter().filter(|step| step.kind() == StepKind::Append) {
            if let Some(pressure) = self.links.pressure(*target) {
                return Err(TransactionError::Pressure(pressure));
            }
            let oldest = self.table.channels.get(target).and_then(|channel| channel.front());
            if oldest.is_some_and(|oldest| oldest.since_ms + STALLED_MS <= self.now.log_ms) {
                return Err(TransactionError::Stalled);
            }
        }
        let new_bytes = if self.table.head(name).is_some() { 0 } else { head_bytes(name) };
        let bytes =
            new_bytes + author_bytes(author) + steps_bytes(name, steps) + self.attempts.bytes();
        // A namespace without transactions gets half of what is free.
        let missing_bytes = self.table.bytes.missing(name, bytes, STATE_BYTES_MAX);
        if missing_bytes == 0 { Ok(()) } else { self.forget_idle_beside(name, missing_bytes) }
    }

    /// Frees bytes by forgetting other transactional ids of a name's namespace. Forgets none if
    /// they would not suffice.
    fn forget_idle_beside(&mut self, name: &str, bytes: usize) -> Result<(), TransactionError> {
        if self.now.mono_ms < self.sweep_ms && bytes > self.idle_bytes {
            return Err(TransactionError::Full);
        }

        let mut forgotten = Vec::new();
        let mut found_bytes = 0;
        for id in idle::dispensable(&self.table, namespace(name), self.now.log_ms) {
            let is_in_use = id == name || self.attempts.by_name.contains_key(id);
            if found_bytes < bytes + SPARE_BYTES && !is_in_use {
                found_bytes += head_bytes(id);
                forgotten.push(id.to_owned());
            }
        }
        if found_bytes < bytes {
            self.sweep_ms = self.now.mono_ms + 1_000;
            self.idle_bytes = found_bytes;
            return Err(TransactionError::Full);
        }

        for ids in forgotten.chunks(DUE_MAX) {
            self.record("", TransactionUpdate { forget: ids.to_vec(), ..Default::default() });
        }
        Ok(())
    }

    fn init(&mut self, name: &str, init: Init) -> Result<ProducerEpoch, TransactionError> {
        let old = self.table.head(name).cloned();
        match (&old, init.current) {
            (None, _) => self.admit(name, &[], None)?,
            (Some(old), Some(current)) if current != old.producer => {
                let is_repeated = old.previous == Some(current) && !old.is_undecided();
                return if is_repeated { Ok(old.producer) } else { Err(TransactionError::Fenced) };
            }
            _ => {}
        }
        let own = old.as_ref().filter(|old| old.owner == init.owner).map(|old| old.producer);
        let open = old.filter(Head::is_undecided);
        open.iter().for_each(|open| self.count(TransactionPhase::Aborted, open));
        let producer = match own {
            _ if init.spare_id == 0 => ProducerEpoch { id: 0, epoch: self.table.last_number + 1 },
            Some(own) if own.id != 0 => own.bumped(init.spare_id),
            _ => ProducerEpoch { id: init.spare_id, epoch: 0 },
        };
        let Init { owner, timeout_ms, current: previous, .. } = init;
        let due_ms = self.now.log_ms + KEPT_MS;
        let head = Head { due_ms, producer, previous, owner, timeout_ms, ..Default::default() };
        // One record, or a producer could commit the rest of a transaction whose start is aborted.
        let decision = open.map(|_| false);
        self.record(name, TransactionUpdate { head: Some(head), decision, ..Default::default() });
        Ok(producer)
    }
}

/// Participants and time.
impl TransactionLeader {
    /// Returns the messages to send. `committed` is the last number of the applied table.
    pub(crate) fn due_messages(&mut self, committed: u64) -> Vec<Outgoing> {
        self.links.due(&self.table, committed, self.now.mono_ms)
    }

    /// Handles the receipt of a participant.
    pub(crate) fn received(&mut self, target: u64, receipt: Receipt, now: Now) {
        self.now = now;
        self.links.received(target, receipt, now.mono_ms);
        // Later steps get higher numbers, so the record of this confirmation cannot remove them.
        let number = receipt.number.min(self.table.last_number);
        let mut names = self.table.confirm(target, number);
        if !names.is_empty() {
            self.unrecorded.insert(target, number);
            names.insert(String::new());
        }
        for name in names {
            let Some(all) = self.waiting.get_mut(&name) else { continue };
            let confirmed = all.extract_if(.., |one| !self.table.is_unconfirmed(&name, one.upto));
            self.out.answers.extend(confirmed.map(|one| (one.ticket, Ok(one.answer))));
        }
    }

    /// Handles deadlines, and records confirmations. A participant that `is_deleted` has confirmed.
    /// Names are forgotten by `confirmed_ms`, the time that a majority of the clocks confirms.
    pub(crate) fn tick(&mut self, now: Now, confirmed_ms: u64, is_deleted: impl Fn(u64) -> bool) {
        self.now = now;
        if now.log_ms < std::mem::replace(&mut self.ticked_ms, now.log_ms) {
            self.limit_waits();
        }
        let targets = self.table.channels.keys().copied().chain(self.links.pressed());
        for target in Vec::from_iter(targets.filter(|target| is_deleted(*target))) {
            self.received(target, Receipt { number: u64::MAX, ..Default::default() }, now);
        }
        self.attempts.expire(now.mono_ms);
        self.asked.retain(|_, until_ms| *until_ms > now.mono_ms);
        self.waiting.retain(|_, all| {
            let late = all.extract_if(.., |one| one.until_ms <= now.mono_ms);
            self.out.answers.extend(late.map(|w| (w.ticket, Err(TransactionError::Unconfirmed))));
            !all.is_empty()
        });
        let mut forget = self.forgotten_halves(confirmed_ms);
        let due = self.table.due.iter().take_while(|(ms, _)| *ms <= now.log_ms).take(DUE_MAX);
        for name in Vec::from_iter(due.map(|(_, name)| name.clone())) {
            match self.table.head(&name).filter(|head| head.is_undecided()).cloned() {
                Some(half) if half.policy.is_some() => self.park(&name, half),
                Some(open) => self.expire(&name, open),
                None if self.table.by_name[&name].head.due_ms <= confirmed_ms => forget.push(name),
                None => {}
            }
        }
        let confirmed = std::mem::take(&mut self.unrecorded);
        if !forget.is_empty() || !confirmed.is_empty() {
            self.record("", TransactionUpdate { confirmed, forget, ..Default::default() });
        }
    }

    /// Brings deadlines and checks closer that were set by a clock which was ahead of this one.
    fn limit_waits(&mut self) {
        let limited = |(name, Transaction { head, .. }): (&String, &Transaction)| {
            let mut limited = (head.phase() == TransactionPhase::Open).then(|| head.clone())?;
            let (time, wait_ms) = match head.policy {
                None => (&mut limited.due_ms, head.timeout_ms),
                Some(policy) => (&mut limited.check_ms, policy.pause_ms(head.checks)),
            };
            *time = (*time).min(self.now.log_ms + wait_ms);
            (limited != *head).then(|| (name.clone(), limited))
        };
        for (name, head) in Vec::from_iter(self.table.by_name.iter().filter_map(limited)) {
            self.set_head(&name, head);
        }
    }
}

/// Descriptions.
impl TransactionLeader {
    fn summary(&self, name: &str, transaction: &Transaction) -> TransactionSummary {
        TransactionSummary {
            name: name.to_owned(),
            head: transaction.head.clone(),
            is_unconfirmed: self.table.is_unconfirmed(name, u64::MAX),
            staged_bytes: transaction.staged.iter().map(|step| step.batch.len() as u64).sum(),
            steps: Vec::new(),
        }
    }

    fn read(&self, name: &str) -> Result<TransactionSummary, TransactionError> {
        let found = self.table.by_name.get(name).ok_or(TransactionError::Unknown)?;
        let queued = self.table.channels.values().flatten().filter(|queued| queued.name == name);
        let queued = queued.map(|queued| &queued.step).filter(|_| !found.head.is_undecided());
        let all = found.staged.iter().chain(queued).map(|step| (step.target, step.group.clone()));
        let step = |(target, group)| Step { target, group, ..Default::default() };
        let steps = BTreeSet::from_iter(all).into_iter().map(step).collect();
        Ok(TransactionSummary { steps, ..self.summary(name, found) })
    }

    fn list(&self, prefix: &str, list: &List) -> Vec<TransactionSummary> {
        let from = (Bound::Excluded(prefix.max(&list.after)), Bound::Unbounded);
        let all = self.table.by_name.range::<str, _>(from);
        let is_listed = |(name, one): &(&String, &Transaction)| {
            list.includes_ended
                || one.head.is_undecided()
                || self.table.is_unconfirmed(name, u64::MAX)
        };
        let listed = all.take_while(|(name, _)| name.starts_with(prefix)).filter(is_listed);
        listed.take(LISTED_MAX).map(|(name, one)| self.summary(name, one)).collect()
    }
}
