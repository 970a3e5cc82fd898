//! Selection of messages for a subscription: messages that are not reserved for another one, whose
//! routing key matches, and that pass the filter or selector. Selection runs in limited steps, so
//! that other tasks have their turn.

use super::filter::{Evaluator, Filter, Filters, Verdict};
use super::selector::Selector;
use crate::engine::Engine;
use crate::error::Error;
use crate::metrics::Metrics;
use bytes::Bytes;
use prometheus::IntCounter;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use weir_core::ids::RaftGroupId;
use weir_core::machine::metadata::state::SubscriptionSpec;
use weir_records::Record;

pub use weir_filter::routing::is_routed_to;

/// Messages between two checks of the time limit.
const BETWEEN: usize = 16;

/// Criteria of one subscription in one topic.
pub struct Selection {
    /// Full name of the subscription.
    pub subscription: Bytes,
    /// Compiled filter.
    pub filter: Option<Arc<Filter>>,
    /// Parsed selector.
    pub selector: Option<Selector>,
    /// Patterns of routing keys; empty for all messages.
    pub routing_keys: Vec<String>,
    /// Full name of the topic.
    pub topic: String,
    /// Counts messages that are delivered without evaluating the filter.
    pub metrics: Arc<Metrics>,
    /// Counts messages for which the filter cannot be evaluated.
    pub filter_failures: Option<IntCounter>,
}

/// Reason why a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// All records are examined, or enough are selected.
    Done,
    /// The time limit is reached.
    Time,
    /// The next message needs a costly evaluation.
    Costly,
}

/// Limits of one step.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    /// Number of selected messages.
    pub wanted: u64,
    /// Approximate duration.
    pub time: Duration,
    /// Whether costly messages are evaluated.
    pub costly: bool,
}

impl Selection {
    /// Compiles the criteria of a subscription in one partition.
    pub(super) async fn compile(
        engine: &Engine,
        filters: &Filters,
        group: RaftGroupId,
        name: &str,
        topic: &str,
        spec: &SubscriptionSpec,
    ) -> Result<Arc<Self>, Error> {
        let filter = filters.get(&spec.filter).await?;
        if filter.is_some() {
            engine.metrics.create_filter_series(name);
        }
        Ok(Arc::new(Self {
            metrics: engine.metrics.clone(),
            subscription: name.to_owned().into(),
            filter,
            filter_failures: engine.filter_failures(group, name),
            selector: Selector::parse(&spec.selector)?,
            routing_keys: spec.routing_keys.clone(),
            topic: topic.to_owned(),
        }))
    }

    /// Returns true if the subscription has criteria of its own.
    pub(super) fn is_selective(&self) -> bool {
        self.filter.is_some() || self.selector.is_some() || !self.routing_keys.is_empty()
    }

    fn is_wanted(&self, evaluator: &mut Option<Evaluator<'_>>, record: &Record) -> bool {
        is_routed_to(record, &self.topic, &self.subscription, &self.routing_keys)
            && self.selector.as_ref().is_none_or(|selector| selector.selects(record))
            && evaluator.as_mut().is_none_or(|e| match e.verdict(record) {
                Verdict::Wanted => true,
                Verdict::Unwanted => false,
                Verdict::Failed => {
                    self.filter_failures.iter().for_each(IntCounter::inc);
                    false
                }
                Verdict::TooCostly => {
                    let subscription = String::from_utf8_lossy(&self.subscription);
                    self.metrics.unfiltered.with_label_values(&[&*subscription]).inc();
                    tracing::debug!(
                        topic = self.topic,
                        %subscription,
                        "delivering a message without filtering: evaluation would cost too much"
                    );
                    true
                }
            })
    }

