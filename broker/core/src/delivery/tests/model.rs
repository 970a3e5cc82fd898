//! Random operations, compared with a simple model of leases and acknowledgements.

use super::*;

#[derive(Clone, Debug)]
enum Op {
    Attach(u64),
    Detach(u64),
    Leave(u64),
    TakeBack(u64, u64, u64),
    Credit(u64, u64),
    Feed(u64),
    Grant,
    Ack(u64, u64),
    Nack(u64, u64),
    Extend(u64, u64),
    Wait(u64),
    Remove(u64),
    Discard(u64),
    /// Another deadline and limit of each consumer, and whether all messages are fed again.
    Change(u64, u64, bool),
    /// Feeds messages again.
    Refeed(u64),
    Pause(bool),
    /// Purges the log after further messages that are never fed.
    Purge(u64),
    Reclaim(u64, u64),
    Reserve(u64),
    /// Ends the newest reservation, with a commit or not.
    Decide(bool),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        1 => (1u64..6).prop_map(Op::Attach),
        1 => (1u64..6).prop_map(Op::Detach),
        1 => (1u64..6).prop_map(Op::Leave),
        1 => (1u64..6, 0u64..30, 1u64..4).prop_map(|(id, at, n)| Op::TakeBack(id, at, n)),
        3 => (1u64..6, 1u64..5).prop_map(|(id, n)| Op::Credit(id, n)),
        4 => (0u64..4).prop_map(Op::Feed),
        4 => Just(Op::Grant),
        4 => (0u64..30, 1u64..4).prop_map(|(at, n)| Op::Ack(at, n)),
        2 => (0u64..30, 0u64..80).prop_map(|(at, delay)| Op::Nack(at, delay)),
        1 => (0u64..30, 1u64..200).prop_map(|(at, by)| Op::Extend(at, by)),
        1 => (0u64..12).prop_map(Op::Remove),
        2 => (0u64..30).prop_map(Op::Discard),
        2 => (1u64..120).prop_map(Op::Wait),
        1 => (1u64..200, 1u64..9, any::<bool>()).prop_map(|(ms, n, all)| Op::Change(ms, n, all)),
        2 => (1u64..20).prop_map(Op::Refeed),
        1 => proptest::bool::weighted(0.3).prop_map(Op::Pause),
        1 => (0u64..3).prop_map(Op::Purge),
        2 => (1u64..6, 0u64..30).prop_map(|(id, at)| Op::Reclaim(id, at)),
        3 => (0u64..4).prop_map(Op::Reserve),
        1 => any::<bool>().prop_map(Op::Decide),
    ]
}

/// Number of failed deliveries of each message; 0 if it is not in the window.
fn failures(d: &Delivery, count: usize) -> Vec<u32> {
    (0..count as u64).map(|offset| d.window.get(offset).map_or(0, |slot| slot.failures)).collect()
}

/// Expected state of a [`Delivery`].
struct Model {
    policy: Policy,
    /// Key of each message.
    keys: Vec<u64>,
    /// Consumer and deadline of each leased message.
    leased: BTreeMap<u64, (ConsumerId, u64)>,
    acked: BTreeSet<u64>,
    delivered: BTreeSet<u64>,
    reserved: BTreeSet<u64>,
    consumers: BTreeSet<ConsumerId>,
    detached: BTreeSet<ConsumerId>,
}

impl Model {
    fn new(policy: Policy) -> Self {
        Self {
            policy,
            keys: Vec::new(),
            leased: BTreeMap::new(),
            acked: BTreeSet::new(),
            delivered: BTreeSet::new(),
            reserved: BTreeSet::new(),
            consumers: BTreeSet::new(),
            detached: BTreeSet::new(),
        }
    }

    /// Returns true if two messages are delivered in order.
    fn same_lane(&self, a: u64, b: u64) -> bool {
        match self.policy.mode {
            Mode::Exclusive | Mode::Failover => true,
            Mode::KeyShared => self.keys[a as usize] == self.keys[b as usize],
            Mode::Shared => a == b,
        }
    }

    fn same_group(&self, a: u64, b: u64) -> bool {
        let key = self.keys[a as usize];
        self.policy.groups && key != 0 && key == self.keys[b as usize]
    }

