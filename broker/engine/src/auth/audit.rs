//! The audit log: one line of JSON for each administrative act, certificate change and refusal.
//! Repeated refusals are combined, so that a caller cannot flood the log. The counts of all lines
//! add up to the number of events. No line contains a credential or a payload.

use crate::error::Error;
use crate::runtime::clock;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};
use weir_security::{Origin, Session};

/// Interval in which repetitions of an event are combined, in seconds.
const COMBINED_SECONDS: u64 = 60;
/// Limit of lines about refusals and sessions in one second, with the line about omitted ones.
const LINES_PER_SECOND: u32 = 100;
/// Limit of the further addresses that get a line of their own for a repeated event.
const OTHER_ADDRESSES_MAX: usize = 7;
/// Longest text in a field, in bytes. Callers choose some of the texts.
const FIELD_BYTES_MAX: usize = 600;

/// Subject of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Authentication of a client.
    Authn,
    /// Authorization of a request.
    Authz,
    /// An administrative act.
    Admin,
    /// A caller at the peer port or the admin port.
    Peer,
    /// A change of certificates or settings.
    Cert,
}

/// Result of an [`Event`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// Accepted.
    Allow,
    /// Refused.
    Deny,
    /// Accepted only because authorization is in mode Audit.
    WouldDeny,
}

/// An entry of the audit log. Fields that do not apply are empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Event {
    /// Its subject.
    pub kind: Kind,
    /// Its result.
    pub decision: Outcome,
    /// Name of the caller.
    pub principal: String,
    /// Kind of the caller's credential.
    pub method: &'static str,
    /// Name of the listener.
    pub listener: String,
    /// Address of the caller; for combined events, that of the first.
    pub remote: Option<IpAddr>,
    /// Name of the broker that has forwarded the call.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub via: Option<String>,
    /// What the caller requested.
    pub action: String,
    /// Object of the action.
    pub resource: String,
    /// Rule that allowed the action.
    pub rule: String,
    /// Cause of a refusal.
    pub reason: String,
}

impl Event {
    /// Creates an event without a caller.
    pub fn new(kind: Kind, decision: Outcome) -> Self {
        Self {
            kind,
            decision,
            principal: String::new(),
            method: "",
            listener: String::new(),
            remote: None,
            via: None,
            action: String::new(),
            resource: String::new(),
            rule: String::new(),
            reason: String::new(),
        }
    }

    /// Adds the connection of a caller.
    pub fn at(self, origin: &Origin) -> Self {
        Self { listener: origin.listener.to_string(), remote: origin.peer, ..self }
    }

    /// Adds an authenticated caller.
    pub fn by(self, session: &Session) -> Self {
        let principal = session.principal.to_string();
        let via = session.via.as_deref().map(str::to_owned);
        Self { principal, method: session.method, via, ..self.at(&session.origin) }
    }
}

/// Receives each line, and must not block.
pub type Sink = Box<dyn Fn(&str) + Send>;

/// The audit log of a broker. It writes to standard error unless it is redirected.
pub struct Audit(Mutex<Log>);

impl Default for Audit {
    fn default() -> Self {
        let sink: Sink = Box::new(|line| weir_stderr::line(line));
        Self(Mutex::new(Log {
            sink,
            sequence: 0,
            second: 0,
            lines: 0,
            omitted: 0,
            recent: HashMap::new(),
        }))
    }
}

impl Audit {
    /// Sends all further lines to `sink`.
    pub fn redirect(&self, sink: Sink) {
        self.0.lock().sink = sink;
    }

    /// Records an event.
    pub fn record(&self, event: Event) {
        self.0.lock().record(event, now());
    }

