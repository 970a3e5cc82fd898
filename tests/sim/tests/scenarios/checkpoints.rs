//! What depends on the spacing of checkpoints, in logs that had far more of them than are kept.

use super::*;
use std::hash::RandomState;
use weir_core::compaction::Pass;
use weir_records::{Compression, Record};

/// A real time, because the first checkpoint of a log has the time 0.
const START_MS: u64 = 1_700_000_000_000;

/// A broker with one partition.
struct Log {
    node: Single,
    now: Now,
    /// Size of each batch, and distance of the checkpoints before they are thinned.
    batch_bytes: u64,
}

impl Log {
    fn new(spec: TopicSpec, batch_bytes: u64) -> Self {
        let meta = MetadataState { feature_level: LEVEL_MAX.stored(), ..formed(1, spec) };
        let now = Now { mono_ms: 1, log_ms: START_MS };
        let limits =
            Limits { checkpoint_bytes: batch_bytes, compaction_ticks: 1, ..Limits::default() };
        let mut log = Self { node: Single::new(1, &meta, limits, now), now, batch_bytes };
        (0..20).for_each(|_| log.wait(50));
        log
    }

    fn wait(&mut self, ms: u64) {
        self.now = Now { mono_ms: self.now.mono_ms + ms, log_ms: self.now.log_ms + ms };
        self.node.tick(self.now);
        self.node.settle();
    }

    /// Publishes one batch of `count` records, all with the same key.
    fn publish(&mut self, count: u64) {
        let value = Some(vec![0; (self.batch_bytes / count) as usize - 8].into());
        let record = Record { key: Some("k".into()), value, ..Default::default() };
        let data = weir_records::encode(&vec![record; count as usize], Compression::None, None);
        self.node.produce_batch(Ticket::NO_REPLY, data.unwrap());
        self.node.settle();
    }

    /// Runs the pass of compaction that is due, if there is one.
    fn compact(&mut self) {
        let Some(plan) = self.node.plan_pass() else { return };
        let mut pass = Pass::new(plan, weir_records::retain, RandomState::new());
        let store = self.node.store.clone();
        while self.node.rewrite(pass.step(&*store)).is_some() {
            self.node.settle();
        }
        self.node.settle();
    }
}

/// A quota that drops the oldest messages must not take small ones for the large ones before them.
#[test]
fn the_size_of_a_backlog_does_not_depend_on_the_size_of_the_log() {
    let mut log = Log::new(TopicSpec::default(), 1_000);
    for _ in 0..10 {
        (0..500).for_each(|_| log.publish(1));
        let start = log.node.replica().log().tail().high_watermark();
        let before = log.node.replica().kept_bytes();
        for _ in 0..8 {
            log.publish(100);
            let backlog_bytes = log.node.replica().kept_bytes() - before;
            let kept_from = log.node.replica().offset_of_last(3 * backlog_bytes);
            assert!(kept_from <= start, "a third of the quota loses {}", kept_from - start);
        }
    }
}

/// The dirty part must not be estimated by a share of all bytes that were ever published.
#[test]
fn an_old_partition_is_compacted_as_early_as_a_new_one() {
    let cleanup = Some(Cleanup { policy: CleanupPolicy::Compact.into(), ..Default::default() });
    let mut log = Log::new(TopicSpec { cleanup, ..Default::default() }, 50_000);
    (0..1_000).for_each(|_| log.publish(5));
    for minute in 0..80 {
        log.publish(5);
        log.wait(60_000);
        log.compact();
        // The headers of the emptied batches take as much as two whole ones.
        let batches = log.node.replica().kept_bytes() / log.batch_bytes;
        assert!(minute < 5 || batches < 10, "{batches} batches in minute {minute}");
    }
}

