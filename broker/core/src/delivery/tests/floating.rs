//! Consumers whose credit floats between partitions.

use super::*;
use crate::delivery::floating::TURN_KEPT_MS;

fn floating(policy: Policy) -> Delivery {
    let mut d = attached(policy);
    d.set_outstanding(1, Outstanding { messages: 0, bytes: 0 });
    d.set_credit_mode(1, CreditMode::Floating);
    d
}

#[test]
fn a_message_is_read_for_a_consumer_without_credit_and_leased_once_it_has_some() {
    for mode in [Mode::Shared, Mode::KeyShared, Mode::Exclusive, Mode::Failover] {
        let mut d = floating(plain(mode));
        assert!(d.wants() > 0 && !d.needs_credit(1), "{mode:?}");
        d.feed(7, 0);
        assert!(d.grants(0, 100).is_empty() && d.needs_credit(1), "{mode:?}");

        d.set_outstanding(1, Outstanding { messages: 1, bytes: 0 });
        assert_eq!(offsets(&d.grants(0, 100), 1), [0]);
        assert!(d.wants() > 0 && !d.needs_credit(1), "{mode:?}");

        d.leave(1);
        assert_eq!(d.consumers.floating(), 0);
    }
}

#[test]
fn a_partition_asks_for_no_credit_that_it_could_not_use() {
    let shared = plain(Mode::Shared);
    for policy in [
        Policy { leased_by_consumer_max: 1, ..shared },
        Policy { leased_max: 1, ..shared },
        Policy { paused: true, ..shared },
    ] {
        let mut d = floating(policy);
        d.set_outstanding(1, Outstanding { messages: 1, bytes: 0 });
        (0..2).for_each(|_| d.feed(0, 0));
        d.grants(0, 100);
        assert!(!d.needs_credit(1) && !d.may_receive(1, 2), "{policy:?}");
    }

    let mut d = floating(plain(Mode::Failover));
    d.attach(2, "standby").unwrap();
    d.set_credit_mode(2, CreditMode::Floating);
    d.feed(0, 0);
    assert_eq!([1, 2].map(|id| d.needs_credit(id)), [true, false]);
}

/// The floating consumer 1, and the consumer 2 with credit, beside three messages.
fn with_rival(rank: i32) -> Delivery {
    let mut d = floating(plain(Mode::Shared));
    d.attach_with(2, "rival", Precedence { rank, ..Default::default() }).unwrap();
    d.credit(2, 10);
    (0..3).for_each(|_| d.feed(0, 0));
    d
}

#[test]
fn a_consumer_keeps_its_turn_and_its_rank_while_its_credit_is_on_its_way() {
    for (rank, taken_by_rival) in [(-1, 0), (0, 2), (1, 3)] {
        let mut d = with_rival(rank);
        assert_eq!(d.grants(0, 100).len(), taken_by_rival, "rank {rank}");
        assert!(d.grants(1, 100).is_empty());

        d.set_outstanding(1, Outstanding { messages: 1, bytes: 0 });
        d.set_credit_mode(1, CreditMode::Exhausted);
        let grants = d.grants(2, 100);
        assert_eq!(offsets(&grants, 1).len(), usize::from(rank < 1), "rank {rank}");
        assert!(!d.has_ready());
    }
}

#[test]
fn a_consumer_whose_credit_does_not_come_delays_the_others_once() {
    let mut d = with_rival(-1);
    assert!(d.grants(0, 100).is_empty());
    assert_eq!(offsets(&d.grants(TURN_KEPT_MS, 100), 2), [0, 1, 2]);

    d.feed(0, 0);
    assert_eq!(offsets(&d.grants(TURN_KEPT_MS, 100), 2), [3]);
}

#[test]
fn a_selector_is_applied_without_credit() {
    let mut d = floating(plain(Mode::Shared));
    d.make_selective(1).unwrap();
    (0..2).for_each(|_| d.feed(0, 0));

    for (offset, is_wanted) in [(0, false), (1, true)] {
        assert_eq!(d.unjudged(1), Some(offset));
        d.judge(1, offset, is_wanted);
        assert_eq!(d.needs_credit(1), is_wanted);
    }
}

#[test]
fn drains_and_bounds_wait_only_while_credit_may_come() {
    let mut d = floating(plain(Mode::Shared));
    assert!(d.may_receive(1, 1) && !d.may_receive(1, 0));
    d.feed(0, 0);
    assert!(d.has_room() && d.may_receive(1, 1));
    assert!(d.awaited(1, true) > 0 && d.awaited(1, false) == 0);

    d.set_credit_mode(1, CreditMode::Exhausted);
    assert!(d.needs_credit(1) && !d.has_room() && !d.may_receive(1, 1));
    assert_eq!(d.awaited(1, true), 0);
}
