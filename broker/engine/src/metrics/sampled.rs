//! Gauges whose series each scrape sets anew. The vectors of the crate `prometheus` identify a
//! series by its concatenated labels, and so confuse partition 10 of `t1` with partition 0 of `t11`.

use super::histogram::{family, labelled};
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{Gauge, MetricFamily, MetricType};
use std::collections::HashMap;
use std::sync::Arc;

/// A gauge with labels. Several objects may share a series, as folded topics do.
#[derive(Clone)]
pub(super) struct SampledGauge {
    desc: Desc,
    series: Arc<Mutex<HashMap<Vec<String>, f64>>>,
}

impl SampledGauge {
    pub(super) fn new(desc: Desc) -> Self {
        Self { desc, series: Arc::default() }
    }

    /// Adds to a series that shows the sum of its objects.
    pub(super) fn add(&self, labels: &[&str], value: f64) {
        self.merge(labels, |sum| sum + value);
    }

    /// Raises a series that shows the largest value of its objects.
    pub(super) fn raise(&self, labels: &[&str], value: f64) {
        self.merge(labels, |largest| largest.max(value));
    }

    fn merge(&self, labels: &[&str], merge: impl FnOnce(f64) -> f64) {
        let mut series = self.series.lock();
        let value = series.entry(labels.iter().map(|l| (*l).to_owned()).collect()).or_default();
        *value = merge(*value);
    }
}

impl Collector for SampledGauge {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    /// Also removes all series.
    fn collect(&self) -> Vec<MetricFamily> {
        let series = std::mem::take(&mut *self.series.lock());
        let metrics = series.into_iter().map(|(labels, value)| {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            let mut metric = labelled(&self.desc, &labels);
            metric.set_gauge(gauge);
            metric
        });
        vec![family(&self.desc, MetricType::GAUGE, metrics.collect())]
    }
}