    /// Begins an administrative act that the session is authorized for.
    pub fn act(&self, session: &Session, action: &str, resource: &str) -> Act<'_> {
        let event = Event {
            action: action.to_owned(),
            resource: resource.to_owned(),
            reason: "the caller did not wait for the result".to_owned(),
            ..Event::new(Kind::Admin, Outcome::Allow).by(session)
        };
        Act { audit: self, event, is_combined: false }
    }

    /// Writes the counts of combined and omitted events when they are due. Never returns.
    pub async fn write_counts(&self) {
        loop {
            clock::pause(Duration::from_secs(1)).await;
            self.0.lock().advance(now());
        }
    }

    /// Writes all counts now, because the broker stops.
    pub fn flush(&self) {
        let now = now();
        let mut log = self.0.lock();
        log.advance(now);
        log.write_repeated(0, now);
        log.write_omitted(now);
    }
}

/// An administrative act in progress. It is recorded when it is dropped, because a proposed change
/// takes effect even if its call is cancelled.
#[must_use]
pub struct Act<'a> {
    audit: &'a Audit,
    event: Event,
    is_combined: bool,
}

impl Act<'_> {
    /// Combines repetitions of the act as those of a refusal, because applications repeat it.
    pub(crate) fn combined(mut self) -> Self {
        self.is_combined = true;
        self
    }

    /// Records the act with the reason of its error, and returns its result.
    pub fn end<T>(mut self, result: Result<T, Error>) -> Result<T, Error> {
        self.event.reason = result.as_ref().map_or_else(|e| e.kind.reason(), |_| "").to_owned();
        result
    }
}

impl Drop for Act<'_> {
    fn drop(&mut self) {
        self.audit.0.lock().record_as(self.event.clone(), self.is_combined, now());
    }
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()
}

struct Log {
    sink: Sink,
    sequence: u64,
    /// the current second since the epoch, with its lines and omitted events
    second: u64,
    lines: u32,
    omitted: u64,
    /// by the event without its address; each has a line, so the limit of lines bounds them
    recent: HashMap<Event, Repeated>,
}

struct Repeated {
    first_second: u64,
    remote: Option<IpAddr>,
    others: Vec<Option<IpAddr>>,
    count: u64,
}

#[derive(Serialize)]
struct Line<T> {
    target: &'static str,
    at: String,
    seq: u64,
    #[serde(flatten)]
    event: T,
    count: u64,
}

impl Log {
    fn record(&mut self, event: Event, now: Duration) {
        let is_act =
            matches!((event.kind, event.decision), (Kind::Admin | Kind::Cert, Outcome::Allow));
        self.record_as(event, !is_act, now);
    }

    fn record_as(&mut self, mut event: Event, is_combined: bool, now: Duration) {
        self.advance(now);
        for text in
            [&mut event.principal, &mut event.action, &mut event.resource, &mut event.reason]
        {
            text.truncate(text.floor_char_boundary(FIELD_BYTES_MAX));
            text.shrink_to(FIELD_BYTES_MAX);
        }
        if !is_combined {
            return self.write(&event, 1, now);
        }
        let remote = event.remote.take();
        if let Some(repeated) = self.recent.get_mut(&event) {
            let is_new = remote != repeated.remote && !repeated.others.contains(&remote);
            if is_new && repeated.others.len() < OTHER_ADDRESSES_MAX {
                repeated.others.push(remote);
                self.write_within_limit(&Event { remote, ..event }, 1, now);
            } else {
                repeated.count += 1;
            }
        } else if self.write_within_limit(&Event { remote, ..event.clone() }, 1, now) {
            let first_second = self.second;
            self.recent
                .insert(event, Repeated { first_second, remote, others: Vec::new(), count: 0 });
        }
    }

    fn advance(&mut self, now: Duration) {
        let second = now.as_secs();
        if second == self.second {
            return;
        }
        self.second = second;
        self.lines = 1;
        self.write_omitted(now);
        self.write_repeated(COMBINED_SECONDS, now);
    }

    fn write_omitted(&mut self, now: Duration) {
        if let omitted @ 1.. = std::mem::take(&mut self.omitted) {
            self.write(serde_json::json!({"kind": "omitted"}), omitted, now);
        }
    }

