//! What depends on the spacing of checkpoints, in logs that had far more of them than are kept.

use std::hash::RandomState;
use std::sync::Arc;
use weir_core::batch::BatchHeader;
use weir_core::compaction::Pass;
use weir_core::effects::Now;
use weir_core::features::LEVEL_MAX;
use weir_core::ids::{BrokerId, RaftGroupId, ReplicaId, Ticket};
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind, Placement};
use weir_core::machine::metadata::state::{
    Broker, Cleanup, CleanupPolicy, MetadataState, TopicSpec,
};
use weir_core::node::Node;
use weir_core::replica::Replica;
use weir_core::storage::Store as _;
use weir_records::{Compression, Record};
use weir_store::mem::MemStore;

/// A real time, because the first checkpoint of a log has the time 0.
const START_MS: u64 = 1_700_000_000_000;

/// A broker with one partition.
struct Log {
    node: Node,
    store: Arc<MemStore>,
    group: RaftGroupId,
    now: Now,
    /// Size of each batch, and distance of the checkpoints before they are thinned.
    batch_bytes: u64,
}

impl Log {
    fn new(spec: TopicSpec, batch_bytes: u64) -> Self {
        let broker = Broker {
            id: 1,
            name: "b-1".into(),
            feature_level_max: LEVEL_MAX.number(),
            ..Default::default()
        };
        let mut meta = MetadataState::form("c", &[broker]);
        meta.feature_level = LEVEL_MAX.number();
        let spec = TopicSpec { partitions: 1, replicas: 1, ..spec };
        let placements = vec![Placement { brokers: vec![1] }];
        let topic = ApplyTopic { name: "default/t".into(), spec, placements, ..Default::default() };
        meta.apply(&CommandKind::ApplyTopic(topic).into()).unwrap();
        let (store, now) = (Arc::new(MemStore::default()), Now { mono_ms: 1, log_ms: START_MS });
        let limits =
            Limits { checkpoint_bytes: batch_bytes, compaction_ticks: 1, ..Limits::default() };
        let mut node = Node::open(BrokerId(1), store.clone(), limits, 1, now).unwrap();
        node.create_metadata_replica(ReplicaId(1), Some(&meta));
        let group = meta.group_of("default/t", 0).unwrap();
        let mut log = Self { node, store, group, now, batch_bytes };
        (0..20).for_each(|_| log.wait(50));
        log
    }

    fn replica(&self) -> &Replica {
        self.node.group(self.group).unwrap()
    }

    fn settle(&mut self) {
        while let Some(round) = self.node.take_effects().round {
            self.store.write(&round.ops).unwrap();
            self.node.written(round.id);
            self.node.synced(round.id);
        }
    }

    fn wait(&mut self, ms: u64) {
        self.now = Now { mono_ms: self.now.mono_ms + ms, log_ms: self.now.log_ms + ms };
        self.node.tick(self.now);
        self.settle();
    }

    /// Publishes one batch of `count` records, all with the same key.
    fn publish(&mut self, count: u64) {
        let value = Some(vec![0; (self.batch_bytes / count) as usize - 8].into());
        let record = Record { key: Some("k".into()), value, ..Default::default() };
        let data = weir_records::encode(&vec![record; count as usize], Compression::None, None);
        let data = data.unwrap();
        let header = BatchHeader::validate(&data).unwrap();
        self.node.publish(Ticket::NO_REPLY, self.group, data, &header);
        self.settle();
    }

    /// Runs the pass of compaction that is due, if there is one.
    fn compact(&mut self) {
        let Some(plan) = self.node.plan_pass() else { return };
        let mut pass = Pass::new(plan, weir_records::retain, RandomState::new());
        while self.node.rewrite(pass.step(&*self.store)).is_some() {
            self.settle();
        }
        self.settle();
    }
}

/// A quota that drops the oldest messages once took small ones for the large ones before them.
#[test]
fn the_size_of_a_backlog_does_not_depend_on_the_size_of_the_log() {
    let mut log = Log::new(TopicSpec::default(), 1_000);
    for _ in 0..10 {
        (0..500).for_each(|_| log.publish(1));
        let start = log.replica().log().tail().high_watermark();
        let before = log.replica().kept_bytes();
        for _ in 0..8 {
            log.publish(100);
            let backlog_bytes = log.replica().kept_bytes() - before;
            let kept_from = log.replica().offset_of_last(3 * backlog_bytes);
            assert!(kept_from <= start, "a third of the quota loses {}", kept_from - start);
        }
    }
}

/// The dirty part was once underestimated by a share of all bytes that were ever published.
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
        let batches = log.replica().kept_bytes() / log.batch_bytes;
        assert!(minute < 5 || batches < 10, "{batches} batches in minute {minute}");
    }
}

/// The checkpoints of the quiet time were once all dropped for those of the burst.
#[test]
fn records_before_a_burst_expire_in_time() {
    let mut log = Log::new(TopicSpec { retention_ms: 4_000_000, ..Default::default() }, 1_000);
    for _ in 0..100 {
        log.publish(1);
        (0..30).for_each(|_| log.wait(1_000));
    }
    (0..5_000).for_each(|_| log.publish(1));
    (0..2_500).for_each(|_| log.wait(1_000));
    let start = log.replica().log().tail().start_offset();
    assert!((38..=51).contains(&start), "{start} records of 50 have expired");
}
