//! Describing and discarding single messages.

use super::*;

#[test]
fn discarding_a_message_in_its_backoff_frees_its_lane() {
    let mut delivery = attached(plain(Mode::Exclusive));
    (0..3).for_each(|_| delivery.feed(0, 0));
    delivery.grants(0, 100);
    assert_eq!(delivery.describe(0, 0).state, MessageState::Leased(1));

    nack(&mut delivery, range(0, 1), Some(500), 0);
    let waiting =
        MessageStatus { state: MessageState::Backoff, failures: 1, remaining_ms: Some(400) };
    assert_eq!(delivery.describe(0, 100), waiting);

    assert_eq!(delivery.discard(&[0, 0]), [range(0, 1)]);
    assert_eq!(delivery.describe(0, 100).state, MessageState::Acknowledged);
    assert_eq!(offsets(&delivery.grants(100, 100), 1), [1, 2]);
}

#[test]
fn a_message_that_is_discarded_before_it_is_read_is_never_delivered() {
    let mut delivery = attached(plain(Mode::Shared));
    delivery.discard(&[2, 0]);
    (0..2).for_each(|_| delivery.feed(0, 0));
    assert_eq!(offsets(&delivery.grants(0, 100), 1), [1, 3]);
}

#[test]
fn a_discarded_message_that_was_parked_displaces_no_other_from_a_full_backlog() {
    let mut delivery = attached(Policy { ready_max: 2, ..plain(Mode::KeyShared) });
    (0..100).for_each(|_| delivery.feed(7, 0));
    assert!(delivery.window.get(90).is_none());

    delivery.discard(&[90]);
    delivery.limit(Bound { messages_max: 99, end: 100, keep_from: 0 });
    assert_eq!(offsets(&delivery.grants(0, 100), 1), Vec::from_iter((0..90).chain(91..100)));
}
