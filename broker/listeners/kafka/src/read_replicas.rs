//! Sends a consumer with `client.rack` to a follower in its zone, and back (KIP-392).

use crate::context::RequestContext;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;
use weir_engine::facade::fetch::TopicPartition;
use weir_engine::facade::log::OpenLog;

/// Time for which a leader serves a consumer that it has redirected. A consumer that returns so
/// soon cannot reach the follower, or was refused there.
const REDIRECT_INTERVAL: Duration = Duration::from_secs(30);
/// Limit of the partitions that a connection remembers. Further ones are redirected later.
const REMEMBERED_MAX: usize = 1_024;

/// The id of a topic, and a partition.
type PartitionId = (u64, u32);

/// The partitions for which a connection was recently sent elsewhere.
#[derive(Default)]
pub(crate) struct Redirects {
    to_followers: Recent,
    refusals: Recent,
    /// Whether the client [would stall](waits_for_dead_followers) if its follower stopped.
    stays_at_leaders: bool,
}

#[derive(Default)]
struct Recent(HashMap<PartitionId, Instant>);

impl Recent {
    fn expire(&mut self, now: Instant) {
        self.0.retain(|_, added| now - *added < REDIRECT_INTERVAL);
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }

    /// Returns false if the partition is known already, or if there is no room for it.
    fn add(&mut self, partition: PartitionId, now: Instant) -> bool {
        let is_added = self.0.len() < REMEMBERED_MAX && !self.0.contains_key(&partition);
        if is_added {
            self.0.insert(partition, now);
        }
        is_added
    }
}

fn id_of(cx: &RequestContext, at: &TopicPartition) -> Option<PartitionId> {
    Some((cx.broker.partition_route(&at.topic, at.partition)?.topic_id, at.partition))
}

/// Before 2.1, librdkafka does not return to the leader when its follower's connection fails, and
/// ignores metadata that names the same leader. Confluent's clients wrap it, and their versions
/// end with or equal its own.
fn waits_for_dead_followers(software: &str, version: &str) -> bool {
    let version = match (software, version.rsplit_once("rdkafka-")) {
        (_, Some((_, wrapped))) => wrapped,
        ("librdkafka" | "confluent-kafka-go" | "confluent-kafka-dotnet", None) => version,
        _ => return false,
    };
    ["1.", "2.0."].iter().any(|old| version.trim_start_matches('v').starts_with(old))
}

impl Redirects {
    /// Takes in the name and the version of the client's software.
    pub(crate) fn note_software(&mut self, software: &str, version: &str) {
        self.stays_at_leaders = waits_for_dead_followers(software, version);
    }

    /// Forgets old redirects, at the start of a request.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.to_followers.expire(now);
        self.refusals.expire(now);
    }

    /// Returns the node that the leader names instead of sending records.
    pub(crate) fn choose_follower(
        &mut self,
        cx: &RequestContext,
        log: &OpenLog<'_>,
        find: impl FnOnce() -> Option<TopicPartition>,
    ) -> Option<i32> {
        if self.stays_at_leaders {
            return None;
        }
        let follower = cx.endpoint(log.preferred_follower()?)?;
        let partition = id_of(cx, &find()?)?;
        self.to_followers.add(partition, Instant::now()).then_some(follower.node_id)
    }

    /// Returns the node that a follower names instead of every second refusal. An error makes
    /// clients refresh their metadata, but some stay at their follower while the leader is the same.
    pub(crate) fn choose_leader(
        &mut self,
        cx: &RequestContext,
        at: &TopicPartition,
    ) -> Option<i32> {
        if !cx.broker.is_in_zone_of(&cx.session) {
            return None;
        }
        let partition = id_of(cx, at)?;
        if self.refusals.add(partition, Instant::now()) {
            return None;
        }

        self.refusals.0.remove(&partition);
        let leader = cx.broker.last_known_leader(&at.topic, at.partition);
        Some(cx.endpoint(leader.filter(|leader| *leader != cx.broker.id())?)?.node_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_librdkafka_before_2_1_stays_at_leaders() {
        for (software, version, stays) in [
            ("librdkafka", "1.9.2", true),
            ("librdkafka", "v2.0.2-dirty", true),
            ("librdkafka", "2.1.0", false),
            ("librdkafka", "2.10.0", false),
            ("confluent-kafka-python", "2.1.0-rdkafka-2.0.2", true),
            ("confluent-kafka-javascript", "1.0.0-librdkafka-2.6.1", false),
            ("kgo", "1.18.0", false),
            ("", "", false),
        ] {
            assert_eq!(waits_for_dead_followers(software, version), stays, "{software} {version}");
        }
    }

    #[test]
    fn a_partition_is_redirected_once_in_an_interval_and_memory_is_bounded() {
        let mut recent = Recent::default();
        let start = Instant::now();
        assert!(recent.add((1, 0), start));
        recent.expire(start + REDIRECT_INTERVAL / 2);
        assert!(!recent.add((1, 0), start));

        recent.expire(start + REDIRECT_INTERVAL);
        let added = (0..5_000).filter(|partition| recent.add((1, *partition), start));
        assert_eq!(added.count(), REMEMBERED_MAX);
    }
}
