//! Limits log lines of frequent events, and reports how many it left out.

use crate::runtime::clock;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

/// Interval to which the limits apply.
const INTERVAL: Duration = Duration::from_secs(60);
/// For events that may occur with every message, where a repetition says nothing new.
const ONCE: Limit = Limit { subjects: 256, lines: 1 };
/// For events that each matter, such as the disconnections of clients that share an address.
const BURST: Limit = Limit { subjects: 32, lines: 5 };

/// Each kind of event has its own limit, so that a frequent kind cannot hide a rare one.
#[derive(Default)]
pub struct LogLimiter(Mutex<HashMap<Kind, Window>>);

/// An event, and its cause if it has several.
type Kind = (&'static str, Option<&'static str>);

/// How many subjects of one kind are logged in an interval, and how many lines about each.
#[derive(Clone, Copy)]
struct Limit {
    subjects: usize,
    lines: u64,
}

/// The events of one kind in the current interval.
struct Window {
    end: Instant,
    limit: Limit,
    by_subject: BTreeMap<String, u64>,
    /// Events whose subjects exceeded the limit.
    overflow: u64,
}

impl LogLimiter {
    /// Returns true for the first event about a subject in an interval.
    pub fn admit(&self, event: &'static str, subject: &str) -> bool {
        self.admit_at((event, None), subject, ONCE, Instant::now())
    }

    /// Returns true for the first few events with one cause about a subject in an interval.
    pub fn admit_burst(
        &self,
        event: &'static str,
        cause: Option<&'static str>,
        subject: &str,
    ) -> bool {
        self.admit_at((event, cause), subject, BURST, Instant::now())
    }

    /// Logs the counts of omitted lines when their intervals end. Never returns.
    pub async fn write_counts(&self) {
        loop {
            clock::pause(Duration::from_secs(1)).await;
            self.end_windows(Instant::now());
        }
    }

    /// Logs all counts now, because the broker stops.
    pub fn flush(&self) {
        self.end_windows(Instant::now() + INTERVAL);
    }

    fn admit_at(&self, kind: Kind, subject: &str, limit: Limit, now: Instant) -> bool {
        let begin =
            || Window { end: now + INTERVAL, limit, by_subject: BTreeMap::new(), overflow: 0 };

        let mut windows = self.0.lock();
        let window = windows.entry(kind).or_insert_with(begin);
        if window.end <= now {
            std::mem::replace(window, begin()).report(kind);
        }
        window.admit(subject)
    }

    fn end_windows(&self, now: Instant) {
        let ended = Vec::from_iter(self.0.lock().extract_if(|_, window| window.end <= now));
        for (kind, window) in ended {
            window.report(kind);
        }
    }
}

impl Window {
    fn admit(&mut self, subject: &str) -> bool {
        if let Some(count) = self.by_subject.get_mut(subject) {
            *count += 1;
            return *count <= self.limit.lines;
        }
        if self.by_subject.len() >= self.limit.subjects {
            self.overflow += 1;
            return false;
        }

        self.by_subject.insert(subject.to_owned(), 1);
        true
    }

    /// Returns the subjects that have omitted lines, with their counts.
    fn left_out(&self) -> Vec<(&str, u64)> {
        self.by_subject
            .iter()
            .map(|(subject, count)| (subject.as_str(), count.saturating_sub(self.limit.lines)))
            .chain([("all others", self.overflow)])
            .filter(|(_, count)| *count > 0)
            .collect()
    }

    fn report(&self, (event, cause): Kind) {
        for (subject, left_out) in self.left_out() {
            let subject = (!subject.is_empty()).then_some(subject);
            tracing::warn!(event, cause, subject, left_out, "left out similar lines");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: Kind = ("a", None);

    #[test]
    fn frequent_events_are_logged_once_a_minute_for_each_subject() {
        let limiter = LogLimiter::default();
        let begun = Instant::now();
        let admit = |kind: Kind, subject: &str, seconds: u64| {
            limiter.admit_at(kind, subject, ONCE, begun + Duration::from_secs(seconds))
        };

        assert!(admit(KIND, "x", 0));
        assert!((1..60).all(|seconds| !admit(KIND, "x", seconds)));
        assert!(admit(KIND, "y", 59) && admit(("b", None), "x", 59));
        assert_eq!(limiter.0.lock()[&KIND].left_out(), [("x", 59)]);

        assert!(admit(KIND, "x", 60));
        assert!(limiter.0.lock()[&KIND].left_out().is_empty());
    }

    #[test]
    fn a_flood_is_limited_and_counted_and_hides_no_other_cause() {
        for limit in [ONCE, BURST] {
            let limiter = LogLimiter::default();
            let now = Instant::now();
            let admit = |n: &u32| limiter.admit_at(KIND, &(n % 1_000).to_string(), limit, now);

            let logged = (0..10_000).filter(admit).count() as u64;
            let left_out: u64 = limiter.0.lock()[&KIND].left_out().iter().map(|(_, n)| n).sum();
            assert_eq!(logged, limit.subjects as u64 * limit.lines);
            assert_eq!(logged + left_out, 10_000);
            assert_eq!(limiter.0.lock()[&KIND].by_subject.len(), limit.subjects);
            assert!(limiter.admit_at(("a", Some("rare")), "1", limit, now));

            limiter.end_windows(now + INTERVAL / 2);
            assert_eq!(limiter.0.lock().len(), 2);
            limiter.end_windows(now + INTERVAL);
            assert!(limiter.0.lock().is_empty());
        }
    }
}