    /// Returns true if two consumers hold messages of one group.
    fn has_split_group(&self) -> bool {
        self.leased.iter().any(|(a, (holder, _))| {
            self.leased.iter().any(|(b, (other, _))| holder != other && self.same_group(*a, *b))
        })
    }

    fn is_available(&self, offset: u64) -> bool {
        !self.acked.contains(&offset)
            && !self.leased.contains_key(&offset)
            && !self.reserved.contains(&offset)
    }

    /// Ends the lease of a message, and those of later messages in its lane.
    fn end_lease(&mut self, offset: u64) {
        if self.leased.contains_key(&offset) {
            let mut leased = std::mem::take(&mut self.leased);
            leased.retain(|other, _| *other < offset || !self.same_lane(*other, offset));
            self.leased = leased;
        }
    }

    /// Checks a lease that was granted, and adds it.
    fn grant(&mut self, grant: Grant, now: u64) -> Result<(), TestCaseError> {
        let Grant { consumer, offset, .. } = grant;
        prop_assert!(!self.policy.paused, "{offset} is delivered during a pause");
        prop_assert!(self.consumers.contains(&consumer));
        prop_assert!(!self.acked.contains(&offset), "acked {offset} is delivered again");
        prop_assert!(!self.leased.contains_key(&offset), "{offset} is leased twice");
        let earlier = (0..offset).filter(|o| !self.acked.contains(o) && self.same_lane(*o, offset));
        for earlier in earlier {
            let holder = self.leased.get(&earlier).map(|(holder, _)| *holder);
            prop_assert_eq!(holder, Some(consumer), "{} is delivered before {}", offset, earlier);
        }
        let overtaken = (0..offset).find(|o| self.same_group(*o, offset) && self.is_available(*o));
        prop_assert_eq!(overtaken, None, "{} overtakes a message of its group", offset);
        let later = self.leased.keys().any(|o| *o > offset && self.same_lane(*o, offset));
        prop_assert!(!later, "{offset} is delivered after a later message of its lane");
        self.leased.insert(offset, (consumer, now + self.policy.ack_deadline_ms));
        let count = self.leased.values().filter(|(holder, _)| *holder == consumer).count() as u64;
        let max = self.policy.leased_by_consumer_max;
        prop_assert!(count <= max, "consumer {consumer} holds {count} messages");
        self.delivered.insert(offset);
        Ok(())
    }

    /// Feeds messages that were fed before a change, at most `count`.
    fn refeed(&self, d: &mut Delivery, count: u64) {
        for _ in 0..count {
            let Some(&key) = self.keys.get(d.next() as usize) else { return };
            d.feed(key, key as u8);
        }
    }

    /// Rejects message `number`, and keeps that many. `limits.rs` checks which are removed.
    fn remove(&mut self, d: &mut Delivery, number: u64) {
        d.remove_leased(OffsetRange::one(number), &Cause::Rejected("no".into()));
        d.limit(Bound { messages_max: number, end: d.next(), keep_from: 0 });
        for Failed { offset, .. } in exhausted(d) {
            d.dead_letter(offset);
            self.acked.insert(offset);
            self.leased.remove(&offset);
        }
    }

