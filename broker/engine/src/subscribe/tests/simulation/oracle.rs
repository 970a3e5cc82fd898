//! The guarantees of a subscription, checked against what its consumers observe. The oracle knows
//! when a lease certainly holds, because it sees both ends of each command. It fails by a panic.

use std::collections::BTreeSet;
use weir_core::hash::mix;
use weir_core::machine::metadata::state::{Mode, SubscriptionSpec};

/// Longest time until a command, or the end of a lease, has its effect, ms.
const EFFECT_MS_MAX: u64 = 300;
/// Longest time until an acknowledgement or a failed delivery is in the log, ms.
const WRITTEN_MS_MAX: u64 = 1_000;

/// A published message.
pub(super) struct Message {
    pub(super) lane: u64,
    pub(super) priority: u8,
    /// False if the subscription's filter or routing keys exclude the message, or if it has expired.
    pub(super) is_selected: bool,
    /// The last consumer that received it and has not returned it.
    consumer: Option<u64>,
    /// Time until which the lease of `consumer` certainly holds, ms.
    until_ms: u64,
    /// Time of the last delivery or failure, ms.
    changed_ms: u64,
    /// Event of the last delivery.
    delivered: u64,
    /// Smallest number of the next delivery, and the number of the last one.
    delivery_min: u32,
    delivery_attempt: u32,
    /// Event and time of the acknowledgement that ended its delivery.
    acked: Option<(u64, u64)>,
    /// True once a consumer has acknowledged it, even if the broker failed before it was written.
    may_be_acked: bool,
    /// True once it had the last allowed delivery.
    may_be_dead: bool,
}

/// Expected state of a subscription in one partition.
pub(super) struct Oracle {
    spec: SubscriptionSpec,
    /// All messages, by offset.
    messages: Vec<Message>,
    now_ms: u64,
    /// Number of events so far.
    events: u64,
    /// True to print each event.
    pub(super) is_printed: bool,
    /// Hash of all events.
    pub(super) trace: u64,
    /// Number of deliveries, and of repeated ones.
    pub(super) deliveries: (u64, u64),
}

impl Oracle {
    pub(super) fn new(spec: SubscriptionSpec) -> Self {
        let (now_ms, events, is_printed, trace, deliveries) = Default::default();
        Self { spec, messages: Vec::new(), now_ms, events, is_printed, trace, deliveries }
    }

    /// Adds an event to the trace. Returns its number.
    pub(super) fn event(&mut self, what: &str, of: &[u64]) -> u64 {
        if self.is_printed {
            println!("{} ms: {what} {of:?}", self.now_ms);
        }
        self.events += 1;
        let bytes = what.bytes().map(u64::from);
        let numbers = bytes.chain([self.now_ms]).chain(of.iter().copied());
        self.trace = numbers.fold(self.trace, |trace, n| mix(trace ^ n));
        self.events
    }

    fn is_ordered(&self) -> bool {
        self.spec.mode() != Mode::Shared
    }

    /// Number of messages.
    pub(super) fn end(&self) -> u64 {
        self.messages.len() as u64
    }

    pub(super) fn message(&self, offset: u64) -> &Message {
        &self.messages[offset as usize]
    }

    pub(super) fn publish(&mut self, offset: u64, key: u64, priority: u8, is_selected: bool) {
        assert_eq!(offset, self.end(), "offsets have no gaps");
        let lane = if self.spec.mode() == Mode::KeyShared { key } else { 0 };
        let (consumer, acked, may_be_acked, may_be_dead) = Default::default();
        let (until_ms, changed_ms, delivered) = Default::default();
        self.messages.push(Message {
            lane,
            priority,
            is_selected,
            consumer,
            until_ms,
            changed_ms,
            delivered,
            delivery_min: 1,
            delivery_attempt: 0,
            acked,
            may_be_acked,
            may_be_dead,
        });
    }

    /// Offsets of the later messages that a consumer has of the same lane.
    fn behind(&self, offset: u64) -> Vec<u64> {
        let first = self.message(offset);
        let is_behind = |m: &Message| m.lane == first.lane && m.consumer == first.consumer;
        let later = if self.is_ordered() { offset + 1..self.end() } else { 0..0 };
        later.filter(|later| is_behind(self.message(*later))).collect()
    }

