//! Dead letters and results at the partition that stores them, which here is also their source.

use super::*;
use weir_core::machine::channel::Source;
use weir_core::machine::partition::origins::Origin;

fn is_taken(node: &mut Single, source: Source, offset: u64) -> bool {
    let stamp = Origin { source, offset }.stamp(LEVEL_MAX);
    node.produce_batch(Ticket(1), synthetic(1, Some(stamp), b"result").into());
    match node.settle().into_iter().find(|(ticket, _)| *ticket == Ticket(1)) {
        Some((_, Reply::Published { .. })) => true,
        Some((_, Reply::Refused(Refusal::Sequence(_)))) => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_report_refuses_only_messages_that_are_acknowledged_since_the_same_seek() {
    let mut meta = formed(1, TopicSpec::default());
    meta.feature_level = LEVEL_MAX.stored();
    meta.apply(&subscription(SubscriptionSpec::default())).unwrap();
    let mut node = start(1, &meta, Limits::default());
    node.pass_time(1, 2_000);
    let (group, subscription) = (node.partition, meta.subscriptions["default/s"].id);
    let source = Source { subscription, group: group.0, seeks: 1, is_result: true };
    let change = |node: &mut Single, update| {
        let cursors = vec![CursorUpdate { subscription, ..update }];
        node.control(Ticket::NO_REPLY, group, &Control { cursors, ..Default::default() });
        node.settle();
        node.report_settled(source, group);
        node.settle();
    };
    node.produce(2, 20, b"task");
    assert!(is_taken(&mut node, source, 19));

    let acked = vec![OffsetRange { start: 0, end: 2 }, OffsetRange::one(3)];
    change(&mut node, CursorUpdate { acked, ..Default::default() });
    assert_eq!([1, 2, 3].map(|offset| is_taken(&mut node, source, offset)), [false, true, false]);
    assert!(is_taken(&mut node, Source { is_result: false, ..source }, 1));

    change(&mut node, CursorUpdate { seek: Some(10), ..Default::default() });
    assert!(is_taken(&mut node, Source { seeks: 2, ..source }, 1));
    node.restart(at(3_000));
    node.pass_time(3_000, 5_000);
    assert_eq!([0, 4].map(|offset| is_taken(&mut node, source, offset)), [false, true]);
}

/// Its message would be acknowledged, and the first result could still be lost.
#[test]
fn a_different_result_is_not_dropped_before_the_first_one_is_committed() {
    let source = Source { subscription: 7, group: 8, seeks: 1, is_result: true };
    let origin = Origin { source, offset: 5 };
    for stamp in [origin.stamp(LEVEL_MAX), origin.producer()] {
        let mut first = First::leading(Limits::default());
        let result = |records| synthetic(records, Some(stamp), b"result").into();
        let second = |first: &mut First| {
            first.node.produce_batch(Ticket(2), result(2));
            first.node.settle().pop().unwrap().1
        };
        first.node.produce_batch(Ticket(1), result(1));
        assert_eq!(second(&mut first), Reply::Refused(Refusal::Overloaded), "{stamp:?}");
        let index = first.replica().last_index();
        first.react_to(1, MessageType::MsgAppendResponse, index);
        assert!(matches!(second(&mut first), Reply::Refused(Refusal::Sequence(_))), "{stamp:?}");
    }
}