    /// Applies an operation to the delivery and to the model.
    fn apply(&mut self, d: &mut Delivery, op: &Op, now: &mut u64) -> Result<(), TestCaseError> {
        match *op {
            Op::Attach(id) if !self.detached.contains(&id) && !self.consumers.contains(&id) => {
                if d.attach(id, &format!("consumer-{id}")).is_ok() {
                    self.consumers.insert(id);
                } else {
                    let is_exclusive = self.policy.mode == Mode::Exclusive;
                    prop_assert!(is_exclusive && !self.consumers.is_empty());
                }
            }
            Op::Attach(_) => {}
            Op::Detach(id) | Op::Leave(id) => {
                let counted = failures(d, self.keys.len());
                if matches!(op, Op::Leave(_)) {
                    d.leave(id);
                    let after = failures(d, self.keys.len());
                    prop_assert_eq!(after, counted, "a closed stream is no failure");
                } else {
                    d.detach(id);
                }
                if self.consumers.remove(&id) {
                    self.detached.insert(id);
                }
                self.leased.retain(|_, (holder, _)| *holder != id);
            }
            Op::Credit(id, n) => d.credit(id, n),
            Op::Feed(key) => {
                self.refeed(d, u64::MAX);
                self.keys.push(key);
                d.feed(key, key as u8);
            }
            Op::Grant => {
                for grant in d.grants(*now, 1_000) {
                    self.grant(grant, *now)?;
                }
            }
            Op::Ack(at, n) => {
                for offset in d.ack(range(at, at + n)).iter().flat_map(|r| r.start..r.end) {
                    prop_assert!(self.delivered.contains(&offset));
                    self.acked.insert(offset);
                    self.leased.remove(&offset);
                }
            }
            Op::Nack(at, delay) => {
                nack(d, range(at, at + 1), Some(delay), *now);
                self.end_lease(at);
            }
            Op::TakeBack(id, at, n) => {
                let counted = failures(d, self.keys.len());
                d.take_back(id, &[range(at, at + n)]);
                let after = failures(d, self.keys.len());
                prop_assert_eq!(after, counted, "a message taken back is no failure");
                for offset in at..at + n {
                    if self.leased.get(&offset).is_some_and(|(holder, _)| *holder == id) {
                        self.end_lease(offset);
                    }
                }
            }
            Op::Extend(at, by) => {
                d.extend(range(at, at + 1), by, *now);
                if let Some((_, deadline)) = self.leased.get_mut(&at) {
                    *deadline = *now + by;
                }
            }
            Op::Remove(number) => self.remove(d, number),
            Op::Discard(offset) if offset >= self.keys.len() as u64 => {}
            Op::Discard(offset) => {
                let is_new = !self.reserved.contains(&offset) && self.acked.insert(offset);
                prop_assert_eq!(
                    d.discard(&[offset]).pop(),
                    is_new.then_some(OffsetRange::one(offset))
                );
                self.leased.remove(&offset);
            }
            Op::Change(ack_deadline_ms, leased_by_consumer_max, rereads) => {
                let is_shared = self.policy.mode == Mode::Shared;
                let priorities = self.policy.priorities ^ (rereads && is_shared);
                self.policy =
                    Policy { ack_deadline_ms, leased_by_consumer_max, priorities, ..self.policy };
                d.set_policy(self.policy);
                if rereads {
                    d.reread(|_| false);
                }
            }
            Op::Pause(paused) => {
                self.policy.paused = paused;
                d.set_policy(self.policy);
            }
            Op::Purge(unread) => {
                self.keys.extend((0..unread).map(|_| 0));
                let end = self.keys.len() as u64;
                let available = Vec::from_iter((0..end).filter(|o| self.is_available(*o)));
                prop_assert_eq!(d.available(end), available.len() as u64);
                let Purged { messages, acked } = d.purge(end);
                let logged = acked.iter().flat_map(|range| range.start..range.end);
                prop_assert_eq!(
                    &Vec::from_iter(logged.filter(|o| !self.acked.contains(o))),
                    &available
                );
                prop_assert_eq!(messages, available.len() as u64);
                self.acked.extend(available);
            }
            Op::Reclaim(id, offset) => {
                if d.reclaim(id, offset, *now) {
                    let lease = (id, *now + self.policy.ack_deadline_ms);
                    prop_assert!(self.consumers.contains(&id) && !self.acked.contains(&offset));
                    prop_assert_eq!(self.leased.insert(offset, lease), None);
                    self.delivered.insert(offset);
                }
            }
            Op::Reserve(nth) => {
                let Some(&offset) = self.leased.keys().nth(nth as usize) else { return Ok(()) };
                let overtakes = self.reserved.range(..offset).any(|o| self.same_lane(*o, offset));
                prop_assert_eq!(d.reserve(&[OffsetRange::one(offset)]).is_err(), overtakes);
                if !overtakes {
                    self.leased.remove(&offset);
                    self.reserved.insert(offset);
                }
            }
            Op::Decide(commits) => {
                let Some(offset) = self.reserved.pop_last() else { return Ok(()) };
                d.release(&[OffsetRange::one(offset)], |_| commits);
                if commits {
                    self.acked.insert(offset);
                } else {
                    self.leased.insert(offset, (0, 0));
                    self.end_lease(offset);
                }
            }
            Op::Refeed(count) => self.refeed(d, count),
            Op::Wait(ms) => {
                *now += ms;
                d.tick(*now);
                let expired = self.leased.iter().filter(|(_, (_, deadline))| *deadline <= *now);
                let expired: Vec<u64> = expired.map(|(offset, _)| *offset).collect();
                expired.into_iter().for_each(|offset| self.end_lease(offset));
            }
        }
        Ok(())
    }
}

