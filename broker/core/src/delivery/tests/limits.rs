//! Durations of leases, flow control, rejections, lifetimes and bounds, compared with a model
//! through seeks and failovers. `model.rs` checks the order within lanes.

use super::*;
use crate::entry::{Control, CursorUpdate, Losses};
use crate::features::{LEVEL_REACH, LEVEL_SECURITY};
use crate::machine::partition::cursor::Cursors;

/// Size of each message.
const BYTES: u64 = 10;

#[derive(Clone, Debug)]
enum Op {
    Attach(Lease, Outstanding),
    Detach(usize, bool),
    Publish(Option<u64>),
    Settle(usize, u8),
    Wait(u64),
    Move,
    Failover,
    Seek(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let lease = prop_oneof![
        (1u64..200).prop_map(|ms| Lease::Deadline { ms }),
        (1u64..200).prop_map(|ms| Lease::Lasting { ms }),
        (0u64..3).prop_map(|n| Lease::WhileAttached { max_ms: 150 * n }),
    ];
    let limits = (0u64..4, 0u64..35).prop_map(|(messages, bytes)| Outstanding { messages, bytes });
    prop_oneof![
        2 => (lease, limits).prop_map(|(lease, limits)| Op::Attach(lease, limits)),
        2 => (0usize..2, any::<bool>()).prop_map(|(at, clean)| Op::Detach(at, clean)),
        9 => proptest::option::of(0u64..300).prop_map(Op::Publish),
        8 => (0usize..3, 0u8..6).prop_map(|(at, how)| Op::Settle(at, how)),
        4 => (1u64..90).prop_map(Op::Wait),
        2 => Just(Op::Move),
        1 => prop_oneof![Just(Op::Failover), (0u64..30).prop_map(Op::Seek)],
    ]
}

#[derive(Clone, Debug, PartialEq)]
enum Is {
    /// Can be leased from this time on.
    Due(u64),
    /// Consumer and deadline.
    Leased(ConsumerId, u64),
    Removed(Cause),
    Acked,
}

struct Message {
    is: Is,
    expires_ms: u64,
    failures: u32,
    leases: u32,
}

struct Model {
    d: Delivery,
    log: Cursors,
    messages: Vec<Message>,
    consumers: BTreeMap<ConsumerId, (Lease, Outstanding)>,
    now: u64,
}

impl Model {
    fn offsets(&self, is_chosen: impl Fn(&Is) -> bool) -> Vec<u64> {
        (0..).zip(&self.messages).filter(|(_, m)| is_chosen(&m.is)).map(|(at, _)| at).collect()
    }

    fn held(&self, id: ConsumerId) -> Vec<u64> {
        self.offsets(|is| matches!(is, Is::Leased(holder, _) if *holder == id))
    }

    fn has_capacity(&self, id: ConsumerId) -> bool {
        let (held, limits) = (self.held(id).len() as u64, self.consumers[&id].1);
        held < limits.messages && (limits.bytes == 0 || held * BYTES < limits.bytes)
    }

    fn is_kept(&self, id: ConsumerId) -> bool {
        matches!(self.consumers.get(&id), Some((Lease::WhileAttached { .. }, _)))
    }

    fn set(&mut self, offset: u64, is: Is, has_failed: bool) {
        self.messages[offset as usize].is = is;
        self.messages[offset as usize].failures += u32::from(has_failed);
    }

    fn write(&mut self, acked: Vec<OffsetRange>) {
        let (failed, rejected) = (self.d.take_failed(), self.d.take_rejected());
        self.log.apply(&CursorUpdate {
            subscription: 1,
            acked,
            failed,
            rejected,
            removed: self.d.take_removed(),
            ..Default::default()
        });
    }

    fn detach(&mut self, id: ConsumerId, has_failed: bool) {
        if !matches!(self.consumers.remove(&id), Some((Lease::Lasting { .. }, _))) {
            self.held(id).into_iter().for_each(|at| self.set(at, Is::Due(0), has_failed));
        }
    }

