//! Precedence, purges and reclaimed leases. `model.rs` mixes the last two with all other operations.

use super::*;

fn with(precedences: &[Precedence], messages: u64) -> Delivery {
    let mut d = begin(Mode::Shared);
    for (id, precedence) in (1..).zip(precedences) {
        d.attach_with(id, &format!("c{id}"), *precedence).unwrap();
        d.credit(id, 2);
    }
    (0..messages).for_each(|_| d.feed(0, 0));
    d
}

fn receivers(d: &mut Delivery) -> Vec<ConsumerId> {
    d.grants(0, 100).iter().map(|grant| grant.consumer).collect()
}

fn has_credit(d: &Delivery, id: ConsumerId) -> bool {
    d.consumers.get(id).unwrap().credit > 0
}

fn sharing(sharing: Sharing) -> Precedence {
    Precedence { rank: 0, sharing }
}

#[test]
fn a_lower_rank_receives_only_what_the_higher_ones_cannot_take() {
    let mut d = with(&[-1, 5, 0, 5].map(|rank| Precedence { rank, ..Default::default() }), 7);
    assert_eq!(receivers(&mut d), [2, 4, 2, 4, 3, 3, 1]);
}

#[test]
fn one_consumer_is_active_and_keeps_its_leases_when_the_next_takes_over() {
    let mut d = with(&[sharing(Sharing::InTurn); 3], 9);
    assert_eq!(receivers(&mut d), [1, 1]);
    nack(&mut d, range(0, 1), Some(0), 0);
    assert_eq!(d.leased_by(1), 1, "a rejection ends no later lease");
    assert!(!d.is_ready_for(2));
    d.credit(1, 9);
    d.cancel(1);
    assert_eq!((receivers(&mut d), d.leased_by(1), d.consumer_count()), (vec![2, 2], 1, 2));
    d.leave(2);
    assert_eq!(receivers(&mut d), [3, 3]);
}

#[test]
fn a_consumer_that_must_be_alone_excludes_others_until_it_is_cancelled() {
    let held = |holder: &str| Err(ExclusiveConflict { holder: holder.into() });
    let mut d = with(&[Precedence::default()], 0);
    assert_eq!(d.attach_with(2, "c2", sharing(Sharing::Alone)), held("c1"));
    d.cancel(1);
    d.attach_with(3, "c3", sharing(Sharing::Alone)).unwrap();
    assert_eq!(d.attach(4, "c3"), held("c3"));
    d.cancel(3);
    d.attach(5, "c5").unwrap();
}

#[test]
fn a_cancelled_consumer_passes_its_lanes_on_once_it_has_settled_them() {
    for mode in [Mode::Exclusive, Mode::Failover, Mode::KeyShared] {
        let mut d = attached(plain(mode));
        d.feed(7, 0);
        assert_eq!(receivers(&mut d), [1]);
        d.cancel(1);
        d.attach(2, "b").unwrap();
        d.credit(2, 9);
        d.feed(7, 0);
        assert_eq!(receivers(&mut d), [], "{mode:?}");
        d.ack(range(0, 1));
        assert_eq!(receivers(&mut d), [2], "{mode:?}");
    }
}

#[test]
fn a_purge_spares_leases_and_dead_letters_and_reads_nothing() {
    let mut d = with(&[Precedence::default(); 2], 6);
    assert_eq!(receivers(&mut d).len(), 4);
    nack(&mut d, range(0, 1), Some(50), 0);
    d.remove_leased(range(2, 3), &Cause::Expired);
    assert_eq!(d.available(1_000), 997);
    let acked = vec![range(0, 1), range(4, 1_000)];
    assert_eq!(d.purge(1_000), Purged { messages: 997, acked });
    assert_eq!((d.available(1_000), d.leased(), d.next(), exhausted(&d).len()), (0, 2, 1_000, 1));
    assert_eq!(d.purge(1_000), Purged { messages: 0, acked: Vec::new() });
}

#[test]
fn a_reclaimed_message_is_leased_without_credit_and_not_delivered_again() {
    let mut d = with(&[Precedence::default(); 2], 3);
    d.revoke_credit(1);
    assert!(d.reclaim(1, 1, 0));
    assert_eq!(offsets(&d.grants(0, 100), 2), [0, 2]);
    assert!(!d.reclaim(1, 0, 0), "another consumer has it");
    assert_eq!(d.ack(range(1, 2)), [range(1, 2)]);
}

#[test]
fn only_a_first_delivery_is_not_marked_as_redelivered() {
    let mut d = attached(plain(Mode::Shared));
    d.assume_delivered_before(1);
    (0..3).for_each(|_| d.feed(0, 0));
    d.grants(0, 100);
    d.take_back_unsent(1, &[range(1, 2)]);
    d.take_back(1, &[range(2, 3)]);
    d.grants(0, 100);
    assert_eq!([0, 1, 2].map(|offset| d.is_redelivered(offset)), [true, false, true]);
}

