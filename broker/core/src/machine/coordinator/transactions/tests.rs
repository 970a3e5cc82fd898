//! A coordinator with one follower, and participants that take its steps over a lossy network.

use super::leader::TransactionLeader;
use super::records::*;
use super::requests::*;
use super::*;
use crate::ids::{Now, Ticket};
use crate::machine::channel::{Pressure, Receipt, Step, StepKind};
use proptest::prelude::*;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

const ID: &str = "default/p";
const GROUP: &str = "default/g";
const HALF: &str = "default/g/order-1";
const TIMEOUT_MS: u64 = 60_000;
const POLICY: CheckPolicy = CheckPolicy { after_ms: 6_000, interval_ms: 30_000, checks_max: 2 };

struct Shard {
    leader: TransactionLeader,
    follower: TransactionTable,
    now: Now,
    tickets: u64,
    answers: BTreeMap<Ticket, TransactionOutcome>,
    /// The steps that each participant has taken.
    taken: BTreeMap<u64, Vec<Step>>,
    /// Participants that receive nothing.
    away: BTreeSet<u64>,
    deleted: BTreeSet<u64>,
}

fn append(target: u64, value: u64) -> Step {
    Step { target, batch: value.to_be_bytes().to_vec().into(), ..Default::default() }
}

fn author() -> Option<Box<Grantee>> {
    Some(Box::new(Grantee {
        principal: "oidc:corp:ann".into(),
        groups: vec!["oidc:corp:sre".into()],
    }))
}

fn commit(epoch: u64, sequence: u64, appends: Vec<Step>) -> Commit {
    Commit { numbered: Numbered { epoch, sequence }, appends, ..Default::default() }
}

impl Shard {
    fn new() -> Self {
        let now = Now { mono_ms: 1, log_ms: 1 << 40 };
        Self {
            leader: TransactionLeader::new(TransactionTable::default(), 0, now),
            follower: TransactionTable::default(),
            now,
            tickets: 0,
            answers: BTreeMap::new(),
            taken: BTreeMap::new(),
            away: BTreeSet::new(),
            deleted: BTreeSet::new(),
        }
    }

    /// Commits the leader's records, and delivers its steps until none is due.
    fn settle(&mut self) {
        loop {
            let out = self.leader.take_output();
            for (name, update) in out.updates {
                let update = TransactionUpdate::decode(&update.encode_to_vec()[..]).unwrap();
                self.follower.apply(&name, &update, self.now.log_ms);
            }
            for (ticket, outcome) in out.answers {
                assert!(self.answers.insert(ticket, outcome).is_none(), "answered twice");
            }
            let mut due = self.leader.due_messages(self.follower.last_number());
            due.retain(|message| !self.away.contains(&message.target));
            if due.is_empty() {
                return;
            }
            for message in due {
                let taken = self.taken.entry(message.target).or_default();
                let last = |taken: &[Step]| taken.last().map_or(0, |step| step.number);
                let before = last(taken);
                taken.extend(message.steps.into_iter().filter(|step| step.number > before));
                let receipt = Receipt { number: last(taken), ..Default::default() };
                self.leader.received(message.target, receipt, self.now);
            }
        }
    }

    fn send(&mut self, name: &str, call: TransactionCall) -> Ticket {
        self.tickets += 1;
        self.leader.handle(Ticket(self.tickets), name, call, self.now);
        self.settle();
        Ticket(self.tickets)
    }

    fn ask(&mut self, name: &str, call: TransactionCall) -> TransactionOutcome {
        let ticket = self.send(name, call);
        self.answers[&ticket].clone()
    }

    fn wait(&mut self, ms: u64) {
        self.now = Now { mono_ms: self.now.mono_ms + ms, log_ms: self.now.log_ms + ms };
        self.leader.tick(self.now, self.now.log_ms, |target| self.deleted.contains(&target));
        self.settle();
    }

    /// Lets a replica lead that has started from a checkpoint.
    fn fail_over(&mut self) {
        let lost = self.leader.waiting().map(|ticket| (ticket, Err(TransactionError::Starting)));
        self.answers.extend(lost);
        let bytes = self.follower.to_stored().unwrap_or_default().encode_to_vec();
        let restored = TransactionTable::from_stored(StoredTable::decode(&bytes[..]).unwrap());
        assert_eq!(restored, self.follower);
        self.leader = TransactionLeader::new(restored, self.tickets << 32, self.now);
    }

    fn init(&mut self) -> u64 {
        self.ask(ID, TransactionCall::Init(Init::default())).unwrap().producer.epoch
    }

