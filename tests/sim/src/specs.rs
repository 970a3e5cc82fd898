//! Runs the core with arbitrary values in topics and subscriptions. Entry points check bounds, but
//! with any value, no function may panic and no record may be deleted early.

use crate::single::{self, Single};
use weir_core::delivery::{Delivery, Return};
use weir_core::effects::Now;
use weir_core::limits::Limits;
use weir_core::machine::metadata::command::{ApplyTopic, CommandKind};
use weir_core::machine::metadata::plan;
use weir_core::machine::metadata::state::{Broker, MetadataState, SubscriptionSpec, TopicSpec};
use weir_core::machine::partition::cursor::{Cursor, OffsetRange};
use weir_core::rate::Bucket;
use weir_core::schedule::{Schedule, Scheduled};

/// Start of the node, ms since the epoch.
const BEGIN_MS: u64 = 1_700_000_000_000;
/// Ticks of a run. Retention is checked several times within them.
const TICKS: u64 = 260;
/// Upper bound of the bytes that a run writes.
const WRITTEN_MAX: u64 = 1 << 20;
/// Number of messages that are delivered.
const MESSAGES: u64 = 40;

/// Runs metadata, retention, delivery, rate limit and schedule with these specs.
///
/// # Panics
/// If one of them panics, or if a record is removed that the topic's retention keeps.
pub fn run(topic: &TopicSpec, subscription: &SubscriptionSpec) {
    let mut meta =
        MetadataState::form("c", &[Broker { id: 1, name: "b-1".to_owned(), ..Default::default() }]);
    // Without a placement this is refused, which must not panic either.
    let declared =
        ApplyTopic { name: "default/declared".into(), spec: topic.clone(), ..Default::default() };
    let _ = meta.apply(&CommandKind::ApplyTopic(declared).into());
    meta.apply(&single::topic("default/t", 1, topic.clone())).expect("one partition was placed");
    retain(&meta, topic);
    meta.apply(&single::subscription(subscription.clone())).expect("its topic exists");
    plan::plan(&meta, &Default::default(), &Default::default());
    retain(&meta, topic);
    deliver(subscription);
    limit(subscription);
    schedule(&[
        subscription.start_ms.unwrap_or(0),
        subscription.ack_deadline_ms,
        topic.retention_ms,
    ]);
}

/// Runs a single node, and checks that retention removes only what is too old or too much.
fn retain(meta: &MetadataState, spec: &TopicSpec) {
    let limits = Limits { checkpoint_bytes: 1_000, ..Limits::default() };
    let at = |tick: u64| Now { mono_ms: tick * 50, log_ms: BEGIN_MS + tick * 50 };
    let mut node = Single::new(1, meta, limits, at(0));
    for tick in 1..TICKS {
        node.tick(at(tick));
        node.produce(tick, 1, &[7; 100]);
        node.settle();
    }
    let written = node.replica().log().tail().end_offset();
    let start = node.start_offset();
    assert!(written > 100, "{written} records were written");
    let old = spec.retention_ms > 0 && spec.retention_ms <= TICKS * 50;
    let large = spec.retention_bytes > 0 && spec.retention_bytes <= WRITTEN_MAX;
    assert!(start == 0 || old || large, "{start} records were removed that {spec:?} keeps");
}

/// Delivers messages to two consumers, which acknowledge them, negatively acknowledge them, extend
/// leases or let them expire, with the largest numbers that a request can contain.
fn deliver(spec: &SubscriptionSpec) {
    let mut delivery = Delivery::new(spec.policy(), Cursor::at(0));
    let mut now_ms = BEGIN_MS;
    for consumer in 1..3 {
        let _ = delivery.attach(consumer, &format!("consumer-{consumer}"));
        delivery.credit(consumer, u64::MAX);
    }
    for at in 0..MESSAGES {
        delivery.wants();
        delivery.feed(at % 5, (at % 12) as u8);
        let grants = delivery.grants(now_ms, 3);
        for grant in grants {
            let range = OffsetRange::one(grant.offset);
            match grant.offset % 4 {
                0 => drop(delivery.ack(range)),
                1 => {
                    let delay_ms = [None, Some(0), Some(u64::MAX)][(at % 3) as usize];
                    delivery.give_back(vec![(range, Return::Failed { delay_ms })], now_ms);
                }
                2 => delivery.extend(OffsetRange { start: 0, end: u64::MAX }, u64::MAX, now_ms),
                _ => {}
            }
        }
        now_ms = now_ms.saturating_add(1 << (at + 8).min(62));
        delivery.tick(now_ms);
        let exhausted: Vec<u64> = delivery.exhausted(0).map(|e| e.offset).collect();
        for offset in exhausted {
            delivery.dead_letter(offset);
        }
        delivery.take_failed();
    }
    delivery.tick(u64::MAX);
    delivery.detach(1);
    assert!(delivery.cursor().position() <= MESSAGES);
}

/// Takes far more tokens than the declared rate gives.
fn limit(spec: &SubscriptionSpec) {
    for (per_second, burst) in
        [(spec.messages_per_second, spec.burst_messages), (spec.bytes_per_second, 0)]
    {
        let mut bucket = Bucket::new(per_second, burst, 0);
        for now_ms in [0, 1, 1_000, BEGIN_MS, u64::MAX] {
            let there = bucket.available(now_ms);
            bucket.take(there);
            bucket.take(u64::MAX);
            bucket.wait_ms();
            bucket.give(burst);
        }
    }
}

/// Schedules messages at these times and next to them.
fn schedule(times: &[u64]) {
    let mut schedule = Schedule::new(4);
    for (offset, due) in
        times.iter().flat_map(|t| [*t, t.wrapping_sub(1), t.wrapping_add(1), u64::MAX]).enumerate()
    {
        let offset = offset as u64;
        schedule.add(Scheduled { due_ms: due, first_offset: offset, offset });
    }
    for now_ms in [0, BEGIN_MS, u64::MAX - 1, u64::MAX] {
        schedule.take_due(now_ms, 3);
        schedule.next_due_ms();
    }
}
