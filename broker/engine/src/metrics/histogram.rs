//! Histograms of durations. Those of the crate `prometheus` compare an observation with each bound
//! in turn, and cannot count it for many messages at once.

use parking_lot::Mutex;
use prometheus::core::{Atomic as _, AtomicF64, Collector, Desc};
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Upper bounds of the buckets in seconds, ascending.
static BOUNDS: LazyLock<Vec<f64>> = LazyLock::new(|| {
    // 50 µs times the fourth roots of two; every fourth bound is one of version 0.1.0
    let steps = |doublings: u32| [50_000_u64, 59_500, 70_700, 84_100].map(|ns| ns << doublings);
    let fine = (0..15).flat_map(steps).filter(|ns| *ns < 1_000_000_000);
    let coarse = (15..19).map(|doublings| steps(doublings)[0]);
    let mut all: Vec<f64> = fine.chain(coarse).map(|ns| ns as f64 / 1e9).collect();
    // the objective for publishes, and the delays of backlogs
    all.extend([0.05, 1.0, 30.0, 60.0, 300.0, 1_800.0]);
    all.sort_by(f64::total_cmp);
    all
});

/// One series of a histogram. Clones share it.
#[derive(Clone)]
pub struct Histogram(Arc<Buckets>);

struct Buckets {
    /// not cumulative; the last one has no bound
    counts: Vec<AtomicU64>,
    seconds: AtomicF64,
}

impl Default for Histogram {
    fn default() -> Self {
        let counts = (0..=BOUNDS.len()).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(Buckets { counts, seconds: AtomicF64::new(0.0) }))
    }
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&self, duration: Duration) {
        self.observe_times(duration, 1);
    }

    /// Counts the same duration several times.
    pub fn observe_times(&self, duration: Duration, times: u64) {
        let seconds = duration.as_secs_f64();
        let bucket = BOUNDS.partition_point(|bound| *bound < seconds);
        self.0.counts[bucket].fetch_add(times, Ordering::Relaxed);
        self.0.seconds.inc_by(seconds * times as f64);
    }

    fn read(&self) -> proto::Histogram {
        let mut count = 0;
        let mut buckets = Vec::with_capacity(BOUNDS.len());
        for (at, own) in self.0.counts.iter().enumerate() {
            count += own.load(Ordering::Relaxed);
            if let Some(bound) = BOUNDS.get(at) {
                let mut bucket = proto::Bucket::default();
                bucket.set_upper_bound(*bound);
                bucket.set_cumulative_count(count);
                buckets.push(bucket);
            }
        }
        let mut histogram = proto::Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(count);
        histogram.set_sample_sum(self.0.seconds.get());
        histogram
    }
}

/// The series of a histogram, by the values of their labels. They are never removed.
#[derive(Clone)]
pub(super) struct HistogramVec {
    desc: Desc,
    series: Arc<Mutex<BTreeMap<Vec<String>, Histogram>>>,
}

impl HistogramVec {
    pub(super) fn new(desc: Desc) -> Self {
        Self { desc, series: Arc::default() }
    }

    /// Finds or creates a series. This is too slow for each observation.
    pub(super) fn series(&self, values: &[&str]) -> Histogram {
        let values = values.iter().map(|value| (*value).to_owned()).collect();
        self.series.lock().entry(values).or_default().clone()
    }
}

impl Collector for HistogramVec {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let series = self.series.lock();
        let metrics = series.iter().map(|(values, histogram)| {
            let mut metric = labelled(&self.desc, values);
            metric.set_histogram(histogram.read());
            metric
        });
        vec![family(&self.desc, MetricType::HISTOGRAM, metrics.collect())]
    }
}

/// Returns a series without a value. Its labels are sorted by name, as those of the crate are.
pub(super) fn labelled(desc: &Desc, values: &[String]) -> Metric {
    let pair = |(name, value): (&String, &String)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.clone());
        pair.set_value(value.clone());
        pair
    };
    let mut pairs: Vec<LabelPair> = desc.variable_labels.iter().zip(values).map(pair).collect();
    pairs.sort_unstable_by(|a, b| a.name().cmp(b.name()));
    Metric::from_label(pairs)
}

pub(super) fn family(desc: &Desc, kind: MetricType, metrics: Vec<Metric>) -> MetricFamily {
    let mut family = MetricFamily::default();
    family.set_name(desc.fq_name.clone());
    family.set_help(desc.help.clone());
    family.set_field_type(kind);
    family.set_metric(metrics);
    family
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_bounds_stay_and_each_doubling_up_to_a_second_has_four() {
        let released = prometheus::exponential_buckets(0.000_1, 2.0, 18).unwrap();
        assert!(released.iter().chain(&[0.000_05, 0.05]).all(|bound| BOUNDS.contains(bound)));
        for pair in BOUNDS.windows(2) {
            assert!(pair[0] < pair[1] && (pair[1] > 1.0 || pair[1] < 1.2 * pair[0]), "{pair:?}");
        }
    }

    #[test]
    fn a_duration_counts_in_all_buckets_whose_bound_it_does_not_exceed() {
        let histogram = Histogram::default();
        histogram.observe_times(Duration::from_millis(50), 3);
        histogram.observe(Duration::from_millis(51));
        histogram.observe(Duration::from_hours(1));
        let read = histogram.read();
        let up_to = |bound: f64| {
            let bucket = read.get_bucket().iter().find(|b| b.upper_bound() == bound);
            bucket.unwrap().cumulative_count()
        };
        assert_eq!([0.025_6, 0.05, 0.051_2, 1_800.0].map(up_to), [0, 3, 4, 4]);
        assert_eq!(read.get_sample_count(), 5);
        assert!((read.get_sample_sum() - 3_600.201).abs() < 1e-6);
    }
}
