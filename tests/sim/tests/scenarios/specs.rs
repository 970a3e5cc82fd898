//! No value in the spec of a topic or subscription makes the core panic or delete a record early.

use proptest::prelude::*;
use weir_core::machine::metadata::state::{Push, SubscriptionSpec, TopicSpec};
use weir_sim::specs;

/// Numbers at the limits of their types, and arbitrary ones.
fn number() -> impl Strategy<Value = u64> {
    let edges = (0u32..64, -2i64..3).prop_map(|(bit, by)| (1u64 << bit).wrapping_add_signed(by));
    prop_oneof![
        edges,
        Just(0),
        Just(u64::MAX),
        Just(i64::MAX as u64),
        Just((i64::MAX as u64).wrapping_mul(1_000)),
        any::<u64>()
    ]
}

fn small() -> impl Strategy<Value = u32> {
    prop_oneof![0u32..20, Just(u32::MAX), any::<u32>()]
}

prop_compose! {
    fn topic()(
        partitions in small(), replicas in small(),
        retention_ms in number(), retention_bytes in number(),
        message_bytes_max in small(), quorum_memory in any::<bool>(),
        publish_bytes_per_second in number(), log_append_time in any::<bool>(),
    ) -> TopicSpec {
        TopicSpec {
            partitions, replicas, retention_ms, retention_bytes, message_bytes_max, quorum_memory,
            publish_bytes_per_second, log_append_time, ..Default::default()
        }
    }
}

prop_compose! {
    fn subscription()(
        (start, mode) in (0i32..3, -1i32..5),
        (deliveries_max, in_flight_max, in_flight_consumer_max) in (small(), small(), small()),
        (ack_deadline_ms, backoff_min_ms, backoff_max_ms) in (number(), number(), number()),
        (messages_per_second, bytes_per_second, burst_messages) in (number(), number(), number()),
        start_ms in proptest::option::of(number()),
        (priorities, concurrency, timeout_ms) in (any::<bool>(), small(), number()),
    ) -> SubscriptionSpec {
        let endpoint = "http://mail/".into();
        let push = Some(Push { endpoint, concurrency, timeout_ms, ..Default::default() });
        SubscriptionSpec {
            start, ack_deadline_ms, mode, backoff_min_ms, backoff_max_ms, in_flight_max,
            deliveries_max, messages_per_second, bytes_per_second, burst_messages,
            in_flight_consumer_max, priorities, push, start_ms, ..Default::default()
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..Default::default() })]

    #[test]
    fn no_spec_makes_the_core_panic_or_delete_a_record_early(
        topic in topic(), subscription in subscription()
    ) {
        specs::run(&topic, &subscription);
    }
}

/// A conversion that wraps makes a fraction of a second of some of these values.
#[test]
fn an_endless_retention_keeps_everything() {
    for retention_ms in [u64::MAX, (i64::MAX as u64).wrapping_mul(1_000), i64::MAX as u64] {
        let topic = TopicSpec { retention_ms, retention_bytes: u64::MAX, ..Default::default() };
        specs::run(&topic, &SubscriptionSpec::default());
    }
}