    /// Writes the counts of the events that were first seen at least `age_seconds` ago.
    fn write_repeated(&mut self, age_seconds: u64, now: Duration) {
        // the clock may also have been set back
        let is_due = |first: u64| now.as_secs().abs_diff(first) >= age_seconds;
        let due: Vec<_> = self.recent.extract_if(|_, r| is_due(r.first_second)).collect();
        for (event, Repeated { remote, count, others, .. }) in due {
            if count > 0 {
                let remote = remote.filter(|_| others.is_empty()); // the count is for all addresses
                self.write_within_limit(&Event { remote, ..event }, count, now);
            }
        }
    }

    fn write_within_limit(&mut self, event: &Event, count: u64, now: Duration) -> bool {
        if self.lines == LINES_PER_SECOND {
            self.omitted += count;
            return false;
        }
        self.lines += 1;
        self.write(event, count, now);
        true
    }

    fn write(&mut self, event: impl Serialize, count: u64, now: Duration) {
        self.sequence += 1;
        let at = chrono::DateTime::from_timestamp_millis(now.as_millis() as i64);
        let at = format!("{:?}", at.unwrap_or_default());
        let line = Line { target: "audit", at, seq: self.sequence, event, count };
        (self.sink)(&serde_json::to_string(&line).expect("a line has only texts and numbers"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    /// Records events in one second, lets two minutes pass, and returns the lines of each second.
    fn lines_by_second(events: impl Iterator<Item = Event>) -> Vec<Vec<Value>> {
        let (audit, (sender, lines)) = (Audit::default(), std::sync::mpsc::channel());
        audit.redirect(Box::new(move |l| sender.send(serde_json::from_str(l).unwrap()).unwrap()));
        events.for_each(|event| audit.0.lock().record(event, Duration::from_secs(1)));
        let second = |second| {
            audit.0.lock().advance(Duration::from_secs(second));
            lines.try_iter().collect()
        };
        (1..120).map(second).collect()
    }

    #[test]
    fn a_flood_of_denials_gives_100_lines_a_second_and_the_correct_sum() {
        let denial = |n: u32| Event {
            resource: format!("topic \"{}\"\n", n % 500),
            ..Event::new(Kind::Authz, Outcome::Deny)
        };
        let seconds = lines_by_second((0..10_000).map(denial));
        assert!(seconds.iter().all(|lines| lines.len() <= 100));
        let lines = seconds.concat();
        assert_eq!(lines.iter().map(|line| line["count"].as_u64().unwrap()).sum::<u64>(), 10_000);
        assert!(lines.iter().zip(1..).all(|(line, seq)| line["seq"] == seq));
        assert_eq!(lines[0]["at"], "1970-01-01T00:00:01Z");
    }

    #[test]
    fn administrative_acts_are_never_combined_or_omitted() {
        let acts = std::iter::repeat_n(Event::new(Kind::Admin, Outcome::Allow), 500);
        assert_eq!(lines_by_second(acts)[0].len(), 500);
    }

    #[test]
    fn the_first_addresses_of_a_refusal_are_named_and_a_stop_counts_the_rest() {
        let audit = Audit::default();
        let (sender, lines) = std::sync::mpsc::channel::<Value>();
        audit.redirect(Box::new(move |l| sender.send(serde_json::from_str(l).unwrap()).unwrap()));

        for host in 0..20_u8 {
            let remote = Some(IpAddr::from([10, 0, 0, host / 2]));
            audit.record(Event { remote, ..Event::new(Kind::Authn, Outcome::Deny) });
        }
        audit.flush();

        let lines = Vec::from_iter(lines.try_iter());
        assert_eq!(lines.len(), 9);
        assert_eq!(lines[7]["remote"], "10.0.0.7");
        assert_eq!(lines[8]["count"], 12);
        assert!(lines[8]["remote"].is_null());
    }
}
