//! Bounds the values of the label `topic`: the least active topics share the value [`OTHER`]. Pure.

use prometheus::proto::{Counter, LabelPair, Metric, MetricFamily, MetricType};
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use weir_core::machine::metadata::index::Metadata;
use weir_core::machine::metadata::state::Topic;

/// The label of folded topics. No topic has it, because a full name has a slash.
pub(super) const OTHER: &str = "other";
/// Time for which a choice of topics lasts, in ms.
const STABLE_MS: u64 = 3_600_000;

/// A topic that may have series of its own.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub(super) name: &'a str,
    /// Records that were ever appended to its replicas here, or read from them.
    pub(super) records: u64,
    pub(super) has_replica: bool,
}

/// The topics that are folded.
#[derive(Default)]
pub(super) struct Choice {
    named: HashSet<String>,
    /// all of its listed topics that are not named are folded
    metadata: Arc<Metadata>,
    /// `records` of each topic at the last choice
    baseline: HashMap<String, u64>,
    chosen_ms: u64,
    topics_max: usize,
}

impl Choice {
    /// The topics that can be chosen although this broker has no replica of them. They have no
    /// activity here, so only the present choice and their names rank them.
    pub(super) fn fillers<'a>(&self, meta: &'a Metadata, topics_max: usize) -> Vec<&'a Topic> {
        let first = meta.topics.values().filter(|topic| topic.is_listed()).take(topics_max);
        first.chain(self.named.iter().filter_map(|name| meta.topics.get(name))).collect()
    }

    /// Chooses the most active topics once there are too many, and again each hour or with another
    /// limit. In between, a topic gets series of its own only in place of a deleted one.
    pub(super) fn update(
        &mut self,
        metadata: Arc<Metadata>,
        mut topics: Vec<Candidate<'_>>,
        topics_max: usize,
        now_ms: u64,
    ) {
        let begins = self.folded() == 0 && metadata.listed_topic_count() > topics_max;
        let has_expired = now_ms.saturating_sub(self.chosen_ms) >= STABLE_MS;
        let is_due = begins || has_expired || topics_max != self.topics_max;
        topics.sort_by_cached_key(|topic| {
            let before = self.baseline.get(topic.name).copied().unwrap_or(0);
            // a topic that was created again begins at 0
            let activity = topic.records.checked_sub(before).unwrap_or(topic.records);
            let is_named = self.named.contains(topic.name);
            let rank = (is_named && !is_due, activity, topic.has_replica, is_named, topic.records);
            (Reverse(rank), topic.name)
        });
        self.named = topics.iter().take(topics_max).map(|topic| topic.name.to_owned()).collect();
        self.metadata = metadata;
        self.topics_max = topics_max;
        if has_expired || (is_due && self.folded() > 0) {
            self.baseline = topics.iter().map(|t| (t.name.to_owned(), t.records)).collect();
            self.chosen_ms = now_ms;
        }
    }

    pub(super) fn folded(&self) -> usize {
        self.metadata.listed_topic_count() - self.named.len()
    }

    pub(super) fn is_folded(&self, topic: &str) -> bool {
        !self.named.contains(topic) && self.metadata.topics.get(topic).is_some_and(Topic::is_listed)
    }

    /// Returns the values of the labels `topic` and `partition` for a partition.
    pub(super) fn labels<'a>(&self, topic: &'a str, partition: &'a str) -> [&'a str; 2] {
        if self.is_folded(topic) { [OTHER, ""] } else { [topic, partition] }
    }
}

/// The labels of a series, as names and values.
type Labels = Vec<(String, String)>;

/// What is known about the counter of one topic.
#[derive(Default)]
struct Seen {
    /// its value at the previous scrape
    value: f64,
    /// the part of that value that is counted in [`OTHER`]
    folded: f64,
    was_folded: bool,
}

/// Folds counters. Each increment is shown in exactly one series, so no series jumps or falls when
/// the choice changes.
#[derive(Default)]
pub(super) struct FoldedCounters {
    /// by the name of the metric
    families: HashMap<String, Family>,
}

#[derive(Default)]
struct Family {
    seen: HashMap<Labels, Seen>,
    others: BTreeMap<Labels, f64>,
}

fn topic_of(metric: &Metric) -> Option<&str> {
    metric.get_label().iter().find(|pair| pair.name() == "topic").map(LabelPair::value)
}

fn set_value(metric: &mut Metric, value: f64) {
    let mut counter = Counter::default();
    counter.set_value(value);
    metric.set_counter(counter);
}

impl FoldedCounters {
    /// Folds a metric if it counts by topic. `keeps` tells whether the object of a label exists.
    pub(super) fn apply(
        &mut self,
        choice: &Choice,
        keeps: &dyn Fn(&str, &str) -> bool,
        families: &mut [MetricFamily],
    ) {
        let mut earlier = std::mem::take(&mut self.families);
        for family in families {
            let has_topics = family.get_metric().first().and_then(topic_of).is_some();
            if has_topics && family.get_field_type() == MetricType::COUNTER {
                let mut state = earlier.remove(family.name()).unwrap_or_default();
                let is_kept =
                    |(name, value): &(String, String)| name == "topic" || keeps(name, value);
                state.others.retain(|labels, _| labels.iter().all(is_kept));
                state.fold(choice, family.mut_metric());
                self.families.insert(family.name().to_owned(), state);
            }
        }
    }
}

