//! The series of all metrics, and how they are created.

use super::counters::CounterMap;
use super::histogram::{Histogram, HistogramVec};
use super::sampled::SampledGauge;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc, MetricVec, MetricVecBuilder};
use prometheus::{
    Counter, CounterVec, Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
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

impl Labelled for CounterMap {
    fn keep(&self, keeps: &dyn Fn(&str, &str) -> bool) {
        self.retain(keeps);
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

    /// Removes the series with a label, given as name and value, that is not kept.
    pub(super) fn keep(&self, keeps: &dyn Fn(&str, &str) -> bool) {
        self.labelled.lock().iter().for_each(|metric| metric.keep(keeps));
    }
}

/// Returns false for the label of a topic or subscription that does not exist, that is temporary, or
/// that brokers keep for themselves.
pub(super) fn exists(meta: &MetadataState, label: &str, name: &str) -> bool {
    match label {
        "topic" | "subscription" if meta.topics.get(name).is_some_and(|t| t.is_temporary) => false,
        "topic" => meta.topics.contains_key(name) && !meta.is_internal(name),
        // the loss of its backlog must remain visible
        "subscription" if meta.expired.contains_key(name) => true,
        "subscription" => meta.subscriptions.contains_key(name) && !meta.is_internal(name),
        _ => true,
    }
}

/// Creates all series of a metric with one label: an increase is seen only in an existing series.
pub(super) fn create_series(metric: &IntCounterVec, values: &[&str]) {
    for value in values {
        metric.with_label_values(&[value]);
    }
}

/// A metric, or a [`table!`] of them.
pub(super) trait Register {
    fn register(series: &Series, name: &str, help: &str, labels: &[&str]) -> Self;
}

macro_rules! register {
    ($($kind:ty),*; $($labelled:ty),*) => {
        $(impl Register for $kind {
            fn register(series: &Series, name: &str, help: &str, _: &[&str]) -> Self {
                series.add(Self::new(name, help).expect("a valid name"))
            }
        })*
        $(impl Register for $labelled {
            fn register(series: &Series, name: &str, help: &str, labels: &[&str]) -> Self {
                let metric = Self::new(Opts::new(name, help), labels).expect("a valid name");
                series.labelled.lock().push(Box::new(metric.clone()));
                series.add(metric)
            }
        })*
    };
}
register!(Counter, Gauge, IntCounter, IntGauge; IntCounterVec, IntGaugeVec, CounterVec, GaugeVec);

fn describe(name: &str, help: &str, labels: &[&str]) -> Desc {
    let labels = labels.iter().map(|label| (*label).to_owned()).collect();
    Desc::new(name.to_owned(), help.to_owned(), labels, HashMap::new()).expect("a valid name")
}

impl Register for SampledGauge {
    fn register(series: &Series, name: &str, help: &str, labels: &[&str]) -> Self {
        series.add(Self::new(describe(name, help, labels)))
    }
}

impl Register for CounterMap {
    fn register(series: &Series, name: &str, help: &str, labels: &[&str]) -> Self {
        let metric = Self::new(describe(name, help, labels));
        series.labelled.lock().push(Box::new(metric.clone()));
        series.add(metric)
    }
}

impl Register for HistogramVec {
    fn register(series: &Series, name: &str, help: &str, labels: &[&str]) -> Self {
        series.add(Self::new(describe(name, help, labels)))
    }
}

impl Register for Histogram {
    fn register(series: &Series, name: &str, help: &str, _: &[&str]) -> Self {
        HistogramVec::register(series, name, help, &[]).series(&[])
    }
}

/// Declares a struct of metrics. A row has the help text as its comment, the name, the labels, and
/// after `with` the values whose series exist from the start. A row without a name is another
/// table. The fields after `and` are not metrics.
macro_rules! table {
    (
        $(#[doc = $doc:literal])*
        $vis:vis struct $table:ident {$(
            $(#[doc = $help:literal])*
            $field_vis:vis $field:ident: $kind:ty
            $(= $name:literal $([$($label:literal),*])? $(with $values:expr)?)?,
        )*}
        $(and {$($(#[doc = $other_doc:literal])* $other_vis:vis $other:ident: $ty:ty,)*})?
    ) => {
        $(#[doc = $doc])*
        $vis struct $table {
            $($(#[doc = $help])* $field_vis $field: $kind,)*
            $($($(#[doc = $other_doc])* $other_vis $other: $ty,)*)?
        }

        impl $crate::metrics::series::Register for $table {
            fn register(r: &$crate::metrics::series::Series, _: &str, _: &str, _: &[&str]) -> Self {
                $(let $field: $kind = $crate::metrics::series::Register::register(
                    r,
                    concat!($($name)?),
                    concat!($($help),*).trim_start(),
                    &[$($($($label),*)?)?],
                );)*
                $($($($crate::metrics::series::create_series(&$field, &$values);)?)?)*
                Self { $($field,)* $($($other: Default::default(),)*)? }
            }
        }
    };
}
pub(super) use table;