    fn init_kafka(&mut self, current: Option<ProducerEpoch>) -> TransactionOutcome {
        let init = Init { spare_id: 100 + self.tickets, owner: 0, timeout_ms: TIMEOUT_MS, current };
        self.ask(ID, TransactionCall::Init(init))
    }

    fn enlist(&mut self, producer: ProducerEpoch, targets: &[u64]) -> Result<(), TransactionError> {
        let participants = targets.iter().map(|&target| append(target, 0)).collect();
        self.ask(ID, TransactionCall::Enlist(Enlist { producer, participants, author: author() }))
            .map(drop)
    }

    fn end(&mut self, producer: ProducerEpoch, commits: bool, bumps: bool) -> TransactionOutcome {
        self.ask(ID, TransactionCall::End(End { producer, commits, bumps, spare_id: 999 }))
    }

    fn prepare(&mut self, name: &str, appends: Vec<Step>) -> Result<(), TransactionError> {
        self.ask(
            name,
            TransactionCall::Prepare(Prepare { appends, policy: POLICY, author: author() }),
        )
        .map(drop)
    }

    fn decide(&mut self, name: &str, commits: Option<bool>) -> Result<(), TransactionError> {
        self.ask(name, TransactionCall::Decide(Decide { commits, waits: false })).map(drop)
    }

    fn checks(&mut self) -> usize {
        self.ask(GROUP, TransactionCall::TakeChecks(())).unwrap().summaries.len()
    }

    fn phase(&self, name: &str) -> Option<TransactionPhase> {
        self.follower.head(name).map(Head::phase)
    }

    fn steps(&self, target: u64) -> Vec<(StepKind, bool)> {
        self.taken.get(&target).into_iter().flatten().map(|s| (s.kind(), s.commits)).collect()
    }

    fn values(&self, target: u64) -> Vec<u64> {
        let batches = self.taken.get(&target).into_iter().flatten().map(|step| &step.batch[..]);
        batches.filter_map(|batch| Some(u64::from_be_bytes(batch.try_into().ok()?))).collect()
    }
}

#[test]
fn no_step_is_sent_before_its_decision_is_committed() {
    let mut shard = Shard::new();
    let epoch = shard.init();
    let call = TransactionCall::Commit(commit(epoch, 1, vec![append(1, 7)]));
    shard.leader.handle(Ticket(99), ID, call, shard.now);
    assert!(shard.leader.due_messages(shard.follower.last_number()).is_empty());
    shard.settle();
    assert_eq!(shard.values(1), [7]);
}

#[test]
fn a_failed_reservation_aborts_and_its_repetition_gets_the_same_answer() {
    let mut shard = Shard::new();
    let epoch = shard.init();
    let asked = Commit { reserved: vec![2], ..commit(epoch, 1, vec![append(1, 7)]) };
    let begin = TransactionCall::Begin(asked.clone());
    let attempt = shard.ask(ID, begin.clone()).unwrap().attempt;
    assert_eq!(shard.ask(ID, begin.clone()), Err(TransactionError::Concurrent));
    let conflict = ReserveConflict { kind: ConflictKind::Reserved.into(), text: "x".into() };
    let failed = Commit { attempt, conflict: Some(conflict.clone()), ..asked };
    let aborted = Err(TransactionError::Conflict(conflict));
    assert_eq!(shard.ask(ID, TransactionCall::Commit(failed)), aborted);
    shard.fail_over();
    assert_eq!(shard.ask(ID, begin), aborted);
    assert_eq!((shard.steps(1), shard.steps(2)), (vec![], vec![(StepKind::Release, false)]));
}

#[test]
fn a_reservation_is_released_when_asked_about_unless_its_attempt_can_be_committed() {
    for is_lost in [false, true] {
        let mut shard = Shard::new();
        let epoch = shard.init();
        let asked = Commit { reserved: vec![2], ..commit(epoch, 1, vec![append(1, 7)]) };
        let attempt = shard.ask(ID, TransactionCall::Begin(asked.clone())).unwrap().attempt;
        if is_lost {
            shard.fail_over();
        }
        shard.leader.doubted(2, attempt, shard.now);
        shard.settle();
        assert_eq!(shard.steps(2).len(), usize::from(is_lost));
        let outcome = shard.ask(ID, TransactionCall::Commit(Commit { attempt, ..asked }));
        assert_eq!((outcome.is_ok(), shard.values(1).len()), (!is_lost, usize::from(!is_lost)));
        assert!(shard.steps(2).iter().all(|step| *step == (StepKind::Release, !is_lost)));
    }
}

