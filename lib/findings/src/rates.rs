//! Rates of topics and subscriptions, from the offsets in two surveys.

use crate::survey::Survey;
use std::collections::{BTreeMap, HashMap};
use weir_proto::v1;

/// What is published to a topic each second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct TopicRate {
    pub messages: f64,
    /// Estimated from the average size of the retained messages.
    pub bytes: f64,
}

/// Messages of a subscription each second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct SubscriptionRate {
    /// Published to its topics.
    pub published: f64,
    /// Acknowledged, filtered out, moved to the dead-letter topic, or skipped by a seek.
    pub acknowledged: f64,
    /// Change of the backlog.
    pub growth: f64,
}

/// Rates by full name.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    /// Time between the surveys.
    pub seconds: f64,
    pub topics: BTreeMap<String, TopicRate>,
    pub subscriptions: BTreeMap<String, SubscriptionRate>,
}

fn subscription_ids(survey: &Survey) -> HashMap<&str, u64> {
    survey.metadata.subscriptions.iter().map(|s| (s.name.as_str(), s.id)).collect()
}

fn settled(status: &v1::SubscriptionStatus) -> u64 {
    status.position.saturating_add(status.acked_above)
}

impl Rates {
    /// Compares the partitions and subscriptions that both surveys report. An object that was
    /// created again in between has another id, and no rate.
    pub fn between(earlier: &Survey, later: &Survey) -> Self {
        let seconds = later.taken_ms.saturating_sub(earlier.taken_ms) as f64 / 1_000.0;
        let mut rates = Self { seconds, ..Self::default() };
        if seconds == 0.0 || earlier.metadata.cluster_id != later.metadata.cluster_id {
            return rates;
        }
        let increase = |from: u64, to: u64| to.saturating_sub(from) as f64 / seconds;
        let earlier_ids = subscription_ids(earlier);
        let later_ids = subscription_ids(later);
        for now in later.partitions.values().filter(|status| !status.topic.is_empty()) {
            let Some(before) = earlier.partitions.get(&now.group) else { continue };
            let published = increase(before.high_watermark, now.high_watermark);
            let retained = now.high_watermark.saturating_sub(now.start_offset).max(1);
            let topic = rates.topics.entry(now.topic.clone()).or_default();
            topic.messages += published;
            topic.bytes += published * now.log_bytes as f64 / retained as f64;
            let positions: HashMap<&str, _> =
                before.subscriptions.iter().map(|s| (s.subscription.as_str(), s)).collect();
            for to in &now.subscriptions {
                let name = to.subscription.as_str();
                let is_same = earlier_ids.get(name) == later_ids.get(name);
                let Some(from) = positions.get(name).filter(|_| is_same) else { continue };
                let rate = rates.subscriptions.entry(name.to_owned()).or_default();
                rate.published += published;
                rate.acknowledged += increase(settled(from), settled(to));
                rate.growth += (to.backlog as f64 - from.backlog as f64) / seconds;
            }
        }
        rates
    }

    /// Returns the rate of a topic, which is zero if it is unknown.
    pub fn topic(&self, name: &str) -> TopicRate {
        self.topics.get(name).copied().unwrap_or_default()
    }

    /// Returns the rate of a subscription, which is zero if it is unknown.
    pub fn subscription(&self, name: &str) -> SubscriptionRate {
        self.subscriptions.get(name).copied().unwrap_or_default()
    }
}