    /// Advances the time. An expired lease ends those of later messages in its lane.
    pub(super) fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for offset in 0..self.end() {
            let message = &mut self.messages[offset as usize];
            if message.until_ms > 0 && message.until_ms <= now_ms {
                message.until_ms = 0;
                for later in self.behind(offset) {
                    self.messages[later as usize].until_ms = 0;
                }
            }
        }
    }

    /// Messages whose lease a consumer certainly has.
    pub(super) fn held_by(&self, consumer: u64) -> Vec<u64> {
        let is_held = |m: &Message| m.consumer == Some(consumer) && m.until_ms > self.now_ms;
        (0..self.end()).filter(|offset| is_held(self.message(*offset))).collect()
    }

    /// Messages that a consumer has received and neither acknowledged nor returned. Their leases
    /// may have expired.
    pub(super) fn received_by(&self, consumer: u64) -> Vec<u64> {
        let is_received = |m: &Message| m.consumer == Some(consumer) && m.acked.is_none();
        (0..self.end()).filter(|offset| is_received(self.message(*offset))).collect()
    }

    /// Checks a delivery. It was sent after the event `after`, up to which the consumer had read
    /// all responses.
    pub(super) fn deliver(&mut self, consumer: u64, after: u64, offset: u64, delivery: u32) {
        let event = self.event("deliver", &[consumer, offset, delivery.into()]);
        let message = self.message(offset);
        let what = format!("message {offset}, delivery {delivery}, to consumer {consumer}");
        assert!(message.is_selected, "{what}: the subscription does not select it");
        let is_acked = message.acked.is_some_and(|(at, _)| at < after);
        assert!(!is_acked, "{what}: it was acknowledged before");
        let is_leased = message.until_ms > self.now_ms && message.delivered < after;
        assert!(!is_leased, "{what}: consumer {:?} has its lease", message.consumer);
        let (least, most) = (message.delivery_min, self.spec.deliveries_max);
        let known = message.delivery_attempt;
        assert!(delivery <= known + 1, "{what}: it failed without a delivery after {known}");
        assert!(delivery >= least, "{what}: the number should be at least {least}");
        assert!(most == 0 || delivery <= most, "{what}: only {most} deliveries are allowed");
        if self.is_ordered() {
            let overtaken = (0..offset).find(|earlier| {
                let earlier = self.message(*earlier);
                earlier.lane == message.lane
                    && earlier.is_selected
                    && earlier.acked.is_none()
                    && !earlier.may_be_acked
                    && earlier.consumer != Some(consumer)
                    && !earlier.may_be_dead
            });
            assert_eq!(overtaken, None, "{what}: it overtakes an earlier one of its key");
        }
        // the lease of a message that waits in the broker is extended every quarter of the deadline
        let lease_ms = (self.spec.ack_deadline_ms * 3 / 4).saturating_sub(EFFECT_MS_MAX);
        let now_ms = self.now_ms;
        // the lease ends with that of an earlier message of the lane
        let lane = Some(message.lane).filter(|_| self.is_ordered());
        let before = self.received_by(consumer).into_iter().filter(|earlier| *earlier < offset);
        let before = before.map(|earlier| self.message(earlier)).filter(|m| Some(m.lane) == lane);
        let until_ms = before.map(|m| m.until_ms).fold(now_ms + lease_ms, u64::min);
        // an acknowledgement may have its effect after the delivery was sent
        let until_ms = if message.may_be_acked { 0 } else { until_ms };
        self.deliveries.0 += 1;
        self.deliveries.1 += u64::from(self.message(offset).changed_ms > 0);
        let message = &mut self.messages[offset as usize];
        (message.consumer, message.until_ms) = (Some(consumer), until_ms);
        message.changed_ms = now_ms;
        message.delivered = event;
        (message.delivery_min, message.delivery_attempt) = (delivery, known.max(delivery));
        message.may_be_dead = delivery == most;
        self.check_limits(consumer);
    }

    fn check_limits(&self, consumer: u64) {
        let leased = self.messages.iter().filter(|m| m.until_ms > self.now_ms);
        let by_consumer = leased.clone().filter(|m| m.consumer == Some(consumer)).count();
        let limits = [
            (self.spec.in_flight_max, leased.count(), "the subscription"),
            (self.spec.in_flight_consumer_max, by_consumer, "a consumer"),
        ];
        for (most, count, whose) in limits {
            assert!(most == 0 || count <= most as usize, "{whose} has {count} leases of {most}");
        }
    }

    /// Records an acknowledgement that has its effect before the next event.
    pub(super) fn ack(&mut self, offset: u64) {
        let event = self.event("acknowledge", &[offset]);
        let now_ms = self.now_ms;
        let message = &mut self.messages[offset as usize];
        message.acked = Some((event, now_ms));
        message.may_be_acked = true;
        message.until_ms = 0;
    }

    /// Records an acknowledgement whose outcome is not known.
    pub(super) fn doubt(&mut self, offset: u64) {
        self.event("doubt", &[offset]);
        self.messages[offset as usize].may_be_acked = true;
        for offset in self.behind(offset).into_iter().chain([offset]) {
            self.messages[offset as usize].until_ms = 0;
        }
    }

    /// Records an acknowledgement that is certainly in the log.
    pub(super) fn confirm(&mut self, offset: u64) {
        self.ack(offset);
        self.messages[offset as usize].acked = Some((self.events, 0));
    }

    /// Records that a consumer returned a message whose lease it has.
    pub(super) fn give_back(&mut self, offset: u64, is_failure: bool) {
        self.event("return", &[offset, is_failure.into()]);
        let (behind, now_ms) = (self.behind(offset), self.now_ms);
        let message = &mut self.messages[offset as usize];
        // an earlier message of the lane may have ended the lease
        let is_counted = is_failure && message.until_ms > now_ms;
        message.delivery_min += u32::from(is_counted);
        message.changed_ms = now_ms;
        for offset in behind.into_iter().chain([offset]) {
            let message = &mut self.messages[offset as usize];
            (message.consumer, message.until_ms) = (None, 0);
        }
    }

    /// Records a new deadline for a message whose lease a consumer has.
    pub(super) fn extend(&mut self, offset: u64, deadline_ms: u64) {
        self.event("extend", &[offset, deadline_ms]);
        self.messages[offset as usize].until_ms = self.now_ms + deadline_ms;
    }

    /// Records that no lease of a consumer is certain any more.
    pub(super) fn forget_leases(&mut self, consumer: u64) {
        for message in self.messages.iter_mut().filter(|m| m.consumer == Some(consumer)) {
            message.until_ms = 0;
        }
    }

    /// Records that the connection of a consumer was lost. Its messages count as failed, of each
    /// lane only the first. Under a delivery limit, a loss of several lanes is certain to count
    /// only for the first two attempts, and not for the last.
    pub(super) fn lose(&mut self, consumer: u64) {
        let has_lanes = matches!(self.spec.mode(), Mode::Shared | Mode::KeyShared);
        let limit = self.spec.deliveries_max;
        while let Some(first) = self.held_by(consumer).first() {
            let attempt = self.message(*first).delivery_min;
            self.give_back(*first, !has_lanes || limit == 0 || attempt < limit.min(3));
        }
        self.leave(consumer);
    }

    /// Records that a consumer has left.
    pub(super) fn leave(&mut self, consumer: u64) {
        self.event("leave", &[consumer]);
        for message in self.messages.iter_mut().filter(|m| m.consumer == Some(consumer)) {
            (message.consumer, message.until_ms) = (None, 0);
        }
    }

    /// Records a failure of the broker. Only what was written remains.
    pub(super) fn fail_over(&mut self) {
        self.event("fail over", &[]);
        let is_written = |at_ms: u64| at_ms + WRITTEN_MS_MAX < self.now_ms;
        for message in &mut self.messages {
            (message.consumer, message.until_ms) = (None, 0);
            message.acked = message.acked.filter(|(_, at_ms)| is_written(*at_ms));
            if !is_written(message.changed_ms) {
                message.delivery_min = 1;
            }
        }
    }

    /// Records a seek.
    pub(super) fn seek(&mut self, to: u64) {
        let event = self.event("seek", &[to]);
        for (offset, message) in (0..).zip(&mut self.messages) {
            (message.consumer, message.until_ms) = (None, 0);
            (message.delivery_min, message.delivery_attempt) = (1, 0);
            (message.may_be_acked, message.may_be_dead) = (offset < to, false);
            message.acked = (offset < to).then_some((event, 0));
        }
    }

    /// Messages that are neither acknowledged nor among the dead letters.
    pub(super) fn missing(&self, dead: &BTreeSet<u64>) -> Vec<u64> {
        let is_missing = |offset: &u64| {
            let message = self.message(*offset);
            message.is_selected && !message.may_be_acked && !dead.contains(offset)
        };
        (0..self.end()).filter(is_missing).collect()
    }

    /// Returns true if a message was acknowledged and cannot become a dead letter.
    pub(super) fn is_acked(&self, offset: u64) -> bool {
        self.message(offset).acked.is_some()
    }

    /// Checks that the only consumer received urgent messages first. `fresh` were ready when it
    /// could receive the first one. Some deliveries take the oldest message instead.
    pub(super) fn check_choice(&self, consumer: u64, mut fresh: BTreeSet<u64>) {
        let mut received = self.received_by(consumer);
        received.sort_by_key(|offset| self.message(*offset).delivered);
        let mut late = 0;
        for offset in &received {
            if fresh.remove(offset) {
                let priority = self.message(*offset).priority;
                late += usize::from(fresh.iter().any(|o| self.message(*o).priority > priority));
            }
        }
        let count = received.len();
        assert!(late <= 2 + count / 4, "{late} of {count} messages overtook more urgent ones");
    }

    /// Selected messages that were never delivered.
    pub(super) fn fresh(&self) -> BTreeSet<u64> {
        let is_fresh = |m: &Message| m.is_selected && m.changed_ms == 0 && m.acked.is_none();
        (0..self.end()).filter(|offset| is_fresh(self.message(*offset))).collect()
    }
}
