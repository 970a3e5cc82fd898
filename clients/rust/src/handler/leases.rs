//! Decides which message starts next, and what the broker must be told. It does no I/O.

use super::Options;
use super::delivery::{Event, Outcome};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::mem::take;
use std::ops::Range;
use std::time::Duration;
use tokio::time::Instant;
use weir_proto::v1::{self, SubscriptionMode};

/// An extension must last for several ticks.
const EXTENSION_MIN: Duration = Duration::from_secs(1);
/// For brokers of version 0.1.0, which do not report the subscription's deadline.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(30);
/// Time for which a stop waits for kept messages.
const KEPT_GRACE: Duration = Duration::from_secs(10);
/// Delays of redeliveries, if the subscription has no backoff.
const BACKOFF_MS_MIN: u64 = 100;
const BACKOFF_MS_MAX: u64 = 10_000;
/// A broker responds each second. After a longer gap, responses may have waited in buffers.
const PAUSE_MIN: Duration = Duration::from_millis(1_500);
/// With more lanes in doubt, all starts are confirmed.
const DOUBTS_MAX: usize = 10_000;

/// A partition and a key, each with the id of its topic.
type Partition = (u64, u32);
type Key = (u64, Bytes);
/// Messages whose leases end when an earlier one is returned.
type Lane = (Partition, Option<Bytes>);
/// Ack ids, each with its message's number in the order of arrival.
pub(super) type Ids = Vec<(u64, String)>;

/// How a message is returned.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum Nack {
    Fail { error: String, delay_ms: Option<u64> },
    Reject(String),
    Release,
}

/// What the broker is told in one turn.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) deadline_ms: u64,
    pub(super) running: Ids,
    pub(super) acks: Ids,
    pub(super) nacks: HashMap<Nack, Ids>,
    /// These two follow the nacks, and so reveal the copies that the nacks have made stale.
    pub(super) waiting: Ids,
    pub(super) starting: Ids,
}

/// The broker's answer to a [`Report`].
pub(super) struct Reported {
    pub(super) report: Report,
    pub(super) sent: Instant,
    pub(super) expired: Vec<u64>,
}

struct Lease {
    ack_id: String,
    partition: Partition,
    key: Option<Key>,
    lane: Option<Lane>,
    attempt: u32,
    /// Until a handler takes it.
    message: Option<v1::ReceivedMessage>,
    must_confirm: bool,
    /// `None` once the lease has ended.
    extended: Option<Instant>,
    started: Option<Instant>,
    is_kept: bool,
    is_settled: bool,
}

/// The messages that a consumer holds, by their number in the order of arrival.
#[derive(Default)]
pub(super) struct Leases {
    options: Options,
    terms: Option<v1::DeliveryTerms>,
    deadline: Duration,
    last_response: Option<Instant>,
    last_pause: Option<Range<Instant>>,
    last_id: u64,
    held: BTreeMap<u64, Lease>,
    /// Only the first message of each key may run.
    keys: HashMap<Key, VecDeque<u64>>,

    /// A message that is the first of its key passes through these, and has a worker in all but
    /// `ready`. Most go straight from `ready` to `running`.
    ready: BTreeSet<u64>,
    confirming: BTreeSet<u64>,
    confirmed: BTreeSet<u64>,
    running: HashSet<u64>,

    /// Lanes of which stale copies may still arrive, each with its last failed message.
    doubts: HashMap<Lane, u64>,
    /// Messages before this one arrived while a lane was in doubt.
    confirm_below: u64,
    /// Partitions whose waiting messages are checked by the next report, and by the last one.
    /// Nothing starts meanwhile.
    suspects: HashSet<Partition>,
    checking: HashSet<Partition>,

    to_extend: BTreeSet<u64>,
    settlements: Report,
    stopped: Option<Instant>,
}

