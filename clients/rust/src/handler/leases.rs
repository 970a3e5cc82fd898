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
/// Time after which the other partitions stop waiting for the answer to a partition's report.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// With more lanes in doubt, all starts are confirmed.
const DOUBTS_MAX: usize = 10_000;

/// A partition and a key, each with the id of its topic.
pub(super) type Partition = (u64, u32);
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

/// What the broker is told about one partition in one turn. Partitions do not share calls, because
/// a call waits for the leaders of all its ids.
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
    /// Why its last commit has not acknowledged it.
    commit_failure: Option<Box<Outcome>>,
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
    /// The lanes to check in `suspects`. One without a key stands for its whole partition.
    suspect_lanes: HashSet<Lane>,

    to_extend: BTreeSet<u64>,
    settlements: HashMap<Partition, Report>,
    /// The unanswered reports of this turn, and the answers, which take effect together.
    awaited: HashMap<Partition, Instant>,
    answers: Vec<Reported>,
    /// Partitions with an unanswered report of an earlier turn.
    stalled: HashSet<Partition>,
    /// Stalled partitions whose next start needs the broker, and their ready messages.
    blocked: HashSet<Partition>,
    parked: BTreeSet<u64>,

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
            commit_failure: None,
            is_kept: false,
            is_settled: false,
        };
        self.held.insert(self.last_id, lease);
    }

    /// Forgets a message, and passes its key on.
    fn remove(&mut self, id: u64) {
        self.ready.remove(&id);
        self.parked.remove(&id);
        self.confirming.remove(&id);
        self.confirmed.remove(&id);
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
        let awaits_check = !self.suspects.is_subset(&self.stalled) || !self.checking.is_empty();
        if self.is_stopping() || awaits_check {
            return None;
        }
        while self.running.len() + self.confirming.len() < self.options.concurrency as usize {
            let id = self.ready.pop_first()?;
            let partition = self.held[&id].partition;
            // A message must not overtake one that waits for its confirmation.
            let may_start = self.confirming.is_empty()
                && !self.blocked.contains(&partition)
                && !self.suspects.contains(&partition)
                && !self.needs_confirmation(id, now);
            if may_start {
                self.to_extend.insert(id);
                return Some(id);
            }

            if self.stalled.contains(&partition) {
                self.blocked.insert(partition);
                self.parked.insert(id);
            } else {
                self.confirming.insert(id);
            }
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

    /// Returns the failure of a handler that has ignored the error of its commit.
    pub(super) fn take_commit_failure(&mut self, id: u64) -> Option<Outcome> {
        let lease = self.held.get_mut(&id).filter(|lease| !lease.is_kept && !lease.is_settled)?;
        lease.commit_failure.take().map(|failure| *failure)
    }

    pub(super) fn note(&mut self, id: u64, event: Event) {
        let Some(lease) = self.held.get_mut(&id) else { return };
        if matches!(event, Event::Returned(_)) {
            self.running.remove(&id);
        }
        match event {
            Event::Kept => lease.is_kept = true,
            Event::Uncommitted(failure) => lease.commit_failure = Some(Box::new(failure)),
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

        let report = self.settlements.entry(lease.partition);
        let nack = match outcome {
            Outcome::Committed => return,
            Outcome::Ack => return report.or_default().acks.push(entry),
            Outcome::Reject(reason) => Nack::Reject(reason),
            Outcome::Fenced(_) => Nack::Release,
            Outcome::Fail(error) => {
                let needs_delay = self.terms.is_some_and(|terms| !terms.has_backoff);
                Nack::Fail { error, delay_ms: needs_delay.then(|| backoff_ms(lease.attempt)) }
            }
        };
        report.or_default().nacks.entry(nack).or_default().push(entry);
        if lease.lane.is_some() {
            self.doubt(id);
        }
    }

    /// Notes that the later copies of a message's lane may be stale.
    fn doubt(&mut self, id: u64) {
        let lease = &self.held[&id];
        self.suspects.insert(lease.partition);
        self.suspect_lanes.extend(lease.lane.clone());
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

    /// Begins a turn with what has happened since the last one, unless that is still awaited.
    pub(super) fn next_reports(&mut self, now: Instant) -> HashMap<Partition, Report> {
        if !self.awaited.is_empty() {
            return HashMap::new();
        }

        self.checking = self.suspects.extract_if(|at| !self.stalled.contains(at)).collect();
        if !self.checking.is_empty() {
            let lanes: HashSet<Lane> =
                self.suspect_lanes.extract_if(|lane| self.checking.contains(&lane.0)).collect();
            let is_suspect = |lease: &Lease| {
                lanes.contains(&(lease.partition, None))
                    || lease.lane.as_ref().is_some_and(|lane| lanes.contains(lane))
            };
            let suspects = self.held.iter().filter(|(_, lease)| is_suspect(lease));
            self.to_extend.extend(suspects.map(|(id, _)| id));
        }

        let mut reports: HashMap<Partition, Report> =
            self.settlements.extract_if(|at, _| !self.stalled.contains(at)).collect();
        self.add_extensions(&mut reports, now);
        // Only the end of a turn ends a check, so even an empty report is answered.
        for partition in &self.checking {
            reports.entry(*partition).or_default();
        }

        for (partition, report) in &mut reports {
            report.deadline_ms = self.deadline.max(EXTENSION_MIN).as_millis() as u64;
            self.awaited.insert(*partition, now);
        }
        reports
    }

    fn add_extensions(&mut self, reports: &mut HashMap<Partition, Report>, now: Instant) {
        for &id in take(&mut self.to_extend).union(&self.confirming) {
            let lease = &self.held[&id];
            if self.stalled.contains(&lease.partition) {
                // A start is due only once, while `renew_due` finds the others again.
                if lease.started.is_some() {
                    self.to_extend.insert(id);
                }
                continue;
            }

            let report = reports.entry(lease.partition);
            let list = match lease.started {
                _ if lease.extended.is_none() || self.is_overdue(lease, now) => continue,
                Some(_) => &mut report.or_default().running,
                None if self.confirming.contains(&id) => &mut report.or_default().starting,
                None if self.terms.is_some() => &mut report.or_default().waiting,
                None => continue,
            };
            list.push((id, lease.ack_id.clone()));
        }
    }

    /// Notes the end of a partition's report. It has no answer if it has failed.
    pub(super) fn reported(&mut self, partition: Partition, answer: Option<Reported>) {
        if self.stalled.remove(&partition) {
            self.blocked.remove(&partition);
            self.ready.append(&mut self.parked);
            if let Some(answer) = answer {
                self.apply(answer);
            }
            return;
        }

        self.answers.extend(answer);
        self.awaited.remove(&partition);
        if self.awaited.is_empty() {
            self.end_turn();
        }
    }

    /// Ends a turn that takes too long, so that the other partitions are reported again. A start
    /// that awaits its confirmation keeps its worker, because the broker may have counted it.
    pub(super) fn detect_stalls(&mut self, now: Instant) {
        if self.awaited.values().all(|sent| now - *sent < STALLED_AFTER) {
            return;
        }
        self.stalled.extend(take(&mut self.awaited).into_keys());
        self.blocked.extend(self.checking.intersection(&self.stalled).copied());
        self.end_turn();
    }

    fn end_turn(&mut self) {
        self.checking.clear();
        for answer in take(&mut self.answers) {
            self.apply(answer);
        }
    }

    fn apply(&mut self, Reported { report, sent, expired }: Reported) {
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

        // Unless a failure in its lane explains it, the whole partition may have lost its leases.
        if lease.lane.as_ref().is_none_or(|lane| !self.doubts.contains_key(lane)) {
            self.suspect_lanes.insert((lease.partition, None));
        }
        self.doubt(id);
        if is_waiting {
            self.remove(id);
        }
    }

    fn confirm(&mut self, id: u64) {
        let Some(lease) = self.held.get(&id).filter(|_| self.confirming.contains(&id)) else {
            return;
        };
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
            let lease = &self.held[&id];
            let report = self.settlements.entry(lease.partition).or_default();
            report.nacks.entry(Nack::Release).or_default().push((id, lease.ack_id.clone()));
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
            let reports = leases.next_reports(now);
            if reports.is_empty() {
                return started;
            }
            for (partition, report) in reports {
                let asked = report.waiting.iter().chain(&report.starting).map(|(id, _)| *id);
                let expired = asked.filter(|id| stale.contains(id)).collect();
                leases.reported(partition, Some(Reported { report, sent: now, expired }));
            }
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

    /// Receives messages 1 and 2 of partition 0, and 3 of partition 1.
    fn two_partitions(confirm_starts: bool) -> Leases {
        let message = |partition| v1::ReceivedMessage { partition, ..Default::default() };
        let messages = [0, 0, 1].map(message).into();
        let terms = Some(v1::DeliveryTerms { confirm_starts, ..Default::default() });

        let mut leases = Leases::new(Options::default());
        leases
            .receive(v1::ReceiveResponse { messages, terms, ..Default::default() }, Instant::now());
        leases
    }

    /// Lets the next report of partition 0 stall, and returns its late answer.
    fn stall(leases: &mut Leases) -> Reported {
        let sent = Instant::now();
        assert!(leases.next_start(sent).is_none());
        let report = leases.next_reports(sent).remove(&(0, 0)).unwrap();
        leases.detect_stalls(sent + STALLED_AFTER);
        Reported { report, sent, expired: Vec::new() }
    }

    #[test]
    fn a_stalled_partition_delays_neither_starts_nor_acks_of_the_others() {
        let mut leases = two_partitions(false);
        assert_eq!(starts(&mut leases, &[]), [1]);
        leases.note(1, Event::Returned(Outcome::Fail(String::new())));
        stall(&mut leases);

        assert_eq!(starts(&mut leases, &[]), [3]);
        leases.note(3, Event::Returned(Outcome::Ack));
        assert_eq!(leases.next_reports(Instant::now())[&(0, 1)].acks.len(), 1);
    }

    #[test]
    fn a_start_that_is_confirmed_slowly_keeps_its_worker() {
        let mut leases = two_partitions(true);
        let late = stall(&mut leases);
        assert!(starts(&mut leases, &[]).is_empty());

        leases.reported((0, 0), Some(late));
        assert_eq!(leases.next_start(Instant::now()).unwrap().0, 1);
    }

    #[test]
    fn a_stop_releases_a_message_whose_confirmation_has_stalled() {
        let mut leases = two_partitions(true);
        let late = stall(&mut leases);
        leases.stop(Instant::now());
        assert!(leases.next_reports(Instant::now()).is_empty(), "its reports stay in order");

        leases.reported((0, 0), Some(late));
        assert_eq!(leases.next_reports(Instant::now())[&(0, 0)].nacks[&Nack::Release].len(), 1);
    }

    #[test]
    fn a_stalled_partition_starts_the_messages_that_need_no_confirmation() {
        let mut leases = two_partitions(false);
        assert_eq!(leases.next_start(Instant::now()).unwrap().0, 1);
        stall(&mut leases);

        leases.note(1, Event::Returned(Outcome::Ack));
        assert_eq!(starts(&mut leases, &[]), [2]);
    }
}
