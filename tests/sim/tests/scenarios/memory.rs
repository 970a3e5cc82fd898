//! Memory topics and temporary queues: their limits, and the loss of their broker.

use super::*;
use weir_sim::memory::{MEMORY_TOPIC, temporary_queue};

const KIB: u64 = 1 << 10;
/// Memory of the broker for all such topics, bytes. One may have half of it.
const LIMIT: u64 = 8 << 20;

/// One broker, and the time that it has reached, ms.
struct Bus {
    node: Single,
    now_ms: u64,
}

impl Bus {
    /// Starts with the memory topic `default/t` and its subscription `default/s`.
    fn new(retention_bytes: u64, refuses: bool) -> Self {
        let mut meta = formed(1, TopicSpec { memory: true, retention_bytes, ..Default::default() });
        meta.feature_level = LEVEL_MAX.stored();
        let quota = BacklogQuota { messages: 1 << 30, bytes: 0, refuse_publish: true };
        let backlog_quota = refuses.then_some(quota);
        meta.apply(&subscription(SubscriptionSpec { backlog_quota, ..Default::default() }))
            .unwrap();
        let limits = Limits { memory_topics_bytes_max: LIMIT, ..Default::default() };
        let mut bus = Self { node: start(1, &meta, limits), now_ms: 50 };
        bus.wait(1_000);
        bus.select("default/t");
        bus
    }

    fn wait(&mut self, ms: u64) {
        self.node.pass_time(self.now_ms, ms);
        self.now_ms += ms;
    }

    fn select(&mut self, topic: &str) -> RaftGroupId {
        self.node.partition = self.node.metadata().group_of(topic, 0).unwrap();
        self.node.partition
    }

    fn apply(&mut self, command: &Command) {
        self.node.command(Ticket(1), command);
        let replies = self.node.settle();
        assert!(replies.contains(&(Ticket(1), Reply::Metadata(Ok(Answer::Done)))), "{replies:?}");
    }

    /// Creates and selects a further memory topic.
    fn add_topic(&mut self, name: &str) -> RaftGroupId {
        self.apply(&topic(name, 1, TopicSpec { memory: true, ..Default::default() }));
        self.select(name)
    }

    /// Creates and selects a temporary queue.
    fn add_queue(&mut self, name: &str) -> RaftGroupId {
        self.apply(&temporary_queue(name, BrokerId(1)));
        self.select(name)
    }

    /// Publishes messages of `kib` KiB until one is refused.
    fn publish(&mut self, count: u64, kib: u64) -> Result<(), Refusal> {
        (0..count).try_for_each(|_| {
            self.node.produce(9, 1, &vec![0; (kib * KIB) as usize]);
            match self.node.settle().into_iter().find(|(ticket, _)| *ticket == Ticket(9)) {
                Some((_, Reply::Published { .. })) => Ok(()),
                Some((_, Reply::Refused(refusal))) => Err(refusal),
                other => panic!("{other:?}"),
            }
        })
    }

    /// Publishes messages of 64 KiB in one turn. Returns how many are accepted.
    fn publish_together(&mut self, count: u64) -> usize {
        for _ in 0..count {
            self.node.produce(9, 1, &vec![0; (64 * KIB) as usize]);
        }

        let replies = self.node.settle();
        replies.iter().filter(|(_, reply)| matches!(reply, Reply::Published { .. })).count()
    }

    fn acknowledge(&mut self, subscription: &str) {
        acknowledge_all(&mut self.node, subscription);
        self.node.settle();
    }

    fn kib(&self) -> u64 {
        self.node.memory_topics_bytes() / KIB
    }

    fn is_stored(&self, group: RaftGroupId) -> bool {
        self.node.store.load().unwrap().iter().any(|stored| stored.group == group)
    }
}

#[test]
fn a_memory_topic_needs_neither_a_write_nor_space_on_the_disk() {
    let Bus { mut node, .. } = Bus::new(0, false);
    let stored = node.stored_bytes();
    node.set_disk(DiskSpace::Exhausted, 0, stored);
    node.produce(2, 3, &[0; 300_000]);
    let published = node.take_effects();
    assert!(matches!(published.replies[..], [(Ticket(2), Reply::Published { .. })]));
    acknowledge_all(&mut node, "default/s");
    let acknowledged = node.take_effects();
    assert_eq!(acknowledged.replies, [(Ticket(1), Reply::Done)]);
    assert!(published.round.is_none() && acknowledged.round.is_none());
}

