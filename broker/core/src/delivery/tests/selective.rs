//! Consumers with selectors, and browsers, against a model that knows every message.

use super::*;

/// Consumer `id` selects the offsets that are multiples of `id`. Consumer 1 has no selector.
const CONSUMERS: ConsumerId = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Known {
    Available,
    Leased(ConsumerId),
    Acked,
}

struct Model {
    delivery: Delivery,
    messages: Vec<Known>,
    /// by consumer; `None` while it is not attached
    credit: BTreeMap<ConsumerId, u64>,
}

impl Model {
    fn attach(&mut self, id: ConsumerId) {
        if self.credit.insert(id, 0).is_some() {
            self.delivery.leave(id);
            let held = self.messages.iter_mut().filter(|known| **known == Known::Leased(id));
            held.for_each(|known| *known = Known::Available);
        }
        self.delivery.attach(id, "c").unwrap();
        if id > 1 {
            self.delivery.make_selective(id).unwrap();
        }
    }

    fn first_for(&self, id: ConsumerId) -> Option<u64> {
        let mut offsets = (0..self.messages.len()).step_by(id as usize);
        offsets.find(|at| self.messages[*at] == Known::Available).map(|at| at as u64)
    }

    /// One turn of a dispatcher. Returns false if nothing has happened.
    fn turn(&mut self) -> bool {
        let (d, end) = (&mut self.delivery, self.messages.len() as u64);
        let mut is_busy = false;
        while d.wants() > 0 && d.next() < end {
            d.feed(0, 0);
            is_busy = true;
        }
        for id in 1..=CONSUMERS {
            while let Some(offset) = d.unjudged(id) {
                d.judge(id, offset, offset % id == 0);
                is_busy = true;
            }
        }
        for Grant { consumer, offset, .. } in d.grants(0, 3) {
            assert_eq!(Some(offset), self.first_for(consumer), "the oldest one for {consumer}");
            self.messages[offset as usize] = Known::Leased(consumer);
            *self.credit.get_mut(&consumer).unwrap() -= 1;
            is_busy = true;
        }
        is_busy
    }

    fn settle(&mut self, choice: usize, is_acked: bool) {
        let is_leased = |at: &usize| matches!(self.messages[*at], Known::Leased(_));
        let leased = Vec::from_iter((0..self.messages.len()).filter(is_leased));
        let Some(&at) = leased.get(choice % leased.len().max(1)) else { return };
        let offset = OffsetRange::one(at as u64);
        if is_acked {
            self.delivery.ack(offset);
        } else {
            nack(&mut self.delivery, offset, Some(0), 0);
        }
        self.messages[at] = if is_acked { Known::Acked } else { Known::Available };
    }

    fn check_at_rest(&mut self) {
        let end = self.messages.len() as u64;
        for (id, credit) in &self.credit {
            let is_owed = *credit > 0 && self.first_for(*id).is_some();
            assert!(!is_owed || self.delivery.may_receive(*id, end), "a drain of {id} ends early");
        }
        while self.turn() {}
        for (id, credit) in &self.credit {
            assert!(*credit == 0 || self.first_for(*id).is_none(), "{id} waits in vain");
            assert!(!self.delivery.may_receive(*id, end), "a drain of {id} does not end");
        }
        let mut browsed = Vec::new();
        let from = |browsed: &[u64]| range(browsed.last().map_or(0, |last| last + 1), end);
        while let Some(pending) = self.delivery.first_pending(from(&browsed)) {
            browsed.extend(pending.start..pending.end);
        }
        let unacked = (0..end).filter(|at| self.messages[*at as usize] != Known::Acked);
        assert_eq!(browsed, Vec::from_iter(unacked));
    }
}

proptest! {
    #[test]
    fn each_consumer_receives_the_oldest_message_that_it_selects(
        steps in prop::collection::vec((0..11_u8, 1..=CONSUMERS, 0..9_usize), 1..150),
    ) {
        let delivery = begin(Mode::Shared);
        let mut model = Model { delivery, messages: Vec::new(), credit: BTreeMap::new() };
        for (step, id, number) in steps {
            match step {
                0 => model.attach(id),
                1 | 2 => model.messages.extend(vec![Known::Available; number]),
                3 | 4 => if let Some(credit) = model.credit.get_mut(&id) {
                    *credit += number as u64;
                    model.delivery.credit(id, number as u64);
                },
                5 | 6 => model.settle(number, step == 5),
                7 => model.delivery.reread(|_| false),
                8 => model.check_at_rest(),
                _ => _ = model.turn(),
            }
        }
        model.check_at_rest();
    }
}

#[test]
fn a_selective_consumer_receives_by_priority() {
    let mut d = attached(Policy { priorities: true, ..plain(Mode::Shared) });
    d.make_selective(1).unwrap();
    [1, 9, 5, 7].into_iter().for_each(|priority| d.feed(0, priority));
    while let Some(offset) = d.unjudged(1) {
        d.judge(1, offset, offset != 1);
    }
    assert_eq!(offsets(&d.grants(0, 9), 1), [3, 2, 0]);
}

#[test]
fn selectors_need_the_shared_mode_and_are_limited() {
    assert_eq!(attached(plain(Mode::KeyShared)).make_selective(1), Err(SelectorRefusal::Ordered));
    let mut d = begin(Mode::Shared);
    let mut add = |id| d.attach(id, "c").map(|()| d.make_selective(id)).unwrap();
    (1..=SELECTIVE_MAX as u64).for_each(|id| add(id).unwrap());
    assert_eq!(add(5_000), Err(SelectorRefusal::TooMany));
    d.leave(1);
    assert_eq!(d.make_selective(5_000), Ok(()));
}
