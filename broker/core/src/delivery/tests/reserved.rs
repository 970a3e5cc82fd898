//! Messages that transactions have reserved.

use super::*;
use crate::machine::coordinator::transactions::records::ConflictKind;

const MODES: [Mode; 4] = [Mode::Exclusive, Mode::Failover, Mode::Shared, Mode::KeyShared];

/// A delivery whose consumer holds offsets 0 to 2, which have one key.
fn leased(mode: Mode) -> Delivery {
    let mut d = attached(plain(mode));
    (0..3).for_each(|_| d.feed(7, 0));
    assert_eq!(offsets(&d.grants(0, 100), 1), [0, 1, 2]);
    d
}

#[test]
fn only_leased_messages_are_reserved_once_and_all_or_none() {
    for mode in MODES {
        let mut d = leased(mode);
        d.ack(range(0, 1));
        assert_eq!(d.reserve(&[range(0, 2)]), Err((0, ConflictKind::Acknowledged)));
        assert_eq!(d.reserve(&[range(1, 4)]), Err((3, ConflictKind::NotLeased)));
        assert_eq!(d.reserve(&[range(1, 2)]), Ok(()));
        assert_eq!(d.reserve(&[range(2, 3), range(1, 2)]), Err((1, ConflictKind::Reserved)));
        d.release(&[range(1, 2)], |_| true);
        assert_eq!(d.reserve(&[range(2, 3)]), Ok(()));
    }
}

#[test]
fn a_reserved_message_is_neither_settled_nor_delivered_until_its_release() {
    for (mode, commits) in MODES.into_iter().flat_map(|mode| [(mode, true), (mode, false)]) {
        let mut d = leased(mode);
        d.reserve(&[range(0, 3)]).unwrap();
        assert_eq!(d.ack(range(0, 3)), []);
        nack(&mut d, range(0, 3), Some(0), 0);
        d.limit(Bound { messages_max: 0, end: 3, keep_from: 3 });
        d.tick(1_000);
        assert_eq!((d.grants(1_000, 100).len(), d.cursor().position()), (0, 0), "{mode:?}");
        d.release(&[range(0, 3)], |_| commits);
        let again = Vec::from_iter(d.grants(1_000, 100).iter().map(|g| g.delivery_attempt));
        let wanted = if commits { (vec![], 3) } else { (vec![1; 3], 0) };
        assert_eq!((again, d.cursor().position()), wanted, "{mode:?}");
    }
}

#[test]
fn an_abort_delivers_a_lane_again_in_its_order() {
    for mode in [Mode::Exclusive, Mode::KeyShared] {
        let mut d = leased(mode);
        d.reserve(&[range(1, 2)]).unwrap();
        d.release(&[range(1, 2)], |_| false);
        assert_eq!(offsets(&d.grants(0, 100), 1), [1, 2], "{mode:?}");
    }
}

#[test]
fn a_new_leader_withholds_what_its_log_has_reserved() {
    for (mode, before) in [(Mode::Shared, vec![0, 2]), (Mode::Exclusive, vec![0])] {
        let mut d = attached(plain(mode));
        d.restore_reserved(&[range(1, 2)]);
        (0..3).for_each(|_| d.feed(7, 0));
        let mut all = offsets(&d.grants(0, 100), 1);
        assert_eq!(all, before, "{mode:?}");
        d.release(&[range(1, 2)], |_| true);
        all.extend(offsets(&d.grants(0, 100), 1));
        assert_eq!(all, [0, 2], "{mode:?}");
    }
}

#[test]
fn no_transaction_overtakes_an_undecided_one_of_its_key() {
    let mut d = attached(plain(Mode::KeyShared));
    for key in [7, 7, 8] {
        d.feed(key, 0);
    }
    d.grants(0, 100);
    d.reserve(&[range(0, 1)]).unwrap();

    assert_eq!(d.reserve(&[range(1, 2)]), Err((1, ConflictKind::Reserved)));
    assert_eq!(d.reserve(&[range(2, 3)]), Ok(()), "another key");
    d.release(&[range(0, 1)], |_| false);
    assert_eq!(d.reserve(&[range(1, 2)]), Err((1, ConflictKind::NotLeased)));
}