#[test]
fn a_new_producer_fences_the_old_one_and_waits_for_the_abort_of_its_transaction() {
    let mut shard = Shard::new();
    let old = shard.init_kafka(None).unwrap().producer;
    shard.enlist(old, &[1]).unwrap();
    shard.away.insert(1);
    let init = Init { spare_id: 500, timeout_ms: TIMEOUT_MS, ..Default::default() };
    let ticket = shard.send(ID, TransactionCall::Init(init));
    assert!(!shard.answers.contains_key(&ticket));
    shard.away.clear();
    shard.wait(1_000);
    assert_eq!(
        shard.answers[&ticket].as_ref().unwrap().producer,
        ProducerEpoch { epoch: 1, ..old }
    );
    assert_eq!(shard.steps(1), [(StepKind::Join, false), (StepKind::End, false)]);
    assert_eq!(shard.enlist(old, &[1]), Err(TransactionError::Fenced));
    assert_eq!(shard.end(old, true, true), Err(TransactionError::Fenced));
    assert_eq!(shard.init_kafka(Some(old)), Err(TransactionError::Fenced));
}

#[test]
fn the_record_that_aborts_the_transaction_of_a_replaced_producer_also_fences_it() {
    let mut shard = Shard::new();
    let old = shard.init_kafka(None).unwrap().producer;
    shard.enlist(old, &[1]).unwrap();
    let init = Init { spare_id: 500, timeout_ms: TIMEOUT_MS, ..Default::default() };
    shard.leader.handle(Ticket(99), ID, TransactionCall::Init(init), shard.now);
    let (name, first) = shard.leader.take_output().updates.remove(0);
    shard.follower.apply(&name, &first, shard.now.log_ms);
    shard.fail_over();
    assert_eq!(shard.enlist(old, &[2]), Err(TransactionError::Fenced));
    assert_eq!(shard.steps(1), [(StepKind::Join, false), (StepKind::End, false)]);
}

#[test]
fn a_delayed_request_of_one_transaction_does_not_act_on_the_next() {
    let mut shard = Shard::new();
    let first = shard.init_kafka(None).unwrap().producer;
    shard.enlist(first, &[1]).unwrap();
    let second = shard.end(first, true, true).unwrap().producer;
    assert_eq!(shard.end(first, true, true).unwrap().producer, second);
    assert_eq!(shard.end(first, false, true), Err(TransactionError::Decided(true)));
    shard.enlist(second, &[1]).unwrap();
    assert_eq!(shard.end(first, true, true), Err(TransactionError::Fenced));
    assert_eq!(shard.enlist(first, &[2]), Err(TransactionError::Fenced));
    assert_eq!(shard.phase(ID), Some(TransactionPhase::Open));
}

#[test]
fn a_producer_without_a_transaction_can_abort_but_not_commit() {
    let mut shard = Shard::new();
    let mut producer = shard.init_kafka(None).unwrap().producer;
    for commits in [false, true] {
        assert_eq!(shard.end(producer, true, true), Err(TransactionError::NotOpen));
        shard.enlist(producer, &[1]).unwrap();
        producer = shard.end(producer, commits, true).unwrap().producer;
    }
    assert_eq!(shard.end(producer, true, true), Err(TransactionError::NotOpen));
    assert_eq!(shard.end(producer, false, true).unwrap().producer.epoch, producer.epoch + 1);
}

#[test]
fn the_abort_of_a_transaction_that_has_lost_its_grant_spares_the_next_one() {
    let mut shard = Shard::new();
    shard.prepare(HALF, vec![append(1, 7)]).unwrap();
    let first = shard.init_kafka(None).unwrap().producer;
    shard.enlist(first, &[1]).unwrap();
    let ended = shard.follower.authored_of_kafka().next().unwrap();
    let second = shard.end(first, true, true).unwrap().producer;
    shard.enlist(second, &[1]).unwrap();
    shard.fail_over();
    let open = shard.follower.authored_of_kafka().next().unwrap();

    for (read, phase) in [(ended, TransactionPhase::Open), (open, TransactionPhase::Expired)] {
        shard.leader.abort_if_open(ID, read.head, shard.now);
        shard.settle();
        assert_eq!(shard.phase(ID), Some(phase));
    }
    assert_eq!(shard.follower.authored_of_kafka().count(), 0);
}