#[test]
fn only_sent_messages_bring_the_turn_of_the_oldest_one_closer() {
    for backlog in 9..20 {
        let mut d = attached(Policy { priorities: true, ..plain(Mode::Shared) });
        (0..backlog).for_each(|offset| d.feed(0, u8::from(offset > 0)));

        let send_one = |_| {
            let granted = offsets(&d.grants(0, 100), 1);
            d.take_back_unsent(
                1,
                &Vec::from_iter(granted[1..].iter().map(|at| range(*at, at + 1))),
            );
            granted[0]
        };
        assert_eq!([(); 9].map(send_one), [1, 2, 3, 4, 5, 6, 7, 0, 8], "{backlog} messages");
    }
}

#[test]
fn a_message_is_in_doubt_if_its_consumer_leaves_without_releasing_it() {
    let mut d = attached(plain(Mode::Shared));
    (0..2).for_each(|_| d.feed(0, 0));
    d.grants(0, 100);
    d.take_back(1, &[range(1, 2)]);
    d.leave(1);
    assert_eq!([0, 1].map(|offset| d.is_in_doubt(offset)), [true, false]);
}

#[test]
fn a_passive_consumer_is_not_counted_and_receives_nothing() {
    let mut d = with(&[sharing(Sharing::Alone)], 3);
    d.attach_passive(2, "c2");
    d.credit(2, 9);
    assert_eq!((receivers(&mut d), d.consumer_count(), d.wants()), (vec![1, 1], 1, 0));
    d.leave(1);
    d.attach_with(3, "c3", sharing(Sharing::Alone)).unwrap();
}

#[test]
fn a_get_takes_one_message_before_all_consumers() {
    let mut d = with(&[Precedence { rank: 5, ..Default::default() }], 4);
    d.attach_passive(2, "c2");
    d.credit(2, 9);
    d.begin_get(2);
    d.begin_get(1);
    assert_eq!(receivers(&mut d), [2, 1, 1], "a subscribed consumer stays as it is");
    assert_eq!((has_credit(&d, 2), d.consumer_count()), (false, 1));
    d.cancel(2);
    d.begin_get(2);
    assert_eq!((receivers(&mut d), d.leased_by(2)), (vec![2], 2));
}

#[test]
fn a_get_that_has_ended_takes_no_later_message() {
    for mode in [Mode::Shared, Mode::Exclusive, Mode::Failover, Mode::KeyShared] {
        let mut d = begin(mode);
        d.attach_passive(1, "a");
        d.begin_get(1);
        assert_eq!((d.wants(), has_credit(&d, 1)), (1, true), "{mode:?}");
        d.cancel(1);
        d.feed(7, 0);
        assert_eq!(receivers(&mut d), [], "{mode:?}");
        d.begin_get(1);
        assert_eq!(receivers(&mut d), [1], "{mode:?}");
    }
}

#[test]
fn messages_expire_one_after_the_other_without_a_consumer() {
    let mut d = begin(Mode::Shared);
    assert_eq!(d.wants(), 0);
    d.keep_head_ready();
    for expires_ms in [10, 20] {
        assert_eq!(d.wants(), 1);
        d.feed_with(Arrival { key_hash: 0, priority: 0, bytes: 0, expires_ms });
        assert_eq!((d.wants(), d.next_expiry_ms()), (0, Some(expires_ms)));
        d.expire(expires_ms);
    }
    assert_eq!((exhausted(&d).len(), d.next_expiry_ms()), (2, None));
}

#[test]
fn held_messages_are_read_without_credit_and_reclaimed_if_they_are_ready() {
    let mut d = with(&[Precedence::default()], 0);
    d.attach_passive(2, "c2");
    d.expect_reclaims(6);
    assert_eq!(d.wants(), 6);
    (0..6).for_each(|_| d.feed(0, 0));
    assert_eq!((offsets(&d.grants(0, 100), 1), d.wants()), (vec![0, 1], 0));
    d.ack(range(0, 1));
    d.reclaim_all(2, range(0, 4), 0);
    d.reclaim_all(2, range(5, u64::MAX), 0);
    assert_eq!((d.leased_by(1), d.leased_by(2), has_credit(&d, 2)), (1, 3, false));
    d.credit(1, 9);
    assert_eq!(offsets(&d.grants(0, 100), 1), [4]);

    d.expect_reclaims(u64::MAX);
    assert!(d.wants() < d.policy.window_max(), "a claim does not exceed the window");
}

#[test]
fn a_delivery_rests_unless_it_has_a_deadline_a_backoff_or_a_dead_letter() {
    let leased = |lease| {
        let mut d = with(&[Precedence::default()], 3);
        d.set_lease(1, lease);
        assert!(d.is_at_rest());
        assert_eq!(receivers(&mut d), [1, 1]);
        d
    };
    for lease in [Lease::Deadline { ms: 100 }, Lease::WhileAttached { max_ms: 100 }] {
        let mut d = leased(lease);
        assert!(!d.is_at_rest(), "{lease:?}");
        d.ack(range(0, 2));
        assert!(d.is_at_rest(), "{lease:?}");
    }
    let mut d = leased(Lease::WhileAttached { max_ms: 0 });
    assert!(d.is_at_rest());
    nack(&mut d, range(0, 1), Some(50), 0);
    assert!(!d.is_at_rest());
    d.tick(50);
    assert!(d.is_at_rest());
    d.remove_leased(range(1, 2), &Cause::Expired);
    assert!(!d.is_at_rest());
    d.dead_letter(1);
    assert!(d.is_at_rest());
}
