//! The requests of producers, each of which waits for one answer at a time.

use super::ledger::{Content, Transaction};
use super::requests::{GROUP, Kind, OUTPUT, PATIENCE_MS, Request, Wish};
use super::state::{Actor, Stage, Transactors};
use crate::{Dice, PARTITIONS};
use weir_core::batch::{ProducerStamp, in_transaction};
use weir_core::effects::{Refusal, Reply};
use weir_core::ids::RaftGroupId;
use weir_core::machine::channel::Step;
use weir_core::machine::coordinator::records::Offset;
use weir_core::machine::coordinator::requests::{Caller, GroupError, GroupRequest};
use weir_core::machine::coordinator::transactions::records::*;
use weir_core::machine::coordinator::transactions::requests::*;

/// Longest duration of a transaction of Kafka's protocol, ms.
const TIMEOUT_MS: u64 = 2_500;
const CHECKS: CheckPolicy = CheckPolicy { after_ms: 300, interval_ms: 200, checks_max: 2 };

impl Transactors {
    /// Returns the request of a producer, if one is due.
    pub(super) fn next_request(
        &mut self,
        at: usize,
        dice: &mut Dice,
        now: u64,
        is_faulty: bool,
    ) -> Option<Request> {
        let actor = &mut self.actors[at];
        if actor.due_ms > now || self.is_ending && actor.kind != Kind::Checker {
            return None;
        }
        match dice.roll(100) {
            0..=1 if is_faulty => actor.restart(),
            2 if is_faulty => actor.due_ms = now + dice.roll(2 * TIMEOUT_MS), // it hangs
            _ => {
                (actor.due_ms, actor.serial) = (now + PATIENCE_MS, actor.serial + 1);
                if actor.stage == Stage::Idle && actor.kind != Kind::Checker {
                    self.begin(at, dice);
                }
                let request = self.request(at, dice);
                self.ledger.sends(&request);
                if self.may_be_delayed(at) {
                    self.delayed.push(request.clone());
                }
                if let Stage::Reserve { attempt } = self.actors[at].stage {
                    self.actors[at].stage = Stage::Commit { attempt, input: None };
                }
                return Some(request);
            }
        }
        None
    }

    /// Version 1 of Kafka's protocol cannot tell the requests of two transactions apart, and the
    /// message of a reservation is chosen when it is sent.
    fn may_be_delayed(&self, at: usize) -> bool {
        let Actor { kind, stage, .. } = &self.actors[at];
        *kind != Kind::Kafka { bumps: false }
            && !matches!(stage, Stage::Init | Stage::Prepare | Stage::Reserve { .. })
    }

    fn begin(&mut self, at: usize, dice: &mut Dice) {
        let actor = &mut self.actors[at];
        actor.stage = match actor.kind {
            Kind::Native if dice.chance(70) => Stage::Begin,
            Kind::Native => Stage::Commit { attempt: 0, input: None },
            Kind::Kafka { .. } => Stage::Enlist,
            Kind::Half | Kind::Checker => Stage::Prepare,
        };
        let commits = actor.kind == Kind::Native || dice.chance(70);
        actor.number =
            self.ledger.add(Transaction::new(actor.kind, actor.name, actor.producer, commits));
    }

    fn request(&self, at: usize, dice: &mut Dice) -> Request {
        let Actor { kind, name, ref stage, producer, sequence, number, .. } = self.actors[at];
        let coordinator = self.coordinator(name);
        let to = |group, wish| Request { group, wish, decides: None };
        let call = |call| to(coordinator, Wish::Call(name.to_owned(), call));
        let half = |call| to(coordinator, Wish::Call(format!("{name}/{number}"), call));
        let appends = |input| {
            let batch = Content { number, input }.batch(None);
            let step =
                |id: RaftGroupId| Step { target: id.0, batch: batch.clone(), ..Step::default() };
            Vec::from_iter(self.outputs().map(step))
        };
        let commit = |attempt, input, is_reserving: bool| Commit {
            numbered: Numbered { epoch: producer.epoch, sequence: sequence + 1 },
            appends: appends(input),
            attempt,
            reserved: Vec::from_iter(is_reserving.then(|| self.input().0)),
            conflict: (attempt != 0 && input.is_none()).then(ReserveConflict::default),
            waits: number % 3 == 0,
        };
        let commits = || self.ledger.get(number).commits;
        match *stage {
            Stage::Init => {
                let spare_id = if kind == Kind::Native { 0 } else { 100 + dice.roll(1 << 40) };
                let init = Init { spare_id, timeout_ms: TIMEOUT_MS, ..Default::default() };
                call(TransactionCall::Init(init))
            }
            // It answers only one of the checks that it takes, and the others stay leased to it.
            Stage::Idle if !self.is_ending && dice.chance(80) => {
                call(TransactionCall::TakeChecks(()))
            }
            Stage::Idle => call(TransactionCall::List(List::default())),
            Stage::Begin => call(TransactionCall::Begin(commit(0, None, true))),
            Stage::Reserve { attempt } => {
                let source = self.meta.coordinators().position(|id| id == coordinator);
                to(
                    self.input(),
                    Wish::Reserve { source: source.expect("it is one") as u32, attempt },
                )
            }
            Stage::Commit { attempt, input } => {
                let commit = TransactionCall::Commit(commit(attempt, input, attempt != 0));
                Request { decides: Some((number, true)), ..call(commit) }
            }
            Stage::Enlist => {
                let (target, group) = (self.coordinator(GROUP).0, GROUP.to_owned());
                let mut participants = appends(None);
                participants.push(Step { target, group, ..Default::default() });
                call(TransactionCall::Enlist(Enlist {
                    producer,
                    participants,
                    author: Some(Box::default()),
                }))
            }
            Stage::Publish { partition } => {
                let (id, epoch, sequence) = (producer.id, producer.epoch as u16, sequence as i32);
                let stamp = ProducerStamp { id, epoch, sequence };
                let batch = in_transaction(&Content { number, input: None }.batch(Some(stamp)));
                let group = self.meta.group_of(OUTPUT, partition).expect("it exists");
                to(group, Wish::Publish(batch))
            }
            Stage::Pend => {
                let topic = self.meta.topics[OUTPUT].id;
                let offset = Offset { topic, partition: number as u32, ..Default::default() };
                let caller = Caller { generation: -1, ..Default::default() };
                let pend = GroupRequest::CommitPending(caller, vec![offset], producer);
                to(self.coordinator(GROUP), Wish::Pend(pend))
            }
            Stage::End => {
                let bumps = kind == Kind::Kafka { bumps: true };
                let end = End { producer, commits: commits(), bumps, spare_id: 0 };
                Request { decides: Some((number, commits())), ..call(TransactionCall::End(end)) }
            }
            Stage::Prepare => half(TransactionCall::Prepare(Prepare {
                appends: appends(None),
                policy: CHECKS,
                author: Some(Box::default()),
            })),
            Stage::Decide | Stage::Contradict => {
                // Without a stored half message, its producer has not run its own transaction.
                let is_known = self.ledger.get(number).is_prepared;
                let is_contrary = *stage == Stage::Contradict;
                let hesitates = kind == Kind::Checker && !self.is_ending && dice.chance(60);
                let commits = (is_known && commits()) != is_contrary;
                let decides = (!hesitates).then_some((number, commits));
                let is_sent =
                    self.actors.iter().any(|a| a.stage == Stage::Prepare && a.number == number);
                let decides = decides.filter(|_| self.is_ending || !is_sent);
                let decide = Decide { commits: decides.map(|(_, commits)| commits), waits: false };
                Request { decides, ..half(TransactionCall::Decide(decide)) }
            }
        }
    }