fn check_against_model(policy: Policy, ops: &[Op]) -> Result<(), TestCaseError> {
    let mut d = Delivery::new(policy, Cursor::at(0));
    let mut model = Model::new(policy);
    let mut now = 1;
    for op in ops {
        model.apply(&mut d, op, &mut now)?;
        prop_assert_eq!(d.leased(), model.leased.len() as u64);
        prop_assert!(!model.has_split_group());
        let position = (0..).find(|offset| !model.acked.contains(offset)).unwrap();
        prop_assert_eq!(d.cursor().position(), position.min(model.keys.len() as u64));
    }
    while !model.reserved.is_empty() {
        model.apply(&mut d, &Op::Decide(false), &mut now)?;
    }
    // no message is lost: a last consumer with enough credit receives all unacknowledged ones
    d.set_policy(Policy { paused: false, ..model.policy });
    model.refeed(&mut d, u64::MAX);
    model.consumers.iter().for_each(|id| d.detach(*id));
    d.attach(99, "last").unwrap();
    d.credit(99, 10_000);
    for _ in 0..100 {
        now += 1_000;
        d.tick(now);
        for grant in d.grants(now, 1_000) {
            model.acked.insert(grant.offset);
            d.ack(range(grant.offset, grant.offset + 1));
        }
    }
    let count = model.keys.len() as u64;
    let missing: Vec<u64> = (0..count).filter(|offset| !model.acked.contains(offset)).collect();
    prop_assert!(missing.is_empty(), "never delivered: {missing:?}");
    prop_assert_eq!(d.cursor().position(), count);
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]
    #[test]
    fn every_mode_agrees_with_the_model(
        ops in proptest::collection::vec(op(), 0..120),
        mode in 0usize..4,
        priorities: bool,
        leased_by_consumer_max in prop_oneof![Just(u64::MAX), 1u64..4],
        ready_max in prop_oneof![Just(20_000u64), 1u64..5],
    ) {
        let mode = [Mode::Exclusive, Mode::Failover, Mode::Shared, Mode::KeyShared][mode];
        let priorities = priorities && mode == Mode::Shared;
        let policy = Policy { priorities, leased_by_consumer_max, ready_max, ..plain(mode) };
        check_against_model(policy, &ops)?;
    }

    #[test]
    fn message_groups_agree_with_the_model(
        ops in proptest::collection::vec(op(), 0..120),
        priorities: bool,
        ready_max in prop_oneof![Just(20_000u64), 1u64..5],
    ) {
        let policy = Policy { groups: true, priorities, ready_max, ..plain(Mode::Shared) };
        check_against_model(policy, &ops)?;
    }

    /// The n-th oldest ready message is among the next n × [`OLDEST_EVERY`] deliveries, regardless
    /// of the number of urgent messages.
    #[test]
    fn urgent_messages_do_not_starve_the_others(
        waiting in 1u64..40,
        priorities in proptest::collection::vec(0u8..10, 40),
    ) {
        let policy = Policy { priorities: true, ..plain(Mode::Shared) };
        let mut d = Delivery::new(policy, Cursor::at(0));
        d.attach(1, "a").unwrap();
        d.credit(1, 100_000);
        (0..waiting).for_each(|at| d.feed(0, priorities[at as usize]));
        let mut out = Vec::new();
        while out.len() < (OLDEST_EVERY * waiting) as usize {
            d.feed(0, PRIORITY_MAX); // more urgent messages than are delivered
            d.feed(0, PRIORITY_MAX);
            out.extend(d.grants(0, 1).iter().map(|g| g.offset));
        }
        for offset in 0..waiting {
            let at = out.iter().position(|o| *o == offset);
            let end = OLDEST_EVERY * (offset + 1);
            let is_in_time = at.is_some_and(|at| (at as u64) < end);
            prop_assert!(is_in_time, "{offset} was delivery {at:?}, not one before {end}");
        }
    }
}