    /// Examines further records and appends the results to `judged`, up to the limits.
    pub fn judge(&self, records: &[Record], judged: &mut Vec<bool>, limit: Limit) -> Stopped {
        let begun = Instant::now();
        let mut evaluator = self.filter.as_deref().map(Filter::evaluator);
        let mut wanted = 0;
        for (at, record) in records.iter().enumerate().skip(judged.len()) {
            if wanted >= limit.wanted {
                return Stopped::Done;
            }
            let costly = self.filter.as_ref().is_some_and(|f| f.is_costly(record))
                || self.selector.as_ref().is_some_and(|s| s.is_costly(record));
            if costly && !limit.costly {
                return Stopped::Costly;
            }
            if (costly || at % BETWEEN == 0) && begun.elapsed() > limit.time {
                return Stopped::Time;
            }
            let is_wanted = self.is_wanted(&mut evaluator, record);
            wanted += u64::from(is_wanted);
            judged.push(is_wanted);
        }
        Stopped::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(filter: &str) -> Selection {
        let filter = Filter::compile(filter).unwrap_or_else(|f| panic!("{}", f.message));
        let metrics = Arc::new(Metrics::default());
        let (topic, routing_keys) = (String::new(), vec!["a.*".into()]);
        let filter = filter.map(Arc::new);
        Selection {
            subscription: "default/s".into(),
            filter,
            selector: None,
            routing_keys,
            topic,
            metrics,
            filter_failures: IntCounter::new("failures", "failures").ok(),
        }
    }

    fn record(key: &str, headers: &[(&str, &str)]) -> Record {
        let headers = headers
            .iter()
            .map(|(n, v)| ((*n).to_owned(), Some(Bytes::copy_from_slice(v.as_bytes()))));
        Record {
            key: Some(Bytes::copy_from_slice(key.as_bytes())),
            headers: headers.collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_message_for_which_the_filter_fails_is_skipped_and_counted() {
        let selection = selection("int(headers.n) > 1");
        let routed = ("weir-routing-key", "a.b");
        let records = [("n", "2"), ("n", "1"), ("n", "two"), ("m", "2")];
        let records = records.map(|header| record("", &[routed, header]));
        let mut judged = Vec::new();
        let limit = Limit { wanted: 9, time: Duration::from_secs(60), costly: true };
        selection.judge(&records, &mut judged, limit);
        assert_eq!(judged, [true, false, false, false]);
        assert_eq!(selection.filter_failures.unwrap().get(), 2);
    }

    #[test]
    fn messages_are_selected_in_order_up_to_the_limits() {
        let selection = selection("key.contains('x')");
        let routed = ("weir-routing-key", "a.b");
        let large = "x".repeat(1 << 20);
        let records = [
            record("x", &[routed]),
            record("x", &[]),
            record("y", &[routed]),
            record("x", &[routed, ("weir-only-for", "default/other")]),
            record("x", &[routed, ("weir-only-for", "default/s")]),
            record("x", &[routed]),
            record(&large, &[routed]),
        ];
        let mut judged = Vec::new();
        let mut limit = Limit { wanted: 2, time: Duration::from_secs(60), costly: false };
        assert_eq!(selection.judge(&records, &mut judged, limit), Stopped::Done);
        assert_eq!(judged, [true, false, false, false, true]);
        assert_eq!(selection.judge(&records, &mut judged, limit), Stopped::Costly);
        assert_eq!(judged.len(), 6, "the costly one is left to another thread");
        limit = Limit { costly: true, ..limit };
        assert_eq!(selection.judge(&records, &mut judged, limit), Stopped::Done);
        assert_eq!(judged[5..], [true, true]);
        let unfiltered = |selection: &Selection| {
            selection.metrics.unfiltered.with_label_values(&["default/s"]).get()
        };
        assert_eq!(unfiltered(&selection), 0, "each was evaluated");
        let many = vec![record("y", &[routed]); 100];
        let mut judged = Vec::new();
        let no_time = Limit { time: Duration::ZERO, ..limit };
        assert_eq!(selection.judge(&many, &mut judged, no_time), Stopped::Time);
        assert!(judged.len() < many.len());
        // evaluation would copy more than 800 MiB: the message is delivered and counted
        let copied = (0..7).fold("key".to_owned(), |text, _| format!("({text} + {text})"));
        let selection = self::selection(&format!("{copied} == ''"));
        let mut judged = Vec::new();
        assert_eq!(
            selection.judge(&records, &mut judged, Limit { wanted: 100, ..limit }),
            Stopped::Done
        );
        assert_eq!(judged, [false, false, false, false, false, false, true]);
        assert_eq!(unfiltered(&selection), 1);
    }
}
