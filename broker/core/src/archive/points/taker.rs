//! The controller's attempts at one point.

use super::verdict::{Point, Report, judge};
use super::{Answer, CallId, ClosingId, PointLimits, Request};
use crate::ids::BrokerId;
use std::collections::{BTreeMap, BTreeSet};

enum Phase {
    Resting,
    /// Looks for a moment in which no process is frozen. Unlike a pause, that delays no client.
    Calling {
        number: u32,
    },
    Pausing(BTreeMap<BrokerId, ClosingId>),
    Collecting,
}

/// Takes one point.
pub struct Taker {
    limits: PointLimits,
    attempts: u32,
    /// The time at which the roll calls of an attempt end, also if the controller itself is slow.
    calls_until_ms: u64,
    was_late: bool,
    call: CallId,
    phase: Phase,
    deadline_ms: u64,
    asked: BTreeSet<BrokerId>,
    unanswered: BTreeSet<BrokerId>,
    reports: BTreeMap<BrokerId, Report>,
    requests: Vec<(BrokerId, CallId, Request)>,
}

impl Taker {
    /// Each taker needs a random `seed` of its own.
    pub fn new(limits: PointLimits, seed: u64) -> Self {
        Self {
            limits,
            attempts: 0,
            calls_until_ms: 0,
            was_late: false,
            call: CallId(seed),
            phase: Phase::Resting,
            deadline_ms: 0,
            asked: BTreeSet::new(),
            unanswered: BTreeSet::new(),
            reports: BTreeMap::new(),
            requests: Vec::new(),
        }
    }

    /// Number of the pauses so far.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns true if the point is not exact, and a broker has missed the last pause.
    pub fn was_late(&self) -> bool {
        self.was_late
    }

    /// Time at which [`Self::advance`] is due without another answer.
    pub fn deadline_ms(&self) -> u64 {
        self.deadline_ms
    }

    /// Returns true from the request to pause until the reports are judged.
    pub fn has_paused(&self) -> bool {
        matches!(self.phase, Phase::Pausing(_) | Phase::Collecting)
    }

    /// Removes and returns the requests to send.
    pub fn take_requests(&mut self) -> Vec<(BrokerId, CallId, Request)> {
        std::mem::take(&mut self.requests)
    }

    /// Handles an answer. [`Self::advance`] acts on it.
    pub fn receive(&mut self, from: BrokerId, call: CallId, answer: Answer) {
        if call != self.call {
            return;
        }

        match (&mut self.phase, answer) {
            (Phase::Calling { .. }, Answer::Present) => {}
            (Phase::Pausing(closings), Answer::Paused(closing)) => {
                closings.insert(from, closing);
            }
            // A broker whose pause has expired reports before the release.
            (Phase::Pausing(_) | Phase::Collecting, Answer::Report(report)) => {
                self.reports.insert(from, report);
            }
            _ => return,
        }
        self.unanswered.remove(&from);
    }

    /// Ends a phase that has all its answers, or no time left. `running` lists the brokers that are
    /// not silent. Returns the point after the last attempt.
    pub fn advance(
        &mut self,
        now_ms: u64,
        running: impl FnOnce() -> BTreeSet<BrokerId>,
    ) -> Option<Point> {
        let is_answered = self.unanswered.is_empty() && !matches!(self.phase, Phase::Resting);
        if !is_answered && now_ms < self.deadline_ms {
            return None;
        }

        let may_call = !is_answered && now_ms < self.calls_until_ms;
        match std::mem::replace(&mut self.phase, Phase::Resting) {
            Phase::Resting => self.call_roll(1, running(), now_ms),
            Phase::Calling { number } if may_call && number < self.limits.roll_calls_max => {
                self.call_roll(number + 1, running(), now_ms);
            }
            Phase::Calling { .. } => self.pause(now_ms),
            Phase::Pausing(closings) => self.release(&closings, now_ms),
            Phase::Collecting => {
                let reports = std::mem::take(&mut self.reports);
                let point = judge(&reports);
                let has_held = |broker| reports.get(broker).is_some_and(|report| report.has_held);
                self.was_late = !point.is_exact() && !self.asked.iter().all(has_held);
                if point.is_exact() || self.attempts >= self.limits.attempts_max {
                    return Some(point);
                }
                self.deadline_ms = now_ms + self.limits.retry_ms;
            }
        }
        None
    }

    fn call_roll(&mut self, number: u32, brokers: BTreeSet<BrokerId>, now_ms: u64) {
        if number == 1 {
            let PointLimits { roll_call_ms, roll_calls_max, .. } = self.limits;
            self.calls_until_ms = now_ms + roll_call_ms * u64::from(roll_calls_max);
        }

        self.asked = brokers;
        self.call = CallId(self.call.0.wrapping_add(1));
        self.phase = Phase::Calling { number };
        self.ask(now_ms + self.limits.roll_call_ms, |_| Request::RollCall);
    }

    fn pause(&mut self, now_ms: u64) {
        self.attempts += 1;
        self.phase = Phase::Pausing(BTreeMap::new());
        // The last quarter of a pause is left for the release to arrive.
        let ms = self.limits.pause_ms;
        self.ask(now_ms + ms * 3 / 4, |_| Request::Pause { ms });
    }

    /// This is the instant of the point: each gate that has held is closed now.
    fn release(&mut self, closings: &BTreeMap<BrokerId, ClosingId>, now_ms: u64) {
        self.phase = Phase::Collecting;
        let release = |broker| Request::Release(closings.get(&broker).copied());
        self.ask(now_ms + self.limits.reports_ms, release);
        self.unanswered.retain(|broker| !self.reports.contains_key(broker));
    }

    fn ask(&mut self, deadline_ms: u64, request: impl Fn(BrokerId) -> Request) {
        self.deadline_ms = deadline_ms;
        self.unanswered = self.asked.clone();
        self.requests.extend(self.asked.iter().map(|to| (*to, self.call, request(*to))));
    }
}
