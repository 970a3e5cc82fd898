//! Transactions on one broker, with feature levels, syncs, quotas, retention and compaction.

use super::*;
use weir_core::batch::in_transaction;
use weir_core::compaction::Pass;
use weir_core::features::{LEVEL_QUEUES, LEVEL_SAFEGUARDS, LEVEL_TRANSACTIONS};
use weir_core::limits::GroupLimits;
use weir_core::machine::channel::{ChannelMessage, Content, Step, StepKind, Steps};
use weir_core::machine::coordinator::transactions::records::{CheckPolicy, ProducerEpoch};
use weir_core::machine::coordinator::transactions::requests::*;
use weir_core::machine::partition::producer::SequenceError;
use weir_core::replica::decisions::TransactionEnds;
use weir_core::replica::tail::Isolation;
use weir_records::{Compression, Record, Stamp};

/// A broker with a coordinator, and a Kafka producer without a transaction.
struct Till {
    node: Single,
    now_ms: u64,
    producer: ProducerEpoch,
    sequence: i32,
    /// Whether a round that was not synced has appended to the partition.
    has_unsynced: bool,
}

fn with_coordinator(spec: TopicSpec, level: FeatureLevel) -> MetadataState {
    let mut meta = formed(1, spec);
    meta.feature_level = level.stored();
    let create =
        CommandKind::CreateCoordinators(meta.place_coordinators(1, &Default::default()).unwrap());
    meta.apply(&create.into()).unwrap();
    meta
}

fn keyed(value: &str, by: Option<Stamp>) -> Bytes {
    let (key, value) = (Some("key".into()), Some(value.to_owned().into()));
    weir_records::encode(&[Record { key, value, ..Default::default() }], Compression::None, by)
        .unwrap()
}

impl Till {
    fn open(meta: &MetadataState) -> Self {
        let limits = Limits { checkpoint_entries: 2, compaction_ticks: 1, ..Default::default() };
        Self::with_limits(meta, limits)
    }

    fn with_limits(meta: &MetadataState, limits: Limits) -> Self {
        let (node, producer) = (start(1, meta, limits), ProducerEpoch { id: 7, epoch: 0 });
        let mut till = Self { node, now_ms: 1, producer, sequence: 0, has_unsynced: false };
        till.wait(3_000);
        till
    }

    fn with(spec: TopicSpec) -> Self {
        Self::open(&with_coordinator(spec, LEVEL_MAX)).started()
    }

    fn started(mut self) -> Self {
        let init = Init { spare_id: 7, timeout_ms: 600_000, ..Default::default() };
        self.producer = self.call(TransactionCall::Init(init)).producer;
        self
    }

    fn wait(&mut self, ms: u64) {
        self.node.pass_time(self.now_ms, ms);
        self.now_ms += ms;
    }

    fn reply(&mut self) -> Reply {
        let (partition, mut replies) = (self.node.partition, Vec::new());
        loop {
            let effects = self.node.take_effects();
            replies.extend(effects.replies.into_iter().filter(|(ticket, _)| *ticket == Ticket(1)));
            let Some(round) = effects.round else { return replies.pop().unwrap().1 };
            let appends =
                |op: &_| matches!(op, WriteOp::Append { group, .. } if *group == partition);
            self.has_unsynced |= !round.sync && round.ops.iter().any(appends);
            self.node.store.write(&round.ops).unwrap();
            self.node.written(round.id);
            self.node.synced(round.id);
        }
    }

    fn ask(&mut self, call: TransactionCall) -> Reply {
        self.ask_about("default/till", call)
    }

    fn ask_about(&mut self, name: &str, call: TransactionCall) -> Reply {
        let coordinator = self.node.metadata().coordinators().next().unwrap();
        self.node.transact(Ticket(1), coordinator, name, call);
        self.reply()
    }

