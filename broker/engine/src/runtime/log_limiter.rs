//! Limits log lines of frequent events.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Interval in which an event is logged once for each subject.
const INTERVAL: Duration = Duration::from_secs(60);
/// Default limit of subjects that are remembered.
const SUBJECTS_MAX: usize = 4_096;

/// Limits the log lines of events that may occur with every message. Metrics count each event; the
/// log contains one line per minute and subject, with the number of omitted ones.
pub struct LogLimiter {
    logged: Mutex<HashMap<Subject, (Instant, u64)>>,
    subjects_max: usize,
}

/// Event and subject.
type Subject = (&'static str, String);

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new(SUBJECTS_MAX)
    }
}

impl LogLimiter {
    /// Admits lines about at most this many subjects per minute.
    pub fn new(subjects_max: usize) -> Self {
        Self { logged: Mutex::default(), subjects_max }
    }

    /// Returns how many events were omitted since the last log line, or `None` if this one must be
    /// omitted.
    pub fn admit(&self, what: &'static str, subject: &str) -> Option<u64> {
        self.at(what, subject, Instant::now())
    }

    fn at(&self, what: &'static str, subject: &str, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock();
        let is_recent = |at: Instant| now.saturating_duration_since(at) < INTERVAL;
        let key = (what, subject.to_owned());
        match logged.get_mut(&key) {
            Some((at, left_out)) if is_recent(*at) => {
                *left_out += 1;
                return None;
            }
            Some((at, left_out)) => {
                *at = now;
                return Some(std::mem::take(left_out));
            }
            None => {}
        }
        if logged.len() >= self.subjects_max {
            logged.retain(|_, (at, _)| is_recent(*at));
        }
        if logged.len() >= self.subjects_max {
            return None; // too many subjects in one interval to be useful
        }
        logged.insert(key, (now, 0));
        Some(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_events_are_logged_once_a_minute_for_each_subject() {
        let limiter = LogLimiter::default();
        let begun = Instant::now();
        let at = |s: u64| begun + Duration::from_secs(s);
        assert_eq!(limiter.at("a", "x", at(0)), Some(0));
        for s in 1..60 {
            assert_eq!(limiter.at("a", "x", at(s)), None);
        }
        assert_eq!(
            (limiter.at("a", "y", at(59)), limiter.at("b", "x", at(59))),
            (Some(0), Some(0)),
            "each subject has its own interval"
        );
        assert_eq!(limiter.at("a", "x", at(60)), Some(59));
        assert_eq!(limiter.at("a", "x", at(120)), Some(0));
    }

    #[test]
    fn the_number_of_remembered_subjects_is_limited() {
        let limiter = LogLimiter::default();
        let begun = Instant::now();
        let logged = (0..2 * SUBJECTS_MAX)
            .filter(|n| limiter.at("a", &n.to_string(), begun).is_some())
            .count();
        assert_eq!((logged, limiter.logged.lock().len()), (SUBJECTS_MAX, SUBJECTS_MAX));
        assert_eq!(limiter.at("a", "new", begun + INTERVAL), Some(0));
        assert_eq!(limiter.logged.lock().len(), 1);
    }
}
