//! Priorities in backlogs that are longer than the window.

use super::*;

fn backlog(ready_max: u64, priorities: &[u8]) -> Delivery {
    let mut d = attached(Policy { priorities: true, ready_max, ..plain(Mode::Shared) });
    for priority in priorities {
        assert!(d.wants() > 0);
        d.feed(0, *priority);
    }
    d
}

#[test]
fn an_urgent_message_is_first_behind_any_backlog_which_stays_outside_the_window() {
    let mut priorities = vec![1; 250_000];
    priorities.push(9);
    let mut d = backlog(20_000, &priorities);

    assert_eq!(d.window.len(), PRIORITY_AHEAD + 1);
    assert_eq!(offsets(&d.grants(0, 2), 1), [250_000, 0]);
}

proptest! {
    #[test]
    fn parking_changes_no_order(priorities in prop::collection::vec(0..=PRIORITY_MAX, 0..200)) {
        let order = |ready_max| backlog(ready_max, &priorities).grants(0, 1_000);
        prop_assert_eq!(order(3), order(20_000));
    }

    #[test]
    fn a_selector_finds_parked_messages(priorities in prop::collection::vec(0u8..10, 100)) {
        let mut d = backlog(3, &priorities);
        d.make_selective(1).unwrap();

        let mut received = Vec::new();
        while d.may_receive(1, 100) {
            while let Some(offset) = d.unjudged(1) {
                d.judge(1, offset, offset % 7 == 6);
            }
            d.unpark_for_selectors();
            received.extend(offsets(&d.grants(0, 1_000), 1));
        }

        received.sort_unstable();
        prop_assert_eq!(received, Vec::from_iter((6..100).step_by(7)));
    }

    #[test]
    fn parked_messages_are_reclaimed(priorities in prop::collection::vec(0u8..10, 100)) {
        let mut d = backlog(3, &priorities);
        d.expect_reclaims(90);
        d.unpark_for_reclaims([range(70, 90)]);
        d.reclaim_all(1, range(70, 90), 0);
        prop_assert_eq!(d.leased_by(1), 20);
    }
}