#[test]
fn a_producer_at_the_highest_epoch_gets_another_id() {
    let mut shard = Shard::new();
    let mut producer = shard.init_kafka(None).unwrap().producer;
    for _ in 0..KAFKA_EPOCH_MAX {
        producer = shard.end(producer, false, true).unwrap().producer;
    }
    assert_eq!(producer.epoch, KAFKA_EPOCH_MAX);
    assert_eq!(
        shard.end(producer, false, true).unwrap().producer,
        ProducerEpoch { id: 999, epoch: 0 }
    );
}

#[test]
fn a_transaction_is_aborted_at_its_deadline_and_its_producer_needs_another_epoch() {
    let mut shard = Shard::new();
    let producer = shard.init_kafka(None).unwrap().producer;
    shard.enlist(producer, &[1]).unwrap();
    shard.wait(TIMEOUT_MS - 1);
    shard.fail_over();
    assert_eq!(shard.phase(ID), Some(TransactionPhase::Open));
    shard.wait(1);
    assert_eq!(shard.steps(1), [(StepKind::Join, false), (StepKind::End, false)]);
    assert_eq!(shard.enlist(producer, &[1]), Err(TransactionError::Expired));
    assert_eq!(shard.end(producer, true, false), Err(TransactionError::Expired));
    let next = shard.init_kafka(Some(producer)).unwrap().producer;
    assert_eq!(shard.init_kafka(Some(producer)).unwrap().producer, next);
    shard.enlist(next, &[1]).unwrap();
}

#[test]
fn a_half_message_is_published_once_and_never_after_a_rollback() {
    for commits in [true, false] {
        let mut shard = Shard::new();
        for _ in 0..2 {
            shard.prepare(HALF, vec![append(1, 7)]).unwrap();
        }
        assert_eq!(shard.steps(1), []);
        for _ in 0..2 {
            shard.decide(HALF, Some(commits)).unwrap();
            shard.fail_over();
        }
        assert_eq!(shard.decide(HALF, Some(!commits)), Err(TransactionError::Decided(commits)));
        assert_eq!(shard.prepare(HALF, vec![append(1, 7)]).is_ok(), commits);
        shard.wait(POLICY.after_ms);
        assert_eq!((shard.checks(), shard.values(1).len()), (0, usize::from(commits)));
        shard.wait(3_600_000);
        assert_eq!(shard.decide(HALF, Some(commits)), Err(TransactionError::Unknown));
    }
}

#[test]
fn a_check_counts_only_with_an_answer_and_a_parked_half_message_is_kept() {
    let mut shard = Shard::new();
    shard.prepare(HALF, vec![append(1, 7)]).unwrap();
    shard.prepare("default/g2/x", vec![append(1, 8)]).unwrap();
    assert_eq!(shard.checks(), 0);
    for _ in 0..5 {
        shard.wait(10_000);
        assert_eq!((shard.checks(), shard.checks()), (1, 0));
    }
    for checks in 1..=2 {
        (0..2).for_each(|_| shard.decide(HALF, None).unwrap());
        assert_eq!(shard.follower.head(HALF).unwrap().checks, checks);
        shard.wait(POLICY.interval_ms);
    }
    shard.wait(30 * 86_400_000);
    for name in [HALF, "default/g2/x"] {
        assert_eq!(shard.phase(name), Some(TransactionPhase::Parked));
    }
    assert_eq!(shard.checks(), 0);
    shard.ask(HALF, TransactionCall::Resume(())).unwrap();
    assert_eq!(shard.checks(), 1);
    shard.decide(HALF, Some(true)).unwrap();
    assert_eq!(shard.values(1), [7]);
}

#[test]
fn steps_wait_for_an_absent_participant_and_end_with_a_deleted_one() {
    let mut shard = Shard::new();
    let epoch = shard.init();
    shard.away.extend([1, 2]);
    let both = Commit { waits: true, ..commit(epoch, 1, vec![append(1, 7), append(2, 8)]) };
    let ticket = shard.send(ID, TransactionCall::Commit(both));
    shard.wait(8 * 86_400_000);
    assert_eq!(shard.answers[&ticket], Err(TransactionError::Unconfirmed));
    shard.fail_over();
    shard.away.remove(&1);
    shard.deleted.insert(2);
    (0..2).for_each(|_| shard.wait(1_000));
    assert_eq!((shard.values(1), shard.phase(ID)), (vec![7], None));
    assert_eq!((shard.follower.channels.len(), shard.follower.bytes.total()), (0, 0));
}

