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

impl Redirects {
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
