//! A message that no handler saw costs no delivery attempt.

use super::*;

/// Consumer 1 holds three messages, and has started with the first at 50 ms.
fn prefetched(reports_starts: bool) -> Delivery {
    let mut d = attached(plain(Mode::Shared));
    if reports_starts {
        d.expect_start_reports(1);
    }
    (0..3).for_each(|_| d.feed(0, 0));
    assert_eq!(d.grants(0, 100).len(), 3);
    d.start(range(0, 1), 50);
    d
}

fn failed(d: &mut Delivery) -> Vec<u64> {
    d.take_failed().iter().map(|failed| failed.offset).collect()
}

#[test]
fn an_expired_lease_counts_only_if_it_was_started_and_its_deadline_runs_from_then() {
    let mut d = prefetched(true);
    d.start(range(0, 1), 99);
    d.tick(100);
    assert_eq!((d.leased(), failed(&mut d)), (1, vec![]));
    d.tick(150);
    assert_eq!((d.leased(), failed(&mut d)), (0, vec![0]));
    assert_eq!(d.grants(150, 100).len(), 3);
    d.tick(250);
    assert_eq!((d.leased(), failed(&mut d)), (0, vec![]), "each lease needs its own report");
}

#[test]
fn a_lost_connection_counts_only_started_messages() {
    for (reports_starts, counted) in [(false, vec![0, 1, 2]), (true, vec![0])] {
        let mut d = prefetched(reports_starts);
        d.detach(1);
        assert_eq!(failed(&mut d), counted, "reports starts: {reports_starts}");
    }
}

#[test]
fn a_start_must_be_confirmed_only_after_a_lease_that_expired_or_lost_its_connection() {
    for mode in [Mode::Shared, Mode::KeyShared, Mode::Exclusive, Mode::Failover] {
        for (end, deliveries_max, expected) in
            [("lose", 0, true), ("expire", 5, true), ("expire", 0, false), ("leave", 5, false)]
        {
            let mut d = Delivery::new(Policy { deliveries_max, ..plain(mode) }, Cursor::at(0));
            let attach = |d: &mut Delivery, id| {
                d.attach(id, "consumer").unwrap();
                d.expect_start_reports(id);
                d.credit(id, 100);
            };
            attach(&mut d, 1);
            (0..2).for_each(|_| d.feed(7, 0));
            assert_eq!(d.grants(0, 100).len(), 2);
            assert!(!d.needs_confirmed_start(range(0, 2)), "{mode:?}");
            match end {
                "lose" => d.detach(1),
                "expire" => drop(d.tick(100)),
                _ => {}
            }
            d.leave(1);
            attach(&mut d, 2);
            d.feed(7, 0);
            assert_eq!((d.grants(100, 100).len(), failed(&mut d)), (3, vec![]));
            let needs = [0, 1, 2].map(|at| d.needs_confirmed_start(range(at, at + 1)));
            assert_eq!(needs, [expected, expected, false], "{mode:?}, {end}");
        }
    }
}

#[test]
fn messages_are_suspect_until_they_are_finished() {
    let mut d = attached(Policy { deliveries_max: 5, ..plain(Mode::Shared) });
    (0..2).for_each(|_| d.feed(0, 0));
    assert_eq!((d.grants(0, 100).len(), d.has_suspects()), (2, false));
    d.detach(1);
    d.ack(range(0, 1));
    assert!(d.has_suspects());
    d.advance_to(2);
    assert!(!d.has_suspects());
}

proptest! {
    /// Consumers prefetch everything and report no starts. One that works in parallel crashes
    /// before it has acknowledged anything that came with the poison.
    #[test]
    fn only_the_message_that_crashes_consumers_reaches_its_delivery_limit(
        mode in prop::sample::select(vec![Mode::Shared, Mode::KeyShared]),
        deliveries_max in 1u32..8,
        poisons in prop::collection::btree_set(0u64..20, 1..4),
        is_parallel: bool,
    ) {
        let mut d = Delivery::new(Policy { deliveries_max, ..plain(mode) }, Cursor::at(0));
        (0..20).for_each(|key| d.feed(key, 0));

        for id in 1..60 {
            d.attach(id, "worker").unwrap();
            d.credit(id, 1_000);
            loop {
                let held = offsets(&d.grants(0, 100), id);
                let crash = held.iter().position(|offset| poisons.contains(offset));
                let handled = crash.map_or(held.len(), |at| if is_parallel { 0 } else { at });
                for offset in &held[..handled] {
                    d.ack(OffsetRange::one(*offset));
                }
                if crash.is_some() || held.is_empty() {
                    break;
                }
            }
            d.detach(id);
        }

        prop_assert_eq!(d.available(20), 0);
        prop_assert_eq!(BTreeSet::from_iter(d.exhausted(0).map(|dead| dead.offset)), poisons);
    }
}

#[test]
fn a_consumer_that_settles_in_batches_is_held_back_only_for_a_while() {
    let mut d = attached(Policy { deliveries_max: 2, ..plain(Mode::Shared) });
    (0..3).for_each(|_| d.feed(0, 0));
    d.grants(0, 100);
    d.detach(1);

    d.attach(2, "b").unwrap();
    d.set_lease(2, Lease::WhileAttached { max_ms: 0 });
    d.credit(2, 100);
    assert_eq!(offsets(&d.grants(0, 100), 2), [0]);
    assert!(!d.is_at_rest() && d.may_receive(2, 3));

    d.tick(suspects::ISOLATION_MS_MAX);
    assert_eq!(offsets(&d.grants(suspects::ISOLATION_MS_MAX, 100), 2), [1, 2]);
    d.detach(2);
    assert_eq!(exhausted(&d), [Failed { offset: 0, deliveries: 2 }]);
}

#[test]
fn one_message_in_each_partition_reaches_each_idle_consumer() {
    let receivers = |partition| {
        let mut d = begin(Mode::Shared);
        d.stagger(partition);
        for id in 1..=3 {
            d.attach(id, "worker").unwrap();
            d.credit(id, 1);
        }
        [(); 2].map(|()| {
            d.feed(0, 0);
            d.grants(0, 100)[0].consumer
        })
    };
    assert_eq!([0, 1, 2, 3].map(receivers), [[1, 2], [2, 3], [3, 1], [1, 2]]);
}