/// The checkpoints of the quiet time must not all be dropped for those of the burst.
#[test]
fn records_before_a_burst_expire_in_time() {
    let mut log = Log::new(TopicSpec { retention_ms: 4_000_000, ..Default::default() }, 1_000);
    for _ in 0..100 {
        log.publish(1);
        (0..30).for_each(|_| log.wait(1_000));
    }
    (0..5_000).for_each(|_| log.publish(1));
    (0..2_500).for_each(|_| log.wait(1_000));
    let start = log.node.start_offset();
    assert!((38..=51).contains(&start), "{start} records of 50 have expired");
}

#[test]
fn a_start_after_a_crash_keeps_the_entries_since_the_checkpoint_within_the_memory_limit() {
    let mut node = start(1, &formed(1, TopicSpec::default()), Limits::default());
    for ticket in 1..=100 {
        node.produce(ticket, 1, &[0; 1_000]);
        node.settle();
    }
    assert!(node.replica().log().tail().bytes() > 100_000);

    let limits = Limits { tail_bytes_max: 10_000, ..Limits::default() };
    node.node = Node::open(BrokerId(1), node.store.clone(), limits, 1, at(1)).unwrap();
    assert!(node.replica().log().tail().bytes() <= 10_000);

    for ms in (50..2_000).step_by(50) {
        node.tick(at(ms));
        node.settle();
    }
    assert_eq!(node.replica().log().tail().high_watermark(), 100);
}

#[test]
fn a_start_after_a_crash_does_not_hold_a_last_batch_that_had_left_the_memory() {
    let limits = Limits { tail_bytes_max: 10_000, ..Limits::default() };
    let mut node = start(1, &formed(1, TopicSpec::default()), limits.clone());
    node.produce(1, 1, &[0; 100_000]);
    for ms in (50..500).step_by(50) {
        node.tick(at(ms));
        node.settle();
    }

    node.node = Node::open(BrokerId(1), node.store.clone(), limits, 1, at(500)).unwrap();
    let tail = node.replica().log().tail();
    assert_eq!((tail.bytes(), tail.high_watermark()), (0, 1));
}

/// As 256 GiB with the default distance of checkpoints.
#[test]
fn a_very_long_log_keeps_more_checkpoints_for_retention() {
    let mut log = Log::new(TopicSpec::default(), 200);
    while log.node.replica().kept_bytes() < 16_400 * log.batch_bytes {
        log.publish(1);
    }
    assert_eq!(log.node.replica().log().checkpoints().len(), 128);
}

/// The core's own thread writes small rounds that need no sync.
#[test]
fn the_metadata_is_encoded_by_the_disk_thread_as_it_was_at_the_checkpoint() {
    let mut node = alone(false);
    let before = node.metadata().encode_to_vec();
    let index = node.group(METADATA_GROUP).unwrap().applied();
    node.checkpoint_all();
    let round = node.take_effects().round.unwrap();
    assert!(round.sync && round.ops.iter().any(|op| matches!(op, WriteOp::PutUnencoded { .. })));

    node.command(Ticket(1), &CommandKind::AllocateProducers(1).into());
    node.settle();
    assert_ne!(node.metadata().encode_to_vec(), before);

    node.store.write(&round.ops).unwrap();
    assert_eq!(node.store.checkpoint(METADATA_GROUP, index).unwrap().unwrap().state, before);
}

#[test]
fn a_coordinator_is_encoded_by_the_disk_thread() {
    let mut meta = formed(1, TopicSpec::default());
    meta.feature_level = LEVEL_MAX.stored();
    let placements = vec![Placement { brokers: vec![1] }; 16];
    meta.apply(&CommandKind::CreateCoordinators(CreateCoordinators { placements }).into()).unwrap();
    let mut node = start(1, &meta, Limits::default());
    node.pass_time(50, 1_000);

    node.checkpoint_all();
    let round = node.take_effects().round.unwrap();
    let coordinator = node.metadata().coordinators().next();
    let mut ops = round.ops.iter().filter(|op| op.group() == coordinator);
    assert!(ops.any(|op| matches!(op, WriteOp::PutUnencoded { .. })));
}
