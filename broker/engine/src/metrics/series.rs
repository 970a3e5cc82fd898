//! The series of all metrics, and how they are created.

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc, MetricVec, MetricVecBuilder};
use prometheus::{
    CounterVec, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry,
};
use std::collections::HashMap;
use weir_core::machine::metadata::state::MetadataState;

/// The registry, and all series that have labels: those about objects that do not exist any more
/// are removed with the next scrape.
#[derive(Default)]
pub(super) struct Series {
    pub(super) registry: Registry,
    labelled: Mutex<Vec<Box<dyn Labelled>>>,
    pub(super) descriptions: Mutex<Vec<Description>>,
}

/// Description of a metric, for the documentation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Description {
    /// Name of the metric.
    pub name: String,
    /// Its type: counter, gauge or histogram.
    pub kind: String,
    /// Names of its labels.
    pub labels: Vec<String>,
    /// Meaning of its value.
    pub help: String,
}

/// Series of one metric, distinguished by their labels.
trait Labelled: Send + Sync {
    /// Removes all series that have a label, given as name and value, that is not kept.
    fn keep(&self, keeps: &dyn Fn(&str, &str) -> bool);
}

impl<T: MetricVecBuilder> Labelled for MetricVec<T> {
    fn keep(&self, keeps: &dyn Fn(&str, &str) -> bool) {
        for metric in self.collect().iter().flat_map(|family| family.get_metric()) {
            let labels: HashMap<&str, &str> =
                metric.get_label().iter().map(|l| (l.name(), l.value())).collect();
            if !labels.iter().all(|(name, value)| keeps(name, value)) {
                let _ = self.remove(&labels); // somebody else removed it
            }
        }
    }
}

impl Series {
    fn add<C: Collector + Clone + 'static>(&self, metric: C) -> C {
        let kind = format!("{:?}", metric.collect()[0].get_field_type()).to_lowercase();
        let describe = |d: &&Desc| Description {
            name: d.fq_name.clone(),
            kind: kind.clone(),
            labels: d.variable_labels.clone(),
            help: d.help.clone(),
        };
        let mut all = self.descriptions.lock();
        all.extend(metric.desc().iter().map(describe));
        self.registry.register(Box::new(metric.clone())).expect("registered once");
        metric
    }

    fn add_labelled<C: Collector + Labelled + Clone + 'static>(&self, metric: C) -> C {
        self.labelled.lock().push(Box::new(metric.clone()));
        self.add(metric)
    }

    /// Removes what is about topics and subscriptions that do not exist, or that brokers keep for
    /// themselves.
    pub(super) fn keep_existing(&self, meta: &MetadataState) {
        let keeps = |label: &str, name: &str| match label {
            "topic" => meta.topics.contains_key(name) && !meta.is_internal(name),
            // the loss of its backlog must remain visible
            "subscription" if meta.expired.contains_key(name) => true,
            "subscription" => meta.subscriptions.contains_key(name) && !meta.is_internal(name),
            _ => true,
        };
        self.labelled.lock().iter().for_each(|metric| metric.keep(&keeps));
    }
}

pub(super) fn counter(series: &Series, name: &str, help: &str) -> IntCounter {
    series.add(IntCounter::new(name, help).expect("a valid name"))
}

pub(super) fn gauge(series: &Series, name: &str, help: &str) -> IntGauge {
    series.add(IntGauge::new(name, help).expect("a valid name"))
}

pub(super) fn counters(series: &Series, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    series.add_labelled(IntCounterVec::new(Opts::new(name, help), labels).expect("a valid name"))
}

/// Creates all series of a metric with one label: an increase is seen only in an existing series.
pub(super) fn create_series(metric: &IntCounterVec, values: &[&str]) {
    for value in values {
        metric.with_label_values(&[value]);
    }
}

pub(super) fn gauges(series: &Series, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
    series.add_labelled(IntGaugeVec::new(Opts::new(name, help), labels).expect("a valid name"))
}

pub(super) fn seconds(series: &Series, name: &str, help: &str, labels: &[&str]) -> GaugeVec {
    series.add_labelled(GaugeVec::new(Opts::new(name, help), labels).expect("a valid name"))
}

pub(super) fn times(series: &Series, name: &str, help: &str, labels: &[&str]) -> CounterVec {
    series.add_labelled(CounterVec::new(Opts::new(name, help), labels).expect("a valid name"))
}

pub(super) fn latency(series: &Series, name: &str, help: &str) -> Histogram {
    let buckets = prometheus::exponential_buckets(0.000_1, 2.0, 18).expect("right buckets");
    series.add(
        Histogram::with_opts(HistogramOpts::new(name, help).buckets(buckets))
            .expect("a valid name"),
    )
}