#[test]
fn a_memory_topic_continues_while_the_disk_finishes_no_round() {
    let Bus { mut node, .. } = Bus::new(0, false);
    let begun = (0..100).filter(|_| {
        node.command(Ticket::NO_REPLY, &CommandKind::AllocateProducers(1).into());
        node.take_effects().round.is_some()
    });
    assert_eq!(begun.count(), Limits::default().rounds_max);
    node.produce(2, 1, b"value");
    assert!(matches!(node.take_effects().replies[..], [(Ticket(2), Reply::Published { .. })]));
}

#[test]
fn the_batches_of_one_turn_count_for_the_memory_of_the_broker() {
    let mut bus = Bus::new(0, false);
    assert_eq!(bus.publish_together(200), 127);

    bus.wait(2_000);
    assert_eq!(bus.publish_together(10), 10, "old records have made room");
}

#[test]
fn the_batches_of_one_turn_count_for_the_size_of_a_topic_that_refuses_publishes() {
    let mut bus = Bus::new(1_024 * KIB, true);
    assert_eq!(bus.publish_together(40), 16);
}

#[test]
fn a_batch_counts_the_same_before_and_after_the_end_of_its_turn() {
    let Bus { mut node, .. } = Bus::new(0, false);
    node.produce(2, 1, b"value");
    let before = node.memory_topics_bytes();

    node.settle();
    assert_eq!(node.memory_topics_bytes(), before);
}

#[test]
fn nothing_remains_of_a_deleted_temporary_queue() {
    let mut bus = Bus::new(0, false);
    let before = bus.node.memory_topics_bytes();
    let group = bus.add_queue("default/q");
    bus.publish(70, 64).unwrap();
    assert_eq!(bus.node.overflowed_queues().len(), 1);
    let id = bus.node.metadata().subscriptions["default/q"].id;
    bus.apply(&CommandKind::DeleteQueue(DeleteQueue { name: "default/q".into(), id }).into());
    assert!(bus.node.group(group).is_none() && !bus.is_stored(group));
    assert_eq!((bus.node.memory_topics_bytes(), bus.node.overflowed_queues().len()), (before, 0));
}

#[test]
fn after_a_restart_a_topic_has_a_new_id_and_its_former_offsets_never_begin_again() {
    let mut bus = Bus::new(0, false);
    let queue = bus.add_queue("default/q");
    let old = bus.select("default/t");
    bus.publish(3, 1).unwrap();
    let before = bus.node.metadata().clone();
    bus.node.restart(at(bus.now_ms));
    assert!(!bus.node.holds_memory_topics());
    for _ in 0..20 {
        bus.wait(50);
        assert!(bus.node.group(old).is_none() && bus.node.group(queue).is_none());
    }
    assert!(bus.node.holds_memory_topics());
    assert!(bus.select("default/t") > old && !bus.is_stored(old));
    let meta = bus.node.metadata().clone();
    assert_eq!(Vec::from_iter(meta.topics.keys()), ["default/t"]);
    assert!(meta.topics["default/t"].id > before.last_id && meta.routes.bindings().is_empty());
    bus.publish(1, 1).unwrap();
    let machine = bus.node.replica().machine();
    let cursor = machine.partition().unwrap().cursors.get(before.subscriptions["default/s"].id);
    assert_eq!(
        (cursor.unwrap().position(), bus.node.replica().log().tail().high_watermark()),
        (0, 1)
    );
}

#[test]
fn a_full_topic_drops_its_oldest_records_although_a_subscription_needs_them() {
    for (declared, kept_kib) in [(1 << 20, 1_024), (0, 4_096), (1 << 30, 4_096)] {
        let mut bus = Bus::new(declared, false);
        bus.publish(200, 64).unwrap();
        assert!((kept_kib..kept_kib + 600).contains(&bus.kib()), "{} KiB", bus.kib());
        assert!(bus.node.start_offset() > 0 && bus.node.overflowed_queues().is_empty());
    }
}

#[test]
fn a_full_topic_that_refuses_publishes_loses_nothing_and_continues_after_acknowledgements() {
    for (declared, kept_kib) in [(1 << 20, 1_024), (0, 4_096)] {
        let mut bus = Bus::new(declared, true);
        assert_eq!(bus.publish(200, 64), Err(Refusal::BacklogFull));
        bus.wait(6_000);
        assert_eq!((bus.node.start_offset(), bus.kib() / 64), (0, kept_kib / 64));
        bus.acknowledge("default/s");
        bus.wait(1_000);
        for _ in 0..200 {
            assert_eq!(bus.publish(1, 64), Ok(()), "its consumer keeps up");
            bus.acknowledge("default/s");
        }
    }
}