#[test]
fn a_partition_under_pressure_gets_no_new_messages_until_it_reports_otherwise() {
    let mut shard = Shard::new();
    let receipt = Receipt { number: 0, pressure: Pressure::Backlog.into() };
    shard.leader.received(1, receipt, shard.now);
    let refusal = Err(TransactionError::Pressure(Pressure::Backlog));
    assert_eq!(shard.prepare(HALF, vec![append(1, 7)]), refusal);
    shard.wait(1_000);
    assert_eq!(shard.prepare(HALF, vec![append(1, 7)]), Ok(()));
}

#[test]
fn a_namespace_cannot_fill_a_coordinator_and_a_transaction_has_limited_participants() {
    let mut shard = Shard::new();
    let large = || vec![Step { target: 1, batch: vec![0; 1 << 20].into(), ..Default::default() }];
    let stored =
        (0..40).take_while(|n| shard.prepare(&format!("a/g/{n}"), large()).is_ok()).count();
    assert_eq!(stored, 11);
    assert_eq!(shard.prepare("a/g/next", large()), Err(TransactionError::Full));
    assert_eq!(shard.prepare("b/g/0", large()), Ok(()));
    let producer = shard.init_kafka(None).unwrap().producer;
    shard.enlist(producer, &Vec::from_iter(1..=PARTICIPANTS_MAX as u64)).unwrap();
    assert_eq!(shard.enlist(producer, &[5_000]), Err(TransactionError::TooManyParticipants));
}

#[test]
fn a_partition_that_does_not_answer_gets_no_new_messages_and_delays_a_flush() {
    let mut shard = Shard::new();
    let epoch = shard.init();
    let publish = |shard: &mut Shard, target| {
        let call = commit(epoch, shard.tickets, vec![append(target, 7)]);
        shard.ask(ID, TransactionCall::Commit(call)).map(drop)
    };
    shard.away.insert(1);
    publish(&mut shard, 1).unwrap();
    shard.wait(10_000);
    assert_eq!(publish(&mut shard, 1), Err(TransactionError::Stalled));
    let flush = shard.send("", TransactionCall::Flush(()));
    shard.away.insert(2);
    publish(&mut shard, 2).unwrap();
    assert!(!shard.answers.contains_key(&flush));
    shard.away.remove(&1);
    shard.wait(1_000);
    assert!(shard.answers[&flush].is_ok(), "it waits for no later step");
    publish(&mut shard, 1).unwrap();
}

#[test]
fn a_full_namespace_forgets_its_ids_that_were_unused_for_an_hour() {
    let mut shard = Shard::new();
    // Without digits, each id counts as that of another application.
    let id = |n: usize| format!("{n:0250b}").replace('0', "a").replace('1', "b");
    let init = |shard: &mut Shard, namespace: &str, n: usize| {
        shard.ask(&format!("{namespace}/{}", id(n)), TransactionCall::Init(Init::default())).is_ok()
    };
    assert!(init(&mut shard, "b", 0));
    shard.prepare("a/g/open", vec![append(1, 7)]).unwrap();
    let count = (0..).take_while(|n| init(&mut shard, "a", *n)).count();
    shard.wait(3_599_000);
    assert!(!init(&mut shard, "a", count));
    shard.wait(1_000);
    assert!(init(&mut shard, "a", count));
    let is_known = |name: String| shard.phase(&name).is_some();
    let names = [format!("a/{}", id(0)), format!("b/{}", id(0)), "a/g/open".to_owned()];
    assert_eq!(names.map(is_known), [false, true, true]);
}

#[test]
fn abandoned_ids_give_way_to_new_work_and_displace_no_other_application() {
    let mut shard = Shard::new();
    let quiet_epoch = shard.init();
    shard.wait(2 * 3_600_000);

    let sink = |checkpoint: usize| format!("default/sink-{checkpoint:0245}");
    let init = TransactionCall::Init(Init::default());
    let epoch = shard.ask(&sink(0), init.clone()).unwrap().producer.epoch;
    let repeated = TransactionCall::Commit(commit(epoch, 1, vec![append(1, 7)]));
    shard.ask(&sink(0), repeated.clone()).unwrap();
    for checkpoint in 1..=13_000 {
        shard.ask(&sink(checkpoint), init.clone()).unwrap();
    }

    let largest = Step { batch: vec![0; STAGED_BYTES_MAX].into(), ..append(2, 0) };
    shard.prepare(HALF, vec![largest.clone()]).unwrap();
    assert_eq!(shard.prepare("default/g/2", vec![largest]), Err(TransactionError::Full));
    assert_eq!([1, 12_000].map(|at| shard.phase(&sink(at)).is_some()), [false, true]);

    shard.ask(&sink(0), repeated).unwrap();
    shard.ask(ID, TransactionCall::Commit(commit(quiet_epoch, 1, vec![append(1, 8)]))).unwrap();
    assert_eq!(shard.values(1), [7, 8]);
}

