//! Finds the restored records that expire at once, because their age counts from their first append.

use crate::format::{Catalog, LogId};
use crate::names::line;
use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use weir_client::Cluster;
use weir_pattern::matches_topic;
use weir_proto::v1;

/// The retention of a topic, or the lifetime of messages in one of its subscriptions.
struct AgeLimit {
    name: String,
    is_subscription: bool,
    /// Records that were appended before this time exceed it.
    oldest_ms: u64,
    /// By partition, the offsets from the subscription's position to the end of such records.
    exceeding: HashMap<u32, Range<u64>>,
}

/// The limits by the id of their topic in the backup.
pub(super) struct Expiry(HashMap<u64, Vec<AgeLimit>>);

impl Expiry {
    /// A topic or subscription that exists keeps its spec.
    pub(super) fn new(catalog: &Catalog, cluster: &Cluster, now_ms: u64) -> Self {
        let limit = |name: &str, is_subscription, age_ms: u64| AgeLimit {
            name: name.to_owned(),
            is_subscription,
            oldest_ms: now_ms.saturating_sub(age_ms),
            exceeding: HashMap::new(),
        };
        let mut limits = HashMap::<u64, Vec<AgeLimit>>::new();

        for topic in &catalog.topics {
            let spec = cluster.topic(&topic.name).and_then(|at| at.spec).unwrap_or(topic.spec);
            let is_only_compacted =
                spec.cleanup.is_some_and(|at| at.policy() == v1::CleanupPolicy::Compact);
            if let Some(age_ms) = spec.retention_ms.filter(|_| !is_only_compacted) {
                limits.entry(topic.id).or_default().push(limit(&topic.name, false, age_ms));
            }
        }

        for saved in &catalog.subscriptions {
            let existing = cluster.subscription(&saved.name).and_then(|at| at.spec.as_ref());
            let spec = existing.unwrap_or(&saved.spec);
            let Some(age_ms) = spec.message_ttl_ms else { continue };
            for topic in catalog.topics.iter().filter(|at| matches_topic(&spec.topic, &at.name)) {
                limits.entry(topic.id).or_default().push(limit(&saved.name, true, age_ms));
            }
        }
        Self(limits)
    }

    /// Takes the parts of each log in their order.
    pub(super) fn add(&mut self, log: LogId, part: &v1::RestorePartRequest) {
        let limits = self.0.get_mut(&log.topic).filter(|_| !log.is_schedule);
        for limit in limits.into_iter().flatten() {
            let exceeding = limit.exceeding.entry(log.partition).or_default();
            if let Some(last) = part.batches.iter().rfind(|at| at.append_time_ms < limit.oldest_ms)
            {
                exceeding.end = last.base_offset + u64::from(last.count);
            }

            let mut positions = part.positions.iter().filter(|_| limit.is_subscription);
            if let Some(position) = positions.find(|at| at.subscription == limit.name) {
                exceeding.start = position.offset;
            }
        }
    }

    /// Returns the warnings for logs that were restored with these offsets.
    pub(super) fn warnings(&self, offsets: &HashMap<LogId, Range<u64>>) -> Vec<String> {
        let is_exceeded = |topic: u64, limit: &AgeLimit| {
            limit.exceeding.iter().any(|(&partition, old)| {
                let log = offsets.get(&LogId { topic, is_schedule: false, partition });
                log.is_some_and(|log| log.start.max(old.start) < old.end)
            })
        };
        let names = |is_subscription: bool| {
            let all = self.0.iter().flat_map(|(id, of)| of.iter().map(move |at| (*id, at)));
            let of_kind = all.filter(|(_, limit)| limit.is_subscription == is_subscription);
            let exceeded = of_kind.filter(|(topic, limit)| is_exceeded(*topic, limit));
            BTreeSet::from_iter(exceeded.map(|(_, limit)| &limit.name))
        };

        let topics = "topics whose retention may remove old records at once, unless you restore \
                      into an empty topic with a longer one";
        let subscriptions = "subscriptions whose old messages expire at once, unless you restore \
                             into one without a messageTtl";
        [line(topics, names(false)), line(subscriptions, names(true))]
            .into_iter()
            .flatten()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: LogId = LogId { topic: 1, is_schedule: false, partition: 0 };

    /// Offsets 0 to 4 exceed the limit, and 5 to 9 do not.
    fn is_warned(is_subscription: bool, log_start: u64, position: u64) -> bool {
        let name = "default/n".to_owned();
        let saved = v1::SavedPosition {
            subscription: name.clone(),
            offset: position,
            ..Default::default()
        };
        let limit = AgeLimit { name, is_subscription, oldest_ms: 5, exceeding: HashMap::new() };
        let mut expiry = Expiry([(LOG.topic, vec![limit])].into());

        let batch =
            |at| v1::Batch { base_offset: at, count: 1, append_time_ms: at, ..Default::default() };
        let batches = (0..10).map(batch).collect();
        expiry.add(LOG, &v1::RestorePartRequest { batches, ..Default::default() });
        expiry.add(LOG, &v1::RestorePartRequest { positions: vec![saved], ..Default::default() });
        !expiry.warnings(&[(LOG, log_start..10)].into()).is_empty()
    }

    #[test]
    fn records_before_the_start_of_their_log_do_not_count() {
        assert_eq!([4, 5].map(|start| is_warned(false, start, 9)), [true, false]);
    }

    #[test]
    fn acknowledged_messages_do_not_count() {
        assert_eq!([4, 5].map(|position| is_warned(true, 0, position)), [true, false]);
    }
}