    fn call(&mut self, call: TransactionCall) -> TransactionAnswer {
        match self.ask(call) {
            Reply::Transaction(outcome) => outcome.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Publishes a record in the producer's transaction, which it begins if necessary.
    fn write(&mut self, value: &str) -> Reply {
        let participants = vec![Step { target: self.node.partition.0, ..Default::default() }];
        let author = Some(Box::default());
        self.call(TransactionCall::Enlist(Enlist {
            producer: self.producer,
            participants,
            author,
        }));
        let stamp = Stamp { id: 7, epoch: self.producer.epoch as i16, sequence: self.sequence };
        self.node.produce_batch(Ticket(1), in_transaction(&keyed(value, Some(stamp))));
        let reply = self.reply();
        self.sequence += i32::from(matches!(reply, Reply::Published { .. }));
        reply
    }

    fn publish(&mut self, value: &str) -> Reply {
        self.node.produce_batch(Ticket(1), keyed(value, None));
        self.reply()
    }

    fn end(&mut self, commits: bool) {
        let end = End { producer: self.producer, commits, bumps: true, spare_id: 0 };
        (self.producer, self.sequence) = (self.call(TransactionCall::End(end)).producer, 0);
    }

    /// Runs passes of compaction for some seconds.
    fn compact(&mut self) {
        for _ in 0..20 {
            self.wait(500);
            let Some(plan) = self.node.plan_pass() else { continue };
            let mut pass = Pass::new(plan, weir_records::retain, std::hash::RandomState::new());
            while let Some(first) = self.node.node.rewrite(pass.step(&*self.node.store)) {
                pass.skip_to(first);
                self.node.settle();
            }
        }
    }

    fn values(&self, isolation: Isolation) -> Vec<Bytes> {
        let (tail, Single { store, partition, .. }) =
            (self.node.replica().log().tail(), &self.node);
        let (mut offset, mut values) = (tail.start_offset(), Vec::new());
        while offset < tail.visible_end(isolation) {
            for batch in tail.read_stored(&**store, *partition, isolation, offset, 1).unwrap() {
                offset = batch.end_offset();
                let records = weir_records::decode(&batch.data).unwrap();
                values.extend(records.into_iter().filter_map(|record| record.value));
            }
        }
        values
    }
}

#[test]
fn transactions_are_refused_below_their_feature_level() {
    let level = FeatureLevel::new(LEVEL_TRANSACTIONS.number() - 1);
    let mut till = Till::open(&with_coordinator(TopicSpec::default(), level));
    let refusal = Reply::Refused(Refusal::FeatureNotEnabled { level: level.number() });
    assert_eq!(till.ask(TransactionCall::Init(Init::default())), refusal);
    let stamp = Stamp { id: 7, epoch: 0, sequence: 0 };
    till.node.produce_batch(Ticket(1), in_transaction(&keyed("early", Some(stamp))));
    assert_eq!(till.reply(), Reply::Refused(Refusal::NotEnlisted));
}

#[test]
fn a_leader_proves_that_it_still_leads_before_it_calls_a_producer_not_enlisted() {
    let mut till = Till::with(TopicSpec::default());
    let stamp = Stamp { id: 7, epoch: 0, sequence: 0 };
    till.node.produce_batch(Ticket(1), in_transaction(&keyed("stray", Some(stamp))));
    let effects = till.node.take_effects();
    assert_eq!(effects.replies, []);

    let round = effects.round.unwrap();
    till.node.store.write(&round.ops).unwrap();
    till.node.synced(round.id);
    assert_eq!(till.reply(), Reply::Refused(Refusal::NotEnlisted));
}

#[test]
fn the_sequence_of_an_aborted_batch_acknowledges_nothing_in_the_next_transaction() {
    for aborted_ranges_kept in [1, 0] {
        let meta = with_coordinator(TopicSpec::default(), LEVEL_MAX);
        let limits = Limits { aborted_ranges_kept, ..Default::default() };
        let mut till = Till::with_limits(&meta, limits).started();
        till.write("aborted");
        let end = End { producer: till.producer, commits: false, bumps: false, spare_id: 0 };
        till.call(TransactionCall::End(end));

        till.compact();
        let known = till.node.replica().log().tail().aborted_in(OffsetRange { start: 0, end: 1 });
        assert_eq!(known, aborted_ranges_kept as u64);

        till.sequence = 0;
        let reused =
            Reply::Refused(Refusal::Sequence(SequenceError::Reused { id: 7, sequence: 0 }));
        assert_eq!([till.write("new"), till.write("aborted")], [reused.clone(), reused]);
    }
}

#[test]
fn a_late_batch_of_an_aborted_transaction_takes_the_place_of_no_other() {
    for (log_append_time, is_evicted) in [(false, false), (true, false), (false, true)] {
        let mut till = Till::with(TopicSpec { log_append_time, ..Default::default() });
        till.write("aborted");
        let end = End { producer: till.producer, commits: false, bumps: false, spare_id: 0 };
        till.call(TransactionCall::End(end));
        till.write("late");
        if is_evicted {
            till.node.replica().log().tail().evict(till.node.replica().applied(), 0);
        }

        till.sequence = 1;
        let reused = Refusal::Sequence(SequenceError::Reused { id: 7, sequence: 1 });
        let Reply::Mismatch(mismatch) = till.write("next") else { panic!("the batches differ") };
        assert_eq!(weir_records::decode(&mismatch.sent).unwrap()[0].value, Some("next".into()));
        assert_eq!((mismatch.base_offset, mismatch.refusal), (1, reused));

        till.sequence = 1;
        assert!(matches!(till.write("late"), Reply::Published { base_offset: 1, .. }));
    }
}

#[test]
fn a_batch_may_be_late_for_twenty_minutes_after_a_restored_checkpoint() {
    let may_be_late = |till: &mut Till| {
        till.sequence -= 1;
        let Reply::Mismatch(mismatch) = till.write("next") else { panic!("the batches differ") };
        mismatch.may_be_late
    };
    let mut till = Till::with(TopicSpec::default());
    till.write("aborted");
    let end = End { producer: till.producer, commits: false, bumps: false, spare_id: 0 };
    till.call(TransactionCall::End(end));
    till.write("late");
    for _ in 0..4 {
        till.publish("until a checkpoint");
    }

    till.node.settle();
    till.node.store.sync().unwrap();
    till.node.restart(at(till.now_ms));
    till.wait(10_000);
    assert!(may_be_late(&mut till));

    till.end(true);
    till.wait(20 * 60_000);
    till.write("first");
    assert!(!may_be_late(&mut till));
}

#[test]
fn a_leader_proves_that_it_still_leads_before_it_acknowledges_a_repeated_batch() {
    let mut till = Till::with(TopicSpec::default());
    let first = till.write("once");
    let stamp = Stamp { id: 7, epoch: till.producer.epoch as i16, sequence: 0 };
    till.node.produce_batch(Ticket(1), in_transaction(&keyed("once", Some(stamp))));
    let effects = till.node.take_effects();
    assert_eq!(effects.replies, []);

    let round = effects.round.unwrap();
    till.node.store.write(&round.ops).unwrap();
    till.node.synced(round.id);
    assert_eq!(till.reply(), first);

    till.end(true);
    assert_eq!(till.values(Isolation::Committed), ["once"]);
}

#[test]
fn the_author_of_a_transaction_is_stored_only_from_level_11_on() {
    for (level, needed) in
        [(LEVEL_QUEUES, LEVEL_TRANSACTIONS), (LEVEL_SAFEGUARDS, LEVEL_SAFEGUARDS)]
    {
        let mut till = Till::open(&with_coordinator(TopicSpec::default(), level)).started();
        till.write("open");
        let coordinator = till.node.metadata().coordinators().next().unwrap();
        assert_eq!(till.node.group(coordinator).unwrap().machine().level(), needed);
    }
}

#[test]
fn a_running_coordinator_follows_a_change_of_the_offset_retention() {
    let mut till = Till::with(TopicSpec::default());
    let coordinator = till.node.metadata().coordinators().next().unwrap();
    let topic = till.node.metadata().topic_of(till.node.partition).unwrap().id;
    let caller = Caller { generation: -1, ..Default::default() };
    let commit = GroupRequest::Commit(caller, vec![Offset { topic, ..Default::default() }]);
    till.node.coordinate(Ticket(1), coordinator, "default/g", commit);

    for (retention_ms, kept) in [(600_000, 1), (60_000, 0)] {
        till.node.set_group_limits(GroupLimits { retention_ms, ..Default::default() });
        till.wait(130_000);
        let groups = till.node.group(coordinator).unwrap().consumer_groups("").unwrap();
        assert_eq!(groups.len(), kept);
    }
}

#[test]
fn a_topic_that_syncs_nothing_else_syncs_its_part_of_a_transaction() {
    let mut till = Till::with(TopicSpec { quorum_memory: true, ..Default::default() });
    till.write("aborted");
    till.end(false);
    let epoch = till.call(TransactionCall::Init(Init::default())).producer.epoch;
    let batch = keyed("committed", None);
    let appends = vec![Step { target: till.node.partition.0, batch, ..Default::default() }];
    let numbered = Numbered { epoch, sequence: 1 };
    till.call(TransactionCall::Commit(Commit { numbered, appends, ..Default::default() }));
    assert_eq!(till.values(Isolation::Committed), ["committed"]);
    assert!(!till.has_unsynced);
    till.publish("plain");
    assert!(till.has_unsynced);
}

#[test]
fn a_transaction_that_fills_a_backlog_alone_can_still_be_completed() {
    let mut meta = with_coordinator(TopicSpec::default(), LEVEL_MAX);
    let quota = BacklogQuota { messages: 2, refuse_publish: true, ..Default::default() };
    meta.apply(&subscription(SubscriptionSpec {
        backlog_quota: Some(quota),
        ..Default::default()
    }))
    .unwrap();
    let mut till = Till::open(&meta).started();
    (0..5).for_each(|_| assert!(matches!(till.write("large"), Reply::Published { .. })));
    let full = Reply::Refused(Refusal::BacklogFull);
    assert_eq!(till.publish("plain"), full);
    till.end(true);
    assert_eq!(till.write("next"), full);
}

#[test]
fn aborted_records_are_no_messages_of_a_full_backlog() {
    let mut meta = with_coordinator(TopicSpec::default(), LEVEL_MAX);
    let backlog_quota = Some(BacklogQuota { messages: 1, bytes: 0, refuse_publish: true });
    meta.apply(&subscription(SubscriptionSpec { backlog_quota, ..Default::default() })).unwrap();
    let mut till = Till::open(&meta).started();
    till.write("aborted");
    till.end(false);

    assert!(matches!(till.publish("first"), Reply::Published { .. }));
    assert_eq!(till.publish("second"), Reply::Refused(Refusal::BacklogFull));
}

#[test]
fn retention_stops_at_an_open_transaction_and_aborted_records_stay_hidden_after_a_restart() {
    let mut till = Till::with(TopicSpec { retention_ms: 1_000, ..Default::default() });
    till.publish("old");
    for value in ["a", "b"] {
        till.write(value);
        till.publish("plain");
    }
    till.wait(60_000);
    assert!(till.node.start_offset() <= 1);
    assert_eq!(till.node.replica().log().tail().ends(), (1, 4));
    till.end(false);
    till.node.checkpoint_all();
    till.node.settle();
    till.node.store.sync().unwrap();
    till.node.restart(at(till.now_ms));
    assert!(till.values(Isolation::Committed).ends_with(&["plain".into(), "plain".into()]));
    let aborted =
        |start, end| till.node.replica().log().tail().aborted_in(OffsetRange { start, end });
    assert_eq!([aborted(0, 5), aborted(2, 5), aborted(2, 3), aborted(5, 0)], [2, 1, 0, 0]);
    till.wait(60_000);
    assert_eq!(till.node.start_offset(), 5);
}

#[test]
fn compaction_removes_aborted_records_and_lets_no_undecided_one_supersede_another() {
    let policy = CleanupPolicy::Compact.into();
    let cleanup = Some(Cleanup { policy, max_lag_ms: Some(1_000), ..Default::default() });
    let mut till = Till::with(TopicSpec { cleanup, ..Default::default() });
    till.publish("first");
    till.publish("second");
    till.write("aborted");
    till.compact();
    assert_eq!(till.values(Isolation::Uncommitted), ["second", "aborted"]);
    till.end(false);
    till.compact();
    assert_eq!(till.values(Isolation::Uncommitted), ["second"]);
    till.write("committed");
    till.end(true);
    till.compact();
    assert_eq!(till.values(Isolation::Committed), ["committed"]);
}

#[test]
fn an_open_half_message_keeps_no_log_of_its_coordinator_and_is_committed_intact() {
    const HALF: &str = "default/shop/order";
    const COMMITS: u64 = 40;
    let mut till = Till::with(TopicSpec::default());
    let coordinator = till.node.metadata().coordinators().next().unwrap();
    let target = till.node.partition.0;
    let append =
        |value: &str| vec![Step { target, batch: keyed(value, None), ..Default::default() }];
    let succeeds = |reply: Reply| matches!(reply, Reply::Transaction(outcome) if outcome.is_ok());
    let policy = CheckPolicy { after_ms: 600_000, interval_ms: 600_000, checks_max: 1 };
    let half = Prepare { appends: append("half"), policy, author: None };
    assert!(succeeds(till.ask_about(HALF, TransactionCall::Prepare(half))));

    let epoch = till.call(TransactionCall::Init(Init::default())).producer.epoch;
    for round in 0..5 {
        let end_before = till.node.group(coordinator).unwrap().last_index();
        for number in 1..=COMMITS {
            let numbered = Numbered { epoch, sequence: round * COMMITS + number };
            let commit = Commit { numbered, appends: append("other"), ..Default::default() };
            till.call(TransactionCall::Commit(commit));
            till.wait(50);
        }
        let start = till.node.group(coordinator).unwrap().log().oldest().unwrap().index;
        assert!(start > end_before, "the log keeps nothing from before round {round}");
    }

    till.node.store.sync().unwrap();
    till.node.restart(at(till.now_ms));
    till.wait(10_000);
    let commit = Decide { commits: Some(true), waits: true };
    assert!(succeeds(till.ask_about(HALF, TransactionCall::Decide(commit))));
    let mut expected = vec!["other"; 5 * COMMITS as usize];
    expected.push("half");
    assert_eq!(till.values(Isolation::Committed), expected);
}

/// The load is a sixteenth of 200,000 commits a minute by 256 producers.
#[test]
fn the_checkpoint_of_a_busy_coordinator_is_a_small_part_of_its_writes() {
    let meta = with_coordinator(TopicSpec::default(), LEVEL_MAX);
    let mut till = Till::with_limits(&meta, Limits::default());
    let coordinator = meta.coordinators().next().unwrap();
    let oldest = |till: &Till| till.node.group(coordinator).unwrap().log().oldest().cloned();
    let batch = keyed(&"x".repeat(100), None);
    let appends = vec![Step { target: till.node.partition.0, batch, ..Default::default() }; 2];
    let producers = Vec::from_iter((0..16).map(|number| {
        let name = format!("default/till-{number}");
        match till.ask_about(&name, TransactionCall::Init(Init::default())) {
            Reply::Transaction(outcome) => (name, outcome.unwrap().producer.epoch),
            other => panic!("{other:?}"),
        }
    }));
    let before = oldest(&till).unwrap();
    let after = (1..2_000).find_map(|sequence| {
        for &(ref name, epoch) in &producers {
            let (numbered, appends) = (Numbered { epoch, sequence }, appends.clone());
            let commit = Commit { numbered, appends, ..Default::default() };
            let reply = till.ask_about(name, TransactionCall::Commit(commit));
            assert!(matches!(reply, Reply::Transaction(outcome) if outcome.is_ok()));
        }
        till.wait(77);
        oldest(&till).filter(|checkpoint| checkpoint.index > before.index)
    });
    let after = after.expect("the log is cut");
    let (state, log) = (after.state.len() as u64, after.log_bytes - before.log_bytes);
    println!("a checkpoint of {state} bytes for {log} bytes of log");
    assert!(after.index - before.index < 2 * Limits::default().checkpoint_entries);
    assert!(10 * state <= log);
}

#[test]
fn a_step_that_is_repeated_after_a_checkpoint_and_a_restart_does_nothing() {
    let mut till = Till::with(TopicSpec::default());
    let target = till.node.partition.0;
    let send = |till: &mut Till, numbers: &[u64]| {
        let step = |&number: &u64| Step {
            number,
            target,
            batch: keyed(&number.to_string(), None),
            ..Default::default()
        };
        let content = Some(Content::Steps(Steps {
            steps: numbers.iter().map(step).collect(),
            ..Default::default()
        }));
        let message = ChannelMessage { source: 0, target, content };
        till.node.peer(BrokerId(1), PeerMessage::Channel(message));
        till.node.settle();
    };
    send(&mut till, &[3, 5]);
    till.node.checkpoint_all();
    till.node.settle();
    till.node.store.sync().unwrap();
    till.node.restart(at(till.now_ms));
    till.wait(10_000);
    send(&mut till, &[3, 5, 8]);
    assert_eq!(till.values(Isolation::Committed), ["3", "5", "8"]);
}

#[test]
fn the_end_of_a_transaction_overtakes_batches_for_which_the_disk_has_no_space() {
    const HALF: &str = "default/shop/order";
    for commits in [true, false] {
        let mut till = Till::with(TopicSpec::default());
        till.write("open");
        // more than one message of the channel holds
        let batch = keyed(&"x".repeat(600_000), None);
        let appends = vec![Step { target: till.node.partition.0, batch, ..Default::default() }; 3];
        till.ask_about(HALF, TransactionCall::Prepare(Prepare { appends, ..Default::default() }));

        till.node.set_disk(DiskSpace::Full, 0, 0);
        till.ask_about(HALF, TransactionCall::Decide(Decide { commits: Some(true), waits: false }));
        till.end(commits);
        till.wait(3_000);
        assert_eq!(till.node.replica().log().tail().ends(), (1, 0));
        let written = till.node.replica().last_index();
        till.wait(3_000);
        assert_eq!(till.node.replica().last_index(), written, "repetitions take no space");

        till.node.set_disk(DiskSpace::Available, u64::MAX, 0);
        till.wait(3_000);
        assert_eq!(till.values(Isolation::Committed).len(), 3 + usize::from(commits));
    }
}

#[test]
fn an_end_records_its_number_and_its_decision_time_whenever_it_arrives_from_level_11_on() {
    const HALF: &str = "default/shop/order";
    for level in [LEVEL_QUEUES, LEVEL_SAFEGUARDS] {
        let mut till = Till::open(&with_coordinator(TopicSpec::default(), level)).started();
        till.write("open");
        let partition = till.node.partition;
        let appends =
            vec![Step { target: partition.0, batch: keyed("half", None), ..Default::default() }];
        till.ask_about(HALF, TransactionCall::Prepare(Prepare { appends, ..Default::default() }));

        // The end overtakes the batch, and arrives again from the coordinator's next term.
        till.node.set_disk(DiskSpace::Full, 0, 0);
        till.ask_about(HALF, TransactionCall::Decide(Decide { commits: Some(true), waits: false }));
        till.end(true);
        till.wait(3_000);
        till.node.store.sync().unwrap();
        till.node.restart(at(till.now_ms));
        till.node.set_disk(DiskSpace::Available, u64::MAX, 0);
        till.wait(3_000);

        let last_step = till.call(TransactionCall::Flush(())).last_step;
        let replica = till.node.replica();
        let store = &*till.node.store;
        let read = |index| {
            TransactionEnds::read(
                replica.log().tail(),
                store,
                partition,
                0,
                index,
                replica.applied(),
            )
            .unwrap()
        };
        let pages = std::iter::successors(read(0), |page| read(page.next_index));
        let ends = Vec::from_iter(pages.flat_map(|page| page.ends));
        let [early, late] = ends[..] else { panic!("{ends:?}") };

        let is_recorded = level == LEVEL_SAFEGUARDS;
        assert_eq!((late.step, late.decided_ms), (last_step, early.decided_ms));
        assert_eq!((early.step == last_step, early.decided_ms > 0), (is_recorded, is_recorded));
    }
}

#[test]
fn only_the_first_end_of_a_producer_takes_effect_early_and_never_on_its_next_transaction() {
    let mut till = Till::with(TopicSpec::default());
    till.write("committed");
    let target = till.node.partition.0;
    let step = |number, kind: StepKind| Step {
        number,
        target,
        kind: kind.into(),
        key: 7,
        ..Default::default()
    };
    let steps = vec![
        Step { batch: keyed("appended", None), ..step(11, StepKind::Append) },
        Step { commits: true, ..step(12, StepKind::End) },
        step(13, StepKind::Join),
        step(14, StepKind::End),
        step(15, StepKind::Join),
    ];
    let content = Some(Content::Steps(Steps { steps, ..Default::default() }));
    let message = ChannelMessage { source: 0, target, content };

    for (space, count) in [(DiskSpace::Full, 1), (DiskSpace::Available, 2), (DiskSpace::Full, 2)] {
        till.node.set_disk(space, u64::MAX, 0);
        till.node.peer(BrokerId(1), PeerMessage::Channel(message.clone()));
        till.node.settle();
        assert_eq!(till.values(Isolation::Committed), ["committed", "appended"][..count]);
    }
    assert!(till.node.replica().machine().partition().unwrap().transactions.is_enlisted(7, 0));
}

#[test]
fn a_topic_that_keeps_everything_forgets_its_aborted_batches_from_level_11_on() {
    for (level, remembered) in [(LEVEL_QUEUES, 6), (LEVEL_SAFEGUARDS, 0)] {
        let meta = with_coordinator(TopicSpec::default(), level);
        let limits = Limits { aborted_ranges_kept: 2, ..Default::default() };
        let mut till = Till::with_limits(&meta, limits).started();
        let large = "x".repeat(10_000);
        for round in 1..=6 {
            till.write(&large);
            till.end(false);
            till.write("of one key");
            if round % 3 == 0 {
                till.compact();
            }
            till.end(true);
        }

        till.node.store.sync().unwrap();
        till.node.restart(at(till.now_ms));
        till.wait(3_000);
        let replica = till.node.replica();
        assert_eq!(replica.log().tail().aborted_in(OffsetRange { start: 0, end: 12 }), remembered);
        assert_eq!(replica.kept_bytes() / 10_000, remembered);
        assert_eq!(till.values(Isolation::Committed), ["of one key"; 6]);
    }
}

#[test]
fn a_cluster_of_level_10_refuses_to_forget_aborted_batches() {
    let mut till = Till::open(&with_coordinator(TopicSpec::default(), LEVEL_QUEUES));
    let control = Control { forget_aborted_before: 1, ..Default::default() };
    let partition = till.node.partition;
    till.node.node.control(Ticket(1), partition, &control);
    assert_eq!(till.reply(), Reply::Refused(Refusal::FeatureNotEnabled { level: 10 }));
}
