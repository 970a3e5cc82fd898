//! Flow control of a link on which the broker sends.
//!
//! A client's credit limits the messages that it will still receive, whereas a queue's leader limits
//! the messages that a consumer holds. The leader's window is therefore the credit plus the
//! unsettled messages, and it must shrink before each settlement.

/// Limit of the messages that one link holds.
const HELD_MAX: u32 = u16::MAX as u32;

/// The credit that a client has granted on a link, and the leader's window that follows from it.
#[derive(Default)]
pub(crate) struct LinkCredit {
    remaining: u32,
    /// Counts deliveries and drained credit, and wraps around.
    delivery_count: u32,
    /// Messages that were sent and are not settled.
    held: u32,
    is_draining: bool,
    /// The window that the leader was last told.
    leader_window: u32,
}

impl LinkCredit {
    pub(crate) fn remaining(&self) -> u32 {
        self.remaining
    }

    pub(crate) fn delivery_count(&self) -> u32 {
        self.delivery_count
    }

    /// Applies the credit that the client granted at `delivery_count`. Deliveries in flight count
    /// against it.
    pub(crate) fn grant(&mut self, delivery_count: u32, credit: u32) {
        let in_flight = self.delivery_count.wrapping_sub(delivery_count);
        self.remaining = credit.saturating_sub(in_flight);
    }

    /// Counts a delivery. The caller has checked that credit remains.
    pub(crate) fn spend(&mut self) {
        self.remaining -= 1;
        self.delivery_count = self.delivery_count.wrapping_add(1);
    }

    /// Counts a delivery as unsettled until it is released.
    pub(crate) fn hold(&mut self) {
        self.held += 1;
    }

    pub(crate) fn release(&mut self, count: u32) {
        self.held -= count;
    }

    /// Withholds the credit from the leader, but keeps it for messages that are on their way.
    pub(crate) fn begin_drain(&mut self) {
        self.is_draining = true;
    }

    /// Uses up the remaining credit by advancing the delivery count.
    pub(crate) fn finish_drain(&mut self) {
        self.delivery_count = self.delivery_count.wrapping_add(self.remaining);
        self.remaining = 0;
        self.is_draining = false;
    }

    /// Returns the leader's window if it has changed since the last call.
    pub(crate) fn take_leader_update(&mut self) -> Option<u32> {
        let wanted = if self.is_draining { 0 } else { self.remaining };
        let window = self.held.saturating_add(wanted).min(HELD_MAX);
        let previous = std::mem::replace(&mut self.leader_window, window);
        (window != previous).then_some(window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WRAP: u64 = 1 << 32;

    #[derive(Clone, Debug)]
    enum Step {
        Grant { in_flight: u64, credit: u32 },
        Deliver,
        Drain,
    }

    fn credit() -> impl Strategy<Value = u32> {
        prop_oneof![4 => 0..10_u32, 1 => u32::MAX - 10..=u32::MAX]
    }

    fn step() -> impl Strategy<Value = Step> {
        let grant = |(in_flight, credit)| Step::Grant { in_flight, credit };
        prop_oneof![2 => (0..4_u64, credit()).prop_map(grant), 6 => Just(Step::Deliver), 1 => Just(Step::Drain)]
    }

    proptest! {
        #[test]
        fn credit_ends_at_the_clients_limit_while_the_delivery_count_wraps(
            start in WRAP - 20..=WRAP,
            steps in prop::collection::vec(step(), 0..100),
        ) {
            let mut link = LinkCredit { delivery_count: start as u32, ..Default::default() };
            let mut count = start;
            let mut limit = start;

            for step in steps {
                match step {
                    Step::Grant { in_flight, credit } => {
                        link.grant((count - in_flight) as u32, credit);
                        limit = count - in_flight + u64::from(credit);
                    }
                    Step::Deliver if count < limit => {
                        link.spend();
                        count += 1;
                    }
                    Step::Deliver => {}
                    Step::Drain => {
                        link.finish_drain();
                        count = count.max(limit);
                    }
                }

                prop_assert_eq!(link.delivery_count(), count as u32);
                prop_assert_eq!(u64::from(link.remaining()), limit.saturating_sub(count));
            }
        }

        #[test]
        fn the_leaders_window_is_the_bounded_sum_of_credit_and_unsettled_messages(
            held in 1..=HELD_MAX,
            credit in credit(),
        ) {
            let mut link = LinkCredit { held, ..Default::default() };
            link.grant(0, credit);

            let sum = u64::from(held) + u64::from(credit);
            prop_assert_eq!(link.take_leader_update(), Some(sum.min(HELD_MAX.into()) as u32));
            prop_assert_eq!(link.take_leader_update(), None);
        }
    }

    #[test]
    fn a_drain_stops_the_leader_but_keeps_credit_for_messages_on_their_way() {
        let mut link = LinkCredit::default();
        link.grant(0, 5);
        link.spend();
        link.hold();
        assert_eq!(link.take_leader_update(), Some(5));

        link.begin_drain();
        assert_eq!(link.take_leader_update(), Some(1));
        assert_eq!(link.remaining(), 4);

        link.finish_drain();
        link.release(1);
        assert_eq!(link.take_leader_update(), Some(0));

        link.grant(5, 3);
        assert_eq!(link.take_leader_update(), Some(3));
    }
}