#[test]
fn a_topic_that_refuses_publishes_keeps_acknowledged_records_while_memory_is_plentiful() {
    let mut bus = Bus::new(0, true);
    bus.publish(20, 64).unwrap();
    bus.acknowledge("default/s");
    bus.wait(2_000);
    assert_eq!(bus.node.start_offset(), 0);
    bus.add_topic("default/other");
    bus.publish(50, 64).unwrap();
    bus.wait(1_000);
    bus.select("default/t");
    assert_eq!(bus.node.start_offset(), 20);
}

#[test]
fn a_temporary_queue_frees_what_is_acknowledged_and_is_given_up_rather_than_drop_records() {
    let mut bus = Bus::new(0, false);
    let group = bus.add_queue("default/q");
    for _ in 0..201 {
        bus.publish(1, 64).unwrap();
        bus.acknowledge("default/q");
        assert!(bus.kib() < 600, "{} KiB", bus.kib());
    }
    bus.wait(1_000);
    assert_eq!((bus.node.start_offset(), bus.kib()), (201, 0));
    bus.publish(60, 64).unwrap();
    bus.wait(2_000);
    assert!(bus.node.overflowed_queues().is_empty());
    bus.publish(15, 64).unwrap();
    assert_eq!(*bus.node.overflowed_queues(), BTreeSet::from([group]));
    assert_eq!(bus.node.start_offset(), 201);
}

#[test]
fn a_broker_without_memory_refuses_batches_until_its_largest_topic_has_yielded() {
    for is_temporary in [false, true] {
        let mut bus = Bus::new(0, false);
        let add = if is_temporary { Bus::add_queue } else { Bus::add_topic };
        let largest = add(&mut bus, "default/largest");
        bus.publish(60, 64).unwrap();
        let other = add(&mut bus, "default/other");
        bus.publish(40, 64).unwrap();
        bus.select("default/t");
        assert_eq!(bus.publish(40, 64), Err(Refusal::Overloaded));
        assert!(bus.kib() <= LIMIT / KIB);
        bus.wait(1_000);

        let start = |group| bus.node.group(group).unwrap().log().tail().start_offset();
        assert_eq!([other, bus.node.partition].map(start), [0, 0]);
        if is_temporary {
            assert_eq!(*bus.node.overflowed_queues(), BTreeSet::from([largest]));
            assert_eq!(start(largest), 0);
        } else {
            assert!((20..=30).contains(&start(largest)), "it starts at {}", start(largest));
            bus.publish(10, 64).unwrap();
        }
    }
}

#[test]
fn topics_of_one_large_message_each_do_not_keep_the_memory_of_their_broker() {
    let mut bus = Bus::new(0, false);
    for number in 0..8 {
        bus.add_topic(&format!("default/large-{number}"));
        bus.publish(1, 1_000).unwrap();
    }
    bus.select("default/t");
    assert_eq!(bus.publish(1, 500), Err(Refusal::Overloaded));
    bus.wait(1_000);
    assert_eq!(bus.publish(1, 500), Ok(()));
}

impl Bus {
    /// Creates and selects a temporary queue without a binding, in any namespace.
    fn add_queue_with(&mut self, name: &str, quota: Option<BacklogQuota>) -> RaftGroupId {
        let mut command = temporary_queue(name, BrokerId(1));
        let Some(CommandKind::DeclareQueue(queue)) = &mut command.kind else { unreachable!() };
        queue.binding = None;
        queue.subscription.backlog_quota = quota;
        self.apply(&command);
        self.select(name)
    }

    fn acknowledge_all_but_the_first(&mut self, queue: &str) {
        let subscription = self.node.metadata().subscriptions[queue].id;
        let end = self.node.replica().log().tail().high_watermark();
        let acked = vec![OffsetRange { start: 1, end }];
        let cursors = vec![CursorUpdate { subscription, acked, ..Default::default() }];
        let group = self.node.partition;
        self.node.control(Ticket(1), group, &Control { cursors, ..Default::default() });
        self.node.settle();
    }
}

#[test]
fn queues_that_refuse_publishes_leave_memory_to_other_namespaces() {
    let quota = Some(BacklogQuota { messages: 1_000, bytes: 0, refuse_publish: true });
    for kib in [64, 9_000] {
        let mut bus = Bus::new(0, false);
        for number in 0..4 {
            bus.add_queue_with(&format!("greedy/q{number}"), quota);
            assert_eq!(bus.publish(200, kib), Err(Refusal::BacklogFull));
        }

        for (name, quota) in [("modest/plain", None), ("modest/bounded", quota)] {
            bus.add_queue_with(name, quota);
            assert_eq!(bus.publish(2, 200), Ok(()));
        }
        bus.wait(2_000);
        assert!(bus.node.overflowed_queues().is_empty());
    }
}

