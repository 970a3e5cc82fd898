//! Flow control of a session: which frames the client's window admits, and which must wait.
//! Transfer ids and delivery ids have 32 bits on the wire, and wrap around.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

struct Queued<F> {
    handle: u32,
    is_transfer: bool,
    frame: F,
}

/// The counters of a session, and the backlog of frames `F` that wait for the client's window.
pub(crate) struct SessionWindow<F> {
    next_incoming_id: u32,
    next_outgoing_id: u32,
    /// The number of further transfers that the client accepts.
    remaining: u32,
    /// Delivery numbers never wrap. Their low 32 bits are the delivery ids.
    next_delivery_number: u64,
    backlog: VecDeque<Queued<F>>,
}

impl<F> SessionWindow<F> {
    /// The size of a backlog entry, without the memory that its frame points to.
    pub(crate) const ENTRY_BYTES: usize = size_of::<Queued<F>>();

    /// Starts with the id of the client's first transfer and the size of its incoming window.
    pub(crate) fn new(next_incoming_id: u32, size: u32) -> Self {
        Self {
            next_incoming_id,
            next_outgoing_id: 0,
            remaining: size,
            next_delivery_number: 0,
            backlog: VecDeque::new(),
        }
    }

    pub(crate) fn next_incoming_id(&self) -> u32 {
        self.next_incoming_id
    }

    /// Counts a transfer from the client.
    pub(crate) fn count_incoming(&mut self) {
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
    }

    /// The `next-outgoing-id` for a `flow`. If its link has a backlog, the `flow` is queued too, so
    /// the client sees it after all transfers that are queued now.
    pub(crate) fn next_outgoing_id(&self, handle: Option<u32>) -> u32 {
        if !handle.is_some_and(|handle| self.has_backlog_of(handle)) {
            return self.next_outgoing_id;
        }

        let transfers = self.backlog.iter().filter(|queued| queued.is_transfer).count();
        self.next_outgoing_id.wrapping_add(transfers as u32)
    }

    /// Applies the client's window, which starts at `first_id`. Transfers in flight count against it.
    pub(crate) fn update(&mut self, first_id: u32, size: u32) {
        let in_flight = self.next_outgoing_id.wrapping_sub(first_id);
        self.remaining = size.saturating_sub(in_flight);
    }

    /// Counts a transfer if it can be sent now. Otherwise returns false, and the caller queues it.
    pub(crate) fn try_send_transfer(&mut self) -> bool {
        let can_send = self.remaining > 0 && self.backlog.is_empty();
        if can_send {
            self.count_outgoing();
        }
        can_send
    }

