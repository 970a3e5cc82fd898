//! Metrics of the requests of clients, in all protocols.

use super::histogram::{Histogram, HistogramVec};
use super::series::table;
use crate::error::{Class, Error, ErrorKind};
use parking_lot::RwLock;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

/// A protocol, as the metrics of requests name it.
#[derive(Clone, Copy, Debug)]
pub struct Protocol {
    /// Value of the label `protocol`.
    pub name: &'static str,
    /// The code of most responses.
    pub success: &'static str,
}

table! {
    /// Metrics of requests.
    pub struct RequestMetrics {
        /// Requests of clients by the code of their protocol; CANCELLED if they ended without a
        /// response. A stream is one request
        total: IntCounterVec = "weir_requests_total" ["protocol", "method", "code"],
        /// Histogram of the time until the end of a response, including waits for messages
        seconds: HistogramVec = "weir_request_seconds" ["protocol", "method"],
        /// Requests and streams whose response has not ended
        in_flight: IntGaugeVec = "weir_requests_in_flight" ["protocol", "method"],
        /// Attempts of clients to publish, one for each call or batch: ok, refused because of the
        /// request, a quota or another leader, or failed because of the cluster
        publishes: IntCounterVec = "weir_publishes_total" ["outcome"]
            with ["ok", "refused", "failed"],
    }
    and {
        /// by protocol and name
        methods: RwLock<BTreeMap<&'static str, BTreeMap<String, Arc<Method>>>>,
        published: std::sync::OnceLock<IntCounter>,
    }
}

/// The series of one method.
struct Method {
    protocol: Protocol,
    name: String,
    total: IntCounterVec,
    successes: IntCounter,
    seconds: Histogram,
    in_flight: IntGauge,
}

/// A request that is in flight until this is dropped.
pub struct OpenRequest {
    method: Arc<Method>,
    begun: Instant,
    is_counted: bool,
}

impl RequestMetrics {
    /// Begins a request. The name of its method must come from a table of the listener, because
    /// its series are never removed.
    pub fn begin(&self, protocol: Protocol, method: &str) -> OpenRequest {
        let known = self.methods.read().get(protocol.name).and_then(|all| all.get(method).cloned());
        let method = known.unwrap_or_else(|| self.add(protocol, method));
        method.in_flight.inc();
        OpenRequest { method, begun: Instant::now(), is_counted: false }
    }

    fn add(&self, protocol: Protocol, name: &str) -> Arc<Method> {
        let method = Arc::new(Method {
            protocol,
            name: name.to_owned(),
            total: self.total.clone(),
            successes: self.total.with_label_values(&[protocol.name, name, protocol.success]),
            seconds: self.seconds.series(&[protocol.name, name]),
            in_flight: self.in_flight.with_label_values(&[protocol.name, name]),
        });
        let mut methods = self.methods.write();
        methods.entry(protocol.name).or_default().insert(name.to_owned(), method.clone());
        method
    }

    /// Counts an attempt of a client to publish, with its error if it has one.
    pub fn count_publish(&self, error: Option<&Error>) {
        match error {
            None => self.published.get_or_init(|| self.publishes.with_label_values(&["ok"])).inc(),
            Some(error) => self.publishes.with_label_values(&[outcome(error)]).inc(),
        }
    }
}

/// Tells the errors that the cluster must answer for from those of its clients.
fn outcome(error: &Error) -> &'static str {
    match (error.kind, error.kind.class()) {
        (ErrorKind::NotLeader, _) if error.leader.is_some() => "refused",
        (ErrorKind::Overloaded | ErrorKind::DiskFull, _)
        | (_, Class::Unavailable | Class::Internal) => "failed",
        _ => "refused",
    }
}

impl OpenRequest {
    /// Counts the request with the code of its response, unless it is counted already. The code
    /// must come from a table of the listener.
    pub fn answer(&mut self, code: &str) {
        if std::mem::replace(&mut self.is_counted, true) {
            return;
        }
        let Method { protocol, name, total, successes, .. } = &*self.method;
        if code == protocol.success {
            successes.inc();
        } else {
            total.with_label_values(&[protocol.name, name.as_str(), code]).inc();
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.answer("CANCELLED");
        self.method.seconds.observe(self.begun.elapsed());
        self.method.in_flight.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_cluster_are_failed_publishes() {
        use ErrorKind::*;
        let of = |kind| outcome(&Error::new(kind, ""));
        assert_eq!([DiskFull, Overloaded, NoAnswer, NotLeader, StoreFailed].map(of), ["failed"; 5]);
        assert_eq!(
            [Throttled, BacklogFull, Denied, TooLarge, UnknownTopic].map(of),
            ["refused"; 5]
        );
        assert_eq!(outcome(&Error::not_leader(Some("b:7420".to_owned()))), "refused");
    }
}