    fn settle(&mut self, offset: u64, how: u8) {
        let (one, now) = (OffsetRange::one(offset), self.now);
        let Is::Leased(holder, _) = self.messages[offset as usize].is else { unreachable!() };
        let rejected = Cause::Rejected(offset.to_string().into());
        match how {
            0 => {
                let acked = self.d.ack(one);
                self.write(acked);
            }
            1 => nack(&mut self.d, one, Some(50), now),
            2 => self.d.give_back(vec![(one, Return::Postponed { delay_ms: 50 })], now),
            3 => self.d.give_back(vec![(one, Return::Uncounted)], now),
            4 => self.d.remove_leased(one, &rejected),
            _ => self.d.extend(one, 70, now),
        }
        let is = match how {
            0 => Is::Acked,
            1 | 2 => Is::Due(now + 50),
            3 => Is::Due(0),
            4 => Is::Removed(rejected),
            _ if self.is_kept(holder) => return,
            _ => Is::Leased(holder, now + 70),
        };
        self.set(offset, is, how == 1);
    }

    fn wait(&mut self, ms: u64) {
        self.now += ms;
        let mut stuck = BTreeSet::new();
        for offset in 0..self.messages.len() {
            if let Is::Leased(holder, deadline) = self.messages[offset].is
                && deadline <= self.now
            {
                stuck.extend(self.is_kept(holder).then_some(holder));
                self.set(offset as u64, Is::Due(0), true);
            }
        }
        assert_eq!(self.d.tick(self.now), stuck);
        stuck.into_iter().for_each(|id| self.detach(id, false));
    }

    /// Starts from a checkpoint of the log.
    fn restart(&mut self) {
        self.log = Cursors::from_records(&self.log.to_records());
        self.d = Delivery::new(plain(Mode::Shared), self.log.get(1).unwrap().clone());
        self.consumers.clear();
        for message in &mut self.messages {
            message.leases = 0;
            if !matches!(message.is, Is::Acked | Is::Removed(_)) {
                message.is = Is::Due(0);
            }
        }
    }

    fn apply(&mut self, step: u64, op: &Op) {
        match *op {
            Op::Attach(lease, limits) => {
                self.d.attach(step, "c").unwrap();
                self.d.set_lease(step, lease);
                self.d.set_outstanding(step, limits);
                self.consumers.insert(step, (lease, limits));
            }
            Op::Detach(at, clean) => {
                let Some(&id) = self.consumers.keys().nth(at) else { return };
                if clean {
                    self.d.leave(id)
                } else {
                    self.d.detach(id)
                }
                self.detach(id, !clean);
            }
            Op::Publish(ttl) => {
                let expires_ms = ttl.map_or(NEVER, |ttl| self.now + ttl);
                self.messages.push(Message { is: Is::Due(0), expires_ms, failures: 0, leases: 0 });
            }
            Op::Settle(at, how) => {
                if let Some(&offset) = self.offsets(|is| matches!(is, Is::Leased(..))).get(at) {
                    self.settle(offset, how);
                }
            }
            Op::Wait(ms) => self.wait(ms),
            Op::Move => {
                for offset in self.offsets(|is| matches!(is, Is::Removed(_))) {
                    let acked = self.d.dead_letter(offset).unwrap();
                    self.write(vec![acked]);
                    self.set(offset, Is::Acked, false);
                }
            }
            Op::Failover => {
                self.write(Vec::new());
                self.restart();
            }
            Op::Seek(to) => {
                let seek = Some(to.min(self.messages.len() as u64));
                self.log.apply(&CursorUpdate { subscription: 1, seek, ..Default::default() });
                for (offset, message) in (0..).zip(&mut self.messages) {
                    message.is = if offset < to { Is::Acked } else { Is::Due(0) };
                    message.failures = 0;
                }
                self.restart();
            }
        }
    }