    fn count_outgoing(&mut self) {
        self.remaining -= 1;
        self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);
    }

    pub(crate) fn queue_transfer(&mut self, handle: u32, frame: F) {
        self.backlog.push_back(Queued { handle, is_transfer: true, frame });
    }

    /// Queues a frame that needs no room in the window, but must not overtake its link's transfers.
    pub(crate) fn queue_control(&mut self, handle: u32, frame: F) {
        self.backlog.push_back(Queued { handle, is_transfer: false, frame });
    }

    /// Takes the oldest queued frame if the window admits it, and counts it as sent.
    pub(crate) fn pop_sendable(&mut self) -> Option<F> {
        let queued = self.backlog.pop_front_if(|next| !next.is_transfer || self.remaining > 0)?;
        if queued.is_transfer {
            self.count_outgoing();
        }
        Some(queued.frame)
    }

    pub(crate) fn last_queued(&mut self) -> Option<&mut F> {
        self.backlog.back_mut().map(|queued| &mut queued.frame)
    }

    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    pub(crate) fn has_backlog_of(&self, handle: u32) -> bool {
        self.backlog.iter().any(|queued| queued.handle == handle)
    }

    /// Returns the number of a new delivery.
    pub(crate) fn begin_delivery(&mut self) -> u64 {
        let number = self.next_delivery_number;
        self.next_delivery_number += 1;
        number
    }

    /// The latest delivery number with this id, up to that of the next delivery.
    pub(crate) fn delivery_number(&self, id: u32) -> Option<u64> {
        let age = (self.next_delivery_number as u32).wrapping_sub(id);
        self.next_delivery_number.checked_sub(age.into())
    }

    /// The delivery numbers for the id range of a `disposition`.
    pub(crate) fn delivery_numbers(&self, first: u32, last: u32) -> Option<RangeInclusive<u64>> {
        let start = self.delivery_number(first)?;
        Some(start..=start + u64::from(last.wrapping_sub(first)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WRAP: u64 = 1 << 32;

    #[derive(Clone, Debug)]
    enum Step {
        Transfer { handle: u32 },
        Flow { handle: u32 },
        Update { in_flight: u64, size: u32 },
    }

    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Frame {
        Transfer { id: u64 },
        Flow { next_outgoing_id: u32 },
    }

    fn step() -> impl Strategy<Value = Step> {
        let size = prop_oneof![9 => 0..8_u32, 1 => Just(u32::MAX)];
        prop_oneof![
            3 => (0..3_u32).prop_map(|handle| Step::Transfer { handle }),
            1 => (0..3_u32).prop_map(|handle| Step::Flow { handle }),
            1 => (0..4_u64, size).prop_map(|(in_flight, size)| Step::Update { in_flight, size }),
        ]
    }

    /// Plays the steps against a client that counts in 64 bits.
    fn check_against_client(start: u64, steps: Vec<Step>) {
        let mut window =
            SessionWindow { next_outgoing_id: start as u32, ..SessionWindow::new(0, 0) };
        let mut produced = start;
        let mut received = start;
        let mut limit = start;

        for step in steps {
            let mut sent = Vec::new();
            match step {
                Step::Transfer { handle } => {
                    let frame = Frame::Transfer { id: produced };
                    produced += 1;
                    if window.try_send_transfer() {
                        sent.push(frame);
                    } else {
                        window.queue_transfer(handle, frame);
                    }
                }
                Step::Flow { handle } => {
                    let frame =
                        Frame::Flow { next_outgoing_id: window.next_outgoing_id(Some(handle)) };
                    if window.has_backlog_of(handle) {
                        window.queue_control(handle, frame);
                    } else {
                        sent.push(frame);
                    }
                }
                Step::Update { in_flight, size } => {
                    let first_id = received - in_flight;
                    limit = first_id + u64::from(size);
                    window.update(first_id as u32, size);
                    sent.extend(std::iter::from_fn(|| window.pop_sendable()));
                }
            }

            for frame in sent {
                match frame {
                    Frame::Transfer { id } => {
                        assert_eq!(id, received, "transfers keep their order");
                        assert!(id < limit, "the window is respected");
                        received += 1;
                    }
                    Frame::Flow { next_outgoing_id } => {
                        assert_eq!(next_outgoing_id, received as u32)
                    }
                }
            }
            assert!(received >= produced.min(limit), "no transfer waits while the window is open");
            assert_eq!(window.has_backlog(), received < produced);
            assert_eq!(window.next_outgoing_id(None), received as u32);
        }
    }

    proptest! {
        #[test]
        fn transfers_fill_the_window_in_order_while_their_ids_wrap(
            start in WRAP - 20..=WRAP,
            steps in prop::collection::vec(step(), 0..100),
        ) {
            check_against_client(start, steps);
        }

        #[test]
        fn incoming_transfer_ids_wrap(start in WRAP - 20..WRAP, count in 0..40_u64) {
            let mut window = SessionWindow::<()>::new(start as u32, 0);
            for _ in 0..count {
                window.count_incoming();
            }
            prop_assert_eq!(window.next_incoming_id(), (start + count) as u32);
        }

        #[test]
        fn a_range_of_wrapped_ids_finds_its_deliveries(
            wraps in 1..4_u64,
            first in 0..30_usize,
            further in 0..30_usize,
        ) {
            let mut window = SessionWindow::<()>::new(0, 0);
            window.next_delivery_number = wraps * WRAP - 20;
            let numbers = Vec::from_iter((0..60).map(|_| window.begin_delivery()));

            let range = numbers[first]..=numbers[first + further];
            let found = window.delivery_numbers(*range.start() as u32, *range.end() as u32);
            prop_assert_eq!(found, Some(range));
        }

        #[test]
        fn an_id_beyond_the_next_delivery_finds_nothing(id in 2..=u32::MAX) {
            let mut window = SessionWindow::<()>::new(0, 0);
            window.begin_delivery();
            prop_assert_eq!(window.delivery_number(id), None);
        }
    }
}