#[test]
fn a_clock_that_goes_back_delays_no_deadline_and_one_that_is_alone_ahead_forgets_nothing() {
    let mut shard = Shard::new();
    let producer = shard.init_kafka(None).unwrap().producer;
    shard.enlist(producer, &[1]).unwrap();
    shard.prepare(HALF, vec![append(1, 7)]).unwrap();
    shard.now.log_ms -= 86_400_000;
    shard.fail_over();
    shard.wait(0);
    shard.wait(TIMEOUT_MS);
    assert_eq!((shard.phase(ID), shard.checks()), (Some(TransactionPhase::Expired), 1));

    shard.decide(HALF, Some(true)).unwrap();
    let ahead = Now { log_ms: shard.now.log_ms + 30 * 86_400_000, ..shard.now };
    shard.leader.tick(ahead, 0, |_| false);
    shard.settle();
    assert!(shard.phase(ID).is_some() && shard.phase(HALF).is_some());
}

proptest! {
    /// The model is the list of committed values of each participant, in the order of decisions.
    #[test]
    fn participants_get_exactly_the_committed_messages_in_order(
        steps in prop::collection::vec((0..10u8, 0..3u64, 0..4u64), 1..120),
    ) {
        let mut shard = Shard::new();
        let mut epochs = vec![shard.init()];
        let mut sequence = 0;
        let mut halves: BTreeMap<String, (u64, u64, Option<bool>)> = BTreeMap::new();
        let mut model: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (value, (kind, target, number)) in (1..).zip(steps) {
            let half = format!("{GROUP}/{number}");
            match kind {
                0..=2 => {
                    let epoch = epochs[epochs.len().saturating_sub(1 + usize::from(number == 0))];
                    let asked = (sequence + number).saturating_sub(2).max(1);
                    let appends = vec![append(target, value), append(target + 1, value)];
                    let call = TransactionCall::Commit(commit(epoch, asked, appends));
                    let is_current = Some(&epoch) == epochs.last();
                    prop_assert_eq!(shard.ask(ID, call).is_ok(), is_current && asked >= sequence);
                    if is_current && asked > sequence {
                        sequence = asked;
                        (target..target + 2).for_each(|to| model.entry(to).or_default().push(value));
                    }
                }
                3 => {
                    let accepted = shard.prepare(&half, vec![append(target, value)]).is_ok();
                    let known = halves.entry(half).or_insert((target, value, None));
                    prop_assert_eq!(accepted, known.2 != Some(false));
                }
                4 | 5 => {
                    let commits = kind == 4;
                    let accepted = shard.decide(&half, Some(commits)).is_ok();
                    let known = halves.get_mut(&half);
                    prop_assert_eq!(accepted, known.as_ref().is_some_and(|h| h.2 != Some(!commits)));
                    if let Some((target, value, decision @ None)) = known {
                        *decision = Some(commits);
                        model.entry(*target).or_default().extend(commits.then_some(*value));
                    }
                }
                6 => _ = shard.away.insert(target) || shard.away.remove(&target),
                7 => shard.fail_over(),
                8 => shard.wait(10 << number), // so that no channel stalls
                _ => {
                    shard.send(ID, TransactionCall::Init(Init::default()));
                    let epoch = shard.follower.head(ID).unwrap().producer.epoch;
                    prop_assert!(Some(&epoch) > epochs.last());
                    epochs.push(epoch);
                    sequence = 0;
                }
            }
        }
        for (name, (target, _, decision)) in halves {
            let stored = shard.follower.authored(&name);
            let stored = stored.map(|half| (half.head.author, half.steps[0].target));
            prop_assert_eq!(stored, decision.is_none().then(|| (author(), target)));
        }
        shard.away.clear();
        (0..2).for_each(|_| shard.wait(1_000));
        for target in 0..4 {
            prop_assert_eq!(shard.values(target), model.remove(&target).unwrap_or_default());
        }
        prop_assert!(shard.follower.channels.is_empty());
        prop_assert_eq!(shard.answers.len() as u64, shard.tickets);
    }
}