    /// Chooses the next stage of a producer. After an answer that tells nothing, it repeats its
    /// request. `reserved` is the offset of a reservation.
    pub(super) fn take_answer(
        &mut self,
        at: usize,
        is: Reply,
        reserved: Option<u64>,
        dice: &mut Dice,
    ) {
        let actor = &mut self.actors[at];
        let answer = match is {
            Reply::Transaction(outcome) => *outcome,
            Reply::Done | Reply::Published { .. } => Ok(TransactionAnswer::default()),
            Reply::Group(outcome) => match *outcome {
                Ok(_) => Ok(TransactionAnswer::default()),
                Err(GroupError::Starting) => return,
                Err(GroupError::NotEnlisted) => Err(TransactionError::Fenced),
                Err(other) => panic!("the offset of {} was refused: {other}", actor.name),
            },
            Reply::Refused(Refusal::NotEnlisted) => Err(TransactionError::Fenced),
            _ => return,
        };
        use TransactionError::*;
        actor.stage = match (&actor.stage, answer) {
            (_, Err(Starting | Concurrent | Unconfirmed | Pressure(_) | Stalled)) => return,
            (_, Err(Fenced | Expired)) => {
                actor.due_ms += dice.roll(3_000); // its successor may work for a while
                return actor.restart();
            }
            (Stage::Init, Ok(answer)) => {
                actor.producer = answer.producer;
                self.ledger.fence(actor.name, answer.producer);
                Stage::Idle
            }
            (Stage::Idle, Ok(TransactionAnswer { summaries, .. })) => {
                let Some(half) = dice.pick(&summaries) else { return actor.due_ms += 100 };
                let id = half.name.rsplit('/').next().and_then(|id| id.parse().ok());
                actor.number = id.expect("its id is its number");
                Stage::Decide
            }
            (Stage::Begin, Ok(TransactionAnswer { attempt: attempt @ 1.., .. })) => {
                Stage::Reserve { attempt }
            }
            (&Stage::Commit { attempt, .. }, Ok(_)) if reserved.is_some() => {
                Stage::Commit { attempt, input: reserved }
            }
            (Stage::Begin | Stage::Commit { .. }, outcome @ (Ok(_) | Err(Conflict(_)))) => {
                self.ledger.conclude(actor.number, outcome.is_ok());
                actor.sequence += 1;
                Stage::Idle
            }
            (Stage::Enlist, Ok(_)) => Stage::Publish { partition: 0 },
            (&Stage::Publish { partition }, Ok(_)) if partition + 1 < PARTITIONS => {
                Stage::Publish { partition: partition + 1 }
            }
            (Stage::Publish { .. }, Ok(_)) => Stage::Pend,
            (Stage::Pend, Ok(_)) => Stage::End,
            (Stage::End, Ok(TransactionAnswer { producer, .. })) => {
                actor.sequence = if producer == actor.producer { actor.sequence + 1 } else { 0 };
                actor.producer = producer;
                Stage::Idle
            }
            (Stage::Prepare, Ok(_)) => {
                self.ledger.prepared(actor.number);
                if dice.chance(70) { Stage::Decide } else { Stage::Idle }
            }
            (Stage::Decide, Ok(_)) if actor.kind == Kind::Half && dice.chance(30) => {
                Stage::Contradict
            }
            // A clock that jumps ahead makes the coordinator forget decided half messages.
            (Stage::Decide, Ok(_) | Err(Unknown)) => Stage::Idle,
            (Stage::Contradict, Err(Decided(_) | Unknown)) => Stage::Idle,
            (stage, outcome) => panic!("{} got {outcome:?} at {stage:?}", actor.name),
        };
    }
}