#[test]
fn the_namespace_with_the_most_memory_yields_although_another_has_the_largest_queue() {
    let mut bus = Bus::new(0, false);
    let largest = bus.add_queue_with("modest/q", None);
    bus.publish(30, 64).unwrap();
    for number in 0..4 {
        bus.add_queue_with(&format!("greedy/q{number}"), None);
        bus.publish(22, 64).unwrap();
    }

    bus.wait(1_000);
    let overflowed = bus.node.overflowed_queues();
    assert!(overflowed.len() == 1 && !overflowed.contains(&largest), "{overflowed:?}");
}

#[test]
fn a_subscriber_has_time_to_take_a_message_that_is_larger_than_its_queue() {
    let mut bus = Bus::new(0, false);
    let group = bus.add_queue("default/q");
    for kib in [5_000, 9_000, 5_000] {
        bus.publish(1, kib).unwrap();
        bus.wait(3_000);
        bus.acknowledge("default/q");
        bus.wait(1_000);
        assert!(bus.node.overflowed_queues().is_empty());
    }

    bus.publish(1, 5_000).unwrap();
    bus.wait(7_000);
    assert_eq!(*bus.node.overflowed_queues(), BTreeSet::from([group]));
}

#[test]
fn one_held_message_does_not_fill_a_temporary_queue() {
    let mut bus = Bus::new(0, false);
    bus.add_queue("default/q");
    bus.publish(1, 1).unwrap();
    for _ in 0..1_000 {
        bus.publish(5, 2).unwrap();
        bus.acknowledge_all_but_the_first("default/q");
        assert!(bus.kib() < 600, "{} KiB", bus.kib());
    }
    bus.wait(1_000);
    assert!(bus.node.overflowed_queues().is_empty() && bus.node.start_offset() == 0);

    bus.acknowledge("default/q");
    bus.wait(1_000);
    // The records of the last acknowledgement and of the cut follow the last checkpoint.
    assert_eq!((bus.node.start_offset(), bus.kib()), (5_001, 1));
}

#[test]
fn acknowledged_messages_behind_a_held_one_do_not_count_for_the_bytes_of_a_queue() {
    let mut bus = Bus::new(0, false);
    let quota = BacklogQuota { messages: 0, bytes: 1 << 20, refuse_publish: true };
    bus.add_queue_with("default/q", Some(quota));
    bus.publish(1, 64).unwrap();
    for _ in 0..100 {
        assert_eq!(bus.publish(1, 64), Ok(()));
        bus.acknowledge_all_but_the_first("default/q");
    }

    assert_eq!(bus.publish(14, 64), Ok(()));
    assert_eq!(bus.publish(1, 64), Err(Refusal::BacklogFull));
}

/// Brokers of the partitions of the memory topic.
fn holders(world: &World) -> Vec<u64> {
    let meta = world.metadata().unwrap();
    let groups = meta.topics[MEMORY_TOPIC].groups.iter();
    groups.map(|group| meta.groups[group].replicas[0].broker).collect()
}

/// A cluster whose second broker has a temporary queue and a partition of the memory topic.
fn with_queue(seed: u64, brokers: u64) -> World {
    let mut world = World::with_memory_topic(seed, brokers);
    world.run(5_000, Faults::None);
    world.command(temporary_queue("default/q", BrokerId(2)));
    world.run(500, Faults::None);
    assert_eq!(holders(&world), [1, 2]);
    world
}

#[test]
fn a_broker_keeps_its_memory_after_a_short_silence_and_loses_it_after_a_long_one() {
    for seed in 0..4 {
        let mut world = with_queue(seed, 3);
        let before = world.metadata().unwrap();
        isolate(&mut world, BrokerId(2));
        world.run(1_500, Faults::None);
        world.settle();
        assert_eq!(world.metadata().unwrap().topics, before.topics);

        isolate(&mut world, BrokerId(2));
        world.run(6_000, Faults::None);
        assert!(!holders(&world).contains(&2));
        assert!(!world.metadata().unwrap().topics.contains_key("default/q"));
        world.finish();
        world.check_memory();
        world.check_queues();
    }
}

#[test]
fn memory_topics_do_not_hold_up_the_removal_of_a_drained_or_lost_broker() {
    for remove in [World::drain, World::lose_volume] {
        let mut world = with_queue(1, 4);
        remove(&mut world, BrokerId(2));
        world.finish();
        world.check_memory();
        let meta = world.metadata().unwrap();
        assert!(meta.broker(BrokerId(2)).is_none() && !meta.topics.contains_key("default/q"));
    }
}
