//! Counters with several labels that users choose. The vectors of the crate `prometheus` would
//! confuse their series, as `sampled.rs` explains.

use super::histogram::{family, labelled};
use parking_lot::Mutex;
use prometheus::IntCounter;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{Counter, MetricFamily, MetricType};
use std::collections::HashMap;
use std::sync::Arc;

/// The series of a counter, by the list of their labels.
#[derive(Clone)]
pub(crate) struct CounterMap {
    desc: Desc,
    series: Arc<Mutex<HashMap<Vec<String>, IntCounter>>>,
}

impl CounterMap {
    pub(super) fn new(desc: Desc) -> Self {
        Self { desc, series: Arc::default() }
    }

    pub(super) fn with_label_values(&self, labels: &[&str]) -> IntCounter {
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        let create = || IntCounter::new(&self.desc.fq_name, &self.desc.help).expect("a valid name");
        self.series.lock().entry(labels).or_insert_with(create).clone()
    }

    /// Removes the series with a label, given as name and value, that is not kept.
    pub(super) fn retain(&self, keeps: &dyn Fn(&str, &str) -> bool) {
        let names = &self.desc.variable_labels;
        let mut series = self.series.lock();
        series.retain(|values, _| names.iter().zip(values).all(|(name, value)| keeps(name, value)));
    }
}

impl Collector for CounterMap {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let series = self.series.lock();
        let metrics = series.iter().map(|(labels, count)| {
            let mut counter = Counter::default();
            counter.set_value(count.get() as f64);
            let mut metric = labelled(&self.desc, labels);
            metric.set_counter(counter);
            metric
        });
        vec![family(&self.desc, MetricType::COUNTER, metrics.collect())]
    }
}