impl Family {
    fn fold(&mut self, choice: &Choice, metrics: &mut Vec<Metric>) {
        let mut earlier = std::mem::take(&mut self.seen);
        metrics.retain_mut(|metric| {
            let owned = |pair: &LabelPair| (pair.name().to_owned(), pair.value().to_owned());
            let labels: Labels = metric.get_label().iter().map(owned).collect();
            let is_folded = topic_of(metric).is_some_and(|topic| choice.is_folded(topic));
            let value = metric.get_counter().get_value();
            let mut seen = earlier.remove(&labels).filter(|s| s.value <= value).unwrap_or_default();
            // a series that appears has no earlier sample, so its first increase would be in no rate
            if is_folded || seen.was_folded {
                *self.others.entry(folded_labels(&labels)).or_default() += value - seen.value;
                seen.folded += value - seen.value;
            }
            set_value(metric, value - seen.folded);
            self.seen.insert(labels, Seen { value, was_folded: is_folded, ..seen });
            !is_folded
        });
        for (labels, value) in &self.others {
            let pair = |(name, value): &(String, String)| {
                let mut pair = LabelPair::default();
                pair.set_name(name.clone());
                pair.set_value(value.clone());
                pair
            };
            let mut metric = Metric::from_label(labels.iter().map(pair).collect());
            set_value(&mut metric, *value);
            metrics.push(metric);
        }
    }
}

fn folded_labels(labels: &[(String, String)]) -> Labels {
    let fold = |(name, value): &(String, String)| match name.as_str() {
        "topic" => (name.clone(), OTHER.to_owned()),
        "partition" => (name.clone(), String::new()),
        _ => (name.clone(), value.clone()),
    };
    labels.iter().map(fold).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus::core::Collector as _;
    use prometheus::{IntCounterVec, Opts};
    use proptest::prelude::*;
    use weir_core::machine::metadata::state::MetadataState;

    const NAMES: [&str; 4] = ["a", "b", "c", "d"];

    fn with_topics(count: usize) -> Arc<Metadata> {
        let mut state = MetadataState::default();
        for (id, name) in (1..).zip(NAMES).take(count) {
            state.topics.insert(name.into(), Topic { id, name: name.into(), ..Default::default() });
        }
        Arc::new(state.into())
    }

    /// Updates a choice with the records of the first topics, and returns the folded ones.
    fn folded(choice: &mut Choice, records: &[u64], topics_max: usize, now_ms: u64) -> String {
        let candidate = |(name, &records)| Candidate { name, records, has_replica: true };
        let candidates = NAMES.into_iter().zip(records).map(candidate).collect();
        choice.update(with_topics(records.len()), candidates, topics_max, now_ms);
        NAMES.into_iter().filter(|name| choice.is_folded(name)).collect()
    }

    #[test]
    fn the_least_active_topics_are_folded_above_the_limit_and_stay_so_for_an_hour() {
        let choice = &mut Choice::default();
        assert_eq!(folded(choice, &[0, 0], 2, 0), "");
        assert_eq!(folded(choice, &[1, 900, 5], 2, 10), "a");
        assert_eq!(folded(choice, &[500, 900, 6, 400], 2, 9 + STABLE_MS), "ad");
        assert_eq!(folded(choice, &[500, 900, 6, 400], 2, 10 + STABLE_MS), "bc", "the last hour");
        assert_eq!(folded(choice, &[500, 900, 6, 400], 2, 10 + 2 * STABLE_MS), "bc", "all idle");
    }

    #[test]
    fn a_deleted_topic_frees_its_place_and_another_limit_applies_at_once() {
        let choice = &mut Choice::default();
        assert_eq!(folded(choice, &[1, 2, 3, 4], 2, 0), "ab");
        assert_eq!(folded(choice, &[1, 9, 3], 2, 1), "a");
        assert_eq!(folded(choice, &[1, 9, 3], 1, 2), "ac");
        assert_eq!(folded(choice, &[1, 9, 3], 3, 3), "");
    }

    #[test]
    fn topics_of_other_brokers_are_folded_without_being_ranked() {
        let metadata = with_topics(4);
        let mut choice = Choice::default();
        let here = Candidate { name: "c", records: 0, has_replica: true };
        choice.update(metadata.clone(), vec![here], 1, 0);

        assert_eq!(choice.folded(), 3);
        assert!(choice.is_folded("d") && !choice.is_folded("c") && !choice.is_folded("unknown"));
        assert!(choice.fillers(&metadata, 1).iter().map(|topic| &*topic.name).eq(["a", "c"]));
    }

    proptest! {
        #[test]
        fn each_increment_is_in_the_increase_of_exactly_one_series(
            steps in proptest::collection::vec((any::<[u8; 4]>(), 0..5_usize), 1..30),
        ) {
            let counter = IntCounterVec::new(Opts::new("n", "help"), &["topic"]).unwrap();
            let mut choice = Choice::default();
            let mut counters = FoldedCounters::default();
            let mut shown = HashMap::new();
            for (hour, (increments, topics_max)) in (0..).zip([([0; 4], 2)].into_iter().chain(steps)) {
                for (name, increment) in NAMES.into_iter().zip(increments) {
                    counter.with_label_values(&[name]).inc_by(increment.into());
                }
                let records = NAMES.map(|name| counter.with_label_values(&[name]).get());
                folded(&mut choice, &records, topics_max, hour * STABLE_MS);
                let mut families = counter.collect();
                counters.apply(&choice, &|_, _| true, &mut families);
                prop_assert!(families[0].get_metric().len() <= topics_max + 1);
                let mut increase = 0.0;
                for metric in families[0].get_metric() {
                    let value = metric.get_counter().get_value();
                    let before = shown.insert(topic_of(metric).unwrap().to_owned(), value);
                    prop_assert!(value >= before.unwrap_or(0.0));
                    increase += value - before.unwrap_or(0.0);
                }
                prop_assert_eq!(increase, increments.into_iter().map(f64::from).sum::<f64>());
            }
        }
    }
}