    /// Does what a dispatcher does in one turn, and compares everything.
    fn turn(&mut self, messages_max: u64, span: u64) {
        self.write(Vec::new());
        let (end, now) = (self.messages.len() as u64, self.now);
        let keep_from = end.saturating_sub(span);
        self.d.scan_to(end);
        while self.d.wants() > 0 && self.d.next() < end {
            let expires_ms = self.messages[self.d.next() as usize].expires_ms;
            self.d.feed_with(Arrival { key_hash: 0, priority: 0, bytes: BYTES as u32, expires_ms });
        }
        self.d.expire(now);
        self.d.limit(Bound { messages_max, end, keep_from });
        for message in
            self.messages.iter_mut().filter(|m| matches!(m.is, Is::Due(_)) && m.expires_ms <= now)
        {
            message.is = Is::Removed(Cause::Expired);
        }
        for offset in self.offsets(|is| matches!(is, Is::Due(_))) {
            let backlog = self.offsets(|is| matches!(is, Is::Due(_) | Is::Leased(..))).len();
            if backlog as u64 > messages_max || offset < keep_from {
                self.set(offset, Is::Removed(Cause::Overflowed), false);
            }
        }
        let is_ready = |is: &Is| matches!(is, Is::Due(at) if *at <= now);
        for Grant { consumer, offset, delivery_attempt } in self.d.grants(now, 1_000) {
            assert_eq!(self.offsets(is_ready).first(), Some(&offset));
            assert_eq!(delivery_attempt, self.messages[offset as usize].failures + 1);
            assert!(self.has_capacity(consumer));
            let deadline = match self.consumers[&consumer].0 {
                Lease::WhileAttached { max_ms: 0 } => u64::MAX,
                Lease::Deadline { ms }
                | Lease::Lasting { ms }
                | Lease::WhileAttached { max_ms: ms } => now + ms,
            };
            self.set(offset, Is::Leased(consumer, deadline), false);
            self.messages[offset as usize].leases += 1;
        }
        assert!(
            self.offsets(is_ready).is_empty()
                || !self.consumers.keys().any(|id| self.has_capacity(*id))
        );
        for (offset, Message { is, leases, .. }) in (0..).zip(&self.messages) {
            assert_eq!(self.d.lease_of(offset), matches!(is, Is::Leased(..)).then_some(*leases));
            assert_eq!(
                self.d.cause(offset),
                if let Is::Removed(why) = is { Some(why) } else { None }
            );
            assert_eq!(self.d.cursor().is_acked(offset), *is == Is::Acked);
        }
    }
}

proptest! {
    #[test]
    fn leases_and_limits_agree_with_the_model(
        ops in proptest::collection::vec(op(), 0..150),
        (messages_max, span) in (1u64..20, 1u64..60),
    ) {
        let (log, messages, consumers) = Default::default();
        let mut model = Model { d: begin(Mode::Shared), log, messages, consumers, now: 1 };
        model.apply(0, &Op::Seek(0));
        for (step, op) in (1..).zip(&ops) {
            model.apply(step, op);
            model.turn(messages_max, span);
        }
    }
}

#[test]
fn the_excess_after_the_window_does_not_count_acknowledged_messages() {
    let mut cursor = Cursor::at(0);
    cursor.ack(range(90, 95));
    let mut d = Delivery::new(plain(Mode::Shared), cursor);
    assert_eq!(d.limit(Bound { messages_max: 10, end: 100, keep_from: 0 }), range(0, 85));
    assert_eq!(d.limit(Bound { messages_max: 95, end: 100, keep_from: 7 }), range(0, 7));
}

#[test]
fn an_older_broker_stops_at_rejections_and_losses() {
    for update in [
        CursorUpdate { rejected: vec![Rejected::default()], ..Default::default() },
        CursorUpdate { losses: Some(Losses::default()), ..Default::default() },
    ] {
        let record = Control { cursors: vec![update], ..Default::default() }.to_bytes();
        assert!(Control::read(&record, LEVEL_SECURITY).is_err());
        assert!(Control::read(&record, LEVEL_REACH).is_ok());
    }
}

proptest! {
    #[test]
    fn offsets_that_do_not_count_displace_no_message(counts: Vec<bool>, kept in 0u64..60) {
        let end = counts.len() as u64;
        let count_from = |start: u64| counts[start as usize..].iter().filter(|it| **it).count() as u64;
        let expected = (0..=end).find(|start| count_from(*start) <= kept);
        prop_assert_eq!(Some(start_of_last(kept, end, count_from)), expected);
    }
}

#[test]
fn changed_limits_revoke_a_removal_also_for_the_next_leader() {
    let mut log = Cursors::default();
    log.apply(&CursorUpdate { subscription: 1, seek: Some(0), ..Default::default() });
    let mut write = |d: &mut Delivery| {
        let update =
            CursorUpdate { subscription: 1, removed: d.take_removed(), ..Default::default() };
        log.apply(&update);
        let record = Control { cursors: vec![update], ..Default::default() }.to_bytes();
        assert!(Control::read(&record, crate::features::LEVEL_QUEUES).is_err());
        Vec::from_iter(log.get(1).unwrap().removed().keys().copied())
    };

    let mut d = begin(Mode::Shared);
    (0..3).for_each(|_| d.feed(0, 0));
    d.limit(Bound { messages_max: 1, end: 3, keep_from: 0 });
    assert_eq!(write(&mut d), [0, 1]);

    d.reread(|moving| moving == 0);
    assert_eq!(write(&mut d), [0]);
}