impl Leases {
    pub(super) fn new(options: Options) -> Self {
        Self { options, ..Default::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    pub(super) fn receive(&mut self, response: v1::ReceiveResponse, now: Instant) {
        let arrived = self.arrival(now);
        if response.messages.is_empty() {
            return;
        }

        self.terms = response.terms;
        self.deadline = match response.ack_deadline_ms {
            0 => DEADLINE_DEFAULT,
            ms => Duration::from_millis(ms),
        };
        for message in response.messages {
            self.add(message, arrived);
        }
    }

    /// A response that is read just after a pause counts as having arrived before it.
    fn arrival(&mut self, now: Instant) -> Instant {
        if let Some(last) = self.last_response.replace(now).filter(|last| now - *last > PAUSE_MIN) {
            self.last_pause = Some(last..now);
        }
        let recent = self.last_pause.as_ref().filter(|pause| now - pause.end < PAUSE_MIN);
        recent.map_or(now, |pause| pause.start)
    }

    fn add(&mut self, message: v1::ReceivedMessage, arrived: Instant) {
        let partition = (message.topic_id, message.partition);
        let key = message.message.as_ref().and_then(|message| message.key.clone());
        let lane = match self.terms.map(|terms| terms.mode()) {
            Some(SubscriptionMode::Shared) => None,
            Some(SubscriptionMode::KeyShared) => Some((partition, key.clone())),
            _ => Some((partition, None)),
        };
        let key = key.map(|key| (message.topic_id, key));

        self.last_id += 1;
        if key.as_ref().is_none_or(|key| !self.keys.contains_key(key)) {
            self.ready.insert(self.last_id);
        }
        if let Some(key) = &key {
            self.keys.entry(key.clone()).or_default().push_back(self.last_id);
        }

        let lease = Lease {
            ack_id: message.ack_id.clone(),
            partition,
            key,
            lane,
            attempt: message.delivery_attempt,
            message: Some(message),
            must_confirm: self.terms.is_none_or(|terms| terms.confirm_starts),
            extended: Some(arrived),
            started: None,
            is_kept: false,
            is_settled: false,
        };
        self.held.insert(self.last_id, lease);
    }

    /// Forgets a message, and passes its key on.
    fn remove(&mut self, id: u64) {
        self.ready.remove(&id);
        self.confirming.remove(&id);
        self.to_extend.remove(&id);
        let Some(key) = self.held.remove(&id).and_then(|lease| lease.key) else { return };
        let Some(queue) = self.keys.get_mut(&key) else { return };
        let Ok(place) = queue.binary_search(&id) else { return };

        queue.remove(place);
        if queue.is_empty() {
            self.keys.remove(&key);
        } else if place == 0 {
            self.ready.insert(queue[0]);
        }
    }

    /// Returns a message for a handler. Call it after each change, until it returns `None`.
    pub(super) fn next_start(&mut self, now: Instant) -> Option<(u64, v1::ReceivedMessage)> {
        let id = self.confirmed.pop_first().or_else(|| self.next_unconfirmed(now))?;
        let lease = self.held.get_mut(&id)?;
        lease.started = Some(now);
        self.running.insert(id);
        Some((id, lease.message.take()?))
    }

    fn next_unconfirmed(&mut self, now: Instant) -> Option<u64> {
        if self.is_stopping() || !self.suspects.is_empty() || !self.checking.is_empty() {
            return None;
        }
        while self.running.len() + self.confirming.len() < self.options.concurrency as usize {
            let id = self.ready.pop_first()?;
            // A message must not overtake one that waits for its confirmation.
            if self.confirming.is_empty() && !self.needs_confirmation(id, now) {
                self.to_extend.insert(id);
                return Some(id);
            }
            self.confirming.insert(id);
        }
        None
    }

    fn needs_confirmation(&self, id: u64, now: Instant) -> bool {
        let lease = &self.held[&id];
        lease.must_confirm
            || id < self.confirm_below
            || lease.extended.is_none_or(|extended| now - extended > self.deadline * 2 / 3)
            || lease.lane.as_ref().is_some_and(|lane| self.doubts.contains_key(lane))
    }

    pub(super) fn note(&mut self, id: u64, event: Event) {
        let Some(lease) = self.held.get_mut(&id) else { return };
        if matches!(event, Event::Returned(_)) {
            self.running.remove(&id);
        }
        match event {
            Event::Kept => lease.is_kept = true,
            Event::Returned(Outcome::Ack) if lease.is_kept => {}
            Event::Returned(outcome) | Event::Settled(outcome) => self.settle(id, outcome),
        }

        if self.held[&id].is_settled && !self.running.contains(&id) {
            self.remove(id);
        }
    }

    fn settle(&mut self, id: u64, outcome: Outcome) {
        let Some(lease) = self.held.get_mut(&id).filter(|lease| !lease.is_settled) else { return };
        lease.is_settled = true;
        lease.extended = None;
        let entry = (id, take(&mut lease.ack_id));

        let nack = match outcome {
            Outcome::Committed => return,
            Outcome::Ack => return self.settlements.acks.push(entry),
            Outcome::Reject(reason) => Nack::Reject(reason),
            Outcome::Fenced(_) => Nack::Release,
            Outcome::Fail(error) => {
                let needs_delay = self.terms.is_some_and(|terms| !terms.has_backoff);
                Nack::Fail { error, delay_ms: needs_delay.then(|| backoff_ms(lease.attempt)) }
            }
        };
        self.settlements.nacks.entry(nack).or_default().push(entry);
        if lease.lane.is_some() {
            self.doubt(id);
        }
    }

    /// Notes that the later copies of a message's lane may be stale.
    fn doubt(&mut self, id: u64) {
        let lease = &self.held[&id];
        self.suspects.insert(lease.partition);
        if self.doubts.len() >= DOUBTS_MAX {
            self.confirm_below = u64::MAX;
        } else if let Some(lane) = &lease.lane {
            let failed = self.doubts.entry(lane.clone()).or_default();
            *failed = id.max(*failed);
        }
    }

    pub(super) fn renew_due(&mut self, now: Instant) {
        let interval = self.deadline / 3;
        let is_due = |lease: &Lease| lease.extended.is_some_and(|at| now - at >= interval);
        let due = self.held.iter().filter(|(_, lease)| is_due(lease));
        self.to_extend.extend(due.map(|(id, _)| id));
    }

    /// Returns what has happened since the last report, which must have been answered.
    pub(super) fn next_report(&mut self, now: Instant) -> Option<Report> {
        self.checking = take(&mut self.suspects);
        if !self.checking.is_empty() {
            let is_suspect = |lease: &Lease| self.checking.contains(&lease.partition);
            let suspects = self.held.iter().filter(|(_, lease)| is_suspect(lease));
            self.to_extend.extend(suspects.map(|(id, _)| id));
        }

        let mut report = take(&mut self.settlements);
        report.deadline_ms = self.deadline.max(EXTENSION_MIN).as_millis() as u64;
        for &id in take(&mut self.to_extend).union(&self.confirming) {
            let lease = &self.held[&id];
            let list = match lease.started {
                _ if lease.extended.is_none() || self.is_overdue(lease, now) => continue,
                Some(_) => &mut report.running,
                None if self.confirming.contains(&id) => &mut report.starting,
                None if self.terms.is_some() => &mut report.waiting,
                None => continue,
            };
            list.push((id, lease.ack_id.clone()));
        }

        let Report { running, acks, nacks, waiting, starting, .. } = &report;
        let has_ids = [running, acks, waiting, starting].iter().any(|ids| !ids.is_empty());
        (has_ids || !nacks.is_empty() || !self.checking.is_empty()).then_some(report)
    }

    pub(super) fn reported(&mut self, Reported { report, sent, expired }: Reported) {
        self.checking.clear();
        for (id, _) in report.running.iter().chain(&report.waiting).chain(&report.starting) {
            if let Some(Lease { extended: Some(extended), .. }) = self.held.get_mut(id) {
                *extended = sent;
            }
        }
        for id in expired {
            self.expire(id);
        }
        for (id, _) in report.starting {
            self.confirm(id);
        }
    }

    fn expire(&mut self, id: u64) {
        let Some(lease) = self.held.get_mut(&id) else { return };
        lease.extended = None;
        let is_waiting = lease.started.is_none();

        self.doubt(id);
        if is_waiting {
            self.remove(id);
        }
    }

    fn confirm(&mut self, id: u64) {
        let Some(lease) = self.held.get(&id) else { return };
        // After a failure during the report, the next report confirms the start again.
        if self.suspects.contains(&lease.partition) {
            return;
        }
        if let Some(lane) = &lease.lane
            && self.doubts.get(lane).is_some_and(|failed| *failed < id)
        {
            self.doubts.remove(lane);
            self.confirm_below = self.confirm_below.max(id);
        }
        self.confirming.remove(&id);
        self.confirmed.insert(id);
    }

    fn is_overdue(&self, lease: &Lease, now: Instant) -> bool {
        !lease.is_settled && lease.started.is_some_and(|at| now - at > self.options.lease_max)
    }

    pub(super) fn has_overdue(&self, now: Instant) -> bool {
        self.held.values().any(|lease| self.is_overdue(lease, now))
    }

    /// Drops the waiting messages, and the kept ones that are overdue. The others keep their keys.
    pub(super) fn end_stream(&mut self, now: Instant) {
        for id in Vec::from_iter(self.held.keys().copied()) {
            let lease = &self.held[&id];
            let is_abandoned = self.is_overdue(lease, now) && !self.running.contains(&id);
            if lease.started.is_none() || is_abandoned {
                self.remove(id);
            }
        }
        self.doubts.clear();
        self.confirm_below = 0;
    }

    pub(super) fn stop(&mut self, now: Instant) {
        self.stopped.get_or_insert(now);

        // Their starts may be reported, so the end of the stream would count as their failure.
        for id in take(&mut self.confirming) {
            let entry = (id, self.held[&id].ack_id.clone());
            self.settlements.nacks.entry(Nack::Release).or_default().push(entry);
            self.remove(id);
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopped.is_some()
    }

    pub(super) fn has_stopped(&self, now: Instant) -> bool {
        let Some(stopped) = self.stopped.filter(|_| self.running.is_empty()) else { return false };
        now - stopped >= KEPT_GRACE || self.held.values().all(|lease| !lease.is_kept)
    }
}

fn backoff_ms(attempt: u32) -> u64 {
    let factor = 2u64.saturating_pow(attempt.saturating_sub(1));
    BACKOFF_MS_MIN.saturating_mul(factor).min(BACKOFF_MS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives a message of an exclusive subscription for each key.
    fn receive(leases: &mut Leases, keys: &str) {
        let message = |key: char| v1::ReceivedMessage {
            message: Some(v1::Message { key: Some(key.to_string().into()), ..Default::default() }),
            ..Default::default()
        };
        let messages = keys.chars().map(message).collect();
        let terms = Some(v1::DeliveryTerms::default());
        let response = v1::ReceiveResponse { messages, terms, ..Default::default() };
        leases.receive(response, Instant::now());
    }

    /// Returns the messages that start, while the broker calls `stale` ones expired.
    fn starts(leases: &mut Leases, stale: &[u64]) -> Vec<u64> {
        let now = Instant::now();
        let mut started = Vec::new();
        loop {
            started.extend(std::iter::from_fn(|| leases.next_start(now)).map(|(id, _)| id));
            let Some(report) = leases.next_report(now) else { return started };
            let asked = report.waiting.iter().chain(&report.starting).map(|(id, _)| *id);
            let expired = asked.filter(|id| stale.contains(id)).collect();
            leases.reported(Reported { report, sent: now, expired });
        }
    }

    #[test]
    fn a_stale_copy_that_arrives_late_and_waits_for_its_key_is_skipped() {
        let mut leases = Leases::new(Options { concurrency: 2, ..Default::default() });
        receive(&mut leases, "ab");
        assert_eq!(starts(&mut leases, &[]), [1, 2]);
        leases.note(1, Event::Returned(Outcome::Fail(String::new())));
        assert!(starts(&mut leases, &[]).is_empty());

        receive(&mut leases, "bab");
        assert_eq!(starts(&mut leases, &[3]), [4]);
        leases.note(2, Event::Returned(Outcome::Ack));
        assert_eq!(starts(&mut leases, &[3]), [5]);
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        assert_eq!([1, 2, 7, 8, 1_000].map(backoff_ms), [100, 200, 6_400, 10_000, 10_000]);
    }
}
